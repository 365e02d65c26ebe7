//! `ringlog latency` against a broker: what it tells is what happened.

use crate::cluster::commit;
use kafka_protocol::messages::FetchRequest;
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::cli::{Running, measured, run};
use ringlog_tests::requests::{FETCH, fetch, record};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const REQUESTS: u64 = 40;

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_else(|| panic!("{value} is a number"))
}

#[test]
fn the_time_of_requests_is_told_by_stage() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    (0..REQUESTS).for_each(|_| assert_eq!(client.produce("t", 0, record(b"x")).0, 0));
    let asked = ["latency", "--http", &broker.http, "--json"];
    // The last answer is counted once the socket has it: a moment after the client has read it.
    eventually("all requests are counted", || {
        let told = run(&[&asked[..], &["--since-start"]].concat()).done().json();
        let apis = told["apis"].as_array().expect("a list").clone();
        let Some(produce) = apis.iter().find(|api| api["api"] == "Produce") else { return false };
        let stages = produce["stages"].as_array().expect("a list");
        let sum: f64 = stages.iter().map(|stage| number(&stage["sum_us"])).sum();
        assert!((sum - number(&produce["sum_us"])).abs() < 0.01, "the stages are the whole: {produce}");
        let sync = stages.iter().find(|stage| stage["stage"] == "sync").expect("records were synced");
        assert!(number(&sync["p50_us"]) > 0.0);
        let entries = apis.iter().find(|api| api["api"] == "(raft)").expect("a topic was created");
        assert_eq!(entries["stages"][0]["stage"], "sync", "the log of the metadata is synced");
        produce["requests"] == REQUESTS
    });
    eventually("the slowest are named", || {
        let slowest = run(&[&asked[..], &["--slowest"]].concat()).done().json();
        let is_it = |slow: &&Value| slow["api"] == "Produce" && slow["partition"] == "t/0";
        let Some(slow) = slowest.as_array().and_then(|all| all.iter().find(is_it)) else { return false };
        let stages = slow["stages_us"].as_array().expect("a list");
        let sum: f64 = stages.iter().map(|stage| number(&stage[1])).sum();
        assert!((sum - number(&slow["total_us"])).abs() < 0.01, "{slow}");
        true
    });
    let table = run(&["latency", "--http", &broker.http, "--since-start"]).done().out;
    assert!(table.contains("Produce") && table.contains("sync"), "{table}");
    let (_, metrics) = broker.get("/metrics");
    assert!(metrics.contains("ringlog_request_seconds_count{api=\"(raft)\"}"), "{metrics}");
    let wanted = format!("ringlog_request_seconds_count{{api=\"Produce\"}} {REQUESTS}");
    assert!(metrics.lines().any(|line| line == wanted), "{wanted} in {metrics}");
    broker.stop();
    let gone = run(&["latency", "--http", "127.0.0.1:1"]);
    assert!(gone.failed().contains("--http"), "it says what to do");
}

/// What the requests of an API took since the broker started, and what each stage of them did, us.
pub(crate) fn times(http: &str, api: &str) -> Option<(f64, BTreeMap<String, f64>)> {
    let told = run(&["latency", "--http", http, "--since-start", "--json"]).done().json();
    let one = told["apis"].as_array().expect("a list").iter().find(|one| one["api"] == api)?;
    let stages = one["stages"].as_array().expect("a list").iter();
    let stage =
        |stage: &Value| (stage["stage"].as_str().expect("a name").to_owned(), number(&stage["sum_us"]));
    Some((number(&one["sum_us"]), stages.map(stage).collect()))
}

#[test]
fn what_a_group_writes_has_stages_and_what_was_waited_for_counts_apart() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    client.find_coordinator("g");
    assert_eq!(client.call(&commit("g", 5), 7).topics[0].partitions[0].error_code, 0);
    // Nothing comes: it is answered when its time is over.
    assert_eq!(client.call(&fetch(300, 1, &[("t", 0, 0)]), FETCH).error_code, 0);
    eventually("both are counted", || {
        let Some((_, stages)) = times(&broker.http, "OffsetCommit") else { return false };
        assert!(stages["sync"] > 0.0, "{stages:?}");
        let Some((fetched, mut stages)) = times(&broker.http, "Fetch") else { return false };
        let waited = stages.remove("wait").expect("it waited");
        assert!(waited > 200_000.0, "{waited} us");
        assert!((stages.values().sum::<f64>() - fetched).abs() < 0.01, "{stages:?} are {fetched}");
        true
    });
    broker.stop();
}

#[test]
fn what_is_recorded_can_be_drawn() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let [log, other, picture, bitmap] =
        ["a.hdr", "b.hdr", "both.svg", "a.png"].map(|name| data.path().join(name));
    let [log, other, picture, bitmap] =
        [&log, &other, &picture, &bitmap].map(|path| path.to_str().expect("a path of the test"));
    let recording = Running::start(&["latency", "--http", &broker.http, "--interval=300ms", "--record", log]);
    recording.wait_out("no request");
    let load = ["bench", "produce", "--bootstrap", &broker.address, "--rate=200/s", "--warmup=0s"];
    let _ =
        measured(|seconds| run(&[&load[..], &["--hdr", other, &format!("--duration={seconds}s")]].concat()))
            .done();
    recording.wait_out("Produce");
    recording.interrupt();
    let _ = recording.end().done();
    assert_eq!(run(&["latency", "plot", log, other, "--out", picture]).done().out.trim(), picture);
    let drawn = std::fs::read_to_string(picture).expect("it was drawn");
    for text in [
        "Request latency",
        "a: Produce",
        "a: Requests served by broker 1",
        "b: produce to ringlog-bench",
        "p50",
        "p99",
        "sync",
    ] {
        assert!(drawn.contains(text), "{text} is in the picture");
    }
    let _ = run(&["latency", "plot", log, "--out", picture]).done();
    let drawn = std::fs::read_to_string(picture).expect("it was drawn");
    assert!(drawn.contains("Produce latency at "), "the default title names the workload: {drawn}");
    let _ = run(&["latency", "plot", log, "--out", picture, "--title", "<a> & \x1b[2J\n"]).done();
    let drawn = std::fs::read_to_string(picture).expect("it was drawn");
    assert!(drawn.contains(r"&lt;a&gt; &amp; \u{1b}[2J\n"), "the title is escaped: {drawn}");
    let _ = run(&["latency", "plot", log, "--out", bitmap]).done();
    assert!(std::fs::read(bitmap).expect("it was drawn").starts_with(b"\x89PNG"));
    assert!(run(&["latency", "plot", log, "--out", "a.gif"]).misused().contains(".png"));
    assert!(
        run(&["latency", "plot", log, "--api", "Nothing"]).failed().contains("Produce"),
        "it says what there is"
    );
    broker.stop();
}

#[test]
fn client_ids_are_escaped_on_the_terminal() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    // ApiVersions v0: API key, version and correlation id, then the client id.
    let id = b"a\x1b[2J\nb";
    let request = [&[0, 18, 0, 0, 0, 0, 0, 1, 0, id.len() as u8][..], id].concat();
    let frame = [&(request.len() as u32).to_be_bytes()[..], &request].concat();
    client.send_raw(&frame).expect("the broker is running");
    eventually("the request is listed", || {
        let table = run(&["latency", "--http", &broker.http, "--slowest"]).done().out;
        assert!(!table.contains('\x1b'), "{table:?}");
        table.contains(r"a\u{1b}[2J\nb")
    });
    broker.stop();
}

/// The whole process stands still, as where other programs take its core.
#[test]
fn a_shard_that_stood_still_says_so() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    eventually("the stall is told", || {
        // Only a shard that has work notices.
        assert_eq!(client.produce("t", 0, record(b"x")).0, 0);
        broker.signal("STOP");
        std::thread::sleep(std::time::Duration::from_millis(100));
        broker.signal("CONT");
        let told = run(&["latency", "--http", &broker.http, "--stalls", "--json"]).done().json();
        told.as_array().expect("a list").iter().any(|one| one["stall"]["us"].as_u64() >= Some(50_000))
    });
    broker.stop();
}

#[test]
fn a_request_sent_during_a_stop_has_waited_in_the_socket() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    // A stop can take effect late, and the kernel starts to timestamp packets a moment after it is first asked to.
    eventually("`socket` is the largest stage of a request that was sent during a stop", || {
        broker.signal("STOP");
        let id = client.send(&fetch(0, 0, &[("t", 0, 0)]), FETCH);
        std::thread::sleep(std::time::Duration::from_millis(200));
        broker.signal("CONT");
        client.receive::<FetchRequest>(FETCH, id);
        let slowest = run(&["latency", "--http", &broker.http, "--slowest", "--json"]).done().json();
        slowest.as_array().expect("a list").iter().filter(|slow| slow["api"] == "Fetch").any(|slow| {
            let stages = slow["stages_us"].as_array().expect("a list");
            let sum: f64 = stages.iter().map(|stage| number(&stage[1])).sum();
            assert!((sum - number(&slow["total_us"])).abs() < 0.01, "{slow}");
            let largest = stages.iter().max_by(|a, b| number(&a[1]).total_cmp(&number(&b[1])));
            largest.is_some_and(|stage| stage[0] == "socket" && number(&stage[1]) >= 200_000.0)
        })
    });
    let (_, metrics) = broker.get("/metrics");
    assert!(
        metrics.contains(r#"ringlog_request_stage_seconds_count{api="Fetch",stage="socket"}"#),
        "{metrics}"
    );
    broker.stop();
}

#[test]
fn a_polling_client_gets_each_slow_request_once() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let (mut producer, mut viewer) = (broker.client(), broker.client());
    let mut describe = |query: Value| {
        let response = crate::export::call_raw(&mut viewer, 20_010, query.to_string().as_bytes());
        serde_json::from_slice::<Value>(&response).unwrap()["Ok"].take()
    };
    producer.create_topic("t", 1, &[]);
    assert_eq!(producer.produce("t", 0, record(b"x")).0, 0);
    let mut sample = json!({"uptime_ms": 0});
    eventually("the request is published", || {
        sample = describe(json!({"api": "Produce", "since_ms": sample["uptime_ms"]}));
        sample["slowest"] != json!([])
    });
    assert_eq!(sample["slowest"][0]["request"]["partition"], "t/0");
    for since_ms in [&sample["uptime_ms"], &json!(u64::MAX)] {
        assert_eq!(describe(json!({"api": "Produce", "since_ms": since_ms}))["slowest"], json!([]));
    }
    let all = describe(json!({}));
    assert_eq!(all["incarnation"], sample["incarnation"]);
    assert!(all["apis"][1]["stages"][0].is_array(), "{all}");
    assert_eq!(describe(json!({"shard": 999}))["apis"], json!([]));
    broker.stop();
}

#[test]
fn the_time_of_a_search_is_a_requested_wait() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, record(b"x")).0, 0);
    assert_eq!(broker.cli(&["search", "t", "--contains", "x", "--format", "%o"]).done().out, "0");
    let mut stages = Value::Null;
    eventually("the search is published", || {
        let response =
            crate::export::call_raw(&mut client, 20_010, br#"{"api":"SearchRecords","since_ms":0}"#);
        let sample: Value = serde_json::from_slice(&response).unwrap();
        stages = sample["Ok"]["slowest"][0]["request"]["stages_us"].clone();
        !stages.is_null()
    });
    assert!(stages.to_string().contains("wait") && !stages.to_string().contains("work"), "{stages}");
}
