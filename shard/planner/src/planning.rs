//! The steps from a text to its plan.

mod with;

use std::sync::Arc;

use pg_raw_parse::Node;
use synapse_shard_sql::{Defaults, Obstacle, Route, Tables, Text};

use crate::admission::{require_equal_copies, require_temporary};
use crate::expand::{spelled_out, with_own_query, without_views};
use crate::facts::Facts;
use crate::model::{Role, STATEMENT};
use crate::options::explained;
use crate::place::{Placer, Site};
use crate::plan::{Depth, Ending, Fragment, Plan, Reading, Spreads, Work};
use crate::planner::{Planner, Settings, select_from};
use crate::refusal::{Result, require};
use crate::resolve::resolve;
use crate::rules::{RULES, plan_statement};
use crate::sql::{Sql, column};
use crate::text::{Lexed, inner, parse};

/// What all parts of a statement are planned by.
#[derive(Clone, Copy)]
struct Context<'a> {
    facts: &'a Facts,
    tables: &'a Tables,
    settings: Settings,
}

/// What the `WITH` queries before a part have become.
#[derive(Default)]
struct Earlier {
    fragments: Vec<Fragment>,
    /// The names of those whose rows a fragment has.
    answered: Vec<(String, usize)>,
    reasons: Vec<String>,
    rules: Vec<&'static str>,
    numbers: Vec<String>,
    offers_rows: bool,
}

impl Plan {
    /// Plans a text of one statement, which the server has accepted.
    ///
    /// # Errors
    /// If no plan at this depth is proven to give the answer of one server.
    pub fn of(
        sql: &str,
        facts: &Facts,
        known: &Tables,
        depth: Depth,
        spreads: Spreads,
        reading: Reading,
    ) -> Result<Self> {
        if facts.are_changed && !facts.has_sharded_table() && route_of(sql, known)?.needs_no_shard() {
            return Ok(Plan::unchanged(sql));
        }
        let changed = facts.are_changed.then(|| facts.in_place_of(known));
        let settings = Settings {
            depth,
            spreads,
            reading,
            divides_values: facts.are_changed,
        };
        let mut context = Context {
            facts,
            tables: changed.as_ref().unwrap_or(known),
            settings,
        };
        let first = context.plan_once(sql)?;
        let has_read = first.fragments.iter().any(|fragment| fragment.site != Site::Session);
        // `EXPLAIN ANALYZE` is not run a second time.
        let analyzes = first.explain.as_ref().is_some_and(|explain| explain.analyzes);
        if reading != Reading::InCells || !first.is_write || !(has_read || analyzes) {
            return Ok(first);
        }
        context.settings.reading = Reading::Gathered;
        let mut plan = context.plan_once(sql)?;
        if plan.fragments.len() > first.fragments.len() {
            plan.reasons
                .push("under READ COMMITTED this write reads all by parts, which have one moment".to_owned());
        }
        Ok(plan)
    }
}

impl Context<'_> {
    fn plan_once(self, sql: &str) -> Result<Plan> {
        let (explain, sql) = explained(sql)?;
        let (sql, is_prepared) = (spelled_out(sql, self.facts)?, self.facts.prepared.is_some());
        let staged = with_own_query(&sql, self.facts)?;
        let (is_staged, sql) = (staged.is_some(), staged.unwrap_or(sql));
        let plan = match with::plan(&sql, self)? {
            Some(plan) => plan,
            None => self
                .plan(sql.clone(), &Earlier::default())
                .or_else(|refusal| self.plan(with::in_inserted_query(&sql)?.ok_or(refusal)?, &Earlier::default()))?,
        };
        let writes_early = plan.fragments.iter().any(|fragment| fragment.work == Work::Writes);
        // The relay has not seen the text behind an `EXECUTE`.
        let route = match is_prepared && (plan.ending == Ending::Write || writes_early) {
            true => route_of(&sql, self.tables)?,
            false => Route::default(),
        };
        route.indivisible.map_or(Ok(()), Err)?;
        let what = "EXPLAIN ANALYZE needs several cells, and would run a WITH query twice that writes";
        require(!writes_early || !explain.as_ref().is_some_and(|it| it.analyzes), what)
            .map_err(|refusal| refusal.hint("Leave out ANALYZE."))?;
        Ok(Plan {
            query: own_query(&sql)?,
            needs_main: plan.needs_main || is_staged,
            is_prepared,
            defaults: route.defaults,
            explain,
            ..plan
        })
    }

    fn plan(self, sql: String, earlier: &Earlier) -> Result<Plan> {
        let sql = without_views(sql, self.facts, self.tables)?;
        self.begin(&sql, earlier, |mut planner| {
            require_temporary(planner.statement)?;
            require_equal_copies(planner.model)?;
            let (ending, whole) = (plan_statement(&mut planner)?, planner.text.whole());
            planner.reasons.dedup();
            let top = &planner.model[STATEMENT];
            let names = RULES.iter().map(|(name, _)| *name);
            let has_work = planner.fragments.iter().any(|fragment| fragment.work != Work::Reads);
            Ok(Plan {
                final_query: planner.piece(whole.clone()),
                inner_final_query: planner.piece(planner.span(STATEMENT).unwrap_or(whole)),
                locks: ending == Ending::Write || top.locks() || has_work,
                is_copy: matches!(planner.statement, Node::CopyStmt(_)),
                is_write: top.select().is_none(),
                is_unproven: planner.is_unproven(),
                rules: names.filter(|name| planner.done.rules.contains(name)).collect(),
                noting_final_query: planner.noting_final_query,
                divides_rows: planner.divides_rows,
                offers_rows: planner.offers_rows,
                returns_places: planner.returns_places,
                needs_main: planner.needs_main,
                has_new_meanings: self.facts.are_changed,
                numbers: planner.numbers,
                fragments: planner.fragments,
                reasons: planner.reasons,
                ending,
                ..Plan::unchanged("")
            })
        })
    }

    /// A text as it is, but for the rows of earlier parts.
    fn with_rows(self, sql: &str, earlier: &Earlier) -> Result<Sql> {
        self.begin(sql, earlier, |planner| Ok(planner.piece(planner.text.whole())))
    }

    fn begin<T>(self, sql: &str, earlier: &Earlier, work: impl FnOnce(Planner<'_, '_>) -> Result<T>) -> Result<T> {
        let (tree, text) = (parse(sql)?, Lexed::new(sql)?);
        let statement = tree.stmts().next().ok_or(Obstacle::Unparsed)?;
        let model = resolve(inner(statement), self.facts, self.tables)?;
        let placer = Placer::new(&model, self.facts, self.tables);
        let mut planner = Planner::new(statement, placer, &text, self.settings);
        planner.fragments.clone_from(&earlier.fragments);
        planner.reasons.clone_from(&earlier.reasons);
        planner.numbers.clone_from(&earlier.numbers);
        planner.done.rules.extend(&earlier.rules);
        planner.offers_rows = earlier.offers_rows;
        for &id in &model[STATEMENT].ctes {
            let is_its = |(name, _): &&(String, usize)| matches!(model[id].role, Role::Cte(cte, _) if cte.ctename() == Some(name));
            if let Some(&(_, fragment)) = earlier.answered.iter().find(is_its) {
                let (mut rows, named) = (select_from(planner.outputs(id)?, fragment), model[id].outputs.len());
                // A further column has the places of inserted rows.
                if earlier.fragments[fragment].columns > named {
                    rows.push(format!(" ORDER BY synapse_rows.{}::pg_catalog.int8", column(named)));
                }
                planner.edits.replace(planner.span(id)?, rows);
                planner.done.fed.insert(id, fragment);
            }
        }
        work(planner)
    }
}

impl Earlier {
    /// Goes on behind the plan of a part. `rows` runs its final query.
    fn take(&mut self, plan: Plan, mut rows: Fragment) {
        (self.fragments, self.reasons, self.rules) = (plan.fragments, plan.reasons, plan.rules);
        (self.numbers, self.offers_rows) = (plan.numbers, plan.offers_rows);
        rows.stage = self.fragments.iter().map(|it| it.stage + 1).max().unwrap_or(0);
        self.fragments.push(rows);
    }
}

impl Plan {
    /// The plan that leaves a statement to one cell.
    fn unchanged(sql: &str) -> Self {
        Plan {
            fragments: Vec::new(),
            ending: Ending::Statement,
            route: Arc::default(),
            locks: false,
            is_write: false,
            is_unproven: false,
            is_prepared: false,
            defaults: Defaults::default(),
            explain: None,
            reasons: Vec::new(),
            rules: Vec::new(),
            query: sql.to_owned(),
            numbers: Vec::new(),
            offers_rows: false,
            returns_places: false,
            has_new_meanings: false,
            final_query: sql.into(),
            inner_final_query: sql.into(),
            noting_final_query: None,
            is_copy: false,
            divides_rows: false,
            needs_main: false,
        }
    }
}

fn route_of(sql: &str, tables: &Tables) -> Result<Route> {
    Ok(Route::of(&*parse(sql)?, Text { sql, literals: &[] }, Some(tables)))
}

/// The query within a statement, or else the whole statement.
fn own_query(sql: &str) -> Result<String> {
    let (tree, text) = (parse(sql)?, Lexed::new(sql)?);
    let query = inner(tree.stmts().next().ok_or(Obstacle::Unparsed)?);
    Ok(sql[text.query(query).unwrap_or_else(|_| text.whole())].to_owned())
}
