//! Spells out what stands for a query: `EXECUTE`, `COPY` of a table, `TABLE`, and views.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{CopyStmt, ExecuteStmt, SelectStmt};
use synapse_shard_sql::tree::{function_name, nodes, offset, own_nodes, relation_sql};
use synapse_shard_sql::{Obstacle, STAGE_ROWS, Tables, quoted};

use crate::facts::{Facts, Storage};
use crate::model::{ItemId, STATEMENT, Source, Use};
use crate::refusal::{Refusal, Result, require};
use crate::resolve::resolve;
use crate::sql::Edits;
use crate::text::{Lexed, TextRange, inner, parse};
use crate::views::{NESTING_MAX, is_beyond_main};

/// Views that name each other twice double the text at each level.
const BYTES_MAX: usize = 2 << 20;

/// Runs `edit` on a text of one statement. `None` if it has changed nothing.
fn edited(sql: &str, edit: impl FnOnce(Node<'_>, &Lexed<'_>, &mut Edits) -> Result<()>) -> Result<Option<String>> {
    let (tree, text, mut edits) = (parse(sql)?, Lexed::new(sql)?, Edits::default());
    edit(tree.stmts().next().ok_or(Obstacle::Unparsed)?, &text, &mut edits)?;
    Ok((!edits.0.is_empty()).then(|| edits.apply(sql, text.whole()).outline()))
}

/// The statement with a query in the place of `EXECUTE`, `TABLE` or the table of a `COPY`.
pub(crate) fn spelled_out(sql: &str, facts: &Facts) -> Result<String> {
    let own = edited(sql, |statement, text, edits| match statement {
        Node::ExecuteStmt(execute) => prepared(execute, text, facts).map(|query| edits.replace(text.whole(), query)),
        Node::CopyStmt(copy) => copied(copy, text, facts, edits),
        _ => Ok(()),
    })?;
    let sql = own.as_deref().unwrap_or(sql);
    let tables = edited(sql, |statement, text, edits| {
        for select in nodes(inner(statement), |_| true).filter_map(|node| <&SelectStmt>::try_from(node).ok()) {
            // The grammar has made up its `*`.
            if let (Some(..0), Some(table)) = (
                select.target_list().first().map(|target| target.location),
                select.from_clause().first(),
            ) {
                let word = text.before(text.item(table)?.start).ok_or_else(Refusal::spelling)?;
                edits.replace(word, "SELECT * FROM");
            }
        }
        // A subquery of a write is answered once for all cells.
        for node in nodes(inner(statement), |_| true).filter(|_| !matches!(inner(statement), Node::SelectStmt(_))) {
            if matches!(node, Node::FuncCall(call) if function_name(call) == "statement_timestamp") {
                edits.wrap(text.expression(node)?, "(SELECT ", ")");
            }
        }
        Ok(())
    })?;
    Ok(tables.unwrap_or_else(|| sql.to_owned()))
}

/// For the step of a script that stages the rows of a materialised view: that step with the view's query, or one that does
/// nothing if `main` has all that the query reads.
pub(crate) fn with_own_query(sql: &str, facts: &Facts) -> Result<Option<String>> {
    let stages = |node: Node<'_>| matches!(node, Node::FuncCall(call) if function_name(call) == STAGE_ROWS && call.funcname().len() == 2);
    edited(sql, |statement, text, edits| {
        let all = || nodes(inner(statement), |_| true);
        let Some(Node::RangeVar(name)) = all()
            .find(|it| matches!(it, Node::RangeVar(_)))
            .filter(|_| all().any(stages))
        else {
            return Ok(());
        };
        let view = facts.relation(name)?;
        let Some(query) = view.query.as_ref().filter(|_| facts.has_sharded_rows()) else {
            edits.replace(text.whole(), "SELECT WHERE false");
            return Ok(());
        };
        // Its functions and policies must not get the rights of another role.
        require(
            view.is_own,
            &format!("{} reads several cells, so only its owner can refresh it", view.name),
        )
        .map_err(|refusal| refusal.hint("SET ROLE to its owner first."))?;
        edits.replace(
            text.item(Node::RangeVar(name))?,
            format!("({}) AS it", query.trim_end_matches(';')),
        );
        Ok(())
    })
}

/// Whether an argument of `EXECUTE` may be computed several times.
pub(crate) fn is_constant(argument: Node<'_>) -> bool {
    !own_nodes(argument).any(|node| matches!(node, Node::FuncCall(_) | Node::ParamRef(_)))
}

/// The prepared statement, with the arguments in the place of its parameters.
fn prepared(execute: &ExecuteStmt, text: &Lexed<'_>, facts: &Facts) -> Result<String> {
    let (source, types) = facts.prepared.as_ref().ok_or(Obstacle::Utility)?;
    let tree = parse(source)?;
    let is_wanted = |statement: &&pg_raw_parse::nodes::RawStmt| matches!(statement.stmt(), Node::PrepareStmt(prepare) if prepare.name() == execute.name());
    let found = Vec::from_iter(tree.iter().filter(is_wanted));
    let ([statement], true) = (&found[..], types.len() == execute.params().len()) else {
        return Err(Obstacle::Utility.into());
    };
    let [start, length] = [statement.stmt_location, statement.stmt_len].map(offset);
    let source = &source[start..if length == 0 { source.len() } else { start + length }];
    let mut arguments = Vec::new();
    for (argument, of_type) in execute.params().iter().zip(types) {
        require(
            is_constant(argument),
            "EXECUTE needs several cells, and an argument is no constant",
        )?;
        arguments.push(format!(
            "(CAST(({}) AS {of_type}))",
            &text.sql[text.expression(argument)?]
        ));
    }
    let (tree, text, mut edits) = (parse(source)?, Lexed::new(source)?, Edits::default());
    let query = inner(tree.stmts().next().ok_or(Obstacle::Utility)?);
    for node in nodes(query, |_| true) {
        if let Node::ParamRef(parameter) = node {
            let argument = usize::try_from(parameter.number - 1)
                .ok()
                .and_then(|at| arguments.get(at));
            edits.replace(text.expression(node)?, &**argument.ok_or(Obstacle::Utility)?);
        }
    }
    // The cast would give such a column the name of its type.
    for target in <&SelectStmt>::try_from(query)
        .into_iter()
        .flat_map(SelectStmt::target_list)
    {
        if let (Node::ParamRef(parameter), None) = (target.val(), target.name())
            && parameter.location == target.location
        {
            edits.wrap(text.expression(target.val())?, "", " AS \"?column?\"");
        }
    }
    Ok(edits.apply(source, text.tail(query)?).outline())
}

/// `COPY` reads neither the children of a table nor its generated columns.
fn copied(copy: &CopyStmt, text: &Lexed<'_>, facts: &Facts, edits: &mut Edits) -> Result<()> {
    let Some(relation) = copy.relation() else { return Ok(()) };
    let table = facts.relation(relation)?;
    let stored = table.columns.iter().filter(|column| !column.is_generated);
    let stored = Vec::from_iter(stored.map(|column| quoted(&column.name)));
    let named = Vec::from_iter(copy.attlist().iter().filter_map(Node::as_str).map(quoted));
    require(
        stored.iter().filter(|name| named.contains(name)).count() == named.len(),
        "COPY names a column twice, or one that is generated or does not exist",
    )
    .map_err(|refusal| refusal.hint("Correct the list, or use COPY (SELECT ...) TO."))?;
    let columns = if named.is_empty() { stored } else { named };
    let start = offset(relation.location);
    let is_name = |piece: &TextRange| !text.sql[piece.clone()].eq_ignore_ascii_case("to");
    let end = text
        .pieces_at(start)
        .take_while(is_name)
        .last()
        .ok_or_else(Refusal::spelling)?
        .end;
    let only = if table.is_partitioned { "" } else { "ONLY " };
    let name = relation_sql(relation);
    edits.replace(start..end, format!("(SELECT {} FROM {only}{name})", columns.join(", ")));
    Ok(())
}

/// The statement with the texts of its transparent views of sharded rows. Any other view stays by its name.
pub(crate) fn without_views(mut sql: String, facts: &Facts, tables: &Tables) -> Result<String> {
    for _ in 0..NESTING_MAX {
        require(
            sql.len() <= BYTES_MAX,
            "the statement has more than 2 MB with its views",
        )?;
        let Some(next) = edited(&sql, |statement, text, edits| {
            open_views(inner(statement), text, edits, facts, tables)
        })?
        else {
            return Ok(sql);
        };
        sql = next;
    }
    Err(Refusal::new("views nest deeper than 32 levels"))
}

fn open_views(query: Node<'_>, text: &Lexed<'_>, edits: &mut Edits, facts: &Facts, tables: &Tables) -> Result<()> {
    let model = resolve(query, facts, tables)?;
    for &name in &model.long_names {
        let Node::ColumnRef(column) = name else { continue };
        let mut last = Vec::from_iter(
            column
                .fields()
                .iter()
                .rev()
                .take(2)
                .map(|field| field.as_str().map_or("*".to_owned(), quoted)),
        );
        last.reverse();
        edits.replace(text.expression(name)?, last.join("."));
    }
    let target = model[STATEMENT]
        .items
        .first()
        .filter(|_| !matches!(query, Node::SelectStmt(_)));
    for (at, item) in model.items.iter().enumerate() {
        let Source::Table(view) = item.source else { continue };
        let Storage::View {
            text: definition,
            is_transparent,
        } = &view.storage
        else {
            continue;
        };
        if !is_beyond_main(view, facts, tables, 0)? {
            continue;
        } else if target == Some(&ItemId(at)) {
            let refusal = Refusal::new(format!(
                "the statement writes sharded rows through the view {}",
                view.name
            ));
            return Err(refusal.hint("Name its table."));
        } else if *is_transparent {
            let columns = Vec::from_iter(item.columns.iter().map(|(name, _)| quoted(name))).join(", ");
            let (name, list) = (quoted(item.name.unwrap_or_default()), format!(" ({columns})"));
            let list = if columns.is_empty() { "" } else { &list };
            let mut rows = format!("({})", definition.trim_end_matches(';'));
            // A subquery's row has no type of its own.
            if model
                .names
                .values()
                .any(|meaning| meaning.uses.contains(&Use::Row(ItemId(at))))
            {
                rows = format!(
                    "pg_catalog.unnest(ARRAY(SELECT CAST(ROW(it.*) AS {}) FROM {rows} AS it))",
                    view.sql()
                );
            }
            edits.replace(text.item(item.node)?, format!("{rows} AS {name}{list}"));
        }
    }
    Ok(())
}
