//! The law **cells compute alike**.
//!
//! The writer of `main` puts its server's defaults into the metadata log. A node of another cell tells the endpoints where its
//! own differ, and they open their connections with those of `main`. Nothing makes up for another collation. So that keeps a
//! node from joining, a cell from getting shards, and statements from combining its rows with those of others.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use synapse_engine_context::computing::{Computing, refusal};
use synapse_engine_context::error::Error;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::{CellName, Origin};
use synapse_wal_retry::Failures;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::membership::{LOG_TIMEOUT, Membership};
use crate::messages::{Question, Reading, Reply};

/// The setting of the metadata log that has the [`Computing`] of the writer of `main`.
const OF_MAIN: &str = "computing";
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const COMPARE_INTERVAL: Duration = Duration::from_secs(3);
const RECREATE: &str = "hint: create the database with the locale and the encoding of the others";
const EQUALIZE: &str = "hint: give all servers the same values, and reload them";

#[derive(Debug, Default)]
pub(crate) struct Alike {
    own: watch::Sender<Option<Computing>>,
    /// `None` until this node has compared its server with that of `main`.
    defaults: Mutex<Option<Defaults>>,
    unlike: Mutex<Unlike>,
}

#[derive(Debug, Default)]
struct Defaults {
    values: Vec<(String, String)>,
    /// Why others are left out.
    refused: Vec<String>,
    other_locale: Option<String>,
}

/// Where other nodes compute otherwise than this one.
#[derive(Clone, Debug, Default)]
pub struct Unlike {
    /// What makes results wrong.
    pub problems: Vec<String>,
    /// What changes results on a server's own port, or after a failover.
    pub warnings: Vec<String>,
}

/// The answer to [`Question::Computing`], as JSON.
#[derive(Serialize, Deserialize)]
struct Told {
    cell: CellName,
    /// Whether it is a member of a cluster of several cells.
    has_cells: bool,
    computing: Computing,
}

impl Membership {
    /// Reads how this node's server computes.
    ///
    /// # Errors
    /// When the server does not answer.
    pub async fn read_computing(&self) -> Result<Computing, Error> {
        let own = Computing::read(&self.shared.config.postgres.dsn).await?;
        self.alike.own.send_replace(Some(own.clone()));
        Ok(own)
    }

    /// The settings with which endpoints have to open their connections to this node's server.
    #[must_use]
    pub fn defaults(&self) -> Vec<(String, String)> {
        let defaults = self.alike.defaults.lock().expect(UNPOISONED);
        defaults.as_ref().map(|it| it.values.clone()).unwrap_or_default()
    }

    /// How its database compares or stores texts otherwise than that of `main`.
    #[must_use]
    pub fn other_locale(&self) -> Option<String> {
        let defaults = self.alike.defaults.lock().expect(UNPOISONED);
        defaults.as_ref()?.other_locale.clone()
    }

    /// Why this node takes no clients yet, as long as those are not known.
    #[must_use]
    pub fn awaits_defaults(&self) -> Option<String> {
        let waits = !self.shared.cell().is_main() && self.alike.defaults.lock().expect(UNPOISONED).is_none();
        waits.then(|| "it has not compared its server's settings with those of main yet".to_owned())
    }

    /// What was found in the last seconds.
    #[must_use]
    pub fn unlike(&self) -> Unlike {
        let mut unlike = self.alike.unlike.lock().expect(UNPOISONED).clone();
        let defaults = self.alike.defaults.lock().expect(UNPOISONED);
        unlike
            .problems
            .extend(defaults.iter().flat_map(|it| it.refused.clone()));
        unlike
    }

    /// How the nodes of a cell compute otherwise than those of `main` do. Nodes that do not say are left out.
    pub fn unlike_main(&self, cell: CellName) -> BoxFuture<'_, Unlike> {
        Box::pin(async move {
            let (agreed, mut unlike) = (self.state().unwrap_or_default(), Unlike::default());
            let Some(main) = self.writer_of(CellName::MAIN) else {
                return unlike;
            };
            let nodes = Vec::from_iter([main].into_iter().chain(agreed.members(cell).origins()));
            let told = self.ask_computing(nodes, Reading::Fresh).await;
            if let Some(((_, of_main), others)) = told.split_first().filter(|((first, _), _)| *first == main) {
                for (node, it) in others {
                    let places = [format!("on {}", node.node), format!("on {}", main.node)];
                    unlike.add(&it.computing, &of_main.computing, [&places[0], &places[1]]);
                }
            }
            unlike
        })
    }

    /// Refuses a new node of a cluster of several cells if the members of its cell have another collation.
    ///
    /// # Errors
    /// [`Error::Refused`], or when the server does not answer.
    pub fn require_locale_of_cell(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            for (node, it) in self.ask_computing(self.post.linked(), Reading::Last).await {
                if it.has_cells && it.cell == self.shared.cell() {
                    let (own, there) = (self.computing(Reading::Last).await?, format!("on {}", node.node));
                    if let Some(what) = own.other_locale(&it.computing, ["here", &there]) {
                        return Err(Error::Refused(format!("{what}; {RECREATE}")));
                    }
                }
            }
            Ok(())
        })
    }

    pub(crate) async fn answer_computing(&self, reading: Reading) -> Reply {
        match self.tell_computing(reading).await {
            Ok(told) => Reply::Log(serde_json::to_vec(&told).expect("texts always encode")),
            Err(error) => Reply::NotNow(error.to_string()),
        }
    }

    async fn tell_computing(&self, reading: Reading) -> Result<Told, Error> {
        Ok(Told {
            cell: self.shared.cell(),
            has_cells: self.shared.members_are_agreed() && self.has_cells(),
            computing: self.computing(reading).await?,
        })
    }

    async fn computing(&self, reading: Reading) -> Result<Computing, Error> {
        let last = self.alike.own.borrow().clone();
        match (reading, last) {
            (Reading::Last, Some(last)) => Ok(last),
            (Reading::Last, None) | (Reading::Fresh, _) => self.read_computing().await,
        }
    }

    /// The answers that come, in the order of the nodes.
    async fn ask_computing(&self, nodes: Vec<Origin>, reading: Reading) -> Vec<(Origin, Told)> {
        let ask = async |node| {
            let reply = match node == self.shared.me {
                true => self.answer_computing(reading).await,
                false => self.ask(node, &Question::Computing(reading), LOG_TIMEOUT).await.ok()?,
            };
            let Reply::Log(told) = reply else { return None };
            Some((node, serde_json::from_slice(&told).ok()?))
        };
        join_all(nodes.into_iter().map(ask))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// A change reaches the nodes one after the other, so a difference counts when it is found twice.
    pub(crate) async fn compare_computing(&self) {
        let mut before = Unlike::default();
        loop {
            sleep(COMPARE_INTERVAL).await;
            let (own, mut unlike) = (self.alike.own.borrow().clone(), Unlike::default());
            let Some(own) = own else { continue };
            for (node, it) in self.ask_computing(self.post.linked(), Reading::Last).await {
                let mut theirs = it.computing;
                if !self.has_cells() {
                    // Replication converts it, and no statement combines the rows of two nodes.
                    theirs.database.encoding.clone_from(&own.database.encoding);
                }
                unlike.add(&own, &theirs, ["here", &format!("on {}", node.node)]);
            }
            if !self.has_cells() {
                unlike.warnings.append(&mut unlike.problems);
            }
            let earlier = std::mem::replace(&mut before, unlike.clone());
            unlike.problems.retain(|it| earlier.problems.contains(it));
            unlike.warnings.retain(|it| earlier.warnings.contains(it));
            *self.alike.unlike.lock().expect(UNPOISONED) = unlike;
        }
    }

    /// The writer of `main` tells its defaults, and the nodes of other cells take them.
    pub(crate) async fn follow_computing(&self) {
        let (mut own, mut followed) = (self.alike.own.subscribe(), None);
        let mut failures = Failures::to("share the settings of main yet");
        loop {
            let agreed = self.state().and_then(|it| it.setting(OF_MAIN).map(str::to_owned));
            let tells = self.has_cells() && self.writer_of(CellName::MAIN) == Some(self.shared.me);
            let now = Some((tells, agreed.clone()));
            let is_news = followed != now || own.has_changed().unwrap_or(false);
            let news = is_news.then(|| own.borrow_and_update().clone()).flatten();
            if let Some(own) = news {
                followed = now;
                let agreed = agreed.and_then(|it| serde_json::from_str(&it).ok());
                let done = match agreed {
                    _ if tells => self.tell_defaults(&own, agreed).await,
                    _ if self.shared.cell().is_main() => Ok(()),
                    agreed => self.take_defaults(&own, agreed).await,
                };
                if failures.note(done).is_none() {
                    followed = None;
                    sleep(RETRY_DELAY).await;
                }
            }
            next_tick(FOLLOW_INTERVAL).await;
        }
    }

    async fn tell_defaults(&self, own: &Computing, agreed: Option<Computing>) -> Result<(), Error> {
        if agreed.as_ref() == Some(own) {
            return Ok(());
        }
        let text = serde_json::to_string(own).expect("texts always encode");
        self.put(OF_MAIN, Some(&text)).await
    }

    async fn take_defaults(&self, own: &Computing, main: Option<Computing>) -> Result<(), Error> {
        let here = format!("on {}", self.shared.me.node);
        let mut defaults = Defaults {
            other_locale: main.as_ref().and_then(|it| own.other_locale(it, [&here, "in main"])),
            ..Defaults::default()
        };
        for (name, value) in main.map(|main| own.defaults_from(&main)).unwrap_or_default() {
            match refusal(&self.shared.config.postgres.dsn, &name, &value).await? {
                None => defaults.values.push((name, value)),
                Some(why) => defaults.refused.push(format!(
                    "this server does not take {name} = '{value}' of main, so results can differ between cells: {why}; {EQUALIZE}"
                )),
            }
        }
        *self.alike.defaults.lock().expect(UNPOISONED) = Some(defaults);
        Ok(())
    }
}

impl Unlike {
    fn add(&mut self, ours: &Computing, theirs: &Computing, places: [&str; 2]) {
        let locale = ours.other_locale(theirs, places);
        self.problems
            .extend(locale.map(|what| format!("{what}, so texts compare otherwise; {RECREATE}")));
        let settings = ours.other_settings(theirs, places);
        self.warnings.extend(settings.map(|what| format!("{what}; {EQUALIZE}")));
    }
}
