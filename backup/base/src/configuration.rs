//! Configuration files outside of the data directory, as Debian has them. A backup holds them under their usual names
//! in the data directory, where a restored server looks for them.

use std::fmt::Write;

use tokio_postgres::Row;

use crate::Error;
use crate::session::Session;

/// Reads the files as a superuser, or as a role that may read the server's files and `pg_file_settings`. That view has
/// the lines of `postgresql.conf` and of all files that it includes.
pub(crate) const READ: &str = "
SELECT pg_read_binary_file(current_setting('hba_file'), 0, 16777216, true),
       pg_read_binary_file(current_setting('ident_file'), 0, 16777216, true),
       ARRAY(SELECT word FROM pg_file_settings, unnest(ARRAY[name, setting]) WITH ORDINALITY AS words (word, place)
              WHERE name IS NOT NULL AND sourcefile <> current_setting('data_directory') || '/postgresql.auto.conf'
              ORDER BY seqno, place)";

/// A role without `pg_read_all_settings` sees none of these settings. A `postgresql.conf` that includes a file from outside
/// counts too.
const OUTSIDE: &str = r"
SELECT file FROM (VALUES ('config_file', $1), ('hba_file', $2), ('ident_file', $3)) AS files (name, file)
  JOIN pg_settings own USING (name) JOIN pg_settings data ON data.name = 'data_directory'
 WHERE CASE WHEN own.setting <> data.setting || '/' || file THEN true
            WHEN own.name = 'config_file' THEN
                 encode(pg_read_binary_file(file, 0, 16777216, true), 'escape') ~* '(?n)^\s*include(_dir)?\W+?(/|\.\./)'
                 OR EXISTS (SELECT FROM pg_settings WHERE NOT starts_with(sourcefile, data.setting || '/')) END";

const SETTINGS: &str = "postgresql.conf";
const HBA: &str = "pg_hba.conf";
const IDENT: &str = "pg_ident.conf";

/// With these a restored server would use the files of the original.
const PLACES: [&str; 6] = [
    "data_directory",
    "config_file",
    "hba_file",
    "ident_file",
    "external_pid_file",
    "stats_temp_directory",
];

/// A file that is not read from the data directory.
#[derive(Debug)]
pub(crate) struct Outside {
    pub(crate) path: String,
    pub(crate) contents: Vec<u8>,
}

/// Those that `query` can read; it returns what [`READ`] does. A backup is worth having without the others, and a
/// restore names them.
pub(crate) async fn read(session: &Session, query: &str) -> Result<Vec<Outside>, Error> {
    let outside = session.client.query(OUTSIDE, &[&SETTINGS, &HBA, &IDENT]).await;
    let outside = outside.map_err(Error::server("name its configuration files"))?;
    if outside.is_empty() {
        return Ok(Vec::new());
    }
    let row = match session.client.query_one(query, &[]).await {
        Ok(row) => row,
        Err(error) => {
            let error = error
                .as_db_error()
                .map_or_else(|| error.to_string(), |it| it.message().to_owned());
            tracing::warn!(
                error,
                "the backup lacks the configuration outside of the data directory"
            );
            return Ok(Vec::new());
        }
    };
    let file = |path: String| {
        let contents = match &*path {
            HBA => rules(&row, 0),
            IDENT => rules(&row, 1),
            _ => Some(settings(&row.get::<_, Vec<String>>(2))),
        };
        if contents.is_none() {
            tracing::warn!(
                file = path,
                "the backup lacks a file that is missing, or includes others"
            );
        }
        Some(Outside {
            contents: contents?,
            path,
        })
    };
    Ok(outside.iter().filter_map(|it| file(it.get(0))).collect())
}

/// `None` if the file includes others, also by `@`: without them it could let more clients in, or no server would start.
fn rules(row: &Row, column: usize) -> Option<Vec<u8>> {
    let includes = |line: &[u8]| {
        let rule = line.trim_ascii_start().split(|byte| *byte == b'#').next();
        let mut words = rule
            .unwrap_or_default()
            .split(|byte| byte.is_ascii_whitespace() || *byte == b',');
        matches!(words.next(), Some(b"include" | b"include_if_exists" | b"include_dir"))
            || words.any(|word| word.starts_with(b"@"))
    };
    let contents: Option<Vec<u8>> = row.get(column);
    contents.filter(|contents| !contents.split(|byte| *byte == b'\n').any(includes))
}

/// `pairs` has each name before its value.
fn settings(pairs: &[String]) -> Vec<u8> {
    let mut text =
        "# The settings of the server that was backed up, whose files were outside of its data directory.\n".to_owned();
    for [name, value] in pairs.as_chunks().0 {
        if !PLACES.iter().any(|place| name.eq_ignore_ascii_case(place)) {
            let value = value.replace('\\', "\\\\").replace('\'', "''").replace('\n', "\\n");
            writeln!(text, "{name} = '{value}'").expect("a string takes all");
        }
    }
    text.into_bytes()
}
