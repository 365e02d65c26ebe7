//! How long a group is without a coordinator after an election, for a short and for a long history of commits.

use std::thread;
use std::time::Duration;

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, GroupId, OffsetCommitRequest, OffsetFetchRequest,
};
use ringlog_platform::clock::monotonic_ns;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{PREFERRED, Resource, topic};

use super::{set, start};
use crate::Outcome;
use crate::moves::{connect, partitions};
use crate::process::{poll_until, seconds_since, wait_until};
use crate::run::Turn;
use crate::scale::Scale;
use crate::server::{Layout, Server};

pub const ROW: &str = "coordinator";
const OFFSETS: &str = "__consumer_offsets";
const TOPIC: &str = "consumed";
/// Connections that commit at the same time.
const COMMITTERS: i64 = 3;
const POLL: Duration = Duration::from_micros(500);

/// The partitions of a commit request, and the requests of the two groups.
pub fn size(scale: &Scale) -> (i32, [i64; 2]) {
    if scale.is_full { (1_000, [10, 10_000]) } else { (50, [10, 400]) }
}

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let setup = turn.setup;
    let (width, [few, many]) = size(&setup.scale);
    for peer in setup.brokers() {
        let server = start(setup, peer, Layout::Three)?;
        if !peer.is_kafka() {
            set(&server, Resource::Broker, "", "ringlog.balance.mode", "off")?;
        }
        connect(&server).create_topic(TOPIC, width, &[]);
        let groups =
            [Group::commit(&server, "few", width, few)?, Group::commit(&server, "many", width, many)?];
        assert_ne!(groups[0].partition, groups[1].partition, "each group has its own log");
        server.await_idle()?;
        // Ringlog's times are a few milliseconds, so they need more samples.
        for round in 1..=setup.args.rounds * if peer.is_kafka() { 1 } else { 3 } {
            (turn.peer, turn.round) = (peer, round);
            for group in &groups {
                turn.record(ROW, group.name, group.move_coordinator()?);
            }
        }
    }
    Ok(())
}

struct Group<'a> {
    server: &'a Server,
    name: &'static str,
    /// Of `__consumer_offsets`.
    partition: i32,
    last_offset: i64,
}

impl<'a> Group<'a> {
    /// Commits the offsets 1 to `requests` for each of `width` partitions.
    fn commit(server: &'a Server, name: &'static str, width: i32, requests: i64) -> Outcome<Group<'a>> {
        let mut client = connect(server);
        client.find_coordinator(name);
        let hash = name.bytes().fold(0, |hash, byte| 31 * hash + i32::from(byte));
        let partition = hash % partitions(&mut client, OFFSETS).len() as i32;
        let group = Group { server, name, partition, last_offset: requests };
        let address = group.address(group.placement().0);
        let mut client = Client::connect(address);
        wait_until("the coordinator accepts commits", || Ok(commit(&mut client, name, width, 1)))?;
        let commit_share = |index| {
            let mut client = Client::connect(address);
            for offset in (2..requests).filter(|offset| offset % COMMITTERS == index) {
                assert!(commit(&mut client, name, width, offset), "a commit failed");
            }
        };
        thread::scope(|scope| {
            for index in 0..COMMITTERS {
                scope.spawn(move || commit_share(index));
            }
        });
        if commit(&mut client, name, width, requests) { Ok(group) } else { Err("a commit failed".into()) }
    }

    /// The leader and the replicas of the group's log.
    fn placement(&self) -> (BrokerId, Vec<BrokerId>) {
        let mut all = partitions(&mut connect(self.server), OFFSETS).into_iter();
        let found = all.find(|found| found.partition_index == self.partition).expect("the partition exists");
        (found.leader_id, found.replica_nodes)
    }

    fn address(&self, broker: BrokerId) -> &'a str {
        self.server.bootstrap.split(',').nth(broker.0 as usize - 1).expect("the brokers have the ids 1 to 3")
    }

    /// Elects the next replica. Returns the milliseconds until that broker serves the last committed offset.
    fn move_coordinator(&self) -> Outcome<f64> {
        let (leader, mut replicas) = self.placement();
        let position = replicas.iter().position(|replica| *replica == leader).ok_or("no replica leads")?;
        replicas.rotate_left(position + 1);
        let order = ReassignablePartition::default()
            .with_partition_index(self.partition)
            .with_replicas(Some(replicas.clone()));
        let orders = ReassignableTopic::default().with_name(topic(OFFSETS)).with_partitions(vec![order]);
        let (mut admin, mut next) = (connect(self.server), Client::connect(self.address(replicas[0])));
        admin.call(&AlterPartitionReassignmentsRequest::default().with_topics(vec![orders]), 0);
        wait_until("only the order has changed", || Ok(self.placement() == (leader, replicas.clone())))?;

        let wanted =
            OffsetFetchRequestTopic::default().with_name(topic(TOPIC)).with_partition_indexes(vec![0]);
        let fetch = OffsetFetchRequest::default()
            .with_group_id(GroupId(self.name.into()))
            .with_topics(Some(vec![wanted]));
        let began_ns = monotonic_ns();
        admin.elect(OFFSETS, self.partition..self.partition + 1, PREFERRED);
        poll_until("the new coordinator has loaded", POLL, || {
            let response = next.call(&fetch, 7);
            Ok(response.error_code == 0
                && response.topics[0].partitions[0].committed_offset == self.last_offset)
        })?;
        let elapsed_ms = seconds_since(began_ns) * 1e3;
        wait_until("the metadata has the new leader", || Ok(self.placement().0 == replicas[0]))?;
        Ok(elapsed_ms)
    }
}

/// Commits one offset for all partitions, and returns whether that has succeeded.
fn commit(client: &mut Client, group: &'static str, width: i32, offset: i64) -> bool {
    let part = |index| {
        OffsetCommitRequestPartition::default().with_partition_index(index).with_committed_offset(offset)
    };
    let offsets = OffsetCommitRequestTopic::default()
        .with_name(topic(TOPIC))
        .with_partitions((0..width).map(part).collect());
    let request =
        OffsetCommitRequest::default().with_group_id(GroupId(group.into())).with_topics(vec![offsets]);
    client.call(&request, 8).topics[0].partitions.iter().all(|partition| partition.error_code == 0)
}
