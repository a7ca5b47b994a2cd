//! Several cells: how they are added, the operator who keeps moving shards, and what must not be left afterwards.

use std::cell::Cell as Count;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::paths::Logs;
use crate::points;
use crate::settings::Settings;
use crate::stage::{Ctl, Diary, Stage, patiently};

const SHARDS: usize = 256;
/// So many shards move at once.
const MOVED: usize = 32;
/// A sharded table can be changed only between moves.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// One in so many of the operator's commands makes a restore point.
const POINT_EVERY: u32 = 6;

const LEFT_OVER: &str = "SELECT concat_ws(', ',
    (SELECT 'slots: ' || string_agg(slot_name, ' ') FROM pg_replication_slots WHERE temporary),
    (SELECT 'prepared: ' || string_agg(gid, ' ') FROM pg_prepared_xacts),
    (SELECT 'stored parts: ' || nullif(count(*), 0) FROM synapse.parts),
    (SELECT 'decisions: ' || nullif(count(*), 0) FROM synapse.commits),
    (SELECT 'a move: ' || stage FROM synapse.placement))";

pub(crate) struct Cell {
    pub(crate) name: &'static str,
    pub(crate) nodes: Vec<String>,
}

impl Cell {
    pub(crate) fn all(settings: &Settings) -> Vec<Cell> {
        let cell = |(name, letter)| Cell {
            name,
            nodes: (1..=settings.nodes).map(|n| format!("{letter}{n}")).collect(),
        };
        let names = [("main", 'n'), ("b", 'b'), ("c", 'c')];
        names.into_iter().take(settings.cells).map(cell).collect()
    }
}

/// No table is sharded yet, so no rebalancing begins.
pub(crate) async fn add(stage: &Stage) -> Result<(), String> {
    for cell in stage.cells.iter().filter(|_| stage.cells.len() > 1) {
        points::prepare(stage, cell).await?;
    }
    for cell in &stage.cells[1..] {
        patiently(async || stage.ctl("n1").run(&["cell", "add", cell.name, "--confirm"]).await).await?;
    }
    Ok(())
}

/// Gives each cell its share of the shards, and a backup.
pub(crate) async fn spread(stage: &Stage) -> Result<(), String> {
    let share = SHARDS / stage.cells.len();
    for (n, cell) in stage.cells.iter().enumerate().skip(1) {
        patiently(async || move_shards(&stage.ctl("n1"), n * share, share, cell.name).await).await?;
    }
    for cell in stage.cells.iter().filter(|_| stage.cells.len() > 1) {
        points::take_backup(stage, cell).await?;
    }
    Ok(())
}

async fn move_shards(ctl: &Ctl, first: usize, count: usize, to: &str) -> Result<(), String> {
    let shards = format!("{first}-{}", first + count - 1);
    ctl.run(&["shard", "move", &shards, "--to", to, "--confirm"]).await
}

/// An operator who moves shards and makes restore points, whatever else happens. Any of the commands may fail.
pub(crate) struct Mover {
    nodes: Vec<Ctl>,
    cells: Vec<&'static str>,
    done: Count<u32>,
    failed: Count<u32>,
    logs: Logs,
    /// The moves that had to wait for an open part.
    pub(crate) met_parts: Count<u32>,
}

impl Mover {
    pub(crate) fn new(stage: &Stage) -> Mover {
        Mover {
            nodes: stage.cluster.names().iter().map(|node| stage.ctl(node)).collect(),
            cells: stage.cells.iter().map(|cell| cell.name).collect(),
            done: Count::new(0),
            failed: Count::new(0),
            logs: Logs::of(stage),
            met_parts: Count::new(0),
        }
    }

    /// It ends when it is dropped, also in the middle of a command.
    pub(crate) async fn run(&self, seed: u64, diary: Diary) -> ! {
        if self.cells.len() == 1 {
            std::future::pending::<()>().await;
        }
        let (mut random, mut commands) = (StdRng::seed_from_u64(seed), 0);
        let share = SHARDS / self.cells.len();
        let mut owners: Vec<_> = (0..SHARDS).step_by(MOVED).map(|it| it / share).collect();
        loop {
            let ctl = self.nodes.choose(&mut random).unwrap();
            let (what, result) = if commands % POINT_EVERY == 1 {
                let name = format!("point_{commands}");
                (name.clone(), ctl.run(&["backup", "point", &name]).await)
            } else {
                let range = random.random_range(0..owners.len());
                let to = (owners[range] + random.random_range(1..self.cells.len())) % self.cells.len();
                let waits = self.logs.waits_for_parts();
                let result = move_shards(ctl, range * MOVED, MOVED, self.cells[to]).await;
                self.met_parts
                    .update(|it| it + u32::from(self.logs.waits_for_parts() > waits));
                if result.is_ok() {
                    owners[range] = to;
                }
                (if result.is_ok() { &self.done } else { &self.failed }).update(|count| count + 1);
                (format!("shards from {} to {}", range * MOVED, self.cells[to]), result)
            };
            let said = result.err().unwrap_or_else(|| "done".to_owned());
            diary.note(&format!("  {what}: {:.300}", said.replace('\n', " / ")));
            commands += 1;
            tokio::time::sleep(PAUSE_MAX.mul_f64(random.random())).await;
        }
    }

    /// Whether shards have moved under the load, if there are cells.
    pub(crate) fn has_moved(&self) -> bool {
        self.cells.len() == 1 || self.done.get() > 0
    }

    pub(crate) fn print(&self) {
        if self.cells.len() > 1 {
            println!(
                "moves: {} done, {} refused or undone",
                self.done.get(),
                self.failed.get()
            );
        }
    }
}

/// Waits until no node has anything of a move or of a commit. `cell verify` looks for stray rows.
pub(crate) async fn until_clean(stage: &Stage) -> Result<(), String> {
    if stage.cells.len() == 1 {
        return Ok(());
    }
    let began = Instant::now();
    patiently(async || {
        for node in stage.cluster.names() {
            if let Some(left) = stage.cluster.value(&node, LEFT_OVER).await.filter(|it| !it.is_empty()) {
                return Err(format!("{node} still has {left}"));
            }
        }
        Ok(())
    })
    .await?;
    println!("nothing of a move or a commit is left after {:.0?}", began.elapsed());
    patiently(async || stage.is_well().await).await
}
