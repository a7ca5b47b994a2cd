use postgres_protocol::escape::escape_identifier;
use tokio_postgres::Client;

use crate::session::{begin, run};
use crate::sweep::{Change, Pass, sweep};
use crate::{Error, Result, SetupOptions, sql};

/// What [`install`] did. The list is empty if everything was in place already.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Installed {
    /// Tables and sequences that were changed, by name. Sequences that cannot be divided among the nodes are listed
    /// every time.
    pub changes: Vec<Change>,
}

/// Sets up everything that replication needs in this database: schema, event trigger, replica identities and disjoint
/// sequences. The publication comes last, so that no application statement fails in between.
///
/// Can be repeated. Tables and sequences are changed one by one, as their locks allow. If another incarnation of the
/// same node is recorded, this one replaces it, so run [`crate::identity_check`] before.
///
/// # Errors
/// [`Error::NeedsSuperuser`] until [`admin_script`] has run, [`Error::SchemaTaken`], [`Error::OtherNode`],
/// [`Error::Busy`], [`Error::Failed`], or PostgreSQL's own.
pub async fn install(client: &mut Client, wanted: &SetupOptions) -> Result<Installed> {
    let found = InstalledSchema::read(client).await?;
    found.refuse_foreign(client, wanted).await?;
    if found.superuser {
        run(client, "create schema synapse", &[&sql::objects()]).await?;
    } else {
        found.require_all()?;
    }
    record_node(client, wanted).await?;
    let mut changes = sweep(client, Pass::Adopt).await?;
    if !found.publication {
        run(client, "create publication synapse", &[sql::PUBLICATION]).await?;
    } else if found.superuser {
        run(client, "check publication synapse", &[sql::PUBLICATION]).await?;
    }
    // A transaction that was open while the event trigger was created may have created tables that the first pass did
    // not see.
    for change in sweep(client, Pass::Adopt).await? {
        if !changes.contains(&change) {
            changes.push(change);
        }
    }
    // The daemon tries again for those that are locked.
    crate::guard_tables(client).await?;
    tracing::info!(
        changes = changes.len(),
        publication_created = !found.publication,
        "database is set up"
    );
    Ok(Installed { changes })
}

/// What an administrator runs once, as superuser and in the node's database, so that `role` can do the rest.
#[must_use]
pub fn admin_script(role: &str) -> String {
    let role = escape_identifier(role);
    format!(
        "SET client_min_messages = warning;\nSET synapse.ddl = 'ignore';\nBEGIN;\n{}\nGRANT USAGE ON SCHEMA synapse TO {role};\n\
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA synapse TO {role};\n\
         GRANT EXECUTE ON FUNCTION synapse.sweep(boolean), synapse.request_waits(text), \
         synapse.on_tables(text, text[], text[]), synapse.functions_of(oid), {}, {} TO {role};\n\
         GRANT SELECT, UPDATE ON SEQUENCE synapse.ddl_answered, synapse.ddl_missed, synapse.ddl_recorded TO {role};\n\
         ALTER ROLE {role} SET log_parameter_max_length = 0;\nCOMMIT;\n\
         SELECT * FROM synapse.sweep(false);\n\
         SELECT synapse.grant_functions(c.oid) FROM pg_class c WHERE c.relkind = 'r' AND c.oid >= 16384;\n{}\
         RESET synapse.ddl;\nRESET client_min_messages;\n",
        sql::objects(),
        crate::sequences::FUNCTIONS,
        sql::DDL_FUNCTIONS,
        sql::PUBLICATION
    )
}

/// What is installed already.
struct InstalledSchema {
    role: String,
    superuser: bool,
    schema: bool,
    /// Whether the schema holds something, but not our tables.
    foreign: bool,
    ours: bool,
    /// Whether the tables for conflicts exist. A database that an earlier version was installed in lacks them.
    conflicts: bool,
    /// Whether the tables for displaced rows exist, which were added even later.
    displaced: bool,
    /// Whether the function that sets policies exists. An earlier version may lack it too.
    set_policy: bool,
    event_trigger: bool,
    publication: bool,
}

impl InstalledSchema {
    async fn read(client: &Client) -> Result<InstalledSchema> {
        let row = client
            .query_one(
                "SELECT current_user::text, (SELECT rolsuper FROM pg_roles WHERE rolname = current_user), \
                        to_regnamespace('synapse') IS NOT NULL, \
                        EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                                 WHERE n.nspname = 'synapse'), \
                        EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                                 WHERE n.nspname = 'synapse' AND c.relname = 'identities'), \
                        to_regclass('synapse.conflict_log') IS NOT NULL AND to_regclass('synapse.policies') IS NOT NULL \
                        AND to_regclass('synapse.orphans') IS NOT NULL, \
                        to_regclass('synapse.displaced') IS NOT NULL AND to_regclass('synapse.rivals') IS NOT NULL, \
                        to_regprocedure('synapse.set_conflict_policy(regclass,text)') IS NOT NULL, \
                        EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'synapse'), \
                        EXISTS (SELECT FROM pg_publication WHERE pubname = 'synapse' AND puballtables)",
                &[],
            )
            .await
            .map_err(Error::doing("look at the database"))?;
        let ours: bool = row.get(4);
        Ok(InstalledSchema {
            role: row.get(0),
            superuser: row.get(1),
            schema: row.get(2),
            foreign: row.get::<_, bool>(3) && !ours,
            ours,
            conflicts: row.get(5),
            displaced: row.get(6),
            set_policy: row.get(7),
            event_trigger: row.get(8),
            publication: row.get(9),
        })
    }

    async fn refuse_foreign(&self, client: &Client, wanted: &SetupOptions) -> Result<()> {
        if self.foreign {
            return Err(Error::SchemaTaken);
        }
        if !self.ours {
            return Ok(());
        }
        let row = client
            .query_opt("SELECT node, cluster FROM synapse.node", &[])
            .await
            .map_err(Error::doing("read synapse.node"))?;
        if let Some(row) = row {
            let (node, cluster): (String, String) = (row.get(0), row.get(1));
            if node != wanted.node.as_str() || cluster != wanted.cluster {
                return Err(Error::OtherNode { node, cluster });
            }
        }
        Ok(())
    }

    fn require_all(&self) -> Result<()> {
        let parts = [
            (self.schema && self.ours, "schema synapse"),
            (
                self.conflicts || !self.ours,
                "tables synapse.conflict_log, synapse.policies and synapse.orphans",
            ),
            (
                self.displaced || !self.ours,
                "tables synapse.displaced and synapse.rivals",
            ),
            (self.set_policy || !self.ours, "function synapse.set_conflict_policy"),
            (self.event_trigger, "event trigger synapse"),
            (self.publication, "publication synapse"),
        ];
        let missing: Vec<&str> = parts
            .iter()
            .filter(|(stands, _)| !stands)
            .map(|(_, name)| *name)
            .collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(Error::NeedsSuperuser {
            role: self.role.clone(),
            missing: format!(
                "{} {}",
                missing.join(", "),
                if missing.len() == 1 { "is" } else { "are" }
            ),
        })
    }
}

/// Writes the node's row. System identifier and timeline belong to the incarnation, so they are only replaced together
/// with it.
async fn record_node(client: &mut Client, wanted: &SetupOptions) -> Result<()> {
    let doing = "write synapse.node";
    let transaction = begin(client).await?;
    transaction
        .execute(
            "INSERT INTO synapse.node AS n (node, cluster, incarnation, ordinal, max_nodes, system_id, timeline, version) \
             SELECT $1, $2, $3, $4, $5, c.system_identifier, \
                    ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int, $6 \
               FROM pg_control_system() c \
             ON CONFLICT (only_row) DO UPDATE SET incarnation = excluded.incarnation, ordinal = excluded.ordinal, \
                    max_nodes = excluded.max_nodes, version = excluded.version, \
                    system_id = CASE WHEN n.incarnation = excluded.incarnation THEN n.system_id ELSE excluded.system_id END, \
                    timeline = CASE WHEN n.incarnation = excluded.incarnation THEN n.timeline ELSE excluded.timeline END \
              WHERE (n.incarnation, n.ordinal, n.max_nodes, n.version) \
                    IS DISTINCT FROM (excluded.incarnation, excluded.ordinal, excluded.max_nodes, excluded.version)",
            &[
                &wanted.node.as_str(),
                &wanted.cluster,
                &i64::from(wanted.incarnation.0),
                &i32::from(wanted.share.ordinal()),
                &i32::from(wanted.share.nodes()),
                &env!("CARGO_PKG_VERSION"),
            ],
        )
        .await
        .map_err(Error::doing(doing))?;
    transaction.commit().await.map_err(Error::doing(doing))
}
