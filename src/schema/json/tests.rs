//! JSON Schema: compatibility, validation, references and limits.

use serde_json::{Value, json};

use crate::Format::Json;
use crate::tests::{assert_refused, first_path, parse, run_cases, with_references};
use crate::{Schema, identity};

#[test]
fn compatibility_follows_the_specification() {
    run_cases(Json, include_str!("cases.txt"), |text| {
        text.replace("INT", r#"{"type":"integer"}"#)
            .replace("NUM", r#"{"type":"number"}"#)
            .replace("STR", r#"{"type":"string"}"#)
            .replace("CLOSED", r#""additionalProperties":false"#)
    });
}

#[test]
fn an_invalid_keyword_is_named() {
    assert_refused(Json, "[]", "an object or a boolean");
    assert_refused(Json, r#"{"properties":{"a":{"type":"int"}}}"#, "#/properties/a: the type \"int\"");
    for pattern in ["(", "a)", "[a", "a\\"] {
        assert_refused(Json, &json!({"pattern": pattern}).to_string(), "is invalid");
        assert_refused(Json, &json!({"patternProperties": {pattern: {}}}).to_string(), "is invalid");
    }
    for pattern in
        [r"^[\w-.]++\p{Alnum}\z", r"\Q(\E", "(?i)[^]", r"\u00e9{,2}", r"[[a]", "(?=a)?b", r"(?<n>a)\k<n>"]
    {
        parse(Json, &json!({"pattern": pattern}).to_string());
    }
    assert_refused(Json, r#"{"required":"a"}"#, "`required` must be an array");
    assert_refused(Json, r#"{"anyOf":[{"minimum":"1"}]}"#, "#/anyOf/0: `minimum` must be a number");
}

#[test]
fn the_text_keeps_its_order_and_the_identity_ignores_it() {
    let schema = parse(Json, r#"{ "title": "a \" b", "default": 1 }"#);
    assert_eq!(schema.text(), r#"{"title":"a \" b","default":1}"#);
    assert_eq!(schema.normalized(), r#"{"default":1,"title":"a \" b"}"#);
    assert_eq!(identity(Json, schema.text()), identity(Json, &schema.normalized()));
    assert_ne!(identity(Json, schema.text()), identity(Json, &schema.text().replace('1', "2")));
}

#[test]
fn references_resolve_by_name_or_relative_to_the_id() {
    let root = r#"{"$id":"https://example.com/a/root.json","items":{"$ref":"../b/item.json#/$defs/x"}}"#;
    for name in ["../b/item.json", "https://example.com/b/item.json"] {
        let [old, new] = [r#"{"type":"integer"}"#, r#"{"type":"number"}"#].map(|leaf| {
            with_references(
                Json,
                root,
                &[("leaf.json", leaf), (name, r#"{"$defs":{"x":{"$ref":"./leaf.json"}}}"#)],
            )
        });
        assert_eq!([first_path(&new, &old), first_path(&old, &new)], ["ok", "/*"]);
    }
}

#[test]
fn a_cycle_of_references_is_no_bridge_between_types() {
    for text in [r##"{"$ref":"#"}"##, r##"{"anyOf":[{"allOf":[{"$ref":"#"}]}]}"##] {
        assert_refused(Json, text, "leads back to itself");
        let stored = Schema::parse_stored(Json, text, &[]).unwrap();
        assert_eq!(first_path(&parse(Json, r#"{"type":"integer"}"#), &stored), "/");
    }
}

#[test]
fn a_ref_is_never_fetched() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "{}").unwrap();
    let (address, path) = (listener.local_addr().unwrap(), file.path().display());
    for uri in [format!("http://{address}/a.json"), format!("file://{path}"), path.to_string()] {
        let text = json!({"$ref": uri}).to_string();
        assert_refused(Json, &text, "is not in the schema or its references");
        let stored = Schema::parse_stored(Json, &text, &[]).unwrap();
        assert_eq!(first_path(&stored, &parse(Json, "{}")), "/");
        assert!(stored.encode("1", None).unwrap_err().contains("not among its references"));
        assert!(parse(Json, &json!({"$schema": uri, "$id": uri}).to_string()).encode("1", None).is_ok());
    }
    assert!(listener.accept().is_err());
}

#[test]
fn a_failed_alternative_leaves_no_assumption() {
    // While `p` tries `outer`, `inner` passes on the assumption that `outer` does.
    let [reader, writer] = ["integer", "string"].map(|kind| {
        let [outer, inner] = ["#/outer", "#/inner"].map(|uri| json!({"$ref": uri}));
        let schema = json!({
            "properties": {"p": {"anyOf": [outer, true]}, "q": inner},
            "outer": {"properties": {"a": inner, "b": {"type": kind}}},
            "inner": {"items": outer},
        });
        parse(Json, &schema.to_string())
    });
    assert_eq!(first_path(&reader, &writer), "/q/*/b");
}

#[test]
fn shared_schemas_are_compared_once_and_work_is_limited() {
    let chain = |length: usize, leaf: &str| {
        let links = (1..=length).map(|next| {
            let next = json!({"$ref": format!("#/list/{next}")});
            json!({"properties": {"a": next, "b": next}})
        });
        let list = Value::from_iter(links.chain([json!({"type": leaf})]));
        parse(Json, &json!({"$ref": "#/list/0", "list": list}).to_string())
    };
    let (old, new, long) = (chain(80, "integer"), chain(80, "number"), chain(501, "null"));
    assert_eq!([first_path(&new, &old), first_path(&old, &new)], ["ok", &"/a".repeat(80)]);
    assert!(long.incompatibilities(&long)[0].contains("more than 500 levels"));

    let reader = parse(Json, &json!({"allOf": vec![json!({"type": "object"}); 3000]}).to_string());
    let writer =
        parse(Json, &json!({"type": "object", "properties": {"a".repeat(200_000): true}}).to_string());
    assert!(reader.incompatibilities(&writer)[0].contains("more than 2000000 steps"));
}

#[test]
fn documents_and_versions_resolve_a_ref_alike() {
    let order = r#"{"$id":"https://example.com/order/order.json","properties":{"id":{"$ref":"id.json"}}}"#;
    let references = [
        ("https://example.com/customer/id.json", r#"{"type":"string"}"#),
        ("https://example.com/order/id.json", r#"{"type":"integer"}"#),
    ];
    let schema = with_references(Json, order, &references);
    assert!(schema.encode(r#"{"id":7}"#, None).is_ok());
    assert!(schema.encode(r#"{"id":"x"}"#, None).unwrap_err().starts_with("/id: "));
    assert_eq!(first_path(&schema, &parse(Json, r#"{"properties":{"id":{"type":"integer"}}}"#)), "ok");
}

#[test]
fn a_changed_format_is_a_warning() {
    let [old, new] = ["date", "date-time"]
        .map(|it| parse(Json, &json!({"items": {"type": "string", "format": it}}).to_string()));
    assert!(new.warnings(&old)[0].starts_with("/*: the format changes from date to date-time"));
}

#[test]
fn a_name_that_exhausts_a_pattern_is_not_compatible() {
    let schema = |properties: Value| {
        let patterns = json!({r"^(a|a|aa)*(?=b)\1c": {"type": "integer"}});
        parse(
            Json,
            &json!({"properties": properties, "patternProperties": patterns, "additionalProperties": false})
                .to_string(),
        )
    };
    let reasons = schema(json!({"a".repeat(22): {}})).incompatibilities(&schema(json!({})));
    assert!(reasons[0].contains("too complex"), "{reasons:?}");
}
