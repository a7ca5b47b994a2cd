//! Adds and removes cells, on the writers of `main` and of the new cell.
//!
//! No change of all cells runs meanwhile. The new cell commits first, and that counts for nothing until `main` names it. So any
//! step can fail, and all can be repeated.

use std::collections::{BTreeMap, BTreeSet};

use synapse_engine_identity::CellName;
use synapse_engine_local::error::Error;
use synapse_engine_schema::{Difference, Snapshot};
use synapse_shard_map::{Placement, ShardSet};
use synapse_shard_span::Host;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::messages::OfWriter;
use crate::plan::{PATIENCE, SCAN_PATIENCE, in_cell};
use crate::status::Progress;
use crate::writing::Writing;
use crate::{Balance, BalanceChange, CAPACITY, CellPlan, When};

/// So many differences of the schemas are named.
const NAMED_MAX: usize = 10;
const REPLACE: &str = "INSERT INTO synapse.cells (others) VALUES ($1) ON CONFLICT (only_row) DO UPDATE SET others = $1";
const REFERENCE_TABLES: &str = "SELECT relation::text FROM synapse.kinds WHERE kind = 'reference'";
/// An endpoint signs in to every cell with a key that fits one stored secret. The same password with another salt does not do.
const PASSWORDS: &str = "SELECT rolname::text, sha256(convert_to(coalesce(rolpassword, ''), 'UTF8')) FROM pg_authid \
    WHERE rolcanlogin AND rolname <> session_user AND (NOT (rolsuper OR rolreplication) OR rolsuper AND $1)";
const WITH_ROWS: &str = "SELECT format('%s has rows; hint: TRUNCATE it there, or create the schema without rows', it) \
    FROM synapse.tables_with_rows($1, $2) AS it";

impl Writing {
    /// Includes `main`.
    async fn read_added(&self) -> Result<BTreeSet<CellName>, Error> {
        let session = self.term.node.session().await?;
        let others: Vec<String> = session
            .query_typed_one("SELECT synapse.other_cells()", &[])
            .await?
            .try_get(0)?;
        self.term.node.keep(session);
        let others = others.iter().filter_map(|it| it.parse().ok());
        Ok(others.chain([CellName::MAIN]).collect())
    }

    /// A move that has this answer is seen by a removal.
    pub(crate) async fn added(&self, for_good: bool) -> Result<BTreeSet<CellName>, Error> {
        if !for_good {
            return self.read_added().await;
        }
        let _unchanged = self.changing_cells.lock().await;
        let added = self.read_added().await?;
        self.parts.confirm().await.map(|()| added)
    }

    async fn replace_added(&self, added: &BTreeSet<CellName>) -> Result<(), Error> {
        let others = Vec::from_iter(added.iter().filter(|it| !it.is_main()).map(CellName::as_str));
        let session = self.term.node.session().await?;
        session.batch_execute("BEGIN").await?;
        session.execute_typed(REPLACE, &[(&others, Type::TEXT_ARRAY)]).await?;
        self.term.tenure.commit(&session).await
    }

    pub(crate) async fn add(&self, cell: CellName, capacity: Option<u16>, confirm: bool) -> Result<CellPlan, Error> {
        let (node, _alone) = (&self.term.node, self.changing_cells.lock().await);
        let mut added = self.read_added().await?;
        if !added.insert(cell) {
            return self.parts.confirm().await.map(|()| CellPlan::done());
        }
        let obstacles = self.obstacles_to_adding(cell).await?;
        if !confirm || !obstacles.is_empty() {
            return Ok(CellPlan::of(obstacles));
        }
        // It is rolled back when it is dropped.
        let holder = node.session().await?;
        holder.batch_execute("BEGIN").await?;
        let key = [(&&node.shared.schema.key[..] as _, Type::BYTEA)];
        holder.execute_typed("SELECT synapse.keep_all($1)", &key).await?;
        let obstacles = self.obstacles_to_adding(cell).await?;
        if !obstacles.is_empty() {
            return Ok(CellPlan::of(obstacles));
        }
        while let Some(row) = holder
            .query_typed("SELECT batch FROM synapse.take_broadcast(false)", &[])
            .await?
            .pop()
        {
            in_cell(
                cell,
                node.ask_writer::<()>(cell, OfWriter::Follow(row.try_get(0)?), SCAN_PATIENCE)
                    .await,
            )?;
        }
        // In this order no failure leaves a cell that gets no share, or that gets one against the operator's word.
        let (has_tables, capacity) = (self.has_sharded_tables().await?, capacity.unwrap_or(CAPACITY));
        let share = |it: &mut Balance| {
            it.apply(&BalanceChange {
                capacities: [(cell, capacity)].into(),
                ..BalanceChange::default()
            });
            it.due |= has_tables && capacity > 0 && it.when != When::Manual;
        };
        self.change_balance(share).await?;
        self.replace_added(&added).await?;
        tracing::info!(%cell, "a cell was added: it follows the schema and the reference tables, and can have shards");
        Ok(CellPlan::done())
    }

    async fn obstacles_to_adding(&self, cell: CellName) -> Result<Vec<String>, Error> {
        let node = &self.term.node;
        let session = node.session().await?;
        let references = texts(&session, REFERENCE_TABLES).await?;
        node.keep(session);
        let question = OfWriter::Candidate(Snapshot::take(&node.shared, "").await?, references);
        let mut theirs: Vec<String> = in_cell(cell, node.ask_writer(cell, question, SCAN_PATIENCE).await)?;
        let unlike = node.membership.unlike_main(cell).await;
        theirs.extend(unlike.problems.into_iter().chain(unlike.warnings));
        theirs.extend(self.other_passwords(cell).await?);
        let all = [(CellName::MAIN, self.unfitness().await?), (cell, theirs)].into_iter();
        Ok(all
            .flat_map(|(cell, all)| all.into_iter().map(move |it| format!("in cell {cell}: {it}")))
            .collect())
    }

    /// A digest of the stored password of each role that may use an endpoint.
    pub(crate) async fn passwords(&self) -> Result<BTreeMap<String, Vec<u8>>, Error> {
        let (node, session) = (&self.term.node, self.term.node.session().await?);
        let superusers = node.shared.config.endpoint.as_ref().is_some_and(|it| it.superusers);
        let rows = session.query_typed(PASSWORDS, &[(&superusers, Type::BOOL)]).await?;
        node.keep(session);
        rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
    }

    async fn other_passwords(&self, cell: CellName) -> Result<Option<String>, Error> {
        let theirs: BTreeMap<String, Vec<u8>> =
            match self.term.node.ask_writer(cell, OfWriter::Passwords, PATIENCE).await {
                // Version 0.2.0 does not know the question.
                Err(error) if error.to_string().starts_with("cannot read a peer's message") => return Ok(None),
                answer => in_cell(cell, answer)?,
            };
        let mut ours = self.passwords().await?;
        ours.retain(|role, own| theirs.get(role).is_some_and(|it| it != own));
        let named = Vec::from_iter(ours.into_keys().take(NAMED_MAX)).join(", ");
        Ok((!named.is_empty()).then(|| {
            format!(
                "these roles have another stored password than in main, and could not sign in through an endpoint: {named}; hint: run the ALTER ROLE statements of main's pg_dumpall --roles-only there"
            )
        }))
    }

    /// The new cell's side.
    pub(crate) async fn candidate(&self, main: Snapshot, references: &[String]) -> Result<Vec<String>, Error> {
        let (node, mut obstacles) = (&self.term.node, self.unfitness().await?);
        let diff = main.compare(Snapshot::take(&node.shared, "").await?);
        let differences = Vec::from_iter(diff.differences.iter().filter_map(|it| self.say(it)));
        if !differences.is_empty() {
            let more = differences
                .len()
                .checked_sub(NAMED_MAX + 1)
                .map(|it| format!("{} more", it + 1));
            let named = Vec::from_iter(differences.into_iter().take(NAMED_MAX).chain(more)).join("; ");
            obstacles.push(format!(
                "its schema is not that of main: {named}; hint: give an empty database there the roles and the schema, with pg_dumpall --roles-only and pg_dump --schema-only"
            ));
        }
        let session = node.session().await?;
        let parameters = [
            (&&node.shared.schema.key[..] as _, Type::BYTEA),
            (&references as _, Type::TEXT_ARRAY),
        ];
        for row in session
            .query_typed(WITH_ROWS, &parameters)
            .await?
            .iter()
            .take(NAMED_MAX)
        {
            obstacles.push(row.try_get(0)?);
        }
        Ok(obstacles)
    }

    /// `None` for a kind that it will be given, and for a role of its own.
    fn say(&self, Difference { object, part, variants }: &Difference) -> Option<String> {
        let me = self.term.node.shared.me.node;
        let [here, there] = [true, false].map(|is_here| {
            let variant = variants.iter().find(|it| it.nodes.contains(&me) == is_here)?;
            variant.definition.as_deref()
        });
        let name = if part.is_empty() {
            object.clone()
        } else {
            format!("{part} of {object}")
        };
        match (here, there) {
            (None, _) if part == "kind" => None,
            (_, None) if object.starts_with("role ") && part.is_empty() => None,
            (None, _) => Some(format!("it lacks {name}")),
            (_, None) => Some(format!("only it has {name}")),
            (Some(_), Some(_)) => Some(format!("{name} differs")),
        }
    }

    /// The new cell's side.
    pub(crate) async fn follow(&self, batch: &str) -> Result<(), Error> {
        let session = self.term.node.session().await?;
        let parameters = [
            (&batch as _, Type::TEXT),
            (&&self.term.node.shared.schema.key[..] as _, Type::BYTEA),
        ];
        let admit = "SELECT synapse.admit($2, ARRAY[sha256(textsend($1))], 0)";
        for sql in [admit, "SELECT synapse.follow($1, $2)"] {
            session.execute_typed(sql, &parameters).await?;
        }
        self.parts.confirm().await
    }

    pub(crate) async fn remove(&self, cell: CellName, confirm: bool) -> Result<CellPlan, Error> {
        let _alone = self.changing_cells.lock().await;
        let mut added = self.read_added().await?;
        if !added.remove(&cell) {
            return self.parts.confirm().await.map(|()| CellPlan::done());
        }
        let obstacles = match self.term.node.has_ended(cell) {
            true => Vec::new(),
            false => self.obstacles_to_removing(cell, &added).await?,
        };
        if !confirm || !obstacles.is_empty() {
            return Ok(CellPlan::of(obstacles));
        }
        self.replace_added(&added).await?;
        self.change_balance(|it| it.forget(cell)).await?;
        tracing::info!(%cell, "a cell was removed: it no longer follows the schema and the reference tables");
        Ok(CellPlan::done())
    }

    /// The cell itself need not answer.
    async fn obstacles_to_removing(&self, cell: CellName, others: &BTreeSet<CellName>) -> Result<Vec<String>, Error> {
        let (node, mut left) = (&self.term.node, ShardSet::ALL);
        for &other in others.iter().filter(|it| !node.has_ended(**it)) {
            let placement = match other.is_main() {
                true => self.term.read_placement().await?,
                false => {
                    in_cell(
                        other,
                        node.ask_writer::<(Placement, Progress)>(other, OfWriter::Status, PATIENCE)
                            .await,
                    )?
                    .0
                }
            };
            if placement.moving.is_some() {
                return Ok(vec![format!(
                    "cell {other} has a move; hint: try again when `synapsectl cell list` shows none"
                )]);
            }
            left = left - placement.serves;
        }
        let obstacle = || {
            format!(
                "no other cell serves the shards {left}; hint: unpin the keys that `synapsectl cell list` shows there, and run `synapsectl cell drain {cell}`"
            )
        };
        Ok(Vec::from_iter((left != ShardSet::EMPTY).then(obstacle)))
    }

    /// Otherwise each change of all cells would wait for one whose last node was removed.
    pub(crate) async fn forget_ended_cells(&self) -> Result<(), Error> {
        let node = &self.term.node;
        let agreed = node.membership.state().unwrap_or_default();
        if node.shared.cell().is_main() && agreed.cells().any(|(it, _)| node.has_ended(it)) {
            for cell in self.read_added().await?.into_iter().filter(|it| node.has_ended(*it)) {
                self.remove(cell, true).await?;
            }
        }
        Ok(())
    }
}

impl CellPlan {
    fn of(obstacles: Vec<String>) -> Self {
        CellPlan { obstacles, done: false }
    }

    fn done() -> Self {
        CellPlan {
            obstacles: Vec::new(),
            done: true,
        }
    }
}

async fn texts(session: &Client, sql: &str) -> Result<Vec<String>, Error> {
    let rows = session.query_typed(sql, &[]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
