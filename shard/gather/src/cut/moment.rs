//! The law **one moment**. Under `READ COMMITTED` the rest of a statement has a later snapshot than its parts, and must not see that.
//!
//! A write cannot be given an earlier snapshot. So a part finds the keys of the rows that meet its conditions, and the write keeps
//! to these. It tests each row once more, as PostgreSQL does with a row that has changed since the snapshot (`EvalPlanQual`).
//! That part locks its rows, so it has the key of each row's latest version.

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
use crate::sql::{Bit, Sql, sql};
use crate::text::{Span, inner, nodes, parse};

const STATEMENT: QueryId = QueryId(0);
const ISOLATE: &str = "Run it under REPEATABLE READ.";

/// Whether a statement has such a node.
fn has_node(statement: &Sql, is_it: impl Fn(Node<'_>) -> bool) -> Result<bool> {
    let tree = parse(&statement.outline())?;
    let root = inner(tree.stmts().next().ok_or_else(Refusal::spelling)?);
    Ok(nodes(root, |_| true).any(is_it))
}

impl Cutter<'_, '_> {
    /// Whether a part reads a table.
    pub(crate) fn has_read(&self) -> bool {
        self.parts.iter().any(|it| it.site != Site::Rest)
    }

    /// Has the write change only rows that the parts' snapshots show, and that meet its conditions there.
    pub(super) fn keep_to_found_rows(&mut self, target: ItemId, table: &Relation) -> Result<()> {
        let (node, name) = (self.model[STATEMENT].node, &table.name);
        let condition = match node {
            Node::UpdateStmt(it) => it.where_clause(),
            Node::DeleteStmt(it) => it.where_clause(),
            Node::MergeStmt(it) => it.join_condition(),
            _ => return Ok(()),
        };
        let (site, strays) = match table.kind {
            Kind::Sharded { .. } => (Site::Split, self.key_filter(target)?),
            Kind::Tenant { shard } => (Site::Shard(shard), None),
            Kind::Main | Kind::Reference | Kind::View { .. } | Kind::Catalog => (Site::Main, None),
        };
        self.require_plain_target(target, table)?;
        // A lock needs the right and the policies of an `UPDATE`.
        let may_lock = matches!(node, Node::UpdateStmt(_)) || table.may_update && !table.has_row_security;
        let keys = match (table.key_columns(), self.model[target].name) {
            // A locked row stays in its place. Only `main` has tables without a key.
            (keys, Some(alias)) if keys.is_empty() && may_lock && site == Site::Main => Some(Vec::from(
                ["tableoid", "ctid"].map(|it| format!("{}.{it}", quoted(alias))),
            )),
            (keys, _) => keys
                .into_iter()
                .map(|at| self.model.name_of(Column { item: target, at }))
                .collect(),
        };
        let keys = keys.filter(|it| !it.is_empty()).ok_or_else(|| {
            Refusal::new(format!("the write reads rows of other cells, and {name} has no key"))
                .hint("Add a primary key, or run it under REPEATABLE READ.")
        })?;
        let (count, keys) = (keys.len(), keys.join(", "));
        let strays = Bit::Strays(strays.map(|it| format!(" AND {it}")).unwrap_or_default());
        let lock = if may_lock { " FOR NO KEY UPDATE" } else { "" };
        let found = sql![self.finder(target, &keys, condition)?, strays.clone(), lock];
        let mut needs = Needs::default();
        needs.tables.insert(name.clone());
        let part = self.add_part(Part::new(found, site, count, Way::Gathered), &needs)?;
        let rows = Bit::Rows(part, None);
        let test = sql![
            format!("({keys}) IN (SELECT * FROM "),
            rows,
            " AS synapse_rows)",
            strays,
            " "
        ];
        if matches!(condition, Node::None) {
            let (whole, clauses) = (self.text.whole(), self.clauses(STATEMENT)?);
            let end = clauses.get("returning").map_or(whole.end, |it| it.before);
            self.edits.wrap(whole.start..end, "", sql![" WHERE ", test]);
        } else {
            self.edits
                .wrap(self.text.expression(condition)?, " (", sql![") AND ", test]);
        }
        Ok(())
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
