//! The data of the schema registry, which releases store from 0.4.0 on.

use crate::cluster::Cluster;
use crate::registry::Registry;
use serde_json::{Value, json};

/// The registry's topic. Each start of a registry can append to it.
pub(super) const TOPIC: &str = "_schemas";
const MONEY: &str = r#"syntax = "proto3"; message Money { int64 cents = 1; }"#;
const PAYMENT: &str = r#"syntax = "proto3"; import "money.proto"; message Payment { Money sum = 1; }"#;

/// Starts a registry for the cluster.
pub(super) fn start(cluster: &Cluster) -> Registry {
    Registry::start(&cluster.broker(1).address, &[])
}

/// Version `round + 1` of the subject `orders-value`. Each version adds an optional field.
fn order(round: i32) -> Value {
    let fields: Vec<Value> =
        (0..=round).map(|index| json!({"name": format!("f{index}"), "type": "int", "default": 0})).collect();
    json!({"type": "record", "name": "Order", "fields": fields})
}

fn register(registry: &Registry, subject: &str, body: &Value) {
    let response = registry.call(&format!("POST /subjects/{subject}/versions"), body);
    assert!(response["id"].is_i64(), "{subject}: {response}");
}

/// Registers a schema with a reference, deletes a subject and sets a compatibility level. The ids are 1 to 3.
pub(super) fn create(cluster: &Cluster) {
    let registry = start(cluster);
    register(&registry, "money", &json!({"schemaType": "PROTOBUF", "schema": MONEY}));
    let references = json!([{"name": "money.proto", "subject": "money", "version": 1}]);
    let payment = json!({"schemaType": "PROTOBUF", "schema": PAYMENT, "references": references});
    register(&registry, "payments-value", &payment);
    register(&registry, "retired", &json!({"schemaType": "JSON", "schema": r#"{"type":"string"}"#}));
    assert_eq!(registry.call("DELETE /subjects/retired", &Value::Null), json!([1]));
    registry.call("PUT /config/orders-value", &json!({"compatibility": "FULL_TRANSITIVE"}));
    registry.stop();
}

/// Adds a version to `orders-value`.
pub(super) fn write(cluster: &Cluster, round: i32) {
    let registry = start(cluster);
    register(&registry, "orders-value", &json!({"schema": order(round).to_string()}));
    let latest = registry.call("GET /subjects/orders-value/versions/latest", &Value::Null);
    assert_eq!(latest["version"], round + 1, "the versions of earlier rounds are there");
    registry.stop();
}

/// Checks what [`create`] stored, and the id and text of each version that [`write()`] added.
pub(super) fn verify(cluster: &Cluster) {
    let registry = start(cluster);
    let get = |path: &str| registry.call(&format!("GET {path}"), &Value::Null);
    assert_eq!(get("/subjects"), json!(["money", "orders-value", "payments-value"]));
    assert_eq!(get("/subjects/retired/versions/1?deleted=true")["id"], 3);
    assert_eq!(get("/subjects/money/versions/1/referencedby"), json!([2]));
    assert_eq!(get("/config/orders-value")["compatibilityLevel"], "FULL_TRANSITIVE");
    let versions = get("/subjects/orders-value/versions").as_array().map_or(0, Vec::len);
    for round in 0..versions as i32 {
        let found = get(&format!("/subjects/orders-value/versions/{}", round + 1));
        let schema = found["schema"].as_str().and_then(|text| serde_json::from_str(text).ok());
        assert_eq!((&found["id"], schema), (&json!(round + 4), Some(order(round))));
    }
    registry.stop();
}
