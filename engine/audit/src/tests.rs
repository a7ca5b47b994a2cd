use std::fs;
use std::path::Path;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;
use tempfile::TempDir;

use crate::chain::{Chain, Limits, files, lines, path};
use crate::{Act, Audit, Entry, Filter, Head, Lines, Outcome, Verdict};

/// Four entries fill a file.
const SMALL: Limits = Limits {
    file_bytes: 1000,
    files: 3,
};
const LARGE: Limits = Limits {
    file_bytes: 1 << 20,
    files: 3,
};

fn act(n: u64) -> Act {
    Act::of_cluster("test", json!({ "n": n, "text": "a \"quote\",\"hash\":\"\n" }))
}

fn written(count: u64, limits: Limits) -> (TempDir, Head) {
    let directory = TempDir::new().unwrap();
    let mut chain = Chain::open(directory.path(), "n1", limits).unwrap();
    (1..=count).for_each(|n| chain.append(&[act(n)]).unwrap());
    (directory, chain.head)
}

fn findings(directory: &Path, known: &Head) -> Vec<String> {
    Verdict::of(directory, std::slice::from_ref(known)).unwrap().findings
}

/// The findings after a change of the lines of six entries.
fn after(change: impl FnOnce(&mut Vec<String>)) -> Vec<String> {
    let (directory, head) = written(6, LARGE);
    let file = path(directory.path(), 1);
    let text = fs::read_to_string(&file).unwrap();
    let mut lines = Vec::from_iter(text.split_inclusive('\n').map(str::to_owned));
    change(&mut lines);
    fs::write(file, lines.concat()).unwrap();
    findings(directory.path(), &head)
}

/// Changes an entry, and computes the hashes of these lines again.
fn forge(lines: &mut [String]) {
    let mut previous = None;
    for line in lines {
        let mut entry: Entry = serde_json::from_str(line).unwrap();
        entry.act.who = "nobody".to_owned();
        entry.previous = previous.unwrap_or(entry.previous);
        *line = entry.seal();
        previous = Some(entry.hash);
    }
}

#[test]
fn damage_is_named() {
    assert_eq!(after(|_| {}), [""; 0]);
    assert_eq!(
        after(|it| it[2] = it[2].replace("done", "failed")),
        ["entry 3 was changed"]
    );
    assert_eq!(after(|it| it[0] = it[0].replace(":1,", ":7,")), ["entry 1 was changed"]);
    assert_eq!(after(|it| drop(it.remove(2))), ["entry 3 was removed"]);
    assert_eq!(after(|it| drop(it.drain(..2))), ["entries 1 to 2 were removed"]);
    assert_eq!(after(|it| it.truncate(4)), ["entries 5 to 6 were removed"]);
    assert_eq!(after(Vec::clear), ["entries 1 to 6 were removed"]);
    assert_eq!(
        after(|it| it.insert(3, it[1].clone())),
        ["entry 2 is out of its place, after entry 3"]
    );
    assert_eq!(
        after(|it| forge(&mut it[2..3])),
        ["entry 3 was changed, and given a new hash"]
    );
    assert_eq!(
        after(|it| forge(&mut it[2..])),
        ["entry 6 or an earlier one was changed, and the hashes with it"]
    );
}

#[test]
fn old_files_go_and_one_that_goes_too_early_is_missed() {
    let (directory, head) = written(40, SMALL);
    let (directory, all) = (directory.path(), files(directory.path()).unwrap());
    assert_eq!((all.len(), findings(directory, &head)), (3, vec![]));
    let (mut copied, mut last) = (Vec::new(), 0);
    while let Some(more) = Lines::between(directory, last, head.number).unwrap() {
        last = more.last.number;
        copied.extend(more.text);
    }
    assert_eq!(
        copied,
        all.iter()
            .flat_map(|it| fs::read(path(directory, *it)).unwrap())
            .collect::<Vec<_>>()
    );
    fs::remove_file(path(directory, all[0])).unwrap();
    assert_eq!(
        findings(directory, &head),
        [format!("entries {} to {} were removed", all[0], all[1] - 1)]
    );
}

/// A kill leaves any beginning of the last write, and may leave the file that was to go.
#[test]
fn the_chain_is_whole_after_a_kill_at_any_byte() {
    for count in 9..=13 {
        let (directory, confirmed) = written(count, SMALL);
        let directory = directory.path();
        let read = || {
            Vec::from_iter(
                files(directory)
                    .unwrap()
                    .into_iter()
                    .map(|it| (it, fs::read(path(directory, it)).unwrap())),
            )
        };
        let before = read();
        Chain::open(directory, "n1", SMALL).unwrap().append(&[act(0)]).unwrap();
        let (last, bytes) = read().pop().unwrap();
        let kept = before.iter().find(|it| it.0 == last).map_or(0, |it| it.1.len());
        for length in kept..=bytes.len() {
            read()
                .iter()
                .for_each(|it| fs::remove_file(path(directory, it.0)).unwrap());
            before
                .iter()
                .for_each(|it| fs::write(path(directory, it.0), &it.1).unwrap());
            fs::write(path(directory, last), &bytes[..length]).unwrap();
            assert_eq!(findings(directory, &confirmed), [""; 0], "{count}, {length}");
            let mut chain = Chain::open(directory, "n1", SMALL).unwrap();
            chain.append(&[act(0)]).unwrap();
            assert_eq!(findings(directory, &chain.head), [""; 0], "{count}, {length}");
            assert!(confirmed.is_in(directory).unwrap());
        }
    }
}

#[tokio::test]
async fn a_storm_of_refusals_is_counted_and_keeps_no_act_out() {
    let directory = TempDir::new().unwrap();
    let audit = Audit::of(directory.path(), "n1");
    let refusal = Act {
        who: "x".repeat(10_000),
        detail: json!("ä".repeat(10_000)),
        ..act(0).ended(Outcome::Refused)
    };
    (0..10_000).for_each(|_| audit.note_refusal(refusal.clone()));
    audit.record(act(1)).await.unwrap();
    let everything = Filter {
        limit: usize::MAX,
        ..Filter::default()
    };
    let entries = everything.list(audit.directory()).unwrap();
    let refused = entries.iter().filter(|it| it.act.outcome == Outcome::Refused).count() as u64;
    let counted: u64 = entries.iter().filter_map(|it| it.act.detail["refusals"].as_u64()).sum();
    assert_eq!((refused + counted, &entries[0].act), (10_000, &act(1)));
    assert!(fs::metadata(path(audit.directory(), 1)).unwrap().len() < 200_000);
}

#[tokio::test]
async fn what_cannot_be_written_is_refused_or_counted() {
    let directory = TempDir::new().unwrap();
    let audit = Audit::of(directory.path(), "n1");
    fs::write(audit.directory(), "").unwrap();
    audit.note(act(1));
    assert!(audit.record(act(2)).await.is_err() && audit.failure().is_some());
    fs::remove_file(audit.directory()).unwrap();
    audit.flush().await.unwrap();
    let count = Lines::between(audit.directory(), 0, 1).unwrap().unwrap().last;
    assert_eq!(
        (&count.act.detail["lost"], audit.failure().is_none()),
        (&json!(1), true)
    );
}

#[test]
fn the_first_format_verifies_and_is_written() {
    let golden = include_bytes!("golden-v1.jsonl");
    assert_eq!(lines(golden).count(), 2);
    for line in lines(golden) {
        let (mut entry, is_sealed) = Entry::read(line).unwrap();
        assert!(is_sealed && entry.seal().as_bytes() == line);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_changed_byte_goes_unnoticed(at: prop::sample::Index, by in 1..=255_u8) {
        let (directory, head) = written(3, LARGE);
        let mut bytes = fs::read(path(directory.path(), 1)).unwrap();
        *at.get_mut(&mut bytes) ^= by;
        fs::write(path(directory.path(), 1), bytes).unwrap();
        prop_assert!(!findings(directory.path(), &head).is_empty());
    }
}
