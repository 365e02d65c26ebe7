//! Every version of every response: what an API answers, filled, can be encoded, and what is decoded of it encodes to
//! the same bytes. So nothing is set that the version cannot say, apart from what Kafka's schemas call ignorable.

mod group_apis;
mod transaction_apis;

use crate::fixture::Fixture;
use crate::table::{ApiId, kafka_specs};
use crate::wire::{group_id, text, topic_name};
use crate::*;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, CreatedTopic, DeletedTopic, PartitionResult};
use ringlog_machine::cluster::security::acl::{Acl, PatternType};
use ringlog_machine::cluster::security::credential::{Credential, Credentials, ScramHash};
use ringlog_machine::cluster::security::quota::{Entity, QuotaKey, Quotas, Selector};
use ringlog_machine::control_plane::control::{LogFigures, MemberFigures, QuorumReplica, QuorumState};
use ringlog_net::{guard, response};
use ringlog_storage::producer::ActiveProducer;
use std::collections::BTreeSet;
use uuid::Uuid;

/// The APIs whose responses were tried.
#[derive(Default)]
struct Tried(BTreeSet<i16>);

impl Tried {
    fn every_version<T>(&mut self, api: ApiId, build: impl Fn(i16) -> T)
    where
        T: Encodable + Decodable + HeaderVersion,
    {
        let api = api.spec();
        for version in api.min..=api.max {
            let answer = build(version);
            let frame = response::encode(version, 7, &answer)
                .unwrap_or_else(|error| panic!("{} {version}: {error}", api.name));
            let header = if T::header_version(version) >= 1 { 5 } else { 4 };
            let mut body = frame.slice(4 + header..);
            let decoded = T::decode(&mut body, version).unwrap();
            assert!(body.is_empty());
            assert_eq!(response::encode(version, 7, &decoded).unwrap(), frame, "{} {version}", api.name);
        }
        self.0.insert(api.key);
    }
}

fn error() -> ApiError {
    ApiError::new(ErrorCode::INVALID_CONFIG, "why")
}

#[test]
fn every_version_of_every_response_encodes() {
    let mut tried = Tried::default();
    metadata_apis(&mut tried);
    partition_apis(&mut tried);
    group_apis::try_all(&mut tried);
    topic_apis(&mut tried);
    quorum_apis(&mut tried);
    config_apis(&mut tried);
    acl_apis(&mut tried);
    user_apis(&mut tried);
    transaction_apis::try_all(&mut tried);
    let hot = |key| matches!(ApiId::from_key(key), Some(ApiId::Produce | ApiId::Fetch));
    let all = kafka_specs().filter(|api| !hot(api.key)).map(|api| api.key).collect();
    assert_eq!(tried.0, all, "every API with a handler is tried");
}

fn metadata_apis(tried: &mut Tried) {
    let fixture = Fixture::with_a_fenced_broker();
    let named = m::ApiVersionsRequest::default()
        .with_client_software_name(text("a"))
        .with_client_software_version(text("1"));
    tried.every_version(ApiId::ApiVersions, |v| api_versions::respond(v, &named, fixture.view()));
    tried.every_version(ApiId::ApiVersions, |_| api_versions::unsupported_version());
    let all = m::MetadataRequest::default()
        .with_topics(None)
        .with_include_topic_authorized_operations(true)
        .with_include_cluster_authorized_operations(true);
    let named = m::metadata_request::MetadataRequestTopic::default().with_name(Some(topic_name("none")));
    let unknown = all.clone().with_topics(Some(vec![named]));
    for request in [&all, &unknown] {
        tried.every_version(ApiId::Metadata, |v| {
            let wanted = metadata::plan(v, request).unwrap();
            metadata::reply(v, &wanted, request, fixture.client_view(), &[])
        });
    }
    let nameless =
        m::metadata_request::MetadataRequestTopic::default().with_name(None).with_topic_id(Uuid::nil());
    let nameless = all.with_topics(Some(vec![nameless]));
    tried.every_version(ApiId::Metadata, |v| metadata::plan(v, &nameless).unwrap_err());
    for kind in [1, 2] {
        let cluster = m::DescribeClusterRequest::default()
            .with_endpoint_type(kind)
            .with_include_fenced_brokers(true)
            .with_include_cluster_authorized_operations(true);
        tried.every_version(ApiId::DescribeCluster, |v| {
            describe_cluster::reply(v, &cluster, fixture.client_view())
        });
    }
    let page = m::DescribeTopicPartitionsRequest::default().with_response_partition_limit(2);
    tried.every_version(ApiId::DescribeTopicPartitions, |_| {
        describe_topic_partitions::reply(&page, fixture.client_view())
    });
    for key_type in [0, 1] {
        let find = m::FindCoordinatorRequest::default().with_key(text("g")).with_key_type(key_type);
        let several = find.clone().with_coordinator_keys(vec![text("g")]);
        tried.every_version(ApiId::FindCoordinator, |v| {
            find_coordinator::reply(v, if v >= 4 { &several } else { &find }, fixture.client_view())
        });
    }
}

fn partition_apis(tried: &mut Tried) {
    let fixture = Fixture::new();
    let image = &fixture.image;
    let topic = || topic_name("orders");
    let list = {
        use m::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
        let at = |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(-1);
        let topic = ListOffsetsTopic::default().with_name(topic()).with_partitions(vec![at(0), at(9)]);
        m::ListOffsetsRequest::default().with_topics(vec![topic])
    };
    tried.every_version(ApiId::ListOffsets, |v| {
        let mut plan = list_offsets::plan(v, &list, image);
        plan.take_questions();
        let found = list_offsets::Found { offset: 1, timestamp: 2, leader_epoch: 3 };
        list_offsets::reply(v, plan, vec![Ok(found)])
    });
    let delete = {
        use m::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
        let partitions = vec![DeleteRecordsPartition::default().with_offset(5)];
        let topic = DeleteRecordsTopic::default().with_name(topic()).with_partitions(partitions);
        m::DeleteRecordsRequest::default().with_topics(vec![topic])
    };
    tried.every_version(ApiId::DeleteRecords, |_| {
        let mut plan = delete_records::plan(&delete, fixture.view(), |topic| fixture.cleanup_policy(topic));
        plan.take_questions();
        delete_records::reply(plan, vec![Ok(5)])
    });
    let epoch = {
        use m::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
        let partitions = vec![OffsetForLeaderPartition::default()];
        let topic = OffsetForLeaderTopic::default().with_topic(topic()).with_partitions(partitions);
        m::OffsetForLeaderEpochRequest::default().with_topics(vec![topic])
    };
    tried.every_version(ApiId::OffsetForLeaderEpoch, |_| {
        let mut plan = offset_for_leader_epoch::plan(&epoch, image);
        plan.take_questions();
        let end = offset_for_leader_epoch::EpochEnd { epoch: 4, end_offset: 9 };
        offset_for_leader_epoch::reply(plan, vec![Ok(end)])
    });
    let dirs = m::DescribeLogDirsRequest::default().with_topics(None);
    tried.every_version(ApiId::DescribeLogDirs, |v| {
        let mut plan = describe_log_dirs::plan(&dirs, fixture.view());
        let size = describe_log_dirs::OnDisk { bytes: 5, lacks: 1 };
        let replica = || describe_log_dirs::Replica { directory: None, log: size, future: None };
        let replicas = plan.take_questions().iter().map(|_| Ok(replica())).collect();
        let dir = describe_log_dirs::LogDir { path: "/d", total_bytes: Some(9), usable_bytes: Some(3) };
        let result = describe_log_dirs::Replicas::new(plan, replicas).describe(v, None, dir);
        describe_log_dirs::respond(vec![result], fixture.view())
    });
    let move_dirs = {
        use m::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
        let topic = AlterReplicaLogDirTopic::default().with_name(topic()).with_partitions(vec![0, 9]);
        let dir = AlterReplicaLogDir::default().with_path(text("/d")).with_topics(vec![topic]);
        m::AlterReplicaLogDirsRequest::default().with_dirs(vec![dir])
    };
    tried.every_version(ApiId::AlterReplicaLogDirs, |_| {
        alter_replica_log_dirs::reply(&move_dirs, fixture.view(), "/d")
    });
    let producers = {
        let topic = m::describe_producers_request::TopicRequest::default().with_name(topic());
        m::DescribeProducersRequest::default().with_topics(vec![topic.with_partition_indexes(vec![0, 9])])
    };
    tried.every_version(ApiId::DescribeProducers, |_| {
        let mut plan = describe_producers::plan(&producers, fixture.view());
        plan.take_questions();
        let producer = ActiveProducer { producer_id: 1, epoch: 2, last_sequence: 3, last_timestamp: 4 };
        describe_producers::respond(plan, vec![Ok(vec![describe_producers::state(&producer)])])
    });
    for outcome in [Ok(5), Err(ErrorCode::REQUEST_TIMED_OUT)] {
        tried.every_version(ApiId::InitProducerId, |_| init_producer_id::reply(outcome));
    }
}

fn topic_apis(tried: &mut Tried) {
    let fixture = Fixture::new();
    let created = CreatedTopic {
        id: Uuid::from_u128(9),
        partitions: 4,
        replication_factor: 1,
        settings: [("retention.ms".to_owned(), "5".to_owned())].into(),
    };
    let results = vec![("a".to_owned(), Ok(created)), ("b".to_owned(), Err(error()))];
    let create = m::CreateTopicsRequest::default();
    tried.every_version(ApiId::CreateTopics, |v| {
        create_topics::reply(v, &create, Ok(results.clone()), fixture.view())
    });
    let delete = m::DeleteTopicsRequest::default();
    let id = Some(Uuid::from_u128(9));
    let by_name = DeletedTopic { name: Some("a".into()), id, result: Err(error()) };
    let by_id = DeletedTopic { name: None, ..by_name.clone() };
    tried.every_version(ApiId::DeleteTopics, |v| {
        let mut results = vec![by_name.clone()];
        results.extend((v >= 6).then(|| by_id.clone()));
        delete_topics::reply(v, &delete, Ok(results))
    });
    let more = m::CreatePartitionsRequest::default();
    tried.every_version(ApiId::CreatePartitions, |_| {
        create_partitions::reply(&more, Ok(vec![("a".to_owned(), Err(error()))]))
    });
}

fn quorum_apis(tried: &mut Tried) {
    let replica = |node, is_voter| QuorumReplica {
        node,
        directory: Uuid::from_u128(9),
        is_voter,
        last: Some(5),
        heard_ms: Some(6),
        caught_up_ms: Some(7),
        figures: MemberFigures::default(),
    };
    let replicas = vec![replica(1, true), replica(2, false)];
    let (places, figures) = (vec![(1, "h".to_owned(), 7)], LogFigures::default());
    let state = QuorumState { leader: 1, term: 3, commit: 5, replicas, places, figures };
    for state in [Ok(state), Err(ErrorCode::REQUEST_TIMED_OUT)] {
        tried.every_version(ApiId::DescribeQuorum, |v| describe_quorum::reply(v, state.clone()));
    }
    let other = {
        use m::describe_quorum_request::{PartitionData, TopicData};
        let topic = TopicData::default().with_partitions(vec![PartitionData::default()]);
        m::DescribeQuorumRequest::default().with_topics(vec![topic])
    };
    tried.every_version(ApiId::DescribeQuorum, |v| describe_quorum::plan(v, &other).unwrap_err());
    let features = {
        let key = m::update_features_request::FeatureUpdateKey::default();
        m::UpdateFeaturesRequest::default().with_feature_updates(vec![key])
    };
    let elect = {
        let topic = m::elect_leaders_request::TopicPartitions::default().with_topic(topic_name("t"));
        m::ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic.with_partitions(vec![1])]))
    };
    for result in [Ok(()), Err(error())] {
        tried.every_version(ApiId::AddRaftVoter, |_| add_raft_voter::reply(&result));
        tried.every_version(ApiId::RemoveRaftVoter, |_| remove_raft_voter::reply(&result));
        tried.every_version(ApiId::UnregisterBroker, |_| unregister_broker::reply(&result));
        tried.every_version(ApiId::UnregisterController, |_| crate::unregister_controller::reply(&result));
        tried.every_version(ApiId::UpdateFeatures, |v| update_features::reply(v, &features, result.clone()));
        let moved = PartitionResult { topic: "t".to_owned(), index: 1, result: result.clone() };
        tried.every_version(ApiId::AlterPartitionReassignments, |_| {
            alter_partition_reassignments::reply(Ok(vec![moved.clone()]))
        });
        let elected = PartitionResult { topic: "t".to_owned(), index: 1, result };
        tried.every_version(ApiId::ElectLeaders, |v| {
            elect_leaders::reply(v, &elect, Ok(vec![elected.clone()]))
        });
    }
    let fixture = Fixture::of_three().reassigning("spread", 1, &[2, 1]);
    let list = m::ListPartitionReassignmentsRequest::default().with_topics(None);
    tried.every_version(ApiId::ListPartitionReassignments, |_| {
        list_partition_reassignments::reply(&list, fixture.view())
    });
    tried.every_version(ApiId::ElectLeaders, |v| {
        elect_leaders::reply(v, &elect, Err(ApiError::bare(ErrorCode::REQUEST_TIMED_OUT)))
    });
}

fn config_apis(tried: &mut Tried) {
    let fixture = Fixture::new();
    let describe = {
        let resource = |kind, name| {
            m::describe_configs_request::DescribeConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(text(name))
                .with_configuration_keys(None)
        };
        m::DescribeConfigsRequest::default()
            .with_include_synonyms(true)
            .with_include_documentation(true)
            .with_resources(vec![
                resource(2, "compacted"),
                resource(4, "1"),
                resource(8, "1"),
                resource(32, "g"),
            ])
    };
    let loggers = [("root".to_owned(), "INFO")];
    tried.every_version(ApiId::DescribeConfigs, |v| {
        describe_configs::reply(describe_configs::results(v, &describe, fixture.view(), &loggers).collect())
    });
    let alter = {
        let resource = m::alter_configs_request::AlterConfigsResource::default().with_resource_type(9);
        m::AlterConfigsRequest::default().with_resources(vec![resource])
    };
    tried.every_version(ApiId::AlterConfigs, |_| {
        alter_configs::reply(alter_configs::plan(&alter), Ok(vec![]))
    });
    let incremental = {
        let resource = m::incremental_alter_configs_request::AlterConfigsResource::default();
        m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_resource_type(9)])
    };
    tried.every_version(ApiId::IncrementalAlterConfigs, |_| {
        incremental_alter_configs::reply(
            incremental_alter_configs::plan(&incremental, 1, |_| Ok(())),
            Ok(vec![]),
        )
    });
    let list = m::ListConfigResourcesRequest::default();
    tried.every_version(ApiId::ListConfigResources, |v| {
        list_config_resources::reply(v, &list, fixture.view())
    });
}

fn acl_apis(tried: &mut Tried) {
    let create = {
        let acl = m::create_acls_request::AclCreation::default();
        m::CreateAclsRequest::default().with_creations(vec![acl])
    };
    let delete = {
        let filter = m::delete_acls_request::DeleteAclsFilter::default();
        m::DeleteAclsRequest::default().with_filters(vec![filter])
    };
    tried.every_version(ApiId::DescribeAcls, |_| describe_acls::reply());
    tried.every_version(ApiId::CreateAcls, |_| create_acls::reply(&create));
    tried.every_version(ApiId::DeleteAcls, |_| delete_acls::reply(&delete));
    let acl = Acl::example(PatternType::Literal, "t");
    let (results, acls) = ([Ok(vec![acl.clone()]), Err(error())], [acl].into_iter().collect());
    let any = m::DescribeAclsRequest::default().with_resource_type_filter(1).with_resource_name_filter(None);
    let any =
        any.with_principal_filter(None).with_host_filter(None).with_operation(1).with_permission_type(1);
    tried.every_version(ApiId::DescribeAcls, |_| describe_acls::respond(&any, &acls));
    tried.every_version(ApiId::CreateAcls, |_| create_acls::respond(&results));
    tried.every_version(ApiId::DeleteAcls, |_| delete_acls::respond(&results));
}

fn user_apis(tried: &mut Tried) {
    let (mut quotas, mut credentials) = (Quotas::default(), Credentials::default());
    let entity =
        Entity { user: Selector::Named("u".to_owned()), client_id: Selector::Default, ip: Selector::Absent };
    quotas.set(&entity, QuotaKey::RequestPercentage, Some(0.5));
    let hash = ScramHash::Sha256;
    credentials.set("u", hash, Some(Credential::from_salted_password(hash, b"p", b"s", 4096)));
    let results = [Ok(Vec::new()), Err(error())];
    let alter = m::AlterClientQuotasRequest::default().with_entries(vec![Default::default(); 2]);
    tried.every_version(ApiId::AlterClientQuotas, |_| alter_client_quotas::respond(&alter, &results));
    tried.every_version(ApiId::DescribeClientQuotas, |_| {
        describe_client_quotas::respond(&Default::default(), &quotas)
    });
    tried.every_version(ApiId::AlterUserScramCredentials, |_| {
        alter_user_scram_credentials::respond(&["a", "b"], &results)
    });
    tried.every_version(ApiId::DescribeUserScramCredentials, |_| {
        describe_user_scram_credentials::respond(&Default::default(), &credentials)
    });
    tried.every_version(ApiId::SaslHandshake, |_| {
        m::SaslHandshakeResponse::default().with_mechanisms(vec![text("PLAIN")])
    });
    tried.every_version(ApiId::SaslAuthenticate, |_| {
        m::SaslAuthenticateResponse::default().with_session_lifetime_ms(1)
    });
}

/// What a handler gets of a request of this version.
fn received<T: Request>(version: i16, request: &T) -> T {
    let mut body = bytes::BytesMut::new();
    request.encode(&mut body, version).unwrap();
    guard::decode(version, body.freeze()).unwrap()
}

/// Fields that a version does not have are read as the plans expect them.
#[test]
fn what_old_versions_leave_out() {
    for version in 0..=3 {
        let topics = (version > 0).then(Vec::new);
        let request = m::MetadataRequest::default().with_topics(topics.or(Some(vec![])));
        assert!(received(version, &request).allow_auto_topic_creation, "Metadata {version} creates topics");
    }
    for version in 0..=2 {
        let request = received(version, &m::InitProducerIdRequest::default().with_transactional_id(None));
        assert_eq!(init_producer_id::plan(&request), Ok(()), "InitProducerId {version}");
    }
    let fixture = Fixture::new();
    let request = received(0, &m::DescribeClusterRequest::default());
    assert_eq!(describe_cluster::reply(0, &request, fixture.client_view()).error_code, 0);
    let request = received(0, &m::FindCoordinatorRequest::default().with_key(text("g")));
    assert_eq!(find_coordinator::reply(0, &request, fixture.client_view()).error_code, 0);
    for version in 5..=10 {
        let request = received(version, &m::OffsetCommitRequest::default());
        assert_eq!(request.retention_time_ms, -1, "OffsetCommit {version}");
    }
    let request = m::OffsetFetchRequest::default().with_topics(None);
    let groups = offset_fetch::groups(2, &received(2, &request));
    assert!(groups[0].topics.is_none(), "null asks for every topic");
}
