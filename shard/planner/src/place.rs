//! Where a query can be answered: the law **push down only what is proven**.
//!
//! A query is *split* if its result is the `UNION ALL` of the cells' results. That holds if one split relation, its *anchor*, has a
//! row in each of its rows, all other split relations are co-located with the anchor, and no group or window mixes keys.

mod colocated;
mod expressions;
mod sites;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{SelectStmt, WindowDef};
use pg_raw_parse::raw::SetOperation;
use synapse_shard_sql::Tables;
use synapse_shard_sql::tree::{has_limit, own_nodes};

use crate::facts::{Facts, Storage};
use crate::model::{Column, Item, ItemId, Model, Output, QueryId, Role, Seat, Source, Trait};
use crate::refusal::{Refusal, Result, require};
use crate::views;
pub(crate) use colocated::Colocated;
pub(crate) use expressions::{Freedom, require_no_clock, require_no_last_value};
pub use sites::Site;
pub(crate) use sites::{Meeting, Needs, Placed, ShardKey};

/// A proof that needs more steps is given up.
const STEPS_MAX: usize = 100_000;

pub(crate) struct Placer<'m, 'a> {
    pub(crate) model: &'m Model<'a>,
    pub(crate) facts: &'a Facts,
    pub(crate) tables: &'a Tables,
    known: RefCell<HashMap<QueryId, Result<Placed>>>,
    steps: Cell<usize>,
}

impl<'m, 'a> Placer<'m, 'a> {
    pub(crate) fn new(model: &'m Model<'a>, facts: &'a Facts, tables: &'a Tables) -> Self {
        Placer {
            model,
            facts,
            tables,
            known: RefCell::default(),
            steps: Cell::new(0),
        }
    }

    fn step(&self) -> Result<()> {
        self.steps.set(self.steps.get() + 1);
        require(self.steps.get() < STEPS_MAX, "the statement is too large for a proof")
    }

    pub(crate) fn label(&self, item: ItemId) -> &str {
        match self.model[item].source {
            Source::Table(table) => &table.name,
            Source::Query(_) | Source::Cte(_) | Source::Function => self.model[item].name.unwrap_or("a subquery"),
        }
    }

    pub(crate) fn item(&self, id: ItemId) -> Result<Placed> {
        let item = &self.model[id];
        let table = match item.source {
            Source::Function => return Ok(Placed::default()),
            Source::Query(query) => return self.query(query),
            Source::Cte(cte) => return self.cte(cte),
            Source::Table(table) => table,
        };
        let at = |site| Placed {
            site,
            ..Placed::default()
        };
        let mut placed = match &table.storage {
            Storage::Catalog => return Err(Refusal::new(format!("each cell has its own {}", table.name))),
            Storage::Main => at(Site::Main),
            Storage::Reference if matches!(item.node, Node::RangeTableSample(_)) => at(Site::One),
            Storage::Reference => at(Site::Anywhere),
            Storage::Tenant { shard } => at(Site::Shard(*shard)),
            Storage::View { text, .. } => views::place(table, text, self.facts, self.tables)?,
            Storage::Sharded { guard: Some(_), .. } => at(Site::Split),
            &Storage::Sharded { ref key, key_type, .. } => {
                let (place, is_weak) = (table.columns.iter().position(|column| column.name == *key), false);
                Placed {
                    keys: Vec::from_iter(place.map(|at| (at, ShardKey { key_type, is_weak }))),
                    ..at(Site::Split)
                }
            }
        };
        placed.needs.tables.insert(table.name.clone());
        Ok(placed)
    }

    fn cte(&self, cte: QueryId) -> Result<Placed> {
        require(
            matches!(self.model[cte].role, Role::Cte(_, false)),
            "a WITH query is recursive",
        )?;
        let names_cte = |item: &&Item<'_>| matches!(item.source, Source::Cte(named) if named == cte);
        let is_shared = self.model.items.iter().filter(names_cte).count() > 1;
        require(
            !(is_shared && self.model[cte].is(Trait::Unsteady)),
            "a WITH query has to run once",
        )?;
        let mut placed = self.query(cte)?;
        placed.needs.ctes.insert(cte);
        Ok(placed)
    }

    /// Where a query can be answered. What it uses of the queries around it counts as constants.
    pub(crate) fn query(&self, id: QueryId) -> Result<Placed> {
        if let Some(known) = self.known.borrow().get(&id) {
            return known.clone();
        }
        let placed = self.unsorted(id, Freedom::None).and_then(|mut placed| {
            let select = self.model[id].select().ok_or_else(Refusal::spelling)?;
            require(!self.model[id].locks(), "a subquery locks rows")?;
            if placed.site == Site::Split {
                require(!is_sorted(select), "a query sorts or limits rows of several cells")?;
                self.keeps_distinct(id, &placed)?;
            } else if placed.site == Site::Anywhere && self.model[id].is(Trait::Unsteady) {
                placed.site = Site::One;
            }
            Ok(placed)
        });
        self.known.borrow_mut().insert(id, placed.clone());
        placed
    }

    /// Where a query can be answered without its own `DISTINCT`, `ORDER BY` and `LIMIT`.
    pub(crate) fn unsorted(&self, id: QueryId, freedom: Freedom) -> Result<Placed> {
        let query = &self.model[id];
        require(
            !query.is(Trait::Odd),
            "a name may be a column, a function or an aggregate",
        )?;
        let mut placed = match query.arms[..] {
            [left, right] => self.set_operation(id, [left, right])?,
            _ => {
                let mut meeting = self.from(id, None)?;
                self.level_runs(id, &mut meeting, freedom)?;
                self.of_meeting(id, meeting)?
            }
        };
        placed.needs.ctes.retain(|cte| !query.ctes.contains(cte));
        Ok(placed)
    }

    fn of_meeting(&self, id: QueryId, mut meeting: Meeting) -> Result<Placed> {
        let query = &self.model[id];
        let key =
            |(at, output): (usize, &Output<'_>)| Some((at, meeting.colocated.key(output.meaning.as_ref()?.exact?)?));
        let outputs = query.outputs.iter().filter(|_| !query.is(Trait::Open));
        let keys = outputs.enumerate().filter_map(key).collect();
        if meeting.site == Site::Split {
            self.keeps_groups(id, &meeting.colocated)?;
        }
        meeting.needs.anchors.extend(meeting.anchor);
        let (site, needs) = (meeting.site, meeting.needs);
        Ok(Placed { site, keys, needs })
    }

    fn set_operation(&self, id: QueryId, arms: [QueryId; 2]) -> Result<Placed> {
        let (mut left, right) = (self.query(arms[0])?, self.query(arms[1])?);
        left.needs.add(right.needs);
        let mut tail = Meeting::default();
        self.level_runs(id, &mut tail, Freedom::None)?;
        left.needs.add(tail.needs);
        let apart = || Refusal::new("the sides of a set operation lie in different cells");
        if [left.site, right.site] != [Site::Split; 2] {
            let site = left.site.and(right.site).and_then(|site| site.and(tail.site));
            left.site = site.filter(|site| *site != Site::Split).ok_or_else(apart)?;
            return Ok(left);
        }
        Site::Split.and(tail.site).ok_or_else(apart)?;
        let in_both = |(at, mut key): (usize, ShardKey)| {
            let (_, other) = right
                .keys
                .iter()
                .find(|other| other.0 == at && other.1.key_type == key.key_type)?;
            key.is_weak |= other.is_weak;
            Some((at, key))
        };
        left.keys = left.keys.into_iter().filter_map(in_both).collect();
        let only_appends = self.model[id]
            .select()
            .is_some_and(|select| select.all && select.op == SetOperation::SETOP_UNION);
        let has_key = left.keys.iter().any(|(_, key)| !key.is_weak);
        require(
            only_appends || has_key,
            "a set operation compares rows without a shard key",
        )?;
        Ok(left)
    }

    /// Where the relations of a query meet. With `outer` that is the cell of a row of the queries around it.
    pub(crate) fn from(&self, id: QueryId, outer: Option<&Colocated>) -> Result<Meeting> {
        let (mut meeting, mut open) = (Meeting::default(), Vec::new());
        for &item in &self.model[id].items {
            self.step()?;
            match self.item(item) {
                Ok(placed) if placed.site != Site::Split && !(placed.site == Site::One && self.is_lateral(item)) => {
                    meeting.site = meeting.site.and(placed.site).ok_or_else(|| self.apart(item))?;
                    meeting.needs.add(placed.needs);
                }
                placed => open.push((item, placed)),
            }
        }
        let is_split = |placed: &Result<Placed>| placed.as_ref().is_ok_and(|placed| placed.site == Site::Split);
        if outer.is_none() && !open.iter().any(|(_, placed)| is_split(placed)) {
            for (item, placed) in open {
                let placed = placed?;
                meeting.site = meeting.site.and(placed.site).ok_or_else(|| self.apart(item))?;
                meeting.needs.add(placed.needs);
            }
            return Ok(meeting);
        }
        if let Some(other) = self.model[id].items.iter().find(|item| self.is_of_one_cell(**item)) {
            return Err(self.apart(*other));
        }
        (meeting.site, meeting.colocated) = (Site::Split, outer.cloned().unwrap_or_default());
        let items = Vec::from_iter(open.iter().map(|(item, _)| *item));
        if outer.is_some() {
            return self.colocate_all(id, &items, meeting);
        }
        let mut outcome = Err(Refusal::new("an outer join keeps rows that no sharded row has"));
        for (anchor, placed) in open
            .into_iter()
            .filter(|(item, placed)| is_split(placed) && self.model[*item].seat == Seat::Trunk)
        {
            let mut meeting = meeting.clone();
            meeting.anchor = Some(anchor);
            self.add_colocated(anchor, placed?, &mut meeting);
            outcome = self.colocate_all(id, &items, meeting);
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    fn is_lateral(&self, item: ItemId) -> bool {
        matches!(self.model[item].source, Source::Query(query) if !self.model[query].outer.is_empty())
    }

    fn is_of_one_cell(&self, item: ItemId) -> bool {
        self.item(item).is_ok_and(|placed| match placed.site {
            Site::Anywhere | Site::Split => false,
            Site::One => !self.is_lateral(item),
            Site::Main | Site::Shard(_) | Site::Session => true,
        })
    }

    fn apart(&self, item: ItemId) -> Refusal {
        Refusal::new(format!(
            "{} lies in one cell, and is joined with rows of others",
            self.label(item)
        ))
    }

    fn has_key(&self, id: QueryId, nodes: impl IntoIterator<Item = Node<'a>>, is_key: impl Fn(Column) -> bool) -> bool {
        let column = |node| self.model.entry(id, node).meaning?.exact;
        nodes.into_iter().filter_map(column).any(is_key)
    }

    /// Each group and each partition of a window has one key.
    fn keeps_groups(&self, id: QueryId, colocated: &Colocated) -> Result<()> {
        let (query, is_key) = (&self.model[id], |column| {
            colocated.key(column).is_some_and(|key| !key.is_weak)
        });
        let is_kept = !query.is(Trait::GroupingSets) && self.has_key(id, query.group.iter().copied(), is_key);
        require(
            !query.is(Trait::Grouped) || is_kept,
            "a group has rows of several shard keys",
        )?;
        let Some(select) = query.select() else { return Ok(()) };
        let nodes = query.expressions.iter().flat_map(|root| own_nodes(*root));
        for window in nodes.filter_map(|node| <&WindowDef>::try_from(node).ok()) {
            // One that builds on another has that one's partitions, and all are looked at.
            let is_named = select
                .window_clause()
                .iter()
                .any(|named| matches!(named, Node::WindowDef(definition) if std::ptr::eq(definition, window)));
            let builds = window.refname().is_some() || window.name().is_some() && !is_named;
            let has_key = window
                .partition_clause()
                .iter()
                .filter_map(|node| self.model.column(node))
                .any(is_key);
            require(builds || has_key, "a window has rows of several shard keys")?;
        }
        Ok(())
    }

    /// Equal rows of a split query lie in one cell.
    pub(crate) fn keeps_distinct(&self, id: QueryId, placed: &Placed) -> Result<()> {
        let (query, mut strong) = (&self.model[id], placed.keys.iter().filter(|(_, key)| !key.is_weak));
        let list = query.select().map(SelectStmt::distinct_clause);
        let is_kept = match list.and_then(|list| list.first()) {
            None => true,
            Some(Node::None) => strong.next().is_some(),
            Some(_) => {
                let keys = Vec::from_iter(strong.filter_map(|(at, _)| query.outputs[*at].meaning.as_ref()?.exact));
                self.has_key(id, list.into_iter().flatten(), |column| keys.contains(&column))
            }
        };
        require(is_kept, "DISTINCT compares rows of several shard keys")
    }
}

pub(crate) fn is_sorted(select: &SelectStmt) -> bool {
    !select.sort_clause().is_empty() || has_limit(select)
}
