use super::*;

fn at(millis: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(millis)
}

/// From 1,000 to 1,500 ms. One node has spent 400 ms, and one 100.
fn window() -> Window {
    let node = |backends, endpoint| {
        let mut split = Split::default();
        split.add(Part::Backends, Duration::from_millis(backends));
        split.add(Part::Endpoint, Duration::from_millis(endpoint));
        split
    };
    Window {
        time: at(1_000)..at(1_500),
        nodes: vec![node(300, 100), node(75, 25)],
    }
}

/// One ends every 5 ms from 900 ms on, and each takes a millisecond longer than the last.
fn transactions(count: u64) -> Vec<Transaction> {
    let transaction = |number| Transaction {
        ended: at(900 + 5 * number),
        latency: Duration::from_millis(number),
    };
    (0..count).map(transaction).collect()
}

#[test]
fn only_transactions_that_end_within_the_window_count() {
    let turn = Turn::of(window(), &transactions(200), Some(&transactions(30))).unwrap();
    assert_eq!((turn.operations, turn.others, turn.rate()), (100, Some(10), 200.0));
    let percentiles = [50, 95, 99].map(|percent| turn.latency(percent).map(f64::round));
    assert_eq!(percentiles, [Some(69.0), Some(114.0), Some(118.0)]);
}

#[test]
fn the_time_of_all_nodes_of_a_part_and_of_the_busiest_is_divided_among_the_operations() {
    let turn = Turn::of(window(), &transactions(200), None).unwrap();
    let times = [
        turn.window.total(),
        turn.window.of(Part::Endpoint),
        turn.window.busiest(),
    ];
    assert_eq!(times.map(|time| turn.each(time).round()), [5_000.0, 1_250.0, 4_000.0]);
}

#[test]
fn a_window_without_a_transaction_is_an_error() {
    assert!(Turn::of(window(), &transactions(20), None).is_err());
}
