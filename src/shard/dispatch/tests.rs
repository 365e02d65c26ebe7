//! Denials and throttles on real connections. Unit tests run the pipeline with [`TestPolicy`].

use crate::api::access::{Action, Authorizer, Operation, ResourceName};
use crate::api::context::RequestContext;
use crate::api::quota::{Quotas, Unlimited};
use crate::machine::budget::Class;
use crate::machine::error::ErrorCode;
use crate::runtime::perturb::Perturbation;
use crate::shard::tests::lab::{Lab, wait};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use ringlog_tests::client::frame;
use ringlog_tests::requests::{FETCH, create_topic, fetch, produce, record, topic};

/// No operation is allowed on a resource of this name.
const FORBIDDEN: &str = "forbidden-by-the-test-policy";
/// A resource of this name can only be described.
const DESCRIBE_ONLY: &str = "describe-only-by-the-test-policy";
/// Correlation ids of requests that are throttled for 1 ms and for longer than any test.
const THROTTLED_BRIEFLY: i32 = -7_001;
const THROTTLED_FOR_DAYS: i32 = -7_002;

/// Allows everything and throttles nothing, except for the names and correlation ids above.
pub(super) struct TestPolicy;

impl Authorizer for TestPolicy {
    fn allows(&self, _: &RequestContext<'_>, action: Action<'_>) -> bool {
        match action.name {
            ResourceName::Literal(FORBIDDEN) => false,
            ResourceName::Literal(DESCRIBE_ONLY) => action.operation == Operation::Describe,
            // Create on the cluster would stand in for Create on the topics above.
            name => name != ResourceName::CLUSTER || action.operation != Operation::Create,
        }
    }
}

impl Quotas for TestPolicy {
    fn throttle_ms(&self, context: &RequestContext<'_>, request_bytes: usize) -> u32 {
        match context.correlation_id {
            THROTTLED_BRIEFLY => 1,
            THROTTLED_FOR_DAYS => u32::MAX,
            _ => Unlimited.throttle_ms(context, request_bytes),
        }
    }
}

#[test]
fn a_denied_request_closes_its_connection_and_changes_nothing() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let mut other = lab.client();
    other.create_topic("t", 1, &[]);
    for request in [
        frame(&produce(-1, &[("t", 0, record(b"x")), (FORBIDDEN, 0, record(b"x"))]), 9, 1),
        frame(&fetch(0, 0, &[(FORBIDDEN, 0, 0)]), FETCH, 1),
        frame(&create_topic(FORBIDDEN, 1, &[]), 5, 1),
    ] {
        let mut client = lab.client();
        client.send_raw(&request).unwrap();
        assert!(client.is_closed());
    }
    assert_eq!(other.produce("t", 0, record(b"first")), (0, 0));
    assert!(lab.on(0, |shard| shard.image().topic_id(FORBIDDEN).is_none()));
    wait("the memory is released", || lab.used(Class::Produce) + lab.used(Class::Requests) == 0);
}

#[test]
fn metadata_creates_a_topic_only_with_permission() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let request = |name| {
        MetadataRequest::default()
            .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(topic(name)))]))
    };
    let mut client = lab.client();
    assert_eq!(
        client.call(&request(DESCRIBE_ONLY), 8).topics[0].error_code,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0
    );
    client.call(&request("t"), 8);
    wait("the permitted topic exists", || lab.on(0, |shard| shard.image().topic_id("t").is_some()));
    assert!(lab.on(0, |shard| shard.image().topic_id(DESCRIBE_ONLY).is_none()));
}

#[test]
fn a_throttled_client_gets_its_response_and_is_not_read_meanwhile() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let mut client = lab.client();
    // The second request is read only after the first throttle has ended.
    for id in [THROTTLED_BRIEFLY, THROTTLED_FOR_DAYS] {
        client.send_raw(&frame(&ApiVersionsRequest::default(), 0, id)).unwrap();
        assert_eq!(client.receive::<ApiVersionsRequest>(0, id).error_code, 0);
    }
    assert!(lab.on(0, |shard| shard.clients.connections.borrow().values().any(|conn| !conn.can_read())));
}
