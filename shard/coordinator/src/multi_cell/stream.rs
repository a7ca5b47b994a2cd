//! A statement that each cell runs. Their rows are passed on in the order of the cells, as fast as the client takes them.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use synapse_engine_identity::CellName;
use synapse_shard_classify::Verdict;
use synapse_shard_planner::{Ending, Header, Limit, Plan};
use synapse_shard_relay::wire::{FromServer, Response};
use synapse_shard_relay::{InternalExchange, Keep, Results, Room, internal};

use crate::branches::Branches;
use crate::branches::ask::{Cancel, Failure, Until};
use crate::claims;
use crate::multi_cell::run::{Run, refused};
use crate::multi_cell::snapshots::Assignment;
use crate::multi_cell::write::Unproven;
use crate::multi_cell::{Answered, Query, snapshots, write};
use crate::port::{Cells, Connection, Lost};

/// The signature, the flags, and the length of an extension, which PostgreSQL never has.
const BINARY_HEADER_BYTES: usize = 19;
const BINARY_TRAILER: &[u8] = b"\xff\xff";
const COPY_OUT: u8 = b'H';
const COPY_DONE: u8 = b'c';

/// A portal of the client that stands for one in each of several cells.
pub(crate) struct Stream {
    ending: Ending,
    pub(super) verdict: Arc<Verdict>,
    /// The portal's name in the cells.
    pub(super) portal: Vec<u8>,
    /// The cells that may have more rows.
    pub(super) cells: VecDeque<CellName>,
    /// Whether a cell must not begin before the one before it has ended.
    is_in_turn: bool,
    /// How many rows its `LIMIT` still allows.
    left: u64,
    /// Rows that have come before the client has asked for them, and their memory.
    pub(super) waiting: (VecDeque<Vec<u8>>, Arc<Room>),
    /// The statement's command tag, up to the number.
    pub(super) verb: String,
    /// That number, unless it is how many rows the client has got last.
    pub(super) number: Number,
    /// [`Plan::returns_places`].
    pub(super) has_places: bool,
    /// Whether a cell's `COPY` has given its header.
    has_header: bool,
    pub(super) unproven: Option<Box<Unproven>>,
}

#[derive(Clone, Copy)]
pub(super) enum Number {
    OfRows,
    Is(u64),
    None,
}

/// A client's name may fill all 63 bytes.
pub(super) fn portal(query: &Query) -> Vec<u8> {
    let name = query.portal.as_deref().map_or(blake3::hash(b"\0"), blake3::hash);
    format!("synapse_{}", &name.to_hex()[..32]).into_bytes()
}

impl Stream {
    /// A stream of these rows, for which no cell has more.
    pub(super) fn explained(run: &Run, rows: VecDeque<Vec<u8>>) -> Self {
        Stream {
            ending: Ending::Rows(Limit::None),
            verdict: Arc::clone(&run.query.verdict),
            portal: portal(&run.query),
            cells: VecDeque::new(),
            is_in_turn: run.plan.locks,
            left: u64::MAX,
            waiting: (rows, Arc::clone(&run.room)),
            verb: "EXPLAIN".to_owned(),
            number: Number::None,
            has_places: run.plan.returns_places,
            has_header: false,
            unproven: None,
        }
    }
}

pub(super) async fn open(
    branches: &mut Branches<'_, impl Cells>,
    run: &Run,
    assignment: &Assignment,
) -> Result<Stream, Failure> {
    let (ending, cells) = (run.plan.ending, assignment.of_stream.iter().copied().collect());
    let mut stream = Stream {
        ending,
        cells,
        verb: if matches!(ending, Ending::Copy(_)) {
            "COPY "
        } else {
            "SELECT "
        }
        .to_owned(),
        number: Number::OfRows,
        ..Stream::explained(run, VecDeque::new())
    };
    let unread = || {
        refused(
            "the statement needs several cells, and its LIMIT is no plain number",
            "Send an integer.",
        )
    };
    match ending {
        Ending::Rows(Limit::Rows(count)) => stream.left = count,
        Ending::Rows(Limit::Parameter(at)) => stream.left = run.query.bound.count(at).ok_or_else(unread)?,
        Ending::Write => {
            let is_unproven = run.plan.is_unproven && assignment.seen.len() > 1;
            let notes =
                is_unproven && snapshots::can_prove_order(branches, &assignment.of_stream.iter().copied().collect());
            let print = if notes {
                Plan::noting_final_query
            } else {
                Plan::final_query
            };
            let results = match stream.has_places {
                true => Results::ClientsAndText,
                false => Results::Clients,
            };
            for &cell in &assignment.of_stream {
                let own = run.bound(&print(&run.plan, run.parameters(), assignment.strays(cell)), results);
                internal::bind(&mut branches.turn_in(cell)?.binding, &stream.portal, &own);
                branches.answer(cell, Keep::Nothing).await?;
            }
            run.room.clear();
            if is_unproven {
                let (query, seen) = (run.query.clone(), assignment.seen.clone());
                stream.unproven = Some(Box::new(Unproven { query, seen, notes }));
            }
        }
        Ending::Statement | Ending::Rows(Limit::None) | Ending::Copy(_) => {}
    }
    Ok(stream)
}

/// Gives the client so many rows, or all.
pub(super) async fn rows(
    branches: &mut Branches<'_, impl Cells>,
    stream: &mut Stream,
    limit: Option<u64>,
) -> Result<Answered, Failure> {
    if stream.ending == Ending::Write && !stream.cells.is_empty() {
        Box::pin(write::write(branches, stream)).await?;
        Box::pin(claims::check(branches)).await?;
        if stream.has_places {
            write::sort_by_places(&mut stream.waiting.0).ok_or(Failure::Lost)?;
        }
    }
    let (wanted, mut count) = (
        limit
            .filter(|_| !matches!(stream.ending, Ending::Copy(_)))
            .unwrap_or(u64::MAX),
        0,
    );
    while count < wanted
        && let Some(row) = stream.waiting.0.pop_front()
    {
        branches.relay().show(FromServer::DataRow, &row);
        flush(branches).await?;
        count += 1;
    }
    match stream_rows(branches, stream, wanted - count).await {
        Ok(streamed) => count += streamed,
        Err(failure) => return Err(stop_others(branches, failure).await),
    }
    if let Ending::Copy(header) = stream.ending {
        if header == Header::Binary {
            branches.relay().show(FromServer::CopyData, BINARY_TRAILER);
        }
        branches.relay().show(COPY_DONE.into(), &[]);
    }
    let number = match stream.number {
        Number::OfRows => count.to_string(),
        Number::Is(number) => number.to_string(),
        Number::None => String::new(),
    };
    Ok(Answered::Rows((count < wanted).then(|| stream.verb.clone() + &number)))
}

/// Returns how many rows it has passed on. Where all are wanted, all cells begin at once, and wait until they are read.
async fn stream_rows(
    branches: &mut Branches<'_, impl Cells>,
    stream: &mut Stream,
    wanted: u64,
) -> Result<u64, Failure> {
    let (is_at_once, mut count) = (wanted == u64::MAX && !stream.is_in_turn, 0);
    for cell in stream.cells.clone().into_iter().filter(|_| is_at_once) {
        begin(branches, cell, &stream.portal, None).await?;
    }
    while count < wanted
        && let Some(&cell) = stream.cells.front().filter(|_| is_at_once || stream.left > 0)
    {
        let limit = Some((wanted - count).min(stream.left)).filter(|rows| i32::try_from(*rows).is_ok());
        if !is_at_once {
            begin(branches, cell, &stream.portal, limit).await?;
        }
        count += pass_on(branches, cell, stream).await?;
    }
    Ok(count)
}

async fn begin(
    branches: &mut Branches<'_, impl Cells>,
    cell: CellName,
    portal: &[u8],
    limit: Option<u64>,
) -> Result<(), Failure> {
    let mut turn = branches.turn_in(cell)?;
    internal::execute(&mut turn.binding, portal, limit);
    turn.binding.backend.ask("");
    // The server owes nothing, so a few bytes can be sent without reading.
    let branch = branches.connections.get(cell)?;
    let sent = poll_fn(|context| match branch.send(context) {
        Ok(()) if !branch.backend().output().is_empty() => Poll::Pending,
        sent => Poll::Ready(sent),
    });
    sent.await.map_err(|Lost| Failure::Lost)
}

/// Up to the end of what this cell has been asked for.
async fn pass_on(branches: &mut Branches<'_, impl Cells>, cell: CellName, stream: &mut Stream) -> Result<u64, Failure> {
    let (room, mut count, mut has_begun) = (branches.relay().room(usize::MAX), 0, false);
    let (mut exchange, mut is_suspended) = (InternalExchange::keeping(Keep::Messages(Arc::clone(&room))), false);
    branches.connections.activate(cell);
    branches.cells.follow_types(branches.connections.active);
    while branches.connections.active.backend().is_busy() {
        let asker = branches.asker();
        let heard = asker
            .go_on(branches.connections.active, exchange, Until::Rows, Cancel::Allowed)
            .await;
        asker.finish(branches.relay());
        exchange = heard?;
        let relay = branches.relay();
        for message in Response::all(&std::mem::take(&mut exchange.messages)) {
            match (message.tag, stream.ending) {
                (FromServer::RowDescription, _) => relay.hear_columns(message),
                (FromServer::DataRow, _) if stream.left > 0 => {
                    let row = relay.translated(message);
                    relay.show(message.tag, &row);
                    (count, stream.left) = (count + 1, stream.left - 1);
                }
                (FromServer::CopyData, Ending::Copy(header)) => {
                    let is_first = !std::mem::replace(&mut has_begun, true);
                    let data = copied(message.body, header, is_first, is_first && stream.has_header);
                    if let Some(data) = data.filter(|data| !data.is_empty()) {
                        relay.show(message.tag, data);
                    }
                }
                (FromServer::CommandComplete, Ending::Copy(_)) => count = message.count(),
                (FromServer::PortalSuspended, _) => is_suspended = true,
                (tag, _) if u8::from(tag) == COPY_OUT && !stream.has_header => relay.show(tag, message.body),
                _ => {}
            }
        }
        flush(branches).await?;
        room.clear();
    }
    stream.cells.pop_front_if(|_| !is_suspended);
    stream.has_header = true;
    Ok(count)
}

/// Waits until the client has taken enough of its rows.
async fn flush(branches: &mut Branches<'_, impl Cells>) -> Result<(), Failure> {
    branches.relay().release_if_long();
    poll_fn(|context| branches.cells.poll_flush(context))
        .await
        .map_err(|Lost| Failure::Left)
}

/// After an error the other cells' queries are cancelled, and their answers dropped.
async fn stop_others(branches: &mut Branches<'_, impl Cells>, failure: Failure) -> Failure {
    let asker = branches.asker();
    for branch in branches.connections.all_mut() {
        if !branch.backend().is_busy() {
            continue;
        }
        let is_cancelled = branch.cancel().await;
        let rest = asker.go_on(
            branch,
            InternalExchange::keeping(Keep::Nothing),
            Until::Answered,
            Cancel::Never,
        );
        if matches!(failure, Failure::Refused(_)) && (!is_cancelled || matches!(rest.await, Err(Failure::Lost))) {
            return Failure::Lost;
        }
    }
    failure
}

/// What the client gets of a cell's `CopyData`. The binary header comes with the first row, or with the trailer.
fn copied(data: &[u8], header: Header, is_first: bool, is_repeated: bool) -> Option<&[u8]> {
    match header {
        Header::None => Some(data),
        Header::Line => (!is_repeated).then_some(data),
        Header::Binary => {
            let own = if is_first { BINARY_HEADER_BYTES } else { 0 };
            let end = if data.get(own..)? == BINARY_TRAILER {
                own
            } else {
                data.len()
            };
            data.get(if is_repeated { own } else { 0 }..end)
        }
    }
}
