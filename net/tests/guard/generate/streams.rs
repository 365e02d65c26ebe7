//! Random requests about streams groups.

use super::Gen;
use ringlog_net::messages::streams::*;

pub fn heartbeat(g: &mut Gen) -> StreamsGroupHeartbeatRequest {
    let tasks = |g: &mut Gen| g.few(2, |g| TaskIds { subtopology_id: g.str(), partitions: g.vec(Gen::i32) });
    let offsets = |g: &mut Gen| {
        g.few(2, |g| TaskOffset { subtopology_id: g.str(), partition: g.i32(), offset: g.i64() })
    };
    StreamsGroupHeartbeatRequest {
        group_id: g.str(),
        member_id: g.str(),
        member_epoch: g.i32(),
        endpoint_information_epoch: g.i32(),
        instance_id: g.opt(Gen::str),
        rack_id: g.opt(Gen::str),
        rebalance_timeout_ms: g.i32(),
        topology: g.opt(|g| Topology { epoch: g.i32(), subtopologies: g.few(2, subtopology) }),
        active_tasks: g.opt(tasks),
        standby_tasks: g.opt(tasks),
        warmup_tasks: g.opt(tasks),
        process_id: g.opt(Gen::str),
        user_endpoint: g.opt(|g| Endpoint { host: g.str(), port: g.i16().cast_unsigned() }),
        client_tags: g.opt(pairs),
        task_offsets: g.opt(offsets),
        task_end_offsets: g.opt(offsets),
        shutdown_application: g.bool(),
    }
}

pub fn describe(g: &mut Gen) -> StreamsGroupDescribeRequest {
    StreamsGroupDescribeRequest {
        group_ids: g.vec(Gen::str),
        include_authorized_operations: g.bool(),
        include_topology_description: g.bool(),
    }
}

fn subtopology(g: &mut Gen) -> Subtopology {
    let topic = |g: &mut Gen| TopicInfo {
        name: g.str(),
        partitions: g.i32(),
        replication_factor: g.i16(),
        topic_configs: pairs(g),
    };
    Subtopology {
        subtopology_id: g.str(),
        source_topics: g.vec(Gen::str),
        source_topic_regex: g.few(2, Gen::str),
        state_changelog_topics: g.few(2, topic),
        repartition_sink_topics: g.few(2, Gen::str),
        repartition_source_topics: g.few(2, topic),
        copartition_groups: g.few(2, |g| CopartitionGroup {
            source_topics: g.vec(Gen::i16),
            source_topic_regex: g.vec(Gen::i16),
            repartition_source_topics: g.vec(Gen::i16),
        }),
    }
}

fn pairs(g: &mut Gen) -> Vec<KeyValue> {
    g.few(2, |g| KeyValue { key: g.str(), value: g.str() })
}
