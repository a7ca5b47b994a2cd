//! Nodes in simulated time, with a network that delays and loses messages, and machines that are busy.

use std::collections::BTreeSet;

use rand::RngExt;

use super::*;

const STEP: Duration = Duration::from_millis(5);

struct World {
    rng: StdRng,
    now: Duration,
    nodes: Vec<Presence>,
    dead: BTreeSet<usize>,
    /// Links that carry nothing.
    broken: BTreeSet<(usize, usize)>,
    /// Until when a node is held up.
    busy: Vec<Duration>,
    /// Messages on their way: when they arrive, from whom, to whom.
    flying: Vec<(Duration, usize, usize, Vec<u8>)>,
    round_trip: Duration,
}

fn node(number: usize) -> Origin {
    Origin {
        node: format!("n{number}").parse().unwrap(),
        incarnation: Incarnation(1),
    }
}

impl World {
    fn new(nodes: usize, seed: u64) -> Self {
        World::distant(nodes, seed, Duration::ZERO, Duration::ZERO)
    }

    fn distant(nodes: usize, seed: u64, round_trip: Duration, slack: Duration) -> Self {
        let at = |number| Presence::new(node(number), slack, seed * 100 + number as u64, Duration::ZERO);
        let mut world = World {
            rng: StdRng::seed_from_u64(seed),
            now: Duration::ZERO,
            nodes: (0..nodes).map(at).collect(),
            dead: BTreeSet::new(),
            broken: BTreeSet::new(),
            busy: vec![Duration::ZERO; nodes],
            flying: Vec::new(),
            round_trip,
        };
        for (one, presence) in world.nodes.iter_mut().enumerate() {
            for other in (0..nodes).filter(|other| *other != one) {
                presence.meet(node(other));
            }
        }
        world
    }

    /// One step of time. `held_up` is how many of a thousand steps hold a node up, for up to half a second.
    fn step(&mut self, held_up: u32) {
        self.now += STEP;
        for at in 0..self.nodes.len() {
            if self.busy[at] <= self.now && self.rng.random_range(0..1_000) < held_up {
                self.busy[at] = self.now + Duration::from_millis(self.rng.random_range(0..500));
            }
            if self.busy[at] > self.now || self.dead.contains(&at) {
                continue;
            }
            let arrived = |(due, _, to, _): &mut (Duration, usize, usize, Vec<u8>)| *to == at && *due <= self.now;
            for (_, from, _, message) in self.flying.extract_if(.., arrived) {
                self.nodes[at].take(node(from).node, &message);
            }
            let is_linked = |other: &usize| !self.broken.contains(&(at.min(*other), at.max(*other)));
            let others = (0..self.nodes.len()).filter(|other| *other != at && !self.dead.contains(other));
            let linked: Vec<Origin> = others.filter(is_linked).map(node).collect();
            // The daemon lets time pass once a tick.
            if self.now - self.nodes[at].last >= TICK {
                self.nodes[at].meet_linked(&linked);
                self.nodes[at].pass(self.now);
            }
            for (to, message) in self.nodes[at].send() {
                let to = (0..self.nodes.len()).find(|number| node(*number).node == to).unwrap();
                let link = (at.min(to), at.max(to));
                if !self.broken.contains(&link) {
                    let delay = self.round_trip / 2 + Duration::from_millis(self.rng.random_range(0..20));
                    self.flying.push((self.now + delay, at, to, message));
                }
            }
        }
    }

    fn run(&mut self, time: Duration, held_up: u32) {
        let end = self.now + time;
        while self.now < end {
            self.step(held_up);
        }
    }

    /// What all living nodes think of one.
    fn verdicts(&self, of: usize) -> BTreeSet<Option<Health>> {
        let living = (0..self.nodes.len()).filter(|at| *at != of && !self.dead.contains(at));
        living
            .map(|at| self.nodes[at].health().get(&node(of).node).copied())
            .collect()
    }
}

#[test]
fn a_dead_node_is_seen_by_all_within_a_second_and_a_half() {
    for nodes in [3, 5, 7] {
        let mut times: Vec<Duration> = (0..200)
            .map(|seed| {
                let mut world = World::new(nodes, seed);
                world.run(Duration::from_millis(3_000 + seed), 0);
                world.dead.insert(1);
                let died = world.now;
                while world.verdicts(1) != [Some(Health::Failed)].into() {
                    world.step(0);
                    assert!(world.now - died < Duration::from_secs(5), "{nodes} nodes, seed {seed}");
                }
                world.now - died
            })
            .collect();
        times.sort();
        let p99 = times[times.len() * 99 / 100];
        assert!(p99 <= Duration::from_millis(1_500), "{nodes} nodes: {p99:?}");
    }
}

#[test]
fn a_busy_machine_is_not_taken_for_a_dead_one_and_accuses_nobody() {
    for (nodes, seed) in [(2, 7), (3, 7), (7, 7), (7, 8)] {
        let mut world = World::new(nodes, seed);
        world.run(Duration::from_secs(5), 0);
        for _ in 0..150 * 200 {
            world.step(5);
            for of in 0..nodes {
                assert!(
                    !world.verdicts(of).contains(&Some(Health::Failed)),
                    "{nodes} nodes, n{of} at {:?}, seed {seed}",
                    world.now
                );
            }
        }
    }
}

#[test]
fn a_broken_link_makes_no_node_a_failed_one() {
    let mut world = World::new(3, 1);
    world.run(Duration::from_secs(3), 0);
    world.broken.insert((0, 1));
    for _ in 0..60 * 200 {
        world.step(0);
        assert!(
            !world.verdicts(0).contains(&Some(Health::Failed)) && !world.verdicts(1).contains(&Some(Health::Failed))
        );
    }
}

#[test]
fn nodes_that_were_cut_off_are_seen_again() {
    let mut world = World::new(3, 1);
    world.run(Duration::from_secs(3), 0);
    // The second time nobody reaches anybody.
    for broken in [[(0, 1), (0, 2)].into(), BTreeSet::from([(0, 1), (0, 2), (1, 2)])] {
        world.broken = broken;
        world.run(Duration::from_secs(10), 0);
        assert_eq!(world.verdicts(0), [Some(Health::Failed)].into());
        world.broken.clear();
        world.run(Duration::from_secs(5), 0);
        for of in 0..3 {
            assert_eq!(world.verdicts(of), [Some(Health::Alive)].into(), "n{of}");
        }
    }
}

/// The last thing that a node hears may be that it was taken for dead, from a node that it takes for dead.
#[test]
fn a_node_that_is_cut_off_after_links_came_and_went_gives_the_others_up() {
    const LINKS: [(usize, usize); 3] = [(0, 1), (0, 2), (1, 2)];
    for seed in 0..40 {
        let mut world = World::new(3, seed);
        for _ in 0..6 {
            let time = Duration::from_millis(world.rng.random_range(0..2_500));
            world.run(time, 5);
            world.broken = LINKS.into_iter().filter(|_| world.rng.random_bool(0.5)).collect();
        }
        let time = Duration::from_millis(world.rng.random_range(0..100));
        world.run(time, 5);
        world.broken = LINKS.into();
        world.run(Duration::from_secs(5), 0);
        for of in 0..3 {
            let verdicts = world.verdicts(of);
            let has_gone = verdicts.iter().flatten().all(|health| *health == Health::Failed);
            assert!(has_gone, "n{of}, seed {seed}: {verdicts:?}");
        }
    }
}

#[test]
fn distant_nodes_are_not_suspected_and_a_dead_one_is_still_seen() {
    let slack = synapse_engine_metadata::Timing::following(Duration::from_secs(6)).slack();
    for (nodes, seed) in [(3, 1), (5, 2)] {
        let mut world = World::distant(nodes, seed, Duration::from_millis(300), slack);
        world.run(Duration::from_secs(5), 0);
        for _ in 0..3_000 {
            world.step(0);
            for of in 0..nodes {
                assert_eq!(world.verdicts(of), [Some(Health::Alive)].into(), "{nodes} nodes");
            }
        }
        world.dead.insert(1);
        world.run(Duration::from_secs(6), 0);
        assert_eq!(world.verdicts(1), [Some(Health::Failed)].into(), "{nodes} nodes");
    }
}
