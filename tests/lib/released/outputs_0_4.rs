//! Exit codes, JSON keys and registry routes that release 0.4.0 added. They run on its recorded single broker.

use super::contents::Lines;
use super::fixture::{Opened, utf8};
use super::outputs::{add, keys, with_json};
use super::registry;
use crate::broker::folder;
use crate::cli::run;
use serde_json::Value;

const CLIENT_COMMANDS: &[&str] = &[
    "group list --type streams",
    "group describe counters --members",
    "topic describe majority",
    "disk scrub",
    "disk scrub 9",
    "remote take-over --yes",
];
/// Run in this order. `FILE` stands for an Avro schema that is not compatible with `orders-value`.
const SCHEMA_COMMANDS: &[&str] = &[
    "schema list --deleted",
    "schema list orders-value",
    "schema get payments-value",
    "schema get --id 1",
    "schema get missing",
    "schema check orders-value FILE",
    "schema register orders-value FILE",
    "schema register names FILE",
    "schema check names FILE",
    "schema compatibility",
    "schema compatibility names --set none",
    "schema compatibility names --reset",
    "schema delete names --version 1",
    "schema delete missing",
    "schema delete missing --if-exists",
];
const REGISTRY_ROUTES: &[&str] = &[
    "/config",
    "/mode",
    "/schemas",
    "/schemas/types",
    "/schemas/ids/2",
    "/schemas/ids/2/versions",
    "/schemas/ids/99",
    "/subjects/payments-value/versions/latest",
    "/subjects/missing/versions",
];

pub(super) fn collect(opened: &Opened, lines: &mut Lines) {
    for command in CLIENT_COMMANDS {
        add(command, &opened.cluster.broker(1).cli(&with_json(command, &[])), lines);
    }
    let (registry, scratch) = (registry::start(&opened.cluster), folder());
    for route in REGISTRY_ROUTES {
        let body = registry.call(&format!("GET {route}"), &Value::Null);
        lines.insert(format!("registry {route} {}", body["error_code"].as_u64().unwrap_or(200)));
        keys(&format!("registry {route} "), &body, lines);
    }
    let file = scratch.path().join("name.avsc");
    std::fs::write(&file, r#""string""#).expect("the schema can be written");
    for command in SCHEMA_COMMANDS {
        let words = with_json(command, &["--schema-registry", &registry.url]);
        let words: Vec<&str> =
            words.into_iter().map(|word| if word == "FILE" { utf8(&file) } else { word }).collect();
        add(command, &run(&words), lines);
    }
    registry.stop();
}
