//! The admin console: a database name of its own, with PgBouncer's commands.

mod show;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use synapse_engine_audit::{Act, Outcome};
use synapse_shard_control::Role;
use synapse_shard_relay::wire::{FromClient, FromServer, put, text};
use synapse_shard_relay::{Problem, cancelled};
use synapse_wal_client::Duplex;
use synapse_wal_retry::Schedule;
use tokio::time::sleep;

use crate::Endpoint;
use crate::agent::unrecorded;
use crate::clients::{Activity, Client, Seen, Who};
use crate::pool::{Error, read_message, write_all, write_message};

/// How often `PAUSE` looks for clients that still hold a connection.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const HELP: &str = "SHOW POOLS|CLIENTS|SERVERS|STATS|STATS_TOTALS|DATABASES|LISTS|NODES|CONFIG|VERSION|HELP, PAUSE, RESUME, RELOAD, RECONNECT, KILL, KILL_CLIENT id";
const PARAMETERS: [&str; 5] = [
    "server_version\x0014.0 (SynapseDB console)",
    "client_encoding\0UTF8",
    "server_encoding\0UTF8",
    "DateStyle\0ISO",
    "standard_conforming_strings\0on",
];

/// Drivers set these when they connect. They mean nothing to the console.
const OF_DRIVERS: [&str; 16] = [
    "APPLICATION_NAME",
    "BYTEA_OUTPUT",
    "CHARACTERISTICS",
    "CLIENT_ENCODING",
    "CLIENT_MIN_MESSAGES",
    "DATESTYLE",
    "DEFAULT_TRANSACTION_READ_ONLY",
    "EXTRA_FLOAT_DIGITS",
    "INTERVALSTYLE",
    "LOCK_TIMEOUT",
    "NAMES",
    "SEARCH_PATH",
    "STANDARD_CONFORMING_STRINGS",
    "STATEMENT_TIMEOUT",
    "TIME",
    "TIMEZONE",
];

struct Console<'a> {
    endpoint: &'a Endpoint,
    database: &'a str,
    /// The session, as a cancel request finds it.
    session: Arc<Client>,
}

impl Drop for Console<'_> {
    fn drop(&mut self) {
        self.endpoint.consoles.remove(&self.session);
    }
}

/// A session that the endpoint answers by itself.
pub(crate) struct Talk {
    /// What goes out before the next command is read.
    pub(crate) out: Vec<u8>,
}

impl Talk {
    /// Without a `session` the client gets a key that cancels nothing.
    pub(crate) fn begin(session: Option<&Client>) -> Talk {
        let mut out = Vec::new();
        for parameter in PARAMETERS {
            put(&mut out, FromServer::ParameterStatus, &[parameter.as_bytes(), b"\0"]);
        }
        match session {
            Some(session) => session.put_key(&mut out),
            None => put(&mut out, FromServer::BackendKeyData, &[&[0; 8]]),
        }
        Talk { out }
    }

    /// The next simple query. `None` when the client leaves.
    pub(crate) async fn next(&mut self, socket: &mut Box<dyn Duplex>) -> Result<Option<String>, Error> {
        loop {
            put(&mut self.out, FromServer::ReadyForQuery, &[b"I"]);
            write_all(socket, &std::mem::take(&mut self.out)).await?;
            match read_message(socket).await? {
                (FromClient::Query, body) => return Ok(Some(String::from_utf8_lossy(text(&body).0).into_owned())),
                (FromClient::Terminate, _) => return Ok(None),
                (FromClient::Sync, _) => {}
                _ => refuse_until_sync(socket).await?,
            }
        }
    }
}

/// `client` says who it is, and from where.
pub(crate) async fn run(
    endpoint: &Endpoint,
    socket: &mut Box<dyn Duplex>,
    (who, role): (&Who, &Role),
    client: Act,
    database: &str,
) -> Result<(), Error> {
    let name = &*who.role;
    let lacks = |group| {
        Problem::new(
            "42501",
            format!("permission denied: \"{name}\" is no member of {group}"),
        )
    };
    if !role.monitors {
        return Err(lacks("pg_monitor").into());
    }
    let session = endpoint.consoles.add(who.clone(), usize::MAX);
    let console = Console {
        endpoint,
        database,
        session: session.expect("the consoles have no limit of their own"),
    };
    console.session.attach().await;
    let mut talk = Talk::begin(Some(&console.session));
    while let Some(command) = console.next(&mut talk, socket).await? {
        let command = command.to_uppercase();
        let words: Vec<&str> = command.trim_end().trim_end_matches(';').split_whitespace().collect();
        let done = match words[..] {
            ["SHOW", what] => console.show(what, &mut talk.out).ok_or_else(unknown),
            [] => Ok(()),
            ["SET", ref rest @ ..] => set(rest),
            _ if !role.signals => {
                if let Some(act) = act(&client, &words) {
                    endpoint.cluster.audit.note_refusal(act.ended(Outcome::Refused));
                }
                Err(lacks("pg_signal_backend"))
            }
            _ => console
                .recorded(&client, &words)
                .await
                .inspect(|()| tracing::info!(role = name, command, "a command of the console was carried out")),
        };
        match (done, words.first()) {
            (Ok(()), Some(word)) => put(&mut talk.out, FromServer::CommandComplete, &[word.as_bytes(), b"\0"]),
            (Ok(()), None) => put(&mut talk.out, FromServer::EmptyQuery, &[]),
            (Err(problem), _) => put(&mut talk.out, FromServer::Error, &[&problem.body("ERROR")]),
        }
    }
    Ok(())
}

/// Only for a command that [`HELP`] names: other text may be a statement with a password that was meant for a server.
fn act(client: &Act, words: &[&str]) -> Option<Act> {
    let word = words
        .first()
        .filter(|word| HELP.split([',', ' ']).any(|known| known == **word))?;
    Some(Act {
        what: format!("console.{}", word.to_lowercase()),
        detail: json!({ "client": words.get(1).and_then(|word| word.parse::<u64>().ok()) }),
        ..client.ended(Outcome::Begun)
    })
}

async fn refuse_until_sync(socket: &mut Box<dyn Duplex>) -> std::io::Result<()> {
    let problem = Problem::new("0A000", "the console takes simple queries only");
    let problem = problem.hint("Use psql, or the driver's simple query mode.");
    write_message(socket, FromServer::Error, &[&problem.body("ERROR")]).await?;
    while read_message::<FromClient>(socket).await?.0 != FromClient::Sync {}
    Ok(())
}

fn set(words: &[&str]) -> Result<(), Problem> {
    let name = words
        .iter()
        .find(|word| **word != "SESSION")
        .and_then(|word| word.split('=').next());
    if name.is_some_and(|name| OF_DRIVERS.contains(&name.trim_matches('"'))) {
        return Ok(());
    }
    Err(Problem::new("0A000", "the console cannot change settings")
        .hint("Change [endpoint] in the configuration file, and run RELOAD."))
}

fn unknown() -> Problem {
    Problem::new("42601", "the console does not know this command").hint(HELP)
}

impl Console<'_> {
    /// A cancel request between two commands hits neither.
    async fn next(&self, talk: &mut Talk, socket: &mut Box<dyn Duplex>) -> Result<Option<String>, Error> {
        let mut command = pin!(talk.next(socket));
        loop {
            tokio::select! {
                biased;
                () = self.session.interruption() => self.session.cancel_done(),
                command = &mut command => return command,
            }
        }
    }

    async fn recorded(&self, client: &Act, words: &[&str]) -> Result<(), Problem> {
        let (audit, act) = (&self.endpoint.cluster.audit, act(client, words).ok_or_else(unknown)?);
        audit.record(act.clone()).await.map_err(unrecorded)?;
        let done = self.command(words).await;
        audit.note(act.ended(if done.is_ok() { Outcome::Done } else { Outcome::Failed }));
        done
    }

    async fn command(&self, words: &[&str]) -> Result<(), Problem> {
        let words = match words {
            [_, database] if database.trim_matches('"') == self.database.to_uppercase() => &words[..1],
            words => words,
        };
        match words {
            ["PAUSE"] => return self.pause().await,
            ["RESUME"] => self.endpoint.update(|cells| cells.paused = false),
            ["RELOAD"] => return self.reload(),
            ["RECONNECT"] => self.endpoint.update(|cells| cells.close_pools(|_| true)),
            ["KILL"] => {
                self.hold();
                self.kill(None);
            }
            ["KILL_CLIENT", id] if self.kill(Some(id)) > 0 => {}
            ["KILL_CLIENT", id] => {
                return Err(Problem::new("42704", format!("there is no client {id}")).hint("SHOW CLIENTS lists them."));
            }
            _ => return Err(unknown()),
        }
        Ok(())
    }

    fn reload(&self) -> Result<(), Problem> {
        match self.endpoint.reload() {
            Ok(pending) if pending.is_empty() => Ok(()),
            Ok(pending) => {
                let what = format!("the configuration was reloaded, except for {}", pending.join(", "));
                Err(Problem::new("55P02", what).hint("Restart synapsed for these."))
            }
            // The reason may quote a line with a password.
            Err(why) => {
                tracing::error!(%why, "the endpoint keeps the configuration that it has");
                let problem = Problem::new("F0000", "the configuration is wrong, and was not reloaded");
                Err(problem.hint("The log of synapsed says why, and so does synapsed --check."))
            }
        }
    }

    fn hold(&self) {
        self.endpoint.update(|cells| {
            cells.paused = true;
            cells.close_pools(|_| true);
        });
    }

    /// A pause gives up before the clients that it holds back do.
    async fn pause(&self) -> Result<(), Problem> {
        let mut schedule = Schedule::every(POLL_INTERVAL).within(self.endpoint.config().wait_timeout / 2);
        let holds = |(_, activity, _): &Seen| matches!(activity, Activity::Active { .. } | Activity::Waiting(Some(_)));
        self.hold();
        sleep(POLL_INTERVAL).await;
        loop {
            let left = self.endpoint.clients.all().into_iter().filter(holds).count();
            if !crate::lock(&self.endpoint.cells).paused {
                return Err(Problem::new("55000", "the endpoint was resumed meanwhile"));
            } else if left == 0 {
                return Ok(());
            } else if self.session.wants_cancel() {
                self.endpoint.update(|cells| cells.paused = false);
                return Err(cancelled().detail("The endpoint is not paused."));
            } else if !schedule.wait().await {
                self.endpoint.update(|cells| cells.paused = false);
                let what = format!("the endpoint is not paused: clients still hold server connections ({left})");
                return Err(Problem::new("55006", what).hint("SHOW SERVERS lists them, and KILL_CLIENT ends one."));
            }
        }
    }

    fn kill(&self, id: Option<&str>) -> usize {
        let mut clients = self.endpoint.clients.all();
        clients.retain(|(client, ..)| id.is_none_or(|id| id == client.id.to_string()));
        clients.iter().for_each(|(client, ..)| client.kill());
        clients.len()
    }
}
