//! Before PostgreSQL 16, `set_config('transaction_read_only', NULL, …)` makes a read-only transaction writable again. The rollback
//! undoes its rows, but gives no sequence its numbers back.

use crate::Error;
use crate::database::Transaction;

/// They run a query that is given as a value, so no text shows what they call.
const RUN_QUERIES: [&str; 11] = [
    "query_to_xml",
    "query_to_xmlschema",
    "query_to_xml_and_xmlschema",
    "ts_stat",
    "ts_rewrite",
    "crosstab",
    "crosstab2",
    "crosstab3",
    "crosstab4",
    "connectby",
    "xpath_table",
];
const CAN_DRAW: &str = "SELECT seqrelid::pg_catalog.regclass FROM pg_catalog.pg_sequence, pg_catalog.pg_roles r \
    WHERE pg_catalog.current_setting('server_version_num')::int < 160000 AND pg_catalog.pg_has_role(session_user, r.oid, 'MEMBER') \
      AND pg_catalog.has_sequence_privilege(r.oid, seqrelid, 'USAGE') LIMIT 1";

/// Refuses a statement that could do so, if the role could then draw from a sequence.
pub(crate) async fn refuse(transaction: &mut Transaction, sql: &str) -> Result<(), Error> {
    let Some(way) = way(&sql.to_ascii_lowercase()) else {
        return Ok(());
    };
    match transaction.ask(CAN_DRAW, &[]).await?.pop() {
        None => Ok(()),
        Some([sequence]) => Err(Error::Refused(format!(
            "on PostgreSQL 14 and 15 a query with {way} could end the read-only mode, and use up the sequence {}; hint: leave that out",
            sequence.unwrap_or_default()
        ))),
    }
}

/// `sql` is in lower case. Literals and comments count too, so no quoting hides a word.
fn way(sql: &str) -> Option<&'static str> {
    let has = |word: &str| sql.split(|it| !is_of_name(it)).any(|it| it == word);
    if sql.split("set_config").skip(1).any(|rest| !names_another_setting(rest)) && has("set_config") {
        Some("set_config")
    } else if has("pg_settings") && has("update") {
        Some("an UPDATE of pg_settings")
    } else if sql.contains("u&\"") {
        Some("a name in Unicode escapes")
    } else {
        RUN_QUERIES.into_iter().find(|name| has(name))
    }
}

/// Whether the arguments begin like `('app.tenant',`.
fn names_another_setting(arguments: &str) -> bool {
    let literal = arguments.trim_start().strip_prefix("('");
    literal
        .and_then(|it| it.split_once("',"))
        .is_some_and(|(name, _)| name != "transaction_read_only" && name.chars().all(|it| it == '.' || is_of_name(it)))
}

fn is_of_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}
