//! Many members of consumer groups (KIP-848), driven by one thread. They fetch nothing, and revoke at once.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_platform::clock::{monotonic_ns, sleep_until_ns};
use ringlog_tests::client::Client;
use ringlog_tests::requests;
use ringlog_tests::rng::Rng;
use uuid::Uuid;

use super::{COORDINATOR_ERRORS, coordinator_of};
use crate::Outcome;
use crate::generator::Topic;
use crate::process::{PATIENCE, seconds_since};
use crate::server::Server;

/// The most heartbeats in flight. Each has a connection of its own.
const CONNECTIONS: usize = 32;
const TOPICS: usize = 10;
const RETRY_MS: u64 = 100;
const VERSION: i16 = 1;

#[derive(Default)]
struct Member {
    group: GroupId,
    id: StrBytes,
    epoch: i32,
    owned: Vec<TopicPartitions>,
    has_unreported_change: bool,
    has_left: bool,
}

impl Member {
    fn partition_count(&self) -> usize {
        self.owned.iter().map(|topic| topic.partitions.len()).sum()
    }
}

pub struct Consumers {
    /// Replaces the heartbeat interval that the coordinator returns.
    pub interval_ms: Option<u64>,
    /// Members are spread over this many groups, which subscribe to the same topics.
    pub groups: usize,
    pub heartbeats: u64,
    topics: Vec<TopicName>,
    partitions: usize,
    /// The total of all members.
    owned: usize,
    connections: Vec<Client>,
    members: Vec<Member>,
    /// The time of each member's next heartbeat, and its index.
    due: BinaryHeap<Reverse<(u64, usize)>>,
    rng: Rng,
}

impl Consumers {
    /// Creates ten topics with this many partitions in total, on a single broker.
    pub fn new(server: &Server, partitions: usize) -> Outcome<Consumers> {
        let mut topics = Vec::new();
        for _ in 0..TOPICS {
            let topic = Topic::new(server, "subscribed");
            topic.create((partitions / TOPICS) as i32, &[])?;
            topics.push(requests::topic(&topic.name));
        }

        let address = coordinator_of(server, "group-0");
        let mut connections: Vec<Client> = (0..CONNECTIONS).map(|_| Client::connect(&address)).collect();
        connections.iter_mut().for_each(Client::ping);
        let (members, due, rng) = (Vec::new(), BinaryHeap::new(), Rng::new(1));
        Ok(Consumers {
            interval_ms: None,
            groups: 1,
            heartbeats: 0,
            topics,
            partitions,
            owned: 0,
            connections,
            members,
            due,
            rng,
        })
    }

    /// Starts members, evenly over a period.
    pub fn add(&mut self, count: usize, period_ms: u64) {
        let now_ns = monotonic_ns();
        for index in 0..count as u64 {
            self.due
                .push(Reverse((now_ns + period_ms * 1_000_000 * index / count as u64, self.members.len())));
            let group = GroupId(format!("group-{}", self.members.len() % self.groups).into());
            self.members.push(Member { group, id: Uuid::new_v4().to_string().into(), ..Member::default() });
        }
    }

    /// Makes the oldest members leave.
    pub fn remove(&mut self, count: usize) -> Outcome<()> {
        for member in self.members.iter_mut().filter(|member| !member.has_left).take(count) {
            let request = ConsumerGroupHeartbeatRequest::default()
                .with_group_id(member.group.clone())
                .with_member_id(member.id.clone())
                .with_member_epoch(-1);
            super::check("leaving", self.connections[0].call(&request, VERSION).error_code)?;
            self.owned -= member.partition_count();
            member.has_left = true;
        }
        self.due.retain(|Reverse((_, index))| !self.members[*index].has_left);
        Ok(())
    }

    /// Spreads the next heartbeats randomly over a period, as in a group that has run for a long time.
    pub fn scatter(&mut self, period_ms: u64) {
        let (now_ns, rng) = (monotonic_ns(), &mut self.rng);
        let present = (0..self.members.len()).filter(|index| !self.members[*index].has_left);
        let scattered = |index| Reverse((now_ns + rng.next_u64() % (period_ms * 1_000_000), index));
        self.due = present.map(scattered).collect();
    }

    /// Sends heartbeats for a time.
    pub fn run_for(&mut self, seconds: f64) -> Outcome<()> {
        let began_ns = monotonic_ns();
        while seconds_since(began_ns) < seconds {
            self.step()?;
        }
        Ok(())
    }

    /// Sends heartbeats until every partition has an owner and every member its share. Returns the seconds.
    pub fn settle(&mut self) -> Outcome<f64> {
        let total = self.partitions * self.groups;
        let (began_ns, share) = (monotonic_ns(), total / self.due.len());
        let has_share =
            |member: &Member| member.has_left || (share..=share + 1).contains(&member.partition_count());
        while self.owned != total || !self.members.iter().rev().all(has_share) {
            if seconds_since(began_ns) > PATIENCE.as_secs_f64() {
                return Err(
                    format!("the group has not settled: {} partitions have an owner", self.owned).into()
                );
            }
            self.step()?;
        }
        Ok(seconds_since(began_ns))
    }

    /// Waits for the next heartbeat, and sends all that are due.
    fn step(&mut self) -> Outcome<()> {
        sleep_until_ns(self.due.peek().ok_or("the group has no members")?.0.0);
        let (now_ns, mut sent) = (monotonic_ns(), Vec::new());
        while sent.len() < CONNECTIONS
            && let Some(&Reverse((_, index))) = self.due.peek().filter(|Reverse((at_ns, _))| *at_ns <= now_ns)
        {
            self.due.pop();
            let request = self.request(&self.members[index]);
            sent.push((index, self.connections[sent.len()].send(&request, VERSION)));
        }
        for (connection, (index, id)) in sent.into_iter().enumerate() {
            let response = self.connections[connection].receive::<ConsumerGroupHeartbeatRequest>(VERSION, id);
            let wait_ms = self.on_response(index, response)?;
            self.due.push(Reverse((monotonic_ns() + wait_ms * 1_000_000, index)));
        }
        Ok(())
    }

    fn request(&self, member: &Member) -> ConsumerGroupHeartbeatRequest {
        let joins = member.epoch == 0;
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(member.group.clone())
            .with_member_id(member.id.clone())
            .with_member_epoch(member.epoch)
            .with_rebalance_timeout_ms(if joins { 300_000 } else { -1 })
            .with_subscribed_topic_names(joins.then(|| self.topics.clone()))
            .with_topic_partitions((joins || member.has_unreported_change).then(|| member.owned.clone()))
    }

    /// Returns the time until the member's next heartbeat. Like Kafka's clients, it confirms a new assignment at once.
    fn on_response(&mut self, index: usize, response: ConsumerGroupHeartbeatResponse) -> Outcome<u64> {
        self.heartbeats += 1;
        if COORDINATOR_ERRORS.contains(&response.error_code) {
            return Ok(RETRY_MS);
        }
        super::check("ConsumerGroupHeartbeat", response.error_code)?;
        let member = &mut self.members[index];
        (member.epoch, member.has_unreported_change) = (response.member_epoch, false);
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            let owned = topics
                .map(|topic| {
                    TopicPartitions::default().with_topic_id(topic.topic_id).with_partitions(topic.partitions)
                })
                .collect();
            self.owned -= member.partition_count();
            (member.has_unreported_change, member.owned) = (member.owned != owned, owned);
            self.owned += member.partition_count();
        }
        let interval_ms = self.interval_ms.unwrap_or(response.heartbeat_interval_ms.try_into()?);
        Ok(if member.has_unreported_change { 0 } else { interval_ms })
    }
}
