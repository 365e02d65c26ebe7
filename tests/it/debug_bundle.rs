//! `ringlog debug bundle` with running, frozen and stopped brokers.

use ringlog_tests::broker::{Start, binary, folder};
use ringlog_tests::cli;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::ports::free_address;
use ringlog_tests::sasl::with_users;
use ringlog_tests::tls::Ca;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// Part of every password and record in these tests.
const SECRET: &str = "Zq8planted";

struct Bundle(TempDir);

impl Bundle {
    /// Runs the command with a `journalctl` that prints `journal`.
    fn create(args: &[&str], journal: &str) -> Bundle {
        let directory = folder();
        fs::write(directory.path().join("journal"), journal).unwrap();
        // A child writes the script: a descriptor that another test's fork inherits would make it busy.
        let script = r#"printf '#!/bin/sh\nexec cat journal\n' > journalctl && chmod +x journalctl &&
            PATH="$PWD:$PATH" exec "$@""#;
        let mut command = Command::new("sh");
        command.args(["-c", script, "sh"]).arg(binary()).args(["debug", "bundle", "-o", "b.tgz"]).args(args);
        let output = command.current_dir(&directory).env("AWS_SECRET_ACCESS_KEY", SECRET).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(directory.path().join("b.tgz").metadata().unwrap().permissions().mode() & 0o777, 0o600);
        Bundle(directory)
    }

    /// The contents of the files that match a pattern.
    fn text(&self, pattern: &str) -> String {
        let args = ["-xzOf", "b.tgz", "--wildcards", &format!("*/{pattern}")];
        let output = Command::new("tar").args(args).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn failed_files(&self) -> Vec<String> {
        let manifest: Value = serde_json::from_str(&self.text("manifest.json")).unwrap();
        let failures = manifest["failures"].as_array().unwrap();
        failures.iter().map(|failure| failure["file"].as_str().unwrap().to_owned()).collect()
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn a_bundle_has_the_state_of_a_broker_but_no_secret_or_record() {
    let (directory, ca) = (folder(), Ca::new());
    let (data, identity) = (directory.path().join("data"), ca.server());
    let key = fs::read_to_string(&identity.key).unwrap();
    let jaas =
        format!(r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_bob="{SECRET}";"#);
    let broker = with_users(Start::new(&data), directory.path(), &[("alice", SECRET)])
        .args(&["--listen", "PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0"])
        .set("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512")
        .set("sasl.jaas.config", jaas)
        .set("ssl.keystore.key", &key)
        .set("ssl.keystore.certificate.chain", fs::read_to_string(&identity.certificate).unwrap())
        // Brokers do not treat this setting as sensitive.
        .set("ssl.principal.mapping.rules", format!("RULE:^{SECRET}$/x/,DEFAULT"))
        .ready();
    fs::write(data.join("server.key"), &key).unwrap();
    broker.client().create_topic("orders", 1, &[("retention.ms", "987654321")]);
    let record = format!(r#"{{"key":"{SECRET}","value":"{SECRET}","headers":[["{SECRET}","{SECRET}"]]}}"#);
    let _ = broker.cli_fed(&["produce", "orders", "--format", "json"], &record).done();
    let _ = broker.cli(&["consume", "orders", "--group", "billing", "--count", "1"]).done();

    let login = format!(
        "-b {} --timeout 10m -X security.protocol=SASL_SSL -X sasl.mechanism=PLAIN -X sasl.username=bob \
         -X sasl.password={SECRET}",
        broker.listener("SASL_SSL")
    );
    let mut args: Vec<&str> = login.split(' ').collect();
    args.extend(["--tls-ca", text(ca.path()), "--http", &broker.http, "--data-dir", text(&data)]);
    let journal = format!("{}url=\"https://u:{SECRET}@idp/keys?key={SECRET}\"\n", broker.stderr());
    let journal = format!("{journal}ringlog console: http://127.0.0.1:9680/#token={SECRET}\n");
    let bundle = Bundle::create(&args, &journal);
    assert!(bundle.failed_files().is_empty(), "{}", bundle.text("manifest.json"));
    for (file, expected) in [
        ("cluster.json", "\"version\""),
        ("topic-details.jsonl", "987654321"),
        ("group-details.jsonl", "billing"),
        ("broker-1/settings.json", "[hidden]"),
        ("metrics/*", "ringlog_"),
        ("host/doctor.json", "free space"),
        ("host/files-1.jsonl", "server.key"),
        ("host/journal.txt", "url=\"https://idp/keys\""),
    ] {
        assert!(bundle.text(file).contains(expected), "{file} lacks {expected}");
    }
    assert_eq!(bundle.text("broker-1/latency.jsonl").lines().count(), 2);
    let all = bundle.text("*");
    for secret in [SECRET, key.lines().nth(2).unwrap()] {
        assert_eq!(all.lines().find(|line| line.contains(secret)), None);
    }
}

#[test]
fn a_frozen_broker_is_listed_as_failed_and_the_others_are_collected() {
    let mut cluster = Cluster::start_with(3, &["broker.session.timeout.ms=600000"]);
    let controller = cluster.quorum(1).leader_id.0;
    cluster.client(controller).create_topic("orders", 3, &[]);
    let frozen = cluster.take(controller % 3 + 1);
    frozen.signal("STOP");
    let bundle = Bundle::create(&["-b", &cluster.broker(controller).address], "");
    assert!(bundle.failed_files().contains(&format!("broker-{}/settings.json", controller % 3 + 1)));
    assert!(bundle.text(&format!("broker-{controller}/settings.json")).contains("log.retention.ms"));
    assert!(bundle.text("topic-details.jsonl").contains("orders"));
}

#[test]
fn a_stopped_broker_needs_only_its_data_directory() {
    let (data, outside) = (folder(), folder());
    let address = free_address();
    Start::new(data.path()).args(&["--listen", &address]).ready().stop();
    fs::write(outside.path().join(SECRET), "").unwrap();
    symlink(outside.path(), data.path().join("link")).unwrap();
    let bundle = Bundle::create(&["-b", &address, "--data-dir", text(data.path())], "");
    assert_eq!(bundle.failed_files(), ["brokers.json", "host/journal.txt"]);
    let files = bundle.text("host/files-1.jsonl");
    assert!(files.contains("VERSION") && !files.contains(SECRET), "{files}");

    let path = outside.path().join("empty.tgz");
    let run = || cli::run(&["debug", "bundle", "-b", &address, "-o", text(&path)]);
    let empty = run();
    assert!(empty.status == Some(1) && empty.err.contains("add --data-dir") && !path.exists(), "{empty:?}");
    fs::write(&path, "kept").unwrap();
    assert!(run().failed().contains("choose another --output"));
    assert_eq!(fs::read(&path).unwrap(), b"kept");
}
