use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use serde_json::{Value, json};
use synapse_backup_archive::Archive;
use synapse_backup_catalog::Object;
use synapse_backup_restore::{Window, lineage, windows};
use synapse_bin_backup::{Place, checked};
use synapse_bin_console::{Output, explain};
use synapse_wal_types::PgTimestamp;

use crate::list::{moment, of_window};

/// How late a backup's last WAL may come. Segments may be archived only when they are full, or after `archive_timeout`.
const WAL_LATE: Duration = Duration::from_secs(60 * 60);
/// How recent a refusal must be to count. If `archive_command` fails, a server tries again every minute.
const REFUSED_LATELY: Duration = Duration::from_secs(10 * 60);

/// Says from when to when the server can be restored. For the store of a cluster it does so for each node.
#[derive(Args)]
pub(crate) struct Info {
    #[command(flatten)]
    place: Place,
    /// Exit with 1 when the newest WAL is older than this, like 10min: for monitoring
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    max_age: Option<Duration>,
    /// Exit with 1 when the newest backup is older than this, like 25h
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    max_backup_age: Option<Duration>,
}

/// What is said of one archive.
struct Described {
    data: Value,
    text: String,
    is_well: bool,
}

impl Info {
    pub(crate) async fn run(self, output: Output) -> anyhow::Result<ExitCode> {
        let folders = self.place.folders().await?;
        if folders.is_empty() {
            let Described { data, text, is_well } = self.describe(&self.place).await?;
            output.print(&data, || text)?;
            return Ok(checked(is_well));
        }
        let mut all = Vec::new();
        for folder in folders {
            let place = self.place.at(&folder.url(&self.place.store));
            // An operator may have deleted the folder of an old node.
            let mut one = self.describe(&place).await.unwrap_or_else(|error| Described {
                data: json!({ "problems": [explain(&error)] }),
                text: format!("WRONG: {}\n", explain(&error)),
                is_well: false,
            });
            one.data["store"] = place.store.to_string().into();
            one.text = format!("{}\n{}", folder.owner(), one.text);
            all.push(one);
        }
        let data = json!({ "archives": Vec::from_iter(all.iter().map(|it| &it.data)) });
        output.print(&data, || Vec::from_iter(all.iter().map(|it| &*it.text)).join("\n"))?;
        Ok(checked(all.iter().all(|it| it.is_well)))
    }

    async fn describe(&self, place: &Place) -> anyhow::Result<Described> {
        let archive = place.archive().await?;
        let windows = windows(&archive).await?;
        // Windows of servers that the cluster has abandoned do not say whether it is backed up now.
        let usable = || windows.iter().filter(|window| window.until.is_some() && window.lives);
        let last = usable().next_back();
        // The first backup from which WAL leads to the newest moment. No WAL leads on after a gap, or after a backup
        // that is only kept for good.
        let first = usable().find(|window| last.is_some_and(|last| window.end >= last.end));
        let until = usable().filter_map(|window| window.until).max();
        let (wal_age, backup_age) = (until.map(age), last.map(|window| age(window.from)));
        let mut wrong = self.too_old(wal_age, backup_age);
        wrong.extend(of_backups(&windows, last));
        wrong.extend(of_servers(&archive).await?);
        let identity = archive.identity();
        let data = json!({
            "system": identity.system, "version": identity.major, "backups": windows.len(),
            "from": first.map(|window| moment(window.from)), "until": until.map(moment),
            "wal_age_seconds": wal_age.map(|age| age.as_secs()), "backup_age_seconds": backup_age.map(|age| age.as_secs()),
            "gaps": usable().filter(|window| window.gap.is_some()).map(of_window).collect::<Vec<_>>(), "problems": wrong,
        });
        let mut text = format!(
            "cluster {}, PostgreSQL {}, in {}\n",
            identity.system, identity.major, place.store
        );
        let until = until.map_or_else(String::new, moment);
        if let Some(first) = first {
            text += &format!("restorable from {} to {until}\n", moment(first.from));
        }
        for (window, gap) in usable().filter_map(|window| Some((window, window.gap?))) {
            text += &format!(
                "GAP: WAL is missing from {} to {}: backup {} leads no further than to {}\n",
                gap.start,
                gap.end,
                window.backup,
                window.until.map_or_else(String::new, moment)
            );
        }
        wrong.iter().for_each(|wrong| text += &format!("WRONG: {wrong}\n"));
        Ok(Described {
            data,
            text,
            is_well: wrong.is_empty(),
        })
    }

    fn too_old(&self, wal: Option<Duration>, backup: Option<Duration>) -> Vec<String> {
        let is_old =
            |age: Option<Duration>, most: Option<Duration>| most.is_some_and(|most| age.is_none_or(|age| age > most));
        let wal = is_old(wal, self.max_age).then_some("the newest WAL is too old");
        let backup = is_old(backup, self.max_backup_age).then_some("the newest backup is too old");
        wal.into_iter().chain(backup).map(str::to_owned).collect()
    }
}

/// The problem with the backups, if there is one. `last` is the window of the newest backup that can be restored.
fn of_backups(windows: &[Window], last: Option<&Window>) -> Option<String> {
    let Some(last) = last else {
        return Some(
            "nothing can be restored: no backup has its WAL and all its files; hint: wal-archive base".to_owned(),
        );
    };
    if last.gap.is_some() {
        let gap =
            "WAL is missing after the newest backup, and nothing after it can be restored; hint: take a backup now";
        return Some(gap.to_owned());
    }
    let newest = windows
        .iter()
        .filter(|window| window.lives)
        .max_by_key(|window| window.backup);
    let is_broken = newest.is_some_and(|newest| newest.until.is_none() && age(newest.from) > WAL_LATE);
    is_broken.then(|| "the newest backup cannot be restored: a file or its WAL is missing".to_owned())
}

/// Problems with the servers that write into the archive.
async fn of_servers(archive: &Archive) -> anyhow::Result<Vec<String>> {
    let rivals = lineage(archive).await?.at(None).err();
    let mut wrong: Vec<String> = rivals.map(|rivals| rivals.to_string()).into_iter().collect();
    for timeline in archive.coverage().await?.timelines() {
        let refused = archive.heard(Object::Refused(timeline)).await?;
        if refused.is_some_and(|refused| age(refused.time) < REFUSED_LATELY) {
            wrong.push(format!(
                "a server was refused because its WAL differs from the archive's: it and a clone of it both write \
                 timeline {timeline}; hint: see docs/reference/archive.md#a-clone-of-the-server"
            ));
        }
    }
    Ok(wrong)
}

fn age(time: PgTimestamp) -> Duration {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let then = Duration::from_micros(u64::try_from(time.unix_micros()).unwrap_or(0));
    now.saturating_sub(then)
}
