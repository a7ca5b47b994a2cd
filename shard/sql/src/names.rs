//! The walk over all names of a query. A sharded table that is not restricted to a shard key needs all shards.

use std::collections::HashMap;
use std::ptr;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{Alias, FuncCall, RangeVar};
use pg_raw_parse::raw::LockClauseStrength;

use crate::new_keys;
use crate::restrictions::KeyRestrictions;
use crate::statements::Router;
use crate::tables::Resolved;
use crate::tree::{children, covers, function_name, relation_sql, type_name};
use crate::{
    Argument, Broadcast, Events, Footprint, Key, KeyType, Obstacle, Origin, Redirects, STAGE_ROWS, Seed, Shards, Value,
};

/// The columns of the catalogue that have the size of a table.
pub const SIZE_COLUMNS: [&str; 4] = ["reltuples", "relpages", "n_live_tup", "n_dead_tup"];
/// The functions that give it.
pub const SIZE_FUNCTIONS: [&str; 4] = [
    "pg_relation_size",
    "pg_table_size",
    "pg_indexes_size",
    "pg_total_relation_size",
];

impl Router<'_> {
    /// Walks without recursion: `1+1+…` is as deep as it is long.
    pub(crate) fn query(&mut self, root: Node<'_>) {
        let values = self.values;
        let mut restrictions = KeyRestrictions::of(root, self.tables, values, self.seeking.take());
        self.seeking = restrictions.seeking.take();
        let (mut open, mut named, mut locks) = (vec![root], Vec::new(), Vec::new());
        self.route.keys.extend_from_slice(&restrictions.keys);
        self.runs(crate::obstacle::IMPLICIT, self.tables.implicit);
        self.uses_seed(self.tables.seeds.implicit);
        while let Some(node) = open.pop() {
            match node {
                Node::RangeVar(relation) if !restrictions.queries.contains(&ptr::from_ref(relation)) => {
                    named.push(relation)
                }
                Node::IntoClause(into) => {
                    self.creates(into.rel());
                    continue;
                }
                Node::LockingClause(clause) => locks.push(clause),
                _ => self.node(node),
            }
            open.extend(children(node));
        }
        self.route.locks_rows |= !locks.is_empty();
        // Beside sharded rows, a copy that is locked for share keeps the writers of its row out.
        let weakest = match named
            .iter()
            .all(|relation| matches!(self.tables.meaning(relation), Resolved::Reference))
        {
            true => LockClauseStrength::LCS_FORSHARE,
            false => LockClauseStrength::LCS_FORNOKEYUPDATE,
        };
        locks.retain(|clause| clause.strength >= weakest);
        for relation in named {
            let name = relation.alias().and_then(Alias::aliasname).or(relation.relname());
            // Two sessions must not both lock their own copy of a row.
            let is_copy = matches!(self.tables.meaning(relation), Resolved::Reference | Resolved::NoRows);
            if is_copy && locks.iter().any(|clause| covers(clause, name)) {
                self.needs_main(relation.relname().unwrap_or_default());
            }
            if locks
                .iter()
                .any(|clause| clause.strength == LockClauseStrength::LCS_FORUPDATE && covers(clause, name))
            {
                self.locks_in_all_cells(relation);
            }
            let at = ptr::from_ref(relation);
            let inserted = restrictions.inserted.iter().find(|(target, _)| *target == at);
            match inserted {
                _ if restrictions.key_restricted.contains(&at) => self.uses(relation, |_, _| None),
                // The inserted rows most likely have the keys that the statement reads.
                Some((_, true)) if !restrictions.keys.is_empty() => self.uses(relation, |_, _| None),
                Some(_) => self.uses(relation, |table, key| Some(Obstacle::Computed(table, key))),
                None if self.tables.has_own_equality => self.uses(relation, |_, _| Some(Obstacle::OwnEquality)),
                None => self.uses(relation, |table, key| Some(Obstacle::Unrestricted(table, key))),
            }
        }
    }

    fn node(&mut self, node: Node<'_>) {
        self.route.redirects = self.route.redirects.with(Redirects::of(node), true);
        if let Some((relation, events)) = Events::of(node) {
            self.writes(Some(relation), events);
            self.route.defaults.note(node, self.tables);
        }
        match node {
            Node::InsertStmt(insert) => {
                self.upserts(insert);
                self.claims_inserted(insert);
                if matches!(insert.select_stmt(), Node::SelectStmt(rows) if rows.values_lists().is_empty()) {
                    self.offers_rows(insert.relation());
                }
            }
            Node::UpdateStmt(update) => {
                self.claims_updated(update.relation(), update.target_list());
                new_keys::of_update(self, update);
            }
            Node::DeleteStmt(delete) => new_keys::of_delete(self, delete.relation()),
            Node::MergeStmt(merge) => self.claims_merged(merge.relation()),
            Node::FuncCall(call) => self.call(call),
            // `t.f` and `(value).f` can mean `f(t)`.
            Node::ColumnRef(column) => {
                let name = column.fields().iter().next_back().and_then(Node::as_str);
                self.route.asks_size |= name.is_some_and(|name| SIZE_COLUMNS.contains(&name));
                self.may_call(column.fields().iter().skip(1));
            }
            Node::CommonTableExpr(cte) => self.route.writes_in_with |= !matches!(cte.ctequery(), Node::SelectStmt(_)),
            Node::A_Indirection(value) => self.may_call(value.indirection().iter()),
            Node::TypeName(name) => self.runs_code_of(&self.tables.reads, &self.tables.seeds.reads, type_name(name)),
            Node::JsonFuncExpr(_) => self.may_be_own(&["json_value", "json_query", "json_exists"]),
            Node::JsonScalarExpr(_) => self.may_be_own(&["json_scalar"]),
            Node::JsonSerializeExpr(_) => self.may_be_own(&["json_serialize"]),
            Node::ParamRef(parameter) => self.route.parameters.extend(usize::try_from(parameter.number - 1)),
            _ => {}
        }
    }

    /// `obstacle` gets the name and the key of a sharded table.
    pub(crate) fn uses(&mut self, relation: &RangeVar, obstacle: impl FnOnce(String, String) -> Option<Obstacle>) {
        let name = relation.relname().unwrap_or_default();
        self.has_names = true;
        let meaning = self.tables.meaning(relation);
        self.has_table |= !matches!(meaning, Resolved::NoRows) || !self.tables.named(None, name).is_empty();
        self.route.tenants.has_others |= !matches!(meaning, Resolved::Tenant);
        match meaning {
            Resolved::Tenant => self.uses_tenant(relation),
            Resolved::NoRows | Resolved::Reference => {}
            Resolved::Main => self.needs_main(name),
            Resolved::Sharded(table, _) => {
                self.route.sharded_names += 1;
                self.needs_all(obstacle(
                    name.to_owned(),
                    self.tables.key_column(relation, table).to_owned(),
                ));
            }
            Resolved::Several => {
                self.route.sharded_names += 1;
                self.needs_main(name);
                self.needs_all(Some(Obstacle::Ambiguous(name.to_owned())));
            }
        }
        self.runs_code_of(&self.tables.reads, &self.tables.seeds.reads, Some(name));
    }

    fn uses_tenant(&mut self, relation: &RangeVar) {
        self.has_tenant = true;
        self.route.tenants.names.insert(relation_sql(relation));
        self.route.tenants.follows_path |= relation.schemaname().is_none();
        self.route.keys.extend(relation.schemaname().map(|schema| Key {
            key_type: KeyType::Text,
            value: Value::Constant(schema.to_owned()),
            origin: Origin::Compared,
            counts_null: false,
        }));
    }

    pub(crate) fn writes(&mut self, relation: Option<&RangeVar>, events: Events) {
        if let Some(table) = relation.filter(|table| matches!(self.tables.meaning(table), Resolved::Reference)) {
            self.broadcasts(Broadcast::Rows, table.relname().unwrap_or_default());
        }
        self.runs_writes(relation, events);
    }

    pub(crate) fn runs_writes(&mut self, relation: Option<&RangeVar>, events: Events) {
        if let Some(name) = relation.and_then(RangeVar::relname) {
            self.uses_seed(self.tables.seeds.writes.get(name).copied().unwrap_or_default());
            let footprint = self.tables.of_write(name, events);
            let is_refused = footprint.shards == Shards::All && !self.tables.unread.contains(name);
            self.needs_all(is_refused.then(|| self.tables.obstacle_of_write(name, events)));
            self.runs(name, footprint);
            if self.tables.forwarded.has_write(name, events) {
                self.forwards_triggers();
            }
        }
    }

    pub(crate) fn forwards_triggers(&mut self) {
        self.route.forwarded.clone_from(&self.tables.forwarded.triggers);
    }

    /// The grammar has key words that are names of functions for an older server. No plan would see these calls.
    fn may_be_own(&mut self, names: &[&str]) {
        let tables = self.tables;
        self.has_names = true;
        for (name, footprint) in names.iter().filter_map(|name| tables.calls.get_key_value(*name)) {
            self.runs(name, *footprint);
            self.route
                .indivisible
                .get_or_insert_with(|| Obstacle::Code(name.clone()));
        }
    }

    fn may_call<'n>(&mut self, fields: impl Iterator<Item = Node<'n>>) {
        for field in fields {
            let name = field.as_str().filter(|name| self.tables.row_functions.contains(*name));
            self.runs_code_of(&self.tables.calls, &self.tables.seeds.calls, name);
        }
    }

    fn call(&mut self, call: &FuncCall) {
        let (name, tables) = (function_name(call), self.tables);
        let mut footprint = tables.calls.get(name).copied().unwrap_or_default();
        if tables.forwarded.calls.contains(name) {
            footprint.main = false;
            self.forwards_triggers();
        }
        self.has_names = true;
        self.route.asks_size |= SIZE_FUNCTIONS.contains(&name);
        self.route.asks_transaction_id |= matches!(name, "txid_current" | "pg_current_xact_id");
        self.uses_seed(tables.seeds.of_call(name));
        let arguments = tables.key_arguments(name);
        self.route.tenants.has_others |= !arguments.is_empty();
        let key = |argument: &Argument| {
            let value = call.args().iter().enumerate().find_map(|(at, value)| match value {
                Node::NamedArgExpr(named) => (named.name() == Some(&argument.name)).then(|| named.arg()),
                _ => (at == argument.position).then_some(value),
            });
            self.values.key(value?, argument.key_type, Origin::Compared)
        };
        if let Some(keys) = arguments
            .iter()
            .map(key)
            .collect::<Option<Vec<_>>>()
            .filter(|keys| !keys.is_empty())
        {
            self.route.keys.extend(keys);
            footprint.shards = Shards::None;
            self.runs_sharded_code();
        }
        match name {
            "setval" => self.sets_sequence = true,
            STAGE_ROWS if call.funcname().len() == 2 => self.needs_all(Some(Obstacle::Utility)),
            _ => footprint = footprint.and(Footprint::of_built_in(name)),
        }
        self.runs(name, footprint);
    }

    fn runs_code_of(
        &mut self,
        footprints: &HashMap<String, Footprint>,
        seeds: &HashMap<String, Seed>,
        name: Option<&str>,
    ) {
        self.uses_seed(name.and_then(|name| seeds.get(name)).copied().unwrap_or_default());
        if let Some((name, footprint)) = name.and_then(|name| footprints.get_key_value(name)) {
            self.runs(name, *footprint);
        }
    }

    fn runs_sharded_code(&mut self) {
        self.route.has_sharded_code = true;
        self.claims_by_code();
    }

    fn uses_seed(&mut self, seed: Seed) {
        self.route.seed = self.route.seed.and(seed);
    }

    fn runs(&mut self, name: &str, footprint: Footprint) {
        if footprint.main {
            self.needs_main(name);
        }
        self.route.broadcast = self.route.broadcast.max(footprint.broadcast);
        if footprint.has_transition_table && self.route.indivisible.is_none() {
            self.route.indivisible = Some(Obstacle::TransitionTable(name.to_owned()));
        }
        if footprint.shards != Shards::None {
            self.runs_sharded_code();
        }
        match footprint.shards {
            Shards::None => {}
            Shards::Own => self.needs_a_key = Some(name.to_owned()),
            // Dynamic SQL may use unsharded tables too.
            Shards::All => {
                self.needs_main(name);
                match self.tables.unread.contains(name) {
                    true => self.unread = Some(name.to_owned()),
                    false => self.needs_all(Some(self.tables.obstacle_of(name))),
                }
            }
        }
    }
}
