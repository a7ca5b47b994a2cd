//! Clusters in which schema changes travel.
#![cfg(test)]

#[path = "../applications/tools.rs"]
mod applications;
#[path = "../cluster/mod.rs"]
#[expect(dead_code, reason = "other tests use the rest of it")]
mod cluster;
mod faults;
mod fences;
mod held;
mod modes;
#[path = "../faults_on_postgres/network.rs"]
#[expect(dead_code, reason = "other tests use the rest of it")]
mod network;
mod rights;
mod shards;
mod statements;
mod tools;
mod trust;
mod versions;
mod views;

use tokio_postgres::Client;

use cluster::{Cluster, Server};

const ROLES: &str = "CREATE ROLE app LOGIN; CREATE ROLE reader; GRANT CREATE ON DATABASE app TO app";

/// A new cluster with nothing configured, and a trusted role `app` that may create things.
async fn start(servers: &[Server]) -> Cluster {
    let cluster = Cluster::start(servers).await;
    cluster.sql_all(ROLES).await;
    cluster
        .sql_all("INSERT INTO synapse.trusted_owners VALUES ('app')")
        .await;
    // PostgreSQL 14 begins with another `public`.
    let public = "ALTER SCHEMA public OWNER TO app; REVOKE CREATE ON SCHEMA public FROM PUBLIC";
    cluster.sql("n1", public).await;
    cluster
}

/// SQLSTATE, message and hint of a statement that must fail. A refused schema change must not show our call stack.
async fn refusal(session: &Client, sql: &str) -> String {
    let error = session.batch_execute(sql).await.expect_err(sql);
    let error = error.as_db_error().unwrap();
    if error.message().starts_with("schema change refused") {
        let context = error.where_().unwrap_or_default();
        let ours = context.lines().filter(|line| line.contains("function synapse."));
        assert_eq!(ours.count(), 1, "{context}");
    }
    format!(
        "{} {} {}",
        error.code().code(),
        error.message(),
        error.hint().unwrap_or_default()
    )
}

#[track_caller]
fn has(text: &str, wanted: &str) {
    assert!(text.contains(wanted), "{wanted:?} is not in: {text}");
}

impl Cluster {
    /// A session of the role `app`.
    async fn app(&self, node: &str) -> Client {
        let session = self.session(node).await;
        session.batch_execute("SET SESSION AUTHORIZATION app").await.unwrap();
        session
    }

    async fn run(&self, node: &str, sql: &str) {
        if let Err(error) = self.app(node).await.batch_execute(sql).await {
            panic!("{node}: {error:?}\nin: {sql}\n{}", self.report().await);
        }
    }

    /// Catalogues and rows are the same on all nodes, and no fence stays.
    async fn all_equal(&self) {
        let settled = async || self.synapsectl("n1", &["wait"]).status.success().then_some(());
        self.until("all is applied", settled).await;
        for node in self.names() {
            self.until_value(&node, "SELECT count(*) FROM synapse.fences()", "0")
                .await;
        }
        let diff = self.get("n1", "/v1/schema/diff").await.unwrap().json();
        assert!(diff["equal"] == true, "{diff:#}");
        let verified = self.synapsectl("n1", &["verify"]);
        assert!(verified.status.success(), "{verified:?}");
    }
}
