//! Recognises the statements that concern all cells of a transaction.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::ConstraintsSetStmt;
use pg_raw_parse::raw::{TransactionStmtKind, VariableSetKind};
use synapse_shard_sql::tree::relation_sql;

use crate::Control;

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "PostgreSQL has hundreds of kinds of nodes"
)]
pub(crate) fn of(statement: Node<'_>) -> Option<Control> {
    Some(match statement {
        Node::TransactionStmt(transaction) => {
            match (transaction.kind, transaction.savepoint_name().map(String::from)) {
                (TransactionStmtKind::TRANS_STMT_SAVEPOINT, Some(name)) => Control::Savepoint(name),
                (TransactionStmtKind::TRANS_STMT_RELEASE, Some(name)) => Control::Release(name),
                (TransactionStmtKind::TRANS_STMT_ROLLBACK_TO, Some(name)) => Control::RollbackTo(name),
                (
                    TransactionStmtKind::TRANS_STMT_COMMIT
                    | TransactionStmtKind::TRANS_STMT_ROLLBACK
                    | TransactionStmtKind::TRANS_STMT_PREPARE,
                    _,
                ) => Control::Ends,
                _ => return None,
            }
        }
        Node::ConstraintsSetStmt(set) => Control::Constraints(constraints(set)),
        Node::VariableSetStmt(set) if set.kind == VariableSetKind::VAR_SET_MULTI => {
            Control::Sets("transaction_read_only".to_owned())
        }
        Node::VariableSetStmt(set) => Control::Sets(set.name()?.to_lowercase()),
        Node::DeclareCursorStmt(declare) => Control::Declares(declare.portalname()?.to_owned()),
        Node::FetchStmt(fetch) => Control::Fetches(fetch.portalname()?.to_owned()),
        Node::ClosePortalStmt(close) => close
            .portalname()
            .map_or(Control::ClosesAll, |name| Control::Fetches(name.to_owned())),
        _ => return None,
    })
}

fn constraints(statement: &ConstraintsSetStmt) -> String {
    let name = |node: Node<'_>| {
        let Node::RangeVar(relation) = node else { return None };
        Some(relation_sql(relation))
    };
    let names = Vec::from_iter(statement.constraints().iter().filter_map(name)).join(", ");
    let when = if statement.deferred { "DEFERRED" } else { "IMMEDIATE" };
    format!(
        "SET CONSTRAINTS {} {when}",
        if names.is_empty() { "ALL" } else { &names }
    )
}
