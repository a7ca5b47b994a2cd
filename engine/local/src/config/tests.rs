use std::time::Duration;

use super::Config;

const EXAMPLE: &str = include_str!("../../../../docs/synapse.example.toml");

#[test]
fn the_shipped_example_is_a_configuration_and_shows_the_defaults() {
    let config = Config::parse(EXAMPLE).unwrap();
    assert_eq!(config.node.name.as_str(), "n1");
    let without =
        EXAMPLE.split("[replication]").next().unwrap().to_owned() + "[tls]" + EXAMPLE.split("[tls]").nth(1).unwrap();
    let defaults = Config::parse(&without).unwrap();
    assert_eq!(config.conflicts, defaults.conflicts);
    let defaults = defaults.replication;
    let shown = config.replication;
    assert_eq!(shown.exclude, defaults.exclude);
    assert_eq!(shown.max_clock_skew, defaults.max_clock_skew);
    assert_eq!(shown.journal_limit, defaults.journal_limit);
    assert_eq!(shown.memory_limit, defaults.memory_limit);
    assert_eq!(shown.max_nodes, defaults.max_nodes);
    assert_eq!(shown.max_clock_skew, Duration::from_secs(5));
}

#[test]
fn a_wrong_configuration_is_refused_with_its_place_and_what_was_expected() {
    let wrong = [
        ("name = \"n1\"", "name = \"N-1\"", "beginning with a letter"),
        ("name = \"n1\"", "nmae = \"n1\"", "nmae"),
        ("max-clock-skew = \"5s\"", "max-clock-skew = \"soon\"", "max-clock-skew"),
        (
            "journal-limit = \"50GB\"",
            "journal-limit = \"50XB\"",
            "expected a number and B, kB, MB, GB or TB",
        ),
        (
            "memory-limit = \"256MB\"",
            "memory-limit = \"1MB\"",
            "at least \"64MB\"",
        ),
        ("listen = \"127.0.0.1:7402\"", "listen = \"0.0.0.0:7402\"", "loopback"),
        (
            "# metrics-listen = \"0.0.0.0:7403\"",
            "metrics-listen = \"7403\"",
            "metrics-listen",
        ),
        (
            "# [archive]",
            "[archive]\nstore = \"/a\"\nbackup-every = \"0s\"",
            "at least \"1min\"",
        ),
        (
            "# [archive]",
            "[archive]\nstore = \"/a\"\nkeep-window = \"0s\"",
            "keep everything",
        ),
        (
            "# [archive]",
            "[archive]\nstore = \"/a\"\nkeep-window = \"1m\"",
            "ambiguous",
        ),
        ("max-nodes = 16", "max-nodes = 2", "3 nodes already"),
        ("exclude = []", "exclude = [\"nodot\"]", "schema.table"),
        ("10.0.0.2:7401", "10.0.0.2", "host:port"),
        ("user=synapse", "user", "dsn"),
        ("keep-for = \"30d\"", "keep-for = \"long\"", "keep-for"),
        ("keep-for = \"30d\"", "keep-for = \"101years\"", "at most 100 years"),
        ("log-burst = 1000", "log-burst = -1", "log-burst"),
    ];
    for (right, mistake, expected) in wrong {
        let text = EXAMPLE.replacen(right, mistake, 1);
        assert_ne!(text, EXAMPLE, "{right} does not stand in the example");
        let error = Config::parse(&text).unwrap_err();
        assert!(error.contains(expected), "{mistake}: {error}");
    }
}

#[test]
fn the_archive_of_the_example_is_one_when_its_marks_are_taken_away() {
    let with = EXAMPLE
        .lines()
        .map(|line| match line.strip_prefix("# ") {
            Some(key)
                if key.starts_with("[archive]")
                    || ["store", "key-file", "slot", "tail"]
                        .iter()
                        .any(|name| key.starts_with(&format!("{name} ="))) =>
            {
                key
            }
            _ => line,
        })
        .collect::<Vec<_>>()
        .join("\n");
    let archive = Config::parse(&with).unwrap().archive.unwrap();
    assert_eq!(archive.slot.as_str(), "synapse_archive");
    assert_eq!(archive.tail, Duration::from_secs(1));
    assert!(Config::parse(EXAMPLE).unwrap().archive.is_none());
}

#[test]
fn a_password_never_shows() {
    let text = EXAMPLE.replace("dbname=app", "dbname=app password=geheim");
    let config = Config::parse(&text).unwrap();
    assert!(!format!("{config:?}").contains("geheim"));
}

#[test]
fn the_example_shows_the_defaults_of_an_endpoint_and_unsafe_ones_are_refused() {
    let parse = |keys: &str| {
        Config::parse(&format!("{EXAMPLE}[endpoint]\n{keys}")).map(|config| format!("{:?}", config.endpoint))
    };
    let section = EXAMPLE
        .split("# [endpoint]")
        .nth(1)
        .unwrap()
        .split("\n\n")
        .next()
        .unwrap();
    let keys: Vec<&str> = section
        .lines()
        .filter(|line| line.contains(" = "))
        .map(|line| &line[2..])
        .collect();
    let examples = keys
        .iter()
        .copied()
        .filter(|line| ["listen", "quorum-", "/etc"].iter().any(|part| line.contains(part)));
    assert_eq!(
        parse(&keys.join("\n")).unwrap(),
        parse(&examples.collect::<Vec<_>>().join("\n")).unwrap()
    );
    for wrong in [
        "auth = 'trust'\nlisten = '0.0.0.0:1'",
        "require-tls = true",
        "failover-after = '1ms'",
        "pool-size = 0",
    ] {
        assert!(parse(wrong).is_err(), "{wrong}");
    }
}
