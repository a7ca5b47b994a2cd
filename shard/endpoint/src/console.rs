//! The admin console: a database name of its own, with PgBouncer's commands.

mod show;

use std::time::Duration;

use synapse_shard_gate::Role;
use synapse_shard_pool::{Error, read_message, write_all};
use synapse_shard_relay::Problem;
use synapse_shard_relay::wire::{FromClient, FromServer, put, text};
use synapse_wal_client::Duplex;
use tokio::time::{Instant, sleep};

use crate::Endpoint;
use crate::clients::Activity;

/// Scripts that were written for PgBouncer use the second.
pub(crate) const NAMES: [&str; 2] = ["synapse_console", "pgbouncer"];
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
    out: Vec<u8>,
}

pub(crate) async fn run(
    endpoint: &Endpoint,
    socket: &mut Box<dyn Duplex>,
    name: &str,
    role: &Role,
    database: &str,
) -> Result<(), Error> {
    let lacks = |group| {
        Problem::new(
            "42501",
            format!("permission denied: \"{name}\" is no member of {group}"),
        )
    };
    if !role.monitors {
        return Err(lacks("pg_monitor").into());
    }
    let mut console = Console {
        endpoint,
        database,
        out: Vec::new(),
    };
    PARAMETERS.iter().for_each(|parameter| {
        put(
            &mut console.out,
            FromServer::ParameterStatus,
            &[parameter.as_bytes(), b"\0"],
        )
    });
    put(&mut console.out, FromServer::BackendKeyData, &[&[0; 8]]);
    loop {
        put(&mut console.out, FromServer::ReadyForQuery, &[b"I"]);
        write_all(socket, &std::mem::take(&mut console.out)).await?;
        let command = match read_message(socket).await? {
            (FromClient::Query, body) => String::from_utf8_lossy(text(&body).0).to_uppercase(),
            (FromClient::Terminate, _) => return Ok(()),
            (FromClient::Sync, _) => continue,
            _ => {
                refuse_until_sync(socket).await?;
                continue;
            }
        };
        let words: Vec<&str> = command.trim_end().trim_end_matches(';').split_whitespace().collect();
        let done = match words[..] {
            ["SHOW", what] => console.show(what).ok_or_else(unknown),
            [] => Ok(()),
            ["SET", ref rest @ ..] => set(rest),
            _ if !role.signals => Err(lacks("pg_signal_backend")),
            _ => console
                .command(&words)
                .await
                .inspect(|()| tracing::info!(role = name, command, "a command of the console was carried out")),
        };
        match (done, words.first()) {
            (Ok(()), Some(word)) => put(&mut console.out, FromServer::CommandComplete, &[word.as_bytes(), b"\0"]),
            (Ok(()), None) => put(&mut console.out, FromServer::EmptyQuery, &[]),
            (Err(problem), _) => put(&mut console.out, FromServer::Error, &[&problem.body("ERROR")]),
        }
    }
}

async fn refuse_until_sync(socket: &mut Box<dyn Duplex>) -> std::io::Result<()> {
    let problem = Problem::new("0A000", "the console takes simple queries only");
    let mut error = Vec::new();
    put(
        &mut error,
        FromServer::Error,
        &[&problem
            .hint("Use psql, or the driver's simple query mode.")
            .body("ERROR")],
    );
    write_all(socket, &error).await?;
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
                tracing::error!(why, "the endpoint keeps the configuration that it has");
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

    /// It gives up before the clients that it holds back do.
    async fn pause(&self) -> Result<(), Problem> {
        let began = Instant::now();
        self.hold();
        loop {
            sleep(Duration::from_millis(20)).await;
            let holds = |activity: &Activity| matches!(activity, Activity::Active { .. } | Activity::Waiting(Some(_)));
            match self
                .endpoint
                .clients
                .all()
                .iter()
                .filter(|(_, activity, _)| holds(activity))
                .count()
            {
                _ if !crate::lock(&self.endpoint.cells).paused => {
                    return Err(Problem::new("55000", "the endpoint was resumed meanwhile"));
                }
                0 => return Ok(()),
                left if began.elapsed() > self.endpoint.config().wait_timeout / 2 => {
                    self.endpoint.update(|cells| cells.paused = false);
                    let problem = Problem::new(
                        "55006",
                        format!("the endpoint is not paused: clients still hold server connections ({left})"),
                    );
                    return Err(problem.hint("SHOW SERVERS lists them, and KILL_CLIENT ends one."));
                }
                _ => {}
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
