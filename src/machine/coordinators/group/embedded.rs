//! The classic coordinator as a part of the broker's group coordinator, where it also stores the offsets of consumer groups.

use super::consumer_protocol::CONSUMER_PROTOCOL_TYPE;
use super::coordinator::{Coordinator, Cx, Now, Phase};
use super::limit;
use super::member::{Member, MemberBytes};
use super::offsets::{CommittedOffset, IsRetained, NO_TOPIC_ID};
use super::records::{StateRecord, encode_group_key};
use super::reply::{OffsetDeleteReply, Reply};
use super::request::OffsetDeleteRequest;
use super::settings::GroupSettings;
use super::state::GroupState;
use super::timers::TimerKey;
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::config::BrokerConfig;
use crate::cluster::metadata::{Delta, Image};
use std::collections::BTreeMap;

/// Within this time every shard has applied an image. A commit may come from a shard that knows its topic earlier.
const IMAGE_LAG_MS_MAX: i64 = 60_000;

/// A classic group that is about to become a consumer group.
pub(crate) struct Generation<'a> {
    pub number: i32,
    pub members: Vec<&'a Member>,
    pub is_of_consumers: bool,
    /// Whether the log has a record of the group.
    pub is_logged: bool,
    /// Whether such a record is in flight.
    pub is_appending: bool,
}

impl From<Time> for Now {
    fn from(now: Time) -> Now {
        Now { monotonic_ms: now.ms(), wall_ms: now.wall_ms }
    }
}

/// Whether an offset belongs to a topic that was deleted, even if its name was used again.
fn is_of_deleted_topic(image: &Image, topic: &str, offset: &CommittedOffset) -> bool {
    !image.topic_id(topic).is_some_and(|id| [NO_TOPIC_ID, id.into_bytes()].contains(&offset.topic_id))
}

impl Coordinator {
    pub(crate) fn for_broker(config: &BrokerConfig) -> Coordinator {
        let int = |ms: u64| i32::try_from(ms).unwrap_or(i32::MAX);
        Coordinator::new(GroupSettings {
            min_session_timeout_ms: int(config.group_min_session_timeout_ms),
            max_session_timeout_ms: int(config.group_max_session_timeout_ms),
            max_size: config.group_max_size as usize,
            offsets_commit_timeout_ms: config.offsets_commit_timeout_ms,
            initial_rebalance_delay_ms: config.group_initial_rebalance_delay_ms,
            offset_metadata_max: config.offset_metadata_max_bytes as usize,
            offsets_retention_ms: i64::try_from(config.offsets_retention_ms).unwrap_or(i64::MAX),
            offsets_retention_check_interval_ms: config.offsets_retention_check_interval_ms,
            ..GroupSettings::default()
        })
    }

    pub(crate) fn activate(&mut self, now: Now, image: &Image, member_bytes_max: usize) {
        self.set_member_bytes_max(member_bytes_max);
        self.loaded(now);
        // Topics may have been deleted while the partition had no active coordinator.
        self.topics_deleted(now, &|topic, offset| is_of_deleted_topic(image, topic, offset));
    }

    pub(crate) fn check_active(&self) -> Result<(), ErrorCode> {
        match self.phase {
            Phase::Active => Ok(()),
            Phase::Loading => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            Phase::Resigned(error) => Err(error),
        }
    }

    pub(crate) fn on_image(&mut self, now: Now, delta: &Delta) {
        if delta.deleted.is_empty() {
            return;
        }
        let deleted: BTreeMap<&str, [u8; 16]> =
            delta.deleted.iter().map(|topic| (&*topic.name, topic.id.into_bytes())).collect();
        let is_deleted = |topic: &str, offset: &CommittedOffset| {
            deleted.get(topic).is_some_and(|id| [NO_TOPIC_ID, *id].contains(&offset.topic_id))
        };
        self.topics_deleted(now, &is_deleted);
    }

    pub(crate) fn on_tick(&mut self, now: Now, image: &Image, is_retained: IsRetained) {
        let is_deleted = |topic: &str, offset: &CommittedOffset| {
            offset.commit_ms < now.wall_ms - IMAGE_LAG_MS_MAX && is_of_deleted_topic(image, topic, offset)
        };
        self.fire_timers(now, &is_deleted, is_retained);
    }

    /// The counter that the members of all group types share.
    pub(crate) fn member_bytes(&self) -> MemberBytes {
        self.member_bytes.clone()
    }

    /// Whether there is a classic group or any offset with this id.
    pub(crate) fn knows(&self, id: &str) -> bool {
        self.groups.contains_key(id) || self.pending.of_group(id).next().is_some()
    }

    /// A group's state, number of members and generation.
    pub(crate) fn summary(&self, id: &str) -> Option<(GroupState, usize, i32)> {
        self.groups.get(id).map(|group| (group.state, group.members.len(), group.generation))
    }

    pub(crate) fn generation(&self, id: &str) -> Option<Generation<'_>> {
        self.groups.get(id).map(|group| Generation {
            number: group.generation,
            members: group.members.values().collect(),
            is_of_consumers: group.uses_consumer_protocol(),
            is_logged: group.logged.is_some(),
            is_appending: group.records_in_flight > 0,
        })
    }

    /// Keeps only the offsets of a group. Waiting members join again. The caller appends the group's tombstone.
    pub(crate) fn release_members(&mut self, now: Now, id: &str) {
        let group = self.groups.get_mut(id).expect("the caller has its generation");
        assert_eq!(group.records_in_flight, 0, "no append can be undone afterwards");
        let cx = &mut Cx { now, settings: &self.settings, io: &mut self.io };
        for member in group.members.keys().chain(&group.pending_joins).cloned().collect::<Vec<_>>() {
            group.remove(cx, &member, ErrorCode::REBALANCE_IN_PROGRESS);
            group.remove_pending_join(cx, &member);
        }
        cx.io.timers.cancel(&TimerKey::Join { group: group.id.clone() });
        cx.io.timers.cancel(&TimerKey::Sync { group: group.id.clone() });
        (group.initial_delay, group.new_member_added) = (None, false);
        group.restore_tombstone();
        self.drop_if_vacant(id);
    }

    /// Turns the offsets of a former consumer group into an empty classic group, so that their retention counts from now
    /// and not from their commit. Returns its record for the caller to append, or `None` if no offsets remain.
    pub(crate) fn adopt_offsets(&mut self, now: Now, id: &str) -> Option<StateRecord> {
        let group = self.groups.get_mut(id).filter(|group| group.state == GroupState::Empty)?;
        group.protocol_type = Some(CONSUMER_PROTOCOL_TYPE.to_owned());
        group.state_since_ms = Some(now.wall_ms);
        group.subscribed = group.compute_subscribed();
        group.logged = Some(group.encode(None));
        Some(StateRecord {
            key: encode_group_key(id),
            value: group.logged.clone(),
            timestamp_ms: now.wall_ms,
        })
    }

    /// Handles OffsetDelete for a consumer group.
    pub(crate) fn delete_unused_offsets(
        &mut self,
        now: Now,
        token: u64,
        delete: &OffsetDeleteRequest,
        is_subscribed: &dyn Fn(&str) -> bool,
    ) {
        if self.io.bytes_in_flight() >= self.settings.in_flight_bytes_max {
            self.io.report(limit::IN_FLIGHT_BYTES, &delete.group);
            let error = ErrorCode::COORDINATOR_NOT_AVAILABLE;
            return self
                .io
                .reply(token, Reply::OffsetDelete(OffsetDeleteReply { error, topics: Vec::new() }));
        }
        self.group_to_load(&delete.group, now.wall_ms);
        let group = self.groups.get_mut(&*delete.group).expect("created above");
        let cx = &mut Cx { now, settings: &self.settings, io: &mut self.io };
        group.delete_offsets(cx, token, delete, &self.pending, is_subscribed);
        self.drop_if_vacant(&delete.group);
    }
}
