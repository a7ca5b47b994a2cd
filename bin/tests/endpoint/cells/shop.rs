//! An application, and a plain database that gets the same statements.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use synapse_wal_testing::volume;
use tokio::task::JoinSet;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::cluster::{Cluster, Server};

const CLIENTS: u32 = 3;
const CUSTOMERS: u32 = 24;
const PACE: Duration = Duration::from_millis(15);
/// A parent comes before its children in the order of names. `positions` has no shard key in its key or its foreign key.
const TABLES: &str = "
    CREATE TABLE customers (id int PRIMARY KEY, balance int NOT NULL, twice int GENERATED ALWAYS AS (2 * balance) STORED, notes text);
    ALTER TABLE customers ALTER notes SET STORAGE EXTERNAL;
    CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer int NOT NULL REFERENCES customers, n int, remark text);
    CREATE TABLE positions (id serial PRIMARY KEY, customer int NOT NULL, of bigint REFERENCES orders ON DELETE CASCADE, price numeric[]);
    CREATE TABLE done (customer bigint, n int, PRIMARY KEY (customer, n)) PARTITION BY HASH (n);
    CREATE TABLE done_0 PARTITION OF done FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE done_1 PARTITION OF done FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    CREATE TABLE \"Tags\" (\"the name\" varchar(20) PRIMARY KEY, n int);
    ALTER TABLE \"Tags\" REPLICA IDENTITY FULL;
    CREATE TABLE files (id uuid PRIMARY KEY, body text)";
const SHARD: &str =
    "SELECT synapse.shard_table(name::regclass, key::name) FROM (VALUES ('customers', 'id'), ('orders', 'customer'),
    ('positions', 'customer'), ('done', 'customer'), ('\"Tags\"', 'the name'), ('files', 'id')) AS v (name, key)";
const CUSTOMER_ROWS: &str = "INSERT INTO customers (id, balance, notes)
    SELECT c, 0, CASE WHEN c < 50 THEN repeat(md5(c::text), 300) END FROM generate_series(0, 999) AS c";
/// The shard of this file is 0. It goes in parts. At full volume no message between nodes could hold it.
const FILE: &str = "INSERT INTO files VALUES ('{file}', repeat('large', {size}))";
/// Ids differ from those of one server, so rows are compared without them.
const CONTENTS: &str = "SELECT concat_ws(' ', 'customer', id, balance, twice, md5(notes)) FROM customers
    UNION ALL SELECT concat_ws(' ', 'order', o.customer, n, quote_nullable(remark), p.customer, price) FROM orders o FULL JOIN positions p ON of = o.id
    UNION ALL SELECT 'done ' || done FROM done UNION ALL SELECT 'tag ' || t FROM \"Tags\" t UNION ALL SELECT id || md5(body) FROM files";
const IDS: &str = "SELECT 'order ' || id FROM orders UNION ALL SELECT 'position ' || id FROM positions";
const STRAYS: &str =
    "SELECT count(*) FROM customers, synapse.present_placement WHERE get_bit(serves, synapse.shard_of(id)) = 0";
const LEFT_OVER: &str = "SELECT (SELECT count(*) FROM pg_replication_slots WHERE temporary) + (SELECT count(*) FROM synapse.orphans)
    + (SELECT count(*) FROM synapse.conflict_log WHERE table_name <> 'synapse.placement') + (SELECT count(stage) FROM synapse.placement)";

fn orders(customers: &str, n: u32) -> String {
    format!(
        "WITH new AS (INSERT INTO orders (customer, n) SELECT {customers}, {n} RETURNING *)
         INSERT INTO positions (customer, of, price) SELECT customer, id, '{{1.50, NULL}}' FROM new"
    )
}

pub(super) async fn connect(port: u16, user: &str, database: &str) -> Result<Client, tokio_postgres::Error> {
    let dsn = format!("host=127.0.0.1 port={port} user={user} dbname={database}");
    let (client, connection) = tokio_postgres::connect(&dsn, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn texts(client: &Client, sql: &str) -> Result<Vec<String>, tokio_postgres::Error> {
    let text = |message: &SimpleQueryMessage| {
        let SimpleQueryMessage::Row(row) = message else {
            return None;
        };
        Some(row.get(0).unwrap_or_default().to_owned())
    };
    Ok(client.simple_query(sql).await?.iter().filter_map(text).collect())
}

/// What a client has seen.
#[derive(Debug, Default)]
struct Written {
    committed: Vec<String>,
    /// Those of an endpoint.
    errors: Vec<String>,
}

/// Clients that write until they are stopped.
pub(super) struct Shop {
    cells: [Vec<&'static str>; 2],
    /// What the plain database has to run, in this order.
    statements: Vec<String>,
    clients: JoinSet<Written>,
    stop: Arc<AtomicBool>,
    commits: Arc<AtomicU32>,
}

impl Shop {
    /// Two cells whose servers all take writes, because one client keeps to their own ports.
    pub(super) async fn cluster(main: &[Server], b: &[Server], keys: &str) -> Cluster {
        super::with_cell_b(crate::start_many(main, keys).await, b).await
    }

    /// Each node of `main` writes some of the first rows on its own port: it would restore their parents.
    pub(super) async fn open(cluster: &Cluster, cells: [&[&'static str]; 2]) -> Shop {
        cluster.add_cell(cells[1][0]).await;
        let mut client = cluster.client("n1").await;
        client.value(TABLES).await;
        client.value(SHARD).await;
        let file = "SELECT id FROM generate_series(1, 9999) AS n, CAST(md5(n::text) AS uuid) AS id WHERE synapse.shard_of(id) = 0 LIMIT 1";
        let file = FILE.replace("{file}", &cluster.value("n1", file).await.unwrap());
        let file = file.replace("{size}", volume("900000", "3500000"));
        let mut statements = vec![TABLES.to_owned(), format!("{CUSTOMER_ROWS}; {file}")];
        cluster.settle().await;
        cluster.sql("n1", &statements[1]).await;
        cluster.settle().await;
        for node in cells[0] {
            statements.push(orders("generate_series(0, 999)", 0));
            cluster.sql(node, statements.last().unwrap()).await;
        }
        cluster.settle().await;
        let (mut clients, stop, commits) = (JoinSet::new(), Arc::default(), Arc::default());
        for number in 0..CLIENTS {
            // One client keeps to the own port of each cell's last node. A switch has to wait for its commits too.
            let mut ports: Vec<u16> = match number {
                0 => cells
                    .map(|nodes| cluster.node(nodes[nodes.len() - 1]).postgres_port)
                    .into(),
                _ => cells.concat().iter().map(|node| cluster.port(node)).collect(),
            };
            ports.rotate_right(number as usize / 2);
            clients.spawn(write(number, ports, Arc::clone(&stop), Arc::clone(&commits)));
        }
        Shop {
            cells: cells.map(<[_]>::to_vec),
            statements,
            clients,
            stop,
            commits,
        }
    }

    /// Waits until the clients have written some more.
    pub(super) async fn goes_on(&mut self, cluster: &Cluster) {
        let wanted = self.commits.load(Ordering::SeqCst) + 3 * CUSTOMERS;
        let more = async || (self.commits.load(Ordering::SeqCst) >= wanted).then_some(());
        tokio::select! {
            Some(ended) = self.clients.join_next() => panic!("{ended:?}\n{}", cluster.report().await),
            () = cluster.until("the clients go on", more) => {}
        }
    }

    /// Both cells together have the rows of the plain database, each once, and nothing of a move is left. Returns the errors
    /// that endpoints have given.
    pub(super) async fn close(mut self, cluster: &Cluster) -> Vec<String> {
        self.stop.store(true, Ordering::SeqCst);
        let mut errors = Vec::new();
        for written in self.clients.join_all().await {
            self.statements.extend(written.committed);
            errors.extend(written.errors);
        }
        cluster.create_plain("n1").await;
        let plain = connect(cluster.node("n1").postgres_port, "postgres", "plain")
            .await
            .unwrap();
        plain.batch_execute(&self.statements.join(";")).await.unwrap();
        let (mut rows, mut ids) = (Vec::new(), Vec::new());
        for nodes in &self.cells {
            super::bank::verify_own_cell(cluster, nodes[0]).await;
            for node in nodes {
                cluster.until_value(node, LEFT_OVER, "0").await;
                assert_eq!(cluster.number(node, STRAYS).await, 0, "{node}");
            }
            let session = cluster.session(nodes[0]).await;
            rows.extend(texts(&session, CONTENTS).await.unwrap());
            ids.extend(texts(&session, IDS).await.unwrap());
        }
        let mut surplus = BTreeMap::<String, i32>::new();
        let wanted = texts(&plain, CONTENTS).await.unwrap().into_iter().map(|row| (row, -1));
        for (row, count) in rows.into_iter().map(|row| (row, 1)).chain(wanted) {
            *surplus.entry(row).or_default() += count;
        }
        surplus.retain(|_, count| *count != 0);
        assert_eq!(surplus, BTreeMap::new());
        assert_eq!(BTreeSet::from_iter(&ids).len(), ids.len(), "ids never meet");
        errors
    }
}

/// A shard key, and statements on its rows. Run twice, they change nothing more, or fail as a duplicate.
fn transaction(customer: u32, n: u32) -> (String, String) {
    let write = match n % 7 {
        0 | 1 => orders(&format!("CAST({customer} AS int)"), n),
        2 => format!("UPDATE customers SET balance = balance + {n} WHERE id = {customer}"),
        3 => format!(r"UPDATE orders SET remark = E'a\tb\n\\N\\.\r ü {n}' WHERE customer = {customer}"),
        4 => format!(
            "DELETE FROM orders WHERE customer = {customer} AND n = (SELECT max(n) FROM orders WHERE customer = {customer})"
        ),
        5 => {
            let key = format!("'tag {customer} {}'::text", n % 3);
            let write =
                format!("INSERT INTO \"Tags\" VALUES ({key}, {n}) ON CONFLICT (\"the name\") DO UPDATE SET n = {n}");
            return (key, write);
        }
        _ => {
            let key = format!("'{customer:016x}{n:016x}'::uuid");
            return (key.clone(), format!("INSERT INTO files VALUES ({key}, '')"));
        }
    };
    (
        customer.to_string(),
        format!("INSERT INTO done VALUES ({customer}, {n}); {write}"),
    )
}

/// The messages of a transaction, without its commit. The last one counts the customer's transactions, or else gives no row.
fn messages(number: u32, key: &str, sql: &str, customer: u32) -> Vec<String> {
    let count = match sql.contains("INTO done") {
        true => format!("SELECT count(*) FROM done WHERE customer = {customer}"),
        false => "SELECT WHERE false".to_owned(),
    };
    match number {
        0 => vec![format!(
            "BEGIN; SELECT synapse.enter(ARRAY[synapse.shard_of({key})]); {sql}; {count}"
        )],
        1 => vec![format!("BEGIN; {sql}; {count}")],
        _ => ["BEGIN", &count]
            .into_iter()
            .chain(sql.split("; "))
            .chain([&*count])
            .map(String::from)
            .collect(),
    }
}

/// It tries the next port after each error.
async fn write(number: u32, ports: Vec<u16>, stop: Arc<AtomicBool>, commits: Arc<AtomicU32>) -> Written {
    let (mut written, mut counts) = (Written::default(), BTreeMap::<u32, u32>::new());
    let (mut pace, mut attempts, mut sessions) = (tokio::time::interval(PACE), 0, BTreeMap::new());
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let customers = (number..CUSTOMERS).step_by(CLIENTS as usize);
    for (customer, n) in (1..).flat_map(|n| customers.clone().map(move |it| (it, n))) {
        if stop.load(Ordering::SeqCst) {
            break;
        }
        let ((key, sql), mut is_in_doubt) = (transaction(customer, n + customer), false);
        let count = sql
            .contains("INTO done")
            .then(|| *counts.entry(customer).and_modify(|it| *it += 1).or_insert(1));
        loop {
            pace.tick().await;
            let port = ports[attempts % ports.len()];
            let slot: &mut Option<Client> = sessions.entry(port).or_default();
            if slot.as_ref().is_none_or(Client::is_closed) {
                *slot = connect(port, "app", "app").await.ok();
            }
            if let Some(session) = slot {
                let attempt = async {
                    let mut seen = Vec::new();
                    for message in messages(number, &key, &sql, customer) {
                        seen = texts(session, &message).await?;
                    }
                    let is_right = count.is_none_or(|it| seen.last() == Some(&it.to_string()));
                    assert!(is_right, "{customer} has {seen:?}, not {count:?}");
                    is_in_doubt = true;
                    session.batch_execute("COMMIT").await
                };
                let Err(error) = attempt.await else { break };
                let code = error.code().map_or("08", |it| it.code()).to_owned();
                assert!(
                    matches!(&code[..2], "08" | "40" | "57") || code == "23505" && is_in_doubt,
                    "{error:?}"
                );
                written.errors.extend((number > 0).then(|| format!("{error:?}")));
                session.batch_execute("ROLLBACK").await.ok();
                if code == "23505" {
                    break;
                }
            }
            attempts += 1;
        }
        commits.fetch_add(1, Ordering::SeqCst);
        written.committed.push(sql);
    }
    written
}
