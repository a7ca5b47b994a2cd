//! The statements that change all cells. They run in `main`, and its server says what the others have to do.

use std::ops::Range;

use pg_raw_parse::raw::{AlterTableType, TransactionStmtKind};
use pg_raw_parse::{Node, StmtList};
use serde::{Deserialize, Serialize};

use crate::tree::offset;

/// What a text may change in all cells. Each needs more care than the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Broadcast {
    /// Nothing.
    #[default]
    None,
    /// The text runs code whose source has the words for such a change.
    Code,
    /// The text writes a reference table.
    Rows,
    /// A `DO` block or its like: only the server sees what it reads.
    Block,
    /// The text changes the schema or the roles.
    Schema,
}

/// Whether a statement cannot be a part of a commit in several cells.
pub(crate) fn runs_in_each_cell(node: Node<'_>) -> bool {
    let detaches = |command: Node<'_>| match command {
        Node::AlterTableCmd(change) => {
            change.subtype == AlterTableType::AT_DetachPartitionFinalize
                || matches!(change.def(), Node::PartitionCmd(partition) if partition.concurrent)
        }
        _ => false,
    };
    match node {
        Node::IndexStmt(index) => index.concurrent,
        Node::DropStmt(drop) => drop.concurrent,
        Node::AlterTableStmt(alter) => alter.cmds().iter().any(detaches),
        Node::VacuumStmt(_) | Node::ClusterStmt(_) | Node::ReindexStmt(_) => true,
        _ => false,
    }
}

/// Whether a statement is about one server, which not even its peers follow.
pub(crate) fn is_of_one_server(node: Node<'_>) -> bool {
    matches!(
        node,
        Node::CreatedbStmt(_)
            | Node::DropdbStmt(_)
            | Node::CreateTableSpaceStmt(_)
            | Node::DropTableSpaceStmt(_)
            | Node::AlterSystemStmt(_)
            | Node::CheckPointStmt(_)
            | Node::CreateSubscriptionStmt(_)
            | Node::AlterSubscriptionStmt(_)
            | Node::DropSubscriptionStmt(_)
    )
}

/// What stands between a first `BEGIN` and a last `COMMIT`, if a text has one of them.
pub(crate) fn body(tree: &StmtList, length: usize) -> Option<Range<usize>> {
    let kind = |node: Node<'_>| match node {
        Node::TransactionStmt(transaction) if !transaction.chain => Some(transaction.kind),
        _ => None,
    };
    let all = Vec::from_iter(
        tree.into_iter()
            .map(|statement| (offset(statement.stmt_location), kind(statement.stmt()))),
    );
    let start = match all[..] {
        [
            (_, Some(TransactionStmtKind::TRANS_STMT_BEGIN | TransactionStmtKind::TRANS_STMT_START)),
            (second, _),
            ..,
        ] => second,
        _ => 0,
    };
    let end = match all[..] {
        [_, .., (last, Some(TransactionStmtKind::TRANS_STMT_COMMIT))] => last,
        _ => length,
    };
    Some(start..end).filter(|body| body.len() < length)
}
