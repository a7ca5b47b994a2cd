use crate::{Law, Options, Report, Table, cells, failover, run, schema};

/// Number of seeds of a test for a single feature. `make sim` runs as many as wanted.
const SEEDS: u64 = 250;

fn all(from: u64, options: &Options) -> Report {
    some(from, SEEDS, options)
}

fn some(from: u64, seeds: u64, options: &Options) -> Report {
    let mut total = Report::default();
    for seed in from..from + seeds {
        match run(seed, options) {
            Ok(report) => total.merge(&report),
            Err(violation) => panic!("{violation}"),
        }
    }
    total
}

fn default_seeds(part: u64) -> Report {
    all(1 + part * SEEDS, &Options::default())
}

/// `make test` runs this, and leaves the many seeds of the other tests to `make test-all`.
#[test]
fn no_world_breaks_a_law_in_a_few_seeds() {
    const FEW: u64 = 20;
    for (members, joined) in [(false, false), (true, false), (false, true)] {
        let options = Options {
            members,
            joined,
            ..Options::default()
        };
        assert_eq!(some(0, FEW, &options).seeds, FEW);
    }
    for seed in 0..FEW {
        assert_eq!(failover::run(seed, None).err(), None, "--failover, seed {seed}");
        assert_eq!(schema::run(seed, None).err(), None, "--schema, seed {seed}");
        assert_eq!(
            cells::run(seed, cells::Setup::default()).err(),
            None,
            "--cells, seed {seed}"
        );
    }
}

#[test]
fn every_law_holds_in_the_first_seeds_and_the_interesting_paths_are_taken() {
    let report = default_seeds(0);
    let taken = [
        "guarded",
        "dropped out",
        "exact",
        "re-checked",
        "barriers out of time",
        "engine crashes",
        "server crashes",
        "commits forgotten",
        "deadlocks",
        "lock timeouts",
        "duplicates",
        "held",
        "pruned",
        "wild clocks",
        "values asked for",
        "no equal row",
        "journals that lacked",
        "late commits awaited",
        "parts",
        "begun again",
        "partly known",
        "undecided",
        "brought back by a truncate",
        "orphans found",
        "orphans left to others",
        "orphans reported",
        "parents restored",
        "children deleted",
    ];
    for what in taken {
        assert!(report.count(what) > 0, "no seed came by {what:?}");
    }
    let kinds: Vec<&str> = report.conflicts().map(|(kind, _)| kind).collect();
    assert_eq!(
        kinds,
        [
            "delete_missing",
            "delete_origin_differs",
            "insert_deleted",
            "insert_exists",
            "update_deleted",
            "update_origin_differs"
        ]
    );
}

#[test]
fn every_law_holds_in_the_second_part_of_the_seeds() {
    assert_eq!(default_seeds(1).seeds, SEEDS);
}

#[test]
fn every_law_holds_in_the_third_part_of_the_seeds() {
    assert_eq!(default_seeds(2).seeds, SEEDS);
}

#[test]
fn every_law_holds_in_the_fourth_part_of_the_seeds() {
    assert_eq!(default_seeds(3).seeds, SEEDS);
}

#[test]
fn every_law_holds_among_five_nodes() {
    let options = Options {
        nodes: Some(5),
        transactions: 6,
        ..Options::default()
    };
    assert_eq!(all(1, &options).seeds, SEEDS);
}

#[test]
fn every_law_holds_when_all_write_the_same_two_rows() {
    let options = Options {
        keys: 2,
        transactions: 24,
        ..Options::default()
    };
    assert_eq!(all(1, &options).seeds, SEEDS);
}

#[test]
fn every_law_holds_without_faults_and_registers_are_never_short_of_memory() {
    let options = Options {
        faults: false,
        registers_max: 1_000,
        ..Options::default()
    };
    let report = all(1, &options);
    assert_eq!(
        report.count("engine crashes") + report.count("server crashes") + report.count("links cut"),
        0
    );
}

#[test]
fn every_law_holds_with_room_for_a_single_register() {
    let options = Options {
        registers_max: 1,
        ..Options::default()
    };
    assert_eq!(all(1, &options).seeds, SEEDS);
}

#[test]
fn every_law_holds_when_the_foreign_key_sets_null() {
    let options = Options {
        table: Some(Table::Tree),
        sets_null: true,
        ..Options::default()
    };
    let report = all(1, &options);
    assert!(report.count("orphans stuck") > 0 && report.count("children deleted") > 0);
}

#[test]
fn every_law_holds_while_nodes_make_and_change_a_table_one_after_the_other() {
    let options = Options {
        migrations: true,
        ..Options::default()
    };
    let report = all(1, &options);
    assert!(report.count("definite stops") > SEEDS);
}

#[test]
fn every_law_holds_while_nodes_join_and_leave_and_die_and_come_back() {
    let options = Options {
        members: true,
        ..Options::default()
    };
    let report = some(1, 4 * SEEDS, &options);
    for what in [
        "nodes joined",
        "nodes that came back",
        "nodes left",
        "dead nodes removed",
        "live nodes removed",
        "lost with another",
        "origins dropped",
        "commands without a majority",
        "leases that changed hands",
    ] {
        assert!(report.count(what) > 0, "no seed came by {what:?}");
    }
}

#[test]
fn rows_are_displaced_and_their_neighbours_are_locked() {
    let report = all(1, &Options::default());
    assert!(report.count("displaced") > SEEDS && report.count("neighbours") > SEEDS);
}

#[test]
fn a_seed_is_a_whole_run() {
    let once = run(42, &Options::default()).unwrap();
    assert_eq!(once, run(42, &Options::default()).unwrap());
    assert!(once.count("applied transactions") > 0);
}

#[test]
fn a_violation_says_how_to_see_it_again() {
    let mut violation = crate::Violation {
        seed: 7,
        flags: String::new(),
        law: Law::NothingWaitsForEver,
        at_micros: 1_000_002,
        what: "n1 waits".to_owned(),
        trace: Vec::new(),
    };
    let text = violation.to_string();
    assert!(text.contains("nothing waits for ever"), "{text}");
    assert!(text.contains("virtual time 1.000002 s"), "{text}");
    assert!(text.ends_with("replay: make sim SEEDS=1 FROM=7"), "{text}");
    violation.flags = "--keys 2 --no-faults".to_owned();
    let text = violation.to_string();
    assert!(text.ends_with("FROM=7 FLAGS='--keys 2 --no-faults'"), "{text}");
}

#[test]
fn the_flags_of_a_replay_make_the_same_world() {
    let unusual = Options {
        nodes: Some(4),
        transactions: 3,
        keys: 2,
        table: Some(Table::Tree),
        policy: Some(6),
        lull_micros: 9_000,
        mender_micros: Some(700),
        registers_max: 1,
        faults: false,
        truncates: false,
        migrations: true,
        members: true,
        joined: true,
        mutant: None,
        sets_null: true,
        trace: false,
    };
    for options in [Options::default(), unusual] {
        let text = options.flags();
        let mut words = text.split_whitespace().map(str::to_owned);
        let mut again = Options::default();
        while let Some(word) = words.next() {
            assert_eq!(again.flag(&word, &mut words), Ok(true), "{text}");
        }
        assert_eq!(again, options, "{text}");
    }
}
