//! The routes and their error codes.

use super::{NO_BODY, assert_error, cli, expect, numbered, record, register, script, start};
use ringlog_tests::broker::folder;
use ringlog_tests::registry::Registry;
use serde_json::json;
use std::cell::Cell;

pub(super) fn with_registry(test: impl FnOnce(&Registry)) {
    let dir = folder();
    let broker = start(dir.path()).ready();
    test(&Registry::start(&broker.address, &[]));
}

#[test]
fn each_change_is_visible_at_once_through_another_instance() {
    let (dir, turn) = (folder(), Cell::new(0));
    let broker = start(dir.path()).ready();
    let registries = [(); 2].map(|()| Registry::start(&broker.address, &[]));
    expect(
        &|request, body| registries[turn.replace(1 - turn.get())].call(request, body),
        r#"GET /subjects => []
        POST /subjects/a 1 => !40401
        POST /subjects/a/versions 1 => {"id":1,"version":1}
        GET /schemas/ids/1/schema => {"name":"Order"}
        POST /subjects/a/versions 2 => {"id":2,"version":2}
        GET /subjects/a/versions/latest => {"id":2,"subject":"a"}
        POST /subjects/a/versions 1 => {"id":1,"version":1}
        POST /subjects/b%2F%C3%BC+/versions 2 => {"id":2,"version":1}
        GET /subjects => ["a","b/ü+"]
        GET /subjects?subjectPrefix=b => ["b/ü+"]
        GET /subjects?offset=0&limit=1 => ["a"]
        GET /schemas/ids/2/versions => [{"subject":"a","version":2},{"subject":"b/ü+","version":1}]
        GET /schemas/ids/1?fetchMaxId=true => {"maxId":2}
        POST /subjects/a 2 => {"version":2}
        POST /subjects/a 3 => !40403
        GET /schemas/ids/3 => !40403
        GET /subjects/a/versions/3 => !40402
        DELETE /subjects/a/versions/2?permanent=true => !40407
        DELETE /subjects/a/versions/latest => 2
        DELETE /subjects/a/versions/2 => !40406
        GET /subjects/a/versions => [1]
        GET /subjects/a/versions?deletedOnly=true => [2]
        GET /subjects/a/versions/2?deleted=True => {"deleted":true}
        GET /schemas/ids/2/subjects => ["b/ü+"]
        POST /subjects/a/versions 2 => {"id":2,"version":3}
        PUT /config/a {"compatibility":"none"} => {"compatibility":"NONE"}
        GET /config/a => {"compatibilityLevel":"NONE"}
        DELETE /subjects/a?permanent=true => !40405
        DELETE /subjects/a => [1,3]
        DELETE /subjects/a => !40404
        GET /config/a => !40408
        GET /subjects/a/versions => !40401
        GET /schemas/ids/1 => {}
        GET /subjects?deletedOnly=true => ["a"]
        DELETE /subjects/a?permanent=true => [1,2,3]
        GET /subjects?deleted=true => ["b/ü+"]
        GET /schemas/ids/1 => !40403
        POST /subjects/a/versions 1 => {"id":3,"version":1}"#,
    );
    assert_eq!(registries[0].call("GET /schemas?latestOnly=true", NO_BODY)[1]["id"], 2);
}

#[test]
fn each_level_checks_its_directions_and_versions() {
    let field = |name| json!({"name": name, "type": "int"});
    let optional = json!({"name": "b", "type": "int", "default": 0});
    with_registry(|registry| {
        script(registry, r#"POST /compatibility/subjects/s/versions/latest 1 => {"is_compatible":true}"#);
        register(registry, "s", &record(&json!([field("a"), field("old")])));
        register(registry, "s", &record(&json!([field("a"), optional])));
        let candidates = [json!([]), json!([field("a"), field("old")]), json!([field("a"), field("b")])]
            .map(|it| record(&it));
        for (level, expected) in [
            ("NONE", [true, true, true]),
            ("BACKWARD", [true, false, true]),
            ("BACKWARD_TRANSITIVE", [true, false, false]),
            ("FORWARD", [false, true, true]),
            ("FORWARD_TRANSITIVE", [false, true, false]),
            ("FULL", [false, false, true]),
            ("FULL_TRANSITIVE", [false, false, false]),
        ] {
            registry.call("PUT /config", &json!({"compatibility": level}));
            let check =
                |it| registry.call("POST /compatibility/subjects/s/versions", it)["is_compatible"].take();
            assert_eq!(candidates.each_ref().map(check), expected, "{level}");
        }
        assert_eq!(
            registry.call("POST /compatibility/subjects/s/versions/2", &candidates[2])["is_compatible"],
            true
        );
        assert_error(&register(registry, "s", &record(&json!([field("a"), field("price")]))), 409, "price");
        assert_error(&register(registry, "s", &json!({"schemaType": "JSON", "schema": "{}"})), 409, "AVRO");
        script(
            registry,
            r#"DELETE /config => {"compatibilityLevel":"FULL_TRANSITIVE"}
            GET /config/s?defaultToGlobal=true => {"compatibilityLevel":"BACKWARD"}"#,
        );
    });
}

#[test]
fn modes_and_contexts() {
    with_registry(|registry| {
        script(
            registry,
            r#"POST /subjects/a/versions 1 => {"id":1}
            PUT /mode {"mode":"READONLY"} => {"mode":"READONLY"}
            POST /subjects/a/versions 1 => {"id":1}
            POST /subjects/a/versions 2 => !42205
            DELETE /subjects/a => !42205
            GET /mode/a => !40409
            PUT /mode/a {"mode":"IMPORT"} => !42205
            PUT /mode/a?force=true {"mode":"IMPORT"} => {"mode":"IMPORT"}
            POST /subjects/a/versions 2 => !42205
            POST /subjects/a/versions {"schema":"\"int\"","id":1} => !42205
            POST /subjects/a/versions {"schema":"\"int\"","id":50,"version":1} => !42205
            POST /subjects/a/versions {"schema":"\"int\"","id":50,"version":7} => {"id":50,"version":7}
            POST /subjects/a/versions {"schema":"\"long\"","id":9,"guid":"00000000000000000000000000000009"} => {}
            GET /schemas/guids/00000000-0000-0000-0000-000000000009/ids => [{"context":".","id":9}]
            PUT /mode {"mode":"READONLY_OVERRIDE"} => {}
            GET /mode/a => {"mode":"READONLY_OVERRIDE"}
            PUT /mode {"mode":"READWRITE"} => {}
            POST /subjects/b/versions {"schema":"\"int\"","id":60} => !42205
            POST /subjects/b/versions 2 => {"id":51}
            POST /subjects/:.eu:c/versions {"schema":"\"bytes\""} => {"id":1}
            GET /contexts => [".",".eu"]
            GET /subjects => [":.eu:c","a","b"]
            GET /contexts/.eu/subjects => [":.eu:c"]
            GET /contexts/.eu/schemas/ids/1/schema => "bytes"
            GET /schemas/ids/1/schema?subject=c => "bytes"
            GET /schemas/ids/1/schema?subject=other => {"name":"Order"}"#,
        );
    });
}

#[test]
fn references_guids_and_normalization() {
    let proto = |text: &str, import: Option<&str>| {
        let line = import.map(|name| format!("import \"{name}.proto\";")).unwrap_or_default();
        let references =
            import.map(|name| [json!({"name": format!("{name}.proto"), "subject": name, "version": -1})]);
        json!({"schemaType": "PROTOBUF", "schema": format!("syntax = \"proto3\"; {line} {text}"), "references": references})
    };
    with_registry(|registry| {
        let mut top = proto("message C { B b = 1; }", Some("b"));
        assert_error(&register(registry, "c", &top), 42201, "b.proto");
        register(registry, "a", &proto("message A { int32 x = 1; }", None));
        register(registry, "b", &proto("message B { A a = 1; }", Some("a")));
        let guid = register(registry, "c", &top)["guid"].take();
        top = registry
            .call(&format!("GET /schemas/guids/{}?format=serialized", guid.as_str().unwrap()), NO_BODY);
        assert!(!top["schema"].to_string().contains(' ') && top["references"][0]["version"] == 1, "{top}");
        assert_eq!(registry.call("POST /subjects/c?normalize=true", &top)["id"], 3);
        script(
            registry,
            r#"GET /subjects/b/versions/1/referencedby => [3]
            DELETE /subjects/b => !42206
            DELETE /subjects/c => [1]
            DELETE /subjects/b => [1]
            DELETE /subjects/b?permanent=true => !42206
            POST /subjects/j/versions?normalize=true {"schemaType":"JSON","schema":"{\"type\":\"null\",\"title\":\"t\"}"} => {}
            GET /schemas/ids/4 => {"schemaType":"JSON","schema":"{\"title\":\"t\",\"type\":\"null\"}"}
            POST /subjects/m/versions {"schema":"\"int\"","metadata":{"properties":{"k":"v"}}} => {"id":5}
            GET /subjects/m/metadata?key=k&value=v => {"id":5}"#,
        );
        let unfit = record(&json!([{"name": "a", "type": "string", "default": null}]));
        assert_error(&registry.call("POST /subjects/d/versions?normalize=true", &unfit), 42201, "Order.a");
        assert_eq!(register(registry, "d", &unfit)["id"], 6);
    });
}

#[test]
fn bad_requests_and_web_pages_change_nothing() {
    with_registry(|registry| {
        for header in ["origin: http://other.test", "origin: null", "host: other.test"] {
            assert_error(
                &registry.call_with("POST /subjects/a/versions", &[header], &numbered(1)),
                40301,
                "",
            );
        }
        assert_error(&register(registry, "a", &json!({"schema": " ".repeat((1 << 20) + 1)})), 42209, "limit");
        for format in ["AVRO", "JSON", "PROTOBUF"] {
            let deep = json!({"schemaType": format, "schema": "[".repeat(20_000)});
            assert_error(&register(registry, "a", &deep), 42201, "");
        }
        script(
            registry,
            r#"POST /subjects/a/versions => !400
            POST /subjects/a/versions {"schema":{}} => !42201
            POST /subjects/a/versions {"schema":"\"nothing\""} => !42201
            POST /subjects/a/versions {"schema":"{}","schemaType":"XML"} => !42201
            POST /subjects/a%0A/versions 1 => !42208
            POST /subjects//versions 1 => !42208
            GET /subjects/%FF/versions => !400
            GET /subjects/a/versions/0 => !42202
            GET /subjects?limit=x => !400
            GET /schemas/ids/99999999999 => !40403
            PUT /config {"compatibility":"SOME"} => !42203
            PUT /config {"alias":"b"} => !42203
            PUT /mode {} => !42204
            PUT /subjects/a => !405
            GET /associations/resources/-/t => !404
            GET /health => {}
            GET /subjects?deleted=true => []"#,
        );
    });
}

#[test]
fn responses_have_all_fields_unless_the_flag_for_old_clients_is_set() {
    let dir = folder();
    let broker = start(dir.path()).ready();
    let [current, legacy] =
        [&[][..], &["--legacy-responses"]].map(|flags| Registry::start(&broker.address, flags));
    let (schema, no_header) = (numbered(1), ["confluent-accept-unknown-properties:"]);
    let call = |request, body| current.call_with(request, &no_header, body);
    let stored = call("POST /subjects/a/versions", &schema);
    assert!(
        stored["guid"].is_string() && stored["ts"].as_i64() > Some(0) && stored["deleted"] == false,
        "{stored}"
    );
    assert_eq!(call("POST /subjects/a", &schema), stored);
    assert_eq!(call("GET /schemas", NO_BODY), json!([stored]));
    for name in ["subject", "version", "guid", "ts", "deleted"] {
        assert_eq!(call("GET /schemas/ids/1", NO_BODY)[name], stored[name], "{name}");
    }

    let call = |request, body| legacy.call_with(request, &no_header, body);
    assert_eq!(call("POST /subjects/a/versions", &schema), json!({"id": 1}));
    assert_eq!(call("GET /schemas/ids/1", NO_BODY), schema);
    let version = json!({"subject": "a", "version": 1, "id": 1, "schema": schema["schema"]});
    assert_eq!(call("POST /subjects/a", &schema), version);
    assert_eq!(call("GET /schemas", NO_BODY), json!([version]));
    assert_eq!(legacy.call("POST /subjects/a/versions", &schema), stored, "a client can still ask for them");

    script(
        &current,
        r#"POST /subjects/b/versions 1 => {"id":1}
        GET /schemas/ids/1?subject=a => {"subject":"a"}
        DELETE /subjects/b => [1]
        GET /schemas/ids/1 => {"subject":"a","deleted":false}
        GET /schemas/ids/1?subject=b => {"subject":"b","deleted":true}"#,
    );
}

#[test]
fn the_server_describes_itself() {
    let dir = folder();
    let broker = start(dir.path()).ready();
    let registry = Registry::start(&broker.address, &[]);
    let scope = registry.call("GET /v1/metadata/id", NO_BODY)["scope"].take();
    let cluster = &scope["clusters"]["kafka-cluster"];
    assert!(
        cluster.is_string() && cli(&broker, "cluster status --json").contains(&cluster.to_string()),
        "{scope}"
    );
    assert_eq!(registry.call("GET /v1/metadata/version", NO_BODY)["version"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn what_is_not_supported_is_refused() {
    with_registry(|registry| {
        script(
            registry,
            r#"POST /subjects/a/versions {"schema":"\"int\"","schemaTagsToAdd":[{"tags":["PII"]}]} => !42205
            POST /subjects/a/versions {"schema":"\"int\"","propagateSchemaTags":true} => !42205
            POST /subjects/a/versions {"schema":"\"int\"","schemaTagsToRemove":[],"propagateSchemaTags":false} => {"id":1}
            POST /subjects/a/versions/1/tags {} => !42205
            GET /subjects/a/versions/1?findTags=PII => !42205
            GET /schemas?ruleType=CEL => !42205
            GET /schemas?aliases=true => !42205
            GET /subjects?aliases=false&ruleType= => ["a"]
            GET /schemas/ids/1?format=ignore_extensions => !42205
            GET /schemas/ids/1?format=resolved => {}
            POST /subjects/b/versions {"schema":"\"long\"","references":[{"name":"n","subject":"a","version":1}]} => {"id":2}
            GET /schemas/ids/2?format=resolved => !42205
            PUT /config {"compatibility":"NONE","validateFields":true} => !42205
            PUT /config {"compatibility":"NONE","compatibilityPolicy":"LENIENT"} => !42205
            PUT /config {"compatibility":"NONE","normalize":"yes"} => !42203
            PUT /config {} => !42203
            PUT /config {"validateFields":false} => {"validateFields":false}
            GET /config => {"compatibilityLevel":"BACKWARD"}"#,
        );
    });
}
