//! Applications: sessions that write random transactions, slowly or fast, and sometimes roll back.

mod grown;
mod tree;

use std::collections::VecDeque;

use crate::policies::{ERROR, TABLES, codes};
use crate::postgres::{Datum, Durability, Migrated, OnConflict, Row, SessionId, Statement, Table, Target};
use crate::rng::Rng;
use crate::write_fence::WriteFence;

/// The most empty transactions with which an application waits.
const WAITS_MAX: u64 = 10;

/// One application session's state.
#[derive(Debug)]
pub(crate) struct App {
    pub(crate) session: Option<SessionId>,
    pub(crate) script: VecDeque<Statement>,
    pub(crate) remaining: u64,
    pub(crate) idle_typical: u64,
    /// The fence that its transaction has come through.
    pub(crate) fence: Option<WriteFence>,
}

/// What an application may write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writer {
    pub(crate) node: u64,
    pub(crate) nodes: u64,
    pub(crate) keys: u64,
    /// The only table that it writes, if set.
    pub(crate) only: Option<Table>,
    /// The only policy that it sets, for tables that may have it.
    pub(crate) policy: Option<u64>,
    pub(crate) truncates: bool,
    /// Whether it writes the table with a foreign key. A removed node takes the mender of its orphans with it.
    pub(crate) trees: bool,
    /// Whether a third of its statements change a key.
    pub(crate) moves_often: bool,
    /// Whether nodes may be removed for good after conflicts. Such a node takes with it the values that it sent to no peer.
    pub(crate) mortal: bool,
    /// The state of its node's migrations.
    pub(crate) migrated: Migrated,
    /// Whether the migrations of all nodes have ended.
    pub(crate) migrated_everywhere: bool,
}

impl Writer {
    /// A random transaction. Each value is written only once in a run, so that a value identifies its writer.
    pub(crate) fn transaction(&self, rng: &mut Rng, fresh: &mut u64) -> VecDeque<Statement> {
        let mut script = VecDeque::from([Statement::Begin]);
        let statements = rng.between(1, 4);
        for _ in 0..statements {
            if rng.one_in(12) {
                script.push_back(Statement::Savepoint);
                self.statement(rng, fresh, &mut script);
                if rng.one_in(2) {
                    script.push_back(Statement::RollbackToSavepoint);
                }
            }
            self.statement(rng, fresh, &mut script);
        }
        script.push_back(match rng.below(10) {
            0 => Statement::Rollback,
            1..=3 => Statement::Commit(Durability::Asynchronous),
            _ => Statement::Commit(Durability::Flushed),
        });
        script
    }

    /// A person at n1 sets a table's policy. If a conflict in the table `asked` waits for a decision, the person sets a
    /// policy that decides it.
    pub(crate) fn policy(&self, epoch: u64, asked: Option<Table>, rng: &mut Rng) -> VecDeque<Statement> {
        let only = self.only.filter(|table| TABLES.contains(table));
        let table = asked.or(only).unwrap_or_else(|| TABLES[rng.index(TABLES.len())]);
        let code = match (self.policy.filter(|code| *code < codes(table)), asked) {
            (Some(code), _) => code,
            (None, None) if rng.one_in(8) => ERROR,
            (None, None | Some(_)) => rng.below(codes(table)),
        };
        let rows = vec![vec![Some(epoch), Some(table.index() as u64), Some(code)]];
        let insert = Statement::Insert {
            table: Table::Policies,
            rows,
            on_conflict: OnConflict::Nothing,
        };
        VecDeque::from([Statement::Begin, insert, Statement::Commit(Durability::Flushed)])
    }

    /// The transactions with which an application leaves a lull. All applications that leave the same lull write the
    /// same rows.
    pub(crate) fn after_lull(&self, lull: u64, rng: &mut Rng, fresh: &mut u64) -> VecDeque<Statement> {
        let scene = match self.only {
            None if self.mortal => lull % 2,
            None => lull % 3,
            Some(Table::Toast | Table::Full) => 0,
            Some(Table::Plain) => 1,
            Some(Table::Tree) => 2,
            Some(
                Table::Unique
                | Table::Keyless
                | Table::Policies
                | Table::Displaced
                | Table::Rivals
                | Table::Orphans
                | Table::Changes
                | Table::Grown,
            ) => return self.transaction(rng, fresh),
        };
        match scene {
            0 => self.duel(lull, rng, fresh),
            1 => self.chase(lull, rng, fresh),
            _ => self.family(lull, rng, fresh),
        }
    }

    /// Either deletes a row with a TOAST value, or updates the row without touching that value. The update may outlive
    /// the delete. All applications that leave the same lull choose the same row.
    fn duel(&self, lull: u64, rng: &mut Rng, fresh: &mut u64) -> VecDeque<Statement> {
        let usual = match lull.is_multiple_of(4) {
            true if !self.mortal => Table::Toast,
            true => Table::Full,
            false => Table::Full,
        };
        let table = self.only.unwrap_or(usual);
        let (key, guard) = (1 + lull % self.keys, None);
        let strike = if rng.one_in(2) {
            let keys = vec![key];
            Statement::Delete { table, keys, guard }
        } else {
            let mut target = Target::new(key, vec![(1, Some(value(fresh)))]);
            if table == Table::Full {
                target.add = Some((Table::COUNTER, 1 + rng.below(9)));
            }
            let targets = vec![target];
            Statement::Update { table, targets, guard }
        };
        let commit = Statement::Commit(match rng.one_in(2) {
            true => Durability::Asynchronous,
            false => Durability::Flushed,
        });
        VecDeque::from([Statement::Begin, strike, commit])
    }

    /// One node deletes a row and inserts it anew. All others delete it a little later, perhaps before the insert is
    /// visible on its own node. All applications that leave the same lull choose the same row.
    fn chase(&self, lull: u64, rng: &mut Rng, fresh: &mut u64) -> VecDeque<Statement> {
        let (table, key, guard) = (Table::Plain, 1 + lull % self.keys, None);
        let commit = Statement::Commit(Durability::Flushed);
        let keys = vec![key];
        let delete = [
            Statement::Begin,
            Statement::Delete { table, keys, guard },
            commit.clone(),
        ];
        if lull % self.nodes == self.node {
            let rows = vec![vec![Some(key), Some(value(fresh)), Some(value(fresh))]];
            let on_conflict = OnConflict::Nothing;
            let insert = Statement::Insert {
                table,
                rows,
                on_conflict,
            };
            return delete.into_iter().chain([Statement::Begin, insert, commit]).collect();
        }
        let waits = (0..rng.between(0, WAITS_MAX)).flat_map(|_| [Statement::Begin, Statement::Rollback]);
        waits.chain(delete).collect()
    }

    fn statement(&self, rng: &mut Rng, fresh: &mut u64, script: &mut VecDeque<Statement>) {
        if self.trees && self.only.map_or_else(|| rng.one_in(5), |table| table == Table::Tree) {
            match self.truncates && rng.one_in(60) {
                true => script.push_back(Statement::Truncate { table: Table::Tree }),
                false => script.extend(self.tree(rng, fresh)),
            }
            return;
        }
        // The table exists only in runs with migrations.
        let grown = self.migrated > Migrated::Absent;
        if grown && self.only.map_or_else(|| rng.one_in(2), |table| table == Table::Grown) {
            script.push_back(self.grown(rng, fresh));
            return;
        }
        let table = self.only.unwrap_or_else(|| match rng.below(13) {
            0..=3 => Table::Plain,
            4..=5 if !self.mortal => Table::Toast,
            4..=5 => Table::Plain,
            6..=8 => Table::Full,
            9..=11 => Table::Unique,
            _ => Table::Keyless,
        });
        if table == Table::Keyless {
            script.push_back(self.keyless(rng));
            return;
        }
        if matches!(table, Table::Plain | Table::Unique) && self.truncates && rng.one_in(40) {
            script.push_back(Statement::Truncate { table });
            return;
        }
        if table == Table::Unique && rng.one_in(20) {
            // A person gives up a displaced row.
            let keys = vec![self.key(rng)];
            let (table, guard) = (Table::Displaced, None);
            script.push_back(Statement::Delete { table, keys, guard });
            return;
        }
        match rng.below(10) {
            5..=7 if self.moves_often => self.move_key(table, rng, fresh, script),
            0..=2 => self.insert(table, rng, fresh, script),
            3..=7 => self.update(table, rng, fresh, script),
            8 => self.move_key(table, rng, fresh, script),
            _ => {
                let keys = (0..rng.between(1, 2)).map(|_| self.key(rng)).collect();
                script.push_back(Statement::Delete {
                    table,
                    keys,
                    guard: None,
                });
            }
        }
    }

    /// Rows of a table without a key have few different values, so that several rows are equal.
    fn keyless(&self, rng: &mut Rng) -> Statement {
        let table = Table::Keyless;
        let row = |rng: &mut Rng| vec![Some(1 + rng.below(self.keys)), Some(rng.below(2))];
        match rng.below(10) {
            0..=5 => Statement::Insert {
                table,
                rows: (0..rng.between(1, 2)).map(|_| row(rng)).collect(),
                on_conflict: OnConflict::Fail,
            },
            6 | 7 => Statement::UpdateEqual {
                table,
                old: row(rng),
                new: row(rng),
            },
            _ => Statement::DeleteEqual { table, row: row(rng) },
        }
    }

    fn insert(&self, table: Table, rng: &mut Rng, fresh: &mut u64, script: &mut VecDeque<Statement>) {
        let mut keys: Vec<u64> = (0..rng.between(1, 3)).map(|_| self.key(rng)).collect();
        keys.sort_unstable();
        keys.dedup();
        let rows = keys
            .into_iter()
            .map(|key| self.new_row(table, key, rng, fresh))
            .collect();
        let on_conflict = if rng.percent(80) {
            OnConflict::Nothing
        } else {
            OnConflict::Fail
        };
        script.push_back(Statement::Insert {
            table,
            rows,
            on_conflict,
        });
    }

    fn update(&self, table: Table, rng: &mut Rng, fresh: &mut u64, script: &mut VecDeque<Statement>) {
        if table == Table::Unique && rng.one_in(2) {
            self.swap(rng, script);
            return;
        }
        let mut targets = Vec::new();
        for _ in 0..rng.between(1, 3) {
            let key = self.key(rng);
            let mut target = Target::new(key, Vec::new());
            if table == Table::Full && rng.one_in(2) {
                target.add = Some((Table::COUNTER, 1 + rng.below(9)));
            }
            if table == Table::Unique {
                let column = rng.index(3) + 1;
                let new = self.unique_or_fresh(column, rng, fresh);
                target.set.push((column, new));
            } else if target.add.is_none() || rng.one_in(3) {
                let column = match rng.below(10) {
                    0..=6 => 1,
                    7 if table == Table::Full => 3,
                    _ => 2,
                };
                target.set.push((column, Some(value(fresh))));
            }
            if !targets.iter().any(|t: &Target| t.key == key) {
                targets.push(target);
            }
        }
        script.push_back(Statement::Update {
            table,
            targets,
            guard: None,
        });
    }

    /// Two rows swap their unique values. One of them is NULL in between.
    fn swap(&self, rng: &mut Rng, script: &mut VecDeque<Statement>) {
        let one = self.key(rng);
        let other = one % self.keys + 1;
        let column = 1 + rng.index(2);
        let (a, b) = (self.unique(column, rng), self.unique(column, rng));
        let mut set = |key: u64, value: Datum| {
            let targets = vec![Target::new(key, vec![(column, value)])];
            script.push_back(Statement::Update {
                table: Table::Unique,
                targets,
                guard: None,
            });
        };
        set(one, a);
        set(other, b);
        set(one, None);
        set(other, a);
        set(one, b);
    }

    /// Changes a row's key. A TOAST value that is not written again stays behind under the old key.
    fn move_key(&self, table: Table, rng: &mut Rng, fresh: &mut u64, script: &mut VecDeque<Statement>) {
        let (from, to) = (self.key(rng), self.key(rng));
        let fresh_column = if table == Table::Unique { 3 } else { 1 };
        let mut set = vec![(fresh_column, Some(value(fresh)))];
        if table == Table::Toast && rng.one_in(if self.moves_often { 8 } else { 2 }) {
            set.push((2, Some(value(fresh))));
        }
        set.push((0, Some(to)));
        let targets = vec![Target::new(from, set)];
        script.push_back(Statement::Update {
            table,
            targets,
            guard: None,
        });
    }

    fn key(&self, rng: &mut Rng) -> u64 {
        1 + rng.below(self.keys)
    }

    /// A value for a unique column, from a small range, so that rows of several nodes exclude each other.
    fn unique(&self, column: usize, rng: &mut Rng) -> Datum {
        let few = self.keys + column as u64;
        (!rng.one_in(8)).then(|| 1 + rng.below(few))
    }

    fn unique_or_fresh(&self, column: usize, rng: &mut Rng, fresh: &mut u64) -> Datum {
        match column {
            3 => Some(value(fresh)),
            _ => self.unique(column, rng),
        }
    }

    fn new_row(&self, table: Table, key: u64, rng: &mut Rng, fresh: &mut u64) -> Row {
        if table == Table::Unique {
            let values = (1..=3).map(|column| self.unique_or_fresh(column, rng, fresh));
            return std::iter::once(Some(key)).chain(values).collect();
        }
        let mut row = vec![Some(key), Some(value(fresh)), Some(value(fresh))];
        if table == Table::Full {
            row.extend([Some(value(fresh)), Some(100 * rng.below(10))]);
        }
        row
    }
}

fn value(fresh: &mut u64) -> u64 {
    *fresh += 1;
    *fresh + 1_000
}
