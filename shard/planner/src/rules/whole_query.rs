//! A query that the cells answer as a whole. The final query sorts and limits their rows once more.

mod candidates;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{SelectStmt, SortBy};
use pg_raw_parse::raw::{LimitOption, SortByDir, SortByNulls};
use synapse_shard_sql::quoted;
use synapse_shard_sql::tree::distinct_on;

use super::Pushed;
use crate::model::{QueryId, Role, Trait, integer};
use crate::place::{Freedom, Needs, Site};
use crate::plan::{Fragment, Strategy, Work};
use crate::planner::{Planner, has, has_collation, select_from};
use crate::refusal::{Refusal, Result, require};
use crate::sql::{Bit, Sql, column, sql};
use crate::text::TextRange;

/// The columns of a fragment: those of its query, and what that is sorted by.
struct Columns {
    ids: Vec<String>,
    further: Sql,
}

/// The pieces of a query that each cell sorts.
struct Sorted {
    /// All up to the end of its own columns.
    targets: TextRange,
    further: Sql,
    /// How many both are.
    columns: usize,
    /// From there to its `ORDER BY`.
    rows: TextRange,
    order: Option<TextRange>,
    lock: Option<TextRange>,
}

pub(super) fn apply(planner: &mut Planner<'_, '_>, id: QueryId) -> Result<Pushed> {
    let query = &planner.model[id];
    let placed = planner.placer.query(id);
    let unsorted = placed.clone().or_else(|_| planner.placer.unsorted(id, Freedom::None))?;
    require(query.outer.is_empty(), "a subquery reads other cells for each row")?;
    require(
        !query.is(Trait::Open) && !query.outputs.is_empty(),
        "only the server knows the columns of a query",
    )?;
    // From a fragment's column the collation would no longer win against the other side's.
    let has_own_collation = matches!(query.role, Role::Arm) && is_collated(planner, id);
    require(!has_own_collation, "a side of a set operation has COLLATE")?;
    planner.provide(&unsorted.needs)?;
    let (span, select) = (planner.span(id)?, query.select().ok_or_else(Refusal::spelling)?);
    let (own, [before, after]) = match placed {
        Err(_) if unsorted.site == Site::Split => sorted_fragment(planner, id, select, &unsorted.needs)?,
        Err(why) if !query.locks() => return Err(why),
        Ok(_) | Err(_) => {
            let own = planner.piece(span.clone());
            (
                Fragment::new(own, unsorted.site, query.outputs.len(), Strategy::Pushed),
                Default::default(),
            )
        }
    };
    let work = if query.locks() { Work::Locks } else { Work::Reads };
    let fragment = planner.add_fragment(own.doing(work), &unsorted.needs)?;
    let rows = match select.distinct_clause().first() {
        Some(Node::None) if unsorted.site == Site::Split => {
            sql!["(", select_from("DISTINCT *", fragment), ")"]
        }
        _ => Bit::Rows(fragment, None).into(),
    };
    let final_query = sql![
        "SELECT ",
        before,
        planner.outputs(id)?,
        " FROM ",
        rows,
        " AS synapse_rows",
        after
    ];
    planner.edits.replace(span, final_query);
    Ok(Pushed::All)
}

/// Whether a column of a query, or of one of its sides, has `COLLATE`.
fn is_collated(planner: &Planner<'_, '_>, id: QueryId) -> bool {
    let query = &planner.model[id];
    query.outputs.iter().any(|output| has_collation(output.node))
        || query.arms.iter().any(|arm| is_collated(planner, *arm))
}

/// The fragment of a query that is split but for its last clauses, and what the final query has before and behind its columns.
fn sorted_fragment<'a>(
    planner: &mut Planner<'_, 'a>,
    id: QueryId,
    select: &'a SelectStmt,
    needs: &Needs,
) -> Result<(Fragment, [Sql; 2])> {
    let (span, clauses) = (planner.span(id)?, planner.clauses(id)?);
    let outputs = planner.model[id].outputs.iter();
    let mut columns = Columns {
        ids: outputs.map(|output| planner.model.term_of_output(output).id).collect(),
        further: Sql::default(),
    };
    let (mut order, mut distinct) = (Vec::new(), Vec::new());
    for by in select.sort_clause() {
        order.push(column_of(planner, id, by.node(), &mut columns)? + &direction(by));
    }
    for node in distinct_on(select) {
        distinct.push(column_of(planner, id, node, &mut columns)?);
    }
    let end = clauses
        .first_of(&["order", "limit", "offset", "fetch", "for"])
        .map_or(span.end, |clause| clause.before);
    let targets = match planner.model[id].arms.is_empty() {
        true => clauses.get("select")?.content.end,
        false => end,
    };
    let ([of_fragment, mut of_final], locks) = (limits(planner, select)?, planner.model[id].locks());
    let is_limited = of_fragment != Sql::default();
    let needs_order = !order.is_empty() && (is_limited || !distinct.is_empty() || locks);
    let sorted = Sorted {
        targets: span.start..targets,
        further: columns.further,
        columns: columns.ids.len(),
        rows: targets..end,
        order: needs_order
            .then(|| clauses.get("order"))
            .transpose()?
            .map(|it| it.content.clone()),
        lock: locks
            .then(|| clauses.get("for"))
            .transpose()?
            .map(|it| it.content.clone()),
    };
    let listed = |word: &str, all: &[String], end: &str| match all {
        [] => String::new(),
        all => format!("{word}{}{end}", all.join(", ")),
    };
    let order = listed(" ORDER BY ", &order, "");
    let fragment = if locks && is_limited {
        // It has no row too many.
        if matches!(select.limit_offset(), Node::None) {
            of_final = Sql::default();
        }
        candidates::lock_first(planner, id, &sorted, needs, [order.clone().into(), of_fragment])?
    } else {
        let own = sql![sorted.sql(planner, ""), sorted.lock(planner), of_fragment];
        Fragment::new(own, Site::Split, sorted.columns, Strategy::Pushed)
    };
    Ok((
        fragment,
        [listed("DISTINCT ON (", &distinct, ") ").into(), sql![order, of_final]],
    ))
}

impl Sorted {
    /// The query without its limit and its lock. `more` are further columns.
    fn sql(&self, planner: &Planner<'_, '_>, more: &str) -> Sql {
        self.around(planner, more, planner.piece(self.rows.clone()))
    }

    /// The same with a further condition, which hides the strays too.
    fn restricted(&self, planner: &mut Planner<'_, '_>, id: QueryId, more: &str, test: Sql) -> Result<Sql> {
        let rows = match planner.clauses(id)?.get("where") {
            Ok(clause) => {
                let (from, own) = (self.rows.start..clause.before, clause.content.clone());
                sql![planner.piece(from), " WHERE (", planner.piece(own), ") AND ", test]
            }
            Err(_) => {
                planner.edits.undo(&planner.behind_from(id)?);
                sql![planner.piece(self.rows.clone()), " WHERE ", test]
            }
        };
        Ok(self.around(planner, more, rows))
    }

    fn around(&self, planner: &Planner<'_, '_>, more: &str, rows: Sql) -> Sql {
        let order = self.order.clone().map(|by| sql![" ORDER ", planner.piece(by)]);
        let targets = planner.piece(self.targets.clone());
        sql![
            targets,
            self.further.clone(),
            more,
            " ",
            rows,
            order.unwrap_or_default()
        ]
    }

    fn lock(&self, planner: &Planner<'_, '_>) -> Sql {
        let clause = self.lock.clone().map(|how| sql![" FOR", planner.piece(how)]);
        clause.unwrap_or_default()
    }
}

/// The column of the fragment that has an entry of `ORDER BY` or `DISTINCT ON`.
fn column_of<'a>(planner: &Planner<'_, 'a>, id: QueryId, node: Node<'a>, columns: &mut Columns) -> Result<String> {
    let term = planner.model.entry(id, node);
    let known = planner
        .model
        .output(node)
        .or_else(|| columns.ids.iter().position(|id| *id == term.id));
    let at = known.unwrap_or(columns.ids.len());
    if known.is_none() {
        require(
            planner.model[id].arms.is_empty() && !planner.returns_set(node),
            "a query is sorted by a set of values",
        )?;
        columns
            .further
            .push(sql![", ", planner.expression(node)?, " AS ", column(at)]);
        columns.ids.push(term.id);
    }
    Ok(format!("synapse_rows.{}", column(at)))
}

/// Each cell gives all rows up to the end of the limit.
fn limits(planner: &Planner<'_, '_>, select: &SelectStmt) -> Result<[Sql; 2]> {
    let value = |node: Node<'_>| match node {
        Node::None => Ok(None),
        Node::A_Const(constant) if constant.isnull => Ok(None),
        _ if let Some(number) = integer(node) => Ok(Some(format!("({number})").into())),
        _ => {
            require(
                !has(node, |inner| matches!(inner, Node::SubLink(_))),
                "a limit has a subquery",
            )?;
            planner.expression(node).map(Some)
        }
    };
    let (count, offset) = (value(select.limit_count())?, value(select.limit_offset())?);
    let clause = |count: Sql| match select.limit_option {
        LimitOption::LIMIT_OPTION_WITH_TIES => sql![" FETCH FIRST ", count, " ROWS WITH TIES"],
        _ => sql![" LIMIT ", count],
    };
    let number = |value: Sql| sql!["CAST(CAST(", value, " AS pg_catalog.int8) AS pg_catalog.numeric)"];
    let of_fragment = count.clone().map(|count| match offset.clone() {
        None => count,
        Some(offset) => sql![
            "(GREATEST(LEAST(",
            number(count),
            " OPERATOR(pg_catalog.+) COALESCE(",
            number(offset),
            format!(", 0), {}), 0))", i64::MAX)
        ],
    });
    let of_final = sql![
        offset.map(|offset| sql![" OFFSET ", offset]).unwrap_or_default(),
        count.map(clause).unwrap_or_default()
    ];
    Ok([of_fragment.map(clause).unwrap_or_default(), of_final])
}

fn direction(by: &SortBy) -> String {
    let mut operator = Vec::from_iter(by.use_op().iter().filter_map(Node::as_str).map(String::from));
    for schema in operator.iter_mut().rev().skip(1) {
        *schema = quoted(schema);
    }
    let direction = match by.sortby_dir {
        SortByDir::SORTBY_DESC => " DESC".to_owned(),
        SortByDir::SORTBY_USING => format!(" USING OPERATOR({})", operator.join(".")),
        _ => String::new(),
    };
    let nulls = match by.sortby_nulls {
        SortByNulls::SORTBY_NULLS_FIRST => " NULLS FIRST",
        SortByNulls::SORTBY_NULLS_LAST => " NULLS LAST",
        _ => "",
    };
    direction + nulls
}
