//! ACLs on a running broker: what each principal may do, and what it learns.
//!
//! The administrator is `User:ANONYMOUS` on the listener PLAINTEXT. The users under test log in on the listener USERS.

mod declared;
mod every_api;
mod groups;
mod records;
mod roles;
mod transactions;
mod transfers;
mod unknown_groups;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::cluster::security::acl::Operation::{self, *};
use ringlog_machine::cluster::security::acl::{CLUSTER_NAME, PatternType, Permission, ResourceType};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::Ran;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{Resource, create_topic, record, topic};
use ringlog_tests::sasl::{self, Issuer};
use tempfile::TempDir;

const UNKNOWN_TOPIC: i16 = 3;
const TOPIC_DENIED: i16 = 29;
const GROUP_DENIED: i16 = 30;
const CLUSTER_DENIED: i16 = 31;
const TRANSACTION_DENIED: i16 = 53;
const MODE: &str = "ringlog.acl.mode";

type Target = (ResourceType, &'static str);
const CLUSTER: Target = (ResourceType::Cluster, CLUSTER_NAME);

fn on_topic(name: &'static str) -> Target {
    (ResourceType::Topic, name)
}

fn on_group(name: &'static str) -> Target {
    (ResourceType::Group, name)
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// A broker that enforces ACLs, with the users alice and bob, and any user who has a token.
struct Secured {
    admin: Client,
    broker: Broker,
    data: TempDir,
    issuer: Issuer,
}

impl Secured {
    fn start(topics: &[&str]) -> Secured {
        Secured::start_with(topics, |start| {
            start.set("ringlog.oauth.groups.claim.name", "realm_access.roles")
        })
    }

    fn start_with(topics: &[&str], configure: impl FnOnce(Start) -> Start) -> Secured {
        let (data, issuer) = (folder(), Issuer::new("k"));
        let users = "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"pw\" user_bob=\"pw\";";
        let broker = issuer
            .trusted_by(configure(Start::new(data.path())))
            .args(&["--listen", "PLAINTEXT://127.0.0.1:0", "--listen", "USERS://127.0.0.1:0"])
            .set("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT")
            .set("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER")
            .set("listener.name.users.plain.sasl.jaas.config", users)
            .set("super.users", "User:ANONYMOUS")
            .set("offsets.topic.num.partitions", 1)
            .set(MODE, "enforce")
            .ready();
        let mut admin = broker.client();
        topics.iter().for_each(|name| admin.create_topic(name, 1, &[]));
        Secured { admin, broker, data, issuer }
    }

    fn login(&self, user: &str) -> Client {
        let mut client = Client::connect(&self.broker.listener("USERS"));
        assert_eq!(
            client.call(&SaslHandshakeRequest::default().with_mechanism(text("PLAIN")), 1).error_code,
            0
        );
        let login = SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0pw").into());
        assert_eq!(client.call(&login, 1).error_code, 0);
        client
    }

    /// Logs in with a token that has these groups.
    fn login_in(&self, user: &str, groups: &[&str]) -> Client {
        let mut client = Client::connect(&self.broker.listener("USERS"));
        self.renew(&mut client, user, groups);
        client
    }

    fn renew(&self, client: &mut Client, user: &str, groups: &[&str]) {
        let mut claims = Issuer::claims(user, 600);
        claims["realm_access"] = serde_json::json!({ "roles": groups });
        sasl::login(client, "OAUTHBEARER", "", &self.issuer.sign(&claims)).unwrap();
    }

    /// Runs a command as the administrator.
    fn try_run(&self, line: &str) -> Ran {
        self.broker.cli(&line.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    fn run(&self, line: &str) -> Ran {
        self.try_run(line).done()
    }

    fn add(&mut self, permission: Permission, user: &str, operation: Operation, target: Target) {
        assert_eq!(self.create(permission, &format!("User:{user}"), operation, target), 0);
    }

    /// Creates an ACL, and returns the error code.
    fn create(
        &mut self,
        permission: Permission,
        principal: &str,
        operation: Operation,
        (kind, name): Target,
    ) -> i16 {
        let acl = AclCreation::default()
            .with_resource_type(kind.code())
            .with_resource_name(text(name))
            .with_resource_pattern_type(PatternType::Literal.code())
            .with_principal(text(principal))
            .with_host(text("127.0.0.1"))
            .with_operation(operation.code())
            .with_permission_type(permission.code());
        self.admin.call(&CreateAclsRequest::default().with_creations(vec![acl]), 3).results[0].error_code
    }

    fn allow(&mut self, user: &str, operation: Operation, target: Target) {
        self.add(Permission::Allow, user, operation, target);
    }

    fn revoke_all(&mut self) {
        let deleted = self.admin.call(&DeleteAclsRequest::default().with_filters(vec![every_acl()]), 3);
        assert_eq!(deleted.filter_results[0].error_code, 0, "{deleted:?}");
    }

    fn commit(&mut self, group: &str, topics: &[&str]) {
        self.admin.find_coordinator(group);
        eventually("the offsets are committed", || {
            codes(&self.admin.call(&commit(group, topics, 1), 8)).is_empty()
        });
    }
}

fn every_acl() -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1)
}

fn commit(group: &str, topics: &[&str], offset: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let of = |name: &&str| {
        OffsetCommitRequestTopic::default().with_name(topic(name)).with_partitions(vec![partition.clone()])
    };
    OffsetCommitRequest::default()
        .with_group_id(text(group).into())
        .with_topics(topics.iter().map(of).collect())
}

fn metadata(topics: &[&str]) -> MetadataRequest {
    let named = topics.iter().map(|name| MetadataRequestTopic::default().with_name(Some(topic(name))));
    MetadataRequest::default().with_topics(Some(named.collect()))
}

/// The error codes at every level of a response, in its order and without zeros.
fn codes(response: &impl std::fmt::Debug) -> Vec<i16> {
    let shown = format!("{response:?}");
    let codes = shown
        .split(" error_code: ")
        .flat_map(|part| part.split(" partition_error_code: "))
        .skip(1)
        .map(|rest| rest.split([',', ' ']).next().unwrap().parse().unwrap());
    codes.filter(|code| *code != 0).collect()
}

fn bits(operations: &[Operation]) -> i32 {
    operations.iter().map(|operation| 1 << operation.code()).sum()
}

#[test]
fn listings_show_only_what_the_principal_may_describe() {
    let mut secured = Secured::start(&["a", "b-hidden", "c"]);
    ["g", "hidden"].iter().for_each(|group| secured.commit(group, &["a", "b-hidden"]));
    secured.allow("alice", Read, on_topic("a"));
    secured.allow("*", Describe, on_topic("c"));
    secured.allow("alice", Read, on_group("g"));
    let mut alice = secured.login("alice");

    let all = MetadataRequest::default().with_topics(None).with_include_topic_authorized_operations(true);
    let found = alice.call(&all.with_include_cluster_authorized_operations(true), 10);
    let listed: Vec<_> =
        found.topics.iter().map(|it| (it.name.clone().unwrap(), it.topic_authorized_operations)).collect();
    assert_eq!(listed, [(topic("a"), bits(&[Read, Describe])), (topic("c"), bits(&[Describe]))]);
    assert_eq!(found.cluster_authorized_operations, 0);

    let page = alice.call(&DescribeTopicPartitionsRequest::default().with_response_partition_limit(1), 0);
    assert_eq!(page.next_cursor.unwrap().topic_name, topic("c"));

    let groups = |client: &mut Client| client.call(&ListGroupsRequest::default(), 4).groups.len();
    assert_eq!(groups(&mut alice), 1);
    let describe =
        DescribeGroupsRequest::default().with_groups(vec![text("g").into(), text("hidden").into()]);
    let described = alice.call(&describe.with_include_authorized_operations(true), 5);
    assert_eq!(
        (described.groups[0].authorized_operations, codes(&described)),
        (bits(&[Read, Describe]), vec![GROUP_DENIED])
    );

    let offsets =
        alice.call(&OffsetFetchRequest::default().with_group_id(text("g").into()).with_topics(None), 7);
    assert_eq!(offsets.topics.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["a"]);

    secured.allow("alice", Describe, CLUSTER);
    assert_eq!(groups(&mut alice), 2);
}

#[test]
fn the_allowed_part_of_a_request_takes_effect() {
    let mut secured = Secured::start(&["a", "b"]);
    secured.commit("g", &["a", "b"]);
    secured.allow("alice", Read, on_topic("a"));
    secured.allow("alice", Read, on_group("g"));
    let mut alice = secured.login("alice");
    assert_eq!(codes(&alice.call(&commit("g", &["b", "a"], 7), 8)), [TOPIC_DENIED]);

    let topics = ["b", "a"].map(|name| {
        OffsetFetchRequestTopics::default().with_name(topic(name)).with_partition_indexes(vec![0])
    });
    let groups = ["other", "g"].map(|id| {
        OffsetFetchRequestGroup::default().with_group_id(text(id).into()).with_topics(Some(topics.to_vec()))
    });
    let request = OffsetFetchRequest::default().with_groups(groups.into());
    let offsets = |response: &OffsetFetchResponse| -> Vec<(String, i64)> {
        let topics = &response.groups.iter().find(|group| group.group_id.as_str() == "g").unwrap().topics;
        topics.iter().map(|it| (it.name.to_string(), it.partitions[0].committed_offset)).collect()
    };
    let found = alice.call(&request, 8);
    assert_eq!(offsets(&found), [("a".into(), 7), ("b".into(), -1)]);
    assert_eq!(codes(&found), [TOPIC_DENIED, GROUP_DENIED]);
    assert_eq!(offsets(&secured.admin.call(&request, 8)), [("b".into(), 1), ("a".into(), 7)]);
}

#[test]
fn creating_a_topic_needs_create_on_it_or_on_the_cluster() {
    let mut secured = Secured::start(&[]);
    secured.allow("*", Describe, on_topic("*"));
    secured.allow("alice", Create, on_topic("a"));
    secured.allow("bob", Create, CLUSTER);
    let (mut alice, mut bob) = (secured.login("alice"), secured.login("bob"));
    let lookup = |name| metadata(&[name]).with_allow_auto_topic_creation(false);
    assert_eq!(codes(&alice.call(&metadata(&["b"]), 12)), [TOPIC_DENIED]);
    assert_eq!(codes(&alice.call(&lookup("b"), 12)), [UNKNOWN_TOPIC]);
    eventually("alice creates a", || codes(&alice.call(&metadata(&["a"]), 12)).is_empty());
    eventually("bob creates b", || codes(&bob.call(&metadata(&["b"]), 12)).is_empty());

    // Create does not imply DescribeConfigs.
    let created = bob.call(&create_topic("c", 1, &[]), 7).topics.remove(0);
    assert_eq!((created.error_code, created.topic_config_error_code), (0, TOPIC_DENIED));
    assert_eq!((created.num_partitions, created.configs), (-1, Some(Vec::new())));
}

#[test]
fn deleting_reveals_a_topic_only_to_who_may_describe_it() {
    let mut secured = Secured::start(&["seen", "hidden", "own"]);
    ["seen", "missing"].into_iter().for_each(|name| secured.allow("alice", Describe, on_topic(name)));
    secured.allow("alice", Delete, on_topic("own"));
    let mut alice = secured.login("alice");
    let by_name = ["seen", "missing", "hidden", "hidden-and-missing"].map(|name| alice.delete_topic(name));
    assert_eq!(by_name, [TOPIC_DENIED, UNKNOWN_TOPIC, TOPIC_DENIED, TOPIC_DENIED]);

    let ids = ["own", "seen", "hidden"]
        .map(|name| DeleteTopicState::default().with_name(None).with_topic_id(secured.admin.topic_id(name)));
    let deleted = alice.call(&DeleteTopicsRequest::default().with_topics(ids.into()), 6);
    let results: Vec<_> = deleted.responses.into_iter().map(|it| (it.name, it.error_code)).collect();
    assert_eq!(results, [(Some(topic("own")), 0), (Some(topic("seen")), TOPIC_DENIED), (None, TOPIC_DENIED)]);
}

#[test]
fn changing_the_mode_needs_alter_on_the_cluster() {
    let mut secured = Secured::start(&["t"]);
    secured.allow("alice", AlterConfigs, CLUSTER);
    secured.allow("bob", Alter, CLUSTER);
    let (mut alice, mut bob) = (secured.login("alice"), secured.login("bob"));
    let other = ("log.retention.ms", Some("1000000"));
    assert_eq!(alice.alter(Resource::Broker, "", &[other]), 0);
    for change in [Some("off"), None] {
        assert_eq!(alice.alter(Resource::Broker, "", &[(MODE, change)]), CLUSTER_DENIED);
    }
    let mut replace = |configs| {
        let cluster =
            alter_configs_request::AlterConfigsResource::default().with_resource_type(Resource::Broker as i8);
        codes(
            &alice
                .call(&AlterConfigsRequest::default().with_resources(vec![cluster.with_configs(configs)]), 2),
        )
    };
    let off =
        alter_configs_request::AlterableConfig::default().with_name(text(MODE)).with_value(Some(text("off")));
    assert_eq!(replace(vec![off]), [CLUSTER_DENIED]);
    assert_eq!(replace(Vec::new()), [0; 0]);
    assert_eq!(bob.alter(Resource::Broker, "", &[(MODE, Some("log")), other]), CLUSTER_DENIED);
    assert_eq!(alice.produce("t", 0, record(b"x")).0, TOPIC_DENIED);

    // The mode `log` allows everything, and nothing that it allowed is remembered.
    assert_eq!(bob.alter(Resource::Broker, "", &[(MODE, Some("log"))]), 0);
    assert_eq!(alice.produce("t", 0, record(b"x")), (0, 0));
    assert_eq!(alice.call(&MetadataRequest::default().with_topics(None), 12).topics.len(), 1);
    assert_eq!(bob.alter(Resource::Broker, "", &[(MODE, Some("enforce"))]), 0);
    assert_eq!(alice.produce("t", 0, record(b"x")).0, TOPIC_DENIED);
}
