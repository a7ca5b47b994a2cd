//! Whether schema changes travel. The metadata log has the cluster's mode, and each daemon writes it into its database.

use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::schema::{Mode, Question, Reply};
use synapse_engine_context::server::Phase;
use synapse_engine_context::state::Join;
use synapse_engine_context::tables::exclusions;
use synapse_engine_identity::NodeId;
use synapse_engine_setup::excluded;
use tokio::time::{Instant, sleep};

use crate::changes::{Changes, PAUSE, is_installed};
use crate::{Difference, diff, obstacle};

/// The name of the setting in the metadata log.
const SETTING: &str = "schema-changes";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// For how long a new node keeps applications waiting for the mode.
const UNDECIDED_MAX: Duration = Duration::from_secs(10);
/// For how long a new node leaves the first comparison to the leader. Each comparison reads the catalogues of all nodes.
const LEADER_FIRST: Duration = Duration::from_secs(4);
/// After a refused switch the nodes rest so many times as long as the comparison took.
const REST_FACTOR: u32 = 20;
/// How many differences a warning names.
const NAMED_MAX: usize = 5;
/// Where migration tools note what they have run. Manual mode has these excluded.
const TOOL_TABLES: [&str; 5] = [
    "django_migrations",
    "alembic_version",
    "schema_migrations",
    "flyway_schema_history",
    "_prisma_migrations",
];

/// What comes of an attempt to switch replication on.
enum Switch {
    To(Mode),
    Refused(String),
    Later(String),
}

impl Changes {
    /// Reads the mode that the database has. Capture needs it before its first row.
    pub fn recall_mode(&self) -> futures_util::future::BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if self.shared.schema.mode.borrow().is_none() {
                let stored = self.stored().await?.map_or(Some(Mode::Manual), |(mode, _)| mode);
                self.shared.schema.mode.send_modify(|mode| *mode = mode.or(stored));
                self.release_session();
            }
            Ok(())
        })
    }

    /// The database's mode, and whether it is fresh. `None` if it lacks the objects for schema changes.
    async fn stored(&self) -> Result<Option<(Option<Mode>, bool)>, Error> {
        let client = self.session().await?;
        if !is_installed(&client).await? {
            return Ok(None);
        }
        let sql = "SELECT synapse.accepts_key($1), fresh, coalesce(mode, CASE WHEN NOT fresh THEN 'manual' END) FROM synapse.ddl_state";
        let row = client.query_one(sql, &[&&self.shared.schema.key[..]]).await?;
        Ok(Some((
            row.try_get::<_, Option<&str>>(2)?.and_then(Mode::named),
            row.try_get(1)?,
        )))
    }

    /// Leaves the key in the database as soon as an administrator has installed the objects. Then it never returns.
    pub(crate) async fn leave_key(&self) -> Result<(), Error> {
        while self.stored().await?.is_none() {
            sleep(PAUSE * REST_FACTOR).await;
        }
        std::future::pending().await
    }

    pub(crate) async fn follow_mode(&self) -> Result<(), Error> {
        self.recall_mode().await?;
        let wish = self.shared.config.schema.changes;
        let (mut due, mut began, mut alone) = (Instant::now(), Instant::now(), None);
        loop {
            let state = self.membership.state();
            let agreed = state
                .as_ref()
                .map_or(alone, |state| state.setting(SETTING).and_then(Mode::named));
            if wish == Some(Mode::Manual) {
                self.take(Some(Mode::Manual)).await?;
            }
            if !self.is_member() {
                // Its schema is brought up to date by hand.
                self.take(wish.filter(|wish| *wish == Mode::Manual)).await?;
                began = Instant::now();
            } else if self.may_be_outdated(state.is_some(), agreed).await? {
                began = Instant::now();
            } else if agreed.is_some() && wish.or(agreed) == agreed {
                let was = self.take(agreed).await?;
                if was != agreed || self.notes().mode.is_some() && due <= Instant::now() {
                    due = self.note_drift(was).await;
                }
            } else if due <= Instant::now()
                && self.shared.server.phase() == Phase::Streaming
                && !(state.is_some() && agreed.is_none() && self.waits_for_leader(began))
            {
                let asked = Instant::now();
                if agreed == Some(Mode::Manual) {
                    self.take(agreed).await?;
                }
                match self.switch(wish).await {
                    Switch::To(mode) if state.is_none() => alone = Some(mode),
                    Switch::To(mode) => {
                        self.membership
                            .set(SETTING, agreed.map(Mode::name), mode.name())
                            .await?
                    }
                    Switch::Later(_) if began.elapsed() < UNDECIDED_MAX => {}
                    Switch::Refused(why) | Switch::Later(why) => {
                        self.take(Some(Mode::Manual)).await?;
                        let wanted = wish.is_some() || self.stored().await?.is_some_and(|(_, fresh)| fresh);
                        self.note_mode(wanted.then(|| format!("schema changes are not replicated yet: {why}")));
                        due = Instant::now() + asked.elapsed().max(PAUSE) * REST_FACTOR;
                    }
                }
            }
            next_tick(POLL_INTERVAL).await;
        }
    }

    /// Whether this node has no mode yet, and another node is to propose one.
    fn waits_for_leader(&self, began: Instant) -> bool {
        self.shared.schema.mode.borrow().is_none()
            && began.elapsed() < LEADER_FIRST
            && self.membership.leader() != Some(self.shared.me)
    }

    /// A node that left `replicate` on old knowledge would keep schema changes to itself, and nobody would notice.
    async fn may_be_outdated(&self, has_log: bool, agreed: Option<Mode>) -> Result<bool, Error> {
        if !self.shared.schema.replicates() || agreed == Some(Mode::Replicate) {
            return Ok(!has_log && self.shared.members_are_agreed());
        }
        Ok(!has_log || self.membership.setting(SETTING).await?.as_deref() != agreed.map(Mode::name))
    }

    pub(crate) fn is_member(&self) -> bool {
        matches!(self.shared.state().join, Join::Joined { .. }) && self.membership.removed().borrow().is_none()
    }

    /// Gives the database a mode. Returns the one before.
    async fn take(&self, mode: Option<Mode>) -> Result<Option<Mode>, Error> {
        let was = *self.shared.schema.mode.borrow();
        if was != mode {
            let client = self.session().await?;
            if is_installed(&client).await? {
                let sql = "UPDATE synapse.ddl_state SET mode = $1, slot = $2";
                client
                    .execute(sql, &[&mode.map(Mode::name), &self.shared.server.slot.to_string()])
                    .await?;
            } else if mode == Some(Mode::Replicate) {
                return Err(Error::TryAgain(
                    "the script of `synapsed --admin-script` has not run yet".to_owned(),
                ));
            }
            tracing::info!(
                mode = mode.unwrap_or(Mode::Manual).name(),
                "the mode of schema changes is set"
            );
            self.shared.schema.mode.send_replace(mode);
            self.release_session();
        }
        Ok(was)
    }

    /// A node that joins gets its schema by hand, and may have got an old one. Returns when to look again.
    async fn note_drift(&self, was: Option<Mode>) -> Instant {
        let asked = Instant::now();
        let copied = self.shared.state().join == Join::Joined { whole_for: None };
        let mut drift = None;
        if self.shared.schema.replicates() && copied && was != Some(Mode::Manual) {
            drift = match self.compare_nodes().await {
                Switch::To(_) => None,
                Switch::Refused(why) | Switch::Later(why) => Some(why),
            };
        }
        self.note_mode(drift.map(|why| format!("a schema change may not fit all nodes: {why}")));
        Instant::now() + asked.elapsed().max(PAUSE) * REST_FACTOR
    }

    fn note_mode(&self, note: Option<String>) {
        let mut notes = self.notes();
        if let Some(new) = note.as_ref().filter(|_| notes.mode != note) {
            tracing::warn!("{new}");
        }
        notes.mode = note;
    }

    async fn switch(&self, wish: Option<Mode>) -> Switch {
        if wish == Some(Mode::Manual) {
            return Switch::To(Mode::Manual);
        } else if self.membership.state().is_none() && self.shared.peers_expected() > 0 {
            return Switch::Later("the members have no metadata log; hint: upgrade and start every node".to_owned());
        }
        let mut nodes = self.shared.nodes();
        for node in nodes.clone() {
            match (self.ask(node, Question::Stance).await, wish) {
                (Reply::Able { fresh: false } | Reply::Never(_), None) if !self.shared.schema.replicates() => {
                    return Switch::To(Mode::Manual);
                }
                (Reply::Never(obstacle), _) => return Switch::Refused(obstacle.why),
                (Reply::Later(obstacle), _) => return Switch::Later(obstacle.why),
                (Reply::Joining, _) => drop(nodes.take(&node)),
                (Reply::Able { .. } | Reply::Done(_) | Reply::Working, _) => {}
            }
        }
        match nodes.len() > 1 {
            true => self.compare_nodes().await,
            false => Switch::To(Mode::Replicate),
        }
    }

    pub(crate) async fn stance(&self) -> Result<Reply, Error> {
        let never = |why: &str| Reply::Never(obstacle::unfit(self.shared.me.node, why));
        let exclude = exclusions(&self.shared);
        let tool_table = TOOL_TABLES.iter().find(|name| excluded(&exclude, "public", name));
        Ok(match (self.stored().await?, tool_table) {
            _ if self.shared.config.schema.changes == Some(Mode::Manual) => {
                never("its configuration has [schema] changes = \"manual\"")
            }
            (None, _) => never("the script of `synapsed --admin-script` has not run there"),
            (_, Some(table)) => never(&format!(
                "its [replication] exclude has {table}, so a tool would repeat its migrations there"
            )),
            _ if !self.is_member() => Reply::Joining,
            (Some((_, fresh)), None) => Reply::Able { fresh },
        })
    }

    /// Refuses if the nodes have differences that a schema change could fail on. It says "later" if they are not known.
    async fn compare_nodes(&self) -> Switch {
        let mut diff = match diff(&self.shared, "").await {
            Ok(diff) => diff,
            Err(error) => return Switch::Later(error.to_string()),
        };
        if let Some(why) = diff.unanswered.pop() {
            return Switch::Later(why);
        }
        // Each change checks the roles that it needs. `public` differs between major versions.
        let counts =
            |d: &&Difference| !(d.object.starts_with("role ") || d.object == "database" || d.object == "schema public");
        let mixed = diff.nodes.values().min() != diff.nodes.values().max();
        let is_version = |d: &Difference| {
            mixed && d.object.starts_with("extension ") && d.variants.iter().all(|v| v.definition.is_some())
        };
        let all = diff.differences.iter().filter(counts).filter(|d| !is_version(d));
        let named: Vec<String> = all.take(NAMED_MAX).map(name).collect();
        if named.is_empty() {
            return Switch::To(Mode::Replicate);
        }
        Switch::Refused(format!(
            "the nodes differ in {}; hint: `synapsectl schema diff` shows all; make them equal",
            named.join(", ")
        ))
    }
}

fn name(difference: &Difference) -> String {
    let odd = difference.variants.iter().skip(1).flat_map(|variant| &variant.nodes);
    let odd: Vec<&str> = odd.map(NodeId::as_str).collect();
    let what = format!("{} {}", difference.object, difference.part);
    format!("{} (on {})", what.trim_end(), odd.join(" and "))
}
