//! Reads what a listing has found. Objects describe themselves, so a lost manifest can be derived from them.

use super::format::{self, FormatError, ensure};
use super::{ArchiveInfo, Entry, Footer, Manifest, ManifestRef, ObjectId, object};
use std::collections::BTreeMap;
use std::ops::Range;

/// The end of a file that is read first. Only a footer with many aborted transactions is longer.
pub const TAIL_BYTES: u64 = 16 << 10;

/// What the end of a file says about it.
#[derive(Debug)]
pub enum Contents {
    /// It has records.
    Object(Entry, Footer),
    /// It is a page of a manifest.
    Page(Manifest),
    /// It is the root of an archive's manifest.
    Root(ManifestRef, Manifest, ArchiveInfo),
    /// A tail of this size is needed.
    Longer(u64),
}

impl Contents {
    /// Decodes the end of a file that has `stored_bytes`.
    pub fn decode(id: ObjectId, stored_bytes: u64, tail: &[u8]) -> Result<Contents, FormatError> {
        if !format::has_magic(tail, object::MAGIC) {
            let (reference, manifest) = Manifest::describe(id, tail)?;
            return Ok(match manifest.archive {
                Some(info) => Contents::Root(reference, manifest, info),
                None => Contents::Page(manifest),
            });
        }
        let footer_bytes = format::frame_bytes(tail)?;
        let Some(start) = tail.len().checked_sub(footer_bytes) else {
            let is_first_read = tail.len() as u64 == TAIL_BYTES && (footer_bytes as u64) < stored_bytes;
            return ensure(is_first_read, "it is truncated").map(|()| Contents::Longer(footer_bytes as u64));
        };
        let (entry, footer) = Footer::describe(id, &tail[start..])?;
        ensure(entry.stored_bytes == stored_bytes, "it has the wrong size")?;
        Ok(Contents::Object(entry, footer))
    }
}

/// The adjacent objects that cover the most of `offsets` from their start on. The first may begin lower.
///
/// Abandoned uploads leave rivals for the same offsets. The later upload wins.
pub fn chain(objects: &[Entry], offsets: Range<i64>) -> Vec<Entry> {
    let is_inside = |it: &&Entry| offsets.start < it.offsets.end && it.offsets.end <= offsets.end;
    let sorted: BTreeMap<_, _> = objects
        .iter()
        .filter(is_inside)
        .map(|it| ((it.offsets.end, it.id.version, it.last_epoch, it.id), it))
        .collect();
    let mut by_end: BTreeMap<i64, &Entry> = BTreeMap::new();
    for object in sorted.into_values() {
        if object.offsets.start <= offsets.start || by_end.contains_key(&object.offsets.start) {
            by_end.insert(object.offsets.end, object);
        }
    }
    let backwards = std::iter::successors(by_end.values().next_back(), |it| by_end.get(&it.offsets.start));
    let mut found: Vec<Entry> = backwards.map(|it| Entry::clone(it)).collect();
    found.reverse();
    found
}
