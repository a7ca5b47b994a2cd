use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use synapse_shard_route::Cache;
use synapse_shard_spare::Share;

use crate::wire::{Message, put};
use crate::{Backend, Loss, Need, Pooling, Problem, Relay, Settings, Step, Ticket, Turn};

const TICKET: &str = "3|1|2|D\0\x02\0\0\0\x017\0\0\0\x041/2A|CSELECT 1\0|3|3";

/// Messages as `tag body|tag body`.
fn bytes(script: &str) -> Vec<u8> {
    let mut out = Vec::new();
    script
        .split_terminator('|')
        .map(str::as_bytes)
        .for_each(|one| put(&mut out, one[0], &[&one[1..]]));
    out
}

fn tags(bytes: &[u8]) -> String {
    Message::all(bytes).map(|message| char::from(message.tag)).collect()
}

struct Bench {
    relay: Relay,
    backend: Option<Backend>,
    cache: Cache,
}

impl Bench {
    fn new() -> Self {
        let mut bench = Bench {
            relay: Relay::new(1, Pooling::Transaction, Settings::default(), Share::default()),
            backend: None,
            cache: Cache::default(),
        };
        assert_eq!(bench.client(""), " Z");
        bench
    }

    fn turn(&mut self) -> Option<Turn<'_>> {
        Some(Turn {
            relay: &mut self.relay,
            backend: self.backend.as_mut()?,
        })
    }

    /// Returns the tags that go to the server, and those that go to the client.
    fn client(&mut self, script: &str) -> String {
        self.relay.receive(&bytes(script));
        if self.backend.is_none() && self.relay.need(&mut self.cache) == Need::Server {
            self.backend = Some(Backend::default());
            self.turn().unwrap().begin();
        }
        let mut sent = Vec::new();
        if let Some(backend) = &mut self.backend {
            let step = Turn {
                relay: &mut self.relay,
                backend,
            }
            .advance(&mut self.cache);
            sent = std::mem::take(&mut backend.outgoing);
            assert!(
                step != Some(Step::Idle) || !backend.is_busy() && sent.is_empty(),
                "clean release"
            );
            match step {
                Some(Step::Idle | Step::Abandoned | Step::Unfit) => self.backend = None,
                Some(Step::End | Step::Lost(_) | Step::Parse) => *self = Bench::new(),
                None => {}
            }
        }
        let shown = tags(self.relay.output());
        self.relay.sent(self.relay.output().len());
        format!("{} {shown}", tags(&sent))
    }

    fn server(&mut self, script: &str) -> String {
        for byte in bytes(script) {
            self.turn().into_iter().for_each(|mut turn| turn.hear(&[byte]));
        }
        self.client("")
    }

    fn lose(&mut self) -> Loss {
        let loss = self.turn().map_or(Loss::Nothing, |turn| turn.lose());
        self.backend = None;
        loss
    }
}

#[test]
fn a_commit_is_sent_only_with_its_ticket_in_hand() {
    let mut bench = Bench::new();
    assert_eq!(bench.client("QDELETE FROM t\0"), "PBDECPBECCH ");
    assert_eq!(bench.server("1|2|n|CDELETE 1\0"), " ");
    assert_eq!(bench.lose(), Loss::RolledBack);
    assert!(bench.relay.repeat());
    assert_eq!(bench.client(""), "PBDECPBECCH ");
    assert_eq!(bench.server(&format!("1|2|n|CDELETE 2\0|{TICKET}")), "S ");
    assert_eq!(
        bench.lose(),
        Loss::InDoubt(Ticket {
            xid: 7,
            lsn: 0x1_0000_002A,
            provisional: false,
        })
    );
    bench.relay.committed(None);
    assert_eq!(bench.relay.output(), bytes("CDELETE 2\0|ZI"));
}

#[test]
fn a_commit_whose_wait_was_cancelled_is_told_only_after_another_wait() {
    const CANCELLED: &str = "NC01000\0RSyncRepWaitForLSN\0\0";
    let after_the_commit = |more: &str| {
        let mut bench = Bench::new();
        bench.client("QCREATE TABLE t (); COMMIT\0");
        bench
            .turn()
            .unwrap()
            .hear(&bytes(&format!("{CANCELLED}|CCOMMIT\0|{more}")));
        bench
    };
    let mut bench = after_the_commit("ZI");
    assert_eq!(bench.client(""), "QQQ ");
    assert_eq!(bench.server("T|D|CSELECT 1\0|ZI|ZI|ZI"), " CZ");
    // The client would see the commit before a quorum has it.
    for more in ["ZT", "N", "G", "ZI|EVERROR\0\0", &format!("ZI|{CANCELLED}")] {
        let mut bench = after_the_commit(more);
        let step = bench.turn().unwrap().advance(&mut Cache::default());
        assert_eq!(
            (step, bench.relay.output()),
            (Some(Step::Lost(None)), &[][..]),
            "{more}"
        );
        assert_eq!(bench.lose(), Loss::Unknown);
    }
}

#[test]
fn a_repeat_goes_on_only_with_the_same_answers() {
    for (again, next) in [("CDELETE 1\0|ZT", "CPBECCH "), ("CDELETE 0\0|ZT", " EZ")] {
        let mut bench = Bench::new();
        bench.client("QBEGIN\0|QDELETE FROM t\0|QCOMMIT\0");
        assert_eq!(bench.server("CBEGIN\0|ZT"), "Q CZ");
        assert_eq!(bench.server("CDELETE 1\0|ZT"), "CPBECCH CZ");
        assert_eq!(bench.lose(), Loss::RolledBack);
        assert!(bench.relay.repeat());
        assert_eq!(bench.client(""), "Q ");
        assert_eq!(bench.server("CBEGIN\0|ZT"), "Q ");
        assert_eq!(bench.server(again) + bench.client("").trim(), next);
    }
}

#[test]
fn rows_that_come_together_are_passed_on_recorded_and_compared() {
    let first = "T|Da|Db|N|Dc|Dd|CSELECT 4\0|ZT";
    for (again, shown) in [
        ("T|Da|N|Db|Dc|Dd|CSELECT 4\0|ZT", ""),
        ("T|Da|Db|Dc|Dx|CSELECT 4\0|ZT", "40001"),
    ] {
        for cut in 0..bytes(first).len() {
            let hear = |bench: &mut Bench, script| {
                let all = bytes(script);
                let (some, rest) = all.split_at(cut.min(all.len()));
                bench.turn().unwrap().hear(some);
                bench.turn().unwrap().hear(rest);
            };
            let mut bench = Bench::new();
            bench.client("QBEGIN\0|QTABLE t\0");
            bench.server("CBEGIN\0|ZT");
            hear(&mut bench, first);
            assert_eq!(bench.relay.output(), bytes(first));
            bench.client("");
            assert_eq!(bench.lose(), Loss::RolledBack);
            assert!(bench.relay.repeat());
            bench.client("");
            assert_eq!(bench.server("CBEGIN\0|ZT"), "Q ");
            hear(&mut bench, again);
            assert_eq!(bench.client(""), " ", "the client gets no row twice");
            let failure = bench.relay.failure.as_ref();
            assert_eq!(failure.map_or("", |problem| &problem.code), shown);
        }
    }
}

#[test]
fn a_savepoint_of_a_lost_transaction_fails_as_the_transaction_did() {
    let mut bench = Bench::new();
    bench.client("QBEGIN\0");
    bench.server("CBEGIN\0|ZT");
    bench.lose();
    bench.relay.forbid_repeat();
    assert!(!bench.relay.repeat());
    assert_eq!(bench.client("QSELECT 1\0"), " EZ");
    assert_eq!(bench.client("QROLLBACK TO s\0"), "Q ");
    assert_eq!(bench.server("EVERROR\0C22P02\0\0|ZE"), "Q ");
    bench.turn().unwrap().hear(&bytes("EVERROR\0C3B001\0\0|ZE"));
    bench.relay.output.release();
    assert_eq!(Message::first(bench.relay.output()).unwrap().field(b'C'), b"40001");
}

#[test]
fn what_may_have_committed_unseen_is_never_repeated() {
    for sql in [
        "CALL p()",
        "DELETE FROM t; DELETE FROM u",
        "BEGIN; DELETE FROM t; COMMIT",
        "VACUUM",
    ] {
        let mut bench = Bench::new();
        bench.client(&format!("Q{sql}\0"));
        if sql == "VACUUM" {
            // Only the setting that spares it the quorum has been sent so far.
            assert_eq!(bench.server("CSET\0|ZI"), "Q ");
        }
        assert_eq!(bench.lose(), Loss::Unknown, "{sql}");
    }
    let mut bench = Bench::new();
    bench.client("QCOMMIT AND CHAIN\0");
    bench.server("CCOMMIT\0|ZT");
    assert_eq!(bench.lose(), Loss::RolledBack);
    assert!(!bench.relay.repeat());
    assert_eq!(bench.client("CSa\0|S"), " 3Z");
    assert_eq!(bench.client("QCOMMIT\0"), " EZ");
    assert!(bench.relay.is_idle());
}

#[test]
fn a_message_above_the_limit_is_refused_at_its_header() {
    let mut bench = Bench::new();
    bench.relay.receive(b"Q\x20\0\0\0");
    assert_eq!(bench.relay.need(&mut bench.cache), Need::End);
    assert_eq!(Message::first(bench.relay.output()).unwrap().field(b'C'), b"54000");
}

const REQUESTS: [&str; 17] = [
    "QBEGIN\0",
    "QEND\0",
    "QDELETE FROM t\0",
    "QSET a = 1\0",
    "QDEALLOCATE a\0",
    "Pa\0DELETE FROM t\0\0\0",
    "P\0SELECT set_config($1, '', false)\0\0\0",
    "B\0a\0",
    "B\0\0",
    "E\0",
    "DSa\0",
    "CSa\0",
    "S",
    "H",
    "d",
    "c",
    "F",
];
const ANSWERS: [&str; 15] = [
    "1",
    "2",
    "3",
    "t",
    "T",
    "n",
    "D",
    "C",
    "G",
    "N",
    "S",
    "EVERROR\0",
    "ZI",
    "ZT",
    TICKET,
];

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_order_of_messages_and_losses_panics_or_releases_a_busy_connection(steps in prop::collection::vec((0..44_usize, "[\0-\x03a]{0,12}"), 0..60)) {
        let mut bench = Bench::new();
        for (step, tail) in steps {
            match step {
                0..17 => bench.client(&(REQUESTS[step].to_owned() + &tail)),
                17..32 => bench.server(ANSWERS[step - 17]),
                32..43 => bench.server(&(ANSWERS[step - 32].to_owned() + &tail)),
                _ => {
                    match bench.lose() {
                        Loss::Nothing => {}
                        Loss::RolledBack => drop(bench.relay.repeat()),
                        Loss::InDoubt(_) => bench.relay.committed(None),
                        Loss::Unknown => bench.relay.fail(Problem::new("08007", "")),
                        Loss::InDoubtWithState(_) | Loss::State | Loss::Torn => break,
                    }
                    bench.client("")
                }
            };
        }
    }
}
