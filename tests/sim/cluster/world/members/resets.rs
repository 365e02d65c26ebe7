//! The administrator of a share group. It stops the members, and retries a reset or a deletion until that is confirmed.

use super::network::{Caller, REQUEST_TIMEOUT_US, RETRIABLE, RETRY_US};
use super::{GROUPS, MemberEvent, World};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::group::{Reply, Request};
use ringlog_machine::coordinators::membership::{GroupReply, GroupRequest};
use ringlog_machine::coordinators::share::state::{OffsetsAction, OffsetsRequest, TopicOffsets};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;

/// A request in progress.
pub(super) struct Reset {
    request: GroupRequest,
    /// The new start offsets, unless it is a deletion.
    offsets: BTreeMap<PartitionKey, i64>,
    /// Changes with each attempt.
    ticket: u64,
}

pub(super) fn offsets_request(group: usize, action: OffsetsAction) -> GroupRequest {
    GroupRequest::ShareOffsets(OffsetsRequest { group: GROUPS[group].0.to_owned(), action })
}

impl World {
    pub(super) fn reset_at_random(&mut self, group: usize) {
        let keys = self.consumable_keys();
        if keys.is_empty() {
            return;
        }
        let (key, none) = (self.rng.pick(&keys), BTreeMap::new());
        match self.rng.below(4) {
            0 => self.start_reset(group, Request::Delete(vec![GROUPS[group].0.to_owned()]).into(), none),
            1 => self.start_reset(
                group,
                offsets_request(group, OffsetsAction::Delete(vec![self.topic_name(&key)])),
                none,
            ),
            _ => {
                let offsets = keys.into_iter().filter(|other| other.topic == key.topic).map(|key| {
                    let end = self.history.acknowledged(&key).last().map_or(0, |batch| batch.end);
                    (key, self.rng.between(0, end as u64) as i64)
                });
                let offsets = offsets.collect();
                self.alter_offsets(group, self.topic_name(&key), offsets);
            }
        }
    }

    pub(super) fn alter_offsets(
        &mut self,
        group: usize,
        topic: String,
        offsets: BTreeMap<PartitionKey, i64>,
    ) {
        let partitions = offsets.iter().map(|(key, offset)| (key.partition, *offset)).collect();
        self.start_reset(
            group,
            offsets_request(group, OffsetsAction::Alter(vec![(topic, partitions)])),
            offsets,
        );
    }

    fn start_reset(&mut self, group: usize, request: GroupRequest, offsets: BTreeMap<PartitionKey, i64>) {
        self.stop_members(group);
        self.members.groups[group].reset = Some(Reset { request, offsets, ticket: 0 });
        self.attempt_reset(group, 0);
    }

    pub(super) fn attempt_reset(&mut self, group: usize, last_ticket: u64) {
        let (ticket, coordinator) = (self.next_id(), self.current_leader(&self.offsets_key(group)));
        let Some(reset) = self.members.groups[group].reset.as_mut().filter(|it| it.ticket == last_ticket)
        else {
            return;
        };
        reset.ticket = ticket;
        let request = reset.request.clone();
        self.schedule(
            coordinator.map_or(RETRY_US, |_| REQUEST_TIMEOUT_US),
            MemberEvent::Reset(group, ticket),
        );
        if let Some(id) = coordinator {
            self.send_to_group(id, group, Caller::Reset(group, ticket), request);
        }
    }

    pub(super) fn on_reset_reply(&mut self, group: usize, ticket: u64, reply: &GroupReply) {
        let (error, topic) = match reply {
            GroupReply::ShareOffsets(Ok(topics)) => (ErrorCode::NONE, Some(&topics[0])),
            GroupReply::ShareOffsets(Err(error)) => (*error, None),
            GroupReply::Plain(Reply::Delete(groups)) => (groups[0].1, None),
            _ => unreachable!("a reset gets {reply:?}"),
        };
        self.counts.add("resets refused for members", u64::from(error == ErrorCode::NON_EMPTY_GROUP));
        if error == ErrorCode::NON_EMPTY_GROUP || RETRIABLE.contains(&error) || self.is_response_lost() {
            return self.schedule(5 * RETRY_US, MemberEvent::Reset(group, ticket));
        }
        let Some(reset) = self.members.groups[group].reset.take_if(|reset| reset.ticket == ticket) else {
            return;
        };
        assert!([ErrorCode::NONE, ErrorCode::GROUP_ID_NOT_FOUND].contains(&error), "a reset gets {error:?}");
        let member = self.members.with_lease(group, self.now_us).next();
        assert!(member.is_none(), "a group is reset although it has a member: {member:?}");
        self.apply_reset(group, &reset, topic);
    }

    /// `topic` is `None` if the whole group is gone.
    fn apply_reset(&mut self, group: usize, reset: &Reset, topic: Option<&TopicOffsets>) {
        let queue = &mut self.members.groups[group].queue;
        if let Some(topic) = topic.filter(|_| !reset.offsets.is_empty()) {
            self.counts.note("share offsets reset");
            for partition in topic.partitions.iter().filter(|it| !it.error.is_error()) {
                // If the topic was recreated meanwhile, the offset may lie beyond its end. The start is unknown then.
                let key = PartitionKey { topic: topic.id, partition: partition.index };
                queue.reset(key, reset.offsets.get(&key).copied(), self.now_us);
            }
            return;
        }
        self.counts.note(if topic.is_some() { "share offsets deleted" } else { "share groups deleted" });
        let keys =
            queue.ledgers.keys().copied().filter(|key| topic.is_none_or(|topic| topic.id == key.topic));
        for key in keys.collect::<Vec<_>>() {
            queue.reset(key, queue.default_start(), self.now_us);
        }
    }
}
