//! Why a schema change is refused, in the words that the application gets.

use synapse_engine_context::schema::{Obstacle, Role};
use synapse_engine_identity::NodeId;

/// `lock_not_available`: it may work in a moment.
const BUSY: &str = "55P03";
/// `object_not_in_prerequisite_state`: somebody has to act first.
pub(crate) const UNFIT: &str = "55000";

pub(crate) const WRONG_KEY: &str = "the database knows the key of another data directory, so no schema change can be replayed; hint: run the script of `synapsed --admin-script` as superuser";

fn new(code: &str, why: String, hint: impl Into<String>) -> Obstacle {
    let (code, hint) = (code.to_owned(), hint.into());
    Obstacle { code, why, hint }
}

pub(crate) fn down(node: NodeId, why: &str) -> Obstacle {
    let hint = format!("Bring {node} back, or remove it with `synapsectl node remove {node}`.");
    new(UNFIT, format!("{node} does not answer ({why})"), hint)
}

pub(crate) fn unsettled(node: NodeId) -> Obstacle {
    down(node, "it may be joining, or have a schema change that the others lack")
}

pub(crate) fn unfit(node: NodeId, why: &str) -> Obstacle {
    new(
        UNFIT,
        format!("{node} is not ready: {why}"),
        format!("Look at `synapsectl status` of {node}."),
    )
}

pub(crate) fn taken(holder: Option<NodeId>) -> Obstacle {
    let why = match holder {
        Some(node) => format!("a transaction on {node} is changing the schema"),
        None => "the members have not agreed who holds the DDL lock".to_owned(),
    };
    new(
        BUSY,
        why,
        "One schema change runs at a time. Run this one again; `synapsectl status` of each node shows long-running \
         changes.",
    )
}

pub(crate) fn behind(node: NodeId) -> Obstacle {
    new(
        BUSY,
        format!("{node} is behind the other nodes"),
        "Run it again after `synapsectl wait`.",
    )
}

pub(crate) fn busy(node: NodeId, table: &str, user: &str) -> Obstacle {
    new(
        BUSY,
        format!("table {table} is in use on {node} by {user}"),
        "Run it again when that transaction has ended.",
    )
}

pub(crate) fn no_table(node: NodeId, table: &str) -> Obstacle {
    let hint = "For a table of this node only, SET synapse.ddl = 'alone'. `synapsectl schema diff` compares the nodes.";
    new(UNFIT, format!("{node} has no table {table}"), hint)
}

pub(crate) fn no_role(node: NodeId, role: &Role) -> Obstacle {
    let why = role.name.as_ref().map_or_else(
        || format!("{node} lacks a role that this transaction has created"),
        |name| format!("{node} has no role {name}"),
    );
    let statement = role.statement.as_deref().unwrap_or("the same CREATE ROLE");
    new(
        "42704",
        why,
        format!("Roles are replicated only through an endpoint. Run on each node that lacks it: {statement}"),
    )
}

pub(crate) fn no_shards(node: NodeId, why: &str) -> Obstacle {
    let hint = format!("Upgrade {node}, and run the script of `synapsed --admin-script` there.");
    new(UNFIT, format!("{node} cannot have sharded tables: {why}"), hint)
}

pub(crate) fn in_its_own_way() -> Obstacle {
    let why = "changes of other nodes have to arrive first, and they wait for this transaction".to_owned();
    new(
        "40001",
        why,
        "Run it again. If it writes a table before it alters one, begin with SELECT synapse.fence('that table').",
    )
}

pub(crate) fn term_ended(node: NodeId) -> Obstacle {
    Obstacle {
        code: "40001".to_owned(),
        why: format!("the term of {node} as the writer has ended since this transaction began to change the schema"),
        hint: "Retry the transaction.".to_owned(),
    }
}

pub(crate) fn taken_by_part() -> Obstacle {
    let hint = "Run this one again. `synapsectl cell settle` shows the other one.";
    new(BUSY, "an earlier change of all cells has not ended".to_owned(), hint)
}
