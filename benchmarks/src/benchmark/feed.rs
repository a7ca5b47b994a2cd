//! A change feed against a slot of one server. `pg_recvlogical` reads both.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use synapse_wal_types::Lsn;
use tokio::process::Command;

use crate::measure::{Aim, Metric, Outcome, Side};
use crate::native::publish;
use crate::ours::{Ours, synapsectl};
use crate::pgbench::{Commit, Length, Load, Pace};
use crate::plain::PlainServer;
use crate::recvlogical::{self, PUBLICATION};
use crate::run::{Session, say};
use crate::{cluster, fill, pgbench, sql};

const CHANGES: Metric = Metric::higher("changes", "1/s").with_aim(Aim::RatioAtLeast(0.8));
/// It shows that both sides have sent the same.
const BYTES: Metric = Metric::lower("output for a transaction", "bytes");
const LOSS: Metric = Metric::lower("transactions that writers lose", "%").with_aim(Aim::OursAtMost(5.0));
const SLOT: &str = "consumer";
/// Those of a TPC-B transaction.
const CHANGES_EACH: f64 = 4.0;

/// A cluster, and a plain server with the same tables.
struct Both<'a> {
    session: &'a Session<'a>,
    ours: Ours,
    plain: PlainServer,
}

pub(super) async fn measure(session: &Session<'_>) -> anyhow::Result<Outcome> {
    let mut outcome = Outcome::default();
    let (transactions, seconds) = session.options.full_or_quick((100_000, 10), (10_000, 3));
    outcome.note(format!(
        "Ours: three nodes with quorum commit, and a feed through an endpoint. Native: a slot of one server without replication. \
         `pg_recvlogical` reads a backlog of {transactions} pgbench TPC-B transactions from each, into a file. Then pgbench \
         runs {seconds} s without any feed or slot, {seconds} s while one is read, and the same again in the opposite order. \
         The consumer shares the machine."
    ));
    let both = Both::up(session).await?;
    for round in 0..session.options.rounds() {
        for side in session.options.sides(round) {
            say(&format!("  round {}, {}", round + 1, side.name()));
            let label = format!("feed-{}-{}", round + 1, side.name());
            let (wall, bytes) = both.read_backlog(side, &label, transactions).await?;
            outcome.add(
                "backlog",
                CHANGES,
                side,
                f64::from(transactions) * CHANGES_EACH / wall.as_secs_f64(),
            );
            outcome.add("backlog", BYTES, side, f64::from(bytes) / f64::from(transactions));
            let mut rates = [0.0; 2];
            for (turn, is_read) in [false, true, true, false].into_iter().enumerate() {
                let (label, time) = (format!("{label}-{turn}"), Duration::from_secs(seconds));
                rates[usize::from(is_read)] += both.write(side, &label, time, is_read).await?;
            }
            outcome.add("a consumer reads", LOSS, side, 100.0 * (1.0 - rates[1] / rates[0]));
        }
    }
    both.ours.down(&session.raw, "feed").await?;
    Ok(outcome)
}

impl<'a> Both<'a> {
    async fn up(session: &'a Session<'a>) -> anyhow::Result<Self> {
        let ours = Ours::up_with(session, &session.place("feed"), 3, Some("")).await?;
        let plain = PlainServer::start(&session.place("slot"), &session.server.bin).await?;
        let alone = cluster::Node {
            port: plain.port,
            data_dir: plain.data_dir.clone(),
        };
        for (label, nodes) in [("feed-fill", &ours.nodes()[..1]), ("slot-fill", &[alone])] {
            fill::tables(session, label, nodes, 5).await?;
            fill::rows(session, label, nodes, 5).await?;
        }
        publish(&plain).await?;
        let client = sql::connect(ours.writer_port(0)?, sql::DATABASE).await?;
        sql::run(&client, &[format!("CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES")]).await?;
        let both = Both { session, ours, plain };
        both.ctl("feed-fill", &["wait"]).await.map(|()| both)
    }

    async fn ctl(&self, label: &str, arguments: &[&str]) -> anyhow::Result<()> {
        let mut command = synapsectl(self.session, &self.ours.record_of(0)?.config, arguments);
        let label = format!("{label}-{}", arguments[..arguments.len().min(2)].join("-"));
        self.session.raw.run(&label, &mut command).await.map(drop)
    }

    fn port(&self, side: Side) -> anyhow::Result<u16> {
        if side == Side::Ours {
            self.ours.writer_port(0)
        } else {
            Ok(self.plain.port)
        }
    }

    fn consumer(&self, side: Side, arguments: &[&str]) -> anyhow::Result<Command> {
        let mut command = Command::new(self.session.server.bin.join("pg_recvlogical"));
        let dsn = format!(
            "host=127.0.0.1 port={} user=postgres dbname={}",
            self.port(side)?,
            sql::DATABASE
        );
        command.args(["--dbname", &dsn, "--slot", SLOT]).args(arguments);
        Ok(command)
    }

    fn reader(&self, side: Side, file: &Path, until: Option<Lsn>) -> anyhow::Result<Command> {
        let mut command = self.consumer(side, &[])?;
        recvlogical::read(&mut command, self.session.server.major(), file, until);
        Ok(command)
    }

    async fn create(&self, side: Side, label: &str) -> anyhow::Result<()> {
        let mut create = self.consumer(side, &["--create-slot", "--plugin", "pgoutput"])?;
        self.session
            .raw
            .run(&format!("{label}-create"), &mut create)
            .await
            .map(drop)
    }

    /// The end of a reader is noticed a moment later.
    async fn remove(&self, side: Side, label: &str) -> anyhow::Result<()> {
        let mut psql = Command::new(self.session.server.bin.join("psql"));
        let dsn = format!(
            "host=127.0.0.1 port={} user=postgres dbname={}",
            self.port(side)?,
            sql::DATABASE
        );
        psql.args([
            format!("{dsn} replication=database"),
            format!("--command=DROP_REPLICATION_SLOT {SLOT} WAIT"),
        ]);
        self.session
            .raw
            .run(&format!("{label}-drop"), &mut psql)
            .await
            .map(drop)
    }

    async fn load(&self, side: Side, label: &str, length: Length, commit: Commit) -> anyhow::Result<f64> {
        let (pace, session) = (Pace::Unlimited, self.session);
        let load = Load { length, pace, commit };
        let tps = pgbench::run(&session.server.bin, &session.raw, label, self.port(side)?, load)
            .await?
            .tps;
        self.ctl(label, &["wait", "--timeout", "10m"]).await.map(|()| tps)
    }

    async fn read_backlog(&self, side: Side, label: &str, transactions: u32) -> anyhow::Result<(Duration, u32)> {
        self.create(side, label).await?;
        self.load(side, label, Length::Transactions(transactions), Commit::Asynchronous)
            .await?;
        let client = sql::connect(self.port(side)?, sql::DATABASE).await?;
        let end = if side == Side::Ours {
            // A new feed begins behind all that has committed.
            self.ctl(label, &["feed", "create", "behind", "--publication", PUBLICATION])
                .await?;
            let end = "SELECT confirmed_flush_lsn::text FROM synapse.pg_replication_slots WHERE slot_name = 'behind'";
            let end = sql::value(&client, end).await?;
            self.ctl(label, &["feed", "drop", "behind", "--confirm"])
                .await
                .map(|()| end)?
        } else {
            sql::value(
                &client,
                "SELECT pg_logical_emit_message(true, 'benchmark', 'end')::text",
            )
            .await?
        };
        let end = end.parse().ok().with_context(|| format!("{end} is no position"))?;
        let file = self.session.place("changes");
        let ran = self
            .session
            .raw
            .run(&format!("{label}-read"), &mut self.reader(side, &file, Some(end))?)
            .await?;
        let bytes = u32::try_from(std::fs::metadata(&file)?.len())?;
        std::fs::remove_file(&file)?;
        self.remove(side, label).await.map(|()| (ran.wall, bytes))
    }

    /// Returns the transactions a second.
    async fn write(&self, side: Side, label: &str, time: Duration, is_read: bool) -> anyhow::Result<f64> {
        if !is_read {
            return self.load(side, label, Length::Time(time), Commit::Durable).await;
        }
        self.create(side, label).await?;
        let mut reader = self.reader(side, Path::new("/dev/null"), None)?.spawn()?;
        let tps = self.load(side, label, Length::Time(time), Commit::Durable).await?;
        anyhow::ensure!(reader.try_wait()?.is_none(), "pg_recvlogical has ended");
        reader.kill().await?;
        self.remove(side, label).await.map(|()| tps)
    }
}
