use std::collections::BTreeSet;

use synapse_wal_types::{Lsn, PgTimestamp};
use synapse_wal_xlog::TimelineHistory;

use crate::{BackupId, Lineage, Manifest, Object};

/// The retention policy of an archive. A backup is kept with everything that it needs: packs of earlier backups, and
/// the WAL from its start on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keep {
    /// How many of the newest backups are kept at least. 0 counts as 1, because nothing can be restored from an
    /// archive without a backup.
    pub backups: usize,
    /// Every moment since this time can still be restored. This needs the backups
    /// since then, and the last one before.
    pub since: Option<PgTimestamp>,
}

impl Keep {
    /// The backups to keep out of all complete ones, latest WAL position first. They are sorted by WAL position, so
    /// that a wrong clock during one of them does no harm.
    #[must_use]
    pub fn backups<'a>(&self, complete: &'a [Manifest], lineage: &Lineage) -> Vec<&'a Manifest> {
        let mut newest_first: Vec<&Manifest> = complete.iter().collect();
        newest_first.sort_unstable_by_key(|manifest| std::cmp::Reverse((manifest.start, manifest.timeline)));
        let on = |history: &TimelineHistory| -> Vec<&'a Manifest> {
            let of_line = newest_first.iter().filter(|manifest| manifest.is_on(history));
            of_line.copied().collect()
        };
        let lived = lineage.lived();
        let mut kept: BTreeSet<BackupId> = BTreeSet::new();
        let rivals = lineage.rivals().into_iter();
        for life in lived.first().map(|(life, _)| *life).into_iter().chain(rivals) {
            let newest = on(&life.history).into_iter().take(self.backups.max(1));
            kept.extend(newest.map(|manifest| manifest.id));
        }
        if let Some(since) = self.since {
            for (life, left) in lived {
                if left.is_some_and(|left| left <= since) {
                    break;
                }
                // The first moment of the window that lies on this timeline.
                let first = life.began.map_or(since, |began| began.max(since));
                for manifest in on(&life.history) {
                    kept.insert(manifest.id);
                    if manifest.stopped <= first {
                        break;
                    }
                }
            }
        }
        // If no backup lies on a known timeline, the newest ones are kept, because nothing can be restored from an
        // archive without a backup.
        if kept.is_empty() {
            kept.extend(
                newest_first
                    .iter()
                    .take(self.backups.max(1))
                    .map(|manifest| manifest.id),
            );
        }
        newest_first.retain(|manifest| kept.contains(&manifest.id));
        newest_first
    }

    /// The objects that no kept backup needs, in the order in which they must be deleted. Manifests come first, so
    /// that concurrent readers never find a backup without its packs. `unfinished` are the manifests of backups that
    /// are still being taken. Their packs are kept, too.
    #[must_use]
    pub fn unneeded(
        &self,
        complete: &[Manifest],
        unfinished: &[Manifest],
        objects: &[(Object, u64)],
        lineage: &Lineage,
    ) -> Vec<(Object, u64)> {
        let kept = self.backups(complete, lineage);
        let all = || kept.iter().copied().chain(unfinished);
        let Some(oldest) = all().map(|manifest| manifest.start).min() else {
            return Vec::new();
        };
        // A backup that is kept for good needs only the WAL that was written while it was taken, not what follows.
        let is_pinned = |manifest: &&Manifest| objects.iter().any(|(object, _)| *object == Object::Kept(manifest.id));
        let pinned: Vec<&Manifest> = complete.iter().filter(is_pinned).collect();
        let stays = || all().chain(pinned.iter().copied());
        let names: BTreeSet<BackupId> = stays().map(|manifest| manifest.id).collect();
        let packs: BTreeSet<Object> = stays()
            .flat_map(|manifest| &manifest.packs)
            .map(|pack| pack.object())
            .collect();
        let making: BTreeSet<BackupId> = unfinished.iter().map(|manifest| manifest.id).collect();
        let needed = |start: Lsn, end: Lsn| {
            let is_own = |manifest: &&Manifest| start < manifest.stop && end > manifest.start;
            end > oldest || pinned.iter().any(is_own)
        };
        let mut unneeded: Vec<(Object, u64)> = objects
            .iter()
            .filter(|(object, _)| match object {
                Object::Manifest(id) => !names.contains(id),
                Object::Databases(id) => !names.contains(id) && !making.contains(id),
                Object::Pack { backup, .. } => !packs.contains(object) && !making.contains(backup),
                Object::Segment(segment) => !needed(segment.start(), segment.end()),
                Object::Piece(piece) => !needed(piece.start(), piece.end()),
                Object::Point { time, .. } => all().all(|manifest| *time < manifest.started),
                Object::Identity
                | Object::Heard(_)
                | Object::Retired(_)
                | Object::Refused(_)
                | Object::History(_)
                | Object::Unfinished(_)
                | Object::Kept(_) => false,
            })
            .copied()
            .collect();
        unneeded.sort_by_key(|(object, _)| {
            let names_others = matches!(object, Object::Manifest(_));
            (!names_others, !matches!(object, Object::Pack { .. }))
        });
        unneeded
    }
}
