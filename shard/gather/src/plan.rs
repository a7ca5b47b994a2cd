//! What is to be done for one statement.

use std::sync::Arc;

use pg_raw_parse::nodes::{CopyStmt, DefElem, SelectStmt};
use pg_raw_parse::raw::{LimitOption, ObjectType};
use pg_raw_parse::{ConstValue, Node};
use synapse_shard_cut::{Obstacle, Route, Tables};

use crate::cut::Cutter;
use crate::expand::{spelled_out, without_views};
use crate::facts::{Facts, Kind};
use crate::model::{ItemId, Model, QueryId, Source, integer};
use crate::place::{Freedom, Placer, Site};
use crate::print::Form;
use crate::refusal::{Refusal, Result, require};
use crate::resolve::resolve;
use crate::sql::Sql;
use crate::text::{Text, inner, nodes, parse};

/// How much a cut tries. If the server does not take one, it gets the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// All that is proven.
    Best,
    /// Each table is a part, with its own conjuncts.
    Tables,
}

/// The reads that each cell may run by itself, in the place of the client's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Spreads {
    /// Their code may change the session, which only one server has.
    Nothing,
    /// `COPY` has no portal that would keep a snapshot.
    Queries,
    /// The transaction has one snapshot in each cell.
    QueriesAndCopies,
}

/// How a statement comes to read all at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// Its transaction has one snapshot in each cell.
    Isolated,
    /// A write that needs no rows of other cells reads in its own, and is [`Plan::is_unproven`]. Any other is `Gathered`.
    InCells,
    /// Parts read all that a write reads, and find the rows that it changes.
    Gathered,
}

/// The routes over several cells. Each costs more than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Way {
    /// Each cell runs the statement.
    Spread,
    /// Each part is a whole query, or has partial aggregates.
    Pushed,
    /// Rows of tables travel.
    Gathered,
}

/// What runs when the parts are answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// One statement on one server, in the place of the client's.
    Statement,
    /// A query in each cell. Their rows are passed on.
    Rows(Limit),
    /// The same for `COPY TO`.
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
    /// That of the binary format, which has a trailer too.
    Binary,
}

/// The `EXPLAIN` before a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explain {
    /// With its options.
    pub words: String,
    /// Whether the statement runs.
    pub analyzes: bool,
    /// Or else its format is text.
    pub is_json: bool,
}

/// What a column of a part has to be, or else the cut does not hold.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Demand {
    /// A sum that `avg` would divide.
    Number,
    /// Its equal values compare alike with anything.
    PlainEquality,
}

/// A query whose rows the rest gets, or a later part.
#[derive(Clone, Debug)]
pub struct Part {
    /// Who answers it.
    pub site: Site,
    /// It reads only parts of earlier stages.
    pub stage: usize,
    /// The names of its tables, for people.
    pub tables: String,
    /// Its shard keys, once all forms are known.
    pub route: Arc<Route>,
    /// How many columns it has.
    pub columns: usize,
    pub(crate) sql: Sql,
    pub(crate) way: Way,
    pub(crate) demands: Vec<(usize, Demand)>,
    pub(crate) forms: Vec<Form>,
}

impl Part {
    pub(crate) fn new(sql: Sql, site: Site, columns: usize, way: Way) -> Self {
        Part {
            site,
            stage: 0,
            tables: String::new(),
            route: Arc::default(),
            columns,
            sql,
            way,
            demands: Vec::new(),
            forms: Vec::new(),
        }
    }
}

/// A statement that has been cut. It is complete after [`Plan::question`] has none left, and [`Plan::finish`].
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Plan {
    /// Each comes after those that it reads.
    pub parts: Vec<Part>,
    /// What runs after them.
    pub ending: Ending,
    /// The shard keys of the rest.
    pub route: Arc<Route>,
    /// Whether it locks or writes rows of sharded tables.
    pub locks: bool,
    /// Whether it is an `INSERT`, `UPDATE`, `DELETE` or `MERGE`.
    pub is_write: bool,
    /// Whether each cell takes its snapshot only when it writes. The caller has to prove that these agree.
    pub is_unproven: bool,
    /// Whether it is an `EXECUTE`, whose own text says nothing of what it does.
    pub is_prepared: bool,
    /// If the client has asked for that.
    pub explain: Option<Explain>,
    /// What has prevented a better route.
    pub reasons: Vec<String>,
    /// The statement's own query. The server has to describe that of the rest alike.
    pub query: String,
    pub(crate) rest: Sql,
    pub(crate) query_of_rest: Sql,
    /// The rest of a write that is unproven, if its text has a place for the call that notes its snapshot.
    pub(crate) noting_rest: Option<Sql>,
    /// `COPY` takes no parameters.
    pub(crate) is_copy: bool,
    pub(crate) divides_rows: bool,
}

impl Plan {
    /// Cuts a text of one statement, which the server has accepted.
    ///
    /// # Errors
    /// If no cut at this depth is proven to give the answer of one server.
    pub fn of(
        sql: &str,
        facts: &Facts,
        tables: &Tables,
        depth: Depth,
        spreads: Spreads,
        reading: Reading,
    ) -> Result<Self> {
        let first = Plan::cut(sql, facts, tables, depth, spreads, reading)?;
        let has_read = first.parts.iter().any(|it| it.site != Site::Rest);
        // `EXPLAIN ANALYZE` is not run a second time.
        let analyzes = first.explain.as_ref().is_some_and(|it| it.analyzes);
        if reading != Reading::InCells || !first.is_write || !(has_read || analyzes) {
            return Ok(first);
        }
        let mut plan = Plan::cut(sql, facts, tables, depth, spreads, Reading::Gathered)?;
        if plan.parts.len() > first.parts.len() {
            plan.reasons
                .push("under READ COMMITTED this write reads all by parts, which have one moment".to_owned());
        }
        Ok(plan)
    }

    fn cut(
        sql: &str,
        facts: &Facts,
        tables: &Tables,
        depth: Depth,
        spreads: Spreads,
        reading: Reading,
    ) -> Result<Self> {
        let (explain, sql) = explained(sql)?;
        let (sql, is_prepared) = (spelled_out(sql, facts)?, facts.prepared.is_some());
        let query = {
            let (tree, text) = (parse(&sql)?, Text::new(&sql)?);
            let own = inner(tree.stmts().next().ok_or(Obstacle::Unparsed)?);
            sql[text.query(own).unwrap_or_else(|_| text.whole())].to_owned()
        };
        let sql = without_views(sql, facts, tables)?;
        let (tree, text) = (parse(&sql)?, Text::new(&sql)?);
        let statement = tree.stmts().next().ok_or(Obstacle::Unparsed)?;
        require_temporary(statement)?;
        let model = resolve(inner(statement), facts, tables)?;
        require_equal_copies(&model)?;
        let mut cutter = Cutter::new(Placer::new(&model, facts, tables), &text, depth, reading)?;
        let select = model[QueryId(0)].select();
        let spreads = if depth == Depth::Best {
            spreads
        } else {
            Spreads::Nothing
        };
        let ending = match (statement, select) {
            (_, Some(select)) => read(&mut cutter, statement, select, spreads)?,
            (Node::CopyStmt(_), None) => return Err(Refusal::new("COPY needs several cells, and its query writes")),
            (_, None) => cutter.write()?,
        };
        cutter.leave_no_reader(ending)?;
        // The relay has not seen the text behind an `EXECUTE`.
        if is_prepared && ending == Ending::Write {
            let text = synapse_shard_cut::Text {
                sql: &sql,
                literals: &[],
            };
            Route::of(&tree, text, Some(tables)).indivisible.map_or(Ok(()), Err)?;
        }
        let mut reasons = std::mem::take(&mut cutter.reasons);
        reasons.dedup();
        let is_unproven = ending == Ending::Write && reading == Reading::InCells;
        Ok(Plan {
            rest: cutter.piece(text.whole()),
            query_of_rest: cutter.piece(cutter.span(QueryId(0)).unwrap_or_else(|_| text.whole())),
            noting_rest: is_unproven.then(|| cutter.noting_write().ok()).flatten(),
            locks: ending == Ending::Write || select.is_some_and(|it| !it.locking_clause().is_empty()),
            is_copy: matches!(statement, Node::CopyStmt(_)),
            is_write: select.is_none(),
            is_unproven,
            divides_rows: cutter.divides_rows,
            route: Arc::default(),
            parts: cutter.parts,
            is_prepared,
            ending,
            explain,
            reasons,
            query,
        })
    }

    /// Its route. `None` if it has turned out to need one cell.
    #[must_use]
    pub fn way(&self) -> Option<Way> {
        let spread = (self.ending != Ending::Statement).then_some(Way::Spread);
        self.parts.iter().map(|it| it.way).max().or(spread)
    }
}

impl Way {
    /// For people and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Way::Spread => "spread",
            Way::Pushed => "pushed",
            Way::Gathered => "gathered",
        }
    }
}

fn read(cutter: &mut Cutter<'_, '_>, statement: Node<'_>, select: &SelectStmt, spreads: Spreads) -> Result<Ending> {
    let spread = cutter.attempt(|cutter| {
        let ending = match (statement, limit(select)) {
            (Node::SelectStmt(_), Some(limit)) => Ending::Rows(limit),
            (Node::CopyStmt(it), Some(Limit::None))
                if it.filename().is_none() && spreads == Spreads::QueriesAndCopies =>
            {
                Ending::Copy(header(it))
            }
            _ => return Err(Refusal::new("the rows of several cells have to meet")),
        };
        let placed = cutter.placer.unsorted(QueryId(0), Freedom::Random)?;
        require(
            spreads > Spreads::Nothing && placed.site == Site::Split && placed.needs.fed.is_empty(),
            "the query is not split",
        )?;
        cutter.placer.keeps_distinct(QueryId(0), &placed)?;
        cutter.provide(&placed.needs).map(|()| ending)
    });
    match (spread, select.locking_clause().is_empty()) {
        (Ok(ending), _) => Ok(ending),
        (Err(_), true) => cutter.query(QueryId(0)).map(|()| Ending::Statement),
        (Err(_), false) => {
            let placed = cutter.placer.unsorted(QueryId(0), Freedom::None).and_then(|it| {
                require(
                    it.site == Site::Split && !select.sort_clause().is_empty(),
                    "no cell can answer it alone",
                )
            });
            let locked = |why: Refusal| {
                Refusal::new(format!("the statement locks rows of several cells, and {}", why.what))
                    .hint("Read the keys first, and then lock the rows of each table.")
            };
            placed.map_err(locked)?;
            cutter.whole(QueryId(0)).map(|()| Ending::Statement)
        }
    }
}

/// `None` if the rows are sorted, or counted in another way.
fn limit(select: &SelectStmt) -> Option<Limit> {
    let is_plain = select.sort_clause().is_empty() && select.limit_option != LimitOption::LIMIT_OPTION_WITH_TIES;
    match (select.limit_count(), select.limit_offset()) {
        _ if !is_plain => None,
        (Node::None, Node::None) => Some(Limit::None),
        (Node::ParamRef(it), Node::None) => usize::try_from(it.number - 1).ok().map(Limit::Parameter),
        (count, Node::None) => u64::try_from(integer(count)?).ok().map(Limit::Rows),
        _ => None,
    }
}

/// The value of the last option with this name. One without a value is on.
fn option<'a>(all: impl IntoIterator<Item = &'a DefElem>, name: &str) -> Option<String> {
    let value = match all.into_iter().filter(|it| it.defname() == Some(name)).last()?.arg() {
        Node::None => "on".to_owned(),
        Node::Boolean(it) => it.boolval.to_string(),
        Node::Integer(it) => it.ival.to_string(),
        Node::A_Const(it) if let Some(ConstValue::String(text)) = it.val() => text.to_owned(),
        other => other.as_str()?.to_owned(),
    };
    Some(value.to_lowercase())
}

fn is_on(value: Option<String>) -> bool {
    value.is_some_and(|it| !matches!(&*it, "off" | "false" | "0"))
}

fn header(copy: &CopyStmt) -> Header {
    match option(copy.options(), "format").as_deref() {
        Some("binary") => Header::Binary,
        _ if is_on(option(copy.options(), "header")) => Header::Line,
        _ => Header::None,
    }
}

pub(crate) fn explained(sql: &str) -> Result<(Option<Explain>, &str)> {
    let tree = parse(sql)?;
    let Some(Node::ExplainStmt(explain)) = tree.stmts().next() else {
        return Ok((None, sql));
    };
    let (text, format) = (Text::new(sql)?, option(explain.options(), "format"));
    require(
        matches!(format.as_deref(), None | Some("text" | "json")),
        "EXPLAIN needs several cells, and has neither the format TEXT nor JSON",
    )
    .map_err(|it| it.hint("Use one of these."))?;
    let own = text.tail(explain.query())?;
    let explain = Explain {
        words: sql[text.whole().start..own.start].to_owned(),
        analyzes: is_on(option(explain.options(), "analyze")),
        is_json: format.as_deref() == Some("json"),
    };
    Ok((Some(explain), &sql[own]))
}

/// Each node repeats the text of any other new table, and would lack the rows.
fn require_temporary(statement: Node<'_>) -> Result<()> {
    let mut leftmost = std::iter::successors(<&SelectStmt>::try_from(statement).ok(), |it| it.larg());
    let into = match statement {
        Node::CreateTableAsStmt(it) if it.objtype == ObjectType::OBJECT_TABLE => it.into(),
        Node::CreateTableAsStmt(_) => {
            return Err(Refusal::new("a materialised view would read several cells")
                .hint("Fill a table with INSERT ... SELECT."));
        }
        _ => leftmost.find_map(SelectStmt::into_clause),
    };
    let lasts = into
        .and_then(|it| it.rel())
        .is_some_and(|it| it.relpersistence.to_ne_bytes() != *b"t" && it.schemaname() != Some("pg_temp"));
    require(!lasts, "a new table would get rows of several cells")
        .map_err(|it| it.hint("Create the table, and fill it with INSERT ... SELECT."))
}

/// Each cell has its own number for a table, and its own locks on the rows of a reference table.
fn require_equal_copies(model: &Model<'_>) -> Result<()> {
    let top = &model[QueryId(0)];
    let count = |is: &dyn Fn(Node<'_>) -> bool| nodes(top.node, |_| true).filter(|it| is(*it)).count();
    require(
        count(&|it| model.is_table_number(it)) == count(&|it| model.is_table_name(it)),
        "the statement needs several cells, and each has its own tableoid",
    )
    .map_err(|it| it.hint("Write tableoid::regclass."))?;
    for clause in top.select().into_iter().flat_map(SelectStmt::locking_clause) {
        let named = clause.locked_rels();
        let is_locked = |it: &&ItemId| {
            named.is_empty()
                || named
                    .iter()
                    .any(|of| matches!(of, Node::RangeVar(of) if of.relname() == model[**it].name))
        };
        require(
            !top.items.iter().filter(is_locked).any(|it| may_have_copies(model, *it)),
            "the statement locks rows of a reference table, and needs other cells than main",
        )
        .map_err(|it| {
            it.hint("Name the sharded tables after FOR UPDATE OF, and lock the others by a statement of their own.")
        })?;
    }
    Ok(())
}

fn may_have_copies(model: &Model<'_>, item: ItemId) -> bool {
    match model[item].source {
        Source::Table(it) => matches!(it.kind, Kind::Reference | Kind::View { .. }),
        Source::Query(it) => model[it].items.iter().any(|it| may_have_copies(model, *it)),
        Source::Cte(_) | Source::Function => false,
    }
}
