//! Avro: compatibility, validation, identity and limits.

use serde_json::{Value, json};

use crate::Format::Avro;
use crate::tests::{assert_refused, first_path, parse, resolved, run_cases, with_references};
use crate::{Schema, decode_with_schema, identity};

fn expand(text: &str) -> String {
    text.replace('<', r#"{"type":"record","name":"R","fields":["#).replace('>', "]}")
}

#[test]
fn compatibility_follows_the_specification() {
    run_cases(Avro, include_str!("cases.txt"), expand);
}

#[test]
fn a_reason_has_the_path_into_a_reference() {
    let order = expand(r#"<{"name":"items","type":{"type":"array","items":"shop.Item"}}>"#);
    let [old, new] = ["long", "int"].map(|kind| {
        let item =
            json!({"type": "record", "name": "shop.Item", "fields": [{"name": "count", "type": kind}]});
        with_references(Avro, &order, &[("shop.Item", &item.to_string())])
    });
    assert_eq!(
        new.incompatibilities(&old),
        ["/items/*/count: the reader's int cannot read the writer's long"]
    );
    assert_refused(Avro, &order, "shop.Item is not defined");
}

#[test]
fn an_invalid_default_is_reported_and_counts_as_absent() {
    for (text, cause) in [
        (r#"<{"name":"a","type":"string","default":null}>"#, "default of the field R.a"),
        (r#"<{"name":"a","type":"int","default":2147483648}>"#, "default of the field R.a"),
        (r#"<{"name":"a","type":{"type":"array","items":"R"},"default":[{"a":1}]}>"#, "R.a"),
    ] {
        let schema = parse(Avro, &expand(text));
        assert!(schema.invalid_default().unwrap().contains(cause));
        assert!(schema.incompatibilities(&parse(Avro, &expand("<>")))[0].contains("no default"));
    }
}

#[test]
fn only_new_schemas_are_validated_fully() {
    for (text, cause) in [
        (r#"{"type":"enum","name":"E","symbols":["A"],"default":"B"}"#, "not one of its symbols"),
        (r#"<{"name":"a","type":<>}>"#, "defined twice"),
        (r#"<{"name":"a-b","type":"int"}>"#, "invalid name \"a-b\""),
    ] {
        assert_refused(Avro, &expand(text), cause);
        Schema::parse_stored(Avro, &expand(text), &[]).unwrap();
    }
    assert_refused(Avro, r#"["int","int"]"#, "duplicate");
    assert_refused(Avro, "{", "line 1");
}

#[test]
fn identity_ignores_only_layout() {
    let posted = r#"{ "name": "n.R", "doc": "M\u00fcller", "type": "record", "fields": [
        {"type": [{"type": "double"}, "n.R"], "default": 1.50, "name": "a", "x": 123456789012345678901234} ] }"#;
    let normal = concat!(
        r#"{"type":"record","name":"R","namespace":"n","doc":"Müller","fields":["#,
        r#"{"name":"a","type":["double","R"],"default":1.5,"x":123456789012345678901234}]}"#
    );
    assert_eq!(parse(Avro, posted).normalized(), normal);
    assert_eq!(identity(Avro, posted), identity(Avro, normal));
    for (from, to) in [("1.5", "2.5"), ("Müller", "Miller"), ("234}", "235}"), (r#""n""#, r#""m""#)] {
        assert_ne!(identity(Avro, &normal.replace(from, to)), identity(Avro, normal));
    }
}

#[test]
fn shared_types_are_compared_once_and_nesting_is_limited() {
    // Each record has the one before it twice. Fields are compared in the order of their names.
    let chain = |length: usize, leaf: &str| {
        let fields = (0..length).map(|at| {
            let inner = json!(["null", if at == 0 { leaf.to_owned() } else { format!("T{}", at - 1) }]);
            let fields = ["a", "b"].map(|name| json!({"name": name, "type": inner}));
            let record = json!({"type": "record", "name": format!("T{at}"), "fields": fields});
            json!({"name": format!("f{}", 9999 - at), "type": record})
        });
        parse(Avro, &json!({"type": "record", "name": "R", "fields": Value::from_iter(fields)}).to_string())
    };
    let (old, new, long) = (chain(80, "int"), chain(80, "long"), chain(501, "int"));
    assert_eq!(first_path(&new, &old), "ok");
    assert_eq!(old.incompatibilities(&new).len(), 2);
    assert!(long.incompatibilities(&long)[0].contains("more than 500 levels"));
}

#[test]
fn what_javas_parser_accepts_is_stored_in_a_form_for_every_parser() {
    let place = r#"{"type":"record","name":"Place","namespace":"","fields":[{"name":"n","type":"int"}]}"#;
    let fields =
        |a: &str, b: &str| expand(&format!(r#"<{{"name":"a","type":{a}}},{{"name":"b","type":{b}}}>"#));
    let (plain, in_namespace) =
        (fields(place, r#""Place""#), fields(place, r#""Place""#).replace("\"R\"", "\"shop.R\""));
    for text in [format!("/* a \"b */ {plain} // c"), fields(r#""Place""#, place), in_namespace] {
        let stored = parse(Avro, &text).text().to_owned();
        assert!(stored.starts_with('{') && stored.contains(r#"{"name":"b","type":"Place"}"#), "{stored}");
        assert_eq!(decode_with_schema("AVRO", &text, &[2, 4]).unwrap(), r#"{"a":{"n":1},"b":{"n":2}}"#);
    }
    assert!(parse(Avro, r#"{"type":"int","doc":"\" /* a */ // b"}"#).text().contains("/* a */ // b"));
}

#[test]
fn a_generated_class_has_the_resolved_identity_of_its_source() {
    let money = r#"{"type":"record","name":"a.Money","fields":[{"name":"unit","type":"string"}]}"#;
    let order = expand(
        r#"<{"name":"net","type":"a.Money"},{"name":"tax","type":"a.Money"},
        {"name":"m","type":{"type":"map","values":"int","doc":"d"}},{"name":"r","type":"double","default":1}>"#,
    );
    let hint = r#""avro.java.string":"String""#;
    let class = order
        .replacen(r#""a.Money""#, money, 1)
        .replace(r#""string""#, &format!(r#"{{"type":"string",{hint}}}"#));
    let class = class.replace(r#""doc":"d""#, hint).replace(":1}", ":1.0}");
    let registered = with_references(Avro, &order, &[("a.Money", money)]);
    assert_eq!(resolved(&parse(Avro, &class)), resolved(&registered));
    assert_ne!(resolved(&parse(Avro, &class.replace("unit", "code"))), resolved(&registered));
    assert_eq!(registered.normalized(), identity(Avro, &order));
}

#[test]
fn a_changed_scale_or_unit_is_a_warning_that_names_the_field() {
    let decimal = |precision: u8, scale: u8| json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale});
    let long = |key: &str, name: &str| json!({"type": "long", key: name});
    for (old, new, warning) in [
        (decimal(9, 2), decimal(9, 4), Some("/a: the decimal's scale changes from 2 to 4")),
        (decimal(9, 2), decimal(8, 2), Some("/a: the decimal's precision falls")),
        (decimal(9, 2), decimal(12, 2), None),
        (
            long("logicalType", "timestamp-millis"),
            long("logicalType", "timestamp-micros"),
            Some("/a: the logical type"),
        ),
        (
            long("connect.name", "Timestamp"),
            long("connect.name", "MicroTimestamp"),
            Some("/a: the logical type"),
        ),
        (json!("long"), long("logicalType", "timestamp-millis"), None),
    ] {
        let [old, new] =
            [old, new].map(|it| parse(Avro, &expand(&format!(r#"<{{"name":"a","type":["null",{it}]}}>"#))));
        let warnings = new.warnings(&old);
        assert_eq!((first_path(&new, &old).as_str(), warnings.len()), ("ok", warning.iter().len()));
        assert!(warning.is_none_or(|it| warnings[0].starts_with(it)), "{warnings:?}");
    }
}

#[test]
fn a_long_chain_of_forward_uses_is_bounded() {
    let record = |at: usize| json!({"type": "record", "name": format!("T{at}"), "fields": [{"name": "a", "type": format!("T{}", (at + 1) % 5000)}]});
    let schema = parse(Avro, &Value::from_iter((0..5000).map(record)).to_string());
    assert_eq!(schema.resolved_identity(crate::Indexes::Any), None);
    assert_eq!(schema.normalized(), schema.text());
}
