//! Answers what nodes ask about a schema change.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::{AskError, Error};
use synapse_engine_context::messages::{Answer, Request};
use synapse_engine_context::schema::{Question, Reply, Role, Turn};
use synapse_engine_context::state::Join;
use synapse_engine_context::stream::lock;
use synapse_engine_context::{captured, parts};
use synapse_engine_identity::{TxnId, VersionVector};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_setup::{HAS_CHILDREN, HAS_KINDS};
use synapse_wal_retry::poll;
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use crate::changes::{Changes, PAUSE};
use crate::obstacle;

const HAS_ROLE: &str = "SELECT FROM pg_roles WHERE coalesce(rolname = $2, synapse.role_digest(rolname) = $1)";
/// How long one answer waits for the applier.
const CATCH_UP_MS: u32 = 1_000;
/// How soon it is noticed that the applier has done its part.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long one answer waits for capture.
const CAPTURE_MAX: Duration = Duration::from_secs(3);
/// How often a node looks whether its transaction has ended, for a peer that has fenced tables for it.
const END_INTERVAL: Duration = Duration::from_millis(10);

impl Changes {
    /// Answers a node, which may be this one.
    pub fn answer(&self, question: Question) -> BoxFuture<'_, Result<Reply, Error>> {
        Box::pin(async move {
            match question {
                Question::Stance => self.stance().await,
                Question::Shards => self.can_shard(HAS_KINDS).await,
                Question::Children => self.can_shard(HAS_CHILDREN).await,
                Question::Roles(roles) => self.has_roles(&roles).await,
                Question::Idle(_)
                | Question::Fence(..)
                | Question::CatchUp(_)
                | Question::Drain(_)
                | Question::Over(_)
                | Question::Vouch(_)
                    if !self.is_member() =>
                {
                    Ok(Reply::Joining)
                }
                Question::Idle(asker) => self.idle(asker).await,
                Question::Fence(turn, tables) => self.fence(turn, &tables).await,
                Question::CatchUp(wanted) => self.catch_up(&wanted, self.await_jobs()).await,
                Question::Drain(wanted) => self.catch_up(&wanted, async { Ok(()) }).await,
                Question::Vouch(origin) => self.vouch(origin).await,
                Question::Over(turn) => self.over(turn).await,
            }
        })
    }

    async fn has_roles(&self, roles: &[Role]) -> Result<Reply, Error> {
        let client = self.session().await?;
        for role in roles {
            if client.query(HAS_ROLE, &[&role.digest, &role.name]).await?.is_empty() {
                return Ok(Reply::Never(obstacle::no_role(self.shared.me.node, role)));
            }
        }
        Ok(Reply::Done(None))
    }

    async fn can_shard(&self, has_schema: &str) -> Result<Reply, Error> {
        Ok(match self.session().await?.query_opt(has_schema, &[]).await? {
            Some(_) => Reply::Done(None),
            None => Reply::Never(obstacle::no_shards(
                self.shared.me.node,
                "its schema synapse is of an earlier version",
            )),
        })
    }

    async fn idle(&self, asker: Option<Turn>) -> Result<Reply, Error> {
        let me = self.shared.me;
        if asker.is_some() {
            let unfit = [
                (
                    !self.shared.schema.replicates(),
                    "schema changes are not replicated there",
                ),
                (self.notes().wrong_key, obstacle::WRONG_KEY),
                (!self.shared.logs.journal.room(), "its journal is full"),
            ];
            if let Some((_, why)) = unfit.iter().find(|(is_so, _)| *is_so) {
                return Ok(Reply::Later(obstacle::unfit(me.node, why)));
            }
            if let Some(peer) = self.shared.state().held.intersection(&self.shared.nodes()).next() {
                return Ok(Reply::Never(obstacle::unfit(
                    me.node,
                    &format!("shipping to {peer} is on hold"),
                )));
            }
            // A node that begins later has the schema already, so it must not apply the journals from their start.
            if matches!(self.shared.state().join, Join::Joined { whole_for: Some(_) }) {
                self.shared.change_state(|state| {
                    if let Join::Joined { whole_for } = &mut state.join {
                        *whole_for = None;
                    }
                })?;
            }
        }
        // A removed member names no last transaction, and its last change may still be on its way.
        if asker.is_some()
            && !self
                .shared
                .stream
                .kernel()
                .is_some_and(|kernel| lock(&kernel).stability().is_complete())
        {
            // A server that is down is the better reason.
            self.session().await?;
            return Ok(Reply::Later(obstacle::behind(me.node)));
        }
        if let Some(turn) = asker.filter(|turn| turn.holder != me) {
            self.note_claim(turn).await?;
        }
        let own = asker.filter(|turn| turn.holder == me).map(|turn| turn.xid);
        let sql = "SELECT FROM synapse.ddl_state WHERE claim IS DISTINCT FROM $1 AND synapse.is_open(claim)";
        let client = self.session().await?;
        if client.query_opt(sql, &[&own]).await?.is_some() {
            return Ok(Reply::Later(obstacle::taken(Some(me.node))));
        } else if parts::stores_carried(&client).await? {
            return Ok(Reply::Later(obstacle::taken_by_part()));
        }
        let sent = || *self.shared.stream.sent.borrow();
        let (before, reply) = (sent(), self.last_transaction().await?);
        let reads_large_transaction = matches!(reply, Reply::Later(_)) && asker.is_some() && sent() > before;
        Ok(if reads_large_transaction { Reply::Working } else { reply })
    }

    async fn over(&self, turn: Turn) -> Result<Reply, Error> {
        if turn.holder != self.shared.me {
            return Ok(Reply::Joining);
        }
        until_ended(&*self.session().await?, turn.xid).await?;
        self.last_transaction().await
    }

    pub(crate) async fn last_transaction(&self) -> Result<Reply, Error> {
        let (client, origin) = (self.session().await?, self.shared.me);
        Ok(
            match timeout(CAPTURE_MAX, captured::last(&self.shared, &client)).await {
                Ok(lsn) => Reply::Done(Some(TxnId { origin, lsn: lsn? })),
                Err(_) => Reply::Later(obstacle::behind(origin.node)),
            },
        )
    }

    /// The applier's commits count once they are flushed. Left to itself, the server takes up to `wal_writer_delay` for that.
    async fn await_applied(&self, wanted: &VersionVector) -> Result<(), Error> {
        let wanted = wanted.iter().filter(|(origin, _)| *origin != self.shared.me).collect();
        loop {
            sleep(POLL_INTERVAL).await;
            let Some(kernel) = self.shared.stream.kernel() else {
                continue;
            };
            if lock(&kernel).lacks(&wanted).is_none() {
                captured::last(&self.shared, &*self.session().await?).await?;
                if lock(&kernel).next_recheck().is_none() {
                    return Ok(());
                }
            }
        }
    }

    /// An index is not finished while an older statement runs, and that may be one which waits for the turn. The build holds
    /// its table's lock then, so the next change meets it as on one server.
    async fn await_jobs(&self) -> Result<(), Error> {
        let sql = "SELECT WHERE (SELECT count(*) FROM synapse.ddl_jobs) = 1 AND EXISTS ( \
            SELECT FROM pg_stat_activity a JOIN pg_locks l ON l.pid = ANY (pg_blocking_pids(a.pid)) \
             WHERE (a.application_name, a.wait_event) = ('synapsed job', 'virtualxid') AND l.relation = 'synapse.ddl_key'::regclass AND l.mode = 'ShareUpdateExclusiveLock')";
        let may_go_on = || async {
            let is_done = self.shared.schema.work.borrow().is_done();
            Ok(is_done || self.session().await?.query_opt(sql, &[]).await?.is_some())
        };
        poll("the indexes of peers", PAUSE, may_go_on).await.map(drop)
    }

    async fn catch_up(
        &self,
        wanted: &VersionVector,
        then: impl Future<Output = Result<(), Error>>,
    ) -> Result<Reply, Error> {
        let me = self.shared.me.node;
        let request = Request::Applied {
            wanted: wanted.clone(),
            patience_ms: CATCH_UP_MS,
        };
        let written = || self.shared.stream.written.load(Ordering::Relaxed);
        let before = written();
        let answer = tokio::select! {
            answer = ask_one(&self.shared, me, request) => answer?,
            done = async { self.await_applied(wanted).await?; then.await } => return done.map(|()| Reply::Done(None)),
        };
        let Answer::Applied { settled, stands, .. } = answer else {
            return Err(AskError::unexpected_answer(me).into());
        };
        let retries = self.shared.peers().values().any(|peer| peer.trying.is_some());
        Ok(match stands {
            _ if settled => Reply::Done(None),
            // The full reason may quote a row that the asking role may not read.
            Some(why) if !why.ends_with("on hold") => {
                Reply::Never(obstacle::unfit(me, "it cannot apply an earlier change"))
            }
            Some(why) => Reply::Never(obstacle::unfit(me, &why)),
            None if !retries && (written() > before || !self.shared.schema.work.borrow().is_done()) => Reply::Working,
            None => Reply::Later(obstacle::behind(me)),
        })
    }
}

/// Waits for the end of a transaction of this node.
pub(crate) async fn until_ended(client: &Client, xid: i64) -> Result<(), Error> {
    let is_open = client.prepare("SELECT synapse.is_open($1)").await?;
    let has_ended = || async { Ok(!client.query_one(&is_open, &[&xid]).await?.try_get::<_, bool>(0)?) };
    poll("a schema change to end", END_INTERVAL, has_ended).await.map(drop)
}
