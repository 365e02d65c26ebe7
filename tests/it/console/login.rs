//! `ringlog console --login`.

use super::Console;
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::cli::Running;
use ringlog_tests::ports::free_address;
use ringlog_tests::sasl::{Issuer, with_users};
use ringlog_tests::tls::Ca;
use serde_json::{Value, json};
use std::path::Path;

/// Only `admin` has any rights.
fn secured(dir: &Path, address: &str) -> Start {
    let start =
        Start::new(&dir.join("data")).shards(1).args(&["--listen", &format!("SASL_PLAINTEXT://{address}")]);
    with_users(start, dir, &[("admin", "admin-secret"), ("bob", "bob-secret")])
        .set("ringlog.acl.mode", "enforce")
        .set("super.users", "User:admin")
        .set("connection.failed.authentication.delay.ms", 0)
}

#[track_caller]
fn log_in(console: &Console, credentials: Value) -> String {
    console.call("login", credentials).ok()["token"].as_str().unwrap().to_owned()
}

#[test]
fn each_session_has_its_own_rights_until_logout_or_a_refused_login() {
    let (dir, address, ca) = (folder(), free_address(), Ca::new());
    let (broker, identity) = (secured(dir.path(), &address).ready(), ca.server());
    let [cert, key] = [&identity.certificate, &identity.key].map(|path| path.to_str().unwrap());
    let console =
        Console { ca: Some(ca), ..Console::start(&address, &["--login", "--cert", cert, "--key", key]) };
    // The listener offers PLAIN too, but has no TLS.
    assert_eq!(
        console.call("session", json!({})).body["mechanisms"],
        json!(["SCRAM-SHA-256", "SCRAM-SHA-512"])
    );
    let plain = json!({"user": "bob", "password": "bob-secret", "mechanism": "PLAIN"});
    assert_eq!(console.call("login", plain).status, 400);
    let [admin, bob] = ["admin", "bob"]
        .map(|user| log_in(&console, json!({"user": user, "password": format!("{user}-secret")})));
    let topics = |token: &str| console.call_as(token, "topics/list", json!({}));
    console.call_as(&admin, "topics/create", json!({"topic": "t"})).ok();
    eventually("the topic is listed", || topics(&admin).ok()["total"] == 1);
    assert_eq!(topics(&bob).ok()["total"], 0);
    assert_eq!(console.call_as(&bob, "topics/delete", json!({"topic": "t"})).status, 403);

    console.call_as(&admin, "users/set-password", json!({"name": "bob", "password": "new-secret"})).ok();
    broker.stop();
    let _broker = secured(dir.path(), &address).ready();
    assert_eq!(topics(&admin).status, 200, "closed connections are replaced");
    assert_eq!(topics(&bob).status, 401);
    assert_eq!(console.call_as(&bob, "session", json!({})).status, 401);
    console.call_as(&admin, "logout", json!({})).ok();
    assert_eq!(topics(&admin).status, 401);
    let log = console.stop();
    assert!(log.contains(r#"change failed user="bob" address=127.0.0.1 change="topics/delete""#), "{log}");
    assert!(!log.contains("-secret") && !log.contains(&admin), "{log}");
}

#[test]
fn behind_a_proxy_failed_logins_are_limited_by_browser_address() {
    let (dir, address) = (folder(), free_address());
    let broker = secured(dir.path(), "127.0.0.1:0").ready();
    let flags = format!("console --login --behind-proxy --url https://console.test --listen {address} -b");
    let process = Running::start(&flags.split(' ').chain([broker.address.as_str()]).collect::<Vec<_>>());
    let console = Console { address, ..Console::of(process) };
    let attempt = |browser: &str, password: &str| {
        let headers =
            [("host", "console.test"), ("origin", "https://console.test"), ("x-forwarded-for", browser)];
        console.send("POST /api/login", &headers, &json!({"user": "bob", "password": password}).to_string())
    };
    for _ in 0..10 {
        assert_eq!(attempt("192.0.2.1", "guess").body["error"], "wrong user name or password");
    }
    assert_eq!(attempt("192.0.2.2, 192.0.2.1", "bob-secret").status, 429);
    assert_eq!(attempt("192.0.2.2", "bob-secret").status, 200);
    assert!(console.stop().contains(r#"login failed user="bob" address=192.0.2.1"#));
}

#[test]
fn an_oauth_token_logs_in_as_its_subject() {
    let (dir, issuer) = (folder(), Issuer::new("key"));
    let start = Start::new(dir.path()).shards(1).args(&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"]);
    let broker = issuer.trusted_by(start).ready();
    let console = Console::start(&broker.address, &["--login", "-X", "security.protocol=SASL_PLAINTEXT"]);
    let token = log_in(&console, json!({"token": issuer.token("carol", 3_600)}));
    assert_eq!(console.call_as(&token, "session", json!({})).ok()["user"], "carol");
    assert_eq!(console.call("login", json!({"token": issuer.token("carol", -3_600)})).status, 401);
    let mut claims = Issuer::claims("carol", 3_600);
    claims["padding"] = json!("x".repeat(95 << 10));
    log_in(&console, json!({"token": issuer.sign(&claims)}));
}
