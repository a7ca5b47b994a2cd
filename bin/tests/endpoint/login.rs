//! Passwords and TLS, with libpq.

use std::os::unix::fs::PermissionsExt;

use crate::cluster::{Cluster, Server, What};
use crate::{has, start};

async fn psql(cluster: &Cluster, node: &str, more: &str) -> String {
    let dsn = format!(
        "host=localhost hostaddr=127.0.0.1 port={} user=app dbname=app {more}",
        cluster.port(node)
    );
    let mut command = tokio::process::Command::new(Server::Own.bin().join("psql"));
    let done = command
        .args(["-XwAtc", "SELECT 'in as ' || session_user", &dsn])
        .output()
        .await
        .unwrap();
    String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned()
}

#[tokio::test]
async fn a_password_signs_in_on_every_node_and_nothing_else_does() {
    let (dir, own) = (
        tempfile::tempdir_in("/tmp").unwrap(),
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap(),
    );
    let (certificate, key) = (dir.path().join("crt"), dir.path().join("key"));
    std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    std::fs::write(&certificate, own.cert.pem()).unwrap();
    std::fs::write(&key, own.signing_key.serialize_pem()).unwrap();
    let keys = format!("auth = 'scram', require-tls = true, certificate = {certificate:?}, key = {key:?}");
    let cluster = start(&[Server::Own, Server::Eighteen], &keys).await;
    let [writer, other] = &cluster.by_role().await;
    for node in [writer, other] {
        let rules =
            "local all app scram-sha-256\nlocal all peer peer\nlocal all all trust\nhost all all 127.0.0.1/32 trust\n";
        std::fs::write(cluster.node(node).data_dir.join("pg_hba.conf"), rules).unwrap();
        // Each node draws its own salt.
        cluster.sql(node, "ALTER ROLE app PASSWORD 'a'; CREATE ROLE peer LOGIN PASSWORD 'a'; CREATE ROLE boss LOGIN CREATEROLE PASSWORD 'a'; SELECT pg_reload_conf()").await;
    }
    let warns = async || {
        cluster.status(other).await["warnings"]
            .to_string()
            .contains("endpoint: boss;")
            .then_some(())
    };
    cluster
        .until("a role with power is named, and not changed", warns)
        .await;
    let strict = format!(
        "password=a sslmode=verify-full channel_binding=require sslrootcert={}",
        certificate.display()
    );
    let reader = format!("password=a port={} target_session_attrs", cluster.port(other) + 1);
    for (more, wanted) in [
        (strict.as_str(), "in as app"),
        (&format!("{reader}=standby"), "in as app"),
        (&format!("{reader}=read-write"), "session is read-only"),
        (
            "password=a target_session_attrs=read-write channel_binding=disable",
            "in as app",
        ),
        ("password=b", "password authentication failed"),
        ("password=a user=nobody", "password authentication failed"),
        ("password=a sslmode=disable", "requires TLS"),
        ("password=a dbname=postgres", "The cluster's database is \"app\""),
        ("password=a user=peer", "pg_hba.conf"),
        (
            "password=a options='-c user=postgres -c synapse.pool=session'",
            "in as app",
        ),
        (
            "password=a options='-c session_authorization=postgres'",
            "permission denied",
        ),
    ] {
        has(&psql(&cluster, other, more).await, wanted);
    }
    has(
        &cluster.status(other).await["warnings"].to_string(),
        "has refused the endpoint",
    );
    cluster.sql(writer, "ALTER ROLE app PASSWORD 'b'").await;
    has(&cluster.ctl(other, &["writer", "move"]).await, "exit 0");
    has(&psql(&cluster, writer, "password=b").await, "in as app");
    has(
        &psql(&cluster, writer, "password=a").await,
        "password authentication failed",
    );
    cluster.sql(other, "ALTER ROLE app NOLOGIN").await;
    has(&psql(&cluster, writer, "password=b").await, "not permitted to log in");
}

#[tokio::test]
async fn a_writer_that_has_been_away_brings_no_old_password_back() {
    let mut cluster = start(&[Server::Own; 2], "").await;
    let [writer, other] = &cluster.by_role().await;
    let secret = "SELECT rolpassword FROM pg_authid WHERE rolname = 'app'";
    cluster.kill(writer, What::Engine).await;
    cluster.sql(other, "ALTER ROLE app PASSWORD 'new'").await;
    let new = cluster.value(other, secret).await.unwrap();
    cluster.start_again(writer, What::Engine).await;
    cluster.until_value(writer, secret, &new).await;
}

#[tokio::test]
async fn the_writer_warns_of_a_role_and_a_quorum_that_another_node_lacks() {
    let mut cluster = start(&[Server::Own, Server::Own], "").await;
    let [writer, other] = &cluster.by_role().await;
    cluster.sql(writer, "CREATE ROLE late LOGIN").await;
    let file = cluster.node(other).config.clone();
    let config = std::fs::read_to_string(&file).unwrap();
    cluster.stop(other, What::Engine).await;
    std::fs::write(file, config.replace("\"durable\"", "\"off\"")).unwrap();
    cluster.start_again(other, What::Engine).await;
    let warnings = async || cluster.status(writer).await["warnings"].to_string();
    let warns = async || Some(warnings().await).filter(|all| all.contains("quorum is durable here and off"));
    let all = cluster.until("the quorum is named", warns).await;
    has(&all, &format!("on {other}, and fail when it is the writer: late;"));
    cluster.sql(other, "CREATE ROLE late LOGIN").await;
    let is_gone = async || (!warnings().await.contains("late")).then_some(());
    cluster.until("the role is no longer named", is_gone).await;
}
