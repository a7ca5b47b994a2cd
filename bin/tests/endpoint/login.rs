//! Passwords and TLS, with libpq.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime};

use synapse_bin_api::{Error, Reply, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_postgres::{Client, NoTls};

use crate::cluster::{Cluster, Server, What};
use crate::raw::Raw;
use crate::{has, start};

/// GETs a path of an endpoint that has no server. A refusal is an error.
fn get_from(address: &str, path: &str) -> Result<Reply, Error> {
    let request = Request::get(format!("http://{address}{path}"));
    request.send_blocking(Duration::from_secs(150))?.error_for_status()
}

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
        ("password=a dbname=postgres", "in as app"),
        ("password=a dbname=none", "does not exist"),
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

async fn sign_in(cluster: &Cluster, password: &str) -> Result<Client, tokio_postgres::Error> {
    let address = format!("postgresql://shop:{password}@127.0.0.1:{}/app", cluster.port("n1"));
    let (client, connection) = tokio_postgres::connect(&address, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

#[tokio::test]
async fn sessions_follow_what_becomes_of_their_role() {
    let cluster = start(&[Server::Own], "auth = 'scram'").await;
    let allow = async |method: &str| {
        let rules = format!("local all shop {method}\nlocal all all trust\nhost all all 127.0.0.1/32 trust\n");
        std::fs::write(cluster.node("n1").data_dir.join("pg_hba.conf"), rules).unwrap();
        cluster.sql("n1", "SELECT pg_reload_conf()").await;
    };
    let reads = async |client: &Client| format!("{:?}", client.batch_execute("TABLE t").await);
    let signs_in = async |password| format!("{:?}", sign_in(&cluster, password).await.map(drop));
    allow("scram-sha-256").await;
    cluster.sql("n1", "CREATE ROLE shop LOGIN PASSWORD 'a'").await;
    let old = sign_in(&cluster, "a").await.unwrap();
    has(&reads(&old).await, "permission denied");
    cluster
        .sql("n1", "DROP ROLE shop; CREATE ROLE shop LOGIN PASSWORD 'b' IN ROLE app")
        .await;
    let first = sign_in(&cluster, "b").await.unwrap();
    assert_eq!(reads(&first).await, "Ok(())");
    has(&reads(&old).await, "Err");
    assert!(old.batch_execute("").await.is_err());

    // A login with the next password lets the earlier sessions go on.
    let second = sign_in(&cluster, "b").await.unwrap();
    cluster.sql("n1", "ALTER ROLE shop PASSWORD 'c'").await;
    cluster.sql("n1", "ALTER ROLE shop SET work_mem = '5MB'").await;
    assert_eq!(signs_in("c").await, "Ok(())");
    assert_eq!(reads(&first).await, "Ok(())");
    let ends = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'shop'";
    cluster.sql("n1", "ALTER ROLE shop PASSWORD 'd'").await;
    cluster.sql("n1", ends).await;
    has(&reads(&second).await, "since this session signed in");
    assert!(!cluster.status("n1").await["warnings"].to_string().contains("pg_hba"));

    cluster.sql("n1", "REVOKE CONNECT ON DATABASE app FROM public").await;
    has(&signs_in("d").await, "CONNECT privilege");
    cluster.sql("n1", "GRANT CONNECT ON DATABASE app TO public").await;
    assert_eq!(reads(&sign_in(&cluster, "d").await.unwrap()).await, "Ok(())");
    allow("reject").await;
    let is_refused = async || signs_in("d").await.contains("pg_hba.conf").then_some(());
    cluster.until("the new rule counts", is_refused).await;
}

#[tokio::test]
async fn a_certificate_that_expires_is_told_of_and_replaces_no_valid_one() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let (certificate, key, pair) = (
        dir.path().join("crt"),
        dir.path().join("key"),
        rcgen::KeyPair::generate().unwrap(),
    );
    std::fs::write(&key, pair.serialize_pem()).unwrap();
    let issue = |end: SystemTime| {
        let mut wanted = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        wanted.not_after = end.into();
        std::fs::write(&certificate, wanted.self_signed(&pair).unwrap().pem()).unwrap();
    };
    let day = Duration::from_secs(86_400);
    issue(SystemTime::now() + 10 * day);
    let cluster = start(&[Server::Own], &format!("certificate = {certificate:?}, key = {key:?}")).await;
    let warnings = async || cluster.status("n1").await["warnings"].to_string();
    has(&warnings().await, "certificate expires in 9 days");
    issue(SystemTime::now() - day);
    let is_kept = async || {
        warnings()
            .await
            .contains("the one in its file has expired")
            .then_some(())
    };
    cluster.until("the valid certificate stays", is_kept).await;
    let left = cluster.metric("n1", "synapse_certificate_seconds", "endpoint").await;
    assert_eq!((left / 86_400.0).floor().to_string(), "9");
    issue(SystemTime::now() + 90 * day);
    let is_renewed = async || (!warnings().await.contains("certificate")).then_some(());
    cluster.until("the next certificate is in use", is_renewed).await;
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

#[tokio::test]
async fn an_endpoint_without_a_server_tells_its_state_and_when_its_certificate_expires() {
    let cluster = start(&[Server::Own], "").await;
    let metrics = format!("127.0.0.1:{}", cluster.port("n1") + 3);
    let keys = format!("[api]\nmetrics-listen = '{metrics}'");
    let (_endpoint, port) = cluster.standalone(&[cluster.node("n1").link.clone()], &keys).await;
    let get = |path: &str| get_from(&metrics, path);
    let scrape = || get("/metrics").unwrap().body;
    let page = scrape();
    let name = "synapse_certificate_seconds{certificate=\"node\"} ";
    let left = page.lines().find_map(|line| line.strip_prefix(name)).expect(&page);
    assert_eq!(left.parse::<u64>().unwrap() / (365 * 86_400), 1, "just below two years");
    has(&page, "\nsynapse_endpoint_paused 0\n");
    has(&page, "\nsynapse_endpoint_moving_shards 0\n");
    let says_no = |check: &str| matches!(get(&format!("/check/{check}")), Err(Error::Status(503)));
    let serves = async || get("/check/writer-port").ok();
    cluster.until("the writer port serves", serves).await;
    assert!(says_no("reader-port") && says_no("writer"));

    let mut console = Raw::connect(port, &[("user", "postgres"), ("database", "pgbouncer")]).await;
    assert_eq!(console.query("PAUSE").await, "PAUSE ZI");
    has(&scrape(), "\nsynapse_endpoint_paused 1\n");
    assert!(says_no("writer-port"));
}

#[tokio::test]
async fn an_endpoint_without_a_server_renews_its_certificate_until_it_is_revoked() {
    let mut cluster = start(&[Server::Own], "").await;
    let keys = "[cluster]\ncertificate-validity = '20d'\nauthority-validity = '40d'";
    cluster.reconfigure("n1", |file| file.replace("[cluster]", keys)).await;
    cluster.by_role::<1>().await;
    let metrics = format!("127.0.0.1:{}", cluster.port("n1") + 3);
    let keys = format!("[api]\nmetrics-listen = '{metrics}'");
    let (_endpoint, port) = cluster.standalone(&[cluster.node("n1").link.clone()], &keys).await;
    let get = |path: &str| get_from(&metrics, path).ok();
    let page = get("/metrics").unwrap().body;
    let days = |metric: &str| {
        let name = format!("{metric}{{certificate=\"node\"}} ");
        let seconds = page.lines().find_map(|line| line.strip_prefix(&name)).expect(&page);
        (seconds.parse::<u64>().unwrap() + 3600) / 86_400
    };
    assert_eq!(days("synapse_certificate_seconds"), 20);
    assert_eq!(days("synapse_certificate_warning_seconds"), 5);
    let list = async || cluster.ctl("n1", &["cert", "list"]).await;
    let is_listed = async || list().await.contains("e1 (endpoint)").then_some(());
    cluster.until("the endpoint is listed", is_listed).await;

    let mut open = Raw::connect(port, &[]).await;
    open.value("BEGIN").await;
    let backend = open.value("SELECT pg_backend_pid()").await;
    let all = async || cluster.get("n1", "/v1/certificates").await.unwrap().json();
    let old = all().await["authorities"][0]["id"].clone();
    has(&cluster.ctl("n1", &["cert", "rotate"]).await, "exit 0");
    let is_done = async || Some(all().await).filter(|all| all["authorities"][0]["id"] != old);
    let now = cluster.until("the old authority is retired", is_done).await;
    assert_eq!(now["endpoints"][0]["authority"], now["authorities"][0]["id"], "{now}");
    let left = cluster.metric("n1", "synapse_certificate_seconds", "node").await;
    assert!(left < 21.0 * 86_400.0, "{left}");
    // This client needs a new tunnel, and the other one has kept its own.
    Raw::connect(port, &[]).await.value("INSERT INTO t VALUES (1)").await;
    assert_eq!(open.value("SELECT pg_backend_pid()").await, backend);
    assert!(get("/readyz").is_some());

    has(&cluster.ctl("n1", &["cert", "revoke", "e1"]).await, "exit 0");
    let sessions = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {backend}");
    cluster.until_value("n1", &sessions, "0").await;
    let is_out = async || get("/readyz").is_none().then_some(());
    cluster.until("the endpoint reaches no node", is_out).await;
    assert!(!list().await.contains("e1 (endpoint)"));
    has(&cluster.ctl("n1", &["cert", "revoke", "e9"]).await, "exit 2");
}

#[tokio::test]
async fn a_caller_that_hangs_up_on_the_port_of_the_links_is_not_worth_a_warning() {
    let cluster = start(&[Server::Own], "").await;
    let node = cluster.node("n1");
    let mut addresses = Vec::new();
    for words in ["", "GET / HTTP/1.1\r\n\r\n"] {
        let mut socket = TcpStream::connect(&node.link).await.unwrap();
        addresses.push(format!("address={} ", socket.local_addr().unwrap()));
        socket.write_all(words.as_bytes()).await.unwrap();
        socket.shutdown().await.unwrap();
        // The daemon may reset the connection.
        socket.read_to_end(&mut Vec::new()).await.unwrap_or_default();
    }
    let log = async || Some(std::fs::read_to_string(&node.log).unwrap()).filter(|log| log.contains(&addresses[1]));
    let log = cluster.until("the wrong protocol is logged", log).await;
    assert!(!log.contains(&addresses[0]), "{log}");
}

#[tokio::test]
async fn the_certificate_of_postgresqls_manual_serves_with_its_own_key_only() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let script = "for name in root server; do openssl req -new -nodes -out $name.csr -keyout $name.key -subj /CN=$name; done
        openssl x509 -req -in root.csr -signkey root.key -out root.crt
        openssl x509 -req -in server.csr -days 365 -CA root.crt -CAkey root.key -CAcreateserial -out server.crt; chmod -R a+rX .";
    let made = std::process::Command::new("sh")
        .args(["-ec", script])
        .current_dir(&dir)
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    let [certificate, key, other] = ["server.crt", "server.key", "root.key"].map(|name| dir.path().join(name));
    let cluster = start(&[Server::Own], &format!("certificate = {certificate:?}, key = {key:?}")).await;
    has(&psql(&cluster, "n1", "sslmode=require").await, "in as app");
    std::fs::rename(other, key).unwrap();
    let warns = async || {
        cluster
            .ctl("n1", &["status"])
            .await
            .contains("its own key")
            .then_some(())
    };
    cluster.until("another key is refused", warns).await;
}
