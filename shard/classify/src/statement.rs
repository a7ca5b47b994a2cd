//! What a statement says by itself, without the catalogue.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{ExplainStmt, RangeVar, TransactionStmt, VariableSetStmt};
use pg_raw_parse::raw::{ObjectType, TransactionStmtKind as Kind, VariableSetKind};

use crate::{Effect, SessionEffect};

pub(crate) fn is_temporary(relation: &RangeVar) -> bool {
    relation.relpersistence.to_ne_bytes() == *b"t" || relation.schemaname() == Some("pg_temp")
}

/// Whether it has the option `ANALYZE`, and a statement that creates a lasting relation.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "PostgreSQL has hundreds of kinds of nodes"
)]
pub(crate) fn creates_table(explain: &ExplainStmt) -> bool {
    let into = match explain.query() {
        Node::CreateTableAsStmt(table) => table.into(),
        Node::SelectStmt(select) => select.into_clause(),
        _ => None,
    };
    let runs = explain
        .options()
        .iter()
        .any(|option| option.defname() == Some("analyze"));
    runs && into.and_then(|into| into.rel()).is_some_and(|it| !is_temporary(it))
}

/// Whether a statement changes only roles, a database or a tablespace. It fires no event trigger, and runs no code.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "PostgreSQL has hundreds of kinds of nodes"
)]
pub(crate) fn is_about_roles(node: Node<'_>) -> bool {
    let object = match node {
        Node::CreateRoleStmt(_)
        | Node::AlterRoleStmt(_)
        | Node::AlterRoleSetStmt(_)
        | Node::DropRoleStmt(_)
        | Node::GrantRoleStmt(_)
        | Node::ReassignOwnedStmt(_)
        | Node::CreateEventTrigStmt(_)
        | Node::AlterEventTrigStmt(_)
        | Node::AlterDatabaseSetStmt(_) => return true,
        Node::DropStmt(statement) => statement.remove_type,
        Node::GrantStmt(statement) => statement.objtype,
        Node::CommentStmt(statement) => statement.objtype,
        Node::RenameStmt(statement) => statement.rename_type,
        Node::AlterOwnerStmt(statement) => statement.object_type,
        _ => return false,
    };
    matches!(
        object,
        ObjectType::OBJECT_ROLE
            | ObjectType::OBJECT_DATABASE
            | ObjectType::OBJECT_TABLESPACE
            | ObjectType::OBJECT_PARAMETER_ACL
            | ObjectType::OBJECT_EVENT_TRIGGER
    )
}

pub(crate) fn transaction(statement: &TransactionStmt) -> Effect {
    match statement.kind {
        Kind::TRANS_STMT_BEGIN | Kind::TRANS_STMT_START => Effect::Begin,
        Kind::TRANS_STMT_COMMIT if !statement.chain => Effect::Commit,
        Kind::TRANS_STMT_ROLLBACK if !statement.chain => Effect::Rollback,
        Kind::TRANS_STMT_SAVEPOINT | Kind::TRANS_STMT_RELEASE | Kind::TRANS_STMT_ROLLBACK_TO => Effect::Local,
        _ => Effect::Unknown,
    }
}

pub(crate) fn set(statement: &VariableSetStmt) -> Vec<SessionEffect> {
    let name = statement.name().unwrap_or_default().to_lowercase();
    match statement.kind {
        VariableSetKind::VAR_SET_DEFAULT if statement.is_local => vec![SessionEffect::ResetsMidway(Some(name))],
        _ if statement.is_local => Vec::new(),
        VariableSetKind::VAR_RESET_ALL => vec![SessionEffect::ResetAll],
        VariableSetKind::VAR_RESET | VariableSetKind::VAR_SET_DEFAULT => vec![SessionEffect::Reset(name)],
        VariableSetKind::VAR_SET_MULTI if name == "session characteristics" => {
            let default = |what| SessionEffect::Set(format!("default_transaction_{what}"));
            ["isolation", "read_only", "deferrable"].map(default).into()
        }
        VariableSetKind::VAR_SET_MULTI if name == "transaction snapshot" => vec![SessionEffect::SharesSnapshot],
        VariableSetKind::VAR_SET_MULTI => Vec::new(),
        _ => vec![SessionEffect::Set(name)],
    }
}
