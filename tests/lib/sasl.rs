//! SASL for tests: a client that shares no code with the broker, an issuer of tokens, and settings for a SASL broker.

use crate::broker::{Start, folder};
use crate::client::Client;
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};
use std::path::Path;
use tempfile::TempDir;

/// The mechanisms that take a password.
pub const PASSWORD_MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];
/// The nonce of every SCRAM client.
pub const CLIENT_NONCE: &str = "client-nonce";

/// The error code and the message of a refused login.
pub type Refusal = (i16, String);

/// Adds the password mechanisms, and these users with their passwords. The user file is written into `directory`.
#[must_use]
pub fn with_users(start: Start, directory: &Path, users: &[(&str, &str)]) -> Start {
    let path = directory.join("users");
    let lines: Vec<String> = users.iter().map(|(user, password)| format!("{user}={password}\n")).collect();
    std::fs::write(&path, lines.concat()).expect("the directory can be written");
    start
        .set("ringlog.bootstrap.user.file", path.display())
        .set("sasl.enabled.mechanisms", PASSWORD_MECHANISMS.join(","))
        .set("ringlog.sasl.allow.plaintext", true)
}

/// Logs in, or re-authenticates. For OAUTHBEARER, `password` is the token and `user` the authorization id, which may be
/// empty. Returns the session's lifetime in ms, which is 0 if it does not expire.
pub fn login(client: &mut Client, mechanism: &str, user: &str, password: &str) -> Result<i64, Refusal> {
    handshake(client, mechanism, 1)?;
    let mut lifetime_ms = 0;
    exchange(mechanism, user, password, |message| {
        let response = authenticate(client, message)?;
        lifetime_ms = response.session_lifetime_ms;
        Ok(response.auth_bytes)
    })?;
    Ok(lifetime_ms)
}

/// Runs the messages of a mechanism through `send`, which returns the broker's reply to each.
pub fn exchange(
    mechanism: &str,
    user: &str,
    password: &str,
    mut send: impl FnMut(&str) -> Result<Bytes, Refusal>,
) -> Result<(), Refusal> {
    match mechanism {
        "PLAIN" => send(&format!("\0{user}\0{password}")).map(drop),
        "OAUTHBEARER" => {
            let id = if user.is_empty() { String::new() } else { format!("a={user}") };
            send(&format!("n,{id},\x01auth=Bearer {password}\x01\x01")).map(drop)
        }
        _ => {
            let challenge = Challenge::parse(&send(&scram_first(user))?);
            let (last, signature) = challenge.respond(mechanism, user, password, &challenge.nonce);
            assert_eq!(send(&last)?, signature, "the broker proves that it has the credential");
            Ok(())
        }
    }
}

/// Sends SaslHandshake. A refusal's message lists the enabled mechanisms.
pub fn handshake(client: &mut Client, mechanism: &str, version: i16) -> Result<(), Refusal> {
    let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_string(mechanism.to_owned()));
    let response = client.call(&request, version);
    let enabled: Vec<&str> = response.mechanisms.iter().map(StrBytes::as_str).collect();
    if response.error_code == 0 { Ok(()) } else { Err((response.error_code, enabled.join(","))) }
}

/// Sends one SaslAuthenticate.
pub fn authenticate(client: &mut Client, message: &str) -> Result<SaslAuthenticateResponse, Refusal> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.to_owned().into());
    match client.call(&request, 2) {
        response if response.error_code == 0 => Ok(response),
        response => Err((response.error_code, response.error_message.unwrap_or_default().to_string())),
    }
}

/// A SCRAM client's first message.
#[must_use]
pub fn scram_first(user: &str) -> String {
    format!("n,,n={},r={CLIENT_NONCE}", user.replace('=', "=3D").replace(',', "=2C"))
}

/// A SCRAM server's first message.
pub struct Challenge {
    /// The client's nonce followed by the server's.
    pub nonce: String,
    /// The user's salt.
    pub salt: Vec<u8>,
    /// The user's iteration count.
    pub iterations: u32,
    text: String,
}

impl Challenge {
    /// Panics if the message is malformed.
    #[must_use]
    pub fn parse(message: &[u8]) -> Challenge {
        let text = String::from_utf8_lossy(message).into_owned();
        let field = |name| text.split(',').find_map(|field| field.strip_prefix(name)).expect("a SCRAM field");
        let (nonce, salt) = (field("r=").to_owned(), BASE64.decode(field("s=")).expect("base64"));
        let iterations = field("i=").parse().expect("a number");
        Challenge { nonce, salt, iterations, text }
    }

    /// The client's final message, with a valid proof for any `nonce`, and the final message that the server must send.
    #[must_use]
    pub fn respond(&self, mechanism: &str, user: &str, password: &str, nonce: &str) -> (String, String) {
        let (stretch, mac) = match mechanism {
            "SCRAM-SHA-256" => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
            _ => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
        };
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes());
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        let iterations = self.iterations.try_into().expect("at least one iteration");
        pbkdf2::derive(stretch, iterations, &self.salt, password.as_bytes(), &mut salted);
        let transcript = format!("{},{},c=biws,r={nonce}", &scram_first(user)[3..], self.text);
        let key = sign(&salted, "Client Key");
        let mask = sign(digest::digest(mac.digest_algorithm(), key.as_ref()).as_ref(), &transcript);
        let proof: Vec<u8> = key.as_ref().iter().zip(mask.as_ref()).map(|(a, b)| a ^ b).collect();
        let signature = sign(sign(&salted, "Server Key").as_ref(), &transcript);
        (format!("c=biws,r={nonce},p={}", BASE64.encode(proof)), format!("v={}", BASE64.encode(signature)))
    }
}

/// An identity provider: a signing key, and a JWKS file with its public key.
pub struct Issuer {
    algorithm: Algorithm,
    key: EncodingKey,
    key_id: String,
    directory: TempDir,
}

impl Issuer {
    /// With a new key of this id.
    #[must_use]
    pub fn new(key_id: &str) -> Issuer {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a P-256 key");
        Issuer::with_key(key_id, Algorithm::ES256, EncodingKey::from_ec_der(&pair.serialize_der()))
    }

    /// With a given key.
    #[must_use]
    pub fn with_key(key_id: &str, algorithm: Algorithm, key: EncodingKey) -> Issuer {
        let issuer = Issuer { algorithm, key, key_id: key_id.to_owned(), directory: folder() };
        std::fs::write(issuer.directory.path().join("jwks.json"), issuer.jwks())
            .expect("a writable directory");
        issuer
    }

    /// A JWKS document with the public key.
    #[must_use]
    pub fn jwks(&self) -> String {
        let mut jwk = Jwk::from_encoding_key(&self.key, self.algorithm).expect("a private key");
        jwk.common.key_id = Some(self.key_id.clone());
        json!({ "keys": [{ "kty": "unknown" }, jwk] }).to_string()
    }

    /// Makes OAUTHBEARER with this issuer the broker's mechanism.
    #[must_use]
    pub fn trusted_by(&self, start: Start) -> Start {
        let url = format!("file://{}/jwks.json", self.directory.path().display());
        start
            .set("sasl.enabled.mechanisms", "OAUTHBEARER")
            .set("ringlog.sasl.allow.plaintext", true)
            .set("sasl.oauthbearer.jwks.endpoint.url", url)
            .set("sasl.oauthbearer.expected.issuer", "https://issuer.test")
            .set("sasl.oauthbearer.expected.audience", "ringlog")
    }

    /// The claims of a valid token.
    #[must_use]
    pub fn claims(subject: &str, lifetime_s: i64) -> Value {
        let exp = ringlog_platform::clock::wall_ms() / 1000 + lifetime_s;
        json!({ "iss": "https://issuer.test", "aud": "ringlog", "sub": subject, "exp": exp })
    }

    /// A token with any claims.
    #[must_use]
    pub fn sign(&self, claims: &Value) -> String {
        let mut header = Header::new(self.algorithm);
        header.kid = Some(self.key_id.clone());
        jsonwebtoken::encode(&header, claims, &self.key).expect("the key signs")
    }

    /// A valid token.
    #[must_use]
    pub fn token(&self, subject: &str, lifetime_s: i64) -> String {
        self.sign(&Issuer::claims(subject, lifetime_s))
    }
}
