//! Hands a partition's logs to the shard that the image names. Each broker does so alone.
//!
//! ```text
//! source   close --Offer-->            forget --Released-->
//! target                  receive --Received-->            open
//! ```
//!
//! Each step ends with a checkpoint: see [`MovingLogs`]. Meanwhile both shards answer NOT_LEADER_OR_FOLLOWER. A move that has
//! begun always completes. If the key has changed again by then, the target passes the logs on; if the topic is gone, it
//! deletes them.

use super::effect::Outbox;
use super::metadata::Metadata;
use super::{Effect, Host, LogEvent, PartitionTable};
use crate::cluster::metadata::ImageChange;
use crate::cluster::metadata::sharding::mutant::{self, Mutant};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{ClosedLog, MovingLogs, Store};
use std::collections::BTreeMap;
use uuid::Uuid;

/// From one shard of a process to another. It is never lost.
pub struct Message {
    pub key: PartitionKey,
    from: usize,
    body: Body,
}

enum Body {
    Offer(Vec<ClosedLog>),
    Received,
    /// With the offset of the source's image. Acting on an older one could repeat a leader epoch, or delete the wrong copy.
    Released(Option<i64>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// This shard holds the logs. They are closed, or being closed.
    Held,
    Offered,
    Forgetting {
        target: usize,
    },
    Receiving {
        source: usize,
    },
    Received,
    Released {
        image_offset: Option<i64>,
    },
}

#[derive(Default)]
pub(super) struct ShardMoves {
    stages: BTreeMap<PartitionKey, Stage>,
    /// The topics that the current image has deleted. All shards know that once the next image arrives.
    deleted: Vec<Uuid>,
    /// The next start completes the moves.
    pub is_stopped: bool,
}

impl ShardMoves {
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.stages.is_empty() && !self.is_stopped
    }

    pub fn hold(&mut self, key: PartitionKey) {
        self.stages.entry(key).or_insert(Stage::Held);
    }

    /// Whether the owner of a partition may open it.
    pub fn claim(&self, host: &impl Host, key: &PartitionKey, shard: usize) -> bool {
        !self.stages.contains_key(key) && host.with_holders(|holders| holders.claim(key, shard))
    }
}

/// The moves that a shard takes part in.
pub fn stages(table: &PartitionTable) -> &BTreeMap<PartitionKey, Stage> {
    &table.shard_moves.stages
}

/// The part of the manager that the moves use.
pub struct Context<'a, H: Host> {
    pub(super) host: &'a H,
    pub(super) metadata: &'a Metadata,
    pub(super) table: &'a mut PartitionTable,
    pub(super) store: &'a mut Store<H::Buffer>,
    pub(super) out: &'a mut Outbox<H>,
}

impl<H: Host> Context<'_, H> {
    /// Starts the moves of partitions that are not open here: those that are offline, and those whose key has changed since recovery.
    pub(super) fn on_image(&mut self, change: &ImageChange) {
        let deleted = change.delta.deleted.iter().map(|topic| topic.id).collect();
        for topic in std::mem::replace(&mut self.table.shard_moves.deleted, deleted) {
            self.host.with_holders(|holders| holders.remove_topic(topic));
        }
        let (store, me) = (&*self.store, self.metadata.identity.shard);
        let moved = change.moved.iter().flat_map(|(&topic, indexes)| {
            indexes.iter().map(move |&partition| PartitionKey { topic, partition })
        });
        for key in moved.chain(store.volumes().flat_map(|volume| store.volume(volume).unopened())) {
            if self.metadata.shard_of(&key) != me
                && change.after.partition(key.topic, key.partition).is_some()
                && self.table.find(&key).is_err()
                && self.host.with_holders(|holders| holders.get(&key)) == Some(me)
            {
                self.table.shard_moves.hold(key);
            }
        }
    }

    /// An [`Effect::ShardMove`] has arrived.
    pub fn on_message(&mut self, Message { key, from, body }: Message) {
        let (stages, mut logs) = (&mut self.table.shard_moves.stages, MovingLogs::of(self.store, key));
        let next = match (body, stages.get(&key)) {
            (Body::Offer(offered), None) => {
                logs.receive(offered);
                Stage::Receiving { source: from }
            }
            (Body::Received, Some(Stage::Offered)) => {
                logs.forget();
                Stage::Forgetting { target: from }
            }
            _ if mutant::on(Mutant::OpensBeforeRelease) => return,
            (Body::Released(image_offset), Some(Stage::Received)) => Stage::Released { image_offset },
            (_, stage) => unreachable!("{key}: an unexpected message from shard {from} in {stage:?}"),
        };
        stages.insert(key, next);
    }

    /// Takes the steps that the store is ready for. Returns whether there were any.
    pub(super) fn advance(&mut self) -> bool {
        let mut any = false;
        for (key, stage) in self.table.shard_moves.stages.clone() {
            let next = self.next_stage(key, stage);
            any |= next != Some(stage);
            match next {
                Some(next) => self.table.shard_moves.stages.insert(key, next),
                None => self.table.shard_moves.stages.remove(&key),
            };
        }
        any
    }

    /// Returns `None` once this shard's part is done.
    fn next_stage(&mut self, key: PartitionKey, stage: Stage) -> Option<Stage> {
        let owner = self.metadata.shard_of(&key);
        let Context { host, metadata, table, store, out } = self;
        let (image, me, mut logs) = (&metadata.image, metadata.identity.shard, MovingLogs::of(store, key));
        let message = |to, body| Effect::ShardMove(to, Box::new(Message { key, from: me, body }));
        match stage {
            _ if logs.is_busy() => Some(stage),
            Stage::Held if image.topic(key.topic).is_none() => {
                logs.discard();
                None
            }
            Stage::Held if owner == me => {
                table.opening.insert(key.topic);
                None
            }
            Stage::Held => {
                let Some(offered) = logs.offer() else { return Some(stage) };
                host.with_holders(|holders| holders.set(&key, None));
                out.push(message(owner, Body::Offer(offered)));
                Some(Stage::Offered)
            }
            Stage::Receiving { source } => {
                out.push(message(source, Body::Received));
                Some(if mutant::on(Mutant::OpensBeforeRelease) {
                    Stage::Released { image_offset: None }
                } else {
                    Stage::Received
                })
            }
            Stage::Forgetting { target } => {
                out.push(message(target, Body::Released(image.offset())));
                if let Some(topic) = table.topic(key.topic) {
                    out.push(Effect::Log(LogEvent::ShardMove {
                        topic: topic.name.clone(),
                        partition: key.partition,
                        target,
                    }));
                }
                None
            }
            Stage::Released { image_offset } if image.offset() >= image_offset => {
                logs.admit();
                host.with_holders(|holders| holders.set(&key, Some(me)));
                Some(Stage::Held)
            }
            Stage::Offered | Stage::Received | Stage::Released { .. } => Some(stage),
        }
    }
}
