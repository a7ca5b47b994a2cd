//! Recognises the statements that concern all cells of a transaction.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::ConstraintsSetStmt;
use pg_raw_parse::raw::{TransactionStmtKind as Kind, VariableSetKind};
use synapse_shard_cut::tree::relation_sql;

use crate::Control;

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "PostgreSQL has hundreds of kinds of nodes"
)]
pub(crate) fn of(statement: Node<'_>) -> Option<Control> {
    Some(match statement {
        Node::TransactionStmt(it) => match (it.kind, it.savepoint_name().map(String::from)) {
            (Kind::TRANS_STMT_SAVEPOINT, Some(name)) => Control::Savepoint(name),
            (Kind::TRANS_STMT_RELEASE, Some(name)) => Control::Release(name),
            (Kind::TRANS_STMT_ROLLBACK_TO, Some(name)) => Control::RollbackTo(name),
            (Kind::TRANS_STMT_COMMIT | Kind::TRANS_STMT_ROLLBACK | Kind::TRANS_STMT_PREPARE, _) => Control::Ends,
            _ => return None,
        },
        Node::ConstraintsSetStmt(it) => Control::Constraints(constraints(it)),
        Node::VariableSetStmt(it) if it.kind == VariableSetKind::VAR_SET_MULTI => {
            Control::Sets("transaction_read_only".to_owned())
        }
        Node::VariableSetStmt(it) => Control::Sets(it.name()?.to_lowercase()),
        Node::DeclareCursorStmt(it) => Control::Declares(it.portalname()?.to_owned()),
        Node::FetchStmt(it) => Control::Fetches(it.portalname()?.to_owned()),
        Node::ClosePortalStmt(it) => it
            .portalname()
            .map_or(Control::ClosesAll, |name| Control::Fetches(name.to_owned())),
        _ => return None,
    })
}

fn constraints(statement: &ConstraintsSetStmt) -> String {
    let name = |node: Node<'_>| {
        let Node::RangeVar(it) = node else { return None };
        Some(relation_sql(it))
    };
    let names = Vec::from_iter(statement.constraints().iter().filter_map(name)).join(", ");
    let when = if statement.deferred { "DEFERRED" } else { "IMMEDIATE" };
    format!(
        "SET CONSTRAINTS {} {when}",
        if names.is_empty() { "ALL" } else { &names }
    )
}
