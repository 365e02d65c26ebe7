//! Reads back every committed archive, and checks the replicas against it.

use crate::cluster::broker::{Observed, Replica};
use crate::cluster::history::{Batch, batches};
use crate::cluster::world::{ShardId, World};
use bytes::Bytes;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::tiered::archive::names::Prefix;
use ringlog_machine::tiered::archive::pointer::{ArchiveChange, Pointer, PointerChange};
use ringlog_machine::tiered::objects::{Entry, Manifest, ObjectId, Step, Walk, check_batches, read_object};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::peek;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// What was committed to one partition's archive.
#[derive(Default)]
pub(super) struct Archive {
    /// By end offset, without fillers. Deleted batches stay, because a broker with an old image may serve them.
    batches: BTreeMap<i64, (Batch, Bytes)>,
    /// What the newest pointer references.
    pub referenced: BTreeSet<ObjectId>,
    /// Its version, or `None` once the archive is deleted.
    pub version: Option<u64>,
}

fn prefix(key: &PartitionKey, pointer: &Pointer) -> Prefix {
    Prefix { archive: pointer.archive, partition: key.partition }
}

/// Whether a log reaches the archive end, and does not differ from the archive there.
fn continues(replica: Replica<'_>, pointer: &Pointer) -> bool {
    let is_comparable = !pointer.is_empty() && pointer.last_epoch >= 0 && replica.start() < pointer.end;
    replica.end() >= pointer.end
        && (!is_comparable || replica.read(pointer.end - 1, 1)[0].epoch == pointer.last_epoch)
}

impl World {
    /// The batches that overlap some offsets, in the archive that a replica knows.
    pub(super) fn archived(&self, replica: Replica<'_>, offsets: Range<i64>) -> Vec<(Batch, Bytes)> {
        let archive =
            replica.pointer().and_then(|it| self.tiering.archives.get(&prefix(&replica.partition.key, &it)));
        let later = archive.into_iter().flat_map(|archive| archive.batches.range(offsets.start + 1..));
        later
            .map(|(_, it)| it)
            .take_while(|(batch, _)| batch.base.max(offsets.start) < offsets.end)
            .cloned()
            .collect()
    }

    /// A replica's batches in both tiers.
    pub(in crate::cluster::world) fn whole_log(&self, replica: Replica<'_>) -> Vec<Batch> {
        let key = replica.partition.key;
        // A seed can arrive before the image with its pointer.
        let archive = self.image.archives().pointer(&key).map(|it| &self.tiering.archives[&prefix(&key, it)]);
        let kept =
            archive.into_iter().flat_map(|it| it.batches.range(self.history.deleted_below(&key) + 1..));
        let archived = kept.map(|(_, (batch, _))| *batch).take_while(|batch| batch.end <= replica.start());
        archived.chain(replica.log()).collect()
    }

    pub(in crate::cluster::world) fn archived_epoch(&self, replica: Replica<'_>, offset: i64) -> Option<i32> {
        self.archived(replica, offset..offset + 1).first().map(|(batch, _)| batch.epoch)
    }

    /// Invariant B. Returns the delay of a proposal that times out before it is decided.
    pub(in crate::cluster::world) fn on_archive_proposal(
        &mut self,
        id: ShardId,
        changes: &[ArchiveChange],
    ) -> Option<u64> {
        for change in changes {
            let ArchiveChange::Pointer { topic, partition, leader_epoch, change, .. } = *change else {
                continue;
            };
            let is_fenced =
                self.image.partition(topic, partition).is_some_and(|it| it.leader_epoch > leader_epoch);
            self.counts.add("pointer changes of former leaders", u64::from(is_fenced));
            let key = PartitionKey { topic, partition };
            if let PointerChange::Commit { manifest, .. } = change
                && let Some(replica) =
                    self.shard(id).replica(&key).filter(|it| it.led_epoch() == Some(leader_epoch))
            {
                let stable = replica
                    .shard
                    .manager()
                    .view()
                    .last_stable_offset(replica.partition)
                    .min(replica.durable());
                assert!(
                    manifest.end <= stable.max(replica.start()),
                    "{key}: unstable records are archived: {stable}..{}",
                    manifest.end
                );
            }
        }
        let times_out = self.rng.percent(self.tiering.faults.timeout_percent);
        self.counts.add("pointer changes that timed out", u64::from(times_out));
        times_out.then(|| self.rng.pick(&[2_000, 300_000, 2_000_000]))
    }

    pub(in crate::cluster::world) fn on_archives_committed(&mut self, before: &Image) {
        for key in self.keys.clone() {
            let [mut was, is] = [before, &*self.image].map(|image| image.archives().pointer(&key).copied());
            if let Some(deleted) = was.take_if(|was| is.is_none_or(|is| is.archive != was.archive)) {
                self.counts.note("archives deleted");
                let archive = self.tiering.archives.entry(prefix(&key, &deleted)).or_default();
                (archive.version, archive.referenced) = Default::default();
                // Any replica may lack the archived records, and lead later.
                self.history.may_delete(key, deleted.end);
                self.history.moves_start(key, deleted.end);
            }
            if let Some(is) = is.filter(|is| Some(*is) != was) {
                let epoch = before.partition(key.topic, key.partition).map_or(0, |it| it.leader_epoch);
                self.on_pointer(key, was, &is, epoch);
            }
        }
    }

    /// Invariant C. `epoch` is the leader epoch before the change.
    fn on_pointer(&mut self, key: PartitionKey, was: Option<Pointer>, is: &Pointer, epoch: i32) {
        self.log(|| format!("{key} has {is:?}"));
        let prefix = prefix(&key, is);
        if let Some(was) = was {
            let is_forward = is.end >= was.end && is.log_start >= was.log_start && is.version >= was.version;
            assert!(is_forward, "{key}: the pointer goes back from {was:?} to {is:?}");
            self.counts.add("log starts beyond the archive end", u64::from(is.log_start > was.end));
        } else {
            self.tiering.store.add_foreign(prefix);
        }
        self.history.moves_start(key, is.log_start);
        let mut archive = self.tiering.archives.remove(&prefix).unwrap_or_default();
        let known = std::mem::take(&mut archive.referenced);
        if let Some(root) = is.manifest {
            let manifest = Manifest::decode(&root, &self.tiering.store.referenced(&prefix.name(root.id)));
            let writer = manifest.expect("a root is valid").archive.expect("it is an archive's").leader_epoch;
            assert!(known.contains(&root.id) || writer >= epoch, "{key}: a former leader commits {is:?}");
            archive.referenced.insert(root.id);
            let (mut walk, mut bytes) = (Walk::new(root, is.log_start..is.end), 0);
            loop {
                match walk.step() {
                    Step::Load(id, _) => {
                        archive.referenced.insert(id);
                        walk.loaded(&self.tiering.store.referenced(&prefix.name(id)))
                            .expect("a page is valid");
                    }
                    Step::Object(entry) => {
                        archive.referenced.insert(entry.id);
                        bytes += entry.record_bytes;
                        if !known.contains(&entry.id) {
                            self.on_object(key, (prefix, &mut archive), &entry, writer);
                        }
                    }
                    Step::Done => break,
                }
            }
            assert!(is.bytes >= bytes, "{key}: {is:?} has {bytes} bytes");
        }
        // A collector with an older pointer could delete any other object at any time.
        let revived = archive.referenced.difference(&known).find(|id| Some(id.version) < archive.version);
        assert_eq!(revived, None, "{key}: {is:?} references garbage");
        archive.version = Some(is.version);
        self.tiering.archives.insert(prefix, archive);
    }

    /// A new object has the log's batches, and its footer alone gives each transaction the right outcome.
    fn on_object(
        &mut self,
        key: PartitionKey,
        (prefix, archive): (Prefix, &mut Archive),
        entry: &Entry,
        epoch: i32,
    ) {
        let object = self.tiering.store.referenced(&prefix.name(entry.id));
        let (mut footer, mut rest) = read_object(entry, &object).expect("a committed object is valid");
        assert!(check_batches(&rest, &entry.offsets).is_ok(), "{key}: the archive has a gap in {entry:?}");
        self.counts.note("objects archived");
        let ends_later = footer.aborted.iter().any(|range| range.marker_offset >= entry.offsets.end);
        self.counts.add("objects with a later abort marker", u64::from(ends_later));
        let deleted = self.history.deleted_below(&key);
        if self.transactions.is_enabled {
            footer.aborted.sort_unstable_by_key(|range| range.first_offset);
            self.skip_aborted(key, entry.offsets.start.max(deleted), &rest, footer.aborted);
        }
        for batch in batches(&rest) {
            let info = peek(&rest).expect("it was just parsed");
            let bytes = rest.split_to(info.size);
            if info.is_filler() {
                assert!(
                    batch.end <= deleted,
                    "{key}: the archive has a gap for records that exist: {batch:?}"
                );
                self.counts.note("gaps archived");
            } else {
                self.history.writes(key, batch);
                self.history.consumes(key, batch, epoch);
                archive.batches.insert(batch.end, (batch, bytes));
            }
        }
    }

    /// The store has all that the pointers reference.
    pub(super) fn check_store_is_complete(&self) {
        for (prefix, archive) in &self.tiering.archives {
            archive.referenced.iter().for_each(|id| drop(self.tiering.store.referenced(&prefix.name(*id))));
        }
    }

    /// Invariant D.
    pub(in crate::cluster::world) fn check_local_start(
        &mut self,
        id: ShardId,
        key: PartitionKey,
        was: Observed,
    ) {
        let replica = self.nodes[id.at].replica(&key).expect("it was just observed");
        let Some(pointer) = self.image.archives().pointer(&key) else { return };
        let start = replica.start();
        // A recovered log may have its start from an archive that was deleted since.
        let earlier = if was.end == 0 { self.history.deletable_below(&key) } else { was.start };
        if start <= earlier.max(self.history.deleted_below(&key)) {
            return;
        }
        assert!(start <= pointer.end, "{key}: {id:?} deletes unarchived records below {start}: {pointer:?}");
        if was.end > 0 && !was.is_truncating && !replica.store.is_truncating(replica.ix) {
            let is_match = replica.pointer().is_some_and(|known| continues(replica, &known));
            assert!(is_match, "{key}: {id:?} deletes from a log that does not match {:?}", replica.pointer());
            self.counts.note("archived segments dropped");
        }
    }

    /// A leader's local retention must not erase its followers' logs.
    pub(in crate::cluster::world) fn check_replicated_start(&self, key: PartitionKey, start: i64) {
        let is_deleted =
            self.image.archives().pointer(&key).is_none() || start <= self.history.deleted_below(&key);
        assert!(is_deleted, "{key}: followers get a local start as the log start: {start}");
    }

    pub(in crate::cluster::world) fn check_leader_continues_archive(
        &mut self,
        id: ShardId,
        key: PartitionKey,
    ) {
        let replica = self.nodes[id.at].replica(&key).expect("it was just observed");
        let Some(pointer) = replica.pointer() else { return };
        assert!(
            continues(replica, &pointer),
            "{key}: a leader does not continue the archive: {id:?}, {pointer:?}"
        );
        self.counts
            .add("leaders elected without their history", u64::from(replica.start() > pointer.log_start));
    }

    /// The batches of a replica that remain promised if it is elected uncleanly, and the offset that they follow.
    pub(in crate::cluster::world) fn surviving_log(&self, replica: Replica<'_>) -> (Vec<Batch>, i64) {
        match self.image.archives().pointer(&replica.partition.key) {
            None => (replica.log(), replica.start()),
            Some(pointer) if continues(replica, pointer) => {
                let start = pointer.end.max(replica.start());
                (replica.log_from(start), start)
            }
            Some(pointer) => (Vec::new(), pointer.end),
        }
    }

    /// Retention proposes a log start. Each batch counts once, whichever tiers have it.
    pub(in crate::cluster::world) fn on_tiered_retention(
        &mut self,
        id: ShardId,
        key: PartitionKey,
        start: i64,
    ) {
        let replica = self.nodes[id.at].replica(&key).expect("retention applies to open partitions");
        let config = &replica.partition.config;
        if start <= self.history.deleted_below(&key) {
            return;
        }
        if let Some(bytes) = config.retention_bytes {
            let archived: usize =
                self.archived(replica, start..replica.start()).iter().map(|it| it.1.len()).sum();
            let left = archived + replica.bytes_from(start.max(replica.start())).len();
            assert!(left as u64 >= bytes, "{key}: retention leaves {left} bytes of {bytes}");
            self.counts.note("archives expired by size");
        } else {
            let before = self.time(id.at).wall_ms - config.retention_ms.expect("a limit applies") as i64;
            for (batch, bytes) in self.archived(replica, self.history.deleted_below(&key)..start) {
                assert!(
                    peek(&bytes).is_ok_and(|it| it.max_timestamp < before),
                    "{key}: {batch:?} has not expired"
                );
            }
            self.counts.note("archives expired by age");
        }
        self.history.may_delete(key, start);
    }
}
