//! `backup list`, `verify` and `prune`, the flags of a store, and a stored backup of format 1.

use super::Backup;
use ringlog_tests::broker::{Start, binary, folder};
use ringlog_tests::cli::{Ran, run};
use ringlog_tests::files::{contents, flip, unchanged};
use ringlog_tests::s3::{KEY_ID, S3, SECRET_KEY};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;

/// Never regenerate it: later releases must read these bytes.
fn format_1() -> Backup {
    let backup = Backup::new();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/it/backup/format-1.tar.gz");
    assert!(
        Command::new("tar")
            .args(["-xzf", archive, "-C"])
            .arg(backup.directory.path())
            .status()
            .unwrap()
            .success()
    );
    backup
}

fn command(verb: &str, backup: &Backup, flags: &[&str]) -> Ran {
    run(&[&["backup", verb, &backup.url], flags].concat())
}

#[test]
fn pruning_keeps_the_newest_point_and_other_commands_write_nothing() {
    let backup = format_1();
    let before = contents(backup.directory.path());
    let points = || command("list", &backup, &["--json"]).done().json()["points"].as_array().unwrap().clone();
    let all = points();
    assert!(command("list", &backup, &[]).done().out.contains(all[0]["time"].as_str().unwrap()));
    assert!(command("prune", &backup, &["--keep", "30"]).misused().contains("30d"));
    let planned = command("prune", &backup, &["--keep", "1ms", "--dry-run", "--json"]).done().json();
    backup.verify();
    unchanged(backup.directory.path(), &before);

    let pruned = command("prune", &backup, &["--keep", "1ms", "--json"]).done().json();
    let kept = points();
    assert_eq!(kept.last(), all.last());
    assert_eq!([&planned["points_removed"], &pruned["points_removed"]], [&json!(all.len() - kept.len()); 2]);
    backup.verify();
}

#[test]
fn verification_names_a_damaged_or_missing_object() {
    let backup = format_1();
    let files = contents(backup.directory.path());
    let (path, _) = files.iter().rfind(|(_, bytes)| bytes[..bytes.len() - 4].ends_with(b"RLOB")).unwrap();
    let (name, path) = (path.file_name().unwrap().to_str().unwrap(), backup.directory.path().join(path));
    let assert_named = |flags: &[&str]| {
        let ran = command("verify", &backup, flags);
        assert!(ran.status == Some(1) && ran.out.contains(name) && ran.err.contains("--full"), "{ran:?}");
    };
    flip(&path, 0);
    assert_named(&["--deep"]);
    std::fs::remove_file(&path).unwrap();
    assert_named(&["--json"]);
}

#[test]
fn a_directory_without_a_backup_is_an_error_and_stays_empty() {
    let backup = Backup::new();
    for verb in ["list", "verify", "prune"] {
        assert!(command(verb, &backup, &[]).failed().contains("no backup"));
    }
    assert_eq!(backup.directory.path().read_dir().unwrap().count(), 0);
}

/// A mock of a pod's identity service, which serves one request.
fn serve_role() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        while stream.read_line(&mut String::new()).unwrap() > 2 {}
        let key = json!({"AccessKeyId": KEY_ID, "SecretAccessKey": SECRET_KEY, "Token": "", "Expiration": "2100-01-01T00:00:00Z"});
        write!(stream.get_mut(), "HTTP/1.0 200 OK\r\n\r\n{key}").unwrap();
    });
    url
}

#[test]
fn a_store_may_be_unavailable_when_a_command_starts() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for (count, mut stream) in listener.incoming().flatten().enumerate() {
            let head: String = BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .take_while(|it| !it.is_empty())
                .collect();
            let (status, body) = match count {
                ..3 => (503, "<Error><Code>SlowDown</Code></Error>"),
                _ if head.contains("list-type=2") => (200, "<ListBucketResult></ListBucketResult>"),
                _ => (404, "<Error><Code>NoSuchKey</Code></Error>"),
            };
            write!(stream, "HTTP/1.1 {status} -\r\nconnection: close\r\n\r\n{body}").unwrap();
        }
    });
    let mut list = Command::new(binary());
    list.args(["backup", "list", "s3://bucket/a", "--endpoint", &endpoint]);
    list.env_clear().envs([("AWS_ACCESS_KEY_ID", KEY_ID), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]);
    let error = String::from_utf8(list.output().unwrap().stderr).unwrap();
    assert!(error.contains("no backup"), "{error}");
}

#[test]
fn only_the_selected_source_supplies_credentials() {
    let Some(server) = S3::start() else { return };
    let (role, directory) = (serve_role(), folder());
    let token = directory.path().join("token");
    std::fs::write(&token, "dummy").unwrap();
    for (source, secret, expected) in [
        ("env", "", "AWS_SECRET_ACCESS_KEY is not set"),
        ("env", "wrong", "check the credentials"),
        ("env", SECRET_KEY, "no backup"),
        ("role", "wrong", "no backup"),
    ] {
        let mut list = Command::new(binary());
        list.args([
            "backup",
            "list",
            &server.url("a"),
            "--endpoint",
            server.endpoint(),
            "--credentials",
            source,
        ]);
        list.env_clear().envs([
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &role),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &role),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token.to_str().unwrap()),
            ("AWS_ACCESS_KEY_ID", KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", secret),
        ]);
        let error = String::from_utf8(list.output().unwrap().stderr).unwrap();
        assert!(error.contains(expected), "{source} with {secret:?}: {error}");
    }
}

/// Each of the first 17 records of `orders` has its own object, so the manifest has a page. The log starts at offset 2.
/// `accounts` is compacted and compressed, and has a committed, an aborted and an open transaction.
#[test]
fn a_backup_of_format_1_is_restored() {
    let (backup, data) = (format_1(), folder());
    let start = Start::new(data.path()).set("ringlog.acl.mode", "log").set("offsets.topic.num.partitions", 1);
    let broker = start.ready();
    let out = |line: &str| broker.cli(&line.split(' ').collect::<Vec<_>>()).done().out;
    let report = backup.restore(&broker, &[]).done().json();
    assert_eq!([&report["groups"], &report["abort_markers"]], [2, 1]);
    let orders: String = (2..17).map(|offset| format!("{offset}=v{offset},")).collect();
    assert_eq!(out("consume orders --exit-at-end --format %o=%s,"), orders);
    assert_eq!(out("consume accounts --exit-at-end --isolation read_committed --format %k,"), "committed,");
    for (line, expected) in [
        ("topic describe accounts", "compact"),
        ("group describe billing", " 11 "),
        ("group describe workers", " 13 "),
        ("group config get workers", "earliest"),
        ("user list", "alice"),
        ("quota list", "alice"),
        ("acl list", "alice"),
    ] {
        assert!(out(line).contains(expected), "{line}: {}", out(line));
    }
}
