//! Reads the archives of all cells from their last restore point on, and finds where they fit together (decision 47).

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, bail, ensure};
use serde::Serialize;
use synapse_backup_catalog::Point;
use synapse_backup_catalog::target::{Moment, Side, Target};
use synapse_backup_restore::Options;
use synapse_bin_console::columns::{row, table};
use synapse_engine_identity::CellName;
use synapse_engine_node::Nameplate;
use synapse_shard_cells::{Noted, WalNotes};
use synapse_shard_map::ShardSet;
use synapse_shard_twophase::{Cut, Id, Logs, Note, Unmet};
use synapse_wal_types::Lsn;

use crate::Archives;
use crate::archives::Chosen;

/// A point is of no use if it was made at the very moment, or the disaster has met it.
const POINTS_MAX: usize = 3;

/// How far all cells are restored.
#[derive(Clone, Debug)]
pub enum Until {
    /// As far as their archives go.
    Latest,
    /// To this moment.
    Time(Moment),
    /// To the restore point with this name.
    Point(String),
}

/// The archives of all cells.
pub(crate) struct Survey {
    pub(crate) point: Point,
    pub(crate) cells: BTreeMap<CellName, Surveyed>,
}

/// That of one cell.
pub(crate) struct Surveyed {
    /// It would be restored as far as was asked for.
    pub(crate) chosen: Chosen,
    /// `None` if only the point can be restored.
    pub(crate) noted: Option<Noted>,
}

/// Where one cell stops.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Stop {
    pub(crate) cell: CellName,
    folder: String,
    /// Null for a point of version 0.2.0.
    shards: Option<usize>,
    end: String,
    last_commit: Option<String>,
    /// Why it leaves out commits that its archive has.
    early: Option<String>,
    #[serde(skip)]
    pub(crate) commits: Vec<Id>,
}

/// The cells that are needed, each with its archive.
pub(crate) struct Stops(pub(crate) Vec<(Stop, Chosen)>);

impl Until {
    pub(crate) const fn time(&self) -> Option<Moment> {
        match self {
            Until::Time(at) => Some(*at),
            Until::Latest | Until::Point(_) => None,
        }
    }
}

impl Survey {
    /// `None` if the cluster had no restore point by then, as one with a single cell. With `lost`, that cell's last point counts,
    /// and `until` is for that cell only.
    pub(crate) async fn take(
        archives: &Archives,
        (until, lost): (&Until, Option<CellName>),
        options: &Options,
    ) -> anyhow::Result<Option<Survey>> {
        let (all, mut failure) = (archives.nameplates().await?, None);
        for point in points(archives, &all, until, lost).await? {
            match Survey::from(archives, &all, point, (until, lost), options).await {
                Ok(survey) => return Ok(Some(survey)),
                Err(error) => _ = failure.get_or_insert(error),
            }
        }
        if let (Until::Point(name), None) = (until, &failure) {
            bail!("no archive has the restore point {name}; hint: `wal-archive points` lists those of one archive");
        }
        failure.map_or(Ok(None), Err)
    }

    async fn from(
        archives: &Archives,
        all: &[Nameplate],
        point: Point,
        (until, lost): (&Until, Option<CellName>),
        options: &Options,
    ) -> anyhow::Result<Survey> {
        let (mut cells, at_point) = (BTreeMap::new(), to(options, Target::Name(point.target.clone().into())));
        for (cell, marked) in marked(archives, all, &point).await? {
            let at = match until {
                Until::Point(_) => Some(Moment(point.time)),
                Until::Latest | Until::Time(_) => until.time().filter(|_| lost.is_none_or(|it| it == cell)),
            };
            if archives.folders.is_empty() {
                require_no_later_writer(all, cell, &point, at)?;
            }
            let in_cell = || format!("in cell {cell}");
            let chosen = archives.choose_among(marked, at, options.clone()).await;
            let chosen = chosen.with_context(in_cell)?;
            let first = archives.prepare(chosen.nameplate.clone(), at_point.clone()).await;
            let first = first.with_context(in_cell)?;
            if matches!(until, Until::Point(_)) {
                cells.insert(
                    cell,
                    Surveyed {
                        chosen: first,
                        noted: None,
                    },
                );
                continue;
            }
            let (from, mut notes) = (first.restore.stop().last, WalNotes::new(cell, point.target.clone()));
            ensure!(
                from <= chosen.restore.stop().last,
                "cell {cell} has no restore point before that moment"
            );
            chosen.restore.read_wal(from, |record| Ok(notes.read(record)?)).await?;
            cells.insert(
                cell,
                Surveyed {
                    chosen,
                    noted: notes.finish(),
                },
            );
        }
        Ok(Survey { point, cells })
    }

    /// `None` unless all cells have notes.
    pub(crate) fn logs(&self) -> Option<Logs> {
        let log = |(cell, it): (&CellName, &Surveyed)| Some((*cell, it.noted.as_ref()?.notes.clone()));
        self.cells.iter().map(log).collect()
    }

    /// A cell without shards is left out, unless it is `main`.
    pub(crate) async fn stops(self, archives: &Archives, options: &Options) -> anyhow::Result<Stops> {
        let (cut, mut all, mut served) = (self.logs().map(|logs| Cut::of(&logs)), Vec::new(), ShardSet::EMPTY);
        for (cell, Surveyed { mut chosen, noted }) in self.cells {
            let (target, early, shards) = match cut.as_ref().zip(noted) {
                Some((cut, noted)) => {
                    let (before, early) = first_left_out(cut, cell, &noted).unzip();
                    let kept = noted.serves.iter().rfind(|(at, _)| before.is_none_or(|it| *at < it.0));
                    (
                        before.map(|it| Target::Lsn(it, Side::Exclusive)),
                        early,
                        kept.map(|it| it.1),
                    )
                }
                None => {
                    let name = self
                        .point
                        .name
                        .clone()
                        .unwrap_or_else(|| Moment(self.point.time).to_string());
                    let early = format!("at the restore point {name}");
                    (Some(Target::Name(self.point.target.clone().into())), Some(early), None)
                }
            };
            served = served | shards.unwrap_or(ShardSet::ALL);
            if let Some(target) = target {
                chosen = archives.prepare(chosen.nameplate, to(options, target)).await?;
            }
            let stop = Stop {
                cell,
                folder: chosen
                    .nameplate
                    .as_ref()
                    .map(|it| it.folder.clone())
                    .unwrap_or_default(),
                shards: shards.map(ShardSet::count),
                end: chosen.restore.plan().end.clone(),
                last_commit: chosen.restore.last().map(|it| Moment(it).to_string()),
                commits: cut
                    .iter()
                    .flat_map(|it| it.commits.get(&cell))
                    .flatten()
                    .copied()
                    .collect(),
                early,
            };
            all.extend((cell.is_main() || stop.shards != Some(0)).then_some((stop, chosen)));
        }
        ensure!(
            served == ShardSet::ALL && all.iter().any(|(it, _)| it.cell.is_main()),
            "{} lacks the archives of a cell; hint: name the store that has the folders of all nodes, or follow \"Archives in several stores\" in the manual",
            archives.store
        );
        all.sort_by_key(|(it, _)| !it.cell.is_main());
        Ok(Stops(all))
    }
}

fn to(options: &Options, target: Target) -> Options {
    Options {
        target,
        ..options.clone()
    }
}

/// The newest first.
async fn points(
    archives: &Archives,
    all: &[Nameplate],
    until: &Until,
    lost: Option<CellName>,
) -> anyhow::Result<Vec<Point>> {
    let mut points = BTreeMap::new();
    let mut all = Vec::from_iter(all.iter().filter(|it| lost.is_none_or(|cell| cell.as_str() == it.cell)));
    if all.iter().any(|it| archives.folders.contains(&it.folder)) {
        all.retain(|it| archives.folders.contains(&it.folder));
    }
    for nameplate in all {
        // The archive of a node that has long gone may have been deleted.
        let Ok((archive, _)) = archives.archive(Some(nameplate)).await else {
            continue;
        };
        let wanted = match until {
            Until::Point(name) => vec![name.clone()],
            Until::Latest | Until::Time(_) => {
                let times = archive.point_times().await?.into_iter();
                let times = times.filter(|time| until.time().is_none_or(|at| *time <= at));
                Vec::from_iter(times.take(POINTS_MAX).map(|time| time.to_string()))
            }
        };
        for wanted in wanted {
            points.extend(archive.point(&wanted).await?.map(|it| (it.time, it)));
        }
    }
    let most = if matches!(until, Until::Point(_)) {
        1
    } else {
        POINTS_MAX
    };
    Ok(points.into_values().rev().take(most).collect())
}

/// The archives that list this point, by their cells. A name is not enough: restored nodes have those of the old ones.
async fn marked(
    archives: &Archives,
    all: &[Nameplate],
    point: &Point,
) -> anyhow::Result<BTreeMap<CellName, Vec<Nameplate>>> {
    let (mut cells, time) = (BTreeMap::<_, Vec<_>>::new(), Moment(point.time));
    for nameplate in all {
        let is_named = archives.folders.contains(&nameplate.folder);
        let mut lists = false;
        if point.nodes.contains(&nameplate.outline.node)
            && let Ok((archive, _)) = archives.archive(Some(nameplate)).await
        {
            lists = archive
                .point(&time.to_string())
                .await?
                .is_some_and(|it| it.target == point.target);
        }
        ensure!(
            lists || !is_named,
            "{} lacks the restore point of {time}; hint: name archives of one cluster, which ran at that time",
            nameplate.folder
        );
        if lists {
            cells
                .entry(nameplate.cell.parse()?)
                .or_default()
                .push(nameplate.clone());
        }
    }
    let has_cell = |it: &Nameplate| cells.keys().any(|cell: &CellName| cell.as_str() == it.cell);
    let lacks = |node: &&String| {
        let mut named = all.iter().filter(|it| it.outline.node == **node).peekable();
        named.peek().is_some() && !named.any(has_cell)
    };
    match point.nodes.iter().find(lacks) {
        Some(node) => bail!("no archive of the cell of {node} has the restore point of {time}"),
        None => Ok(cells),
    }
}

/// Such a node may be of a restored cluster, whose commits would be left out without a word.
fn require_no_later_writer(all: &[Nameplate], cell: CellName, point: &Point, at: Option<Moment>) -> anyhow::Result<()> {
    let until = at.map_or(i64::MAX, |it| it.0.unix_micros());
    let is_new = |it: &&Nameplate| it.began > point.time.unix_micros() && it.terms.iter().any(|term| *term <= until);
    if let Some(later) = all.iter().filter(|it| it.cell == cell.as_str()).find(is_new) {
        bail!(
            "{} has become the writer of cell {cell} after the last restore point, that of {}; hint: give an earlier --target-time, or name one of that cell's older archives with --folder",
            later.folder,
            Moment(point.time)
        );
    }
    Ok(())
}

/// The position of the first commit that a cell leaves out, and the reason.
fn first_left_out(cut: &Cut, cell: CellName, noted: &Noted) -> Option<(Lsn, String)> {
    let Some(&Unmet {
        position,
        note,
        lacking,
        ..
    }) = cut.stops.get(&cell)
    else {
        let why = "before its node has undone void commits, or rewritten a table of the schema synapse";
        return noted.end.map(|end| (end, why.to_owned()));
    };
    let what = match note {
        Note::Moved(..) => "a move of shards",
        Note::Decided(..) | Note::Committed(..) | Note::Stored(_) | Note::Dropped(_) => "a transaction",
    };
    Some((Lsn(position), format!("before {what} that cell {lacking} lacks")))
}

impl Stop {
    pub(crate) const fn is_early(&self) -> bool {
        self.early.is_some()
    }

    /// It is the same for all commands that have found this stop.
    pub(crate) fn position(&self) -> String {
        format!("{} {}", self.folder, self.end)
    }
}

/// The plan of all cells.
pub(crate) struct Overview<'a>(pub(crate) &'a [Stop]);

impl fmt::Display for Overview<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |it: &Stop| {
            let shards = it.shards.map_or_else(|| "?".to_owned(), |count| count.to_string());
            let last = it.last_commit.as_deref().unwrap_or("before its backup");
            row([
                it.cell.as_str(),
                &it.folder,
                &shards,
                last,
                it.early.as_deref().unwrap_or("where it was asked to"),
            ])
        };
        f.write_str(&table(
            ["CELL", "ARCHIVE", "SHARDS", "LAST COMMIT", "STOPS"],
            self.0.iter().map(line),
        ))
    }
}

/// Restored cells fit together if each shard has one, and each two have noted the same commits. `digests` is JSON.
pub(crate) fn require_fit<'a>(cells: impl IntoIterator<Item = [&'a str; 3]>) -> anyhow::Result<()> {
    let (mut served, mut count, mut digests) = (ShardSet::EMPTY, 0, BTreeMap::new());
    for [cell, serves, own] in cells {
        let serves = ShardSet::of_bits(serves);
        (served, count) = (served | serves, count + serves.count());
        digests.insert(cell, serde_json::from_str::<BTreeMap<String, i64>>(own)?);
    }
    let hint = "hint: restore to an earlier moment, or to a restore point";
    ensure!(
        served == ShardSet::ALL && count == served.count(),
        "the restored cells do not have each shard once; {hint}"
    );
    let digest = |of: &str, other: &str| digests.get(of).and_then(|it| it.get(other)).copied().unwrap_or(0);
    for (one, other) in digests
        .keys()
        .flat_map(|one| digests.keys().map(move |other| (one, other)))
    {
        ensure!(
            digest(one, other) == digest(other, one),
            "the restored cells {one} and {other} do not have the same transactions; {hint}"
        );
    }
    Ok(())
}
