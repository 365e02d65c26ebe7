//! SCRAM users and quotas in the metadata: the bootstrap, the admin APIs, and what reaches the disk.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::*;
use ringlog_machine::cluster::security::credential::{Credential, ScramHash};
use ringlog_machine::cluster::security::scram::salted_password;
use ringlog_tests::broker::{Start, folder};
use ringlog_tests::cli::run;
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::sasl::{login, with_users};
use std::os::unix::fs::PermissionsExt;

const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
const RESOURCE_NOT_FOUND: i16 = 91;
const DUPLICATE_RESOURCE: i16 = 92;
const UNACCEPTABLE_CREDENTIAL: i16 = 93;
const SALT: &[u8] = b"a salt for tests";

fn salted() -> Vec<u8> {
    salted_password(ScramHash::Sha256, b"password", SALT, 4096)
}

fn upsertion(user: &'static str) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion::default()
        .with_name(user.into())
        .with_mechanism(1)
        .with_iterations(4096)
        .with_salt(SALT.into())
        .with_salted_password(salted().into())
}

fn deletion(user: &'static str, mechanism: i8) -> ScramCredentialDeletion {
    ScramCredentialDeletion::default().with_name(user.into()).with_mechanism(mechanism)
}

/// The error code of each user, by name.
fn alter(
    client: &mut Client,
    deletions: Vec<ScramCredentialDeletion>,
    upsertions: Vec<ScramCredentialUpsertion>,
) -> Vec<i16> {
    let request =
        AlterUserScramCredentialsRequest::default().with_deletions(deletions).with_upsertions(upsertions);
    client.call(&request, 0).results.iter().map(|result| result.error_code).collect()
}

fn users(client: &mut Client) -> Vec<String> {
    let results = client.call(&DescribeUserScramCredentialsRequest::default(), 0).results;
    results.iter().map(|result| result.user.to_string()).collect()
}

#[test]
fn a_deleted_bootstrap_user_stays_deleted_and_a_created_one_can_log_in() {
    let (data, files) = (folder(), folder());
    let start = || {
        let start = Start::new(data.path()).args(&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"]);
        with_users(start, files.path(), &[("admin", "first")]).ready()
    };
    let broker = start();
    let mut client = broker.client();
    login(&mut client, "SCRAM-SHA-512", "admin", "first").unwrap();
    assert_eq!(alter(&mut client, Vec::new(), vec![upsertion("bob")]), [0]);
    let mut client = broker.client();
    login(&mut client, "SCRAM-SHA-256", "bob", "password").unwrap();
    for mechanism in [1, 2] {
        assert_eq!(alter(&mut client, vec![deletion("admin", mechanism)], Vec::new()), [0]);
    }
    broker.kill();

    let broker = start();
    let mut client = broker.client();
    login(&mut client, "SCRAM-SHA-256", "bob", "password").unwrap();
    assert_eq!(users(&mut client), ["bob"]);
    broker.stop();
}

#[test]
fn credentials_are_validated_per_user_and_kept_private() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    let deletions = vec![deletion("a-missing", 1), deletion("b-mechanism", 3)];
    let upsertions = vec![
        upsertion("c-twice"),
        upsertion("c-twice").with_mechanism(2),
        upsertion("d-few").with_iterations(4095),
        upsertion("e-many").with_iterations(16_385),
        upsertion("f-valid"),
        upsertion(""),
    ];
    let bad = UNACCEPTABLE_CREDENTIAL;
    let expected = [bad, RESOURCE_NOT_FOUND, UNSUPPORTED_SASL_MECHANISM, DUPLICATE_RESOURCE, bad, bad, 0];
    assert_eq!(alter(&mut client, deletions, upsertions), expected);
    assert_eq!(users(&mut client), ["f-valid"]);
    let mut printed = broker.stderr();
    broker.stop();

    for entry in std::fs::read_dir(data.path().join("metadata/raft")).unwrap() {
        let path = entry.unwrap().path();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{path:?}");
        printed += &run(&["dump", "metadata", path.to_str().unwrap()]).done().out;
        printed += &run(&["dump", "metadata", "--json", path.to_str().unwrap()]).done().out;
    }
    assert!(
        printed.contains("f-valid") && printed.contains("ringlog.security.secret value=[hidden]"),
        "{printed}"
    );
    let credential = Credential::from_salted_password(ScramHash::Sha256, &salted(), SALT, 4096);
    for secret in [salted(), credential.salt, credential.stored_key, credential.server_key] {
        assert!(!printed.contains(&BASE64.encode(secret)), "{printed}");
    }
}

#[test]
fn a_quota_set_through_any_broker_is_visible_there_at_once() {
    let mut cluster = Cluster::start(3);
    let set_and_read = |client: &mut Client, rate: f64| {
        let user = EntityData::default().with_entity_type("user".into()).with_entity_name(Some("bob".into()));
        let op = OpData::default().with_key("producer_byte_rate".into()).with_value(rate);
        let entries = vec![EntryData::default().with_entity(vec![user]).with_ops(vec![op])];
        let altered = client.call(&AlterClientQuotasRequest::default().with_entries(entries), 1);
        assert_eq!(altered.entries[0].error_code, 0, "{altered:?}");
        let described = client.call(&DescribeClientQuotasRequest::default(), 1).entries.unwrap();
        assert_eq!(described[0].values[0].value, rate);
    };
    for id in cluster.ids() {
        set_and_read(&mut cluster.client(id), f64::from(id));
    }
    // The broker retries until there is a new controller.
    let controller = cluster.quorum(1).leader_id.0;
    cluster.take(controller).kill();
    set_and_read(&mut cluster.client(controller % 3 + 1), 4.0);
}
