use std::sync::Arc;

use proptest::prelude::*;
use synapse_engine_identity::CellName;

use super::Look;

const FIRST_ID: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Running,
    Committing,
    Visible,
}

/// A server's transactions, in the order of their ids.
#[derive(Clone, Default)]
struct Server(Vec<Stage>);

impl Server {
    /// That transaction takes its next step, or a new one begins.
    fn step(&mut self, at: usize) {
        match self.0.get_mut(at) {
            None => self.0.push(Stage::Running),
            Some(stage @ Stage::Running) => *stage = Stage::Committing,
            Some(stage) => *stage = Stage::Visible,
        }
    }

    /// As PostgreSQL has it: a snapshot ends behind the last transaction that has ended.
    fn look(&self) -> Arc<Look> {
        let ended = self.0.iter().rposition(|stage| *stage == Stage::Visible);
        let next = ended.map_or(0, |at| at + 1);
        let list = |end: usize, is_wanted: fn(Stage) -> bool| {
            let ids = (0..end).filter(|at| is_wanted(self.0[*at]));
            Vec::from_iter(ids.map(|at| (FIRST_ID + at).to_string())).join(",")
        };
        let transactions = format!("3:{}:{}", FIRST_ID + next, list(next, |stage| stage < Stage::Visible));
        let rest = format!("s/{}/1|1|1|1||", list(self.0.len(), |stage| stage == Stage::Committing));
        Look::of(CellName::MAIN, &[Some(&transactions), Some(&rest)], None).unwrap()
    }
}

proptest! {
    #[test]
    fn two_looks_tell_exactly_what_has_committed_between_them(steps in prop::array::uniform2(prop::collection::vec(0..6_usize, 0..14))) {
        let mut server = Server::default();
        let [marked, later] = steps.map(|steps| {
            for at in steps {
                server.step(at);
            }
            server.clone()
        });
        let shows_one_before = |stage: Stage| {
            let was_before = |at: usize| marked.0.get(at).is_none_or(|was| *was < stage);
            later.0.iter().enumerate().any(|(at, now)| *now == Stage::Visible && was_before(at))
        };
        prop_assert_eq!(later.look().may_show_new_commit(&marked.look()), shows_one_before(Stage::Committing));
        prop_assert_eq!(later.look().follows_an_end(&marked.look()), shows_one_before(Stage::Visible));
    }
}

#[test]
fn an_answer_without_a_look_stands_only_for_the_same_transactions() {
    let last = Server::default().look();
    let heard = |transactions| Look::of(CellName::MAIN, &[transactions, None], Some(&last)).is_some();
    assert_eq!([Some("3:10:"), Some("3:11:"), None].map(heard), [true, false, false]);
}
