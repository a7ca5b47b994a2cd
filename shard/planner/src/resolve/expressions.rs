//! The subqueries, calls and aggregates of an expression.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::FuncCall;
use pg_raw_parse::raw::SubLinkType;
use synapse_shard_sql::Footprint;
use synapse_shard_sql::tree::{function_name, own_nodes, type_name};

use super::names::Scope;
use super::{COMBINED, Resolver, sees_no_shard};
use crate::facts::Aggregates;
use crate::model::{QueryId, Role, Trait, call_location, subquery_location};
use crate::refusal::Result;

impl<'a> Resolver<'a> {
    /// An expression of the query itself.
    pub(super) fn own(&mut self, id: QueryId, node: Node<'a>, scope: &Scope<'_, 'a>) -> Result<()> {
        self.model[id].expressions.push(node);
        self.expression(id, node, scope)
    }

    pub(super) fn expression(&mut self, id: QueryId, root: Node<'a>, scope: &Scope<'_, 'a>) -> Result<()> {
        let mut aggregates = Vec::new();
        for node in own_nodes(root) {
            let (subquery, role) = match node {
                Node::SubLink(link) if link.sub_link_type == SubLinkType::EXISTS_SUBLINK => {
                    (link.subselect(), Role::Exists)
                }
                Node::SubLink(link) => (link.subselect(), Role::Other),
                Node::JsonArrayQueryConstructor(constructor) => (constructor.query(), Role::Other),
                _ => (Node::None, Role::Other),
            };
            if let Some(location) = subquery_location(node) {
                let subquery = self.subquery(subquery, role, scope)?;
                self.model.subqueries.insert(location, subquery);
            }
            if self.node(id, node, scope)? {
                aggregates.push(node);
            }
        }
        for node in aggregates {
            // Queries have their numbers from the outside in.
            let levels = self
                .model
                .uses(node)
                .into_iter()
                .map(|used| self.model[used.item()].level);
            let level = levels.max().unwrap_or(id);
            self.model.aggregates.extend(call_location(node).map(|at| (at, level)));
            self.note(level, Trait::Grouped);
            if level != id {
                self.note(level, Trait::Odd);
                self.note(id, Trait::Odd);
            }
        }
        Ok(())
    }

    /// Returns whether it calls an aggregate.
    fn node(&mut self, id: QueryId, node: Node<'a>, scope: &Scope<'_, 'a>) -> Result<bool> {
        let constructor = match node {
            Node::JsonArrayAgg(aggregate) => aggregate.constructor(),
            Node::JsonObjectAgg(aggregate) => aggregate.constructor(),
            _ => None,
        };
        match node {
            Node::FuncCall(call) => return self.call(id, call),
            Node::ColumnRef(name) => self.name(id, name, scope)?,
            Node::TypeName(written) => {
                let name = type_name(written).unwrap_or_default();
                // A table's row is a type of the same name.
                let footprint = self
                    .tables
                    .reads
                    .get(name)
                    .filter(|_| !self.tables.relations.contains_key(name));
                sees_no_shard(self.tables, name, footprint)?;
            }
            Node::A_Indirection(value) => {
                for name in value.indirection().iter().filter_map(Node::as_str) {
                    if self.tables.row_functions.contains(name)
                        || self.facts.function(name).aggregates != Aggregates::None
                    {
                        self.may_call(id, name)?;
                    }
                }
            }
            _ if constructor.is_some() => self.note(id, Trait::Unsteady),
            _ => {}
        }
        Ok(constructor.is_some_and(|constructor| constructor.over().is_none()))
    }

    /// `row.name` may be a call.
    pub(super) fn may_call(&mut self, id: QueryId, name: &str) -> Result<()> {
        self.note(id, Trait::Odd);
        self.note(id, Trait::Unsteady);
        sees_no_shard(self.tables, name, self.tables.calls.get(name))
    }

    fn call(&mut self, id: QueryId, call: &FuncCall) -> Result<bool> {
        let name = function_name(call);
        let function = self.facts.function(name);
        sees_no_shard(self.tables, name, self.tables.calls.get(name))?;
        sees_no_shard(self.tables, name, Some(&Footprint::of_built_in(name)))?;
        let looks_like_one =
            call.agg_star || call.agg_distinct || call.agg_within_group || !call.agg_order().is_empty();
        let is_aggregate = call.over().is_none() && (looks_like_one || function.aggregates == Aggregates::All);
        if function.is_volatile || call.over().is_some() || is_aggregate && !COMBINED.contains(&name) {
            self.note(id, Trait::Unsteady);
        }
        if function.aggregates == Aggregates::Some && !is_aggregate && call.over().is_none() {
            self.may_call(id, name)?;
        }
        Ok(is_aggregate)
    }
}
