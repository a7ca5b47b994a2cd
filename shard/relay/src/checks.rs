//! The law **the cell checks the route**: a stale map gives an error, and never 0 rows.

use std::borrow::Cow;
use std::sync::Arc;

use synapse_shard_cut::{Broadcast, Route};
use synapse_shard_map::ShardSet;

use crate::backend::Answer;
use crate::wire::{Field, FromServer, Response, text};
use crate::{Binding, Isolation, tenants};

/// The name of the column by which the answer to a check is known among those of a `Query`.
const COLUMN: &str = "synapse: the route";

/// What has to be checked for a statement.
pub(crate) struct Check {
    pub(crate) route: Arc<Route>,
    pub(crate) shards: ShardSet,
    /// Whether it does not run as it is. Its parts have their own checks.
    pub(crate) is_split: bool,
    /// The same for a statement that the endpoint cuts.
    pub(crate) is_across: bool,
    pub(crate) broadcast: Broadcast,
}

impl Check {
    pub(crate) fn of(route: Arc<Route>, shards: ShardSet) -> Self {
        Check {
            route,
            shards,
            is_split: false,
            is_across: false,
            broadcast: Broadcast::None,
        }
    }
}

/// The checks within the text of a `Query`. No message can come before one in its transaction.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spliced {
    /// Where they begin in the client's text, in characters.
    places: Vec<usize>,
    length: usize,
    is_answering: bool,
    /// Whether nothing of the exchange had committed before.
    pub(crate) is_first: bool,
}

impl Binding<'_> {
    /// The statement that the cell has to run first. `main` runs it once for a shard. Any other cell runs it each time, because it
    /// also waits there for the parts of commits that `main` shows already.
    fn check(
        &mut self,
        Check {
            route,
            shards,
            broadcast,
            ..
        }: &Check,
    ) -> Option<String> {
        let routing = self.relay.transaction.routing.as_mut()?;
        let locked = if route.locks_rows { *shards } else { ShardSet::EMPTY };
        let is_new = (*shards - routing.entered) | (locked - routing.locked) != ShardSet::EMPTY
            || !self.backend.cell.is_main() && routing.isolation == Isolation::ReadCommitted;
        let tenants = tenants::check(route).filter(|_| !route.checks.is_empty());
        let is_due = !route.checks.is_empty()
            && (tenants.is_none() || route.tenants.has_others)
            && (is_new || route.releases && *shards != ShardSet::EMPTY);
        if route.releases {
            (routing.entered, routing.locked) = Default::default();
        } else if is_due {
            (routing.entered, routing.locked) = (routing.entered | *shards, routing.locked | locked);
        }
        let begin = routing.span.broadcasting.begin(*broadcast, route);
        if *broadcast > Broadcast::None {
            // The next check also says whether the catalogue still holds.
            routing.entered = ShardSet::EMPTY;
            routing.span.forget_checks();
        }
        let list = is_due.then(|| listed(shards.iter()));
        let enter = list.as_ref().map(|list| format!("synapse.enter('{{{list}}}', false)"));
        let lock = list.filter(|_| route.locks_rows).map(|list| {
            format!(
                "pg_catalog.count(synapse.may_write(it)) FROM pg_catalog.unnest('{{{list}}}'::pg_catalog.int4[]) AS it"
            )
        });
        // The snapshots of a transaction in several cells are compared with each other.
        let (cell, is_alone) = (self.backend.cell, routing.span.home.is_none());
        let may_be_old = self.backend.checks_snapshots && !cell.is_main() && is_alone;
        let snapshot = (may_be_old && (is_due || tenants.is_some())).then(|| {
            let awaited = routing.awaited.iter().filter(|(it, _)| *it == cell).map(|(_, it)| it);
            let lists = [listed(shards.iter()), listed(awaited)];
            format!("synapse.check_snapshot('{{{}}}', '{{{}}}')", lists[0], lists[1])
        });
        let mut calls = [tenants, enter, snapshot, begin.map(String::from), lock]
            .into_iter()
            .flatten();
        let first = format!("SELECT {} AS \"{COLUMN}\"", calls.next()?);
        Some(calls.fold(first, |sql, call| sql + ", " + &call))
    }

    /// Sends the check before a statement of the extended protocol.
    pub(crate) fn send_check(&mut self, check: Option<&Check>) {
        if let Some(sql) = check.and_then(|it| self.check(it)) {
            self.insert(&sql, Answer::Hidden);
        }
    }

    /// The text of a `Query` with its checks.
    pub(crate) fn with_check<'a>(&mut self, check: Option<&Check>, sql: &'a [u8], is_first: bool) -> Cow<'a, [u8]> {
        let Some((check, places)) = check.and_then(|it| Some((self.check(it)? + ";", &it.route.checks))) else {
            return sql.into();
        };
        let (mut spliced, mut done) = (Vec::new(), 0);
        for place in places {
            spliced.extend([&sql[done..*place], check.as_bytes()].concat());
            done = *place;
        }
        spliced.extend(&sql[done..]);
        let characters = |place: &usize| String::from_utf8_lossy(&sql[..*place]).chars().count();
        self.relay.exchange.spliced = Some(Box::new(Spliced {
            places: places.iter().map(characters).collect(),
            length: check.len(),
            is_answering: false,
            is_first,
        }));
        spliced.into()
    }
}

fn listed(numbers: impl Iterator<Item = impl ToString>) -> String {
    Vec::from_iter(numbers.map(|it| it.to_string())).join(",")
}

impl Spliced {
    /// Whether a message answers a check.
    pub(crate) fn hides(&mut self, message: Response<'_>) -> bool {
        match message.tag {
            FromServer::RowDescription => {
                self.is_answering = text(message.body.get(2..).unwrap_or_default()).0 == COLUMN.as_bytes();
                self.is_answering
            }
            FromServer::DataRow => self.is_answering,
            FromServer::CommandComplete => std::mem::take(&mut self.is_answering),
            _ => false,
        }
    }

    pub(crate) fn is_answering(&self) -> bool {
        self.is_answering
    }

    /// The body of an error or a notice, with its position in the client's own text.
    pub(crate) fn for_client(&self, message: Response<'_>) -> Vec<u8> {
        let field = |field: &[u8]| match field.strip_prefix(&[Field::Position.into()]) {
            Some(digits) => {
                let position: usize = String::from_utf8_lossy(digits).parse().unwrap_or_default();
                let back = |position: usize, place: &usize| match position > *place {
                    true => position.saturating_sub(self.length).max(place + 1),
                    false => position,
                };
                [
                    &field[..1],
                    self.places.iter().fold(position, back).to_string().as_bytes(),
                ]
                .concat()
            }
            None => field.to_vec(),
        };
        Vec::from_iter(message.body.split(|byte| *byte == 0).map(field)).join(&0)
    }
}
