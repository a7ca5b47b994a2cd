//! Walks a parse tree, and reads the nodes that both routes and plans ask about.

use pg_raw_parse::Node;
use pg_raw_parse::list::NodeList;
use pg_raw_parse::nodes::{FuncCall, InsertStmt, LockingClause, MergeStmt, RangeVar, SelectStmt, TypeName, WithClause};
use pg_raw_parse::raw::{A_Expr_Kind, BoolExprType, MergeMatchKind};
use pg_raw_parse::walk::{Recurse, walk_manual};

use crate::quoted;

/// The nodes directly below one.
#[must_use]
pub fn children(node: Node<'_>) -> Vec<Node<'_>> {
    let mut children = Vec::new();
    match node {
        // The relations of `FOR UPDATE OF` are aliases.
        Node::None | Node::ReturningOption(_) | Node::LockingClause(_) => {}
        // All targets of `SET (a, b) = …` share one source.
        Node::MultiAssignRef(target) if target.colno > 1 => {}
        _ => drop(walk_manual::<()>(node, |child| {
            children.push(child);
            Recurse::no()
        })),
    }
    children
}

/// The elements of a list, or the [`children`] of any other node.
#[must_use]
pub fn subnodes(node: Node<'_>) -> Vec<Node<'_>> {
    match node {
        Node::NodeList(list) => list.iter().collect(),
        _ => children(node),
    }
}

/// A node and all below it. `enters` says of each whether to go on there.
pub fn nodes<'a>(root: Node<'a>, enters: impl Fn(Node<'a>) -> bool) -> impl Iterator<Item = Node<'a>> {
    let mut open = vec![root];
    std::iter::from_fn(move || {
        let node = open.pop()?;
        if enters(node) {
            open.extend(subnodes(node).into_iter().rev());
        }
        Some(node)
    })
}

/// The nodes of an expression, without those of its subqueries.
pub fn own_nodes(root: Node<'_>) -> impl Iterator<Item = Node<'_>> {
    nodes(root, |node| !matches!(node, Node::SelectStmt(_)))
}

/// The calls of functions in a node, also within its subqueries.
pub fn calls(root: Node<'_>) -> impl Iterator<Item = &FuncCall> {
    nodes(root, |_| true).filter_map(|node| node.try_into().ok())
}

/// The byte at which a node begins. 0 for one that the grammar has made up.
#[must_use]
pub fn offset(location: i32) -> usize {
    usize::try_from(location).unwrap_or_default()
}

/// Whether a query has `LIMIT`, `FETCH` or `OFFSET`.
#[must_use]
pub fn has_limit(select: &SelectStmt) -> bool {
    !matches!([select.limit_count(), select.limit_offset()], [Node::None, Node::None])
}

/// The expressions of `DISTINCT ON`.
pub fn distinct_on(select: &SelectStmt) -> impl Iterator<Item = Node<'_>> {
    let entries = select.distinct_clause().iter();
    entries.filter(|entry| !matches!(entry, Node::None))
}

/// Whether a `MERGE` has `WHEN NOT MATCHED BY SOURCE`, and so reads the rows of its target that the condition rejects.
#[must_use]
pub fn wants_unmatched_targets(merge: &MergeStmt) -> bool {
    let mut clauses = merge.merge_when_clauses().iter();
    clauses.any(|clause| clause.match_kind == MergeMatchKind::MERGE_WHEN_NOT_MATCHED_BY_SOURCE)
}

/// What `AND` or `OR` joins, in the order of the text.
#[must_use]
pub fn operands(root: Node<'_>, operator: BoolExprType::Type) -> Vec<Node<'_>> {
    let (mut open, mut all) = (vec![root], Vec::new());
    while let Some(node) = open.pop() {
        match node {
            Node::BoolExpr(joined) if joined.boolop == operator => open.extend(joined.args().iter().rev()),
            _ => all.push(node),
        }
    }
    all
}

/// The conditions that `AND` joins. A clause that is missing has none.
#[must_use]
pub fn conjuncts(condition: Node<'_>) -> Vec<Node<'_>> {
    match condition {
        Node::None => Vec::new(),
        _ => operands(condition, BoolExprType::AND_EXPR),
    }
}

/// Whether an operator's name is that of PostgreSQL's `=`.
#[must_use]
pub fn is_equal_sign(name: &NodeList) -> bool {
    let name = Vec::from_iter(name.iter().filter_map(Node::as_str));
    matches!(name[..], ["="] | ["pg_catalog", "="])
}

/// Both sides of PostgreSQL's `=`.
#[must_use]
pub fn equal_sides(node: Node<'_>) -> Option<[Node<'_>; 2]> {
    let Node::A_Expr(comparison) = node else { return None };
    let is_operator = comparison.kind == A_Expr_Kind::AEXPR_OP;
    (is_operator && is_equal_sign(comparison.name())).then(|| [comparison.lexpr(), comparison.rexpr()])
}

/// Whether a node is `*`, `t.*` or `(value).*`.
#[must_use]
pub fn is_star(node: Node<'_>) -> bool {
    let last = match node {
        Node::ColumnRef(column) => column.fields().iter().next_back(),
        Node::A_Indirection(value) => value.indirection().iter().next_back(),
        _ => None,
    };
    matches!(last, Some(Node::A_Star(_)))
}

/// The name of a column that is written without its relation.
#[must_use]
pub fn bare_name(node: Node<'_>) -> Option<&str> {
    match node {
        Node::ColumnRef(column) if column.fields().len() == 1 => column.fields().first()?.as_str(),
        _ => None,
    }
}

/// The name of a function, without its schema.
#[must_use]
pub fn function_name(call: &FuncCall) -> &str {
    let last = call.funcname().iter().next_back();
    last.and_then(Node::as_str).unwrap_or_default()
}

/// The name of a type, without its schema.
#[must_use]
pub fn type_name(name: &TypeName) -> Option<&str> {
    name.names().iter().next_back()?.sval()
}

/// The name of a relation as SQL, with its schema if the text has one.
#[must_use]
pub fn relation_sql(relation: &RangeVar) -> String {
    Vec::from_iter(relation.schemaname().into_iter().chain(relation.relname()).map(quoted)).join(".")
}

/// Whether a table that is created with this name is temporary.
#[must_use]
pub fn is_temporary(relation: &RangeVar) -> bool {
    relation.relpersistence.to_ne_bytes() == *b"t" || relation.schemaname() == Some("pg_temp")
}

/// Whether a `FOR UPDATE` or its like locks the relation with this name or alias.
#[must_use]
pub fn covers(clause: &LockingClause, name: Option<&str>) -> bool {
    let is_named = |node: Node<'_>| matches!(node, Node::RangeVar(locked) if locked.relname() == name);
    clause.locked_rels().is_empty() || clause.locked_rels().iter().any(is_named)
}

/// The place of a column among those that an `INSERT` fills. `in_table` is its place if the `INSERT` names none.
#[must_use]
pub fn inserted_position(insert: &InsertStmt, name: &str, in_table: Option<usize>) -> Option<usize> {
    let is_named = |node: Node<'_>| matches!(node, Node::ResTarget(column) if column.name() == Some(name));
    match insert.cols().is_empty() {
        true => in_table,
        false => insert.cols().iter().position(is_named),
    }
}

/// The `WITH` of a query or a write. The outer `None` is for any other node.
#[must_use]
pub fn with_clause(query: Node<'_>) -> Option<Option<&WithClause>> {
    Some(match query {
        Node::SelectStmt(select) => select.with_clause(),
        Node::InsertStmt(insert) => insert.with_clause(),
        Node::UpdateStmt(update) => update.with_clause(),
        Node::DeleteStmt(delete) => delete.with_clause(),
        Node::MergeStmt(merge) => merge.with_clause(),
        _ => return None,
    })
}
