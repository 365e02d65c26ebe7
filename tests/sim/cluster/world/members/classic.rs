//! The client side of JoinGroup, SyncGroup and Heartbeat, with eager or cooperative (KIP-429) rebalancing.

use super::consumer_protocol::{
    NamedPartitions, decode_assignment, decode_subscription, encode_assignment, encode_subscription,
};
use super::member::{Member, keys_of};
use super::network::{RETRIABLE, RETRY_US, Sent};
use super::{GROUPS, HEARTBEAT_INTERVAL_MS, SESSION_TIMEOUT_MS, World};
use bytes::Bytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::group::{
    HeartbeatRequest, JoinMember, JoinRequest, LeaveRequest, LeavingMember, Reply, Request, SyncRequest,
};
use ringlog_storage::PartitionKey;

const PROTOCOL_TYPE: &str = "consumer";
const PROTOCOL: &str = "random";

#[derive(Debug, Default)]
enum Step {
    #[default]
    Join,
    /// With the assignments, if the member is the leader.
    Sync(Vec<(String, Bytes)>),
    Heartbeat,
}

#[derive(Debug, Default)]
pub(super) struct Classic {
    is_cooperative: bool,
    step: Step,
    is_leader: bool,
    must_rejoin: bool,
    /// Whether its last assignment came from a consumer group.
    is_in_consumer_group: bool,
    assignment: NamedPartitions,
}

/// A static member does not leave.
pub(super) fn leave(member: &Member) -> Option<Request> {
    let members = vec![LeavingMember { member_id: member.id.clone(), instance_id: None, reason: None }];
    let leave = LeaveRequest { group: GROUPS[member.group].0.to_owned(), members };
    member.instance_id.is_none().then_some(Request::Leave(leave))
}

impl Classic {
    pub fn new(is_cooperative: bool) -> Classic {
        Classic { is_cooperative, ..Classic::default() }
    }

    pub fn on_subscribed(&mut self) {
        self.must_rejoin = true;
    }

    pub fn next_request(&mut self, member: &mut Member, unique: u64) -> Request {
        let (group, generation) = (GROUPS[member.group].0.to_owned(), member.epoch);
        let (member_id, instance_id) = (member.id.clone(), member.instance_id.clone());
        // After a SyncGroup without a response, the member joins again.
        match std::mem::take(&mut self.step) {
            Step::Sync(assignments) => Request::Sync(SyncRequest {
                group,
                generation,
                member_id,
                instance_id,
                protocol_type: Some(PROTOCOL_TYPE.to_owned()),
                protocol: Some(PROTOCOL.to_owned()),
                assignments,
            }),
            Step::Heartbeat if !self.must_rejoin => {
                self.step = Step::Heartbeat;
                Request::Heartbeat(HeartbeatRequest { group, generation, member_id, instance_id })
            }
            Step::Join | Step::Heartbeat => {
                self.must_rejoin = false;
                if !self.is_cooperative {
                    self.assignment.clear();
                    member.owned.clear();
                }
                let subscription = encode_subscription(&member.subscription.topics, &self.assignment);
                Request::Join(JoinRequest {
                    group,
                    session_timeout_ms: SESSION_TIMEOUT_MS as i32,
                    rebalance_timeout_ms: SESSION_TIMEOUT_MS as i32,
                    member_id,
                    instance_id,
                    protocol_type: PROTOCOL_TYPE.to_owned(),
                    protocols: vec![(PROTOCOL.to_owned(), subscription)],
                    client_id: "classic".to_owned(),
                    client_host: String::new(),
                    uuid: unique.to_string(),
                    require_known_member_id: true,
                    supports_skip_assignment: true,
                    reason: None,
                })
            }
        }
    }
}

impl World {
    /// Returns the time until the next request.
    pub(super) fn on_classic_reply(
        &mut self,
        (member, client): (&mut Member, &mut Classic),
        sent: &Sent,
        reply: Reply,
    ) -> u64 {
        let error = match reply {
            Reply::Join(join) if join.error == ErrorCode::MEMBER_ID_REQUIRED => {
                member.id = join.member_id;
                return 0;
            }
            Reply::Join(join) if join.error == ErrorCode::NONE => {
                client.is_leader = join.leader == join.member_id;
                (member.id, member.epoch) = (join.member_id, join.generation);
                client.step =
                    Step::Sync(if join.skip_assignment { Vec::new() } else { self.assign(&join.members) });
                return 0;
            }
            Reply::Sync(sync) if sync.error == ErrorCode::NONE => {
                self.on_synced((member, client), sent, decode_assignment(&sync.assignment));
                return 0;
            }
            Reply::Heartbeat(ErrorCode::NONE) => {
                if sent.is_current {
                    member.renew_lease(sent.at_us);
                }
                // This stands for the leader's metadata refresh.
                client.must_rejoin |= client.is_leader && self.rng.percent(10);
                return HEARTBEAT_INTERVAL_MS * 1_000;
            }
            Reply::Join(join) => join.error,
            Reply::Sync(sync) => sync.error,
            Reply::Heartbeat(error) => error,
            reply => unreachable!("{member:?} gets {reply:?}"),
        };
        match error {
            _ if RETRIABLE.contains(&error) => {}
            ErrorCode::REBALANCE_IN_PROGRESS => client.step = Step::Join,
            ErrorCode::ILLEGAL_GENERATION | ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_INSTANCE_ID => {
                if error != ErrorCode::ILLEGAL_GENERATION {
                    member.id.clear();
                }
                member.fence();
                *client = Classic::new(client.is_cooperative);
            }
            _ => panic!("{member:?} gets {error:?}"),
        }
        RETRY_US
    }

    fn on_synced(
        &mut self,
        (member, client): (&mut Member, &mut Classic),
        sent: &Sent,
        assignment: NamedPartitions,
    ) {
        self.counts.note(match sent.stored_epoch {
            Some(_) => "classic members served by a consumer group",
            None => "assignments in classic groups",
        });
        let was_in_consumer_group =
            std::mem::replace(&mut client.is_in_consumer_group, sent.stored_epoch.is_some());
        self.counts.add(
            "members kept by a downgrade",
            u64::from(was_in_consumer_group && !client.is_in_consumer_group),
        );
        let key = |(topic, partition): &(String, i32)| {
            Some(PartitionKey { topic: *sent.topic_ids.get(topic)?, partition: *partition })
        };
        member.adopt(&assignment.iter().filter_map(key).collect());
        client.must_rejoin |= !client.assignment.is_subset(&assignment);
        (client.step, client.assignment) = (Step::Heartbeat, assignment);
    }

    /// The leader's assignor. A partition that moves has no owner for one generation. Without faults none moves needlessly.
    fn assign(&mut self, members: &[JoinMember]) -> Vec<(String, Bytes)> {
        let (topics, owned): (Vec<_>, Vec<_>) =
            members.iter().map(|it| decode_subscription(&it.metadata)).unzip();
        let mut assignments = vec![NamedPartitions::new(); members.len()];
        for topic in self.image.topics_by_name() {
            let name = topic.name.to_string();
            let subscribers: Vec<usize> =
                (0..members.len()).filter(|at| topics[*at].contains(&name)).collect();
            for key in keys_of(topic).filter(|_| !subscribers.is_empty()) {
                let partition = (name.clone(), key.partition);
                let owner = match owned.iter().position(|owned| owned.contains(&partition)) {
                    None => self.rng.pick(&subscribers),
                    Some(owner) if subscribers.contains(&owner) && (self.is_calm || self.rng.percent(90)) => {
                        owner
                    }
                    Some(_) => continue,
                };
                assignments[owner].insert(partition);
            }
        }
        members.iter().map(|it| it.member_id.clone()).zip(assignments.iter().map(encode_assignment)).collect()
    }
}
