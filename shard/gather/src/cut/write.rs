//! `UPDATE`, `DELETE`, `MERGE` and `INSERT … SELECT`. The rest runs where the target is, and keeps what it can join there.
//!
//! Each cell runs that rest by itself. So a subquery that could give two answers is answered once, before.
//! With [`Reading::Gathered`] it reads no table but its target.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{InsertStmt, MergeStmt};
use pg_raw_parse::raw::{CmdType, MergeMatchKind, OverridingKind};
use synapse_shard_cut::{KeyType, Obstacle, quoted};

use super::{Cutter, is_served, type_name};
use crate::facts::{Kind, Relation};
use crate::model::{Column, ItemId, QueryId, Source, Trait};
use crate::place::{Freedom, Key, Meeting, Needs, Site, is_sorted, require_no_clock};
use crate::plan::{Ending, Part, Reading, Way};
use crate::refusal::{Refusal, Result, require};
use crate::sql::{Bit, column, literal, sql};
use crate::text::own_nodes;

const STATEMENT: QueryId = QueryId(0);

impl<'a> Cutter<'_, 'a> {
    pub(crate) fn write(&mut self) -> Result<Ending> {
        let query = &self.model[STATEMENT];
        let (&target, others) = query.items.split_first().ok_or_else(Refusal::spelling)?;
        let Source::Table(table) = self.model[target].source else {
            return Err(Refusal::spelling());
        };
        let is_listed = query
            .arms
            .iter()
            .all(|it| self.model[*it].select().is_some_and(|it| !it.values_lists().is_empty()));
        let Kind::Sharded { key, key_type } = &table.kind else {
            let is_shared = !table.is_temporary() && !matches!(table.kind, Kind::Catalog);
            if !self.gathers() || !is_shared || matches!(query.node, Node::InsertStmt(_)) {
                return self.in_one_cell(others);
            }
            let others = self.settle(others)?;
            self.in_one_cell(&others)?;
            return self.keep_to_found_rows(target, table).map(|()| Ending::Statement);
        };
        let mut meeting = Meeting {
            site: Site::Split,
            ..Meeting::default()
        };
        self.placer.add_tied(target, self.placer.item(target)?, &mut meeting);
        match query.node {
            Node::InsertStmt(_) if is_listed => return self.in_one_cell(others),
            Node::InsertStmt(it) => self.insert(it, table, (key, *key_type))?,
            Node::MergeStmt(it) => self.merge(it, target, &mut meeting)?,
            _ if self.gathers() => self.beside_target(others, &mut meeting)?,
            _ => {
                self.placer.tie(STATEMENT, &self.split_ones(others), &mut meeting)?;
                meeting.needs.anchors.insert(target);
                self.beside_target(others, &mut meeting)?;
            }
        }
        self.in_each_cell(meeting)?;
        if self.gathers() {
            self.keep_to_found_rows(target, table)?;
        }
        Ok(Ending::Write)
    }

    fn gathers(&self) -> bool {
        self.reading == Reading::Gathered
    }

    /// Whether an expression has a subquery that no cell may answer while it writes.
    fn reads_late(&self, root: Node<'_>) -> bool {
        let mut subqueries = own_nodes(root).filter_map(|it| self.model.subquery(it));
        self.gathers() && subqueries.any(|it| self.model[it].is(Trait::Reads))
    }

    /// Has each subquery answered once that could give two answers, and can be. Returns the items that are none of these.
    fn settle(&mut self, items: &[ItemId]) -> Result<Vec<ItemId>> {
        let (model, mut left) = (self.model, Vec::new());
        let is_due = |cutter: &Self, id: QueryId| {
            let may_differ = model[id].is(Trait::Unsteady) && !cutter.is_pushed(id);
            may_differ && model[id].outer_ctes.is_empty() && cutter.placer.can_feed(id)
        };
        for &item in items {
            match model[item].source {
                Source::Query(query) if is_due(self, query) => self.feed(query).map(drop)?,
                Source::Query(_) | Source::Cte(_) | Source::Table(_) | Source::Function => left.push(item),
            }
        }
        let tests = model[STATEMENT].conjuncts.iter().filter_map(|it| it.node());
        let subqueries = tests.flat_map(own_nodes).filter_map(|it| model.subquery(it));
        for id in subqueries.chain(model[STATEMENT].ctes.iter().copied()) {
            if is_due(self, id) {
                self.feed(id)?;
            }
        }
        Ok(left)
    }

    /// The rest finds its cell as any statement does.
    fn in_one_cell(&mut self, others: &[ItemId]) -> Result<Ending> {
        let left = self.tables(STATEMENT, others)?;
        self.below(STATEMENT, &left).map(|()| Ending::Statement)
    }

    fn split_ones(&self, items: &[ItemId]) -> Vec<ItemId> {
        let may_be_tied = |it: &ItemId| self.placer.item(*it).ok().is_none_or(|it| it.site == Site::Split);
        items.iter().copied().filter(may_be_tied).collect()
    }

    /// Those that each cell has stay. The others become parts.
    fn beside_target(&mut self, items: &[ItemId], meeting: &mut Meeting) -> Result<()> {
        let mut others = Vec::new();
        for &item in items.iter().filter(|it| !meeting.tied.items.contains(it)) {
            let reads = match self.model[item].source {
                Source::Table(_) => true,
                Source::Query(query) | Source::Cte(query) => self.model[query].is(Trait::Reads),
                Source::Function => false,
            };
            match self.placer.item(item) {
                Ok(placed) if placed.site == Site::Anywhere && !(reads && self.gathers()) => {
                    meeting.needs.add(placed.needs)
                }
                _ => others.push(item),
            }
        }
        let mut tried = meeting.clone();
        self.placer.items_run(STATEMENT, &mut tried)?;
        // Otherwise `in_each_cell` sees to their subqueries.
        if !self.gathers() {
            *meeting = tried;
        }
        for item in self.tables(STATEMENT, &others)? {
            match self.model[item].source {
                Source::Query(query) => self.once(query)?,
                Source::Cte(cte) => drop(self.done.ctes.insert(cte)),
                Source::Table(table) => return Err(Refusal::new(format!("each cell has its own {}", table.name))),
                Source::Function => {}
            }
        }
        Ok(())
    }

    /// Afterwards all cells get the same answer from a subquery, or it is asked for each row.
    fn once(&mut self, id: QueryId) -> Result<()> {
        let query = &self.model[id];
        if self.placer.can_feed(id) && query.outer_ctes.is_empty() {
            return self.feed(id).map(drop);
        }
        require(
            !query.is(Trait::Unsteady) || !query.outer.is_empty(),
            "a subquery could give each cell other rows",
        )
        .map_err(|it| it.hint("Read its rows first, and send them as parameters."))?;
        self.query(id)
    }

    /// The expressions of the statement itself.
    fn in_each_cell(&mut self, mut meeting: Meeting) -> Result<()> {
        let (model, query, mut far) = (self.model, &self.model[STATEMENT], Vec::new());
        let mut roots = query.expressions.clone();
        let arguments = query.items.iter().map(|it| model[*it].expression());
        roots.extend(arguments.filter(|_| self.gathers()));
        for conjunct in &query.conjuncts {
            let (mut tried, first) = (meeting.clone(), conjunct.node().into_iter().flat_map(own_nodes));
            let is_moved = first
                .filter_map(crate::model::subquery_location)
                .any(|it| self.edits.is_replaced(it));
            match self.placer.conjunct_runs(conjunct, &mut tried, Freedom::Write) {
                _ if is_moved => {}
                Ok(()) if !conjunct.node().is_some_and(|it| self.reads_late(it)) => meeting = tried,
                Ok(()) | Err(_) => roots.extend(conjunct.node()),
            }
        }
        for node in roots.into_iter().flat_map(own_nodes) {
            match (node, model.subquery(node)) {
                (_, Some(id)) if self.gathers() && model[id].is(Trait::Reads) => far.push(id),
                (_, Some(id)) if self.placer.subquery_runs(id, &mut meeting).is_err() => far.push(id),
                (Node::FuncCall(call), _) => self.placer.call_runs(call, &mut meeting, Freedom::Write)?,
                _ => require_no_clock(node)?,
            }
        }
        self.provide(&meeting.needs)?;
        far.into_iter().try_for_each(|it| self.once(it))?;
        // A `WITH` query cannot stay for one name, and be gathered for another.
        let stay = meeting.needs.ctes;
        let twice = "a WITH query is joined on the shard key, and otherwise too";
        require(stay.is_disjoint(&self.done.ctes), twice)?;
        self.done.ctes.extend(&stay);
        self.done.kept = stay;
        self.ctes(STATEMENT, |cutter, cte| match cutter.done.kept.contains(&cte) {
            true => Ok(()),
            false => {
                let is_apart = cutter.model[cte].outer_ctes.is_disjoint(&cutter.done.kept);
                require(is_apart, twice).and_then(|()| cutter.once(cte))
            }
        })
    }

    fn insert(&mut self, insert: &InsertStmt, table: &Relation, (key, key_type): (&str, KeyType)) -> Result<()> {
        let rows = *self.model[STATEMENT].arms.first().ok_or_else(Refusal::spelling)?;
        let (query, computed) = (&self.model[rows], || {
            Obstacle::Computed(table.name.clone(), key.to_owned())
        });
        let position = match insert.cols().is_empty() {
            true => Some(
                table
                    .columns
                    .iter()
                    .position(|it| it.name == key)
                    .filter(|at| *at < query.outputs.len())
                    .ok_or_else(computed)?,
            ),
            false => insert
                .cols()
                .iter()
                .position(|it| matches!(it, Node::ResTarget(it) if it.name() == Some(key))),
        };
        require(
            insert.override_ != OverridingKind::OVERRIDING_USER_VALUE,
            "the INSERT needs several cells, and overrides its values",
        )?;
        let together = self.attempt(|it| it.keep_key(rows, position, key_type));
        let Err(why) = together else { return Ok(()) };
        self.reasons.push(why.what);
        require(
            !query.is(Trait::Open),
            "only the server knows the columns of the INSERT's query",
        )
        .map_err(|it| it.hint("Name them in the place of the *."))?;
        let (mut part, mut outputs, span) = (self.feed(rows)?, self.outputs(rows)?, self.span(rows)?);
        let at = position.unwrap_or(query.outputs.len());
        if position.is_none() {
            let draw = format!(
                "SELECT *, CAST(synapse.next_key({}) AS {}) FROM ",
                literal(&table.sql()),
                type_name(key_type)
            );
            let drawn = Part::new(
                sql![draw, Bit::Rows(part, None), " AS synapse_rows"],
                Site::Rest,
                at + 1,
                Way::Pushed,
            );
            part = self.add_part(drawn, &Needs::default())?;
            outputs.push(format!(", synapse_rows.{}", column(at)));
            self.name_key(insert, key)?;
        }
        self.divides_rows = true;
        let is_own = is_served(&format!("synapse_rows.{}", column(at)), key_type);
        self.edits.replace(
            span,
            sql![
                "SELECT ",
                outputs,
                " FROM ",
                Bit::Rows(part, None),
                " AS synapse_rows WHERE ",
                is_own
            ],
        );
        Ok(())
    }

    /// Each cell inserts its own rows, if their shard key is the column at this position.
    fn keep_key(&mut self, rows: QueryId, position: Option<usize>, key_type: KeyType) -> Result<()> {
        let placed = self.placer.unsorted(rows, Freedom::Write)?;
        require(!self.gathers(), "the rows have to be read before any is written")?;
        let is_key = |(at, it): &(usize, Key)| Some(*at) == position && !it.is_weak && it.key_type == key_type;
        require(
            placed.site == Site::Split && placed.keys.iter().any(is_key),
            "the rows do not keep their shard key",
        )?;
        require(
            !self.model[rows].select().is_some_and(is_sorted) && placed.needs.ctes.is_empty(),
            "the rows are sorted or limited",
        )?;
        self.placer.keeps_distinct(rows, &placed)?;
        self.provide(&placed.needs)
    }

    /// Adds the shard key to the list of columns.
    fn name_key(&mut self, insert: &InsertStmt, key: &str) -> Result<()> {
        let Some(Node::ResTarget(first)) = insert.cols().first() else {
            return Err(Refusal::spelling());
        };
        let bracket = self.text.before(usize::try_from(first.location).unwrap_or_default(), 1);
        let end = bracket
            .and_then(|it| self.text.pieces_at(it.start).next())
            .ok_or_else(Refusal::spelling)?
            .end;
        let overrides = insert.override_ == OverridingKind::OVERRIDING_SYSTEM_VALUE;
        let clause = if overrides { "" } else { " OVERRIDING SYSTEM VALUE" };
        self.edits.replace(end - 1..end, format!(", {}){clause}", quoted(key)));
        Ok(())
    }

    /// If it inserts, each row of the source goes to the cell of the key that it is compared with, and to no other.
    fn merge(&mut self, merge: &MergeStmt, target: ItemId, meeting: &mut Meeting) -> Result<()> {
        let (model, query) = (self.model, &self.model[STATEMENT]);
        let [_, source] = query.items[..] else {
            return Err(
                Refusal::new("the MERGE needs several cells, and its source is a join").hint("Make it a subquery.")
            );
        };
        let has = |kind| merge.merge_when_clauses().iter().any(|it| it.match_kind == kind);
        let pairs = self.placer.pairs(target, query.conjuncts.iter());
        let keyed = pairs
            .into_iter()
            .filter(|_| !self.placer.tables.has_own_equality)
            .find_map(|[own, other]| {
                let (name, key) = (quoted(&model[source].columns[other.at].0), meeting.tied.key(own)?);
                let value = format!("{}.{name}", quoted(model[source].name?));
                let value = match key.key_type {
                    KeyType::Text => format!("synapse.compared_text({value})"),
                    KeyType::Integer | KeyType::Uuid => value,
                };
                Some((other, is_served(&value, key.key_type)))
            });
        let is_key = |(at, _): &(usize, _)| {
            keyed
                .as_ref()
                .is_some_and(|(it, _)| *it == Column { item: source, at: *at })
        };
        let placed = self.placer.item(source).ok();
        let placed = placed.filter(|it| !self.gathers() && it.keys.iter().any(is_key));
        if let Some(placed) =
            placed.filter(|it| self.placer.is_joined(source, it, query.conjuncts.iter(), &meeting.tied))
        {
            self.placer.add_tied(source, placed, meeting);
        }
        self.beside_target(&[source], meeting)?;
        let (condition, span) = (
            self.text.expression(merge.join_condition())?,
            self.text.item(model[source].node)?,
        );
        let strays = match has(MergeMatchKind::MERGE_WHEN_NOT_MATCHED_BY_SOURCE) {
            // They would be rows without a source.
            true => "(SELECT synapse.refuse_strays())".to_owned(),
            false => self.key_filter(target)?.unwrap_or_default(),
        };
        self.edits.wrap(
            condition,
            Bit::Strays(" (".to_owned()),
            Bit::Strays(format!(") AND {strays} ")),
        );
        let clauses = merge.merge_when_clauses();
        if clauses.iter().all(|it| it.command_type != CmdType::CMD_INSERT) {
            return Ok(());
        }
        let (_, is_own) = keyed.ok_or_else(|| {
            Refusal::new("the MERGE inserts, and does not compare the shard key")
                .hint("Compare the target's shard key with a column of the source.")
        })?;
        self.divides_rows = true;
        let name = quoted(model[source].name.unwrap_or_default());
        self.edits
            .wrap(span, " (SELECT * FROM ", format!(" WHERE {is_own}) AS {name} "));
        Ok(())
    }
}
