//! Which passwords and users PLAIN admits.

use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ringlog_machine::cluster::security::credential::ScramHash::{self, Sha256, Sha512};
use ringlog_machine::cluster::security::scram::salted_password;
use ringlog_tests::broker::{Broker, Start, folder};
use ringlog_tests::client::Client;
use ringlog_tests::sasl::{login, with_users};
use tempfile::TempDir;

const JAAS_ONLY: &str = "ringlog.sasl.plain.jaas.only";

/// Listeners `A` and `B` have these mechanisms, and the first listener needs no login. Alice has both credentials.
fn start(directory: &TempDir, a: &str, b: &str) -> Start {
    with_users(Start::new(&directory.path().join("data")), directory.path(), &[("alice", "old")])
        .args(&["--listen", "PLAINTEXT://127.0.0.1:0,A://127.0.0.1:0,B://127.0.0.1:0"])
        .set("listener.security.protocol.map", "A:SASL_PLAINTEXT,B:SASL_PLAINTEXT")
        .set("listener.name.a.sasl.enabled.mechanisms", a)
        .set("listener.name.b.sasl.enabled.mechanisms", b)
        .set("connection.failed.authentication.delay.ms", 0)
}

/// Sets or deletes one of Alice's credentials.
fn alter(broker: &Broker, hash: ScramHash, password: Option<&str>) {
    const SALT: &[u8] = b"a salt for tests";
    let mut request = AlterUserScramCredentialsRequest::default();
    match password {
        Some(password) => request.upsertions.push(
            ScramCredentialUpsertion::default()
                .with_name("alice".into())
                .with_mechanism(hash.code())
                .with_iterations(4096)
                .with_salt(SALT.into())
                .with_salted_password(salted_password(hash, password.as_bytes(), SALT, 4096).into()),
        ),
        None => request
            .deletions
            .push(ScramCredentialDeletion::default().with_name("alice".into()).with_mechanism(hash.code())),
    }
    assert_eq!(broker.client().call(&request, 0).results[0].error_code, 0);
}

/// Whether PLAIN succeeds on `A` and on `B`.
fn admits(broker: &Broker, user: &str, password: &str) -> [bool; 2] {
    ["A", "B"]
        .map(|name| login(&mut Client::connect(&broker.listener(name)), "PLAIN", user, password).is_ok())
}

#[test]
fn the_credential_of_a_disabled_mechanism_does_not_keep_a_revoked_password_valid() {
    for hash in ScramHash::ALL {
        let directory = folder();
        let broker = start(&directory, &format!("PLAIN,{}", hash.name()), "PLAIN").ready();
        let results = || ["old", "new"].map(|password| admits(&broker, "alice", password));
        assert_eq!(results(), [[true; 2], [false; 2]]);
        alter(&broker, hash, Some("new"));
        assert_eq!(results(), [[false; 2], [true; 2]]);
        alter(&broker, hash, None);
        assert_eq!(results(), [[false; 2]; 2]);
    }
}

#[test]
fn without_scram_on_the_listener_a_password_must_match_both_credentials() {
    for (a, has_scram) in [("PLAIN", false), ("PLAIN,SCRAM-SHA-256,SCRAM-SHA-512", true)] {
        let directory = folder();
        let broker = start(&directory, a, "PLAIN").ready();
        let results = || ["old", "new"].map(|password| admits(&broker, "alice", password));
        alter(&broker, Sha512, Some("new"));
        assert_eq!(results(), [[has_scram, false]; 2]);
        broker.wait_stderr("ringlog user set-password", 1);
        for password in [Some("new"), None] {
            alter(&broker, Sha256, password);
            assert_eq!(results(), [[false; 2], [true; 2]]);
        }
    }
}

#[test]
fn a_jaas_user_list_is_closed_unless_a_setting_opens_it() {
    let jaas = r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_bob="listed";"#;
    let directory = folder();
    let start = || start(&directory, "PLAIN,SCRAM-SHA-512", "PLAIN");
    let broker =
        start().set("sasl.jaas.config", jaas).set(&format!("listener.name.b.{JAAS_ONLY}"), false).ready();
    assert_eq!(admits(&broker, "bob", "listed"), [true; 2]);
    assert_eq!(admits(&broker, "alice", "old"), [false, true]);
    let on_a = |mechanism, user| login(&mut Client::connect(&broker.listener("A")), mechanism, user, "old");
    assert_eq!(on_a("SCRAM-SHA-512", "alice"), Ok(0));
    assert_eq!(on_a("PLAIN", "alice"), on_a("PLAIN", "bob"), "an unlisted user looks like a wrong password");
    broker.wait_stderr(&format!("{JAAS_ONLY}=false"), 1);
    broker.stop();

    let (_, message) = start().set(JAAS_ONLY, true).refused();
    assert!(message.contains("PLAIN would admit no user on listener A"), "{message}");
}
