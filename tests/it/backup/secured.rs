//! A backup, a restore and the commands of tiered storage with TLS, SCRAM and enforced ACLs.

use super::Backup;
use crate::cli::done;
use crate::security_commands::{ALICE, Secured, await_level};
use crate::tiered;
use ringlog_tests::broker::{Start, folder};
use ringlog_tests::requests::record;
use ringlog_tests::rng::Rng;
use std::path::Path;

/// The plaintext listener serves the administrator.
fn start(archive: &Path) -> Secured {
    let more = tiered::settings(&format!("file://{}", archive.display()));
    let mut settings = vec![("super.users", "User:ANONYMOUS"), ("offsets.topic.num.partitions", "1")];
    settings.extend(more.iter().map(|setting| setting.split_once('=').unwrap()));
    let secured = Secured::start(&settings);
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
    let (archives, store) = ([folder(), folder()], folder());
    let (source, destination) = (start(archives[0].path()), start(archives[1].path()));
    let url = format!("file://{}", store.path().display());
    let (mut client, mut rng) = (source.broker.client(), Rng::new(1));
    client.create_topic("orders", 1, &[("remote.storage.enable", "true"), ("retention.ms", "-1")]);
    // Each of these spans many TLS records.
    (0..4).for_each(|_| assert_eq!(client.produce("orders", 0, record(&rng.bytes(700_000))).0, 0));
    assert_eq!(client.produce("orders", 0, record(b"last")).0, 0);
    administer(
        &source,
        &[
            "user create bob --password-file DIR/password",
            "role create billing bob",
            "role create empty",
            "acl add --principal Role:billing --operation Read --topic orders --group billing",
            "quota set --user bob producer_byte_rate=1MB",
            "consume orders --group billing --count 4 --json",
        ],
    );
    for line in [
        "role add billing Group:/billing",
        "acl add --principal Group:guests --deny --operation Read --topic orders",
    ] {
        let ran = source.run("PLAINTEXT", line);
        assert!(ran.status == Some(0) && ran.err.contains("ringlog.oauth.groups.claim.name"), "{ran:?}");
    }

    tiered::wait_archived(&mut client, "orders", 0, 5);
    administer(
        &source,
        &["acl add --user alice --topic orders --operation Describe --operation DescribeConfigs"],
    );
    let archive_end = || {
        let described = done(source.run("SASL_SSL", &format!("topic describe orders --json {ALICE}"))).json();
        described["topics"][0]["partitions"][0]["tiered_storage"]["remote_end_offset"].as_i64()
    };
    assert_eq!(archive_end(), None);
    run_with_grants(&source, "remote verify orders --deep", &["--cluster --operation Describe"]);
    assert_eq!(archive_end(), Some(5));

    let grants = ["--cluster --operation Alter", "--topic * --operation Read"];
    run_with_grants(&source, &format!("backup create {url}"), &grants);
    done(source.run("SASL_SSL", &format!("disk scrub {ALICE}")));
    let grants = [
        "--cluster --operation Alter --operation AlterConfigs",
        "--topic * --operation Write --operation Read",
        "--group * --operation Read",
    ];
    run_with_grants(&destination, &format!("restore {url}"), &grants);

    let state = [
        "consume orders --exit-at-end --json",
        "acl list --principal Role:billing --principal Group:guests",
        "role list",
        "quota list",
        "user list",
    ];
    assert!(administer(&destination, &state) == administer(&source, &state));
    let resumed = format!("consume orders --group billing --exit-at-end {}", ALICE.replace("alice", "bob"));
    assert_eq!(done(destination.run("SASL_SSL", &resumed)).out, "last\n");
}

#[test]
fn a_denied_user_never_reads_a_topic_while_it_is_restored() {
    const DENIED: i16 = 29;
    let (data, backup) = (folder(), Backup::new());
    let source = Start::new(data.path()).set("offsets.topic.num.partitions", 1);
    let source = source.set("ringlog.acl.mode", "log").ready();
    await_level(&source);
    source.client().create_topic("secret", 1, &[("retention.ms", "-1")]);
    assert_eq!(source.client().produce("secret", 0, record(b"hidden")).0, 0);
    let others: String = (0..1_500).map(|index| format!(" --topic t{index}")).collect();
    for line in [
        "role create guests ANONYMOUS",
        &format!("acl add --user * --operation read --topic secret{others}"),
        "acl add --principal Role:guests --deny --operation read --topic secret --prefixed",
    ] {
        done(source.cli(&line.split(' ').collect::<Vec<_>>()));
    }
    backup.create(&source);

    let destination =
        Secured::start(&[("super.users", "User:alice"), ("allow.everyone.if.no.acl.found", "true")]);
    administer(&destination, &["acl mode enforce"]);
    let restore = destination.begin("SASL_SSL", &format!("restore {} --json {ALICE}", backup.url));
    let mut guest = destination.broker.client();
    let restore = std::thread::spawn(move || restore.end().done().json());
    while !restore.is_finished() {
        assert_ne!(guest.fetch("secret", 0, 0).error_code, 0, "the guest has read the topic");
    }
    assert_eq!(restore.join().unwrap()["acls"], 1_502);
    assert_eq!(guest.fetch("secret", 0, 0).error_code, DENIED);
}
