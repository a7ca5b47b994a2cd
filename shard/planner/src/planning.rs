//! The steps from a text to its plan.

use std::sync::Arc;

use pg_raw_parse::Node;
use synapse_shard_sql::{Obstacle, Route, Tables, Text};

use crate::admission::{require_equal_copies, require_temporary};
use crate::expand::{spelled_out, without_views};
use crate::facts::Facts;
use crate::model::STATEMENT;
use crate::options::explained;
use crate::place::{Placer, Site};
use crate::plan::{Depth, Ending, Plan, Reading, Spreads};
use crate::planner::{Planner, Settings};
use crate::refusal::Result;
use crate::resolve::resolve;
use crate::rules::{RULES, plan_statement};
use crate::text::{Lexed, inner, parse};

impl Plan {
    /// Plans a text of one statement, which the server has accepted.
    ///
    /// # Errors
    /// If no plan at this depth is proven to give the answer of one server.
    pub fn of(
        sql: &str,
        facts: &Facts,
        tables: &Tables,
        depth: Depth,
        spreads: Spreads,
        reading: Reading,
    ) -> Result<Self> {
        let settings = Settings {
            depth,
            spreads,
            reading,
        };
        let first = plan_once(sql, facts, tables, settings)?;
        let has_read = first.fragments.iter().any(|fragment| fragment.site != Site::Session);
        // `EXPLAIN ANALYZE` is not run a second time.
        let analyzes = first.explain.as_ref().is_some_and(|explain| explain.analyzes);
        if reading != Reading::InCells || !first.is_write || !(has_read || analyzes) {
            return Ok(first);
        }
        let reading = Reading::Gathered;
        let mut plan = plan_once(sql, facts, tables, Settings { reading, ..settings })?;
        if plan.fragments.len() > first.fragments.len() {
            plan.reasons
                .push("under READ COMMITTED this write reads all by parts, which have one moment".to_owned());
        }
        Ok(plan)
    }
}

fn plan_once(sql: &str, facts: &Facts, tables: &Tables, settings: Settings) -> Result<Plan> {
    let (explain, sql) = explained(sql)?;
    let (sql, is_prepared) = (spelled_out(sql, facts)?, facts.prepared.is_some());
    let query = own_query(&sql)?;
    let sql = without_views(sql, facts, tables)?;
    let (tree, text) = (parse(&sql)?, Lexed::new(&sql)?);
    let statement = tree.stmts().next().ok_or(Obstacle::Unparsed)?;
    require_temporary(statement)?;
    let model = resolve(inner(statement), facts, tables)?;
    require_equal_copies(&model)?;
    let mut planner = Planner::new(statement, Placer::new(&model, facts, tables), &text, settings);
    let ending = plan_statement(&mut planner)?;
    // The relay has not seen the text behind an `EXECUTE`.
    if is_prepared && ending == Ending::Write {
        let text = Text {
            sql: &sql,
            literals: &[],
        };
        Route::of(&tree, text, Some(tables)).indivisible.map_or(Ok(()), Err)?;
    }
    planner.reasons.dedup();
    let select = model[STATEMENT].select();
    let names = RULES.iter().map(|(name, _)| *name);
    Ok(Plan {
        final_query: planner.piece(text.whole()),
        inner_final_query: planner.piece(planner.span(STATEMENT).unwrap_or_else(|_| text.whole())),
        locks: ending == Ending::Write || select.is_some_and(|select| !select.locking_clause().is_empty()),
        is_copy: matches!(statement, Node::CopyStmt(_)),
        is_write: select.is_none(),
        is_unproven: planner.is_unproven(),
        rules: names.filter(|name| planner.done.rules.contains(name)).collect(),
        noting_final_query: planner.noting_final_query,
        divides_rows: planner.divides_rows,
        numbers: planner.numbers,
        fragments: planner.fragments,
        reasons: planner.reasons,
        route: Arc::default(),
        is_prepared,
        ending,
        explain,
        query,
    })
}

/// The query within a statement, or else the whole statement.
fn own_query(sql: &str) -> Result<String> {
    let (tree, text) = (parse(sql)?, Lexed::new(sql)?);
    let query = inner(tree.stmts().next().ok_or(Obstacle::Unparsed)?);
    Ok(sql[text.query(query).unwrap_or_else(|_| text.whole())].to_owned())
}
