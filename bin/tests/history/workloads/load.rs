//! Runs the clients of all workloads at once.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::Workload;
use super::client::{Client, Tally};
use super::session::{Endpoint, Session};
use crate::settings::Settings;
use crate::stage::SchemaLock;

/// A client changes its endpoint after about so many calls. Else all would gather on the nodes that never fail.
const CALLS_PER_SESSION: u32 = 200;

/// All clients of a workload count in it.
type SharedTally = Rc<RefCell<Tally>>;

pub(crate) struct Load {
    pub(crate) workloads: Vec<(Box<dyn Workload>, SharedTally)>,
    has_cells: bool,
    is_over: Cell<bool>,
    /// The workload of each client that has not ended.
    running: RefCell<Vec<&'static str>>,
}

impl Load {
    pub(crate) fn new(schema: &SchemaLock, settings: &Settings) -> Load {
        let (has_cells, wanted) = (settings.cells > 1, &settings.workloads);
        let mut all = super::all(schema, has_cells, settings.rows);
        let known = Vec::from_iter(all.iter().map(|it| it.name()));
        if let Some(name) = wanted.iter().find(|name| !known.contains(&name.as_str())) {
            panic!("WORKLOADS has {name:?}: say some of {known:?}");
        }
        all.retain(|it| wanted.is_empty() || wanted.iter().any(|name| name == it.name()));
        Load {
            workloads: all.into_iter().map(|it| (it, Rc::default())).collect(),
            has_cells,
            is_over: Cell::new(false),
            running: RefCell::default(),
        }
    }

    pub(crate) fn tables(&self) -> String {
        let kinds = |workload: &dyn Workload| if self.has_cells { workload.kinds() } else { "" };
        self.workloads
            .iter()
            .map(|(it, _)| it.tables() + kinds(it.as_ref()))
            .collect()
    }

    /// A workload that has not committed anything yet.
    pub(crate) fn idle(&self) -> Option<String> {
        let (workload, tally) = self.workloads.iter().find(|(_, tally)| tally.borrow().committed == 0)?;
        Some(format!("{} commits nothing: {:?}", workload.name(), tally.borrow()))
    }

    /// Ends after [`Load::stop`], when each client has its last answer. The times of calls count from `start`.
    pub(crate) async fn run(&self, settings: &Settings, endpoints: &[Endpoint], start: Instant) {
        let (mut seeds, tokens) = (StdRng::seed_from_u64(settings.seed), Rc::default());
        let count: usize = self.workloads.iter().map(|(it, _)| it.clients().len()).sum();
        let pace = Duration::from_secs(count as u64) / settings.rate;
        let clients = FuturesUnordered::new();
        for (workload, tally) in &self.workloads {
            for port in workload.clients() {
                let client = Client {
                    port: *port,
                    random: StdRng::from_rng(&mut seeds),
                    session: None,
                    start,
                    tokens: Rc::clone(&tokens),
                    tally: Rc::clone(tally),
                };
                clients.push(self.drive(workload.as_ref(), client, endpoints, pace));
            }
        }
        clients.collect::<()>().await;
    }

    pub(crate) fn stop(&self) {
        self.is_over.set(true);
    }

    /// The workloads whose clients still wait for an answer after [`Load::stop`].
    pub(crate) fn waiting(&self) -> String {
        self.running.borrow().join(", ")
    }

    async fn drive(&self, workload: &dyn Workload, mut client: Client, endpoints: &[Endpoint], pace: Duration) {
        self.running.borrow_mut().push(workload.name());
        while !self.is_over.get() {
            let next = Instant::now() + pace.mul_f64(client.random.random_range(0.0..2.0));
            if client.session.is_none() || client.random.random_ratio(1, CALLS_PER_SESSION) {
                let endpoint = *endpoints.choose(&mut client.random).unwrap();
                // Endpoints are down on purpose. The end of a run checks that each takes clients again.
                client.session = Session::open(endpoint, client.port).await.ok();
            }
            if client.session.is_some() {
                workload.step(&mut client).await;
            }
            tokio::time::sleep_until(next.into()).await;
        }
        let mut running = self.running.borrow_mut();
        let own = running.iter().position(|name| *name == workload.name());
        running.swap_remove(own.unwrap());
    }
}
