//! Groups with large subscriptions work, and a limit that stops one is logged by name.

use crate::transactions::producer::{Brokers, text};
use bytes::Bytes;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::*;
use ringlog_machine::base::error::ErrorCode;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::Client;
use std::path::Path;

const MEMBERS: usize = 100;
const SUBSCRIPTION_BYTES: usize = 450_000;

fn start(data: &Path) -> Start {
    start_with(data, 1, 2 << 30)
}

fn start_with(data: &Path, shards: usize, memory_bytes: u64) -> Start {
    let start = Start::new(data).shards(shards).set("ringlog.memory.total.bytes", memory_bytes);
    start.set("offsets.topic.num.partitions", 1).set("group.initial.rebalance.delay.ms", 0)
}

fn join(protocols: &[&str]) -> JoinGroupRequest {
    let protocol =
        JoinGroupRequestProtocol::default().with_metadata(Bytes::from(vec![7; SUBSCRIPTION_BYTES]));
    JoinGroupRequest::default()
        .with_group_id(text("large").into())
        .with_session_timeout_ms(600_000)
        .with_rebalance_timeout_ms(600_000)
        .with_protocol_type(text("test"))
        .with_protocols(protocols.iter().map(|name| protocol.clone().with_name(text(name))).collect())
}

fn describe(client: &mut Client) -> describe_groups_response::DescribedGroup {
    let request = DescribeGroupsRequest::default().with_groups(vec![text("large").into()]);
    client.retry(&request, 3, |it| it.groups[0].error_code).1.groups.remove(0)
}

/// Lets all members join, and returns the result of the leader's SyncGroup.
fn rebalance(broker: &Broker, join: JoinGroupRequest) -> ErrorCode {
    let mut leader = broker.client();
    leader.find_coordinator("large");
    let id = leader.retry(&join, 3, |it| it.error_code).1.member_id;
    let mut followers: Vec<Client> = (1..MEMBERS).map(|_| broker.client()).collect();
    for follower in &mut followers {
        follower.send(&join, 3);
    }
    eventually("all members have joined", || describe(&mut leader).members.len() == MEMBERS);
    let joined = leader.call(&join.with_member_id(id.clone()), 3);
    assert_eq!(joined.members.len(), MEMBERS);
    let sync = SyncGroupRequest::default().with_group_id(text("large").into()).with_member_id(id);
    leader.retry(&sync.with_generation_id(joined.generation_id), 2, |it| it.error_code).0
}

#[test]
fn a_group_with_45_mb_of_subscriptions_becomes_stable_and_is_loaded_again() {
    let data = folder();
    let broker = start(data.path()).ready();
    // The Java consumer sends its subscription once for each of its two default assignors.
    assert_eq!(rebalance(&broker, join(&["range", "cooperative-sticky"])), ErrorCode::NONE);
    broker.kill();
    let broker = start(data.path()).ready();
    let group = describe(&mut broker.client());
    let bytes: usize = group.members.iter().map(|member| member.member_metadata.len()).sum();
    assert_eq!((group.group_state.as_str(), bytes), ("Stable", MEMBERS * SUBSCRIPTION_BYTES));
}

#[test]
fn a_group_whose_record_exceeds_the_memory_is_refused_and_logged() {
    let data = folder();
    // Each of these shards has memory for a batch of 32 MiB.
    let start = start_with(data.path(), 4, 512 << 20);
    let broker = start.set("ringlog.group.members.max.bytes", 128 << 20).ready();
    assert_eq!(rebalance(&broker, join(&["range"])), ErrorCode::UNKNOWN_SERVER_ERROR);
    broker.wait_stderr("subscriptions and assignments: split the group", 1);
}

#[test]
fn the_memory_for_members_is_a_setting_that_the_log_names() {
    let data = folder();
    let broker = start(data.path()).set("ringlog.group.members.max.bytes", SUBSCRIPTION_BYTES).ready();
    let mut client = broker.client();
    client.find_coordinator("large");
    for expected in [ErrorCode::NONE, ErrorCode::GROUP_MAX_SIZE_REACHED] {
        assert_eq!(client.retry(&join(&["range"]), 3, |it| it.error_code).0, expected);
    }
    broker.wait_stderr("ringlog.group.members.max.bytes: raise it", 1);
}
