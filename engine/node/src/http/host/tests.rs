use super::*;

#[test]
fn addresses_and_names_of_loopback_pass_with_any_port() {
    for host in [
        "127.0.0.1:7402",
        "127.0.0.2",
        "127.1:80",
        "192.0.2.7:17402",
        "[::1]",
        "[::1]:7402",
        "localhost",
        "LocalHost.:9000",
        "n1.localhost:7402",
        "ip6-localhost:7402",
    ] {
        assert!(is_accepted(host), "{host}");
    }
}

#[test]
fn a_name_that_only_looks_like_loopback_is_refused() {
    for host in [
        "n1:7402",
        "db.example",
        "localhost.example:7402",
        "notlocalhost",
        "127.0.0.1.example:7402",
    ] {
        assert!(!is_accepted(host), "{host}");
    }
}
