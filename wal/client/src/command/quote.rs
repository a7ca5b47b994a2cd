use postgres_protocol::escape::escape_identifier;

/// A string constant of the replication grammar (`repl_scanner.l`): quotes are doubled, and a backslash has no special
/// meaning. That grammar has no `E'…'`, which `escape_literal` may write. Its identifiers are those of SQL.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// A list of names inside one string, as `SplitIdentifierString` in `varlena.c` reads it.
pub(super) fn identifiers(names: &[String]) -> String {
    let quoted: Vec<String> = names.iter().map(|name| escape_identifier(name)).collect();
    literal(&quoted.join(","))
}
