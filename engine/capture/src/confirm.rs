//! confirm: tells the server how far this node is. Only then may the server forget WAL.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::clock;
use synapse_engine_context::config::endpoint::Quorum;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::lock;
use synapse_wal_client::{Feedback, Reply, StreamWriter};
use synapse_wal_retry::Schedule;
use synapse_wal_types::Lsn;

/// The longest time between two reports to the server. It is far below any usual `wal_sender_timeout`.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// The shortest and the longest time between two looks at what the other nodes have applied, while they lack something.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));

/// Reports positions until the stream ends. `floor` is the position that the slot had confirmed when the stream
/// started.
///
/// The server shows them in `pg_stat_replication`, like those of a standby: read, durable in the journal, and applied by all
/// other nodes. `synapse.wait_for_peers()` waits for the last one, and so can a commit. On a node with `[endpoint]` the
/// first and the last are what a quorum has, and with quorum commit the second does not pass the first.
pub fn run(shared: Arc<Shared>, mut writer: StreamWriter, floor: Lsn) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        if shared.config.endpoint.is_some() {
            return for_quorum(&shared, writer, floor).await;
        }
        let mut confirmed = shared.stream.confirmed.subscribe();
        let mut captured = shared.stream.captured.subscribe();
        let mut apply = Lsn::ZERO;
        loop {
            let flush = (*confirmed.borrow_and_update()).max(floor);
            let seen = (*captured.borrow_and_update()).max(flush);
            apply = apply.max(applied_elsewhere(&shared).min(flush));
            let feedback = Feedback {
                write: seen,
                flush,
                apply,
            };
            writer.status(feedback, clock::now(), Reply::NotNeeded).await?;
            tokio::select! {
                () = writer.reply_wanted() => {}
                changed = confirmed.changed() => if changed.is_err() { return Ok(()) },
                () = tokio::time::sleep(STATUS_INTERVAL) => {}
                () = more_applied(&shared, apply), if apply < flush => {}
            }
        }
    })
}

async fn for_quorum(shared: &Shared, mut writer: StreamWriter, floor: Lsn) -> Result<(), Error> {
    let stream = &shared.stream;
    let (mut confirmed, mut captured) = (stream.confirmed.subscribe(), stream.captured.subscribe());
    let (mut sent, mut quorum) = (stream.sent.subscribe(), stream.quorum.subscribe());
    let has_quorum = shared
        .config
        .endpoint
        .as_ref()
        .is_some_and(|it| it.quorum != Quorum::Off);
    let mut is_due = true;
    loop {
        // This is read before the last transaction, so no transaction lies between the two unseen.
        let read = Lsn::max(*captured.borrow_and_update(), *sent.borrow_and_update());
        let last = stream
            .kernel()
            .map_or(Lsn::MAX, |kernel| lock(&kernel).stamper().state().last_txn);
        // Commits that publish nothing wait too, and no peer ever hears of them.
        let reach = |held: Lsn| if held >= last { read } else { held };
        let (held, before) = (*quorum.borrow_and_update(), writer.last());
        let (write, mut flush) = (reach(held.durable).max(before.write), *confirmed.borrow_and_update());
        // `synchronous_commit = on` waits for this position, and must promise no less than `remote_write`.
        if has_quorum {
            flush = flush.min(write);
        }
        let feedback = Feedback {
            write,
            flush: flush.max(floor),
            apply: reach(held.applied).max(before.apply),
        };
        if is_due || feedback != before {
            writer.status(feedback, clock::now(), Reply::NotNeeded).await?;
        }
        is_due = tokio::select! {
            () = writer.reply_wanted() => true,
            () = tokio::time::sleep(STATUS_INTERVAL) => true,
            _ = confirmed.changed() => false,
            _ = captured.changed() => false,
            _ = sent.changed() => false,
            _ = quorum.changed() => false,
        };
    }
}

/// Up to where all other nodes have applied this node's stream. Drained ones may be stopped, so nobody waits for them. Nothing is known while the kernel is being rebuilt.
fn applied_elsewhere(shared: &Shared) -> Lsn {
    let kernel = shared.stream.kernel();
    kernel.map_or(Lsn::ZERO, |kernel| {
        lock(&kernel).applied_elsewhere(&shared.drained.borrow())
    })
}

/// Waits until the other nodes have applied more than `before`. A node that is away is not asked about all the time.
async fn more_applied(shared: &Shared, before: Lsn) {
    let mut schedule = Schedule::doubling(POLL_INTERVAL.0, POLL_INTERVAL.1);
    while schedule.wait().await && applied_elsewhere(shared) <= before {}
}
