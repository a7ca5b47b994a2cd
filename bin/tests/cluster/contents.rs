//! Compares the contents of all nodes, with the daemons' `verify` and with plain SQL.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use tokio_postgres::{Client, Row};

use super::Cluster;

/// How many differing rows are shown for each node.
const SHOWN: usize = 8;

impl Cluster {
    /// Settles, then asserts that these tables hold the same rows on every node, according to `verify` and to plain
    /// SQL.
    #[track_caller]
    pub(crate) fn equal(&self, tables: &[&str]) -> impl Future<Output = ()> {
        let caller = std::panic::Location::caller();
        async move {
            self.settle().await;
            let mut all = Vec::new();
            for name in self.names() {
                all.push(self.digests(&name, tables).await);
            }
            for (i, table) in tables.iter().enumerate() {
                let digests: Vec<_> = all.iter().map(|of_node| &of_node[i]).collect();
                if digests.iter().any(|digest| *digest != digests[0]) {
                    let rows = self.difference(table).await.unwrap_or_default();
                    panic!(
                        "{caller}: {table} differs: {digests:?}\n{rows}\n{}",
                        self.report().await
                    );
                }
            }
            let verdict = self.verify(tables).await;
            if verdict["equal"] != true {
                panic!(
                    "{caller}: the contents are equal, and verify says: {verdict}\n{}",
                    self.report().await
                );
            }
        }
    }

    /// The result of the daemons' `verify`.
    pub(crate) async fn verify(&self, tables: &[&str]) -> serde_json::Value {
        let mut path = "/v1/verify".to_owned();
        for (i, table) in tables.iter().enumerate() {
            let between = if i == 0 { '?' } else { '&' };
            write!(path, "{between}table={}", percent_encoded(table)).unwrap();
        }
        let first = self.names().remove(0);
        let answer = self.get(&first, &path).await.unwrap();
        assert_eq!(answer.status, 200, "{path}: {}", answer.text);
        answer.json()
    }

    /// The rows that not every node has, as PostgreSQL prints them. `None` if all nodes hold the same.
    pub(crate) async fn difference(&self, table: &str) -> Option<String> {
        let names = self.names();
        let mut digests = BTreeSet::new();
        for name in &names {
            digests.insert(self.digest(name, table).await);
        }
        if digests.len() == 1 {
            return None;
        }
        let mut report = format!("{digests:?}\n");
        let mut rows = Vec::new();
        for name in &names {
            let sql = format!(
                "SELECT r FROM {} ORDER BY r COLLATE \"C\"",
                self.rows_of(&self.session(name).await, table).await
            );
            rows.push(self.query(name, &sql).await);
        }
        for (name, own) in names.iter().zip(&rows) {
            let elsewhere: Vec<BTreeSet<_>> = rows.iter().map(|rows| rows.iter().collect()).collect();
            let not_everywhere = own
                .iter()
                .filter(|row| !elsewhere.iter().all(|rows| rows.contains(row)));
            for row in not_everywhere.take(SHOWN) {
                let text: String = row[0].as_deref().unwrap_or("NULL").chars().take(300).collect();
                writeln!(report, "only not everywhere, but on {name}: {text}").unwrap();
            }
        }
        Some(report)
    }

    /// A digest of all rows of a table on one node, and their number.
    pub(crate) async fn digest(&self, node: &str, table: &str) -> (Option<String>, i64) {
        self.digests(node, &[table]).await.remove(0)
    }

    /// The digests of several tables. They share a session, which costs more than the digest of a small table.
    async fn digests(&self, node: &str, tables: &[&str]) -> Vec<(Option<String>, i64)> {
        let (session, mut digests) = (self.session(node).await, Vec::new());
        for table in tables {
            let rows = self.rows_of(&session, table).await;
            let sql = format!("SELECT md5(string_agg(r, E'\\n' ORDER BY r COLLATE \"C\")), count(*) FROM {rows}");
            let row = self.row(&session, &sql).await;
            digests.push((row.get(0), row.get(1)));
        }
        digests
    }

    /// A subquery that returns a table's rows as text `r`. Columns are ordered by name, because nodes may have them in
    /// another order.
    async fn rows_of(&self, session: &Client, table: &str) -> String {
        let quoted = table.replace('\'', "''");
        let sql = format!(
            "SELECT string_agg(quote_ident(attname), ', ' ORDER BY attname COLLATE \"C\") FROM pg_attribute \
             WHERE attrelid = '{quoted}'::regclass AND attnum > 0 AND NOT attisdropped"
        );
        let columns: String = self.row(session, &sql).await.get(0);
        format!("(SELECT ROW({columns})::text AS r FROM {table}) AS rows")
    }

    async fn row(&self, session: &Client, sql: &str) -> Row {
        match session.query_one(sql, &[]).await {
            Ok(row) => row,
            Err(error) => panic!("{error:?}\nin: {sql}\n{}", self.report().await),
        }
    }
}

/// Encodes a text as a value in a URL's query.
fn percent_encoded(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"._-~".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            write!(encoded, "%{byte:02X}").unwrap();
        }
    }
    encoded
}
