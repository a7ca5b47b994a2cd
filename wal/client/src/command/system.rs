use bytes::Bytes;
use postgres_protocol::escape::escape_identifier;
use synapse_wal_types::{Lsn, SystemId, TimelineId};

use super::slot::parsed;
use crate::connection::Connection;
use crate::error::Error;

/// The answer to `IDENTIFY_SYSTEM`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemIdentity {
    /// The system identifier, which a server shares with its physical copies.
    pub system: SystemId,
    /// The timeline that the server writes, or replays, now.
    pub timeline: TimelineId,
    /// The end of what the server has flushed.
    pub flushed: Lsn,
    /// The connection's database; `None` in a physical session.
    pub database: Option<String>,
}

/// The answer to `TIMELINE_HISTORY`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimelineHistory {
    /// The file's name, like `00000002.history`.
    pub file_name: String,
    /// The file's bytes. The names of restore points in it have whatever encoding they were written in.
    pub content: Bytes,
}

impl Connection {
    /// `IDENTIFY_SYSTEM`.
    ///
    /// # Errors
    /// As [`Connection::query`].
    pub async fn identify_system(&mut self) -> Result<SystemIdentity, Error> {
        let wrong = Error::of_result("IDENTIFY_SYSTEM");
        let rows = self.rows("IDENTIFY_SYSTEM").await?;
        let [row] = <[_; 1]>::try_from(rows).map_err(|_| wrong("one row"))?;
        let [system, timeline, flushed, database] = <[_; 4]>::try_from(row).map_err(|_| wrong("four columns"))?;
        Ok(SystemIdentity {
            system: SystemId(parsed(system).ok_or(wrong("a number as system identifier"))?),
            timeline: TimelineId(parsed(timeline).ok_or(wrong("a number as timeline"))?),
            flushed: parsed(flushed).ok_or(wrong("a log position"))?,
            database,
        })
    }

    /// `SHOW`: the value of one parameter.
    ///
    /// # Errors
    /// As [`Connection::query`]; 42704 for an unknown parameter.
    pub async fn show(&mut self, parameter: &str) -> Result<String, Error> {
        let wrong = Error::Result {
            command: "SHOW",
            expected: "one value",
        };
        let rows = self.rows(&format!("SHOW {}", escape_identifier(parameter))).await?;
        rows.into_iter().flatten().next().flatten().ok_or(wrong)
    }

    /// `TIMELINE_HISTORY`: the history file of this timeline. Timeline 1 has none (58P01).
    ///
    /// # Errors
    /// As [`Connection::query`].
    pub async fn timeline_history(&mut self, timeline: TimelineId) -> Result<TimelineHistory, Error> {
        let wrong = Error::of_result("TIMELINE_HISTORY");
        let rows = self
            .query(&format!("TIMELINE_HISTORY {timeline}"))
            .await?
            .pop()
            .unwrap_or_default()
            .rows;
        let [row] = <[_; 1]>::try_from(rows).map_err(|_| wrong("one row"))?;
        let [Some(file_name), Some(content)] = <[_; 2]>::try_from(row).map_err(|_| wrong("two columns"))? else {
            return Err(wrong("two values"));
        };
        let file_name = String::from_utf8(file_name.into()).map_err(|_| wrong("a file name in UTF-8"))?;
        Ok(TimelineHistory { file_name, content })
    }
}
