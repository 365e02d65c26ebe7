//! What a repair can reach during one input.

use super::RepairEvent;
use super::job::{RepairJob, Work};
use crate::base::time::Time;
use crate::cluster::metadata::Partition as PartitionRecord;
use crate::data_plane::call::repair::{Purpose, RepairCall, Request};
use crate::data_plane::call::{Address, Call};
use crate::data_plane::partition::repair::{self, Remedy};
use crate::data_plane::replica::effect::Outbox;
use crate::data_plane::replica::logs::Logs;
use crate::data_plane::replica::metadata::Metadata;
use crate::data_plane::replica::{Damage, Effect, Host, LogEvent, PartitionTable};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{PartitionIx, Store, VolumeIx};

pub(crate) struct Context<'a, H: Host> {
    pub(super) now: Time,
    metadata: &'a Metadata,
    table: &'a PartitionTable,
    logs: &'a mut Logs<H::Buffer>,
    out: &'a mut Outbox<H>,
}

impl<'a, H: Host> Context<'a, H> {
    pub(crate) fn new(now: Time, damage: Damage<'a, H>) -> Context<'a, H> {
        let Damage { metadata, table, logs, out } = damage;
        Context { now, metadata, table, logs, out }
    }

    pub(super) fn store(&mut self) -> &mut Store<H::Buffer> {
        &mut self.logs.store
    }

    pub(super) fn address(&self) -> Address {
        Address { node: self.metadata.identity.node_id, shard: self.metadata.identity.shard }
    }

    pub(super) fn find(&self, key: &PartitionKey) -> Option<PartitionIx> {
        self.table.find(key).ok().map(|partition| partition.ix)
    }

    pub(super) fn record(&self, key: &PartitionKey) -> Option<&'a PartitionRecord> {
        self.metadata.image.partition(key.topic, key.partition).map(|record| &**record)
    }

    /// The replicas to repair.
    pub(super) fn damaged(&self) -> Vec<(PartitionIx, PartitionKey)> {
        let replicated = repair::damaged(&self.logs.replication);
        let single =
            self.logs.corrupt.keys().filter_map(|ix| self.table.get(*ix)).filter(|it| !it.is_replicated);
        replicated.filter_map(|ix| self.table.get(ix)).chain(single).map(|it| (it.ix, it.key)).collect()
    }

    pub(super) fn is_compacted(&self, ix: PartitionIx) -> bool {
        self.table.get(ix).is_some_and(|partition| partition.compaction.is_some())
    }

    /// Where reads of a replica have failed, in ascending order.
    pub(super) fn damaged_offsets(&self, ix: PartitionIx) -> Vec<i64> {
        match self.table.get(ix) {
            Some(partition) if partition.is_replicated => {
                repair::offsets(&self.logs.replication, ix).collect()
            }
            _ => self.logs.corrupt.get(&ix).copied().into_iter().collect(),
        }
    }

    pub(super) fn add_damage(&mut self, ix: PartitionIx, offset: i64) {
        self.logs.on_corrupt(ix, offset);
    }

    pub(super) fn retain_damage(&mut self, ix: PartitionIx, is_damaged: impl Fn(&i64) -> bool) {
        if self.logs.corrupt.get(&ix).is_some_and(|offset| !is_damaged(offset)) {
            self.logs.corrupt.remove(&ix);
        }
        repair::retain(&mut self.logs.replication, ix, is_damaged, &self.logs.store);
    }

    pub(super) fn set_remedy(&mut self, ix: PartitionIx, remedy: Remedy) {
        repair::set_remedy(&mut self.logs.replication, ix, remedy, &mut self.logs.store);
    }

    /// The other replicas, running or not.
    pub(super) fn others(&self, key: &PartitionKey) -> impl Iterator<Item = i32> {
        let replicas = self.record(key).into_iter().flat_map(|it| it.replicas.iter().copied());
        replicas.filter(|node| *node != self.address().node)
    }

    /// The other replicas that are in service.
    pub(super) fn peers(&self, key: &PartitionKey) -> Vec<i32> {
        self.others(key).filter(|node| self.metadata.image.is_unfenced(*node)).collect()
    }

    /// The replica from which this one would copy: the leader, or else this leader's successor.
    pub(super) fn source(&self, key: &PartitionKey) -> Option<i32> {
        let record = self.record(key)?;
        let successor = || self.peers(key).into_iter().find(|node| record.isr.contains(node));
        record.leader.filter(|node| *node != self.address().node).or_else(successor)
    }

    /// Whether this broker's replica is open here and in the ISR, or is no replica any more.
    pub(super) fn is_whole_or_gone(&self, key: &PartitionKey) -> bool {
        let me = self.address().node;
        let record = self.record(key).filter(|record| record.replicas.contains(&me));
        self.metadata.is_registered(&self.metadata.image)
            && record.is_none_or(|record| record.isr.contains(&me) && self.find(key).is_some())
    }

    pub(super) fn is_on_other_shard(&self, key: &PartitionKey) -> bool {
        let (image, me) = (&self.metadata.image, self.address());
        self.metadata.is_registered(image) && Address::of_replica(image, key, me.node) != Some(me)
    }

    pub(super) fn start(&mut self, volume: VolumeIx, work: Work) {
        self.out.push(Effect::Repair(Box::new(RepairJob { volume, work })));
    }

    pub(super) fn request(&self, node: i32, key: PartitionKey, offset: i64, purpose: Purpose) -> Request {
        let ticket = (self.metadata.identity.incarnation, self.now.monotonic_ns);
        Request {
            from: self.address(),
            node,
            ticket,
            topic: key.topic,
            partition: key.partition,
            offset,
            purpose,
        }
    }

    pub(super) fn send(&mut self, call: RepairCall) {
        let to = match &call {
            RepairCall::Request(request) => {
                Address::of_replica(&self.metadata.image, &request.key(), request.node)
            }
            RepairCall::Response(request, _) => Some(request.from),
        };
        if let Some(to) = to {
            self.out.push(Effect::Call(to, Box::new(Call::Repair(call))));
        }
    }

    pub(super) fn log(&mut self, ix: PartitionIx, event: RepairEvent) {
        if let Some(partition) = self.table.get(ix) {
            let (topic, partition) = (partition.topic.clone(), partition.key.partition);
            self.out.push(Effect::Log(LogEvent::Repair { topic, partition, event }));
        }
    }
}
