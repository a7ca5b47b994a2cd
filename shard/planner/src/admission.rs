//! Statements that no plan could answer as one server does.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::SelectStmt;
use pg_raw_parse::raw::ObjectType;
use synapse_shard_sql::tree::{covers, is_temporary, nodes};

use crate::facts::Storage;
use crate::model::{ItemId, Model, Query, STATEMENT, Source};
use crate::refusal::{Refusal, Result, require};

/// Each node repeats the text of any other new table, and would lack the rows.
pub(crate) fn require_temporary(statement: Node<'_>) -> Result<()> {
    let mut leftmost = std::iter::successors(<&SelectStmt>::try_from(statement).ok(), |select| select.larg());
    let into = match statement {
        Node::CreateTableAsStmt(create) if create.objtype == ObjectType::OBJECT_TABLE => create.into(),
        Node::CreateTableAsStmt(_) => {
            return Err(Refusal::new("a materialised view would read several cells")
                .hint("Create it WITH NO DATA, and refresh it."));
        }
        _ => leftmost.find_map(SelectStmt::into_clause),
    };
    let lasts = into
        .and_then(|into| into.rel())
        .is_some_and(|table| !is_temporary(table));
    require(!lasts, "a new table would get rows of several cells")
        .map_err(|refusal| refusal.hint("Create the table, and fill it with INSERT ... SELECT. Or send CREATE TABLE ... AS without parameters and IF NOT EXISTS."))
}

/// Each cell has its own number for a table, and its own locks on the rows of a reference table.
pub(crate) fn require_equal_copies<'m>(model: &'m Model<'m>) -> Result<()> {
    let top = &model[STATEMENT];
    let count = |is: &dyn Fn(Node<'_>) -> bool| nodes(top.node, |_| true).filter(|node| is(*node)).count();
    require(
        count(&|node| model.is_table_number(node)) == count(&|node| model.is_table_name(node)),
        "the statement needs several cells, and each has its own tableoid",
    )
    .map_err(|refusal| refusal.hint("Write tableoid::regclass."))?;
    let clauses = |query: &'m Query<'_>| query.select().into_iter().flat_map(SelectStmt::locking_clause);
    for (query, clause) in model
        .queries
        .iter()
        .flat_map(|query| clauses(query).map(move |it| (query, it)))
    {
        let is_locked = |item: &&ItemId| covers(clause, model[**item].name);
        require(
            !query
                .items
                .iter()
                .filter(is_locked)
                .any(|item| may_have_copies(model, *item)),
            "the statement locks rows of a reference table, and needs other cells than main",
        )
        .map_err(|refusal| {
            refusal
                .hint("Name the sharded tables after FOR UPDATE OF, and lock the others by a statement of their own.")
        })?;
    }
    Ok(())
}

fn may_have_copies(model: &Model<'_>, item: ItemId) -> bool {
    match model[item].source {
        Source::Table(table) => matches!(table.storage, Storage::Reference | Storage::View { .. }),
        Source::Query(query) => model[query].items.iter().any(|inner| may_have_copies(model, *inner)),
        Source::Cte(_) | Source::Function => false,
    }
}
