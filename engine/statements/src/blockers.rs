//! The blockers of displaced rows, in `synapse.rivals`: rows in the table that exclude them.

use postgres_types::Type;
use synapse_engine_identity::{Hlc, KeyHash, Origin};
use synapse_engine_plan::Table;

use crate::array::Typed;
use crate::displaced::{hlc, json, key_hash, origin, row_ids};
use crate::error::{Error, Result};
use crate::texts::Texts;
use crate::transaction::Transaction;

/// A row in the table that excludes a displaced row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    /// The displaced row.
    pub row: KeyHash,
    /// The text of its key, in the order of `Table::key`.
    pub row_key: Texts,
    /// The row that blocks it.
    pub blocker: KeyHash,
    /// The text of the blocker's key.
    pub blocker_key: Texts,
    /// The origin of the blocker's latest known write, as of the last look at the blocker.
    pub origin: Origin,
    /// The time of that write.
    pub hlc: Hlc,
}

const RIVALS_SQL: &str = "SELECT row_id, rival_id, origin, hlc, ARRAY(SELECT jsonb_array_elements_text(row_key)), \
    ARRAY(SELECT jsonb_array_elements_text(rival_key)) \
    FROM synapse.rivals \
    WHERE table_schema = $1 AND table_name = $2 AND (row_id = ANY ($3) OR rival_id = ANY ($3)) \
    ORDER BY row_id, rival_id FOR UPDATE";
const PUT_RIVALS_SQL: &str = "INSERT INTO synapse.rivals (table_schema, table_name, row_id, rival_id, row_key, rival_key, origin, hlc) \
    SELECT $1, $2, u.row_id, u.rival_id, u.row_key::jsonb, u.rival_key::jsonb, u.origin, u.hlc::bigint \
    FROM unnest($3, $4, $5, $6, $7, $8) AS u(row_id, rival_id, row_key, rival_key, origin, hlc) \
    ON CONFLICT (table_schema, table_name, row_id, rival_id) DO UPDATE SET origin = excluded.origin, hlc = excluded.hlc";
const REMOVE_RIVALS_SQL: &str = "DELETE FROM synapse.rivals AS r USING unnest($3, $4) AS u(row_id, rival_id) \
    WHERE r.table_schema = $1 AND r.table_name = $2 AND r.row_id = u.row_id AND r.rival_id = u.rival_id";

impl Transaction<'_> {
    /// Reads the blockers of `rows`, and the displaced rows that `rows` block. Locks these entries of `synapse.rivals`.
    ///
    /// # Errors
    /// [`Error::Unreadable`], or what the server says.
    pub async fn blockers(&mut self, table: &Table, rows: &[KeyHash]) -> Result<Vec<Blocker>> {
        let rows = row_ids(rows);
        let client = self.enter().await?;
        let doing = Error::doing("read rivals of displaced rows");
        let parameters: [Typed<'_>; 3] = [
            (&table.schema, Type::TEXT),
            (&table.name, Type::TEXT),
            (&rows, Type::BYTEA_ARRAY),
        ];
        let mut blockers = Vec::new();
        for row in client.query_typed(RIVALS_SQL, &parameters).await.map_err(doing)? {
            let key = |at: usize| {
                let texts: Vec<String> = row.try_get(at).map_err(doing)?;
                Ok(texts.into_iter().map(|text| Some(text.into_bytes())).collect::<Texts>())
            };
            blockers.push(Blocker {
                row: key_hash(row.try_get(0).map_err(doing)?)?,
                blocker: key_hash(row.try_get(1).map_err(doing)?)?,
                row_key: key(4)?,
                blocker_key: key(5)?,
                origin: origin(row.try_get(2).map_err(doing)?)?,
                hlc: hlc(row.try_get(3).map_err(doing)?)?,
            });
        }
        self.leave();
        Ok(blockers)
    }

    /// Writes blockers of displaced rows. For a pair that is there already, updates the blocker's latest known write.
    ///
    /// # Errors
    /// What the server says.
    pub async fn put_rivals(&mut self, table: &Table, blockers: &[Blocker]) -> Result<()> {
        let rows: Vec<&[u8]> = blockers.iter().map(|blocker| &blocker.row.0[..]).collect();
        let others: Vec<&[u8]> = blockers.iter().map(|blocker| &blocker.blocker.0[..]).collect();
        let origins: Vec<String> = blockers.iter().map(|blocker| blocker.origin.to_string()).collect();
        let times: Vec<String> = blockers.iter().map(|blocker| blocker.hlc.to_string()).collect();
        let row_keys: Vec<String> = blockers.iter().map(|blocker| json(&blocker.row_key)).collect();
        let rival_keys: Vec<String> = blockers.iter().map(|blocker| json(&blocker.blocker_key)).collect();
        let parameters: [Typed<'_>; 8] = [
            (&table.schema, Type::TEXT),
            (&table.name, Type::TEXT),
            (&rows, Type::BYTEA_ARRAY),
            (&others, Type::BYTEA_ARRAY),
            (&row_keys, Type::TEXT_ARRAY),
            (&rival_keys, Type::TEXT_ARRAY),
            (&origins, Type::TEXT_ARRAY),
            (&times, Type::TEXT_ARRAY),
        ];
        self.run("note rivals of displaced rows", PUT_RIVALS_SQL, &parameters)
            .await?;
        Ok(())
    }

    /// Deletes pairs of a displaced row and its blocker from `synapse.rivals`. Returns how many there were.
    ///
    /// # Errors
    /// What the server says.
    pub async fn remove_rivals(&mut self, table: &Table, pairs: &[(KeyHash, KeyHash)]) -> Result<u64> {
        let rows: Vec<&[u8]> = pairs.iter().map(|(row, _)| &row.0[..]).collect();
        let others: Vec<&[u8]> = pairs.iter().map(|(_, blocker)| &blocker.0[..]).collect();
        let parameters: [Typed<'_>; 4] = [
            (&table.schema, Type::TEXT),
            (&table.name, Type::TEXT),
            (&rows, Type::BYTEA_ARRAY),
            (&others, Type::BYTEA_ARRAY),
        ];
        self.run("forget rivals of displaced rows", REMOVE_RIVALS_SQL, &parameters)
            .await
    }
}
