//! The safety checks of directories:
//!
//! - A replica is open only in its assigned directory, and never as an empty substitute for an offline log.
//! - From the proposal that commits a move until its outcome is known, neither copy changes.
//! - The target holds what the source held.
//! - While a replica's directory is offline, its other copies stay.

use crate::cluster::broker::Replica;
use crate::cluster::originals::Record;
use crate::cluster::world::{ShardId, World};
use crate::disk::Survives;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::cluster::metadata::directories::{Directory, DirectoryChange, DirectoryState};
use ringlog_storage::store::{MovePhase, VolumeIx};
use ringlog_storage::{PartitionKey, layout};
use uuid::Uuid;

/// A move as it was after its shard's previous input.
pub(super) struct WatchedMove {
    shard: usize,
    source: VolumeIx,
    target: VolumeIx,
    phase: MovePhase,
    proposed: Option<Proposed>,
}

/// Both copies when the shard first proposed to commit their move.
struct Proposed {
    id: Uuid,
    offsets: (i64, i64),
    records: Vec<Record>,
    target_files: Vec<String>,
    has_timed_out: bool,
}

/// An unopened copy of a partition.
type SpareCopy = (usize, VolumeIx, PartitionKey);

fn files_in(replica: Replica<'_>, volume: VolumeIx) -> Vec<String> {
    replica.shard.volumes[volume.index()].disk.files(&layout::partition_dir(&replica.partition.key))
}

impl World {
    /// Checks a shard after an input.
    pub(in crate::cluster::world) fn observe_directories(&mut self, id: ShardId) {
        if !self.directories.is_enabled {
            return;
        }
        let (node, image) = (id.at as i32, self.shard(id).manager().image());
        let watched =
            self.directories.moves.iter().filter(|((at, _), it)| (*at, it.shard) == (id.at, id.shard));
        let mut moving: Vec<PartitionKey> = watched.map(|((_, key), _)| *key).collect();
        for replica in self.shard(id).replicas() {
            let (key, actual) = (replica.partition.key, replica.volume().directory);
            let assigned = image.directory_of(node, &key).unwrap_or(actual);
            let is_replica =
                || image.partition(key.topic, key.partition).is_some_and(|it| it.replicas.contains(&node));
            assert!(
                assigned == actual || !is_replica(),
                "{key} is open outside its assigned directory on {id:?}: in {actual}, not in {assigned}"
            );
            if replica.store.move_status(replica.ix).is_some() && !moving.contains(&key) {
                moving.push(key);
            }
        }
        moving.into_iter().for_each(|key| self.observe_move(id, key));
    }

    fn observe_move(&mut self, id: ShardId, key: PartitionKey) {
        let mut before = self.directories.moves.remove(&(id.at, key));
        let Some(replica) = self.shard(id).replica(&key) else { return };
        let (source, status) = (replica.store.volume_of(replica.ix), replica.store.move_status(replica.ix));
        let pending = replica.shard.manager().image().directory_move(id.at as i32, &key).map(|it| it.id);
        let mut proposed = before.as_mut().and_then(|it| it.proposed.take());
        if let Some(before) = &before {
            if let Some(ended) = proposed.take_if(|it| Some(it.id) != pending) {
                self.on_move_ended(id, key, before, &ended);
            } else if let Some(proposed) = &proposed {
                assert_eq!(
                    (source, (replica.start(), replica.end()), &files_in(replica, before.target)),
                    (before.source, proposed.offsets, &proposed.target_files),
                    "{key}: a copy changes on {id:?} before the outcome of its move is known"
                );
            }
        }
        let Some(status) = status else { return self.log(|| format!("{id:?} keeps {key} in {source:?}")) };
        let has_changed = before.is_none_or(|before| before.phase != status.phase);
        let watched = WatchedMove {
            shard: id.shard,
            source,
            target: status.target,
            phase: status.phase.clone(),
            proposed,
        };
        if has_changed {
            self.log(|| format!("{id:?} moves {key} from {source:?}: {status:?}"));
            self.aim_at_move(id.at, key, self.directories_of(id, &watched));
        }
        self.directories.moves.insert((id.at, key), watched);
    }

    fn directories_of(&self, id: ShardId, watched: &WatchedMove) -> [Uuid; 2] {
        [watched.source, watched.target].map(|volume| self.shard(id).volumes[volume.index()].directory)
    }

    fn on_move_ended(&mut self, id: ShardId, key: PartitionKey, watched: &WatchedMove, proposed: &Proposed) {
        self.aim_at_move(id.at, key, self.directories_of(id, watched));
        let replica = self.nodes[id.at].replica(&key).expect("it was just observed");
        if replica.store.volume_of(replica.ix) != watched.target {
            return self.counts.note("moves cancelled while paused");
        }
        // The changes that waited for the move have already been made.
        if !replica.store.is_truncating(replica.ix) {
            let common = replica.start()..replica.end().min(proposed.offsets.1);
            let (is_common, found) = (|record: &&Record| common.contains(&record.offset), replica.records());
            assert!(
                found.iter().filter(is_common).eq(proposed.records.iter().filter(is_common)),
                "{key}: a move on {id:?} alters the records in {common:?}"
            );
        }
        let (partition, record) = (replica.partition, self.image.partition(key.topic, key.partition));
        for (count, is_met) in [
            ("moves committed after a timeout", proposed.has_timed_out),
            ("moves of leaders", partition.is_leader),
            ("moves of followers", !partition.is_leader),
            ("moves of single replicas", !partition.is_replicated),
            ("moves of coordinators", partition.is_leader && partition.has_coordinator()),
            ("moves of compacted logs", replica.store.compaction_state(replica.ix).clean_offset > 0),
            (
                "moves with an open transaction",
                replica.store.transactions(replica.ix).open().next().is_some(),
            ),
            ("moves during a reassignment", record.is_some_and(|record| record.is_reassigning())),
        ] {
            self.counts.add(count, u64::from(is_met));
        }
        self.check_compacted(id.at, key);
    }

    /// A shard proposes these changes. Now and then the proposal times out at once, and still reaches the controller
    /// after the returned delay.
    pub(in crate::cluster::world) fn on_directory_proposal(
        &mut self,
        shard: ShardId,
        changes: &[DirectoryChange],
    ) -> Option<u64> {
        let times_out = !self.is_calm && self.rng.percent(15);
        for change in changes {
            let DirectoryChange::EndMove { topic, index, id, is_complete: true, .. } = *change else {
                continue;
            };
            let key = PartitionKey { topic, partition: index };
            self.observe_move(shard, key);
            self.directories.ready.insert(id);
            let replica = self.nodes[shard.at].replica(&key).expect("a moving replica is open");
            let watched = self.directories.moves.get_mut(&(shard.at, key)).expect("only a move is committed");
            let proposed = watched.proposed.get_or_insert_with(|| Proposed {
                id,
                offsets: (replica.start(), replica.end()),
                records: replica.records(),
                target_files: files_in(replica, watched.target),
                has_timed_out: false,
            });
            proposed.has_timed_out |= times_out;
        }
        times_out.then(|| self.rng.pick(&[1_000, 50_000, 600_000]))
    }

    /// A process is about to end.
    pub(in crate::cluster::world) fn interrupt_moves(&mut self, at: usize, survives: Survives) {
        for (_, watched) in self.directories.moves.iter().filter(|((node, _), _)| *node == at) {
            let [kill, power_loss] = match watched.phase {
                MovePhase::Ready => ["kills while ready", "power losses while ready"],
                MovePhase::Pausing => ["kills while pausing", "power losses while pausing"],
                _ => ["kills while copying", "power losses while copying"],
            };
            self.counts.note(if survives == Survives::Written { kill } else { power_loss });
        }
        self.directories.moves.retain(|(node, _), _| *node != at);
    }

    /// Before the first image is applied: the recovered copies of replicas whose assigned directory is offline.
    pub(in crate::cluster::world) fn spare_copies(&mut self, at: usize, image: &Image) -> Vec<SpareCopy> {
        let mut copies: Vec<SpareCopy> = Vec::new();
        for (index, shard) in self.nodes[at].shards().iter().enumerate() {
            let store = shard.manager().store();
            for volume in store.volumes() {
                copies.extend(store.volume(volume).unopened().into_iter().map(|key| (index, volume, key)));
            }
        }
        self.log(|| format!("broker {at} has recovered {copies:?}"));
        let has_twin = |copy: &SpareCopy| copies.iter().any(|other| other.2 == copy.2 && other != copy);
        self.counts.add("starts with two copies", u64::from(copies.iter().any(has_twin)));
        copies.retain(|(_, _, key)| {
            let is_replica = image
                .partition(key.topic, key.partition)
                .is_some_and(|it| it.replicas.contains(&(at as i32)));
            is_replica && image.is_replica_offline(at as i32, key)
        });
        copies
    }

    /// After the first image: the spare copies are kept, and the opened ones have what the controller counts on.
    pub(in crate::cluster::world) fn check_opened(&mut self, at: usize, spares: &[SpareCopy]) {
        for (shard, volume, key) in spares {
            let is_kept = self.nodes[at].shards()[*shard].manager().store().volume(*volume).holds(key);
            assert!(is_kept, "{key}: broker {at} deletes a copy while the assigned one is offline");
            self.counts.note("copies kept for an offline replica");
        }
        for key in self.keys.iter().filter(|_| self.directories.is_enabled) {
            self.check_in_sync(*key, &self.history.acknowledged(key));
        }
    }

    /// Follows the directories and moves from the previous image to the newest one.
    pub(in crate::cluster::world) fn on_directories_committed(&mut self, before: &Image) {
        if !self.directories.is_enabled {
            return;
        }
        self.follow_moves(before);
        self.follow_directories(before);
        for key in &self.keys {
            let leader = self.image.partition(key.topic, key.partition).and_then(|record| record.leader);
            assert!(
                !leader.is_some_and(|id| self.image.is_replica_offline(id, key)),
                "{key}: an offline replica leads: {leader:?}"
            );
        }
    }

    fn follow_moves(&mut self, before: &Image) {
        for (node, key, was) in before.directory_moves() {
            if self.image.directory_move(node, &key).is_some_and(|is| is.id == was.id) {
                continue;
            }
            let is_committed = self.image.directory_of(node, &key) == Some(was.target);
            self.log(|| format!("{key} on {node}: {was:?} has ended; committed: {is_committed}"));
            self.counts.note(if is_committed { "moves committed" } else { "moves cancelled or aborted" });
            let is_dropped = |it: &Directory| {
                Some(it.id) == before.directory_of(node, &key) && it.state == DirectoryState::Dropped
            };
            let is_replica =
                self.image.partition(key.topic, key.partition).is_some_and(|it| it.replicas.contains(&node));
            assert!(
                !is_committed
                    || !is_replica
                    || self.directories.ready.contains(&was.id)
                    || self.directories.misplaced.remove(&(was.target, (key.topic, key.partition)))
                    || self.image.directories(node).iter().any(is_dropped),
                "{key}: a move on {node} commits before its copy is ready: {was:?}"
            );
            let is_recovering =
                self.nodes[node as usize].process.as_ref().is_some_and(|it| it.plan.is_some());
            self.counts.add("moves committed during recovery", u64::from(is_committed && is_recovering));
        }
    }

    fn follow_directories(&mut self, before: &Image) {
        for at in 0..self.nodes.len() {
            let node = at as i32;
            for is in self.image.directories(node) {
                let was = before.directories(node).iter().find(|was| was.id == is.id);
                if was == Some(is) {
                    continue;
                }
                self.log(|| format!("broker {at} has {is:?}"));
                self.counts.add(
                    "directories reported full",
                    u64::from(is.is_full && was.is_some_and(|it| !it.is_full)),
                );
                self.counts.note(match (was.map(|was| was.state), is.state) {
                    (Some(was), is) if was == is => continue,
                    (None, _) if before.broker(node).is_none() => continue,
                    (None, _) => "directories added",
                    (_, DirectoryState::Failed) => "directories registered as failed",
                    (_, DirectoryState::Missing) => "directories registered as missing",
                    (Some(DirectoryState::Dropped), _) => panic!("a dropped directory is back: {is:?}"),
                    (Some(DirectoryState::Failed), DirectoryState::Online) => "failed directories retried",
                    (_, DirectoryState::Online) => "missing directories that returned",
                    _ if before.directory_replicas(node, is.id) == 0 => continue,
                    _ => {
                        for key in
                            self.keys.iter().filter(|key| before.directory_of(node, key) == Some(is.id))
                        {
                            let end = self.nodes[at].end(key);
                            self.nodes[at].note_gone(*key, end);
                            self.nodes[at].durable.remove(key);
                        }
                        "directories dropped with replicas"
                    }
                });
            }
        }
    }
}
