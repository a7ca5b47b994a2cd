//! Which triggers can fire in `main`, apart from their rows (decision 46).

use synapse_shard_sql::{Broadcast, Footprint, Shards};

use crate::{Code, Leaves, Use};

/// The `AFTER` triggers of a sharded table that call one function, and whose form allows that.
#[derive(Clone, Debug)]
pub struct Forwardable {
    /// The table's bare name.
    pub table: String,
    /// The function's bare name.
    pub function: String,
    /// What the servers call that function.
    pub label: String,
    /// Whether all of them are `FOR EACH ROW`.
    pub is_of_rows: bool,
}

/// What ties code to the place where it runs. Each is stronger than the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tie {
    /// Nothing. It may notify, because a server sends equal notifications once.
    #[default]
    None,
    /// It uses the rows or sequences of `main`, so it must not run twice.
    Rows,
    /// Its own source calls `current_query()`, which its copy in `main` replaces.
    Query,
    /// It changes its session, or asks what only that knows.
    Session,
}

impl Tie {
    /// Without the relations that the code uses.
    pub(crate) fn of(code: &Code) -> Self {
        let of_call = |name: &str| match name {
            "current_query" => Tie::Query,
            _ if name == "set_config" || Leaves::of_built_in(name).is_stateful() => Tie::Session,
            _ => Tie::None,
        };
        let calls = code.uses.iter().filter(|(how, _)| *how == Use::Call);
        match code.body.is_none() && (code.own.is_stateful() || code.own.has(Leaves::SETS_LOCALLY)) {
            true => Tie::Session,
            false => calls.map(|(_, name)| of_call(name)).max().unwrap_or_default(),
        }
    }

    /// That of the code which runs this one.
    pub(crate) fn of_caller(self) -> Self {
        if self == Tie::Query { Tie::Session } else { self }
    }
}

impl Forwardable {
    /// Whether its function has to fire in `main`, and can. A statement's trigger fires in each of the statement's cells.
    pub(crate) fn suits(&self, footprint: Footprint, tie: Tie) -> bool {
        let strongest = if self.is_of_rows { Tie::Query } else { Tie::None };
        footprint.main && (footprint.shards, footprint.broadcast) == (Shards::None, Broadcast::None) && tie <= strongest
    }
}
