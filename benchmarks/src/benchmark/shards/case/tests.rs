use clap::Parser;

use super::*;
use crate::options::Options;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    options: Options,
}

#[test]
fn without_a_choice_every_case_runs() {
    let all = plan(&[]);
    for case in Case::value_variants() {
        assert!(all.iter().any(|(_, cases)| cases.contains(case)), "{case}");
    }
}

#[test]
fn a_choice_starts_only_its_setups_and_keeps_their_order_of_cases() {
    let line = Line::try_parse_from(["shards", "--cases", "write,move,read,write"]).unwrap();
    let by_key = vec![Case::Read, Case::Write];
    let expected = [
        (Setup::OneCell, by_key.clone()),
        (Setup::ThreeCells, by_key),
        (Setup::Moving, vec![Case::Move]),
    ];
    assert_eq!(plan(&line.options.cases), expected);
}

#[test]
fn an_unknown_case_is_refused() {
    assert!(Line::try_parse_from(["shards", "--cases", "read,wirte"]).is_err());
}
