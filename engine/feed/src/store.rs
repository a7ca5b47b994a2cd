//! The replicated tables of `main` that have the feeds and their rounds.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_context::sql;
use synapse_engine_writer::Tenure;
use synapse_shard_feed::Round;
use synapse_wal_types::Lsn;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use crate::error::Error;
use crate::node::Node;

const FEEDS: &str = "SELECT name, publications, confirmed, is_temporary, is_active, lost, coalesce(extract(epoch FROM now() - \
    (SELECT made FROM synapse.feed_rounds WHERE ends > confirmed ORDER BY ends LIMIT 1))::float8, 0) FROM synapse.feeds ORDER BY name";
/// The round that the slowest feed has confirmed last stays, because it says what journals have to keep. The last version
/// of a publication stays too, because the other nodes' copies follow it.
const TRIM: &str = "DELETE FROM synapse.feed_rounds WHERE ends < coalesce((SELECT max(ends) FROM synapse.feed_rounds \
        WHERE ends <= (SELECT min(confirmed) FROM synapse.feeds WHERE lost IS NULL)), 9223372036854775807); \
    DELETE FROM synapse.feed_publications p WHERE EXISTS (SELECT FROM synapse.feed_publications \
        WHERE name = p.name AND version > p.version AND (NOT EXISTS (TABLE synapse.feeds) \
            OR version <= (SELECT published FROM synapse.feed_rounds ORDER BY ends LIMIT 1)))";
/// A sender reads so many rounds at a time.
const ROUNDS: &str = "SELECT round FROM synapse.feed_rounds WHERE ends > $1 AND ends <= $2 ORDER BY ends LIMIT 32";
const BEFORE: &str = "SELECT round FROM synapse.feed_rounds WHERE ends <= $1 ORDER BY ends DESC LIMIT 1";

/// A change feed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Feed {
    /// Its consumer names it as the slot.
    pub name: String,
    /// Those that it was created with, or that its consumer has asked for last.
    pub publications: Vec<String>,
    /// How far its consumer has confirmed the changes.
    #[serde(serialize_with = "to_text", deserialize_with = "of_text")]
    #[schemars(with = "String")]
    pub confirmed: Lsn,
    /// Whether it ends with its connection.
    pub temporary: bool,
    /// Whether a consumer reads it.
    pub active: bool,
    /// Why it cannot go on; null if it can.
    pub lost: Option<String>,
    /// The age of the oldest change that is not confirmed.
    pub lag_seconds: f64,
    /// Why it gets no new changes at the moment; null if it does.
    pub waits: Option<String>,
}

/// A session in which no trigger of ours refuses a write.
#[derive(Debug)]
pub(crate) struct Store(pub(crate) Client);

fn to_text<S: serde::Serializer>(position: &Lsn, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(position)
}

fn of_text<'a, D: serde::Deserializer<'a>>(text: D) -> Result<Lsn, D::Error> {
    String::deserialize(text)?.parse().map_err(serde::de::Error::custom)
}

fn number(position: Lsn) -> i64 {
    i64::try_from(position.0).unwrap_or(i64::MAX)
}

impl Store {
    pub(crate) async fn open(node: &Arc<Node>) -> Result<Self, Error> {
        let session = sql::connect(&node.shared, "feed").await?;
        let settings = format!("{}; SET lock_timeout = '5s'", sql::WITHOUT_TRIGGERS);
        session.batch_execute(&settings).await?;
        Ok(Store(session))
    }

    /// Commits what `write` does, and returns when a quorum has it. After an error the session is of no use.
    pub(crate) async fn commit<T>(
        &self,
        tenure: &Tenure,
        write: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.0.batch_execute("BEGIN").await?;
        let written = write.await?;
        tenure.commit(&self.0).await?;
        Ok(written)
    }

    pub(crate) async fn feeds(&self) -> Result<Vec<Feed>, Error> {
        let feed = |row: &Row| Feed {
            name: row.get(0),
            publications: row.get(1),
            confirmed: Lsn(row.get::<_, i64>(2).cast_unsigned()),
            temporary: row.get(3),
            active: row.get(4),
            lost: row.get(5),
            lag_seconds: row.get(6),
            waits: None,
        };
        Ok(self.0.query_typed(FEEDS, &[]).await?.iter().map(feed).collect())
    }

    pub(crate) async fn put(&self, feed: &Feed) -> Result<(), Error> {
        let sql = "INSERT INTO synapse.feeds VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT (name) DO UPDATE \
            SET (publications, confirmed, is_active, lost) = ($2, $3, $5, $6)";
        let values: [(&(dyn ToSql + Sync), Type); 6] = [
            (&feed.name, Type::TEXT),
            (&feed.publications, Type::TEXT_ARRAY),
            (&number(feed.confirmed), Type::INT8),
            (&feed.temporary, Type::BOOL),
            (&feed.active, Type::BOOL),
            (&feed.lost, Type::TEXT),
        ];
        Ok(self.0.execute_typed(sql, &values).await.map(drop)?)
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Error> {
        let sql = "DELETE FROM synapse.feeds WHERE name = $1";
        Ok(self.0.execute_typed(sql, &[(&name, Type::TEXT)]).await.map(drop)?)
    }

    /// Deletes the rounds and the versions of publications that no feed needs.
    pub(crate) async fn trim(&self) -> Result<(), Error> {
        Ok(self.0.batch_execute(TRIM).await?)
    }

    /// It fails if another round begins there.
    pub(crate) async fn insert(&self, round: &Round) -> Result<(), Error> {
        let bytes = postcard::to_vec(round).expect("plain data always encodes");
        let values: [(&(dyn ToSql + Sync), Type); 4] = [
            (&number(round.first), Type::INT8),
            (&number(round.end), Type::INT8),
            (&round.reach.published.cast_signed(), Type::INT8),
            (&bytes, Type::BYTEA),
        ];
        let sql = "INSERT INTO synapse.feed_rounds VALUES ($1, $2, $3, now(), $4)";
        Ok(self.0.execute_typed(sql, &values).await.map(drop)?)
    }

    /// The next rounds that end after `after`, and not beyond `until`.
    pub(crate) async fn rounds(&self, after: Lsn, until: Lsn) -> Result<Vec<Round>, Error> {
        let (after, until) = (number(after), number(until));
        let rows = self
            .0
            .query_typed(ROUNDS, &[(&after, Type::INT8), (&until, Type::INT8)])
            .await?;
        rows.iter().map(round).collect()
    }

    /// The last round that ends at `position` or before.
    pub(crate) async fn round_before(&self, position: Lsn) -> Result<Option<Round>, Error> {
        let rows = self.0.query_typed(BEFORE, &[(&number(position), Type::INT8)]).await?;
        rows.first().map(round).transpose()
    }

    /// That of any publication. Lost feeds may have left some.
    pub(crate) async fn last_version(&self) -> Result<u64, Error> {
        let sql = "SELECT coalesce(max(version), 0) FROM synapse.feed_publications";
        Ok(self
            .0
            .query_typed_one(sql, &[])
            .await?
            .try_get::<_, i64>(0)?
            .cast_unsigned())
    }

    /// Has all nodes of `main` keep the publications alike. A feed must be able to read these.
    pub(crate) async fn share(&self, tenure: &Tenure, names: &[String]) -> Result<(), Error> {
        self.0.batch_execute("BEGIN").await?;
        match self.note_publications(names).await? {
            true => Ok(tenure.commit(&self.0).await?),
            false => Ok(self.0.batch_execute("COMMIT").await?),
        }
    }

    /// Returns whether the open transaction has written.
    pub(crate) async fn note_publications(&self, names: &[String]) -> Result<bool, Error> {
        let sql = "SELECT synapse.share_publications($1), pg_current_xact_id_if_assigned() IS NOT NULL";
        let row = match self.0.query_typed_one(sql, &[(&names, Type::TEXT_ARRAY)]).await {
            Err(error) if error.code() == Some(&SqlState::FEATURE_NOT_SUPPORTED) => {
                let hint = "use a publication of your own, without row filters and lists of columns";
                return Err(Error::unsupported(
                    format!("the publication {}", names.join(" or ")),
                    hint,
                ));
            }
            row => row?,
        };
        let missing: Option<String> = row.try_get(0)?;
        missing.map_or(Ok(row.try_get(1)?), |it| Err(Error::NoPublication(it)))
    }
}

fn round(row: &Row) -> Result<Round, Error> {
    postcard::from_bytes(row.try_get(0)?).map_err(|error| Error::Unreadable(format!("{error:?}")))
}
