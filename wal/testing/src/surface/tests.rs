use super::*;

const HELP: &str = "Does things

Usage: tool [OPTIONS] --from <NODE> [FILE] [COMMAND]

Commands:
  list  Lists them
  help  Prints this

Arguments:
  [FILE]  Which [default: a.txt]

Options:
      --from <NODE>    Whose [env: TOOL_FROM=]
  -q, --quiet          Says less
      --output <FORMAT>
          How [default: text] [possible values: text, json]
";

fn of(help: &str) -> Surface {
    let mut surface = Surface::default();
    assert_eq!(surface.add_help("tool", help), ["list"]);
    surface
}

/// The facts that are lost if the help page changes so.
fn lost(before: &str, after: &str) -> String {
    assert!(HELP.contains(before), "{before}");
    of(HELP).without(&of(&HELP.replace(before, after))).text()
}

#[test]
fn what_is_added_or_reworded_loses_nothing() {
    for (before, after) in [
        ("Says less", "Prints errors only"),
        ("<NODE>", "<NAME>"),
        ("values: text", "values:\n          text"),
        ("text, json", "text, json, yaml"),
        ("Options:\n", "Options:\n      --new  Is new\n"),
    ] {
        assert_eq!(lost(before, after), "", "{after}");
    }
}

#[test]
fn what_goes_or_changes_is_named() {
    for (before, after, fact) in [
        ("--quiet", "--silent", "--quiet"),
        ("-q, ", "    ", "-q"),
        ("--quiet ", "--quiet <LEVEL> ", "--quiet | -q"),
        ("default: text", "default: json", "--output defaults to text"),
        ("text, json", "text", "--output=json"),
        ("TOOL_FROM", "FROM", "--from reads $TOOL_FROM"),
        ("a.txt", "b.txt", "argument 1 defaults to a.txt"),
        ("<NODE> [FILE]", "<NODE> <FILE>", "needs (--from <>)"),
    ] {
        assert_eq!(lost(before, after), format!("tool :: {fact}\n"));
    }
}

#[test]
#[should_panic(expected = "gone or changed:\ntool :: --old\n")]
fn a_snapshot_with_a_fact_that_no_longer_holds_fails() {
    let snapshot = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&snapshot, of(HELP).text() + "tool :: --old\n").unwrap();
    of(HELP).assert_keeps(snapshot.path());
}
