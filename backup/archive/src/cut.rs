//! Looks into the few files of a backup without which no server starts.

use std::collections::btree_map::{BTreeMap, Entry};

use synapse_backup_catalog::{CutFile, Manifest, PackedFrame, decompress};

use crate::{Archive, Error, Result};

/// The files of a backup that are not whole. `manifest` must have passed [`Manifest::check`].
///
/// # Errors
/// [`Error::Object`] when a frame is damaged, [`Error::Store`].
pub async fn cut_files(archive: &Archive, manifest: &Manifest) -> Result<Vec<CutFile>> {
    let (mut cut, mut frames) = (Vec::new(), BTreeMap::new());
    for file in manifest.files.iter().filter(|file| CutFile::can_be(&file.path)) {
        let length = |bytes: u64| usize::try_from(bytes).expect("addresses have 64 bits");
        let mut contents = Vec::new();
        for extent in &file.extents {
            let frame = match frames.entry(extent.frame) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(frame(archive, manifest, &manifest.frames[extent.frame as usize]).await?)
                }
            };
            contents.resize(length(extent.at), 0);
            contents.extend_from_slice(&frame[extent.from as usize..][..extent.bytes as usize]);
        }
        contents.resize(length(file.bytes), 0);
        cut.extend(CutFile::find(&file.path, &contents));
    }
    Ok(cut)
}

/// Reads a frame of a backup, and checks it.
pub(crate) async fn frame(archive: &Archive, manifest: &Manifest, frame: &PackedFrame) -> Result<Vec<u8>> {
    let object = manifest.packs[frame.pack as usize].object();
    let range = frame.offset..frame.offset + u64::from(frame.stored);
    let stored = archive.store().get_range(&object.to_string(), range).await?;
    decompress(&stored, frame.crc, frame.bytes as usize).map_err(|source| Error::Object { object, source })
}
