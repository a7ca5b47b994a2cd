//! Says what each column's name uses, by the rules of PostgreSQL's `parse_clause.c` and `parse_relation.c`.
//!
//! The server has accepted the statement, so no name is missing or ambiguous. Where only the server knows a relation's columns, a
//! name uses all that it could mean.

mod expressions;
mod from;
mod names;
mod outputs;

use std::collections::BTreeSet;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{InsertStmt, MergeStmt, ReturningClause, SelectStmt, WithClause};
use pg_raw_parse::raw::CoercionForm;
use synapse_shard_sql::tree::{distinct_on, has_limit, own_nodes, with_clause};
use synapse_shard_sql::{Footprint, IMPLICIT, Obstacle, Shards, Tables};

use crate::facts::{Facts, Storage};
use crate::model::{Model, Query, QueryId, Role, STATEMENT, Seat, Source, Trait};
use crate::refusal::{Refusal, Result};
use from::Joined;
use names::{Entry, Scope, has_column};
pub(crate) use outputs::output_name;

/// The aggregates whose result does not depend on the order of the rows, and follows from that of any division of them.
pub(crate) const COMBINED: [&str; 11] = [
    "count", "sum", "avg", "min", "max", "bool_and", "bool_or", "every", "bit_and", "bit_or", "bit_xor",
];

struct Resolver<'a> {
    facts: &'a Facts,
    tables: &'a Tables,
    model: Model<'a>,
}

/// The statement itself is the first query.
pub(crate) fn resolve<'a>(statement: Node<'a>, facts: &'a Facts, tables: &'a Tables) -> Result<Model<'a>> {
    let model = Model::default();
    let mut resolver = Resolver { facts, tables, model };
    sees_no_shard(tables, IMPLICIT, Some(&tables.implicit))?;
    let id = resolver.add_query(statement, Role::Other);
    resolver.query(id, &Scope::default())?;
    Ok(resolver.model)
}

/// The law **no unseen reader**.
fn sees_no_shard(tables: &Tables, name: &str, footprint: Option<&Footprint>) -> Result<()> {
    match footprint.map_or(Shards::None, |footprint| footprint.shards) {
        Shards::None => Ok(()),
        Shards::Own | Shards::All => Err(tables.obstacle_of(name).into()),
    }
}

impl<'a> Resolver<'a> {
    fn add_query(&mut self, node: Node<'a>, role: Role<'a>) -> QueryId {
        self.model.queries.push(Query {
            node,
            role,
            ctes: Vec::new(),
            arms: Vec::new(),
            items: Vec::new(),
            conjuncts: Vec::new(),
            expressions: Vec::new(),
            outputs: Vec::new(),
            group: Vec::new(),
            traits: BTreeSet::from([Trait::Open]),
            outer: BTreeSet::new(),
            outer_ctes: BTreeSet::new(),
        });
        QueryId(self.model.queries.len() - 1)
    }

    fn subquery(&mut self, node: Node<'a>, role: Role<'a>, scope: &Scope<'_, 'a>) -> Result<QueryId> {
        let id = self.add_query(node, role);
        self.query(id, scope).map(|()| id)
    }

    fn note(&mut self, id: QueryId, what: Trait) {
        self.model[id].traits.insert(what);
    }

    fn query(&mut self, id: QueryId, outer: &Scope<'_, 'a>) -> Result<()> {
        let node = self.model[id].node;
        if id != STATEMENT && !matches!(node, Node::SelectStmt(_)) {
            let refusal = Refusal::new("the statement needs several cells, and writes in a WITH query");
            return Err(refusal.hint("Send each write as a statement of its own. They can share a transaction."));
        }
        let with = with_clause(node).ok_or(Obstacle::Utility)?;
        let ctes = with.map_or(Ok(Vec::new()), |with| self.with(with, outer))?;
        self.model[id].ctes = ctes.iter().map(|(_, cte)| *cte).collect();
        let outer = &outer.with(&ctes);
        match node {
            Node::SelectStmt(select) => self.select(id, select, outer)?,
            Node::InsertStmt(insert) => self.insert(id, insert, outer)?,
            Node::MergeStmt(merge) => self.merge(id, merge, outer)?,
            Node::UpdateStmt(update) => {
                let entries = self.change(id, outer)?;
                update
                    .target_list()
                    .iter()
                    .try_for_each(|target| self.own(id, Node::ResTarget(target), &outer.inner(&entries)))?;
                self.returning(id, update.returning_clause(), entries, outer)?;
            }
            Node::DeleteStmt(delete) => {
                let entries = self.change(id, outer)?;
                self.returning(id, delete.returning_clause(), entries, outer)?;
            }
            _ => {}
        }
        self.sum_up(id);
        Ok(())
    }

    fn with(&mut self, with: &'a WithClause, outer: &Scope<'_, 'a>) -> Result<Vec<(&'a str, QueryId)>> {
        let mut all = Vec::new();
        for cte in with.ctes() {
            let id = self.add_query(cte.ctequery(), Role::Cte(cte, with.recursive));
            all.push((cte.ctename().unwrap_or_default(), id));
        }
        for (at, (_, id)) in all.iter().enumerate() {
            self.query(*id, &outer.within(with, &all, at))?;
        }
        Ok(all)
    }

    fn select(&mut self, id: QueryId, select: &'a SelectStmt, outer: &Scope<'_, 'a>) -> Result<()> {
        for arm in [select.larg(), select.rarg()].into_iter().flatten() {
            let arm = self.subquery(Node::SelectStmt(arm), Role::Arm, outer)?;
            self.model[id].arms.push(arm);
        }
        let entries = self.change(id, outer)?;
        let scope = &outer.inner(&entries);
        self.outputs(id, select, scope)?;
        let lists = [select.values_lists(), select.window_clause()].into_iter().flatten();
        for node in lists.chain([select.having_clause(), select.limit_count(), select.limit_offset()]) {
            self.own(id, node, scope)?;
        }
        self.group_by(id, select, scope)?;
        if has_limit(select) || distinct_on(select).next().is_some() || self.model[id].locks() {
            self.note(id, Trait::Unsteady);
        }
        let sorted = select.sort_clause().iter().map(|by| by.node());
        for node in sorted.chain(distinct_on(select)) {
            self.entry(id, node, scope)?;
        }
        if select.into_clause().is_some() {
            self.note(id, Trait::Odd);
        }
        Ok(())
    }

    fn group_by(&mut self, id: QueryId, select: &'a SelectStmt, scope: &Scope<'_, 'a>) -> Result<()> {
        let mut open = Vec::from_iter(select.group_clause().iter().rev());
        if !open.is_empty() || !matches!(select.having_clause(), Node::None) {
            self.note(id, Trait::Grouped);
        }
        while let Some(node) = open.pop() {
            match node {
                Node::GroupingSet(set) => {
                    self.note(id, Trait::GroupingSets);
                    open.extend(set.content().iter().rev());
                }
                Node::RowExpr(row) if row.row_format == CoercionForm::COERCE_IMPLICIT_CAST => {
                    open.extend(row.args().iter().rev());
                }
                _ => {
                    self.model[id].group.push(node);
                    // Here a column of the input comes before one of the result.
                    match has_column(scope, node) {
                        Some(true) => self.own(id, node, scope)?,
                        Some(false) => self.entry(id, node, scope)?,
                        None => self.own(id, node, scope).map(|()| self.note(id, Trait::Odd))?,
                    }
                }
            }
        }
        Ok(())
    }

    /// The target of a write, a `FROM` and a `WHERE`.
    fn change(&mut self, id: QueryId, outer: &Scope<'_, 'a>) -> Result<Vec<Entry<'a>>> {
        let (target, from, condition) = match self.model[id].node {
            Node::SelectStmt(select) => (None, Some(select.from_clause()), select.where_clause()),
            Node::UpdateStmt(update) => (update.relation(), Some(update.from_clause()), update.where_clause()),
            Node::DeleteStmt(delete) => (delete.relation(), Some(delete.using_clause()), delete.where_clause()),
            Node::InsertStmt(insert) => (insert.relation(), None, Node::None),
            _ => return Err(Refusal::spelling()),
        };
        let (mut entries, mut all) = (Vec::new(), Joined::default());
        if let Some(target) = target {
            all.add(self.target(id, target, &mut entries)?);
        }
        for node in from.into_iter().flatten() {
            all.add(self.from(id, node, Seat::Trunk, &mut entries, outer)?);
        }
        if matches!(condition, Node::CurrentOfExpr(_)) {
            return Err(Refusal::new("WHERE CURRENT OF cannot find its row in several cells")
                .hint("Name the row by its primary key and its shard key."));
        }
        self.conjuncts(id, condition, &all, Seat::Trunk, &outer.inner(&entries))?;
        Ok(entries)
    }

    fn insert(&mut self, id: QueryId, insert: &'a InsertStmt, outer: &Scope<'_, 'a>) -> Result<()> {
        if !matches!(insert.select_stmt(), Node::None) {
            let rows = self.subquery(insert.select_stmt(), Role::Arm, outer)?;
            self.model[id].arms.push(rows);
            self.count_inserted(rows, insert.cols().len());
        }
        let mut entries = self.change(id, outer)?;
        entries.push(Entry::other_name("excluded", self.model[id].items[0]));
        let conflict = insert.on_conflict_clause().map(Node::OnConflictClause);
        for node in insert.cols().iter().chain(conflict) {
            self.own(id, node, &outer.inner(&entries))?;
        }
        self.returning(id, insert.returning_clause(), entries, outer)
    }

    /// The condition of a `MERGE` counts as one that restricts the target. What follows from that is for the rules to say.
    fn merge(&mut self, id: QueryId, merge: &'a MergeStmt, outer: &Scope<'_, 'a>) -> Result<()> {
        let mut entries = Vec::new();
        let target = merge.relation().ok_or_else(Refusal::spelling)?;
        let target = self.target(id, target, &mut entries)?;
        self.from(id, merge.source_relation(), Seat::Trunk, &mut entries, outer)?;
        self.conjuncts(
            id,
            merge.join_condition(),
            &target,
            Seat::Nullable,
            &outer.inner(&entries),
        )?;
        for clause in merge.merge_when_clauses() {
            self.own(id, Node::MergeWhenClause(clause), &outer.inner(&entries).ambiguous())?;
        }
        self.returning(id, merge.returning_clause(), entries, outer)
    }

    fn returning(
        &mut self,
        id: QueryId,
        clause: Option<&'a ReturningClause>,
        mut entries: Vec<Entry<'a>>,
        outer: &Scope<'_, 'a>,
    ) -> Result<()> {
        let Some(clause) = clause else { return Ok(()) };
        let renamed = clause.options().iter().filter_map(|option| option.value());
        let target = self.model[id].items[0];
        entries.extend(
            ["old", "new"]
                .into_iter()
                .chain(renamed)
                .map(|name| Entry::other_name(name, target)),
        );
        clause
            .exprs()
            .iter()
            .try_for_each(|expression| self.own(id, expression, &outer.inner(&entries)))
    }

    /// A query has what its subqueries have.
    fn sum_up(&mut self, id: QueryId) {
        let (model, query) = (&self.model, &self.model[id]);
        let (mut outer, mut ctes, mut traits) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let mut below = [&query.arms[..], &query.ctes].concat();
        for &item in &query.items {
            match model[item].source {
                Source::Table(table) => {
                    traits.extend((!matches!(table.storage, Storage::Catalog)).then_some(Trait::Reads))
                }
                Source::Query(query) => below.push(query),
                Source::Cte(cte) => {
                    below.push(cte);
                    ctes.insert(cte);
                }
                Source::Function => {}
            }
        }
        for root in query
            .all_expressions()
            .chain(query.items.iter().map(|item| model[*item].expression()))
        {
            outer.extend(model.uses(root));
            below.extend(own_nodes(root).filter_map(|node| model.subquery(node)));
        }
        for subquery in below.into_iter().map(|subquery| &model[subquery]) {
            outer.extend(&subquery.outer);
            ctes.extend(&subquery.outer_ctes);
            traits.extend(
                [Trait::Reads, Trait::Unsteady]
                    .into_iter()
                    .filter(|what| subquery.is(*what)),
            );
        }
        outer.retain(|used| model[used.item()].level < id);
        ctes.retain(|cte| !query.ctes.contains(cte));
        let query = &mut self.model[id];
        (query.outer, query.outer_ctes) = (outer, ctes);
        query.traits.extend(traits);
    }
}
