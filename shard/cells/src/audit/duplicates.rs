//! Finds a unique key that rows of two cells have. Each cell enforces a key among its own rows only.
//!
//! One cell reads its keys page by page, and the others look each page up. A row travels as a JSON array: its shard, and then its
//! key as texts. A row that moves keeps its shard, so only rows of different shards count.

use std::collections::BTreeSet;

use synapse_engine_identity::CellName;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::messages::OfWriter;
use crate::node::Node;
use crate::writers::{SCAN_TIMEOUT, Writers};

/// The unique indexes whose equal values can lie in two cells, or the one named `$1`. Each has a query for the page after a row,
/// and one for the first row that meets a page.
const INDEXES: &str = include_str!("duplicates.sql");

/// What the writer of a cell reads of an index. The answer is `Option<(String, String)>`.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) enum KeyQuestion {
    /// The rows after this one, and the last of them.
    Page(Option<String>),
    /// A served row with a key of these rows, as a page and in words.
    Meet(String),
}

pub(crate) async fn keys(node: &Node, index: &str, question: KeyQuestion) -> Result<Option<(String, String)>, Error> {
    let queries = node.rows(INDEXES, &[(&index, Type::TEXT)]).await?.pop();
    let queries = queries.ok_or_else(|| Error::IndexChanged(index.to_owned()))?;
    let (sql, rows) = match question {
        KeyQuestion::Page(after) => (queries.try_get("page")?, after),
        KeyQuestion::Meet(page) => (queries.try_get("meet")?, Some(page)),
    };
    let found = node.rows(sql, &[(&rows, Type::TEXT)]).await?.pop();
    found.map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).transpose()
}

/// Names the first duplicate of each index in each pair of cells.
pub(super) async fn find(writers: &Writers, cells: &BTreeSet<CellName>) -> Result<Vec<String>, Error> {
    let mut findings = Vec::new();
    for index in writers.node.rows(INDEXES, &[(&None::<&str>, Type::TEXT)]).await? {
        let index: &str = index.try_get("name")?;
        let ask = async |cell, question| -> Result<Option<(String, String)>, Error> {
            let question = OfWriter::Keys(index.to_owned(), question);
            writers.ask_cell(cell, question, SCAN_TIMEOUT).await
        };
        for &cell in cells {
            let mut others = Vec::from_iter(cells.iter().copied().filter(|other| *other > cell));
            let mut after = None;
            while !others.is_empty()
                && let Some((page, last)) = ask(cell, KeyQuestion::Page(after.take())).await?
            {
                for other in others.clone() {
                    // The first row may have been deleted before the second came.
                    if let Some((theirs, _)) = ask(other, KeyQuestion::Meet(page.clone())).await?
                        && let Some((_, key)) = ask(cell, KeyQuestion::Meet(theirs)).await?
                    {
                        others.retain(|left| *left != other);
                        findings.push(format!(
                                "{key} is in the cells {cell} and {other}, and breaks {index}; hint: change or delete one of the rows, with synapse.cell=NAME, and verify again"
                            ));
                    }
                }
                after = Some(last);
            }
        }
    }
    Ok(findings)
}
