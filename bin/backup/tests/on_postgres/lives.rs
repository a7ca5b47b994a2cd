//! A server with a receiver that is recovered in place again and again, by the commands that people use.

use std::process::Stdio;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use synapse_wal_testing::Server;
use synapse_wal_xlog::Version;
use tempfile::TempDir;

use crate::commands::{place, until};
use crate::copies::Programs;
use crate::kills::Process;

/// How many steps a random life has.
const STEPS: u32 = 10;

/// The table's rows at a certain time.
#[derive(Clone, Debug)]
struct Memory {
    time: String,
    rows: String,
}

struct Life {
    receiver: Option<Process>,
    server: Server,
    programs: Programs,
    store: TempDir,
}

impl Life {
    fn begin() -> Life {
        let mut life = Life {
            receiver: None,
            server: Server::start(Version::V15, 1),
            programs: Programs::new(),
            store: place(),
        };
        life.server
            .psql("CREATE TABLE t (i serial); CREATE TABLE ticks (i int)");
        life.receive();
        life.back_up();
        life
    }

    fn store(&self) -> &str {
        self.store.path().to_str().unwrap()
    }

    fn receive(&mut self) {
        let mut command = self.programs.command(&self.server, "wal-archive");
        command.args([
            "receive",
            "--tail",
            "0",
            "--store",
            self.store(),
            "--dsn",
            &self.server.dsn(),
        ]);
        self.receiver = Some(Process::start(command.stdin(Stdio::null())));
        self.until_received();
    }

    fn until_received(&self) {
        let end = self.server.value("SELECT pg_current_wal_flush_lsn()");
        let has_it = format!("SELECT count(*) FROM pg_stat_replication WHERE flush_lsn >= '{end}'");
        until(&self.server, &has_it, "1");
    }

    fn back_up(&self) {
        // Each backup needs a second of its own, because its name is the second in which it began.
        self.server
            .psql("SELECT pg_sleep_until(date_trunc('second', clock_timestamp()) + interval '1 s')");
        self.programs.base(self.store(), &self.server);
    }

    /// Adds a row. A receiver that runs stores it in a piece of its own.
    fn write(&self) -> Memory {
        self.server.psql("INSERT INTO t DEFAULT VALUES");
        let memory = Memory {
            rows: self.rows(),
            time: self.server.value("SELECT clock_timestamp()"),
        };
        // A later commit proves that no other commit came before that time.
        self.server.psql("INSERT INTO ticks VALUES (1)");
        if self.receiver.is_some() {
            self.until_received();
        }
        memory
    }

    fn rows(&self) -> String {
        self.server.value("SELECT string_agg(i::text, ' ' ORDER BY i) FROM t")
    }

    /// Recovers in place to a time, or to the latest state. The receiver stops first, so the server has WAL that only
    /// the recovery archives.
    fn recover(&mut self, to: Option<&Memory>) {
        self.receiver = None;
        let latest = self.write();
        self.server.stop("fast");
        let mut command = self.programs.command(&self.server, "pitr-restore");
        command.args(["--store", self.store(), "--delta", "--action", "promote"]);
        command.args(to.iter().flat_map(|to| ["--target-time", &to.time]));
        let said = command.arg("--pgdata").arg(self.server.data()).output().unwrap();
        assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
        self.server.again();
        until(&self.server, "SELECT pg_is_in_recovery()", "f");
        assert_eq!(self.rows(), to.unwrap_or(&latest).rows, "back to {to:?}");
        self.receive();
    }

    fn end(mut self) {
        self.receiver = None;
        let verified = self.programs.archive(&self.server, "verify", self.store(), &[]);
        assert!(verified.contains("all is well"), "{verified}");
    }
}

#[test]
fn a_server_is_recovered_in_place_twice_and_loses_nothing_that_the_receiver_missed() {
    let mut life = Life::begin();
    let first = [life.write(), life.write()];
    life.recover(Some(&first[0]));
    life.write();
    life.back_up();
    let second = [life.write(), life.write()];
    life.recover(Some(&second[0]));
    life.write();
    life.write();
    life.recover(None);
    life.end();
}

#[test]
fn segments_of_an_abandoned_timeline_are_not_taken_for_wal_to_rescue() {
    let mut life = Life::begin();
    let before = life.write();
    for _ in 0..2 {
        life.server.psql("SELECT pg_switch_wal()");
        life.write();
    }
    life.recover(Some(&before));
    life.recover(None);
    life.end();
}

#[test]
fn each_moment_of_a_life_with_a_receiver_comes_back_in_place() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    // A single life is always the same one, which goes back across a segment switch. `make soak-pitr` draws others.
    let lives = number("SYNAPSE_PITR_LIVES");
    let first =
        number("SYNAPSE_PITR_SEED").unwrap_or_else(|| lives.map_or(11_770_533_133_629_022_266, |_| rand::random()));
    for seed in (0..lives.unwrap_or(1)).map(|life| first.wrapping_add(life)) {
        println!("to try it again: SYNAPSE_PITR_SEED={seed} SYNAPSE_PITR_LIVES=1");
        let (mut random, mut life) = (StdRng::seed_from_u64(seed), Life::begin());
        let mut memories = vec![life.write()];
        for _ in 0..STEPS {
            match random.random_range(0..10) {
                0 => life.back_up(),
                1 => life.recover(None),
                2..4 => life.recover(memories.choose(&mut random)),
                4 => drop(life.server.psql("SELECT pg_switch_wal()")),
                _ => {}
            }
            memories.push(life.write());
        }
        life.end();
    }
}
