//! The hosts of the brokers, and what their disks promise.

use super::half_broken::HungReads;
use super::wires::LinkFault;
use crate::cluster::broker::{Process, Replica, Shard};
use crate::cluster::drive::Drive;
use crate::cluster::history::Batch;
use crate::control_host::{self, ControlHost};
use crate::disk::SimDisk;
use crate::rng::Rng;
use ringlog_machine::base::time::Time;
use ringlog_machine::control_plane::consensus::Peer;
use ringlog_machine::control_plane::consensus::log::Stored;
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use std::ops::Range;
use uuid::Uuid;

/// The wall clock at the start of a seed.
pub const EPOCH_MS: i64 = 1_700_000_000_000;

/// A host, and what the checkers know about it.
pub struct Node {
    /// One for each data directory.
    pub drives: Vec<Drive>,
    /// `metadata.log.dir`. It holds the identity; the Raft log itself is in `control`.
    pub metadata_disk: Option<SimDisk>,
    /// The control node and its Raft log.
    pub control: ControlHost,
    /// An older copy of the data directory.
    pub backup: Option<(SimDisk, Stored)>,
    /// The data directory was restored from `backup`.
    pub is_restored: bool,
    pub process: Option<Process>,
    /// Changes whenever a process starts or ends.
    pub run: u64,
    /// The last process was killed, so the disk may have writes that are not synced.
    pub was_killed: bool,
    /// The speed of its clock, in thousandths.
    pub pace: u64,
    pub frozen_until_us: u64,
    /// No commit completes before this time.
    pub stalled_until_us: u64,
    /// Added to each frame, and to each control message, from or to this host.
    pub replication_delay_us: u64,
    pub control_delay_us: u64,
    /// What happens to its replication frames, by receiver.
    pub link_faults: BTreeMap<usize, LinkFault>,
    /// Set while reads of its drive hang.
    pub hung_reads: Option<HungReads>,
    /// While its disk takes long for each commit.
    pub slow_us: Range<u64>,
    /// It can neither send nor receive control messages.
    pub is_cut_off: bool,
    /// It has not joined yet, has died, or was retired. Only the operator starts it.
    pub is_absent: bool,
    pub rack: Option<String>,
    /// The part of its modelled disk that is taken by other files than logs.
    pub filler_bytes: u64,
    /// What was durable when its last process ended.
    pub durable: BTreeMap<PartitionKey, i64>,
    /// The durable and the counted end of logs when this process closed them for another shard.
    pub closed: BTreeMap<PartitionKey, (i64, i64)>,
    /// What counted on a previous disk, in memory, or in a log that was truncated or removed. A leader may have been told of
    /// it, and cannot know that it is gone.
    gone: BTreeMap<PartitionKey, i64>,
    /// The same for records that counted from memory with the durability `quorum`.
    forgotten: BTreeMap<PartitionKey, i64>,
}

pub fn random_id(rng: &mut Rng) -> Uuid {
    Uuid::from_u64_pair(rng.next(), rng.next())
}

pub fn shard_count(rng: &mut Rng) -> usize {
    rng.pick(&[1, 1, 2, 2, 3, 4])
}

impl Node {
    /// Stopped nodes with empty disks. The voters have founded a cluster, and the others will join it.
    pub fn cluster(rng: &mut Rng, count: usize, voters: Range<usize>) -> Vec<Node> {
        let peers: Vec<Peer> =
            (0..count as i32).map(|node| Peer { node, directory: random_id(rng) }).collect();
        let (cluster, snapshot_bytes) = (random_id(rng), rng.pick(&[4 << 10, 64 << 10]));
        let node = |me: &Peer| {
            let mut config = control_host::config(*me, shard_count(rng));
            config.quorum.snapshot_bytes = snapshot_bytes;
            let connected = (0..count as i32).filter(|other| *other != me.node).collect();
            let mut control = match voters.contains(&(me.node as usize)) {
                true => ControlHost::founder(config, cluster, &peers[voters.clone()]),
                false => ControlHost::joiner(config, Vec::new()),
            };
            (control.connected, control.wall_offset_ms) = (connected, EPOCH_MS);
            Node {
                drives: vec![Drive::new(0, me.directory, rng)],
                metadata_disk: None,
                control,
                backup: None,
                is_restored: false,
                process: None,
                run: 0,
                was_killed: false,
                pace: rng.between(900, 1_100),
                frozen_until_us: 0,
                stalled_until_us: 0,
                replication_delay_us: 0,
                control_delay_us: 0,
                link_faults: BTreeMap::new(),
                hung_reads: None,
                slow_us: 0..0,
                is_cut_off: false,
                is_absent: false,
                rack: None,
                filler_bytes: 0,
                durable: BTreeMap::new(),
                closed: BTreeMap::new(),
                gone: BTreeMap::new(),
                forgotten: BTreeMap::new(),
            }
        };
        peers.iter().map(node).collect()
    }

    /// Gives a stopped node a new identity and an empty Raft log.
    pub fn replace_raft_log(&mut self, identity: Uuid) {
        let mut config = self.control.config.clone();
        config.me.directory = identity;
        self.control = ControlHost::joiner(config, std::mem::take(&mut self.control.connected));
        self.control.wall_offset_ms = EPOCH_MS;
    }

    pub fn disks(&self) -> impl Iterator<Item = &SimDisk> {
        self.drives.iter().map(|drive| &drive.disk).chain(&self.metadata_disk)
    }

    /// Gives a stopped node an empty disk.
    pub fn replace_disk(&mut self, rng: &mut Rng) {
        self.replace_raft_log(random_id(rng));
        self.drives = vec![Drive::new(0, self.control.config.me.directory, rng)];
        (self.backup, self.is_restored) = (None, false);
        self.note_all_gone();
    }

    pub fn is_run(&self, run: u64) -> bool {
        self.run == run && self.process.is_some()
    }

    pub fn is_stopping(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.downtime_us.is_some())
    }

    pub fn time(&self, now_us: u64) -> Time {
        let monotonic_ns = now_us * self.pace;
        Time { monotonic_ns, wall_ms: EPOCH_MS + (monotonic_ns / 1_000_000) as i64 }
    }

    /// The world's time at which this node's clock shows `ms`.
    pub fn world_us(&self, ms: u64) -> u64 {
        ms.saturating_mul(1_000_000).div_ceil(self.pace)
    }

    /// Empty unless a registered process is running.
    pub fn shards(&self) -> &[Shard] {
        self.process.as_ref().map_or(&[], |process| &process.shards)
    }

    /// The shard that has a partition open.
    pub fn shard_of(&self, key: &PartitionKey) -> Option<usize> {
        self.shards().iter().position(|shard| shard.replica(key).is_some())
    }

    pub fn replica(&self, key: &PartitionKey) -> Option<Replica<'_>> {
        self.shards().iter().find_map(|shard| shard.replica(key))
    }

    pub fn replicas(&self) -> impl Iterator<Item = Replica<'_>> {
        self.shards().iter().flat_map(Shard::replicas)
    }

    /// The end of the records that count. Until a process opens the partition, that is what the previous one left.
    pub fn end(&self, key: &PartitionKey) -> i64 {
        let end = self.replica(key).map(Replica::counted_end).or_else(|| Some(self.closed.get(key)?.1));
        end.or_else(|| self.durable.get(key).copied()).unwrap_or(0)
    }

    /// Whether it has a batch, and no other one in its place. A batch below the log start offset counts as present.
    pub fn has(&self, key: &PartitionKey, batch: &Batch) -> bool {
        let Some(replica) = self.replica(key) else { return self.end(key) >= batch.end };
        let is_unknown = batch.epoch < 0 || batch.end <= replica.start();
        let epoch = || replica.store.epochs(replica.ix).epoch_at(batch.end - 1);
        (is_unknown || epoch() == Some(batch.epoch)) && replica.counted_end() >= batch.end
    }

    /// Whether it has a batch, or may have reported it before it was lost.
    pub fn has_told(&self, key: &PartitionKey, batch: &Batch) -> bool {
        self.has(key, batch) || self.gone.get(key).max(self.forgotten.get(key)) >= Some(&batch.end)
    }

    /// The same for its disk alone.
    pub fn has_synced(&self, key: &PartitionKey, batch: &Batch) -> bool {
        (self.has(key, batch) && self.replica(key).is_none_or(|it| it.durable() >= batch.end))
            || self.gone.get(key) >= Some(&batch.end)
    }

    pub fn note_forgotten(&mut self, key: PartitionKey, end: i64) {
        let forgotten = self.forgotten.entry(key).or_default();
        *forgotten = end.max(*forgotten);
    }

    /// The records of a partition below `end` counted, and may be gone now.
    pub fn note_gone(&mut self, key: PartitionKey, end: i64) {
        let gone = self.gone.entry(key).or_default();
        *gone = end.max(*gone);
    }

    pub fn note_all_gone(&mut self) {
        for (key, end) in std::mem::take(&mut self.durable) {
            self.note_gone(key, end);
        }
    }

    /// The durable end offset of a running process.
    pub fn durable_end(&self, key: &PartitionKey) -> i64 {
        self.replica(key).map_or(0, Replica::durable)
    }
}

/// What an acknowledged record outlives, by what its topic asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// At least two disks hold it: a disk may lose what was durable.
    Copies,
    /// One disk may be the only one that holds it: power losses of any number of brokers.
    Disks,
    /// It may be in memory only (`ringlog.durability=async`): the loss of one broker.
    Memory,
}
