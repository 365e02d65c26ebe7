//! The registry and the commands read schemas alike. `src/schema` has the cases of each format.

use super::api::with_registry;
use super::{assert_error, register, start, words};
use ringlog_tests::broker::folder;
use ringlog_tests::cli::run;
use ringlog_tests::registry::Registry;
use serde_json::{Value, json};
use std::fs;

fn typed(format: &str, schema: &str, references: &[(&str, &str, i32)]) -> Value {
    let reference = |(name, subject, version): &(&str, &str, i32)| json!({"name": name, "subject": subject, "version": version});
    json!({"schemaType": format, "schema": schema, "references": Value::from_iter(references.iter().map(reference))})
}

#[test]
fn produce_and_consume_resolve_references_and_contexts_as_the_registry_does() {
    let dir = folder();
    let broker = start(dir.path()).ready();
    let registry = Registry::start(&broker.address, &[]);
    // The default context has other schemas with the same ids and subjects.
    for (subject, schema) in [("customer", "int"), ("order", "long"), ("other", "bytes")] {
        register(&registry, subject, &json!({"schema": json!(schema).to_string()}));
    }
    register(&registry, ":.eu:customer", &typed("JSON", r#"{"type":"string"}"#, &[]));
    register(&registry, ":.eu:order", &typed("JSON", r#"{"type":"integer"}"#, &[]));
    let order = r#"{"$id":"https://example.com/order/order.json","properties":{"id":{"$ref":"id.json"}}}"#;
    let references = [
        ("https://example.com/customer/id.json", "customer", 1),
        ("https://example.com/order/id.json", "order", 1),
    ];
    assert_eq!(register(&registry, ":.eu:orders-value", &typed("JSON", order, &references))["id"], 3);
    super::cli(&broker, "topic create orders");
    let produce = |json| broker.cli_fed(&["produce", "orders", "--schema-registry", &registry.url], json);
    assert!(produce(r#"{"id":"x"}"#).failed().contains("/id: "));
    let _ = produce(r#"{"id":7}"#).done();
    let guid = registry.call("GET /subjects/:.eu:orders-value/versions/1", super::NO_BODY)["guid"].take();
    let by_guid = json!({"value": {"id": 8}, "value_schema": {"guid": guid}}).to_string();
    let _ = broker
        .cli_fed(&["produce", "orders", "--format=json", "--schema-registry", &registry.url], &by_guid)
        .done();
    let consume = format!("consume orders --from-beginning --count 1 --schema-registry {}", registry.url);
    assert_eq!(broker.cli(&words(&consume)).done().out, "{\"id\":7}\n");
}

#[test]
fn a_lookup_prefers_the_exact_text_and_then_resolves_the_schema() {
    with_registry(|registry| {
        let (x, y) = ("option java_package = 'x';", "option go_package = 'y';");
        let money = [format!("{x}{y} message Money {{}}"), format!("{y}{x} message Money {{}}")];
        registry.call("PUT /mode/money", &json!({"mode": "IMPORT"}));
        for (text, number) in money.iter().zip(1..) {
            let mut imported = typed("PROTOBUF", text, &[]);
            (imported["id"], imported["version"]) = (number.into(), number.into());
            assert_eq!(register(registry, "money", &imported)["id"], number);
        }
        for (text, number) in money.iter().zip(1..) {
            assert_eq!(
                registry.call("POST /subjects/money", &typed("PROTOBUF", text, &[]))["version"],
                number
            );
        }
        let order = |version| {
            let text = "import 'money.proto'; message Order { optional Money net = 1; }";
            typed("PROTOBUF", text, &[("money.proto", "money", version)])
        };
        let id = register(registry, "order", &order(1))["id"].clone();
        assert_eq!(registry.call("POST /subjects/order", &order(2))["id"], id);

        let place = r#"{"type":"record","name":"Place","fields":[]}"#;
        let trip =
            |to: &str| format!(r#"{{"type":"record","name":"Trip","fields":[{{"name":"to","type":{to}}}]}}"#);
        register(registry, "place", &typed("AVRO", place, &[]));
        register(registry, "trip", &typed("AVRO", &trip(r#""Place""#), &[("Place", "place", 1)]));
        for route in ["POST /subjects/trip", "POST /subjects/trip/versions"] {
            assert_eq!(registry.call(route, &typed("AVRO", &trip(place), &[]))["version"], 1, "{route}");
        }
        let other = typed("AVRO", &trip(&place.replace("[]", r#"[],"doc":"d""#)), &[]);
        assert_error(&registry.call("POST /subjects/trip", &other), 40403, "");
    });
}

#[test]
fn a_changed_scale_is_compatible_with_a_warning() {
    with_registry(|registry| {
        let (dir, url) = (folder(), &registry.url);
        let file = dir.path().join("order.avsc");
        let command = |verb: &str, scale: u8| {
            let total = json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale});
            let order =
                json!({"type": "record", "name": "Order", "fields": [{"name": "total", "type": total}]});
            fs::write(&file, order.to_string()).unwrap();
            run(&words(&format!("schema {verb} order {} --schema-registry {url}", file.display()))).done().err
        };
        assert_eq!(command("register", 2), "");
        for verb in ["check", "register"] {
            let warning = command(verb, 4);
            assert!(warning.contains("/total: the decimal's scale changes from 2 to 4"), "{verb}: {warning}");
        }
    });
}
