//! SASL against the real binary: mechanisms, refusals, re-authentication, and the limits before a login.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::Ed25519KeyPair;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, ApiVersionsRequest, MetadataRequest};
use kafka_protocol::protocol::StrBytes;
use ringlog_tests::broker::{Broker, Start, folder};
use ringlog_tests::client::{Client, frame};
use ringlog_tests::requests::{FETCH, LONG_MS, fetch, record};
use ringlog_tests::sasl::{
    CLIENT_NONCE, Challenge, Issuer, PASSWORD_MECHANISMS, authenticate, exchange, handshake, login,
    scram_first, with_users,
};
use ringlog_tests::tls::{Ca, connect};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use tempfile::TempDir;

const UNSUPPORTED_MECHANISM: i16 = 33;
const ILLEGAL_STATE: i16 = 34;
const FAILED: i16 = 58;
const SCRAM: &str = "SCRAM-SHA-256";
const LISTEN: [&str; 2] = ["--listen", "SASL_PLAINTEXT://127.0.0.1:0"];

fn start(directory: &TempDir) -> Start {
    let users = [("alice", "alice-secret"), ("bob", "bob-secret")];
    with_users(Start::new(&directory.path().join("data")), directory.path(), &users).args(&LISTEN)
}

fn oauth_start(directory: &TempDir, issuer: &Issuer) -> Start {
    issuer.trusted_by(Start::new(directory.path())).args(&LISTEN)
}

fn logged_in(broker: &Broker, mechanism: &str, user: &str) -> Client {
    let mut client = broker.client();
    login(&mut client, mechanism, user, &format!("{user}-secret")).unwrap();
    client
}

/// A connection that has received SCRAM's challenge for `user`.
fn challenged(broker: &Broker, user: &str) -> (Client, Challenge) {
    let mut client = broker.client();
    handshake(&mut client, SCRAM, 1).unwrap();
    let challenge = Challenge::parse(&authenticate(&mut client, &scram_first(user)).unwrap().auth_bytes);
    (client, challenge)
}

/// Whether a request closes the connection. If it gets a response, that is consumed.
fn is_closed_by_request(client: &mut Client) -> bool {
    client.send_raw(&frame(&MetadataRequest::default(), 1, 0)).is_err() || client.read_frame().is_err()
}

fn delete_user(admin: &mut Client, user: &'static str) {
    let deletion = |mechanism| {
        ScramCredentialDeletion::default()
            .with_name(StrBytes::from_static_str(user))
            .with_mechanism(mechanism)
    };
    // As in Kafka, a request changes one credential of a user.
    for mechanism in [1, 2] {
        let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion(mechanism)]);
        assert_eq!(admin.call(&request, 0).results[0].error_code, 0);
    }
}

#[test]
fn every_password_mechanism_works_with_both_handshake_versions() {
    let directory = folder();
    let broker = start(&directory).ready();
    logged_in(&broker, SCRAM, "alice").create_topic("t", 1, &[]);
    for mechanism in PASSWORD_MECHANISMS {
        let mut client = broker.client();
        assert_eq!(client.call(&ApiVersionsRequest::default(), 0).error_code, 0);
        assert_eq!(login(&mut client, mechanism, "alice", "alice-secret"), Ok(0));
        assert_eq!(handshake(&mut client, mechanism, 1).unwrap_err().0, ILLEGAL_STATE);
        assert_eq!(authenticate(&mut client, "").unwrap_err().0, ILLEGAL_STATE);
        assert_eq!(client.produce("t", 0, record(b"x")).0, 0);

        for (password, is_right) in [("alice-secret", true), ("wrong", false)] {
            let mut client = broker.client();
            handshake(&mut client, mechanism, 0).unwrap();
            let result = exchange(mechanism, "alice", password, |message| {
                client
                    .send_raw(&[&(message.len() as u32).to_be_bytes(), message.as_bytes()].concat())
                    .unwrap();
                client.read_frame().map_err(|error| (-1, error.to_string()))
            });
            assert_eq!((result.is_ok(), is_closed_by_request(&mut client)), (is_right, !is_right));
        }
    }
    assert!(!broker.stderr().contains("-secret"));
}

#[test]
fn scram_accepts_only_the_exact_nonce_and_the_doubled_client_nonce() {
    let directory = folder();
    let broker = start(&directory).set("connection.failed.authentication.delay.ms", 0).ready();
    let earlier = challenged(&broker, "alice").1.nonce;
    for (pattern, is_accepted) in [
        ("{all}", true),
        ("{client}{all}", true),
        ("{client}{client}{all}", false),
        ("x{all}", false),
        ("{all}x", false),
        ("{client}", false),
        ("", false),
        (earlier.as_str(), false),
    ] {
        let (mut client, challenge) = challenged(&broker, "alice");
        let nonce = pattern.replace("{all}", &challenge.nonce).replace("{client}", CLIENT_NONCE);
        let (last, _) = challenge.respond(SCRAM, "alice", "alice-secret", &nonce);
        assert_eq!(authenticate(&mut client, &last).is_ok(), is_accepted, "{pattern}");
        assert_eq!(is_closed_by_request(&mut client), !is_accepted, "{pattern}");
    }
}

#[test]
fn an_unknown_user_looks_like_a_wrong_password() {
    const DELAY_MS: u64 = 60;
    let directory = folder();
    let broker = start(&directory).set("connection.failed.authentication.delay.ms", DELAY_MS).ready();
    for mechanism in PASSWORD_MECHANISMS {
        let [known, unknown] = ["alice", "mallory"].map(|user| {
            let (mut client, began_ms) = (broker.client(), ringlog_platform::clock::monotonic_ms());
            let refusal = login(&mut client, mechanism, user, "wrong").unwrap_err();
            // A lower bound, which a slow machine cannot break. Each clock rounds down to 1 ms.
            assert!(
                ringlog_platform::clock::monotonic_ms() - began_ms >= DELAY_MS - 2,
                "{mechanism} for {user}"
            );
            assert!(client.is_closed());
            refusal
        });
        assert_eq!((known.0, &known), (FAILED, &unknown));
    }
    let [known, unknown, other] = ["alice", "mallory", "trudy"].map(|user| challenged(&broker, user).1);
    assert_eq!((unknown.salt.len(), unknown.iterations), (known.salt.len(), known.iterations));
    assert_ne!(unknown.salt, other.salt);
    broker.stop();
    assert_eq!(challenged(&start(&directory).ready(), "mallory").1.salt, unknown.salt);
}

#[test]
fn reauthentication_cannot_change_the_principal_or_the_mechanism() {
    let directory = folder();
    let broker = start(&directory).set("connections.max.reauth.ms", 600_000).ready();
    for mechanism in PASSWORD_MECHANISMS {
        let mut client = logged_in(&broker, mechanism, "alice");
        assert_eq!(login(&mut client, mechanism, "alice", "alice-secret"), Ok(600_000));
        client.ping();
        let (code, message) = login(&mut client, mechanism, "bob", "bob-secret").unwrap_err();
        assert!(code == FAILED && message.contains("cannot change the principal"), "{message}");
        assert!(client.is_closed());
    }
    for (mechanism, password) in [("PLAIN", "alice-secret"), (SCRAM, "wrong")] {
        let mut client = logged_in(&broker, SCRAM, "alice");
        assert_eq!(login(&mut client, mechanism, "alice", password).unwrap_err().0, FAILED);
        assert!(client.is_closed());
    }
}

#[test]
fn deleting_a_user_closes_its_connections() {
    let directory = folder();
    let broker = start(&directory).ready();
    let mut admin = logged_in(&broker, SCRAM, "alice");
    admin.create_topic("t", 1, &[]);
    let mut clients = PASSWORD_MECHANISMS.map(|mechanism| logged_in(&broker, mechanism, "bob"));
    clients[0].send(&fetch(LONG_MS, 1, &[("t", 0, 0)]), FETCH);
    let (mut halfway, challenge) = challenged(&broker, "bob");
    delete_user(&mut admin, "bob");
    assert_eq!(admin.produce("t", 0, record(b"x")), (0, 0));
    assert!(clients.iter_mut().all(Client::is_closed));
    let (last, _) = challenge.respond(SCRAM, "bob", "bob-secret", &challenge.nonce);
    assert_eq!(authenticate(&mut halfway, &last).unwrap_err().0, FAILED);

    delete_user(&mut admin, "alice");
    assert!(admin.is_closed(), "after the response to its own deletion");
}

#[test]
fn nothing_but_a_login_is_served_before_the_login() {
    let directory = folder();
    let broker = start(&directory).ready();
    for _ in 0..5 {
        assert!(is_closed_by_request(&mut broker.client()));
    }
    broker.wait_stderr("client did not log in with SASL", 1);
    assert!(broker.stderr().matches("client did not log in with SASL").count() < 5);
    assert!(is_closed_by_request(&mut challenged(&broker, "alice").0));

    let mut client = broker.client();
    let (code, enabled) = handshake(&mut client, "GSSAPI", 1).unwrap_err();
    assert!(code == UNSUPPORTED_MECHANISM && enabled.contains(SCRAM) && client.is_closed());
    let mut client = broker.client();
    assert_eq!(authenticate(&mut client, "\0alice\0alice-secret").unwrap_err().0, ILLEGAL_STATE);
    assert!(client.is_closed());
    for (mechanism, message) in [("PLAIN", "bob\0alice\0alice-secret"), (SCRAM, "n,a=bob,n=alice,r=x")] {
        let mut client = broker.client();
        handshake(&mut client, mechanism, 1).unwrap();
        assert!(authenticate(&mut client, message).unwrap_err().1.contains("authorization id"));
    }
    let mut client = broker.client();
    client.send_raw(&(65_537_u32).to_be_bytes()).unwrap();
    assert!(client.is_closed());
    assert!(!broker.stderr().contains("ringlog.login.timeout.ms"), "each was closed for its own reason");
}

#[test]
fn a_silent_client_times_out() {
    let directory = folder();
    let broker = start(&directory).set("ringlog.login.timeout.ms", 50).ready();
    assert!(broker.client().is_closed());
    broker.wait_stderr("ringlog.login.timeout.ms", 1);
}

#[test]
fn a_client_with_the_wrong_protocol_causes_a_clear_log_line() {
    let (directory, ca) = (folder(), Ca::new());
    let server = ca.server();
    let broker = Start::new(directory.path())
        .args(&["--listen", "PLAINTEXT://127.0.0.1:0", "--listen", "SSL://127.0.0.1:0"])
        .set("ringlog.tls.cert.file", server.certificate.display())
        .set("ringlog.tls.key.file", server.key.display())
        .ready();
    assert!(connect(&broker.address, &ca, None).is_err());
    broker.wait_stderr("client sent TLS to a plaintext listener", 1);
    assert!(is_closed_by_request(&mut Client::connect(&broker.listener("SSL"))));
    broker.wait_stderr("client sent plaintext to a TLS listener", 1);
    assert_eq!(handshake(&mut broker.client(), SCRAM, 1).unwrap_err().0, ILLEGAL_STATE);
    broker.wait_stderr("client tried to log in with SASL", 1);
}

#[test]
fn a_token_needs_a_known_key_an_issuer_an_audience_and_an_expiry() {
    let (directory, issuer) = (folder(), Issuer::new("k"));
    let broker = oauth_start(&directory, &issuer).set("connection.failed.authentication.delay.ms", 0).ready();
    let with = |name: &str, value: Value| {
        let mut claims = Issuer::claims("alice", 600);
        claims[name] = value;
        claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        issuer.sign(&claims)
    };
    let valid = issuer.token("alice", 600);
    for token in [&valid, &with("aud", json!(["x", "ringlog"])), &with("padding", json!("x".repeat(20_000)))]
    {
        let lifetime_ms = login(&mut broker.client(), "OAUTHBEARER", "alice", token).unwrap();
        assert!((1..=600_000).contains(&lifetime_ms));
    }
    let secret = EncodingKey::from_secret(issuer.jwks().as_bytes()).unwrap();
    let symmetric = jsonwebtoken::encode(&Header::default(), &Issuer::claims("alice", 600), &secret).unwrap();
    // The header is {"alg":"none"}.
    let unsigned = format!("eyJhbGciOiJub25lIn0.{}.", valid.split('.').nth(1).unwrap());
    for (token, reason) in [
        (unsigned, "not a signed JWT"),
        (symmetric, "not asymmetric"),
        (Issuer::new("k").token("alice", 600), "not signed by a known key"),
        (issuer.token("alice", -31), "expired"),
        (issuer.token("bob", 600), "authorization id"),
        (with("exp", Value::Null), "no exp claim"),
        (with("iss", Value::Null), "no iss claim"),
        (with("aud", Value::Null), "no aud claim"),
        (with("sub", json!("")), "no sub claim"),
        (with("iss", json!("other")), "issuer"),
        (with("aud", json!("other")), "audience"),
        (with("nbf", json!(1_u64 << 40)), "not valid yet"),
    ] {
        let (code, message) = login(&mut broker.client(), "OAUTHBEARER", "alice", &token).unwrap_err();
        assert!(code == FAILED && message.contains(reason), "{reason}: {message}");
        assert!(!broker.stderr().contains(&token));
    }
}

#[test]
fn a_session_ends_with_its_token_unless_it_is_renewed() {
    let (directory, issuer) = (folder(), Issuer::new("k"));
    let broker = oauth_start(&directory, &issuer).ready();
    let with_token = |lifetime_s| {
        let mut client = broker.client();
        login(&mut client, "OAUTHBEARER", "", &issuer.token("alice", lifetime_s)).unwrap();
        client
    };
    with_token(600).create_topic("t", 1, &[]);
    let (mut renewed, mut waiting) = (with_token(2), with_token(2));
    // The fetch ends with the session: with a response, or with the connection if the session is already over.
    waiting.send(&fetch(LONG_MS, 1, &[("t", 0, 0)]), FETCH);
    drop(waiting.read_frame());
    assert!(is_closed_by_request(&mut waiting));
    login(&mut renewed, "OAUTHBEARER", "", &issuer.token("alice", 600)).unwrap();
    assert_eq!(renewed.produce("t", 0, record(b"x")), (0, 0));
}

#[test]
fn tokens_may_be_signed_with_rsa_or_ed25519() {
    /// In PKCS #8, this header precedes the PKCS #1 form of a 2048-bit key.
    const RSA_HEADER_BYTES: usize = 26;
    let issuer = |algorithm| {
        let key = if algorithm == Algorithm::EdDSA {
            EncodingKey::from_ed_der(Ed25519KeyPair::generate_pkcs8v1(&SystemRandom::new()).unwrap().as_ref())
        } else {
            let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
            EncodingKey::from_rsa_der(&pair.serialize_der()[RSA_HEADER_BYTES..])
        };
        Issuer::with_key("k", algorithm, key)
    };
    for algorithm in [Algorithm::RS256, Algorithm::EdDSA] {
        let (directory, trusted) = (folder(), issuer(algorithm));
        let broker = oauth_start(&directory, &trusted).ready();
        let log_in =
            |issuer: &Issuer| login(&mut broker.client(), "OAUTHBEARER", "", &issuer.token("a", 600));
        log_in(&trusted).unwrap();
        let (_, message) = log_in(&issuer(algorithm)).unwrap_err();
        assert!(message.contains("not signed by a known key"), "{algorithm:?}: {message}");
    }
}

/// Responds to one HTTP request.
pub(crate) fn serve_document(mut stream: impl Read + Write, body: &str) -> std::io::Result<()> {
    for line in BufReader::new(&mut stream).lines() {
        if line?.is_empty() {
            break;
        }
    }
    write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len())?;
    stream.flush()
}

#[test]
fn keys_are_fetched_over_https_only_from_a_trusted_server() {
    let (directory, issuer, ca, other_ca) = (folder(), Issuer::new("k"), Ca::new(), Ca::new());
    let (chain, key) = ca.server().load();
    let builder = ServerConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(builder.with_single_cert(chain, key).unwrap());
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, document) = (format!("https://{}/jwks", server.local_addr().unwrap()), issuer.jwks());
    std::thread::spawn(move || {
        for socket in server.incoming().take(2) {
            let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
            // The first broker aborts the handshake.
            let _ = serve_document(StreamOwned::new(connection, socket.unwrap()), &document);
        }
    });
    let trusting = |ca: &Ca| {
        oauth_start(&directory, &issuer)
            .set("sasl.oauthbearer.jwks.endpoint.url", &url)
            .set("ringlog.oauth.jwks.ca.file", ca.path().display())
    };
    let (_, error) = trusting(&other_ca).refused();
    assert!(error.contains(&url) && error.contains("certificate"), "{error}");
    let broker = trusting(&ca).ready();
    login(&mut broker.client(), "OAUTHBEARER", "", &issuer.token("a", 600)).unwrap();
}

#[test]
fn a_new_key_is_fetched_during_the_login_that_uses_it() {
    let (directory, [old, new, newest]) = (folder(), ["old", "new", "newest"].map(Issuer::new));
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, documents) = (
        format!("http://{}/jwks", server.local_addr().unwrap()),
        [&old, &new, &new, &newest].map(Issuer::jwks),
    );
    std::thread::spawn(move || {
        for (body, stream) in documents.iter().zip(server.incoming()) {
            serve_document(stream.unwrap(), body).unwrap();
        }
    });
    let broker = oauth_start(&directory, &old).set("sasl.oauthbearer.jwks.endpoint.url", url).ready();
    let accepts =
        |issuer: &Issuer| login(&mut broker.client(), "OAUTHBEARER", "", &issuer.token("a", 600)).is_ok();
    assert!(accepts(&old));
    assert!(accepts(&new), "at the first attempt");
    assert!(!accepts(&old));
    assert!(accepts(&newest), "although the keys have just been fetched");

    let other = folder();
    let missing = format!("file://{}/missing.json", other.path().display());
    let (_, error) = oauth_start(&other, &old).set("sasl.oauthbearer.jwks.endpoint.url", missing).refused();
    assert!(
        error.contains("missing.json") && error.contains("sasl.oauthbearer.jwks.endpoint.url"),
        "{error}"
    );
}

#[test]
fn the_keys_may_have_moved_within_their_origin() {
    let (directory, issuer) = (folder(), Issuer::new("k"));
    let [server, other] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [url, other_url] = [&server, &other].map(|it| format!("http://{}/jwks", it.local_addr().unwrap()));
    let document = issuer.jwks();
    std::thread::spawn(move || {
        for location in [other_url.as_str(), "moved"] {
            let mut stream = server.accept().unwrap().0;
            BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
            write!(
                stream,
                "HTTP/1.1 302 Found\r\nlocation: {location}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
            )
            .unwrap();
        }
        serve_document(server.accept().unwrap().0, &document).unwrap();
    });
    let start = || oauth_start(&directory, &issuer).set("sasl.oauthbearer.jwks.endpoint.url", &url);
    assert!(start().refused().1.contains("another origin"));
    login(&mut start().ready().client(), "OAUTHBEARER", "", &issuer.token("a", 600)).unwrap();
}

#[test]
fn tokens_may_be_signed_with_es512() {
    use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
    use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
    let (directory, keys, issuer) = (folder(), folder(), Issuer::new("k"));
    let [trusted, other] =
        [(); 2].map(|()| EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).unwrap());
    let ((x, y), path) = (trusted.public_key().as_ref()[1..].split_at(66), keys.path().join("jwks"));
    let jwk = serde_json::json!({"kty": "EC", "crv": "P-521", "alg": "ES512", "x": BASE64.encode(x), "y": BASE64.encode(y)});
    std::fs::write(&path, format!(r#"{{"keys": [{jwk}]}}"#)).unwrap();
    let broker = oauth_start(&directory, &issuer)
        .set("sasl.oauthbearer.jwks.endpoint.url", format!("file:{}", path.display()))
        .ready();
    let signed =
        [&BASE64.encode(r#"{"alg":"ES512"}"#), issuer.token("a", 600).split('.').nth(1).unwrap()].join(".");
    let accepted = [trusted, other].map(|key| {
        let signature = BASE64.encode(key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap());
        login(&mut broker.client(), "OAUTHBEARER", "", &format!("{signed}.{signature}")).is_ok()
    });
    assert_eq!(accepted, [true, false]);
}
