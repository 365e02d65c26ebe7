//! ACLs on Produce and Fetch, which remember their decisions.

use super::*;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::requests::{FETCH, fetch, fetched, produce, produced};

const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;

#[test]
fn each_topic_of_a_produce_is_authorized_until_the_acls_change() {
    let mut secured = Secured::start(&["a", "b"]);
    secured.allow("alice", Write, on_topic("a"));
    let mut alice = secured.login("alice");
    let request =
        produce(-1, &[("b", 0, record(b"x")), ("a", 0, record(b"x")), ("missing", 0, record(b"x"))]);
    assert_eq!(produced(&alice.call(&request, 9)), [(TOPIC_DENIED, -1), (0, 0), (TOPIC_DENIED, -1)]);
    assert_eq!(alice.fetch("a", 0, 0).error_code, TOPIC_DENIED, "Write does not imply Read");

    secured.add(Permission::Deny, "*", All, on_topic("*"));
    assert_eq!(alice.produce("a", 0, record(b"x")).0, TOPIC_DENIED);
    // Without a response, closing the connection is the only way to report the error.
    alice.send(&produce(0, &[("a", 0, record(b"x"))]), 9);
    assert!(alice.is_closed());
    assert_eq!(["a", "b"].map(|name| secured.admin.read_all(name, 0, 0).len()), [1, 0]);
}

#[test]
fn producer_ids_and_transactional_batches_need_their_permissions() {
    let mut secured = Secured::start(&["t"]);
    let (mut alice, mut bob) = (secured.login("alice"), secured.login("bob"));
    secured.allow("alice", Write, on_topic("t"));
    secured.allow("bob", IdempotentWrite, CLUSTER);
    assert_ne!(alice.producer_id(), bob.producer_id());

    let mut batch = BatchBuilder::new(Codec::None).producer(0, 0, 0).transactional(true, false);
    batch.push(0, None, Some(b"x"), &[]);
    let batch = batch.build(0, -1);
    let mut error = |id: Option<&str>| {
        let request = produce(-1, &[("t", 0, batch.clone().into())])
            .with_transactional_id(id.map(|id| text(id).into()));
        produced(&alice.call(&request, 9))[0].0
    };
    secured.allow("alice", Write, (ResourceType::TransactionalId, "own"));
    // There is no coordinator that could verify the batch.
    let not_enough_replicas = 19;
    assert_eq!(
        [None, Some("other"), Some("own")].map(&mut error),
        [TRANSACTION_DENIED, TRANSACTION_DENIED, not_enough_replicas]
    );
}

#[test]
fn a_revoked_acl_stops_an_incremental_fetch() {
    let mut secured = Secured::start(&["t"]);
    secured.allow("alice", Read, on_topic("t"));
    let mut alice = secured.login("alice");
    let opened = alice.call(&fetch(0, 0, &[("t", 0, 0)]).with_session_epoch(0), FETCH);
    assert!(codes(&opened).is_empty() && opened.session_id != 0, "{opened:?}");
    secured.revoke_all();
    secured.admin.produce("t", 0, record(b"secret"));
    let next = alice.call(&fetch(0, 0, &[]).with_session_id(opened.session_id).with_session_epoch(1), FETCH);
    assert_stopped(&next);
}

/// The partitions are on both shards, and the fetch would wait for longer than the test's patience.
#[test]
fn a_revoked_acl_stops_a_waiting_fetch() {
    let mut secured = Secured::start(&[]);
    secured.admin.create_topic("t", 4, &[]);
    secured.allow("alice", Read, on_topic("t"));
    let mut alice = secured.login("alice");
    let id = alice.send(&fetch(i32::MAX, 1, &[("t", 0, 0), ("t", 1, 0), ("t", 2, 0), ("t", 3, 0)]), FETCH);
    eventually("the fetch has started", || secured.broker.metric("ringlog_fetch_requests_total") > 0.0);
    // Another change of ACLs does not end it.
    secured.allow("bob", Read, on_topic("t"));
    secured.revoke_all();
    assert_stopped(&alice.receive::<FetchRequest>(FETCH, id));
}

fn assert_stopped(response: &FetchResponse) {
    assert!(fetched(response).count() > 0, "{response:?}");
    for (_, partition) in fetched(response) {
        assert_eq!((partition.error_code, partition.high_watermark), (TOPIC_DENIED, -1));
        assert!(partition.records.as_ref().is_none_or(|records| records.is_empty()));
    }
}

#[test]
fn a_fetch_session_belongs_to_the_principal_that_opened_it() {
    let mut secured = Secured::start(&["t"]);
    secured.allow("*", Read, on_topic("t"));
    let full = fetch(0, 0, &[("t", 0, 0)]);
    let id = secured.login("alice").call(&full.clone().with_session_epoch(0), FETCH).session_id;
    let incremental = fetch(0, 0, &[]).with_session_id(id).with_session_epoch(1);
    // Two connections at once, so that there is one on each shard.
    for mut bob in [secured.login("bob"), secured.login("bob")] {
        assert_eq!(bob.call(&incremental, FETCH).error_code, FETCH_SESSION_ID_NOT_FOUND);
        let closing = full.clone().with_session_id(id).with_session_epoch(-1);
        assert_eq!(bob.call(&closing, FETCH).error_code, 0);
    }
    let continued = secured.login("alice").call(&incremental, FETCH);
    assert_eq!((continued.error_code, continued.session_id), (0, id));
}

#[test]
fn a_replica_id_grants_nothing() {
    let mut secured = Secured::start(&["t"]);
    secured.admin.produce("t", 0, record(b"secret"));
    secured.allow("alice", ClusterAction, CLUSTER);
    let mut alice = secured.login("alice");
    let mut as_replica = |id| alice.call(&fetch(0, 0, &[("t", 0, 0)]).with_replica_id(BrokerId(id)), FETCH);
    assert_stopped(&as_replica(-2));
    let refused = as_replica(2);
    assert_eq!((refused.error_code, refused.responses.len()), (CLUSTER_DENIED, 0));
}
