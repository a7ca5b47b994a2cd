//! Asks the server which rows exclude each other, before it is decided which of them stay in the table.

use std::borrow::Cow;
use std::sync::Arc;

use synapse_engine_identity::{ColumnId, KeyHash, RowId};
use synapse_engine_plan::{Row, Table};
use tokio_postgres::{Client, Statement};

use crate::array::{TextArray, bound};
use crate::constraints::{Constraint, Constraints};
use crate::error::{Error, Result};
use crate::render::{answered, sent};
use crate::rows::{bytes_of, cut, place, row_bytes};
use crate::texts::{Texts, read_texts};
use crate::transaction::Transaction;

/// What excludes the images that were asked about. Two rows that exclude each other through two constraints are listed
/// twice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exclusions {
    /// Rows of the table, as this transaction sees them.
    pub standing: Vec<Exclusion<StandingRow>>,
    /// Rows of `synapse.displaced`.
    pub displaced: Vec<Exclusion<KeyHash>>,
    /// Other images, by index. Each pair is listed once, with the greater index here.
    pub images: Vec<Exclusion<usize>>,
}

/// An image and another row that cannot both be in the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exclusion<T> {
    /// The image's index among those asked about.
    pub image: usize,
    /// The other row.
    pub other: T,
    /// The name of the constraint.
    pub constraint: Arc<str>,
}

/// A row of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandingRow {
    /// Which row it is.
    pub row: RowId,
    /// The text of its key, in the order of `Table::key`.
    pub key: Texts,
    /// The text of every column that can be written.
    pub values: Vec<(ColumnId, Option<Vec<u8>>)>,
}

/// The statements that ask about one constraint.
#[derive(Clone, Debug)]
pub(crate) struct Questions {
    pub(crate) standing: Statement,
    pub(crate) apart: Statement,
}

/// Images are compared with displaced rows and with other images by hash join, where the operators allow it. A hash
/// join reads both sides once, and neither side has an index.
const BY_HASH: &str = "SET LOCAL enable_hashjoin = on; SET LOCAL enable_nestloop = off";
const BY_INDEX: &str = "SET LOCAL enable_hashjoin = off; SET LOCAL enable_nestloop = on";

impl Transaction<'_> {
    /// Returns the constraints besides the key that keep rows of the table apart. They are read once, until
    /// [`crate::Session::forget_tables`].
    ///
    /// # Errors
    /// [`Error::NoKeyIndex`]; [`Error::UnknownColumn`] when the catalogue has changed since the table was read; or what
    /// the server says.
    pub async fn constraints(&mut self, table: &Arc<Table>) -> Result<Arc<Constraints>> {
        let client = self.enter().await?;
        // The server prints and parses index expressions under the search path of the session.
        self.see(table).await?;
        let constraints = self.session.statements.constraints(&client, table).await?;
        self.leave();
        Ok(constraints)
    }

    /// Asks what excludes rows with these values: rows of the table, displaced rows, and other images. A row with the
    /// key of an image is that image's own row, and does not exclude it. Nothing is locked, so other sessions may add
    /// or remove rows meanwhile.
    ///
    /// This takes two statements for each constraint, and more if there are more than some thousand images. Rows of the
    /// table are found through the constraint's index. Displaced rows and other images are compared by hash if the
    /// constraint's operators allow it. If they do not, as with ranges that overlap, each image is compared with each:
    /// 4,000 images take the server three seconds. All images of a call are sent in one statement, so they must come
    /// from one batch.
    ///
    /// # Errors
    /// [`Error::NoValue`] when an image lacks a column; as [`Self::constraints`]; or what the server says.
    pub async fn excluders(&mut self, table: &Arc<Table>, images: &[Row<'_>]) -> Result<Exclusions> {
        let mut found = Exclusions::default();
        let client = self.enter().await?;
        // The server prints and parses index expressions under the search path of the session.
        self.see(table).await?;
        let constraints = self.session.statements.constraints(&client, table).await?;
        if !images.is_empty() {
            for (at, constraint) in constraints.iter().enumerate() {
                let questions = self
                    .session
                    .statements
                    .questions(&client, table, &constraints, at)
                    .await?;
                ask_standing(&client, &questions.standing, table, constraint, images, &mut found).await?;
                ask_apart(&client, &questions.apart, table, constraint, images, &mut found).await?;
            }
        }
        self.leave();
        found.standing.sort_by_key(|exclusion| exclusion.image);
        found
            .displaced
            .sort_by_key(|exclusion| (exclusion.image, exclusion.other));
        found.images.sort_by_key(|exclusion| (exclusion.image, exclusion.other));
        Ok(found)
    }
}

async fn ask_standing(
    client: &Client,
    statement: &Statement,
    table: &Table,
    constraint: &Constraint,
    images: &[Row<'_>],
    found: &mut Exclusions,
) -> Result<()> {
    let doing = Error::doing("ask which existing rows conflict with others");
    let columns = answered(table);
    for part in cut(images.iter().map(row_bytes)) {
        let arrays = arrays(table, constraint, &images[part.clone()])?;
        for row in client.query(statement, &bound(&arrays)).await.map_err(doing)? {
            let texts = read_texts(&row, 1..1 + columns.len()).map_err(doing)?;
            let values: Vec<_> = columns.iter().copied().zip(texts).collect();
            found.standing.push(Exclusion {
                image: part.start + place(row.try_get(0).map_err(doing)?, part.len()),
                other: standing_row(table, values),
                constraint: Arc::clone(&constraint.name),
            });
        }
    }
    Ok(())
}

async fn ask_apart(
    client: &Client,
    statement: &Statement,
    table: &Table,
    constraint: &Constraint,
    images: &[Row<'_>],
    found: &mut Exclusions,
) -> Result<()> {
    let doing = Error::doing("ask which displaced and new rows exclude each other");
    let arrays = arrays(table, constraint, images)?;
    client.batch_execute(BY_HASH).await.map_err(doing)?;
    let rows = client.query(statement, &bound(&arrays)).await.map_err(doing)?;
    client.batch_execute(BY_INDEX).await.map_err(doing)?;
    for row in rows {
        let image = place(row.try_get(0).map_err(doing)?, images.len());
        let other: Option<i64> = row.try_get(1).map_err(doing)?;
        let constraint = Arc::clone(&constraint.name);
        match other {
            Some(number) => found.images.push(Exclusion {
                image,
                other: place(number, images.len()),
                constraint,
            }),
            None => found.displaced.push(Exclusion {
                image,
                other: crate::displaced::key_hash(row.try_get(2).map_err(doing)?)?,
                constraint,
            }),
        }
    }
    Ok(())
}

fn arrays<'a>(table: &Table, constraint: &Constraint, images: &[Row<'a>]) -> Result<Vec<TextArray<'a>>> {
    let array = |column: &ColumnId| {
        let cells = images.iter().map(|row| bytes_of(table, *column, row));
        cells.collect::<Result<Vec<_>>>().map(TextArray)
    };
    sent(table, constraint).iter().map(array).collect()
}

fn standing_row(table: &Table, values: Vec<(ColumnId, Option<Vec<u8>>)>) -> StandingRow {
    let of = |id: &ColumnId| values.iter().find(|(column, _)| column == id);
    let key: Texts = table.key.iter().map(|id| of(id)?.1.clone()).collect();
    let row = RowId {
        table: table.id,
        key: key_of(table, &key),
    };
    let written = values.into_iter().filter(|(id, _)| table.at(*id).writable);
    StandingRow {
        row,
        key,
        values: written.collect(),
    }
}

/// The hash that identifies a row, made from the text of its key.
pub(crate) fn key_of(table: &Table, key: &Texts) -> KeyHash {
    let parts = table.key.iter().zip(key).map(|(id, text)| {
        let text = text.as_deref().unwrap_or_default();
        table.at(*id).class.canonical(text)
    });
    let parts: Vec<Cow<'_, [u8]>> = parts.collect();
    KeyHash::of(parts.iter().map(AsRef::as_ref))
}
