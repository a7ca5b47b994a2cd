use super::*;

/// The seconds in which a task looks that asks once a second.
fn looks(position_at: impl Fn(u64) -> Option<u64>) -> Vec<u64> {
    let (mut changes, zero) = (Changes::default(), Instant::now());
    let looks_at = |second: &u64| {
        let position = position_at(*second).map(|lsn| (Lsn(lsn), Lsn(lsn), AtQuorum::default()));
        changes.are_possible_at(position, zero + Duration::from_secs(*second))
    };
    (0..25).filter(looks_at).collect()
}

#[test]
fn a_still_database_is_looked_at_seldom_and_a_change_at_once() {
    assert_eq!(looks(|_| Some(1)), [0, 1, 2, 12, 22]);
    assert_eq!(looks(|second| Some(u64::from(second >= 7))), [0, 1, 2, 7, 8, 9, 19]);
}

#[test]
fn no_look_is_skipped_while_capture_moves_or_does_not_run() {
    assert_eq!(looks(Some), Vec::from_iter(0..25));
    assert_eq!(looks(|_| None), Vec::from_iter(0..25));
}

#[test]
fn a_tick_is_the_next_multiple_of_its_period_and_never_now() {
    let ms = Duration::from_millis;
    for (elapsed, period, left) in [
        (0, 100, 100),
        (130, 100, 70),
        (130, 250, 120),
        (500, 250, 250),
        (7, 0, 0),
    ] {
        assert_eq!(until_tick(ms(elapsed), ms(period)), ms(left), "{elapsed} {period}");
    }
}
