//! How large and how busy a cell is.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::node::Node;

/// The server's statistics come seconds late, so transaction ids are counted for this time.
const SAMPLE: Duration = Duration::from_millis(250);
const NEXT_ID: &str = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text::int8";
const NOW: &str = "SELECT pg_database_size(current_database()), count(*) FROM pg_stat_activity \
    WHERE datname = current_database() AND backend_type = 'client backend' AND state <> 'idle' AND application_name NOT LIKE 'synapsed %'";

/// That of a cell's writer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Usage {
    /// The size of its database.
    pub bytes: u64,
    /// How many transactions write there in a second, by a sample of a quarter of a second.
    pub writes_per_second: u64,
    /// How many sessions have an open transaction.
    pub active: u64,
}

impl Usage {
    pub(crate) async fn of(node: &Node) -> Result<Usage, Error> {
        let session = node.session().await?;
        let next_id = async || session.query_typed_one(NEXT_ID, &[]).await?.try_get::<_, i64>(0);
        let (first, began) = (next_id().await?, Instant::now());
        let (now, ()) = tokio::join!(session.query_typed_one(NOW, &[]), sleep(SAMPLE));
        let (now, ids) = (now?, next_id().await?.abs_diff(first));
        let millis = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        node.keep(session);
        Ok(Usage {
            bytes: now.try_get::<_, i64>(0)?.unsigned_abs(),
            writes_per_second: ids * 1_000 / millis.max(1),
            active: now.try_get::<_, i64>(1)?.unsigned_abs(),
        })
    }
}
