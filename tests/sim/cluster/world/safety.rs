//! The safety checks. They watch committed images, the shards after each input, and the results that clients get.

use super::{Promise, ShardId, World};
use crate::cluster::broker::{Observed, Replica};
use crate::cluster::history::Batch;
use ringlog_machine::base::latency::{Stage, TICK_NS, Trace};
use ringlog_machine::cluster::metadata::{BrokerState, Image, Partition};
use ringlog_machine::data_plane::replica::AppendTiming;
use ringlog_storage::PartitionKey;
use std::cmp::Ordering;
use std::sync::Arc;

impl World {
    pub(super) fn on_active_controller(&mut self, at: usize, term: u64) {
        let known = self.controllers.insert(term, at);
        assert!(known.is_none_or(|known| known == at), "two controllers are active in term {term}");
        self.counts.add("controllers changed", u64::from(known.is_none() && self.controllers.len() > 1));
    }

    /// A node has applied a newer image than any before.
    pub(super) fn on_committed(&mut self, image: Arc<Image>) {
        image.check();
        self.trace.note("image", "", self.now_us);
        let before = std::mem::replace(&mut self.image, Arc::clone(&image));
        self.check_keys_are_kept(&before);
        self.check_eligible_after_outage();
        self.on_directories_committed(&before);
        if self.tiering.is_enabled {
            self.on_archives_committed(&before);
        }
        let mut has_registration = false;
        for broker in image.brokers() {
            let known = before.broker(broker.id).filter(|known| known.epoch == broker.epoch);
            has_registration |= known.is_none();
            match (known.map(|known| known.state), broker.state) {
                (Some(was), is) if was == is => continue,
                (Some(_), BrokerState::Fenced) => self.counts.note("brokers fenced"),
                (Some(BrokerState::Stopping), _) => self.counts.note("brokers that rested"),
                _ => {}
            }
            self.log(|| format!("broker {} is {:?} in epoch {}", broker.id, broker.state, broker.epoch));
        }
        for key in std::mem::take(&mut self.keys).into_iter().filter(|key| image.topic(key.topic).is_none()) {
            self.history.forgets(key);
            self.producers.remove(&key);
        }
        for topic in image.topics_by_name() {
            for (partition, record) in (0..).zip(&topic.partitions) {
                let key = PartitionKey { topic: topic.id, partition };
                self.keys.push(key);
                let Some(was) = before.partition(key.topic, partition) else { continue };
                if was != record {
                    self.on_partition_changed(key, was, record);
                }
                if was != record || has_registration {
                    self.check_in_sync(key, &self.history.acknowledged(&key));
                }
            }
        }
    }

    fn on_partition_changed(&mut self, key: PartitionKey, was: &Partition, is: &Partition) {
        self.log(|| format!("{key} is {is:?}"));
        self.counts.add("partitions moved", u64::from(was.replicas != is.replicas && !is.is_reassigning()));
        match is.replication_factor().cmp(&was.replication_factor()) {
            Ordering::Greater => self.counts.note("partitions given more replicas"),
            Ordering::Less => self.counts.note("partitions given fewer replicas"),
            Ordering::Equal => {}
        }
        for id in is.isr.iter().filter(|id| !was.isr.contains(id) && was.leader_epoch == is.leader_epoch) {
            self.check_compacted(*id as usize, key);
            // The controller cannot know of corruption that the broker has yet to report.
            let replica = self.nodes[*id as usize].replica(&key).filter(|replica| !replica.is_corrupt());
            if let Some(Replica { shard, store, ix, .. }) = replica
                && let Some(segment) = shard.corrupt.get(&key)
            {
                let is_there = store.is_read_current(ix, segment) && segment.base >= store.start_offset(ix);
                assert!(!is_there, "{key}: broker {id} is in sync with records that it cannot read");
            }
        }
    }

    /// A shard is about to apply an image, after which it may truncate corrupt logs and delete those that have moved away.
    pub(super) fn before_image(&mut self, id: ShardId, image: &Image) {
        if self.shard_moves.is_enabled {
            self.before_shard_moves(id, image);
        }
        let stays = |key: PartitionKey| {
            image.partition(key.topic, key.partition).is_some_and(|it| it.replicas.contains(&(id.at as i32)))
        };
        let going = self.shard(id).replicas().filter(|it| it.is_corrupt() || !stays(it.partition.key));
        for key in going.map(|replica| replica.partition.key).collect::<Vec<_>>() {
            self.note_gone(id, key);
        }
    }

    /// A log may be truncated before its leader stops counting what it has reported.
    pub(super) fn note_gone(&mut self, id: ShardId, key: PartitionKey) {
        let before = self.shard(id).observed.get(&key).map_or(0, |observed| observed.durable);
        let reported = self.nodes[id.at].durable_end(&key).max(before);
        self.nodes[id.at].note_gone(key, reported);
        if self.has_stalls {
            let end = self.nodes[id.at].end(&key);
            self.nodes[id.at].note_forgotten(key, end);
        }
    }

    /// Checks what an input has changed in a shard's replicas.
    pub(super) fn observe(&mut self, id: ShardId) {
        self.observe_directories(id);
        if self.shard_moves.is_enabled {
            self.observe_shard_moves(id);
        }
        let shard = self.shard(id);
        let change = |replica: Replica<'_>| {
            let (key, is) = (replica.partition.key, replica.observe());
            let was = shard.observed.get(&key).copied().unwrap_or_default();
            (was != is).then_some((key, was, is))
        };
        for (key, was, is) in shard.replicas().filter_map(change).collect::<Vec<_>>() {
            self.log(|| format!("{id:?} has {key}: {is:?}"));
            self.shard_mut(id).observed.insert(key, is);
            if is.led_epoch.is_some() && was.led_epoch.is_some() && is.is_replicated != was.is_replicated {
                self.counts.note("partitions led alone that got followers");
            }
            match is.led_epoch {
                Some(epoch) if was.led_epoch != is.led_epoch => {
                    // A deferred deletion survives into the next epoch, and may run in the same input.
                    if was.led_epoch == Some(epoch - 1) && is.start > was.start {
                        self.on_leader_progress(id, key, was, is);
                    }
                    self.on_elected(id, key, epoch);
                }
                Some(_) => self.on_leader_progress(id, key, was, is),
                None => {}
            }
            self.check_local_start(id, key, was);
            if was.is_truncating && !is.is_truncating {
                self.counts.note("logs cut");
                self.check_copies_left(id.at, key);
            }
            if is.start == is.end {
                self.shard_mut(id).corrupt.remove(&key);
            }
        }
        self.check_polls(id);
        if self.has_stalls {
            self.check_derived_state(id);
        }
    }

    /// A new leader's log holds all that was promised.
    fn on_elected(&mut self, id: ShardId, key: PartitionKey, epoch: i32) {
        self.log(|| format!("{id:?} leads {key} in epoch {epoch}"));
        self.counts.note("leaderships begun");
        self.check_leader_continues_archive(id, key);
        self.shard_mut(id).corrupt.remove(&key);
        let node = &self.nodes[id.at];
        let replica = node.replica(&key).expect("it was just observed");
        self.history.leads(key, epoch, node.control.config.incarnation);
        self.history.judges(
            key,
            &self.whole_log(replica),
            epoch,
            &format!("broker {}, epoch {epoch},", id.at),
        );
        self.history.starts(key, replica.log_start(), epoch);
        self.check_compacted(id.at, key);
    }

    fn on_leader_progress(&mut self, id: ShardId, key: PartitionKey, was: Observed, is: Observed) {
        let replica = self.nodes[id.at].replica(&key).expect("it was just observed");
        assert!(is.end >= was.end && is.start >= was.start, "{key}: a leader's log only moves forward");
        replica.log_from(was.end).into_iter().for_each(|batch| self.history.writes(key, batch));
        if is.start > was.start && replica.pointer().is_none() {
            if replica.partition.has_coordinator() {
                // The group's checks find it if live state went with the log.
                self.history.may_delete(key, is.start);
                self.counts.note("states of groups written again");
            }
            self.history.moves_start(key, is.start);
            self.counts.note("log starts moved");
        }
    }

    /// Retention deletes only where the topic asks for it, and leaves at least `retention.bytes`.
    pub(super) fn on_retention(&mut self, id: ShardId, key: PartitionKey, start: i64) {
        let replica = self.nodes[id.at].replica(&key).expect("retention applies to open partitions");
        if replica.pointer().is_some() {
            return self.on_tiered_retention(id, key, start);
        }
        let segments = replica.store.segments(replica.ix);
        let left: u64 =
            segments.iter().filter(|segment| segment.end > start).map(|segment| segment.bytes).sum();
        let config = &replica.partition.config;
        if let Some(bytes) = config.retention_bytes {
            assert!(left >= bytes, "{key}: retention leaves {left} bytes of {bytes}");
            self.counts.note("segments deleted by size");
        } else {
            assert!(
                config.retention_ms.is_some_and(|ms| ms <= self.now_us / 500),
                "{key}: nothing has expired"
            );
            self.counts.note("segments deleted by age");
        }
        self.history.may_delete(key, start);
        self.history.moves_start(key, start);
    }

    /// After a truncation, two other brokers hold every acknowledged batch, or one if there is no second. That does not
    /// hold while a replaced disk is being refilled, or after a directory was dropped.
    fn check_copies_left(&self, at: usize, key: PartitionKey) {
        let replaced = self.counts.get("disks replaced") + self.counts.get("directories restored");
        let is_promised = self.promise == Promise::Copies
            && (replaced == 0 || !self.is_replacing)
            && self.counts.get("directories dropped with replicas") == 0;
        let Some(record) = self.image.partition(key.topic, key.partition).filter(|_| is_promised) else {
            return;
        };
        // With `quorum`, one of the others may have had the batch only in memory.
        let least = (record.replicas.len() - record.adding.len() - 1).min(2 - usize::from(self.has_stalls));
        for batch in self.history.kept(&key) {
            let copies = self.nodes.iter().filter(|node| node.has(&key, &batch)).count();
            assert!(
                copies >= least,
                "{key}: broker {at} has cut its log, and {copies} are left with {batch:?}"
            );
        }
    }

    /// A leader acknowledges a batch with `acks=all`. As many disks as its min ISR hold the batch, and so does every
    /// replica in the ISR, or they did when they reported it.
    pub(super) fn on_acknowledged(&mut self, id: ShardId, key: PartitionKey, batch: Batch) {
        self.log(|| format!("{id:?} acknowledges {key}: {batch:?}"));
        // A leader with an old image accepts records of a deleted topic.
        if self.image.topic(key.topic).is_none() {
            return;
        }
        let image = self.shard(id).manager().image();
        let topic = image.topic(key.topic).expect("the leader knows the topic");
        let record = &topic.partitions[key.partition as usize];
        let (min_isr, epoch) = (image.min_insync(topic, record), record.leader_epoch);
        let copies = self.nodes.iter().filter(|node| node.has_told(&key, &batch)).count();
        let ends = || self.nodes.iter().map(|node| node.end(&key)).collect::<Vec<_>>();
        assert!(
            copies >= min_isr,
            "{key}: {batch:?} is acknowledged and durable on {copies} disks of {min_isr}: {:?}",
            ends()
        );
        let is_in_memory = self.nodes.iter().all(|node| node.durable_end(&key) < batch.end);
        self.counts.note("records acknowledged");
        self.counts.add("records acknowledged by one broker", u64::from(copies == 1));
        self.counts.add("records acknowledged in memory", u64::from(is_in_memory));
        if self.has_stalls {
            self.check_synced(id, key, &batch);
        }
        self.check_in_sync(key, &[batch]);
        self.history.acknowledges(key, batch, epoch);
    }

    /// Every in-sync or eligible replica in the newest image has these acknowledged batches.
    pub(super) fn check_in_sync(&self, key: PartitionKey, acknowledged: &[Batch]) {
        let record = self.record(&key);
        let eligible = record.elr.iter().filter(|id| !self.image.health().is_unverified(**id, &key));
        for at in record.isr.iter().chain(eligible).map(|id| *id as usize) {
            // The controller learns what a broker has lost only when it registers with that directory online.
            let node = &self.nodes[at];
            let is_registered = self.is_registered(at) && !self.image.is_replica_offline(at as i32, &key);
            let has = |batch: &Batch| {
                if is_registered { node.has(&key, batch) } else { node.has_told(&key, batch) }
            };
            let missing = acknowledged.iter().find(|batch| !has(batch));
            assert!(
                missing.is_none(),
                "{key}: broker {at} is in sync without what was acknowledged: {missing:?}; it ends at {}",
                node.end(&key)
            );
        }
    }

    /// No replica that may lead next has records below `offset`.
    pub(super) fn check_deleted(&self, key: PartitionKey, offset: i64) {
        let Some(record) = self.image.partition(key.topic, key.partition) else { return };
        for at in
            record.isr.iter().chain(&record.elr).map(|id| *id as usize).filter(|at| self.is_registered(*at))
        {
            // A single tiered replica serves from its pointer's log start, even while a move keeps it from deleting.
            let start = self.nodes[at]
                .replica(&key)
                .map(|it| if it.partition.is_replicated { it.start() } else { it.log_start() });
            let is_gone = start.is_none_or(|start| start >= offset);
            assert!(
                is_gone,
                "{key}: broker {at} may lead with deleted records: from {start:?} on, not {offset}"
            );
        }
    }

    /// The stages of an append's latency follow each other, and add up to the whole time.
    pub(super) fn check_latency(&mut self, id: ShardId, timing: AppendTiming) {
        let AppendTiming { appended, volume, .. } = timing;
        let now_ns = self.time(id.at).monotonic_ns;
        let done = self.shard(id).volumes[volume.index()].commits.done(appended, Some((now_ns, 0)));
        let mut trace = Trace::new(appended.taken_ns);
        trace.mark_done(&done);
        let sum: u64 = Stage::ALL.iter().map(|stage| u64::from(trace.spent(*stage))).sum();
        assert_eq!(
            sum,
            now_ns / TICK_NS - appended.taken_ns / TICK_NS,
            "stages add up to the whole time: {done:?}"
        );
        let order = [done.appended_ns, done.logged_ns, done.durable_ns, done.replicated_ns];
        assert!(order.into_iter().filter(|ns| *ns > 0).is_sorted(), "one stage follows the other: {done:?}");
        if trace.spent(Stage::Sync) > 0 && trace.spent(Stage::Replicate) > 0 {
            self.counts.note("records that waited for a disk, then for followers");
        }
    }
}
