//! Changes that are left out: they are for a table or a column that is missing here, and that the origin has dropped
//! since it wrote there. The origin tells of renamed columns in the same way.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_change::{Relation, Transaction};
use synapse_engine_context::error::AskError;
use synapse_engine_context::heard_drops::{self, Heard};
use synapse_engine_context::messages::{Answer, Dropped, Request, UNKNOWN_REQUEST};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::tables::MadeAnew;
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_plan::DroppedTable;

use super::Applier;
use crate::batch::Failure;

/// For how long after a table was dropped here rows may arrive that were written before it was dropped at their origin.
/// Changing the nodes one after the other takes no longer than this, and their clocks differ by less.
const ON_THEIR_WAY: Duration = Duration::from_secs(60);
/// How long a node may take to say what it has heard. The applier waits meanwhile, and asks again later.
const HEARD_MAX: Duration = Duration::from_secs(2);

/// The drops that origins have reported. A reported drop stays true.
#[derive(Clone, Debug, Default)]
pub struct Drops(HashMap<(NodeId, String, String), Said>);

/// What one origin reported about one table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Said {
    dropped: Vec<Dropped>,
    /// The last drop of the table here that was known when the origin was asked.
    since: Option<MadeAnew>,
}

impl Said {
    /// Adds what other nodes have heard from the origin. That may be from before its last drop. So it says that rows
    /// belong to the present table only if the origin had dropped the table as often as this node has, `times_here`.
    fn with(mut self, heard: Vec<Heard>, times_here: usize, made_anew: Option<MadeAnew>) -> Said {
        for Heard { times, dropped } in heard {
            if times >= times_here {
                self.since = made_anew;
            }
            for dropped in dropped {
                if !self.dropped.contains(&dropped) {
                    self.dropped.push(dropped);
                }
            }
        }
        self
    }
}

impl Drops {
    /// Whether `relation`, or a column of it, was dropped at its origin after the transaction wrote there, or in that
    /// transaction.
    pub fn gone(
        &self,
        relation: &Relation,
        column: Option<&str>,
        (origin, txn): (Origin, &Transaction),
        made_anew: Option<MadeAnew>,
    ) -> DroppedTable {
        if self.0.is_empty() && made_anew.is_none() {
            return DroppedTable::No;
        }
        let said = self
            .0
            .get(&(origin.node, relation.schema.clone(), relation.name.clone()));
        let after = |dropped: &&Dropped| dropped.lsn > txn.lsn || dropped.xid == txn.xid;
        let names = column.map_or(Vec::new(), |column| self.names(relation, column, (origin, txn)));
        let gone = |dropped: &Dropped| dropped.column.as_deref().is_none_or(|it| names.last() == Some(&it));
        if said.is_some_and(|said| said.dropped.iter().filter(after).any(gone)) {
            return DroppedTable::Yes;
        }
        let on_its_way = |made: &MadeAnew| txn.commit_ts.0 < made.dropped_at.0 + micros(ON_THEIR_WAY);
        match made_anew.filter(on_its_way) {
            Some(made) if said.and_then(|said| said.since) != Some(made) => DroppedTable::Unknown,
            Some(_) | None => DroppedTable::No,
        }
    }

    /// The names that a column has had at its origin since the transaction wrote there, in their order.
    pub(super) fn names<'a>(
        &'a self,
        relation: &Relation,
        column: &'a str,
        (origin, txn): (Origin, &Transaction),
    ) -> Vec<&'a str> {
        let table = (origin.node, relation.schema.clone(), relation.name.clone());
        let all = self.0.get(&table).into_iter().flat_map(|said| &said.dropped);
        let mut later = Vec::from_iter(all.filter(|it| it.lsn > txn.lsn || it.xid == txn.xid));
        later.sort_by_key(|it| it.lsn);
        let (mut names, mut name) = (vec![column], column);
        for change in later {
            match change.rename() {
                Some((old, new)) if old == name => {
                    name = new;
                    names.push(new);
                }
                None if change.column.as_deref() == Some(name) => break,
                Some(_) | None => {}
            }
        }
        names
    }
}

fn micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}

impl Applier {
    /// Asks the origin whether it has dropped, too, what is missing here or was created again here. If it cannot
    /// say, asks the nodes that it has told. Returns whether the answer is new.
    pub(super) async fn dropped_there(&mut self, origin: Origin, failure: &Failure) -> bool {
        let Failure::Plan(
            synapse_engine_plan::Error::MissingTable { schema, table, .. }
            | synapse_engine_plan::Error::MadeAnew { schema, table, .. }
            | synapse_engine_plan::Error::MissingColumn { schema, table, .. },
        ) = failure
        else {
            return false;
        };
        let known = (origin.node, schema.clone(), table.clone());
        let since = self.shared.directory().made_anew(schema, table);
        let said = if let Some(dropped) = drops_of(&self.shared, origin.node, (schema, table)).await {
            let data_dir = &self.shared.config.node.data_dir;
            if let Err(error) = heard_drops::keep(data_dir, origin, (schema, table), Heard::of(&dropped)) {
                tracing::warn!(%error, %origin, "peers cannot learn from this node what the origin has dropped");
            }
            Said { dropped, since }
        } else {
            let heard = heard_of(&self.shared, origin, (schema, table)).await;
            if heard.is_empty() {
                return false;
            }
            let Some(here) = drops_of(&self.shared, self.shared.me.node, (schema, table)).await else {
                return false;
            };
            let before = self.drops.0.get(&known).cloned().unwrap_or_default();
            before.with(heard, Heard::of(&here).times, since)
        };
        if self
            .drops
            .0
            .get(&known)
            .map_or(said == Said::default(), |known| *known == said)
        {
            return false;
        }
        if !said.dropped.is_empty() {
            tracing::info!(%origin, schema, table, "rows have tables or columns that their origin has dropped or renamed since");
        }
        Arc::make_mut(&mut self.drops).0.insert(known, said);
        true
    }
}

/// What a node has dropped of a table. `None` if it cannot say now, as when its server is down.
async fn drops_of(shared: &Arc<Shared>, node: NodeId, (schema, table): (&str, &str)) -> Option<Vec<Dropped>> {
    let (schema, table) = (schema.to_owned(), table.to_owned());
    match ask_one(shared, node, Request::Drops { schema, table }).await {
        Ok(Answer::Drops(dropped)) => Some(dropped),
        // The first release does not know the request, and records no drops.
        Err(AskError::Failed { why, .. }) if why.starts_with(UNKNOWN_REQUEST) => Some(Vec::new()),
        Ok(_) | Err(AskError::Failed { .. } | AskError::Unreachable { .. }) => None,
    }
}

/// What `origin` has told the nodes that answer, this one included.
async fn heard_of(shared: &Arc<Shared>, origin: Origin, (schema, table): (&str, &str)) -> Vec<Heard> {
    let ask = |node| async move {
        let (schema, table) = (schema.to_owned(), table.to_owned());
        let asked = ask_one(shared, node, Request::HeardDrops { origin, schema, table });
        match tokio::time::timeout(HEARD_MAX, asked).await {
            Ok(Ok(Answer::HeardDrops(heard))) => heard,
            Ok(_) | Err(_) => None,
        }
    };
    let mut nodes = shared.nodes();
    nodes.remove(&origin.node);
    let answers: Vec<_> = nodes.into_iter().map(ask).collect();
    join_all(answers).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests;
