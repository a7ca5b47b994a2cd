//! The role and the search path with which functions of applications run.
//!
//! Functions in index expressions, CHECK constraints and generated columns run when rows are written. They often rely
//! on the search path of the session that writes. Up to PostgreSQL 16 the planner looks into the functions of indexes
//! for every query. So a statement over a table that calls such functions runs with the search path of the table's
//! owner. `pg_catalog` comes first in it, so that names in our own statements keep their meaning. If the statement only
//! writes the table, it also runs as the owner, as statements of PostgreSQL's own subscriptions do. All other
//! statements see `pg_catalog` alone, because the text of a `regclass` depends on the search path.
//!
//! This does not stop malicious functions: a function can reset the role (decision 18).

use std::sync::Arc;

use postgres_types::Type;
use synapse_engine_plan::{Owner, Table};
use tokio_postgres::{Client, GenericClient};

use crate::array::Typed;
use crate::error::{Error, Result};
use crate::pipeline::Pipeline;
use crate::transaction::Transaction;

/// The search path of sessions that set no other.
pub(crate) const OWN: &str = "pg_catalog, pg_temp";
/// The role that the session logged in as.
const OURSELVES: &str = "none";

/// How long a session keeps a role and a search path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// To the end of the open transaction.
    Commit,
    /// To the end of the session.
    Disconnect,
}

/// The search path and role of a table's owner, with which a statement runs. `None` for most statements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Guise(Option<Owner>);

impl Guise {
    /// For statements that name other objects besides the table: the owner's search path, but not the role.
    fn seeing(table: &Table) -> Self {
        let owner = table.owner.as_ref();
        Guise(owner.map(|owner| Owner {
            path: Arc::clone(&owner.path),
            role: None,
        }))
    }

    /// For statements that name only the table: the owner's search path and role.
    fn owning(table: &Table) -> Self {
        Guise(table.owner.clone())
    }

    async fn put_on(&self, client: &impl GenericClient, until: Until) -> Result<()> {
        let owner = self.0.as_ref();
        let path = owner.map_or(OWN, |owner| &owner.path);
        let role = owner.and_then(|owner| owner.role.as_deref()).unwrap_or(OURSELVES);
        let local = until == Until::Commit;
        // Both are set in one message to the server, because the next statement may be sent before the answer comes.
        let sql = "SELECT set_config('role', $1, $3), set_config('search_path', $2, $3)";
        let parameters: [Typed<'_>; 3] = [(&role, Type::TEXT), (&path, Type::TEXT), (&local, Type::BOOL)];
        let done = client.query_typed(sql, &parameters).await;
        done.map(drop).map_err(Error::doing("act as a table's owner"))
    }
}

/// Gives a session the search path of a table's owner, if functions of the table may need it.
///
/// # Errors
/// What the server says.
pub async fn see_names(client: &impl GenericClient, table: &Table, until: Until) -> Result<()> {
    Guise::seeing(table).put_on(client, until).await
}

/// Gives a session the search path and role of a table's owner, if functions of the table may need it.
///
/// # Errors
/// What the server says.
pub async fn act_as_owner(client: &impl GenericClient, table: &Table, until: Until) -> Result<()> {
    Guise::owning(table).put_on(client, until).await
}

/// Ends [`act_as_owner`].
///
/// # Errors
/// What the server says.
pub(crate) async fn act_as_ourselves(client: &impl GenericClient, until: Until) -> Result<()> {
    Guise::default().put_on(client, until).await
}

impl Transaction<'_> {
    /// Tells which tables the following statements are about, if they name no table to this module. They run with the
    /// search path of one owner: that of the first of these tables whose functions may need it.
    pub fn look_at<'t>(&mut self, tables: impl IntoIterator<Item = &'t Table>) {
        let table = tables.into_iter().find(|table| table.owner.is_some());
        self.usual = table.map_or_else(Guise::default, Guise::seeing);
    }

    /// Prepares for a statement that is about no table in particular.
    pub(crate) async fn see_as_usual(&mut self) -> Result<()> {
        self.put_on(self.usual.clone()).await
    }

    /// Prepares for a statement that names this table and also tables of ours.
    pub(crate) async fn see(&mut self, table: &Table) -> Result<()> {
        self.put_on(Guise::seeing(table)).await
    }

    /// Prepares for a statement that names nothing but this table.
    pub(crate) async fn own(&mut self, table: &Table) -> Result<()> {
        self.put_on(Guise::owning(table)).await
    }

    /// As [`Self::see`], but sent through `pipeline`, with `answer` as its answer.
    pub(crate) async fn see_next<'p, T: 'p>(
        &mut self,
        pipeline: &mut Pipeline<'p, T>,
        table: &Table,
        answer: fn() -> T,
    ) {
        self.put_on_next(pipeline, Guise::seeing(table), answer).await;
    }

    /// As [`Self::own`], but sent through `pipeline`, with `answer` as its answer.
    pub(crate) async fn own_next<'p, T: 'p>(
        &mut self,
        pipeline: &mut Pipeline<'p, T>,
        table: &Table,
        answer: fn() -> T,
    ) {
        self.put_on_next(pipeline, Guise::owning(table), answer).await;
    }

    async fn put_on(&mut self, guise: Guise) -> Result<()> {
        if self.guise == guise {
            return Ok(());
        }
        self.guise = guise;
        self.guise.put_on(&*self.session.client, Until::Commit).await
    }

    async fn put_on_next<'p, T: 'p>(&mut self, pipeline: &mut Pipeline<'p, T>, guise: Guise, answer: fn() -> T) {
        if self.guise == guise {
            return;
        }
        self.guise = guise.clone();
        let client: Arc<Client> = Arc::clone(&self.session.client);
        pipeline
            .send(async move {
                guise.put_on(&*client, Until::Commit).await?;
                Ok(answer())
            })
            .await;
    }
}
