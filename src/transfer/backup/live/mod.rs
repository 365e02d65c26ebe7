//! Finds the objects that a catalog references, for pruning and verification.
//!
//! The newest manifest of a copy lists the objects of all its older ones. A scan therefore reads every point, but only
//! one manifest for each copy of a partition.

#[cfg(test)]
mod fixture;
mod reads;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::catalog::{Catalog, Point};
use crate::contract::{Call, CallId, CallResult, Calls, Failure, Progress, Reply, Unit};
pub(super) use reads::{CopyId, Item, PointReads, Reads, Target};
use ringlog_machine::tiered::objects::{
    LIST_PAGE_MAX, Listed, ManifestRef, ObjectId, ObjectName, StoreReply, StoreRequest,
};

/// The result of a scan. It is incomplete if anything was unreadable.
#[derive(Debug, Default)]
pub(super) struct Live {
    pub ids: BTreeSet<ObjectId>,
    /// The manifests and objects that the scan did not read, if it was told to collect them.
    pub unread: BTreeMap<ObjectId, Item>,
    /// A file of a point has no item.
    pub unreadable: Vec<(Option<Item>, Failure)>,
}

#[derive(Debug)]
pub(super) struct Scan {
    points: PointReads,
    manifests: Reads,
    /// The lowest start offset and the newest manifest.
    copies: BTreeMap<CopyId, (i64, ManifestRef)>,
    collects_unread: bool,
    done: u64,
    live: Live,
}

impl Scan {
    pub fn new(catalog: &Catalog, collects_unread: bool, calls: &mut Calls) -> Scan {
        Scan {
            points: PointReads::new(catalog, calls),
            manifests: Reads::default(),
            copies: BTreeMap::new(),
            collects_unread,
            done: 0,
            live: Live { ids: catalog.references().collect(), ..Live::default() },
        }
    }

    pub fn reply(&mut self, id: CallId, result: CallResult, calls: &mut Calls) {
        if self.points.remaining() == 0 {
            return self.on_manifest(id, result, calls);
        }
        let Some((_, loaded)) = self.points.reply(id, result, calls) else { return };
        self.done += 1;
        match loaded {
            Ok((point, parts)) => {
                self.live.ids.extend(parts.ids());
                self.add_point(&point);
            }
            Err(failure) => self.live.unreadable.push((None, failure)),
        }
        if self.points.remaining() == 0 {
            for (copy, (_, newest)) in &self.copies {
                self.live.unread.remove(&newest.id);
                self.manifests.push(Item { copy: *copy, target: Target::Manifest(*newest) }, calls);
            }
        }
    }

    /// The first read that failed.
    pub fn failure(&self) -> Option<&Failure> {
        self.live.unreadable.first().map(|(_, failure)| failure)
    }

    /// Takes the result, once the scan is complete.
    pub fn finish(&mut self) -> Option<Live> {
        (self.remaining() == 0).then(|| std::mem::take(&mut self.live))
    }

    pub fn progress(&self) -> Progress {
        counting("reading manifests", self.done, self.done + self.remaining() as u64)
    }

    fn remaining(&self) -> usize {
        self.points.remaining() + self.manifests.remaining()
    }

    fn add_point(&mut self, point: &Point) {
        for (topic, index, partition) in point.partitions() {
            let Some(manifest) = partition.manifest else { continue };
            let copy = CopyId::new(topic, index, &manifest);
            let (start, newest) = self.copies.entry(copy).or_insert((partition.start, manifest));
            *start = partition.start.min(*start);
            if manifest.end > newest.end {
                *newest = manifest;
            }
            self.add_unread(Item { copy, target: Target::Manifest(manifest) });
        }
    }

    fn on_manifest(&mut self, id: CallId, result: CallResult, calls: &mut Calls) {
        let Some((item, read)) = self.manifests.reply(id, result, calls) else { return };
        self.done += 1;
        let entries = match read {
            Ok(entries) => entries,
            Err(failure) => return self.live.unreadable.push((Some(item), failure)),
        };
        let (copy, start) = (item.copy, self.copies[&item.copy].0);
        for entry in entries.into_iter().filter(|entry| entry.offsets.end > start) {
            if entry.height == 0 {
                self.add_unread(Item { copy, target: Target::Entry(entry) });
            } else {
                self.live.ids.insert(entry.id);
                self.manifests.push(Item { copy, target: Target::Entry(entry) }, calls);
            }
        }
    }

    fn add_unread(&mut self, item: Item) {
        if self.live.ids.insert(item.id()) && self.collects_unread {
            self.live.unread.insert(item.id(), item);
        }
    }
}

/// Lists a directory, one page at a time.
#[derive(Debug)]
pub(super) struct Listing {
    directory: ObjectName,
    call: Option<CallId>,
    /// The end of the previous page, if another may follow.
    after: Option<ObjectName>,
}

impl Listing {
    /// Lists a backup's objects that have an id.
    pub fn new(calls: &mut Calls) -> Listing {
        Listing::of(ObjectId::directory(), calls)
    }

    pub fn of(directory: ObjectName, calls: &mut Calls) -> Listing {
        Listing { call: Some(list(directory.clone(), None, calls)), directory, after: None }
    }

    /// Returns the ids and sizes of a backup's page.
    pub fn reply(&mut self, id: CallId, result: CallResult) -> Result<Vec<(ObjectId, u64)>, Failure> {
        let page = self.page(id, result)?;
        Ok(page.iter().filter_map(|it| Some((ObjectId::parse(it.name.as_str())?, it.bytes))).collect())
    }

    pub fn page(&mut self, id: CallId, result: CallResult) -> Result<Vec<Listed>, Failure> {
        let page = match (self.call.take_if(|call| *call == id), result) {
            (Some(_), Ok(Reply::Store(StoreReply::Listed(page)))) => page,
            (Some(_), Err(error)) => return Err(Failure::of_call("list the store", &error)),
            _ => return Ok(Vec::new()),
        };
        self.after = page.last().filter(|_| page.len() >= LIST_PAGE_MAX).map(|last| last.name.clone());
        Ok(page)
    }

    /// Requests the next page if one is due. Returns false once the listing is complete.
    pub fn advance(&mut self, calls: &mut Calls) -> bool {
        if let Some(after) = self.after.take() {
            self.call = Some(list(self.directory.clone(), Some(after), calls));
        }
        self.call.is_some()
    }
}

fn list(directory: ObjectName, after: Option<ObjectName>, calls: &mut Calls) -> CallId {
    calls.send_retrying(Call::Store(StoreRequest::List { directory, after, limit: LIST_PAGE_MAX }))
}

/// Progress in objects.
pub(super) fn counting(phase: &'static str, done: u64, total: u64) -> Progress {
    Progress { phase, unit: Unit::Objects, done, total, bytes: 0 }
}

/// Refuses a store without a backup, which a mistyped URL gives.
pub(super) fn existing(catalog: Catalog) -> Result<Catalog, Failure> {
    if catalog.version == 0 {
        return Err(Failure::new(
            "there is no backup at this URL",
            "check it, or run `ringlog backup create`",
        ));
    }
    Ok(catalog)
}
