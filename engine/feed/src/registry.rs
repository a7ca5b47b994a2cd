//! Creates and drops feeds, and stores what their consumers confirm. It runs on the writer of `main`, for one term.
//!
//! A feed is a row, and a setting of the metadata log that holds journals back. The setting comes first and goes last.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use synapse_engine_cluster::feeds::{self, Holds};
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::sql;
use synapse_engine_identity::VersionVector;
use synapse_engine_writer::Tenure;
use synapse_wal_retry::Failures;
use synapse_wal_types::Lsn;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::member::Question;
use crate::node::{ANSWER_MAX, Node};
use crate::order::Order;
use crate::store::{Feed, Store};

/// Each has a setting that every node reads, and its consumer has two sessions.
const FEEDS_MAX: usize = 64;
/// How often confirmed positions are stored. After a failover a consumer that keeps none itself gets the changes since then again.
const STORE_INTERVAL: Duration = Duration::from_secs(1);
/// Journals are told at every so many of these. That is a write of the metadata log.
const FLOOR_EVERY: u32 = 4;
/// Whether a table is in one of these publications, or may be.
const IS_PUBLISHED: &str = "SELECT $2 = '{}' OR EXISTS (SELECT FROM synapse.feed_publications, jsonb_array_elements(definition -> 'tables') t \
    WHERE name = ANY ($2) AND concat(t ->> 'schema', '.', t ->> 'name') = $1)";

/// What this term knows of a feed beyond its row.
#[derive(Clone, Debug, Default)]
struct Use {
    confirmed: Lsn,
    publications: Option<Vec<String>>,
    /// The connections that have created it as a temporary one, or read it.
    claims: usize,
    is_read: bool,
}

#[derive(Debug)]
pub(crate) struct Registry {
    pub(crate) node: Arc<Node>,
    pub(crate) tenure: Tenure,
    pub(crate) order: Order,
    /// Held while rows or settings are compared and changed.
    changing: tokio::sync::Mutex<()>,
    uses: Mutex<BTreeMap<String, Use>>,
    /// When a consumer has last asked for a snapshot of several cells.
    pub(crate) refused_snapshot: Mutex<Option<Instant>>,
}

/// A connection's use of a feed.
#[derive(Debug)]
pub(crate) struct Claim {
    registry: Arc<Registry>,
    pub(crate) name: String,
    reads: bool,
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Some(it) = self.registry.uses().get_mut(&self.name) {
            (it.claims, it.is_read) = (it.claims - 1, it.is_read && !self.reads);
        }
    }
}

impl Claim {
    pub(crate) fn confirm(&self, position: Lsn) {
        if let Some(it) = self.registry.uses().get_mut(&self.name) {
            it.confirmed = it.confirmed.max(position);
        }
    }
}

impl Registry {
    pub(crate) fn new(node: &Arc<Node>, tenure: Tenure) -> Self {
        Registry {
            order: Order::new(node, &tenure),
            node: Arc::clone(node),
            tenure,
            changing: tokio::sync::Mutex::default(),
            uses: Mutex::default(),
            refused_snapshot: Mutex::default(),
        }
    }

    fn uses(&self) -> MutexGuard<'_, BTreeMap<String, Use>> {
        self.uses.lock().expect(UNPOISONED)
    }

    fn claim(self: &Arc<Self>, name: &str, reads: bool) -> Claim {
        let mut uses = self.uses();
        let it = uses.entry(name.to_owned()).or_default();
        (it.claims, it.is_read) = (it.claims + 1, it.is_read || reads);
        let (registry, name) = (Arc::clone(self), name.to_owned());
        Claim { registry, name, reads }
    }

    /// A stored feed as it is now.
    fn present(&self, mut feed: Feed, holds: &Holds) -> Feed {
        let used = self.uses().get(&feed.name).cloned().unwrap_or_default();
        (feed.confirmed, feed.active) = (feed.confirmed.max(used.confirmed), used.claims > 0);
        feed.publications = used.publications.unwrap_or(feed.publications);
        feed.lost = feed.lost.or_else(|| holds.lost.get(&feed.name).cloned());
        feed
    }

    pub(crate) async fn list(&self, store: &Store) -> Result<Vec<Feed>, Error> {
        let (holds, failure) = (self.node.holds(), self.order.failure.borrow().clone());
        let feeds = store.feeds().await?.into_iter().map(|it| self.present(it, &holds));
        let with_wait = |mut feed: Feed| {
            if let Some((since, why)) = failure.clone().filter(|_| feed.lost.is_none()) {
                (feed.lag_seconds, feed.waits) = (feed.lag_seconds.max(since.elapsed().as_secs_f64()), Some(why));
            }
            feed
        };
        Ok(feeds.map(with_wait).collect())
    }

    /// The feed gets all that commits after this has returned, and nothing that was acknowledged before it began.
    pub(crate) async fn create(self: &Arc<Self>, name: &str, temporary: bool) -> Result<(Claim, Lsn), Error> {
        self.tenure.require_quorum_commit()?;
        let (_changing, store) = (self.changing.lock().await, Store::open(&self.node).await?);
        let feeds = self.list(&store).await?;
        if feeds.iter().any(|it| it.name == name) {
            return Err(Error::Exists(name.to_owned()));
        } else if feeds.len() >= FEEDS_MAX {
            return Err(Error::TooMany(FEEDS_MAX));
        }
        let membership = &self.node.membership;
        membership.put(&feeds::lost_setting(name), None).await?;
        self.hold(name, &VersionVector::new()).await?;
        membership.latest().await?;
        let feed = |confirmed| Feed {
            name: name.to_owned(),
            publications: Vec::new(),
            confirmed,
            temporary,
            active: false,
            lost: None,
            lag_seconds: 0.0,
            waits: None,
        };
        // Its consumer may name the publications much later.
        let put = async |confirmed| {
            store.note_publications(&[]).await?;
            store.put(&feed(confirmed)).await
        };
        let confirmed = if feeds.iter().all(|it| it.lost.is_some()) {
            self.ask_members_to_hold().await?;
            self.order.begin(&store, put).await?;
            *self.order.head.borrow()
        } else {
            let confirmed = self.order.catch_up().await?;
            store.commit(&self.tenure, put(confirmed)).await.map(|()| confirmed)?
        };
        tracing::info!(feed = name, %confirmed, "a feed was created");
        Ok((self.claim(name, false), confirmed))
    }

    /// A node of an earlier version would stop at the rows of these tables, and prune what the feed needs.
    async fn ask_members_to_hold(&self) -> Result<(), Error> {
        let agreed = self.node.agreed();
        let members = Vec::from_iter(agreed.cells().flat_map(|(_, members)| members.origins()));
        let asked = members.into_iter().map(async |member| {
            let held = self.node.ask::<()>(member, Question::Hold, ANSWER_MAX).await;
            held.map_err(|why| Error::Member(member.node, why.to_string()))
        });
        try_join_all(asked).await.map(drop)
    }

    async fn hold(&self, name: &str, floor: &VersionVector) -> Result<(), Error> {
        let (setting, floor) = (feeds::floor_setting(name), feeds::floor_text(floor));
        Ok(self.node.membership.put(&setting, Some(&floor)).await?)
    }

    /// Gives a feed its publications, and returns how far it is confirmed. `reads` shuts out any other consumer.
    pub(crate) async fn open(
        self: &Arc<Self>,
        store: &Store,
        name: &str,
        publications: &[String],
        reads: bool,
    ) -> Result<(Claim, Lsn), Error> {
        let _changing = self.changing.lock().await;
        let feed = self.list(store).await?.into_iter().find(|it| it.name == name);
        let feed = feed.ok_or_else(|| Error::Unknown(name.to_owned()))?;
        if let Some(why) = feed.lost {
            return Err(Error::Lost(feed.name, why));
        } else if self.uses().get(name).is_some_and(|it| it.is_read) {
            return Err(Error::Active(feed.name));
        }
        store.share(&self.tenure, publications).await?;
        let claim = self.claim(name, reads);
        self.uses().entry(feed.name).or_default().publications = Some(publications.to_vec());
        Ok((claim, feed.confirmed))
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), Error> {
        let (_changing, store) = (self.changing.lock().await, Store::open(&self.node).await?);
        match self.list(&store).await?.into_iter().find(|it| it.name == name) {
            None => return Err(Error::Unknown(name.to_owned())),
            Some(feed) if feed.active => return Err(Error::Active(feed.name)),
            Some(_) => {}
        }
        let deleted = async { store.delete(name).await.and(store.trim().await) };
        store.commit(&self.tenure, deleted).await?;
        tracing::info!(feed = name, "a feed was dropped");
        self.release(name).await
    }

    async fn release(&self, name: &str) -> Result<(), Error> {
        self.uses().remove(name);
        self.node.membership.put(&feeds::floor_setting(name), None).await?;
        Ok(self.node.membership.put(&feeds::lost_setting(name), None).await?)
    }

    /// Without a feed it asks the server once, for the rows that a restore may have brought.
    pub(crate) async fn run(&self) {
        let (mut failures, mut store) = (Failures::to("store the positions of the feeds").if_lasting(), None);
        let mut is_due = true;
        for pass in (0..FLOOR_EVERY).cycle() {
            if is_due || !self.node.holds().is_empty() {
                let kept = self.keep(store.take(), pass == 0).await;
                is_due = kept.is_err();
                store = failures.note(kept).filter(|_| !self.node.holds().is_empty());
            }
            next_tick(STORE_INTERVAL).await;
        }
    }

    /// Returns when a quorum has what is confirmed.
    pub(crate) async fn store_positions(&self) -> Result<(), Error> {
        self.keep(None, false).await.map(drop)
    }

    /// Makes rows and settings agree with what consumers have done.
    async fn keep(&self, store: Option<Store>, tells_journals: bool) -> Result<Store, Error> {
        let _changing = self.changing.lock().await;
        let store = match store {
            Some(store) => store,
            None => Store::open(&self.node).await?,
        };
        if !sql::has_table(&store.0, "synapse.feeds").await? {
            return Ok(store);
        }
        let (stored, holds) = (store.feeds().await?, self.node.holds());
        self.judge(&store, &stored, &holds).await?;
        let present = stored.iter().map(|it| (it, self.present(it.clone(), &holds)));
        let (gone, present): (Vec<_>, Vec<_>) = present.partition(|(_, it)| it.temporary && !it.active);
        let changed = Vec::from_iter(present.iter().filter(|(was, is)| *was != is).map(|it| &it.1));
        if !gone.is_empty() || !changed.is_empty() {
            let written = async {
                try_join_all(gone.iter().map(|it| store.delete(&it.1.name))).await?;
                try_join_all(changed.iter().map(|it| store.put(it))).await?;
                store.trim().await
            };
            store.commit(&self.tenure, written).await?;
        }
        for name in holds.floors.keys().chain(holds.lost.keys()) {
            match present.iter().find(|it| it.1.name == *name) {
                // A drop that has failed may yet become void.
                None => {
                    self.node.writer.positions.until_quorum_has_all().await?;
                    self.release(name).await?;
                }
                Some((_, feed)) if tells_journals && feed.lost.is_none() => {
                    let floor = store.round_before(feed.confirmed).await?.map(|it| it.reach.until);
                    if let Some(floor) = floor.filter(|it| Some(it) != holds.floors.get(name)) {
                        self.hold(name, &floor).await?;
                    }
                }
                Some(_) => {}
            }
        }
        Ok(store)
    }

    /// Finds the feeds that cannot be whole.
    async fn judge(&self, store: &Store, stored: &[Feed], holds: &Holds) -> Result<(), Error> {
        for Feed { name, .. } in stored.iter().filter(|it| !holds.has(&it.name)) {
            if !Holds::of(&*self.node.membership.latest().await?).has(name) {
                self.node.lose(name, "the cluster was restored from a backup").await?;
            }
        }
        for table in &holds.conflicts {
            for feed in stored.iter().map(|it| self.present(it.clone(), holds)) {
                let values = [(table as _, Type::TEXT), (&feed.publications as _, Type::TEXT_ARRAY)];
                if store.0.query_typed_one(IS_PUBLISHED, &values).await?.try_get(0)? {
                    let why =
                        format!("writes of {table} on different nodes have conflicted, so its order may be wrong");
                    self.node.lose(&feed.name, &why).await?;
                }
            }
            self.node.membership.put(&feeds::conflict_setting(table), None).await?;
        }
        Ok(())
    }
}
