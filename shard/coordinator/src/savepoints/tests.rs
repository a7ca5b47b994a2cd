use proptest::prelude::*;

use super::{Follower, Savepoints};

/// The writes of one server, and its savepoints with the number of writes before each.
#[derive(Default)]
struct Server {
    writes: Vec<usize>,
    savepoints: Vec<(String, usize)>,
}

impl Server {
    fn run(&mut self, sql: &str) -> bool {
        let (verb, name) = sql.rsplit_once(' ').unwrap();
        match (verb, self.savepoints.iter().rposition(|(it, _)| it == name)) {
            ("SAVEPOINT", _) => self.savepoints.push((name.to_owned(), self.writes.len())),
            ("RELEASE", Some(at)) => self.savepoints.truncate(at),
            ("ROLLBACK TO", Some(at)) => {
                self.writes.truncate(self.savepoints[at].1);
                self.savepoints.truncate(at + 1);
            }
            _ => return verb == "SET",
        }
        true
    }
}

proptest! {
    #[test]
    fn cells_keep_the_writes_that_one_server_keeps(steps in prop::collection::vec((0..5_u8, 0..3_usize, "[ab]"), 0..40)) {
        let (mut one, mut cells) = (Server::default(), <[Server; 3]>::default());
        let (mut marks, mut followers, mut active) = (Savepoints::default(), <[Follower; 3]>::default(), 0);
        let ends = (0..3).map(|cell| (4, cell, String::new()));
        for (number, (step, cell, name)) in steps.into_iter().chain(ends).enumerate() {
            let Some(verb) = ["SAVEPOINT", "RELEASE", "ROLLBACK TO", "SET"].get(usize::from(step)) else {
                followers[std::mem::replace(&mut active, cell)] = marks.follower();
                prop_assert!(marks.catch_up(&mut followers[cell]).iter().all(|sql| cells[cell].run(sql)));
                [&mut one, &mut cells[cell]].into_iter().for_each(|it| it.writes.push(number));
                continue;
            };
            let sql = format!("{verb} \"{name}\"");
            let has_run = one.run(&sql);
            prop_assert_eq!(cells[active].run(&sql), has_run);
            match step {
                _ if !has_run => {}
                0 => marks.savepoint(name),
                1 => marks.release(&name, followers.iter_mut()),
                2 => marks.roll_back_to(&name, followers.iter_mut()),
                _ => marks.constraints(sql),
            }
        }
        let mut kept = cells.map(|it| it.writes).concat();
        kept.sort_unstable();
        prop_assert_eq!(kept, one.writes);
    }
}
