//! The law **an endpoint admits nobody whom `pg_hba.conf` would reject**, against the verdicts of the server itself.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

use crate::cluster::{Cluster, Server, What};
use crate::tls::psql;
use crate::{has, start};

/// What the daemon and the test itself need.
const OWN: &str = "local all,replication all trust\nhost all postgres 127.0.0.1/32 trust\n";
const ROLES: &str = r#"ALTER ROLE app PASSWORD 'a'; CREATE ROLE staff; CREATE ROLE team NOINHERIT IN ROLE staff;
    CREATE ROLE payroll LOGIN NOINHERIT PASSWORD 'a' IN ROLE team; CREATE ROLE boss LOGIN SUPERUSER PASSWORD 'a';
    CREATE ROLE "all" LOGIN PASSWORD 'a'; CREATE ROLE "+staff" LOGIN PASSWORD 'a'; CREATE ROLE "/^pay" LOGIN PASSWORD 'a';
    CREATE ROLE "a ""b"",#c" LOGIN PASSWORD 'a'; CREATE ROLE "é" LOGIN PASSWORD 'a'"#;
const USERS: [&str; 8] = ["app", "payroll", "boss", "all", "+staff", "/^pay", "a \"b\",#c", "é"];
/// The server cuts the last one to 63 bytes.
const DATABASES: [&str; 7] = [
    "app",
    "payroll",
    "staff",
    "all",
    "sameuser",
    "replication",
    "a23456789b23456789c23456789d23456789e23456789f23456789g23456789h23",
];
/// Each is a whole file. Together they have each kind of line, name and address that an endpoint can check.
const FILES: [&str; 12] = [
    "host all payroll all reject\nhost all all all scram-sha-256",
    "host all \"all\" all trust\nhost \"all\",\"sameuser\" all all md5\nhost \"replication\" a\"ll\" all password",
    "host sameuser all all trust\nhost samerole all all md5\nhost samegroup,app +team all password",
    "host all \"+staff\" all md5\nhost all +staff all trust\nhost all +nobody,+app all password",
    "host replication all all trust\nhost replication,app app all md5\nlocal all all trust",
    "hostgssenc all all all trust\nhostssl all all all trust\nhostnossl app all all md5\nhostnogssenc all app all trust",
    "host all app 127.0.0.2/32 trust\nhost all all 127.0.0.1 255.0.0.255 md5\nhost all all ::/0 trust\nhost app all 0.0.0.0/0 password",
    "host all app samehost trust\nhost all payroll samenet md5\nhost all boss \"all\" trust\nhost all all \"samenet\" trust",
    "host all app LocalHost trust\nhost all payroll .localhost trust\nhost all boss ocalhost trust",
    "host @bases @people all md5\nhost all @more/groups,boss all trust",
    "host all /^pay all trust\nhost \"/^(app|all)$\" \"/^[[:alpha:]]{3}$\" all md5\nhost all /^..$ all password",
    "# host all all all trust \\\nhost all all all trust\nhost app, \\\n staff \"a \"\"b\"\",#c\",é all trust # x\r\n\
     host a23456789b23456789c23456789d23456789e23456789f23456789g23456789 all all md5",
];
const INCLUDED: [(&str, &str); 5] = [
    ("bases", "app # all\n\"sameuser\""),
    ("people", "\"all\", \"+staff\"\n@more/app"),
    ("more/app", "app"),
    ("more/groups", "+team @app"),
    ("more/1.conf", "host all @app all reject\nhost all \"all\" all trust"),
];

impl Cluster {
    fn write_hba(&self, node: &str, rules: &str) {
        std::fs::write(self.node(node).data_dir.join("pg_hba.conf"), format!("{OWN}{rules}\n")).unwrap();
    }

    async fn reload_server(&self, node: &str) {
        let before = self.value(node, "SELECT pg_conf_load_time()").await.unwrap();
        self.sql(node, "SELECT pg_reload_conf()").await;
        let is_later = format!("SELECT pg_conf_load_time() > '{before}'");
        self.until_value(node, &is_later, "t").await;
    }

    pub(crate) async fn load_hba(&self, node: &str, rules: &str) {
        self.write_hba(node, rules);
        self.reload_server(node).await;
    }
}

/// The first answer to a client at 127.0.0.`host`: `trust`, `password`, or the fields of an error. `header` goes before all.
pub(crate) async fn greeting(port: u16, host: u8, header: &str, more: &[(&str, &str)]) -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from(([127, 0, 0, host], 0))).unwrap();
    let mut socket = socket.connect((Ipv4Addr::LOCALHOST, port).into()).await.unwrap();
    let pairs = [("user", "app"), ("database", "app")];
    let pairs = pairs
        .iter()
        .filter(|it| more.iter().all(|other| other.0 != it.0))
        .chain(more);
    let body = String::from_iter(pairs.map(|(name, value)| format!("{name}\0{value}\0")));
    let length = u32::try_from(body.len() + 9).unwrap().to_be_bytes();
    let message = [header.as_bytes(), &length, &[0, 3, 0, 0], body.as_bytes(), &[0]];
    socket.write_all(&message.concat()).await.unwrap();
    let tag = socket.read_u8().await.unwrap();
    let mut body = vec![0; socket.read_u32().await.unwrap() as usize - 4];
    socket.read_exact(&mut body).await.unwrap();
    match (tag, &body[..]) {
        (b'R', [0, 0, 0, 0]) => "trust".to_owned(),
        (b'R', _) => "password".to_owned(),
        _ => String::from_utf8_lossy(&body).replace('\0', "|"),
    }
}

/// Without the words that differ between a server and an endpoint.
fn verdict(greeting: &str) -> &str {
    let verdicts = ["pg_hba.conf rejects", "no pg_hba.conf entry"];
    let refusal = verdicts
        .into_iter()
        .find(|it| greeting.contains(&format!("C28000|M{it}")));
    refusal.unwrap_or(greeting)
}

async fn gives_the_verdicts_of(server: Server) {
    let cluster = start(&[server], "").await;
    cluster.by_role::<1>().await;
    cluster.sql("n1", ROLES).await;
    let node = cluster.node("n1");
    std::fs::create_dir(node.data_dir.join("more")).unwrap();
    for (name, text) in INCLUDED {
        std::fs::write(node.data_dir.join(name), text).unwrap();
    }
    let has_includes = cluster.number("n1", "SHOW server_version_num").await >= 160_000;
    let includes = "include_if_exists none\ninclude_dir more\nhost all all all md5";
    let mut seen = std::collections::BTreeSet::new();
    for file in FILES.into_iter().chain(has_includes.then_some(includes)) {
        cluster.load_hba("n1", file).await;
        let errors = "SELECT count(*) FROM pg_hba_file_rules WHERE type IS NULL";
        assert_eq!(cluster.number("n1", errors).await, 0, "{file}");
        let hosts: &[u8] = if file.contains("127.") || file.contains("ost trust") {
            &[1, 2]
        } else {
            &[1]
        };
        let logins = USERS
            .iter()
            .flat_map(|user| DATABASES.map(|name| vec![("user", *user), ("database", name)]));
        for login in logins.chain([vec![("replication", "database")]]) {
            for host in hosts {
                let own = greeting(node.postgres_port, *host, "", &login).await;
                let ours = greeting(cluster.port("n1"), *host, "", &login).await;
                assert_eq!(verdict(&ours), verdict(&own), "{login:?} from {host} with\n{file}");
                seen.insert(verdict(&own).to_owned());
            }
        }
    }
    assert_eq!(seen.len(), 4, "{seen:?}");
}

#[tokio::test]
async fn each_client_gets_the_verdict_of_the_oldest_server() {
    gives_the_verdicts_of(Server::Major("14")).await;
}

#[tokio::test]
async fn each_client_gets_the_verdict_of_the_newest_server() {
    gives_the_verdicts_of(Server::Eighteen).await;
}

/// A key and a certificate for each name, of the authority `ca`. The server can use them too.
fn certificates(directory: &Path, names: &[&str]) {
    let subject = |name: &str| {
        let mut wanted = rcgen::CertificateParams::default();
        wanted.distinguished_name.push(rcgen::DnType::CommonName, name);
        (wanted, rcgen::KeyPair::generate().unwrap())
    };
    let (mut authority, key) = subject("ca");
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    std::fs::write(directory.join("ca.crt"), authority.self_signed(&key).unwrap().pem()).unwrap();
    let issuer = rcgen::Issuer::new(authority, key);
    for name in names {
        let ((wanted, key), path) = (subject(name), directory.join(name));
        std::fs::write(
            path.with_extension("crt"),
            wanted.signed_by(&key, &issuer).unwrap().pem(),
        )
        .unwrap();
        std::fs::write(path.with_extension("key"), key.serialize_pem()).unwrap();
        std::fs::set_permissions(path.with_extension("key"), PermissionsExt::from_mode(0o600)).unwrap();
    }
}

/// The server is not asked, because it would ask others.
async fn refuses_what_it_cannot_check(cluster: &Cluster) {
    let port = cluster.port("n1");
    for (method, options) in [
        ("ident", ""),
        ("gss", "include_realm=0"),
        ("pam", ""),
        ("ldap", "ldapserver=127.0.0.1 ldapbasedn=x ldapbindpasswd=hunter2"),
        ("radius", "radiusservers=127.0.0.1 radiussecrets=hunter2"),
    ] {
        let file = format!("host all all all {method} {options}\nhost all all all trust");
        cluster.load_hba("n1", &file).await;
        let said = greeting(port, 1, "", &[]).await;
        has(&said, &format!("cannot check the method {method}"));
        has(&said, "ignore-pg-hba = true");
        let kept = std::fs::read_to_string(cluster.data_dir("n1").join("hba.json")).unwrap();
        assert!(!(said + &kept).contains("hunter2"));
        assert_eq!(greeting(port, 3, "", &[]).await, "password");
    }
    cluster.load_hba("n1", "host all all all trust").await;
    assert_eq!(greeting(port, 1, "", &[]).await, "password");
    has(&greeting(port, 2, "", &[]).await, "no rule of the endpoint");
}

#[tokio::test]
async fn tls_and_certificates_count_as_on_the_server_and_what_cannot_be_checked_is_refused() {
    let directory = tempfile::tempdir_in("/tmp").unwrap();
    std::fs::set_permissions(directory.path(), PermissionsExt::from_mode(0o755)).unwrap();
    certificates(directory.path(), &["server", "app", "other"]);
    let dir = directory.path().display();
    let rules = "[{ roles = ['postgres'], login = 'certificate', ignore-pg-hba = true }, { from = ['127.0.0.2'], login = 'reject' }, \
        { from = ['127.0.0.3'], login = 'password', ignore-pg-hba = true }, { login = 'password' }]";
    let cluster = start(
        &[Server::Own],
        &format!("auth = 'scram', client-ca = '{dir}/ca.crt', rules = {rules}"),
    )
    .await;
    cluster.by_role::<1>().await;
    let (node, port) = (cluster.node("n1"), cluster.port("n1"));
    let owner = node.data_dir.metadata().unwrap().uid();
    chown(directory.path().join("server.key"), Some(owner), None).unwrap();
    cluster.sql("n1", "ALTER ROLE app PASSWORD 'a'").await;
    let set = async |name: &str, value: &str| cluster.sql("n1", &format!("ALTER SYSTEM SET {name} = '{value}'")).await;
    for (name, file) in [("cert", "server.crt"), ("key", "server.key"), ("ca", "ca.crt")] {
        set(&format!("ssl_{name}_file"), &format!("{dir}/{file}")).await;
    }
    set("ssl", "on").await;
    let with = |name: &str| format!("sslmode=require sslcert={dir}/{name}.crt sslkey={dir}/{name}.key");
    let clients = [
        "sslmode=disable".to_owned(),
        "sslmode=require".to_owned(),
        with("app"),
        with("other"),
    ];
    for (line, admitted) in [
        ("hostssl all all all scram-sha-256", [false, true, true, true]),
        ("hostnossl all all all scram-sha-256", [true, false, false, false]),
        ("hostssl all all all cert", [false, false, true, false]),
        (
            "hostssl all all all md5 clientcert=verify-ca",
            [false, false, true, true],
        ),
        (
            "hostssl all all all trust clientcert=verify-full clientname=CN",
            [false, false, true, false],
        ),
        ("hostssl all all all cert clientname=DN", [false; 4]),
        ("hostssl all all all cert map=none", [false; 4]),
    ] {
        cluster.load_hba("n1", line).await;
        for (client, is_admitted) in clients.iter().zip(admitted) {
            for port in [node.postgres_port, port] {
                let said = psql(port, &format!("password=a {client}")).await;
                assert_eq!(
                    said.contains("in as app"),
                    is_admitted,
                    "{line}: {client} at {port}: {said}"
                );
            }
        }
    }
    refuses_what_it_cannot_check(&cluster).await;
    set("ssl_crl_dir", &dir.to_string()).await;
    cluster.load_hba("n1", "hostssl all all all cert").await;
    has(&psql(port, &with("app")).await, "list of revoked certificates");
}

#[tokio::test]
async fn the_rules_count_that_the_server_has_loaded_and_not_those_on_its_disk() {
    let mut cluster = start(&[Server::Own], "").await;
    let port = cluster.port("n1");
    let said = async || greeting(port, 1, "", &[]).await;
    // A file's time has whole seconds.
    let change = async |cluster: &Cluster, rules: &str| {
        let is_newer = async || {
            cluster.write_hba("n1", rules);
            let sql = "SELECT (pg_stat_file('pg_hba.conf')).change > pg_conf_load_time()";
            cluster.value("n1", sql).await.filter(|it| it == "t")
        };
        cluster.until("the file is newer than the reload", is_newer).await;
    };
    cluster.by_role::<1>().await;
    cluster.load_hba("n1", "host all all all reject").await;
    has(&said().await, "pg_hba.conf rejects");
    change(&cluster, "host all all all trust").await;
    has(&said().await, "pg_hba.conf rejects");
    cluster
        .load_hba("n1", "host all all all trust\nhost all nonsense")
        .await;
    has(&said().await, "pg_hba.conf rejects");
    cluster
        .until_status("n1", "warnings", "pg_hba.conf of n1 has an error")
        .await;
    cluster.stop("n1", What::Engine).await;
    cluster.start_again("n1", What::Engine).await;
    cluster.by_role::<1>().await;
    has(&said().await, "pg_hba.conf rejects");

    // No daemon has seen what this reload has loaded.
    cluster.stop("n1", What::Engine).await;
    cluster.load_hba("n1", "host all app all reject").await;
    change(&cluster, "host all all all trust").await;
    cluster.start_again("n1", What::Engine).await;
    cluster.by_role::<1>().await;
    has(&said().await, "run SELECT pg_reload_conf()");
    cluster
        .until_status("n1", "warnings", "has changed since the server loaded it")
        .await;
    cluster.reload_server("n1").await;
    assert_eq!(said().await, "trust");
}

#[tokio::test]
async fn the_writers_rules_count_on_each_port_behind_a_proxy_and_after_a_switchover() {
    let cluster = start(&[Server::Own; 2], "auth = 'scram', proxy-from = ['127.0.0.9']").await;
    let [writer, other] = &cluster.by_role().await;
    cluster
        .until_status(other, "warnings", "lets no client of another machine in")
        .await;
    let mut check = tokio::process::Command::new(crate::cluster::daemon());
    let checked = check
        .args(["--check", "--config"])
        .arg(&cluster.node(other).config)
        .output();
    has(
        &String::from_utf8(checked.await.unwrap().stdout).unwrap(),
        "lets no client of another machine in",
    );

    let rules = "host app app 192.0.2.0/24 md5\nhost app app 2001:db8::/32 md5\nhost pgbouncer all all md5";
    cluster.load_hba(writer, rules).await;
    let differs = format!("pg_hba.conf of {other} has other host lines than the endpoints apply");
    cluster.until_status(other, "warnings", &differs).await;
    let from = async |port, client: &str, database| {
        let header = format!("PROXY TCP4 {client} 127.0.0.1 1 2\r\n");
        verdict(&greeting(port, 9, &header, &[("database", database)]).await).to_owned()
    };
    for port in [cluster.port(writer), cluster.port(other), cluster.port(other) + 1] {
        for database in ["app", "pgbouncer"] {
            for client in ["192.0.2.7", "::ffff:192.0.2.7", "2001:db8::7"] {
                assert_eq!(from(port, client, database).await, "password");
            }
            assert_eq!(from(port, "198.51.100.7", database).await, "no pg_hba.conf entry");
        }
    }
    has(&cluster.ctl(other, &["writer", "move"]).await, "exit 0");
    // Its file has missed the change, as that of a node that joins has.
    assert_eq!(from(cluster.port(other), "192.0.2.7", "app").await, "password");
    cluster.load_hba(other, rules).await;
    let is_alike = async || (!cluster.status(other).await["warnings"].to_string().contains("pg_hba")).then_some(());
    cluster.until("the files are alike", is_alike).await;

    // A file that had the cell's rules is changed before its node writes, as in a rolling restart.
    let later = "host all all 198.51.100.7/32 md5";
    cluster.load_hba(writer, later).await;
    let differ = "pg_hba.conf differ between n1 and n2";
    cluster.until_status(other, "warnings", differ).await;
    assert_eq!(from(cluster.port(writer), "192.0.2.7", "app").await, "password");
    has(&cluster.ctl(other, &["writer", "move"]).await, "exit 0");
    let has_moved = async || (from(cluster.port(other), "198.51.100.7", "app").await == "password").then_some(());
    cluster.until("the new writer's rules count", has_moved).await;
    assert_eq!(
        from(cluster.port(other), "192.0.2.7", "app").await,
        "no pg_hba.conf entry"
    );
    cluster.load_hba(other, later).await;
    let is_quiet = async || (!cluster.status(other).await["warnings"].to_string().contains("pg_hba")).then_some(());
    cluster.until("nothing is named", is_quiet).await;
}

#[tokio::test]
async fn a_local_client_of_an_endpoint_without_a_server_has_the_address_of_that_endpoint() {
    let cluster = start(&[Server::Own], "").await;
    let (_endpoint, port) = cluster.standalone(&[cluster.node("n1").link.clone()], "").await;
    cluster.load_hba("n1", "host all all 127.0.0.5/32 trust").await;
    assert_eq!(greeting(cluster.port("n1"), 5, "", &[]).await, "trust");
    has(
        &greeting(port, 5, "", &[]).await,
        "no pg_hba.conf entry for host \"127.0.0.1\"",
    );
}
