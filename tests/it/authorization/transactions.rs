//! The topics and groups in a transaction need their own permissions.

use super::*;
use crate::transactions::producer::Producer;

#[test]
fn a_transactional_id_grants_nothing_on_topics_and_groups() {
    const NOT_ATTEMPTED: i16 = 55;
    let mut secured = Secured::start(&["own", "other"]);
    secured.commit("g", &["own"]);
    secured.allow("alice", Write, (ResourceType::TransactionalId, "x"));
    secured.allow("alice", All, on_topic("own"));
    let mut alice = secured.login("alice");
    let producer = Producer::init(&mut alice, "x");

    let add = producer.add_partitions(&["own", "other"]);
    assert_eq!(codes(&alice.call(&add, 3)), [NOT_ATTEMPTED, TOPIC_DENIED]);
    assert!(codes(&secured.admin.call(&add, 3)).is_empty());
    let topics = alice.call(&producer.describe(), 0).transaction_states.remove(0).topics;
    assert_eq!(topics.iter().map(|it| it.topic.as_str()).collect::<Vec<_>>(), ["own"]);

    let commit = producer.offset_commit("g", &["own", "other"], 1);
    assert_eq!(codes(&alice.call(&producer.add_offsets("g"), 4)), [GROUP_DENIED]);
    assert_eq!(codes(&alice.call(&commit, 5)), [GROUP_DENIED; 2]);
    secured.allow("alice", Read, (ResourceType::Group, "g"));
    eventually("only the other topic is refused", || codes(&alice.call(&commit, 5)) == [TOPIC_DENIED]);
}
