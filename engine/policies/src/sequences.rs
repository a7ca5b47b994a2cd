//! Watches sequences. Each one draws its values from windows that belong to this node alone
//! (`engine/setup/sql/sequence`). `setval`, TRUNCATE … RESTART IDENTITY and rows with explicit ids can move it out
//! of them. The watch notices that and moves it back (`docs/internals/decisions/0017-sequences.md`).

mod place;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use synapse_engine_capture::Heard;
use synapse_engine_context::check::wanted;
use synapse_engine_context::error::Error;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::sql;
use synapse_engine_identity::Origin;
use synapse_engine_setup::{
    bring_back, guard_tables, install, renew_guards, shared_sequences, stray_sequences, stray_sequences_of,
};
use synapse_wal_retry::Failures;
use tokio_postgres::Client;

use place::{Claim, Place, decide};

/// After each check the watch pauses this many times as long as the check took, so that it uses less than a hundredth
/// of a core.
const REST: u32 = 100;
/// The shortest pause.
const REST_MIN: Duration = Duration::from_millis(50);
/// The longest pause. A check may have been slow only because the server was busy for a moment.
const REST_MAX: Duration = Duration::from_secs(5);
/// The time until the next check, if capture reports no new rows earlier.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause between two attempts to reach the server.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often tables are given the triggers that they could not get at once.
const GUARDS_INTERVAL: Duration = Duration::from_secs(15);
/// How many tables with new rows one check covers.
const TABLES_MAX: usize = 16;
/// How long to wait for a peer that has the same place and should take another. Version 0.1.0 never does.
const DISPUTE_TIMEOUT: Duration = Duration::from_secs(5);

/// Reported while a peer may still have the place that this node has by its configuration.
const UNHEARD: &str = "the ordinals of the other nodes are not known yet";

/// What this node knows about its sequences.
#[derive(Debug)]
pub struct Sequences {
    shared: Arc<Shared>,
    heard: Arc<Heard>,
    status: Mutex<SequenceStatus>,
}

#[derive(Debug, Default)]
struct SequenceStatus {
    /// Why this node has no place of its own among the nodes.
    unplaced: Option<String>,
    /// Sequences that have no values for this node alone.
    shared: Vec<String>,
    /// Tables that lack their triggers, because they were locked.
    unguarded: Vec<String>,
    /// Sharded tables that still have the triggers of version 0.2.0.
    outdated: Vec<String>,
    /// Why some sequences could not be checked or moved back.
    trouble: Option<String>,
}

impl Sequences {
    /// A watch that has not checked anything yet.
    pub fn new(shared: Arc<Shared>, heard: Arc<Heard>) -> Sequences {
        Sequences {
            shared,
            heard,
            status: Mutex::new(SequenceStatus {
                unplaced: Some(UNHEARD.to_owned()),
                ..SequenceStatus::default()
            }),
        }
    }

    /// Why this node must not draw sequence values yet.
    pub fn not_ready(&self) -> Option<String> {
        self.status.lock().expect(UNPOISONED).unplaced.clone()
    }

    /// A warning about sequences whose values may collide unless an operator acts.
    pub fn warning(&self) -> Option<String> {
        let status = self.status.lock().expect(UNPOISONED);
        if let Some(trouble) = &status.trouble {
            return Some(format!(
                "some sequences cannot be checked, and may draw values of another node: {trouble}"
            ));
        }
        if !status.unguarded.is_empty() {
            return Some(format!(
                "these tables lack the triggers that keep writes to the writer and ids to their node, until no transaction writes to them for a moment: {}",
                status.unguarded.join(", ")
            ));
        }
        if let Some(table) = status.outdated.iter().min() {
            return Some(format!(
                "the upgrade still has to add triggers to {} tables, such as {table}, whose unique keys hold only within each cell \
                 until then; hint: end long transactions that write to them",
                status.outdated.len()
            ));
        }
        let names = status.shared.join(", ");
        (!names.is_empty())
            .then(|| format!("sequences with too few values for all nodes, which may draw the same ones: {names}"))
    }
}

/// Watches until the daemon stops.
///
/// # Errors
/// None: failures are retried.
pub fn run(sequences: Arc<Sequences>) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let (shared, mut failures) = (&sequences.shared, Failures::to("check sequences"));
        // The place for which the database is set up. The daemon's start has done that for the current place.
        let mut placed = shared.state().ordinal;
        let watching = async {
            loop {
                let Err(error) = watch(&sequences, &mut placed).await;
                failures.add(&error);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        shared.shutdown.run_until_cancelled(watching).await;
        Ok(())
    })
}

async fn watch(sequences: &Sequences, placed: &mut u16) -> Result<Infallible, Error> {
    let shared = &sequences.shared;
    let mut client = sql::connect(shared, "sequences").await?;
    // If version 0.1.0 set up the database, and no superuser has done so since, its sequences count in steps and not in
    // windows.
    let windows = "SELECT to_regclass('synapse.reserved') IS NOT NULL";
    let windows: bool = client.query_one(windows, &[]).await?.try_get(0)?;
    let mut round = Round::default();
    let (mut disputed, mut due, mut guards_due) = (None, Instant::now(), Instant::now() + GUARDS_INTERVAL);
    loop {
        resolve_place(sequences, &mut disputed)?;
        while *placed != shared.state().ordinal {
            let ordinal = shared.state().ordinal;
            let wanted = wanted(&shared.config, shared.me.incarnation, ordinal)?;
            install(&mut client, &wanted).await?;
            *placed = ordinal;
            // The node is ready now, and not only after the next look. On a busy server that comes much later.
            resolve_place(sequences, &mut disputed)?;
        }
        let began = Instant::now();
        // The node's readiness depends on its place, so that does not wait for the end of a pause.
        if began < due {
            tokio::time::sleep((due - began).min(POLL_INTERVAL)).await;
            continue;
        }
        if windows {
            round.look(sequences, &client).await?;
        }
        let rest = (began.elapsed() * REST).clamp(REST_MIN, REST_MAX);
        if began >= guards_due {
            let unguarded = guard_tables(&client).await?;
            sequences.status.lock().expect(UNPOISONED).unguarded = unguarded;
            let outdated = renew_guards(&client).await?;
            sequences.status.lock().expect(UNPOISONED).outdated = outdated;
            guards_due = began + GUARDS_INTERVAL;
        }
        due = Instant::now() + rest;
        tokio::select! {
            () = sequences.heard.numbered.more() => {}
            () = next_tick(POLL_INTERVAL) => {}
        }
    }
}

/// Makes sure that no peer has the same place as this node. If two nodes have the same place, one of them takes
/// another.
fn resolve_place(sequences: &Sequences, disputed: &mut Option<Instant>) -> Result<(), Error> {
    let shared = &sequences.shared;
    if shared.members_are_agreed() {
        return take_agreed_place(sequences);
    }
    let own = Claim {
        origin: shared.me,
        ordinal: shared.state().ordinal,
    };
    let members = shared.members();
    let others: Vec<Claim> = members
        .iter()
        .filter(|(node, _)| *node != shared.me.node)
        .filter_map(|(node, member)| {
            let incarnation = member.incarnation;
            Some(Claim {
                origin: Origin { node, incarnation },
                ordinal: member.ordinal?,
            })
        })
        .collect();
    let waited = disputed.is_some_and(|since: Instant| since.elapsed() > DISPUTE_TIMEOUT);
    let place = decide(own, &others, shared.config.replication.max_nodes, waited);
    let unplaced = match place {
        Place::Own => (others.len() + 1 < members.count()).then(|| UNHEARD.to_owned()),
        Place::Take(ordinal) => {
            tracing::info!(
                ordinal,
                before = own.ordinal,
                "took another ordinal: a peer had the same one"
            );
            shared.change_state(|state| state.ordinal = ordinal)?;
            Some("moving sequences to another ordinal: a peer had the same one".to_owned())
        }
        Place::Disputed(node) => Some(format!("{node} has the same ordinal, and must take another one")),
        Place::Full => Some(format!(
            "no ordinal is free, and without one this node would draw the same values from sequences as another node; hint: [replication] max-nodes = {}",
            shared.config.replication.max_nodes
        )),
    };
    *disputed = matches!(place, Place::Disputed(_) | Place::Full).then(|| disputed.unwrap_or_else(Instant::now));
    sequences.status.lock().expect(UNPOISONED).unplaced = unplaced;
    Ok(())
}

/// Takes the place that this node has in the metadata log. No other member has the same.
fn take_agreed_place(sequences: &Sequences) -> Result<(), Error> {
    let shared = &sequences.shared;
    let members = shared.members();
    let agreed = members.get(shared.me.node).and_then(|member| member.ordinal);
    if let Some(ordinal) = agreed.filter(|ordinal| *ordinal != shared.state().ordinal) {
        tracing::info!(ordinal, "took the ordinal that the cluster has agreed on for this node");
        shared.change_state(|state| state.ordinal = ordinal)?;
        // The database is set up for it next. Until then the sequences draw from the earlier place.
        sequences.status.lock().expect(UNPOISONED).unplaced = Some("moving sequences to another ordinal".to_owned());
        return Ok(());
    }
    sequences.status.lock().expect(UNPOISONED).unplaced = None;
    Ok(())
}

/// One pass over all sequences, which takes several checks.
#[derive(Debug, Default)]
struct Round {
    /// The last sequence that was checked; 0 before a new pass.
    after: u32,
    /// Where the WAL ended when this pass began, and when the last complete one began. Moving a sequence writes WAL, so
    /// nothing has moved while that end is the same.
    began: Option<String>,
    whole: Option<String>,
    /// The tables of the last check. They are checked once more, because their new rows may not have been visible yet.
    again: BTreeSet<u32>,
}

impl Round {
    async fn look(&mut self, sequences: &Sequences, client: &Client) -> Result<(), Error> {
        let heard = sequences.heard.numbered.take(TABLES_MAX);
        let row = client
            .query_one("SELECT pg_current_wal_insert_lsn()::text", &[])
            .await?;
        let end: String = row.try_get(0)?;
        if heard.is_empty() && self.again.is_empty() && self.after == 0 && self.whole.as_ref() == Some(&end) {
            return Ok(());
        }
        // A table that cannot be checked, for example because it has just been dropped, does not keep the others from
        // being checked.
        let (mut strays, mut trouble) = (BTreeSet::new(), None);
        for table in heard.union(&self.again) {
            match stray_sequences_of(client, *table).await {
                Ok(found) => strays.extend(found),
                Err(error) => trouble = Some(error.to_string()),
            }
        }
        self.again = heard;
        if self.after == 0 {
            self.began = Some(end);
        }
        let looked = stray_sequences(client, self.after).await?;
        strays.extend(looked.strays);
        self.after = looked.last.unwrap_or_default();
        if self.after == 0 {
            self.whole = self.began.take();
            let names = shared_sequences(client).await?;
            sequences.status.lock().expect(UNPOISONED).shared = names;
        }
        for sequence in strays {
            match bring_back(client, sequence).await {
                Ok(None) => {}
                Ok(Some(change)) => tracing::info!(?change, "moved a sequence back into this node's share"),
                Err(error) => trouble = Some(error.to_string()),
            }
        }
        sequences.status.lock().expect(UNPOISONED).trouble = trouble;
        Ok(())
    }
}
