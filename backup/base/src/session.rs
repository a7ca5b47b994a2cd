//! Ordinary SQL sessions, and the queries at the beginning and the end of a backup.

use std::collections::BTreeMap;
use std::time::Duration;

use synapse_backup_catalog::Tablespace;
use synapse_wal_client::Dsn;
use synapse_wal_sql::Server;
use synapse_wal_types::{Lsn, Oid, PgTimestamp, SystemId, TimelineId};
use tokio_postgres::{Client, Row};
use tokio_util::task::AbortOnDropHandle;

use crate::page::PAGE_BYTES;
use crate::{Checkpoint, Error};

/// The name under which sessions show in `pg_stat_activity`.
const APPLICATION_NAME: &str = "wal-archive base";
/// Firewalls drop connections that are idle for some minutes.
const KEEPALIVE: Duration = Duration::from_secs(60);
/// A backup may take days, and its first session is idle for most of them, so that all timeouts are off. With this
/// `search_path` no function of an application can hide one of PostgreSQL's. JIT is off because compiling the query
/// that lists the files takes 30 times as long as running it.
const SETTINGS: &str = "SET statement_timeout = 0; SET lock_timeout = 0; SET idle_in_transaction_session_timeout = 0; \
                        SET idle_session_timeout = 0; SET search_path = pg_catalog; SET jit = off; SET client_min_messages = error; \
                        SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'transaction_timeout'";

/// An SQL session. It is closed when it is dropped.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) client: Client,
    _driver: AbortOnDropHandle<()>,
}

/// What a backup has to know about the server and its cluster.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    /// `server_version_num`.
    pub(crate) version: u32,
    pub(crate) system: SystemId,
    /// The name of the cluster's directory in each tablespace: `PG_15_202209061`.
    pub(crate) tablespace_directory: String,
    /// The number of blocks in a full segment file of a relation.
    pub(crate) segment_blocks: u32,
    pub(crate) checksums: bool,
    pub(crate) of_standby: bool,
    pub(crate) tablespaces: Vec<Tablespace>,
}

/// A backup that was begun on the server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Began {
    pub(crate) at: PgTimestamp,
    /// The checkpoint's redo position.
    pub(crate) start: Lsn,
    pub(crate) timeline: TimelineId,
}

/// The end of a backup on the server.
#[derive(Clone, Debug)]
pub(crate) struct Ended {
    pub(crate) at: PgTimestamp,
    pub(crate) stop: Lsn,
    pub(crate) label: String,
}

impl Session {
    pub(crate) async fn connect(dsn: &Dsn) -> Result<Session, Error> {
        let Server { mut config, tls } = Server::of(dsn)?;
        config.application_name(APPLICATION_NAME).keepalives_idle(KEEPALIVE);
        let (client, connection) = config.connect(tls).await.map_err(Error::server("let us in"))?;
        // The driver ends with the client. If it fails, the client's next call returns an error.
        let driver = AbortOnDropHandle::new(tokio::spawn(async move { drop(connection.await) }));
        let set = client.batch_execute(SETTINGS).await;
        set.map_err(Error::server("prepare a session"))?;
        Ok(Session {
            client,
            _driver: driver,
        })
    }

    async fn row(&self, action: &'static str, sql: &str) -> Result<Row, Error> {
        self.client.query_one(sql, &[]).await.map_err(Error::server(action))
    }

    /// Asks for what a backup has to know about the server, and checks that this role can back it up.
    pub(crate) async fn cluster(&self, dsn: &Dsn) -> Result<Cluster, Error> {
        let asked = "say what it is";
        let row = self.row(asked, CLUSTER).await?;
        let number = |column: &str| row.try_get::<_, i32>(column).map_err(Error::server(asked));
        let text = |column: &str| row.try_get::<_, String>(column).map_err(Error::server(asked));
        let (version, page_bytes) = (number("version")?.unsigned_abs(), number("page_bytes")?);
        if usize::try_from(page_bytes) != Ok(PAGE_BYTES) {
            return Err(Error::Build { page_bytes });
        }
        if text("wal_level")? == "minimal" {
            return Err(Error::Minimal);
        }
        self.check_privileges(dsn, version).await?;
        let system: i64 = row.try_get("system").map_err(Error::server(asked))?;
        let tablespaces = self.client.query(TABLESPACES, &[]).await;
        let tablespaces = tablespaces.map_err(Error::server("name its tablespaces"))?;
        Ok(Cluster {
            version,
            system: SystemId(system.cast_unsigned()),
            tablespace_directory: format!("PG_{}_{}", version / 10_000, number("catalog")?),
            segment_blocks: number("segment_blocks")?.unsigned_abs(),
            checksums: number("checksums")? != 0,
            of_standby: row.try_get("standby").map_err(Error::server(asked))?,
            tablespaces: tablespaces
                .iter()
                .map(|row| Tablespace {
                    oid: Oid(row.get(0)),
                    location: row.get(1),
                })
                .collect(),
        })
    }

    /// The OID and name of each database.
    pub(crate) async fn databases(&self) -> Result<BTreeMap<u32, String>, Error> {
        let rows = self.client.query("SELECT oid, datname FROM pg_database", &[]).await;
        let rows = rows.map_err(Error::server("name its databases"))?;
        Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    }

    /// The data directory; `None` if the role may not see it.
    pub(crate) async fn data_directory(&self) -> Result<Option<String>, Error> {
        let sql = "SELECT setting FROM pg_settings WHERE name = 'data_directory'";
        let row = self.client.query_opt(sql, &[]).await;
        Ok(row.map_err(Error::server("read data_directory"))?.map(|row| row.get(0)))
    }

    /// Checks all functions at once, so that one error names all that the role lacks.
    async fn check_privileges(&self, dsn: &Dsn, version: u32) -> Result<(), Error> {
        let of_backup = match version {
            ..150_000 => [
                "pg_start_backup(text, boolean, boolean)",
                "pg_stop_backup(boolean, boolean)",
            ],
            150_000.. => ["pg_backup_start(text, boolean)", "pg_backup_stop(boolean)"],
        };
        let of_files = [
            "pg_ls_dir(text, boolean, boolean)",
            "pg_stat_file(text, boolean)",
            "pg_read_binary_file(text, bigint, bigint, boolean)",
        ];
        let needed: Vec<&str> = of_backup.into_iter().chain(of_files).collect();
        let missing = "SELECT f FROM unnest($1::text[]) f WHERE NOT has_function_privilege(f, 'EXECUTE')";
        let missing = self.client.query(missing, &[&needed]).await;
        let missing = missing.map_err(Error::server("say what this role may do"))?;
        if missing.is_empty() {
            return Ok(());
        }
        let functions: Vec<String> = missing.iter().map(|row| row.get(0)).collect();
        Err(Error::Privilege {
            role: dsn.user().to_owned(),
            database: dsn.database().to_owned(),
            functions: functions.join(", "),
        })
    }

    /// Begins a backup on the server. It ends with this session at the latest.
    pub(crate) async fn begin(&self, cluster: &Cluster, checkpoint: Checkpoint) -> Result<Began, Error> {
        let action = "begin a backup";
        let start = match cluster.version {
            ..150_000 => "SELECT now(), pg_start_backup($1, $2, false)::text",
            150_000.. => "SELECT now(), pg_backup_start($1, $2)::text",
        };
        let fast = checkpoint == Checkpoint::Fast;
        let start = start.replace("now()", NOW);
        let row = self.client.query_one(&start, &[&APPLICATION_NAME, &fast]).await;
        let row = row.map_err(Error::server(action))?;
        let timeline = self
            .row(action, "SELECT timeline_id FROM pg_control_checkpoint()")
            .await?;
        let timeline: i32 = timeline.get(0);
        Ok(Began {
            at: PgTimestamp::from_unix_micros(row.get(0)),
            start: position(row.get(1))?,
            timeline: TimelineId(timeline.cast_unsigned()),
        })
    }

    /// The end of the server's WAL. No page that was read before has a later LSN.
    pub(crate) async fn position(&self) -> Result<Lsn, Error> {
        let row = self.row("say how far its WAL goes", POSITION).await?;
        position(row.get(0))
    }

    /// Ends the backup on the server. This does not wait until the WAL up to here is archived.
    pub(crate) async fn end(&self, cluster: &Cluster, began: &Began) -> Result<Ended, Error> {
        let stop = match cluster.version {
            ..150_000 => "SELECT lsn::text, labelfile, now() FROM pg_stop_backup(false, false)",
            150_000.. => "SELECT lsn::text, labelfile, now() FROM pg_backup_stop(false)",
        };
        let row = self.row("end the backup", &stop.replace("now()", NOW)).await?;
        let (stop, label): (&str, String) = (row.get(0), row.get(1));
        let after = label.lines().find_map(|line| line.strip_prefix("START TIMELINE: "));
        match after.and_then(|timeline| timeline.parse().map(TimelineId).ok()) {
            Some(after) if after == began.timeline => Ok(Ended {
                at: PgTimestamp::from_unix_micros(row.get(2)),
                stop: position(stop)?,
                label,
            }),
            Some(after) => Err(Error::Promoted {
                before: began.timeline,
                after,
            }),
            None => Err(Error::Label { label }),
        }
    }
}

fn position(text: &str) -> Result<Lsn, Error> {
    text.parse().map_err(|_| Error::Label { label: text.to_owned() })
}

/// The server's clock in microseconds since 1970.
const NOW: &str = "(extract(epoch FROM clock_timestamp()) * 1000000)::int8";

/// A standby may already have written a page with the changes of the record that it is replaying. The end of the
/// replayed WAL does not cover that record yet, but the end of the received WAL does.
const POSITION: &str = "
SELECT CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_replay_lsn(), pg_last_wal_receive_lsn())
            ELSE pg_current_wal_flush_lsn() END::text";

const CLUSTER: &str = "
SELECT current_setting('server_version_num')::int4 AS version, current_setting('wal_level') AS wal_level,
       pg_is_in_recovery() AS standby, system_identifier AS system, catalog_version_no AS catalog,
       database_block_size AS page_bytes, blocks_per_segment AS segment_blocks, data_page_checksum_version AS checksums
FROM pg_control_system(), pg_control_init()";

/// The tablespaces outside of the data directory. An in-place tablespace has a relative path, and is a directory like
/// any other.
const TABLESPACES: &str = "
SELECT oid, pg_tablespace_location(oid) FROM pg_tablespace
WHERE spcname NOT IN ('pg_default', 'pg_global') AND pg_tablespace_location(oid) LIKE '/%' ORDER BY oid";
