//! One HTTP GET, for commands that ask a broker what only its HTTP server tells.

use bytes::Bytes;
use reqwest::StatusCode;
use ringlog_machine::cluster::security::Secret;
use ringlog_platform::http::HttpClient;
use rustls::ClientConfig;
use std::sync::Arc;
use std::time::Duration;

/// The body of the response to a GET. It uses TLS if `tls` is set, and sends `token` as a bearer token.
///
/// # Errors
/// Why there is none, in one line.
pub fn get(
    address: &str,
    path: &str,
    timeout_ms: u64,
    tls: Option<Arc<ClientConfig>>,
    token: Option<&Secret>,
) -> Result<Bytes, String> {
    let url = format!("{}://{address}{path}", if tls.is_some() { "https" } else { "http" });
    let http = HttpClient::new(tls.map(Arc::unwrap_or_clone), Duration::from_millis(timeout_ms))?;
    let mut request = http.get(&url);
    if let Some(token) = token {
        request = request.bearer_auth(token.expose().trim());
    }
    // The metrics grow with the number of partitions.
    let response = http
        .send(request, usize::MAX)
        .map_err(|error| format!("no HTTP response from {address}: {error}"))?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body().into()),
        StatusCode::UNAUTHORIZED if token.is_some() => {
            Err(format!("{address} refused the token of --http-token-file"))
        }
        status => Err(format!("{address} returned HTTP {status} for {path}")),
    }
}
