//! Each set of relations that one cell can join becomes a part, with its conjuncts and the columns that are used.
//!
//! In the rest each relation keeps its place and its name, so the server resolves all names there as before.

use std::collections::BTreeSet;

use pg_raw_parse::Node;
use pg_raw_parse::raw::BoolExprType;
use synapse_shard_cut::quoted;

use super::spots::Spot;
use super::{Cutter, has, is_among, operands};
use crate::facts::Kind;
use crate::model::{Column, Conjunct, ItemId, Meaning, QueryId, Seat, Source, Test, Trait, Use, equal_sides, is_star};
use crate::place::{Freedom, Meeting, Site};
use crate::plan::{Depth, Part, Way};
use crate::refusal::{Refusal, Result, require};
use crate::sql::{Bit, Sql, column, sql};
use crate::text::own_nodes;

/// How few rows a part is likely to have. One with a higher rank narrows those that it is joined with.
pub(super) type Rank = u8;
const FILTERED: Rank = 10;
const EQUAL: Rank = 20;
const BY_KEY: Rank = 30;

/// Relations that become one part.
struct Set<'a> {
    /// In the order of the text.
    members: Vec<ItemId>,
    meeting: Meeting,
    /// By their place in the query.
    conjuncts: Vec<usize>,
    /// What conjuncts with `OR` say of them alone, which stay in the rest: for each arm, some of its conjuncts.
    implied: Vec<Vec<Vec<Node<'a>>>>,
}

impl<'a> Cutter<'_, 'a> {
    /// Returns those of the items that stay in the rest.
    pub(super) fn tables(&mut self, id: QueryId, items: &[ItemId]) -> Result<Vec<ItemId>> {
        let (mut open, mut left) = (Vec::new(), Vec::new());
        for &item in items {
            if self.can_move(id, item)? { &mut open } else { &mut left }.push(item);
        }
        // A split relation takes the reference tables along.
        open.sort_by_key(|it| !self.placer.item(*it).is_ok_and(|it| it.site == Site::Split));
        let mut sets = Vec::new();
        while !open.is_empty() {
            let seed = open.remove(0);
            sets.push(self.set(id, seed, &mut open)?);
        }
        let pushed = BTreeSet::from_iter(sets.iter().flat_map(|it| it.conjuncts.iter().copied()));
        let (used, has_joins) = (self.used(id, &pushed), sets.iter().any(|it| it.members.len() > 1));
        let moved = Vec::from_iter(sets.iter().flat_map(|it| it.members.clone()));
        while let Some(next) = (0..sets.len()).rev().max_by_key(|at| self.rank(id, &sets[*at]).0) {
            self.gather(id, &sets.remove(next), &used)?;
        }
        self.keep_columns(id, &moved, has_joins).map(|()| left)
    }

    fn can_move(&self, id: QueryId, item: ItemId) -> Result<bool> {
        let it = &self.model[item];
        match it.source {
            Source::Table(table) if matches!(table.kind, Kind::Catalog) => Ok(false),
            Source::Table(table) => {
                let is_free = !has(it.expression(), |it| {
                    matches!(it, Node::SubLink(_) | Node::ColumnRef(_))
                });
                require(
                    it.has_plain_names() && is_free,
                    &format!("the endpoint cannot name the columns of {}", table.name),
                )?;
                self.placer.item(item).map(|_| true)
            }
            Source::Query(query) | Source::Cte(query) => Ok(self.is_pushed(query)
                && self.model[query].is(Trait::Reads)
                && self.model[query].outer.is_empty()
                && it.has_plain_names()
                && self.placer.item(item).is_ok()
                && self.text.item(it.node).is_ok()
                && !self.used(id, &BTreeSet::new()).contains(&Use::Row(item))),
            Source::Function => Ok(false),
        }
    }

    /// What a query uses of its relations, without these conjuncts.
    fn used(&self, id: QueryId, without: &BTreeSet<usize>) -> BTreeSet<Use> {
        let (model, query) = (self.model, &self.model[id]);
        let stays = |(at, it): &(usize, &Conjunct<'_>)| !without.contains(at) || it.node().is_none();
        let tests = query
            .conjuncts
            .iter()
            .enumerate()
            .filter(stays)
            .map(|(_, it)| model.uses_of_test(&it.test));
        let others = query.expressions.iter().map(|it| model.uses(*it));
        tests
            .chain(others)
            .chain(query.items.iter().map(|it| model.uses_of_item(*it)))
            .flatten()
            .collect()
    }

    fn set(&self, id: QueryId, seed: ItemId, open: &mut Vec<ItemId>) -> Result<Set<'a>> {
        let (placed, query) = (self.placer.item(seed)?, &self.model[id]);
        let mut set = Set {
            members: vec![seed],
            meeting: Meeting {
                site: placed.site,
                anchor: (placed.site == Site::Split).then_some(seed),
                ..Meeting::default()
            },
            conjuncts: Vec::new(),
            implied: Vec::new(),
        };
        self.placer.add_tied(seed, placed, &mut set.meeting);
        let used = self.used(id, &BTreeSet::new());
        let can_join = |it: ItemId| !self.model[it].is_hidden && !used.contains(&Use::Row(it));
        if self.depth == Depth::Best
            && self.model[seed].seat == Seat::Trunk
            && can_join(seed)
            && self.can_spell_stars(id)
        {
            while let Some(at) = open
                .iter()
                .position(|it| can_join(*it) && self.joins(id, *it, &mut set))
            {
                open.remove(at);
            }
        }
        for (at, conjunct) in query.conjuncts.iter().enumerate() {
            let is_of_seed = set.members.len() == 1 && conjunct.filters.contains(&seed);
            let is_of_trunk =
                conjunct.seat == Seat::Trunk && self.model[seed].seat == Seat::Trunk && query.select().is_some();
            if (is_of_seed || is_of_trunk) && self.pushes(conjunct, &set.members, &mut set.meeting) {
                set.conjuncts.push(at);
            } else if (is_of_seed || is_of_trunk) && self.depth == Depth::Best {
                set.implied.extend(self.implied(conjunct, &set));
            }
        }
        Ok(set)
    }

    fn implied(&self, conjunct: &Conjunct<'a>, set: &Set<'a>) -> Option<Vec<Vec<Node<'a>>>> {
        let is_its = |node: &Node<'a>| {
            let (test, mut meeting) = (Test::Node(*node), set.meeting.clone());
            let alone = Conjunct {
                test,
                restricts: Vec::new(),
                filters: Vec::new(),
                seat: conjunct.seat,
            };
            let is_plain =
                |it| !matches!(it, Node::SubLink(_)) && self.model.meaning(it).is_none_or(|it| it.uses.len() == 1);
            own_nodes(*node).all(is_plain)
                && self.pushes(&alone, &set.members, &mut meeting)
                && meeting.site == set.meeting.site
        };
        let of_arm = |arm| {
            Some(Vec::from_iter(
                operands(arm, BoolExprType::AND_EXPR).into_iter().filter(is_its),
            ))
            .filter(|it| !it.is_empty())
        };
        operands(conjunct.node()?, BoolExprType::OR_EXPR)
            .into_iter()
            .map(of_arm)
            .collect()
    }

    /// A part of several relations adds columns, which a `*` would show.
    fn can_spell_stars(&self, id: QueryId) -> bool {
        let (query, has_name) = (&self.model[id], |it: &Meaning| self.model.name_of_meaning(it).is_some());
        let mut stars = query.outputs.iter().filter(|it| is_star(it.node));
        query.select().is_some() && !query.is(Trait::Open) && stars.all(|it| it.meaning.as_ref().is_some_and(has_name))
    }

    /// Adds an item if that adds no rows, or joins by shard keys.
    fn joins(&self, id: QueryId, item: ItemId, set: &mut Set<'a>) -> bool {
        let (seat, Ok(placed)) = (self.model[item].seat, self.placer.item(item)) else {
            return false;
        };
        let (mut members, mut meeting) = ([&set.members[..], &[item]].concat(), set.meeting.clone());
        let is_its = |(_, it): &(usize, &Conjunct<'_>)| it.seat == seat && it.restricts.contains(&item);
        let own = Vec::from_iter(self.model[id].conjuncts.iter().enumerate().filter(is_its));
        let before = meeting.clone();
        let pushed = own
            .iter()
            .map(|(_, it)| *it)
            .filter(|it| self.pushes(it, &members, &mut before.clone()));
        let is_joined = match meeting.site.and(placed.site) {
            _ if seat == Seat::Nullable => false,
            _ if placed.site == Site::Split => {
                meeting.site == Site::Split && self.placer.is_joined(item, &placed, pushed, &meeting.tied)
            }
            Some(site) => {
                meeting.site = site;
                self.has_primary_key(
                    item,
                    &Vec::from_iter(self.placer.pairs(item, pushed).into_iter().map(|[it, _]| it)),
                )
            }
            None => false,
        };
        self.placer.add_tied(item, placed, &mut meeting);
        let on = own.iter().filter(|_| seat == Seat::Left);
        if !is_joined || !on.clone().all(|(_, it)| self.pushes(it, &members, &mut meeting)) {
            return false;
        }
        members.sort();
        (set.members, set.meeting) = (members, meeting);
        set.conjuncts.extend(on.map(|(at, _)| *at));
        true
    }

    fn has_primary_key(&self, item: ItemId, columns: &[Column]) -> bool {
        let Source::Table(table) = self.model[item].source else {
            return false;
        };
        let mut key = table
            .columns
            .iter()
            .enumerate()
            .filter(|(_, it)| it.is_in_primary_key)
            .peekable();
        key.peek().is_some() && key.all(|(at, _)| columns.contains(&Column { item, at }))
    }

    /// Whether a conjunct can stand in the part of these relations. If so, the meeting has what it needs.
    fn pushes(&self, conjunct: &Conjunct<'a>, members: &[ItemId], meeting: &mut Meeting) -> bool {
        let (model, mut tried) = (self.model, meeting.clone());
        let is_member = |it: &Use| members.contains(&it.item()) && !model[it.item()].is_hidden;
        let uses = model.uses_of_test(&conjunct.test);
        let is_plain = match conjunct.test {
            Test::Using(_) => model.equality(&conjunct.test).is_some(),
            Test::Node(root) => own_nodes(root).all(|node| match (model.meaning(node), model.subquery(node)) {
                (Some(meaning), _) => meaning.uses.len() == 1 || meaning.exact.is_some() || members.len() == 1,
                // A column that `USING` has merged has no name in the part.
                (_, Some(_)) => self.depth == Depth::Best && !self.has_using(model[members[0]].level),
                (None, None) => true,
            }),
        };
        let is_pushed = is_plain
            && !uses.is_empty()
            && uses.iter().all(is_member)
            && self.placer.conjunct_runs(conjunct, &mut tried, Freedom::None).is_ok();
        if is_pushed {
            *meeting = tried;
        }
        is_pushed
    }

    fn has_using(&self, id: QueryId) -> bool {
        self.model[id].conjuncts.iter().any(|it| it.node().is_none())
    }

    /// Its rank, and the columns that those of earlier parts narrow.
    fn rank(&self, id: QueryId, set: &Set<'a>) -> (Rank, Vec<(Column, usize, usize)>) {
        let (model, conjuncts) = (self.model, &self.model[id].conjuncts);
        let of_conjunct = |node: Node<'a>| {
            let valued = equal_sides(node).and_then(|[left, right]| {
                let column = |own, other| model.column(own).filter(|_| model.uses(other).is_empty());
                column(left, right).or_else(|| column(right, left))
            });
            let is_key = |it: Column| set.meeting.tied.key(it).is_some() || self.has_primary_key(it.item, &[it]);
            let items = BTreeSet::from_iter(model.uses(node).into_iter().map(Use::item));
            match valued {
                Some(it) if is_key(it) => BY_KEY,
                Some(_) => EQUAL,
                None if items.len() == 1 => FILTERED,
                None => 0,
            }
        };
        let filtered = set
            .conjuncts
            .iter()
            .filter_map(|at| conjuncts[*at].node())
            .map(of_conjunct)
            .max();
        let own = filtered
            .max((!set.implied.is_empty()).then_some(FILTERED))
            .filter(|it| *it > 0)
            .map_or(0, |it| it + 5 * Rank::from(set.meeting.site != Site::Split));
        let (mut rank, mut narrowed) = (own, Vec::new());
        for &member in set
            .members
            .iter()
            .filter(|_| self.depth == Depth::Best && !self.placer.tables.has_own_equality)
        {
            let is_whole = |it: &&Conjunct<'_>| {
                it.restricts.contains(&member) && (set.members.len() == 1 || it.seat == Seat::Trunk)
            };
            for [column, other] in self.placer.pairs(member, conjuncts.iter().filter(is_whole)) {
                if let Some(&(part, at, other)) = self.done.gathered.get(&other).filter(|(.., it)| *it > own) {
                    narrowed.push((column, part, at));
                    rank = rank.max(other - 1);
                }
            }
        }
        (rank, narrowed)
    }

    fn gather(&mut self, id: QueryId, set: &Set<'a>, used: &BTreeSet<Use>) -> Result<()> {
        let (model, (rank, narrowed)) = (self.model, self.rank(id, set));
        self.provide(&set.meeting.needs)?;
        if let Some(it) = used
            .iter()
            .find(|it| matches!(it, Use::System(item, _) if set.members.contains(item)))
        {
            let name = self.placer.label(it.item());
            return Err(Refusal::new(format!("a system column of {name} cannot leave its cell")));
        }
        let all = set
            .members
            .iter()
            .flat_map(|&item| (0..model[item].columns.len()).map(move |at| Column { item, at }));
        let is_whole = |item| used.contains(&Use::Row(item)) || used.contains(&Use::Unknown(item));
        let columns = Vec::from_iter(all.filter(|it| used.contains(&Use::Column(*it)) || is_whole(it.item)));
        let name = |it: Column| model.name_of(it).ok_or_else(Refusal::spelling);
        let mut values = columns.iter().map(|it| name(*it)).collect::<Result<Vec<_>>>()?;
        values.extend(columns.is_empty().then(|| "true".to_owned()));
        let mut own = sql!["SELECT ", values.join(", "), self.relations_and_conditions(id, set)?];
        // The server does not run the `FROM` of one group that nothing aggregates, so its errors must not be seen.
        let query = &model[id];
        if query.is(Trait::Grouped)
            && !query.is(Trait::Odd)
            && query.group.is_empty()
            && !model.aggregates.values().any(|it| *it == id)
        {
            own.push(" AND false");
        }
        for arms in &set.implied {
            let all = |arm: &Vec<Node<'a>>| {
                Ok(Sql::join(
                    arm.iter().map(|it| self.expression(*it)).collect::<Result<Vec<_>>>()?,
                    " AND ",
                ))
            };
            own.push(sql![
                " AND (",
                Sql::join(arms.iter().map(all).collect::<Result<Vec<_>>>()?, " OR "),
                ")"
            ]);
        }
        for (own_column, part, at) in narrowed {
            own.push(is_among(name(own_column)?.into(), part, at));
        }
        if let Some(filter) = set.meeting.anchor.map_or(Ok(None), |it| self.key_filter(it))? {
            own.push(Bit::Strays(format!(" AND {filter}")));
        }
        let part = self.add_part(
            Part::new(own, set.meeting.site, values.len(), Way::Gathered),
            &set.meeting.needs,
        )?;
        self.done
            .gathered
            .extend(columns.iter().enumerate().map(|(at, it)| (*it, (part, at, rank))));
        for node in set.conjuncts.iter().filter_map(|at| model[id].conjuncts[*at].node()) {
            self.edits.replace(self.text.expression(node)?, "true");
        }
        for &member in &set.members {
            let stand_in = self.stand_in(member, set, (part, &columns), used.contains(&Use::Row(member)));
            self.edits.replace(self.text.item(model[member].node)?, stand_in);
        }
        Ok(())
    }

    /// A `LEFT JOIN` names only members before it, so it may as well come after all inner joins.
    fn relations_and_conditions(&mut self, id: QueryId, set: &Set<'a>) -> Result<Sql> {
        let (model, mut from) = (self.model, Sql::from(" FROM "));
        let is_left = |it: &ItemId| set.members.len() > 1 && model[*it].seat == Seat::Left;
        let (left, trunk): (Vec<ItemId>, Vec<ItemId>) = set.members.iter().partition(|it| is_left(it));
        let mut conjuncts = Vec::from_iter(set.conjuncts.iter().map(|at| &model[id].conjuncts[*at]));
        for (at, member) in trunk.iter().chain(&left).enumerate() {
            let join = if is_left(member) { " LEFT JOIN " } else { " CROSS JOIN " };
            from.push(sql![
                if at == 0 { "" } else { join },
                self.piece(self.text.item(model[*member].node)?)
            ]);
            if is_left(member) {
                let on = Vec::from_iter(
                    conjuncts.extract_if(.., |it| it.seat == Seat::Left && it.restricts.contains(member)),
                );
                from.push(sql![" ON ", self.all_of(&on)?]);
            }
        }
        Ok(sql![from, " WHERE ", self.all_of(&conjuncts)?])
    }

    fn all_of(&mut self, conjuncts: &[&Conjunct<'a>]) -> Result<Sql> {
        let (model, mut all) = (self.model, Sql::from("true"));
        let name = |it: Column| model.name_of(it).ok_or_else(Refusal::spelling);
        for conjunct in conjuncts {
            let Some(root) = conjunct.node() else {
                let [left, right] = model.equality(&conjunct.test).ok_or_else(Refusal::spelling)?;
                all.push(format!(" AND {} = {}", name(left)?, name(right)?));
                continue;
            };
            for node in own_nodes(root) {
                if let Some(merged) = model
                    .meaning(node)
                    .filter(|it| it.uses.len() > 1)
                    .and_then(|it| it.exact)
                {
                    self.edits.replace(self.text.expression(node)?, name(merged)?);
                }
            }
            all.push(sql![" AND ", self.expression(root)?]);
        }
        Ok(all)
    }

    /// What the rest has in the place of a relation.
    fn stand_in(&self, member: ItemId, set: &Set<'a>, (part, columns): (usize, &[Column]), is_whole: bool) -> Sql {
        let item = &self.model[member];
        let rows = format!(
            "synapse_rows_{}",
            self.model[item.level].items.partition_point(|it| *it < set.members[0])
        );
        let own = Vec::from_iter(columns.iter().enumerate().filter(|(_, it)| it.item == member));
        let values = Vec::from_iter(own.iter().map(|(at, _)| format!("{rows}.{}", column(*at)))).join(", ");
        let names = Vec::from_iter(own.iter().map(|(_, it)| quoted(&item.columns[it.at].0))).join(", ");
        let names = if own.is_empty() { names } else { format!(" ({names})") };
        let (alias, source) = (
            format!(" AS {}{names}", quoted(item.name.unwrap_or_default())),
            sql![Bit::Rows(part, None), " AS ", rows],
        );
        match item.source {
            Source::Table(table) if is_whole => {
                sql![
                    format!(
                        "pg_catalog.unnest(ARRAY(SELECT CAST(ROW({values}) AS {}) FROM ",
                        table.sql()
                    ),
                    source,
                    "))",
                    alias
                ]
            }
            _ if set.members.len() == 1 => sql![format!("(SELECT {values} FROM "), source, ")", alias],
            _ if member == set.members[0] => {
                sql!["(", source, format!(" CROSS JOIN LATERAL (SELECT {values}){alias})")]
            }
            _ => format!("LATERAL (SELECT {values}){alias}").into(),
        }
    }

    /// A `*` must not show the columns of a part, and a column that a primary key has determined needs an aggregate.
    fn keep_columns(&mut self, id: QueryId, moved: &[ItemId], has_joins: bool) -> Result<()> {
        let (model, query) = (self.model, &self.model[id]);
        let spots = if query.group.is_empty() {
            Default::default()
        } else {
            self.spots(id)?
        };
        let keys = Vec::from_iter(spots.keys.iter().filter_map(|it| it.meaning.as_ref()?.exact));
        let determined = Vec::from_iter(moved.iter().copied().filter(|it| self.has_primary_key(*it, &keys)));
        let is_loose = |it: &Meaning| {
            let is_key = spots
                .keys
                .iter()
                .any(|key| key.meaning.as_ref().is_some_and(|key| key.uses == it.uses));
            !is_key && it.uses.iter().any(|it| determined.contains(&it.item()))
        };
        for spot in spots.all.iter().filter(|_| !determined.is_empty()) {
            if let Spot::Loose(node, meaning) = spot
                && is_loose(meaning)
            {
                require(
                    !is_star(*node) && !query.is(Trait::GroupingSets),
                    "a grouped query has a column that it does not name",
                )?;
                self.edits
                    .wrap(self.text.expression(*node)?, " synapse.any_value(", ") ");
            }
        }
        if !determined.is_empty() {
            self.keep_names(&spots)?;
        }
        let targets = query
            .select()
            .into_iter()
            .flat_map(|it| it.target_list())
            .map(|it| it.val());
        for star in targets.filter(|it| matches!(it, Node::ColumnRef(_)) && is_star(*it) && !model.uses(*it).is_empty())
        {
            if has_joins || !determined.is_empty() {
                self.spell_star(id, star, |meaning| {
                    let name = model.name_of_meaning(meaning).ok_or_else(Refusal::spelling)?;
                    Ok(if is_loose(meaning) {
                        format!("synapse.any_value({name})")
                    } else {
                        name
                    }
                    .into())
                })?;
            }
        }
        Ok(())
    }
}
