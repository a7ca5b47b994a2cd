//! Moves bytes between the sockets and the relay. A session has no read buffer: it uses that of its thread.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use synapse_engine_context::telemetry::Counter;
use synapse_shard_coordinator::Server;
use synapse_shard_relay::{Binding, Need, Problem, Relay, Step, inspect};
use synapse_wal_client::Duplex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use crate::node_pools::Access;
use crate::session::{Checkout, Over, Session};

const BUFFER_BYTES: usize = 64 << 10;

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; BUFFER_BYTES]);
}

pub(crate) enum Event {
    Step(Step),
    Cancel,
    /// The statement is the victim of a deadlock between cells, or has run for too long.
    Interrupt(Box<Problem>),
    /// A transaction is about to begin on a reader that the session has kept.
    Read,
}

/// Returns how many bytes have come. With 0 the task is woken when there are some.
pub(crate) fn read(
    socket: &mut Box<dyn Duplex>,
    context: &mut Context<'_>,
    take: impl FnOnce(&[u8]),
) -> io::Result<usize> {
    BUFFER.with_borrow_mut(|buffer| {
        let mut buffer = ReadBuf::new(buffer);
        match (Pin::new(socket).poll_read(context, &mut buffer)?, buffer.filled()) {
            (Poll::Pending, _) => Ok(0),
            (Poll::Ready(()), []) => Err(io::ErrorKind::UnexpectedEof.into()),
            (Poll::Ready(()), bytes) => {
                take(bytes);
                Ok(bytes.len())
            }
        }
    })
}

/// Returns how many bytes the socket has taken. If that is not all, the task is woken when it takes more.
pub(crate) fn write(socket: &mut Box<dyn Duplex>, context: &mut Context<'_>, bytes: &[u8]) -> io::Result<usize> {
    let mut count = 0;
    while count < bytes.len() {
        match Pin::new(&mut *socket).poll_write(context, &bytes[count..])? {
            Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(more) => count += more,
            Poll::Pending => return Ok(count),
        }
    }
    // TLS may have kept a rest. Each poll of the session comes by here.
    match Pin::new(socket).poll_flush(context)? {
        Poll::Ready(()) | Poll::Pending => Ok(count),
    }
}

/// Waits for something, unless the client leaves meanwhile. Its end is seen behind at most one buffer of messages.
pub(crate) async fn while_connected<T>(
    socket: &mut Box<dyn Duplex>,
    relay: &mut Relay,
    received: &Counter,
    wanted: impl Future<Output = T>,
) -> Result<T, Problem> {
    let (mut wanted, mut room) = (pin!(wanted), BUFFER_BYTES);
    poll_fn(|context| {
        let done = wanted.as_mut().poll(context);
        while done.is_pending() && room > 0 {
            let count = read(socket, context, |bytes| relay.receive(bytes));
            let count = count
                .map_err(|_| Problem::new("08006", "the client has left before its query had a server connection"))?;
            if count == 0 {
                break;
            }
            received.add(count as u64);
            room = room.saturating_sub(count);
        }
        done.map(Ok)
    })
    .await
}

/// Tells a connection what its node can do now.
fn follow_node(
    Checkout {
        server,
        node_pools,
        access,
        ..
    }: &mut Checkout,
) -> Server {
    let backend = &mut server.backend;
    backend.provisional = node_pools.provisional.load(Ordering::Relaxed);
    backend.reserves = node_pools.reserves.load(Ordering::Relaxed);
    backend.has_peers = node_pools.has_peers.load(Ordering::Relaxed);
    // The same version of the schema has brought all three.
    let proves_order = node_pools.proves_order.load(Ordering::Relaxed);
    Server {
        cell: node_pools.cell,
        checks_snapshots: *access == Access::Write && proves_order,
        shows_placement: proves_order,
    }
}

impl Session {
    /// Returns whether the relay has something new to do.
    fn pump_client(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let had_room = self.relay.has_room();
        if let sent @ 1.. = write(&mut self.socket, context, self.relay.output())? {
            self.relay.sent(sent);
            self.metrics().sent.add(sent as u64);
        }
        if self.relay.has_room()
            && self.relay.wants_input()
            && let received @ 1.. = read(&mut self.socket, context, |bytes| self.relay.receive(bytes))?
        {
            self.metrics().received.add(received as u64);
            if let Some(timer) = &mut self.timer {
                timer.restart();
            }
            return Ok(true);
        }
        Ok(self.relay.has_room() && !had_room)
    }

    /// Whether the client has left a query that is of no use without it.
    fn has_gone(&mut self, checkout: &mut Checkout, context: &mut Context<'_>) -> bool {
        self.client.is_doubted.store(false, Ordering::Relaxed);
        let endpoint = Arc::clone(&self.endpoint);
        while endpoint.with_cache(|cache| self.binding(checkout).needs_its_client(cache)) {
            match read(&mut self.socket, context, |bytes| self.relay.receive(bytes)) {
                Err(_) => return true,
                Ok(0) => break,
                Ok(received) => {
                    self.metrics().received.add(received as u64);
                    // The exchange may take what has come.
                    context.waker().wake_by_ref();
                }
            }
        }
        false
    }

    /// Why the endpoint ends this session now.
    pub(crate) fn dismissal(&self) -> Option<Problem> {
        if self.client.killed.load(Ordering::Relaxed) {
            let why = if self.user.is_replaced.load(Ordering::Relaxed) {
                "terminating connection because its role was dropped, or has another password"
            } else {
                "terminating connection due to administrator command"
            };
            return Some(Problem::new("57P01", why));
        }
        let leaves = self.endpoint.leaving.load(Ordering::Relaxed) && self.relay.is_idle();
        leaves.then(|| {
            Problem::new(
                "57P01",
                "terminating connection because this endpoint is drained, or stops",
            )
            .hint("No transaction was open. Connect again, to another endpoint.")
        })
    }

    /// Waits until the session needs a server connection, or the verdict on a long text.
    pub(crate) fn poll_idle(&mut self, context: &mut Context<'_>) -> Poll<Result<Need, Over>> {
        loop {
            if let Some(problem) = self.dismissal() {
                return Poll::Ready(Err(self.end(&problem)));
            }
            let need = if self.relay.is_at_rest() {
                Need::Input
            } else {
                self.routing.follow_map(&self.endpoint, &mut self.relay);
                self.endpoint
                    .with_cache(|cache| self.routing.dispatcher.need(&mut self.relay, cache))
            };
            let is_due = |relay: &Relay| need != Need::Input && relay.output().is_empty();
            if need == Need::End {
                return Poll::Ready(Err(Over));
            }
            let moved = !is_due(&self.relay) && self.pump_client(context).map_err(|_| Over)?;
            // A client that does not read its answers gets no connection.
            if is_due(&self.relay) {
                return Poll::Ready(Ok(need));
            }
            if !moved {
                if self.client.wants_cancel() {
                    self.client.cancel_done();
                }
                return self.poll_silence(context).map(Err);
            }
        }
    }

    /// Ends the session of a client that has been silent for too long.
    fn poll_silence(&mut self, context: &mut Context<'_>) -> Poll<Over> {
        let silence = self
            .timer
            .as_mut()
            .map_or(Poll::Pending, |timer| timer.poll_silence(&self.relay, context));
        silence.map(|problem| self.end(&problem))
    }

    /// With a server connection, the statement may have run for too long instead.
    fn poll_timeouts(&mut self, checkout: &mut Checkout, context: &mut Context<'_>) -> Poll<Event> {
        if self.timer.is_none() || self.binding(checkout).is_preparing() {
            return Poll::Pending;
        }
        match self.timer.as_mut().filter(|_| checkout.server.backend.is_busy()) {
            Some(timer) => timer
                .poll_statement(context)
                .map(|problem| Event::Interrupt(Box::new(problem))),
            None => self.poll_silence(context).map(|Over| Event::Step(Step::End)),
        }
    }

    fn poll_deadlock(&self, checkout: &Checkout) -> Poll<Event> {
        let deadlock = self.coordinator.host().and_then(|host| {
            host.watch.waits(checkout.server.backend.is_busy());
            host.watch.take_deadlock()
        });
        deadlock.map_or(Poll::Pending, |problem| {
            Poll::Ready(Event::Interrupt(Box::new(problem)))
        })
    }

    /// Relays until something happens to the turn. `began` follows the start of the transaction.
    pub(crate) fn poll_turn(
        &mut self,
        checkout: &mut Checkout,
        began: &mut Instant,
        context: &mut Context<'_>,
    ) -> Poll<Event> {
        let step = |step| Poll::Ready(Event::Step(step));
        let target = follow_node(checkout);
        loop {
            self.routing.follow_map(&self.endpoint, &mut self.relay);
            let (server, dispatcher) = (&mut *checkout.server, &mut self.routing.dispatcher);
            let mut binding = Binding {
                relay: &mut self.relay,
                backend: &mut server.backend,
            };
            if let Some(next) = self
                .endpoint
                .with_cache(|cache| dispatcher.advance(&mut binding, target, cache))
            {
                return step(next);
            }
            let is_kept = binding.relay.is_idle() && !binding.backend.is_busy();
            let must_move = is_kept
                && (checkout.node_pools.is_closing() && !binding.backend.is_migrating()
                    || checkout.permit.pool.is_closed() && !binding.is_bound());
            if checkout.node_pools.is_shut() || must_move {
                return step(Step::Lost(None));
            }
            let (queued, sent) = (
                binding.backend.output().len(),
                write(&mut server.socket, context, binding.backend.output()),
            );
            // After a failed write the server's last words may still be there.
            binding.backend.sent(*sent.as_ref().unwrap_or(&queued));
            let heard = if binding.relay.has_room() {
                read(&mut server.socket, context, |bytes| {
                    if binding.backend.follow_catalog(self.endpoint.catalog.version()) {
                        self.endpoint
                            .with_cache(|cache| inspect::may_have_run_new_code(&mut binding, cache));
                    }
                    dispatcher.hear(&mut binding, bytes);
                })
            } else {
                Ok(0)
            };
            let drained = match (sent, heard) {
                (Ok(_), Ok(1..)) => continue,
                (Ok(sent), Ok(0)) => sent > 0 && !binding.relay.wants_input() && binding.relay.takes_messages(),
                (Err(_), _) | (_, Err(_)) => return step(binding.last_words()),
            };
            if let Some(problem) = self.dismissal() {
                self.end(&problem);
                return step(Step::End);
            }
            match self.pump_client(context) {
                Err(_) => return step(Step::End),
                Ok(true) if is_kept => {
                    *began = Instant::now();
                    if checkout.access == Access::Read && self.endpoint.config().read_your_writes {
                        return Poll::Ready(Event::Read);
                    }
                }
                Ok(moved) if moved || drained => {}
                Ok(_) if self.client.wants_cancel() && !self.binding(checkout).is_preparing() => {
                    return Poll::Ready(Event::Cancel);
                }
                Ok(_) if self.client.is_doubted.load(Ordering::Relaxed) && self.has_gone(checkout, context) => {
                    return step(Step::End);
                }
                Ok(_) => match self.poll_deadlock(checkout) {
                    Poll::Pending => return self.poll_timeouts(checkout, context),
                    event @ Poll::Ready(_) => return event,
                },
            }
        }
    }
}
