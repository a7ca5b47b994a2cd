//! Named tokens, and the law **no act without a record**.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::cluster::{Cluster, Server, What};
use crate::raw::Raw;
use crate::{has, start};

/// Each command of `synapsectl` is in one of these four lists. The last is also in the manual.
const ONLY_READ: &str = "status, health, wait, verify, schema diff, schema status, schema verify, table list, shard list, shard of, shard homes, cell list, \
    cell verify, cell waits, apply list, conflict list, conflict stats, cert list, cert ca, node list, writer show, upgrade plan, backup list, \
    backup status, role list, token list, audit list, audit verify, import status, import verify, feed list";
const BY_ROUTES: &str = "table set, table shard, table reference, table unshard, table restore, shard move, shard rebalance, shard pin, \
    shard unpin, shard home, shard pause, shard resume, shard cancel, cell add, cell remove, cell set, cell drain, cell settle, cell restore, apply retry, apply skip, \
    conflict check, link hold, link resume, cert adopt, cert renew, cert rotate, cert revoke, node add, node join, node drain, node resume, \
    node evict, node remove, writer move, upgrade run, backup take, backup point, token create, token revoke, feed create, feed drop";
const BY_SQL: &str = "schema apply, schema rollback, role create, role rotate, role drop, mcp";
const WITHOUT_A_DAEMON: &str = "cert init, cert issue, node detach, import switch, import cancel";

impl Cluster {
    async fn audit(&self, what: &str) -> Vec<Value> {
        let listed = self
            .ctl(
                "n1",
                &["audit", "list", "--what", what, "--limit", "2000", "--output", "json"],
            )
            .await;
        let listed: Value = listed.strip_prefix("exit 0: ").expect(&listed).parse().unwrap();
        listed["entries"].as_array().unwrap().clone()
    }

    async fn outcomes(&self, what: &str) -> String {
        let entries = self.audit(what).await.into_iter().filter(|it| it["what"] == what);
        Vec::from_iter(entries.map(|it| it["outcome"].as_str().unwrap().to_owned())).join(" ")
    }
}

#[test]
fn each_command_is_known_to_be_recorded_or_not() {
    let page = include_str!("../../../docs/reference/commands.md");
    let all = BTreeSet::from_iter(page.lines().filter_map(|it| it.strip_prefix("### synapsectl ")));
    let is_group = |name: &str| all.iter().any(|it| it.starts_with(&format!("{name} ")));
    let commands = all
        .iter()
        .copied()
        .filter(|it| !is_group(it) && !it.starts_with("sandbox") && *it != "demo");
    let known = [ONLY_READ, BY_ROUTES, BY_SQL, WITHOUT_A_DAEMON]
        .into_iter()
        .flat_map(|it| it.split(", "));
    assert_eq!(BTreeSet::from_iter(commands), BTreeSet::from_iter(known));
    for command in WITHOUT_A_DAEMON.split(", ") {
        has(
            include_str!("../../../docs/reference/audit.md"),
            &format!("`{command}`"),
        );
    }
}

#[tokio::test]
async fn each_change_leaves_an_entry_and_each_token_keeps_to_its_scope() {
    let cluster = start(&[Server::Own; 2], "").await;
    let [_, other] = &cluster.by_role().await;
    let document = cluster.get("n1", "/v1/openapi.json").await.unwrap().json();
    let paths = document["paths"].as_object().unwrap().iter();
    let changes = Vec::from_iter(paths.filter(|it| it.1.get("post").is_some()).map(|it| it.0));
    assert!(changes.len() > 25);
    for path in changes {
        // The sandbox has moved the writer.
        let action = path.replace("/v1", "api").replace('/', ".");
        let before = cluster.outcomes(&action).await.split_whitespace().count();
        cluster.post("n2", path, json!("no request")).await;
        let after = cluster.outcomes(&action).await;
        assert_eq!(Vec::from_iter(after.split(' ').skip(before)), ["begun", "refused"]);
    }
    let mut console = Raw::connect(cluster.port("n2"), &[("user", "postgres"), ("database", "pgbouncer")]).await;
    console.query("ALTER ROLE app PASSWORD 'hunter2'").await;
    let help = console.error.clone();
    let commands = help.split("HELP, ").nth(1).expect(&help).split(", ");
    for command in commands.map(|it| it.split(' ').next().unwrap()) {
        console.query(command).await;
        has(
            &cluster.outcomes(&format!("console.{}", command.to_lowercase())).await,
            "begun ",
        );
    }
    console.query("RESUME").await;
    cluster
        .post("n1", "/v1/certificates/adopt", json!({ "key": "hunter2" }))
        .await;
    cluster
        .client("n1")
        .await
        .value("ALTER TABLE t ADD note text DEFAULT 'hunter2'")
        .await;
    let change = cluster.audit("schema").await.pop().unwrap();
    assert_eq!(change["who"], "role:app");
    has(
        change["detail"]["statement"].as_str().unwrap(),
        "ALTER TABLE t ADD note",
    );
    assert!(
        !json!(cluster.audit("").await)
            .to_string()
            .to_lowercase()
            .contains("hunter2")
    );
    tokens_keep_to_their_scopes(&cluster, other).await;
}

#[tokio::test]
async fn the_log_has_each_endpoint_and_client_and_reading_can_need_a_token() {
    let mut cluster = start(
        &[Server::Own],
        "pool-size = 1, roles = { ap = { pool-size = 2 }, app = { pool-size = 1 } }",
    )
    .await;
    cluster.sql("n1", "ALTER ROLE app CREATEROLE").await;
    let (_endpoint, port) = cluster.standalone(&[cluster.node("n1").link.clone()], "").await;
    assert!(Raw::try_connect(port, &[("user", "nobody")]).await.is_err());
    let refused = cluster.audit("login").await.pop().unwrap();
    assert_eq!([&refused["node"], &refused["who"]], ["e1", "role:nobody"]);

    for (port, script, what) in [
        (port, "Q ALTER TABLE t ADD a int", "schema"),
        (cluster.port("n1"), "Q CREATE INDEX CONCURRENTLY ON t (a)", "schema"),
        (
            cluster.port("n1"),
            "Q BEGIN|Q SELECT 1|Q ALTER TABLE t ADD b int|Q END",
            "schema",
        ),
        (cluster.port("n1"), "P ALTER TABLE t ADD c int|B|E|S", "schema"),
        (cluster.port("n1"), "Q CREATE ROLE clerk", "role"),
    ] {
        let mut client = Raw::connect(port, &[]).await;
        client.run(script).await;
        assert_eq!(client.error, "");
        assert_eq!(
            cluster.audit(what).await.pop().unwrap()["from"],
            client.address(),
            "{script}"
        );
    }
    // A client cannot name another address.
    let other = "SELECT set_config('synapse.client', replace(current_setting('synapse.client'), '127.0.0.1', '10.0.0.1'), true)";
    cluster
        .client("n1")
        .await
        .value(&format!("{other}; ALTER TABLE t DROP c"))
        .await;
    let from = cluster.audit("schema").await.pop().unwrap()["from"].take();
    assert!(from == "local" || from == "127.0.0.1", "{from}");
    cluster
        .until_status("n1", "warnings", "roles that do not exist: ap;")
        .await;

    let closes = |text: &str| text.replace("[api]", "[api]\nrequire-token = true");
    cluster.reconfigure("n1", closes).await;
    for path in ["/", "/v1/status", "/metrics", "/v1/conflicts"] {
        has(
            &cluster.get_as_stranger("n1", path).await.unwrap().text,
            "needs a token",
        );
    }
    assert!(!cluster.get("n1", "/healthz").await.unwrap().text.contains("token"));
    for command in [&["conflict", "list"][..], &["wait"], &["verify"]] {
        let works = async || cluster.ctl("n1", command).await.starts_with("exit 0").then_some(());
        cluster.until(command[0], works).await;
    }
    let file = cluster.dir().join("wrong");
    std::fs::write(&file, "wrong").unwrap();
    has(
        &cluster
            .ctl("n1", &["conflict", "list", "--token-file", file.to_str().unwrap()])
            .await,
        "exit 2",
    );
}

async fn tokens_keep_to_their_scopes(cluster: &Cluster, other: &str) {
    let file = cluster.dir().join("named");
    let with = async |node: &str, words: &str| {
        let words = words.split(' ').chain(["--token-file", file.to_str().unwrap()]);
        cluster.ctl(node, &Vec::from_iter(words)).await
    };
    for (scope, exits) in [("read", [0, 2, 2]), ("operate", [0, 0, 2]), ("admin", [0, 0, 0])] {
        let made = cluster.ctl("n1", &["token", "create", "alice", "--scope", scope]).await;
        std::fs::write(&file, made.strip_prefix("exit 0: ").expect(&made)).unwrap();
        has(
            &cluster
                .ctl("n2", &["token", "create", "alice", "--scope", "admin"])
                .await,
            "exit 5",
        );
        for (words, exit) in ["audit list", &format!("node resume {other}"), "token list"]
            .into_iter()
            .zip(exits)
        {
            has(&with("n2", words).await, &format!("exit {exit}"));
        }
        has(&cluster.ctl("n2", &["token", "revoke", "alice"]).await, "exit 0");
        has(&with("n1", "audit list").await, "this token is revoked");
    }
    let last = cluster.audit("api.node.resume").await.pop().unwrap();
    assert_eq!(
        [&last["who"], &last["detail"]["node"], &last["outcome"]],
        ["token:alice", other, "done"]
    );
}

#[tokio::test]
async fn the_log_is_bounded_outlives_kills_names_damage_and_holds_up_no_failover() {
    let mut cluster = crate::start_with(&[Server::Own; 3], "wait-timeout = '3m', failover-after = '5s'").await;
    let [writer, second, third] = &cluster.by_role().await;
    for n in 0..200 {
        assert!(
            Raw::try_connect(cluster.port(second), &[("user", &format!("nobody{n}"))])
                .await
                .is_err()
        );
    }
    let (logins, omitted) = (cluster.audit("login").await.len(), cluster.audit("audit.omitted").await);
    let counted: u64 = omitted.iter().filter_map(|it| it["detail"]["refusals"].as_u64()).sum();
    assert!(logins < 100 && logins as u64 + counted >= 200, "{logins}, {counted}");

    // No node that could take over can write its log.
    let directories = [second, third].map(|node| cluster.data_dir(node).join("audit"));
    for directory in &directories {
        std::fs::rename(directory, directory.with_extension("away")).unwrap();
        std::fs::write(directory, "").unwrap();
    }
    has(
        &cluster.ctl(second, &["node", "drain", third]).await,
        "cannot be recorded",
    );
    has(&cluster.console(second, "PAUSE").await, "58030");
    cluster
        .until_status(second, "problems", "cannot use the audit log")
        .await;
    let mut recording = Raw::connect(cluster.port(writer), &[("synapse.audit", "on")]).await;
    let record = r#"RECORD {"what":"test","detail":{},"outcome":"done"}"#;
    has(&recording.query(record).await, "RECORD");
    for _ in 0..500 {
        recording.send(&format!("Q {record}")).await;
    }
    cluster.kill(writer, What::Engine).await;
    cluster.client(second).await.value("INSERT INTO t VALUES (1)").await;
    for directory in &directories {
        std::fs::remove_file(directory).unwrap();
        std::fs::rename(directory.with_extension("away"), directory).unwrap();
    }
    cluster.start_again(writer, What::Engine).await;
    until_verdict(&cluster, "exit 0").await;
    has(&cluster.outcomes("agent.test").await, "done");
    damage_is_named(cluster, third).await;
}

async fn damage_is_named(mut cluster: Cluster, node: &str) {
    let file = cluster.data_dir(node).join("audit/000000000001.jsonl");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, text.replacen("daemon.start", "daemon.stop_", 1)).unwrap();
    until_verdict(&cluster, &format!("{node}: entry 1 was changed")).await;
    // Only the other nodes can know that the end is gone.
    cluster.kill(node, What::Engine).await;
    std::fs::write(&file, "").unwrap();
    cluster.start_again(node, What::Engine).await;
    until_verdict(&cluster, "was changed or removed before").await;
}

async fn until_verdict(cluster: &Cluster, wanted: &str) {
    let has_it = async || {
        cluster
            .ctl("n1", &["audit", "verify"])
            .await
            .contains(wanted)
            .then_some(())
    };
    cluster.until(wanted, has_it).await;
}
