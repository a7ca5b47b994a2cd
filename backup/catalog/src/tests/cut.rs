use crate::CutFile;

const SETTINGS: &str = "postgresql.auto.conf";

#[test]
fn a_setting_that_is_cut_anywhere_is_found() {
    let (before, line) = ("# Do not edit\nport = '5432'\n", r"app.path = 'a \\ \' b'");
    for length in 0..=line.len() {
        let text = format!("{before}{}", &line[..length]);
        let is_cut = (1..line.len()).contains(&length);
        assert_eq!(CutFile::find(SETTINGS, text.as_bytes()).is_some(), is_cut, "{text}");
    }
}

#[test]
fn a_last_line_that_an_editor_has_not_ended_is_whole() {
    for text in [
        "",
        "# it's",
        "port 5432",
        "port=5432 # it's",
        "a = ''",
        "a = 'it''s'",
        "a = 'b' # it's",
        "  ",
    ] {
        assert_eq!(CutFile::find(SETTINGS, text.as_bytes()), None, "{text}");
    }
}
