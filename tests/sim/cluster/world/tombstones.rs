//! [Directed histories](super::directed) in which replicas miss tombstones, or are truncated after compaction.

use super::directed::{A, B, C};
use super::wires::pair;
use super::{CALM_US, Promise, World};
use ringlog_machine::cluster::metadata::{AlterOp, Command, ConfigResource, SettingChange};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use std::ops::Range;

impl World {
    /// Writes a value or a tombstone for each key, in a batch of its own. Returns the log end offset.
    pub(super) fn put(&mut self, partition: PartitionKey, keys: Range<u32>, value: Option<&[u8]>) -> i64 {
        let id = self.leader(&partition).expect("the partition has a leader");
        for key in keys {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(self.time(id.at).wall_ms, Some(&key.to_le_bytes()), value, &[]);
            while !self.produce_batch(id, partition, &builder.clone().build(0, -1)) {
                self.pause(10);
            }
        }
        self.pause(100);
        self.nodes[id.at].replica(&partition).expect("the leader has it").end()
    }

    pub(super) fn await_purged(&mut self, key: &PartitionKey, at: usize) {
        let is_purged = |world: &World| {
            world.nodes[at]
                .replica(key)
                .is_some_and(|it| it.records().iter().all(|record| !record.is_tombstone))
        };
        assert!(self.until_every(100_000, CALM_US, is_purged), "{key}: broker {at} keeps its tombstones");
    }

    /// Lets `C` copy the leader's log until it has an offset, and kills it.
    fn copy_until(&mut self, key: &PartitionKey, offset: i64) {
        self.start(C);
        assert!(
            self.until_every(0, CALM_US, |world| world.nodes[C].durable_end(key) > offset),
            "{key}: the copy does not get to {offset}"
        );
        self.kill(C);
    }
}

const VALUE: Option<&[u8]> = Some(&[7; 2_000]);

/// `C` is down while 100 keys are deleted and their tombstones expire. In Kafka it keeps all of them.
pub fn a_replica_misses_tombstones(world: &mut World, key: PartitionKey) {
    world.compact_topic(&key);
    world.put(key, 0..110, VALUE);
    world.until_well();
    world.kill(C);
    world.put(key, 0..100, None);
    world.await_purged(&key, A);
}

/// `C` copies the start of the log from `A`, which has removed a tombstone. It copies the deleted value from `B`, which has
/// not compacted, and the rest from `A` again.
pub fn a_copy_alternates_between_leaders(world: &mut World, key: PartitionKey) {
    let set_threads = |world: &mut World, value: &str| {
        let change = SettingChange {
            name: "log.cleaner.threads".to_owned(),
            op: AlterOp::Set,
            value: Some(value.to_owned()),
        };
        let resources = vec![(ConfigResource::Broker(B as i32), vec![change])];
        world.command(Command::IncrementalAlterConfigs { resources, validate_only: false });
    };
    world.compact_topic(&key);
    set_threads(world, "0");
    world.await_commands();
    world.kill(C);
    let deleted = world.put(key, 0..100, VALUE);
    world.put(key, 100..200, VALUE);
    world.put(key, 99..100, None);
    world.await_purged(&key, A);
    // A checkpoint makes that last.
    world.pause(4_000);
    world.copy_until(&key, deleted - 90);
    world.kill(A);
    world.await_leader(&key, B);
    world.copy_until(&key, deleted);
    world.start(A);
    assert!(world.until(CALM_US, |world| world.record(&key).isr.contains(&(A as i32))));
    world.kill(B);
    world.await_leader(&key, A);
    world.start(C);
    assert!(world.until(CALM_US, |world| world.record(&key).isr.contains(&(C as i32))));
    set_threads(world, "1");
}

/// `A` alone has new values for some keys, for long enough to compact them. Then `B` leads.
pub fn uncommitted_values_are_truncated(world: &mut World, key: PartitionKey) {
    world.compact_topic(&key);
    let committed = world.put(key, 0..10, VALUE);
    world.until_well();
    world.cut.extend([pair(A, B), pair(A, C)]);
    world.nodes[A].is_cut_off = true;
    world.put(key, 0..10, VALUE);
    world.pause(3_000);
    let records = world.nodes[A].replica(&key).expect("it runs").records();
    let is_kept = records.iter().any(|record| record.offset == committed - 10);
    assert!(is_kept, "{key}: an uncommitted record has superseded a committed one");
}

/// `C` wins an unclean election with values that the others have removed. They must get them back.
pub fn an_unclean_election_undoes_compaction(world: &mut World, key: PartitionKey) {
    world.promise = Promise::Disks;
    world.set_option(&world.topic_name(&key), "min.insync.replicas", "1");
    world.compact_topic(&key);
    world.put(key, 0..20, VALUE);
    world.until_well();
    world.kill(C);
    world.put(key, 0..10, None);
    [A, B].into_iter().for_each(|at| world.await_purged(&key, at));
    world.pause(4_000);
    [A, B].into_iter().for_each(|at| world.kill(at));
    world.start(C);
    world.elect_uncleanly(&key, C);
    world.await_leader(&key, C);
    world.put(key, 20..40, VALUE);
}
