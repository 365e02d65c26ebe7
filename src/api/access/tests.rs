//! The resources that the rules find in requests, and what an authorizer's decisions lead to.

use super::*;
use crate::api::context::Session;
use crate::api::resource;
use crate::api::table::ApiId;
use crate::api::wire::{group_id, text, topic_name};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Encodable;
use std::net::Ipv4Addr;

const ID: Uuid = Uuid::from_u128(7);

/// Allows exactly these actions.
struct Only(&'static [&'static str]);

impl Authorizer for Only {
    fn allows(&self, _: &RequestContext<'_>, action: Action<'_>) -> bool {
        self.0.contains(&action.to_string().as_str())
    }
}

fn check(authorizer: &impl Authorizer, request: impl AccessRule) -> Result<(), Denied> {
    let context = RequestContext {
        api: ApiId::CreateTopics,
        version: 5,
        correlation_id: 1,
        client_id: None,
        client_address: Ipv4Addr::LOCALHOST.into(),
        session: &Session::PLAINTEXT,
    };
    authorize(authorizer, &context, request).map(drop)
}

fn actions<R: AccessRule>(request: &R, version: i16) -> Vec<String> {
    let mut actions = Vec::new();
    let Ok(()) = request.visit(version, |permission @ Permission { operation, resource_type, .. }, name| {
        assert!(R::PERMISSIONS.contains(&permission));
        actions.push(Action { operation, resource_type, name }.to_string());
        Ok::<(), std::convert::Infallible>(())
    });
    actions
}

fn encoded(request: &impl Encodable, version: i16) -> Vec<u8> {
    let mut body = Vec::new();
    request.encode(&mut body, version).unwrap();
    body
}

#[test]
fn produce_and_fetch_name_their_topics() {
    let topics =
        ["a", "b"].map(|name| produce_request::TopicProduceData::default().with_name(topic_name(name)));
    let produce = ProduceRequest::default().with_transactional_id(Some(text("x").into()));
    let body = encoded(&produce.with_topic_data(topics.into()), 9);
    let produce = ringlog_net::produce::ProduceRequest::decode(9, &body).unwrap();
    assert_eq!(actions(&produce, 9), ["Write on TransactionalId:x", "Write on Topic:a", "Write on Topic:b"]);

    let topic = fetch_request::FetchTopic::default().with_topic_id(ID);
    let body = encoded(&FetchRequest::default().with_topics(vec![topic]), 13);
    let fetch = ringlog_net::fetch::FetchRequest::decode(13, &body).unwrap();
    assert_eq!(actions(&fetch, 13), [format!("Read on Topic:{ID}")]);
}

#[test]
fn metadata_names_topics_or_lists_all() {
    let empty = MetadataRequest::default().with_topics(Some(Vec::new()));
    assert_eq!(actions(&empty, 0), ["Describe on Topic:(all)"]);
    assert_eq!(actions(&empty, 1), [""; 0]);
    assert_eq!(actions(&empty.clone().with_topics(None), 1), ["Describe on Topic:(all)"]);
    let both =
        metadata_request::MetadataRequestTopic::default().with_name(Some(topic_name("a"))).with_topic_id(ID);
    let expected = ["Describe on Topic:a".to_owned(), format!("Describe on Topic:{ID}")];
    assert_eq!(actions(&empty.with_topics(Some(vec![both])), 12), expected);
}

#[test]
fn offset_requests_name_groups_and_topics() {
    let topic = offset_commit_request::OffsetCommitRequestTopic::default().with_name(topic_name("a"));
    let commit = OffsetCommitRequest::default().with_group_id(group_id("g")).with_topics(vec![topic]);
    assert_eq!(actions(&commit, 8), ["Read on Group:g", "Read on Topic:a"]);

    let single = OffsetFetchRequest::default().with_group_id(group_id("g")).with_topics(None);
    assert_eq!(actions(&single, 7), ["Describe on Group:g", "Describe on Topic:(all)"]);
    let topic = offset_fetch_request::OffsetFetchRequestTopics::default().with_name(topic_name("a"));
    let group = offset_fetch_request::OffsetFetchRequestGroup::default().with_group_id(group_id("h"));
    let batched = OffsetFetchRequest::default().with_groups(vec![group.with_topics(Some(vec![topic]))]);
    assert_eq!(actions(&batched, 8), ["Describe on Group:h", "Describe on Topic:a"]);
}

#[test]
fn the_key_type_selects_the_resource_of_a_coordinator() {
    assert_eq!(actions(&FindCoordinatorRequest::default().with_key(text("g")), 3), ["Describe on Group:g"]);
    let batched = FindCoordinatorRequest::default().with_key_type(1).with_coordinator_keys(vec![text("x")]);
    assert_eq!(actions(&batched, 4), ["Describe on TransactionalId:x"]);
}

#[test]
fn broker_settings_belong_to_the_cluster() {
    let resources =
        [(resource::BROKER, "1"), (resource::TOPIC, "a"), (resource::GROUP, "g")].map(|(kind, name)| {
            let resource = incremental_alter_configs_request::AlterConfigsResource::default();
            resource.with_resource_type(kind).with_resource_name(text(name))
        });
    assert_eq!(
        actions(&IncrementalAlterConfigsRequest::default().with_resources(resources.into()), 1),
        ["AlterConfigs on Topic:a", "AlterConfigs on Group:g", "AlterConfigs on Cluster:kafka-cluster"]
    );
}

#[test]
fn a_request_needs_every_resource_or_the_cluster() {
    let topics =
        ["a", "b"].map(|name| create_topics_request::CreatableTopic::default().with_name(topic_name(name)));
    let create = || CreateTopicsRequest::default().with_topics(topics.to_vec());
    assert_eq!(check(&AllowAll, create()), Ok(()));
    assert_eq!(check(&Only(&["Create on Topic:a", "Create on Topic:b"]), create()), Ok(()));
    assert_eq!(check(&Only(&["Create on Cluster:kafka-cluster"]), create()), Ok(()));
    assert_eq!(check(&Only(&["Create on Topic:a"]), create()), Err(Denied("Create on Topic:b".to_owned())));
    assert_eq!(check(&Only(&[]), ApiVersionsRequest::default()), Ok(()));
}

#[test]
fn an_idempotent_producer_needs_to_write_somewhere() {
    let init = || InitProducerIdRequest::default().with_transactional_id(None);
    assert_eq!(check(&Only(&["Write on Topic:(any)"]), init()), Ok(()));
    assert_eq!(check(&Only(&["IdempotentWrite on Cluster:kafka-cluster"]), init()), Ok(()));
    assert!(check(&Only(&[]), init()).is_err());
    let transactional = init().with_transactional_id(Some(text("x").into()));
    assert_eq!(actions(&transactional, 4), ["Write on TransactionalId:x"]);
}
