use synapse_engine_identity::Incarnation;

use super::*;

const SETTINGS: Settings = Settings {
    failover_after: Duration::from_secs(1),
    quorum_size: 0,
    awaits_applied: false,
    degrade_after: None,
    priority: 1,
    return_after: None,
};

/// A member, with the time in milliseconds.
struct Member(Patience, u64);

fn writer(epoch: u64) -> Origin {
    Origin {
        node: format!("n{epoch}").parse().unwrap(),
        incarnation: Incarnation(1),
    }
}

impl Member {
    fn new() -> Self {
        let mut member = Member(Patience::new(Monotonic(0)), 0);
        member.hear(1);
        member
    }

    fn now(&self) -> Monotonic {
        Monotonic(self.1 * 1_000)
    }

    fn hear(&mut self, epoch: u64) {
        self.0.hear(writer(epoch), epoch, self.now(), &SETTINGS);
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.1 += 100;
            self.0.look(self.now(), &SETTINGS, None);
        }
    }

    /// Runs until it gives up on the writer. Returns how long that took.
    fn wait(&mut self) -> u64 {
        let began = self.1;
        while self.0.holds_on(self.now(), &SETTINGS) {
            self.run(100);
        }
        self.1 - began
    }
}

#[test]
fn the_wait_follows_the_longest_gap_within_its_limits() {
    for (gap, wait) in [(100, 1_000), (200, 1_000), (500, 2_000), (900, 3_600), (3_000, 5_000)] {
        let mut member = Member::new();
        for gap in [gap, 100] {
            member.run(gap);
            member.hear(1);
        }
        assert_eq!(member.wait(), wait, "after a gap of {gap} ms");
    }
}

#[test]
fn a_pause_of_the_member_is_no_silence_of_the_writer() {
    let mut member = Member::new();
    member.1 += 60_000;
    assert_eq!(member.wait(), 900);
}

#[test]
fn failovers_back_off_until_the_cluster_is_calm() {
    let mut member = Member::new();
    let waits = [2, 3, 4, 5, 6].map(|epoch| {
        let wait = member.wait();
        member.hear(epoch);
        wait
    });
    assert_eq!(waits, [1_000, 2_000, 4_000, 5_000, 5_000]);
    for _ in 0..900 {
        member.run(100);
        member.hear(6);
    }
    assert_eq!(member.wait(), 1_000);
}

#[test]
fn a_closed_link_a_resignation_and_a_switchover_cost_no_time() {
    let mut member = Member::new();
    member.0.look(member.now(), &SETTINGS, Some(writer(1)));
    assert_eq!(member.wait(), 0);
    member.run(2_000);
    member.hear(2);
    member.0.resign(writer(2));
    assert_eq!(member.wait(), 0);
    member.run(2_000);
    member.hear(3);
    member.run(100);
    member.hear(4);
    assert_eq!(member.wait(), 1_000);
}
