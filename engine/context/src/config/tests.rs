use std::collections::BTreeSet;
use std::time::Duration;

use super::Config;

const EXAMPLE: &str = include_str!("../../../../docs/synapse.example.toml");
const REFERENCE: &str = include_str!("../../../../docs/reference/configuration.md");

/// The keys that the parser accepts after `heading`. Its refusal of an unknown key lists them.
fn accepted(heading: &str) -> BTreeSet<String> {
    let error = Config::parse(&format!("{heading}\nunknown = 1")).unwrap_err();
    let (_, expected) = error.split_once("unknown field `unknown`, expected").expect(&error);
    expected.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// The keys in the reference's table for a section, each with the cell for its default.
fn documented(section: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let (_, text) = REFERENCE.split_once(&format!("\n## `[{section}]`\n")).expect(section);
    text.lines()
        .take_while(|line| !line.starts_with("## "))
        .filter_map(|line| {
            let (key, rest) = line.strip_prefix("| `")?.split_once("` | ")?;
            Some((key, rest.split_once(" | ")?.0))
        })
}

#[test]
fn the_reference_and_the_example_have_exactly_the_keys_of_the_parser() {
    let sections = accepted("");
    assert!(sections.len() >= 10, "{sections:?}");
    let example: Vec<&str> = EXAMPLE.lines().map(|line| line.trim_start_matches("# ")).collect();
    for section in sections {
        let heading = format!("[{section}]");
        let keys = accepted(&heading);
        let listed: BTreeSet<String> = documented(&section).map(|(key, _)| key.to_owned()).collect();
        assert_eq!(listed, keys, "the reference of {heading}");
        let lines = example.iter().skip_while(|line| **line != heading);
        let shown = lines
            .take_while(|line| !line.is_empty())
            .filter_map(|line| line.split_once(" = "));
        let shown: BTreeSet<String> = shown.map(|(key, _)| key.to_owned()).collect();
        assert_eq!(shown, keys, "the example of {heading}");
    }
}

#[test]
fn the_defaults_in_the_reference_are_those_of_the_parser() {
    let (required, _) = EXAMPLE.split_once("[replication]").unwrap();
    for (section, needed) in [
        ("replication", ""),
        ("conflicts", ""),
        ("endpoint", ""),
        ("archive", "store = '/a'"),
    ] {
        let parse = |keys: &str| {
            format!(
                "{:?}",
                Config::parse(&format!("{required}[{section}]\n{needed}\n{keys}")).unwrap()
            )
        };
        let defaults = documented(section).filter(|(_, default)| default.starts_with('`'));
        let defaults: Vec<String> = defaults
            .map(|(key, default)| format!("{key} = {}", default.trim_matches('`')))
            .collect();
        assert!(!defaults.is_empty(), "{section}");
        assert_eq!(parse(&defaults.join("\n")), parse(""), "{section}");
    }
}

#[test]
fn the_shipped_example_is_a_configuration_and_shows_the_defaults() {
    let config = Config::parse(EXAMPLE).unwrap();
    assert_eq!(config.node.name.as_str(), "n1");
    let defaults = Config::parse(EXAMPLE.split("[replication]").next().unwrap()).unwrap();
    assert_eq!(config.conflicts, defaults.conflicts);
    assert_eq!(config.cluster.certificate_validity, super::certificate_validity());
    assert_eq!(config.cluster.authority_validity, super::authority_validity());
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
        ("\"730d\"", "\"6m\"", "from \"1h\" to \"100years\""),
        ("\"3650d\"", "\"1year\"", "at least certificate-validity"),
        ("max-nodes = 16", "max-nodes = 2", "3 nodes already"),
        ("exclude = []", "exclude = [\"nodot\"]", "schema.table"),
        ("10.0.0.2:7401", "10.0.0.2", "host:port"),
        ("user=synapse", "user", "dsn"),
        ("keep-for = \"30d\"", "keep-for = \"long\"", "keep-for"),
        ("keep-for = \"30d\"", "keep-for = \"101years\"", "at most 100 years"),
        ("log-burst = 1000", "log-burst = -1", "log-burst"),
    ];
    let example = EXAMPLE.replace("# join = ", "join = ");
    for (right, mistake, expected) in wrong {
        let text = example.replacen(right, mistake, 1);
        assert_ne!(text, example, "{right} does not stand in the example");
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
fn the_certificate_files_of_the_example_are_optional() {
    assert!(Config::parse(EXAMPLE).unwrap().tls.is_none());
    let (before, section) = EXAMPLE.split_once("# [tls]").unwrap();
    let keys = section
        .lines()
        .filter(|line| line.contains(" = "))
        .map(|line| &line[2..]);
    let with = format!("{before}[tls]\n{}", keys.collect::<Vec<_>>().join("\n"));
    assert!(Config::parse(&with).unwrap().tls.unwrap().ca.ends_with("ca.crt"));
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
    let has_no_default = |line: &&str| {
        documented("endpoint").any(|(key, default)| line.starts_with(&format!("{key} = ")) && !default.starts_with('`'))
    };
    let examples = keys.iter().copied().filter(has_no_default);
    assert_eq!(
        parse(&keys.join("\n")).unwrap(),
        parse(&examples.collect::<Vec<_>>().join("\n")).unwrap()
    );
    for wrong in [
        "auth = 'trust'\nlisten = '0.0.0.0:1'",
        "key = 'server.key'",
        "certificate-names = ['db:5000']",
        "failover-after = '1ms'",
        "pool-size = 0",
    ] {
        assert!(parse(wrong).is_err(), "{wrong}");
    }
}
