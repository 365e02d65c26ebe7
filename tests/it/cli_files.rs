//! The command line over the files of a data folder: doctor, dump and check.

use crate::cli::{column, done, fields, unheard};
use ringlog_tests::broker::{Start, folder};
use ringlog_tests::cli::run;
use ringlog_tests::files::{files, flip};
use serde_json::{Value, json};
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};

#[test]
fn the_doctor_names_a_fix_for_each_finding() {
    let data = folder();
    let place = data.path().join("not/there/yet");
    let ran = run(&["doctor", "--data-dir", place.to_str().unwrap(), "--json"]);
    let report = ran.json();
    let findings = report["findings"].as_array().unwrap();
    let checks = column(&report["findings"], "check");
    for due in
        ["kernel", "io_uring", "locked memory", "open files", "file system", "direct I/O", "disk flush"]
    {
        assert!(checks.contains(&json!(due)), "{due}: {report}");
    }
    for finding in findings {
        let is_ok = finding["level"] == "ok";
        assert_eq!(finding["fix"].is_null(), is_ok, "{finding}");
    }
    let level = |level: &str| findings.iter().filter(|f| f["level"] == level).count();
    assert_eq!(fields(&report, &["fails", "warnings"]), [level("fail"), level("warn")]);
    assert_eq!(ran.status, Some(i32::from(level("fail") > 0)));
    let memory = run(&["doctor", "--data-dir", "/dev/shm"]);
    assert!(memory.failed().contains("checks failed"), "{memory:?}");
    assert!(memory.out.contains("fail file system: it is not durable"), "{}", memory.out);
    assert!(!data.path().join("not").exists(), "it leaves nothing behind");
}

/// A stopped broker's folder with a partition of several segments, the sealed ones with their indexes.
fn stopped(data: &Path) -> Vec<PathBuf> {
    let broker = Start::new(data).shards(1).ready();
    done(broker.cli(&["topic", "create", "t", "--config", "segment.bytes=1048576"]));
    for number in 0..8 {
        let line = format!("{number}:{}\n", "x".repeat(400_000));
        done(broker.cli_fed(&["produce", "t", "--key-separator", ":"], &line));
    }
    broker.stop();
    let segments = files(&data.join("topics"), "log");
    assert_eq!(segments.len(), 4, "two records fit a segment");
    segments
}

fn dump(kind: &str, file: &Path, more: &[&str]) -> Vec<Value> {
    done(run(&[&["dump", kind, file.to_str().unwrap(), "--json"], more].concat())).json_lines()
}

fn of_type<'a>(lines: &'a [Value], kind: &str) -> Vec<&'a Value> {
    lines.iter().filter(|line| line["type"] == kind).collect()
}

/// A broker was started over this folder once, made the topic `t`, and was stopped.
fn dumps_of_metadata(data: &Path) {
    let raft = data.join("metadata/raft");
    let (log, snapshot) = (files(&raft, "log").pop().unwrap(), files(&raft, "snapshot").pop().unwrap());
    let number = |file: &Path| json!(file.file_stem().unwrap().to_str().unwrap().parse::<u64>().unwrap());
    let named = dump("metadata", &raft.join("current"), &[]);
    assert_eq!(
        fields(&named[0], &["type", "log", "snapshot"]),
        [json!("raft_current"), number(&log), number(&snapshot)]
    );
    let version = std::fs::read_to_string(data.join("VERSION")).unwrap();
    let lines = dump("metadata", &snapshot, &[]);
    let head = of_type(&lines, "raft_snapshot")[0];
    assert_eq!(fields(head, &["index", "voters", "learners"]), [json!(1), json!([1]), json!([])]);
    for id in [&head["cluster_id"], &head["directories"]["1"]] {
        assert!(version.contains(id.as_str().unwrap()), "{head}: {version}");
    }
    let lines = dump("metadata", &log, &[]);
    assert_eq!(fields(of_type(&lines, "raft_base")[0], &["index", "term"]), [1, 1]);
    let last =
        |kind: &str| of_type(&lines, kind).pop().unwrap_or_else(|| panic!("{kind}: {lines:?}")).clone();
    assert_eq!(last("raft_hard_state")["vote"], 1, "it voted for itself");
    let (commit, end) = (&last("raft_hard_state")["commit"], &last("raft_entry")["index"]);
    assert!(commit.as_u64() > Some(0) && commit.as_u64() <= end.as_u64(), "{commit} of {end} entries");
    assert!(last("raft_count")["count"].as_u64().is_some_and(|count| count > 0), "it was started");
    assert!(of_type(&lines, "damage").is_empty());
    let topic = of_type(&lines, "record").into_iter().find(|r| r["kind"] == "topic").unwrap();
    assert_eq!(topic["name"], "t");
    let text = done(run(&["dump", "metadata", log.to_str().unwrap()])).out;
    assert!(text.contains(" of term ") && text.contains("topic name=t "), "{text}");
}

#[test]
fn a_dump_shows_each_kind_of_file() {
    let data = folder();
    let segments = stopped(data.path());
    let lines = dump("segment", &segments[1], &["--records"]);
    let keys: Vec<_> = of_type(&lines, "record").iter().map(|record| record["key"].clone()).collect();
    assert_eq!(keys, ["2", "3"]);
    assert_eq!(fields(of_type(&lines, "end")[0], &["base_offset", "end_offset", "damaged_bytes"]), [2, 4, 0]);
    let lines = dump("index", &segments[1].with_extension("idx"), &[]);
    assert_eq!(fields(of_type(&lines, "index")[0], &["base_offset", "end_offset"]), [2, 4]);
    let checkpoint = files(&data.path().join("checkpoint"), "ckpt").pop().unwrap();
    let lines = dump("checkpoint", &checkpoint, &[]);
    let partition = of_type(&lines, "partition")[0];
    assert_eq!(partition["end_offset"], 8, "a clean stop leaves all of it in the checkpoint");
    assert_eq!(column(&partition["segments"], "base_offset"), [0, 2, 4, 6]);
    dumps_of_metadata(data.path());
    // The log of a broker that is killed still holds what it wrote; it can be dumped beside a running one too.
    let broker = Start::new(data.path()).shards(1).ready();
    done(broker.cli_fed(&["produce", "t", "--key-separator", ":"], "key:of the log\n"));
    let wal = files(&data.path().join("wal"), "wal").into_iter().next().unwrap();
    let lines = dump("wal", &wal, &["--records"]);
    assert_eq!(of_type(&lines, "head").len(), 1);
    assert!(of_type(&lines, "frame").iter().any(|frame| frame["kind"] == "append"), "{lines:?}");
    assert!(of_type(&lines, "record").iter().any(|r| r["value"] == "of the log"), "{lines:?}");
    broker.kill();
    // For people, and what is no such file.
    let text = done(run(&["dump", "segment", segments[0].to_str().unwrap()])).out;
    assert!(text.contains("batch offsets 0 to 0, 1 records"), "{text}");
    assert!(run(&["dump", "wal", "/nope"]).failed().contains("/nope is not a file"));
    let damaged = done(run(&["dump", "index", segments[0].to_str().unwrap(), "--json"])).json();
    assert_eq!(damaged["type"], "damage");
}

#[test]
fn dump_and_check_escape_control_characters() {
    const RAW: &str = "a\tb\u{1b}[2J\u{9b}\u{202e}";
    const ESCAPED: &str = r"a\tb\u{1b}[2J\u{9b}\u{202e}";
    let data = folder();
    let broker = Start::new(data.path()).shards(1).ready();
    done(broker.cli(&["topic", "create", "t"]));
    done(broker.cli_fed(&["produce", "t", "--key-separator", ":"], &format!("{RAW}:{RAW}\n")));
    broker.stop();
    let segment = files(&data.path().join("topics"), "log").pop().unwrap();
    let text = done(run(&["dump", "segment", segment.to_str().unwrap(), "--records"])).out;
    assert!(text.contains(&format!(r#"key "{ESCAPED}", value "{ESCAPED}""#)), "{text}");
    // The first file is a finding, the second a note.
    for name in [RAW.to_owned(), format!("{RAW}.tmp")] {
        std::fs::write(data.path().join(name), "").unwrap();
    }
    let check = ["check", "--data-dir", data.path().to_str().unwrap()];
    let text = run(&check).out;
    assert!(text.starts_with(&format!("{ESCAPED}: unexpected file")), "{text}");
    assert!(text.contains(&format!("note: {ESCAPED}.tmp ")), "{text}");
    assert_eq!(run(&[&check[..], &["--json"]].concat()).json()["findings"][0]["path"], RAW);
}

#[test]
fn a_check_finds_damage_and_repairs_what_it_is_told_to() {
    let data = folder();
    let segments = stopped(data.path());
    let check =
        |more: &[&str]| run(&[&["check", "--data-dir", data.path().to_str().unwrap()], more].concat());
    let whole = done(check(&["--json"])).json();
    assert_eq!(whole["notes"], json!([]), "the metadata know the topic, whose entry is the log's last");
    assert_eq!(
        fields(&whole, &["findings", "partitions", "segments", "batches"]),
        [json!([]), json!(1), json!(4), json!(8)]
    );
    assert!(done(check(&[])).out.ends_with("bytes: no problems found\n"));
    // The second batch of the second segment, offset 3; and an index.
    flip(&segments[1], 600_000);
    let damaged = std::fs::read(&segments[1]).unwrap();
    flip(&segments[0].with_extension("idx"), 20);
    let ran = check(&["--json"]);
    assert_eq!(ran.failed(), "2 findings: see the report on standard output");
    let found = ran.json();
    let finding = |repair: &str| {
        let found = found["findings"].as_array().unwrap().iter().find(|f| f["repair"] == repair);
        found.unwrap_or_else(|| panic!("{repair}: {}", ran.out)).clone()
    };
    let relative = |path: &Path| json!(path.strip_prefix(data.path()).unwrap());
    let cut = finding("truncate_partition");
    assert_eq!(cut["path"], relative(&segments[1]));
    assert!(cut["position"].as_u64().is_some_and(|at| (400_000..=600_000).contains(&at)), "{cut}");
    for (list, end) in [("touches", 4), ("repair_loses", 8)] {
        let offsets = fields(&cut[list][0], &["topic", "partition", "from_offset", "end_offset"]);
        assert_eq!(offsets, [json!("t"), json!(0), json!(3), json!(end)], "{list}: {cut}");
    }
    assert_eq!(finding("remove_index")["path"], relative(&segments[0].with_extension("idx")));
    let ran = check(&[]);
    assert!(
        ran.failed().contains("2 findings") && ran.out.contains("--accept-loss t/0 truncates"),
        "{}",
        ran.out
    );
    for offsets in ["affects: t/0 offset 3\n", "discards t/0 offsets 3 to 7\n"] {
        assert!(ran.out.contains(offsets), "{}", ran.out);
    }
    let status = unheard(&["check", "--data-dir", data.path().to_str().unwrap()]);
    assert_eq!(status, Some(1), "the findings are there, whoever reads them");
    // Only root can give files away, and only root could repair those of another user.
    let (lock, user) = (data.path().join("LOCK"), Some(ringlog_platform::owner::user()));
    if ringlog_tests::runner::is_root_or_skip() {
        chown(&lock, Some(65_534), None).unwrap();
        assert!(check(&["--repair"]).failed().contains("put `sudo -u '#65534'` before the command"));
        chown(&lock, user, None).unwrap();
        // A mount is often not the broker's own.
        chown(data.path(), Some(65_534), None).unwrap();
        assert!(check(&["--repair", "--accept-loss", "t/9"]).failed().contains("no partition t/9"));
        chown(data.path(), user, None).unwrap();
    }
    // Without a loss being accepted only the index is repaired.
    let ran = check(&["--repair", "--json"]);
    assert_eq!(ran.failed(), "1 finding: see the report on standard output");
    assert_eq!(ran.json()["repairs"].as_array().unwrap().len(), 1);
    assert!(check(&["--repair", "--accept-loss", "t/9"]).failed().contains("no partition t/9"));
    let ran = done(check(&["--repair", "--accept-loss", "t-0", "--json"])).json();
    assert_eq!(ran["left_after_repair"], json!([]));
    assert!(done(check(&[])).out.ends_with("bytes: no problems found\n"));
    let (kept_in, position) = (relative(&segments[1]), cut["position"].as_u64().unwrap());
    let kept_in = kept_in.as_str().unwrap().replace("topics/", "stray/damaged/").replace(".log", ".from-");
    let kept = std::fs::read(data.path().join(format!("{kept_in}{position}"))).unwrap();
    assert!(kept == damaged[position as usize..], "what was cut is kept as it was");
    let broker = Start::new(data.path()).ready();
    let kept = done(broker.cli(&["consume", "t", "--exit-at-end", "--format", "%k "])).out;
    assert_eq!(kept, "0 1 2 ");
    assert!(check(&[]).failed().contains("is in use by another ringlog process"));
    broker.stop();
    let none = run(&["check", "--data-dir", "/nope"]);
    assert!(
        none.failed()
            .contains("is not a Ringlog data directory (it has no VERSION or wal/): correct --data-dir")
    );
}
