//! Histories that random seeds rarely produce. Each starts with one compacted topic, whose partition `A` leads.

use super::{Host, READER};
use crate::cluster::world::directed::{A, B, C};
use crate::cluster::world::transactions::OUTPUT_TOPIC;
use crate::cluster::world::workers::LOOPS;
use crate::cluster::world::{Promise, World};
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::cluster::metadata::{Command, Reassign, TopicRef};
use ringlog_machine::data_plane::export::{self, Action, Alter};
use ringlog_machine::tiered::objects::StoreRequest;
use ringlog_storage::PartitionKey;
use ringlog_transfer::backup::create::{Create, Limits, Options};
use ringlog_transfer::backup::prune::Prune;
use ringlog_transfer::contract::{Call, Request};
use ringlog_transfer::migrate::{self, Cutover};

const VALUE: Option<&[u8]> = Some(&[7; 100]);
const OTHER_VALUE: Option<&[u8]> = Some(&[8; 100]);

/// Runs a history. It ends with a cutover if it has started a mirror, and otherwise with a restore of its newest point.
pub fn run(seed: u64, history: fn(&mut Host, PartitionKey)) {
    let mut source = World::untroubled(seed).promising(Promise::Disks);
    let key = source.keys[0];
    source.set_option("topic", "min.insync.replicas", "1");
    source.compact_topic(&key);
    // Records the first batches before compaction can change them.
    source.compare();
    source.create_on_first_three(OFFSETS_TOPIC, 2);
    source.put(key, 0..20, VALUE);
    source.until_well();
    source.server.ignores_leases = true;
    let mut host = Host::with_source(seed, source);
    host.destination.set_up_destination();
    history(&mut host, key);
    match host.store.catalog.points.last() {
        Some(point) => host.restore(point.id),
        None => host.finish_migration(),
    }
}

macro_rules! tests {
    ($($history:ident),*) => {
        mod passes {
            $(
                #[test]
                fn $history() {
                    let seeds = crate::seeds::env("RINGLOG_SIM_SCALE").unwrap_or(1);
                    (1..=seeds).for_each(|seed| super::run(seed, super::$history));
                }
            )*
        }
    };
}

tests!(
    a_prune_precedes_a_late_commit,
    a_paused_writer_loses_its_commit,
    compaction_passes_the_cut,
    records_are_deleted_after_the_cut,
    a_backup_misses_tombstones,
    an_unclean_election_replaces_backed_up_records,
    an_unclean_election_undoes_compaction_during_a_backup,
    a_topic_is_recreated_between_points,
    a_partition_is_offline,
    clients_commit_during_a_slow_cut,
    a_mirror_misses_tombstones,
    an_unclean_election_replaces_mirrored_records,
    an_unclean_election_undoes_compaction_during_a_mirror,
    a_mirrored_topic_is_recreated,
    a_replaced_mirror_wakes_up,
    import_responses_are_lost,
    a_coordinator_is_offline_during_a_cutover,
    a_cutover_is_forced_without_its_source
);

fn export_of(call: &Call) -> Option<&export::Request> {
    if let Call::Cluster(_, Request::Export { request, .. }) = call { Some(request) } else { None }
}

fn is_read(call: &Call) -> bool {
    matches!(export_of(call), Some(export::Request::Export(it)) if matches!(it.action, Action::Read { .. }))
}

fn is_put(call: &Call) -> bool {
    matches!(call, Call::Store(StoreRequest::Put { .. }))
}

impl World {
    /// `C` has been down. It leads with what it has.
    fn elect_lagging_replica(&mut self, key: &PartitionKey) {
        [A, B].into_iter().for_each(|at| self.kill(at));
        self.start(C);
        self.elect_uncleanly(key, C);
        [A, B].into_iter().for_each(|at| self.start(at));
        self.until_well();
    }

    /// Writes values that `C` misses, and waits until they have replaced earlier ones.
    fn put_without_c(&mut self, key: PartitionKey) {
        self.kill(C);
        self.until_led(&key, A, 2);
        self.put(key, 0..5, VALUE);
        self.put(key, 100..101, None);
        self.await_purged(&key, A);
    }

    fn recreate(&mut self, key: PartitionKey) {
        self.command(Command::DeleteTopics { topics: vec![TopicRef { id: Some(key.topic), name: None }] });
        self.create_on_first_three("topic", 3);
        self.until_well();
        self.put(self.key_named("topic", 0), 0..40, OTHER_VALUE);
    }
}

impl Host {
    /// Starts a backup, and returns before such a call of it arrives.
    fn back_up_until(&mut self, is_it: fn(&Call) -> bool) -> u64 {
        let id = self.start(Create::new(Options::default()));
        self.until(|host| host.is_in_transit(is_it));
        id
    }

    fn resume_backup(&mut self, id: u64) {
        let before = self.store.points.len();
        self.pause(id, 0);
        assert_eq!(self.join::<()>(id), Ok(()));
        assert!(self.store.points.len() > before, "a backup succeeds without a point");
    }

    /// Returns once the mirror has saved its progress.
    fn mirror_everything(&mut self) -> u64 {
        let id = self.start_mirror(false);
        self.until(Host::is_caught_up);
        self.wait(500);
        id
    }
}

/// A prune finds objects that the next commit is about to introduce.
pub fn a_prune_precedes_a_late_commit(host: &mut Host, key: PartitionKey) {
    host.back_up(Options::default());
    host.source.put(key, 20..30, VALUE);
    let id = host.back_up_until(is_put);
    host.pause(id, 60_000);
    host.run(Prune::new(None));
    host.resume_backup(id);
}

/// Another writer commits first, and a prune deletes the objects of the paused one.
pub fn a_paused_writer_loses_its_commit(host: &mut Host, _: PartitionKey) {
    let id = host.back_up_until(is_put);
    host.pause(id, 60_000);
    host.back_up(Options::default());
    host.run(Prune::new(Some(0)));
    host.resume_backup(id);
}

/// Values above the cut replace those below it before they are copied.
pub fn compaction_passes_the_cut(host: &mut Host, key: PartitionKey) {
    let id = host.back_up_until(is_read);
    host.source.put(key, 0..10, OTHER_VALUE);
    host.source.pause(2_000);
    host.resume_backup(id);
}

/// Kafka Streams does this to its repartition topics.
pub fn records_are_deleted_after_the_cut(host: &mut Host, key: PartitionKey) {
    host.source.set_option("topic", "cleanup.policy", "delete");
    let id = host.back_up_until(is_read);
    host.source.delete_at_leader(&key, 10);
    host.source.pause(100);
    host.resume_backup(id);
}

pub fn a_backup_misses_tombstones(host: &mut Host, key: PartitionKey) {
    host.back_up(Options::default());
    host.source.put(key, 0..3, None);
    host.source.await_purged(&key, A);
    host.back_up(Options::default());
}

pub fn an_unclean_election_replaces_backed_up_records(host: &mut Host, key: PartitionKey) {
    host.source.kill(C);
    host.source.until_led(&key, A, 2);
    host.source.put(key, 20..25, VALUE);
    host.back_up(Options::default());
    host.source.elect_lagging_replica(&key);
    host.source.put(key, 30..40, OTHER_VALUE);
    host.back_up(Options::default());
}

/// The committed progress lacks values whose replacements are then lost. It has not diverged.
pub fn an_unclean_election_undoes_compaction_during_a_backup(host: &mut Host, key: PartitionKey) {
    host.source.put(key, 20..300, VALUE);
    host.source.put_without_c(key);
    let (object_bytes, request_bytes, commit_interval_ms) = (2 << 10, 2 << 10, 0);
    let limits = Limits {
        memory_bytes: 16 << 10,
        object_bytes,
        request_bytes,
        commit_interval_ms,
        commit_bytes_per_partition: 0,
        lease_ms: 1_000,
    };
    let id = host.start(Create::new(Options { limits, ..Options::default() }));
    host.until(|host| host.store.catalog.version >= 4);
    host.kill(id);
    host.source.elect_lagging_replica(&key);
    host.back_up(Options::default());
}

pub fn a_topic_is_recreated_between_points(host: &mut Host, key: PartitionKey) {
    host.back_up(Options::default());
    host.source.recreate(key);
    host.back_up(Options::default());
}

/// A partial point keeps the previous copy of the partition.
pub fn a_partition_is_offline(host: &mut Host, _: PartitionKey) {
    host.back_up(Options::default());
    [A, B, C].into_iter().for_each(|at| host.source.kill(at));
    host.back_up(Options { allow_partial: true, ..Options::default() });
    assert!(!host.store.catalog.points[1].is_atomic, "a partial point is labelled");
}

/// The command stalls between the two steps of a cut: first within its holds, and then until they have expired.
pub fn clients_commit_during_a_slow_cut(host: &mut Host, _: PartitionKey) {
    host.source.server.ignores_leases = false;
    host.source.transactions.is_enabled = true;
    host.source.create_transaction_topics();
    host.source.create_input_topic();
    let output = host.source.key_named(OUTPUT_TOPIC, 0);
    let is_hold = |call: &Call| matches!(export_of(call), Some(export::Request::Alter(Alter::Hold { .. })));
    let is_cut = |call: &Call| matches!(export_of(call), Some(export::Request::Export(it)) if it.action == Action::Cut);
    host.source.is_calm = false;
    (0..LOOPS).for_each(|index| host.source.start_worker_of(index));
    for stall_ms in [100, export::HOLD_MS_MAX + 400] {
        host.wait(200);
        let id = host.back_up_until(is_hold);
        host.until(|host| host.is_in_transit(is_cut));
        host.pause(id, 60_000);
        host.wait(10);
        host.source.write(output);
        host.wait(stall_ms);
        host.commit_end_of(OUTPUT_TOPIC);
        host.wait(50);
        host.resume_backup(id);
    }
    host.source.queue.clear();
}

pub fn a_mirror_misses_tombstones(host: &mut Host, key: PartitionKey) {
    host.source.set_option("topic", "delete.retention.ms", "1500");
    host.mirror_everything();
    host.kill_all();
    host.source.put(key, 0..3, None);
    host.source.await_purged(&key, A);
}

pub fn an_unclean_election_replaces_mirrored_records(host: &mut Host, key: PartitionKey) {
    host.source.kill(C);
    host.source.until_led(&key, A, 2);
    host.source.put(key, 20..25, VALUE);
    host.mirror_everything();
    host.source.elect_lagging_replica(&key);
    host.source.put(key, 30..40, OTHER_VALUE);
    host.wait(500);
}

/// The copy lacks values whose replacements it has not reached when they are lost.
pub fn an_unclean_election_undoes_compaction_during_a_mirror(host: &mut Host, key: PartitionKey) {
    host.source.put(key, 20..200, Some(&[7; 1_000]));
    host.source.put_without_c(key);
    host.source.set_option("topic", "delete.retention.ms", "1000000");
    host.source.pause(100);
    host.start_mirror(false);
    let is_beyond_holes = |call: &Call| matches!(call, Call::Cluster(_, Request::Fetch { request, .. }) if request.partitions.iter().any(|it| it.offset > 20));
    host.until(|host| host.is_in_transit(is_beyond_holes));
    host.source.elect_lagging_replica(&key);
    host.wait(1_000);
}

pub fn a_mirrored_topic_is_recreated(host: &mut Host, key: PartitionKey) {
    host.mirror_everything();
    host.source.recreate(key);
    host.wait(500);
}

/// No broker lists the group, whose last commit is not mirrored.
pub fn a_coordinator_is_offline_during_a_cutover(host: &mut Host, _: PartitionKey) {
    let (offsets, at) = (host.source.coordinator_of(READER), C + 1);
    let partitions = vec![Reassign {
        topic: OFFSETS_TOPIC.to_owned(),
        index: offsets.partition,
        replicas: Some(vec![at as i32]),
    }];
    host.source.command(Command::AlterPartitionReassignments { partitions, allow_factor_change: true });
    host.source.until_well();
    host.mirror_everything();
    host.kill_all();
    host.commit_end_of("topic");
    host.wait(100);
    host.source.kill(at);
    host.until(|host| host.source.record(&offsets).leader.is_none());
    host.start_cutover();
    host.wait(1_500);
    host.source.start(at);
    host.source.until_well();
}

pub fn a_cutover_is_forced_without_its_source(host: &mut Host, _: PartitionKey) {
    host.commit_end_of("topic");
    host.mirror_everything();
    let brokers = 0..host.source.nodes.len();
    brokers.clone().for_each(|at| host.source.kill(at));
    host.run(Cutover::new(migrate::Options { force: true, ..migrate::Options::default() }));
    brokers.for_each(|at| host.source.start(at));
    host.source.until_well();
}

pub fn a_replaced_mirror_wakes_up(host: &mut Host, key: PartitionKey) {
    let zombie = host.mirror_everything();
    host.pause(zombie, 60_000);
    let successor = host.mirror_everything();
    host.kill(successor);
    host.source.put(key, 20..25, VALUE);
    host.pause(zombie, 0);
    assert!(host.join::<migrate::MirrorReport>(zombie).is_err(), "a replaced mirror fails");
}

pub fn import_responses_are_lost(host: &mut Host, key: PartitionKey) {
    host.mirror_everything();
    host.unreliable_percent = 30;
    for first in 20..35 {
        host.source.put(key, first..first + 1, VALUE);
        host.wait(80);
    }
    host.end_call_faults();
}
