use std::str::FromStr;

use postgres_protocol::escape::escape_identifier;
use synapse_wal_types::{Lsn, SlotName, TimelineId};

use crate::connection::{Connection, ServerVersion};
use crate::error::Error;

/// How long a slot lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotLife {
    /// Until it is dropped.
    Permanent,
    /// Until the session ends or has an error, whichever comes first.
    Temporary,
}

/// What happens to the snapshot that a logical slot starts from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotSnapshot {
    /// The snapshot is exported for `SET TRANSACTION SNAPSHOT` in other sessions. It is valid until this session's next
    /// command.
    Export,
    /// There is no snapshot to use.
    None,
}

/// A logical slot to create; its plugin is `pgoutput`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogicalSlot {
    /// How long it lives.
    pub life: SlotLife,
    /// What happens to its snapshot.
    pub snapshot: SlotSnapshot,
}

/// A physical slot to create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PhysicalSlot {
    /// How long it lives.
    pub life: SlotLife,
    /// Whether the slot keeps WAL from now on. Otherwise it does so from the first connection on.
    pub reserve_wal: bool,
}

/// A slot that has just been created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedSlot {
    /// The earliest position from which the slot streams; zero for a physical slot.
    pub consistent_point: Lsn,
    /// The exported snapshot's name.
    pub snapshot: Option<String>,
}

/// A physical slot as `READ_REPLICATION_SLOT` sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotState {
    /// The slot keeps WAL from this position on; `None` if it keeps none.
    pub restart: Option<Lsn>,
    /// The timeline of that position.
    pub timeline: Option<TimelineId>,
}

/// What to do about a slot that another session uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhileActive {
    /// Fail with [`Error::SlotActive`].
    Fail,
    /// Wait until it is released.
    Wait,
}

impl Connection {
    /// `CREATE_REPLICATION_SLOT … LOGICAL pgoutput`. It waits for every transaction that runs on the server.
    ///
    /// # Errors
    /// [`Error::SlotExists`], and as [`Connection::query`].
    pub async fn create_logical_slot(&mut self, name: &SlotName, slot: LogicalSlot) -> Result<CreatedSlot, Error> {
        let command = create_logical(name, slot, self.server_version());
        self.create_slot(&command).await
    }

    /// `CREATE_REPLICATION_SLOT … PHYSICAL`.
    ///
    /// # Errors
    /// [`Error::SlotExists`], and as [`Connection::query`].
    pub async fn create_physical_slot(&mut self, name: &SlotName, slot: PhysicalSlot) -> Result<CreatedSlot, Error> {
        let reserve = if slot.reserve_wal { " RESERVE_WAL" } else { "" };
        self.create_slot(&format!("{} PHYSICAL{reserve}", create(name, slot.life)))
            .await
    }

    async fn create_slot(&mut self, command: &str) -> Result<CreatedSlot, Error> {
        let wrong = Error::of_result("CREATE_REPLICATION_SLOT");
        let row = self.slot_row(command).await?.ok_or(wrong("one row"))?;
        let [_, point, snapshot, _] = <[_; 4]>::try_from(row).map_err(|_| wrong("four columns"))?;
        Ok(CreatedSlot {
            consistent_point: parsed(point).ok_or(wrong("a log position"))?,
            snapshot,
        })
    }

    /// `DROP_REPLICATION_SLOT`.
    ///
    /// # Errors
    /// [`Error::SlotMissing`], [`Error::SlotActive`], and as [`Connection::query`].
    pub async fn drop_slot(&mut self, name: &SlotName, active: WhileActive) -> Result<(), Error> {
        let wait = match active {
            WhileActive::Fail => "",
            WhileActive::Wait => " WAIT",
        };
        self.slot_row(&format!("DROP_REPLICATION_SLOT {}{wait}", quoted(name)))
            .await
            .map(|_| ())
    }

    /// `READ_REPLICATION_SLOT` (15 and later): a physical slot's state; `None` when there is no such slot.
    ///
    /// # Errors
    /// [`Error::Version`], and as [`Connection::query`]; a logical slot is an error of the server.
    pub async fn read_physical_slot(&mut self, name: &SlotName) -> Result<Option<SlotState>, Error> {
        const COMMAND: &str = "READ_REPLICATION_SLOT";
        let wrong = Error::of_result(COMMAND);
        self.server_version().needs(15, COMMAND)?;
        let row = self
            .slot_row(&format!("{COMMAND} {}", quoted(name)))
            .await?
            .ok_or(wrong("one row"))?;
        let [kind, restart, timeline] = <[_; 3]>::try_from(row).map_err(|_| wrong("three columns"))?;
        if kind.is_none() {
            return Ok(None);
        }
        let restart = parse(restart).map_err(|()| wrong("a log position"))?;
        let timeline = parse(timeline).map_err(|()| wrong("a timeline"))?.map(TimelineId);
        Ok(Some(SlotState { restart, timeline }))
    }

    /// The first row of a command that names a slot.
    async fn slot_row(&mut self, command: &str) -> Result<Option<Vec<Option<String>>>, Error> {
        Ok(self.rows(command).await.map_err(of_slot)?.into_iter().next())
    }
}

fn of_slot(error: Error) -> Error {
    if let Error::Server(server) = error {
        server.into_slot()
    } else {
        error
    }
}

/// A column's value, unless it is NULL or not of this type.
pub(super) fn parsed<T: FromStr>(text: Option<String>) -> Option<T> {
    text?.parse().ok()
}

fn parse<T: FromStr>(text: Option<String>) -> Result<Option<T>, ()> {
    text.map(|text| text.parse().map_err(|_| ())).transpose()
}

/// Quotes a slot's name. It may start with a digit, which the grammar accepts only in quotes.
pub(super) fn quoted(name: &SlotName) -> String {
    escape_identifier(name.as_str())
}

fn create(name: &SlotName, life: SlotLife) -> String {
    let temporary = match life {
        SlotLife::Permanent => "",
        SlotLife::Temporary => " TEMPORARY",
    };
    format!("CREATE_REPLICATION_SLOT {}{temporary}", quoted(name))
}

/// PostgreSQL 15 introduced the list of options in parentheses. Version 14 knows only the older keywords, which later
/// versions still accept.
pub(super) fn create_logical(name: &SlotName, slot: LogicalSlot, version: ServerVersion) -> String {
    let snapshot = match (slot.snapshot, version.major >= 15) {
        (SlotSnapshot::Export, true) => "(SNAPSHOT 'export')",
        (SlotSnapshot::None, true) => "(SNAPSHOT 'nothing')",
        (SlotSnapshot::Export, false) => "EXPORT_SNAPSHOT",
        (SlotSnapshot::None, false) => "NOEXPORT_SNAPSHOT",
    };
    format!("{} LOGICAL pgoutput {snapshot}", create(name, slot.life))
}
