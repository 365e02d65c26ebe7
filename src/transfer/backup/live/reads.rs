//! Concurrent reads of points, manifests and objects, in bounded memory.

use std::collections::BTreeSet;

use uuid::Uuid;

use crate::backup::catalog::{Catalog, LoadPoint, Parts, Point, StoreQueue, Topic};
use crate::contract::{CallId, CallResult, Calls, Failure};
use crate::sink::InvalidWarnings;
use ringlog_machine::tiered::archive::names::Prefix;
use ringlog_machine::tiered::objects::{
    Entry, Footer, FormatError, Manifest, ManifestRef, OBJECT_BYTES, ObjectId, ObjectName, Source,
    StoreRequest, check_batches,
};
use ringlog_storage::batch::find_invalid;
use ringlog_storage::compression::DecodeLimits;

const READS_MAX: usize = 32;
/// No further read starts while this many bytes are in flight.
const READ_BYTES_MAX: u64 = 3 * OBJECT_BYTES as u64;
/// The points in flight have at most this many partitions, unless there is only one.
const PARTITIONS_MAX: usize = 50_000;

/// One copy of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CopyId {
    topic_id: Uuid,
    partition: i32,
    copy: u64,
    /// `None` in a backup.
    archive: Option<Uuid>,
}

impl CopyId {
    pub fn new(topic: &Topic, partition: i32, manifest: &ManifestRef) -> CopyId {
        CopyId { topic_id: topic.id, partition, copy: manifest.copy, archive: None }
    }

    /// An archive, with an index of the caller's choice.
    pub fn archived(topic_id: Uuid, Prefix { archive, partition }: Prefix, index: usize) -> CopyId {
        CopyId { topic_id, partition, copy: index as u64, archive: Some(archive) }
    }

    pub fn index(&self) -> usize {
        self.copy as usize
    }

    fn check(&self, source: &Source) -> Result<(), FormatError> {
        let is_same = (source.topic_id, source.partition) == (self.topic_id, self.partition);
        is_same.then_some(()).ok_or(FormatError::Damaged("it belongs to another partition"))
    }
}

#[derive(Debug)]
pub(crate) enum Target {
    Manifest(ManifestRef),
    /// A page or an object.
    Entry(Entry),
}

/// A stored part of a copy.
#[derive(Debug)]
pub(crate) struct Item {
    pub copy: CopyId,
    pub target: Target,
}

impl Item {
    pub fn id(&self) -> ObjectId {
        match &self.target {
            Target::Manifest(manifest) => manifest.id,
            Target::Entry(entry) => entry.id,
        }
    }

    pub fn name(&self) -> ObjectName {
        match self.copy.archive {
            Some(archive) => Prefix { archive, partition: self.copy.partition }.name(self.id()),
            None => self.id().name(),
        }
    }

    pub fn bytes(&self) -> u64 {
        match &self.target {
            Target::Manifest(manifest) => manifest.bytes,
            Target::Entry(entry) => entry.stored_bytes,
        }
    }

    /// Checks all bytes, and returns the entries that they list. Batches with invalid records are no damage.
    fn check(&self, bytes: &[u8], invalid: &mut InvalidWarnings) -> Result<Vec<Entry>, FormatError> {
        match &self.target {
            _ if bytes.len() as u64 != self.bytes() => Err(FormatError::Damaged("it has the wrong size")),
            Target::Manifest(reference) => {
                let manifest = Manifest::decode(reference, bytes)?;
                self.copy.check(&manifest.source).map(|()| manifest.entries().to_vec())
            }
            Target::Entry(page) if page.height > 0 => page.decode_page(bytes),
            Target::Entry(object) => {
                let footer = Footer::decode(object, &bytes[object.footer().start as usize..])?;
                for block in &footer.blocks {
                    let records = &bytes[block.bytes.start as usize..block.bytes.end as usize];
                    block.check(records)?;
                    check_batches(records, &block.offsets)?;
                }
                if let Some(found) = find_invalid(&bytes[..object.footer().start as usize], DecodeLimits::MAX)
                {
                    invalid.add(&footer.source.topic, footer.source.partition, &found);
                }
                self.copy.check(&footer.source).map(|()| Vec::new())
            }
        }
    }
}

/// Reads and checks items. The newest goes first, which keeps the walk of a tree small.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    waiting: Vec<Item>,
    in_flight: Vec<(Item, StoreQueue)>,
    invalid: InvalidWarnings,
}

impl Reads {
    pub fn push(&mut self, item: Item, calls: &mut Calls) {
        self.waiting.push(item);
        self.send(calls);
    }

    pub fn remaining(&self) -> usize {
        self.waiting.len() + self.in_flight.len()
    }

    /// Returns a finished item, and the entries that it lists.
    pub fn reply(
        &mut self,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Option<(Item, Result<Vec<Entry>, Failure>)> {
        let index = self.in_flight.iter().position(|(_, queue)| queue.owns(id))?;
        let ((item, queue), mut entries) = (&mut self.in_flight[index], Vec::new());
        let read = queue.reply(id, result, calls, &mut |_, _, bytes| {
            item.check(bytes, &mut self.invalid).map(|listed| entries = listed)
        });
        self.invalid.flush(calls);
        if !queue.is_empty() {
            return None;
        }
        let (item, _) = self.in_flight.swap_remove(index);
        self.send(calls);
        Some((item, read.map(|()| entries)))
    }

    fn send(&mut self, calls: &mut Calls) {
        while self.in_flight.len() < READS_MAX
            && self.in_flight.iter().map(|(item, _)| item.bytes()).fold(0, u64::saturating_add)
                < READ_BYTES_MAX
            && let Some(item) = self.waiting.pop()
        {
            // One more byte reveals an object that is too long.
            let (mut queue, range) = (StoreQueue::default(), Some(0..item.bytes().saturating_add(1)));
            queue.push(0, StoreRequest::Get { name: item.name(), range }, calls);
            self.in_flight.push((item, queue));
        }
    }
}

type Loaded = Result<(Point, Parts), Failure>;

/// Loads each root of a catalog once, in any order.
#[derive(Debug)]
pub(crate) struct PointReads {
    waiting: BTreeSet<ObjectId>,
    in_flight: Vec<(ObjectId, LoadPoint)>,
}

impl PointReads {
    pub fn new(catalog: &Catalog, calls: &mut Calls) -> PointReads {
        let partitions = catalog.points.iter().map(|point| point.partitions as usize).fold(1, usize::max);
        let mut reads = PointReads { waiting: catalog.roots().collect(), in_flight: Vec::new() };
        for _ in 0..(PARTITIONS_MAX / partitions).clamp(1, READS_MAX) {
            reads.start_next(calls);
        }
        reads
    }

    pub fn remaining(&self) -> usize {
        self.waiting.len() + self.in_flight.len()
    }

    /// Returns a finished point, and its root.
    pub fn reply(&mut self, id: CallId, result: CallResult, calls: &mut Calls) -> Option<(ObjectId, Loaded)> {
        let index = self.in_flight.iter().position(|(_, load)| load.owns(id))?;
        let loaded = self.in_flight[index].1.reply(id, result, calls)?;
        let (root, _) = self.in_flight.swap_remove(index);
        self.start_next(calls);
        Some((root, loaded))
    }

    fn start_next(&mut self, calls: &mut Calls) {
        self.in_flight.extend(self.waiting.pop_last().map(|root| (root, LoadPoint::new(root, calls))));
    }
}
