//! A text as the statements that it consists of, so that each can go to its own cells (decision 44).
//!
//! A `DO` block without conditions is such a text too, and so is a statement that fills a table or a materialised view.

use pg_raw_parse::nodes::{CreateTableAsStmt, DoStmt, IntoClause, SelectStmt};
use pg_raw_parse::raw::{ObjectType, TransactionStmtKind as Kind};
use pg_raw_parse::{Node, StmtList};

use crate::pieces::{Piece, pieces};
use crate::tree::{is_temporary, nodes, offset, relation_sql};
use crate::{Broadcast, Route, Tables, Text, literal, tokens};

/// The function that keeps the rows for the next `REFRESH`.
pub const STAGE_ROWS: &str = "stage_rows";
/// The first words of the statements of a block that mean the same outside of it.
const CHANGES: [&str; 7] = ["create", "alter", "drop", "truncate", "comment", "grant", "revoke"];
/// Each of these becomes a block of its own.
const OF_PLPGSQL: [&str; 3] = ["raise", "perform", "null"];

/// The statements that run in the place of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// In their order.
    pub steps: Vec<ScriptStep>,
    /// When the text cannot run as a whole.
    pub need: ScriptNeed,
}

/// When a text has to run as its script. Each includes the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScriptNeed {
    /// Its route says so.
    ByRoute,
    /// Another cell than `main` has shards.
    WithShards,
    /// It changes all cells, and has several transactions.
    Always,
}

/// One statement of a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptStep {
    /// Its text.
    pub sql: String,
    /// Its offset in the client's text, in characters. `None` for a statement that the endpoint has written.
    pub start: Option<usize>,
    /// The command tag that the client gets.
    pub tag: StepTag,
    /// What it does to its transaction.
    pub role: StepRole,
}

/// The command tag of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepTag {
    /// The server's.
    Own,
    /// None.
    Hidden,
    /// `DO`.
    Do,
    /// `SELECT`, with the server's number.
    Select,
    /// `SELECT 1`. If the step returns no row, the client gets one whose last column says that its key exists.
    Caught,
}

/// What a step does to its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepRole {
    /// It runs within one.
    Inside,
    /// `BEGIN`.
    Begins,
    /// A plain `COMMIT`.
    Commits,
    /// It ends it in another way.
    Ends,
}

impl Script {
    /// `None` if the text is one statement that stays as it is, or has a `COPY` that reads from the client.
    pub(crate) fn of(tree: &StmtList, sql: &str, route: &Route, tables: &Tables) -> Option<Self> {
        let (mut steps, mut need, mut seen) = (Vec::new(), ScriptNeed::ByRoute, (0, 0));
        if sql.contains(char::REPLACEMENT_CHARACTER) || tree.len() == 1 && !tree.stmts().all(may_expand) {
            return None;
        } else if let Some(insert) = caught_insert(sql).filter(|it| tree.len() == 3 && uses_shards(it, tables)) {
            let (steps, need) = (vec![step(&insert, StepTag::Caught)], ScriptNeed::WithShards);
            return Some(Script { steps, need });
        }
        for statement in tree {
            let [start, length] = [statement.stmt_location, statement.stmt_len].map(offset);
            let own = sql.get(start..if length == 0 { sql.len() } else { start + length })?;
            seen = (start, seen.1 + sql[seen.0..start].chars().count());
            match (statement.stmt(), expanded(statement.stmt(), own, tables)) {
                (Node::CopyStmt(copy), _) if copy.is_from && copy.filename().is_none() => return None,
                (_, Some(more)) => {
                    steps.extend(more);
                    need = ScriptNeed::WithShards;
                }
                (node, None) => steps.push(ScriptStep {
                    start: Some(seen.1),
                    role: role_of(node),
                    ..step(own, StepTag::Own)
                }),
            }
        }
        let is_frame = |(at, step): (usize, &ScriptStep)| match step.role {
            StepRole::Inside => true,
            StepRole::Begins => at == 0,
            StepRole::Commits => at + 1 == steps.len(),
            StepRole::Ends => false,
        };
        if route.broadcast > Broadcast::Code && !steps.iter().enumerate().all(is_frame) {
            need = ScriptNeed::Always;
        } else if route.uses_changed_schema {
            need = ScriptNeed::WithShards;
        }
        (tree.len() > 1 || need > ScriptNeed::ByRoute).then_some(Script { steps, need })
    }
}

/// Whether only the catalogue can say if a statement has to become several.
pub(crate) fn may_expand(statement: Node<'_>) -> bool {
    match statement {
        Node::DoStmt(block) => statements_of(block).is_some(),
        Node::CreateTableAsStmt(_) | Node::RefreshMatViewStmt(_) => true,
        Node::SelectStmt(select) => select.into_clause().is_some(),
        _ => false,
    }
}

fn step(sql: &str, tag: StepTag) -> ScriptStep {
    ScriptStep {
        sql: sql.to_owned(),
        start: None,
        tag,
        role: StepRole::Inside,
    }
}

fn role_of(statement: Node<'_>) -> StepRole {
    let Node::TransactionStmt(transaction) = statement else {
        return StepRole::Inside;
    };
    match transaction.kind {
        Kind::TRANS_STMT_BEGIN | Kind::TRANS_STMT_START => StepRole::Begins,
        Kind::TRANS_STMT_COMMIT if !transaction.chain => StepRole::Commits,
        Kind::TRANS_STMT_SAVEPOINT | Kind::TRANS_STMT_RELEASE | Kind::TRANS_STMT_ROLLBACK_TO => StepRole::Inside,
        _ => StepRole::Ends,
    }
}

fn uses_shards(sql: &str, tables: &Tables) -> bool {
    let route = pg_raw_parse::parse(sql).map(|tree| Route::without_script(&tree, Text { sql, literals: &[] }, tables));
    route.is_ok_and(|route| !route.needs_no_shard())
}

/// Sequelize's `findOrCreate` runs its `INSERT` in a temporary function, only to catch a duplicate. `ON CONFLICT` does that in any cell.
fn caught_insert(sql: &str) -> Option<String> {
    const HANDLER: &str = " RETURNING * INTO response; EXCEPTION WHEN unique_violation THEN \
        GET STACKED DIAGNOSTICS sequelize_caught_exception = PG_EXCEPTION_DETAIL; END $";
    const END: &str =
        ", testfunc.sequelize_caught_exception FROM pg_temp.testfunc(); DROP FUNCTION IF EXISTS pg_temp.testfunc()";
    let rest = sql.strip_prefix("CREATE OR REPLACE FUNCTION pg_temp.testfunc(OUT response ")?;
    let (insert, rest) = rest.split_once("$ BEGIN INSERT INTO ")?.1.rsplit_once(HANDLER)?;
    let columns = rest.trim_end_matches(';').strip_suffix(END)?;
    let columns = columns
        .split_once("$ LANGUAGE plpgsql; SELECT ")?
        .1
        .replace("(testfunc.response).", "");
    let caught = "NULL::pg_catalog.text AS sequelize_caught_exception";
    Some(format!(
        "INSERT INTO {insert} ON CONFLICT DO NOTHING RETURNING {columns}, {caught}"
    ))
}

/// The steps of a statement that would use sharded rows in `main` alone.
fn expanded(statement: Node<'_>, sql: &str, tables: &Tables) -> Option<Vec<ScriptStep>> {
    let uses_shards = |sql: &str| uses_shards(sql, tables);
    match statement {
        Node::DoStmt(block) => {
            let mut steps = statements_of(block).filter(|steps| steps.iter().any(|step| uses_shards(&step.sql)))?;
            steps.last_mut()?.tag = StepTag::Do;
            Some(steps)
        }
        Node::CreateTableAsStmt(create) if uses_shards(sql) => created_as(create, sql),
        Node::SelectStmt(select) if select.into_clause().is_some() && uses_shards(sql) => selected_into(select, sql),
        // Only the server knows what it reads.
        Node::RefreshMatViewStmt(refresh) if !refresh.skip_data => Some(vec![
            staged(&relation_sql(refresh.relation()?)),
            step(sql, StepTag::Own),
        ]),
        _ => None,
    }
}

/// The planner puts the view's query in the place of its name.
fn staged(view: &str) -> ScriptStep {
    let rows = format!("SELECT synapse.exact_text(pg_catalog.array_agg(CAST(ROW(it.*) AS {view}))) FROM {view} AS it");
    let sql = format!("SELECT WHERE synapse.{STAGE_ROWS}({}, ({rows})) IS NULL", literal(view));
    step(&sql, StepTag::Hidden)
}

/// `None` for a block with a variable, a condition, a loop or a handler.
fn statements_of(block: &DoStmt) -> Option<Vec<ScriptStep>> {
    let part = |name| block.args().iter().find(|part| part.defname() == Some(name));
    let is_plpgsql = part("language").is_none_or(|language| language.arg().as_str() == Some("plpgsql"));
    let source = part("as")?.arg().as_str().filter(|_| is_plpgsql)?;
    let words = tokens(source.as_bytes())?;
    let is =
        |at: &std::ops::Range<usize>, any: &[&str]| any.iter().any(|it| source[at.clone()].eq_ignore_ascii_case(it));
    let [first, within @ .., last] = &words[..] else {
        return None;
    };
    (is(first, &["begin"]) && is(last, &["end"]) && !within.iter().any(|word| is(word, &["found"]))).then_some(())?;
    let statements = within.chunk_by(|one, next| !has_semicolon(&source[one.end..next.start]));
    let of_words = |words: &[std::ops::Range<usize>]| {
        let sql = &source[words[0].start..words.last()?.end];
        if is(&words[0], &OF_PLPGSQL) {
            return Some(step(
                &format!("DO {}", literal(&format!("BEGIN {sql}; END"))),
                StepTag::Hidden,
            ));
        }
        let tree = pg_raw_parse::parse(sql).ok()?;
        let is_same_outside = match tree.stmts().next()? {
            Node::InsertStmt(insert) => insert.returning_clause().is_none(),
            Node::UpdateStmt(update) => update.returning_clause().is_none(),
            Node::DeleteStmt(delete) => delete.returning_clause().is_none(),
            Node::MergeStmt(merge) => merge.returning_clause().is_none(),
            _ => is(&words[0], &CHANGES),
        };
        is_same_outside.then(|| step(sql, StepTag::Hidden))
    };
    statements.map(of_words).collect()
}

/// Between two words there are only blanks, comments and semicolons.
fn has_semicolon(mut gap: &str) -> bool {
    while let Some(token) = crate::Token::first(gap.as_bytes()).filter(|_| !gap.starts_with(';')) {
        gap = &gap[token.length..];
    }
    !gap.is_empty()
}

fn created_as(create: &CreateTableAsStmt, sql: &str) -> Option<Vec<ScriptStep>> {
    (!create.if_not_exists && matches!(create.query(), Node::SelectStmt(_))).then_some(())?;
    let all = pieces(sql.as_bytes(), 0..sql.len())?;
    let is = |piece: &Piece, word| piece.is_word(sql.as_bytes(), word);
    let all = match &all[..] {
        [before @ .., with, data] if is(with, "with") && is(data, "data") => before,
        all => all,
    };
    let word = all.iter().find(|piece| is(piece, "as"))?;
    let query = &sql[word.at.end..all.last()?.at.end];
    let mut steps = filled(&sql[..word.at.start], create.into()?, (create.query(), query))?;
    if create.objtype == ObjectType::OBJECT_MATVIEW {
        let view = relation_sql(create.into()?.rel()?);
        steps.pop();
        steps.extend([
            staged(&view),
            step(&format!("REFRESH MATERIALIZED VIEW {view}"), StepTag::Hidden),
            // These only count the rows for the tag.
            step(
                &format!("DECLARE synapse_view CURSOR FOR SELECT FROM {view}"),
                StepTag::Hidden,
            ),
            step("MOVE ALL synapse_view", StepTag::Select),
            step("CLOSE synapse_view", StepTag::Hidden),
        ]);
    }
    Some(steps)
}

fn selected_into(select: &SelectStmt, sql: &str) -> Option<Vec<ScriptStep>> {
    let (into, all) = (select.into_clause()?, pieces(sql.as_bytes(), 0..sql.len())?);
    let mut words = all.iter().skip_while(|piece| !piece.is_word(sql.as_bytes(), "into"));
    let (first, behind) = (
        words.next()?,
        words.find(|piece| piece.is_word(sql.as_bytes(), "from"))?,
    );
    let table = into.rel().filter(|table| table.relpersistence.to_ne_bytes() == *b"p")?;
    let query = [&sql[..first.at.start], &sql[behind.at.start..all.last()?.at.end]].concat();
    let rows = Node::NodeList(select.from_clause());
    filled(&format!("CREATE TABLE {} ", relation_sql(table)), into, (rows, &query))
}

/// `head` is all before the `AS`.
fn filled(head: &str, into: &IntoClause, (tree, query): (Node<'_>, &str)) -> Option<Vec<ScriptStep>> {
    let table = into.rel().filter(|table| !is_temporary(table) && !into.skip_data)?;
    // The new table could hide one that the query reads.
    let is_hidden =
        |node| matches!(node, Node::RangeVar(it) if it.schemaname().is_none() && it.relname() == table.relname());
    let steps = vec![
        step(&format!("{head}AS {query} WITH NO DATA"), StepTag::Hidden),
        step(&format!("INSERT INTO {} {query}", relation_sql(table)), StepTag::Select),
    ];
    (!nodes(tree, |_| true).any(is_hidden)).then_some(steps)
}
