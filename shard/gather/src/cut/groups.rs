//! A query whose `FROM` is split, and whose groups are not. Each cell groups its own rows, and the rest combines these groups.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{FuncCall, SelectStmt};
use pg_raw_parse::raw::BoolExprType;

use super::spots::{Spot, Spots};
use super::{Cutter, has_collation, is_among, operands};
use crate::facts::function_name;
use crate::model::{Conjunct, Meaning, QueryId, Term, Trait, equal_sides, is_star};
use crate::place::{Freedom, Meeting, Site};
use crate::plan::{Demand, Part, Way};
use crate::refusal::{Refusal, Result, require};
use crate::resolve::COMBINED;
use crate::sql::{Bit, Sql, column, sql};

/// The columns of the part.
#[derive(Default)]
struct Partial {
    /// What the rest calls it.
    alias: String,
    values: Vec<Sql>,
    /// The numbers of those that it groups by, from 1.
    grouped: Vec<usize>,
    demands: Vec<(usize, Demand)>,
}

/// What stands for a spot in the rest. The type of a column of the part may follow.
struct Combined(String, Option<usize>);

impl Partial {
    fn place(&mut self, value: Sql) -> usize {
        self.values.iter().position(|it| *it == value).unwrap_or_else(|| {
            self.values.push(value);
            self.values.len() - 1
        })
    }

    fn name(&self, at: usize) -> String {
        format!("{}.{}", self.alias, column(at))
    }

    fn add(&mut self, value: Sql) -> String {
        let at = self.place(value);
        self.name(at)
    }

    fn group_by(&mut self, value: Sql) -> usize {
        let at = self.place(value);
        self.grouped
            .extend((!self.grouped.contains(&(at + 1))).then_some(at + 1));
        at
    }
}

impl<'a> Cutter<'_, 'a> {
    pub(super) fn groups(&mut self, id: QueryId) -> Result<()> {
        let (query, spots) = (&self.model[id], self.spots(id)?);
        let (meeting, correlated) = self.grouped_meeting(id, &spots)?;
        self.provide(&meeting.needs)?;
        let mut partial = Partial {
            // Equal subqueries get equal names, and one within another gets another.
            alias: format!("synapse_groups_{}", self.span(id)?.len()),
            ..Partial::default()
        };
        let mut keys = Vec::new();
        for key in &spots.keys {
            keys.push(partial.group_by(self.term(key)?));
        }
        let mut replaced = Vec::new();
        for &[own, _] in &correlated {
            let at = partial.group_by(self.expression(own)?);
            partial.demands.push((at, Demand::PlainEquality));
            replaced.push((own, Combined(partial.name(at), None)));
        }
        let are_groups_kept =
            correlated.is_empty() && !query.is(Trait::GroupingSets) && self.counts_only_keys(&spots, &meeting);
        for spot in &spots.all {
            replaced.push(match *spot {
                Spot::Aggregate(node) => (node, self.combined(node, &mut partial, are_groups_kept)?),
                Spot::Key(node, key) => (node, Combined(partial.name(keys[key]), None)),
                Spot::Loose(node, _) => (
                    node,
                    Combined(self.loose(id, self.expression(node)?, &mut partial)?, None),
                ),
            });
        }
        let stars = self.star_values(id, &spots, &keys, &mut partial)?;
        let part = self.partial_part(id, &meeting, self.narrowing(&correlated)?, &partial)?;
        let part = self.add_part(
            Part {
                demands: partial.demands,
                ..part
            },
            &meeting.needs,
        )?;
        for (node, Combined(value, of_type)) in replaced {
            let value = match of_type {
                Some(at) => sql!["CAST(", value, " AS ", Bit::Type(part, at), ")"],
                None => value.into(),
            };
            self.edits.replace(self.text.expression(node)?, value);
        }
        for &star in &spots.stars {
            let find = |meaning: &Meaning| stars.iter().find(|(it, _)| it.uses == meaning.uses);
            self.spell_star(id, star, |it| Ok((&*find(it).ok_or_else(Refusal::spelling)?.1).into()))?;
        }
        let from = self.clauses(id)?.get("from")?.content.clone();
        self.edits
            .replace(from, sql![Bit::Rows(part, None), " AS ", partial.alias]);
        self.keep_names(&spots)
    }

    /// Where the part runs, and the columns that the rest compares, each with its value of an outer query.
    fn grouped_meeting(&self, id: QueryId, spots: &Spots<'a>) -> Result<(Meeting, Vec<[Node<'a>; 2]>)> {
        let (model, placer, query) = (self.model, &self.placer, &self.model[id]);
        require(
            !query.is(Trait::Odd),
            "a name may be a column, a function or an aggregate",
        )?;
        // The server asks such a condition of each row, and equal values of a group may answer it differently.
        let having = query.select().map_or(Node::None, SelectStmt::having_clause);
        let has_aggregate = |root| super::has(root, |it| model.aggregate(it) == Some(id));
        let is_of_groups = |it: Node<'a>| has_aggregate(it) || model.uses(it).is_empty();
        require(
            operands(having, BoolExprType::AND_EXPR).into_iter().all(is_of_groups),
            "HAVING has a condition without an aggregate",
        )?;
        let (mut meeting, mut correlated) = (placer.from(id, None)?, Vec::new());
        placer.items_run(id, &mut meeting)?;
        let is_free = |uses: std::collections::BTreeSet<_>| uses.into_iter().all(|it| self.is_own(id, it));
        let for_each_row = "a subquery reads other cells for each row";
        require(
            query.items.iter().all(|it| is_free(model.uses_of_item(*it))),
            for_each_row,
        )?;
        for conjunct in &query.conjuncts {
            match is_free(model.uses_of_test(&conjunct.test)) {
                true => placer.conjunct_runs(conjunct, &mut meeting, Freedom::None)?,
                false => correlated.push(
                    self.correlated(id, conjunct)
                        .ok_or_else(|| Refusal::new(for_each_row))?,
                ),
            }
        }
        let aggregates = spots.all.iter().filter_map(|it| match it {
            Spot::Aggregate(node) => Some(*node),
            Spot::Key(..) | Spot::Loose(..) => None,
        });
        let group = query.group.iter().filter_map(|it| model.entry(id, *it).node);
        for node in group.chain(aggregates) {
            placer.runs(node, &mut meeting, Freedom::None)?;
            require(is_free(model.uses(node)), for_each_row)?;
            require(
                !has_collation(node) && !self.returns_set(node),
                "a group has COLLATE, or a set of values",
            )?;
        }
        require(
            meeting.site != Site::Anywhere || !meeting.needs.tables.is_empty(),
            "a query groups no table",
        )?;
        Ok((meeting, correlated))
    }

    /// The sides of a conjunct `column = value of an outer query` of `WHERE`. All rows of a group answer it alike.
    fn correlated(&self, id: QueryId, conjunct: &Conjunct<'a>) -> Option<[Node<'a>; 2]> {
        let node = conjunct.node()?;
        let [left, right] = equal_sides(node)?;
        let is_own = |it| self.model.column(it).is_some_and(|it| self.model[it.item].level == id);
        let is_outer = |it| !self.model.uses(it).into_iter().any(|it| self.is_own(id, it));
        let is_plain =
            !has_collation(node) && !super::has(node, |it| matches!(it, Node::FuncCall(_) | Node::SubLink(_)));
        let own = [[left, right], [right, left]]
            .into_iter()
            .find(|[own, other]| is_own(*own) && is_outer(*other));
        own.filter(|_| is_plain && self.is_in_where(id, node) == Ok(true))
    }

    /// Only those groups are needed for which the outer query has a row.
    fn narrowing(&self, correlated: &[[Node<'a>; 2]]) -> Result<Sql> {
        let mut all = Sql::default();
        for &[own, outer] in correlated.iter().filter(|_| !self.placer.tables.has_own_equality) {
            let gathered = self.model.column(outer).and_then(|it| self.done.gathered.get(&it));
            if let Some(&(part, at, 1..)) = gathered {
                all.push(is_among(self.expression(own)?, part, at));
            }
        }
        Ok(all)
    }

    fn is_in_where(&self, id: QueryId, node: Node<'_>) -> Result<bool> {
        let from = self.clauses(id)?.get("from")?.content.clone();
        Ok(self.text.expression(node)?.start >= from.end)
    }

    fn term(&self, term: &Term<'a>) -> Result<Sql> {
        match (term.node, &term.meaning) {
            (Some(node), _) => self.expression(node),
            (None, meaning) => {
                let name = meaning.as_ref().and_then(|it| self.model.name_of_meaning(it));
                Ok(name.ok_or_else(Refusal::spelling)?.into())
            }
        }
    }

    /// The part's table still has its primary key, and the rest has none.
    fn loose(&self, id: QueryId, value: Sql, partial: &mut Partial) -> Result<String> {
        require(
            !self.model[id].is(Trait::GroupingSets),
            "grouping sets have a column that they do not name",
        )?;
        Ok(format!("synapse.any_value({})", partial.add(value)))
    }

    fn star_values(
        &self,
        id: QueryId,
        spots: &Spots<'a>,
        keys: &[usize],
        partial: &mut Partial,
    ) -> Result<Vec<(Meaning, String)>> {
        let mut values = Vec::new();
        let has_star = spots
            .all
            .iter()
            .any(|it| matches!(it, Spot::Loose(node, _) if is_star(*node)));
        require(!has_star, "a grouped query has a whole row")?;
        for output in self.model[id].outputs.iter().filter(|it| is_star(it.node)) {
            let term = self.model.term_of_output(output);
            let value = match spots.keys.iter().position(|it| it.id == term.id) {
                Some(key) => partial.name(keys[key]),
                None => self.loose(id, self.term(&term)?, partial)?,
            };
            values.push((term.meaning.ok_or_else(Refusal::spelling)?, value));
        }
        Ok(values)
    }

    /// Whether each `DISTINCT` counts a shard key. No value of that lies in two cells.
    fn counts_only_keys(&self, spots: &Spots<'a>, meeting: &Meeting) -> bool {
        spots.all.iter().all(|it| match it {
            Spot::Aggregate(Node::FuncCall(call)) if call.agg_distinct => {
                let key = call
                    .args()
                    .first()
                    .and_then(|it| meeting.tied.key(self.model.column(it)?));
                function_name(call) == "count" && key.is_some()
            }
            Spot::Aggregate(_) | Spot::Key(..) | Spot::Loose(..) => true,
        })
    }

    fn combined(&self, node: Node<'a>, partial: &mut Partial, are_groups_kept: bool) -> Result<Combined> {
        let Node::FuncCall(call) = node else {
            return Err(Refusal::new("a JSON aggregate needs all its rows"));
        };
        let (name, whole) = (function_name(call), self.expression(node)?);
        let is_combined = COMBINED.contains(&name) && self.placer.facts.function(name).is_standard;
        let own = Vec::from_iter(
            call.funcname()
                .iter()
                .filter_map(Node::as_str)
                .map(synapse_shard_cut::quoted),
        )
        .join(".");
        let total = |of: String| format!("pg_catalog.sum({of})");
        Ok(match (name, call.args().first().filter(|_| call.args().len() == 1)) {
            (_, Some(argument)) if call.agg_distinct && is_plain(call) && !(are_groups_kept && is_combined) => {
                let at = partial.group_by(self.expression(argument)?);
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
                    filter => sql![" FILTER (WHERE ", self.expression(filter)?, ")"],
                };
                // `avg` adds a `real` as a `double precision`, and the product is one.
                let argument = self.expression(argument)?;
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

    /// Takes the conjuncts out of the rest. A cell without rows gives no group, also without `GROUP BY`.
    fn partial_part(&mut self, id: QueryId, meeting: &Meeting, narrowing: Sql, partial: &Partial) -> Result<Part> {
        let Partial { values, grouped, .. } = partial;
        require(!values.is_empty(), "a grouped query uses no column")?;
        let (count, from) = (values.len(), self.clauses(id)?.get("from")?.content.clone());
        let mut part = sql![
            "SELECT ",
            Sql::join(values.iter().cloned(), ", "),
            " FROM ",
            self.piece(from),
            " WHERE true",
            narrowing
        ];
        for node in self.model[id].conjuncts.iter().filter_map(Conjunct::node) {
            if self.is_in_where(id, node)? && self.model.uses(node).into_iter().all(|it| self.is_own(id, it)) {
                part.push(sql![" AND ", self.expression(node)?]);
                self.edits.replace(self.text.expression(node)?, "true");
            }
        }
        if let Some(filter) = meeting.anchor.map_or(Ok(None), |it| self.filter(it))? {
            part.push(Bit::Strays(format!(" AND {filter}")));
        }
        if !grouped.is_empty() {
            part.push(format!(
                " GROUP BY {}",
                Vec::from_iter(grouped.iter().map(usize::to_string)).join(", ")
            ));
        }
        part.push(" HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 0");
        Ok(Part::new(part, meeting.site, count, Way::Pushed))
    }
}

fn is_plain(call: &FuncCall) -> bool {
    matches!(call.agg_filter(), Node::None) && call.agg_order().is_empty() && !call.func_variadic
}
