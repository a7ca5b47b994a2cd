//! The variables of `make history`. Each arrives as `SYNAPSE_HISTORY_…`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::faults::disks;
use crate::faults::plan::{FAULTS, Fault};

/// A longer run is made of rounds, each with a new cluster and the next seed. That bounds memory, disks and a replay.
const ROUND_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) duration: Duration,
    /// It decides the faults and what each client does. It does not decide how they interleave.
    pub(crate) seed: u64,
    /// Of each cell.
    pub(crate) nodes: usize,
    pub(crate) cells: usize,
    /// The nodes of each cell get them in turn. One means that none is named.
    pub(crate) regions: usize,
    pub(crate) quorum: String,
    pub(crate) major: &'static str,
    /// Clients begin about so many transactions a second, if the cluster keeps up.
    pub(crate) rate: u32,
    /// Of each commit of the workload `bulk`.
    pub(crate) rows: u32,
    pub(crate) faults: Vec<Fault>,
    /// With cells, each round is restored to so many moments.
    pub(crate) restores: usize,
    /// The names of those that run. Without any, all do.
    pub(crate) workloads: Vec<String>,
}

impl Settings {
    /// Without variables it is a light minute, with the faults that need no loop device and that the user has the rights for.
    pub(crate) fn from_environment() -> Settings {
        let all = FAULTS.iter().map(|(_, fault)| *fault);
        let faults = match variable::<String>("FAULTS").as_deref() {
            None => all
                .filter(|fault| *fault != Fault::Blackout)
                .filter(|fault| *fault != Fault::FullDisk || disks::are_allowed())
                .collect(),
            Some("all") => all.collect(),
            Some("none") => Vec::new(),
            Some(names) => names.split(',').map(fault).collect(),
        };
        let settings = Settings {
            duration: Duration::from_secs_f64(variable("MINUTES").unwrap_or(1.0) * 60.0),
            seed: variable("SEED").unwrap_or(1),
            nodes: variable("NODES").unwrap_or(3),
            cells: variable("CELLS").unwrap_or(1),
            regions: variable("REGIONS").unwrap_or(1),
            quorum: variable("QUORUM").unwrap_or_else(|| "durable".to_owned()),
            major: variable::<String>("MAJOR").map_or("15", |major| major.leak()),
            rate: variable("RATE").unwrap_or(50),
            rows: variable("ROWS").unwrap_or(200),
            restores: variable("RESTORES").unwrap_or(6),
            workloads: variable::<String>("WORKLOADS")
                .map(|names| names.split(',').map(str::to_owned).collect())
                .unwrap_or_default(),
            faults,
        };
        assert!(
            !settings.duration.is_zero() && settings.rate > 0 && settings.rows > 0,
            "MINUTES, RATE and ROWS are above 0"
        );
        assert!(settings.nodes >= 3, "NODES is at least 3: fewer have no failover");
        assert!(
            settings.cells == 1 || (2..=3).contains(&settings.cells) && settings.nodes == 3,
            "CELLS is 1, or else 2 or 3 with NODES=3"
        );
        assert!([1, 3].contains(&settings.regions), "REGIONS is 1 or 3");
        assert!(
            ["durable", "applied"].contains(&&*settings.quorum),
            "QUORUM is durable or applied"
        );
        settings
    }

    /// Whether each daemon and each server gets a file system of its own.
    pub(crate) fn has_disks(&self) -> bool {
        self.faults.contains(&Fault::FullDisk) || self.faults.contains(&Fault::Blackout)
    }

    pub(crate) fn rounds(&self) -> impl Iterator<Item = Settings> {
        (0..).map_while(|n| {
            let left = self
                .duration
                .checked_sub(ROUND_MAX * n)
                .filter(|left| !left.is_zero())?;
            Some(Settings {
                duration: left.min(ROUND_MAX),
                seed: self.seed.wrapping_add(n.into()),
                ..self.clone()
            })
        })
    }
}

/// The command that runs with these settings.
impl fmt::Display for Settings {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Settings {
            duration,
            seed,
            nodes,
            cells,
            regions,
            quorum,
            major,
            rate,
            rows,
            faults,
            restores,
            workloads,
        } = self;
        let names: Vec<_> = faults.iter().map(|fault| fault.name()).collect();
        let faults = if names.is_empty() {
            "none".to_owned()
        } else {
            names.join(",")
        };
        let minutes = duration.as_secs_f64() / 60.0;
        write!(
            out,
            "make history SEED={seed} MINUTES={minutes} NODES={nodes} CELLS={cells} REGIONS={regions} QUORUM={quorum} MAJOR={major} RATE={rate} ROWS={rows} FAULTS={faults} RESTORES={restores}"
        )?;
        match workloads.is_empty() {
            true => Ok(()),
            false => write!(out, " WORKLOADS='{}'", workloads.join(",")),
        }
    }
}

fn variable<T: FromStr<Err: fmt::Display>>(name: &str) -> Option<T> {
    let text = std::env::var(format!("SYNAPSE_HISTORY_{name}"))
        .ok()
        .filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|error| panic!("{name}={text}: {error}")))
}

fn fault(name: &str) -> Fault {
    let known = FAULTS.iter().find(|(known, _)| *known == name);
    known
        .unwrap_or_else(|| {
            panic!(
                "FAULTS has {name:?}: say all, none, or some of {:?}",
                FAULTS.map(|it| it.0)
            )
        })
        .1
}
