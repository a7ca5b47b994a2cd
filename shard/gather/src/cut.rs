//! Takes the parts out of a statement, from the top down. What is left of the text is the rest.
//!
//! Each query takes the first way that is proven: as a whole (`whole`), as partial aggregates (`groups`), or relation by relation
//! (`tables`). A way that fails leaves no edit and no part.

mod groups;
mod moment;
mod spots;
mod tables;
mod whole;
mod write;

use std::collections::{BTreeSet, HashMap};

use pg_raw_parse::Node;
use pg_raw_parse::nodes::FuncCall;
use pg_raw_parse::raw::{BoolExprType, SQLValueFunctionOp as Op};
use synapse_shard_cut::{KeyType, quoted};

use crate::facts::function_name;
use crate::model::{Column, ItemId, Model, QueryId, Role, Source, Trait, subquery_location};
use crate::place::{Needs, Placer, Site, require_no_last_value};
use crate::plan::{Depth, Part, Reading, Way};
use crate::refusal::{Refusal, Result, require};
use crate::resolve::output_name;
use crate::sql::{Bit, Edits, Sql, sql};
use crate::text::{Clauses, Span, Text, nodes, own_nodes};

pub(crate) struct Cutter<'m, 'a> {
    model: &'m Model<'a>,
    pub(crate) placer: Placer<'m, 'a>,
    text: &'m Text<'a>,
    depth: Depth,
    reading: Reading,
    edits: Edits,
    pub(crate) parts: Vec<Part>,
    done: Done,
    /// What has prevented a better way.
    pub(crate) reasons: Vec<String>,
    /// Whether each cell picks its own of the rows that a write gets. Then all have to run it.
    pub(crate) divides_rows: bool,
}

/// What the edits so far have done.
#[derive(Clone, Default)]
struct Done {
    fed: HashMap<QueryId, usize>,
    /// The `WITH` queries that the rest of a write reads in each cell.
    kept: BTreeSet<QueryId>,
    anchors: BTreeSet<ItemId>,
    /// The `WITH` queries that the rest still names.
    ctes: BTreeSet<QueryId>,
    /// The part and its column that have a relation's column, and how few rows that part is likely to have.
    gathered: HashMap<Column, (usize, usize, tables::Rank)>,
}

/// True for the rows whose key belongs to a shard that the cell serves. Those without a key count for shard 0.
fn is_served(key: &str, key_type: KeyType) -> String {
    format!(
        "pg_catalog.get_bit((SELECT synapse.served()), COALESCE(synapse.shard_of(CAST({key} AS {})), 0)) OPERATOR(pg_catalog.=) 1",
        type_name(key_type)
    )
}

/// A further conjunct, which narrows a part to the values of another one's column.
fn is_among(value: Sql, part: usize, at: usize) -> Sql {
    sql![
        " AND ",
        value,
        " IN (SELECT * FROM ",
        Bit::Rows(part, Some(at)),
        " AS synapse_rows)"
    ]
}

fn type_name(key_type: KeyType) -> &'static str {
    match key_type {
        KeyType::Integer => "pg_catalog.int8",
        KeyType::Text => "pg_catalog.text",
        KeyType::Uuid => "pg_catalog.uuid",
    }
}

fn has(root: Node<'_>, is_it: impl Fn(Node<'_>) -> bool) -> bool {
    own_nodes(root).any(is_it)
}

/// What `AND` or `OR` joins.
fn operands(root: Node<'_>, operator: BoolExprType::Type) -> Vec<Node<'_>> {
    match root {
        Node::BoolExpr(it) if it.boolop == operator => it.args().iter().flat_map(|it| operands(it, operator)).collect(),
        _ => vec![root],
    }
}

fn has_collation(root: Node<'_>) -> bool {
    has(root, |it| matches!(it, Node::CollateClause(_)))
}

impl<'m, 'a> Cutter<'m, 'a> {
    pub(crate) fn new(placer: Placer<'m, 'a>, text: &'m Text<'a>, depth: Depth, reading: Reading) -> Result<Self> {
        let mut cutter = Cutter {
            model: placer.model,
            placer,
            text,
            depth,
            reading,
            edits: Edits::default(),
            parts: Vec::new(),
            done: Done::default(),
            reasons: Vec::new(),
            divides_rows: false,
        };
        cutter.one_clock().map(|()| cutter)
    }

    /// The transaction has begun at another time in each cell. These functions have the names of PostgreSQL's own.
    fn one_clock(&mut self) -> Result<()> {
        for node in nodes(self.model[QueryId(0)].node, |_| true) {
            let precision = match node {
                Node::FuncCall(it)
                    if matches!(function_name(it), "now" | "transaction_timestamp")
                        && self.placer.facts.function(function_name(it)).is_standard =>
                {
                    None
                }
                Node::SQLValueFunction(it) => match it.op {
                    Op::SVFOP_CURRENT_TIME_N => Some(("timetz", it.typmod)),
                    Op::SVFOP_CURRENT_TIMESTAMP_N => Some(("timestamptz", it.typmod)),
                    Op::SVFOP_LOCALTIME_N => Some(("time", it.typmod)),
                    Op::SVFOP_LOCALTIMESTAMP_N => Some(("timestamp", it.typmod)),
                    ..Op::SVFOP_CURRENT_ROLE => None,
                    _ => continue,
                },
                _ => continue,
            };
            let call = format!(
                "synapse.{}()",
                quoted(&output_name(self.model, node).unwrap_or_default())
            );
            let cast = precision.map(|(name, digits)| format!("CAST({call} AS pg_catalog.{name}({digits}))"));
            self.edits.replace(self.text.expression(node)?, cast.unwrap_or(call));
        }
        Ok(())
    }

    pub(crate) fn piece(&self, span: Span) -> Sql {
        self.edits.apply(self.text.sql, span)
    }

    fn expression(&self, node: Node<'_>) -> Result<Sql> {
        Ok(sql!["(", self.piece(self.text.expression(node)?), ")"])
    }

    pub(crate) fn span(&self, id: QueryId) -> Result<Span> {
        match self.model[id].node {
            node @ Node::SelectStmt(_) => self.text.query(node),
            _ => Ok(self.text.whole()),
        }
    }

    /// Those that the tree has, or else the text has a spelling that this cannot read.
    fn clauses(&self, id: QueryId) -> Result<Clauses> {
        let clauses = self.text.clauses(&self.span(id)?);
        let Some(select) = self.model[id].select() else {
            return Ok(clauses);
        };
        let has = |word| clauses.get(word).is_ok();
        let is_leaf = self.model[id].arms.is_empty();
        let fits = has("order") != select.sort_clause().is_empty()
            && (has("limit") || has("fetch")) != matches!(select.limit_count(), Node::None)
            && has("offset") != matches!(select.limit_offset(), Node::None)
            && (!is_leaf || has("select") && has("where") != matches!(select.where_clause(), Node::None));
        fits.then_some(clauses).ok_or_else(Refusal::spelling)
    }

    /// Takes a way, or leaves all as it was.
    pub(crate) fn attempt<T>(&mut self, way: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let (edits, parts, done) = (self.edits.0.len(), self.parts.len(), self.done.clone());
        way(self).inspect_err(|_| {
            self.edits.0.truncate(edits);
            self.parts.truncate(parts);
            self.done = done;
        })
    }

    /// After it the query reads no table.
    pub(crate) fn query(&mut self, id: QueryId) -> Result<()> {
        let query = &self.model[id];
        if !query.is(Trait::Reads) {
            self.done.ctes.extend(&query.outer_ctes);
            return Ok(());
        }
        if self.depth == Depth::Best && (!query.items.is_empty() || !query.arms.is_empty()) {
            let Err(mut why) = self.attempt(|it| it.whole(id)) else {
                return Ok(());
            };
            if query.is(Trait::Grouped) {
                match self.attempt(|it| it.groups(id)) {
                    Ok(()) => return self.below(id, &[]),
                    Err(other) => why = other,
                }
            }
            self.reasons.extend((!query.items.is_empty()).then_some(why.what));
        }
        let left = self.tables(id, &query.items)?;
        self.below(id, &left)
    }

    /// Cuts the subqueries that the rest of a query still has, and these items.
    fn below(&mut self, id: QueryId, items: &[ItemId]) -> Result<()> {
        let (model, query) = (self.model, &self.model[id]);
        query.arms.iter().try_for_each(|it| self.query(*it))?;
        self.items_in_place(items)?;
        let arguments = items.iter().map(|it| model[*it].expression());
        for node in query.all_expressions().chain(arguments).flat_map(own_nodes) {
            let Some(subquery) = self.open_subquery(node) else {
                continue;
            };
            let is_test = matches!(model[subquery].role, Role::Exists) && model[subquery].is(Trait::Reads);
            match is_test && self.placer.can_feed(subquery) && self.is_pushed(subquery) {
                true => self.feed(subquery).map(drop)?,
                false => self.query(subquery)?,
            }
        }
        self.ctes(id, |cutter, cte| match cutter.done.fed.contains_key(&cte) {
            true => Ok(()),
            false => cutter.query(cte),
        })
    }

    fn is_pushed(&self, id: QueryId) -> bool {
        self.depth == Depth::Best && self.placer.query(id).is_ok()
    }

    fn open_subquery(&self, node: Node<'_>) -> Option<QueryId> {
        let is_open = subquery_location(node).is_some_and(|at| !self.edits.is_replaced(at));
        self.model
            .subquery(node)
            .filter(|it| is_open && !self.done.fed.contains_key(it))
    }

    fn items_in_place(&mut self, items: &[ItemId]) -> Result<()> {
        for item in items {
            match self.model[*item].source {
                Source::Query(query) => self.query(query)?,
                Source::Cte(cte) => drop(self.done.ctes.insert(cte)),
                Source::Table(_) | Source::Function => {}
            }
        }
        Ok(())
    }

    /// Later ones name earlier ones. One that only parts have named becomes empty.
    fn ctes(&mut self, id: QueryId, cut: impl Fn(&mut Self, QueryId) -> Result<()>) -> Result<()> {
        for &cte in self.model[id].ctes.iter().rev() {
            match self.model[cte].role {
                Role::Cte(it, false) if !self.done.ctes.contains(&cte) => {
                    let empty = format!("{} AS (SELECT)", quoted(it.ctename().unwrap_or_default()));
                    self.edits.replace(self.definition(cte)?, empty);
                }
                Role::Cte(..) | Role::Other | Role::Arm | Role::Exists => cut(self, cte)?,
            }
        }
        Ok(())
    }

    /// From the name of a `WITH` query to its closing bracket.
    fn definition(&self, cte: QueryId) -> Result<Span> {
        let Role::Cte(it, _) = self.model[cte].role else {
            return Err(Refusal::spelling());
        };
        let start = usize::try_from(it.location).unwrap_or_default();
        let mut pieces = self.text.pieces_at(start).skip(1);
        pieces.find(|it| self.text.sql[it.clone()].eq_ignore_ascii_case("as"));
        let body = pieces.find(|it| self.text.sql[it.clone()].starts_with('('));
        Ok(start..body.ok_or_else(Refusal::spelling)?.end)
    }

    /// Makes the edits that a piece needs in a cell. That comes before it is taken from the text.
    pub(crate) fn provide(&mut self, needs: &Needs) -> Result<()> {
        needs.fed.iter().try_for_each(|it| self.feed(*it).map(drop))?;
        for &anchor in &needs.anchors {
            if let Some(filter) = self.filter(anchor)?
                && self.done.anchors.insert(anchor)
            {
                self.add_filter(self.model[anchor].level, &filter)?;
            }
        }
        Ok(())
    }

    fn filter(&self, item: ItemId) -> Result<Option<String>> {
        require(!self.model[item].is_hidden, "the alias of a join hides a shard key")?;
        self.key_filter(item)
    }

    /// What hides the strays of a table or a view, where that has its name. A subquery has an anchor of its own.
    fn key_filter(&self, item: ItemId) -> Result<Option<String>> {
        if !matches!(self.model[item].source, Source::Table(_)) {
            return Ok(None);
        }
        let keys = self.placer.item(item)?.keys;
        let named = keys
            .iter()
            .filter(|(_, key)| !key.is_weak)
            .find_map(|&(at, key)| Some(is_served(&self.model.name_of(Column { item, at })?, key.key_type)));
        Ok(Some(
            named.unwrap_or_else(|| "(SELECT synapse.refuse_strays())".to_owned()),
        ))
    }

    fn add_filter(&mut self, id: QueryId, filter: &str) -> Result<()> {
        let clauses = self.clauses(id)?;
        let (span, before, after) = match (clauses.get("where"), self.model[id].select()) {
            (Ok(it), _) => (it.content.clone(), " (", format!(") AND {filter} ")),
            (Err(_), Some(_)) => (clauses.get("from")?.content.clone(), "", format!(" WHERE {filter} ")),
            (Err(_), None) => (self.before_returning()?, "", format!(" WHERE {filter} ")),
        };
        self.edits
            .wrap(span, Bit::Strays(before.to_owned()), Bit::Strays(after));
        Ok(())
    }

    /// Returns its number. Equal pieces become one part, so that `GROUP BY` still matches them.
    fn add_part(&mut self, mut part: Part, needs: &Needs) -> Result<usize> {
        let mut ctes = Vec::new();
        for &cte in &needs.ctes {
            ctes.push(self.definition(cte)?);
        }
        ctes.sort_by_key(|it| it.start);
        if !ctes.is_empty() {
            let ctes = Sql::join(ctes.into_iter().map(|it| self.piece(it)), ", ");
            part.sql = sql!["WITH ", ctes, " SELECT * FROM (", part.sql, ") AS synapse_part"];
        }
        part.stage = part.sql.parts().map(|it| self.parts[it].stage + 1).max().unwrap_or(0);
        part.tables = Vec::from_iter(needs.tables.iter().map(String::as_str)).join(", ");
        let is_same = |it: &Part| {
            it.sql == part.sql && it.site == part.site && (it.site != Site::Rest || !self.has_volatile_call())
        };
        let is_sampled = self
            .model
            .items
            .iter()
            .any(|it| matches!(it.node, Node::RangeTableSample(_)));
        Ok(self
            .parts
            .iter()
            .position(is_same)
            .filter(|_| !is_sampled)
            .unwrap_or_else(|| {
                self.parts.push(part);
                self.parts.len() - 1
            }))
    }

    fn has_volatile_call(&self) -> bool {
        let is_volatile =
            |it| matches!(it, Node::FuncCall(it) if self.placer.facts.function(function_name(it)).is_volatile);
        nodes(self.model[QueryId(0)].node, |_| true).any(is_volatile)
    }

    /// Has a subquery answered once, and puts its rows in its place. Returns that part.
    fn feed(&mut self, id: QueryId) -> Result<usize> {
        if let Some(part) = self.done.fed.get(&id) {
            return Ok(*part);
        }
        let (query, span) = (&self.model[id], self.span(id)?);
        let pushed = self.attempt(|it| {
            let placed = it.placer.query(id)?;
            require(it.depth == Depth::Best, "")?;
            it.provide(&placed.needs).map(|()| placed)
        });
        let (site, needs) = match pushed {
            Ok(placed) => (placed.site, placed.needs),
            Err(_) => {
                require(
                    query.outer_ctes.is_empty(),
                    "a subquery that has to run once names a WITH query",
                )?;
                // The relay knows which cell has drawn last, and runs only the rest.
                let mut calls = nodes(query.node, |_| true).filter_map(|it| <&FuncCall>::try_from(it).ok());
                calls.try_for_each(require_no_last_value)?;
                self.query(id)?;
                (self.site_on_rows(&self.piece(span.clone()))?, Needs::default())
            }
        };
        let own = self.piece(span.clone());
        let (own, columns) = match query.role {
            Role::Exists => (sql!["SELECT true FROM (", own, ") AS synapse_part LIMIT 1"], 1),
            Role::Other | Role::Arm | Role::Cte(..) => (own, query.outputs.len()),
        };
        require(columns > 0, "a subquery has no column")?;
        let part = self.add_part(Part::new(own, site, columns, Way::Pushed), &needs)?;
        let outputs = match query.role {
            Role::Exists => Sql::default(),
            Role::Other | Role::Arm | Role::Cte(..) => self.outputs(id)?,
        };
        self.edits.replace(
            span,
            sql!["SELECT ", outputs, " FROM ", Bit::Rows(part, None), " AS synapse_rows"],
        );
        self.done.fed.insert(id, part);
        Ok(part)
    }
}
