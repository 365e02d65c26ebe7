//! Validates OAUTHBEARER tokens: JWTs with an asymmetric signature by a key of the identity provider's JWKS document.
//!
//! A thread reloads the document periodically, and early when a token names an unknown key.

mod es512;
pub mod groups;
mod redirect;
pub mod signature;

use crate::logging;
use crate::runtime::oneshot;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, KeyAlgorithm};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Validation};
use ringlog_machine::cluster::config::security::OAuthConfig;
use ringlog_machine::cluster::security::Groups;
use ringlog_machine::cluster::security::sasl::Token;
use ringlog_platform::http::HttpClient;
use ringlog_platform::input;
use serde_json::Value;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

const SETTING: &str = "sasl.oauthbearer.jwks.endpoint.url";
/// The most keys tried for one token. Several fit only if the token or the keys have no id.
const KEYS_TRIED_MAX: usize = 8;
/// The least time between two reloads, since any client can name an unknown key.
const RELOAD_PAUSE: Duration = Duration::from_secs(1);
/// The same after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// The most logins that wait for one reload. Further ones do not wait.
const WAITING_MAX: usize = 4096;

/// A request for an early reload. It is dropped when the reload has ended.
type Waiter = oneshot::Sender<()>;

struct Key {
    id: Option<String>,
    kind: KeyKind,
}

enum KeyKind {
    Library(Option<KeyAlgorithm>, DecodingKey),
    Es512(es512::PublicKey),
}

impl Key {
    /// `None` for a key that is symmetric, of an unknown type, or not meant for signatures.
    fn parse(jwk: &Value) -> Option<Key> {
        let (id, jwk) = (jwk["kid"].as_str().map(str::to_owned), normalized(jwk));
        if !jwk["use"].is_null() && jwk["use"] != "sig" {
            return None;
        }
        if jwk["crv"] == "P-521" {
            return Some(Key { id, kind: KeyKind::Es512(es512::PublicKey::parse(&jwk)?) });
        }
        let jwk: Jwk = serde_json::from_value(jwk).ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok().filter(|key| key.family() != AlgorithmFamily::Hmac)?;
        Some(Key { id, kind: KeyKind::Library(jwk.common.key_algorithm, key) })
    }

    /// `algorithm` is `None` for ES512.
    fn fits(&self, id: Option<&str>, algorithm: Option<Algorithm>) -> bool {
        let has_algorithm = match (&self.kind, algorithm) {
            (KeyKind::Library(own, key), Some(used)) => {
                key.family() == used.family() && own.is_none_or(|own| own == used.into())
            }
            (KeyKind::Es512(_), None) => true,
            _ => false,
        };
        has_algorithm && self.id.as_deref().zip(id).is_none_or(|(own, id)| own == id)
    }

    /// The claims, or `None` if another key has signed the token. The key must [fit](Self::fits).
    fn verify(&self, token: &str, algorithm: Option<Algorithm>) -> Result<Option<Value>, &'static str> {
        let key = match &self.kind {
            KeyKind::Es512(key) => return Ok(key.verify(token)),
            KeyKind::Library(_, key) => key,
        };
        // The caller checks the claims, in one way for all algorithms.
        let mut validation = Validation::new(algorithm.expect("the key fits"));
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);
        match jsonwebtoken::decode::<Value>(token, key, &validation) {
            Ok(token) => Ok(Some(token.claims)),
            Err(error) if *error.kind() == ErrorKind::InvalidSignature => Ok(None),
            Err(_) => Err("it is malformed"),
        }
    }
}

/// A key with its numbers in the form of RFC 7518. Some providers write Java's signed integers, which may have a leading zero,
/// or use standard Base64.
fn normalized(jwk: &Value) -> Value {
    let (fields, bytes_min) = match (jwk["kty"].as_str(), jwk["crv"].as_str()) {
        (Some("RSA"), _) => (["n", "e"], 0),
        (Some("EC"), Some("P-256")) => (["x", "y"], 32),
        (Some("EC"), Some("P-384")) => (["x", "y"], 48),
        (Some("EC"), Some("P-521")) => (["x", "y"], 66),
        _ => return jwk.clone(),
    };
    let mut jwk = jwk.clone();
    for field in fields {
        let text =
            jwk[field].as_str().map(|text| text.trim_end_matches('=').replace('+', "-").replace('/', "_"));
        let Some(Ok(bytes)) = text.map(|text| URL_SAFE_NO_PAD.decode(text)) else { continue };
        let digits: Vec<u8> = bytes.into_iter().skip_while(|byte| *byte == 0).collect();
        let zeros = vec![0; usize::saturating_sub(bytes_min, digits.len())];
        jwk[field] = URL_SAFE_NO_PAD.encode([zeros, digits].concat()).into();
    }
    jwk
}

/// Parses a key and an ES512 token, for fuzzing. Returns whether the key has signed the token, if both are well-formed.
pub fn verify_es512(jwk: &Value, token: &str) -> Option<bool> {
    let (key, header) = Key::parse(jwk).zip(es512::header(token))?;
    Some(key.fits(header["kid"].as_str(), None) && key.verify(token, None).ok()?.is_some())
}

/// Where the JWKS document comes from.
enum Source {
    File(String),
    Http(HttpClient, String),
}

impl Source {
    fn new(config: &OAuthConfig) -> Result<Source, String> {
        let url = &config.jwks_url;
        Ok(match url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")) {
            Some(path) => Source::File(path.to_owned()),
            None => Source::Http(HttpClient::proxied(config.jwks_trust.as_ref())?, url.clone()),
        })
    }

    fn load(&self) -> Result<Vec<Key>, String> {
        let text = match self {
            Source::File(path) => {
                input::read_file(path.as_ref(), input::SMALL_FILE_MIB).map_err(|e| e.to_string())?
            }
            Source::Http(http, url) => redirect::get(http, url)?,
        };
        let document: Value = serde_json::from_slice(&text).map_err(|e| format!("it is not JSON: {e}"))?;
        let keys: Vec<Key> =
            document["keys"].as_array().into_iter().flatten().filter_map(Key::parse).collect();
        if keys.is_empty() {
            return Err("it has no RSA, EC or Ed25519 signing key".to_owned());
        }
        Ok(keys)
    }
}

/// The validator of one listener.
pub(crate) struct TokenValidator {
    config: OAuthConfig,
    keys: Mutex<Arc<[Key]>>,
    /// Dropping it ends the thread.
    reload: SyncSender<Waiter>,
}

impl TokenValidator {
    /// Loads the keys, and starts the thread that reloads them.
    pub(crate) fn start(config: &OAuthConfig) -> Result<Arc<TokenValidator>, String> {
        let source = Source::new(config)?;
        let keys = source.load().map_err(|error| {
            let url = &config.jwks_url;
            format!("cannot load {url}: {error}; set {SETTING} to the identity provider's JWKS document")
        })?;
        let (reload, requests) = mpsc::sync_channel(WAITING_MAX);
        let validator =
            Arc::new(TokenValidator { config: config.clone(), keys: Mutex::new(keys.into()), reload });
        let (weak, interval) = (Arc::downgrade(&validator), Duration::from_millis(config.jwks_refresh_ms));
        let thread = std::thread::Builder::new().name("jwks".into());
        thread
            .spawn(move || reload_keys(&weak, &source, &requests, interval))
            .map_err(|error| format!("cannot start the thread that reloads {SETTING}: {error}"))?;
        Ok(validator)
    }

    /// Waits for the end of a reload that begins after this call.
    pub(crate) async fn reload(&self) {
        let (waiter, ended) = oneshot::channel();
        let _ = self.reload.try_send(waiter);
        let _ = ended.await;
    }

    /// Validates a token at a time of the wall clock. Returns `None` if no known key has signed it. The error quotes
    /// nothing of the token.
    pub(crate) fn validate(&self, token: &str, now_ms: i64) -> Result<Option<Token>, String> {
        let Some(claims) = self.verified_claims(token)? else { return Ok(None) };
        let (now_ms, skew_ms) = (now_ms as f64, self.config.clock_skew_s as f64 * 1000.0);
        let time_ms = |name: &str| claims[name].as_f64().map(|seconds| seconds * 1000.0);
        if !claims["nbf"].is_null() && time_ms("nbf").is_none_or(|from_ms| from_ms > now_ms + skew_ms) {
            return Err("it is not valid yet".to_owned());
        }
        let left_ms = time_ms("exp").ok_or("it has no exp claim")? - now_ms;
        // The skew admits a token that has just expired. It does not prolong other sessions.
        let lifetime_ms =
            [left_ms, left_ms + skew_ms].into_iter().find(|ms| *ms >= 1.0).ok_or("it has expired")?;
        let name = &self.config.subject_claim;
        let subject = claims[name].as_str().filter(|subject| !subject.trim().is_empty());
        let subject = subject.ok_or_else(|| format!("it has no {name} claim"))?;
        let groups = match &self.config.groups_claim {
            Some(path) => groups::read(&claims, path, self.config.is_groups_claim_optional)?,
            None => Groups::UNKNOWN,
        };
        Ok(Some(Token { subject: subject.to_owned(), groups, lifetime_ms: lifetime_ms as u64 }))
    }

    pub(crate) fn has_groups_claim(&self) -> bool {
        self.config.groups_claim.is_some()
    }

    /// The claims of a token whose signature, issuer and audience are right.
    fn verified_claims(&self, token: &str) -> Result<Option<Value>, String> {
        let (id, algorithm) = match jsonwebtoken::decode_header(token) {
            Ok(header) => (header.kid, Some(header.alg)),
            Err(_) => (
                es512::header(token).ok_or("it is not a signed JWT")?["kid"].as_str().map(str::to_owned),
                None,
            ),
        };
        if algorithm.is_some_and(|it| it.family() == AlgorithmFamily::Hmac) {
            return Err("its signature is not asymmetric".to_owned());
        }
        let keys = Arc::clone(&self.keys.lock().unwrap_or_else(PoisonError::into_inner));
        for key in keys.iter().filter(|key| key.fits(id.as_deref(), algorithm)).take(KEYS_TRIED_MAX) {
            if let Some(claims) = key.verify(token, algorithm)? {
                if !self.config.issuer.is_empty() {
                    check_claim(&claims, ("iss", "issuer"), std::slice::from_ref(&self.config.issuer))?;
                }
                if !self.config.audiences.is_empty() {
                    // Cognito's access tokens have `client_id` in place of `aud`.
                    let has_only_client = claims["aud"].is_null() && claims["client_id"].is_string();
                    let name = if has_only_client { "client_id" } else { "aud" };
                    check_claim(&claims, (name, "audience"), &self.config.audiences)?;
                }
                return Ok(Some(claims));
            }
        }
        Ok(None)
    }
}

/// Checks that a claim, or an element of it, is one of the expected strings.
fn check_claim(claims: &Value, (name, noun): (&str, &str), expected: &[String]) -> Result<(), String> {
    let values = match &claims[name] {
        Value::Null => return Err(format!("it has no {name} claim")),
        Value::Array(values) => values,
        value => std::slice::from_ref(value),
    };
    if values.iter().any(|value| expected.iter().any(|it| value == it)) {
        return Ok(());
    }
    Err(format!("its {noun} is not sasl.oauthbearer.expected.{noun}"))
}

fn reload_keys(
    validator: &Weak<TokenValidator>,
    source: &Source,
    requests: &Receiver<Waiter>,
    interval: Duration,
) {
    let mut wait = interval;
    loop {
        let first = match requests.recv_timeout(wait) {
            Err(RecvTimeoutError::Disconnected) => return,
            request => request.ok(),
        };
        let waiters: Vec<Waiter> = first.into_iter().chain(requests.try_iter().take(WAITING_MAX)).collect();
        let loaded = source.load();
        let pause = if loaded.is_ok() { RELOAD_PAUSE } else { RETRY_PAUSE }.min(interval);
        wait = if loaded.is_ok() { interval - pause } else { Duration::ZERO };
        match (loaded, validator.upgrade()) {
            (_, None) => return,
            (Ok(keys), Some(validator)) => {
                *validator.keys.lock().unwrap_or_else(PoisonError::into_inner) = keys.into();
            }
            (Err(error), Some(validator)) => {
                let url = validator.config.jwks_url.as_str();
                logging::warn!(url, error, "cannot reload the JWKS document; keeping the previous keys");
            }
        }
        drop(waiters);
        std::thread::sleep(pause);
    }
}
