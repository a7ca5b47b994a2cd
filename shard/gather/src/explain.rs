//! What `EXPLAIN` shows of a plan.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::plan::{Ending, Plan, Way};
use crate::print::Strays;
use crate::sql::{Bit, Sql};

/// A query is cut off behind so many characters, unless the format is JSON.
const QUERY_CHARACTERS_MAX: usize = 400;

/// The name of each cell that has explained a query, and its lines.
pub type CellPlans = Vec<(String, Vec<String>)>;

impl Plan {
    /// The rows for the client, from the plans of each part and of the rest.
    #[must_use]
    pub fn explained(&self, parts: &[CellPlans], rest: &CellPlans) -> Vec<String> {
        let route = self.way().map_or("one cell", Way::name);
        let cells = BTreeSet::from_iter(parts.iter().flatten().chain(rest).map(|(cell, _)| &**cell));
        if self.explain.as_ref().is_some_and(|it| it.is_json) {
            return vec![self.as_json(route, &cells, parts, rest)];
        }
        let mut lines = vec![
            format!("Route: {route}"),
            format!("Cells: {}", Vec::from_iter(cells).join(", ")),
        ];
        lines.extend(self.reasons.iter().map(|it| format!("Not pushed: {it}")));
        let titles = (1..).map(|number| format!("Part {number}"));
        let last = if self.ending == Ending::Statement {
            "Rest"
        } else {
            "In each cell"
        };
        let queries = titles.zip(&self.parts).map(|(title, it)| (title, &it.sql));
        for ((title, sql), plans) in queries
            .chain([(last.to_owned(), &self.rest)])
            .zip(parts.iter().chain([rest]))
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
                lines.extend(plan.iter().map(|it| format!("    {it}")));
            }
        }
        lines
    }

    /// Tools look for `Plan` in the first element. That is the rest's, in its first cell.
    fn as_json(&self, route: &str, cells: &BTreeSet<&str>, parts: &[CellPlans], rest: &CellPlans) -> String {
        let own = |lines: &[String]| {
            serde_json::from_str::<Value>(&lines.concat()).map_or(Value::Null, |mut it| it[0].take())
        };
        let by_cell = |plans: &CellPlans| Map::from_iter(plans.iter().map(|(cell, it)| (cell.clone(), own(it))));
        let of = |sql: &Sql, plans| json!({"Query": self.shown(sql), "Cells": by_cell(plans)});
        let mut all = rest
            .first()
            .map(|(_, it)| own(it))
            .filter(Value::is_object)
            .unwrap_or_else(|| json!({}));
        all["Route"] = route.into();
        all["Cells"] = json!(cells);
        all["Not Pushed"] = json!(self.reasons);
        all["Parts"] = self
            .parts
            .iter()
            .zip(parts)
            .map(|(it, plans)| of(&it.sql, plans))
            .collect();
        all["Rest"] = of(&self.rest, rest);
        format!("{:#}", json!([all]))
    }

    /// On one line, with the number of a part in the place of its rows.
    fn shown(&self, sql: &Sql) -> String {
        let bit = |it: &Bit| match it {
            Bit::Rows(part, _) => Bit::Text(format!("[part {}]", part + 1)),
            Bit::Text(_) | Bit::Type(..) | Bit::Strays(_) => it.clone(),
        };
        let text = self.plain(&Sql(sql.0.iter().map(bit).collect()), Strays::None);
        Vec::from_iter(text.split_whitespace()).join(" ")
    }
}
