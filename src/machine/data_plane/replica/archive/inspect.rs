//! What a job can learn about one partition from the store. A missing or damaged file gives `NotFound`.

use super::collect::tree::Tree;
use crate::tiered::archive::names::{self, Prefix};
use crate::tiered::archive::{Remote, list, optional, read};
use crate::tiered::objects::{
    ArchiveInfo, Contents, Entry, Footer, Manifest, ManifestRef, ObjectId, ObjectName,
};
use crate::tiered::objects::{StoreError, StoreRequest, TAIL_BYTES};
use ringlog_storage::batch::{self, BatchInfo};
use std::collections::BTreeMap;
use std::ops::Range;

/// A check reads the footers of this many objects. For the rest, their sizes in a listing suffice.
const FOOTERS_MAX: usize = 32;

/// The sizes of the files from a version on.
pub(super) fn sizes(
    remote: &mut Remote<'_>,
    prefix: Prefix,
    version: u64,
) -> Result<BTreeMap<ObjectId, u64>, StoreError> {
    let directory = ObjectName::new(&prefix.to_string()).expect("a prefix is a valid name");
    let after = version.checked_sub(1).map(|version| prefix.name(ObjectId { version, random: u64::MAX }));
    Ok(list(remote, &directory, after)?
        .iter()
        .filter_map(|it| Some((names::parse(&it.name)?.1, it.bytes)))
        .collect())
}

/// Reads the end of a listed file. `None` if it is gone or damaged.
pub(super) fn contents(
    remote: &mut Remote<'_>,
    prefix: Prefix,
    id: ObjectId,
    size: u64,
) -> Result<Option<Contents>, StoreError> {
    let mut read_tail = |bytes: u64| {
        let request =
            StoreRequest::Get { name: prefix.name(id), range: Some(size.saturating_sub(bytes)..size) };
        optional(read(remote, &request, |tail| Contents::decode(id, size, tail)))
    };
    match read_tail(TAIL_BYTES)? {
        Some(Contents::Longer(bytes)) => read_tail(bytes),
        found => Ok(found),
    }
}

/// What was written for the commits after a version.
#[derive(Default)]
pub(super) struct Later {
    /// The highest version of any file.
    pub version: Option<u64>,
    /// The last root. A leader writes another root of a version only when the earlier ones can no longer be committed.
    pub root: Option<(ManifestRef, Manifest, ArchiveInfo)>,
    /// The objects of higher versions than the root.
    pub objects: Vec<Entry>,
}

impl Later {
    pub fn read(remote: &mut Remote<'_>, prefix: Prefix, version: u64) -> Result<Later, StoreError> {
        let rank = |root: &ManifestRef, info: &ArchiveInfo| (info.leader_epoch, info.written_ms, root.end);
        let mut later = Later::default();
        for (id, size) in sizes(remote, prefix, version)?.into_iter().rev() {
            later.version.get_or_insert(id.version);
            if later.root.as_ref().is_some_and(|(root, ..)| root.id.version > id.version) {
                break;
            }
            match contents(remote, prefix, id, size)? {
                Some(Contents::Object(entry, _)) => later.objects.push(entry),
                Some(Contents::Root(root, manifest, info))
                    if later.root.as_ref().is_none_or(|it| rank(&it.0, &it.2) < rank(&root, &info)) =>
                {
                    later.root = Some((root, manifest, info));
                }
                _ => {}
            }
        }
        later.objects.retain(|object| {
            later.root.as_ref().is_none_or(|(root, ..)| object.id.version > root.id.version)
        });
        Ok(later)
    }
}

fn footer(remote: &mut Remote<'_>, prefix: Prefix, object: &Entry) -> Result<Footer, StoreError> {
    let request = StoreRequest::Get { name: prefix.name(object.id), range: Some(object.footer()) };
    read(remote, &request, |bytes| Footer::decode(object, bytes))
}

/// Checks that objects exist, in offset order.
#[derive(Default)]
pub(super) struct Existence {
    checked: usize,
    sizes: BTreeMap<ObjectId, u64>,
}

impl Existence {
    pub fn check(
        &mut self,
        remote: &mut Remote<'_>,
        prefix: Prefix,
        object: &Entry,
    ) -> Result<(), StoreError> {
        if self.checked == FOOTERS_MAX {
            self.sizes = sizes(remote, prefix, object.id.version)?;
        }
        self.checked += 1;
        if self.sizes.get(&object.id) == Some(&object.stored_bytes) {
            Ok(())
        } else {
            footer(remote, prefix, object).map(drop)
        }
    }
}

/// Finds the first batch that `selects` accepts. That gets the offsets and the last epoch of pages, objects, blocks and
/// batches, in offset order, and what it rejects is skipped.
pub(super) fn find_batch(
    remote: &mut Remote<'_>,
    prefix: Prefix,
    root: ManifestRef,
    selects: &mut dyn FnMut(&Range<i64>, i32) -> bool,
) -> Result<Option<BatchInfo>, StoreError> {
    let mut tree = Tree::load(remote, prefix, root)?;
    while let Some(entry) = tree.pop() {
        if !selects(&entry.offsets, entry.last_epoch) {
            continue;
        }
        if entry.height > 0 {
            tree.descend(remote, &entry)?;
            continue;
        }
        let blocks = footer(remote, prefix, &entry)?.blocks;
        let Some(block) = blocks.iter().find(|block| selects(&block.offsets, block.last_epoch)) else {
            continue;
        };
        let request = StoreRequest::Get { name: prefix.name(entry.id), range: Some(block.bytes.clone()) };
        let batches: Vec<BatchInfo> = read(remote, &request, |bytes| {
            block.check(bytes).map(|()| batch::split(bytes).map(|(info, _)| info).collect())
        })?;
        return Ok(batches
            .into_iter()
            .find(|it| selects(&(it.base_offset..it.last_offset() + 1), it.leader_epoch)));
    }
    Ok(None)
}
