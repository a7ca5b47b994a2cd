//! The relations and joins of a `FROM`.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{Alias, FuncCall, JoinExpr, RangeVar};
use synapse_shard_sql::tree::{conjuncts, function_name};
use synapse_shard_sql::{Events, JoinSide, Shards};

use super::names::{Entry, Scope, uses};
use super::{Resolver, sees_no_shard};
use crate::facts::Storage;
use crate::model::{Column, Conjunct, Item, ItemId, Meaning, QueryId, Role, Seat, Source, Test, Trait};
use crate::refusal::{Refusal, Result, require};

/// Values of these types are equal only if they have the same shard.
const INTEGERS: [&str; 3] = ["smallint", "integer", "bigint"];

/// The items of a side of a join.
#[derive(Clone, Default)]
pub(super) struct Joined {
    items: Vec<ItemId>,
    /// The items that no outer join within the side makes nullable.
    solid: Vec<ItemId>,
}

impl Joined {
    pub(super) fn add(&mut self, other: Joined) {
        self.items.extend(other.items);
        self.solid.extend(other.solid);
    }

    fn nullable(&self) -> Joined {
        let (items, solid) = (self.items.clone(), Vec::new());
        Joined { items, solid }
    }
}

fn new_names(alias: Option<&Alias>) -> impl Iterator<Item = &str> {
    alias
        .into_iter()
        .flat_map(|alias| alias.colnames())
        .filter_map(Node::as_str)
}

impl<'a> Resolver<'a> {
    pub(super) fn target(&mut self, id: QueryId, target: &'a RangeVar, entries: &mut Vec<Entry<'a>>) -> Result<Joined> {
        let item = self.table(id, target)?;
        let table = item.table().ok_or_else(Refusal::spelling)?;
        let events = Events::of(self.model[id].node).map_or(Events::ALL, |(_, events)| events);
        let footprint = self.tables.of_write(target.relname().unwrap_or_default(), events);
        // A trigger that keeps to its row's shard key finds its rows in any cell.
        let is_sharded = matches!(table.storage, Storage::Sharded { .. });
        if footprint.shards == Shards::All
            || is_sharded && footprint.main
            || !is_sharded && footprint.shards == Shards::Own
        {
            return Err(self.tables.obstacle_of_write(&table.name, events).into());
        }
        Ok(self.add_item(item, target.alias(), entries))
    }

    pub(super) fn from(
        &mut self,
        id: QueryId,
        node: Node<'a>,
        seat: Seat,
        entries: &mut Vec<Entry<'a>>,
        outer: &Scope<'_, 'a>,
    ) -> Result<Joined> {
        let (item, alias) = match node {
            Node::JoinExpr(join) => return self.join(id, join, seat, entries, outer),
            Node::RangeVar(relation) => match outer.cte(relation) {
                Some(&cte) => (
                    self.result(id, Source::Cte(cte), cte, relation.relname()),
                    relation.alias(),
                ),
                None => (self.table(id, relation)?, relation.alias()),
            },
            Node::RangeTableSample(sample) => {
                let Node::RangeVar(table) = sample.relation() else {
                    return Err(Refusal::spelling());
                };
                let is_plain = sample
                    .method()
                    .iter()
                    .all(|method| matches!(method.as_str(), Some("system" | "bernoulli")));
                let what =
                    "the statement needs several cells, and only SYSTEM and BERNOULLI without REPEATABLE sample them";
                require(is_plain && matches!(sample.repeatable(), Node::None), what)?;
                self.note(id, Trait::Unsteady);
                self.expression(id, Node::NodeList(sample.args()), outer)?;
                (self.table(id, table)?, table.alias())
            }
            Node::RangeSubselect(subquery) => {
                let seen = if subquery.lateral { &entries[..] } else { &[] };
                let query = self.subquery(subquery.subquery(), Role::Other, &outer.inner(seen))?;
                (self.result(id, Source::Query(query), query, None), subquery.alias())
            }
            _ => {
                self.expression(id, node, &outer.inner(entries))?;
                self.function(id, node)
            }
        };
        Ok(self.add_item(Item { node, seat, ..item }, alias, entries))
    }

    /// A function, `XMLTABLE` or `JSON_TABLE`.
    fn function(&self, level: QueryId, node: Node<'a>) -> (Item<'a>, Option<&'a Alias>) {
        let mut item = item(level, Source::Function);
        let alias = match node {
            Node::RangeFunction(function) => {
                let first = function
                    .functions()
                    .first()
                    .and_then(|list| list.as_node_list()?.first());
                item.name = first
                    .and_then(|node| <&FuncCall>::try_from(node).ok())
                    .map(function_name);
                let is_scalar =
                    !function.is_rowsfrom && item.name.is_some_and(|name| self.facts.function(name).is_scalar);
                let only = function
                    .alias()
                    .and_then(Alias::aliasname)
                    .or(item.name)
                    .filter(|_| is_scalar);
                let names = Vec::from_iter(
                    only.into_iter()
                        .chain(function.coldeflist().iter().filter_map(|column| column.colname())),
                );
                item.is_open = names.is_empty();
                let counter = (function.ordinality && !item.is_open).then_some("ordinality");
                item.columns = names
                    .into_iter()
                    .chain(counter)
                    .map(|name| (name.to_owned(), None))
                    .collect();
                function.alias()
            }
            Node::RangeTableFunc(function) => {
                item.name = Some("xmltable");
                function.alias()
            }
            Node::JsonTable(function) => {
                item.name = Some("json_table");
                function.alias()
            }
            _ => None,
        };
        (item, alias)
    }

    fn table(&mut self, id: QueryId, relation: &'a RangeVar) -> Result<Item<'a>> {
        let table = self.facts.relation(relation)?;
        let footprint = self.tables.reads.get(&table.name);
        match table.storage {
            // A view's text is read instead.
            Storage::View { .. } | Storage::Catalog => {}
            Storage::Main => sees_no_shard(self.tables, &table.name, footprint)?,
            Storage::Reference | Storage::Sharded { .. } | Storage::Tenant { .. } => {
                // A policy that keeps to its row's shard key finds its rows in any cell.
                let is_sharded = matches!(table.storage, Storage::Sharded { .. });
                let unproven = footprint.filter(|it| !is_sharded || it.shards != Shards::Own);
                sees_no_shard(self.tables, &table.name, unproven)?;
                let what = format!(
                    "the code behind {} needs cell main, and the statement needs others",
                    table.name
                );
                require(!footprint.is_some_and(|footprint| footprint.main), &what)
                    .map_err(|refusal| refusal.hint("Let its policies read only reference tables."))?;
            }
        }
        Ok(Item {
            node: Node::RangeVar(relation),
            name: relation.relname(),
            columns: table
                .columns
                .iter()
                .map(|column| (column.name.clone(), Some(&*column.of_type)))
                .collect(),
            is_open: false,
            ..item(id, Source::Table(table))
        })
    }

    /// A subquery, or a `WITH` query. A recursive one may not be resolved yet, and then is open.
    fn result(&self, id: QueryId, source: Source<'a>, query: QueryId, name: Option<&'a str>) -> Item<'a> {
        let query = &self.model[query];
        let of_type = |meaning: &Option<Meaning>| self.type_of(meaning.as_ref()?);
        let known = query.outputs.iter().filter(|_| !query.is(Trait::Open));
        let mut item = Item {
            name,
            columns: known
                .map(|output| (output.name.clone(), of_type(&output.meaning)))
                .collect(),
            is_open: query.is(Trait::Open),
            ..item(id, source)
        };
        if let Role::Cte(cte, _) = query.role {
            item.is_open |= cte.search_clause().is_some() || cte.cycle_clause().is_some();
            rename(&mut item, cte.aliascolnames().iter().filter_map(Node::as_str));
        }
        item
    }

    /// The type of the column whose value a name surely has.
    fn type_of(&self, meaning: &Meaning) -> Option<&'a str> {
        let Column { item, at } = meaning.exact?;
        self.model[item].columns[at].1
    }

    fn add_item(&mut self, mut item: Item<'a>, alias: Option<&'a Alias>, entries: &mut Vec<Entry<'a>>) -> Joined {
        let id = ItemId(self.model.items.len());
        item.name = alias.and_then(Alias::aliasname).or(item.name);
        rename(&mut item, new_names(alias));
        let table = item.table();
        let column = |(at, (name, _)): (usize, &(String, _))| (name.clone(), Meaning::of(Column { item: id, at }));
        entries.push(Entry {
            name: item.name,
            schema: table.filter(|_| alias.is_none()).map(|table| &*table.schema),
            columns: item.columns.iter().enumerate().map(column).collect(),
            items: vec![id],
            open: Vec::from_iter(item.is_open.then_some(id)),
            table: table
                .filter(|table| !matches!(table.storage, Storage::View { .. }))
                .map(|_| id),
            shows_columns: true,
        });
        self.model[item.level].items.push(id);
        self.model.items.push(item);
        let (items, solid) = (vec![id], vec![id]);
        Joined { items, solid }
    }

    fn join(
        &mut self,
        id: QueryId,
        join: &'a JoinExpr,
        seat: Seat,
        entries: &mut Vec<Entry<'a>>,
        outer: &Scope<'_, 'a>,
    ) -> Result<Joined> {
        let is_leaf = seat == Seat::Trunk && !matches!(join.rarg(), Node::JoinExpr(_));
        let [left_side, right_side] = JoinSide::both(join);
        let left_seat = if left_side.is_nullable { Seat::Nullable } else { seat };
        let right_seat = match (right_side.is_nullable, right_side.is_restricted && is_leaf) {
            (false, _) => seat,
            (true, true) => Seat::Left,
            (true, false) => Seat::Nullable,
        };
        let start = entries.len();
        let left = self.from(id, join.larg(), left_seat, entries, outer)?;
        let middle = entries.len();
        let right = self.from(id, join.rarg(), right_seat, entries, outer)?;
        let (mut restricted, mut all) = (Joined::default(), Joined::default());
        for (side, items) in [(left_side, left), (right_side, right)] {
            if side.is_restricted {
                restricted.add(items.clone());
            }
            all.add(if side.is_nullable { items.nullable() } else { items });
        }
        let seat = if right_side.is_restricted {
            right_seat
        } else {
            left_seat
        };
        self.conjuncts(id, join.quals(), &restricted, seat, &outer.inner(&entries[start..]))?;
        let (mut entry, pairs) = self.merged(join, [&entries[middle - 1], &entries[entries.len() - 1]])?;
        for entry in &mut entries[start..] {
            entry.shows_columns = false;
        }
        if let Some(alias) = join.join_using_alias() {
            entries.push(Entry {
                name: alias.aliasname(),
                columns: entry.columns[..pairs.len()].to_vec(),
                ..Entry::default()
            });
        }
        for pair in pairs {
            self.conjunct(id, Test::Using(pair), &restricted, seat);
        }
        if let Some(alias) = join.alias() {
            require(
                entry.open.is_empty() || alias.colnames().is_empty(),
                "a join renames columns that only the server knows",
            )?;
            entries.truncate(start);
            entry.name = alias.aliasname();
            for (column, name) in entry.columns.iter_mut().zip(new_names(Some(alias))) {
                name.clone_into(&mut column.0);
            }
            for item in &all.items {
                self.model.items[item.0].is_hidden = true;
            }
            // Names count by their place now, so none may go.
            let all_columns = uses(entry.columns.iter().flat_map(|(_, meaning)| meaning.uses.clone()));
            let kept = Test::Using([all_columns, Meaning::default()]);
            self.conjunct(id, kept, &Joined::default(), Seat::Nullable);
        }
        entries.push(entry);
        Ok(all)
    }

    /// The entry of a join, and the pairs of columns that `USING` or `NATURAL` compares.
    fn merged(&self, join: &'a JoinExpr, sides: [&Entry<'a>; 2]) -> Result<(Entry<'a>, Vec<[Meaning; 2]>)> {
        let [left, right] = sides;
        let mut names = Vec::from_iter(join.using_clause().iter().filter_map(|name| name.sval()));
        let open = [&left.open[..], &right.open].concat();
        if join.is_natural {
            require(
                open.is_empty(),
                "NATURAL JOIN has a side whose columns only the server knows",
            )?;
            let common = left
                .columns
                .iter()
                .filter(|(name, _)| right.columns.iter().any(|column| column.0 == *name));
            names.extend(common.map(|(name, _)| &**name));
        }
        let side = |entry: &Entry<'_>, name| entry.column(name).unwrap_or_else(|| uses(entry.unknown()));
        let pairs = Vec::from_iter(names.iter().map(|name| sides.map(|entry| side(entry, name))));
        let merge = |(name, [left, right]): (&&str, &[Meaning; 2])| {
            let types = self.type_of(left).zip(self.type_of(right));
            let are_alike =
                types.is_some_and(|(one, other)| one == other || INTEGERS.contains(&one) && INTEGERS.contains(&other));
            let exact = match JoinSide::both(join).map(|side| side.is_nullable) {
                [false, _] => left.exact,
                [true, false] => right.exact,
                [true, true] => None,
            };
            let (uses, exact) = ([&left.uses[..], &right.uses].concat(), exact.filter(|_| are_alike));
            ((*name).to_owned(), Meaning { uses, exact })
        };
        let others = left
            .columns
            .iter()
            .chain(&right.columns)
            .filter(|(name, _)| !names.contains(&&**name));
        let entry = Entry {
            columns: names.iter().zip(&pairs).map(merge).chain(others.cloned()).collect(),
            items: [&left.items[..], &right.items].concat(),
            open,
            shows_columns: true,
            ..Entry::default()
        };
        Ok((entry, pairs))
    }

    pub(super) fn conjuncts(
        &mut self,
        id: QueryId,
        condition: Node<'a>,
        restricted: &Joined,
        seat: Seat,
        scope: &Scope<'_, 'a>,
    ) -> Result<()> {
        for conjunct in conjuncts(condition) {
            self.conjunct(id, Test::Node(conjunct), restricted, seat);
            self.expression(id, conjunct, scope)?;
        }
        Ok(())
    }

    fn conjunct(&mut self, id: QueryId, test: Test<'a>, restricted: &Joined, seat: Seat) {
        self.model[id].conjuncts.push(Conjunct {
            test,
            restricts: restricted.items.clone(),
            filters: restricted.solid.clone(),
            seat,
        });
    }
}

fn item(level: QueryId, source: Source<'_>) -> Item<'_> {
    Item {
        level,
        node: Node::None,
        name: None,
        source,
        columns: Vec::new(),
        is_open: true,
        is_hidden: false,
        seat: Seat::Trunk,
    }
}

fn rename<'n>(item: &mut Item<'_>, names: impl Iterator<Item = &'n str>) {
    for (at, name) in names.enumerate() {
        match item.columns.get_mut(at) {
            Some(column) => name.clone_into(&mut column.0),
            None => item.columns.push((name.to_owned(), None)),
        }
    }
}
