//! Random requests about consumer groups and share groups.

use super::*;

pub fn consumer_heartbeat(g: &mut Gen, v: i16) -> ConsumerGroupHeartbeatRequest {
    build!(g, v, ConsumerGroupHeartbeatRequest, {
        with_group_id => g.str();
        with_member_id => g.str();
        with_member_epoch => g.i32();
        with_instance_id => g.opt(Gen::str);
        with_rack_id => g.opt(Gen::str);
        with_rebalance_timeout_ms => g.i32();
        with_subscribed_topic_names => g.opt(|g| g.vec(Gen::str));
        with_subscribed_topic_regex if v >= 1 => g.opt(Gen::str);
        with_server_assignor => g.opt(Gen::str);
        with_topic_partitions => g.opt(|g| g.vec(|g| build!(g, v, consumer_group_heartbeat_request::TopicPartitions, {
            with_topic_id => g.uuid();
            with_partitions => g.vec(Gen::i32);
            with_unknown_tagged_fields => g.tags();
        })));
        with_unknown_tagged_fields => g.tags();
    })
}

pub fn consumer_describe(g: &mut Gen) -> ConsumerGroupDescribeRequest {
    ConsumerGroupDescribeRequest::default()
        .with_group_ids(g.vec(Gen::str))
        .with_include_authorized_operations(g.bool())
        .with_unknown_tagged_fields(g.tags())
}

pub fn share_heartbeat(g: &mut Gen) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(g.str())
        .with_member_id(g.str())
        .with_member_epoch(g.i32())
        .with_rack_id(g.opt(Gen::str))
        .with_subscribed_topic_names(g.opt(|g| g.vec(Gen::str)))
        .with_unknown_tagged_fields(g.tags())
}

pub fn share_describe(g: &mut Gen) -> ShareGroupDescribeRequest {
    ShareGroupDescribeRequest::default()
        .with_group_ids(g.vec(Gen::str))
        .with_include_authorized_operations(g.bool())
        .with_unknown_tagged_fields(g.tags())
}

/// The topics of ShareFetch or ShareAcknowledge, whose types differ only in name.
macro_rules! acknowledged_topics {
    ($g:ident, $module:ident, $topic:ident, $partition:ident) => {{
        let batch = |g: &mut Gen| {
            $module::AcknowledgementBatch::default()
                .with_first_offset(g.i64())
                .with_last_offset(g.i64())
                .with_acknowledge_types(g.vec(Gen::i8))
        };
        let partition = |g: &mut Gen| {
            $module::$partition::default()
                .with_partition_index(g.i32())
                .with_acknowledgement_batches(g.vec(batch))
        };
        $g.vec(|g| $module::$topic::default().with_topic_id(g.uuid()).with_partitions(g.vec(partition)))
    }};
}

pub fn share_fetch(g: &mut Gen, v: i16) -> ShareFetchRequest {
    ShareFetchRequest::default()
        .with_group_id(g.opt(Gen::str))
        .with_member_id(g.opt(Gen::str))
        .with_share_session_epoch(g.i32())
        .with_max_wait_ms(g.i32())
        .with_min_bytes(g.i32())
        .with_max_bytes(g.i32())
        .with_max_records(g.i32())
        .with_batch_size(g.i32())
        .with_share_acquire_mode(g.i8())
        .with_is_renew_ack(v >= 2 && g.bool())
        .with_topics(acknowledged_topics!(g, share_fetch_request, FetchTopic, FetchPartition))
        .with_forgotten_topics_data(g.vec(|g| {
            share_fetch_request::ForgottenTopic::default()
                .with_topic_id(g.uuid())
                .with_partitions(g.vec(Gen::i32))
        }))
}

pub fn share_acknowledge(g: &mut Gen, v: i16) -> ShareAcknowledgeRequest {
    ShareAcknowledgeRequest::default()
        .with_group_id(g.opt(Gen::str))
        .with_member_id(g.opt(Gen::str))
        .with_share_session_epoch(g.i32())
        .with_is_renew_ack(v >= 2 && g.bool())
        .with_topics(acknowledged_topics!(
            g,
            share_acknowledge_request,
            AcknowledgeTopic,
            AcknowledgePartition
        ))
}

pub fn describe_offsets(g: &mut Gen) -> DescribeShareGroupOffsetsRequest {
    use describe_share_group_offsets_request::*;
    let topic = |g: &mut Gen| {
        DescribeShareGroupOffsetsRequestTopic::default()
            .with_topic_name(g.str())
            .with_partitions(g.vec(Gen::i32))
            .with_unknown_tagged_fields(g.tags())
    };
    let groups = g.vec(|g| {
        DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(g.str())
            .with_topics(g.opt(|g| g.vec(topic)))
    });
    DescribeShareGroupOffsetsRequest::default().with_groups(groups)
}

pub fn alter_offsets(g: &mut Gen) -> AlterShareGroupOffsetsRequest {
    use alter_share_group_offsets_request::*;
    let partition = |g: &mut Gen| {
        AlterShareGroupOffsetsRequestPartition::default()
            .with_partition_index(g.i32())
            .with_start_offset(g.i64())
            .with_unknown_tagged_fields(g.tags())
    };
    let topics = g.vec(|g| {
        AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(g.str())
            .with_partitions(g.vec(partition))
    });
    AlterShareGroupOffsetsRequest::default().with_group_id(g.str()).with_topics(topics)
}

pub fn delete_offsets(g: &mut Gen) -> DeleteShareGroupOffsetsRequest {
    let topics = g.vec(|g| {
        delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic::default()
            .with_topic_name(g.str())
            .with_unknown_tagged_fields(g.tags())
    });
    DeleteShareGroupOffsetsRequest::default().with_group_id(g.str()).with_topics(topics)
}
