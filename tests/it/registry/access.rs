//! Nobody sees more than the ACLs allow, or keeps a login that cannot be checked.

use super::secured::basic;
use super::{NO_BODY, assert_error, cli, expect, start, words};
use ringlog_tests::broker::{Broker, eventually, folder};
use ringlog_tests::registry::Registry;
use ringlog_tests::sasl::with_users;
use serde_json::{Value, json};
use std::path::Path;

fn secured(dir: &Path) -> (Broker, Registry) {
    let start = start(&dir.join("data")).args(&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"]);
    let broker = with_users(start, dir, &["admin", "bob"].map(|user| (user, "pw")))
        .set("ringlog.acl.mode", "enforce")
        .set("super.users", "User:admin")
        .set("max.connections.per.ip", 20)
        .ready();
    let registry = Registry::start(&broker.address, &words("--login --sasl-user admin -X sasl.password=pw"));
    (broker, registry)
}

fn admin(broker: &Broker, line: &str) {
    cli(broker, &format!("{line} --sasl-user admin -X sasl.password=pw"));
}

#[test]
fn users_share_few_connections_and_a_failed_check_refuses_them() {
    let dir = folder();
    let (broker, registry) = secured(dir.path());
    admin(&broker, "acl add --user bob --operation read --subject a");
    expect(
        &|it, body| registry.call_with(it, &[&basic("admin", "pw")], body),
        "POST /subjects/a/versions 1 => {}",
    );
    // Each spelling of the header logs in by itself, as another user would.
    let get = |spaces: usize, path: &str| {
        let header = basic("bob", "pw").replace("Basic ", &format!("Basic {}", " ".repeat(spaces)));
        registry.call_with(&format!("GET {path}"), &[&header], NO_BODY)
    };
    for spaces in 0..30 {
        assert_eq!(get(spaces, "/subjects"), json!(["a"]), "login {spaces}");
    }

    // The registry keeps its own connections, but gets no new one. The first login has lost its connection.
    assert_eq!(get(0, "/schemas/ids/1")["subject"], "a");
    (1..10).for_each(|spaces| assert_eq!(get(spaces, "/subjects/b/versions")["error_code"], 40301));
    admin(&broker, "cluster config set max.connections.per.ip=1");
    eventually("the permission has ended", || get(0, "/schemas/ids/1")["error_code"] == 50001);
    eventually("the login has ended", || get(0, "/")["error_code"] == 50001);
}

fn protobuf(text: &str, imports: &[&str]) -> Value {
    let references: Value =
        imports.iter().map(|it| json!({"name": it, "subject": it, "version": 1})).collect();
    let imports: String = imports.iter().map(|it| format!("import '{it}'; ")).collect();
    json!({"schemaType": "PROTOBUF", "schema": format!("syntax='proto3'; {imports}{text}"), "references": references})
}

/// An Avro record with one field, whose type may be that of another subject.
fn avro(name: &str, field: &str, kind: Value, reference: Option<&str>) -> Value {
    let schema = json!({"type": "record", "name": name, "fields": [{"name": field, "type": kind}]});
    let references: Value =
        reference.iter().map(|it| json!({"name": kind, "subject": it, "version": 1})).collect();
    json!({"schema": schema.to_string(), "references": references})
}

#[test]
fn no_response_reveals_a_subject_without_read() {
    let dir = folder();
    let (broker, registry) = secured(dir.path());
    admin(&broker, "acl add --user bob --operation all --subject b- --prefixed");
    admin(&broker, "acl add --user bob --operation write,delete,alter --subject secret-blind");
    let [as_admin, as_bob] = ["admin", "bob"].map(|user| {
        let registry = &registry;
        move |request: &str, body: &Value| registry.call_with(request, &[&basic(user, "pw")], body)
    });
    let card = avro("Card", "secret_field", json!("int"), None);
    let mut annotated = card.clone();
    annotated["metadata"] = json!({"properties": {"owner": "secret"}});
    for (subject, schema) in [
        ("secret-card", card.clone()),
        ("b-middle", avro("Middle", "card", json!("Card"), Some("secret-card"))),
        ("secret-blind", annotated),
        ("secret.proto", protobuf("message Pin { int32 pin = 1; } // secret", &[])),
        ("b-proto", protobuf("message Outer { Pin pin = 1; }", &["secret.proto"])),
        ("b-base", avro("Base", "a", json!("int"), None)),
        ("secret-user", avro("User", "base", json!("Base"), Some("b-base"))),
        (":.eu:secret-card", card.clone()),
    ] {
        let reply = as_admin(&format!("POST /subjects/{subject}/versions"), &schema);
        assert!(reply["id"].is_number(), "{reply}");
    }
    expect(
        &as_admin,
        r#"PUT /config/b-alias {"alias":"secret-card"} => {}
        PUT /config/secret-blind {"compatibility":"FULL","compatibilityGroup":"secret"} => {}"#,
    );

    let other_card = avro("Card", "other", json!("int"), None);
    let inline =
        |card: &Value| avro("Middle", "card", card["schema"].as_str().unwrap().parse().unwrap(), None);
    let indirect = avro("Top", "middle", json!("Middle"), Some("b-middle"));
    expect(&as_bob, r#"PUT /config/b-middle {"compatibility":"FULL"} => {}"#);
    let mut wrong = Vec::new();
    for (request, body, code) in [
        ("POST /compatibility/subjects/b-base/versions?verbose=true", &indirect, 40301),
        ("POST /subjects/b-base/versions", &indirect, 40301),
        ("POST /subjects/b-base", &indirect, 40301),
        ("POST /compatibility/subjects/b-middle/versions?verbose=true", &inline(&other_card), 40301),
        ("POST /subjects/b-middle/versions", &inline(&other_card), 409),
        ("POST /subjects/b-middle", &inline(&card), 40403),
        ("GET /subjects/b-proto/versions/1?format=serialized", NO_BODY, 40301),
        ("GET /schemas/ids/7?format=resolved", NO_BODY, 40301),
        ("GET /schemas/ids/1/subjects?subject=secret-card", NO_BODY, 200),
        ("GET /subjects/b-alias/versions/1", NO_BODY, 40301),
        ("POST /subjects/b-copy/versions", &protobuf("message Pin { int32 pin = 1; }", &[]), 200),
        ("POST /subjects/secret-blind/versions", &other_card, 409),
        ("POST /subjects/secret-blind/versions", &card, 200),
        ("GET /schemas/ids/3/versions", NO_BODY, 200),
        ("GET /subjects", NO_BODY, 200),
        ("DELETE /config/secret-blind", NO_BODY, 200),
    ] {
        let reply = as_bob(request, body);
        // A refusal may name a subject that the request or a readable schema references.
        let is_named = code == 40301 && !request.contains("alias");
        let secret = if is_named { "secret_field" } else { "secret" };
        if reply["error_code"].as_u64().unwrap_or(200) != code || reply.to_string().contains(secret) {
            wrong.push(format!("{request}: {reply}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_error(
        &as_bob("POST /subjects/secret-blind/versions", &json!({"schema": "\"typo\""})),
        42201,
        "typo",
    );
    assert_error(&as_bob("DELETE /subjects/b-base", NO_BODY), 42206, "Another schema");
    expect(
        &as_bob,
        r#"GET /subjects/b-base/versions/1/referencedby => []
        GET /contexts => ["."]
        GET /subjects/secret-blind/versions => !40301
        GET /mode/secret-blind?defaultToGlobal=true => !40301
        DELETE /subjects/secret-blind => []"#,
    );
    expect(&as_admin, "GET /subjects/b-base/versions/1/referencedby => [7]");
}

#[test]
fn only_a_grant_on_all_subjects_reaches_the_global_settings() {
    let dir = folder();
    let (broker, registry) = secured(dir.path());
    admin(&broker, "acl add --user bob --operation all --subject : --prefixed");
    let as_bob = |request: &str, body: &Value| registry.call_with(request, &[&basic("bob", "pw")], body);
    let level = json!({"compatibility": "NONE"});
    for scope in ["", "/:.:", "/:.__GLOBAL:", "/:.::.__GLOBAL:"] {
        assert_error(&as_bob(&format!("PUT /config{scope}"), &level), 40301, "'*'");
        assert_error(&as_bob(&format!("DELETE /mode{scope}"), NO_BODY), 40301, "'*'");
    }
    expect(
        &as_bob,
        r#"PUT /contexts/.__GLOBAL/mode {"mode":"READONLY_OVERRIDE"} => !40301
        PUT /config/:.eu: {"compatibility":"NONE"} => {}
        GET /config => {"compatibilityLevel":"BACKWARD"}"#,
    );
}
