//! A statement whose `WITH` queries write or lock (decision 45). Each of these is planned as a statement, and becomes a fragment.
//! The later ones find its rows in its place.
//!
//! The law **one moment** holds because every part reads by fragments. A cell answers all of them with the snapshot that it took
//! before the first write, and a lock passes over a row that its own transaction has changed since.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{CommonTableExpr, RangeVar, ReturningClause};
use synapse_shard_sql::tree::{has_limit, is_star, nodes, offset, relation_sql, with_clause};
use synapse_shard_sql::{Events, Shards, Tables, quoted};

use super::{Context, Earlier};
use crate::facts::{RelationFacts, Storage};
use crate::model::{STATEMENT, Trait};
use crate::place::Site;
use crate::plan::{Fragment, Plan, Reading, Spreads, Strategy, Work};
use crate::refusal::{Refusal, Result, require};
use crate::resolve::resolve;
use crate::sql::sql;
use crate::text::{Lexed, TextRange, inner, parse};

const ONE_BY_ONE: &str = "Send each write as a statement of its own. They can share a transaction.";

/// The `WITH` queries so far.
struct Parts<'a> {
    context: Context<'a>,
    /// A query with this trait becomes a fragment, and so does each that could give two answers.
    gathers: Trait,
    /// As the next part has to name them.
    definitions: Vec<String>,
    earlier: Earlier,
    /// The tables that they write, how, and whether a foreign key may act on that.
    written: Vec<(&'a RelationFacts, Events, bool)>,
}

/// `None` unless one of the statement's own `WITH` queries writes or locks.
pub(super) fn plan(sql: &str, mut context: Context<'_>) -> Result<Option<Plan>> {
    let (tree, text) = (parse(sql)?, Lexed::new(sql)?);
    let Some((statement, with)) = tree.stmts().next().and_then(|it| Some((it, with_clause(inner(it))??))) else {
        return Ok(None);
    };
    let writes = with.ctes().iter().any(|cte| target_of(cte.ctequery()).is_some());
    let locks =
        |cte: &CommonTableExpr| matches!(cte.ctequery(), Node::SelectStmt(it) if !it.locking_clause().is_empty());
    if !writes && !with.ctes().iter().any(locks) {
        return Ok(None);
    }
    let what =
        "the statement needs several cells, and its WITH writes or locks beside RECURSIVE, or within another statement";
    require(!with.recursive && with_clause(statement).is_some(), what).map_err(|refusal| refusal.hint(ONE_BY_ONE))?;
    (context.settings.spreads, context.settings.divides_values) = (Spreads::Nothing, true);
    if writes || context.settings.reading == Reading::InCells {
        context.settings.reading = Reading::Gathered;
    }
    let plan = |gathers| {
        let mut parts = Parts {
            context,
            gathers,
            definitions: Vec::new(),
            earlier: Earlier::default(),
            written: Vec::new(),
        };
        let mut end = 0;
        for cte in with.ctes() {
            let is_named = |node| matches!(node, Node::RangeVar(it) if it.relname() == cte.ctename());
            require_read_whole(cte, statement)?;
            let body = text.body_of(cte)?;
            parts.add(cte, &text, body.clone(), nodes(statement, |_| true).any(is_named))?;
            end = body.end;
        }
        parts.note_write(statement)?;
        parts.plan(&sql[end..text.whole().end])
    };
    // A later part that has to run once can name only those that a fragment has.
    let planned = plan(Trait::Unsteady).or_else(|refusal| plan(Trait::Reads).map_err(|_| refusal));
    planned.map(Some)
}

/// A server locks only those rows of a `WITH` query that a `LIMIT` around it asks for. Its fragment would lock all.
fn require_read_whole(cte: &CommonTableExpr, statement: Node<'_>) -> Result<()> {
    let locks_all = matches!(cte.ctequery(), Node::SelectStmt(it) if !it.locking_clause().is_empty() && !has_limit(it));
    let is_named = |node| matches!(node, Node::RangeVar(it) if it.relname() == cte.ctename());
    let limits = |node| matches!(node, Node::SelectStmt(it) if has_limit(it)) && nodes(node, |_| true).any(is_named);
    let what = "the statement needs several cells, and only its server would know which rows a WITH query locks";
    require(!locks_all || !nodes(statement, |_| true).any(limits), what)
        .map_err(|refusal| refusal.hint("Put the LIMIT into the query that has FOR UPDATE or FOR SHARE."))
}

/// `WITH … INSERT … SELECT` as `INSERT … WITH … SELECT`, whose query can run by itself.
pub(super) fn in_inserted_query(sql: &str) -> Result<Option<String>> {
    let (tree, text) = (parse(sql)?, Lexed::new(sql)?);
    let Some(statement @ Node::InsertStmt(insert)) = tree.stmts().next() else {
        return Ok(None);
    };
    let (query, with) = (insert.select_stmt(), with_clause(statement).flatten());
    let Some(last) = with
        .filter(|it| !it.recursive)
        .and_then(|it| it.ctes().iter().next_back())
    else {
        return Ok(None);
    };
    let conflict = insert.on_conflict_clause().map(Node::OnConflictClause);
    let mut behind = conflict
        .into_iter()
        .chain(insert.returning_clause().map(Node::ReturningClause));
    let has_subquery = |clause| nodes(clause, |_| true).any(|node| matches!(node, Node::SubLink(_)));
    if !matches!(with_clause(query), Some(None)) || behind.any(has_subquery) {
        return Ok(None);
    }
    let (end, start) = (text.body_of(last)?.end, text.query(query)?.start);
    Ok(Some(format!("{} {} {}", &sql[end..start], &sql[..end], &sql[start..])))
}

fn target_of(statement: Node<'_>) -> Option<(&RangeVar, Option<&ReturningClause>)> {
    match statement {
        Node::InsertStmt(insert) => Some((insert.relation()?, insert.returning_clause())),
        Node::UpdateStmt(update) => Some((update.relation()?, update.returning_clause())),
        Node::DeleteStmt(delete) => Some((delete.relation()?, delete.returning_clause())),
        Node::MergeStmt(merge) => Some((merge.relation()?, merge.returning_clause())),
        _ => None,
    }
}

impl Parts<'_> {
    /// A statement with the queries so far before it.
    fn with_earlier(&self, statement: &str) -> Result<String> {
        let text = Lexed::new(statement)?;
        let first = text.pieces_at(0).next().ok_or_else(Refusal::spelling)?;
        let earlier = self.definitions.join(", ");
        Ok(match statement[first.clone()].eq_ignore_ascii_case("with") {
            _ if earlier.is_empty() => statement.to_owned(),
            true => format!("WITH {earlier}, {}", &statement[first.end..]),
            false => format!("WITH {earlier} {statement}"),
        })
    }

    fn plan(&self, statement: &str) -> Result<Plan> {
        self.context.plan(self.with_earlier(statement)?, &self.earlier)
    }

    /// The names of a query's columns, and whether it has to become a fragment.
    fn columns_of(&self, query: &str) -> Result<(Option<Vec<String>>, bool)> {
        let tree = parse(&self.with_earlier(query)?)?;
        let query = tree.stmts().next().ok_or_else(Refusal::spelling)?;
        let model = resolve(query, self.context.facts, self.context.tables)?;
        let names = Vec::from_iter(model[STATEMENT].outputs.iter().map(|output| output.name.clone()));
        let is_known = !model[STATEMENT].is(Trait::Open) && !names.is_empty();
        let is_gathered = model[STATEMENT].is(Trait::Unsteady) || model[STATEMENT].is(self.gathers);
        Ok((is_known.then_some(names), is_gathered))
    }

    /// `body` has its brackets.
    fn add(&mut self, cte: &CommonTableExpr, text: &Lexed<'_>, body: TextRange, is_named: bool) -> Result<()> {
        let (head, own) = (
            &text.sql[offset(cte.location)..body.start],
            &text.sql[body.start + 1..body.end - 1],
        );
        let names = match target_of(cte.ctequery()) {
            Some(_) => self.add_write(own)?,
            None if !is_named => return Ok(()),
            None => match self.columns_of(own)? {
                (names, true) => self.add_read(own, names.ok_or_else(unknown_columns)?)?,
                (_, false) => {
                    self.definitions.push(format!("{head}({own})"));
                    return Ok(());
                }
            },
        };
        if !names.is_empty() {
            let columns = Vec::from_iter(names.iter().map(|name| format!("NULL::int AS {}", quoted(name))));
            self.definitions.push(format!("{head}(SELECT {})", columns.join(", ")));
            let name = cte.ctename().unwrap_or_default().to_owned();
            self.earlier.answered.push((name, self.earlier.fragments.len() - 1));
        }
        Ok(())
    }

    fn add_read(&mut self, query: &str, names: Vec<String>) -> Result<Vec<String>> {
        let plan = self.plan(query)?;
        let rows = Fragment::new(plan.final_query.clone(), Site::Session, names.len(), Strategy::Pushed);
        self.earlier.take(plan, rows);
        Ok(names)
    }

    /// Returns the names of its `RETURNING`.
    fn add_write(&mut self, write: &str) -> Result<Vec<String>> {
        let tree = parse(write)?;
        let statement = tree.stmts().next().ok_or_else(Refusal::spelling)?;
        let table = self.note_write(statement)?.ok_or_else(Refusal::spelling)?;
        let site = match table.storage {
            Storage::Sharded { .. } => Site::Split,
            Storage::Main => Site::Main,
            Storage::Tenant { shard } => Site::Shard(shard),
            Storage::Reference | Storage::View { .. } | Storage::Catalog => {
                let what = format!(
                    "the statement needs several cells, and writes {} in a WITH query",
                    table.name
                );
                return Err(Refusal::new(what).hint(ONE_BY_ONE));
            }
        };
        let (mut names, mut shape) = (Vec::new(), None);
        if let Some(query) = returned(statement, &Lexed::new(write)?)? {
            names = self.columns_of(&query)?.0.ok_or_else(unknown_columns)?;
            shape = Some(self.context.with_rows(&self.with_earlier(&query)?, &self.earlier)?);
        }
        let plan = self.plan(write)?;
        let columns = names.len() + usize::from(plan.returns_places);
        let rows = Fragment {
            shape: shape.map(|shape| match plan.returns_places {
                true => sql!["SELECT *, NULL::pg_catalog.text FROM (", shape, ") AS synapse_part"],
                false => shape,
            }),
            needs_all: plan.divides_rows,
            tables: table.name.clone(),
            ..Fragment::new(plan.final_query.clone(), site, columns, Strategy::Pushed).doing(Work::Writes)
        };
        self.earlier.take(plan, rows);
        Ok(names)
    }
}

impl<'a> Parts<'a> {
    /// A server fires the triggers of all parts at the end. Here those of a part come before the next, which must not notice.
    fn note_write(&mut self, statement: Node<'_>) -> Result<Option<&'a RelationFacts>> {
        let Some((target, events)) = Events::of(statement) else {
            return Ok(None);
        };
        let (table, tables) = (self.context.facts.relation(target)?, self.context.tables);
        let is_insert = matches!(statement, Node::InsertStmt(_));
        for (earlier, how, may_cascade) in &self.written {
            let code = tables.of_write(&earlier.name, *how);
            let is_reached = match table.storage {
                Storage::Sharded { .. } | Storage::Tenant { .. } => code.shards != Shards::None,
                _ => code.main || tables.forwarded.has_write(&earlier.name, *how),
            };
            let what = format!(
                "the statement needs several cells, and the triggers or foreign keys of {} would act before it writes {}",
                earlier.name, table.name
            );
            require(
                !is_reached && (is_insert || !may_cascade || !may_refer(table, earlier, tables)),
                &what,
            )
            .map_err(|refusal| refusal.hint(ONE_BY_ONE))?;
        }
        let may_cascade = match statement {
            Node::InsertStmt(_) => false,
            Node::UpdateStmt(_) => tables.has_cascading_keys,
            _ => true,
        };
        self.written.push((table, events, may_cascade));
        Ok(Some(table))
    }
}

/// Whether foreign keys may lead from one table to another. The catalogue has those between sharded tables.
fn may_refer(table: &RelationFacts, other: &RelationFacts, tables: &Tables) -> bool {
    let is_sharded = |table: &RelationFacts| matches!(table.storage, Storage::Sharded { .. });
    if !is_sharded(table) || !is_sharded(other) || !tables.relations.contains_key(&table.name) {
        return std::mem::discriminant(&table.storage) == std::mem::discriminant(&other.storage);
    }
    let (mut open, mut seen) = (vec![&table.name], Vec::new());
    while let Some(name) = open.pop() {
        let all = tables.relations.get(name).into_iter().flatten();
        let keys = all
            .filter_map(|it| it.distribution.sharded())
            .flat_map(|it| &it.foreign_keys);
        for parent in keys.map(|key| &key.table.1) {
            if !seen.contains(&parent) {
                seen.push(parent);
                open.push(parent);
            }
        }
    }
    seen.contains(&&other.name)
}

/// A query with the columns that a write returns.
fn returned(write: Node<'_>, text: &Lexed<'_>) -> Result<Option<String>> {
    let Some((target, Some(returning))) = target_of(write) else {
        return Ok(None);
    };
    let alias = target.alias().and_then(|alias| alias.aliasname());
    let mut from = vec![relation_sql(target) + &alias.map(|name| format!(" AS {}", quoted(name))).unwrap_or_default()];
    let clauses = text.clauses(&text.whole());
    let others = match write {
        Node::UpdateStmt(update) => Vec::from_iter(update.from_clause()),
        Node::DeleteStmt(delete) => Vec::from_iter(delete.using_clause()),
        Node::InsertStmt(_) => Vec::new(),
        _ => {
            return Err(
                Refusal::new("the statement needs several cells, and a MERGE in its WITH returns rows")
                    .hint(ONE_BY_ONE),
            );
        }
    };
    let is_bare_star = |node| matches!(node, Node::ResTarget(it) if matches!(it.val(), Node::ColumnRef(all) if is_star(it.val()) && all.fields().len() == 1));
    // Gathered tables that a cell has joined would show the columns of their fragment.
    let is_joined = others.len() > 1 || others.iter().any(|it| matches!(it, Node::JoinExpr(_)));
    require(
        !is_joined || !returning.exprs().iter().any(is_bare_star),
        &unknown_columns().what,
    )?;
    for other in others {
        from.push(text.sql[text.item(other)?].to_owned());
    }
    let with = match with_clause(write)
        .flatten()
        .and_then(|with| with.ctes().iter().next_back())
    {
        Some(last) => &text.sql[..text.body_of(last)?.end],
        None => "",
    };
    let list = &text.sql[clauses.get("returning")?.content.clone()];
    Ok(Some(format!("{with} SELECT {list} FROM {}", from.join(", "))))
}

fn unknown_columns() -> Refusal {
    Refusal::new("only the server knows the columns of a WITH query that writes or locks").hint("Name them.")
}
