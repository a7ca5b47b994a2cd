//! Rows with a TOASTed body. A change of the key does not send the body, and keys pass from one row to another.

use std::cell::RefCell;

use futures_util::future::LocalBoxFuture;
use rand::RngExt;

use super::{Client, Port, Workload};
use crate::checks::Violation;
use crate::checks::documents::{self, Row, Update};
use crate::stage::Stage;

const DOCUMENTS: i64 = 8;
/// There are few keys, so a row often takes one that another has just left.
const KEYS: i64 = 3 * DOCUMENTS;

/// At least 4 kB, which are stored outside of the row.
fn body(author: &str) -> String {
    format!("repeat(document || ':' || {author} || ';', 1000)")
}

pub(super) struct Documents {
    /// Then the key begins with the shard key.
    is_sharded: bool,
    history: RefCell<Vec<Update>>,
}

impl Documents {
    pub(super) fn new(is_sharded: bool) -> Documents {
        Documents {
            is_sharded,
            history: RefCell::default(),
        }
    }
}

impl Workload for Documents {
    fn name(&self) -> &'static str {
        "documents"
    }

    fn tables(&self) -> String {
        let key = if self.is_sharded { "document, key" } else { "key" };
        format!(
            "CREATE TABLE documents (key bigint, document bigint NOT NULL, count bigint, author bigint, body text, PRIMARY KEY ({key}));
             ALTER TABLE documents ALTER body SET STORAGE EXTERNAL;
             INSERT INTO documents SELECT document, document, 0, 0, {} FROM generate_series(0, {DOCUMENTS} - 1) document;",
            body("0")
        )
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('documents', 'document');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer; 2]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let (document, key) = (
                client.random.random_range(0..DOCUMENTS),
                client.random.random_range(0..KEYS),
            );
            let writes_body = client.random.random_ratio(1, 8);
            let change = match (writes_body, client.random.random()) {
                (true, _) => format!(", author = $2, body = {}", body("$2")),
                (false, true) => ", key = $3".to_owned(),
                (false, false) => String::new(),
            };
            let sql = format!("UPDATE documents SET count = count + 1 {change} WHERE document = $1 RETURNING count");
            let (call, rows) = client
                .call(async |session, token| session.alone(&sql, &[document, token, key]).await)
                .await;
            let counts = rows.unwrap_or_default().concat();
            self.history.borrow_mut().push(Update {
                call,
                document,
                writes_body,
                counts,
            });
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let sql = format!(
                "SELECT document, count, author, hashtext(coalesce(body, '')), hashtext({}) FROM documents",
                body("author")
            );
            let row = |row: Vec<i64>| Row {
                document: row[0],
                count: row[1],
                author: row[2],
                digest: row[3],
                digest_wanted: row[4],
            };
            let stored: Vec<_> = stage.rows(&sql).await.into_iter().map(row).collect();
            documents::check(DOCUMENTS, &self.history.borrow(), &stored)
        })
    }
}
