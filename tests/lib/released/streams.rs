//! The streams group `counters` (KIP-1071), which releases store from 0.4.0 on. Its one member has the one task of a
//! topology that reads `jobs`, and a committed offset.

use super::contents::text;
use super::features::{accepted, cli};
use super::groups;
use crate::broker::eventually;
use crate::cluster::Cluster;
use crate::requests::topic;
use kafka_protocol::messages::StreamsGroupHeartbeatRequest;
use kafka_protocol::messages::streams_group_heartbeat_request::{Subtopology, Topology};
use serde_json::json;

/// The member does not expire during a test.
pub(super) const SETTINGS: &[&str] =
    &["group.streams.max.session.timeout.ms=86400000", "group.streams.session.timeout.ms=86400000"];
const GROUP: &str = "counters";

fn heartbeat(member_epoch: i32) -> StreamsGroupHeartbeatRequest {
    let subtopology =
        Subtopology::default().with_subtopology_id("0".into()).with_source_topics(vec![topic("jobs")]);
    let tasks = (member_epoch == 0).then(Vec::new);
    StreamsGroupHeartbeatRequest::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(text(groups::MEMBER))
        .with_member_epoch(member_epoch)
        .with_rebalance_timeout_ms(600_000)
        .with_process_id(Some(text("process")))
        .with_topology((member_epoch == 0).then(|| Topology::default().with_subtopologies(vec![subtopology])))
        .with_active_tasks(tasks.clone())
        .with_standby_tasks(tasks.clone())
        .with_warmup_tasks(tasks)
}

/// Creates the group. The topic `jobs` must exist.
pub(super) fn create(cluster: &Cluster) {
    let delays = "streams.initial.rebalance.delay.ms=0 streams.assignment.interval.ms=0";
    cli(cluster.broker(1), &format!("group config set {GROUP} {delays}"), "");
    cluster.agreed();
    let mut epoch = 0;
    eventually("the member has its task", || {
        let response = accepted(cluster, &heartbeat(epoch), 0, |it| it.error_code);
        epoch = response.member_epoch;
        response.active_tasks.is_some_and(|tasks| !tasks.is_empty())
    });
    groups::commit_with_epoch(cluster, GROUP, epoch);
}

/// Checks that the group is as [`create`] left it.
pub(super) fn verify(cluster: &Cluster) {
    eventually("the streams group has its member, task and offset", || {
        let found = groups::describe(cluster.broker(1), GROUP);
        found["type"] == "streams"
            && found["members"][0]["active_tasks"] == json!(["0_0"])
            && found["partitions"][0]["committed_offset"] == 3
    });
}

/// The member continues without joining again.
pub(super) fn resume(cluster: &Cluster) {
    accepted(cluster, &heartbeat(groups::committed_epoch(cluster, GROUP)), 0, |it| it.error_code);
}
