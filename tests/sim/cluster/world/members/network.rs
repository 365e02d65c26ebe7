//! Carries requests to group coordinators, and loses or delays their responses.

use super::commits::Commit;
use super::member::{Client, Member, Protocol};
use super::{GROUPS, MemberEvent, SESSION_TIMEOUT_MS};
use crate::cluster::world::{Event, Request, ShardId, World};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::{OFFSETS_TOPIC, partition_for};
use ringlog_machine::coordinators::group;
use ringlog_machine::coordinators::membership::{GroupCoordinator, GroupReply, GroupRequest};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use uuid::Uuid;

pub(super) const RETRY_US: u64 = 20_000;
pub(super) const REQUEST_TIMEOUT_US: u64 = 700_000;
pub(super) const RETRIABLE: [ErrorCode; 3] = [
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
];

/// Where a coordinator's response goes.
#[derive(Debug)]
pub enum Caller {
    Member(Sent),
    Commit(Commit),
    /// The administrator that resets this share group, with its ticket.
    Reset(usize, u64),
    /// The caller of [`World::query`].
    Query,
    /// The response is discarded.
    Detached,
}

/// A member's request, and the coordinator's state when it arrived. Only the checks use that state.
#[derive(Debug)]
pub struct Sent {
    client: u64,
    /// The group, if the member is static and has a pattern.
    static_in: Option<usize>,
    ticket: u64,
    pub(super) at_us: u64,
    /// The coordinator had no successor.
    pub(super) is_current: bool,
    /// The member's epoch in a consumer or share group.
    pub(super) stored_epoch: Option<i32>,
    pub(super) is_to_live_classic_group: bool,
    pub(super) topic_ids: BTreeMap<String, Uuid>,
}

impl World {
    /// A group's partition of the offsets topic.
    pub(super) fn offsets_key(&self, group: usize) -> PartitionKey {
        let topic = self.image.topic_named(OFFSETS_TOPIC).expect("the topic is never deleted");
        PartitionKey {
            topic: topic.id,
            partition: partition_for(GROUPS[group].0, topic.partitions.len() as i32),
        }
    }

    pub(super) fn coordinator(&self, id: ShardId, group: usize) -> &GroupCoordinator {
        let (shard, partition) = (self.shard(id), self.offsets_key(group).partition);
        shard
            .machine
            .groups()
            .machine_of(shard.manager().table(), partition)
            .expect("a leader has a coordinator")
    }

    pub(super) fn led_epoch(&self, id: ShardId, key: &PartitionKey) -> Option<i32> {
        self.shard(id).replica(key)?.led_epoch()
    }

    /// The partition's leader, if that knows the newest leader epoch.
    pub(super) fn current_leader(&self, key: &PartitionKey) -> Option<ShardId> {
        self.leader(key).filter(|id| self.led_epoch(*id, key) == Some(self.record(key).leader_epoch))
    }

    /// A member tends to stay with a former coordinator that still responds.
    pub(super) fn find_coordinator(&mut self, member: &mut Member) -> Option<ShardId> {
        let key = self.offsets_key(member.group);
        let mut leaders = self.leaders(&key);
        leaders.retain(|id| self.led_epoch(*id, &key) >= Some(member.coordinator_epoch));
        leaders.sort_by_key(|id| self.led_epoch(*id, &key));
        let id = *if self.rng.percent(80) { leaders.first() } else { leaders.last() }?;
        member.coordinator_epoch = self.led_epoch(id, &key)?;
        Some(id)
    }

    pub(super) fn send_to_group(&mut self, id: ShardId, group: usize, caller: Caller, request: GroupRequest) {
        let (now, partition) = (self.time(id.at), self.offsets_key(group).partition);
        let token = self.begin(id, Request::Group(Box::new(caller)));
        self.log(|| format!("request {token} to {id:?}: {request:?}"));
        self.shard_mut(id).machine.handle_group_request(now, partition, token, request);
        self.pump(id);
    }

    /// Sends one request to the current coordinator, and waits for the response.
    pub(super) fn query(&mut self, group: usize, request: GroupRequest) -> GroupReply {
        let id = self.current_leader(&self.offsets_key(group)).expect("the cluster has converged");
        self.send_to_group(id, group, Caller::Query, request);
        self.until(10 * REQUEST_TIMEOUT_US, |world| world.members.query_reply.is_some());
        self.members.query_reply.take().expect("a converged cluster responds")
    }

    pub(in crate::cluster::world) fn on_coordinator_reply(
        &mut self,
        token: u64,
        caller: Caller,
        reply: GroupReply,
    ) {
        self.log(|| format!("request {token} gets {reply:?}"));
        match caller {
            Caller::Member(sent) if self.is_response_lost() => {
                self.schedule(RETRY_US, MemberEvent::Wake(sent.client, sent.ticket));
            }
            Caller::Member(sent) => {
                let delay_us = self.response_delay_us();
                self.schedule(delay_us, MemberEvent::Response(sent, Box::new(reply)));
            }
            Caller::Commit(commit) => self.on_commit_reply(&commit, &reply),
            Caller::Reset(group, ticket) => self.on_reset_reply(group, ticket, &reply),
            Caller::Query => self.members.query_reply = Some(reply),
            Caller::Detached => {}
        }
    }

    /// Whether a heartbeat of the group's static member may still wait for its pattern.
    pub(super) fn has_static_request(&self, group: usize) -> bool {
        let shards = self.nodes.iter().flat_map(|node| node.shards());
        shards.flat_map(|shard| shard.requests.values()).any(|request| {
            let Request::Group(caller) = request else { return false };
            matches!(&**caller, Caller::Member(sent) if sent.static_in == Some(group))
        })
    }

    pub(super) fn is_response_lost(&mut self) -> bool {
        let is_lost = !self.is_calm && self.rng.percent(self.members.loss_percent);
        self.counts.add("responses lost", u64::from(is_lost));
        is_lost
    }

    pub(super) fn response_delay_us(&mut self) -> u64 {
        let most_us = if !self.is_calm && self.rng.percent(2) { 300_000 } else { 2_000 };
        self.rng.between(100, most_us)
    }

    pub(super) fn schedule(&mut self, delay_us: u64, event: MemberEvent) {
        self.after(delay_us, Event::Member(Box::new(event)));
    }

    /// Puts a client back, until a response or the timer wakes it.
    pub(super) fn park_client(&mut self, number: u64, client: Client, delay_us: u64) {
        self.check_owners(&client.member);
        self.schedule(delay_us, MemberEvent::Wake(number, client.ticket));
        self.members.clients.insert(number, client);
    }

    fn take_client(&mut self, number: u64, ticket: u64) -> Option<Client> {
        self.members.clients.get(&number).filter(|client| client.ticket == ticket)?;
        Some(Client { ticket: self.next_id(), ..self.members.clients.remove(&number)? })
    }

    /// Sends a client's next request.
    pub(super) fn wake_client(&mut self, number: u64, ticket: u64) {
        let Some(mut client) = self.take_client(number, ticket) else { return };
        let Client { member, protocol, ticket } = &mut client;
        let Some(id) = self.find_coordinator(member) else {
            return self.park_client(number, client, RETRY_US);
        };
        let request: GroupRequest = match protocol {
            Protocol::Classic(classic) => classic.next_request(member, *ticket).into(),
            Protocol::Heartbeats(heartbeats) => {
                heartbeats.next_request(member, &self.image, self.now_us).into()
            }
        };
        let (group, name, coordinator) =
            (member.group, GROUPS[member.group].0, self.coordinator(id, member.group));
        let mut stored = coordinator.describe(name).into_iter().flat_map(|group| group.members);
        let sent = Sent {
            client: number,
            static_in: (member.instance_id.is_some() && member.subscription.has_pattern).then_some(group),
            ticket: *ticket,
            at_us: self.now_us,
            is_current: self.current_leader(&self.offsets_key(group)) == Some(id),
            stored_epoch: stored.find(|it| it.member_id == member.id).map(|it| it.member_epoch),
            is_to_live_classic_group: coordinator
                .summary(name)
                .is_some_and(|it| it.group_type.is_none() && it.members > 0),
            topic_ids: self
                .shard(id)
                .manager()
                .image()
                .topics()
                .map(|it| (it.name.to_string(), it.id))
                .collect(),
        };
        let is_join = matches!(request, GroupRequest::Plain(group::Request::Join(_)));
        self.park_client(
            number,
            client,
            REQUEST_TIMEOUT_US + u64::from(is_join) * SESSION_TIMEOUT_MS * 1_000,
        );
        self.send_to_group(id, group, Caller::Member(sent), request);
    }

    pub(super) fn on_response(&mut self, sent: &Sent, reply: GroupReply) {
        let Some(mut client) = self.take_client(sent.client, sent.ticket) else { return };
        let member = &mut client.member;
        let mut delay_us = match (&mut client.protocol, reply) {
            (Protocol::Classic(classic), GroupReply::Plain(reply)) => {
                self.on_classic_reply((member, classic), sent, reply)
            }
            (Protocol::Heartbeats(heartbeats), GroupReply::Heartbeat(result)) => match result {
                Ok(reply) => self.on_heartbeat_reply((member, heartbeats), sent, &reply),
                Err(error) => self.on_heartbeat_error((member, heartbeats), sent, &error),
            },
            (_, reply) => unreachable!("{member:?} gets {reply:?}"),
        };
        if !self.is_calm && self.rng.below(200) == 0 {
            // The process pauses, perhaps for longer than its session.
            delay_us += SESSION_TIMEOUT_MS * self.rng.between(700, 1_500);
        }
        self.park_client(sent.client, client, delay_us);
        if !self.is_calm && self.rng.percent(30) {
            self.commit_as_member(sent.client, None);
        }
    }
}
