//! Rotation, aggregation and failures of the audit log, on real files.

use super::*;
use futures_lite::future::block_on;
use ringlog_machine::cluster::config::security::AuditConfig;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::MetadataExt;

fn series(dir: &Path, name: &'static str, file_bytes: u64) -> Series {
    Series::new(dir, name, &AuditConfig { is_enabled: Some(true), file_bytes, files: 3, topics: Vec::new() })
}

fn log(dir: &Path) -> (AuditLog, Arc<SecurityMetrics>) {
    let [admin, access, records] = ["admin", "access", "records"].map(|name| series(dir, name, 1 << 20));
    let files = Files { admin, access, records };
    let metrics = Arc::<SecurityMetrics>::default();
    (AuditLog::over(files, true, 7, Arc::clone(&metrics)), metrics)
}

fn read(dir: &Path, name: &str) -> String {
    fs::read_to_string(dir.join(DIRECTORY).join(name)).unwrap()
}

fn deletion() -> AdminEvent {
    let address = [10, 0, 0, 1].into();
    let client =
        Client { principal: "User:a".into(), address, listener: "L".into(), client_id: Some("x\ny".into()) };
    let mut event = AdminEvent::new(client, "DeleteTopics");
    event.add_item(json!({"topic": "t"}));
    event
}

fn login(result: Outcome, user: &str) -> AccessEvent {
    let (mechanism, address) = ("PLAIN".into(), [10, 0, 0, 1].into());
    AccessEvent::Login { result, user: clip(user), mechanism, address, listener: "L".into(), reason: None }
}

#[test]
fn an_admin_line_is_written_when_its_channel_closes() {
    let dir = tempfile::tempdir().unwrap();
    let (log, _) = log(dir.path());
    let _ = block_on(log.admin(5, &deletion()));
    let expected = concat!(
        r#"{"time_ms":5,"node_id":7,"event":"admin","principal":"User:a","address":"10.0.0.1","listener":"L","#,
        r#""client_id":"x\ny","api":"DeleteTopics","items":[{"topic":"t"}]}"#,
        "\n"
    );
    assert_eq!(read(dir.path(), "admin-00000001.jsonl"), expected);
}

#[test]
fn a_huge_admin_request_makes_a_bounded_line() {
    let mut request = deletion();
    (0..4_500).for_each(|_| request.add_item(json!({"settings": [{"name": "\x01".repeat(9_000)}]})));
    let line = event::line(1, 7, &request, None);
    assert!(line.len() < event::ITEMS_BYTES_MAX + 8_192, "{}", line.len());
    let line: Value = serde_json::from_slice(&line).unwrap();
    assert_eq!(line["items"][1]["settings"][0]["name"], "\x01".repeat(256));
    assert_eq!(line["omitted_items"], 4_501 - line["items"].as_array().unwrap().len());
}

#[test]
fn a_flood_of_failures_is_bounded_and_displaces_no_success() {
    let mut events = Aggregates::default();
    let users = 0..event::DISTINCT_MAX + 10;
    let dropped = users.filter(|user| !events.add(2, login(Outcome::Failure, &user.to_string()))).count();
    assert_eq!(dropped, 10);
    assert!(events.add(3, login(Outcome::Failure, "0")), "a known event is still counted");
    assert!([1, 4, 5].iter().all(|time_ms| events.add(*time_ms, login(Outcome::Success, &"é".repeat(999)))));
    let lines = events.into_lines(7);
    assert_eq!(lines.len(), event::DISTINCT_MAX + 1);
    let first: Value = serde_json::from_slice(&lines[0]).unwrap();
    assert_eq!(
        (&first["time_ms"], &first["result"], &first["count"]),
        (&json!(1), &json!("success"), &json!(3))
    );
    assert_eq!(first["user"], "é".repeat(128));
}

#[test]
fn a_stop_writes_pending_logins() {
    let dir = tempfile::tempdir().unwrap();
    let (log, _) = log(dir.path());
    log.access(1, login(Outcome::Success, "alice"));
    log.stop();
    assert!(read(dir.path(), "access-00000001.jsonl").contains(r#""user":"alice""#));
}

#[test]
fn an_unwritable_log_drops_lines_and_recovers() {
    let dir = tempfile::tempdir().unwrap();
    let (log, metrics) = log(dir.path());
    fs::write(dir.path().join(DIRECTORY), "not a directory").unwrap();
    let _ = block_on(log.admin(1, &deletion()));
    assert_eq!(metrics.audit_dropped_lines.get(), 1);
    fs::remove_file(dir.path().join(DIRECTORY)).unwrap();
    let _ = block_on(log.admin(2, &deletion()));
    assert_eq!(metrics.audit_dropped_lines.get(), 1);
    assert!(read(dir.path(), "admin-00000001.jsonl").starts_with(r#"{"time_ms":2,"#));
}

#[test]
fn files_rotate_between_lines_and_the_oldest_go() {
    let dir = tempfile::tempdir().unwrap();
    let lines = ["a\n", "b\n", "c\n", "d\n", "longer than a file\n", "e\n"].map(Vec::from);
    assert_eq!(series(dir.path(), "s", 5).append(&lines), 0);
    let kept = [2, 3, 4].map(|number| read(dir.path(), &format!("s-0000000{number}.jsonl")));
    assert_eq!(kept, ["c\nd\n", "longer than a file\n", "e\n"]);
    assert_eq!(fs::read_dir(dir.path().join(DIRECTORY)).unwrap().count(), 3);
}

#[test]
fn a_restart_continues_the_preallocated_file_after_a_torn_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit/s-00000001.jsonl");
    series(dir.path(), "s", 1 << 16).prepare();
    let file = fs::metadata(&path).unwrap();
    assert!(file.len() == 0 && file.blocks() * 512 >= 1 << 16);
    assert_eq!(fs::metadata(dir.path().join(DIRECTORY)).unwrap().mode() & 0o077, 0);
    fs::write(&path, "a\ntor").unwrap();
    series(dir.path(), "s", 1 << 16).append(&[b"b\n".into()]);
    assert_eq!(fs::read_to_string(&path).unwrap(), "a\ntor\nb\n");
}
