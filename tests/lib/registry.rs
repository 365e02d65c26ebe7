//! A schema registry process, and a minimal HTTP client for it.

use crate::broker::PATIENCE;
use crate::cli::Running;
use serde_json::Value;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;

const READY: &str = "ringlog registry: ";

/// A running registry. Dropping it kills it.
pub struct Registry {
    /// `ringlog registry serve` or `ringlog start --registry`.
    pub process: Running,
    /// The URL that it has printed.
    pub url: String,
}

impl Registry {
    /// Starts one on a free port.
    pub fn start(bootstrap: &str, flags: &[&str]) -> Registry {
        Registry::of(Running::start(
            &[&["registry", "serve", "--listen", "127.0.0.1:0", "-b", bootstrap], flags].concat(),
        ))
    }

    /// Waits until the process serves a registry.
    pub fn of(process: Running) -> Registry {
        process.wait_out(READY);
        let url =
            process.out().lines().find_map(|line| line.strip_prefix(READY)).expect("it is ready").to_owned();
        Registry { process, url }
    }

    /// `HOST:PORT`.
    pub fn address(&self) -> &str {
        self.url.split_once("://").expect("a URL has a scheme").1
    }

    /// Sends a request such as `GET /subjects`, and returns the body of the response.
    pub fn call(&self, request: &str, body: &Value) -> Value {
        self.call_with(request, &[], body)
    }

    /// The same with header lines.
    pub fn call_with(&self, request: &str, headers: &[&str], body: &Value) -> Value {
        connect(self.address())
            .and_then(|it| exchange(it, request, headers, body))
            .expect("the registry responds")
    }

    /// Stops it, and returns its log.
    pub fn stop(self) -> String {
        self.process.interrupt();
        self.process.end().done().err
    }
}

/// A connection for [`exchange`].
pub fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}

/// Sends one request, and checks that the status of the response fits its `error_code`. Text becomes a string.
pub fn exchange(
    stream: impl Read + Write,
    request: &str,
    headers: &[&str],
    body: &Value,
) -> io::Result<Value> {
    let (status, body) = send(stream, request, headers, body)?;
    let code = body["error_code"].as_u64().unwrap_or(200).to_string();
    assert_eq!(status, code[..3], "{request}: {body}");
    Ok(body)
}

/// Sends one request, and returns the status and the body of the response.
pub fn send(
    mut stream: impl Read + Write,
    request: &str,
    headers: &[&str],
    body: &Value,
) -> io::Result<(String, Value)> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let is_unset =
        |default: &&&str| headers.iter().all(|line| line.split(':').next() != default.split(':').next());
    let defaults = ["host: localhost", "confluent-accept-unknown-properties: true"].iter().filter(is_unset);
    let headers: String = headers.iter().chain(defaults).flat_map(|line| [line, "\r\n"]).collect();
    stream.write_all(
        format!("{request} HTTP/1.1\r\n{headers}content-length: {}\r\n\r\n{body}", body.len()).as_bytes(),
    )?;
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head)? > "\r\n".len() {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.ok_or(io::ErrorKind::UnexpectedEof)?];
    reader.read_exact(&mut body)?;
    let body: Value = serde_json::from_slice(&body).unwrap_or_else(|_| String::from_utf8_lossy(&body).into());
    Ok((head.split(' ').nth(1).unwrap_or_default().to_owned(), body))
}
