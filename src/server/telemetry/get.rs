//! One HTTP GET, for commands that ask a broker what only its HTTP server tells.

use bytes::Bytes;
use ringlog_machine::cluster::security::Secret;
use ringlog_platform::tls::{explain_io, http_agent_with};
use rustls::ClientConfig;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use ureq::Error;
use ureq::http::StatusCode;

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
    let agent = http_agent_with(tls, Duration::from_millis(timeout_ms));
    loop {
        let mut request = agent.get(&url);
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {}", token.expose().trim()));
        }
        let body = request.call().and_then(|mut response| match response.status() {
            // The metrics of many partitions exceed ureq's default limit.
            StatusCode::OK => response.body_mut().with_config().limit(u64::MAX).read_to_vec(),
            status => Err(Error::StatusCode(status.as_u16())),
        });
        let cause = match body {
            Ok(body) => return Ok(body.into()),
            Err(Error::StatusCode(401)) if token.is_some() => {
                return Err(format!("{address} refused the token of --http-token-file"));
            }
            Err(Error::StatusCode(status)) => {
                let status = StatusCode::from_u16(status).expect("it was parsed as a status");
                return Err(format!("{address} returned HTTP {status} for {path}"));
            }
            // A signal handler ran, or the process was stopped and continued.
            Err(Error::Io(error)) if error.kind() == ErrorKind::Interrupted => continue,
            Err(Error::Io(error)) => explain_io(&error),
            Err(Error::Timeout(_)) => "the connection timed out".to_owned(),
            Err(error) => error.to_string(),
        };
        return Err(format!("no HTTP response from {address}: {cause}"));
    }
}
