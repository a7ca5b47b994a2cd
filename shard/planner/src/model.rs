//! A statement whose columns are resolved: its queries, their relations, and what each name uses of these.

mod expressions;

use std::collections::{BTreeSet, HashMap};
use std::ops::{Index, IndexMut};

use pg_raw_parse::nodes::{CommonTableExpr, SelectStmt};
use pg_raw_parse::{ConstValue, Node};

use crate::facts::RelationFacts;

/// The statement itself is the first query.
pub(crate) const STATEMENT: QueryId = QueryId(0);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct QueryId(pub(crate) usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ItemId(pub(crate) usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Column {
    pub(crate) item: ItemId,
    pub(crate) at: usize,
}

/// What a name may need of a relation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Use {
    Column(Column),
    Row(ItemId),
    /// `xmin` or the like, by its place in PostgreSQL's list.
    System(ItemId, usize),
    /// One of the columns that only the server knows.
    Unknown(ItemId),
}

/// What a name means.
#[derive(Clone, Debug, Default)]
pub(crate) struct Meaning {
    pub(crate) uses: Vec<Use>,
    /// The column whose value it surely has.
    pub(crate) exact: Option<Column>,
}

/// All maps go by a node's location.
#[derive(Default)]
pub(crate) struct Model<'a> {
    pub(crate) queries: Vec<Query<'a>>,
    pub(crate) items: Vec<Item<'a>>,
    pub(crate) names: HashMap<i32, Meaning>,
    /// The names in `GROUP BY`, `ORDER BY` and `DISTINCT ON` that mean a column of the result.
    pub(crate) output_names: HashMap<i32, usize>,
    pub(crate) subqueries: HashMap<i32, QueryId>,
    /// The query over whose rows each call aggregates.
    pub(crate) aggregates: HashMap<i32, QueryId>,
    /// The names that have the schema of their table.
    pub(crate) long_names: Vec<Node<'a>>,
}

/// A `SELECT`, a set operation, a `VALUES` or a write.
pub(crate) struct Query<'a> {
    pub(crate) node: Node<'a>,
    pub(crate) role: Role<'a>,
    pub(crate) ctes: Vec<QueryId>,
    /// The two sides of a set operation, or the rows of an `INSERT`.
    pub(crate) arms: Vec<QueryId>,
    pub(crate) items: Vec<ItemId>,
    pub(crate) conjuncts: Vec<Conjunct<'a>>,
    /// All its other expressions, but for those of its items.
    pub(crate) expressions: Vec<Node<'a>>,
    pub(crate) outputs: Vec<Output<'a>>,
    /// The expressions of `GROUP BY`, also within grouping sets.
    pub(crate) group: Vec<Node<'a>>,
    pub(crate) traits: BTreeSet<Trait>,
    /// What the query uses of the queries around it.
    pub(crate) outer: BTreeSet<Use>,
    pub(crate) outer_ctes: BTreeSet<QueryId>,
}

/// What a query is to the one around it.
#[derive(Clone, Copy)]
pub(crate) enum Role<'a> {
    Other,
    Arm,
    Exists,
    /// A `WITH` query, and whether its `WITH` is recursive.
    Cte(&'a CommonTableExpr, bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trait {
    /// Only the server knows all columns of its result.
    Open,
    Grouped,
    GroupingSets,
    /// The query has a name whose meaning is in doubt, so nothing is proven of it.
    Odd,
    /// The query reads a table, also in a subquery.
    Reads,
    /// Two servers with the same rows may answer it differently.
    Unsteady,
}

#[derive(Clone)]
pub(crate) struct Output<'a> {
    pub(crate) name: String,
    /// The target. Several share a `*`.
    pub(crate) node: Node<'a>,
    /// The meaning of a target that is a bare column.
    pub(crate) meaning: Option<Meaning>,
}

/// A relation of a `FROM`, or the target of a write.
pub(crate) struct Item<'a> {
    pub(crate) level: QueryId,
    pub(crate) node: Node<'a>,
    pub(crate) name: Option<&'a str>,
    pub(crate) source: Source<'a>,
    /// Name and type. With `is_open` there may be more.
    pub(crate) columns: Vec<(String, Option<&'a str>)>,
    pub(crate) is_open: bool,
    /// Whether the alias of a join hides its name.
    pub(crate) is_hidden: bool,
    pub(crate) seat: Seat,
}

#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    Table(&'a RelationFacts),
    Query(QueryId),
    Cte(QueryId),
    Function,
}

/// How outer joins concern an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Seat {
    /// Each row of its query has one of its rows.
    Trunk,
    /// The item is the whole right side of a `LEFT JOIN` on the trunk.
    Left,
    Nullable,
}

/// One of the conditions that `AND` joins in a `WHERE` or an `ON`.
pub(crate) struct Conjunct<'a> {
    pub(crate) test: Test<'a>,
    /// The items whose rows the conjunct removes.
    pub(crate) restricts: Vec<ItemId>,
    /// The restricted items that no outer join below makes nullable. The conjunct may as well be asked of their own rows.
    pub(crate) filters: Vec<ItemId>,
    /// The seat of the restricted items, where the clause is.
    pub(crate) seat: Seat,
}

#[derive(Clone)]
pub(crate) enum Test<'a> {
    Node(Node<'a>),
    Using([Meaning; 2]),
}

/// An expression that may equal another one.
#[derive(Clone)]
pub(crate) struct Term<'a> {
    /// Equal expressions have equal ones, however they name their columns.
    pub(crate) id: String,
    /// `None` for a column of a `*`.
    pub(crate) node: Option<Node<'a>>,
    pub(crate) meaning: Option<Meaning>,
}

impl Use {
    pub(crate) fn item(self) -> ItemId {
        match self {
            Use::Column(Column { item, .. }) | Use::Row(item) | Use::System(item, _) | Use::Unknown(item) => item,
        }
    }
}

impl Meaning {
    pub(crate) fn of(column: Column) -> Self {
        Meaning {
            uses: vec![Use::Column(column)],
            exact: Some(column),
        }
    }

    fn id(&self) -> Option<String> {
        let is_known = !self.uses.iter().any(|used| matches!(used, Use::Unknown(_)));
        is_known.then(|| format!("{:?}", self.uses))
    }
}

impl<'a> Index<QueryId> for Model<'a> {
    type Output = Query<'a>;

    fn index(&self, id: QueryId) -> &Query<'a> {
        &self.queries[id.0]
    }
}

impl IndexMut<QueryId> for Model<'_> {
    fn index_mut(&mut self, id: QueryId) -> &mut Self::Output {
        &mut self.queries[id.0]
    }
}

impl<'a> Index<ItemId> for Model<'a> {
    type Output = Item<'a>;

    fn index(&self, id: ItemId) -> &Item<'a> {
        &self.items[id.0]
    }
}

impl<'a> Query<'a> {
    pub(crate) fn is(&self, what: Trait) -> bool {
        self.traits.contains(&what)
    }

    pub(crate) fn select(&self) -> Option<&'a SelectStmt> {
        self.node.try_into().ok()
    }

    pub(crate) fn locks(&self) -> bool {
        self.select().is_some_and(|select| !select.locking_clause().is_empty())
    }

    /// The query's conditions and other expressions.
    pub(crate) fn all_expressions(&self) -> impl Iterator<Item = Node<'a>> {
        let tests = self.conjuncts.iter().filter_map(Conjunct::node);
        tests.chain(self.expressions.iter().copied())
    }
}

impl<'a> Item<'a> {
    pub(crate) fn table(&self) -> Option<&'a RelationFacts> {
        match self.source {
            Source::Table(table) => Some(table),
            Source::Query(_) | Source::Cte(_) | Source::Function => None,
        }
    }

    /// The arguments of a function, or of `TABLESAMPLE`.
    pub(crate) fn expression(&self) -> Node<'a> {
        match (self.source, self.node) {
            (Source::Function, node) => node,
            (_, Node::RangeTableSample(sample)) => Node::NodeList(sample.args()),
            _ => Node::None,
        }
    }

    /// Whether each of its columns can be named.
    pub(crate) fn has_plain_names(&self) -> bool {
        let names = BTreeSet::from_iter(self.columns.iter().map(|(name, _)| name));
        self.name.is_some() && !self.is_open && names.len() == self.columns.len()
    }
}

impl<'a> Conjunct<'a> {
    pub(crate) fn node(&self) -> Option<Node<'a>> {
        match self.test {
            Test::Node(node) => Some(node),
            Test::Using(_) => None,
        }
    }
}

/// The number of a constant.
pub(crate) fn integer(node: Node<'_>) -> Option<i32> {
    match node {
        Node::A_Const(constant) if let Some(ConstValue::Integer(number)) = constant.val() => Some(number),
        _ => None,
    }
}

/// Where a subquery of an expression stands.
pub(crate) fn subquery_location(node: Node<'_>) -> Option<i32> {
    match node {
        Node::SubLink(link) => Some(link.location),
        Node::JsonArrayQueryConstructor(constructor) => Some(constructor.location),
        _ => None,
    }
}

/// Where a call stands that may aggregate.
pub(crate) fn call_location(node: Node<'_>) -> Option<i32> {
    match node {
        Node::FuncCall(call) => Some(call.location),
        Node::JsonArrayAgg(aggregate) => Some(aggregate.constructor()?.location),
        Node::JsonObjectAgg(aggregate) => Some(aggregate.constructor()?.location),
        _ => None,
    }
}
