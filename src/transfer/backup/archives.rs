//! Checks the [archives](ringlog_machine::tiered::archive) of tiered topics, for `ringlog remote verify` and `restore --from-archive`.
//!
//! As in a backup, a listing confirms the sizes, and an object that it does not confirm is read.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::Range;

use uuid::Uuid;

use super::live::{CopyId, Item, Listing, Reads, Target, counting};
use crate::contract::{CallError, CallId, CallResult, Calls, Failure, Machine, Progress};
use ringlog_machine::base::time::Time;
use ringlog_machine::tiered::archive::names::{self, Prefix};
use ringlog_machine::tiered::archive::pointer::Pointer;
use ringlog_machine::tiered::archive::starts;
use ringlog_machine::tiered::objects::{ManifestRef, ObjectId, ObjectName, StoreErrorKind};

/// One partition's archive, and what a check has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    /// Where it is stored.
    pub prefix: Prefix,
    /// The id of its topic.
    pub topic_id: Uuid,
    /// The root of its manifest.
    pub manifest: ManifestRef,
    /// Objects below this offset are not needed.
    pub start: i64,
    /// The number of objects with records.
    pub objects: u64,
    /// The size of their records.
    pub bytes: u64,
    /// By offset.
    pub damage: Vec<Damage>,
}

/// An unreadable object, page or manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub(crate) id: ObjectId,
    /// The offsets that depend on it.
    pub offsets: Range<i64>,
    /// Otherwise it is corrupt.
    pub is_missing: bool,
    /// Names the object and the cause.
    pub message: String,
}

impl Checked {
    pub(crate) fn new(prefix: Prefix, topic_id: Uuid, manifest: ManifestRef, start: i64) -> Checked {
        Checked { prefix, topic_id, manifest, start, objects: 0, bytes: 0, damage: Vec::new() }
    }

    /// An archive that is not checked yet. `None` if it is empty.
    #[must_use]
    pub fn of(topic_id: Uuid, partition: i32, pointer: &Pointer) -> Option<Checked> {
        let manifest = pointer.manifest.filter(|_| !pointer.is_empty())?;
        Some(Checked::new(
            Prefix { archive: pointer.archive, partition },
            topic_id,
            manifest,
            pointer.log_start,
        ))
    }

    /// Drops the damage that garbage collection explains, given the same archive as described after the check. Returns
    /// false if the manifest was replaced before it was read, so that `current` must be checked instead.
    pub fn reconcile(&mut self, current: &Checked) -> bool {
        self.damage.retain(|damage| damage.offsets.end > current.start);
        self.manifest == current.manifest || self.damage.iter().all(|damage| damage.id != self.manifest.id)
    }
}

/// Lists directories of archives, one after the other.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    directories: BTreeSet<ObjectName>,
    listing: Option<Listing>,
    /// The sizes of the objects.
    pub sizes: BTreeMap<Prefix, BTreeMap<ObjectId, u64>>,
    /// The highest recorded log starts.
    pub starts: BTreeMap<Prefix, i64>,
}

impl Inventory {
    pub fn new(directories: impl IntoIterator<Item = ObjectName>) -> Inventory {
        Inventory { directories: directories.into_iter().collect(), ..Inventory::default() }
    }

    /// Returns false once everything is listed.
    pub fn advance(&mut self, calls: &mut Calls) -> bool {
        if !self.listing.as_mut().is_some_and(|listing| listing.advance(calls)) {
            self.listing = self.directories.pop_first().map(|directory| Listing::of(directory, calls));
        }
        self.listing.is_some()
    }

    pub fn reply(&mut self, id: CallId, result: CallResult) -> Result<(), Failure> {
        let Some(listing) = &mut self.listing else { return Ok(()) };
        for listed in listing.page(id, result)? {
            self.starts.extend(starts::parse(&listed.name));
            if let Some((prefix, object)) = names::parse(&listed.name) {
                self.sizes.entry(prefix).or_default().insert(object, listed.bytes);
            }
        }
        Ok(())
    }
}

/// Whether the store lacks the object. Any other error ends the command: an outage or a missing permission is not damage.
pub(crate) fn is_missing(result: &CallResult) -> Result<bool, Failure> {
    match result {
        Ok(_) => Ok(false),
        Err(CallError::Store(error)) if error.kind == StoreErrorKind::NotFound => Ok(true),
        Err(error) => Err(Failure::of_call("read the archive", error)),
    }
}

/// The machine. It never writes. Manifests are read before the listing, because a leader soon replaces them.
#[derive(Debug, Default)]
pub struct Check {
    archives: Vec<Checked>,
    inventory: Inventory,
    reads: Reads,
    /// The objects that wait for the listing.
    unconfirmed: Vec<Item>,
    has_started: bool,
    done: u64,
    result: Option<Result<Vec<Checked>, Failure>>,
}

impl Check {
    /// A deep check reads every object and checks its batches.
    #[must_use]
    pub fn new(archives: Vec<Checked>, is_deep: bool) -> Check {
        let listed = archives.iter().filter(|_| !is_deep).map(|it| names::directory(it.prefix.archive));
        let inventory = Inventory::new(listed);
        Check::with(archives, inventory)
    }

    pub(crate) fn with(archives: Vec<Checked>, inventory: Inventory) -> Check {
        Check { archives, inventory, ..Check::default() }
    }

    fn handle(&mut self, id: CallId, result: CallResult, calls: &mut Calls) -> Result<(), Failure> {
        let is_missing = is_missing(&result)?;
        if self.reads.remaining() == 0 {
            return self.inventory.reply(id, result);
        }
        let Some((item, read)) = self.reads.reply(id, result, calls) else { return Ok(()) };
        self.done += 1;
        let archive = &mut self.archives[item.copy.index()];
        let entries = read.unwrap_or_else(|Failure(message)| {
            let offsets = match &item.target {
                Target::Manifest(manifest) => archive.start..manifest.end,
                Target::Entry(entry) => entry.offsets.start.max(archive.start)..entry.offsets.end,
            };
            let message = if is_missing { format!("{} is missing", item.name()) } else { message };
            archive.damage.push(Damage { id: item.id(), offsets, is_missing, message });
            Vec::new()
        });
        for entry in entries.into_iter().filter(|entry| entry.offsets.end > archive.start) {
            if entry.height > 0 {
                self.reads.push(Item { copy: item.copy, target: Target::Entry(entry) }, calls);
            } else {
                archive.objects += 1;
                archive.bytes += entry.record_bytes;
                self.unconfirmed.push(Item { copy: item.copy, target: Target::Entry(entry) });
            }
        }
        Ok(())
    }

    fn advance(&mut self, calls: &mut Calls) {
        if self.reads.remaining() > 0 || self.inventory.advance(calls) {
            return;
        }
        for item in take(&mut self.unconfirmed) {
            let sizes = self.inventory.sizes.get(&self.archives[item.copy.index()].prefix);
            if sizes.and_then(|sizes| sizes.get(&item.id())) != Some(&item.bytes()) {
                self.reads.push(item, calls);
            }
        }
        if self.reads.remaining() == 0 {
            self.archives.iter_mut().for_each(|it| it.damage.sort_by_key(|damage| damage.offsets.start));
            self.result = Some(Ok(take(&mut self.archives)));
        }
    }
}

impl Machine for Check {
    /// In the order of the input.
    type Output = Vec<Checked>;

    fn tick(&mut self, _: Time, calls: &mut Calls) {
        if std::mem::replace(&mut self.has_started, true) {
            return;
        }
        for (index, archive) in self.archives.iter().enumerate() {
            let copy = CopyId::archived(archive.topic_id, archive.prefix, index);
            self.reads.push(Item { copy, target: Target::Manifest(archive.manifest) }, calls);
        }
        self.advance(calls);
    }

    fn reply(&mut self, _: Time, id: CallId, result: CallResult, calls: &mut Calls) {
        match self.handle(id, result, calls) {
            Ok(()) => self.advance(calls),
            Err(failure) => self.result = Some(Err(failure)),
        }
    }

    fn next_deadline(&self) -> Option<u64> {
        None
    }

    fn progress(&self) -> Progress {
        let remaining = self.reads.remaining() + self.unconfirmed.len();
        counting("checking objects", self.done, self.done + remaining as u64)
    }

    fn result(&mut self) -> Option<Result<Vec<Checked>, Failure>> {
        self.result.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn garbage_collection_during_a_check_is_not_damage() {
        let id = |version| ObjectId { version, random: 0 };
        let archive = |version, start| {
            let manifest = ManifestRef { id: id(version), bytes: 1, copy: 0, start: 0, end: 9 };
            Checked::new(Prefix { archive: Uuid::nil(), partition: 0 }, Uuid::nil(), manifest, start)
        };
        let problems = |missing, offsets, current| {
            let damage = vec![Damage { id: id(missing), offsets, is_missing: true, message: String::new() }];
            let mut checked = Checked { damage, ..archive(5, 0) };
            checked.reconcile(&current).then_some(checked.damage.len())
        };
        assert_eq!([3, 4].map(|start| problems(1, 0..4, archive(6, start))), [Some(1), Some(0)]);
        assert_eq!([5, 6].map(|version| problems(5, 0..9, archive(version, 0))), [Some(1), None]);
    }
}
