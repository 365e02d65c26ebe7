//! An object store that goes down, loses responses, completes requests late, lists stale names and corrupts reads.

use super::TieringEvent;
use crate::cluster::world::{Event, World};
use crate::rng::Rng;
use bytes::Bytes;
use ringlog_machine::tiered::archive::names::{self, Prefix};
use ringlog_machine::tiered::archive::{owner, starts};
use ringlog_machine::tiered::objects::{
    MemoryStore, ObjectId, ObjectName, StoreError, StoreErrorKind, StoreReply, StoreRequest,
};
use std::collections::BTreeSet;
use uuid::Uuid;

/// The greatest age of a stale listing.
const STALE_US: u64 = 300_000;

#[derive(Default)]
pub(super) struct Faults {
    pub down_until_us: u64,
    /// The empty mount point that takes the store's place.
    pub unmounted: Option<MemoryStore>,
    /// The share of requests and proposals that time out, whether or not they take effect.
    pub timeout_percent: u64,
    pub stall_percent: u64,
    stale_percent: u64,
    corrupt_percent: u64,
}

impl Faults {
    pub fn some(rng: &mut Rng) -> Faults {
        Faults {
            timeout_percent: rng.pick(&[0, 1, 5]),
            stall_percent: rng.pick(&[0, 3]),
            stale_percent: rng.pick(&[0, 40]),
            corrupt_percent: rng.pick(&[0, 2]),
            ..Faults::default()
        }
    }
}

#[derive(Default)]
pub(super) struct Store {
    pub memory: MemoryStore,
    /// Earlier contents, and their time.
    stale: (MemoryStore, u64),
    deleted: BTreeSet<ObjectName>,
    foreign: BTreeSet<ObjectName>,
    /// The deleted archives with a write that came later than a tombstone waits.
    pub outlived: BTreeSet<Uuid>,
}

impl Store {
    /// An object that a committed pointer references.
    pub fn referenced(&self, name: &ObjectName) -> Bytes {
        assert!(!self.deleted.contains(name), "a referenced object is deleted: {name}");
        self.memory
            .objects
            .get(name)
            .cloned()
            .unwrap_or_else(|| panic!("the archive has a gap: {name} is missing"))
    }

    /// Adds names that no broker may delete: inside an archive, and of another cluster's archive.
    pub fn add_foreign(&mut self, prefix: Prefix) {
        let id = ObjectId { version: 0, random: 0 };
        let other = Prefix { archive: Uuid::max(), ..prefix }.name(id).to_string();
        for name in [format!("{}.bak", prefix.name(id)), format!("{prefix}/notes"), other] {
            let name = ObjectName::new(&name).expect("the name is valid");
            self.memory.objects.insert(name.clone(), Bytes::new());
            self.foreign.insert(name);
        }
    }

    /// The objects that the brokers have written to archives.
    pub fn objects(&self) -> impl Iterator<Item = (Prefix, ObjectId)> {
        self.memory.objects.keys().filter(|name| !self.foreign.contains(name)).filter_map(names::parse)
    }
}

pub(super) fn unavailable() -> Result<StoreReply, StoreError> {
    Err(StoreError::new(StoreErrorKind::Unavailable, "the store does not respond"))
}

impl World {
    pub(in crate::cluster::world) fn mend_store(&mut self) {
        self.tiering.faults = Faults::default();
    }

    pub(super) fn call_store(&mut self, request: StoreRequest) -> Result<StoreReply, StoreError> {
        let Faults { down_until_us, timeout_percent, stale_percent, corrupt_percent, .. } =
            self.tiering.faults;
        if self.now_us < down_until_us {
            self.counts.note("calls during a store outage");
            return unavailable();
        }
        if let Some(mount_point) = &mut self.tiering.faults.unmounted {
            return mount_point.execute(&request);
        }
        if self.rng.percent(timeout_percent) {
            if let Some(delay_us) =
                self.rng.pick(&[None, None, Some(0), Some(0), Some(100_000), Some(1_500_000)])
            {
                self.counts.note(if delay_us == 0 { "store responses lost" } else { "late store requests" });
                self.after(delay_us, Event::Tiering(Box::new(TieringEvent::Late(request))));
            }
            return unavailable();
        }
        if matches!(request, StoreRequest::List { .. }) && self.rng.percent(stale_percent) {
            self.counts.note("stale listings");
            let Store { memory, stale, .. } = &mut self.tiering.store;
            if self.now_us > stale.1 + STALE_US {
                *stale = (memory.clone(), self.now_us);
            }
            return stale.0.execute(&request);
        }
        match self.apply_to_store(&request)? {
            StoreReply::Data(bytes) if !bytes.is_empty() && self.rng.percent(corrupt_percent) => {
                self.counts.note("corrupt reads");
                let (mut corrupt, at) = (bytes.to_vec(), self.rng.index(bytes.len()));
                corrupt[at] ^= 1 << self.rng.below(8);
                corrupt.truncate(self.rng.pick(&[at, bytes.len(), bytes.len()]));
                Ok(StoreReply::Data(corrupt.into()))
            }
            reply => Ok(reply),
        }
    }

    pub(super) fn apply_to_store(&mut self, request: &StoreRequest) -> Result<StoreReply, StoreError> {
        self.log(|| format!("the store executes {request:?}"));
        self.trace.note("store", "", self.now_us);
        match request {
            StoreRequest::Delete { names } => names.iter().for_each(|name| self.on_object_deleted(name)),
            StoreRequest::Put { name, .. } => {
                let archive = names::parse(name).map(|(prefix, _)| prefix.archive);
                let outlived = archive.filter(|archive| self.may_be_forgotten(*archive));
                self.tiering.store.outlived.extend(outlived);
            }
            _ => {}
        }
        self.tiering.store.memory.execute(request)
    }

    /// Invariant A. [`Store::referenced`] checks it for later commits.
    fn on_object_deleted(&mut self, name: &ObjectName) {
        if owner::parse(name).is_some() || starts::parse(name).is_some() {
            return;
        }
        let own = names::parse(name).filter(|_| !self.tiering.store.foreign.contains(name));
        let (prefix, id) = own.unwrap_or_else(|| panic!("a foreign name is deleted: {name}"));
        let is_referenced = self.tiering.archives.get(&prefix).is_some_and(|it| it.referenced.contains(&id));
        assert!(!is_referenced, "a referenced object is deleted: {name}");
        self.tiering.store.deleted.insert(name.clone());
        self.counts.note("objects deleted");
    }

    /// Whether the last listing of a deleted archive may miss a write that happens now.
    fn may_be_forgotten(&self, archive: Uuid) -> bool {
        let archives = self.image.archives();
        let Some(tombstone) = archives.tombstone(archive) else {
            return archives.topics().all(|topic| archives.id(topic) != Some(archive));
        };
        tombstone.empty_since_ms.is_some_and(|since_ms| {
            let due_ms = since_ms + self.sizes.archive.tombstone_delay_ms as i64;
            self.nodes.iter().any(|node| node.time(self.now_us + STALE_US).wall_ms >= due_ms)
        })
    }
}
