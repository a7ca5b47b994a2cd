//! Records about the WAL itself (`access/rmgrdesc/xlogdesc.c`).

use super::ShowTime;
use crate::control::{Checkpoint, Control, ParameterChange};
use crate::{Error, Record};

pub(super) fn describe(record: &Record<'_>, time: ShowTime<'_>) -> Result<String, Error> {
    Ok(Control::read(record)?.map_or(String::new(), |control| of_control(&control, time)))
}

fn of_control(control: &Control<'_>, time: ShowTime<'_>) -> String {
    match control {
        Control::Checkpoint(checkpoint) => of_checkpoint(checkpoint),
        Control::CheckpointRedo { wal_level } => format!("wal_level {wal_level}"),
        Control::NextOid(oid) => oid.to_string(),
        Control::Switch => String::new(),
        Control::BackupEnd { start } => start.to_string(),
        Control::ParameterChange(change) => of_parameters(change),
        Control::RestorePoint(point) => String::from_utf8_lossy(point.name).into_owned(),
        Control::FullPageWrites { on } => on.to_string(),
        Control::EndOfRecovery(end) => {
            let wal_level = end.wal_level.map_or(String::new(), |wal| format!("; wal_level {wal}"));
            format!(
                "tli {}; prev tli {}; time {}{wal_level}",
                end.timeline,
                end.previous_timeline,
                time(end.time)
            )
        }
        Control::OverwriteContrecord { overwritten, time: at } => format!("lsn {overwritten}; time {}", time(*at)),
    }
}

fn of_checkpoint(c: &Checkpoint) -> String {
    let wal_level = c.wal_level.map_or(String::new(), |wal| format!("wal_level {wal}; "));
    format!(
        "redo {}; tli {}; prev tli {}; fpw {}; {wal_level}xid {}:{}; oid {}; multi {}; offset {}; oldest xid {} in DB {}; \
         oldest multi {} in DB {}; oldest/newest commit timestamp xid: {}/{}; oldest running xid {}; {}",
        c.redo,
        c.timeline,
        c.previous_timeline,
        c.full_page_writes,
        c.next_xid_epoch,
        c.next_xid,
        c.next_oid,
        c.next_multi,
        c.next_multi_offset,
        c.oldest_xid,
        c.oldest_xid_database,
        c.oldest_multi,
        c.oldest_multi_database,
        c.oldest_commit_ts_xid,
        c.newest_commit_ts_xid,
        c.oldest_active_xid,
        c.kind,
    )
}

fn of_parameters(change: &ParameterChange) -> String {
    let on = |is_on| if is_on { "on" } else { "off" };
    format!(
        "max_connections={} max_worker_processes={} max_wal_senders={} max_prepared_xacts={} max_locks_per_xact={} \
         wal_level={} wal_log_hints={} track_commit_timestamp={}",
        change.max_connections,
        change.max_worker_processes,
        change.max_wal_senders,
        change.max_prepared_transactions,
        change.max_locks_per_transaction,
        change.wal_level,
        on(change.wal_log_hints),
        on(change.track_commit_timestamp),
    )
}
