//! What the expressions of a resolved statement mean and use.

use std::collections::BTreeSet;

use pg_raw_parse::Node;
use synapse_shard_sql::quoted;
use synapse_shard_sql::tree::{equal_sides, is_star, own_nodes, type_name};

use super::{
    Column, ItemId, Meaning, Model, Output, QueryId, Source, Term, Test, Use, call_location, integer, subquery_location,
};
use crate::shape::Shape;

/// The place of `tableoid` among the system columns.
const TABLEOID: usize = 5;

impl<'a> Model<'a> {
    pub(crate) fn meaning(&self, node: Node<'_>) -> Option<&Meaning> {
        match node {
            Node::ColumnRef(column) => self.names.get(&column.location),
            _ => None,
        }
    }

    pub(crate) fn column(&self, node: Node<'_>) -> Option<Column> {
        self.meaning(node)?.exact
    }

    /// Whether a node is `tableoid` of a table that several cells have.
    pub(crate) fn is_table_number(&self, node: Node<'_>) -> bool {
        let is_divided = |item: ItemId| matches!(self[item].source, Source::Table(table) if table.is_divided());
        matches!(self.meaning(node).map(|meaning| &meaning.uses[..]), Some(&[Use::System(item, TABLEOID)]) if is_divided(item))
    }

    /// Whether a node is `tableoid::regclass` of a table that several cells have.
    pub(crate) fn is_table_name(&self, node: Node<'_>) -> bool {
        let Node::TypeCast(cast) = node else { return false };
        let name = cast.type_name().and_then(type_name);
        name == Some("regclass") && self.is_table_number(cast.arg())
    }

    pub(crate) fn subquery(&self, node: Node<'_>) -> Option<QueryId> {
        self.subqueries.get(&subquery_location(node)?).copied()
    }

    /// The query over whose rows this call aggregates.
    pub(crate) fn aggregate(&self, node: Node<'_>) -> Option<QueryId> {
        self.aggregates.get(&call_location(node)?).copied()
    }

    /// Whether the relation that is used belongs to this query, and not to one around it.
    pub(crate) fn is_own(&self, query: QueryId, used: Use) -> bool {
        self[used.item()].level == query
    }

    /// All that an expression uses of the relations around it.
    pub(crate) fn uses(&self, root: Node<'_>) -> BTreeSet<Use> {
        let mut uses = BTreeSet::new();
        for node in own_nodes(root) {
            uses.extend(self.meaning(node).iter().flat_map(|meaning| &meaning.uses));
            uses.extend(self.subquery(node).iter().flat_map(|query| &self[*query].outer));
        }
        uses
    }

    pub(crate) fn uses_of_test(&self, test: &Test<'_>) -> BTreeSet<Use> {
        match test {
            Test::Node(node) => self.uses(*node),
            Test::Using(sides) => sides.iter().flat_map(|side| side.uses.iter().copied()).collect(),
        }
    }

    pub(crate) fn uses_of_item(&self, item: ItemId) -> BTreeSet<Use> {
        match self[item].source {
            Source::Query(query) | Source::Cte(query) => self[query].outer.clone(),
            Source::Table(_) | Source::Function => self.uses(self[item].expression()),
        }
    }

    /// The two columns of `one = other`.
    pub(crate) fn equality(&self, test: &Test<'_>) -> Option<[Column; 2]> {
        match test {
            Test::Using([left, right]) => Some([left.exact?, right.exact?]),
            Test::Node(node) => {
                let [left, right] = equal_sides(*node)?;
                Some([self.column(left)?, self.column(right)?])
            }
        }
    }

    /// The column of the result that an entry of `GROUP BY`, `ORDER BY` or `DISTINCT ON` names.
    pub(crate) fn output(&self, node: Node<'_>) -> Option<usize> {
        match node {
            Node::ColumnRef(column) => self.output_names.get(&column.location).copied(),
            _ => usize::try_from(integer(node)?).ok()?.checked_sub(1),
        }
    }

    pub(crate) fn term(&self, node: Node<'a>) -> Term<'a> {
        let meaning = self.meaning(node).cloned();
        let id = meaning.as_ref().and_then(Meaning::id);
        // Two equal subqueries have relations of their own. Their names go by their spelling.
        let first_inner = own_nodes(node).filter_map(|inner| self.subquery(inner)).min();
        let is_outer = |meaning: &&Meaning| {
            first_inner.is_none_or(|first| meaning.uses.iter().all(|used| self[used.item()].level < first))
        };
        Term {
            id: id.unwrap_or_else(|| Shape::with_meanings(node, |at| self.names.get(&at).filter(is_outer)?.id()).text),
            node: Some(node),
            meaning,
        }
    }

    pub(crate) fn term_of_output(&self, output: &Output<'a>) -> Term<'a> {
        match output.meaning.clone().filter(|_| is_star(output.node)) {
            Some(meaning) => Term {
                id: meaning.id().unwrap_or_default(),
                node: None,
                meaning: Some(meaning),
            },
            None => self.term(output.node),
        }
    }

    /// What an entry of `GROUP BY`, `ORDER BY` or `DISTINCT ON` stands for.
    pub(crate) fn entry(&self, query: QueryId, node: Node<'a>) -> Term<'a> {
        let output = self.output(node).and_then(|at| self[query].outputs.get(at));
        output.map_or_else(|| self.term(node), |output| self.term_of_output(output))
    }

    /// A column with its table. Within its query no other column has that name.
    pub(crate) fn name_of(&self, Column { item, at }: Column) -> Option<String> {
        let item = Some(&self[item]).filter(|item| item.has_plain_names())?;
        Some(format!("{}.{}", quoted(item.name?), quoted(&item.columns[at].0)))
    }

    /// A name for a column of a `*`.
    pub(crate) fn name_of_meaning(&self, meaning: &Meaning) -> Option<String> {
        match meaning.uses[..] {
            _ if meaning.uses.iter().any(|used| self[used.item()].is_hidden) => None,
            [Use::Column(column)] => self.name_of(column),
            [Use::Column(Column { item, at }), ..] => Some(quoted(&self[item].columns[at].0)),
            _ => None,
        }
    }
}
