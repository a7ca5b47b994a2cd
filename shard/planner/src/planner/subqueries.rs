//! The subqueries and `WITH` queries that the final query still has, and those that are answered once, before it.

use pg_raw_parse::Node;
use synapse_shard_sql::quoted;
use synapse_shard_sql::tree::{calls, function_name, own_nodes};

use super::{Planner, select_from};
use crate::model::{ItemId, QueryId, Role, Source, Trait, subquery_location};
use crate::place::{Needs, require_no_last_value};
use crate::plan::{Depth, Fragment, Strategy};
use crate::refusal::{Result, require};
use crate::rules::plan_query;
use crate::rules::stable_functions::site_on_rows;
use crate::sql::{Sql, sql};

impl Planner<'_, '_> {
    /// Plans the subqueries that a query still has, and these items.
    pub(crate) fn below(&mut self, id: QueryId, items: &[ItemId]) -> Result<()> {
        let (model, query) = (self.model, &self.model[id]);
        query.arms.iter().try_for_each(|arm| plan_query(self, *arm))?;
        self.items_in_place(items)?;
        let arguments = items.iter().map(|item| model[*item].expression());
        for node in query.all_expressions().chain(arguments).flat_map(own_nodes) {
            let Some(subquery) = self.open_subquery(node) else {
                continue;
            };
            let is_test = matches!(model[subquery].role, Role::Exists) && model[subquery].is(Trait::Reads);
            match is_test && self.placer.can_feed(subquery) && self.is_pushed(subquery) {
                true => self.feed(subquery).map(drop)?,
                false => plan_query(self, subquery)?,
            }
        }
        self.ctes(id, |planner, cte| match planner.done.fed.contains_key(&cte) {
            true => Ok(()),
            false => plan_query(planner, cte),
        })
    }

    pub(crate) fn is_pushed(&self, id: QueryId) -> bool {
        self.settings.depth == Depth::Best && self.placer.query(id).is_ok()
    }

    fn open_subquery(&self, node: Node<'_>) -> Option<QueryId> {
        let is_open = subquery_location(node).is_some_and(|at| !self.edits.is_replaced(at));
        self.model
            .subquery(node)
            .filter(|subquery| is_open && !self.done.fed.contains_key(subquery))
    }

    fn items_in_place(&mut self, items: &[ItemId]) -> Result<()> {
        for item in items {
            match self.model[*item].source {
                Source::Query(query) => plan_query(self, query)?,
                Source::Cte(cte) => drop(self.done.ctes.insert(cte)),
                Source::Table(_) | Source::Function => {}
            }
        }
        Ok(())
    }

    /// Later ones name earlier ones. One that only fragments have named becomes empty.
    pub(crate) fn ctes(&mut self, id: QueryId, plan: impl Fn(&mut Self, QueryId) -> Result<()>) -> Result<()> {
        for &cte in self.model[id].ctes.iter().rev() {
            match self.model[cte].role {
                Role::Cte(expression, false) if !self.done.ctes.contains(&cte) => {
                    let empty = format!("{} AS (SELECT)", quoted(expression.ctename().unwrap_or_default()));
                    self.edits.replace(self.definition(cte)?, empty);
                }
                Role::Cte(..) | Role::Other | Role::Arm | Role::Exists => plan(self, cte)?,
            }
        }
        Ok(())
    }

    /// Whether a fragment can have copies of the `WITH` queries that this one names: they read no table, and give one answer.
    pub(crate) fn names_only_fixed_rows(&self, id: QueryId) -> bool {
        let mut ctes = self.model[id].outer_ctes.iter().map(|cte| &self.model[*cte]);
        ctes.all(|cte| {
            let may_read = |call| self.placer.tables.calls.contains_key(function_name(call));
            let reads = cte.is(Trait::Reads) || calls(cte.node).any(may_read);
            !reads && !cte.is(Trait::Unsteady) && cte.outer.is_empty() && matches!(cte.role, Role::Cte(_, false))
        })
    }

    /// Has a subquery answered once, and puts its rows in its place. Returns that fragment.
    pub(crate) fn feed(&mut self, id: QueryId) -> Result<usize> {
        if let Some(fragment) = self.done.fed.get(&id) {
            return Ok(*fragment);
        }
        let (query, span) = (&self.model[id], self.span(id)?);
        let pushed = self.attempt(|planner| {
            let placed = planner.placer.query(id)?;
            require(planner.settings.depth == Depth::Best, "")?;
            planner.provide(&placed.needs).map(|()| placed)
        });
        let (site, needs) = match pushed {
            Ok(placed) => (placed.site, placed.needs),
            Err(_) => {
                require(
                    self.names_only_fixed_rows(id),
                    "a subquery that has to run once names a WITH query",
                )?;
                // The relay knows which cell has drawn last, and runs only the final query.
                calls(query.node).try_for_each(require_no_last_value)?;
                plan_query(self, id)?;
                let needs = Needs {
                    ctes: query.outer_ctes.clone(),
                    ..Needs::default()
                };
                (site_on_rows(self, &self.piece(span.clone()))?, needs)
            }
        };
        let own = self.piece(span.clone());
        let (own, columns) = match query.role {
            Role::Exists => (sql!["SELECT true FROM (", own, ") AS synapse_part LIMIT 1"], 1),
            Role::Other | Role::Arm | Role::Cte(..) => (own, query.outputs.len()),
        };
        require(columns > 0, "a subquery has no column")?;
        let fragment = self.add_fragment(Fragment::new(own, site, columns, Strategy::Pushed), &needs)?;
        let outputs = match query.role {
            Role::Exists => Sql::default(),
            Role::Other | Role::Arm | Role::Cte(..) => self.outputs(id)?,
        };
        self.edits.replace(span, select_from(outputs, fragment));
        self.done.fed.insert(id, fragment);
        Ok(fragment)
    }
}
