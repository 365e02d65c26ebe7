//! TLS, logins and ACLs, and the children of a secured broker.

use super::{NO_BODY, assert_error, cli, expect, start, words};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_tests::broker::{eventually, folder};
use ringlog_tests::cli::{Running, run};
use ringlog_tests::ports::{free_address, reserve};
use ringlog_tests::registry::{Registry, connect, exchange};
use ringlog_tests::sasl::{Issuer, with_users};
use ringlog_tests::tls::{self, Ca};
use serde_json::{Value, json};
use std::fs;

pub fn basic(user: &str, password: &str) -> String {
    format!("authorization: Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

#[test]
fn the_brokers_users_and_acls_decide() {
    let (dir, ca) = (folder(), Ca::new());
    let secured = start(&dir.path().join("data")).args(&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"]);
    let broker =
        with_users(secured, dir.path(), &["admin", "registry", "bob"].map(|user| (user, "a:secret")))
            .set("ringlog.acl.mode", "enforce")
            .set("super.users", "User:admin")
            .set("connection.failed.authentication.delay.ms", 0)
            .ready();
    let admin = |line: &str| cli(&broker, &format!("{line} --sasl-user admin -X sasl.password=a:secret"));
    let manual = include_str!("../../../docs/operating/registry.md").lines();
    for line in manual.filter(|line| line.starts_with("ringlog acl add --user registry")) {
        admin(&line["ringlog".len()..]);
    }
    admin("acl add --user bob --producer --topic s --subject b- --prefixed");
    let identity = ca.server();
    let (cert, key) = (identity.certificate.display(), identity.key.display());
    let flags = format!("--login --sasl-user registry -X sasl.password=a:secret --cert {cert} --key {key}");
    let registry = Registry::start(&broker.address, &words(&flags));
    let send = |headers: &[&str], request: &str, body: &Value| {
        exchange(tls::connect(registry.address(), &ca, None).unwrap(), request, headers, body).unwrap()
    };
    let [as_admin, as_bob] = ["admin", "bob"]
        .map(|user| move |request: &str, body: &Value| send(&[&basic(user, "a:secret")], request, body));
    expect(&as_admin, "POST /subjects/hidden/versions 1 => {}\n POST /subjects/hidden/versions 2 => {}");
    expect(
        &as_bob,
        r#"GET /schemas => []
        POST /subjects/b-1/versions 2 => {"id":2}
        GET /subjects => ["b-1"]
        GET /schemas/ids/1 => !40301
        GET /schemas/ids/1?subject=b-1 => !40301
        GET /schemas/ids/2/subjects => ["b-1"]
        GET /subjects/hidden/versions/1 => !40301
        GET /subjects/missing/versions => !40301
        POST /subjects/hidden/versions 3 => !40301
        POST /compatibility/subjects/hidden/versions 3 => !40301
        POST /subjects/b-2/versions {"schema":"\"Order\"","references":[{"name":"Order","subject":"hidden","version":1}]} => !40301
        DELETE /subjects/b-1 => !40301
        GET /config/b-1?defaultToGlobal=true => {}
        PUT /config/b-1 {"compatibility":"NONE"} => !40301"#,
    );
    expect(&as_admin, r#"POST /subjects/later/versions 2 => {"id":2}"#);
    admin("acl add --user bob --operation alter --subject b-1");
    expect(
        &as_bob,
        r#"GET /schemas/ids/2 => {}
        PUT /config/b-1 {"compatibility":"NONE"} => {}
        PUT /mode/b-1?force=true {"mode":"IMPORT"} => !40301
        PUT /config {"compatibility":"NONE"} => !40301"#,
    );
    admin("acl add --user bob --operation read --subject :.us:b-3");
    admin("acl add --user bob --operation write --subject blind");
    expect(
        &as_admin,
        r#"PUT /config/b-alias {"alias":"hidden"} => {}
        PUT /config/hidden-alias {"alias":"b-1"} => {}
        PUT /config/b-own {"alias":"b-1"} => {}
        POST /subjects/:.eu:b-3/versions 1 => {"id":1}
        POST /subjects/:.eu:b-4/versions 1 => {"id":1}
        POST /subjects/:.us:other/versions 1 => {"id":1}
        POST /subjects/:.us:b-3/versions 2 => {"id":2}
        POST /subjects/blind/versions 4 => {}"#,
    );
    expect(
        &as_bob,
        r#"GET /schemas/ids/2?subject=hidden => {"subject":"b-1"}
        GET /subjects/b-own/versions/1 => {"subject":"b-1"}
        GET /subjects/b-alias/versions/1 => !40301
        POST /subjects/b-alias/versions 3 => !40301
        POST /compatibility/subjects/b-alias/versions 3 => !40301
        GET /schemas/ids/1?subject=b-alias => !40301
        GET /subjects/hidden-alias/versions/1 => !40301
        PUT /config/b-1 {"alias":"hidden"} => !40301
        GET /subjects/b-3/versions/1 => {"subject":":.us:b-3"}
        GET /subjects/b-4/versions/1 => !40401
        POST /subjects/b-4 1 => !40401
        POST /subjects/blind/versions {"metadata":{}} => !40301"#,
    );
    admin("acl add --user bob --operation all --subject *");
    expect(&as_bob, "PUT /config {\"compatibility\":\"NONE\"} => {}\n GET /schemas/ids/1 => {}");
    admin("acl remove --user bob --operation all --subject *");
    eventually("the permission has ended", || as_bob("GET /schemas/ids/1", NO_BODY)["error_code"] == 40301);

    assert_error(&send(&[], "GET /subjects", NO_BODY), 401, "HTTP Basic");
    let guesses: Vec<_> =
        (0..11).map(|it| send(&[&basic("bob", &it.to_string())], "GET /", NO_BODY)).collect();
    assert_eq!([&guesses[9]["error_code"], &guesses[10]["error_code"]], [401, 429]);
    broker.kill();
    expect(&as_bob, "GET /subjects/b-1/versions/1 => {}\n GET /subjects/hidden/versions/1 => !40301");
    let log = registry.stop();
    assert!(log.contains(r#"change applied user="bob""#) && !log.contains("secret"), "{log}");
}

#[test]
fn the_manuals_acls_let_clients_use_a_schema_with_an_import_and_nothing_else() {
    let dir = folder();
    let users = ["admin", "registry", "alice", "bob", "ops"].map(|user| (user, "secret"));
    let secured = start(&dir.path().join("data")).args(&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"]);
    let broker = with_users(secured, dir.path(), &users)
        .set("ringlog.acl.mode", "enforce")
        .set("super.users", "User:admin")
        .set("group.initial.rebalance.delay.ms", 0)
        .ready();
    let run_as = |user: &str, line: &str, input: &str| {
        broker.cli_fed(&words(&format!("{line} --sasl-user {user} -X sasl.password=secret")), input)
    };
    let manual =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operating/registry.md")).unwrap();
    for line in manual.lines().filter(|line| line.starts_with("ringlog acl add")) {
        let _ = run_as("admin", &line["ringlog".len()..].replace('\'', ""), "").done();
    }
    let _ = run_as("admin", "topic create orders orders-audit", "").done();
    let registry =
        Registry::start(&broker.address, &words("--login --sasl-user registry -X sasl.password=secret"));
    let [as_alice, as_bob, as_ops] = ["alice", "bob", "ops"].map(|user| {
        let registry = &registry;
        move |request: &str, body: &Value| registry.call_with(request, &[&basic(user, "secret")], body)
    });
    expect(
        &as_alice,
        r#"POST /subjects/money.proto/versions {"schemaType":"PROTOBUF","schema":"syntax='proto3'; message Money { int32 cents = 1; }"} => {"id":1}
        POST /subjects/orders-value/versions {"schemaType":"PROTOBUF","schema":"syntax='proto3'; import 'money.proto'; message Order { Money total = 1; }","references":[{"name":"money.proto","subject":"money.proto","version":1}]} => {"id":2}"#,
    );
    let with_registry = |user: &str, line: &str, input: &str| {
        let file = dir.path().join(user);
        fs::write(&file, format!("{user}:secret")).unwrap();
        let flags =
            format!("--schema-registry {} --schema-registry-auth-file {}", registry.url, file.display());
        run_as(user, &format!("{line} {flags}"), input)
    };
    let order = r#"{"total":{"cents":7}}"#;
    let _ = with_registry("alice", "produce orders", order).done();
    let consume = "consume orders --from earliest --exit-at-end --group billing";
    assert_eq!(with_registry("bob", consume, "").done().out.trim(), order);

    assert!(
        run_as("bob", "consume orders-audit --exit-at-end", "").err.contains("TOPIC_AUTHORIZATION_FAILED")
    );
    assert!(run_as("bob", &format!("{consume}-eu"), "").err.contains("GROUP_AUTHORIZATION_FAILED"));
    expect(&as_ops, "POST /subjects/orders-audit-value/versions 1 => {}");
    expect(&as_bob, r#"GET /subjects => ["money.proto","orders-value"]"#);
}

#[test]
fn a_bearer_token_logs_in() {
    let (dir, issuer) = (folder(), Issuer::new("key"));
    let secured = start(&dir.path().join("data")).args(&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"]);
    let (broker, file) = (issuer.trusted_by(secured).ready(), dir.path().join("token"));
    fs::write(&file, issuer.token("registry", 3_600)).unwrap();
    let flags = format!("--login -X security.protocol=SASL_PLAINTEXT --sasl-token-file {}", file.display());
    let registry = Registry::start(&broker.address, &words(&flags));
    for (lifetime_s, expected) in [(3_600, "{}"), (-3_600, "!401")] {
        let header = format!("authorization: Bearer {}", issuer.token("carol", lifetime_s));
        expect(
            &|it, body| registry.call_with(it, &[&header], body),
            &format!("POST /subjects/a/versions 1 => {expected}"),
        );
    }
}

#[test]
fn both_children_work_after_tls_init_and_end_with_their_broker() {
    let (dir, port, console) = (folder(), reserve(&[0, 1, 2]), free_address());
    let root = dir.path().display();
    let _ = run(&words(&format!("tls init --dir {root} --node 1=localhost:{port}"))).done();
    let registry = Registry::of(Running::start(&words(&format!(
        "start --config {root}/node-1/server.properties --data-dir {root}/data --shards 1 \
         --set transaction.state.log.num.partitions=1 --console {console} --registry {}",
        free_address()
    ))));
    registry.process.wait_out("ringlog console: ");
    let users = fs::read_to_string(dir.path().join("users")).unwrap();
    let (user, password) = users.trim().split_once('=').unwrap();
    assert_error(&registry.call("GET /subjects", NO_BODY), 401, "");
    expect(
        &|it, body| registry.call_with(it, &[&basic(user, password)], body),
        "POST /subjects/orders/versions 1 => {}",
    );

    let call = |route: &str, token: &str, body| {
        let bearer = format!("authorization: Bearer {token}");
        let headers = ["origin: http://localhost", "content-type: application/json", &bearer];
        exchange(connect(&console).unwrap(), &format!("POST /api/{route}"), &headers, &body).unwrap()
    };
    let session = call("login", "", json!({"user": user, "password": password}));
    assert!(
        call("schemas/list", session["token"].as_str().unwrap(), json!({})).to_string().contains("orders")
    );
    let address = registry.address().to_owned();
    drop(registry);
    eventually("the children have ended", || connect(&address).is_err() && connect(&console).is_err());
}

#[test]
fn a_child_that_cannot_run_safely_names_the_fix() {
    for (flags, fix) in [
        ("--listen SASL_PLAINTEXT://127.0.0.1:0 --registry 127.0.0.1:0", "RINGLOG_COMMAND_CONFIG"),
        ("--registry :0", "needs a loopback address"),
    ] {
        let dir = folder();
        start(dir.path()).args(&words(flags)).ready().wait_stderr(fix, 1);
    }
}

#[test]
fn the_rights_of_a_client_certificate_are_not_shared_by_accident() {
    let ca = Ca::new();
    let identity = ca.client("registry");
    let [ca, cert, key] = [ca.path(), &identity.certificate, &identity.key].map(|path| path.display());
    let flags = format!("-b {} --tls-ca {ca} --tls-cert {cert} --tls-key {key}", free_address());
    assert!(
        run(&words(&format!("registry serve --listen 127.0.0.1:0 {flags}"))).misused().contains("--login")
    );
}
