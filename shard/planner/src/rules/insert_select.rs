//! `INSERT … SELECT` into a sharded table. If the rows keep their shard key, each cell inserts its own. Otherwise a fragment reads
//! them, and each cell picks those of its shards.

pub(super) mod values;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::InsertStmt;
use pg_raw_parse::raw::OverridingKind;
use synapse_shard_sql::tree::{inserted_position, offset};
use synapse_shard_sql::{KeyType, Numbered, Obstacle, literal, quoted};

use crate::facts::{RelationFacts, Storage};
use crate::model::{QueryId, STATEMENT, Trait};
use crate::place::{Freedom, Needs, ShardKey, Site, is_sorted};
use crate::plan::{Ending, Fragment, Strategy};
use crate::planner::strays::is_served;
use crate::planner::writes::{Target, in_each_cell};
use crate::planner::{Planner, select_from};
use crate::refusal::{Refusal, Result, require};
use crate::sql::{Sql, column, sql};
use crate::text::TextRange;

/// The rows of an `INSERT`, once a fragment has them.
struct NewRows {
    fragment: usize,
    /// Their values, from the columns of that fragment. `DEFAULT VALUES` has none.
    outputs: Vec<Sql>,
    /// What has given them in the client's text.
    span: TextRange,
    /// The column with their shard key, unless that is left to its default.
    key: Option<usize>,
}

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<Option<Ending>> {
    let target = Target::of(planner)?;
    let (Node::InsertStmt(insert), Storage::Sharded { key, key_type, .. }) =
        (planner.model[STATEMENT].node, &target.table.storage)
    else {
        return Ok(None);
    };
    let meeting = target.meeting(planner)?;
    plan_rows(planner, insert, target.table, (key, *key_type))?;
    in_each_cell(planner, meeting)?;
    Ok(Some(Ending::Write))
}

fn plan_rows(
    planner: &mut Planner<'_, '_>,
    insert: &InsertStmt,
    table: &RelationFacts,
    (key, key_type): (&str, KeyType),
) -> Result<()> {
    let Some(&rows) = planner.model[STATEMENT].arms.first() else {
        let row = values::default_row(planner, insert)?;
        return divide(planner, insert, table, row, (key, key_type));
    };
    let query = &planner.model[rows];
    values::give_types(planner, insert, table)?;
    let in_table = table.columns.iter().position(|column| column.name == key);
    let position = inserted_position(insert, key, in_table.filter(|at| *at < query.outputs.len()));
    if position.is_none() && insert.cols().is_empty() {
        return Err(Obstacle::Computed(table.name.clone(), key.to_owned()).into());
    }
    require(
        insert.override_ != OverridingKind::OVERRIDING_USER_VALUE,
        "the INSERT needs several cells, and overrides its values",
    )?;
    let is_child = matches!(table.storage, Storage::Sharded { guard: Some(_), .. });
    let together = planner.attempt(|planner| keep_key(planner, rows, position.filter(|_| !is_child), key_type));
    let Err(why) = together else { return Ok(()) };
    planner.reasons.push(why.what);
    require(
        !query.is(Trait::Open),
        "only the server knows the columns of the INSERT's query",
    )
    .map_err(|refusal| refusal.hint("Name them in the place of the *."))?;
    let rows = NewRows {
        fragment: planner.feed(rows)?,
        outputs: vec![planner.outputs(rows)?],
        span: planner.span(rows)?,
        key: position,
    };
    divide(planner, insert, table, rows, (key, key_type))
}

/// One cell draws what the rows lack, and then each picks its own.
fn divide(
    planner: &mut Planner<'_, '_>,
    insert: &InsertStmt,
    table: &RelationFacts,
    mut rows: NewRows,
    (key, key_type): (&str, KeyType),
) -> Result<()> {
    let (given, is_default) = (planner.fragments[rows.fragment].columns, rows.outputs.is_empty());
    let (mut names, mut draws) = (Vec::new(), sql!["*"]);
    if rows.key.is_none() {
        let (table, of_type) = (literal(&table.sql()), key_type.sql());
        draws.push(format!(", CAST(synapse.next_key({table}) AS {of_type})"));
        names.push(quoted(key));
    }
    for id in &table.numbered(planner.placer.facts, planner.placer.tables) {
        if is_default || inserted_position(insert, &id.name, Some(id.position)).is_none() {
            draws.push(draw_ids(table, id, rows.fragment));
            names.push(quoted(&id.name));
            planner.numbers.push(table.sql());
            planner.numbers.dedup();
        }
    }
    let mut own_rows = Sql::default();
    if !names.is_empty() {
        let drawn = given..given + names.len();
        let with_draws = select_from(draws, rows.fragment);
        let with_draws = Fragment::new(with_draws, Site::Session, drawn.end, Strategy::Pushed);
        rows.fragment = planner.add_fragment(with_draws, &Needs::default())?;
        (rows.outputs).extend(drawn.map(|at| format!("synapse_rows.{}", column(at)).into()));
        match is_default {
            true => own_rows.push(format!("({}) OVERRIDING SYSTEM VALUE ", names.join(", "))),
            false => name_columns(planner, insert, &names.join(", "))?,
        }
    }
    planner.divides_rows = true;
    let value = format!("synapse_rows.{}", column(rows.key.unwrap_or(given)));
    let is_own = match table.parent_shard(&value, false) {
        Some(shard) => {
            planner.offers_rows = true;
            format!("synapse.takes_row((SELECT synapse.served()), {shard}, CAST({value} AS pg_catalog.text))")
        }
        None => is_served(&value, key_type),
    };
    let outputs = Sql::join(rows.outputs, ", ");
    own_rows.push(match insert.returning_clause() {
        Some(_) => return_places(planner, outputs, rows.fragment),
        None => sql![select_from(outputs, rows.fragment), " WHERE "],
    });
    planner.edits.replace(rows.span, sql![own_rows, is_own]);
    Ok(())
}

/// Mappers match the returned rows with their objects by position. So `RETURNING` gets a last column with each row's place among
/// those of all cells. It cannot name a column of the query, but a server inserts and returns each row before it reads the next.
fn return_places(planner: &mut Planner<'_, '_>, outputs: Sql, fragment: usize) -> Sql {
    let returned = ", pg_catalog.current_setting('synapse.place')";
    planner.edits.wrap(planner.text.whole(), "", returned);
    planner.returns_places = true;
    sql![
        "SELECT ",
        outputs,
        " FROM (",
        select_from("*, pg_catalog.row_number() OVER () AS synapse_place", fragment),
        ") AS synapse_rows ",
        "WHERE pg_catalog.set_config('synapse.place', synapse_place::pg_catalog.text, true) IS NOT NULL AND "
    ]
}

/// A further column for these rows. One cell draws all their ids, so that these ascend with the rows.
fn draw_ids(table: &RelationFacts, id: &Numbered, rows: usize) -> Sql {
    let (table, name) = (literal(&table.sql()), literal(&id.name));
    sql![
        ", CAST(pg_catalog.jsonb_array_element_text((SELECT pg_catalog.jsonb_agg(it) ",
        format!("FROM synapse.next_values({table}, {name}, ("),
        select_from("pg_catalog.count(*)::pg_catalog.int4", rows),
        ")) AS it), pg_catalog.int4mi((pg_catalog.row_number() OVER ())::pg_catalog.int4, 1)) ",
        format!("AS {})", id.of_type)
    ]
}

/// Each cell inserts its own rows, if their shard key is the column at this position.
fn keep_key(planner: &mut Planner<'_, '_>, rows: QueryId, position: Option<usize>, key_type: KeyType) -> Result<()> {
    let placed = planner.placer.unsorted(rows, Freedom::Write)?;
    require(!planner.gathers(), "the rows have to be read before any is written")?;
    let is_key = |(at, key): &(usize, ShardKey)| Some(*at) == position && !key.is_weak && key.key_type == key_type;
    require(
        placed.site == Site::Split && placed.keys.iter().any(is_key),
        "the rows do not keep their shard key",
    )?;
    require(
        !planner.model[rows].select().is_some_and(is_sorted) && placed.needs.ctes.is_empty(),
        "the rows are sorted or limited",
    )?;
    planner.placer.keeps_distinct(rows, &placed)?;
    planner.provide(&placed.needs)
}

/// Adds these to the list of columns.
fn name_columns(planner: &mut Planner<'_, '_>, insert: &InsertStmt, names: &str) -> Result<()> {
    let Some(Node::ResTarget(first)) = insert.cols().first() else {
        return Err(Refusal::spelling());
    };
    let bracket = planner.text.before(offset(first.location));
    let end = bracket
        .and_then(|bracket| planner.text.pieces_at(bracket.start).next())
        .ok_or_else(Refusal::spelling)?
        .end;
    let overrides = insert.override_ == OverridingKind::OVERRIDING_SYSTEM_VALUE;
    let clause = if overrides { "" } else { " OVERRIDING SYSTEM VALUE" };
    planner.edits.replace(end - 1..end, format!(", {names}){clause}"));
    Ok(())
}
