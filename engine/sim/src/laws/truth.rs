//! What really happened, according to the logs of all nodes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use synapse_engine_identity::{Epoch, Origin, Stamp, TxnId, VersionVector};
use synapse_engine_plan::PolicySet;
use synapse_engine_replication::{Deletes, Marker, MarkerKind, Message, Order, Policies, Policy, Rules};
use synapse_wal_types::Lsn;

use super::removed::Kept;
use crate::catalog::{row_id, table_id};
use crate::node::exclusion::exclude;
use crate::policies;
use crate::postgres::{Commit, Datum, Effect, Item, Row, Table, Tag};
use crate::world::World;

/// Identifies a row across all nodes: table and key.
pub(crate) type Place = (Table, u64);

/// The net effect of a transaction on a row.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct Net {
    pub(crate) lives: bool,
    /// Values by column that the transaction sent.
    pub(crate) carried: BTreeMap<usize, Datum>,
    /// Columns that the transaction wrote but did not send, because it brought the row by a key change.
    pub(crate) left: BTreeSet<usize>,
    /// The complete row after the transaction.
    pub(crate) image: Row,
    /// Whether it inserted the row. Then it decides all columns.
    pub(crate) inserted: bool,
    /// Whether its node's table did not have the last column yet. Then it says nothing about that column.
    pub(crate) narrow: bool,
    /// What it added to the counter, unless it set the counter's value.
    pub(crate) added: Option<u64>,
}

/// A local transaction.
#[derive(Clone, Debug)]
pub(crate) struct Local {
    pub(crate) stamp: Stamp,
    /// What its node had applied before it, according to the node's log.
    pub(crate) context: VersionVector,
    pub(crate) writes: BTreeMap<Place, Net>,
    pub(crate) truncated: Vec<Table>,
    /// Its changes to the table without a key, in order.
    pub(crate) keyless: Vec<Effect>,
    /// Whether a daemon has resent values in it.
    pub(crate) resends: bool,
}

/// One transaction of a log.
pub(crate) enum Logged<'a> {
    /// The undo of void commits.
    Undo(&'a Commit),
    Local(&'a Commit),
    Ours(&'a Commit, Marker),
    Other,
}

/// All local transactions of all nodes.
pub(crate) struct Truth {
    pub(crate) locals: BTreeMap<TxnId, Local>,
    /// The transaction that wrote each value. Each value is written once.
    pub(crate) writers: BTreeMap<u64, TxnId>,
    /// The values at the first node of a column that key changes left behind and that no node has sent. All other nodes
    /// must have the same values.
    pub(crate) unsent: BTreeMap<Place, Datum>,
    /// Every policy that was set.
    pub(crate) policies: Policies,
    /// How much of the removed nodes' transactions the cluster keeps.
    pub(crate) kept: Kept,
}

/// The transactions in a node's log, in order.
pub(crate) fn logged(world: &World, node: usize) -> impl Iterator<Item = Logged<'_>> {
    world.nodes[node].server.wal.commits().iter().map(|commit| {
        match commit.first_message().and_then(|text| text.parse().ok()) {
            // An undo is checked by the rows that it leaves.
            Some(Message::Marker(marker)) if marker.kind == (MarkerKind::Recheck { of: Lsn::ZERO }) => {
                Logged::Undo(commit)
            }
            Some(Message::Marker(marker)) => Logged::Ours(commit, marker),
            Some(Message::Barrier(_)) => Logged::Other,
            None if commit.publishes() => Logged::Local(commit),
            None => Logged::Other,
        }
    })
}

impl Truth {
    pub(crate) fn new(world: &World) -> Result<Self, String> {
        let mut truth = Truth {
            locals: BTreeMap::new(),
            writers: BTreeMap::new(),
            unsent: unsent(world),
            policies: policies(world),
            kept: Kept::new(world),
        };
        for node in 0..world.nodes.len() {
            let origin = world.nodes[node].origin;
            let mut context = VersionVector::new();
            for entry in logged(world, node) {
                match entry {
                    Logged::Undo(_) | Logged::Other => {}
                    Logged::Ours(_, marker) => match marker.kind {
                        MarkerKind::Batch => {
                            context.advance(marker.origin, marker.last);
                        }
                        MarkerKind::Recheck { .. } => {}
                    },
                    Logged::Local(commit) => {
                        let txn = TxnId {
                            origin,
                            lsn: commit.end,
                        };
                        if !truth.kept.has(txn) {
                            break;
                        }
                        let stamp = world
                            .stamps
                            .get(&txn)
                            .ok_or_else(|| format!("{txn} was never stamped"))?;
                        let mut local = local(commit, stamp.clone(), context.clone(), &truth.policies);
                        // The rows must be what they would be without void commits, and without the daemons' own writes.
                        if world.is_void(txn) || local.resends {
                            local.writes.clear();
                            local.keyless.clear();
                        }
                        truth.locals.insert(txn, local);
                    }
                }
            }
        }
        truth.find_writers();
        Ok(truth)
    }

    /// Updates also send values that others wrote. The first transaction that sent a value wrote it.
    fn find_writers(&mut self) {
        for (txn, local) in &self.locals {
            let values = local
                .writes
                .iter()
                .flat_map(|(place, net)| net.carried.iter().filter(|(at, _)| tells(place.0, **at)));
            for value in values.filter_map(|(_, value)| *value) {
                let first = self.writers.entry(value).or_insert(*txn);
                let earlier = self
                    .locals
                    .get(first)
                    .is_some_and(|other| other.stamp.hlc <= local.stamp.hlc);
                if !earlier {
                    *first = *txn;
                }
            }
        }
    }

    /// The row that all nodes should have. Among the transactions that no other one saw, the greatest in the order of
    /// their policy decides whether the row exists. The value of a column comes from the greatest transaction that
    /// carries the column and whose value was not replaced by one that saw it. Some values are instead made by a
    /// function, or by adding up.
    pub(crate) fn expected(&self, place: Place) -> Option<Row> {
        let writes = |local: &&Local| local.writes.contains_key(&place) || local.truncated.contains(&place.0);
        let history: Vec<&Local> = self.locals.values().filter(writes).collect();
        let lives = |local: &Local| local.writes.get(&place).is_some_and(|net| net.lives);
        let say: Vec<&Local> = unseen(&history, &history);
        let (_, last) = self.greatest(place.0, &say, |rules, local| match rules.policy.deletes() {
            Deletes::InOrder => false,
            Deletes::Win => !lives(local),
            Deletes::Lose => lives(local),
        })?;
        if !lives(last) {
            return None;
        }
        let column = |at: usize| self.column(place, at, &history);
        let mut row: Row = (0..place.0.columns().len()).map(column).collect();
        row[0] = Some(place.1);
        Some(row)
    }

    /// The value that a column of an existing row should have.
    fn column(&self, place: Place, at: usize, history: &[&Local]) -> Datum {
        let net = |local: &Local| local.writes.get(&place).cloned();
        let says = |local: &&&Local| {
            let knows = |net: &Net| !net.narrow || at != Table::LATE;
            net(local).is_some_and(|net| knows(&net) && (net.inserted || net.carried.contains_key(&at)))
        };
        let saying: Vec<&Local> = history.iter().filter(says).copied().collect();
        let mut standing = unseen(&saying, &saying);
        let sent = |local: &&Local| net(local).is_some_and(|net| !net.left.contains(&at));
        if !standing.iter().any(sent) {
            return match standing[..] {
                [last] if self.is_serial(place.0) => net(last)?.image[at],
                _ => self.unsent.get(&place).copied().flatten(),
            };
        }
        standing.retain(sent);
        let (rules_of_base, by) = self.greatest(place.0, &standing, |_, _| false)?;
        let value = match rules_of_base.folds() && standing.len() > 1 {
            true => {
                let images = standing.iter().filter_map(|local| net(local));
                images.filter_map(|net| net.image[at]).max()
            }
            false => net(by)?.carried.get(&at).copied().flatten(),
        };
        if (place.0, at) != (Table::Full, Table::COUNTER) {
            return value;
        }
        let adding: Vec<&Local> = history
            .iter()
            .filter(|local| net(local).is_some_and(|net| net.added.is_some()))
            .copied()
            .collect();
        let of_carriers = standing.iter().map(|local| local.stamp.epoch).max().unwrap_or_default();
        let counts = |local: &&&Local| {
            let rules = self
                .policies
                .deciding(table_id(place.0), of_carriers.max(local.stamp.epoch));
            !rules.counters.is_empty()
        };
        let of = if rules_of_base.folds() {
            &standing[..]
        } else {
            std::slice::from_ref(&by)
        };
        let beyond = adding
            .iter()
            .filter(counts)
            .filter(|local| !of.iter().any(|base| base.stamp.saw(local.stamp.txn)));
        let more = beyond.filter_map(|local| net(local)?.added).fold(0, u64::wrapping_add);
        match more {
            0 => value,
            more => Some(value.unwrap_or_default().wrapping_add(more)),
        }
    }

    /// The greatest transaction, and the rules that order them: those of their greatest epoch. Preferred transactions
    /// win over all others.
    fn greatest<'a>(
        &self,
        table: Table,
        among: &[&'a Local],
        preferred: impl Fn(&Rules, &Local) -> bool,
    ) -> Option<(&Rules, &'a Local)> {
        let epoch = among.iter().map(|local| local.stamp.epoch).max()?;
        let rules = self.policies.deciding(table_id(table), epoch);
        let order = |local: &&&Local| (preferred(rules, local), rank(rules, &local.stamp));
        Some((rules, among.iter().max_by_key(order).copied()?))
    }

    /// The rows that a table should hold, and those that should be displaced.
    pub(crate) fn rows(&self, table: Table) -> (Vec<Row>, Vec<Row>) {
        let mut places: Vec<Place> = self.places().filter(|place| place.0 == table).collect();
        places.sort_unstable();
        places.dedup();
        let last = |place: Place| {
            let wrote = |local: &&Local| local.writes.contains_key(&place) || local.truncated.contains(&table);
            let times = self.locals.values().filter(wrote);
            times.map(|local| (local.stamp.hlc, local.stamp.txn.origin)).max()
        };
        let living = places
            .into_iter()
            .filter_map(|place| Some((place, self.expected(place)?)));
        let mut living: Vec<(Place, Row)> = living.collect();
        if table == Table::Unique {
            living.sort_by_key(|(place, _)| Reverse((last(*place), row_id(place.0, place.1))));
        }
        let (mut stand, mut displaced): (Vec<Row>, Vec<Row>) = Default::default();
        for (_, row) in living {
            let excluded = table == Table::Unique && stand.iter().any(|other| exclude(other, &row));
            if excluded { &mut displaced } else { &mut stand }.push(row);
        }
        (stand, displaced)
    }

    /// Every row that was ever written.
    pub(crate) fn places(&self) -> impl Iterator<Item = Place> + '_ {
        self.locals.values().flat_map(|local| local.writes.keys().copied())
    }

    /// The transactions that wrote a table, in the order of their times.
    fn writers_of(&self, table: Table) -> Vec<&Local> {
        let wrote = |local: &&Local| match table.keyed() {
            true => local.writes.keys().any(|place| place.0 == table),
            false => !local.keyless.is_empty(),
        };
        let mut writers: Vec<&Local> = self.locals.values().filter(wrote).collect();
        writers.sort_by_key(|local| local.stamp.hlc);
        writers
    }

    /// Whether each transaction that wrote a table saw all earlier ones, as on one server.
    pub(crate) fn is_serial(&self, table: Table) -> bool {
        self.writers_of(table)
            .windows(2)
            .all(|pair| pair[1].stamp.saw(pair[0].stamp.txn))
    }

    /// The rows of the table without a key. With concurrent writes it converges only if nobody updates or deletes any.
    pub(crate) fn keyless(&self) -> Option<Vec<Row>> {
        let (mut rows, is_serial) = (Vec::new(), self.is_serial(Table::Keyless));
        for effect in self
            .writers_of(Table::Keyless)
            .into_iter()
            .flat_map(|local| &local.keyless)
        {
            if let Effect::Update { old, .. } | Effect::Delete { old } = effect {
                rows.swap_remove(rows.iter().position(|row| row == old).filter(|_| is_serial)?);
            }
            if let Effect::Insert { new } | Effect::Update { new, .. } = effect {
                rows.push(new.clone());
            }
        }
        Some(rows)
    }

    /// Whether neither transaction saw the other.
    pub(crate) fn concurrent(&self, a: TxnId, b: TxnId) -> bool {
        let (Some(one), Some(other)) = (self.locals.get(&a), self.locals.get(&b)) else {
            return false;
        };
        a != b && !one.stamp.saw(b) && !other.stamp.saw(a)
    }

    /// Whether `by` may replace `over`. It may if it saw `over`, if it outranks `over` by some policy that may have
    /// been in force, or if it outranks a write that replaced `over`.
    pub(crate) fn may_replace(&self, place: Place, by: TxnId, over: TxnId) -> bool {
        let Some(new) = self.locals.get(&by) else {
            return false;
        };
        let later = self.locals.values().filter(|local| {
            let writes = local.writes.contains_key(&place) || local.truncated.contains(&place.0);
            local.stamp.txn == over || (writes && local.stamp.saw(over))
        });
        let outranks = |old: &Local| {
            let from = new.stamp.epoch.max(old.stamp.epoch).0;
            (from..=self.policies.latest().0).any(|epoch| {
                let rules = self.policies.deciding(table_id(place.0), Epoch(epoch));
                rank(rules, &new.stamp) > rank(rules, &old.stamp)
            })
        };
        new.stamp.saw(over) || later.into_iter().any(outranks)
    }

    /// The last policy epoch that a transaction has seen or set.
    pub(crate) fn in_force(&self, txn: &TxnId, local: &Local) -> Epoch {
        let seen = self
            .locals
            .iter()
            .filter(|(other, _)| *other == txn || local.stamp.saw(**other));
        let epochs = seen
            .flat_map(|(_, other)| other.writes.keys())
            .filter(|place| place.0 == Table::Policies);
        let last = epochs.filter_map(|place| u32::try_from(place.1).ok()).max();
        Epoch(last.unwrap_or_default())
    }

    /// Whether the table has ever had rules for which `says` holds.
    pub(crate) fn ever(&self, table: Table, says: impl Fn(&Rules) -> bool) -> bool {
        (0..=self.policies.latest().0).any(|epoch| says(self.policies.deciding(table_id(table), Epoch(epoch))))
    }
}

fn unsent(world: &World) -> BTreeMap<Place, Datum> {
    let mut standing = BTreeMap::new();
    for row in world.present().flat_map(|(_, n)| n.server.rows(Table::Toast)) {
        standing.entry(place(Table::Toast, &row)).or_insert(row[2]);
    }
    standing
}

/// The transactions that none of `others` saw.
fn unseen<'a>(locals: &[&'a Local], others: &[&Local]) -> Vec<&'a Local> {
    let seen = |local: &Local| {
        let by = |other: &&Local| other.stamp.txn != local.stamp.txn && other.stamp.saw(local.stamp.txn);
        others.iter().any(by)
    };
    locals.iter().copied().filter(|local| !seen(local)).collect()
}

/// The order of writes. It repeats the kernel's definition on purpose, because the kernel is under test.
fn rank(rules: &Rules, stamp: &Stamp) -> (Reverse<usize>, u64, Origin) {
    let origin = stamp.txn.origin;
    let (priority, time) = match &rules.policy {
        Policy::Order {
            order: Order::FirstWriteWins,
            ..
        } => (0, u64::MAX - stamp.hlc.0),
        Policy::Order {
            order: Order::Priority(nodes),
            ..
        } => {
            let named = nodes.iter().position(|node| *node == origin.node);
            (named.unwrap_or(usize::MAX), stamp.hlc.0)
        }
        Policy::Order { .. } | Policy::Custom { .. } | Policy::Error => (0, stamp.hlc.0),
    };
    (Reverse(priority), time, origin)
}

/// Every policy that n1 has set.
fn policies(world: &World) -> Policies {
    let mut known = Policies::default();
    for commit in world.nodes[0].server.wal.commits() {
        for item in &commit.items {
            if let Item::Change {
                table: Table::Policies,
                effect: Effect::Insert { new },
                ..
            } = item
            {
                let PolicySet { epoch, table, rules } = policies::of_row(new);
                known.learn(epoch, table, rules);
            }
        }
    }
    known
}

/// Whether a value of this column identifies its writer. Keys, unique values and counters do not.
pub(crate) fn tells(table: Table, column: usize) -> bool {
    match table {
        Table::Policies | Table::Displaced | Table::Rivals | Table::Orphans | Table::Changes => false,
        Table::Unique => column == 3,
        Table::Tree => column == 2,
        Table::Grown => column == 1 || column == Table::LATE,
        Table::Full => column != 0 && column != Table::COUNTER,
        Table::Plain | Table::Toast | Table::Keyless => column != 0,
    }
}

fn local(commit: &Commit, stamp: Stamp, context: VersionVector, policies: &Policies) -> Local {
    let epoch = stamp.epoch;
    let mut local = Local {
        stamp,
        context,
        writes: BTreeMap::new(),
        truncated: Vec::new(),
        keyless: Vec::new(),
        resends: matches!(commit.tag, Some(Tag::Resends | Tag::ResendsAsWrite)),
    };
    let narrow = |table: Table| commit.migrated.width(table) < table.columns().len();
    for item in &commit.items {
        let Item::Change { table, effect, .. } = item else {
            continue;
        };
        if !table.published() {
            continue;
        }
        match effect {
            Effect::Truncate => {
                local.truncated.push(*table);
                for (_, net) in local.writes.iter_mut().filter(|(place, _)| place.0 == *table) {
                    net.lives = false;
                }
            }
            Effect::Insert { .. } | Effect::Update { .. } | Effect::Delete { .. } if !table.keyed() => {
                local.keyless.push(effect.clone());
            }
            Effect::Insert { new } => {
                local.writes.insert(place(*table, new), whole(new));
            }
            // A person gave up a displaced row.
            Effect::Delete { old } if *table == Table::Displaced => {
                dies(&mut local.writes, place(Table::Unique, old));
            }
            Effect::Delete { old } => dies(&mut local.writes, place(*table, old)),
            Effect::Update { old, new, untouched } => {
                if old[0] != new[0] {
                    dies(&mut local.writes, place(*table, old));
                    let unsent = untouched
                        .iter()
                        .filter(|at| !table.logs_old_rows() && new[**at].is_some());
                    let left: BTreeSet<usize> = unsent.copied().collect();
                    let mut net = whole(new);
                    net.carried.retain(|at, _| !left.contains(at));
                    local.writes.insert(place(*table, new), Net { left, ..net });
                    continue;
                }
                let net = local.writes.entry(place(*table, new)).or_default();
                net.lives = true;
                net.image.clone_from(new);
                update(net, (*table, old, new, untouched), policies.at(table_id(*table), epoch));
            }
        }
    }
    for (_, net) in local.writes.iter_mut().filter(|(place, _)| narrow(place.0)) {
        net.narrow = true;
        net.carried.remove(&Table::LATE);
    }
    local
}

/// Records what an update says about its row, under the policy of its epoch.
fn update(net: &mut Net, (table, old, new, untouched): (Table, &Row, &Row, &[usize]), rules: &Rules) {
    for (at, value) in new.iter().copied().enumerate() {
        // An untouched NULL is not a TOAST value, so it is sent.
        let sent = !untouched.contains(&at) || value.is_none();
        let counts = !rules.counters.is_empty() && (table, at) == (Table::Full, Table::COUNTER);
        if counts && !net.inserted {
            let more = value.unwrap_or_default().wrapping_sub(old[at].unwrap_or_default());
            net.added = Some(net.added.unwrap_or_default().wrapping_add(more));
        } else if rules.folds() || (sent && (!merges(rules) || old[at] != value || at == 0)) {
            net.carried.insert(at, value);
            net.left.remove(&at);
        }
    }
}

/// Whether an update decides only the columns that it changed. The policy tells, because the kernel's answer is under
/// test.
fn merges(rules: &Rules) -> bool {
    matches!(rules.policy, Policy::Order { merge: true, .. })
}

/// Records a delete. Values that the transaction wrote before the delete stay the last values of their columns, because
/// a concurrent update may bring the row back.
fn dies(writes: &mut BTreeMap<Place, Net>, place: Place) {
    writes.entry(place).or_default().lives = false;
}

fn whole(row: &Row) -> Net {
    Net {
        lives: true,
        carried: row.iter().copied().enumerate().collect(),
        left: BTreeSet::new(),
        image: row.clone(),
        inserted: true,
        narrow: false,
        added: None,
    }
}

pub(crate) fn place(table: Table, row: &Row) -> Place {
    (table, row[0].expect("a key is not null"))
}
