use super::*;

#[test]
fn each_line_gives_the_end_and_the_latency_of_a_transaction() {
    let read = parse("0 200 2465 0 1175850568 998079\n1 201 2513 0 1175850569 608\n").unwrap();
    let expected = [(1_175_850_568_998_079, 2465), (1_175_850_569_000_608, 2513)].map(|(ended, latency)| Transaction {
        ended: SystemTime::UNIX_EPOCH + Duration::from_micros(ended),
        latency: Duration::from_micros(latency),
    });
    assert_eq!(read, expected);
}

#[test]
fn a_failed_transaction_or_a_broken_line_is_an_error() {
    for line in ["3 0 failed 0 1499414498 84905", "0 200 2465 0 1175850568"] {
        let error = parse(&format!("0 199 2241 0 1175850568 995598\n{line}\n")).unwrap_err();
        assert!(error.to_string().ends_with(line), "{error}");
    }
}
