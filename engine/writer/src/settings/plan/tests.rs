use super::*;

/// `name=value` is a line of `postgresql.conf`, and `name:=value` comes from `ALTER SYSTEM`.
fn server(lines: &str) -> Server {
    let known = [
        ("timezone", false, "GMT"),
        ("statement_timeout", false, "0"),
        ("shared_buffers", true, "16384"),
    ];
    let known = known.map(|(name, needs_restart, built_in)| {
        let built_in = Some(built_in.to_owned());
        (
            name.to_owned(),
            Known {
                needs_restart,
                built_in,
            },
        )
    });
    let entry = |line: &str| {
        let (name, value) = line.split_once('=').unwrap();
        let (value, is_altered) = (value.to_owned(), name.ends_with(':'));
        (name.trim_end_matches(':').to_owned(), Entry { value, is_altered })
    };
    Server {
        files: lines.split_whitespace().map(entry).collect(),
        known: known.into(),
        local: BTreeSet::new(),
    }
}

fn changes(own: &Server, agreed: &Agreed) -> String {
    let changes = own.changes(agreed).into_iter();
    let changes = changes.map(|(name, value)| format!("{name}={}", value.as_deref().unwrap_or("reset")));
    Vec::from_iter(changes).join(" ")
}

#[test]
fn a_peer_gets_the_writers_settings_and_keeps_those_of_its_machine() {
    let agreed = server("timezone=Asia/Tokyo app.x:=1 port=1 shared_buffers=8GB").publish("n1", None, false);
    for (own, wanted) in [
        ("port=2 shared_buffers=1GB", "app.x=1 timezone=Asia/Tokyo"),
        ("app.x=1 timezone:=Asia/Tokyo", ""),
        (
            "app.x=1 timezone=Asia/Tokyo statement_timeout:=5",
            "statement_timeout=reset",
        ),
        ("app.x=1 timezone=Asia/Tokyo statement_timeout=5", "statement_timeout=0"),
        ("app.x=1 timezone=Asia/Tokyo statement_timeout:=0", ""),
    ] {
        assert_eq!(changes(&server(own), &agreed), wanted, "{own}");
    }
}

#[test]
fn a_setting_that_needs_a_restart_counts_once_it_is_changed_on_the_writer() {
    let first = server("shared_buffers=8GB").publish("n1", None, false);
    let changed = server("shared_buffers:=2GB").publish("n1", Some(&first), false);
    assert_eq!(changes(&server("shared_buffers=1GB"), &changed), "shared_buffers=2GB");
    let reset = server("").publish("n1", Some(&changed), false);
    assert_eq!(changes(&server("shared_buffers:=2GB"), &reset), "shared_buffers=reset");
}

#[test]
fn a_change_is_loaded_when_the_writer_has_loaded_it() {
    let (writer, first) = (server("timezone=UTC"), server("").publish("n1", None, false));
    let altered = writer.publish("n1", Some(&first), false);
    let later = writer.publish("n1", Some(&altered), false);
    let reloaded = writer.publish("n1", Some(&later), true);
    assert_eq!(
        [first, altered, later, reloaded].map(|it| it.is_loaded),
        [true, false, false, true]
    );
}

#[test]
fn a_new_writer_that_lacks_a_setting_does_not_take_it_from_the_others() {
    let first = server("timezone=Asia/Tokyo").publish("n1", None, false);
    let second = server("timezone=UTC").publish("n2", Some(&first), false);
    let third = server("timezone=UTC statement_timeout:=5").publish("n2", Some(&second), true);
    assert_eq!(changes(&server("timezone=Asia/Tokyo"), &third), "statement_timeout=5");
}

#[test]
fn a_setting_stays_that_the_writer_or_the_peer_has_declared_local() {
    let declared = |lines| Server {
        local: ["timezone".to_owned()].into(),
        ..server(lines)
    };
    let first = server("timezone=Asia/Tokyo").publish("n1", None, false);
    assert_eq!(changes(&declared("timezone=UTC"), &first), "");
    let second = declared("timezone=Asia/Tokyo").publish("n1", Some(&first), false);
    assert_eq!(changes(&server("timezone=UTC"), &second), "");
}

#[test]
fn the_stored_form_stays_readable() {
    let golden = r#"{"by":"n1","values":{"timezone":"UTC"},"files":{"timezone":"UTC"},"local":[],"is_loaded":true}"#;
    let agreed = server("timezone=UTC").publish("n1", None, false);
    assert_eq!(serde_json::from_str::<Agreed>(golden).unwrap(), agreed);
}

#[test]
fn a_reset_while_a_new_writer_takes_over_reaches_the_others() {
    let first = server("statement_timeout:=5 timezone=Asia/Tokyo").publish("n1", None, false);
    let mut next = server("statement_timeout:=5");
    next.take_lines(&["timezone".to_owned()], server("timezone:=Asia/Tokyo").files);
    let second = next.publish("n2", Some(&first), false);
    let third = server("timezone:=Asia/Tokyo").publish("n2", Some(&second), true);
    let former = server("statement_timeout:=5 timezone=Asia/Tokyo");
    assert_eq!(changes(&former, &third), "statement_timeout=reset");
}
