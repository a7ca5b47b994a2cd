//! What a superuser sees of a server.

use anyhow::{Context, bail};
use synapse_engine_context::outline::Database;
use synapse_engine_context::sql;
use synapse_wal_client::{Dsn, Endpoint};
use tokio_postgres::{Client, Row};

/// The daemon's role, unless the name is taken.
pub(crate) const ROLE: &str = "synapse";
/// How each daemon appears in `synchronous_standby_names`.
pub(crate) const STANDBY: &str = "\"synapsed capture\"";
const CONTENTS: &str = "SELECT to_regclass('synapse.node') IS NOT NULL, EXISTS (\
    SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname !~ '^(pg_|information_schema$|synapse$)' AND relkind IN ('r', 'p') \
       AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e')))";

/// A server, before anything is changed.
pub(crate) struct Server {
    /// A session in the node's database, if that exists.
    pub(crate) client: Client,
    /// The columns of `server.sql`.
    pub(crate) facts: Row,
    /// The node's database.
    pub(crate) name: String,
    pub(crate) database: Option<Database>,
    pub(crate) has_tables: bool,
    /// Whether a daemon has set it up.
    pub(crate) is_node: bool,
}

pub(crate) async fn connect(admin: &Dsn) -> anyhow::Result<Client> {
    let client = sql::open(admin, "prepare").await;
    let client = client.with_context(|| format!("cannot connect with --admin-dsn ({admin})"))?;
    let row = client.query_one("SELECT current_setting('is_superuser')::bool", &[]);
    if !row.await?.get::<_, bool>(0) {
        bail!("{} is not a superuser; hint: name one in --admin-dsn", admin.user());
    }
    Ok(client)
}

impl Server {
    /// `admin` may name another database than the node's.
    pub(crate) async fn read(admin: &Dsn, name: &str, role: &str) -> anyhow::Result<Server> {
        // Without `dbname` it names the role's own database, which few servers have.
        let mut client = connect(admin).await;
        if client.is_err() {
            client = connect(&admin.clone().with_database("postgres")).await.or(client);
        }
        let mut client = client?;
        let database = Database::read(&client, name).await?;
        let (mut has_tables, mut is_node) = (false, false);
        if database.is_some() {
            client = connect(&admin.clone().with_database(name)).await?;
            let row = client.query_one(CONTENTS, &[]).await?;
            has_tables = row.get(1);
            is_node = row.get(0) && synapse_engine_setup::recorded_node(&client).await?.is_some();
        }
        Ok(Server {
            facts: client.query_one(include_str!("server.sql"), &[&name, &role]).await?,
            name: name.to_owned(),
            client,
            database,
            has_tables,
            is_node,
        })
    }

    pub(crate) fn other_clusters(&self) -> usize {
        self.facts.get::<_, i32>("other_clusters").unsigned_abs() as usize
    }

    /// The connection string of the daemon. It takes the socket if `pg_hba.conf` asks for no user of the system there.
    pub(crate) fn dsn(&self, admin: &Dsn, role: &str, password: &str) -> String {
        let by_socket: bool = self.facts.get("by_socket");
        let login: Option<&str> = self.facts.get("socket_login");
        let is_open = matches!(login, Some("trust" | "scram-sha-256" | "md5" | "password"));
        let used = admin.endpoints().into_iter();
        let used = used.filter_map(|it| match it {
            Endpoint::Unix { directory, port } => {
                (by_socket && is_open).then(|| (directory.display().to_string(), port))
            }
            Endpoint::Tcp { host, port, .. } => (!by_socket).then_some((host, port)),
        });
        let (host, port) = used.map(|(host, port)| (host, port.to_string())).next().unzip();
        let port = port.unwrap_or_else(|| self.facts.get("port"));
        let host = host.as_deref().unwrap_or("127.0.0.1");
        let pairs = [
            ("host", host),
            ("port", &port),
            ("user", role),
            ("dbname", &self.name),
            ("password", password),
        ];
        let quoted = |value: &str| match value.contains(|it: char| it.is_whitespace() || it == '\'' || it == '\\') {
            true => format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'")),
            false => value.to_owned(),
        };
        pairs.map(|(key, value)| format!("{key}={}", quoted(value))).join(" ")
    }
}
