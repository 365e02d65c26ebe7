//! Tests of the history, with samples of real histograms.

use super::*;
use crate::telemetry::report::{SlowRequest, Stall};
use crate::telemetry::requests::RequestTimes;
use ringlog_machine::base::latency::Trace;
use serde_json::{Value, json};
use uuid::Uuid;

/// The brokers' clocks are an hour ahead.
const SKEW_MS: i64 = 3_600_000;

#[derive(Default)]
struct Broker {
    times: RequestTimes,
    incarnation: Uuid,
}

impl Broker {
    fn serve(&self, count: usize, stage: Stage, ms: u64) -> &Broker {
        let mut trace = Trace::new(0);
        trace.mark(stage, ms * 1_000_000);
        trace.mark(Stage::Wait, (ms + 500) * 1_000_000);
        (0..count).for_each(|_| self.times.record(0, &trace));
        self
    }

    fn sample(&self, second: i64) -> Sample {
        Sample {
            incarnation: self.incarnation,
            uptime_ms: second as u64 * 1_000,
            wall_ms: second * 1_000 + SKEW_MS,
            apis: self.times.apis(&|_| Some("Produce"), false),
            ..Sample::default()
        }
    }

    fn report(&self, history: &mut History, id: i32, second: i64) {
        history.record(id, second * 1_000, Ok(self.sample(second)));
    }
}

fn explain(history: &History, seconds: Range<i64>) -> Value {
    history.window(0, 60, None).explain(&Area { seconds, bands: 0..usize::MAX })
}

fn columns(history: &History, now: i64, seconds: i64, key: &str) -> Value {
    let heatmap = history.window(now * 1_000, seconds, None).heatmap();
    heatmap["columns"].as_array().unwrap().iter().map(|column| column[key].clone()).collect()
}

fn ms(us: &Value) -> u64 {
    (us.as_f64().unwrap() / 1e3).round() as u64
}

#[test]
fn histograms_are_merged_and_not_percentiles() {
    let (mut history, fast, slow) = (History::default(), Broker::default(), Broker::default());
    fast.serve(500, Stage::Send, 900).report(&mut history, 1, 100);
    slow.report(&mut history, 2, 100);
    fast.serve(995, Stage::Append, 1).report(&mut history, 1, 101);
    assert_eq!(columns(&history, 101, 1, "second"), json!([99]), "one sample is still on its way");
    slow.serve(5, Stage::Sync, 10).report(&mut history, 2, 101);
    let period = &explain(&history, 100..101)["period"];
    assert_eq!((ms(&period["p99_us"]), ms(&period["max_us"])), (1, 10));
    assert_eq!(period["per_second"], 1_000.0);
    let cells = &columns(&history, 101, 1, "cells")[0];
    assert_eq!(
        json!([cells[0][1], cells[0][2], cells[1][1], cells[1][2]]),
        json!([995, "append", 5, "sync"])
    );
    assert_eq!(ms(&history.window(101_000, 1, Some(2)).heatmap()["columns"][0]["p99_us"]), 10);
}

#[test]
fn a_restart_or_a_failure_is_missing_and_an_idle_second_is_not() {
    let (mut history, broker) = (History::default(), Broker::default());
    broker.report(&mut history, 1, 100);
    broker.report(&mut history, 1, 101);
    history.record(1, 102_000, Err("refused".into()));
    assert_eq!(history.window(102_000, 1, None).heatmap()["brokers"][0]["error"], "refused");
    // Its uptime and counts are higher than before, so only the incarnation reveals the restart.
    let restarted = Broker { incarnation: Uuid::max(), ..Broker::default() };
    restarted.serve(9, Stage::Sync, 1).report(&mut history, 1, 103);
    restarted.serve(2, Stage::Sync, 1).report(&mut history, 1, 104);
    assert_eq!(columns(&history, 104, 5, "missing"), json!([[], [], [1], [1], []]));
    assert_eq!(columns(&history, 104, 5, "is_sampled"), json!([false, true, false, false, true]));
    assert_eq!(explain(&history, 0..200)["count"], 2);
    assert_eq!(explain(&history, 101..103)["period"]["per_second"], Value::Null);
}

#[test]
fn a_late_or_repeated_sample_loses_no_requests_but_a_long_gap_is_no_spike() {
    let (mut history, broker) = (History::default(), Broker::default());
    for second in [100, 103, 103, 104, 160] {
        broker.serve(4, Stage::Socket, 1).report(&mut history, 1, second);
    }
    let period = &explain(&history, 0..200)["period"];
    assert_eq!(json!([period["count"], period["per_second"]]), json!([12, 3.0]));
}

#[test]
fn one_slow_second_changes_the_explanation() {
    let (mut history, broker) = (History::default(), Broker::default());
    let tail = |history: &History, now: i64| {
        let window = history.window(now * 1_000, 60, None);
        window.explain(&window.recent_tail())
    };
    (100..=120).for_each(|second| broker.serve(100, Stage::Append, 1).report(&mut history, 1, second));
    assert_eq!(tail(&history, 120)["cause"], Value::Null);
    broker.serve(20, Stage::Sync, 50).report(&mut history, 1, 121);
    assert_eq!(tail(&history, 150)["period"]["count"], 2_020, "without recent requests, the whole window");
    let slow = tail(&history, 121);
    assert_eq!((ms(&slow["mean_us"]), &slow["cause"]["text"]), (50, &json!("The disk is slow or busy.")));
}

#[test]
fn requests_and_stalls_that_are_published_late_go_to_their_own_second() {
    let (mut history, broker) = (History::default(), Broker::default());
    (100..=101).for_each(|second| broker.serve(9, Stage::Replicate, 40).report(&mut history, 1, second));
    let at_ms = 100_500 + SKEW_MS;
    let request = json!({
        "at_ms": at_ms, "api": "", "client": "", "bytes": 1, "last_replica": 3, "total_us": 4e4, "stages_us": [],
    });
    let request: SlowRequest = serde_json::from_value(request).unwrap();
    let slowest = vec![SampledRequest { shard: 0, request, background: Vec::new() }; 9];
    history.record(1, 102_000, Ok(Sample { slowest, ..broker.sample(102) }));
    let area = explain(&history, 100..101);
    assert_eq!(area["slowest"].as_array().unwrap().len(), REQUESTS_KEPT);
    assert_eq!(area["slowest"][0]["request"]["at_ms"], 100_500);
    assert!(area["cause"]["text"].as_str().unwrap().contains("broker 3"));
    let faster = history.window(0, 60, None).explain(&Area { seconds: 100..101, bands: 0..40 });
    assert_eq!(faster["slowest"], json!([]));

    for (second, us, is_cause) in [(103, 2_000, false), (104, 38_000, true)] {
        let stall = json!({"at_ms": at_ms, "us": us, "doing": "", "causes_us": [["steal", us]],
            "major_faults": 0, "preemptions": 1, "commits_out": 0});
        let stall: Stall = serde_json::from_value(stall).unwrap();
        let stalls = vec![SampledStall { shard: 0, stall }];
        history.record(1, second * 1_000, Ok(Sample { stalls, ..broker.sample(second) }));
        assert_eq!(
            explain(&history, 100..101)["cause"]["text"].as_str().unwrap().contains("hypervisor"),
            is_cause
        );
    }
}

#[test]
fn background_work_appears_in_the_second_in_which_it_ran() {
    let (mut history, broker) = (History::default(), Broker::default());
    for (second, total) in [(100, 1), (101, 1), (102, 2)] {
        let io = vec![ClassReport {
            class: "copy".into(),
            busy_ns: total * 250_000_000,
            ..ClassReport::default()
        }];
        let events = [("isr_shrinks".to_owned(), total)].into();
        history.record(1, second * 1_000, Ok(Sample { io, events, ..broker.sample(second) }));
    }
    assert_eq!(columns(&history, 102, 2, "background"), json!([{}, {"copy": 0.25}]));
    assert_eq!(columns(&history, 102, 2, "events"), json!([{}, {"isr_shrinks": 1}]));
}

#[test]
fn ten_minutes_are_kept_in_order_even_if_the_clock_is_set_back() {
    let (mut history, broker) = (History::default(), Broker::default());
    (1_000..=1_700).for_each(|second| broker.report(&mut history, 1, second));
    assert_eq!(history.tracks[&1].intervals.len(), 600);
    let seconds = columns(&history, 1_700, i64::MAX, "second");
    assert_eq!(seconds, (1_100..1_700).step_by(4).collect::<Value>());
    assert_eq!(explain(&history, Range { start: i64::MAX, end: i64::MIN })["count"], 0);
    history.record(1, 1_500_000, Ok(broker.sample(1_701)));
    assert!(history.tracks[&1].ends_with(1_499));
}

#[test]
fn a_pause_explains_the_requests_of_its_broker_and_those_that_waited_for_it() {
    for (stage, paused, paused_ms, expected) in [
        (Stage::Sync, 1, 200, "broker 1 was paused"),
        (Stage::Sync, 1, 20, "disk is slow"),
        (Stage::Sync, 3, 200, "disk is slow"),
        (Stage::Replicate, 3, 200, "broker 3 was paused"),
        (Stage::Replicate, 2, 200, "disk or network of broker 3"),
    ] {
        let (mut history, leader, idle) = (History::default(), Broker::default(), Broker::default());
        (1..=3).for_each(|id| idle.report(&mut history, id, 100));
        let request = json!({
            "at_ms": 100_500 + SKEW_MS, "api": "", "client": "", "bytes": 1, "last_replica": 3, "total_us": 2e5, "stages_us": [],
        });
        let request: SlowRequest = serde_json::from_value(request).unwrap();
        let slowest = vec![SampledRequest { shard: 0, request, background: Vec::new() }; 3];
        history.record(1, 101_000, Ok(Sample { slowest, ..leader.serve(9, stage, 200).sample(101) }));
        // The pause is counted one sample after the requests.
        let broker = if paused == 1 { &leader } else { &idle };
        history.record(paused, 102_000, Ok(Sample { paused_ms, ..broker.sample(102) }));
        let cause = explain(&history, 100..101)["cause"]["text"].to_string();
        assert!(cause.contains(expected), "{cause} lacks {expected}");
    }
}

#[test]
fn a_late_client_continues_the_history_of_a_broker_on_its_own_clock() {
    let (mut own, mut late, broker) = (History::default(), History::default(), Broker::default());
    for (second, ms) in [(100, 1), (101, 900), (102, 1)] {
        own.record(1, second * 1_000 + SKEW_MS, Ok(broker.serve(1, Stage::Sync, ms).sample(second)));
    }
    let sample = Sample { past: own.past(1), ..broker.serve(1, Stage::Sync, 1).sample(103) };
    late.record(1, 103_000, Ok(serde_json::from_value(json!(sample)).unwrap()));
    late.record(2, 103_000, Err("it is down".to_owned()));
    assert_eq!(ms(&explain(&late, 100..101)["mean_us"]), 900);
    assert_eq!(explain(&late, 0..200)["count"], 3);
    assert_eq!(columns(&late, 103, 4, "missing"), json!([[], [2], [2], [2]]));
}
