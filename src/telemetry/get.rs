//! One HTTP GET, for commands that ask a broker what only its HTTP server tells.

use super::socket::{Io, drive};
use crate::clock::monotonic_ms;
use crate::tls::{Stream, explain_io};
use bytes::Bytes;
use futures_lite::FutureExt;
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::{Request, StatusCode};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

/// The body that a server answers to a GET, within so many ms.
///
/// # Errors
/// Why there is none, in one line.
pub fn get(address: &str, path: &str, timeout_ms: u64) -> Result<Bytes, String> {
    get_with(address, path, timeout_ms, None)
}

/// As [`get`], over TLS if `tls` is set.
pub(crate) fn get_with(
    address: &str,
    path: &str,
    timeout_ms: u64,
    tls: Option<Arc<ClientConfig>>,
) -> Result<Bytes, String> {
    let fail = |error: &dyn std::fmt::Display| format!("no HTTP response from {address}: {error}");
    let deadline_ms = monotonic_ms() + timeout_ms;
    let found = address
        .to_socket_addrs()
        .map_err(|e| fail(&e))?
        .next()
        .ok_or_else(|| fail(&"the host name has no address"))?;
    let stream =
        TcpStream::connect_timeout(&found, Duration::from_millis(timeout_ms)).map_err(|e| fail(&e))?;
    let io = Io::new(stream, deadline_ms).map_err(|e| fail(&e))?;
    if let Some(config) = tls {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(|e| fail(&e))?;
        let secured = Stream::client(config, name).and_then(|stream| io.secure(stream));
        secured
            .map_err(|error| format!("the TLS handshake with {address} failed: {}", explain_io(&error)))?;
    }
    let request = Request::get(path).header(HOST, address).body(Empty::<Bytes>::new());
    let request = request.map_err(|e| e.to_string())?;
    let ask = async {
        let (mut sender, connection) = http1::handshake(io.clone()).await?;
        let answer = async {
            let response = sender.send_request(request).await?;
            let status = response.status();
            Ok((status, response.into_body().collect().await?.to_bytes()))
        };
        // The connection ends only after its answer, or with an error.
        let carry = async {
            connection.await?;
            std::future::pending().await
        };
        answer.or(carry).await
    };
    let answered: Result<(StatusCode, Bytes), hyper::Error> = drive(ask, &io).map_err(|e| fail(&e))?;
    match answered.map_err(|e| fail(&e))? {
        (StatusCode::OK, body) => Ok(body),
        (status, _) => Err(format!("{address} returned HTTP {status} for {path}")),
    }
}
