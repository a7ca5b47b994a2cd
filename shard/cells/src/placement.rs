//! Reads, changes and holds the row of `synapse.placement`.

use synapse_shard_map::{Placement, ShardSet, Version};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::node::Node;

/// Without a row the version is 0.
const REPLACE: &str = "INSERT INTO synapse.placement AS p (cell, version, serves, moving, stage, source, after, target) \
    SELECT $1, $2, $3::bit(256), $4::bit(256), $5, $6, $7, $8 WHERE $9 = 0 OR EXISTS (SELECT FROM synapse.placement) \
    ON CONFLICT (only_row) DO UPDATE SET (version, serves, moving, stage, source, after, target) \
        = ($2, excluded.serves, excluded.moving, $5, $6, $7, $8) WHERE p.version = $9";
/// Both cells note a move, in the commit that gives or takes its shards (`Snapshot` in `shard/map`).
const NOTE: &str = "INSERT INTO synapse.past_commits (cell, digest) \
    SELECT CASE cell WHEN source THEN target ELSE source END, hashtextextended((source || ' ' || after) COLLATE \"C\", 0) \
      FROM synapse.placement WHERE version = $1 AND serves <> $2::bit(256) AND stage IS NOT NULL";
const HOLD: &str = "SELECT moving::text FROM synapse.placement WHERE version = $1 FOR SHARE";

/// This cell's placement.
pub(crate) async fn read(node: &Node) -> Result<Placement, Error> {
    let session = node.session().await?;
    let now = synapse_engine_writer::read_placement(&session).await?;
    node.keep(session);
    let cell = node.shared.cell();
    (now.cell == cell).then_some(now).ok_or(Error::ForeignPlacement {
        found: now.cell,
        own: cell,
    })
}

/// Returns false unless the placement has this version. The open transaction must not commit then.
pub(crate) async fn replace(session: &Client, version: Version, new: &Placement) -> Result<bool, Error> {
    let ongoing = new.moving.map(|(ongoing, _)| ongoing);
    let parameters = [
        (&new.cell.to_string() as _, Type::TEXT),
        (&new.version.0.cast_signed() as _, Type::INT8),
        (&new.serves.bits() as _, Type::TEXT),
        (
            &ongoing.map_or(ShardSet::EMPTY, |ongoing| ongoing.shards).bits() as _,
            Type::TEXT,
        ),
        (&new.moving.map(|(_, stage)| stage.to_string()) as _, Type::TEXT),
        (&ongoing.map(|ongoing| ongoing.id.source.to_string()) as _, Type::TEXT),
        (
            &ongoing.map(|ongoing| ongoing.id.after.0.cast_signed()) as _,
            Type::INT8,
        ),
        (&ongoing.map(|ongoing| ongoing.target.to_string()) as _, Type::TEXT),
        (&version.0.cast_signed() as _, Type::INT8),
    ];
    session
        .execute_typed(NOTE, &[parameters[8].clone(), parameters[2].clone()])
        .await?;
    Ok(session.execute_typed(REPLACE, &parameters).await? == 1)
}

/// Keeps the placement at this version until the transaction ends, and returns the moving shards. `None` if it has another.
pub(crate) async fn hold(session: &Client, version: Version) -> Result<Option<ShardSet>, Error> {
    let rows = session
        .query_typed(HOLD, &[(&version.0.cast_signed(), Type::INT8)])
        .await?;
    rows.first()
        .map(|row| Ok(ShardSet::of_bits(row.try_get(0)?)))
        .transpose()
}

/// The shards that this cell serves.
pub(crate) async fn served(session: &Client) -> Result<ShardSet, Error> {
    let row = session
        .query_typed_one("SELECT serves::text FROM synapse.present_placement", &[])
        .await?;
    Ok(ShardSet::of_bits(row.try_get(0)?))
}
