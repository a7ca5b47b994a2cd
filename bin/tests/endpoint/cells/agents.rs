//! The official clients of the Model Context Protocol, on two cells and through a failover.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use futures_util::future::join_all;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};

use super::{MAIN, start_cells};
use crate::cluster::{Cluster, Server, What};
use crate::has;

const TOKEN: &str = "a token of the test";
const SCHEMA: &str = "CREATE TABLE items (tenant int, id int, embedding outside.vector(2), far bool, PRIMARY KEY (tenant, id)); \
    CREATE INDEX ON items USING hnsw (embedding outside.vector_l2_ops); \
    SELECT synapse.shard_table('items', 'tenant')";
const NOTES: &str = "CREATE TABLE notes (tenant int, id serial, body text, PRIMARY KEY (tenant, id)); SELECT synapse.shard_table('notes', 'tenant')";

#[tokio::test]
async fn the_official_clients_use_every_tool_over_both_transports_through_a_failover() {
    let store = tempfile::tempdir_in("/tmp").unwrap();
    std::fs::set_permissions(store.path(), PermissionsExt::from_mode(0o777)).unwrap();
    let mut cluster = with_items(&format!("[archive]\nstore = {:?}\n", store.path())).await;
    let (lost, _) = cluster.writer_of(&MAIN).await;
    let [api_token, http_token] = ["api", "http"].map(|it| cluster.dir().join(it).to_str().unwrap().to_owned());
    let made = cluster.ctl("n2", &["token", "create", "bot", "--scope", "read"]).await;
    std::fs::write(&api_token, made.strip_prefix("exit 0: ").expect(&made)).unwrap();
    std::fs::write(&http_token, TOKEN).unwrap();
    let dsn = format!(
        "host=127.0.0.1,127.0.0.1 port={},{} user=bot dbname=app options=-cenable_seqscan=off",
        cluster.port(&lost),
        cluster.port("b1")
    );
    let api = cluster.node("b1").api.clone();
    let stdio = [
        env!("CARGO_BIN_EXE_synapsectl"),
        "mcp",
        "--dsn",
        &dsn,
        "--api",
        &api,
        "--token-file",
        &api_token,
    ];
    let mut server = Command::new(stdio[0]);
    server
        .args(&stdio[1..])
        .args(["--http", "127.0.0.1:0", "--http-token-file", &http_token]);
    let mut server = server.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut said = BufReader::new(server.stderr.take().unwrap()).lines();
    let url = said.next_line().await.unwrap().unwrap();
    let url = url.strip_prefix("serving ").expect(&url);
    is_guarded_and_conforms(url).await;

    let mut clients = Vec::new();
    for (program, script) in [
        ("python3", "tests/agents/client.py"),
        ("node", "tests/agents/client.mjs"),
    ] {
        for arguments in [&stdio[..], &[url, TOKEN]] {
            let mut client = Command::new(program);
            client
                .arg(script)
                .args(arguments)
                .env("PYTHONPATH", "../.servers/mcp/python");
            clients.push(
                client
                    .stdin(Stdio::piped())
                    .stdout(Stdio::piped())
                    .kill_on_drop(true)
                    .spawn()
                    .unwrap(),
            );
        }
    }
    join_all(clients.iter_mut().map(round)).await;
    cluster.kill(&lost, What::Both).await;
    join_all(clients.iter_mut().map(round)).await;
    assert_eq!(
        cluster.client("b1").await.value("SELECT count(*) FROM notes").await,
        "16"
    );
    all_is_recorded(cluster, &lost, store.path()).await;
}

async fn all_is_recorded(mut cluster: Cluster, lost: &str, store: &Path) {
    has(&cluster.ctl("b1", &["audit", "verify"]).await, "exit 3");
    cluster.start_again(lost, What::Both).await;
    let is_whole = async || {
        cluster
            .ctl("b1", &["audit", "verify"])
            .await
            .starts_with("exit 0")
            .then_some(())
    };
    cluster.until("all logs verify", is_whole).await;
    for (what, least) in [
        ("agent.insert", 16),
        ("agent.shards", 8),
        ("writer.begin", 3),
        ("shards.serve", 2),
        ("member.add", 1),
    ] {
        let entries = cluster.ctl("n1", &["audit", "list", "--what", what]).await;
        assert!(entries.matches(what).count() >= least, "{what}: {entries}");
    }
    // As the manual checks the copy in the archive.
    let check = format!(
        "mkdir copy && cat audit/*.jsonl >copy/000000000001.jsonl && {} audit verify --dir copy",
        env!("CARGO_BIN_EXE_synapsectl")
    );
    let checked = Command::new("sh")
        .args(["-c", &check])
        .current_dir(store)
        .output()
        .await
        .unwrap();
    assert!(checked.status.success(), "{checked:?}");
}

async fn with_items(archive: &str) -> Cluster {
    let keys = "wait-timeout = '3m', failover-after = '5s'";
    let mut cluster = start_cells(&[Server::WithVector; 3], &[Server::WithVector], keys).await;
    cluster.reconfigure("b1", |config| format!("{config}\n{archive}")).await;
    cluster.writer_of(&["b1"]).await;
    for node in ["n1", "b1"] {
        // It is in no search path.
        let extension =
            "CREATE SCHEMA outside; GRANT USAGE ON SCHEMA outside TO PUBLIC; CREATE EXTENSION vector SCHEMA outside";
        cluster.sql(node, extension).await;
    }
    cluster.add_cell("b1").await;
    let mut app = cluster.client("n1").await;
    app.value(NOTES).await;
    let created = cluster
        .role(cluster.port("n1"), "create bot --preset agent --allow-insert notes")
        .await;
    has(&created, "exit 0");
    app.value(SCHEMA).await;
    let shard = cluster.value("n1", "SELECT synapse.shard_of(1)").await.unwrap();
    has(&cluster.shard_move("n1", &shard, "b").await, "exit 0");
    let rows = Vec::from_iter((0..300).map(|id| format!("({}, {id}, '[{id}, 0]', {id} > 295)", id % 6 + 1)));
    app.value(&format!("INSERT INTO items VALUES {}", rows.join(", ")))
        .await;
    cluster
}

/// Has a client make all its calls.
async fn round(client: &mut Child) {
    client.stdin.as_mut().unwrap().write_all(b"\n").await.unwrap();
    let said = BufReader::new(client.stdout.as_mut().unwrap())
        .lines()
        .next_line()
        .await;
    assert_eq!(said.unwrap().as_deref(), Some("passed"));
}

async fn is_guarded_and_conforms(url: &str) {
    let status = |token: &str, origin: &str| {
        let request = ureq::post(url).header("authorization", format!("Bearer {token}"));
        request
            .header("origin", origin)
            .send("{}")
            .map(drop)
            .unwrap_err()
            .to_string()
    };
    has(&status("another token", "http://localhost:8000"), "401");
    has(&status(TOKEN, "https://example.com"), "403");
    let mut suite = Command::new("node");
    let done = suite
        .args(["tests/agents/conformance.mjs", url, TOKEN])
        .output()
        .await
        .unwrap();
    let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    assert!(
        done.status.success() && said.matches(", 0 failed").count() == 4,
        "{said}"
    );
}
