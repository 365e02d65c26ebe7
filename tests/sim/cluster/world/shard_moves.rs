//! Worlds in which partitions keep changing their shards, with faults aimed at each stage of a move. The usual checks find
//! what a move loses.

use super::{Event, Promise, ShardId, World, directories, members, tiering};
use crate::counts::Counts;
use crate::disk::Survives;
use crate::rng::Rng;
use ringlog_machine::cluster::metadata::sharding::ShardMove;
use ringlog_machine::cluster::metadata::{Command, Image};
use ringlog_machine::data_plane::replica::shard_moves::{Stage, stages};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;

pub const EXPECTED: &[&str] = &[
    "replicas moved between shards",
    "crashes while a log is closed",
    "crashes after an offer",
    "crashes while a log is received",
    "crashes after a log was received",
    "crashes while a log is forgotten",
    "crashes after a log was forgotten",
    "full disks during a shard move",
];

#[derive(Default)]
pub(super) struct ShardMoves {
    pub is_enabled: bool,
    /// The chance of a fault at each stage.
    disturb_percent: u64,
    /// By node and shard, as of the previous input.
    seen: BTreeMap<(usize, usize), BTreeMap<PartitionKey, Stage>>,
}

/// Runs a seed, in turn with each of the other features.
pub fn run(seed: u64, counts: &mut Counts) -> u64 {
    let mut rng = Rng::new(seed);
    let brokers = rng.pick(&[3, 3, 4]);
    let mut world = World::with_nodes(rng, brokers, 0..3);
    world.shard_moves =
        ShardMoves { is_enabled: true, disturb_percent: world.rng.pick(&[0, 2, 6]), seen: BTreeMap::new() };
    if world.rng.percent(30) {
        world.promise = Promise::Disks;
    }
    if seed % 2 == 1 {
        world.sizes.checkpoint_step = 1;
    }
    match seed % 11 {
        0 | 1 => return directories::run_in(world, seed, counts),
        2 => return tiering::run_in(world, seed, counts),
        3 => return members::run_in(world, counts),
        4 => world = world.transactional(),
        5 => world = world.compacted(),
        6 | 7 => world = world.with_stalls(),
        _ => {}
    }
    world.set_up();
    world.inject_faults(3_000_000);
    world.check_convergence();
    world.finish(counts)
}

impl World {
    /// Often moves the same partition again before it has arrived.
    pub(super) fn move_shards(&mut self) {
        if self.is_calm {
            return;
        }
        let pause_us = self.rng.pick(&[10_000, 50_000, 300_000]);
        self.after(pause_us, Event::MoveShards);
        if self.commands.is_empty() {
            let key =
                if self.rng.percent(40) { self.keys[self.keys.len() - 1] } else { self.rng.pick(&self.keys) };
            let (partition_epoch, shard_key) = (self.record(&key).partition_epoch, self.rng.next() as u16);
            self.command(Command::MoveShards(vec![ShardMove {
                topic: key.topic,
                index: key.partition,
                partition_epoch,
                key: shard_key,
            }]));
        }
    }

    /// Records what the replicas have that an image is about to close.
    pub(super) fn before_shard_moves(&mut self, id: ShardId, image: &Image) {
        let before = self.shard(id).manager().image();
        let moving = self
            .shard(id)
            .replicas()
            .filter(|it| before.shard_key(&it.partition.key) != image.shard_key(&it.partition.key));
        for (key, durable, counted) in
            moving.map(|it| (it.partition.key, it.durable(), it.counted_end())).collect::<Vec<_>>()
        {
            self.nodes[id.at].closed.insert(key, (durable, counted));
        }
    }

    pub(super) fn observe_shard_moves(&mut self, id: ShardId) {
        let now = stages(self.shard(id).manager().table()).clone();
        let before = self.shard_moves.seen.insert((id.at, id.shard), now.clone()).unwrap_or_default();
        if before == now {
            return;
        }
        self.log(|| format!("{id:?} has the shard moves {now:?}"));
        let shard = self.shard_mut(id);
        shard.observed.retain(|key, _| !now.contains_key(key));
        shard.corrupt.retain(|key, _| !now.contains_key(key));
        if self.rng.percent(self.shard_moves.disturb_percent) {
            let delay_us = self.rng.pick(&[0, 0, 2_000, 20_000]);
            self.after(delay_us, Event::DisturbShardMove(id));
        }
    }

    pub(super) fn disturb_shard_move(&mut self, ShardId { at, shard }: ShardId) {
        let Some(shard) = self.nodes[at].shards().get(shard).filter(|_| !self.is_calm) else { return };
        let count = match stages(shard.manager().table()).values().next() {
            Some(Stage::Held) => "crashes while a log is closed",
            Some(Stage::Offered) => "crashes after an offer",
            Some(Stage::Receiving { .. }) => "crashes while a log is received",
            Some(Stage::Received) => "crashes after a log was received",
            Some(Stage::Forgetting { .. }) => "crashes while a log is forgotten",
            Some(Stage::Released { .. }) | None => "crashes after a log was forgotten",
        };
        if self.promise == Promise::Memory && !self.are_others_well(at) {
            return;
        }
        if self.rng.percent(15) {
            self.counts.note("full disks during a shard move");
            return self.nodes[at].drives.iter().for_each(|drive| drive.disk.set_full(true));
        }
        self.counts.note(count);
        let survives = self.rng.pick(&[Survives::Written, Survives::Percent(0), Survives::Percent(50)]);
        self.crash(at, survives);
        self.after(10_000, Event::Start(at));
    }

    pub(super) fn has_shard_moves(&self) -> bool {
        self.nodes
            .iter()
            .flat_map(|node| node.shards())
            .any(|shard| !stages(shard.manager().table()).is_empty())
    }
}
