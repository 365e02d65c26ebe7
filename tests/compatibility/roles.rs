//! Upgrades a cluster for good. Roles and groups are refused while a broker could ignore them, and work afterwards. ACLs
//! that the release has stored with other principal types can still be listed and removed.

use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{LEVEL_MAX, METADATA_LEVEL};
use ringlog_tests::broker::eventually;
use ringlog_tests::cli::Ran;
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::released::contents::Contents;
use ringlog_tests::sasl::login;
use std::path::Path;

const DENY: &str = "--deny --operation read --topic codecs";

fn run(cluster: &Cluster, id: i32, line: &str) -> Ran {
    cluster.broker(id).cli(&line.split(' ').collect::<Vec<_>>())
}

/// Denies a principal to read the topic `codecs`, and returns the error code.
fn create_denial(cluster: &Cluster, id: i32, principal: &'static str) -> i16 {
    let acl = AclCreation::default().with_resource_type(2).with_resource_name("codecs".into());
    let acl = acl.with_resource_pattern_type(3).with_principal(principal.into()).with_host("*".into());
    let request =
        CreateAclsRequest::default().with_creations(vec![acl.with_operation(3).with_permission_type(2)]);
    cluster.client(id).call(&request, 3).results[0].error_code
}

fn restart(cluster: &mut Cluster, id: i32, binary: &Path) {
    cluster.take(id).stop();
    cluster.use_binary(id, binary);
    cluster.start_again(&[id]);
    cluster.ids().iter().for_each(|id| Contents(&cluster.broker(*id).address).wait_in_sync(3));
}

fn wait_for_denial(cluster: &Cluster, is_denied: bool) {
    for id in cluster.ids() {
        let mut alice = Client::connect(&cluster.broker(id).listener("SASL_PLAINTEXT"));
        login(&mut alice, "SCRAM-SHA-256", "alice", "open sesame").expect("the release has stored the user");
        eventually("the broker applies the role", || {
            (alice.fetch("codecs", 0, 0).error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED.0) == is_denied
        });
    }
}

/// All brokers run the released binary, and alice may read `codecs`.
pub fn upgrade(cluster: &mut Cluster, current: &Path) {
    assert_eq!(["Team:a", "Role:ops"].map(|principal| create_denial(cluster, 1, principal)), [0; 2]);
    for upgraded in cluster.ids() {
        restart(cluster, upgraded, current);
        assert_eq!(create_denial(cluster, upgraded, "Group:eng"), ErrorCode::UNSUPPORTED_VERSION.0);
        for id in cluster.ids() {
            for line in ["role create ops alice", &format!("acl add --principal Group:eng {DENY}")] {
                let refused = run(cluster, id, line);
                assert!(refused.err.contains("UNSUPPORTED_VERSION"), "broker {id}: {refused:?}");
            }
        }
    }
    _ = run(cluster, 1, &format!("cluster features --set {METADATA_LEVEL}={LEVEL_MAX}")).done();
    wait_for_denial(cluster, false);
    eventually("broker 2 knows the level", || run(cluster, 2, "role list").status == Some(0));
    _ = run(cluster, 2, "role create ops alice").done();
    for id in cluster.ids() {
        restart(cluster, id, current);
        wait_for_denial(cluster, true);
    }
    let removed =
        run(cluster, 3, &format!("acl remove --principal Team:a --principal Role:ops {DENY}")).done();
    assert!(removed.out.starts_with("removed 2 ACLs"), "{removed:?}");
    wait_for_denial(cluster, false);
}
