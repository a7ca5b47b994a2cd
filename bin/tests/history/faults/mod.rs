//! Strikes as the plan says, and ends each fault when its time is over. No fault waits for another, so they overlap.

pub(crate) mod disks;
pub(crate) mod links;
mod operator;
pub(crate) mod plan;
mod power;
mod processes;
pub(crate) mod regions;
mod steps;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::task::JoinSet;

use crate::cluster::What;
use crate::settings::Settings;
use crate::stage::{Diary, Stage, patiently};
use operator::Operator;
use plan::{Fault, Strike};
use power::Journals;
use processes::{Process, Supervisor};
use steps::Step;

/// How often faults are ended, and processes are started that should run.
const TICK: Duration = Duration::from_millis(100);

/// What a fault keeps wrong on a node while it lasts.
enum Harm {
    Down(What),
    Frozen(Vec<Process>),
    /// Between these pairs.
    Cut(Vec<[String; 2]>),
    Full(What),
    Clock,
    Stalled(steps::Hold),
}

pub(crate) struct Faults<'a> {
    stage: &'a mut Stage,
    diary: Diary,
    harms: Vec<(String, Harm, Instant)>,
    supervisor: Supervisor,
    journals: Journals,
    /// Switchovers and starvations, which end by themselves.
    moves: JoinSet<()>,
    /// At most one member is drained or away. With fewer members commits may be late, which is no violation.
    absence: JoinSet<()>,
    struck: BTreeMap<Fault, u32>,
}

impl Faults<'_> {
    pub(crate) fn new(stage: &mut Stage, diary: Diary) -> Faults<'_> {
        let mut journals = Journals::default();
        stage
            .cluster
            .names()
            .iter()
            .for_each(|node| journals.keep(&stage.cluster.data_dir(node)));
        Faults {
            stage,
            diary,
            harms: Vec::new(),
            supervisor: Supervisor::default(),
            journals,
            moves: JoinSet::new(),
            absence: JoinSet::new(),
            struck: BTreeMap::new(),
        }
    }

    /// Follows the plan for the time of a round. Fails if the cluster does not recover where it has to.
    pub(crate) async fn run(&mut self, settings: &Settings) -> Result<(), String> {
        let end = Instant::now() + settings.duration;
        let mut faults = settings.faults.clone();
        faults.retain(|fault| *fault != Fault::Region || settings.regions > 1);
        for strike in plan::plan(settings.seed, &faults, settings.nodes, settings.cells) {
            self.tend_until(end.min(Instant::now() + strike.after)).await;
            if Instant::now() >= end {
                break;
            }
            self.strike(strike).await?;
        }
        self.tend_until(end).await;
        self.recover().await
    }

    /// Ends all faults, and waits until the cluster is well.
    pub(crate) async fn recover(&mut self) -> Result<(), String> {
        std::mem::take(&mut self.harms)
            .into_iter()
            .for_each(|(node, harm, _)| self.mend(&node, harm));
        patiently(async || {
            self.tend().await;
            if let Some(process) = self.supervisor.lingering() {
                return Err(format!("{process:?} was told to end, and still runs"));
            }
            if !self.moves.is_empty() || !self.absence.is_empty() {
                return Err("a command of the operator does not succeed".to_owned());
            }
            self.stage.is_well().await
        })
        .await
        .inspect(|()| self.diary.note("the cluster is well"))
    }

    /// How often each fault has struck, and the nodes whose daemons have ended by themselves.
    pub(crate) fn finish(self) -> (BTreeMap<Fault, u32>, Vec<String>) {
        (self.struck, self.supervisor.ended)
    }

    async fn strike(&mut self, strike: Strike) -> Result<(), String> {
        let Strike {
            fault,
            what,
            lasts,
            heads,
            ..
        } = strike;
        if [Fault::Leave, Fault::Region].contains(&fault) || (fault == Fault::Drain && !self.absence.is_empty()) {
            self.recover().await?;
        }
        let (node, peers) = self.aim(strike).await;
        let peer = peers[strike.peer - 1].clone();
        if fault != Fault::Region {
            let name = fault.name();
            self.diary
                .note(&format!("{name} of {node} for {lasts:.1?} ({what:?}, with {peer})"));
        }
        *self.struck.entry(fault).or_default() += 1;
        let operator = Operator {
            node: self.stage.ctl(&node),
            asked: self.stage.ctl(&peer),
            diary: self.diary,
        };
        let cluster = &self.stage.cluster;
        let harm = match fault {
            Fault::Kill | Fault::Stop => {
                let signals = if fault == Fault::Kill {
                    [Signal::KILL; 2]
                } else {
                    [Signal::TERM, Signal::INT]
                };
                self.supervisor.end(cluster, &node, what, signals);
                Harm::Down(what)
            }
            Fault::Step => self.kill_at_step(&node, strike).await,
            Fault::Stall => Harm::Stalled(steps::stall(self.stage).await),
            Fault::Freeze => Harm::Frozen(processes::freeze(&processes::of(cluster, &node, what))),
            Fault::Starve | Fault::Blackout => {
                let nodes = if heads { cluster.names() } else { vec![node] };
                return self.strike_all(&nodes, strike).await;
            }
            Fault::PowerLoss => self.lose_power(&node).await,
            Fault::Cut | Fault::OneWay => self.cut(strike, &node, &peers),
            Fault::Region => Harm::Cut(regions::cut_off(self.stage, self.struck[&fault], self.diary).await?),
            Fault::FullDisk => {
                self.stage.disks.fill(cluster, &node, what);
                Harm::Full(what)
            }
            Fault::Clock => {
                cluster.set_clock(&node, if heads { strike.seconds } else { -strike.seconds });
                Harm::Clock
            }
            Fault::Move | Fault::Drain | Fault::Leave => return self.command(operator, strike).await,
        };
        self.harms.push((node, harm, Instant::now() + lasts));
        Ok(())
    }

    /// Starves these nodes, or takes their power, all at the same moment.
    async fn strike_all(&mut self, nodes: &[String], strike: Strike) -> Result<(), String> {
        self.diary.note(&format!("  it hits {}", nodes.join(", ")));
        let of = |node: &String| processes::of(&self.stage.cluster, node, What::Both);
        let running = Vec::from_iter(nodes.iter().flat_map(of));
        if strike.fault == Fault::Starve {
            self.moves.spawn(processes::starve(running, 2 * strike.lasts));
            return Ok(());
        }
        let frozen = processes::freeze(&running);
        for node in nodes {
            // A starved daemon may be let run again before it is killed, and then rightly ends without its disk.
            self.supervisor.excuse(&self.stage.cluster, node);
            disks::lose_power(&self.stage.cluster, node);
            let signals = [Signal::KILL; 2];
            self.supervisor.end(&self.stage.cluster, node, What::Both, signals);
        }
        frozen.iter().for_each(|process| process.signal(Signal::KILL));
        for node in nodes {
            disks::regain_power(&self.stage.cluster, node).await?;
            let end = Instant::now() + strike.lasts;
            self.harms.push((node.clone(), Harm::Down(What::Both), end));
        }
        Ok(())
    }

    async fn command(&mut self, operator: Operator, strike: Strike) -> Result<(), String> {
        if strike.fault == Fault::Move {
            self.moves
                .spawn(operator.move_writer(if strike.heads { &["--force"] } else { &[] }));
        } else if strike.fault == Fault::Drain {
            self.absence.spawn(operator.drain(strike.lasts));
        } else {
            let schema = operator.remove(self.stage).await?;
            self.absence.spawn(operator.rejoin(strike.lasts, schema));
        }
        Ok(())
    }

    /// The node that a strike hits, and the others of its cell.
    async fn aim(&self, strike: Strike) -> (String, Vec<String>) {
        let count = self.stage.cells[0].nodes.len();
        let cell = &self.stage.cells[strike.node / count];
        let writer = self
            .stage
            .writer(cell)
            .await
            .filter(|_| strike.seeks_writer || strike.fault == Fault::Step);
        let mut names = cell.nodes.clone();
        let place = names.iter().position(|name| Some(name) == writer.as_ref());
        names.rotate_left(place.unwrap_or(strike.node % count));
        (names.remove(0), names)
    }

    fn cut(&self, strike: Strike, node: &str, peers: &[String]) -> Harm {
        let mut others = self.stage.cluster.names();
        others.retain(|other| other != node);
        let mut own = vec![node];
        if strike.fault == Fault::OneWay && strike.what != What::Both {
            others = vec![peers[strike.peer - 1].clone()];
        } else if strike.fault == Fault::Cut && strike.heads && others.len() > peers.len() {
            others.retain(|other| !peers.contains(other));
            own.extend(peers.iter().map(String::as_str));
        }
        let pairs = own
            .iter()
            .flat_map(|own| others.iter().map(|other| [(*own).to_owned(), other.clone()]));
        let (pairs, links) = (Vec::from_iter(pairs), &self.stage.links);
        for [own, other] in &pairs {
            match (strike.fault == Fault::Cut, strike.heads) {
                (true, _) => links.cut(own, other),
                (false, true) => links.lose(own, other),
                (false, false) => links.lose(other, own),
            }
        }
        Harm::Cut(pairs)
    }

    async fn kill_at_step(&mut self, node: &str, strike: Strike) -> Harm {
        let step = Step::of(strike.seconds, self.stage.cells[0].nodes.iter().any(|it| it == node));
        let (_hold, met) = step.meet(self.stage, node).await;
        // With its daemon, so that nothing more leaves the node.
        let what = if strike.what == What::Engine {
            What::Engine
        } else {
            What::Both
        };
        self.supervisor.end(&self.stage.cluster, node, what, [Signal::KILL; 2]);
        self.diary.note(&format!("  at the step {step:?}: {met:?}"));
        Harm::Down(what)
    }

    async fn lose_power(&mut self, node: &str) -> Harm {
        let frozen = processes::freeze(&processes::of(&self.stage.cluster, node, What::Both));
        self.supervisor
            .end(&self.stage.cluster, node, What::Both, [Signal::KILL; 2]);
        frozen.iter().for_each(|process| process.signal(Signal::KILL));
        // This waits until the daemon has let go of its files.
        self.stage.cluster.kill(node, What::Engine).await;
        if !self.is_full(node) {
            let bytes = self.journals.lose_unsynced(&self.stage.cluster.data_dir(node));
            self.diary
                .note(&format!("  the journal of {node} has lost {bytes} bytes"));
        }
        Harm::Down(What::Both)
    }

    fn mend(&mut self, node: &str, harm: Harm) {
        let Stage { cluster, links, .. } = &*self.stage;
        match harm {
            Harm::Down(_) => {}
            Harm::Stalled(hold) => drop(hold),
            Harm::Frozen(all) => all.iter().for_each(|process| process.signal(Signal::CONT)),
            Harm::Cut(pairs) => pairs.iter().for_each(|[a, b]| links.mend(a, b)),
            Harm::Full(what) => {
                self.stage.disks.free(cluster, node, what);
                self.journals.keep(&cluster.data_dir(node));
            }
            Harm::Clock => cluster.set_clock(node, 0),
        }
    }

    fn has(&self, node: &str, is_it: impl Fn(&Harm) -> bool) -> bool {
        self.harms.iter().any(|(on, harm, _)| on == node && is_it(harm))
    }

    fn is_full(&self, node: &str) -> bool {
        self.has(node, |harm| matches!(harm, Harm::Full(What::Engine | What::Both)))
    }

    async fn tend_until(&mut self, end: Instant) {
        self.tend().await;
        while Instant::now() < end {
            tokio::time::sleep_until(end.min(Instant::now() + TICK).into()).await;
            self.tend().await;
        }
    }

    async fn tend(&mut self) {
        let over: Vec<_> = self.harms.extract_if(.., |(.., end)| *end <= Instant::now()).collect();
        over.into_iter().for_each(|(node, harm, _)| self.mend(&node, harm));
        while let Some(done) = self.moves.try_join_next().or_else(|| self.absence.try_join_next()) {
            done.unwrap();
        }
        for node in self.stage.cluster.names() {
            self.supervise(&node).await;
        }
    }

    async fn supervise(&mut self, node: &str) {
        if self.supervisor.has_lost(node) {
            self.diary.note(&format!("the daemon of {node} has ended by itself"));
        }
        for part in [What::Postgres, What::Engine] {
            let find = if part == What::Engine {
                Process::daemon
            } else {
                Process::postmaster
            };
            let stays_down = self.has(
                node,
                |harm| matches!(harm, Harm::Down(what) if [part, What::Both].contains(what)),
            );
            if stays_down || find(&self.stage.cluster, node).is_some() {
                continue;
            }
            if part == What::Engine {
                self.journals.keep(&self.stage.cluster.data_dir(node));
            }
            if let Err(why) = processes::launch(&mut self.stage.cluster, node, part).await {
                self.diary.note(&format!("  {why}"));
            }
        }
        // A daemon may refuse to start on a full disk.
        if !self.is_full(node) {
            self.supervisor.trust(&self.stage.cluster, node);
        }
    }
}
