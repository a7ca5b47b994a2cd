//! What scripts, dashboards and applications were written against: commands, keys, routes, codes, fields, metrics and
//! SQL. The snapshots in `surface/` hold it. Nothing in them may go or change; `make surface` adds what is new.

mod keys;
mod routes;

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use synapse_wal_testing::Surface;

use crate::cluster::{Cluster, Programs, Server, What};

/// The objects of the schema `synapse` that the manual offers. The others are the daemon's own.
const PUBLIC_SQL: &str = "'{accept_difference, check_quorum, cluster_nodes, conflict_log, displaced, execute_with_quorum, \
    fence, lower_fences, orphans, repair_log, replication_status, schema_versions, set_conflict_policy, skipped, voided, \
    wait_for_peers}'::name[]";

/// Commands whose outcome on a healthy cluster does not depend on timing, and which change nothing.
const COMMANDS: &[&str] = &[
    "wait",
    "verify",
    "verify --table missing",
    "schema diff",
    "table list",
    "table set --table t --policy no-such-policy",
    "apply list",
    "apply retry",
    "apply skip --from n2 --txn n2:1@0/1 --confirm",
    "conflict list",
    "node list",
    "node detach",
    "backup take",
    "no-such-command",
];

fn snapshot(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/on_postgres/surface/{name}.txt"))
}

#[test]
fn no_released_command_or_option_goes_or_changes() {
    let mut surface = Surface::default();
    surface.add_commands(Path::new(env!("CARGO_BIN_EXE_synapsed")));
    surface.add_commands(Path::new(env!("CARGO_BIN_EXE_synapsectl")));
    surface.assert_keeps(&snapshot("commands"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_released_route_code_metric_or_sql_object_goes_or_changes() {
    let programs = Programs {
        servers: ["n1", "n2"].map(|node| (node.to_owned(), Server::Own.bin())).into(),
        synapsed: PathBuf::from(env!("CARGO_BIN_EXE_synapsed")),
        schema_changes: None,
        endpoint: Some(String::new()),
        writers: Some(synapse_engine_sandbox::Writers::Many),
    };
    let mut cluster = Cluster::start_with(&[Server::Own; 2], |_| programs).await;
    cluster.until_mode("replicate").await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY)").await;
    cluster.sql("n2", "INSERT INTO t VALUES (1)").await;
    cluster.settle().await;
    let has_skew = |peer: &Value| peer["clock_skew_seconds"].is_number();
    cluster.until_peer("n1", "n2", "its clock is known", has_skew).await;

    let mut surface = Surface::default();
    routes::add(
        &mut surface,
        &cluster.get("n1", "/v1/openapi.json").await.unwrap().json(),
    );
    add_metrics(&mut surface, &cluster).await;
    add_sql(&mut surface, &cluster).await;
    add_statuses(&mut surface, &cluster).await;
    add_exits(&mut surface, &cluster, "exit code", COMMANDS);
    cluster.stop("n1", What::Engine).await;
    add_exits(
        &mut surface,
        &cluster,
        "exit code without a daemon",
        &["status", "health", "wait"],
    );
    surface.assert_keeps(&snapshot("node"));
}

async fn add_metrics(surface: &mut Surface, cluster: &Cluster) {
    // Some metrics appear only with an archive, or after an event.
    let names = Path::new(env!("CARGO_MANIFEST_DIR")).join("../engine/context/src/telemetry.rs");
    for text in std::fs::read_to_string(names).unwrap().split('"') {
        if text.starts_with("synapse_") {
            surface.add(&format!("metric {text}"), "exists");
        }
    }
    for line in cluster.get("n1", "/metrics").await.unwrap().text.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            surface.add(&format!("metric {name}"), kind);
        } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            for label in labels.split('"').step_by(2).filter_map(|text| text.strip_suffix('=')) {
                surface.add(
                    &format!("metric {name}"),
                    format!("label {}", label.trim_start_matches(',')),
                );
            }
        }
    }
}

async fn add_sql(surface: &mut Surface, cluster: &Cluster) {
    let objects = format!(
        "SELECT relname, attname || ' ' || format_type(atttypid, atttypmod) \
           FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped \
          WHERE relnamespace = 'synapse'::regnamespace AND relname = ANY ({PUBLIC_SQL}) \
         UNION ALL \
         SELECT proname, format('(%s) returns %s', pg_get_function_arguments(oid), pg_get_function_result(oid)) \
           FROM pg_proc WHERE pronamespace = 'synapse'::regnamespace AND proname = ANY ({PUBLIC_SQL})"
    );
    for row in cluster.query("n1", &objects).await {
        let [Some(name), Some(fact)] = &row[..] else {
            panic!("{row:?}");
        };
        surface.add(&format!("SQL synapse.{name}"), fact);
    }
}

/// The document in OpenAPI does not say which status a refusal has.
async fn add_statuses(surface: &mut Surface, cluster: &Cluster) {
    for path in [
        "/healthz",
        "/v1/status",
        "/v1/apply",
        "/v1/backups",
        "/v1/wait?timeout_ms=soon",
        "/v1/none",
    ] {
        let status = cluster.get("n1", path).await.unwrap().status;
        surface.add(&format!("HTTP status of GET {path}"), status.to_string());
    }
    for (path, body) in [
        ("/v1/apply/retry", json!({})),
        ("/v1/apply/retry", json!({ "unknown": 1 })),
        ("/v1/apply/skip", json!({ "from": "n2", "txn": "n2:1@0/1" })),
        ("/v1/backup", json!({})),
        ("/v1/node/drain", json!({ "node": "n9" })),
        ("/v1/status", Value::Null),
    ] {
        let subject = format!("HTTP status of POST {path} {body}");
        surface.add(&subject, cluster.post("n1", path, body).await.status.to_string());
    }
}

fn add_exits(surface: &mut Surface, cluster: &Cluster, subject: &str, commands: &[&str]) {
    for command in commands {
        let done = cluster.synapsectl("n1", &command.split(' ').collect::<Vec<_>>());
        let code = done.status.code().expect("no signal ends it");
        surface.add(&format!("{subject}: synapsectl {command}"), code.to_string());
    }
}
