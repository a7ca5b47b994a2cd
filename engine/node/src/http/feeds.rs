//! The change feeds.

use std::sync::Arc;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_feed::{Error, Feed};
use synapse_wal_types::SlotName;

use super::failure::Failure;
use crate::daemon::Daemon;

#[derive(Serialize, JsonSchema)]
pub(crate) struct FeedList {
    feeds: Vec<Feed>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewFeed {
    /// Lower case letters, digits and underscores.
    name: String,
    /// All nodes of `main` keep these alike from now on.
    #[serde(default)]
    publications: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DroppedFeed {
    name: String,
}

pub(crate) async fn list(daemon: Arc<Daemon>) -> Result<Json<FeedList>, Failure> {
    answer(daemon.feeds.list().await)
}

pub(crate) async fn create(
    daemon: Arc<Daemon>,
    NewFeed { name, publications }: NewFeed,
) -> Result<Json<FeedList>, Failure> {
    name.parse::<SlotName>().map_err(Failure::usage)?;
    // A task of its own goes on when the client gives up. Otherwise the feed might lack its publications.
    let created = tokio::spawn(async move { daemon.feeds.create(name, publications).await }).await;
    answer(created.expect("creating a feed does not panic"))
}

pub(crate) async fn drop(daemon: Arc<Daemon>, DroppedFeed { name }: DroppedFeed) -> Result<Json<FeedList>, Failure> {
    answer(daemon.feeds.remove(name).await)
}

fn answer(feeds: Result<Vec<Feed>, Error>) -> Result<Json<FeedList>, Failure> {
    let feeds = feeds.map_err(|error| match error.to_string().split_once("; hint: ") {
        Some((why, hint)) => Failure::refused(why).hint(hint),
        None => Failure::refused(error),
    })?;
    Ok(Json(FeedList { feeds }))
}
