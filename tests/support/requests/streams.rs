//! Random requests about streams groups.

use super::Gen;
use kafka_protocol::messages::StreamsGroupDescribeRequest;
use kafka_protocol::messages::streams_group_heartbeat_request::*;

pub fn heartbeat(g: &mut Gen) -> StreamsGroupHeartbeatRequest {
    let tasks = |g: &mut Gen| {
        g.few(2, |g| TaskIds::default().with_subtopology_id(g.str()).with_partitions(g.vec(Gen::i32)))
    };
    let offsets = |g: &mut Gen| {
        g.few(2, |g| {
            TaskOffset::default().with_subtopology_id(g.str()).with_partition(g.i32()).with_offset(g.i64())
        })
    };
    StreamsGroupHeartbeatRequest::default()
        .with_group_id(g.str())
        .with_member_id(g.str())
        .with_member_epoch(g.i32())
        .with_endpoint_information_epoch(g.i32())
        .with_instance_id(g.opt(Gen::str))
        .with_rack_id(g.opt(Gen::str))
        .with_rebalance_timeout_ms(g.i32())
        .with_topology(
            g.opt(|g| Topology::default().with_epoch(g.i32()).with_subtopologies(g.few(2, subtopology))),
        )
        .with_active_tasks(g.opt(tasks))
        .with_standby_tasks(g.opt(tasks))
        .with_warmup_tasks(g.opt(tasks))
        .with_process_id(g.opt(Gen::str))
        .with_user_endpoint(
            g.opt(|g| Endpoint::default().with_host(g.str()).with_port(g.i16().cast_unsigned())),
        )
        .with_client_tags(g.opt(pairs))
        .with_task_offsets(g.opt(offsets))
        .with_task_end_offsets(g.opt(offsets))
        .with_shutdown_application(g.bool())
}

pub fn describe(g: &mut Gen, v: i16) -> StreamsGroupDescribeRequest {
    StreamsGroupDescribeRequest::default()
        .with_group_ids(g.vec(Gen::str))
        .with_include_authorized_operations(g.bool())
        .with_include_topology_description(v >= 1 && g.bool())
}

fn subtopology(g: &mut Gen) -> Subtopology {
    let topic = |g: &mut Gen| {
        TopicInfo::default()
            .with_name(g.str())
            .with_partitions(g.i32())
            .with_replication_factor(g.i16())
            .with_topic_configs(pairs(g))
    };
    Subtopology::default()
        .with_subtopology_id(g.str())
        .with_source_topics(g.vec(Gen::str))
        .with_source_topic_regex(g.few(2, Gen::str))
        .with_state_changelog_topics(g.few(2, topic))
        .with_repartition_sink_topics(g.few(2, Gen::str))
        .with_repartition_source_topics(g.few(2, topic))
        .with_copartition_groups(g.few(2, |g| {
            CopartitionGroup::default()
                .with_source_topics(g.vec(Gen::i16))
                .with_source_topic_regex(g.vec(Gen::i16))
                .with_repartition_source_topics(g.vec(Gen::i16))
        }))
}

fn pairs(g: &mut Gen) -> Vec<KeyValue> {
    g.few(2, |g| KeyValue::default().with_key(g.str()).with_value(g.str()))
}
