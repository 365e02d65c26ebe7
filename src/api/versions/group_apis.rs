//! The responses about groups and their offsets.

use super::*;
use bytes::Bytes;
use ringlog_machine::coordinators::group as g;
use ringlog_machine::coordinators::membership::{Description, HeartbeatReply, MemberDescription, Partitions};
use ringlog_machine::coordinators::share::state::{PartitionOffsets, TopicOffsets};
use ringlog_storage::PartitionKey;

pub(super) fn try_all(tried: &mut Tried) {
    member_apis(tried);
    group_apis(tried);
    offset_apis(tried);
    membership_apis(tried);
    share_apis(tried);
}

fn member_apis(tried: &mut Tried) {
    let member = g::JoinMember {
        member_id: "m".into(),
        instance_id: Some("i".into()),
        metadata: Bytes::from_static(b"x"),
    };
    let join = g::JoinReply {
        error: ErrorCode::NONE,
        generation: 3,
        protocol_type: Some("consumer".into()),
        protocol: Some("range".into()),
        leader: "m".into(),
        skip_assignment: true,
        member_id: "m".into(),
        members: vec![member],
    };
    tried.every_version(ApiId::JoinGroup, |v| join_group::reply(v, &join));
    let sync = g::SyncReply {
        error: ErrorCode::REBALANCE_IN_PROGRESS,
        protocol_type: Some("consumer".into()),
        protocol: Some("range".into()),
        assignment: Bytes::from_static(b"x"),
    };
    tried.every_version(ApiId::SyncGroup, |v| sync_group::reply(v, &sync));
    tried.every_version(ApiId::SyncGroup, |_| sync_group::refuse(ErrorCode::INCONSISTENT_GROUP_PROTOCOL));
    tried.every_version(ApiId::Heartbeat, |_| heartbeat::reply(ErrorCode::ILLEGAL_GENERATION));
    let left = g::LeftMember {
        member_id: "m".into(),
        instance_id: Some("i".into()),
        error: ErrorCode::UNKNOWN_MEMBER_ID,
    };
    let leave = g::LeaveReply { error: ErrorCode::NONE, members: vec![left] };
    tried.every_version(ApiId::LeaveGroup, |v| leave_group::reply(v, &leave));
}

fn group_apis(tried: &mut Tried) {
    let member = g::DescribedMember {
        member_id: "m".into(),
        instance_id: Some("i".into()),
        client_id: "c".into(),
        client_host: "/h".into(),
        metadata: Bytes::from_static(b"x"),
        assignment: Bytes::from_static(b"y"),
    };
    let group = g::GroupDescription {
        error: ErrorCode::NONE,
        error_message: Some("why".into()),
        group: "g".into(),
        state: "Stable",
        protocol_type: "consumer".into(),
        protocol: "range".into(),
        members: vec![member],
    };
    let describe = m::DescribeGroupsRequest::default().with_include_authorized_operations(true);
    tried.every_version(ApiId::DescribeGroups, |v| {
        describe_groups::reply(v, &describe, std::slice::from_ref(&group), access::Access::UNRESTRICTED)
    });
    let listed = g::ListedGroup {
        group: "g".into(),
        protocol_type: "consumer".into(),
        state: "Stable",
        group_type: "classic",
    };
    let list = [g::ListReply { error: ErrorCode::NONE, groups: vec![listed] }];
    tried.every_version(ApiId::ListGroups, |v| list_groups::reply(v, &list));
    let deleted = [("g".to_owned(), ErrorCode::NON_EMPTY_GROUP)];
    tried.every_version(ApiId::DeleteGroups, |_| delete_groups::reply(&deleted));
}

fn offset_apis(tried: &mut Tried) {
    let fixture = Fixture::new();
    let (metadata, topic_id) = ("m".to_owned(), [9; 16]);
    let partition = g::FetchedPartition {
        partition: 2,
        offset: 7,
        leader_epoch: 3,
        metadata,
        topic_id,
        is_unstable: false,
    };
    let topic = g::FetchedTopic { name: "t".into(), topic_id, partitions: vec![partition] };
    let fetched = |error| g::FetchedGroup { group: "g".into(), error, topics: vec![topic.clone()] };
    let asked = m::offset_fetch_request::OffsetFetchRequestTopic::default()
        .with_name(topic_name("t"))
        .with_partition_indexes(vec![2]);
    let request = m::OffsetFetchRequest::default().with_topics(Some(vec![asked]));
    for error in [ErrorCode::NONE, ErrorCode::NOT_COORDINATOR] {
        tried.every_version(ApiId::OffsetFetch, |v| offset_fetch::reply(v, &request, &[fetched(error)]));
    }
    let commit = {
        use m::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
        let partitions = vec![OffsetCommitRequestPartition::default()];
        let topic = OffsetCommitRequestTopic::default()
            .with_topic_id(fixture.image.topic_id("orders").unwrap())
            .with_name(topic_name("orders"))
            .with_partitions(partitions);
        m::OffsetCommitRequest::default().with_topics(vec![topic])
    };
    tried.every_version(ApiId::OffsetCommit, |v| {
        let (commit, plan) = offset_commit::plan(v, &commit, &fixture.image);
        offset_commit::reply_with_ids(
            plan,
            &[Uuid::max()],
            Some(&commit.unwrap().refuse(ErrorCode::ILLEGAL_GENERATION)),
        )
    });
    let delete = m::OffsetDeleteRequest::default().with_group_id(group_id("g"));
    tried.every_version(ApiId::OffsetDelete, |_| {
        let refused = g::OffsetDeleteReply { error: ErrorCode::NON_EMPTY_GROUP, topics: vec![] };
        offset_delete::reply(offset_delete::plan(&delete, &fixture.image).1, Some(&refused))
    });
}

fn membership_apis(tried: &mut Tried) {
    let (image, access) = (Fixture::new().image, Access::UNRESTRICTED);
    let partitions = Partitions::from_iter([(image.topic_id("orders").unwrap(), 1)]);
    let assignment = Some(partitions.clone());
    let reply = HeartbeatReply {
        member_id: "m".into(),
        member_epoch: 2,
        heartbeat_interval_ms: 3,
        assignment,
        streams: None,
    };
    for result in [Ok(reply), Err(error().code.into())] {
        tried.every_version(ApiId::ConsumerGroupHeartbeat, |_| {
            consumer_group_heartbeat::reply(result.clone())
        });
        tried.every_version(ApiId::ShareGroupHeartbeat, |_| share_group_heartbeat::reply(result.clone()));
        tried.every_version(ApiId::StreamsGroupHeartbeat, |v| {
            streams_group_heartbeat::reply(v, result.clone())
        });
    }
    let member = MemberDescription {
        member_id: "m".into(),
        member_epoch: 2,
        instance_id: Some("i".into()),
        rack_id: Some("r".into()),
        client_id: "c".into(),
        client_host: "/h".into(),
        topics: ["orders".to_owned()].into(),
        pattern: Some("o.*".into()),
        assignment: partitions.clone(),
        target: partitions,
        is_classic: true,
        streams: None,
    };
    let group = Description {
        state: "Stable",
        group_epoch: 2,
        assignment_epoch: 2,
        assignor: "range",
        members: vec![],
        topology: None,
    };
    tried.every_version(ApiId::ConsumerGroupDescribe, |_| {
        let result = Ok((group.clone(), vec![consumer_group_describe::member(&member, &image)]));
        let group = consumer_group_describe::group(&Default::default(), "g", result, access);
        m::ConsumerGroupDescribeResponse::default().with_groups(vec![group])
    });
    tried.every_version(ApiId::StreamsGroupDescribe, |_| {
        let member = MemberDescription { streams: Some(Default::default()), ..member.clone() };
        let result = Ok((group.clone(), vec![streams_group_describe::member(&member)]));
        let groups = vec![streams_group_describe::group(&Default::default(), "g", result, access)];
        m::StreamsGroupDescribeResponse::default().with_groups(groups)
    });
    tried.every_version(ApiId::ShareGroupDescribe, |_| {
        let result = Ok((group.clone(), vec![share_group_describe::member(&member, &image)]));
        let group = share_group_describe::group(&Default::default(), "g", result, access);
        m::ShareGroupDescribeResponse::default().with_groups(vec![group])
    });
}

fn share_apis(tried: &mut Tried) {
    let image = Fixture::new().image;
    let id = image.topic_id("orders").unwrap();
    // A response with partitions comes from `ShareFetchResponseWriter`, which has its own test.
    tried.every_version(ApiId::ShareFetch, |_| share_fetch::refuse(&error()));
    tried.every_version(ApiId::ShareAcknowledge, |_| {
        let results = [(PartitionKey { topic: id, partition: 0 }, ErrorCode::NOT_LEADER_OR_FOLLOWER)];
        share_acknowledge::reply(results.into(), 30_000, leaders::Leaders::new(&image, "PLAINTEXT"))
    });
    let partition =
        PartitionOffsets { index: 1, error: ErrorCode::NONE, start_offset: 2, leader_epoch: 3, finished: 4 };
    let topic =
        TopicOffsets { name: "orders".into(), id, error: ErrorCode::NONE, partitions: vec![partition] };
    for result in [Ok(vec![topic]), Err(error().code.into())] {
        tried.every_version(ApiId::DescribeShareGroupOffsets, |_| {
            let group =
                describe_share_group_offsets::group("g", result.clone(), |_| Some(9), Access::UNRESTRICTED);
            describe_share_group_offsets::reply(vec![group])
        });
        tried.every_version(ApiId::AlterShareGroupOffsets, |_| {
            alter_share_group_offsets::reply(result.clone())
        });
        tried.every_version(ApiId::DeleteShareGroupOffsets, |_| {
            delete_share_group_offsets::reply(result.clone())
        });
    }
}
