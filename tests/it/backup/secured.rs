//! A backup and a restore with TLS, SCRAM and enforced ACLs.

use crate::cli::done;
use crate::security_commands::{ALICE, Secured};
use ringlog_tests::broker::folder;
use ringlog_tests::requests::record;
use ringlog_tests::rng::Rng;

/// The plaintext listener serves the administrator.
fn start() -> Secured {
    let secured = Secured::start(&[("super.users", "User:ANONYMOUS"), ("offsets.topic.num.partitions", "1")]);
    administer(&secured, &["acl mode enforce"]);
    secured
}

#[track_caller]
fn administer(secured: &Secured, lines: &[&str]) -> Vec<String> {
    lines.iter().map(|line| done(secured.run("PLAINTEXT", line)).out).collect()
}

/// Runs a command as alice. It must fail until she has all `grants`.
#[track_caller]
fn run_with_grants(secured: &Secured, line: &str, grants: &[&str]) {
    let run = || secured.run("SASL_SSL", &format!("{line} {ALICE}"));
    for grant in grants {
        let refused = run();
        assert!(
            refused.status == Some(1) && refused.err.contains("AUTHORIZATION_FAILED"),
            "before {grant}: {refused:?}"
        );
        administer(secured, &[&format!("acl add --user alice {grant}")]);
    }
    done(run());
}

#[test]
fn a_user_with_enough_acls_backs_up_and_restores_over_tls() {
    let (source, destination, store) = (start(), start(), folder());
    let url = format!("file://{}", store.path().display());
    let (mut client, mut rng) = (source.broker.client(), Rng::new(1));
    client.create_topic("orders", 1, &[]);
    // Each of these spans many TLS records.
    (0..4).for_each(|_| assert_eq!(client.produce("orders", 0, record(&rng.bytes(700_000))).0, 0));
    assert_eq!(client.produce("orders", 0, record(b"last")).0, 0);
    administer(
        &source,
        &[
            "user create bob --password-file DIR/password",
            "acl add --user bob --operation Read --topic orders --group billing",
            "quota set --user bob producer_byte_rate=1MB",
            "consume orders --group billing --count 4 --json",
        ],
    );

    let grants = ["--cluster --operation Alter", "--topic * --operation Read"];
    run_with_grants(&source, &format!("backup create {url}"), &grants);
    let grants = [
        "--cluster --operation Alter --operation AlterConfigs",
        "--topic * --operation Write --operation Read",
        "--group * --operation Read",
    ];
    run_with_grants(&destination, &format!("restore {url}"), &grants);

    let state = ["consume orders --exit-at-end --json", "acl list --user bob", "quota list", "user list"];
    assert!(administer(&destination, &state) == administer(&source, &state));
    let resumed = format!("consume orders --group billing --exit-at-end {}", ALICE.replace("alice", "bob"));
    assert_eq!(done(destination.run("SASL_SSL", &resumed)).out, "last\n");
}
