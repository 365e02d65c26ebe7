//! `produce` writes nothing that a topic's consumers would misread.

use super::{cli, numbered, record, register, start, words};
use ringlog_tests::broker::folder;
use ringlog_tests::registry::Registry;
use serde_json::json;

#[test]
fn plain_text_is_refused_where_the_schema_is_certain() {
    let dir = folder();
    let broker = start(dir.path()).ready();
    let produce = |flags: &str, input: &str| broker.cli_fed(&words(&format!("produce {flags}")), input);
    let avro = "\0\0\0\0\x01\x54\n";
    let _ = produce("t", avro).done();
    assert!(produce("t", "text\n").failed().contains("the values of topic `t` have a schema"));
    assert_eq!(cli(&broker, "consume t -e"), avro);
    let _ = produce("t", avro).done();
    let _ = produce("t --key k --empty-as-null", "\n").done();
    let _ = produce("t --raw", "text\n").done();
    let export = cli(&broker, "consume t --export");
    assert_eq!(produce("copy --format json --batch-bytes 1", &export).done().err, "");

    let _ = produce("keyed -K :", "\0\0\0\0\x01\x54:text\n").done();
    assert!(produce("keyed -K :", "k:text\n").failed().contains("the keys of topic `keyed` have a schema"));

    // Any data can start with a magic byte.
    for (topic, magic) in [("guid", '\x01'), ("huge-id", '\0')] {
        let _ = produce(topic, &format!("{magic}{}\n", "x".repeat(20))).done();
        assert!(produce(topic, "text\n").done().err.contains("may have a schema"));
    }
}

#[test]
fn an_id_that_consumers_resolve_to_another_schema_is_refused() {
    let dir = folder();
    let broker = start(dir.path()).ready();
    let registry = Registry::start(&broker.address, &[]);
    let charge = record(&json!([{"name": "cents", "type": "int"}]));
    assert_eq!(register(&registry, "t-value", &numbered(1))["id"], 1);
    assert_eq!(register(&registry, ":.eu:charge", &charge)["id"], 1);
    let url = &registry.url;
    let produce = |flags: &str| {
        broker.cli_fed(&words(&format!("produce --schema-registry {url} {flags}")), r#"{"cents":7}"#)
    };
    for flag in ["--value-schema", "--key-schema"] {
        assert!(produce(&format!("t {flag} :.eu:charge")).failed().contains("does not mean that schema"));
    }
    // Consumers find the id in the context that has the topic's subject.
    register(&registry, ":.eu:eu-value", &charge);
    register(&registry, "charge", &charge);
    for (topic, subject) in [("eu", ":.eu:charge"), ("t", "charge")] {
        let _ = produce(&format!("{topic} --value-schema {subject}")).done();
        assert_eq!(cli(&broker, &format!("consume {topic} -e --schema-registry {url}")), "{\"cents\":7}\n");
    }
}
