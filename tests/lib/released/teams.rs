//! The state that releases store from 0.5.0 on: a role with an ACL, topic policies, leader racks and a quota by IP address.

use super::contents::{Contents, mixed_batch};
use super::features::{PASSWORD, cli};
use crate::broker::Broker;
use crate::client::Client;
use crate::cluster::{Cluster, rack};
use crate::requests::create_topic;
use crate::sasl::login;
use ringlog_machine::base::error::ErrorCode;
use ringlog_storage::compression::Codec;

/// The protected topic, which only the role may read. [`Contents::read`] lists its batches and the policies.
const TOPIC: &str = "ledger";
const PARTITIONS_MAX: i32 = 50;

pub(super) fn create(cluster: &Cluster) {
    let broker = cluster.broker(1);
    Contents(&broker.address).create_topic(TOPIC, 1, &[("ringlog.leader.racks", &rack(1))]);
    for line in [
        "user create carol",
        "role create auditors User:carol Group:audit",
        &format!("acl add --principal Role:auditors --operation read --topic {TOPIC}"),
        "acl add --principal Group:audit --operation describe --topic codecs",
        "quota set --ip 192.0.2.7 connection_creation_rate=4321",
        &format!("cluster config set ringlog.topic.policy.max.partitions.per.topic={PARTITIONS_MAX}"),
        &format!("cluster config set ringlog.topic.policy.protected.topics={TOPIC}*"),
    ] {
        cli(broker, line, PASSWORD);
    }
}

pub(super) fn write(cluster: &Cluster, round: i32) {
    Contents(&cluster.broker(1).address).produce(TOPIC, 0, &mixed_batch(Codec::Snappy, round));
}

/// Checks that every broker applies the role and the policies.
pub(super) fn verify(cluster: &Cluster) {
    for id in cluster.ids() {
        verify_security(cluster.broker(id));
        let mut client = cluster.client(id);
        let created = client.call(&create_topic("wide", PARTITIONS_MAX + 1, &[]), 6).topics[0].error_code;
        assert_eq!([created, client.delete_topic(TOPIC)].map(ErrorCode), [ErrorCode::POLICY_VIOLATION; 2]);
    }
}

/// Checks the role, its ACL and the quota.
///
/// # Panics
/// When they are not as the release stored them.
pub fn verify_security(broker: &Broker) {
    let is_denied = |user: &str| {
        let mut client = Client::connect(&broker.listener("SASL_PLAINTEXT"));
        assert!(login(&mut client, "SCRAM-SHA-256", user, PASSWORD).is_ok(), "{user}");
        client.fetch(TOPIC, 0, 0).error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED.0
    };
    assert_eq!(["carol", "alice"].map(is_denied), [false, true]);
    for (line, expected) in [
        ("role list auditors --json", "Group:audit"),
        ("acl list --topic codecs --json", "Group:audit"),
        ("quota list --ip 192.0.2.7 --json", "4321"),
    ] {
        assert!(cli(broker, line, "").out.contains(expected), "`{line}` lacks {expected}");
    }
}
