//! What can go wrong only when several sources feed one database.

use anyhow::{Context, bail};
use futures_util::future::try_join_all;

use super::named;
use super::source::{Source, TABLES};
use super::verify::digest;

/// `same` has the tables that come from the first source only.
pub(super) async fn obstacles(sources: &[Source], same: &[String]) -> anyhow::Result<Vec<String>> {
    let [first, _, ..] = sources else { return Ok(Vec::new()) };
    // A subscription checks no such constraint, and each source has checked only its own rows.
    let deferrable = format!(
        "SELECT name FROM ({TABLES}) AS t \
          WHERE is_published AND EXISTS (SELECT FROM pg_index WHERE indrelid = t.oid AND NOT indimmediate) ORDER BY 1"
    );
    let mut unchecked = first.names(&deferrable).await?;
    unchecked.retain(|it| !same.contains(it));
    let unchecked = (!unchecked.is_empty()).then(|| {
        format!(
            "rows of two sources could break a deferrable constraint of these tables: {}; hint: make it not deferrable until \
             the switch",
            named(&unchecked)
        )
    });
    Ok(unchecked.into_iter().chain(difference(sources, same).await?).collect())
}

/// Refuses to lose the rows that only a later source has.
pub(super) async fn require_same(sources: &[Source], same: &[String]) -> anyhow::Result<()> {
    match difference(sources, same).await? {
        Some(difference) => bail!("{difference}"),
        None => Ok(()),
    }
}

async fn difference(sources: &[Source], same: &[String]) -> anyhow::Result<Option<String>> {
    let mut differing = Vec::new();
    for table in same.iter().filter(|_| sources.len() > 1) {
        let digests = try_join_all(sources.iter().map(|it| digest(&it.client, table))).await;
        let digests = digests.with_context(|| format!("cannot compare {table} among the sources"))?;
        let others = sources.iter().zip(&digests).filter(|it| *it.1 != digests[0]);
        differing.extend(others.map(|it| format!("{table} on {}", it.0)));
    }
    Ok((!differing.is_empty()).then(|| {
        format!(
            "these tables come from {} only, and have other rows elsewhere: {}; hint: make them equal, and run this again",
            sources[0],
            named(&differing)
        )
    }))
}
