//! The pool against PgBouncer, in front of the same server.

mod crowd;
mod saturate;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::process::{Child, Command};

use crate::measure::{Metric, Outcome, Side, micros_each};
use crate::ours::Ours;
use crate::owner::Owner;
use crate::plain::{free_port, until_ready};
use crate::run::Session;
use crate::{pgbench, sql};
use saturate::{CLIENTS, Load, Protocol};

const CPU: Metric = Metric::lower("CPU of the pool for each transaction", "µs");
const PER_CORE: Metric = Metric::higher("transactions for each second of that CPU", "1/s");
const RATE: Metric = Metric::higher("transactions", "1/s");
const PACE: Metric = Metric::lower("time for each transaction", "µs").at_most(1.0 / 1.2);
const BUSY: Metric = Metric::higher("use of the pool's core", "%");
/// These do not count. PgBouncer opens its server connections one by one.
const WARM_TURNS: u32 = 10;
const POOL_SIZE: usize = 100;
/// By the way from the pool to the server: cases with their arguments of pgbench. `@` is the directory of the scripts.
const UNIX: &[(&str, &str)] = &[
    ("Unix socket, simple", "-S -M simple"),
    ("Unix socket, extended", "-S -M extended"),
    ("Unix socket, prepared", "-S -M prepared"),
    ("Unix socket, 100 rows", "-M simple -f @/rows.sql"),
    ("Unix socket, long text", "-M simple -f @/long.sql"),
    ("Unix socket, writes", "-N -M simple"),
];
const TCP: &[(&str, &str)] = &[("TCP, simple", "-S -M simple"), ("TCP, extended", "-S -M extended")];

struct Pooler {
    side: Side,
    port: u16,
    /// The directory in `/proc` of the thread that serves the clients.
    thread: PathBuf,
    _process: Option<Child>,
}

pub(super) async fn measure(session: &Session<'_>) -> anyhow::Result<Outcome> {
    let (mut outcome, bin) = (Outcome::default(), &session.server.bin);
    let (turns, maximum) = (turns(session), getrlimit(Resource::Nofile).maximum);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )?;
    let version = session
        .raw
        .run("pgbouncer-version", pgbouncer().arg("--version"))
        .await?
        .stdout;
    outcome.note(format!("The peer is {}. Both pool transactions on {POOL_SIZE} connections, in one thread, without TLS. pgbench has 32 clients over TCP. In a round each pool has {turns} turns of a second. The case names the way to the server. CPU is that of the pool's thread. PgBouncer has no prepared statements before 1.21.", version.lines().next().unwrap_or_default()));
    let keys = format!("pool-size = {POOL_SIZE}, max-clients = 10100, quorum = 'off', failover-after = '1m'");
    let mut ours = Ours::up_with(session, &session.place("endpoint"), 1, Some(&keys)).await?;
    let port = ours.nodes()[0].port;
    pgbench::initialize(bin, &session.raw, "endpoint-fill", port, "dtpgv", 1).await?;
    write_scripts(&session.place("endpoint"))?;
    let sockets = sql::value(
        &sql::connect(port, sql::DATABASE).await?,
        "SHOW unix_socket_directories",
    )
    .await?;
    let config = ours.record_of(0)?.config.clone();
    let text = fs::read_to_string(&config)?;
    let lead_to = |host: &str| {
        fs::write(
            &config,
            text.replace(&format!("host='{sockets}'"), &format!("host='{host}'")),
        )
    };
    let (stand_in, socket) = (Path::new(&sockets).join("stand-in"), format!(".s.PGSQL.{port}"));
    fs::create_dir(&stand_in)?;
    let load = Load::start(&stand_in.join(&socket), Path::new(&sockets).join(socket)).await?;
    let stand_in = stand_in.to_string_lossy();
    lead_to(&stand_in)?;
    for _ in 0..session.options.rounds() {
        let poolers = [
            Pooler::ours(&mut ours).await?,
            Pooler::peer(session, &stand_in, port).await?,
        ];
        saturate(session, &load, &poolers, &mut outcome).await?;
    }
    for (host, cases) in [(sockets.as_str(), UNIX), ("127.0.0.1", TCP)] {
        lead_to(host)?;
        for round in 0..session.options.rounds() {
            let poolers = [Pooler::ours(&mut ours).await?, Pooler::peer(session, host, port).await?];
            for case in cases {
                take_turns(session, &poolers, *case, &mut outcome).await?;
            }
            drop(poolers);
            for side in session.options.sides(round).into_iter().filter(|_| cases == UNIX) {
                // The other pool's connections have to go, and memory is measured in a new process.
                let mut pooler = Pooler::ours(&mut ours).await?;
                if side != Side::Ours {
                    pooler = Pooler::peer(session, host, port).await?;
                }
                for (case, clients) in [("1,000 clients", 1_000), ("10,000 clients", 10_000)] {
                    for (metric, value) in crowd::measure(&pooler, clients, u32::try_from(turns)?).await? {
                        outcome.add(case, metric, pooler.side, value);
                    }
                }
            }
        }
    }
    ours.down(&session.raw, "endpoint").await?;
    Ok(outcome)
}

/// Applications read pages of rows, and their mappers write texts of a kilobyte.
fn write_scripts(dir: &Path) -> std::io::Result<()> {
    let columns = (0..24).map(|n| format!(r#""pgbench_accounts"."abalance" AS "column_{n}""#));
    let long = Vec::from_iter(columns).join(", ");
    for (name, columns, more) in [("rows.sql", "*", 99), ("long.sql", &long, 0)] {
        let query = format!("SELECT {columns} FROM pgbench_accounts WHERE aid BETWEEN :aid AND :aid + {more};");
        fs::write(dir.join(name), format!("\\set aid random(1, 99000)\n{query}\n"))?;
    }
    Ok(())
}

fn turns(session: &Session<'_>) -> u64 {
    session.options.full_or_quick(6, 1)
}

/// The machine's speed changes within seconds, by more than the pools differ. Short turns let both feel the same changes.
async fn take_turns(
    session: &Session<'_>,
    poolers: &[Pooler; 2],
    (case, arguments): (&'static str, &str),
    outcome: &mut Outcome,
) -> anyhow::Result<()> {
    let arguments = arguments.replace('@', &session.place("endpoint").to_string_lossy());
    let (arguments, mut sums) = (format!("-n -c 32 -T 1 {arguments}"), [(Duration::ZERO, 0); 2]);
    for side in (0..)
        .take(usize::try_from(turns(session))?)
        .flat_map(|turn| session.options.sides(turn))
    {
        if side != Side::Ours && arguments.ends_with("prepared") {
            continue;
        }
        let at = usize::from(side != Side::Ours);
        let (pooler, (cpu, transactions)) = (&poolers[at], &mut sums[at]);
        let (before, name) = (pooler.cpu()?, format!("endpoint-{}", pooler.side.name()));
        let ran = pgbench::run_with(&session.server.bin, &session.raw, &name, pooler.port, &arguments).await?;
        *cpu += pooler.cpu()? - before;
        *transactions += ran.transactions;
    }
    for (pooler, (cpu, transactions)) in poolers.iter().zip(sums).filter(|(_, (_, count))| *count > 0) {
        let (each, rate) = (
            micros_each(cpu, transactions),
            transactions as f64 / turns(session) as f64,
        );
        for (metric, value) in [(CPU.at_most(1.0), each), (PER_CORE, 1e6 / each), (RATE, rate)] {
            outcome.add(case, metric, pooler.side, value);
        }
    }
    Ok(())
}

/// Each pool has a core, and more load than it can take.
async fn saturate(
    session: &Session<'_>,
    load: &Load,
    poolers: &[Pooler; 2],
    outcome: &mut Outcome,
) -> anyhow::Result<()> {
    outcome.note(format!("In the cases \"one core\" the pool has a core of its own. On another core one thread has {CLIENTS} clients, and answers their queries in place of the server, on a Unix socket. The turns take a tenth of a second."));
    let mut clients = Vec::new();
    for pooler in poolers {
        clients.push(load.connect(&pooler.thread, pooler.port).await?);
    }
    for (case, protocol) in [
        ("one core, simple", Protocol::Simple),
        ("one core, extended", Protocol::Extended),
    ] {
        let mut sums = [(Duration::ZERO, Duration::ZERO, 0); 2];
        for turn in 0..WARM_TURNS + 5 * u32::try_from(turns(session))? {
            for at in session
                .options
                .sides(turn)
                .into_iter()
                .map(|side| usize::from(side != Side::Ours))
            {
                let (before, began) = (poolers[at].cpu()?, Instant::now());
                let count = load.run(&mut clients[at], protocol, Duration::from_millis(100)).await?;
                let (time, cpu, total) = sums[at];
                if turn >= WARM_TURNS {
                    sums[at] = (time + began.elapsed(), cpu + poolers[at].cpu()? - before, total + count);
                }
            }
        }
        for (pooler, (time, cpu, total)) in poolers.iter().zip(sums).filter(|(_, (.., total))| *total > 0) {
            let each = micros_each(time, total);
            for (metric, value) in [
                (RATE, 1e6 / each),
                (PACE, each),
                (BUSY, 100.0 * cpu.div_duration_f64(time)),
            ] {
                outcome.add(case, metric, pooler.side, value);
            }
        }
    }
    Ok(())
}

/// Debian puts it where only root looks. Like our daemon it gets a session of its own, and so as much processor time.
fn pgbouncer() -> Command {
    let mut command = Command::new("setsid");
    command.args(["--wait", "pgbouncer"]);
    command.env("PATH", std::env::var("PATH").unwrap_or_default() + ":/usr/sbin");
    command
}

impl Pooler {
    async fn ours(ours: &mut Ours) -> anyhow::Result<Self> {
        ours.stop_daemon(0).await?;
        ours.start_daemon(0).await?;
        let node = ours.record_of(0)?;
        let port = node.endpoint_ports()[0];
        until_ready(port, sql::DATABASE).await?;
        let threads = fs::read_dir(format!("/proc/{}/task", node.engine_pid.context("the daemon runs")?))?;
        let thread = threads
            .flatten()
            .map(|entry| entry.path())
            .find(|thread| fs::read(thread.join("comm")).is_ok_and(|name| name == b"endpoint\n"));
        Ok(Pooler {
            side: Side::Ours,
            port,
            thread: thread.context("the endpoint has no thread")?,
            _process: None,
        })
    }

    async fn peer(session: &Session<'_>, host: &str, server: u16) -> anyhow::Result<Self> {
        let (port, config, database) = (
            free_port()?,
            session.place("endpoint").join("pgbouncer.ini"),
            sql::DATABASE,
        );
        fs::write(
            &config,
            format!(
                "[databases]\n{database} = host={host} port={server} user=postgres\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\npool_mode = transaction\ndefault_pool_size = {POOL_SIZE}\nmax_client_conn = 10100\nlog_connections = 0\nlog_disconnections = 0\n"
            ),
        )?;
        let mut command = pgbouncer();
        Owner::detect()?.apply(command.arg("--quiet").arg(config).kill_on_drop(true).as_std_mut());
        let process = command.spawn()?;
        until_ready(port, database).await?;
        Ok(Pooler {
            side: Side::Peer,
            port,
            thread: format!("/proc/{}", process.id().context("PgBouncer has ended")?).into(),
            _process: Some(process),
        })
    }

    fn field(&self, file: &str, at: usize) -> anyhow::Result<u64> {
        Ok(fs::read_to_string(self.thread.join(file))?
            .split(' ')
            .nth(at)
            .unwrap_or_default()
            .parse()?)
    }

    fn cpu(&self) -> anyhow::Result<Duration> {
        self.field("schedstat", 0).map(Duration::from_nanos)
    }
}
