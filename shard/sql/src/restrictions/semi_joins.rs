//! `a IN (SELECT b FROM …)` keeps the same rows as `EXISTS (SELECT FROM … WHERE b = a)`, so it is a join. So is
//! `a = ANY (ARRAY(SELECT b …))`.

use std::ptr;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{SelectStmt, SubLink};
use pg_raw_parse::raw::{A_Expr_Kind, BoolExprType, SubLinkType};

use super::conditions::Side;
use crate::tree::is_equal_sign;

/// Such subqueries of a `WHERE`, each with its equality. Anywhere but under `AND` and `OR`, a NULL of another shard would count.
pub(super) fn of(condition: Node<'_>) -> Vec<(*const SelectStmt, [Side<'_>; 2])> {
    let (mut open, mut found) = (vec![condition], Vec::new());
    while let Some(node) = open.pop() {
        match node {
            Node::BoolExpr(joined) if joined.boolop != BoolExprType::NOT_EXPR => open.extend(joined.args()),
            Node::SubLink(link)
                if link.sub_link_type == SubLinkType::ANY_SUBLINK
                    && (link.oper_name().is_empty() || is_equal_sign(link.oper_name())) =>
            {
                found.extend(equality(link.testexpr(), link))
            }
            Node::A_Expr(any) if any.kind == A_Expr_Kind::AEXPR_OP_ANY && is_equal_sign(any.name()) => {
                if let Node::SubLink(link) = any.rexpr()
                    && link.sub_link_type == SubLinkType::ARRAY_SUBLINK
                {
                    found.extend(equality(any.lexpr(), link));
                }
            }
            _ => {}
        }
    }
    found
}

fn equality<'a>(outer: Node<'a>, link: &'a SubLink) -> Option<(*const SelectStmt, [Side<'a>; 2])> {
    let Node::SelectStmt(select) = link.subselect() else {
        return None;
    };
    // With any of these, the rows of other shards decide which rows it has. A plain `DISTINCT` is one empty node.
    let clauses = [select.limit_count(), select.limit_offset(), select.having_clause()];
    let is_plain = (clauses.into_iter().chain(select.distinct_clause())).all(|it| matches!(it, Node::None))
        && select.group_clause().is_empty()
        && select.sort_clause().is_empty()
        && select.locking_clause().is_empty();
    let column = select.target_list().iter().next().filter(|_| is_plain)?;
    Some((ptr::from_ref(select), [Side::Outer(outer), Side::Column(column.val())]))
}
