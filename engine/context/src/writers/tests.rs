use super::*;
use crate::config::endpoint::Quorum;

fn config(dir: &std::path::Path, more: &str) -> Config {
    let text = format!(
        "[node]\nname = 'n1'\ndata-dir = {dir:?}\n[postgres]\ndsn = 'user=a dbname=a'\n\
         [api]\nlisten = '127.0.0.1:1'\ntoken-file = 't'\n[cluster]\nname = 'c'\nlisten = '127.0.0.1:2'\n{more}"
    );
    Config::parse(&text).unwrap()
}

fn start(dir: &std::path::Path, more: &str) -> (Writers, Option<Quorum>) {
    let mut config = config(dir, more);
    choose(&mut config).unwrap();
    State::load_or_begin(&config).unwrap();
    (config.writers, config.endpoint.map(|it| it.quorum))
}

#[test]
fn a_new_node_has_one_writer_and_a_quorum_unless_it_asks() {
    for (more, wanted) in [
        ("", (Writers::One, Some(Quorum::Durable))),
        ("[endpoint]", (Writers::One, Some(Quorum::Durable))),
        ("writers = 'many'", (Writers::Many, None)),
        ("[endpoint]\nwrites = 'nearest'", (Writers::Many, Some(Quorum::Durable))),
    ] {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(start(dir.path(), more), wanted, "{more}");
        assert_eq!(start(dir.path(), "").0, wanted.0, "{more} is remembered");
    }
}

#[test]
fn a_node_that_has_recorded_no_choice_keeps_what_it_has_done() {
    for (more, wanted) in [("", Writers::Many), ("[endpoint]", Writers::One)] {
        let dir = tempfile::tempdir().unwrap();
        State::load_or_begin(&config(dir.path(), more)).unwrap();
        assert_eq!(start(dir.path(), more).0, wanted, "{more}");
    }
}
