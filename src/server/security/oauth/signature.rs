//! Checks the signature of an ID token for the console, whose logins are rare enough to load the keys each time.

use ringlog_platform::http::HttpClient;
use serde_json::Value;

use super::{KEYS_TRIED_MAX, Source};

/// The claims of a token that a key of the JWKS document has signed. No claim is checked.
pub fn signed_claims(http: &HttpClient, jwks_url: &str, token: &str) -> Result<Option<Value>, String> {
    let keys = Source::Http(http.clone(), jwks_url.to_owned()).load()?;
    let header = jsonwebtoken::decode_header(token).ok();
    let (id, algorithm) = header.map_or((None, None), |header| (header.kid, Some(header.alg)));
    let fitting = keys.iter().filter(|key| key.fits(id.as_deref(), algorithm));
    Ok(fitting.take(KEYS_TRIED_MAX).find_map(|key| key.verify(token, algorithm).ok()?))
}
