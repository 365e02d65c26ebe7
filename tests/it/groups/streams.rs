//! Streams groups after a restart, and in the metrics. `tests/clients` compares them with Kafka's.

use super::*;
use kafka_protocol::messages::streams_group_heartbeat_request::{Subtopology, Topology};
use kafka_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use ringlog_tests::requests::topic;

/// A heartbeat of the one member of the group `s`, whose one subtopology reads `t` and `u`.
fn heartbeat(broker: &Broker, member_epoch: i32) -> StreamsGroupHeartbeatResponse {
    let subtopology = Subtopology::default()
        .with_subtopology_id("0".into())
        .with_source_topics(vec![topic("t"), topic("u")]);
    let tasks = (member_epoch == 0).then(Vec::new);
    let request = StreamsGroupHeartbeatRequest::default()
        .with_group_id(kafka_protocol::messages::GroupId("s".into()))
        .with_member_id("m".into())
        .with_member_epoch(member_epoch)
        .with_rebalance_timeout_ms(60_000)
        .with_process_id(Some("p".into()))
        .with_topology((member_epoch == 0).then(|| Topology::default().with_subtopologies(vec![subtopology])))
        .with_active_tasks(tasks.clone())
        .with_standby_tasks(tasks.clone())
        .with_warmup_tasks(tasks);
    broker.client().call(&request, 0)
}

#[test]
fn a_streams_group_survives_a_kill() {
    let data = folder();
    let broker = start(data.path()).ready();
    fill(&broker, 5);
    run(&broker, "group reset s --topic t --to 2");
    let configure =
        "group config set s streams.initial.rebalance.delay.ms=0 streams.assignment.interval.ms=0";
    run(&broker, configure);
    let mut epoch = heartbeat(&broker, 0).member_epoch;
    eventually("the group is counted while it waits for `u`", || {
        series(&broker, "ringlog_groups")
            .iter()
            .any(|(labels, count)| labels == r#"type="streams",state="NotReady""# && *count > 0.0)
    });
    broker.client().create_topic("u", 2, &[]);
    eventually("the member has tasks", || {
        let response = heartbeat(&broker, epoch);
        assert_eq!(response.error_code, 0, "{response:?}");
        epoch = response.member_epoch;
        response.active_tasks.is_some_and(|tasks| !tasks.is_empty())
    });
    let before = describe(&broker, "s");
    assert_eq!(before["members"][0]["active_tasks"], json!(["0_0", "0_1"]));
    assert_eq!(before["members"][0]["assignment"].as_array().unwrap().len(), 3, "`t` has no partition 1");
    broker.kill();

    let broker = start(data.path()).ready();
    eventually("the member continues", || heartbeat(&broker, epoch).member_epoch == epoch);
    assert_eq!(describe(&broker, "s"), before);
    expect(&broker, LAG, &[(r#"group="s",topic="t""#, 3)]);
}
