//! A manifest: the objects of one copy of a partition, in offset order and without gaps.
//!
//! It is the root of an append-only tree. [`PAGE_ENTRIES`] entries of one height move into an immutable *page*, which
//! takes their place. An append therefore writes a few KiB, however long the log is.
//!
//! The holder of a [`ManifestRef`] stores a start offset beside it, and does not reference the objects and pages that end
//! at or below that offset. An archive removes such entries from the root; pages keep them.

use std::ops::Range;

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};

use super::format::{self, FormatError, Source, ensure};
use super::{GET_BYTES_MAX, IdSource, ObjectId, StoreRequest};

const MAGIC: [u8; 4] = *b"RLMF";
/// The entries in a page.
pub const PAGE_ENTRIES: usize = 16;
/// A higher page would cover more offsets than exist.
const HEIGHT_MAX: u8 = 16;
/// Keeps sums of sizes from overflowing.
const RECORD_BYTES_MAX: u64 = 1 << 60;

/// An object, or a page of further entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Where it is stored.
    pub id: ObjectId,
    /// 0 for an object. A page is higher than its entries.
    pub height: u8,
    /// The offsets that it covers.
    pub offsets: Range<i64>,
    /// Its size in the store.
    pub stored_bytes: u64,
    /// The size of the batches that it covers.
    pub record_bytes: u64,
    /// The leader epoch of the last batch.
    pub last_epoch: i32,
    /// The greatest timestamp.
    pub max_timestamp: i64,
}

impl Entry {
    /// The request that reads all of it.
    pub fn get(&self) -> StoreRequest {
        StoreRequest::Get { name: self.id.name(), range: Some(0..self.stored_bytes) }
    }

    /// The position of an object's footer.
    pub fn footer(&self) -> Range<u64> {
        self.record_bytes..self.stored_bytes
    }

    /// Decodes the page that this entry describes.
    pub fn decode_page(&self, bytes: &[u8]) -> Result<Vec<Entry>, FormatError> {
        let (_, entries, _) = decode(self.id, bytes)?;
        ensure(summarize(self.id, bytes.len(), &entries) == *self, "it differs from its manifest")?;
        Ok(entries)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        format::put_id(out, self.id);
        out.put_u8(self.height);
        out.put_i64(self.offsets.end);
        out.put_u64(self.stored_bytes);
        out.put_u64(self.record_bytes);
        out.put_i32(self.last_epoch);
        out.put_i64(self.max_timestamp);
    }

    fn decode(input: &mut &[u8], start: i64) -> Result<Entry, FormatError> {
        let entry = Entry {
            id: format::get_id(input)?,
            height: input.try_get_u8()?,
            offsets: start..input.try_get_i64()?,
            stored_bytes: input.try_get_u64()?,
            record_bytes: input.try_get_u64()?,
            last_epoch: input.try_get_i32()?,
            max_timestamp: input.try_get_i64()?,
        };
        ensure(start >= 0 && !entry.offsets.is_empty(), "an entry has invalid offsets")?;
        ensure(entry.height <= HEIGHT_MAX, "its pages are nested too deeply")?;
        let has_footer = entry.height > 0 || entry.record_bytes < entry.stored_bytes;
        ensure(has_footer && entry.stored_bytes <= GET_BYTES_MAX, "an entry has an invalid size")?;
        Ok(entry)
    }
}

/// A reference to a stored manifest. Its serialized form is part of the backup format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestRef {
    /// Where the manifest is stored.
    pub id: ObjectId,
    /// Its size in the store.
    pub bytes: u64,
    /// Identifies the copy. Only its newest committed manifest may be extended, so that one lists all its objects.
    pub copy: u64,
    /// The start offset of the first object.
    pub start: i64,
    /// The end offset of the last object.
    pub end: i64,
}

impl ManifestRef {
    /// The request that reads the manifest.
    pub fn get(&self) -> StoreRequest {
        StoreRequest::Get { name: self.id.name(), range: Some(0..self.bytes) }
    }
}

/// What the root of an archive's manifest adds, so that a topic can be restored without the cluster's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveInfo {
    /// The log start offset when it was written.
    pub log_start: i64,
    /// The writer's leader epoch.
    pub leader_epoch: i32,
    /// The topic's number of partitions.
    pub partitions: i32,
    /// When it was written, in ms since 1970.
    pub written_ms: i64,
}

impl ArchiveInfo {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_i64(self.log_start);
        out.put_i32(self.leader_epoch);
        out.put_i32(self.partitions);
        out.put_i64(self.written_ms);
    }

    fn decode(input: &mut &[u8]) -> Result<ArchiveInfo, FormatError> {
        Ok(ArchiveInfo {
            log_start: input.try_get_i64()?,
            leader_epoch: input.try_get_i32()?,
            partitions: input.try_get_i32()?,
            written_ms: input.try_get_i64()?,
        })
    }
}

/// The root of a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The partition.
    pub source: Source,
    /// `None` in a backup. Readers do not validate it.
    pub archive: Option<ArchiveInfo>,
    copy: u64,
    entries: Vec<Entry>,
}

impl Manifest {
    /// Starts a new copy of a partition.
    pub fn new(source: Source) -> Manifest {
        Manifest { source, archive: None, copy: 0, entries: Vec::new() }
    }

    /// Decodes the result of [`ManifestRef::get`].
    pub fn decode(reference: &ManifestRef, bytes: &[u8]) -> Result<Manifest, FormatError> {
        let (source, entries, archive) = decode(reference.id, bytes)?;
        let offsets = summarize(reference.id, bytes.len(), &entries).offsets;
        ensure(offsets == (reference.start..reference.end), "its offsets differ from its reference")?;
        Ok(Manifest { source, archive, copy: reference.copy, entries })
    }

    /// Decodes a root or a page without a reference to it.
    pub(super) fn describe(id: ObjectId, bytes: &[u8]) -> Result<(ManifestRef, Manifest), FormatError> {
        let (source, entries, archive) = decode(id, bytes)?;
        let Range { start, end } = summarize(id, bytes.len(), &entries).offsets;
        let reference = ManifestRef { id, bytes: bytes.len() as u64, copy: 0, start, end };
        Ok((reference, Manifest { source, archive, copy: 0, entries }))
    }

    /// A new copy with objects of an earlier one, which must be adjacent.
    pub(crate) fn rebuilt(source: Source, copy: u64, entries: Vec<Entry>) -> Manifest {
        assert!(
            entries.is_sorted_by(|one, next| one.offsets.end == next.offsets.start),
            "a manifest has no gaps"
        );
        Manifest { source, archive: None, copy, entries }
    }

    /// Removes the entries of the root that end at or below `start`.
    pub(crate) fn trim(&mut self, start: i64) {
        self.entries.retain(|entry| entry.offsets.end > start);
    }

    /// The entries of the root.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Appends an object.
    ///
    /// # Panics
    /// Unless it starts at the manifest's end. A gap or a divergence needs a new copy.
    pub fn push(&mut self, object: Entry) {
        match self.entries.last() {
            Some(last) => assert_eq!(last.offsets.end, object.offsets.start, "a manifest has no gaps"),
            None => self.copy = object.id.random,
        }
        self.entries.push(object);
    }

    /// Returns a reference for commit `version + 1`, and the puts that must succeed first, or `None` without objects.
    ///
    /// If that commit loses, the manifest must be loaded again.
    pub fn write(&mut self, ids: &mut IdSource, version: u64) -> Option<(ManifestRef, Vec<StoreRequest>)> {
        self.write_paged(ids, version, PAGE_ENTRIES)
    }

    /// Like [`write`](Self::write), with another page size. The root is the last put.
    pub fn write_paged(
        &mut self,
        ids: &mut IdSource,
        version: u64,
        page_entries: usize,
    ) -> Option<(ManifestRef, Vec<StoreRequest>)> {
        self.entries.first()?;
        let mut puts = Vec::new();
        let mut put = |entries: &[Entry], archive: Option<ArchiveInfo>| {
            let id = ids.issue(version);
            let bytes = encode(id, &self.source, entries, archive);
            let page = summarize(id, bytes.len(), entries);
            puts.push(StoreRequest::Put { name: id.name(), payload: bytes.into() });
            page
        };
        let mut root: Vec<Entry> = Vec::new();
        for entry in std::mem::take(&mut self.entries) {
            root.push(entry);
            while let Some(first) = root.len().checked_sub(page_entries)
                && root[first..].iter().all(|entry| entry.height == root[first].height)
            {
                let page = put(&root.split_off(first), None);
                root.push(page);
            }
        }
        let Entry { id, stored_bytes: bytes, offsets, .. } = put(&root, self.archive);
        self.entries = root;
        Some((ManifestRef { id, bytes, copy: self.copy, start: offsets.start, end: offsets.end }, puts))
    }
}

fn encode(id: ObjectId, source: &Source, entries: &[Entry], archive: Option<ArchiveInfo>) -> Vec<u8> {
    let mut out = format::begin(id, source);
    out.put_i64(entries[0].offsets.start);
    format::put_list(&mut out, entries, Entry::encode);
    if let Some(archive) = archive {
        archive.encode(&mut out);
    }
    format::seal(out, MAGIC)
}

/// Returns at least one entry.
fn decode(id: ObjectId, bytes: &[u8]) -> Result<(Source, Vec<Entry>, Option<ArchiveInfo>), FormatError> {
    let (source, mut input) = format::open(bytes, MAGIC, id)?;
    let (mut end, mut total) = (input.try_get_i64()?, 0_u64);
    let entries = format::get_list(&mut input, |input| {
        let entry = Entry::decode(input, end)?;
        (end, total) = (entry.offsets.end, total.saturating_add(entry.record_bytes));
        Ok(entry)
    })?;
    let archive = (!input.is_empty()).then(|| ArchiveInfo::decode(&mut input)).transpose()?;
    ensure(input.is_empty() && !entries.is_empty(), "it has the wrong number of entries")?;
    ensure(total <= RECORD_BYTES_MAX, "an entry has an invalid size")?;
    Ok((source, entries, archive))
}

/// The entry for a page of at least one entry.
fn summarize(id: ObjectId, stored_bytes: usize, entries: &[Entry]) -> Entry {
    let mut page = Entry { id, stored_bytes: stored_bytes as u64, record_bytes: 0, ..entries[0].clone() };
    for entry in entries {
        page.height = page.height.max(entry.height + 1);
        page.offsets.end = entry.offsets.end;
        page.record_bytes += entry.record_bytes;
        page.last_epoch = entry.last_epoch;
        page.max_timestamp = page.max_timestamp.max(entry.max_timestamp);
    }
    page
}

/// What a [`Walk`] has reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The next object. It may extend beyond the walk's offsets on either side.
    Object(Entry),
    /// Send this request and pass its data to [`Walk::loaded`]. The step repeats until that succeeds.
    Load(ObjectId, StoreRequest),
    /// All objects have been returned.
    Done,
}

/// Visits the objects that overlap an offset range, in order. It holds one page for each height.
#[derive(Clone, Debug)]
pub struct Walk {
    root: Option<ManifestRef>,
    offsets: Range<i64>,
    /// The next entry is the last.
    pending: Vec<Entry>,
}

impl Walk {
    /// Starts a walk. Loading fails unless the manifest covers all of `offsets`.
    pub fn new(manifest: ManifestRef, offsets: Range<i64>) -> Walk {
        Walk { root: (!offsets.is_empty()).then_some(manifest), offsets, pending: Vec::new() }
    }

    /// Walks a list of objects instead of a manifest.
    pub fn over(objects: &[Entry], offsets: Range<i64>) -> Walk {
        let overlaps =
            |entry: &&Entry| entry.offsets.start < offsets.end && offsets.start < entry.offsets.end;
        Walk { root: None, pending: objects.iter().rev().filter(overlaps).cloned().collect(), offsets }
    }

    /// Returns the next step.
    pub fn step(&mut self) -> Step {
        match (&self.root, self.pending.last()) {
            (Some(root), _) => Step::Load(root.id, root.get()),
            (None, Some(page)) if page.height > 0 => Step::Load(page.id, page.get()),
            (None, _) => self.pending.pop().map_or(Step::Done, Step::Object),
        }
    }

    /// Takes the data of a [`Step::Load`]. After an error, the read can be repeated.
    pub fn loaded(&mut self, bytes: &[u8]) -> Result<(), FormatError> {
        let Range { start, end } = self.offsets;
        let entries = match &self.root {
            Some(root) => {
                ensure(root.start <= start && end <= root.end, "it lacks offsets of the partition")?;
                Manifest::decode(root, bytes)?.entries
            }
            None => self.pending.last().expect("a page is being loaded").decode_page(bytes)?,
        };
        self.root = None;
        self.pending.pop();
        let overlaps = |entry: &Entry| entry.offsets.start < end && start < entry.offsets.end;
        self.pending.extend(entries.into_iter().rev().filter(overlaps));
        Ok(())
    }
}
