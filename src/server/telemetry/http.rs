//! The HTTP server for `/metrics`, `/latency` and the health checks.
//!
//! It runs on threads of its own and reads a [`Source`], so a slow scraper never delays a shard, and a stuck shard is
//! still seen from outside. A connection carries one request and ends after [`CONNECTION_MS_MAX`], so silent clients do
//! not hold up health checks.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{
    ACCEPT, ALLOW, AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, VARY, WWW_AUTHENTICATE,
};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use axum::{Extension, Router};

use super::exposition;
use super::http_access::{HttpAccess, View};
use crate::http::{Config, Context, Server};
use crate::telemetry::metrics;
use crate::tls::ServerTls;

/// How long a connection may take, from accept to the last byte of the response.
pub const CONNECTION_MS_MAX: u64 = 5_000;

const ROUTES: [&str; 6] =
    ["/metrics", "/latency", "/health/live", "/health/ready", "/health/synced", "/health/stable"];

const CONFIG: Config = Config {
    name: "http",
    connections_max: 4,
    workers_max: 3,
    keep_alive: false,
    // Orchestrators wait a second for a response.
    head_ms_max: 500,
    request_ms_max: CONNECTION_MS_MAX,
    head_bytes_max: 8 * 1024,
    headers_max: 64,
};

/// What the server tells. Called on its threads, at any time. Unless `with_names` is set, a result names no topic, group
/// or client.
pub trait Source: Send + Sync {
    /// The text of `/metrics`, as [`metrics::CONTENT_TYPE`].
    fn metrics(&self) -> String;
    /// The document of `/latency`: a [`Report`](super::report::Report) as JSON.
    fn latency(&self, with_names: bool) -> String;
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
    fn synced(&self, _with_names: bool) -> Result<(), String> {
        self.ready()
    }
    /// Whether the cluster can rely on this broker now, while another one stops.
    ///
    /// # Errors
    /// What is missing, in one line.
    fn stable(&self, with_names: bool) -> Result<(), String> {
        self.synced(with_names)
    }
    /// Faults that leave the broker ready. `/health/ready` appends them to its body.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

/// A running server; [`HttpServer::stop`] ends it.
pub struct HttpServer {
    address: SocketAddr,
    server: Server,
}

/// Serves `listener` on threads of its own, and only over TLS if `tls` is set. The server reports `address` as its own.
pub(crate) fn serve(
    listener: TcpListener,
    address: SocketAddr,
    source: Arc<dyn Source>,
    access: Arc<HttpAccess>,
    tls: Option<Arc<ServerTls>>,
) -> io::Result<HttpServer> {
    let router = Router::new().fallback(handle).with_state(Routes { source, access });
    Ok(HttpServer { address, server: Server::start(CONFIG, listener, tls, router)? })
}

impl HttpServer {
    /// The address it listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Cuts the connections there are, stops listening and waits for its threads.
    pub fn stop(self) {
        self.server.stop();
    }
}

#[derive(Clone)]
struct Routes {
    source: Arc<dyn Source>,
    access: Arc<HttpAccess>,
}

async fn handle(
    State(routes): State<Routes>,
    Extension(context): Extension<Context>,
    request: Request,
) -> Response {
    let peer = context.peer.ip();
    match request.uri().path() {
        // These wait for nothing, and must not queue behind slow scrapes.
        "/health/live" | "/health/ready" => answer(&request, peer, &routes),
        _ => context.run_blocking(Box::new(move || answer(&request, peer, &routes))).await,
    }
}

fn answer(request: &Request, peer: IpAddr, Routes { source, access }: &Routes) -> Response {
    let health = |state: Result<(), String>, warnings: &[String]| {
        let (status, first) = match state {
            Ok(()) => (StatusCode::OK, "ok".to_owned()),
            Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why),
        };
        text(status, warnings.iter().fold(first, |body, warning| body + "\nwarning: " + warning) + "\n")
    };
    let path = request.uri().path();
    if !ROUTES.contains(&path) {
        return text(StatusCode::NOT_FOUND, format!("not found: try {}\n", ROUTES.join(", ")));
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut refused =
            text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed: use GET or HEAD\n".to_owned());
        refused.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return refused;
    }
    match path {
        "/health/live" => return health(source.live(), &[]),
        "/health/ready" => return health(source.ready(), &source.warnings()),
        _ => {}
    }
    let view = access.view(peer, request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok()));
    let with_names = view == View::Full;
    match path {
        "/health/synced" => health(source.synced(with_names), &[]),
        "/health/stable" => health(source.stable(with_names), &[]),
        _ if view == View::Refused => {
            let why =
                "the bearer token is not the one in ringlog.http.token.file, or that file is unusable\n";
            let mut refused = text(StatusCode::UNAUTHORIZED, why.to_owned());
            refused.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            refused
        }
        "/latency" => {
            let mut response = text(StatusCode::OK, source.latency(with_names));
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            response
        }
        _ if with_names => metrics_response(request, source.metrics()),
        _ => {
            let all = source.metrics();
            let shown = exposition::without_names(&all);
            if shown.len() < all.len() {
                access.warn_of_hidden_series(peer);
            }
            metrics_response(request, shown)
        }
    }
}

/// The metrics in the format that the request prefers.
fn metrics_response(request: &Request, open_metrics: String) -> Response {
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

fn text(status: StatusCode, body: String) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{Ipv4Addr, Shutdown, TcpStream};

    use super::*;

    struct Fixed {
        ready: Result<(), String>,
        metrics: String,
    }

    impl Source for Fixed {
        fn metrics(&self) -> String {
            self.metrics.clone()
        }

        fn latency(&self, _: bool) -> String {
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
        let (address, access) = (listener.local_addr().unwrap(), HttpAccess::load(&Default::default()));
        serve(listener, address, Arc::new(source), Arc::new(access.unwrap()), None).unwrap()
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
        (0..CONFIG.headers_max + 1).for_each(|n| many.extend(format!("x{n}: y\r\n").bytes()));
        many.extend(b"\r\n");
        assert_eq!(ask(&server, &many).0, "HTTP/1.1 431 Request Header Fields Too Large");
        let mut long = b"GET /metrics HTTP/1.1\r\nx: ".to_vec();
        long.resize(CONFIG.head_bytes_max, b'y');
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
        stream.shutdown(Shutdown::Write).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.ends_with(&metrics));
        server.stop();
    }

    #[test]
    fn stopping_cuts_clients_that_say_nothing() {
        let server = server();
        let mut silent = TcpStream::connect(server.address()).unwrap();
        // Connections are accepted in order.
        assert_eq!(get(&server, "/health/live").2, "ok\n");
        server.stop();
        assert_eq!(silent.read(&mut [0]).unwrap(), 0);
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
        assert!(slow.read_exact(&mut vec![0; 16 << 20]).is_ok(), "the other one is still served");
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
