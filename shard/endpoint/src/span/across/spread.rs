//! A statement that each cell runs. Their rows are passed on in the order of the cells, as fast as the client takes them.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use synapse_engine_identity::CellName;
use synapse_shard_classify::Verdict;
use synapse_shard_gather::{Ending, Header, Limit, Plan};
use synapse_shard_relay::wire::{FromServer, Response};
use synapse_shard_relay::{Across, Aside, Keep, Outcome, Results, Room};

use super::snapshots::Places;
use super::write::Unproven;
use super::{Branches, Run, refused};
use crate::pump::write;
use crate::span::ask::{Asker, Failure, Until};

/// The signature, the flags, and the length of an extension, which PostgreSQL never has.
const BINARY_HEADER_BYTES: usize = 19;
const BINARY_TRAILER: &[u8] = b"\xff\xff";
const COPY_OUT: u8 = b'H';
const COPY_DONE: u8 = b'c';

pub(in crate::span) struct Spread {
    ending: Ending,
    pub(super) verdict: Arc<Verdict>,
    /// Its name in the cells.
    pub(super) portal: Vec<u8>,
    /// Those that may have more rows.
    pub(super) cells: VecDeque<CellName>,
    /// Whether a cell must not begin before the one before it has ended.
    is_in_turn: bool,
    /// How many rows its `LIMIT` still allows.
    left: u64,
    /// Rows that have come before the client has asked for them, and their memory.
    pub(super) waiting: (VecDeque<Vec<u8>>, Arc<Room>),
    /// Its command tag, up to the number.
    pub(super) verb: String,
    /// That number, unless it is how many rows the client has got last.
    pub(super) number: Number,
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
pub(super) fn portal(across: &Across) -> Vec<u8> {
    let name = across.portal.as_deref().map_or(blake3::hash(b"\0"), blake3::hash);
    format!("synapse_{}", &name.to_hex()[..32]).into_bytes()
}

impl Spread {
    /// One that no cell has rows for.
    pub(super) fn explained(run: &Run, rows: VecDeque<Vec<u8>>) -> Self {
        Spread {
            ending: Ending::Rows(Limit::None),
            verdict: Arc::clone(&run.across.verdict),
            portal: portal(&run.across),
            cells: VecDeque::new(),
            is_in_turn: run.plan.locks,
            left: u64::MAX,
            waiting: (rows, Arc::clone(&run.room)),
            verb: "EXPLAIN".to_owned(),
            number: Number::None,
            has_header: false,
            unproven: None,
        }
    }
}

impl Branches<'_> {
    pub(super) async fn spread(&mut self, run: &Run, places: &Places) -> Result<Spread, Failure> {
        let (ending, cells) = (run.plan.ending, places.of_spread.iter().copied().collect());
        let mut spread = Spread {
            ending,
            cells,
            verb: if matches!(ending, Ending::Copy(_)) {
                "COPY "
            } else {
                "SELECT "
            }
            .to_owned(),
            number: Number::OfRows,
            ..Spread::explained(run, VecDeque::new())
        };
        let unread = || {
            refused(
                "the statement needs several cells, and its LIMIT is no plain number",
                "Send an integer.",
            )
        };
        match ending {
            Ending::Rows(Limit::Rows(count)) => spread.left = count,
            Ending::Rows(Limit::Parameter(at)) => spread.left = run.across.bound.count(at).ok_or_else(unread)?,
            Ending::Write => {
                let is_unproven = run.plan.is_unproven && places.seen.len() > 1;
                let notes = is_unproven && self.can_prove_order(&places.of_spread.iter().copied().collect());
                let print = if notes { Plan::noting_rest } else { Plan::rest };
                for &cell in &places.of_spread {
                    let own = run.bound(
                        &print(&run.plan, run.parameters(), places.strays(cell)),
                        Results::Clients,
                    );
                    self.binding(cell)?.bind_aside(&spread.portal, &own);
                    self.answer(cell, Keep::Nothing).await?;
                }
                run.room.clear();
                if is_unproven {
                    let (across, seen) = (run.across.clone(), places.seen.clone());
                    spread.unproven = Some(Box::new(Unproven { across, seen, notes }));
                }
            }
            Ending::Statement | Ending::Rows(Limit::None) | Ending::Copy(_) => {}
        }
        Ok(spread)
    }

    pub(in crate::span) async fn fetch(mut self) -> Result<(), Failure> {
        let (name, limit) = self.session.relay.fetching().ok_or(Failure::Lost)?;
        let Some((name, mut spread)) = self.span.spreads.remove_entry(name) else {
            self.session
                .relay
                .across_ended(Outcome::Answered(Some("SELECT 0".to_owned())));
            return Ok(());
        };
        self.session.binding(self.active).park();
        let outcome = async {
            self.hear_home().await?;
            self.rows(&mut spread, limit).await
        };
        let outcome = outcome.await;
        if matches!(outcome, Ok(Outcome::Answered(None))) {
            self.span.spreads.insert(name, spread);
        }
        self.end(outcome.map(Some))
    }

    /// Gives the client so many rows, or all.
    pub(super) async fn rows(&mut self, spread: &mut Spread, limit: Option<u64>) -> Result<Outcome, Failure> {
        if spread.ending == Ending::Write && !spread.cells.is_empty() {
            Box::pin(self.write(spread)).await?;
        }
        let (wanted, mut count) = (
            limit
                .filter(|_| !matches!(spread.ending, Ending::Copy(_)))
                .unwrap_or(u64::MAX),
            0,
        );
        while count < wanted
            && let Some(row) = spread.waiting.0.pop_front()
        {
            self.session.relay.show(FromServer::DataRow, &row);
            self.flush().await?;
            count += 1;
        }
        let streamed = self.stream(spread, wanted - count).await;
        count += self.stop_others(streamed).await?;
        if let Ending::Copy(header) = spread.ending {
            if header == Header::Binary {
                self.session.relay.show(FromServer::CopyData, BINARY_TRAILER);
            }
            self.session.relay.show(COPY_DONE.into(), &[]);
        }
        let number = match spread.number {
            Number::OfRows => count.to_string(),
            Number::Is(number) => number.to_string(),
            Number::None => String::new(),
        };
        Ok(Outcome::Answered(
            (count < wanted).then(|| spread.verb.clone() + &number),
        ))
    }

    /// Returns how many rows it has passed on. Where all are wanted, all cells begin at once, and wait until they are read.
    async fn stream(&mut self, spread: &mut Spread, wanted: u64) -> Result<u64, Failure> {
        let (is_at_once, mut count) = (wanted == u64::MAX && !spread.is_in_turn, 0);
        for cell in spread.cells.clone().into_iter().filter(|_| is_at_once) {
            self.begin(cell, &spread.portal, None).await?;
        }
        while count < wanted
            && let Some(&cell) = spread.cells.front().filter(|_| is_at_once || spread.left > 0)
        {
            let limit = Some((wanted - count).min(spread.left)).filter(|it| i32::try_from(*it).is_ok());
            if !is_at_once {
                self.begin(cell, &spread.portal, limit).await?;
            }
            count += self.pass_on(cell, spread).await?;
        }
        Ok(count)
    }

    async fn begin(&mut self, cell: CellName, portal: &[u8], limit: Option<u64>) -> Result<(), Failure> {
        let mut binding = self.binding(cell)?;
        binding.execute_aside(portal, limit);
        binding.backend.ask("");
        let socket = self.span.branch(self.active, cell).ok_or(Failure::Lost)?;
        poll_fn(|context| socket.poll_sent(context))
            .await
            .map_err(|_| Failure::Lost)
    }

    /// Up to the end of what this cell has been asked for.
    async fn pass_on(&mut self, cell: CellName, spread: &mut Spread) -> Result<u64, Failure> {
        let (room, mut count, mut has_begun) = (self.session.relay.room(usize::MAX), 0, false);
        let (mut aside, mut is_suspended) = (Aside::keeping(Keep::Messages(Arc::clone(&room))), false);
        self.span.activate(self.active, cell);
        self.session.follow_types(&self.active.node_pools);
        while self.active.server.backend.is_busy() {
            let asker = Asker::new(&self.session.client, &self.span.watch);
            let heard = asker.go_on(self.active, aside, Until::Rows, true).await;
            asker.finish(&mut self.session.relay);
            aside = heard?;
            let relay = &mut self.session.relay;
            for message in Response::all(&std::mem::take(&mut aside.messages)) {
                match (message.tag, spread.ending) {
                    (FromServer::RowDescription, _) => relay.hear_columns(message),
                    (FromServer::DataRow, _) if spread.left > 0 => {
                        let row = relay.translated(message);
                        relay.show(message.tag, &row);
                        (count, spread.left) = (count + 1, spread.left - 1);
                    }
                    (FromServer::CopyData, Ending::Copy(header)) => {
                        let is_first = !std::mem::replace(&mut has_begun, true);
                        let data = copied(message.body, header, is_first, is_first && spread.has_header);
                        data.into_iter()
                            .filter(|it| !it.is_empty())
                            .for_each(|it| relay.show(message.tag, it));
                    }
                    (FromServer::CommandComplete, Ending::Copy(_)) => count = message.count(),
                    (FromServer::PortalSuspended, _) => is_suspended = true,
                    (tag, _) if u8::from(tag) == COPY_OUT && !spread.has_header => relay.show(tag, message.body),
                    _ => {}
                }
            }
            self.flush().await?;
            room.clear();
        }
        spread.cells.pop_front_if(|_| !is_suspended);
        spread.has_header = true;
        Ok(count)
    }

    /// Waits until the client has taken enough of its rows.
    async fn flush(&mut self) -> Result<(), Failure> {
        let session = &mut *self.session;
        poll_fn(|context| {
            if let Some(problem) = session.dismissal() {
                session.end(&problem);
                return Poll::Ready(Err(Failure::Left));
            } else if !session.relay.output().is_empty() {
                let sent = write(&mut session.socket, context, session.relay.output()).map_err(|_| Failure::Left)?;
                session.relay.sent(sent);
                session.metrics().sent.add(sent as u64);
            }
            if session.relay.has_room() {
                Poll::Ready(Ok(()))
            } else {
                Poll::Pending
            }
        })
        .await
    }

    /// After an error the other cells' queries are cancelled, and their answers dropped.
    async fn stop_others<T>(&mut self, outcome: Result<T, Failure>) -> Result<T, Failure> {
        let asker = Asker::new(&self.session.client, &self.span.watch);
        let all = std::iter::once(&mut *self.active).chain(&mut self.span.parked);
        for branch in all.filter(|it| outcome.is_err() && it.server.backend.is_busy()) {
            let is_cancelled = branch.cancel().await;
            if matches!(outcome, Err(Failure::Refused(_)))
                && (!is_cancelled
                    || matches!(
                        asker
                            .go_on(branch, Aside::keeping(Keep::Nothing), Until::Answered, false)
                            .await,
                        Err(Failure::Lost)
                    ))
            {
                return Err(Failure::Lost);
            }
        }
        outcome
    }
}

/// What the client gets of a cell's `CopyData`. The binary header comes with the first row, or with the trailer.
fn copied(data: &[u8], header: Header, is_first: bool, is_repeated: bool) -> Option<&[u8]> {
    match header {
        Header::None => Some(data),
        Header::Line => Some(data).filter(|_| !is_repeated),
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
