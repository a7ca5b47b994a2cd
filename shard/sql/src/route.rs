//! The route of a text, from what its statements need.

use std::cell::Cell;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use pg_raw_parse::{Node, StmtList};

use crate::broadcast::body;
use crate::keys::Values;
use crate::located::Seeking;
use crate::script::may_expand;
use crate::split::Split;
use crate::statements::{Does, Router};
use crate::tree::offset;
use crate::{
    Broadcast, ByName, Claims, Defaults, ForwardedTriggers, Key, Located, NewKeys, Obstacle, Redirects, Script, Seed,
    Tables, Text, Upsert, Value, Variables,
};

/// `CURSOR_OPT_HOLD` of `parsenodes.h`.
const WITH_HOLD: i32 = 0x20;

/// What a text needs. Without keys, an obstacle and `main` it runs in any cell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The values of the text's shard keys.
    pub keys: Vec<Key>,
    /// The tenants' tables that the text names.
    pub tenants: Tenants,
    /// Why the text needs all shards.
    pub obstacle: Option<Obstacle>,
    /// How it can do without, if a server finds its rows.
    pub located: Option<Arc<Located>>,
    /// Why the text is refused if it needs several cells.
    pub indivisible: Option<Obstacle>,
    /// A name because of which the text needs the cell `main`.
    pub main: Option<String>,
    /// How the text's rows can be divided among the cells.
    pub split: Option<Split>,
    /// Whether `shard/planner` may plan the text, if it needs several cells.
    pub crossing: Option<Crossing>,
    /// The statements that can run in its place.
    pub script: Option<Arc<Script>>,
    /// Whether it names a relation of the application.
    pub has_tables: bool,
    /// Whether one of its statements does so after another has changed the schema.
    pub uses_changed_schema: bool,
    /// Whether it is a lone query that may ask for the size of a table.
    pub asks_size: bool,
    /// Whether it asks for the id of its transaction, which each cell gives by itself.
    pub asks_transaction_id: bool,
    /// Whether a `WITH` query writes.
    pub writes_in_with: bool,
    /// What the text may change in all cells.
    pub broadcast: Broadcast,
    /// Whether the text runs code that nobody has read. The server of `main` says afterwards if that has read sharded rows.
    pub is_watched: bool,
    /// Of a text that changes all cells: the statements between a first `BEGIN` and a last `COMMIT`, where it has one of these.
    pub body: Option<Range<usize>>,
    /// Whether the text has a statement that each cell has to run by itself, outside of a transaction.
    pub each_cell: bool,
    /// Whether such a statement is `REINDEX`.
    pub reindexes: bool,
    /// Whether the text has one statement.
    pub is_lone: bool,
    /// Whether the text is a lone `EXPLAIN`.
    pub is_explain: bool,
    /// Whether the text only declares a cursor which ends with its transaction.
    pub needs_block: bool,
    /// Whether the text locks a sharded table for reading, as `pg_dump` does long before it reads any.
    pub announces_reads: bool,
    /// Whether the text locks rows. No guard sees that.
    pub locks_rows: bool,
    /// What the text and its code do with the seed of `random()`.
    pub seed: Seed,
    /// The functions that the text calls, and that know only their own server.
    pub redirects: Redirects,
    /// The defaults that it uses, which may call such a function too.
    pub defaults: Defaults,
    /// Whether it reads the clock, and cannot be redirected because it changes the schema.
    pub needs_first_cell: bool,
    /// The unique keys for whose new values the other cells have to search.
    pub claims: Claims,
    /// Its `ON CONFLICT`, if the row that this meets can lie in another cell.
    pub upsert: Option<Upsert>,
    /// Whether an `EXECUTE` may have one.
    pub by_name: ByName,
    /// Whether the table of that `ON CONFLICT` has [`Tables::early_code`], which would find no rows in the other cell.
    pub has_early_code: bool,
    /// Whether it loads a child, so that each cell may have to pick its rows by their parents.
    pub offers_rows: bool,
    /// The shard keys that it changes.
    pub new_keys: NewKeys,
    /// How often it names a sharded table.
    pub sharded_names: usize,
    /// Whether it runs code that uses one.
    pub has_sharded_code: bool,
    /// The triggers that its cell has to forward to `main`, if it may fire one.
    pub forwarded: Option<Arc<ForwardedTriggers>>,
    /// The reference tables on which it takes a lock that a foreign key has to wait for, in any cell.
    pub locked_references: BTreeSet<String>,
    /// The places in the text before which the cell has to check the route. None for a statement that must come first.
    pub checks: Vec<usize>,
    /// Whether the text ends a transaction or a part of one, and with that what a check has locked.
    pub releases: bool,
    /// Each use of a parameter, counted from 0.
    pub parameters: Vec<usize>,
    /// Whether a parameter is a key, or a value by which rows are found, and is used otherwise too.
    pub shares_keys: bool,
    /// Whether the text needs all shards because it has names, and the catalogue is outdated.
    pub is_outdated: bool,
    /// Whether the text changes the schema, and the catalogue is outdated.
    pub overtakes_catalog: bool,
    /// Whether a text with other literals or comments might have another route.
    pub literals_matter: bool,
}

/// A lone statement that has a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crossing {
    /// The cells take their snapshots when the statement is bound.
    Statement,
    /// `COPY TO`. The cells take their snapshots only when it runs, unless its transaction has one.
    Copy,
}

impl Crossing {
    fn of(statement: Node<'_>) -> Option<Self> {
        match statement {
            Node::CopyStmt(copy) => (!copy.is_from).then_some(Crossing::Copy),
            Node::SelectStmt(_)
            | Node::InsertStmt(_)
            | Node::UpdateStmt(_)
            | Node::DeleteStmt(_)
            | Node::MergeStmt(_)
            | Node::DeclareCursorStmt(_)
            | Node::ExplainStmt(_)
            | Node::CreateTableAsStmt(_)
            | Node::ExecuteStmt(_) => Some(Crossing::Statement),
            _ => None,
        }
    }
}

/// The tables of tenants that a text names. The cell resolves these names once more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tenants {
    /// As SQL.
    pub names: BTreeSet<String>,
    /// Whether one has no schema, so that the session's search path decides. Each of the others has given a key.
    pub follows_path: bool,
    /// Whether the text has other names too, whose meaning only the endpoint has looked up.
    pub has_others: bool,
}

impl Route {
    /// The route of a text that the grammar has read. `tables` is `None` while the catalogue is outdated.
    #[must_use]
    pub fn of(tree: &StmtList, text: Text<'_>, tables: Option<&Tables>) -> Self {
        // The grammar has got other bytes than the server will, so its places are of no use.
        if tree.len() > 1 && text.sql.contains(char::REPLACEMENT_CHARACTER) {
            return Route::unparsed();
        }
        let mut route = Route::of_values(tree, text, tables, None);
        if tree.stmts().any(may_expand) {
            route.literals_matter = true;
            route.is_outdated |= tables.is_none();
        }
        route.overtakes_catalog = tables.is_none() && route.broadcast >= Broadcast::Block;
        // Migrations outdate the catalogue, and where their transactions end does not depend on it.
        route.script = match tables {
            None if tree.len() == 1 => None,
            None => Script::of(tree, text.sql, &route, &Tables::default()),
            Some(tables) => Script::of(tree, text.sql, &route, tables),
        }
        .map(Arc::new);
        route
    }

    pub(crate) fn without_script(tree: &StmtList, text: Text<'_>, tables: &Tables) -> Self {
        Route::of_values(tree, text, Some(tables), None)
    }

    /// The values by which a server can find its rows.
    pub fn sought_keys(&self) -> impl Iterator<Item = &Key> {
        (self.located.iter()).flat_map(|located| located.sought.iter().flat_map(|sought| &sought.keys))
    }

    /// Whether the text uses no sharded table, as far as the catalogue knows.
    #[must_use]
    pub fn needs_no_shard(&self) -> bool {
        self.obstacle.is_none() && self.keys.is_empty() && self.tenants.names.is_empty()
    }

    /// The route of a statement of a function. Its variables count as parameters.
    #[must_use]
    pub fn of_body(tree: &StmtList, sql: &str, tables: &Tables, variables: Variables<'_>) -> Self {
        Route::of_values(tree, Text { sql, literals: &[] }, Some(tables), Some(variables))
    }

    fn of_values(tree: &StmtList, text: Text<'_>, tables: Option<&Tables>, variable: Option<Variables<'_>>) -> Self {
        let literals_matter = Cell::new(tree.len() > 1);
        let values = Values {
            text,
            literals_matter,
            variable,
        };
        let mut route = Route::read(tree, &values, tables, None).0;
        let has_locators = tables.is_some_and(|tables| !tables.locators.is_empty());
        if has_locators && route.obstacle.is_some() && route.is_lone && tree.stmts().all(Seeking::suits) {
            let (other, seeking) = Route::read(tree, &values, tables, Some(Seeking::default()));
            route.literals_matter = other.literals_matter;
            route.located = seeking.and_then(|seeking| seeking.located(other)).map(Arc::new);
            route.shares_keys |= shares_sought_keys(&route);
        }
        route
    }

    fn read(
        tree: &StmtList,
        values: &Values<'_>,
        tables: Option<&Tables>,
        seeking: Option<Seeking>,
    ) -> (Self, Option<Seeking>) {
        let (unknown, text) = (Tables::default(), values.text);
        let mut router = Router::new(tables.unwrap_or(&unknown), values);
        router.seeking = seeking;
        let (mut is_checked, lends) = (false, router.tables.loans.is_some());
        for statement in tree {
            let keys = router.keys();
            let before = std::mem::take(&mut router.route.broadcast);
            let does = router.statement(statement.stmt());
            // Only the catalogue tells that a table is temporary.
            if tables.is_none() && matches!(statement.stmt(), Node::DropStmt(drop) if !drop.concurrent) {
                router.broadcasts(Broadcast::Schema, "a schema change");
            }
            let is_broadcast = router.route.broadcast > Broadcast::None;
            router.route.broadcast = router.route.broadcast.max(before);
            let has_table = std::mem::take(&mut router.has_table) && does == Does::UsesRows;
            router.route.has_tables |= has_table;
            router.route.uses_changed_schema |= has_table && before >= Broadcast::Block;
            let has_tenant = std::mem::take(&mut router.has_tenant);
            if std::mem::take(&mut router.sets_sequence) && (!has_tenant || lends) {
                router.needs_main("setval");
            }
            // An earlier statement may have changed the search path.
            is_checked &= !has_tenant;
            let code = router
                .needs_a_key
                .take()
                .filter(|_| router.keys() == keys && !has_tenant);
            router.needs_all(code.map(Obstacle::Code));
            let has_names = std::mem::take(&mut router.has_names);
            if has_names && tables.is_none() {
                router.route.is_outdated = true;
                router.utility();
            }
            match does {
                Does::UsesRows | Does::Other
                    if (is_broadcast || has_names && does == Does::UsesRows)
                        && !std::mem::replace(&mut is_checked, true) =>
                {
                    let start = offset(statement.stmt_location);
                    router.route.checks.push(if tree.len() == 1 { 0 } else { start });
                }
                Does::Releases => (is_checked, router.route.releases) = (false, true),
                Does::UsesRows | Does::Other => {}
            }
        }
        router.watch(tree.stmts().next().filter(|_| tree.len() == 1));
        router.place_broadcast();
        // The next statement would come before them. So outside of `main` such a text runs as its script.
        if router.route.forwarded.is_some() && tree.len() > 1 {
            router.needs_main("the triggers of this text");
        }
        // A block may write anything, and a schema change may make a key for the rows that are there. Neither waits for a catalogue.
        if router.route.broadcast >= Broadcast::Block && tables.is_none_or(|it| it.checked_keys.is_some()) {
            router.route.claims = Claims::All;
        }
        let only = tree.stmts().next().filter(|_| tree.len() == 1);
        router.route.settle_redirects(lends);
        let route = Route {
            split: only.and_then(|statement| router.split(statement)),
            crossing: only.and_then(Crossing::of),
            asks_size: router.route.asks_size && matches!(only, Some(Node::SelectStmt(_))),
            is_explain: matches!(only, Some(Node::ExplainStmt(_))),
            needs_block: matches!(only, Some(Node::DeclareCursorStmt(declare)) if declare.options & WITH_HOLD == 0),
            body: body(tree, text.sql.len()).filter(|_| router.route.broadcast > Broadcast::Code),
            is_lone: only.is_some(),
            shares_keys: shares_keys(&router.route),
            literals_matter: values.literals_matter.get(),
            ..router.route
        };
        (route, router.seeking)
    }

    /// Keeps those that an endpoint can apply. A schema change would store the other calls.
    fn settle_redirects(&mut self, lends: bool) {
        if self.broadcast >= Broadcast::Block {
            let calls_clock = self.redirects.among(Redirects::CLOCK) != Redirects::NONE;
            self.needs_first_cell = calls_clock || !self.defaults.timed.is_empty();
            (self.redirects, self.defaults) = Default::default();
        }
        let known = Redirects::CLOCK
            .with(Redirects::DRAWS, lends)
            .with(Redirects::SETS, lends);
        let has_times = !self.defaults.timed.is_empty() && !self.defaults.are_unknown;
        self.redirects = self.redirects.among(known).with(Redirects::DEFAULTS, has_times);
    }

    /// The route of a text that may do anything.
    #[must_use]
    pub fn unparsed() -> Self {
        Route {
            obstacle: Some(Obstacle::Unparsed),
            main: Some("this statement".to_owned()),
            checks: vec![0],
            releases: true,
            literals_matter: true,
            ..Route::default()
        }
    }
}

fn shares_keys(route: &Route) -> bool {
    let mut as_key = HashMap::<usize, usize>::new();
    for key in &route.keys {
        if let Value::Parameter(at) = key.value {
            *as_key.entry(at).or_default() += 1;
        }
    }
    route.parameters.iter().any(|at| match as_key.get_mut(at) {
        Some(0) => true,
        Some(left) => {
            *left -= 1;
            false
        }
        None => false,
    })
}

fn shares_sought_keys(route: &Route) -> bool {
    let mut used = BTreeSet::new();
    let shared = BTreeSet::from_iter(route.parameters.iter().filter(|at| !used.insert(**at)));
    (route.sought_keys()).any(|key| matches!(key.value, Value::Parameter(at) if shared.contains(&at)))
}
