//! The schema registry.

mod access;
mod api;
mod contracts;
mod faults;
mod formats;
mod names;
mod operations;
mod produce;
mod secured;
mod topic;

use ringlog_tests::broker::{Broker, Start};
use ringlog_tests::registry::Registry;
use serde_json::{Value, json};
use std::path::Path;

const NO_BODY: &Value = &Value::Null;
const LIFT: &str = "cluster config set ringlog.topic.policy.unprotected.topics=_schemas";

fn start(data: &Path) -> Start {
    Start::new(data)
        .shards(1)
        .set("transaction.state.log.num.partitions", 1)
        .set("offsets.topic.num.partitions", 1)
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

#[track_caller]
fn cli(broker: &Broker, line: &str) -> String {
    broker.cli(&words(line)).done().out
}

/// The request for an Avro record with these fields.
fn record(fields: &Value) -> Value {
    json!({"schema": json!({"type": "record", "name": "Order", "fields": fields}).to_string()})
}

/// Compatible schemas that differ only in a default.
fn numbered(number: usize) -> Value {
    record(&json!([{"name": "total", "type": "int", "default": number}]))
}

fn register(registry: &Registry, subject: &str, schema: &Value) -> Value {
    registry.call(&format!("POST /subjects/{subject}/versions"), schema)
}

#[track_caller]
fn assert_error(reply: &Value, code: u32, cause: &str) {
    assert!(reply["error_code"] == code && reply["message"].to_string().contains(cause), "{cause}: {reply}");
}

/// Runs lines of the form `METHOD PATH [BODY] => EXPECTED`. A number as the body stands for [`numbered`]. `!CODE` expects an
/// error, and an object expects at least its fields.
#[track_caller]
fn expect(call: &dyn Fn(&str, &Value) -> Value, script: &str) {
    for line in script.trim().lines().map(str::trim) {
        let (request, expected) = line.split_once(" => ").unwrap();
        let parts: Vec<_> = request.splitn(3, ' ').collect();
        let body = parts.get(2).map(|it| it.parse().map_or_else(|_| it.parse().unwrap(), numbered));
        let reply = call(&parts[..2].join(" "), &body.unwrap_or_default());
        let is_met = match expected.trim_start_matches('!').parse::<Value>().unwrap() {
            code if expected.starts_with('!') => reply["error_code"] == code,
            Value::Object(fields) => {
                reply["error_code"].is_null() && fields.iter().all(|(name, it)| reply[name] == *it)
            }
            other => reply == other,
        };
        assert!(is_met, "{line}, but it is {reply}");
    }
}

#[track_caller]
fn script(registry: &Registry, script: &str) {
    expect(&|request, body| registry.call(request, body), script);
}
