//! `main` lends the numbers of sequences to the other cells, by the rules of [`synapse_shard_map::Borrower`].
//!
//! `lend.sql`, `borrow.sql` and `draws.sql` are the servers' side. A cluster lends from its first `cell add` on, unless a member
//! is too old for that. So the cells of version 0.2.0 keep their windows.

pub(crate) mod borrower;
pub(crate) mod lender;

use std::time::Duration;

use synapse_engine_cluster::State;
use synapse_engine_context::idle::{Changes, next_tick};
use synapse_engine_identity::CellName;
use synapse_wal_retry::Failures;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::node::Node;
use crate::writers::Writers;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A member that has just started has so many of these to say that it knows loans.
const POLLS_MAX: u32 = 20;
/// Shards have never left `main`, so no other cell has given an id.
const IS_NEW: &str = "SELECT NOT EXISTS (SELECT FROM synapse.placement) AND synapse.other_cells() = '{}'";
const BEGIN: &str = "SET synapse.ddl = replicate; SET lock_timeout = '10s'; RESET session_replication_role; \
    SELECT synapse.change_kinds('[{\"lends\": true}]')";
const SEQUENCES_OF_IDS: &str = "SELECT ARRAY(SELECT DISTINCT sequence FROM synapse.id_columns)";

/// Shards are about to leave. When it returns, this cell's sequences skip the ids of its rows that lie ahead of them.
pub(crate) async fn skip_own_ids(node: &Node) -> Result<(), Error> {
    if lends(node).await?.is_none() {
        return Ok(());
    }
    let session = node.session().await?;
    let sequences: Vec<u32> = session.query_typed_one(SEQUENCES_OF_IDS, &[]).await?.try_get(0)?;
    // Each transaction locks the tables of one.
    for sequence in sequences {
        let sql = "SELECT synapse.skip_own_ids($1)";
        session.execute_typed(sql, &[(&sequence, Type::OID)]).await?;
    }
    node.keep(session);
    Ok(())
}

/// Whether `main` lends. `None` if this node's database is too old to know.
async fn lends(node: &Node) -> Result<Option<bool>, Error> {
    if node.writer.loans.are_made() {
        return Ok(Some(true));
    }
    let session = node.session().await?;
    let lends = node
        .briefly(async { Ok(node.writer.loans.read(&session).await?) })
        .await?;
    node.keep(session);
    Ok(lends)
}

/// Tells the members that this node knows loans, and notices when they begin.
pub(crate) async fn watch(writers: &Writers) {
    let (node, mut changes) = (&*writers.node, Changes::default());
    let mut failures = Failures::to("learn whether main lends the numbers of sequences").if_lasting();
    loop {
        next_tick(POLL_INTERVAL).await;
        if !writers.has_cells() || !changes.are_possible(&node.shared) {
            continue;
        }
        let offered = async {
            let (name, value) = State::loan_setting(node.shared.me);
            let is_unsaid = (node.membership.state()).is_some_and(|agreed| !agreed.knows_loans(node.shared.me));
            if lends(node).await?.is_some() && is_unsaid {
                node.membership.put(&name, Some(&value)).await?;
            }
            Ok::<_, Error>(())
        };
        if failures.note(offered.await).is_none() {
            changes.expect();
        }
    }
}

/// A member of these cells that does not know loans.
async fn too_old(node: &Node, cells: &[CellName]) -> Option<String> {
    let mut found = None;
    for _ in 0..POLLS_MAX {
        let agreed = node.membership.state().unwrap_or_default();
        let mut members = cells.iter().flat_map(|cell| agreed.members(*cell).origins());
        found = Some(members.find(|member| !agreed.knows_loans(*member))?.node.to_string());
        next_tick(POLL_INTERVAL).await;
    }
    found
}

/// Why this cell cannot be added.
pub(crate) async fn obstacle(node: &Node, cell: CellName) -> Result<Option<String>, Error> {
    if lends(node).await? != Some(true) {
        return Ok(None);
    }
    Ok(too_old(node, &[cell]).await.map(|member| {
        format!(
            "{member} cannot borrow the numbers of sequences from main; hint: start it, upgrade it, and run the script of \
             `synapsed --admin-script` there"
        )
    }))
}

/// This cell is about to be added. If it is the first, `main` lends from now on.
pub(crate) async fn begin(node: &Node, cell: CellName) -> Result<(), Error> {
    if lends(node).await? != Some(false) || !node.value(IS_NEW, &[]).await? {
        return Ok(());
    }
    match too_old(node, &[CellName::MAIN, cell]).await {
        Some(member) => tracing::warn!(
            member,
            "each cell gets its own range of ids, because a member is too old for loans"
        ),
        None => node.session().await?.batch_execute(BEGIN).await?,
    }
    lends(node).await.map(drop)
}
