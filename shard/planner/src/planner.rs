//! A statement while it is planned. The `rules` take fragments out of its text, and what is left is the final query.

mod pieces;
pub(crate) mod spots;
pub(crate) mod strays;
mod subqueries;
pub(crate) mod writes;

use std::collections::{BTreeSet, HashMap};

use pg_raw_parse::Node;
use pg_raw_parse::nodes::FuncCall;
use synapse_shard_sql::tree::{calls, function_name, nodes, own_nodes};

use crate::model::{Column, Item, ItemId, Model, QueryId, STATEMENT};
use crate::place::{Needs, Placer, Site};
use crate::plan::{Depth, Ending, Fragment, Reading, Spreads, Work};
use crate::refusal::{Refusal, Result};
use crate::rules::gather_relations::Rank;
use crate::sql::{Bit, Edits, Sql, sql};
use crate::text::{Lexed, inner, parse};

#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Planner<'m, 'a> {
    /// With the `COPY`, `DECLARE` or `CREATE TABLE` around its query.
    pub(crate) statement: Node<'a>,
    pub(crate) model: &'m Model<'a>,
    pub(crate) placer: Placer<'m, 'a>,
    pub(crate) text: &'m Lexed<'a>,
    pub(crate) settings: Settings,
    pub(crate) edits: Edits,
    pub(crate) fragments: Vec<Fragment>,
    pub(crate) done: Done,
    /// `None` until a rule has taken the statement.
    pub(crate) ending: Option<Ending>,
    /// What has prevented a better strategy.
    pub(crate) reasons: Vec<String>,
    /// Whether each cell picks its own of the rows that a write gets. Then all have to run it.
    pub(crate) divides_rows: bool,
    /// [`Plan::numbers`](crate::Plan::numbers).
    pub(crate) numbers: Vec<String>,
    /// [`Plan::offers_rows`](crate::Plan::offers_rows).
    pub(crate) offers_rows: bool,
    /// [`Plan::returns_places`](crate::Plan::returns_places).
    pub(crate) returns_places: bool,
    /// Whether the final query has to run in `main`, whatever it names.
    pub(crate) needs_main: bool,
    /// The write with a call that notes its snapshot, if it needs one.
    pub(crate) noting_final_query: Option<Sql>,
}

/// What the caller allows a plan.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) depth: Depth,
    pub(crate) spreads: Spreads,
    pub(crate) reading: Reading,
    /// Whether the endpoint could not route the final query of an `INSERT … VALUES`.
    pub(crate) divides_values: bool,
}

/// What the edits so far have done.
#[derive(Clone, Default)]
pub(crate) struct Done {
    pub(crate) fed: HashMap<QueryId, usize>,
    pub(crate) anchors: BTreeSet<ItemId>,
    /// The `WITH` queries that the final query still names.
    pub(crate) ctes: BTreeSet<QueryId>,
    /// The fragment and its column that have a relation's column, and how few rows that fragment is likely to have.
    pub(crate) gathered: HashMap<Column, (usize, usize, Rank)>,
    /// The names of the rules that have applied.
    pub(crate) rules: BTreeSet<&'static str>,
}

impl<'m, 'a> Planner<'m, 'a> {
    pub(crate) fn new(statement: Node<'a>, placer: Placer<'m, 'a>, text: &'m Lexed<'a>, settings: Settings) -> Self {
        Planner {
            statement,
            model: placer.model,
            placer,
            text,
            settings,
            edits: Edits::default(),
            fragments: Vec::new(),
            done: Done::default(),
            ending: None,
            reasons: Vec::new(),
            divides_rows: false,
            numbers: Vec::new(),
            offers_rows: false,
            returns_places: false,
            needs_main: false,
            noting_final_query: None,
        }
    }

    /// Whether each cell takes its snapshot only when it writes.
    pub(crate) fn is_unproven(&self) -> bool {
        self.ending == Some(Ending::Write) && self.settings.reading == Reading::InCells
    }

    pub(crate) fn gathers(&self) -> bool {
        self.settings.reading == Reading::Gathered
    }

    pub(crate) fn is_volatile(&self, call: &FuncCall) -> bool {
        self.placer.facts.function(function_name(call)).is_volatile
    }

    pub(crate) fn returns_set(&self, root: Node<'_>) -> bool {
        let returns_set = |call| self.placer.facts.function(function_name(call)).returns_set;
        own_nodes(root).any(|node| node.try_into().is_ok_and(returns_set))
    }

    /// Tries a strategy. One that fails leaves all as it was.
    pub(crate) fn attempt<T>(&mut self, strategy: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let (edits, fragments, done) = (self.edits.0.len(), self.fragments.len(), self.done.clone());
        let outcome = strategy(self);
        if outcome.is_err() {
            self.edits.0.truncate(edits);
            self.fragments.truncate(fragments);
            self.done = done;
        }
        outcome
    }

    /// Returns the fragment's number. Equal pieces become one fragment, so that `GROUP BY` still matches them.
    pub(crate) fn add_fragment(&mut self, mut fragment: Fragment, needs: &Needs) -> Result<usize> {
        let mut ctes = Vec::new();
        for &cte in &needs.ctes {
            ctes.push(self.definition(cte)?);
        }
        ctes.sort_by_key(|span| span.start);
        if !ctes.is_empty() {
            let ctes = Sql::join(ctes.into_iter().map(|span| self.piece(span)), ", ");
            fragment.sql = sql!["WITH ", ctes, " SELECT * FROM (", fragment.sql, ") AS synapse_part"];
        }
        let stages = fragment.sql.fragments().map(|read| self.fragments[read].stage + 1);
        // A lock must come after the earlier writes of the statement, to pass over their rows.
        let writes = self.fragments.iter().filter(|other| other.work == Work::Writes);
        fragment.stage = stages.chain(writes.map(|write| write.stage + 1)).max().unwrap_or(0);
        fragment.tables = Vec::from_iter(needs.tables.iter().map(String::as_str)).join(", ");
        let is_same = |other: &Fragment| {
            other.sql == fragment.sql
                && (other.site, other.stage, other.work) == (fragment.site, fragment.stage, Work::Reads)
                && (other.site != Site::Session || !self.has_volatile_call())
        };
        let is_sample = |item: &Item<'_>| matches!(item.node, Node::RangeTableSample(_));
        let same = self.fragments.iter().position(is_same);
        if let Some(same) = same.filter(|_| !self.model.items.iter().any(is_sample)) {
            return Ok(same);
        }
        self.fragments.push(fragment);
        Ok(self.fragments.len() - 1)
    }

    fn has_volatile_call(&self) -> bool {
        calls(self.model[STATEMENT].node).any(|call| self.is_volatile(call))
    }
}

/// A query for these columns of a fragment's rows.
pub(crate) fn select_from(outputs: impl Into<Sql>, fragment: usize) -> Sql {
    let rows = Bit::Rows(fragment, None);
    sql!["SELECT ", outputs.into(), " FROM ", rows, " AS synapse_rows"]
}

/// A further conjunct, which narrows a fragment to the values of another one's column.
pub(crate) fn is_among(value: Sql, fragment: usize, at: usize) -> Sql {
    sql![
        " AND ",
        value,
        " IN (SELECT * FROM ",
        Bit::Rows(fragment, Some(at)),
        " AS synapse_rows)"
    ]
}

pub(crate) fn has(root: Node<'_>, is_wanted: impl Fn(Node<'_>) -> bool) -> bool {
    own_nodes(root).any(is_wanted)
}

pub(crate) fn has_collation(root: Node<'_>) -> bool {
    has(root, |node| matches!(node, Node::CollateClause(_)))
}

/// Whether a statement has such a node.
pub(crate) fn has_node(statement: &Sql, is_wanted: impl Fn(Node<'_>) -> bool) -> Result<bool> {
    let tree = parse(&statement.outline())?;
    let root = inner(tree.stmts().next().ok_or_else(Refusal::spelling)?);
    Ok(nodes(root, |_| true).any(is_wanted))
}
