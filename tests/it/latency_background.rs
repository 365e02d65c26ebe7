//! `ringlog latency` and `/metrics` name the background I/O that was at the device.

use kafka_protocol::messages::FetchRequest;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::{Running, run};
use ringlog_tests::client::frame;
use ringlog_tests::requests::{FETCH, fetch, record};
use serde_json::{Value, json};
use std::time::Duration;

fn metric(broker: &Broker, name: &str, class: &str) -> f64 {
    broker.metric(&format!("ringlog_{name}{{class=\"{class}\"}}"))
}

fn latency(broker: &Broker, args: &[&str]) -> String {
    run(&[&["latency", "--http", &broker.http], args].concat()).done().out
}

/// Makes a fetch slow by withholding its last byte during `meanwhile`.
fn slow_fetch(broker: &Broker, meanwhile: impl FnOnce()) {
    let mut client = broker.client();
    let request = frame(&fetch(0, 0, &[("t", 1, 0)]), FETCH, 1);
    let (head, last) = request.split_at(request.len() - 1);
    client.send_raw(head).expect("the broker is running");
    std::thread::sleep(Duration::from_millis(50));
    meanwhile();
    client.send_raw(last).expect("the broker is running");
    client.receive::<FetchRequest>(FETCH, 1);
}

/// Whether `--slowest` lists a fetch whose classes match.
fn lists_fetch(broker: &Broker, matches: impl Fn(&[Value]) -> bool) -> bool {
    let all: Vec<Value> = serde_json::from_str(&latency(broker, &["--slowest", "--json"])).expect("a list");
    all.iter().any(|slow| slow["api"] == "Fetch" && matches(slow["background"].as_array().expect("a list")))
}

#[test]
fn a_flush_is_named_in_slow_requests_intervals_metrics_and_plots() {
    let (data, out) = (folder(), folder());
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 2, &[]);
    let [log, plot] = ["a.hlog", "a.svg"].map(|name| out.path().join(name).display().to_string());
    let recording =
        Running::start(&["latency", "--http", &broker.http, "--interval=200ms", "--record", &log]);
    recording.wait_out("no request");
    eventually("a request is attributed to a flush", || {
        slow_fetch(&broker, || {
            let before = metric(&broker, "io_bytes_total", "flush");
            eventually("records are flushed", || {
                (0..16).for_each(|_| assert_eq!(client.produce("t", 0, record(&[7; 32 << 10])).0, 0));
                metric(&broker, "io_bytes_total", "flush") > before
            });
        });
        lists_fetch(&broker, |classes| classes.contains(&json!("flush")))
    });
    assert!(
        latency(&broker, &["--slowest"]).lines().any(|row| row.contains("Fetch") && row.contains("flush"))
    );
    for name in ["io_busy_seconds_total", "slow_requests_total"] {
        assert!(metric(&broker, name, "flush") > 0.0, "{name}");
    }
    for name in [
        "io_bytes_total",
        "io_busy_seconds_total",
        "io_wait_seconds_total",
        "io_debt_ratio",
        "slow_requests_total",
    ] {
        assert_eq!(metric(&broker, name, "copy"), 0.0, "{name}");
    }
    let total: Value = serde_json::from_str(&latency(&broker, &["--since-start", "--json"])).unwrap();
    assert_eq!((&total["background"][0], &total["io"][0]["class"]), (&json!("flush"), &json!("flush")));
    assert!(total["io"][0]["bytes"].as_u64() > Some(0), "{total}");

    recording.wait_out("background I/O: flush");
    recording.interrupt();
    let _ = recording.end().done();
    let _ = run(&["latency", "plot", &log, "--out", &plot]).done();
    let svg = std::fs::read_to_string(plot).unwrap();
    assert!(svg.contains("\nflush\n") && svg.contains("\nnone\n") && !svg.contains("\ncopy\n"), "{svg}");
    broker.stop();
}

#[test]
fn a_slow_request_without_background_io_is_attributed_to_none() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    broker.client().create_topic("t", 2, &[]);
    eventually("the start's background I/O has ended", || {
        latency(&broker, &["--duration=300ms"]).contains("background I/O: none")
    });
    let before = metric(&broker, "slow_requests_total", "none");
    eventually("a request is attributed to no class", || {
        slow_fetch(&broker, || ());
        lists_fetch(&broker, <[Value]>::is_empty) && metric(&broker, "slow_requests_total", "none") > before
    });
    assert!(
        latency(&broker, &["--slowest"]).lines().any(|row| row.contains("Fetch") && row.contains(" none "))
    );
    broker.stop();
}
