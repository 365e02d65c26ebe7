//! Once faults end, everything is archived, the disks and the store hold nothing needless, and consumers read it all.

use crate::cluster::broker::Replica;
use crate::cluster::world::World;
use ringlog_machine::cluster::metadata::{Command, TopicRef};
use ringlog_storage::PartitionKey;

/// Whether local retention has yet to delete a segment of a log that is fully archived. Local ages are all short.
fn keeps_too_much(replica: Replica<'_>) -> bool {
    let (config, segments) = (&replica.partition.config, replica.store.segments(replica.ix));
    let later: u64 = segments.iter().filter(|it| it.base > replica.start()).map(|it| it.bytes).sum();
    replica.start() < replica.end()
        && (config.local_retention_ms != config.retention_ms
            || config.local_retention_bytes.is_some_and(|bytes| later >= bytes))
}

impl World {
    pub(in crate::cluster::world) fn check_archives_converge(&mut self) {
        self.await_none("tiering does not converge", |world| {
            world
                .keys
                .iter()
                .find_map(|key| world.unfinished_tiering(key))
                .or_else(|| world.garbage_in_store())
        });
        self.compare();
        self.read_both_tiers();
        self.until_well();
        // A balancer may move a leader during a search.
        if !self.directories.is_enabled {
            self.keys.clone().into_iter().for_each(|key| self.check_searches(key));
        }
    }

    /// Deletes each topic, or disables its tiering.
    pub(super) fn check_store_empties(&mut self) {
        for key in self.first_partitions() {
            if self.rng.percent(50) {
                self.disable_tiering(&key);
            } else {
                self.command(Command::DeleteTopics {
                    topics: vec![TopicRef { id: Some(key.topic), name: None }],
                });
            }
        }
        self.await_none("deleted archives remain", |world| {
            let archives = world.image.archives();
            if archives.is_empty() { world.garbage_in_store() } else { Some(format!("{archives:?}")) }
        });
        self.until_well();
        self.compare();
        self.counts.note("stores emptied");
    }

    pub(super) fn unfinished_tiering(&self, key: &PartitionKey) -> Option<String> {
        let (None, Some(id)) = (self.ail(key), self.leader(key)) else { return Some(self.ails()) };
        let (leader, pointer) = (self.led(key), self.image.archives().pointer(key));
        self.image.archives().id(key.topic).filter(|_| !leader.partition.config.remote_copy_disabled)?;
        if pointer.is_none_or(|pointer| pointer.end < leader.end()) {
            let status = leader.shard.manager().uploads().status(leader.ix, self.time(id.at));
            return Some(format!("{key} is not archived: {pointer:?}, {:?}, {status:?}", leader.observe()));
        }
        self.record(key).replicas.iter().find_map(|id| {
            let replica = self.nodes[*id as usize].replica(key).filter(|it| keeps_too_much(*it))?;
            Some(format!("{key}: broker {id} keeps {:?}: {pointer:?}", replica.store.segments(replica.ix)))
        })
    }

    /// An object that no commit can reference again.
    fn garbage_in_store(&self) -> Option<String> {
        let store = &self.tiering.store;
        let mut objects = store.objects().filter(|(prefix, _)| !store.outlived.contains(&prefix.archive));
        let (prefix, id) = objects.find(|(prefix, id)| {
            self.tiering.archives.get(prefix).is_none_or(|archive| {
                archive.version.is_none_or(|version| id.version < version) && !archive.referenced.contains(id)
            })
        })?;
        Some(format!("{} is garbage", prefix.name(id)))
    }
}
