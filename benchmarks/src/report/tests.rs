use super::*;
use crate::measure::Aim;

const TIME: Metric = Metric::lower("wall", "s").at_most(0.5);
const RATE: Metric = Metric::higher("rate", "1/s");

fn sample(case: &'static str, metric: Metric, side: Side, value: f64) -> Sample {
    Sample {
        case,
        metric,
        side,
        value,
    }
}

fn report(samples: Vec<Sample>) -> Report {
    let options = Options {
        rounds: Some(2),
        quick: false,
        only: None,
        cases: Vec::new(),
        report: None,
        scratch: "/tmp".into(),
        synapsed: None,
    };
    let mut report = Report::new(Machine::look("15.0", Path::new("/no/synapsed")), &options);
    report.add(
        Name::Catchup,
        Outcome {
            notes: vec!["A note.".to_owned()],
            samples,
            failures: vec!["b: it broke\nin detail".to_owned()],
        },
    );
    report
}

#[test]
fn a_row_has_the_medians_of_its_rounds_and_their_ratio() {
    let samples = [
        sample("a", TIME, Side::Native, 4.0),
        sample("a", TIME, Side::Ours, 1.0),
        sample("a", TIME, Side::Ours, 9.0),
        sample("a", TIME, Side::Ours, 3.0),
        sample("b", TIME, Side::Ours, 77.0),
        sample("a", RATE, Side::Ours, 5.0),
    ];
    let rows = rows(&samples);
    let seen: Vec<_> = rows
        .iter()
        .map(|row| (row.case, row.metric.name, row.ratio, row.met))
        .collect();
    assert_eq!(
        seen,
        [
            ("a", "wall", Some(0.75), Some(false)),
            ("b", "wall", None, None),
            ("a", "rate", None, None)
        ]
    );
}

#[test]
fn a_peer_that_measured_zero_gives_no_ratio() {
    let samples = [sample("a", TIME, Side::Native, 0.0), sample("a", TIME, Side::Ours, 1.0)];
    assert_eq!(rows(&samples)[0].ratio, None);
}

#[test]
fn a_peer_stands_where_native_replication_has_no_part() {
    let samples = vec![sample("a", TIME, Side::Peer, 4.0), sample("a", TIME, Side::Ours, 1.0)];
    assert_eq!(rows(&samples)[0].ratio, Some(0.25));
    let text = markdown::render(&report(samples));
    assert!(text.contains("| ours | peer | ours / peer | aim |"), "{text}");
}

#[test]
fn the_table_shows_the_sides_that_were_measured_and_whether_an_aim_is_met() {
    let samples = vec![
        sample("a", TIME, Side::Native, 400.0),
        sample("a", TIME, Side::Ours, 120.0),
        sample("a", RATE, Side::Native, 12.34),
    ];
    let text = markdown::render(&report(samples));
    for line in [
        "| case | measured | better | ours | native | ours / native | aim |",
        "| a | wall, s | lower | 120 | 400 | **0.30** | ≤ 0.50: met |",
        "| a | rate, 1/s | higher |  | 12.3 |  |  |",
        "- A note.",
        "- **Failed:** b: it broke",
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
}

#[test]
fn an_aim_limits_the_ratio_or_our_own_value_from_either_side() {
    for (aim, said) in [
        (Aim::RatioAtMost(0.5), "≤ 0.50: **missed**"),
        (Aim::RatioAtLeast(0.5), "≥ 0.50: met"),
        (Aim::OursAtMost(50.0), "ours ≤ 50.0: met"),
        (Aim::OursAtLeast(50.0), "ours ≥ 50.0: **missed**"),
    ] {
        let metric = RATE.with_aim(aim);
        let samples = [
            sample("a", metric, Side::Ours, 30.0),
            sample("a", metric, Side::Peer, 40.0),
        ];
        assert_eq!(markdown::aim(&rows(&samples)[0]), said);
    }
}

#[test]
fn only_an_aim_for_our_own_value_is_judged_without_another_side() {
    let met = |aim| rows(&[sample("a", RATE.with_aim(aim), Side::Ours, 30.0)])[0].met;
    assert_eq!(met(Aim::OursAtMost(50.0)), Some(true));
    assert_eq!(met(Aim::RatioAtMost(50.0)), None);
}

#[test]
fn a_line_of_progress_has_the_sides_their_ratio_and_the_verdict() {
    let samples = [sample("a", TIME, Side::Peer, 4.0), sample("a", TIME, Side::Ours, 3.0)];
    let line = progress::line(&rows(&samples)[0]);
    let words = Vec::from_iter(line.split_whitespace()).join(" ");
    assert_eq!(words, "wall, s ours 3.00 peer 4.00 ratio 0.75 ≤ 0.50: missed");
}

#[test]
fn both_files_are_written_and_the_second_is_json_with_every_round() {
    let directory = tempfile::tempdir().unwrap();
    report(vec![sample("a", RATE, Side::Ours, 2.5)])
        .write(directory.path())
        .unwrap();
    let json = std::fs::read(directory.path().join("report.json")).unwrap();
    let value: serde_json::Value = serde_json::from_slice(&json).unwrap();
    assert_eq!(value["benchmarks"][0]["rows"][0]["sides"][0]["rounds"][0], 2.5);
    assert!(directory.path().join("report.md").is_file());
}
