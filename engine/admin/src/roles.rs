//! Roles from presets. `engine/setup/sql/ddl/presets.sql` gives them their rights on later tables.

use anyhow::{Context, bail, ensure};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use postgres_protocol::password::scram_sha_256;
use serde::Serialize;
use synapse_wal_client::Dsn;
use tokio_postgres::Client;

/// PostgreSQL would cut a longer name without an error.
const NAME_BYTES_MAX: usize = 63;
const READS: [&str; 3] = ["USAGE ON SCHEMAS", "SELECT ON TABLES", "SELECT ON SEQUENCES"];
const WRITES: [&str; 2] = ["INSERT, UPDATE, DELETE ON TABLES", "USAGE ON SEQUENCES"];
/// Consumers look for their slot without naming a schema (`feed.sql`).
const FEED_PATH: &str = "synapse, pg_catalog, \"$user\", public";
const FITNESS: &str = "SELECT current_setting('is_superuser')::bool, to_regproc('synapse.preset_grants') IS NOT NULL";
/// A table, and the sequences of its defaults.
const INSERTS: &str = "SELECT 'INSERT ON ' || $1::text::regclass UNION SELECT 'USAGE ON SEQUENCE ' || s.oid::regclass \
    FROM pg_attrdef d JOIN pg_depend ON (classid, objid) = (d.tableoid, d.oid) \
    JOIN pg_class s ON (s.tableoid, s.oid, s.relkind) = (refclassid, refobjid, 'S') WHERE adrelid = $1::text::regclass";

/// What a role may do in all tables of the database, present and future.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Preset {
    /// Read and write rows.
    App,
    /// Read rows.
    Readonly,
    /// Read rows within a time limit, and insert into these tables.
    Agent(Vec<String>),
    /// Read rows, and the change feeds.
    Feed,
}

/// A role that was made from a preset.
#[derive(Clone, Debug, Serialize)]
pub struct PresetRole {
    /// Its name.
    pub name: String,
    /// `app`, `readonly`, `agent` or `feed`.
    pub preset: String,
    /// Whether it may sign in.
    pub login: bool,
    /// The tables that it may insert into, unless it is an application's.
    pub insert: Vec<String>,
    #[serde(skip)]
    owned: i64,
}

/// A superuser's session. Each change is one transaction, on all nodes and cells.
pub struct Roles(Client);

impl Roles {
    /// # Errors
    /// If `dsn` names no superuser of a node.
    pub async fn connect(dsn: &Dsn) -> anyhow::Result<Roles> {
        let client = crate::rows::connect(dsn).await?;
        let row = client.query_one(FITNESS, &[]).await?;
        ensure!(
            row.get::<_, bool>(0),
            "{} is not a superuser; hint: name one in --dsn, on a node's machine",
            dsn.user()
        );
        ensure!(
            row.get::<_, bool>(1),
            "the database {} is no node of this version; hint: name the cluster's with dbname, or run the script of `synapsed --admin-script`",
            dsn.database()
        );
        Ok(Roles(client))
    }

    /// # Errors
    /// If the server fails.
    pub async fn list(&self) -> anyhow::Result<Vec<PresetRole>> {
        let rows = self.0.query(include_str!("roles.sql"), &[]).await?;
        let role = |row: &tokio_postgres::Row| PresetRole {
            name: row.get(0),
            preset: row.get(1),
            login: row.get(2),
            insert: row.get(3),
            owned: row.get(4),
        };
        Ok(rows.iter().map(role).collect())
    }

    /// # Errors
    /// If there is no such role.
    pub async fn find(&self, name: &str) -> anyhow::Result<PresetRole> {
        let found = self.list().await?.into_iter().find(|it| it.name == name);
        found.with_context(|| format!("no role {name} was made from a preset; hint: `synapsectl role list` has them"))
    }

    /// # Errors
    /// If the name is taken, or a table is missing. Nothing is changed then.
    pub async fn create(self, name: &str, preset: &Preset, password: &str) -> anyhow::Result<PresetRole> {
        ensure!(
            (1..=NAME_BYTES_MAX).contains(&name.len()),
            "a role's name has 1 to {NAME_BYTES_MAX} bytes"
        );
        let role = escape_identifier(name);
        let database: String = self
            .0
            .query_one("SELECT quote_ident(current_database())", &[])
            .await?
            .get(0);
        let marks = |of: &str, rights: &[&str]| {
            Vec::from_iter(
                rights
                    .iter()
                    .map(|it| format!("ALTER DEFAULT PRIVILEGES FOR ROLE {of} GRANT {it} TO {role}")),
            )
        };
        let mut statements = vec![
            format!("CREATE ROLE {role} LOGIN PASSWORD {}", hashed(password)),
            format!("GRANT CONNECT ON DATABASE {database} TO {role}"),
        ];
        statements.extend(marks("pg_read_all_data", &READS));
        match preset {
            Preset::App => statements.extend(marks("pg_write_all_data", &WRITES)),
            Preset::Readonly => {}
            Preset::Feed => {
                statements.extend(marks("pg_read_all_data", &["EXECUTE ON FUNCTIONS"]));
                statements.push(format!("ALTER ROLE {role} SET search_path = {FEED_PATH}"));
            }
            Preset::Agent(tables) => {
                statements.push(format!("COMMENT ON ROLE {role} IS 'SynapseDB preset agent'"));
                let limits = ["statement_timeout", "idle_in_transaction_session_timeout"];
                statements.extend(limits.map(|it| format!("ALTER ROLE {role} SET {it} = '1min'")));
                for table in tables {
                    let rights = self
                        .0
                        .query(INSERTS, &[table])
                        .await
                        .with_context(|| format!("--allow-insert {table}"))?;
                    statements.extend(
                        rights
                            .iter()
                            .map(|it| format!("GRANT {} TO {role}", it.get::<_, &str>(0))),
                    );
                }
            }
        }
        self.begin(&statements).await?;
        // This transaction has the cluster's DDL lock by now, so no table comes between this list and the marks.
        let grants = "SELECT synapse.preset_grants(NULL, $1::text::regrole)";
        for grant in self.0.query(grants, &[&role]).await? {
            self.0.batch_execute(grant.get(0)).await?;
        }
        self.commit().await?;
        self.find(name).await
    }

    /// # Errors
    /// If there is no such role.
    pub async fn rotate(self, name: &str, password: &str) -> anyhow::Result<PresetRole> {
        let found = self.find(name).await?;
        self.begin(&[format!(
            "ALTER ROLE {} PASSWORD {}",
            escape_identifier(name),
            hashed(password)
        )])
        .await?;
        self.commit().await.map(|()| found)
    }

    /// Lets a role read all rows, also under row security.
    pub(crate) async fn show_all_rows(self, name: &str) -> anyhow::Result<()> {
        let role = escape_identifier(name);
        let statements = [
            format!("ALTER ROLE {role} BYPASSRLS"),
            format!("GRANT pg_read_all_data TO {role}"),
        ];
        self.begin(&statements).await?;
        self.commit().await
    }

    /// # Errors
    /// If there is no such role, or it owns something.
    pub async fn drop(self, name: &str) -> anyhow::Result<PresetRole> {
        let (found, role) = (self.find(name).await?, escape_identifier(name));
        if found.owned > 0 {
            bail!(
                "{name} owns objects, which would be dropped with it; hint: REASSIGN OWNED BY {role} TO another role"
            );
        }
        self.begin(&[format!("DROP OWNED BY {role}"), format!("DROP ROLE {role}")])
            .await?;
        self.commit().await.map(|()| found)
    }

    /// An endpoint would follow the roles by itself. A server's own port does not.
    async fn begin(&self, statements: &[String]) -> anyhow::Result<()> {
        self.0.batch_execute("BEGIN").await?;
        ensure!(
            self.0
                .query_one("SELECT synapse.replicates_ddl()", &[])
                .await?
                .get::<_, bool>(0),
            "this node replicates no schema changes, so the role would differ between the nodes; hint: see `synapsectl status`"
        );
        self.0.batch_execute("SELECT synapse.follow_roles(true)").await?;
        for statement in statements {
            self.0.batch_execute(statement).await?;
        }
        Ok(())
    }

    async fn commit(&self) -> anyhow::Result<()> {
        self.0.batch_execute("SELECT synapse.follow_roles(false)").await?;
        Ok(self.0.batch_execute("COMMIT").await?)
    }
}

/// The server and its log get the hash only.
fn hashed(password: &str) -> String {
    escape_literal(&scram_sha_256(password.as_bytes()))
}
