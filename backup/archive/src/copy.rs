//! Copies an archive to a second place: each object that is missing there.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use synapse_backup_catalog::Object;
use synapse_backup_store::{self as store, Store};

use crate::{Archive, Result};

/// Bytes that are read at once.
const PART_BYTES: u64 = 8 << 20;
/// How many objects are copied at the same time: enough to hide the latency of both stores.
const OBJECTS: usize = 4;

/// What a copy has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// Objects that were missing in the copy and are there now.
    pub objects: usize,
    /// The bytes of these objects.
    pub bytes: u64,
}

/// Copies the objects that `to` lacks. In `to` it deletes only pieces of segments that are complete now, and replaces
/// only [`Object::Heard`] and [`Object::Retired`]. If it is interrupted, it leaves whole objects, and the next call
/// goes on.
///
/// # Errors
/// [`crate::Error::OtherCluster`] when `to` has another cluster's archive; whatever one of the stores fails with.
pub async fn copy(from: &Archive, to: Store, told: &(dyn Fn(Copied, u64) + Send + Sync)) -> Result<Copied> {
    let to = Archive::of(to, from.identity()).await?;
    let there: BTreeMap<Object, u64> = to.objects("").await?.into_iter().collect();
    let here: BTreeMap<Object, u64> = from.objects("").await?.into_iter().collect();
    let stands = |object: &Object| {
        let Object::Piece(piece) = object else { return false };
        let segment = Object::Segment(piece.segment);
        here.contains_key(&segment) || there.contains_key(&segment)
    };
    let missing = here.iter().filter(|(object, _)| {
        !there.contains_key(object) && !stands(object) || matches!(object, Object::Heard(_) | Object::Retired(_))
    });
    let mut missing: Vec<(Object, u64)> = missing.map(|(object, bytes)| (*object, *bytes)).collect();
    missing.sort_by_key(|(object, _)| turn(object));
    let total = missing.iter().map(|(_, bytes)| bytes).sum();
    let mut copied = Copied::default();
    // An object that refers to others is copied after them.
    for turn in missing.chunk_by(|(a, _), (b, _)| turn(a) == turn(b)) {
        let mut under_way =
            stream::iter(turn.iter().map(|(object, bytes)| one(from, &to, *object, *bytes))).buffer_unordered(OBJECTS);
        while let Some(bytes) = under_way.try_next().await? {
            copied.objects += usize::from(bytes.is_some());
            copied.bytes += bytes.unwrap_or_default();
            told(copied, total);
        }
    }
    let replaced = there.keys().filter(|object| stands(object)).map(ToString::to_string);
    to.store().delete_all(replaced.collect()).await?;
    Ok(copied)
}

/// The place of an object in the order of copying.
fn turn(object: &Object) -> u8 {
    match object {
        Object::Identity | Object::History(_) => 0,
        Object::Segment(_) | Object::Piece(_) | Object::Pack { .. } => 1,
        Object::Databases(_) | Object::Kept(_) => 2,
        Object::Manifest(_) => 3,
        // These are of no use where the WAL before them is missing.
        Object::Heard(_) | Object::Retired(_) | Object::Point { .. } => 4,
        Object::Unfinished(_) | Object::Refused(_) => 5,
    }
}

/// Copies an object, and returns its size. `None` for an object that was deleted meanwhile, that only its writer needs,
/// or that is replaced each time.
async fn one(from: &Archive, to: &Archive, object: Object, bytes: u64) -> Result<Option<u64>> {
    let path = object.to_string();
    if matches!(object, Object::Unfinished(_) | Object::Refused(_)) {
        return Ok(None);
    }
    if matches!(object, Object::Heard(_) | Object::Retired(_)) {
        let text = from.store().get(&path).await?;
        to.store().replace(&path, text).await?;
        return Ok(None);
    }
    match parts(from.store(), to.store(), &path, bytes).await {
        Ok(()) => Ok(Some(bytes)),
        // Pieces are deleted when their segment is complete, and backups by `prune`, which deletes manifests first.
        Err(store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn parts(from: &Store, to: &Store, path: &str, bytes: u64) -> Result<(), store::Error> {
    let mut writer = to.writer(path).await?;
    let mut at = 0;
    while at < bytes {
        let upto = bytes.min(at + PART_BYTES);
        writer.write(from.get_range(path, at..upto).await?).await?;
        at = upto;
    }
    // Another process that copies may have stored the object first.
    writer.finish().await.map(|_| ())
}
