//! OAUTHBEARER with what identity providers and their networks require: other claims, large tokens and a proxy.

use crate::sasl::serve_document;
use ringlog_tests::broker::{Start, folder};
use ringlog_tests::registry::Registry;
use ringlog_tests::sasl::{Issuer, login};
use ringlog_tests::tls::Ca;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, mpsc};
use tempfile::TempDir;

const FAILED: i16 = 58;
const OAUTHBEARER: &str = "-X security.protocol=SASL_PLAINTEXT --sasl-mechanism OAUTHBEARER";

fn start(directory: &TempDir, issuer: &Issuer) -> Start {
    issuer
        .trusted_by(Start::new(&directory.path().join("data")))
        .args(&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"])
        .set("connection.failed.authentication.delay.ms", 0)
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// The lines of an HTTP request before its body.
fn read_head(reader: &mut impl BufRead) -> Vec<String> {
    reader.lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect()
}

#[test]
fn client_id_is_the_audience_only_of_a_token_without_aud() {
    let (directory, issuer) = (folder(), Issuer::new("k"));
    let broker = start(&directory, &issuer).ready();
    let accepts = |audience: Option<&str>, client_id: &str| {
        let mut claims = Issuer::claims("alice", 600);
        (claims["aud"], claims["client_id"]) = (json!(audience), json!(client_id));
        claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        login(&mut broker.client(), "OAUTHBEARER", "", &issuer.sign(&claims)).is_ok()
    };
    assert!(accepts(None, "ringlog") && accepts(Some("ringlog"), "other"));
    assert!(!accepts(None, "other") && !accepts(Some("other"), "ringlog"));
}

#[test]
fn a_token_of_128_kib_logs_in_and_a_longer_one_is_refused_with_the_reason() {
    let (directory, issuer) = (folder(), Issuer::new("k"));
    let broker = start(&directory, &issuer).ready();
    let token = |kib: usize| {
        let mut claims = Issuer::claims("alice", 600);
        claims["padding"] = json!("x".repeat((kib << 10) / 4 * 3));
        issuer.sign(&claims)
    };
    let (mut client, largest) = (broker.client(), token(128));
    for _ in ["login", "re-authentication"] {
        login(&mut client, "OAUTHBEARER", "", &largest).unwrap();
    }
    for (mut client, kib) in [(client, 200), (broker.client(), 133), (broker.client(), 1000)] {
        let (code, message) = login(&mut client, "OAUTHBEARER", "", &token(kib)).unwrap_err();
        assert!(code == FAILED && message.contains("longer than 128 KiB"), "{kib}: {message}");
        assert!(client.is_closed());
    }

    let file = directory.path().join("token");
    let flags = format!("{OAUTHBEARER} --sasl-token-file {}", file.display());
    std::fs::write(&file, token(200)).unwrap();
    assert!(broker.cli(&words(&format!("topic list {flags}"))).failed().contains("longer than 128 KiB"));
    std::fs::write(&file, largest).unwrap();
    let registry = Registry::start(&broker.address, &words(&format!("--login {flags}")));
    let list = format!(
        "schema list --schema-registry {} --schema-registry-token-file {}",
        registry.url,
        file.display()
    );
    let _ = ringlog_tests::cli::run(&words(&list)).done();
}

#[test]
fn a_command_requests_one_token_for_its_audience() {
    let (directory, issuer) = (folder(), Issuer::new("k"));
    let broker = start(&directory, &issuer).ready();
    let (server, (sender, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let url = format!("http://{}/token", server.local_addr().unwrap());
    let grant = json!({ "access_token": issuer.token("alice", 600), "expires_in": "600" }).to_string();
    std::thread::spawn(move || {
        for stream in server.incoming() {
            let mut reader = BufReader::new(stream.unwrap());
            let head = read_head(&mut reader);
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
            let mut form = String::new();
            (&mut reader).take(length.parse().unwrap()).read_to_string(&mut form).unwrap();
            sender.send(form).unwrap();
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close", grant.len());
            write!(reader.get_mut(), "{head}\r\n\r\n{grant}").unwrap();
        }
    });
    let line = format!(
        "produce t {OAUTHBEARER} -X sasl.oauthbearer.token.endpoint.url={url} -X sasl.oauthbearer.client.id=a \
         -X sasl.oauthbearer.client.secret=b -X sasl.oauthbearer.audience=ringlog"
    );
    let _ = broker.cli_fed(&words(&line), "record\n").done();
    assert_eq!(Vec::from_iter(requests.try_iter()), ["grant_type=client_credentials&audience=ringlog"]);
}

/// Serves the issuer's keys over HTTPS on one connection. A proxy first accepts a CONNECT for `tunnel`.
fn serve_keys(ca: &Ca, issuer: &Issuer, tunnel: Option<String>) -> String {
    let (chain, key) = ca.server().load();
    let builder = ServerConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let connection = ServerConnection::new(Arc::new(builder.with_single_cert(chain, key).unwrap())).unwrap();
    let (server, document) = (TcpListener::bind("127.0.0.1:0").unwrap(), issuer.jwks());
    let address = server.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let mut socket: TcpStream = server.accept().unwrap().0;
        if let Some(target) = tunnel {
            assert_eq!(read_head(&mut BufReader::new(&socket))[0], format!("CONNECT {target} HTTP/1.1"));
            socket.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
        }
        serve_document(StreamOwned::new(connection, socket), &document).unwrap();
    });
    address
}

#[test]
fn keys_are_fetched_through_https_proxy_unless_no_proxy_names_their_host() {
    let (directory, ca, [direct, proxied]) = (folder(), Ca::new(), ["direct", "proxied"].map(Issuer::new));
    let provider = serve_keys(&ca, &direct, None);
    let proxy = serve_keys(&ca, &proxied, Some(provider.clone()));
    let with_proxy = |scheme: &str, no_proxy: &str| {
        let mut start = start(&directory, &direct)
            .set("sasl.oauthbearer.jwks.endpoint.url", format!("https://{provider}/jwks"))
            .set("ringlog.oauth.jwks.ca.file", ca.path().display());
        start
            .command()
            .env("HTTPS_PROXY", format!("{scheme}://ann:hunter2@{proxy}"))
            .env("NO_PROXY", no_proxy);
        start
    };
    for (no_proxy, issuer) in [("other.test", &proxied), ("other.test, 127.0.0.1", &direct)] {
        let broker = with_proxy("http", no_proxy).ready();
        login(&mut broker.client(), "OAUTHBEARER", "", &issuer.token("a", 600)).unwrap();
        broker.stop();
    }
    let (_, error) = with_proxy("ftp", "other.test").refused();
    assert!(error.contains("HTTPS_PROXY is not a URL") && !error.contains("hunter2"), "{error}");
}
