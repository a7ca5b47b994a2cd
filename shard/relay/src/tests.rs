mod transcripts;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use synapse_shard_buffers::Share;
use synapse_shard_classify::Cache;

use crate::wire::{Field, Message, Response, put};
use crate::{Backend, Binding, Direct, Loss, Need, Pooling, Problem, Relay, Settings, Step, handover};

const COMMIT_ID: &str = "3|1|2|D\0\x02\0\0\0\x017\0\0\0\x041/2A|CSELECT 1\0|3";
const BEGUN: &str = "3|1|2|CBEGIN\0|3";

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
    Message::<u8>::all(bytes)
        .map(|message| char::from(message.tag))
        .collect()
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

    fn binding(&mut self) -> Option<Binding<'_>> {
        Some(Binding {
            relay: &mut self.relay,
            backend: self.backend.as_mut()?,
        })
    }

    /// Returns the tags that go to the server, and those that go to the client.
    fn client(&mut self, script: &str) -> String {
        self.relay.receive(&bytes(script));
        if self.backend.is_none() && self.relay.need(&mut self.cache) == Need::Server {
            self.backend = Some(Backend::default());
            handover::begin(&mut self.binding().unwrap());
        }
        let mut sent = Vec::new();
        if let Some(backend) = &mut self.backend {
            let step = Binding {
                relay: &mut self.relay,
                backend,
            }
            .advance(&mut self.cache, &mut Direct);
            sent = std::mem::take(&mut backend.outgoing);
            assert!(
                step != Some(Step::Idle) || !backend.is_busy() && sent.is_empty(),
                "clean release"
            );
            match step {
                Some(Step::Idle | Step::Abandoned | Step::Unfit | Step::Elsewhere) => self.backend = None,
                Some(Step::End | Step::Lost(_) | Step::Parse | Step::Catalog | Step::Paused) => *self = Bench::new(),
                None => {}
            }
        }
        let shown = tags(self.relay.output());
        self.relay.sent(self.relay.output().len());
        format!("{} {shown}", tags(&sent))
    }

    fn server(&mut self, script: &str) -> String {
        for byte in bytes(script) {
            self.binding()
                .into_iter()
                .for_each(|mut binding| binding.hear(&[byte], &mut Direct));
        }
        self.client("")
    }

    fn lose(&mut self) -> Loss {
        let loss = self.binding().map_or(Loss::Nothing, |binding| binding.lose());
        self.backend = None;
        loss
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
                bench.binding().unwrap().hear(some, &mut Direct);
                bench.binding().unwrap().hear(rest, &mut Direct);
            };
            let mut bench = Bench::new();
            assert_eq!(bench.client("QBEGIN\0|QTABLE t\0"), "CPBECQ CZ");
            bench.server(BEGUN);
            hear(&mut bench, first);
            assert_eq!(bench.relay.output(), bytes(first));
            bench.client("");
            assert_eq!(bench.lose(), Loss::RolledBack);
            assert!(bench.relay.repeat());
            assert_eq!(bench.client(""), "CPBECQ ");
            bench.server(BEGUN);
            hear(&mut bench, again);
            assert_eq!(bench.client(""), " ", "the client gets no row twice");
            let failure = bench.relay.failure.as_ref();
            assert_eq!(failure.map_or("", |problem| &problem.code), shown);
        }
    }
}

#[test]
fn a_statement_whose_shared_name_changes_while_it_is_prepared_has_not_changed_its_type() {
    let mut bench = Bench::new();
    bench.client("Pn\0SELECT\0\0\0|S");
    assert_eq!(bench.server("3|1|t\0\0|n|ZI"), " 1Z");
    assert_eq!(bench.client("B\0n\0\0\0\0\0\0\0"), "CPDH ");
    bench.relay.transaction.reinterprets = true;
    assert_eq!(bench.server("3|1|t\0\0|n"), "CPDH ");
    assert_eq!(bench.server("3|1|t\0\0|n"), "B ");
}

#[test]
fn a_message_above_the_limit_is_refused_at_its_header() {
    let mut bench = Bench::new();
    bench.relay.receive(b"Q\x20\0\0\0");
    assert_eq!(bench.relay.need(&mut bench.cache), Need::End);
    assert_eq!(
        Response::first(bench.relay.output()).unwrap().field(Field::Code),
        b"54000"
    );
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
    COMMIT_ID,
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
                        Loss::InDoubt(_) | Loss::Committed => bench.relay.committed(None),
                        Loss::Unknown => bench.relay.fail(Problem::new("08007", "")),
                        Loss::InDoubtWithState(_) | Loss::State | Loss::Torn => break,
                    }
                    bench.client("")
                }
            };
        }
    }
}
