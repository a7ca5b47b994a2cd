//! The law **one moment**. Under `READ COMMITTED` the rest of a statement has a later snapshot than its parts, and must not see that.
//!
//! A write cannot be given an earlier snapshot. So a part finds the keys of the rows that meet its conditions, and the write keeps
//! to these. It tests each row once more, as PostgreSQL does with a row that has changed since the snapshot (`EvalPlanQual`).
//! That part locks its rows, so it has the key of each row's latest version.
//!
//! A write without parts notes the snapshot that it has got, for the endpoint to compare.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::FuncCall;
use pg_raw_parse::raw::{BoolExprType, MergeMatchKind};
use synapse_shard_cut::quoted;

use super::{Cutter, operands};
use crate::facts::{Kind, Relation, function_name};
use crate::model::{Column, ItemId, QueryId, Trait};
use crate::place::{Needs, Site};
use crate::plan::{Ending, Part, Reading, Way};
use crate::refusal::{Refusal, Result, require};
use crate::sql::{Bit, Sql, literal, sql};
use crate::text::{Span, inner, nodes, parse};

const STATEMENT: QueryId = QueryId(0);
const ISOLATE: &str = "Run it under REPEATABLE READ.";
/// A subquery without outer columns runs once, before the first row.
const NOTE: &str = "(SELECT synapse.note_snapshot())";

/// How a part names the latest version of a row, and how the write knows that again.
struct Identity {
    found: Vec<String>,
    lock: String,
    tested: Vec<String>,
}

/// Whether a statement has such a node.
fn has_node(statement: &Sql, is_it: impl Fn(Node<'_>) -> bool) -> Result<bool> {
    let tree = parse(&statement.outline())?;
    let root = inner(tree.stmts().next().ok_or_else(Refusal::spelling)?);
    Ok(nodes(root, |_| true).any(is_it))
}

/// Which rows a statement changes. `None` if it is an `INSERT`.
fn condition(write: Node<'_>) -> Option<Node<'_>> {
    match write {
        Node::UpdateStmt(it) => Some(it.where_clause()),
        Node::DeleteStmt(it) => Some(it.where_clause()),
        Node::MergeStmt(it) => Some(it.join_condition()),
        _ => None,
    }
}

impl Cutter<'_, '_> {
    /// Whether a part reads a table.
    pub(crate) fn has_read(&self) -> bool {
        self.parts.iter().any(|it| it.site != Site::Rest)
    }

    /// Has the write change only rows that the parts' snapshots show, and that meet its conditions there.
    pub(super) fn keep_to_found_rows(&mut self, target: ItemId, table: &Relation) -> Result<()> {
        let Some(condition) = condition(self.model[STATEMENT].node) else {
            return Ok(());
        };
        let site = match table.kind {
            Kind::Sharded { .. } => Site::Split,
            Kind::Tenant { shard } => Site::Shard(shard),
            Kind::Main | Kind::Reference | Kind::View { .. } | Kind::Catalog => Site::Main,
        };
        self.require_plain_target(target, table)?;
        let Identity { found, lock, tested } = self.identity(target, table, site).ok_or_else(|| {
            Refusal::new(format!(
                "the write reads rows of other cells, and {} has no key",
                table.name
            ))
            .hint("Add a primary key, or run it under REPEATABLE READ.")
        })?;
        let strays = self.without_strays(target, site)?;
        let finder = sql![self.finder(target, &found.join(", "), condition)?, strays.clone(), lock];
        let mut needs = Needs::default();
        needs.tables.insert(table.name.clone());
        let part = self.add_part(Part::new(finder, site, found.len(), Way::Gathered), &needs)?;
        let test = sql![
            format!("({}) IN (SELECT * FROM ", tested.join(", ")),
            Bit::Rows(part, None),
            " AS synapse_rows)",
            strays
        ];
        self.add_condition(condition, test)
    }

    /// The write, with a call that notes its snapshot. No edit may follow.
    pub(crate) fn noting_write(&mut self) -> Result<Sql> {
        let query = &self.model[STATEMENT];
        let test = sql![format!("{NOTE} IS NOT NULL")];
        match (condition(query.node), query.items.first(), query.arms.first()) {
            (Some(Node::None), Some(&target), _) => {
                self.edits.undo(&self.before_returning()?);
                self.add_condition(Node::None, sql![test, self.without_strays(target, Site::Split)?])?;
            }
            (Some(condition), ..) => self.add_condition(condition, test)?,
            // A query around its own would make texts of its literals.
            (None, _, Some(&rows)) => self.edits.wrap(self.span(rows)?, "", format!(" OFFSET {NOTE} ")),
            (None, _, None) => return Err(Refusal::spelling()),
        }
        Ok(self.piece(self.text.whole()))
    }

    fn add_condition(&mut self, own: Node<'_>, more: Sql) -> Result<()> {
        match own {
            Node::None => self
                .edits
                .wrap(self.before_returning()?, "", sql![" WHERE ", more, " "]),
            _ => self
                .edits
                .wrap(self.text.expression(own)?, " (", sql![") AND ", more, " "]),
        }
        Ok(())
    }

    /// The text of a write, as far as a `WHERE` could follow.
    pub(super) fn before_returning(&self) -> Result<Span> {
        let (whole, clauses) = (self.text.whole(), self.clauses(STATEMENT)?);
        Ok(whole.start..clauses.get("returning").map_or(whole.end, |it| it.before))
    }

    fn without_strays(&self, target: ItemId, site: Site) -> Result<Bit> {
        let filter = if site == Site::Split {
            self.key_filter(target)?
        } else {
            None
        };
        Ok(Bit::Strays(filter.map(|it| format!(" AND {it}")).unwrap_or_default()))
    }

    fn identity(&self, target: ItemId, table: &Relation, site: Site) -> Option<Identity> {
        // A lock needs the right and the policies of an `UPDATE`.
        let is_update = matches!(self.model[STATEMENT].node, Node::UpdateStmt(_));
        let may_lock = is_update || table.may_update && !table.has_row_security;
        let (keys, lock) = (table.key_columns(), " FOR NO KEY UPDATE");
        if may_lock && !keys.is_empty() {
            let name = |at| self.model.name_of(Column { item: target, at });
            let tested = keys.into_iter().map(name).collect::<Option<Vec<_>>>()?;
            // Two such parts lock in one order, wherever their snapshots have the rows.
            let lock = format!(" ORDER BY {}{lock}", tested.join(", "));
            return Some(Identity {
                found: tested.clone(),
                lock,
                tested,
            });
        }
        // A locked row stays in its place.
        let alias = quoted(
            self.model[target]
                .name
                .filter(|_| !matches!(table.kind, Kind::View { .. }))?,
        );
        let mut tested = vec![format!("{alias}.ctid"), format!("{alias}.tableoid")];
        tested.extend((site == Site::Split).then(|| "(SELECT synapse.own_cell())".to_owned()));
        let mut found = tested.clone();
        if !may_lock {
            let table = literal(&table.sql());
            found[0] = format!("synapse.lock_row({table}, {alias}.tableoid, {alias}.ctid)");
        }
        Some(Identity {
            found,
            lock: if may_lock { lock } else { "" }.to_owned(),
            tested,
        })
    }

    fn require_plain_target(&self, target: ItemId, table: &Relation) -> Result<()> {
        let query = &self.model[STATEMENT];
        // A row that has come since would be one without a source.
        let is_by_source = matches!(query.node, Node::MergeStmt(it) if it
            .merge_when_clauses()
            .iter()
            .any(|it| it.match_kind == MergeMatchKind::MERGE_WHEN_NOT_MATCHED_BY_SOURCE));
        let what = "the MERGE reads rows of other cells, and has WHEN NOT MATCHED BY SOURCE";
        require(!is_by_source, what).map_err(|it| it.hint(ISOLATE))?;
        // The policies for SELECT count only for a write that reads a column.
        let mut uses = query.all_expressions().flat_map(|it| self.model.uses(it));
        let what = format!(
            "the write reads rows of other cells, and no column of {}, which has row security",
            table.name
        );
        require(!table.has_row_security || uses.any(|it| it.item() == target), &what).map_err(|it| it.hint(ISOLATE))
    }

    /// The query for these columns of the rows that a write is about. It leaves out what could give two answers.
    fn finder(&self, target: ItemId, keys: &str, condition: Node<'_>) -> Result<Sql> {
        let (whole, span) = (self.text.whole(), self.text.item(self.model[target].node)?);
        let with = match self.model[STATEMENT].ctes.last() {
            Some(last) => self.piece(whole.start..self.definition(*last)?.end),
            None => Sql::default(),
        };
        let (mut own, mut joined) = (Sql::default(), Sql::default());
        let conjuncts = operands(condition, BoolExprType::AND_EXPR).into_iter();
        for node in conjuncts.filter(|it| !matches!(it, Node::None)) {
            let conjunct = sql![" AND ", self.expression(node)?];
            let is_own = self.model.uses(node).iter().all(|it| it.item() == target);
            if self.is_steady(&sql!["SELECT true", conjunct.clone()])? {
                if is_own { &mut own } else { &mut joined }.push(conjunct);
            }
        }
        if joined != Sql::default() {
            let from = sql!["SELECT FROM ", self.piece(self.sources(&span)?)];
            if self.is_steady(&from)? {
                own.push(sql![" AND EXISTS (", from, " WHERE true", joined, ")"]);
            }
        }
        let is_steady = self.is_steady(&sql![with.clone(), " SELECT"])?;
        let what = "the write reads rows of other cells, and a WITH query could give two answers";
        require(is_steady, what).map_err(|it| it.hint(ISOLATE))?;
        Ok(sql![
            with,
            format!(" SELECT {keys} FROM "),
            self.piece(span),
            " WHERE true",
            own
        ])
    }

    /// What stands behind `FROM` or `USING`.
    fn sources(&self, target: &Span) -> Result<Span> {
        let query = &self.model[STATEMENT];
        if let Node::MergeStmt(it) = query.node {
            return self.text.item(it.source_relation());
        }
        let from = self.clauses(STATEMENT)?.get("from")?.content.clone();
        match query.node {
            Node::DeleteStmt(_) => {
                let using = self.text.pieces_at(target.end).next().ok_or_else(Refusal::spelling)?;
                Ok(using.end..from.end)
            }
            _ => Ok(from),
        }
    }

    fn is_steady(&self, statement: &Sql) -> Result<bool> {
        let may_differ = |node: Node<'_>| match node {
            Node::FuncCall(it) => self.is_volatile(it) || it.over().is_some(),
            Node::SelectStmt(it) => {
                !matches!([it.limit_count(), it.limit_offset()], [Node::None, Node::None])
                    || it.distinct_clause().iter().any(|it| !matches!(it, Node::None))
            }
            _ => false,
        };
        has_node(statement, may_differ).map(|it| !it)
    }

    fn is_volatile(&self, call: &FuncCall) -> bool {
        self.placer.facts.function(function_name(call)).is_volatile
    }

    /// A function in this piece that reads tables by the snapshot of its statement. A volatile one takes its own on one server too.
    fn reader_in(&self, piece: &Sql) -> Result<Option<String>> {
        let calls = nodes(self.model[STATEMENT].node, |_| true).filter_map(|it| <&FuncCall>::try_from(it).ok());
        let reads = |it: &&FuncCall| self.placer.tables.calls.contains_key(function_name(it)) && !self.is_volatile(it);
        for name in calls.filter(reads).map(function_name) {
            let is_it = |it: Node<'_>| matches!(it, Node::FuncCall(it) if function_name(it) == name);
            if self.reading != Reading::Isolated && self.has_read() && has_node(piece, is_it)? {
                return Ok(Some(name.to_owned()));
            }
        }
        Ok(None)
    }

    /// Who answers a query on the rows of parts. With such a function that is `main`, in the statement of its other parts.
    pub(super) fn site_on_rows(&self, query: &Sql) -> Result<Site> {
        let Some(name) = self.reader_in(query)? else {
            return Ok(Site::Rest);
        };
        match has_node(query, |it| matches!(it, Node::FuncCall(it) if self.is_volatile(it)))? {
            true => Err(reads_later(&name)),
            false => Ok(Site::Main),
        }
    }

    /// Afterwards the rest has no such function.
    pub(crate) fn leave_no_reader(&mut self, ending: Ending) -> Result<()> {
        let Some(name) = self.reader_in(&self.piece(self.text.whole()))? else {
            return Ok(());
        };
        let query = &self.model[STATEMENT];
        let is_plain = query.select().is_some_and(|it| it.locking_clause().is_empty());
        if !is_plain || ending != Ending::Statement || query.is(Trait::Open) || query.outputs.is_empty() {
            return Err(reads_later(&name));
        }
        let span = self.span(STATEMENT)?;
        let own = self.piece(span.clone());
        let site = self.site_on_rows(&own)?;
        let part = self.add_part(
            Part::new(own, site, query.outputs.len(), Way::Pushed),
            &Needs::default(),
        )?;
        let rest = sql![
            "SELECT ",
            self.outputs(STATEMENT)?,
            " FROM ",
            Bit::Rows(part, None),
            " AS synapse_rows"
        ];
        self.edits.replace(span, rest);
        Ok(())
    }
}

fn reads_later(function: &str) -> Refusal {
    let what = format!("{function}() would read its tables at a later moment than the statement reads the cells");
    Refusal::new(what).hint("Write its query into the statement, or run that under REPEATABLE READ.")
}
