//! Truststores, keystores and certificates as OpenSSL and keytool write them. `certificates/generate` describes the files.

use crate::peer_tls::is_welcomed;
use crate::sasl::serve_document;
use crate::tls::is_served;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, EncodingKey};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::{Ran, run};
use ringlog_tests::client::Client;
use ringlog_tests::ports::free_address;
use ringlog_tests::requests::record;
use ringlog_tests::sasl::{Issuer, login};
use ringlog_tests::tls::{connect_with, sample, server_chain};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

/// What `trust.pem` admits. Kafka 4.4.0 does the same.
const ADMITTED: [&str; 5] = ["server", "listed", "keytool", "req-x509", "by-v1-root"];
/// What it refuses, and the cause.
const REFUSED: [(&str, &str); 10] = [
    ("by-listed", "issuer is not a CA"),
    ("by-keytool", "issuer is not a CA"),
    ("by-crl-root", "issuer is not a CA"),
    ("by-crl-intermediate", "issuer is not a CA"),
    ("by-unlisted", "truststore"),
    ("no-signature", "keyUsage lacks digitalSignature"),
    // Kafka 4.4.0 admits the rest.
    ("by-v1", "issuer is not a CA"),
    ("expired", "expired on"),
    ("v1", "X.509 version 1, and only version 3 is supported; reissue it with `openssl x509"),
    ("sha1", "such as SHA-1"),
];

/// The chain of one sample with the key of another, unchecked.
fn certified(chain: &str, key: &str) -> CertifiedKey {
    let chain = CertificateDer::pem_file_iter(sample(&format!("{chain}.pem"))).unwrap();
    let key = PrivateKeyDer::from_pem_file(sample(&format!("{key}.pem"))).unwrap();
    CertifiedKey::new(
        chain.map(Result::unwrap).collect(),
        default_provider().key_provider.load_private_key(key).unwrap(),
    )
}

fn connect(address: &str, name: &str) -> io::Result<Client> {
    connect_with(address, sample("ca.crt").as_ref(), Some(certified(name, name)))
}

fn start(data: &Path, keystore: &str, truststore: &str) -> Start {
    Start::new(data)
        .shards(1)
        .args(&["--listen", "SSL://localhost:0"])
        .set("ssl.keystore.location", sample(keystore))
        .set("ssl.truststore.location", sample(truststore))
        .set("ssl.client.auth", "required")
}

fn list_topics(address: &str, keystore: &str, truststore: &str, properties: &[&str]) -> Ran {
    let common = [
        format!("bootstrap.servers=localhost:{}", address.rsplit_once(':').unwrap().1),
        format!("ssl.keystore.location={}", sample(keystore)),
        format!("ssl.truststore.location={}", sample(truststore)),
    ];
    let all = common.iter().map(String::as_str).chain(properties.iter().copied());
    run(&["topic", "list", "--tls"]
        .into_iter()
        .chain(all.flat_map(|property| ["-X", property]))
        .collect::<Vec<_>>())
}

/// Serves one HTTPS request with a sample certificate, and returns the address.
fn serve_once(name: &str, body: String) -> String {
    let builder = ServerConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified(name, name))));
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("localhost:{}", server.local_addr().unwrap().port());
    std::thread::spawn(move || {
        let connection = ServerConnection::new(Arc::new(config)).unwrap();
        serve_document(StreamOwned::new(connection, server.accept().unwrap().0), &body)
    });
    address
}

fn gets_http_response(broker: &Broker, name: &str) -> bool {
    connect(&broker.http, name).is_ok_and(|mut client| {
        client.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\n\r\n").is_ok()
            && client.read_exact(&mut [0]).is_ok()
    })
}

#[test]
fn a_listed_certificate_admits_its_holder_and_only_a_ca_vouches_for_others() {
    let (data, peer_address) = (folder(), free_address());
    let mut start = start(data.path(), "server.pem", "trust.pem")
        .args(&["--peer-listen", &peer_address])
        .set("ringlog.peer.tls", "require")
        .set("ringlog.http.tls.client.auth", "required");
    for port in ["peer", "http"] {
        for (kind, file) in [("cert", "server.pem"), ("key", "server.pem"), ("ca", "trust.pem")] {
            start = start.set(&format!("ringlog.{port}.tls.{kind}.file"), sample(file));
        }
    }
    let broker = start.ready();
    let is_peer = |name| connect(&peer_address, name).is_ok_and(|client| is_welcomed(client, 77));
    for (name, _) in REFUSED {
        let admitted =
            [is_served(connect(&broker.address, name)), gets_http_response(&broker, name), is_peer(name)];
        assert_eq!(admitted, [false; 3], "{name}");
    }
    broker.wait_stderr(REFUSED[0].1, 1);
    broker.wait_stderr("trust.pem: CN=v1-root", 1);
    let without_its_key = Some(certified("listed", "keytool"));
    assert!(!is_served(connect_with(&broker.address, sample("ca.crt").as_ref(), without_its_key)));
    for name in ADMITTED {
        assert!(is_served(connect(&broker.address, name)), "{name}");
        // A slow machine can miss the deadlines of the HTTP and peer ports.
        eventually(name, || gets_http_response(&broker, name));
    }
    eventually("a listed peer is welcomed", || is_peer("listed"));
}

#[test]
fn a_command_refuses_the_same_certificates_and_names_the_cause() {
    for (name, cause) in REFUSED {
        let ran = list_topics(&serve_once(name, String::new()), "server.pem", "trust.pem", &[]);
        assert!(ran.failed().contains(cause), "{name}: {}", ran.failed());
    }
}

#[test]
fn self_signed_certificates_need_no_ca() {
    let data = folder();
    let broker = start(data.path(), "req-x509.pem", "keytool.pem").ready();
    let _ = list_topics(&broker.address, "keytool.pem", "req-x509.pem", &[]).done();
    let untrusted = list_topics(&broker.address, "keytool.pem", "ca.crt", &[]);
    assert!(untrusted.failed().contains("not signed by a trusted CA"), "{}", untrusted.failed());
}

#[test]
fn the_jwks_server_is_trusted_by_the_same_rules() {
    let (data, issuer) = (folder(), Issuer::new("k"));
    let start = |name| {
        issuer
            .trusted_by(Start::new(data.path()).shards(1).args(&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"]))
            .set("sasl.oauthbearer.jwks.endpoint.url", format!("https://{}", serve_once(name, issuer.jwks())))
            .set("ringlog.oauth.jwks.ca.file", sample("trust.pem"))
    };
    let broker = start("req-x509").ready();
    login(&mut broker.client(), "OAUTHBEARER", "", &issuer.token("a", 600)).unwrap();
    broker.stop();
    let (_, errors) = start("by-listed").refused();
    assert!(errors.contains("issuer is not a CA"), "{errors}");
}

#[test]
fn brokers_and_commands_read_every_store_format() {
    let passwords = [
        "ssl.keystore.password=store-secret",
        "ssl.truststore.password=store-secret",
        "ssl.key.password=key-secret",
    ];
    for store in ["keytool.p12", "keytool.jks", "openssl.p12", "legacy.p12", "encrypted.pem", "unordered.pem"]
    {
        let data = folder();
        let start = start(data.path(), store, store);
        let broker = passwords.iter().fold(start, |start, password| start.args(&["--set", password])).ready();
        let _ = list_topics(&broker.address, store, store, &passwords).done();
        let client = connect(&broker.address, "server").unwrap();
        let mut chain = certified("server", "server").cert;
        chain.push(CertificateDer::from_pem_file(sample("ca.crt")).unwrap());
        assert!(server_chain(&client) == chain, "{store}");
    }
}

#[test]
fn a_store_that_does_not_open_names_the_password_setting() {
    let data = folder();
    for (keystore, truststore, setting, expected) in [
        ("openssl.p12", "ca.crt", "ssl.truststore.password", "set ssl.keystore.password"),
        ("openssl.p12", "ca.crt", "ssl.keystore.password", "check ssl.keystore.password"),
        ("keytool.jks", "ca.crt", "listener.name.ssl.ssl.keystore.password", "check ssl.keystore.password"),
        ("keytool.jks", "ca.crt", "ssl.key.password", "check ssl.key.password"),
        ("encrypted.pem", "ca.crt", "ssl.keystore.password", "set ssl.key.password"),
        ("server.pem", "keytool.jks", "ssl.truststore.password", "check ssl.truststore.password"),
    ] {
        let (_, errors) = start(data.path(), keystore, truststore).set(setting, "hunter2").refused();
        assert!(errors.contains(expected) && !errors.contains("hunter2"), "{keystore}: {errors}");
    }
}

#[test]
fn a_placeholder_in_an_unused_password_is_only_a_warning() {
    let data = folder();
    let broker =
        start(data.path(), "server.pem", "ca.crt").set("ssl.keystore.password", "${PASSWORD}").ready();
    broker.wait_stderr("using a password as it is written", 1);
}

#[test]
fn an_empty_subject_is_a_user_without_rights() {
    let data = folder();
    let broker = start(data.path(), "server.pem", "ca.crt")
        .set("ringlog.acl.mode", "enforce")
        .set("super.users", "User:CN=server;User:ANONYMOUS")
        .ready();
    connect(&broker.address, "server").unwrap().create_topic("t", 1, &[]);
    let mut client = connect(&broker.address, "empty-subject").unwrap();
    assert_eq!(client.produce("t", 0, record(b"x")).0, TOPIC_AUTHORIZATION_FAILED);
}

#[test]
fn mapping_rules_have_javas_syntax_and_do_not_apply_to_sasl_listeners() {
    let (data, issuer) = (folder(), Issuer::new("k"));
    let broker = issuer
        .trusted_by(start(data.path(), "server.pem", "trust.pem"))
        .args(&["--listen", "SASL_SSL://127.0.0.1:0"])
        .set("listener.name.sasl_ssl.ssl.client.auth", "required")
        .set("ssl.principal.mapping.rules", r"RULE:^CN=(key[\w-.]+)$/$1/")
        .ready();
    assert!(is_served(connect(&broker.listener("SSL"), "keytool")));
    assert!(!is_served(connect(&broker.listener("SSL"), "server")));
    let mut client = connect(&broker.listener("SASL_SSL"), "server").unwrap();
    login(&mut client, "OAUTHBEARER", "", &issuer.token("a", 600)).unwrap();
}

#[test]
fn numbers_in_a_jwks_document_may_have_a_leading_zero_and_padding() {
    /// In PKCS #8, this header precedes the PKCS #1 form of a 2048-bit key.
    const RSA_HEADER_BYTES: usize = 26;
    let key = PrivateKeyDer::from_pem_file(sample("server.pem")).unwrap();
    let rsa = Issuer::with_key(
        "k",
        Algorithm::RS256,
        EncodingKey::from_rsa_der(&key.secret_der()[RSA_HEADER_BYTES..]),
    );
    for (issuer, field, engine) in
        [(&rsa, "n", URL_SAFE_NO_PAD), (&rsa, "n", STANDARD), (&Issuer::new("k"), "x", STANDARD)]
    {
        let mut document: serde_json::Value = serde_json::from_str(&issuer.jwks()).unwrap();
        let number = &mut document["keys"][1][field];
        *number = engine
            .encode([vec![0], URL_SAFE_NO_PAD.decode(number.as_str().unwrap()).unwrap()].concat())
            .into();
        let (data, file) = (folder(), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&file, document.to_string()).unwrap();
        let broker = issuer
            .trusted_by(Start::new(data.path()).shards(1).args(&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"]))
            .set("sasl.oauthbearer.jwks.endpoint.url", format!("file:{}", file.path().display()))
            .ready();
        login(&mut broker.client(), "OAUTHBEARER", "", &issuer.token("a", 600)).unwrap();
    }
}
