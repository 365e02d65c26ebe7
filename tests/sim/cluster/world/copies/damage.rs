//! Damage in the files of several replicas at once. Each batch keeps an intact copy.

use crate::cluster::world::{CALM_US, Event, ShardId, World};
use crate::disk::{Rot, SimDisk};
use ringlog_machine::data_plane::replica::repair::RepairEvent;
use ringlog_storage::batch::{HEADER_BYTES, MAGIC, crc_is_right, peek, split};
use ringlog_storage::job::Job;
use ringlog_storage::{PartitionKey, layout};
use std::collections::BTreeSet;
use std::ops::Range;

/// The bytes of a batch's leader epoch.
const EPOCH: Range<usize> = 12..16;
/// Those of its checksum.
const CRC: Range<usize> = 17..21;

/// Makes an altered batch one that a deposed leader could have written: it gets another epoch and a right checksum.
fn make_stale(batch: &mut [u8]) {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    let crc = !batch[CRC.end..].iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift));
    batch[CRC].copy_from_slice(&crc.to_be_bytes());
    batch[EPOCH.end - 1] ^= 1;
    assert!(crc_is_right(batch));
}

pub(super) struct Damage {
    at: usize,
    key: PartitionKey,
    offsets: Range<i64>,
    rot: Rot,
}

impl World {
    pub(super) fn survive_damage(&mut self) {
        self.until_well();
        self.write_out();
        for key in self.keys.clone() {
            let replicas = self.record(&key).replicas.clone();
            for _ in 0..self.rng.between(1, 2 * replicas.len() as u64) {
                let at = self.rng.pick(&replicas) as usize;
                self.damage_batch(at, key);
            }
            self.counts
                .add("partitions damaged in several replicas", u64::from(self.damaged_replicas(&key) > 1));
        }
        self.fault_every_us = 150_000;
        if self.rng.percent(70) {
            let delay_us = self.rng.below(100_000);
            self.after(delay_us, Event::Fault);
        }
        if self.rng.percent(50) {
            self.scrub_everywhere();
        }
        self.run_clients(200_000);
        self.calm();
        for _ in 0..CALM_US / 500_000 {
            self.scrub_everywhere();
            if self.until(500_000, |world| world.keys.iter().all(|key| !world.has_rot(key))) {
                return self.check_repaired();
            }
        }
        // Replicas that have compacted differently cannot patch each other, and neither may truncate.
        let is_stuck = |key: &PartitionKey| self.is_compacted() && self.damaged_replicas(key) > 1;
        let left = self.keys.iter().find(|key| self.has_rot(key) && !is_stuck(key));
        assert!(left.is_none(), "{left:?} is not repaired: {}", self.ails());
        self.counts.note("compacted replicas that stayed damaged");
    }

    fn check_repaired(&mut self) {
        self.until_well();
        self.compare();
        self.consume_everything();
        let is_tidy =
            |world: &World| (0..world.nodes.len()).all(|at| world.disk(at).files(layout::REPAIR).is_empty());
        assert!(is_tidy(self) || self.until(CALM_US, is_tidy), "a repair has left files behind");
    }

    /// Waits for checkpoints, so that no replay of the WAL undoes the damage.
    pub(super) fn write_out(&mut self) {
        for id in self.running_shards() {
            self.shard_mut(id).machine.replicas.store_mut().begin_checkpoint();
            self.pump(id);
        }
        self.until(100_000, |_| false);
    }

    fn running_shards(&self) -> Vec<ShardId> {
        let awake = (0..self.nodes.len()).filter(|at| self.is_awake(*at));
        awake
            .flat_map(|at| (0..self.nodes[at].shards().len()).map(move |shard| ShardId { at, shard }))
            .collect()
    }

    fn scrub_everywhere(&mut self) {
        for id in self.running_shards() {
            let now = self.time(id.at);
            self.shard_mut(id).scrub_all(now);
            self.pump(id);
        }
    }

    fn disk(&self, at: usize) -> &SimDisk {
        &self.nodes[at].drives[0].disk
    }

    /// Flips a bit of a batch, zeroes it, or leaves a truncated batch in its place, as a lost write does. The last intact copy
    /// stays, except that a single replica can get a wrong epoch.
    fn damage_batch(&mut self, at: usize, key: PartitionKey) -> Option<()> {
        let replica = self.nodes[at].replica(&key).filter(|it| it.start() < it.high_watermark())?;
        let offset =
            replica.start() + self.rng.below((replica.high_watermark() - replica.start()) as u64) as i64;
        let path = replica.store.plan_file_read(replica.ix, offset)?.0.location.to_string();
        let contents = self.disk(at).without_rot(&path).or_else(|| self.disk(at).contents(&path))?;
        let (info, intact) = split(&contents).find(|(info, _)| info.contains(offset))?;
        let offsets = info.base_offset..info.last_offset() + 1;
        let others = self.record(&key).replicas.iter().map(|id| *id as usize).filter(|other| *other != at);
        let has_locally =
            |other: &usize| self.nodes[*other].replica(&key).is_some_and(|it| it.start() <= offsets.start);
        let has_other = others.filter(has_locally).any(|other| self.can_read(other, &key, &offsets));
        if !self.can_read(at, &key, &offsets) || (!has_other && self.record(&key).replicas.len() > 1) {
            return None;
        }
        let mut damaged = intact.to_vec();
        let kind = if has_other { self.rng.below(5) } else { 0 };
        let bytes = match kind {
            0 => EPOCH,
            1 => 0..HEADER_BYTES,
            2 => {
                damaged.fill(0);
                0..HEADER_BYTES
            }
            3 => 0..intact.len(),
            _ => intact.len() - 1..intact.len(),
        };
        damaged[bytes.start + self.rng.index(bytes.len())] ^= 1 << self.rng.below(8);
        if kind == 4 {
            make_stale(&mut damaged);
            self.counts.note("truncated batches that were not overwritten");
        }
        self.log(|| format!("broker {at} has damage in {key} at {offsets:?}, within the bytes {bytes:?}"));
        let rot = Rot {
            path,
            position: intact.as_ptr().addr() - contents.as_ptr().addr(),
            intact: intact.to_vec(),
            damaged,
        };
        self.disk(at).rot(rot.clone());
        // An index that was built from the file would hide the change.
        replica.volume().segments.forget(&rot.path);
        self.copies.damage.push(Damage { at, key, offsets, rot });
        Some(())
    }

    fn is_there(&self, Damage { at, key, offsets, rot }: &Damage) -> bool {
        self.nodes[*at].replica(key).is_none_or(|it| it.start() < offsets.end) && self.disk(*at).has(rot)
    }

    fn damaged_replicas(&self, key: &PartitionKey) -> usize {
        let damage = self.copies.damage.iter().filter(|it| it.key == *key && self.is_there(it));
        damage.map(|it| it.at).collect::<BTreeSet<_>>().len()
    }

    pub(in crate::cluster::world) fn has_rot(&self, key: &PartitionKey) -> bool {
        self.damaged_replicas(key) > 0
    }

    fn damage_in(
        &self,
        at: usize,
        key: &PartitionKey,
        offsets: &Range<i64>,
    ) -> impl Iterator<Item = &Damage> {
        self.copies.damage.iter().filter(move |it| {
            (it.at, it.key) == (at, *key)
                && it.offsets.start < offsets.end
                && offsets.start < it.offsets.end
                && self.is_there(it)
        })
    }

    fn can_read(&self, at: usize, key: &PartitionKey, offsets: &Range<i64>) -> bool {
        self.damage_in(at, key, offsets).next().is_none()
    }

    /// After every input: some log has the records of each damaged batch. A wrong epoch loses none.
    pub(in crate::cluster::world) fn check_last_copies(&self) {
        let is_epoch = |Damage { rot, .. }: &Damage| {
            rot.intact[..EPOCH.start] == rot.damaged[..EPOCH.start]
                && rot.intact[EPOCH.end..] == rot.damaged[EPOCH.end..]
        };
        for Damage { key, offsets, .. } in &self.copies.damage {
            let first = offsets.start..offsets.start + 1;
            let has_copy = |at: usize| {
                self.nodes[at].end(key) >= offsets.end && self.damage_in(at, key, &first).all(is_epoch)
            };
            assert!((0..self.nodes.len()).any(has_copy), "{key}: {offsets:?} has no readable copy");
        }
    }

    /// No patch has given a truncated batch the epoch of the acknowledged one.
    fn check_not_relabeled(&self, at: usize) {
        for Damage { key, offsets, rot, .. } in self.copies.damage.iter().filter(|it| it.at == at) {
            let mut relabeled = rot.damaged.clone();
            relabeled[EPOCH].copy_from_slice(&rot.intact[EPOCH]);
            let contents = self.disk(at).contents(&rot.path).unwrap_or_default();
            let is_there = contents.get(rot.position..).is_some_and(|rest| rest.starts_with(&relabeled));
            let is_stale = rot.damaged[EPOCH] != rot.intact[EPOCH] && relabeled != rot.intact;
            assert!(
                !(is_there && is_stale && crc_is_right(&relabeled)),
                "{key}: broker {at} has relabeled {offsets:?}"
            );
        }
    }

    /// The acknowledged batches with a right checksum in any of a broker's files, by their base offsets.
    fn stored_copies(&self, at: usize, key: &PartitionKey) -> BTreeSet<i64> {
        let acknowledged: BTreeSet<_> =
            self.history.kept(key).iter().map(|batch| (batch.base, batch.epoch)).collect();
        let repair = format!("{}/{}/{}", layout::REPAIR, key.topic, key.partition);
        let paths = [layout::partition_dir(key), layout::damaged_dir(key), repair]
            .map(|dir| self.disk(at).files(&dir));
        // The checksum does not cover the base offset.
        let is_intact =
            |batch: &[u8]| crc_is_right(batch) && self.copies.damage.iter().all(|it| it.rot.damaged != batch);
        let mut found = BTreeSet::new();
        for contents in paths.iter().flatten().filter_map(|path| self.disk(at).contents(path)) {
            let mut rest = &contents[..];
            while !rest.is_empty() {
                let batch = (rest.get(EPOCH.end) == Some(&MAGIC))
                    .then(|| peek(rest).ok())
                    .flatten()
                    .filter(|info| rest.get(..info.size).is_some_and(is_intact));
                found.extend(
                    batch
                        .map(|it| (it.base_offset, it.leader_epoch))
                        .filter(|it| acknowledged.contains(it))
                        .map(|it| it.0),
                );
                rest = &rest[batch.map_or(1, |info| info.size)..];
            }
        }
        found
    }

    /// A broker's copies before a job that replaces or removes a damaged file.
    pub(in crate::cluster::world) fn copies_before(
        &self,
        at: usize,
        job: &Job,
    ) -> Option<(PartitionKey, BTreeSet<i64>)> {
        let is_repair = |it: &&Damage| match job.name() {
            "swap patched segment" => job.removes().0.contains(&it.rot.path),
            "truncate" => {
                job.cuts().is_some_and(|(dir, _)| dir == layout::partition_dir(&it.key))
                    && self.copies.verified.contains(&(at, self.nodes[at].run, it.key))
                    && self.nodes[at].end(&it.key) <= it.offsets.start
            }
            _ => false,
        };
        let key = self
            .copies
            .damage
            .iter()
            .filter(|it| it.at == at && self.disk(at).has(&it.rot))
            .find(is_repair)?
            .key;
        Some((key, self.stored_copies(at, &key)))
    }

    pub(in crate::cluster::world) fn check_copies_after(
        &self,
        at: usize,
        before: Option<(PartitionKey, BTreeSet<i64>)>,
    ) {
        let Some((key, before)) = before else { return };
        let removed = before.difference(&self.stored_copies(at, &key)).next().copied();
        assert!(removed.is_none(), "{key}: broker {at} has removed its readable copy of {removed:?}");
    }

    pub(in crate::cluster::world) fn on_repair_event(
        &mut self,
        id: ShardId,
        topic: &str,
        partition: i32,
        event: &RepairEvent,
    ) {
        self.log(|| format!("{id:?}, {topic}-{partition}: {event:?}"));
        match event {
            RepairEvent::Patched { .. } => {
                self.counts.note("segments patched");
                self.check_not_relabeled(id.at);
            }
            RepairEvent::Verified { .. } => {
                self.counts.note("logs verified before a truncation");
                let key = self.image.topic_id(topic).map(|topic| PartitionKey { topic, partition });
                self.copies.verified.extend(key.map(|key| (id.at, self.nodes[id.at].run, key)));
            }
            RepairEvent::NoCopy(_) | RepairEvent::Blocked(_) => {}
        }
    }
}
