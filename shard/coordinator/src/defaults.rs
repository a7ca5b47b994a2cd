//! Finds the defaults that read the clock, for a write outside of its transaction's first cell.
//!
//! As a rule the route has them. A server is asked where the catalogue cannot know: after a schema change, for a view, for a role's
//! rights to single columns, and for the columns of a `SELECT *`. `engine/setup/sql/shard/defaults.sql` is the server's side.

use std::collections::VecDeque;
use std::sync::Arc;

use synapse_shard_classify::Verdict;
use synapse_shard_oids::FIRST_USER_OID;
use synapse_shard_relay::settings::from_hex;
use synapse_shard_relay::wire::{FromServer, Response};
use synapse_shard_relay::{Arguments, Problem, Sent, Stalled};
use synapse_shard_router::Schema;
use synapse_shard_sql::{Defaults, Redirects, TimedColumns, TimedTable, TimedTables, hidden_widths};

use crate::decide::is_utf8;
use crate::dispatcher::Turn;
use crate::one_cell;
use crate::others::kept;

const COLUMNS: &str = "SELECT * FROM synapse.timed_columns_in_hex(pg_catalog.to_regclass($1), $2)";
const WIDTH: &str = "SELECT synapse.width_of_source(pg_catalog.to_regclass($1), $2, $3, $4)";

/// What a server is asked about the statement at the cursor.
#[derive(Debug)]
pub(crate) struct Asking {
    tables: TimedTables,
    /// For each question that lacks its answer: the place of its table.
    open: VecDeque<usize>,
    /// Whether two sources of one table have other widths.
    has_two_widths: bool,
}

impl Asking {
    /// The tables with such defaults, once all answers have come.
    pub(crate) fn answer(&self) -> Option<&TimedTables> {
        self.open.is_empty().then_some(&self.tables)
    }

    /// Returns whether the message belongs to an answer.
    pub(crate) fn hear(&mut self, message: Response<'_>) -> bool {
        let Some(table) = self.open.front().map(|at| &mut self.tables[*at]) else {
            return false;
        };
        let text = |hex: &str| String::from_utf8(from_hex(hex)?).ok();
        if message.tag == FromServer::DataRow {
            match Vec::from_iter(message.values())[..] {
                [Some(name), default] => {
                    let column = (text(name).unwrap_or_default(), default.and_then(text));
                    Arc::make_mut(&mut table.columns).push(column);
                }
                [Some(width)] => {
                    let width = width.parse().ok();
                    self.has_two_widths |= table.width.is_some() && table.width != width;
                    table.width = width;
                }
                _ => {}
            }
        } else if message.tag == FromServer::CommandComplete {
            self.open.pop_front();
            if self.open.is_empty() {
                self.tables.retain(|table| !table.columns.is_empty());
            }
        }
        true
    }
}

/// Whether the catalogue's defaults hold for the transaction, and can stand in the client's texts.
pub(crate) fn is_catalogue_valid(turn: &Turn<'_>) -> bool {
    is_schema_known(turn) && is_utf8(turn.binding.relay)
}

/// Holds a statement back until its defaults are known, if the cell in use is not the first.
pub(crate) fn know(turn: &mut Turn<'_>, verdict: Option<&Verdict>, statement: &Arguments<'_>) -> Sent {
    let is_due = turn.is_in_further_cell() && !turn.has_failed();
    let Some(defaults) = verdict.and_then(|it| Some(&it.route.as_ref().filter(|_| is_due)?.defaults)) else {
        return Ok(());
    };
    ask(turn, defaults, statement)?;
    match defaults.left_by_copy(timed(turn, defaults)).map(cannot_time_copy) {
        Some(problem) => turn.binding.refuse_statement(problem),
        None => Ok(()),
    }
}

/// A text for the cell in use, with the defaults that [`know`] has found.
pub(crate) fn spelled(turn: &Turn<'_>, defaults: &Defaults, sql: &[u8]) -> Option<Vec<u8>> {
    let timed = Some(timed(turn, defaults)).filter(|timed| turn.is_in_further_cell() && !timed.is_empty());
    timed.map(|timed| Redirects::DEFAULTS.apply(sql, timed).sql)
}

/// The verdict with its true defaults, for a statement that may write in any cell.
pub(crate) fn learn(
    turn: &mut Turn<'_>,
    verdict: &Arc<Verdict>,
    statement: &Arguments<'_>,
) -> Result<Arc<Verdict>, Stalled> {
    let mut verdict = Arc::clone(verdict);
    let Some(route) = verdict.route.clone() else {
        return Ok(verdict);
    };
    let (defaults, first) = (&route.defaults, turn.state.first_branch().unwrap_or(turn.cell()));
    let stays = first.is_main() && is_catalogue_valid(turn) && defaults.targets.iter().all(|it| it.is_of_main);
    if !stays {
        ask(turn, defaults, statement)?;
    }
    if needs_server(turn, defaults)
        && let Some(route) = &mut Arc::make_mut(&mut verdict).route
    {
        Arc::make_mut(route).learn_defaults(timed(turn, defaults).clone());
    }
    Ok(verdict)
}

pub(crate) fn cannot_time_copy(column: &str) -> Problem {
    let what = format!("the default of {column} reads the clock, and this COPY cannot give it the transaction's time");
    Problem::new("0A000", what)
        .detail("The transaction has begun in another cell than the one that would fill the column.")
        .hint("Make the COPY the first statement of its transaction, or put that column into the data.")
}

/// No server is asked about the text behind an `EXECUTE`, which only its plan shows.
pub(crate) fn require_known(turn: &Turn<'_>, defaults: &Defaults) -> Result<(), Problem> {
    if !needs_server(turn, defaults) {
        return Ok(());
    }
    let what = "the EXECUTE writes in several cells, and cannot give its defaults the transaction's time";
    Err(Problem::new("0A000", what).hint("Send the statement itself."))
}

fn is_schema_known(turn: &Turn<'_>) -> bool {
    (turn.state.routing.iter()).all(|it| it.distributed.broadcasting.schema() == Schema::Known)
}

fn needs_server(turn: &Turn<'_>, defaults: &Defaults) -> bool {
    match defaults.timed.is_empty() {
        true => !defaults.targets.is_empty() && !is_schema_known(turn),
        false => defaults.are_unknown || !is_catalogue_valid(turn),
    }
}

fn timed<'a>(turn: &'a Turn<'_>, defaults: &'a Defaults) -> &'a TimedTables {
    const NONE: &TimedTables = &Vec::new();
    match needs_server(turn, defaults) {
        true => (turn.state.progress.defaults.as_deref().and_then(Asking::answer)).unwrap_or(NONE),
        false => &defaults.timed,
    }
}

/// A server of version 0.2.0 cannot answer.
fn ask(turn: &mut Turn<'_>, defaults: &Defaults, statement: &Arguments<'_>) -> Sent {
    if !needs_server(turn, defaults) || !turn.state.server.shows_placement {
        return Ok(());
    }
    turn.binding.drain()?;
    if let Some(asking) = &turn.state.progress.defaults {
        if !asking.has_two_widths {
            return Ok(());
        }
        let what = "the text has several INSERT ... SELECT * for one table, which fill different columns";
        let problem = Problem::new("0A000", what).hint("Name the columns of each INSERT.");
        return turn.binding.refuse_statement(problem);
    }
    // This branch may lack the latest role or search path.
    if !one_cell::go_to(turn, turn.cell())? || turn.has_failed() {
        return Ok(());
    }
    let mut tables = TimedTables::new();
    for target in &defaults.targets {
        let inserts: &[u8] = if target.inserts { b"t" } else { b"f" };
        turn.binding
            .ask_bound(&kept(COLUMNS, &[target.sql.as_bytes(), inserts]));
        let (name, columns, width) = (target.name.clone(), TimedColumns::default(), None);
        tables.push(TimedTable { name, columns, width });
    }
    let mut open = VecDeque::from_iter(0..tables.len());
    // Each server has its own numbers for the application's types.
    let known = |number: &u32| if *number < FIRST_USER_OID { *number } else { 0 }.to_string();
    let types = format!("{{{}}}", Vec::from_iter(statement.types.iter().map(known)).join(","));
    for (at, [before, after]) in hidden_widths(statement.sql, &tables) {
        let table = defaults.targets[at].sql.as_bytes();
        turn.binding
            .ask_bound(&kept(WIDTH, &[table, before, after, types.as_bytes()]));
        open.push_back(at);
    }
    turn.binding.end_own_transaction();
    turn.state.progress.defaults = Some(Box::new(Asking {
        tables,
        open,
        has_two_widths: false,
    }));
    Err(Stalled)
}
