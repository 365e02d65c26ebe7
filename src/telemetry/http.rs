//! The HTTP server for `/metrics`, `/latency`, `/health/live`, `/health/ready` and `/health/synced`.
//!
//! It runs on a few plain threads of its own and answers from a [`Source`], so that a slow scraper never meets a
//! shard, and a shard that hangs is still seen from outside. hyper speaks HTTP; it is driven over a blocking
//! socket by `drive`. A connection carries one request, which must come within `HEAD_MS_MAX`, and ends after
//! [`CONNECTION_MS_MAX`] whatever it does. So clients that say nothing do not hold up those who ask whether the broker lives.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{ACCEPT, ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, VARY};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use socket2::SockRef;

use super::exposition;
use super::socket::{Io, drive};
use crate::clock;
use crate::telemetry::metrics;
use crate::tls::{FailureLog, HANDSHAKE_RECORD, HandshakeError, ServerTls};

/// Threads, and so connections at a time; more wait in the listener's backlog.
const THREADS: usize = 4;
/// How long a request's head may take to come. Orchestrators wait a second for an answer.
const HEAD_MS_MAX: u64 = 500;
/// How long a TLS handshake may take from its first byte. It needs up to two round trips.
const HANDSHAKE_MS_MAX: u64 = 2_000;
/// How long a connection may take, from accept to the last byte of the answer.
pub const CONNECTION_MS_MAX: u64 = 5_000;
/// Largest head of a request; a larger one is answered 431.
const HEAD_BYTES_MAX: usize = 8 * 1024;
/// Most header lines of a request; more are answered 431.
const HEADERS_MAX: usize = 64;
/// How long accepting pauses after an error (no file descriptors, mostly), so that it does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What the server tells. Called on its threads, at any time.
pub trait Source: Send + Sync {
    /// The text of `/metrics`, as [`metrics::CONTENT_TYPE`].
    fn metrics(&self) -> String;
    /// The document of `/latency`: a [`Report`](super::report::Report) as JSON.
    fn latency(&self) -> String;
    /// Whether clients can be served now.
    ///
    /// # Errors
    /// What is missing, in one line.
    fn ready(&self) -> Result<(), String>;
    /// Whether the process does what it should. An orchestrator restarts it if not.
    ///
    /// # Errors
    /// What is wrong, in one line.
    fn live(&self) -> Result<(), String>;
    /// Whether the broker has caught up since it started, so that a rolling restart can go on.
    ///
    /// # Errors
    /// What is missing, in one line.
    #[doc(hidden)]
    fn synced(&self) -> Result<(), String> {
        self.ready()
    }
    /// Faults that leave the broker ready. `/health/ready` appends them to its body.
    #[doc(hidden)]
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

/// A running server; [`HttpServer::stop`] ends it.
pub struct HttpServer {
    address: SocketAddr,
    listener: Arc<TcpListener>,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    source: Arc<dyn Source>,
    tls: Option<Arc<ServerTls>>,
    tls_failures: FailureLog,
    stopping: AtomicBool,
    /// The connection that each thread serves, so that stopping can cut it.
    serving: Mutex<[Option<TcpStream>; THREADS]>,
}

impl Shared {
    fn serving(&self) -> MutexGuard<'_, [Option<TcpStream>; THREADS]> {
        // Each slot is whole at any time, whatever panicked while the lock was held.
        self.serving.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Serves `listener` on threads of its own.
///
/// # Errors
/// If a thread cannot be started or the listener has no address.
pub fn serve(listener: TcpListener, source: Arc<dyn Source>) -> io::Result<HttpServer> {
    serve_with(listener, source, None)
}

/// As [`serve`], but only over TLS if `tls` is set.
pub(crate) fn serve_with(
    listener: TcpListener,
    source: Arc<dyn Source>,
    tls: Option<Arc<ServerTls>>,
) -> io::Result<HttpServer> {
    let address = listener.local_addr()?;
    listener.set_nonblocking(false)?;
    let listener = Arc::new(listener);
    let shared = Arc::new(Shared {
        source,
        tls,
        tls_failures: FailureLog::default(),
        stopping: AtomicBool::new(false),
        serving: Mutex::default(),
    });
    let mut server = HttpServer { address, listener, shared, threads: Vec::with_capacity(THREADS) };
    for slot in 0..THREADS {
        let (listener, shared) = (Arc::clone(&server.listener), Arc::clone(&server.shared));
        let thread = std::thread::Builder::new().name(format!("http-{slot}"));
        match thread.spawn(move || accept(&listener, &shared, slot)) {
            Ok(handle) => server.threads.push(handle),
            Err(error) => {
                server.stop();
                return Err(error);
            }
        }
    }
    Ok(server)
}

impl HttpServer {
    /// The address it listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Cuts the connections there are, stops listening and waits for its threads.
    pub fn stop(self) {
        self.shared.stopping.store(true, Ordering::SeqCst);
        // Ends every accept(), also one that has not begun.
        if let Err(error) = SockRef::from(&*self.listener).shutdown(Shutdown::Both) {
            tracing::warn!(%error, "cannot shut down the HTTP listener");
        }
        for stream in self.shared.serving().iter().flatten() {
            // An error means that the peer was faster.
            let _ = stream.shutdown(Shutdown::Both);
        }
        for thread in self.threads {
            thread.join().expect("the HTTP threads do not panic");
        }
    }
}

fn accept(listener: &TcpListener, shared: &Shared, slot: usize) {
    loop {
        let accepted = listener.accept();
        if shared.stopping.load(Ordering::SeqCst) {
            return;
        }
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::debug!(%error, "cannot accept an HTTP connection");
                std::thread::sleep(ACCEPT_PAUSE);
                continue;
            }
        };
        let Ok(cut) = stream.try_clone() else { continue };
        shared.serving()[slot] = Some(cut);
        // Stopping either sees the stream in its slot or is seen here.
        if !shared.stopping.load(Ordering::SeqCst)
            && let Err(error) = connection(stream, shared)
        {
            tracing::debug!(%error, "HTTP connection ended early");
        }
        shared.serving()[slot] = None;
    }
}

fn handshake(io: &Io, tls: &ServerTls) -> Result<(), HandshakeError> {
    match io.first_byte()? {
        Some(HANDSHAKE_RECORD) => {
            io.extend(clock::monotonic_ms() + HANDSHAKE_MS_MAX);
            Ok(io.secure(tls.accept()?)?)
        }
        Some(_) => Err(HandshakeError::Plaintext),
        None => Err(HandshakeError::Closed),
    }
}

fn connection(stream: TcpStream, shared: &Shared) -> Result<(), Box<dyn std::error::Error>> {
    let (began_ms, address, source) = (clock::monotonic_ms(), stream.peer_addr()?, shared.source.as_ref());
    let io = Io::new(stream, began_ms + HEAD_MS_MAX)?;
    if let Some(tls) = &shared.tls {
        if let Err(error) = handshake(&io, tls) {
            shared.tls_failures.report("http", address, &error);
            return Ok(());
        }
        io.extend(clock::monotonic_ms() + HEAD_MS_MAX);
    }
    let service = service_fn(|request| {
        io.extend(began_ms + CONNECTION_MS_MAX);
        let response = answer(&request, source);
        async move { Ok::<_, std::convert::Infallible>(response) }
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .header_read_timeout(None)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        .serve_connection(io.clone(), service);
    drive(connection, &io)??;
    Ok(())
}

fn answer<B>(request: &Request<B>, source: &dyn Source) -> Response<Full<Bytes>> {
    let health = |state: Result<(), String>, warnings: &[String]| {
        let (status, first) = match state {
            Ok(()) => (StatusCode::OK, "ok".to_owned()),
            Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why),
        };
        text(status, warnings.iter().fold(first, |body, warning| body + "\nwarning: " + warning) + "\n")
    };
    let path = request.uri().path();
    if !matches!(path, "/metrics" | "/latency" | "/health/live" | "/health/ready" | "/health/synced") {
        return text(
            StatusCode::NOT_FOUND,
            "not found: try /metrics, /latency, /health/live, /health/ready, /health/synced\n".to_owned(),
        );
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut refused =
            text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed: use GET or HEAD\n".to_owned());
        refused.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return refused;
    }
    match path {
        "/health/live" => health(source.live(), &[]),
        "/health/ready" => health(source.ready(), &source.warnings()),
        "/health/synced" => health(source.synced(), &[]),
        "/latency" => {
            let mut response = text(StatusCode::OK, source.latency());
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            response
        }
        _ => metrics_response(request, source.metrics()),
    }
}

/// The metrics in the format that the request prefers.
fn metrics_response<B>(request: &Request<B>, open_metrics: String) -> Response<Full<Bytes>> {
    let accept: Vec<_> =
        request.headers().get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
    let (body, content_type) = if exposition::prefers_prometheus(&accept.join(",")) {
        (exposition::to_prometheus(&open_metrics), exposition::PROMETHEUS_CONTENT_TYPE)
    } else {
        (open_metrics, metrics::CONTENT_TYPE)
    };
    let mut response = text(StatusCode::OK, body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(VARY, HeaderValue::from_static("accept"));
    response
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::Ipv4Addr;

    use super::*;

    struct Fixed {
        ready: Result<(), String>,
        metrics: String,
    }

    impl Source for Fixed {
        fn metrics(&self) -> String {
            self.metrics.clone()
        }

        fn latency(&self) -> String {
            "{}".to_owned()
        }

        fn ready(&self) -> Result<(), String> {
            self.ready.clone()
        }

        fn live(&self) -> Result<(), String> {
            Ok(())
        }
    }

    fn start(source: Fixed) -> HttpServer {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        serve(listener, Arc::new(source)).unwrap()
    }

    fn server() -> HttpServer {
        start(Fixed { ready: Err("3 partitions recover".into()), metrics: "x_total 1\n# EOF\n".into() })
    }

    /// Status line, head and body of the answer to raw bytes. A reset after the answer counts as its end.
    fn ask(server: &HttpServer, raw: &[u8]) -> (String, String, String) {
        let mut stream = TcpStream::connect(server.address()).unwrap();
        stream.write_all(raw).unwrap();
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer);
        let answer = String::from_utf8(answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
        let status = head.lines().next().unwrap_or_default().to_owned();
        (status, head.to_ascii_lowercase(), body.to_owned())
    }

    fn get(server: &HttpServer, path: &str) -> (String, String, String) {
        ask(server, format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes())
    }

    #[test]
    fn tells_metrics_and_health() {
        let server = server();
        let (status, head, body) = get(&server, "/metrics?x=1");
        assert_eq!((status.as_str(), body.as_str()), ("HTTP/1.1 200 OK", "x_total 1\n# EOF\n"));
        assert!(head.contains("content-type: application/openmetrics-text"), "{head}");
        let (status, _, body) = get(&server, "/health/live");
        assert_eq!((status.as_str(), body.as_str()), ("HTTP/1.1 200 OK", "ok\n"));
        let (status, _, body) = get(&server, "/health/ready");
        assert_eq!(
            (status.as_str(), body.as_str()),
            ("HTTP/1.1 503 Service Unavailable", "3 partitions recover\n")
        );
        server.stop();
    }

    #[test]
    fn head_has_the_length_and_no_body() {
        let server = server();
        let (status, head, body) = ask(&server, b"HEAD /metrics HTTP/1.1\r\nHost: x\r\n\r\n");
        assert_eq!((status.as_str(), body.as_str()), ("HTTP/1.1 200 OK", ""));
        assert!(head.contains("content-length: 16"), "{head}");
        server.stop();
    }

    #[test]
    fn other_paths_and_methods_are_refused() {
        let server = server();
        assert_eq!(get(&server, "/").0, "HTTP/1.1 404 Not Found");
        let posted = b"POST /metrics HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc";
        let (status, head, _) = ask(&server, posted);
        assert_eq!(status, "HTTP/1.1 405 Method Not Allowed");
        assert!(head.contains("allow: get, head"), "{head}");
        server.stop();
    }

    #[test]
    fn bad_and_oversized_requests_are_answered_and_closed() {
        let server = server();
        assert_eq!(ask(&server, b"\x16\x03\x01 this is TLS\r\n\r\n").0, "HTTP/1.1 400 Bad Request");
        let mut many = b"GET /metrics HTTP/1.1\r\n".to_vec();
        (0..HEADERS_MAX + 1).for_each(|n| many.extend(format!("x{n}: y\r\n").bytes()));
        many.extend(b"\r\n");
        assert_eq!(ask(&server, &many).0, "HTTP/1.1 431 Request Header Fields Too Large");
        let mut long = b"GET /metrics HTTP/1.1\r\nx: ".to_vec();
        long.resize(HEAD_BYTES_MAX, b'y');
        assert_eq!(ask(&server, &long).0, "HTTP/1.1 431 Request Header Fields Too Large");
        assert_eq!(get(&server, "/health/live").0, "HTTP/1.1 200 OK", "it goes on");
        server.stop();
    }

    #[test]
    fn a_request_in_pieces_and_a_large_answer() {
        let metrics = "y".repeat(3 << 20);
        let server = start(Fixed { ready: Ok(()), metrics: metrics.clone() });
        let mut stream = TcpStream::connect(server.address()).unwrap();
        stream.set_nodelay(true).unwrap();
        for piece in b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n".chunks(5) {
            stream.write_all(piece).unwrap();
            std::thread::yield_now();
        }
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.ends_with(&metrics));
        server.stop();
    }

    #[test]
    fn stopping_cuts_clients_that_say_nothing() {
        let server = server();
        let mut silent = Vec::new();
        // Until all threads are taken: those that came first do not stay for long.
        while serving(&server) < THREADS {
            silent.push(TcpStream::connect(server.address()).unwrap());
            std::thread::yield_now();
        }
        server.stop();
    }

    fn serving(server: &HttpServer) -> usize {
        server.shared.serving().iter().flatten().count()
    }

    #[test]
    fn a_client_that_says_nothing_goes_before_one_that_is_being_answered() {
        // More than the kernel takes: the answer lasts as long as it may.
        let server = start(Fixed { ready: Ok(()), metrics: "y".repeat(64 << 20) });
        let mut slow = TcpStream::connect(server.address()).unwrap();
        slow.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        // Its answer has begun.
        slow.read_exact(&mut [0]).unwrap();
        let mut silent = TcpStream::connect(server.address()).unwrap();
        assert_eq!(silent.read_to_end(&mut Vec::new()).unwrap(), 0);
        assert_eq!(serving(&server), 1, "the other one is still there");
        server.stop();
    }

    #[test]
    fn a_stop_needs_no_way_to_its_own_address() {
        let mut server = server();
        // Nobody listens there any more.
        server.address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap();
        server.stop();
    }
}
