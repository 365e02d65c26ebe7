//! For every API and version in the table, a principal without ACLs changes nothing, learns no names and gets Kafka's error
//! code. `tests/clients/test_authorization.py` sends the same requests to Kafka. The same holds if a role or a group
//! is denied everything, and no request is denied if it is allowed everything.

use super::*;
use crate::transactions::producer::Producer;
use kafka_protocol::messages::alter_client_quotas_request as quotas;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::protocol::Request;
use ringlog_tests::requests::{fetch, produce};
use uuid::Uuid;

/// The topic and the group that requests name.
const NAMED: &str = "named";
/// A topic and a group that no request names, or only by id.
const SECRET: &str = "secret";

/// Sends requests of one version.
struct Probe<'a> {
    client: &'a mut Client,
    version: i16,
    secret_id: Uuid,
    /// Whether the client may do everything. Then any result but a denial passes.
    is_allowed: bool,
}

const DENIALS: [i16; 4] = [TOPIC_DENIED, GROUP_DENIED, CLUSTER_DENIED, TRANSACTION_DENIED];

impl Probe<'_> {
    #[track_caller]
    fn expect<R: Request<Response: std::fmt::Debug>>(&mut self, request: R, expected: &[i16]) {
        let response = self.client.call(&request, self.version);
        if self.is_allowed {
            let is_denied = codes(&response).iter().any(|code| DENIALS.contains(code));
            return assert!(!is_denied, "version {}: {response:?}", self.version);
        }
        assert_eq!(codes(&response), expected, "version {}: {response:?}", self.version);
        assert!(!format!("{response:?}").contains(SECRET), "version {}: {response:?}", self.version);
    }

    /// For a response with one error code, which older versions lack.
    fn cluster_denied_since(&self, version: i16) -> &'static [i16] {
        if self.version >= version { &[CLUSTER_DENIED] } else { &[] }
    }

    /// Returns `None` for an API of another area.
    fn records(&mut self, key: ApiKey) -> Option<()> {
        match key {
            ApiKey::Produce => {
                let mut request = produce(-1, &[(NAMED, 0, record(b"x"))]);
                if self.version >= 13 {
                    (request.topic_data[0].name, request.topic_data[0].topic_id) =
                        (topic(""), self.secret_id);
                }
                self.expect(request, &[TOPIC_DENIED]);
            }
            ApiKey::Fetch => {
                let mut request = fetch(0, 0, &[(NAMED, 0, 0)]);
                if self.version >= 13 {
                    (request.topics[0].topic, request.topics[0].topic_id) = (topic(""), self.secret_id);
                }
                self.expect(request, &[TOPIC_DENIED]);
            }
            ApiKey::ListOffsets => {
                let of = ListOffsetsTopic::default().with_name(topic(NAMED));
                let of = of.with_partitions(vec![ListOffsetsPartition::default().with_timestamp(-1)]);
                self.expect(ListOffsetsRequest::default().with_topics(vec![of]), &[TOPIC_DENIED]);
            }
            ApiKey::OffsetForLeaderEpoch => {
                let of = OffsetForLeaderTopic::default().with_topic(topic(NAMED));
                let of = of.with_partitions(vec![OffsetForLeaderPartition::default()]);
                self.expect(OffsetForLeaderEpochRequest::default().with_topics(vec![of]), &[TOPIC_DENIED]);
            }
            ApiKey::DeleteRecords => {
                let of = DeleteRecordsTopic::default().with_name(topic(NAMED));
                let of = of.with_partitions(vec![DeleteRecordsPartition::default().with_offset(-1)]);
                self.expect(DeleteRecordsRequest::default().with_topics(vec![of]), &[TOPIC_DENIED]);
            }
            ApiKey::DescribeProducers => {
                let of = describe_producers_request::TopicRequest::default().with_name(topic(NAMED));
                let of = of.with_partition_indexes(vec![0]);
                self.expect(DescribeProducersRequest::default().with_topics(vec![of]), &[TOPIC_DENIED]);
            }
            ApiKey::InitProducerId => {
                let init = |id| InitProducerIdRequest::default().with_transactional_id(id);
                self.expect(init(None), &[CLUSTER_DENIED]);
                self.expect(init(Some(text("x").into())), &[TRANSACTION_DENIED]);
            }
            _ => return None,
        }
        Some(())
    }

    fn topics(&mut self, key: ApiKey) -> Option<()> {
        match key {
            ApiKey::Metadata => {
                self.expect(metadata(&[NAMED, "missing"]), &[TOPIC_DENIED; 2]);
                self.expect(MetadataRequest::default().with_topics((self.version == 0).then(Vec::new)), &[]);
                if self.version >= 12 {
                    let by_id = MetadataRequestTopic::default().with_name(None).with_topic_id(self.secret_id);
                    self.expect(MetadataRequest::default().with_topics(Some(vec![by_id])), &[TOPIC_DENIED]);
                }
            }
            ApiKey::DescribeTopicPartitions => {
                let of =
                    |name| describe_topic_partitions_request::TopicRequest::default().with_name(topic(name));
                let request = DescribeTopicPartitionsRequest::default();
                self.expect(request.clone().with_topics(vec![of(NAMED), of("missing")]), &[TOPIC_DENIED; 2]);
                self.expect(request.with_response_partition_limit(1), &[]);
            }
            ApiKey::CreateTopics => {
                self.expect(create_topic(NAMED, 1, &[]), &[TOPIC_DENIED]);
                self.expect(create_topic("missing", 1, &[]), &[TOPIC_DENIED]);
            }
            ApiKey::CreatePartitions => {
                let of = create_partitions_request::CreatePartitionsTopic::default().with_name(topic(NAMED));
                let of = of.with_count(2).with_assignments(None);
                self.expect(CreatePartitionsRequest::default().with_topics(vec![of]), &[TOPIC_DENIED]);
            }
            ApiKey::DeleteTopics if self.version < 6 => {
                let names = vec![topic(NAMED), topic("missing")];
                self.expect(DeleteTopicsRequest::default().with_topic_names(names), &[TOPIC_DENIED; 2]);
            }
            ApiKey::DeleteTopics => {
                let of = |name| DeleteTopicState::default().with_name(name);
                let topics = vec![of(Some(topic(NAMED))), of(None).with_topic_id(self.secret_id)];
                self.expect(DeleteTopicsRequest::default().with_topics(topics), &[TOPIC_DENIED; 2]);
            }
            _ => return None,
        }
        Some(())
    }

    fn transactions(&mut self, key: ApiKey) -> Option<()> {
        let (producer, denied) = (Producer::unknown(NAMED), &[TRANSACTION_DENIED]);
        match key {
            ApiKey::AddPartitionsToTxn => self.expect(producer.add_partitions(&[NAMED]), denied),
            ApiKey::AddOffsetsToTxn => self.expect(producer.add_offsets(NAMED), denied),
            ApiKey::TxnOffsetCommit => {
                let of = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default()
                    .with_name(topic(NAMED))
                    .with_topic_id(self.secret_id)
                    .with_partitions(vec![Default::default()]);
                let request = TxnOffsetCommitRequest::default()
                    .with_transactional_id(text(NAMED).into())
                    .with_group_id(text(NAMED).into())
                    .with_topics(vec![of]);
                self.expect(request, denied);
            }
            ApiKey::EndTxn => self.expect(producer.end_request(true), denied),
            ApiKey::DescribeTransactions => self.expect(producer.describe(), denied),
            ApiKey::ListTransactions => self.expect(ListTransactionsRequest::default(), &[]),
            ApiKey::WriteTxnMarkers => {
                let topics = producer.marker(NAMED, false).markers.remove(0).topics;
                let markers =
                    vec![write_txn_markers_request::WritableTxnMarker::default().with_topics(topics)];
                self.expect(WriteTxnMarkersRequest::default().with_markers(markers), &[CLUSTER_DENIED]);
            }
            _ => return None,
        }
        Some(())
    }

    fn groups(&mut self, key: ApiKey) -> Option<()> {
        let (group, denied) = (GroupId(text(NAMED)), &[GROUP_DENIED]);
        match key {
            ApiKey::FindCoordinator => {
                let request = match self.version {
                    ..4 => FindCoordinatorRequest::default().with_key(text(NAMED)),
                    _ => FindCoordinatorRequest::default().with_coordinator_keys(vec![text(NAMED)]),
                };
                self.expect(request.clone(), denied);
                if self.version >= 1 {
                    self.expect(request.with_key_type(1), &[TRANSACTION_DENIED]);
                }
            }
            ApiKey::JoinGroup => self.expect(JoinGroupRequest::default().with_group_id(group), denied),
            ApiKey::SyncGroup => self.expect(SyncGroupRequest::default().with_group_id(group), denied),
            ApiKey::Heartbeat => self.expect(HeartbeatRequest::default().with_group_id(group), denied),
            ApiKey::LeaveGroup => self.expect(LeaveGroupRequest::default().with_group_id(group), denied),
            ApiKey::DescribeGroups => {
                self.expect(DescribeGroupsRequest::default().with_groups(vec![group]), denied)
            }
            ApiKey::DeleteGroups => {
                self.expect(DeleteGroupsRequest::default().with_groups_names(vec![group]), denied)
            }
            ApiKey::ListGroups => self.expect(ListGroupsRequest::default(), &[]),
            ApiKey::OffsetCommit => {
                let mut request = commit(NAMED, &[NAMED], 9);
                request.topics[0].topic_id = self.secret_id;
                self.expect(request, denied);
            }
            ApiKey::OffsetFetch if self.version < 8 => {
                let of = offset_fetch_request::OffsetFetchRequestTopic::default().with_name(topic(NAMED));
                let topics = (self.version < 2).then(|| vec![of.with_partition_indexes(vec![0])]);
                self.expect(OffsetFetchRequest::default().with_group_id(group).with_topics(topics), denied);
            }
            ApiKey::OffsetFetch => {
                let of = OffsetFetchRequestGroup::default().with_group_id(group).with_topics(None);
                self.expect(OffsetFetchRequest::default().with_groups(vec![of]), denied);
            }
            ApiKey::OffsetDelete => {
                let of = OffsetDeleteRequestTopic::default().with_name(topic(NAMED));
                let of = of.with_partitions(vec![OffsetDeleteRequestPartition::default()]);
                self.expect(
                    OffsetDeleteRequest::default().with_group_id(group).with_topics(vec![of]),
                    denied,
                );
            }
            _ => return None,
        }
        Some(())
    }

    fn streams_and_controllers(&mut self, key: ApiKey) -> Option<()> {
        let (group_id, denied) = (GroupId(text(NAMED)), &[GROUP_DENIED]);
        match key {
            ApiKey::StreamsGroupHeartbeat => {
                self.expect(StreamsGroupHeartbeatRequest::default().with_group_id(group_id), denied)
            }
            ApiKey::StreamsGroupDescribe => {
                self.expect(StreamsGroupDescribeRequest::default().with_group_ids(vec![group_id]), denied)
            }
            ApiKey::UnregisterController => {
                self.expect(UnregisterControllerRequest::default(), &[CLUSTER_DENIED])
            }
            _ => return None,
        }
        Some(())
    }

    fn consumer_and_share_groups(&mut self, key: ApiKey) -> Option<()> {
        let (group, denied) = (GroupId(text(NAMED)), &[GROUP_DENIED]);
        let (group_id, member_id) = (Some(group.clone()), Some(text("AAAAAAAAAAAAAAAAAAAAAg")));
        match key {
            ApiKey::ConsumerGroupHeartbeat => self.expect(groups::join_consumer(NAMED, &[NAMED]), denied),
            ApiKey::ShareGroupHeartbeat => self.expect(groups::join_share("missing", &[NAMED]), denied),
            ApiKey::ConsumerGroupDescribe => {
                self.expect(ConsumerGroupDescribeRequest::default().with_group_ids(vec![group]), denied)
            }
            ApiKey::ShareGroupDescribe => {
                self.expect(ShareGroupDescribeRequest::default().with_group_ids(vec![group]), denied)
            }
            ApiKey::ShareFetch => self.expect(
                ShareFetchRequest::default().with_group_id(group_id).with_member_id(member_id),
                denied,
            ),
            ApiKey::ShareAcknowledge => self.expect(
                ShareAcknowledgeRequest::default().with_group_id(group_id).with_member_id(member_id),
                denied,
            ),
            ApiKey::DescribeShareGroupOffsets => self.expect(groups::describe_offsets(NAMED, None), denied),
            ApiKey::AlterShareGroupOffsets => {
                self.expect(groups::alter_offsets("missing", &[NAMED], 0), denied)
            }
            ApiKey::DeleteShareGroupOffsets => self.expect(groups::delete_offsets(NAMED, &[NAMED]), denied),
            _ => return None,
        }
        Some(())
    }

    fn settings(&mut self, key: ApiKey) -> Option<()> {
        let resources = [(2, NAMED), (4, ""), (32, NAMED)];
        let denied = &[TOPIC_DENIED, CLUSTER_DENIED, GROUP_DENIED];
        match key {
            ApiKey::DescribeConfigs => self.expect(describe_configs(&resources), denied),
            ApiKey::AlterConfigs => {
                let of = alter_configs_request::AlterConfigsResource::default;
                let all = resources
                    .map(|(kind, name)| of().with_resource_type(kind).with_resource_name(text(name)));
                self.expect(AlterConfigsRequest::default().with_resources(all.into()), denied);
            }
            ApiKey::IncrementalAlterConfigs => {
                let config = incremental_alter_configs_request::AlterableConfig::default();
                let config = config.with_name(text("retention.ms")).with_value(Some(text("1")));
                let of = || {
                    incremental_alter_configs_request::AlterConfigsResource::default()
                        .with_configs(vec![config.clone()])
                };
                let all = resources
                    .map(|(kind, name)| of().with_resource_type(kind).with_resource_name(text(name)));
                self.expect(IncrementalAlterConfigsRequest::default().with_resources(all.into()), denied);
            }
            ApiKey::ListConfigResources => {
                self.expect(ListConfigResourcesRequest::default(), &[CLUSTER_DENIED])
            }
            _ => return None,
        }
        Some(())
    }

    fn security(&mut self, key: ApiKey) -> Option<()> {
        let denied = &[CLUSTER_DENIED];
        match key {
            // Open, and `Secured::login` has used the SASL APIs.
            ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => {}
            ApiKey::ApiVersions => {
                let request = ApiVersionsRequest::default().with_client_software_name(text("it"));
                self.expect(request.with_client_software_version(text("1")), &[]);
            }
            ApiKey::DescribeCluster => self.expect(DescribeClusterRequest::default(), &[]),
            ApiKey::DescribeAcls => self.expect(describe_acls(), denied),
            ApiKey::CreateAcls => {
                let acl = AclCreation::default().with_resource_type(2).with_resource_name(text("*"));
                let acl = acl
                    .with_principal(text("User:*"))
                    .with_host(text("*"))
                    .with_operation(2)
                    .with_permission_type(3);
                self.expect(CreateAclsRequest::default().with_creations(vec![acl]), denied);
            }
            ApiKey::DeleteAcls => {
                self.expect(DeleteAclsRequest::default().with_filters(vec![every_acl()]), denied)
            }
            ApiKey::DescribeUserScramCredentials => {
                self.expect(DescribeUserScramCredentialsRequest::default(), denied)
            }
            ApiKey::AlterUserScramCredentials => {
                let user = ScramCredentialUpsertion::default()
                    .with_name(text("eve"))
                    .with_mechanism(1)
                    .with_iterations(4096);
                let user = user.with_salt(vec![1; 16].into()).with_salted_password(vec![1; 32].into());
                self.expect(AlterUserScramCredentialsRequest::default().with_upsertions(vec![user]), denied);
            }
            ApiKey::DescribeClientQuotas => self.expect(DescribeClientQuotasRequest::default(), denied),
            ApiKey::AlterClientQuotas => {
                let user =
                    quotas::EntityData::default().with_entity_type(text("user")).with_entity_name(None);
                let rate = quotas::OpData::default().with_key(text("producer_byte_rate")).with_value(1.0);
                let entry = quotas::EntryData::default().with_entity(vec![user]).with_ops(vec![rate]);
                self.expect(AlterClientQuotasRequest::default().with_entries(vec![entry]), denied);
            }
            _ => return None,
        }
        Some(())
    }

    fn cluster(&mut self, key: ApiKey) -> Option<()> {
        let denied = &[CLUSTER_DENIED];
        match key {
            ApiKey::DescribeLogDirs => {
                self.expect(DescribeLogDirsRequest::default().with_topics(None), self.cluster_denied_since(3))
            }
            ApiKey::AlterReplicaLogDirs => {
                let of = AlterReplicaLogDirTopic::default().with_name(topic(NAMED)).with_partitions(vec![0]);
                let dir = AlterReplicaLogDir::default().with_path(text("/")).with_topics(vec![of]);
                self.expect(AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]), denied);
            }
            ApiKey::ElectLeaders => self.expect(
                ElectLeadersRequest::default().with_topic_partitions(None),
                self.cluster_denied_since(1),
            ),
            ApiKey::AlterPartitionReassignments => {
                let of = ReassignableTopic::default().with_name(topic(NAMED));
                let of = of.with_partitions(vec![ReassignablePartition::default()]);
                self.expect(
                    AlterPartitionReassignmentsRequest::default().with_topics(vec![of]),
                    &[CLUSTER_DENIED; 2],
                );
            }
            ApiKey::ListPartitionReassignments => {
                self.expect(ListPartitionReassignmentsRequest::default(), denied)
            }
            ApiKey::DescribeQuorum => self.expect(DescribeQuorumRequest::default(), denied),
            ApiKey::UpdateFeatures => self.expect(UpdateFeaturesRequest::default(), denied),
            ApiKey::UnregisterBroker => {
                self.expect(UnregisterBrokerRequest::default().with_broker_id(BrokerId(1)), denied)
            }
            ApiKey::AddRaftVoter => self.expect(AddRaftVoterRequest::default(), denied),
            ApiKey::RemoveRaftVoter => self.expect(RemoveRaftVoterRequest::default(), denied),
            _ => return None,
        }
        Some(())
    }

    /// Ringlog's own APIs.
    fn own(&mut self, key: i16) {
        let body = match key {
            20_000 | 20_005 | 20_007 | 20_010 | 20_011 | 20_013 => "{}",
            20_001 => r#"{"rebalance":{"include_manual":false}}"#,
            20_002 => r#"{"topic":"secret"}"#,
            20_003 => {
                let code = transfers::probe(self.client, self.secret_id);
                return self.expect_own(code.into(), CLUSTER_DENIED);
            }
            20_004 => r#"{"Stop":[]}"#,
            20_006 => r#"{"action":"Cut","partitions":[]}"#,
            20_008 => r#""Report""#,
            20_012 => r#"{"start":true}"#,
            20_014 => r#"[{"create":{"role":"own","members":["User:alice"]}}]"#,
            20_015 => {
                r#"{"roles":[{"create":{"role":"own","members":[]}}],"create_acls":[],"delete_acls":[]}"#
            }
            20_009 => &serde_json::json!({
                "topic": self.secret_id, "partition": 0, "offsets": {"start": 0, "end": 1},
                "last_epoch": -1, "read_committed": false, "conditions": {},
            })
            .to_string(),
            20_016 => {
                let response = crate::export::call_raw(self.client, key, b"{}");
                let report: serde_json::Value = serde_json::from_slice(&response).unwrap();
                return assert_eq!(report["is_own_only"], !self.is_allowed);
            }
            _ => panic!("API {key} needs a case here"),
        };
        let response = crate::export::call_raw(self.client, key, body.as_bytes());
        // Export's JSON follows its length.
        let json_at = if key == 20_006 { 4 } else { 0 };
        let response: serde_json::Value = serde_json::from_slice(&response[json_at..]).unwrap();
        let denied = if key == 20_009 { TOPIC_DENIED } else { CLUSTER_DENIED };
        self.expect_own(response["Err"]["code"].as_i64().unwrap_or(0), denied);
    }

    #[track_caller]
    fn expect_own(&self, code: i64, denied: i16) {
        let denial = DENIALS.into_iter().find(|denial| i64::from(*denial) == code);
        assert_eq!(denial, (!self.is_allowed).then_some(denied));
    }
}

fn describe_configs(resources: &[(i8, &str)]) -> DescribeConfigsRequest {
    let of = |(kind, name): &(i8, &str)| {
        DescribeConfigsResource::default().with_resource_type(*kind).with_resource_name(text(name))
    };
    DescribeConfigsRequest::default().with_resources(resources.iter().map(of).collect())
}

fn describe_acls() -> DescribeAclsRequest {
    let request = DescribeAclsRequest::default().with_resource_type_filter(1).with_pattern_type_filter(1);
    let request = request.with_resource_name_filter(None).with_principal_filter(None).with_host_filter(None);
    request.with_operation(1).with_permission_type(1)
}

/// Everything that the requests above could change.
fn state(admin: &mut Client) -> Vec<String> {
    let offsets = OffsetFetchRequest::default().with_group_id(text(NAMED).into()).with_topics(None);
    vec![
        format!("{:?}", admin.call(&MetadataRequest::default().with_topics(None), 12)),
        format!("{:?}", admin.call(&describe_configs(&[(2, NAMED), (4, "")]), 4)),
        format!("{:?}", [NAMED, SECRET].map(|name| [-2, -1].map(|end| admin.list_offset(name, 0, end)))),
        format!("{:?}", admin.call(&ListGroupsRequest::default(), 4)),
        format!("{:?}", admin.call(&offsets, 7)),
        format!("{:?}", crate::transactions::producer::list(admin)),
        format!("{:?}", admin.call(&describe_acls(), 3)),
        format!("{:?}", crate::export::call_raw(admin, 20_013, b"{}")),
        format!("{:?}", admin.call(&DescribeUserScramCredentialsRequest::default(), 0)),
        format!("{:?}", admin.call(&DescribeClientQuotasRequest::default(), 1)),
    ]
}

/// A broker with topics, groups and transactional ids, and with alice in the role `staff` through her group `eng`.
fn populated() -> Secured {
    let mut secured = Secured::start(&[SECRET]);
    secured.admin.create_topic(NAMED, 1, &[("segment.ms", "3600000")]);
    for name in [NAMED, SECRET] {
        secured.admin.produce(name, 0, record(SECRET.as_bytes()));
        secured.commit(name, &[NAMED, SECRET]);
        secured.allow("bob", All, on_topic(name));
        Producer::init(&mut secured.admin, name);
    }
    secured.run("role create staff Group:eng");
    secured
}

/// Gives a principal an ACL for every operation on every resource.
fn cover_everything(secured: &mut Secured, permission: Permission, principal: &str) {
    for target in [CLUSTER, on_topic("*"), on_group("*"), (ResourceType::TransactionalId, "*")] {
        assert_eq!(secured.create(permission, principal, All, target), 0);
    }
}

fn assert_all_denied(mut secured: Secured) {
    let before = state(&mut secured.admin);
    probe_all(&mut secured, None);
    assert_eq!(state(&mut secured.admin), before);
}

#[test]
fn a_principal_without_acls_changes_nothing_and_learns_no_names() {
    assert_all_denied(populated());
}

#[test]
fn a_denial_of_a_role_or_a_group_overrides_every_grant() {
    for (denied, allowed) in [("Role:staff", "Group:eng"), ("Group:eng", "Role:staff")] {
        let mut secured = populated();
        cover_everything(&mut secured, Permission::Allow, "User:alice");
        cover_everything(&mut secured, Permission::Allow, allowed);
        cover_everything(&mut secured, Permission::Deny, denied);
        assert_all_denied(secured);
    }
}

#[test]
fn a_grant_to_a_role_or_a_group_allows_every_api() {
    for principal in ["Role:staff", "Group:eng"] {
        let mut secured = populated();
        cover_everything(&mut secured, Permission::Allow, principal);
        probe_all(&mut secured, Some(principal));
    }
}

/// Sends every request as alice. `allowed` is her principal that may do everything, if there is one.
fn probe_all(secured: &mut Secured, allowed: Option<&str>) {
    let (secret_id, is_allowed) = (secured.admin.topic_id(SECRET), allowed.is_some());
    let mut alice = secured.login_in("alice", &["eng"]);
    for api in alice.call(&ApiVersionsRequest::default(), 0).api_keys {
        let key = ApiKey::try_from(api.api_key).unwrap();
        // Produce lists versions that it does not serve.
        let min = if key == ApiKey::Produce { 3 } else { api.min_version };
        for version in min..=api.max_version {
            let mut probe = Probe { client: &mut alice, version, secret_id, is_allowed };
            let areas = [
                Probe::records,
                Probe::topics,
                Probe::groups,
                Probe::consumer_and_share_groups,
                Probe::streams_and_controllers,
                Probe::transactions,
                Probe::settings,
                Probe::security,
                Probe::cluster,
            ];
            assert!(areas.iter().any(|area| area(&mut probe, key).is_some()), "{key:?} needs a case here");
            if let Some(principal) = allowed.filter(|_| key == ApiKey::DeleteAcls) {
                cover_everything(secured, Permission::Allow, principal);
            }
        }
    }
    // ApiVersions does not list these.
    for key in (20_000..=i16::MAX).filter(|key| ringlog_api::table::slot_of(*key).is_some()) {
        Probe { client: &mut alice, version: 0, secret_id, is_allowed }.own(key);
    }
}
