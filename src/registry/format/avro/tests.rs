//! Avro: compatibility, validation, identity and limits.

use serde_json::{Value, json};

use crate::format::Format::Avro;
use crate::format::tests::{assert_refused, first_path, parse, run_cases, with_references};
use crate::format::{Schema, identity};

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
