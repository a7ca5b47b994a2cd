//! A session that writes: connected, set up, and the owner of one origin.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use synapse_engine_identity::{Origin, advisory};
use synapse_wal_types::{Lsn, Oid};
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{Client, Config, Socket};

use crate::domains::DomainChecks;
use crate::error::{Error, Result};
use crate::origin;
use crate::settings::{self, DEADLOCK_TIMEOUT_SQL, GIVE_WAY_SQL, WRITER, session_settings};
use crate::statements::Statements;

/// A TLS connector of the driver whose connections can run in a task of their own.
pub trait Tls: MakeTlsConnect<Socket, Stream: Send + 'static, TlsConnect: TlsConnect<Socket, Future: Send>> {}

impl<T: MakeTlsConnect<Socket, Stream: Send + 'static, TlsConnect: TlsConnect<Socket, Future: Send>>> Tls for T {}

/// When a commit of an apply session returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SynchronousCommit {
    /// At once. The server flushes the WAL soon after. Commits that a crash takes away are applied again.
    Off,
    /// When the local WAL is flushed.
    Local,
}

/// The options of a session.
#[derive(Clone, Debug)]
pub struct Options {
    /// Shown in `pg_stat_activity`.
    pub application_name: String,
    /// How long a statement waits for a row lock. After that the transaction is given up.
    pub lock_timeout: Duration,
    /// When commits return.
    pub synchronous_commit: SynchronousCommit,
    /// Grows with each row that is changed in a table without a key. Each is a search, so one batch can take minutes.
    pub written: Arc<AtomicU64>,
}

/// What the daemon tells an apply session about its conventions.
#[derive(Clone, Copy, Debug)]
pub struct Ways<'a> {
    /// Markers are messages with this prefix.
    pub prefix: &'a str,
    /// The SQL expression for the version of the table `rel`, a row of `pg_class`. A transaction is not committed if a
    /// table that it wrote has another version than [`synapse_engine_plan::Table::version`] says.
    pub table_version: &'static str,
}

/// A session that applies the transactions of one origin. One transaction at a time.
#[derive(Debug)]
pub struct Session {
    pub(crate) client: Arc<Client>,
    pub(crate) statements: Statements,
    /// The prefix of markers.
    pub(crate) prefix: String,
    pub(crate) origin: Origin,
    pub(crate) roident: Oid,
    pub(crate) progress: Lsn,
    pub(crate) written: Arc<AtomicU64>,
    deadlock_timeout_set: bool,
    pub(crate) table_version: &'static str,
    /// Whether the session may call the function that does what only a table's owner may do.
    pub(crate) may_act: bool,
    pub(crate) domain_checks: DomainChecks,
}

impl Session {
    /// Connects, sets up the session and takes `origin`, which is made if the server does not know it. Waits while the
    /// backend of an earlier session still has it, at most half a minute.
    pub async fn connect(
        config: &Config,
        tls: impl Tls,
        options: &Options,
        origin: Origin,
        ways: Ways<'_>,
    ) -> Result<Session> {
        let client = connect_with(config, tls, options, WRITER).await?;
        let doing = Error::doing("set up an apply session");
        client.batch_execute(GIVE_WAY_SQL).await.map_err(doing)?;
        let deadlock_timeout_set = client.batch_execute(DEADLOCK_TIMEOUT_SQL).await.is_ok();
        let roident = origin::ensure(&client, origin).await?;
        origin::take(&client, origin).await?;
        let progress = origin::progress(&client).await?;
        let may_act = "SELECT coalesce(has_function_privilege(\
                         to_regprocedure('synapse.on_tables(text, text[], text[])'), 'EXECUTE'), false)";
        let may_act = client.query_one(may_act, &[]).await.map_err(doing)?;
        let domain_checks = DomainChecks::read(&client).await?;
        Ok(Session {
            client: Arc::new(client),
            statements: Statements::default(),
            prefix: ways.prefix.to_owned(),
            origin,
            roident,
            progress,
            written: Arc::clone(&options.written),
            deadlock_timeout_set,
            table_version: ways.table_version,
            may_act: may_act.get(0),
            domain_checks,
        })
    }

    /// The origin whose transactions it applies.
    #[must_use]
    pub const fn origin(&self) -> Origin {
        self.origin
    }

    /// The origin's number on this server (`roident`).
    #[must_use]
    pub const fn roident(&self) -> Oid {
        self.roident
    }

    /// The position up to which the origin's transactions are committed here. It is read at the start, and commits move
    /// it.
    #[must_use]
    pub const fn progress(&self) -> Lsn {
        self.progress
    }

    /// Whether the role may set `deadlock_timeout`. If not, a deadlock may end an application's transaction instead of
    /// ours.
    #[must_use]
    pub const fn is_deadlock_timeout_set(&self) -> bool {
        self.deadlock_timeout_set
    }

    /// Whether the connection is gone.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Forgets what was read about tables. To be called when the catalogue has changed.
    pub fn forget_tables(&mut self) {
        self.statements.forget_tables();
    }
}

impl SynchronousCommit {
    const fn setting(self) -> &'static str {
        match self {
            SynchronousCommit::Off => "off",
            SynchronousCommit::Local => "local",
        }
    }
}

/// Connects an ordinary session, and sets all of its settings explicitly. The driver's connection runs in a task of its
/// own that ends with the client.
pub async fn connect(config: &Config, tls: impl Tls, options: &Options) -> Result<Client> {
    connect_with(config, tls, options, &[]).await
}

async fn connect_with(config: &Config, tls: impl Tls, options: &Options, more: &[(&str, &str)]) -> Result<Client> {
    let mut config = config.clone();
    config.application_name(&options.application_name);
    let lock_timeout = options.lock_timeout.as_millis().to_string();
    let chosen = [
        ("lock_timeout", lock_timeout.as_str()),
        ("synchronous_commit", options.synchronous_commit.setting()),
    ];
    // If a setting is given twice, the last one counts.
    let settings = session_settings().iter().chain(&chosen).chain(more);
    let settings = settings::options(settings);
    config.options(&(config.get_options().unwrap_or_default().to_owned() + &settings));
    let (client, connection) = config.connect(tls).await.map_err(Error::connecting(&config))?;
    tokio::spawn(async move {
        if let Err(error) = connection.await
            && error.as_db_error().is_none()
        {
            tracing::warn!(%error, "a session's connection was lost");
        }
    });
    let doing = Error::doing("set up a session");
    // PostgreSQL has `transaction_timeout` since version 17. A database with encoding SQL_ASCII may hold bytes that are
    // not UTF-8. The advisory lock lets the session pass the gates of `setup/sql/ddl/fence.sql`. Parameters hold
    // rows, passwords and the node's key, so the server logs none. Another role has that from the administrator's script.
    let later = concat!(
        "SELECT pg_advisory_lock_shared(",
        advisory!(lock gate_pass),
        "); \
         SELECT set_config('transaction_timeout', '0', false) WHERE current_setting('transaction_timeout', true) IS NOT NULL; \
         SELECT set_config('log_parameter_max_length', '0', false) WHERE current_setting('is_superuser')::bool; \
         SELECT set_config('client_encoding', 'SQL_ASCII', false) WHERE current_setting('server_encoding') = 'SQL_ASCII'"
    );
    client.batch_execute(later).await.map_err(doing)?;
    Ok(client)
}
