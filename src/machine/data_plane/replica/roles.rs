//! Applies metadata images: opens and closes partitions, and changes their leaders and settings.

use super::moves::Moves;
use super::retention::reuse_policy;
use super::table::log_settings;
use super::{
    CoordinatorEvent, Effect, Host, LogEvent, Partition, PeerEffect, Place, ReplicaManager, TopicView, Until,
    image_work,
};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::base::topics::TRANSACTION_TOPIC;
use crate::cluster::metadata::{Archives, Delta, Image, ImageChange, Topic, directories};
use crate::data_plane::partition::{Lane, Leader, Role};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::PartitionIx;
use std::rc::Rc;
use std::sync::Arc;

impl<H: Host> ReplicaManager<H> {
    /// Applies a newer image at once.
    pub fn apply_image(&mut self, now: Time, image: &Arc<Image>) {
        self.begin_image(now, &ImageChange::between(self.image(), image));
        while self.view().is_applying_image() {
            self.continue_image(now);
        }
    }

    /// Applies a newer image, except for what [`image_work`] leaves to later steps.
    pub(crate) fn begin_image(&mut self, now: Time, change: &Arc<ImageChange>) {
        let ImageChange { after: image, delta, moved, .. } = &**change;
        let before = self.metadata.replace_image(image);
        assert!(Arc::ptr_eq(&before, &change.before), "the change starts at the current image");
        let config_changed =
            delta.cluster_settings || delta.broker_settings.contains(&self.metadata.identity.node_id);
        if config_changed || before.offset().is_none() {
            self.image_context().reload_config();
            self.cleaner.configure(self.metadata.cleaner_config());
        }
        for topic in &delta.deleted {
            self.close_topic(now, topic);
        }
        self.shard_moves().on_image(change);
        if self.metadata.has_assignments() {
            self.apply_assignments(now, &before, delta);
        }
        for topic in &delta.created {
            self.open_topic(now, topic).local().for_each(|ix| self.update_role(now, ix));
        }
        for change in change.structural.iter().map(|at| &delta.changed[*at]) {
            if change.is_reassigned() || moved.contains_key(&change.topic.id) {
                self.open_topic(now, &change.topic);
            }
            for partition in &change.partitions {
                let key = PartitionKey { topic: change.topic.id, partition: partition.index };
                if let Ok(ix) = self.table.find(&key).map(|partition| partition.ix) {
                    self.update_role(now, ix);
                }
            }
            if change.settings || before.importing(change.topic.id) != image.importing(change.topic.id) {
                self.configure_topic(now, &change.topic);
            }
        }
        if self.metadata.broker_epoch(&before) != self.metadata.broker_epoch(image) {
            // A leader admits a follower to the ISR by the broker epoch of its connection.
            self.out.push(Effect::Peer(PeerEffect::DisconnectAll));
        }
        if self.metadata.is_registered(&before) != self.metadata.is_registered(image) {
            let all: Vec<PartitionIx> = self.table.partitions().map(|partition| partition.ix).collect();
            all.into_iter().for_each(|ix| self.update_role(now, ix));
        }
        if before.offset().is_some() && before.metadata_level() != image.metadata_level() {
            image.topics().for_each(|topic| self.configure_topic(now, topic));
        }
        self.metadata.work.queue(change, config_changed, &self.table);
        self.continue_image(now);
        for key in Archives::changed(&before, image) {
            self.update_archive(now, &before, &key);
        }
        if before.archives().claim() != image.archives().claim() {
            self.with_archive(now, |archive, cx| archive.ownership.tick(cx));
        }
        if self.metadata.has_assignments() {
            self.with_moves(now, Moves::start_next);
        }
        self.image_context().reschedule();
    }

    /// Does one step of [`image_work`], if any is left.
    pub(crate) fn continue_image(&mut self, now: Time) {
        let mut step = image_work::Step::new(&self.host);
        while let Some(ix) = step.next_replica(&mut self.image_context()) {
            self.update_role(now, ix);
        }
        self.image_context().reschedule();
    }

    fn image_context(&mut self) -> image_work::Context<'_, H> {
        let ReplicaManager { host, metadata, table, logs, out, .. } = self;
        image_work::Context { host, metadata, table, logs, out }
    }

    /// Continues the moves between shards, and opens the replicas that have arrived. Returns whether any has advanced.
    pub(super) fn advance_shard_moves(&mut self, now: Time) -> bool {
        let any = self.shard_moves().advance();
        if any && !self.table.opening.is_empty() {
            self.open_pending(now);
            if self.metadata.has_assignments() {
                self.metadata.discard_copies(&mut self.logs.store, &[]);
                self.with_moves(now, Moves::start_next);
            }
            self.image_context().reschedule();
        }
        any
    }

    /// A partition's archive id or pointer has changed.
    fn update_archive(&mut self, now: Time, before: &Image, key: &PartitionKey) {
        let Ok(partition) = self.table.find(key) else { return };
        let ix = partition.ix;
        // A former leader must not act on its successor's pointer.
        if self.view().is_applying_image()
            || before.archives().pointer(key).is_some_and(|pointer| pointer.is_unconfirmed)
        {
            return self.update_role(now, ix);
        }
        self.logs.set_archive(ix, self.metadata.image.archives().pointer(key));
        if self.logs.apply_log_start(partition) {
            self.out.push(Effect::Reschedule);
        }
        self.with_archive(now, |archive, cx| archive.on_partition(cx, ix));
    }

    /// Ends the moves that are decided, deletes obsolete copies, and opens the replicas whose directory has changed.
    fn apply_assignments(&mut self, now: Time, before: &Image, delta: &Delta) {
        self.with_moves(now, Moves::end_decided);
        self.metadata.discard_copies(&mut self.logs.store, &delta.deleted);
        let (image, node) = (&self.metadata.image, self.metadata.identity.node_id);
        if self.metadata.broker_epoch(before) == self.metadata.broker_epoch(image) {
            self.table.opening.extend(directories::changed_topics(before, image, node));
        } else {
            self.table.opening.extend(image.topics().map(|topic| topic.id));
        }
        self.open_pending(now);
    }

    /// Locates the replicas of the topics in `PartitionTable::opening` again.
    pub(super) fn open_pending(&mut self, now: Time) {
        let image = Arc::clone(&self.metadata.image);
        for id in std::mem::take(&mut self.table.opening) {
            let Some(topic) = self.table.topic(id).and(image.topic(id)) else { continue };
            for ix in self.open_topic(now, topic).local() {
                if self.table.get(ix).is_some_and(|partition| partition.leader_epoch < 0) {
                    self.update_role(now, ix);
                }
            }
        }
    }

    /// Locates a topic's partitions, and opens those of this shard. A partition stays open until its topic is deleted, or
    /// it is assigned to another shard, or to another directory without a move.
    fn open_topic(&mut self, now: Time, topic: &Topic) -> Rc<TopicView> {
        let config = self.metadata.shared_topic_config(topic.id);
        let compaction = self.metadata.compaction_config(&config);
        let me = self.view().address();
        let mut view = match self.table.topic(topic.id) {
            Some(known) => TopicView::clone(known),
            None => TopicView {
                id: topic.id,
                name: Rc::from(&*topic.name),
                places: Vec::new(),
                cleanup_policy: config.cleanup_policy.into(),
                traffic: Rc::default(),
            },
        };
        view.places.resize(topic.partitions.len(), Place::OtherBrokers);
        for (index, record) in topic.partitions.iter().enumerate() {
            let partition = i32::try_from(index).expect("partitions of a topic are bounded");
            let key = PartitionKey { topic: topic.id, partition };
            let shard = self.view().shard_of(&key);
            let is_replica = record.replicas.contains(&me.node);
            if let Place::Local(ix) = view.places[index] {
                let is_kept = !self.metadata.is_misplaced(&key, self.logs.store.volume_of(ix));
                // A move between directories outlasts its end in the image while the broker is not registered.
                if is_kept && (shard == me.shard || self.logs.store.move_status(ix).is_some()) {
                    continue;
                }
                if shard != me.shard {
                    self.pending().fail_queue(now, ix, ErrorCode::NOT_LEADER_OR_FOLLOWER);
                    self.table.shard_moves.hold(key);
                }
                self.close(now, ix, ErrorCode::NOT_LEADER_OR_FOLLOWER, is_kept);
            }
            if shard == me.shard
                && (is_replica || self.logs.store.holds(&key))
                && !self.table.shard_moves.claim(&self.host, &key, shard)
            {
                view.places[index] = Place::Arriving;
                continue;
            }
            let volume =
                if shard == me.shard { self.image_context().volume_to_open(&key, is_replica) } else { None };
            view.places[index] = match volume {
                Some(volume) => {
                    let ix = self
                        .logs
                        .store
                        .volume_mut(volume)
                        .open(key, self.host.tune_log(log_settings(&config)));
                    self.logs.open(ix, &topic.name, reuse_policy(&self.metadata.config, &config));
                    let mut partition = Partition::new(key, ix, &view, &config, compaction);
                    partition.set_import(self.metadata.image.importing(topic.id));
                    partition.elected_ms = matches!(view.places[index], Place::Arriving).then_some(now.ms());
                    self.table.insert(partition);
                    Place::Local(ix)
                }
                None if !is_replica => Place::OtherBrokers,
                None if shard == me.shard => Place::Offline,
                None => Place::Shard(shard),
            };
        }
        self.table.insert_topic(view);
        Rc::clone(self.table.topic(topic.id).expect("it was just inserted"))
    }

    fn close_topic(&mut self, now: Time, topic: &Topic) {
        let Some(view) = self.table.remove_topic(topic.id) else { return };
        if &*topic.name == TRANSACTION_TOPIC {
            self.queues.fence.forget_coordinators();
        }
        view.local().for_each(|ix| self.close(now, ix, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, false));
    }

    /// Fails a partition's requests, and deletes its log unless it is kept for another shard.
    fn close(&mut self, now: Time, ix: PartitionIx, error: ErrorCode, is_kept: bool) {
        if self.table.leader(ix).is_ok_and(Partition::has_coordinator) {
            self.out.notify_coordinator(ix, CoordinatorEvent::Resigned);
        }
        self.fail_verifications(now, ix, error);
        let partition = self.table.remove(ix);
        self.pending().fail_waits(ix, error);
        self.pending().fail_queue_of_deleted(now, &partition, error);
        self.pending().wake_polls(ix);
        self.waits.remove(ix);
        self.logs.close(&partition, is_kept);
        self.with_archive(now, |archive, cx| archive.on_partition(cx, ix));
    }

    fn configure_topic(&mut self, now: Time, topic: &Topic) {
        let Some(view) = self.table.topic(topic.id).cloned() else { return };
        let config = self.metadata.shared_topic_config(topic.id);
        view.cleanup_policy.set(config.cleanup_policy);
        for ix in view.local() {
            self.image_context().configure(ix, &config);
            // Min ISR, durability and throttles are part of the role.
            self.update_role(now, ix);
        }
    }

    /// Gives a partition the role that the current image assigns.
    pub(super) fn update_role(&mut self, now: Time, ix: PartitionIx) {
        let image = Arc::clone(&self.metadata.image);
        let partition = self.table.get_mut(ix).expect("only an open partition has a role");
        let key = partition.key;
        let record = image.partition(key.topic, key.partition).expect("an open partition is in the image");
        let pointer = image.archives().pointer(&key);
        let role = match self.metadata.role(&key, record) {
            Role::Leader { .. } if pointer.is_some_and(|it| self.archive.holds_back(now, &image, ix, it)) => {
                Role::Idle
            }
            role => role,
        };

        self.logs.set_archive(ix, pointer);
        let is_leader = self.logs.assign(now, partition, role, &mut self.metadata);
        assert!(
            !is_leader || record.leader == Some(self.metadata.identity.node_id),
            "only the image elects a leader"
        );
        if let Role::Follower { leader: Leader { lane: Lane::CatchUp, .. }, .. } = role {
            let min_isr = image.topic(key.topic).map_or(0, |topic| image.min_insync(topic, record));
            self.logs.replication.set_urgent(ix, record.isr.len() < min_isr);
        }
        if matches!(role, Role::Leader { .. })
            && let Some(archive_end) = self.logs.restart_if_overruled(partition)
        {
            let (topic, log_end) = (partition.topic.clone(), self.logs.store.end_offset(ix));
            let message = format!(
                "restarting the log at the archive end {archive_end}: it ends at offset {log_end}, and is shorter \
                 than the archive or diverges from it"
            );
            let event = LogEvent::Archive { topic, partition: key.partition, message };
            self.out.push(Effect::Log(event));
        }
        self.on_role_assigned(now, ix, is_leader, record.leader_epoch);
        self.with_archive(now, |archive, cx| archive.on_partition(cx, ix));
    }

    /// Releases the requests that can no longer succeed, so that their clients find the new leader.
    fn on_role_assigned(&mut self, now: Time, ix: PartitionIx, is_leader: bool, leader_epoch: i32) {
        let partition = self.table.get_mut(ix).expect("only an open partition has a role");
        let was_leader = std::mem::replace(&mut partition.is_leader, is_leader);
        let previous_epoch = std::mem::replace(&mut partition.leader_epoch, leader_epoch);
        let has_changed = (was_leader, previous_epoch) != (is_leader, leader_epoch);
        let has_coordinator = partition.has_coordinator();
        if has_changed {
            partition.is_loading = is_leader && has_coordinator;
        }
        if is_leader && !was_leader && partition.is_replicated && leader_epoch > 0 {
            partition.elected_ms = Some(now.ms());
        }
        assert!(is_leader || !partition.is_loading, "only a leader loads a coordinator");
        let is_under_min_isr = is_leader && !self.logs.has_min_isr(partition);
        if self.logs.apply_log_start(partition) {
            self.out.push(Effect::Reschedule);
        }

        if has_changed && was_leader {
            if has_coordinator {
                self.out.notify_coordinator(ix, CoordinatorEvent::Resigned);
            }
            self.fail_verifications(now, ix, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            // Requests survive into the very next epoch; in a later one another broker may have led in between. A
            // coordinator's appends never survive, because its successor would not know about them.
            if !is_leader || leader_epoch > previous_epoch + 1 || has_coordinator {
                self.pending().fail_waits(ix, ErrorCode::NOT_LEADER_OR_FOLLOWER);
                self.pending().fail_queue(now, ix, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
        }
        if !is_leader {
            assert_eq!(self.queues.len(ix), 0, "only a leader queues requests");
            assert!(
                Until::ALL.iter().all(|until| self.waits.len(ix, *until) == 0),
                "only a leader waits for offsets"
            );
        }
        if has_changed {
            self.pending().wake_polls(ix);
        }
        if has_changed && is_leader && has_coordinator {
            self.out.notify_coordinator(ix, CoordinatorEvent::Elected);
        }
        if is_under_min_isr {
            self.pending().fail_unreplicated(ix, ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND);
        }
        if is_under_min_isr && has_coordinator {
            self.out.notify_coordinator(ix, CoordinatorEvent::UnderMinIsr);
        }
    }
}
