//! The archives of tiered topics, in the image.
//!
//! Pointers are kept apart from their topics, so that a commit is no part of a [`Delta`](super::Delta).

use super::cow::CowMap;
use super::image::Image;
use super::record::{ArchiveRecord, Record};
use crate::tiered::archive::owner::Claim;
use crate::tiered::archive::pointer::{Pointer, Tombstone};
use ringlog_storage::PartitionKey;
use std::sync::Arc;
use uuid::Uuid;

/// A change copies and compares this many pointers.
const CHUNK_POINTERS: usize = 32;

type Chunk = Arc<Vec<Option<Pointer>>>;

/// All archives of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Archives {
    topics: CowMap<Uuid, Arc<TopicArchive>>,
    /// By archive id.
    tombstones: Arc<CowMap<Uuid, Tombstone>>,
    marker: Option<Uuid>,
    claim: Claim,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct TopicArchive {
    id: Uuid,
    /// By partition index. The list and each chunk end with their last pointer.
    chunks: Vec<Chunk>,
}

impl Archives {
    /// A topic's archive id. `None` unless it is tiered.
    pub fn id(&self, topic: Uuid) -> Option<Uuid> {
        self.topics.get(&topic).map(|archive| archive.id)
    }

    /// The ids of the tiered topics.
    pub fn topics(&self) -> impl Iterator<Item = Uuid> {
        self.topics.iter().map(|(topic, _)| *topic)
    }

    /// A partition's pointer. `None` until its leader has created one.
    pub fn pointer(&self, key: &PartitionKey) -> Option<&Pointer> {
        let index = usize::try_from(key.partition).ok()?;
        pointer_at(self.topics.get(&key.topic)?.chunks.get(index / CHUNK_POINTERS), index % CHUNK_POINTERS)
    }

    /// The deleted archives, in an order that is the same for equal images.
    pub fn tombstones(&self) -> impl Iterator<Item = &Tombstone> {
        self.tombstones.iter().map(|(_, tombstone)| tombstone)
    }

    /// The tombstone with this archive id.
    pub fn tombstone(&self, archive: Uuid) -> Option<&Tombstone> {
        self.tombstones.get(&archive)
    }

    /// The id of the store's marker object.
    pub fn marker(&self) -> Option<Uuid> {
        self.marker
    }

    /// The claim to the archives.
    pub fn claim(&self) -> Claim {
        self.claim
    }

    /// The numbers of tiered topics and of tombstones.
    pub fn counts(&self) -> (usize, usize) {
        (self.topics.len(), self.tombstones.len())
    }

    /// Whether there is neither a tiered topic nor a tombstone.
    pub fn is_empty(&self) -> bool {
        self.counts() == (0, 0)
    }

    /// The partitions of `after` whose archive id or pointer differs from that in `before`. What the two images share is
    /// skipped.
    pub fn changed(before: &Image, after: &Image) -> Vec<PartitionKey> {
        let mut keys = Vec::new();
        if Arc::ptr_eq(&before.archives, &after.archives) {
            return keys;
        }
        before.archives.topics.for_each_unshared(&after.archives.topics, |&topic, old, new| {
            let key = |index: usize| PartitionKey { topic, partition: index as i32 };
            match old.zip(new) {
                Some((old, new)) if Arc::ptr_eq(old, new) => {}
                Some((old, new)) if old.id == new.id => keys.extend(new.changed_since(old).map(key)),
                _ => keys.extend((0..after.topic(topic).map_or(0, |topic| topic.partitions.len())).map(key)),
            }
        });
        keys
    }

    /// The highest version of a topic's pointers.
    pub(super) fn version_max(&self, topic: Uuid) -> u64 {
        let pointers = self.topics.get(&topic).into_iter().flat_map(|archive| archive.pointers());
        pointers.map(|(_, pointer)| pointer.version).max().unwrap_or(0)
    }

    pub(super) fn apply(&mut self, record: &ArchiveRecord) {
        match *record {
            ArchiveRecord::Enabled { topic, archive } => {
                let before =
                    self.topics.insert(topic, Arc::new(TopicArchive { id: archive, chunks: Vec::new() }));
                assert!(before.is_none(), "a topic has one archive at a time");
            }
            ArchiveRecord::Pointer { key, pointer } => {
                let archive = self.topics.get_mut(&key.topic).expect("pointers follow their archive");
                assert_eq!(archive.id, pointer.archive, "a pointer has its topic's archive id");
                let index = usize::try_from(key.partition).expect("indexes start at 0");
                let chunk = grown_to(&mut Arc::make_mut(archive).chunks, index / CHUNK_POINTERS);
                *grown_to(Arc::make_mut(chunk), index % CHUNK_POINTERS) = Some(pointer);
            }
            ArchiveRecord::Tombstone(tombstone) => {
                if self.id(tombstone.topic) == Some(tombstone.archive) {
                    self.topics.remove(&tombstone.topic);
                }
                Arc::make_mut(&mut self.tombstones).insert(tombstone.archive, tombstone);
            }
            ArchiveRecord::TombstoneDropped { archive } => {
                Arc::make_mut(&mut self.tombstones).remove(&archive);
                if self.is_empty() {
                    // A broker may propose the same marker again, so the generation goes on.
                    self.marker = None;
                }
            }
            ArchiveRecord::Marker { id } => self.marker = Some(id),
            ArchiveRecord::Claim(claim) => self.claim = claim,
        }
    }

    /// The records that restore them from a snapshot.
    pub(super) fn snapshot(&self, records: &mut Vec<Record>) {
        records.extend(self.marker.map(|id| ArchiveRecord::Marker { id }.into()));
        records.extend((self.claim != Claim::default()).then(|| ArchiveRecord::Claim(self.claim).into()));
        records.extend(self.tombstones().map(|tombstone| ArchiveRecord::Tombstone(*tombstone).into()));
        for (&topic, archive) in self.topics.iter() {
            records.push(ArchiveRecord::Enabled { topic, archive: archive.id }.into());
            records.extend(archive.pointers().map(|(partition, pointer)| {
                ArchiveRecord::Pointer { key: PartitionKey { topic, partition }, pointer }.into()
            }));
        }
    }

    pub(super) fn check(&self, image: &Image) {
        for (&topic, archive) in self.topics.iter() {
            assert!(image.topic(topic).is_some(), "an archive's topic exists");
            assert!(self.tombstone(archive.id).is_none(), "an archive in use has no tombstone");
            for (partition, pointer) in archive.pointers() {
                assert!(image.partition(topic, partition).is_some(), "a pointer's partition exists");
                assert!(pointer.is_consistent(), "the manifest lists every archived offset");
            }
        }
    }
}

impl TopicArchive {
    fn pointers(&self) -> impl Iterator<Item = (i32, Pointer)> {
        (0..).step_by(CHUNK_POINTERS).zip(&self.chunks).flat_map(|(first, chunk)| {
            (first..).zip(chunk.iter()).filter_map(|(index, pointer)| Some((index, (*pointer)?)))
        })
    }

    /// The indexes whose pointers differ. An archive never loses a pointer.
    fn changed_since(&self, old: &TopicArchive) -> impl Iterator<Item = usize> {
        self.chunks.iter().enumerate().flat_map(move |(number, chunk)| {
            let old = old.chunks.get(number);
            let unshared = if old.is_some_and(|old| Arc::ptr_eq(old, chunk)) { 0 } else { chunk.len() };
            (0..unshared)
                .filter(move |at| chunk[*at].as_ref() != pointer_at(old, *at))
                .map(move |at| number * CHUNK_POINTERS + at)
        })
    }
}

fn pointer_at(chunk: Option<&Chunk>, at: usize) -> Option<&Pointer> {
    chunk?.get(at)?.as_ref()
}

fn grown_to<T: Default>(list: &mut Vec<T>, index: usize) -> &mut T {
    if list.len() <= index {
        list.reserve_exact(index + 1 - list.len());
        list.resize_with(index + 1, T::default);
    }
    &mut list[index]
}
