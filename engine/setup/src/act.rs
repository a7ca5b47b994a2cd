use postgres_protocol::escape::escape_identifier;
use tokio_postgres::GenericClient;

/// An act that only a table's owner may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Act {
    /// Empty tables, without those that inherit from them.
    Truncate,
    /// Refuse the application's writes.
    Fence,
    /// Allow the application's writes again.
    Unfence,
    /// Have the stream carry whole old rows.
    #[strum(serialize = "send old rows")]
    SendOldRows,
}

impl Act {
    /// The statement for a role that owns the tables.
    fn statement(self, table: &str) -> String {
        match self {
            Act::Truncate => format!("TRUNCATE ONLY {table}"),
            Act::Fence => format!(
                "CREATE TRIGGER synapse_joining BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table} \
                 FOR EACH STATEMENT EXECUTE FUNCTION synapse.refuse_write()"
            ),
            Act::Unfence => format!("DROP TRIGGER IF EXISTS synapse_joining ON {table}"),
            Act::SendOldRows => format!("ALTER TABLE {table} REPLICA IDENTITY FULL"),
        }
    }
}

/// Does `act` to these tables, whoever owns them, through a function that the administrator's script creates. The
/// script of an earlier version did not create it. There the role must own the tables, or be a superuser.
///
/// # Errors
/// PostgreSQL's own, unchanged, so that the caller can tell them apart.
pub async fn act_on<C: GenericClient>(
    client: &C,
    act: Act,
    tables: &[(String, String)],
) -> Result<(), tokio_postgres::Error> {
    let there = "SELECT has_function_privilege(to_regprocedure('synapse.on_tables(text, text[], text[])'), 'EXECUTE')";
    let there: Option<bool> = client.query_one(there, &[]).await?.get(0);
    if there == Some(true) {
        let (schemas, names): (Vec<&str>, Vec<&str>) = tables.iter().map(|(s, n)| (s.as_str(), n.as_str())).unzip();
        let sql = "SELECT synapse.on_tables($1, $2, $3)";
        client.execute(sql, &[&<&str>::from(act), &schemas, &names]).await?;
        return Ok(());
    }
    let quoted = Vec::from_iter(tables.iter().map(|(schema, name)| qualified(schema, name)));
    match act {
        // Tables that refer to each other can only be emptied in one statement.
        Act::Truncate => client.batch_execute(&act.statement(&quoted.join(", ONLY "))).await,
        Act::Fence | Act::Unfence | Act::SendOldRows => {
            for table in quoted {
                client.batch_execute(&act.statement(&table)).await?;
            }
            Ok(())
        }
    }
}

/// A table's name, quoted as SQL.
pub(crate) fn qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", escape_identifier(schema), escape_identifier(name))
}
