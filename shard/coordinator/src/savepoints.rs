//! The savepoints and `SET CONSTRAINTS` of a transaction, and how far each of its cells has followed them.
//!
//! A cell catches up before it runs a statement. So one that lacks a savepoint has done nothing since, and has nothing to undo.

use synapse_shard_sql::quoted;

const CLOSE_ALL: &str = "CLOSE ALL";

#[derive(Debug, PartialEq, Eq)]
enum Mark {
    Savepoint(String),
    Constraints(String),
}

/// A transaction's marks, in their order.
#[derive(Debug, Default)]
pub(crate) struct Savepoints(Vec<Mark>);

/// A cell that does not run the present statement.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Follower {
    /// How many marks it has, once it has run `owed`.
    has: usize,
    owed: Vec<String>,
}

impl Savepoints {
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn savepoint(&mut self, name: String) {
        self.0.push(Mark::Savepoint(name));
    }

    pub(crate) fn constraints(&mut self, sql: String) {
        self.0.push(Mark::Constraints(sql));
    }

    fn find(&self, name: &str) -> Option<usize> {
        let is_named = |mark: &Mark| matches!(mark, Mark::Savepoint(known) if known == name);
        self.0.iter().rposition(is_named)
    }

    pub(crate) fn release<'a>(&mut self, name: &str, followers: impl Iterator<Item = &'a mut Follower>) {
        let Some(at) = self.find(name) else { return };
        let later = self.0.split_off(at).into_iter();
        self.0.extend(later.filter(|mark| matches!(mark, Mark::Constraints(_))));
        for follower in followers {
            follower.go_back(at, at, || format!("RELEASE {}", quoted(name)));
        }
    }

    pub(crate) fn roll_back_to<'a>(&mut self, name: &str, followers: impl Iterator<Item = &'a mut Follower>) {
        let Some(at) = self.find(name) else { return };
        self.0.truncate(at + 1);
        for follower in followers {
            follower.go_back(at, at + 1, || format!("ROLLBACK TO {}", quoted(name)));
        }
    }

    /// An error frees the locks that were taken since the last savepoint, or all of them.
    pub(crate) fn fail<'a>(&mut self, followers: impl Iterator<Item = &'a mut Follower>) {
        let last = self.0.iter().rev().find_map(|mark| match mark {
            Mark::Savepoint(name) => Some(name.clone()),
            Mark::Constraints(_) => None,
        });
        match last {
            Some(name) => self.roll_back_to(&name, followers),
            None => {
                for follower in followers {
                    follower.owed = vec!["ROLLBACK; BEGIN".to_owned()];
                }
            }
        }
    }

    /// The cell of the present statement.
    pub(crate) fn follower(&self) -> Follower {
        Follower {
            has: self.0.len(),
            owed: Vec::new(),
        }
    }

    /// The statements that bring a cell up to date.
    pub(crate) fn catch_up(&self, follower: &mut Follower) -> Vec<String> {
        let Follower { has, mut owed } = std::mem::replace(follower, self.follower());
        owed.extend(self.0.iter().skip(has).map(|mark| match mark {
            Mark::Savepoint(name) => format!("SAVEPOINT {}", quoted(name)),
            Mark::Constraints(sql) => sql.clone(),
        }));
        owed
    }
}

impl Follower {
    fn go_back(&mut self, savepoint: usize, has: usize, sql: impl FnOnce() -> String) {
        if self.has > savepoint {
            self.has = has;
            self.owed.push(sql());
        }
    }

    /// No rollback opens a cursor again, so this is no mark.
    pub(crate) fn close_all(&mut self) {
        if self.owed.last().is_none_or(|sql| sql != CLOSE_ALL) {
            self.owed.push(CLOSE_ALL.to_owned());
        }
    }

    /// What undoes its work. Other transactions may wait for that.
    pub(crate) fn take_owed(&mut self) -> Vec<String> {
        std::mem::take(&mut self.owed)
    }
}

#[cfg(test)]
mod tests;
