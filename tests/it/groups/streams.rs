//! Streams groups after a restart, and in the metrics. `tests/clients` compares them with Kafka's.

use super::*;
use ringlog_net::messages::streams::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, Topology,
};
use ringlog_tests::requests::topic;

/// A heartbeat of the one member of the group `s`, whose one subtopology reads `t` and `u`.
fn heartbeat(broker: &Broker, member_epoch: i32) -> StreamsGroupHeartbeatResponse {
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![topic("t"), topic("u")],
        ..Subtopology::default()
    };
    let tasks = (member_epoch == 0).then(Vec::new);
    let request = StreamsGroupHeartbeatRequest {
        group_id: kafka_protocol::messages::GroupId("s".into()),
        member_id: "m".into(),
        member_epoch,
        rebalance_timeout_ms: 60_000,
        process_id: Some("p".into()),
        topology: (member_epoch == 0).then(|| Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: tasks.clone(),
        standby_tasks: tasks.clone(),
        warmup_tasks: tasks,
        ..Default::default()
    };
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
