//! Takes over the members of a consumer group that goes back to the classic protocol.
//!
//! The members keep their epoch as the generation. Unless their assignment is complete, the record names no leader, and
//! a coordinator that loads such a record starts the rebalance again.

use super::consumer_protocol::CONSUMER_PROTOCOL_TYPE;
use super::coordinator::{Coordinator, Cx, Now};
use super::member::Member;
use super::records::{StateRecord, encode_group_key};
use super::reply::JoinReply;
use super::request::JoinRequest;
use super::state::GroupState;
use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) struct Handover<'a> {
    pub generation: i32,
    pub members: Vec<Member>,
    /// Without a leader, the group rebalances.
    pub leader: Option<&'a str>,
}

impl Coordinator {
    /// Returns the group's record for the caller to append, or `None` if the members cannot form a classic group now.
    pub(crate) fn adopt_members(&mut self, now: Now, id: &str, handover: Handover) -> Option<StateRecord> {
        let Handover { generation, members, leader } = handover;
        if members.len() > self.settings.max_size || !have_common_protocol(&members) {
            return None;
        }
        self.create_group(now, id).ok()?;
        // The expiry of the group's offsets may be in flight.
        let group = self
            .groups
            .get_mut(id)
            .filter(|it| it.state == GroupState::Empty && it.records_in_flight == 0)?;
        members.into_iter().for_each(|member| group.insert(member));
        group.generation = generation;
        group.protocol_type = Some(CONSUMER_PROTOCOL_TYPE.to_owned());
        group.protocol = Some(group.select_protocol());
        group.subscribed = group.compute_subscribed();
        (group.state, group.state_since_ms) = (GroupState::Stable, Some(now.wall_ms));
        let first = std::mem::replace(&mut group.leader, leader.map(Rc::from));
        group.logged = Some(group.encode(None));
        let cx = &mut Cx { now, settings: &self.settings, io: &mut self.io };
        group.members.keys().for_each(|member| group.restart_session(cx, member));
        if leader.is_none() {
            group.leader = first;
            group.prepare_rebalance(cx);
        }
        Some(StateRecord {
            key: encode_group_key(id),
            value: group.logged.clone(),
            timestamp_ms: now.wall_ms,
        })
    }

    /// The response to the static member whose JoinGroup has caused the handover. Only a leader watches the topics for new
    /// partitions, so the member learns that it leads if it can skip the assignment (KIP-814).
    pub(crate) fn reply_to_adopted(&self, join: &JoinRequest, member_id: &str) -> JoinReply {
        let group = &self.groups[&*join.group];
        let reply = group.join_reply(member_id);
        if join.supports_skip_assignment && group.state == GroupState::Stable {
            JoinReply { skip_assignment: true, ..reply }
        } else {
            JoinReply { leader: String::new(), members: Vec::new(), ..reply }
        }
    }
}

fn have_common_protocol(members: &[Member]) -> bool {
    let mut supporters: BTreeMap<&str, usize> = BTreeMap::new();
    for (name, _) in members.iter().flat_map(|member| &member.protocols) {
        *supporters.entry(name).or_default() += 1;
    }
    supporters.values().any(|count| *count == members.len())
}
