//! Reads rows that differ again until their state is settled.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::messages::RowKey;
use synapse_engine_context::shared::Shared;
use tokio::time::Instant;

use super::compare::{Between, Judged, Readings, Suspects, judge};
use super::plan::TablePlan;
use super::tell::{Step, Tell};
use super::{VerifyError, collect};
use crate::wait::{Reason, wait};

/// How long to wait for rows of one table that keep changing.
const SETTLE_MAX: Duration = Duration::from_secs(120);

/// Returns the suspects that really differ, with their last readings.
pub(crate) async fn recheck_differences(
    shared: &Arc<Shared>,
    plan: &TablePlan,
    mut suspects: Suspects,
    tell: &Tell,
) -> Result<Vec<(RowKey, Readings)>, VerifyError> {
    let deadline = Instant::now() + SETTLE_MAX;
    let mut different = Vec::new();
    let total = suspects.len() as u64;
    while !suspects.is_empty() {
        let unsettled = |rows: usize, why: String| VerifyError::Unsettled {
            table: plan.name.clone(),
            rows,
            why,
        };
        tell.progress(Step::Settling, total - suspects.len() as u64, total);
        // The wait asks for commit positions after the rows were read, so these positions cover everything that was
        // read.
        let waited = wait(shared, deadline.saturating_duration_since(Instant::now())).await;
        let between = match waited.reason {
            None => Between::Applied,
            Some(Reason::Stands) => Between::Stands,
            Some(Reason::Timeout) => return Err(unsettled(suspects.len(), waited.detail.unwrap_or_default())),
        };
        let (keys, first): (Vec<RowKey>, Vec<Readings>) = suspects.into_iter().unzip();
        let second = collect::readings(shared, plan, &keys).await?;
        suspects = Suspects::new();
        for ((key, first), second) in keys.into_iter().zip(first).zip(second) {
            match judge(&first, &second, between) {
                Judged::Equal => {}
                Judged::Different => different.push((key, second)),
                Judged::Moving => {
                    suspects.insert(key, second);
                }
            }
        }
        if !suspects.is_empty() && Instant::now() >= deadline {
            return Err(unsettled(suspects.len(), "they kept changing".to_owned()));
        }
    }
    Ok(different)
}
