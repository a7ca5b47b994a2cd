//! What is to be done for one statement.

use std::sync::Arc;

use synapse_shard_sql::{Defaults, Route};

use crate::place::Site;
use crate::print::Form;
use crate::rows::{FragmentColumn, Gathered};
use crate::sql::Sql;

/// How much a plan tries. If the server does not take one, it gets the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// All that is proven.
    Best,
    /// Each table is a fragment, with its own conjuncts.
    Tables,
}

/// The reads that each cell may run by itself, in the place of the client's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Spreads {
    /// The statement's code may change the session, which only one server has.
    Nothing,
    /// `COPY` has no portal that would keep a snapshot.
    Queries,
    /// The transaction has one snapshot in each cell.
    QueriesAndCopies,
}

/// How a statement comes to read all at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// The transaction has one snapshot in each cell.
    Isolated,
    /// A write that needs no rows of other cells reads in its own, and is [`Plan::is_unproven`]. Any other is `Gathered`.
    InCells,
    /// Fragments read all that a write reads, and find the rows that it changes.
    Gathered,
}

/// How a statement runs over several cells. Each costs more than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Strategy {
    /// Each cell runs the statement.
    Spread,
    /// Each fragment is a whole query, or has partial aggregates.
    Pushed,
    /// Rows of tables travel.
    Gathered,
}

/// What runs when the fragments are answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// One statement on one server, in the place of the client's.
    Statement,
    /// A query in each cell. Their rows are passed on.
    Rows(Limit),
    /// A `COPY TO` in each cell. Their rows are passed on.
    Copy(Header),
    /// A write in each cell.
    Write,
}

/// How many rows the cells may give together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// Any number.
    None,
    /// So many.
    Rows(u64),
    /// This parameter says it, counted from 0.
    Parameter(usize),
}

/// What each cell sends before its rows, and the client must get once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Header {
    /// Nothing.
    None,
    /// The names of the columns.
    Line,
    /// The header of the binary format, which has a trailer too.
    Binary,
}

/// The `EXPLAIN` before a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explain {
    /// With its options.
    pub words: String,
    /// Whether the statement runs.
    pub analyzes: bool,
    /// Whether the format is JSON, and not text.
    pub is_json: bool,
}

/// What a column of a fragment has to be, or else the plan does not hold.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Demand {
    /// A sum that `avg` would divide.
    Number,
    /// A type whose equal values compare alike with anything.
    PlainEquality,
}

/// What a fragment does to the rows of tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Nothing that the client has asked for.
    Reads,
    /// It has the client's `FOR UPDATE` or the like.
    Locks,
    /// It is a `WITH` query that writes. It runs by itself, after all fragments of earlier stages.
    Writes,
}

/// A query whose rows the final query gets, or a later fragment.
#[derive(Clone, Debug)]
pub struct Fragment {
    /// Who answers the fragment.
    pub site: Site,
    /// A fragment reads only fragments of earlier stages.
    pub stage: usize,
    /// The names of its tables, for people.
    pub tables: String,
    /// The fragment's shard keys, once all forms are known.
    pub route: Arc<Route>,
    /// How many columns the fragment has.
    pub columns: usize,
    /// What it does to its rows.
    pub work: Work,
    pub(crate) sql: Sql,
    /// For a write: a query with the columns that it returns.
    pub(crate) shape: Option<Sql>,
    /// Whether it needs all shards, whatever its text names.
    pub(crate) needs_all: bool,
    /// The column with a `true` for each row that it has to lock. Its own last column has one for each that it has locked.
    pub(crate) as_long_as: Option<FragmentColumn>,
    pub(crate) strategy: Strategy,
    pub(crate) demands: Vec<(usize, Demand)>,
    pub(crate) forms: Vec<Form>,
}

impl Fragment {
    pub(crate) fn new(sql: Sql, site: Site, columns: usize, strategy: Strategy) -> Self {
        Fragment {
            site,
            stage: 0,
            tables: String::new(),
            route: Arc::default(),
            columns,
            work: Work::Reads,
            sql,
            shape: None,
            needs_all: false,
            as_long_as: None,
            strategy,
            demands: Vec::new(),
            forms: Vec::new(),
        }
    }

    pub(crate) fn doing(self, work: Work) -> Self {
        Fragment { work, ..self }
    }
}

/// The fragments and the final query of a statement. A plan is complete after [`Plan::question`] has none left, and
/// [`Plan::finish`].
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Plan {
    /// Each comes after those that it reads.
    pub fragments: Vec<Fragment>,
    /// What runs after them.
    pub ending: Ending,
    /// The shard keys of the final query.
    pub route: Arc<Route>,
    /// Whether the statement locks or writes rows of sharded tables.
    pub locks: bool,
    /// Whether the statement is an `INSERT`, `UPDATE`, `DELETE` or `MERGE`.
    pub is_write: bool,
    /// Whether each cell takes its snapshot only when it writes. The caller has to prove that these agree.
    pub is_unproven: bool,
    /// Whether the statement is an `EXECUTE`, whose own text says nothing of what it does.
    pub is_prepared: bool,
    /// The defaults of the statement behind that, if it writes in several cells.
    pub defaults: Defaults,
    /// If the client has asked for that.
    pub explain: Option<Explain>,
    /// What has prevented a better strategy.
    pub reasons: Vec<String>,
    /// The names of the rules that the planner has chosen.
    pub rules: Vec<&'static str>,
    /// The statement's own query. The server has to describe it like the query within the final one.
    pub query: String,
    /// The tables, as SQL, for whose rows a fragment draws ids.
    pub numbers: Vec<String>,
    /// Whether each cell picks the new rows of a child by their parents.
    pub offers_rows: bool,
    /// Whether the final query returns a column more than the client's `INSERT`: each row's place among those of all cells, as text.
    pub returns_places: bool,
    /// Whether the endpoint's catalogue does not hold for the statement's transaction.
    pub has_new_meanings: bool,
    pub(crate) final_query: Sql,
    pub(crate) inner_final_query: Sql,
    /// The final query of a write that is unproven, if its text has a place for the call that notes its snapshot.
    pub(crate) noting_final_query: Option<Sql>,
    /// `COPY` takes no parameters.
    pub(crate) is_copy: bool,
    pub(crate) divides_rows: bool,
    pub(crate) needs_main: bool,
}

impl Plan {
    /// Whether a fragment locks or writes rows, as the client has asked.
    #[must_use]
    pub fn locks_early(&self) -> bool {
        self.fragments.iter().any(|fragment| fragment.work != Work::Reads)
    }

    /// Whether this fragment has locked fewer rows than were chosen for it.
    #[must_use]
    pub fn has_missed(&self, fragment: usize, gathered: &Gathered) -> bool {
        let Fragment {
            as_long_as, columns, ..
        } = self.fragments[fragment];
        as_long_as.is_some_and(|chosen| {
            gathered.get(chosen)
                != gathered.get(FragmentColumn {
                    fragment,
                    at: columns - 1,
                })
        })
    }

    /// The costliest strategy of the plan. `None` if the statement has turned out to need one cell.
    #[must_use]
    pub fn strategy(&self) -> Option<Strategy> {
        let spread = (self.ending != Ending::Statement).then_some(Strategy::Spread);
        self.fragments.iter().map(|fragment| fragment.strategy).max().or(spread)
    }
}

impl Strategy {
    /// For people and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Strategy::Spread => "spread",
            Strategy::Pushed => "pushed",
            Strategy::Gathered => "gathered",
        }
    }
}
