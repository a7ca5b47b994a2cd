//! The columns of a grouped fragment, and how the final query combines them into each aggregate.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::FuncCall;
use synapse_shard_sql::quoted;
use synapse_shard_sql::tree::function_name;

use crate::place::Meeting;
use crate::plan::Demand;
use crate::planner::Planner;
use crate::planner::spots::{Spot, Spots};
use crate::refusal::{Refusal, Result};
use crate::resolve::COMBINED;
use crate::sql::{Sql, column, sql};

/// The columns of the fragment.
#[derive(Default)]
pub(super) struct Partial {
    /// What the final query calls it.
    pub(super) alias: String,
    pub(super) values: Vec<Sql>,
    /// The numbers of those that it groups by, from 1.
    pub(super) grouped: Vec<usize>,
    pub(super) demands: Vec<(usize, Demand)>,
}

/// What stands for a spot in the final query. The type of a column of the fragment may follow.
pub(super) struct Combined(pub(super) String, pub(super) Option<usize>);

impl Partial {
    fn place(&mut self, value: Sql) -> usize {
        self.values.iter().position(|other| *other == value).unwrap_or_else(|| {
            self.values.push(value);
            self.values.len() - 1
        })
    }

    pub(super) fn name(&self, at: usize) -> String {
        format!("{}.{}", self.alias, column(at))
    }

    pub(super) fn add(&mut self, value: Sql) -> String {
        let at = self.place(value);
        self.name(at)
    }

    pub(super) fn group_by(&mut self, value: Sql) -> usize {
        let at = self.place(value);
        self.grouped
            .extend((!self.grouped.contains(&(at + 1))).then_some(at + 1));
        at
    }
}

pub(super) fn combine_aggregate<'a>(
    planner: &Planner<'_, 'a>,
    node: Node<'a>,
    partial: &mut Partial,
    are_groups_kept: bool,
) -> Result<Combined> {
    let Node::FuncCall(call) = node else {
        return Err(Refusal::new("a JSON aggregate needs all its rows"));
    };
    let (name, whole) = (function_name(call), planner.expression(node)?);
    let is_combined = COMBINED.contains(&name) && planner.placer.facts.function(name).is_standard;
    let own = Vec::from_iter(call.funcname().iter().filter_map(Node::as_str).map(quoted)).join(".");
    let total = |of: String| format!("pg_catalog.sum({of})");
    Ok(match (name, call.args().first().filter(|_| call.args().len() == 1)) {
        (_, Some(argument)) if call.agg_distinct && is_plain(call) && !(are_groups_kept && is_combined) => {
            let at = partial.group_by(planner.expression(argument)?);
            Combined(format!("{own}(DISTINCT {})", partial.name(at)), None)
        }
        _ if !is_combined || call.agg_distinct && !are_groups_kept => {
            return Err(Refusal::new(format!("{name}() needs all its rows")));
        }
        ("count", _) => Combined(
            format!("CAST(COALESCE({}, 0) AS pg_catalog.int8)", total(partial.add(whole))),
            None,
        ),
        ("sum", _) => {
            let at = partial.place(whole);
            Combined(format!("{own}({})", partial.name(at)), Some(at))
        }
        ("avg", Some(argument)) => {
            let filter = match call.agg_filter() {
                Node::None => Sql::default(),
                filter => sql![" FILTER (WHERE ", planner.expression(filter)?, ")"],
            };
            // `avg` adds a `real` as a `double precision`, and the product is one.
            let argument = planner.expression(argument)?;
            let sum = partial.place(sql![
                "pg_catalog.sum(",
                argument.clone(),
                " OPERATOR(pg_catalog.*) 1)",
                filter.clone()
            ]);
            let count = partial.add(sql!["pg_catalog.count(", argument, ")", filter]);
            partial.demands.push((sum, Demand::Number));
            Combined(
                format!("({} OPERATOR(pg_catalog./) {})", total(partial.name(sum)), total(count)),
                None,
            )
        }
        _ => Combined(format!("{own}({})", partial.add(whole)), None),
    })
}

/// Whether each `DISTINCT` counts a shard key. No value of that lies in two cells.
pub(super) fn counts_only_keys<'a>(planner: &Planner<'_, 'a>, spots: &Spots<'a>, meeting: &Meeting) -> bool {
    spots.all.iter().all(|spot| match spot {
        Spot::Aggregate(Node::FuncCall(call)) if call.agg_distinct => {
            let key = call
                .args()
                .first()
                .and_then(|argument| meeting.colocated.key(planner.model.column(argument)?));
            function_name(call) == "count" && key.is_some()
        }
        Spot::Aggregate(_) | Spot::Key(..) | Spot::Loose(..) => true,
    })
}

fn is_plain(call: &FuncCall) -> bool {
    matches!(call.agg_filter(), Node::None) && call.agg_order().is_empty() && !call.func_variadic
}
