use crate::failover::{self, Mutant};
use crate::{Law, Options, Report, run};

const SEEDS: u64 = 300;

fn options(mutant: Option<Mutant>) -> Options {
    Options {
        joined: true,
        mutant,
        ..Options::default()
    }
}

#[test]
fn every_law_holds_in_the_joined_world() {
    let mut total = Report::default();
    for seed in 0..SEEDS {
        total.merge(&run(seed, &options(None)).unwrap_or_else(|violation| panic!("{violation}")));
    }
    assert!(
        total.count("writers") > 2 * SEEDS && total.count("undos") > SEEDS / 2,
        "{total:?}"
    );
    for what in [
        "rows fetched for an undo",
        "values asked for",
        "writes past the writer",
        "journals filled",
        "overdrafts",
        "schema changes",
        "schema changes refused",
        "nodes joined",
        "nodes left",
        "dead nodes removed",
    ] {
        assert!(total.count(what) > 0, "no seed came by {what:?}");
    }
}

/// Two undos that fetch a moved row, a schema change that its own node does not show yet, and a question for the values of
/// a row whose key another row has taken. A row that some nodes gave up before others found its values, and two undos that
/// need rows of a writer whose journal is full. A key change that comes before the re-check of its row. An undo of
/// a row whose key a removed member had once changed.
#[test]
fn rare_schedules_break_no_law() {
    for seed in [
        668_688, 770_064, 695_100, 771_502, 835_515, 903_019, 928_286, 1_008_392, 1_111_900, 1_156_005, 1_314_629,
        1_477_972, 1_675_851,
    ] {
        run(seed, &options(None)).unwrap_or_else(|violation| panic!("{violation}"));
    }
}

#[test]
fn a_seed_determines_a_joined_run() {
    assert_eq!(run(7, &options(None)), run(7, &options(None)));
}

#[test]
fn the_joined_world_finds_each_fault_that_a_release_had() {
    // The search begins at a seed that has shown the fault. A change of the world can make it longer.
    for (mutant, law, from) in [
        (Mutant::ResentAsWrite, Law::Convergence, 9),
        (Mutant::SealWithoutOwnTerm, Law::Writer(failover::Law::WritesResume), 68),
        (Mutant::UndoTakesAnotherRow, Law::Convergence, 780),
        (
            Mutant::PositionWithoutLease,
            Law::Writer(failover::Law::NoReadIsStale),
            195,
        ),
        (Mutant::ReadersStay, Law::Writer(failover::Law::NoReadIsVoid), 13),
    ] {
        let breaks = |seed: &u64| run(*seed, &options(Some(mutant))).is_err_and(|violation| violation.law == law);
        let seed = (from..from + 10 * SEEDS)
            .find(breaks)
            .unwrap_or_else(|| panic!("{mutant:?} does not break: {law}"));
        println!("{mutant:?} breaks {law} in seed {seed}");
        assert!(
            run(seed, &options(None)).is_ok(),
            "seed {seed} fails without {mutant:?} too"
        );
    }
}
