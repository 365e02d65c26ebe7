//! The ACL APIs and the stored ACL mode. `authorization.rs` tests the enforcement.

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::*;
use ringlog_tests::broker::{Start, folder};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;

const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
const INVALID_REQUEST: i16 = 42;
const SECURITY_DISABLED: i16 = 54;
const ANY: i8 = 1;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

/// Allows alice to read the topics of a pattern.
fn acl(name: &'static str, pattern_type: i8) -> AclCreation {
    AclCreation::default()
        .with_resource_type(2)
        .with_resource_name(name.into())
        .with_resource_pattern_type(pattern_type)
        .with_principal("User:alice".into())
        .with_host("*".into())
        .with_operation(3)
        .with_permission_type(3)
}

fn create(client: &mut Client, acls: Vec<AclCreation>) -> Vec<i16> {
    let results = client.call(&CreateAclsRequest::default().with_creations(acls), 3).results;
    results.iter().map(|result| result.error_code).collect()
}

/// Each pattern's name, with the number of its ACLs.
fn describe(client: &mut Client) -> Result<Vec<String>, i16> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let response = client.call(&request, 3);
    let patterns = response.resources.iter().map(|it| format!("{}: {}", it.resource_name, it.acls.len()));
    if response.error_code == 0 { Ok(patterns.collect()) } else { Err(response.error_code) }
}

#[test]
fn acls_are_validated_stored_and_deleted_through_any_broker() {
    let mut cluster = Cluster::start_with(3, &["ringlog.acl.mode=enforce", "super.users=User:ANONYMOUS"]);
    let valid = || acl("orders", LITERAL);
    let invalid = vec![
        acl("", LITERAL),
        acl("orders", MATCH),
        valid().with_resource_type(4),
        valid().with_resource_type(ANY),
        valid().with_operation(ANY),
        valid().with_permission_type(0),
        valid().with_principal("alice".into()),
        valid().with_host("10.0.0.0/33".into()),
    ];
    assert_eq!(create(&mut cluster.client(1), invalid), [INVALID_REQUEST; 8]);
    let mixed =
        vec![valid(), acl("", LITERAL), valid().with_operation(4), acl("ord", PREFIXED), acl("x", LITERAL)];
    for id in cluster.ids() {
        let mut client = cluster.client(id);
        assert_eq!(create(&mut client, mixed.clone()), [0, INVALID_REQUEST, 0, 0, 0]);
        assert_eq!(describe(&mut client).unwrap(), ["orders: 2", "x: 1", "ord: 1"]);
    }
    let covering = DeleteAclsFilter::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(Some("orders".into()))
        .with_pattern_type_filter(MATCH)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(3)
        .with_permission_type(ANY);
    let filters = vec![covering.clone().with_operation(0), covering];
    let deleted =
        cluster.client(2).call(&DeleteAclsRequest::default().with_filters(filters), 3).filter_results;
    let deleted: Vec<_> = deleted.iter().map(|it| (it.error_code, it.matching_acls.len())).collect();
    assert_eq!(deleted, [(INVALID_REQUEST, 0), (0, 2)]);

    cluster.take(3).stop();
    cluster.start_again(&[3]);
    assert_eq!(describe(&mut cluster.client(3)).unwrap(), ["orders: 1", "x: 1"]);
}

#[test]
fn the_stored_mode_outlives_the_static_setting_and_a_replacement_of_all_settings() {
    let data = folder();
    let broker = Start::new(data.path())
        .set("ringlog.acl.mode", "enforce")
        .set("super.users", "User:ANONYMOUS")
        .ready();
    let cluster = alter_configs_request::AlterConfigsResource::default().with_resource_type(4);
    let replaced = broker.client().call(&AlterConfigsRequest::default().with_resources(vec![cluster]), 2);
    assert_eq!(replaced.responses[0].error_code, 0);
    broker.stop();
    let broker = Start::new(data.path()).ready();
    assert_eq!(describe(&mut broker.client()), Err(CLUSTER_AUTHORIZATION_FAILED));
    broker.stop();
}

#[test]
fn whoever_asks_for_acls_hears_that_there_is_no_authorizer() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    let create = CreateAclsRequest::default().with_creations(vec![AclCreation::default(); 2]);
    let delete = DeleteAclsRequest::default().with_filters(vec![DeleteAclsFilter::default(); 3]);
    for version in 1..=3 {
        let described = client.call(&DescribeAclsRequest::default(), version);
        let said = (described.error_code, described.error_message.as_deref());
        assert_eq!(said, (SECURITY_DISABLED, Some("No Authorizer is configured on the broker")));
        let refused = (SECURITY_DISABLED, Some("No Authorizer is configured."));
        let created = client.call(&create, version).results;
        let said: Vec<_> = created.iter().map(|one| (one.error_code, one.error_message.as_deref())).collect();
        assert_eq!(said, [refused; 2]);
        let deleted = client.call(&delete, version).filter_results;
        let said: Vec<_> = deleted.iter().map(|one| (one.error_code, one.error_message.as_deref())).collect();
        assert_eq!(said, [refused; 3]);
    }
    broker.stop();
}
