//! Tables that belong to the application's role. The daemon's role neither owns them nor was granted rights to them.

use crate::cluster::{Cluster, MIXED};

#[tokio::test]
async fn the_documented_role_writes_truncates_and_sees_what_others_own() {
    let cluster = Cluster::start(&MIXED).await;
    let daemon = cluster
        .value("n1", "SELECT string_agg(DISTINCT usename, ',') FROM pg_stat_activity WHERE application_name LIKE 'synapsed apply%'")
        .await;
    assert_eq!(
        daemon.as_deref(),
        Some("synapse"),
        "the daemon is no superuser in these tests"
    );
    cluster
        .sql_all("CREATE ROLE app LOGIN; CREATE ROLE synapse_trusted ROLE app")
        .await;
    cluster
        .ddl(
            "GRANT CREATE ON SCHEMA public TO app; SET ROLE app; \
             CREATE TABLE numbered (id serial PRIMARY KEY, a text); \
             CREATE TABLE hidden (id int PRIMARY KEY, a text); \
             ALTER TABLE hidden ENABLE ROW LEVEL SECURITY; ALTER TABLE hidden FORCE ROW LEVEL SECURITY; \
             CREATE POLICY nothing ON hidden USING (false) WITH CHECK (true); \
             CREATE FUNCTION slug(t text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT pg_catalog.lower(t)'; \
             REVOKE EXECUTE ON FUNCTION slug(text) FROM PUBLIC; \
             CREATE TABLE slugs (id int PRIMARY KEY, a text CHECK (slug(a) <> 'x'), \
                                 s text GENERATED ALWAYS AS (slug(a)) STORED); \
             CREATE INDEX ON slugs (slug(a))",
        )
        .await;
    cluster
        .sql(
            "n1",
            "INSERT INTO numbered (a) VALUES ('a'), ('b'); INSERT INTO hidden VALUES (1, 'b'); INSERT INTO slugs (id, a) VALUES (1, 'B')",
        )
        .await;
    cluster.equal(&["numbered", "hidden", "slugs"]).await;
    cluster
        .sql("n2", "UPDATE hidden SET a = 'c'; UPDATE slugs SET a = 'C'")
        .await;
    cluster.sql("n1", "TRUNCATE numbered RESTART IDENTITY").await;
    cluster.equal(&["numbered", "hidden", "slugs"]).await;
    assert_eq!(cluster.number("n2", "SELECT count(*) FROM numbered").await, 0);
    assert_eq!(cluster.value("n1", "SELECT s FROM slugs").await.as_deref(), Some("c"));
}

#[tokio::test]
async fn large_objects_are_not_left_out_in_silence() {
    let cluster = Cluster::start(&MIXED).await;
    cluster.sql("n1", "SELECT lo_create(0)").await;
    let told = |status: serde_json::Value| status["warnings"].to_string().contains("large objects").then_some(());
    cluster
        .until("status tells of large objects", async || {
            told(cluster.status("n1").await)
        })
        .await;
}
