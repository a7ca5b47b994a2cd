//! The law **a view has the rows of its `REFRESH`**, on each node.

use crate::cluster::{Cluster, Server, What};
use crate::start;

/// The sleep waits for nothing. It makes a refresh slow, so that later rows could overtake it.
const SCHEMA: &str = "CREATE TABLE sale (n int PRIMARY KEY) PARTITION BY RANGE (n); CREATE TABLE recent PARTITION OF sale DEFAULT;
    CREATE TABLE log (at serial PRIMARY KEY);
    CREATE FUNCTION sales() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.1); RETURN (SELECT count(*) FROM public.Sale); END';
    CREATE MATERIALIZED VIEW total AS SELECT sales() AS n; CREATE UNIQUE INDEX ON total (n);
    CREATE MATERIALIZED VIEW report AS SELECT n, (SELECT count(*) FROM sale) AS now FROM total";
const TOTAL: &str = "REFRESH MATERIALIZED VIEW CONCURRENTLY total";
const REPORT: &str = "REFRESH MATERIALIZED VIEW report";
const FILL: &str = "INSERT INTO sale SELECT nextval('log_at_seq') FROM generate_series(0, (SELECT n FROM total))";
const VIEWS: &str = "SELECT concat(total, report) FROM total, report";

async fn with_views() -> Cluster {
    let cluster = start(&[Server::Own, Server::Eighteen]).await;
    cluster.run("n1", SCHEMA).await;
    cluster.all_equal().await;
    cluster
}

#[tokio::test]
async fn a_peers_view_sees_no_row_that_came_after_its_refresh() {
    let cluster = with_views().await;
    let (both, and_delete) = (
        format!("{TOTAL}; {REPORT}"),
        format!("{TOTAL}; DELETE FROM sale; {REPORT}"),
    );
    for transactions in [
        &[FILL, TOTAL, "DELETE FROM sale"][..],
        &[FILL, TOTAL, "TRUNCATE recent"],
        &[FILL, TOTAL, FILL, REPORT, "DELETE FROM sale"],
        &[FILL, &both, "DELETE FROM sale"],
        &[FILL, TOTAL, FILL, &and_delete],
    ] {
        cluster.hold("n1", "n2").await;
        for sql in transactions {
            cluster.run("n1", sql).await;
        }
        cluster.resume("n1", "n2").await;
        cluster.all_equal().await;
        let views = [cluster.value("n1", VIEWS).await, cluster.value("n2", VIEWS).await];
        assert_eq!(views[0], views[1], "{transactions:?}");
    }
    assert!(!cluster.status("n2").await["warnings"].to_string().contains("refresh"));
}

#[tokio::test]
async fn a_blocked_refresh_holds_no_rows_for_good_and_its_node_says_that_it_ran_late() {
    let mut cluster = with_views().await;
    let reader = cluster.app("n2").await;
    reader.batch_execute("BEGIN; TABLE report").await.unwrap();
    cluster
        .run("n1", &format!("{REPORT}; INSERT INTO log DEFAULT VALUES"))
        .await;
    cluster.until_value("n2", "SELECT count(*) FROM log", "1").await;
    for sql in [FILL, TOTAL, "DELETE FROM sale", "DELETE FROM log"] {
        cluster.run("n1", sql).await;
    }
    cluster.until_value("n2", "SELECT count(*) FROM log", "0").await;
    reader.batch_execute("COMMIT").await.unwrap();
    let late = "refresh of public.total ran late";
    assert!(!cluster.until_status("n2", "warnings", late).await.contains("report"));
    cluster.kill("n2", What::Engine).await;
    cluster.start_again("n2", What::Engine).await;
    cluster.until_status("n2", "warnings", late).await;
    cluster.run("n2", TOTAL).await;
    let is_gone = async || (!cluster.status("n2").await["warnings"].to_string().contains(late)).then_some(());
    cluster.until("the warning is gone", is_gone).await;
}

#[tokio::test]
async fn a_view_is_computed_with_the_settings_that_its_views_functions_and_policies_read() {
    let cluster = start(&[Server::Own, Server::Eighteen]).await;
    let schema = "CREATE VIEW v AS SELECT current_setting('app.view') AS a;
        CREATE FUNCTION f() RETURNS text LANGUAGE sql AS $$ SELECT current_setting('app.function', true) $$;
        CREATE TABLE t (b text PRIMARY KEY); INSERT INTO t VALUES ('1'), ('2');
        ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (b = current_setting('app.policy', true))";
    cluster.run("n1", schema).await;
    for (value, sql) in [
        (1, "CREATE MATERIALIZED VIEW m AS SELECT concat(a, b, f()) FROM v, t"),
        (2, "REFRESH MATERIALIZED VIEW m"),
    ] {
        let sql = format!("SET app.view = {value}; SET app.function = {value}; SET app.policy = {value}; {sql}");
        cluster.run("n1", &sql).await;
        cluster.all_equal().await;
        assert_eq!(cluster.value("n2", "TABLE m").await, Some(value.to_string().repeat(3)));
    }
}
