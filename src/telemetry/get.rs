//! One HTTP GET, for commands that ask a broker what only its HTTP server tells.

use super::socket::{Io, drive};
use crate::clock::monotonic_ms;
use bytes::Bytes;
use futures_lite::FutureExt;
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::{Request, StatusCode};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// The body that a server answers to a GET, within so many ms.
///
/// # Errors
/// Why there is none, in one line.
pub fn get(address: &str, path: &str, timeout_ms: u64) -> Result<Bytes, String> {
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
