//! TLS with no certificate in the configuration.

use synapse_engine_transport::cert::Issued;
use synapse_engine_transport::{Keys, TlsFiles};

use crate::cluster::{Cluster, Server};
use crate::{has, start};

/// All that psql says, as the role `app`. Its libpq compares addresses too.
pub(crate) async fn psql(port: u16, more: &str) -> String {
    let dsn = format!("host=127.0.0.1 hostaddr=127.0.0.1 port={port} user=app dbname=app {more}");
    let mut command = tokio::process::Command::new(Server::Eighteen.bin().join("psql"));
    command.args(["-XwAt", "-c", "SELECT 'in as ' || session_user", &dsn]);
    let done = command.output().await.unwrap();
    String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned()
}

/// Follows the manual, and returns the keywords of a client that trusts the cluster.
async fn trusting(cluster: &Cluster, name: &str) -> String {
    let (printed, file) = (cluster.ctl("n1", &["cert", "ca"]).await, cluster.dir().join(name));
    assert!(!printed.contains("PRIVATE"), "{printed}");
    std::fs::write(&file, printed.strip_prefix("exit 0: ").expect(&printed)).unwrap();
    format!("password=a sslrootcert={} sslmode=verify-full", file.display())
}

async fn until_in(cluster: &Cluster, port: u16, more: &str) {
    let is_in = async || psql(port, more).await.contains("in as app").then_some(());
    cluster.until(more, is_in).await;
}

#[tokio::test]
async fn clients_verify_an_endpoint_by_the_clusters_authority_through_renewals() {
    let keys = "auth = 'scram', require-tls = true, certificate-names = ['db.example.com']";
    let cluster = start(&[Server::Own], keys).await;
    cluster.by_role::<1>().await;
    cluster.sql("n1", "ALTER ROLE app PASSWORD 'a'").await;
    let (port, old) = (cluster.port("n1"), trusting(&cluster, "old.crt").await);
    // The nodes lack the key of their authority, so it shows the certificate of `[tls]`.
    for more in ["", "channel_binding=require", "sslmode=require sslnegotiation=direct"] {
        has(&psql(port, &format!("password=a {more}")).await, "in as app");
    }
    has(&psql(port, &format!("{old} sslmode=verify-ca")).await, "in as app");
    has(&psql(port, "password=a sslmode=disable").await, "requires TLS");

    let authority = cluster.dir().join("c/ca");
    has(
        &cluster
            .ctl("n1", &["cert", "adopt", "--ca-dir", authority.to_str().unwrap()])
            .await,
        "exit 0",
    );
    until_in(&cluster, port, &format!("{old} host=db.example.com")).await;
    for host in ["localhost", "127.0.0.1"] {
        has(
            &psql(port + 1, &format!("{old} channel_binding=require host={host}")).await,
            "in as app",
        );
    }
    has(
        &psql(port, &format!("{old} host=other.example.com")).await,
        "does not match",
    );

    // Even with its key, that certificate is no node's.
    let file = cluster.data_dir("n1").join("certificates/endpoint.pem");
    let files = TlsFiles {
        ca: authority.join("ca.crt"),
        certificate: file.clone(),
        key: file.clone(),
    };
    let as_node = Keys::load(Some(files), Issued::at(cluster.dir().join("none")));
    has(&as_node.unwrap_err().to_string(), "synapse://");

    let before = std::fs::read(&file).unwrap();
    has(&cluster.ctl("n1", &["cert", "renew", "n1"]).await, "exit 0");
    let is_renewed = async || (std::fs::read(&file).unwrap() != before).then_some(());
    cluster.until("it is renewed with the node's", is_renewed).await;
    has(&cluster.ctl("n1", &["cert", "rotate"]).await, "exit 0");
    let is_replaced = async || psql(port, &old).await.contains("verify failed").then_some(());
    cluster.until("the new authority has issued one", is_replaced).await;
    has(&psql(port, &trusting(&cluster, "new.crt").await).await, "in as app");
}

#[tokio::test]
async fn an_endpoint_without_a_server_gets_a_certificate_for_its_clients_too() {
    let cluster = start(&[Server::Own], "").await;
    has(&psql(cluster.port("n1"), "sslmode=require").await, "in as app");
    let (_endpoint, port) = cluster.standalone(&[cluster.node("n1").link.clone()], "").await;
    until_in(&cluster, port, &trusting(&cluster, "root.crt").await).await;
}
