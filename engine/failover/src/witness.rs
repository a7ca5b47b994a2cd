//! What every member does: it learns epochs, grants renewals, and answers a successor.

use std::time::Duration;

use synapse_engine_cluster::{Lease, LeaseName};
use synapse_engine_identity::{Origin, TxnId, VersionVector};

use crate::time::{after, timeout};
use crate::{Answer, Candidate, DISK_TIMEOUT, Error, Host, POLL_TIMEOUT, Remembered, Reply, Request, Sealed};

/// A new epoch ends this node's term.
pub fn learn(host: &impl Host, epoch: u64) {
    let mut memory = host.memory().lock();
    if !memory.witness.learn(epoch) {
        return;
    }
    memory.shut();
    host.note_epoch(epoch);
    // The law **no read is void**. Peers store a void commit too, and the server shows it as soon as they have said so.
    if host
        .own_term()
        .is_some_and(|term| term.marks && term.epoch < epoch && memory.handed_over != Some(term.epoch))
    {
        host.end_reads();
    }
    host.announce();
}

/// The lease as this node's metadata log has it. A new holder gets the time to renew it.
pub fn lease(host: &impl Host) -> Option<Lease> {
    let lease = host.agreed()?.lease(&LeaseName::writer(host.cell()))?.clone();
    learn(host, lease.epoch);
    let (mut memory, now) = (host.memory().lock(), host.now());
    if memory.seen.0 < lease.epoch {
        memory.seen = (lease.epoch, now);
        let valid = Duration::from_millis(lease.valid_ms.into());
        grant(host, &mut memory, lease.holder?, lease.epoch, valid);
    }
    Some(lease)
}

fn grant<H: Host>(host: &H, memory: &mut Remembered<H::Fence>, holder: Origin, epoch: u64, valid: Duration) {
    let now = host.now();
    memory.witness.renew(holder.node, epoch, after(now, valid));
    if epoch == memory.epoch() {
        memory.patience.hear(holder, epoch, now, &host.settings());
    }
}

/// Whether no writer has a renewal from this node, and none is expected.
pub fn misses_writer(host: &impl Host) -> bool {
    let holder = lease(host).and_then(|lease| lease.holder);
    let (memory, now) = (host.memory().lock(), host.now());
    let is_missed =
        |it: Origin| memory.witness.misses(it.node, now) && !memory.patience.holds_on(now, &host.settings());
    holder.is_none_or(is_missed)
}

/// After this silence this node misses the writer: `failover-after`, or more under load.
pub fn patience(host: &impl Host) -> Duration {
    host.memory().lock().patience.wait(host.now(), &host.settings())
}

/// What this node says of itself.
pub fn candidate(host: &impl Host) -> Candidate {
    let (writes, delayed) = {
        let memory = host.memory().lock();
        (memory.fence.is_some(), memory.delayed.as_ref().map(Error::to_string))
    };
    let lag = || host.lag().filter(|_| !writes);
    Candidate {
        writes,
        unfit: host.fitness().why().or_else(lag).or(delayed),
        misses_writer: misses_writer(host),
        priority: host.settings().priority,
    }
}

/// Answers a member.
///
/// # Errors
/// When the asker is no member, or this node cannot do what is asked yet.
pub async fn answer(host: &impl Host, from: Origin, request: Request) -> Result<Answer, Error> {
    admit(host, from)?;
    let reply = match request {
        Request::Candidate => Reply::Candidate(candidate(host)),
        Request::Renew { epoch, valid } => {
            learn(host, epoch);
            grant(host, &mut host.memory().lock(), from, epoch, valid);
            Reply::Done
        }
        Request::Resign => {
            let mut memory = host.memory().lock();
            memory.witness.resign(from.node);
            memory.patience.resign(from);
            Reply::Done
        }
        Request::Seal(epoch) => Reply::Sealed(seal(host, epoch).await?),
        Request::Hold(until) => Reply::Held(host.make_durable(from, until).await?),
        Request::Keep(txn) => {
            keep(host, from, txn).await?;
            Reply::Done
        }
        Request::Reserve(reservation) => {
            host.keep_reservation(reservation).await?;
            Reply::Done
        }
        Request::CatchUp(wanted) => {
            host.fetch(from.node, &wanted).await?;
            let applied = timeout(host, DISK_TIMEOUT, host.until_applied(&wanted)).await;
            applied.ok_or(Error::Behind(host.me().node))?;
            Reply::Done
        }
    };
    // The epoch is read last: a position that came after a seal is sent with the seal's epoch.
    let epoch = host.memory().lock().epoch();
    Ok(Answer { epoch, reply })
}

/// Comes before any answer. After a restart only the metadata log tells which epoch this node was sealed for.
///
/// # Errors
/// When the asker is no member.
pub fn admit(host: &impl Host, from: Origin) -> Result<(), Error> {
    if !host.members().contains(from) {
        return Err(Error::NoMember(from.node));
    }
    lease(host);
    Ok(())
}

async fn seal(host: &impl Host, epoch: u64) -> Result<Sealed, Error> {
    learn(host, epoch);
    if !host.has_own_stream() {
        return Err(Error::StreamUnread);
    }
    host.agreed().ok_or(Error::LogClosed)?;
    let logged = async {
        loop {
            let changed = host.until_agreed();
            if lease(host).is_some_and(|lease| lease.epoch >= epoch) {
                return;
            }
            changed.await;
        }
    };
    timeout(host, POLL_TIMEOUT, logged).await.ok_or(Error::LogBehind)?;
    host.remember().await?;
    let reservation = host.reservation().await?;
    // In this order: a term without marks has all its provisional commits in the journal.
    let (own_term, holds) = (host.own_term(), host.holds());
    let seal = host.memory().lock().witness.seal(holds, host.now());
    Ok(Sealed {
        seal,
        own_term,
        reservation,
    })
}

async fn keep(host: &impl Host, from: Origin, TxnId { origin, lsn }: TxnId) -> Result<(), Error> {
    host.fetch(from.node, &VersionVector::from_iter([(origin, lsn)]))
        .await?;
    // This node's own server has flushed all that a peer can have of it.
    let kept = origin == host.me() || host.make_durable(origin, lsn).await? >= lsn;
    kept.then_some(()).ok_or(Error::Lacks(origin.node))
}
