//! The restored server's settings, for its recovery and for the time after it.

use std::path::Path;

use synapse_backup_catalog::Manifest;
use synapse_backup_catalog::target::{Stop, Target};
use synapse_backup_store::StoreUrl;
use synapse_wal_types::TimelineId;

use crate::command::{command, setting};
use crate::control::Control;
use crate::tree::CONTROL_UNFINISHED;
use crate::{Duties, Options, Result};

const BEGIN: &str = "# pitr-restore: begin";
const END: &str = "# pitr-restore: end";

/// The `recovery_end_command`, which the server runs in its data directory when recovery has ended. It removes the
/// recovery settings. A recovery target that stayed in the configuration would prevent standbys that are copied from
/// this server from starting.
const CLEAN_UP: &str = "sed '/^# pitr-restore: begin$/,/^# pitr-restore: end$/d' postgresql.auto.conf >postgresql.auto.conf.new \
                        && mv postgresql.auto.conf.new postgresql.auto.conf";

/// Settings that turn off the old server's duties, which a copy of it must not take over: archiving into the same
/// archive, waiting for the old server's standbys, receiving the changes of its subscriptions, and running its jobs.
const RELIEVED: [(&str, &str); 5] = [
    ("archive_mode", "off"),
    ("synchronous_standby_names", ""),
    ("max_logical_replication_workers", "0"),
    ("cron.launch_active_jobs", "off"),
    // Before 1.6, pg_cron has only this one.
    ("cron.max_running_jobs", "0"),
];

/// The configuration files that a backup lacks. They were outside of the data directory, and it could not read them.
pub(crate) fn lacking(manifest: &Manifest) -> Vec<&'static str> {
    let lacks = |name: &&str| manifest.files.iter().all(|file| file.path != *name);
    let all = ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"];
    all.into_iter().filter(lacks).collect()
}

/// Minimal configuration files, for those that are [`lacking`]. A server does not start without them.
pub(crate) fn minimal(directory: &Path) -> Result<[(&'static str, String); 3]> {
    let control = Control::read(&directory.join(CONTROL_UNFINISHED))?;
    let had = control
        .primary_had()
        .map(|(name, number)| format!("{name} = {number}\n"));
    let had: String = had.collect();
    Ok([
        (
            "postgresql.conf",
            format!(
                "# Written by pitr-restore: the old server's configuration is not in its data directory, and so not in the backup.\n{had}"
            ),
        ),
        (
            "pg_hba.conf",
            "# Written by pitr-restore: the old server's is not in the backup.\nlocal all all peer\n".to_owned(),
        ),
        (
            "pg_ident.conf",
            "# Written by pitr-restore: the old server's is not in the backup.\n".to_owned(),
        ),
    ])
}

/// The recovery settings for `postgresql.auto.conf`. That file is read last, and so takes precedence.
///
/// All other recovery targets are set to an empty string: a server refuses two targets, and one may be left from an
/// earlier recovery. These lines come first, because the server takes an empty target after another one for a second
/// target (`assign_recovery_target_time`, `access/transam/xlogrecovery.c`).
pub(crate) fn settings(options: &Options, url: &StoreUrl, stop: &Stop, timeline: Option<TimelineId>) -> Vec<String> {
    let restore = options.restore_command.clone().unwrap_or_else(|| {
        let words = [
            "wal-archive".to_owned(),
            "fetch".to_owned(),
            "--store".to_owned(),
            url.to_string(),
        ];
        command(words, "%f \"%p\"")
    });
    // Replayed records may change pages of databases whose files were not restored.
    let ignored = (!options.databases.is_empty()).then(|| ("ignore_invalid_pages", "on".to_owned()));
    let mut pairs = vec![
        ("restore_command", restore),
        ("recovery_end_command", CLEAN_UP.to_owned()),
        ("recovery_target", String::new()),
        ("recovery_target_name", String::new()),
        ("recovery_target_time", String::new()),
        ("recovery_target_xid", String::new()),
    ];
    match &options.primary {
        Some(primary) => pairs.extend([
            ("recovery_target_lsn", String::new()),
            ("recovery_target_timeline", "latest".to_owned()),
            ("primary_conninfo", primary.clone()),
        ]),
        None => pairs.extend([
            ("recovery_target_lsn", stop.last.to_string()),
            ("recovery_target_inclusive", "on".to_owned()),
            (
                "recovery_target_timeline",
                timeline.map_or_else(|| "current".to_owned(), |timeline| timeline.to_string()),
            ),
            ("recovery_target_action", options.action.to_string()),
        ]),
    }
    pairs.extend(ignored);
    pairs.iter().map(|(name, value)| setting(name, value)).collect()
}

/// By this setting `synapsectl cell restore` knows a restore point of all cells. The server knows only its position.
pub(crate) fn point(target: &Target, stop: &Stop) -> Option<String> {
    let Target::Name(name) = target else { return None };
    let name = str::from_utf8(name)
        .ok()
        .filter(|it| it.starts_with("synapse point "))?;
    Some(setting("synapse.restored_to", &format!("{name} at {}", stop.last)))
}

/// The settings that remain when recovery has ended.
pub(crate) fn lasting(options: &Options) -> Vec<String> {
    let relieved = match options.duties {
        Duties::Keep => &[][..],
        Duties::Leave => &RELIEVED[..],
    };
    let archives = options.archive_command.as_deref();
    let own = archives.map_or(&[][..], |_| &[("archive_mode", "on")]);
    let relieved = relieved
        .iter()
        .filter(|(name, _)| archives.is_none() || *name != "archive_mode");
    let lines = relieved.chain(own).map(|(name, value)| setting(name, value));
    lines
        .chain(archives.map(|command| setting("archive_command", command)))
        .collect()
}

/// Returns the file's text with our lines at its end. They replace those of an earlier restore. The
/// settings that remain come first.
pub(crate) fn edit(text: &str, lasting: &[String], settings: &[String]) -> String {
    let mut lines = Vec::new();
    let mut is_ours = false;
    for line in text.lines() {
        match line {
            BEGIN => is_ours = true,
            END => is_ours = false,
            _ if is_ours || lasting.iter().any(|ours| ours == line) => {}
            other => lines.push(other),
        }
    }
    let lasting = lasting.iter().map(String::as_str);
    let ours = settings.iter().map(String::as_str);
    let lines = lines.into_iter().chain(lasting).chain([BEGIN]).chain(ours).chain([END]);
    lines.map(|line| format!("{line}\n")).collect()
}

/// Returns the text with further settings before our section, so that they remain when recovery has ended. The server
/// has run with these values, and may not start with lower ones.
pub(crate) fn add(text: &str, settings: &[String]) -> String {
    let added = settings
        .iter()
        .filter(|line| !text.lines().any(|known| known == line.as_str()));
    let added: String = added.map(|line| format!("{line}\n")).collect();
    text.replace(&format!("{BEGIN}\n"), &format!("{added}{BEGIN}\n"))
}

#[cfg(test)]
mod tests;
