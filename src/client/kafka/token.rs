//! Tokens for OAUTHBEARER: given, read from a file, requested with OAuth's client credentials grant, or renewed by the caller.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use reqwest::Method;
use serde::Deserialize;
use url::form_urlencoded;

use crate::secret;
use ringlog_machine::cluster::security::Secret;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::http::HttpClient;

/// The longest response of a token endpoint.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Where a login gets its token.
#[derive(Debug, Clone)]
pub enum TokenSource {
    Fixed(Secret),
    /// Read for each login, so that another program can renew it.
    File(PathBuf),
    Endpoint(Arc<Endpoint>),
    Renewed(Arc<dyn RenewedToken>),
}

/// A token that its owner replaces before it expires.
pub trait RenewedToken: std::fmt::Debug + Send + Sync {
    /// The current token. It may block for a renewal.
    fn current(&self) -> Result<Secret, String>;
}

/// An OAuth token endpoint, and this client's registration there.
#[derive(Debug)]
pub struct Endpoint {
    pub http: HttpClient,
    pub url: String,
    pub client_id: String,
    pub client_secret: Secret,
    pub scope: Option<String>,
    /// The API that the token is for. Auth0 requires it.
    pub audience: Option<String>,
    /// The last token, and the time from which it is not reused.
    pub cached: Mutex<Option<(Secret, u64)>>,
}

#[derive(Deserialize)]
struct Grant {
    access_token: String,
    /// In seconds. Entra ID's v1 endpoint sends a string.
    #[serde(default)]
    expires_in: serde_json::Value,
}

impl TokenSource {
    /// The `sub` claim. It is not verified, so it counts only after a broker has accepted the token.
    pub fn subject(&self) -> Option<String> {
        unverified_claims(self.token().ok()?.expose())?["sub"].as_str().map(str::to_owned)
    }

    /// The token for one login.
    pub fn token(&self) -> Result<Secret, String> {
        let token = match self {
            TokenSource::Fixed(token) => token.clone(),
            TokenSource::File(path) => secret::from_file(path)?,
            TokenSource::Endpoint(endpoint) => endpoint.token()?,
            TokenSource::Renewed(token) => token.current()?,
        };
        Ok(Secret::new(token.expose().trim()))
    }
}

/// The claims of a JWT, without a check of its signature.
pub fn unverified_claims(token: &str) -> Option<serde_json::Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()
}

impl Endpoint {
    fn token(&self) -> Result<Secret, String> {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        let now_ms = monotonic_ms();
        if let Some((token, _)) = cached.as_ref().filter(|(_, stale_ms)| now_ms < *stale_ms) {
            return Ok(token.clone());
        }
        let grant = self.request().map_err(|why| format!("no token from {}: {why}", self.url))?;
        // Half of its lifetime, so that a re-authentication, which is due later, gets a new token.
        let lifetime_s = grant.expires_in.as_u64().or_else(|| grant.expires_in.as_str()?.parse().ok());
        let reuse_ms = lifetime_s.unwrap_or(0).saturating_mul(500);
        let token = Secret::new(grant.access_token);
        *cached = Some((token.clone(), now_ms.saturating_add(reuse_ms)));
        Ok(token)
    }

    fn request(&self) -> Result<Grant, String> {
        let scope = self.scope.as_deref().map(|scope| ("scope", scope));
        let audience = self.audience.as_deref().map(|audience| ("audience", audience));
        let fields = [("grant_type", "client_credentials")].into_iter().chain(scope).chain(audience);
        let request = (self.http.request(Method::POST, &self.url))
            .basic_auth(&self.client_id, Some(self.client_secret.expose()))
            .header("Accept", "application/json")
            .header("Content-Type", "application/x-www-form-urlencoded")
            .body(form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish());
        let response = self.http.send(request, RESPONSE_BYTES_MAX).map_err(|error| error.to_string())?;
        if !response.status().is_success() {
            return Err(format!("HTTP {}", response.status()));
        }
        // The parser's message could quote the token.
        serde_json::from_slice(response.body())
            .map_err(|_| "the response is not JSON with an access_token".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread::{self, JoinHandle};

    /// An endpoint that serves one request, and the thread that returns the request.
    fn endpoint(status: &str, body: &str) -> (TokenSource, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = Endpoint {
            http: HttpClient::proxied(None).unwrap(),
            url: format!("http://{}/token", listener.local_addr().unwrap()),
            client_id: "id".to_owned(),
            client_secret: Secret::new("secret"),
            scope: Some("kafka".to_owned()),
            audience: None,
            cached: Mutex::default(),
        };
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"grant_type=client_credentials&scope=kafka") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                request.push(byte[0]);
            }
            stream.write_all(response.as_bytes()).unwrap();
            String::from_utf8(request).unwrap()
        });
        (TokenSource::Endpoint(Arc::new(endpoint)), server)
    }

    #[test]
    fn a_granted_token_is_reused() {
        let (source, server) = endpoint("200 OK", r#"{"access_token":"t.o.k","expires_in":3600}"#);
        assert_eq!(source.token().unwrap().expose(), "t.o.k");
        assert!(server.join().unwrap().contains("Basic aWQ6c2VjcmV0"));
        assert_eq!(source.token().unwrap().expose(), "t.o.k");
    }

    #[test]
    fn a_refusal_names_the_endpoint_and_the_status() {
        let (source, server) = endpoint("401 Unauthorized", "{}");
        let error = source.token().unwrap_err();
        server.join().unwrap();
        assert!(error.contains("/token") && error.contains("401"), "{error}");
    }
}
