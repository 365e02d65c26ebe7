//! Oversized files and lines are refused with the limit that they exceed, and errors shorten what they quote.

use std::fs::{self, File};
use std::process::Command;

use crate::cli::done;
use ringlog_tests::broker::{Start, binary, folder};
use ringlog_tests::cli::run;

/// Runs a shell command in which `$0` is the binary, with 3 GB of address space. Returns the error of its failure.
#[track_caller]
fn refusal(script: &str) -> String {
    let script = format!("ulimit -v 3000000; {script}");
    let output = Command::new("sh").args(["-c", &script]).arg(binary()).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{script}: {error:.500}");
    error
}

#[test]
fn an_oversized_file_is_refused_with_its_limit() {
    let dir = folder();
    let broker = Start::new(&dir.path().join("data")).ready();
    let (huge, list) = (dir.path().join("huge"), dir.path().join("list.yaml"));
    File::create(&huge).unwrap().set_len(4 << 30).unwrap();
    fs::write(&list, format!("[{}]", "a,".repeat(30 << 20))).unwrap();
    for (arguments, limit) in [
        ("apply HUGE -b BROKER", "64 MiB"),
        ("apply - -b BROKER < HUGE", "64 MiB"),
        ("apply LIST -b BROKER", "4 million words"),
        ("latency plot HUGE", "1024 MiB"),
        ("latency plot /dev/zero", "1024 MiB"),
        ("dump checkpoint HUGE", "1024 MiB"),
        ("topic list -b BROKER --tls-ca HUGE", "4 MiB"),
        ("topic list -b BROKER --command-config HUGE", "1 MiB"),
        ("topic list -b BROKER --sasl-user a --sasl-password-file HUGE", "1 MiB"),
        ("produce t -b BROKER < HUGE", "256 MiB"),
        ("produce t -b BROKER --raw < HUGE", "256 MiB"),
    ] {
        let arguments = arguments
            .replace("BROKER", &broker.address)
            .replace("HUGE", huge.to_str().unwrap())
            .replace("LIST", list.to_str().unwrap());
        let error = refusal(&format!("exec \"$0\" {arguments}"));
        assert!(error.contains(&format!("the limit of {limit}")), "{arguments}: {error}");
    }
}

#[test]
fn a_record_that_fits_no_request_is_refused_before_it_is_sent() {
    let data = folder();
    let broker = Start::new(data.path()).set("socket.request.max.bytes", "2000000").ready();
    done(broker.cli(&["topic", "create", "t", "--config", "max.message.bytes=3000000"]));
    let lines = format!("a\n{}\n", "x".repeat(2_000_000));
    for acks in ["--acks=all", "--acks=0"] {
        let ran = broker.cli_fed(&["produce", "t", acks], &lines);
        let parts = ["line 2: ", "socket.request.max.bytes limits to 2000000", "1 record was already"];
        assert!(parts.iter().all(|part| ran.failed().contains(part)), "{ran:?}");
    }
    done(broker.cli_fed(&["produce", "t", "-z", "zstd"], &lines));
    let many = format!("{}\n", "x".repeat(100_000)).repeat(50);
    done(broker.cli_fed(&["produce", "t", "--batch-bytes", "10MB"], &many));
}

#[test]
fn errors_shorten_the_input_that_they_quote() {
    let data = folder();
    let (broker, long) = (Start::new(data.path()).ready(), "é".repeat(50_000));
    for (ran, end) in [
        (
            broker.cli_fed(&["produce", "t", "--format=json"], &format!("{{\"{long}\":1}}")),
            "omit --format json",
        ),
        (broker.cli_fed(&["apply", "-", "--json"], &format!("? {long}\n: 1")), "the keys here are"),
        (run(&["produce", "t", "--batch-bytes", &long]), "is not a size"),
    ] {
        assert!(ran.out.len() + ran.err.len() < 2_500, "{:.500}", ran.err);
        assert!(ran.err.contains("bytes omitted]") && ran.err.contains(end), "{ran:?}");
    }
}
