//! What `EXPLAIN` shows of a plan.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::plan::{Ending, Plan, Strategy};
use crate::sql::{Bit, Sql};

/// A query is cut off behind so many characters, unless the format is JSON.
const QUERY_CHARACTERS_MAX: usize = 400;

/// The name of each cell that has explained a query, and its lines.
pub type CellPlans = Vec<(String, Vec<String>)>;

impl Plan {
    /// The rows for the client, from the plans of each fragment and of the final query.
    #[must_use]
    pub fn explained(&self, fragments: &[CellPlans], final_query: &CellPlans) -> Vec<String> {
        let route = self.strategy().map_or("one cell", Strategy::name);
        let cells = BTreeSet::from_iter(fragments.iter().flatten().chain(final_query).map(|(cell, _)| &**cell));
        if self.explain.as_ref().is_some_and(|explain| explain.is_json) {
            return vec![self.as_json(route, &cells, fragments, final_query)];
        }
        let mut lines = vec![
            format!("Route: {route}"),
            format!("Cells: {}", Vec::from_iter(cells).join(", ")),
        ];
        lines.extend(self.reasons.iter().map(|reason| format!("Not pushed: {reason}")));
        let titles = (1..).map(|number| format!("Part {number}"));
        let last = if self.ending == Ending::Statement {
            "Rest"
        } else {
            "In each cell"
        };
        let queries = titles
            .zip(&self.fragments)
            .map(|(title, fragment)| (title, &fragment.sql));
        for ((title, sql), plans) in queries
            .chain([(last.to_owned(), &self.final_query)])
            .zip(fragments.iter().chain([final_query]))
        {
            let query = self.shown(sql);
            let more = if query.chars().nth(QUERY_CHARACTERS_MAX).is_some() {
                " ..."
            } else {
                ""
            };
            lines.push(format!(
                "{title}: {}{more}",
                String::from_iter(query.chars().take(QUERY_CHARACTERS_MAX))
            ));
            for (cell, plan) in plans {
                lines.push(format!("  Cell {cell}:"));
                lines.extend(plan.iter().map(|line| format!("    {line}")));
            }
        }
        lines
    }

    /// Tools look for `Plan` in the first element. That is the final query's, in its first cell.
    fn as_json(&self, route: &str, cells: &BTreeSet<&str>, fragments: &[CellPlans], final_query: &CellPlans) -> String {
        let own = |lines: &[String]| {
            serde_json::from_str::<Value>(&lines.concat()).map_or(Value::Null, |mut parsed| parsed[0].take())
        };
        let by_cell = |plans: &CellPlans| Map::from_iter(plans.iter().map(|(cell, lines)| (cell.clone(), own(lines))));
        let of = |sql: &Sql, plans| json!({"Query": self.shown(sql), "Cells": by_cell(plans)});
        let mut all = final_query
            .first()
            .map(|(_, lines)| own(lines))
            .filter(Value::is_object)
            .unwrap_or_else(|| json!({}));
        all["Route"] = route.into();
        all["Cells"] = json!(cells);
        all["Not Pushed"] = json!(self.reasons);
        all["Parts"] = self
            .fragments
            .iter()
            .zip(fragments)
            .map(|(fragment, plans)| of(&fragment.sql, plans))
            .collect();
        all["Rest"] = of(&self.final_query, final_query);
        format!("{:#}", json!([all]))
    }

    /// On one line, with the number of a fragment in the place of its rows.
    fn shown(&self, sql: &Sql) -> String {
        let bit = |bit: &Bit| match bit {
            Bit::Rows(fragment, _) => Bit::Text(format!("[part {}]", fragment + 1)),
            Bit::Text(_) | Bit::Type(..) | Bit::Strays(_) => bit.clone(),
        };
        let text = self.plain(&Sql(sql.0.iter().map(bit).collect()));
        Vec::from_iter(text.split_whitespace()).join(" ")
    }
}
