//! The HTTP server of the broker's HTTP port, the console and the schema registry.
//!
//! One thread runs all connections on a tokio runtime of its own, and worker threads run whatever blocks. It replaces
//! `axum::serve`, which has no TLS and limits neither the number of connections nor their time.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use axum::Router;
use axum::response::Response;
use futures_lite::FutureExt;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;

use crate::clock::monotonic_ms;
use crate::logging;
use crate::tls::{FailureLog, HANDSHAKE_RECORD, HandshakeError, ServerTls};
use ringlog_platform::address::unmapped;

/// How long a TLS handshake may take from its first byte. It needs up to two round trips.
const HANDSHAKE_MS_MAX: u64 = 2_000;
/// How long accepting pauses after an error (no file descriptors, mostly), so that it does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Workers never end: tokio panics if it has none and a task limit keeps it from starting one.
const WORKER_IDLE_MAX: Duration = Duration::from_secs(u32::MAX as u64);

/// The name and the limits of a server.
pub struct Config {
    /// For threads and log messages.
    pub name: &'static str,
    /// More connections wait in the listener's backlog.
    pub connections_max: usize,
    pub workers_max: usize,
    /// Whether a connection carries more than one request.
    pub keep_alive: bool,
    /// The time for the head of a connection's first request.
    pub head_ms_max: u64,
    /// A connection is closed this long after it was accepted or, with `keep_alive`, after its last request began.
    pub request_ms_max: u64,
    /// A larger head gets status 431.
    pub head_bytes_max: usize,
    /// More headers get status 431.
    pub headers_max: usize,
}

/// An extension of every request.
#[derive(Clone)]
pub struct Context {
    pub peer: SocketAddr,
    workers: Arc<Semaphore>,
}

impl Context {
    /// Builds a response on a worker thread. A job that still waits for one is dropped with its connection.
    pub async fn run_blocking(&self, job: Box<dyn FnOnce() -> Response + Send>) -> Response {
        let worker = acquire(&self.workers).await;
        let job = tokio::task::spawn_blocking(move || {
            let _worker = worker;
            job()
        });
        job.await.expect("jobs do not panic, and the runtime outlives its tasks")
    }
}

/// Waits for one permit.
pub async fn acquire(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_owned().await.expect("no semaphore is closed")
}

/// A running server. Dropping it does not stop it.
pub struct Server {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

struct Shared {
    config: Config,
    service: TowerToHyperService<Router>,
    tls: Option<Arc<ServerTls>>,
    tls_failures: FailureLog,
    connections: Arc<Semaphore>,
    workers: Arc<Semaphore>,
    stop: Notify,
}

impl Server {
    /// Serves `listener`, and only over TLS if `tls` is set.
    pub fn start(
        config: Config,
        listener: TcpListener,
        tls: Option<Arc<ServerTls>>,
        router: Router,
    ) -> io::Result<Server> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .thread_name(format!("{}-worker", config.name))
            .max_blocking_threads(config.workers_max)
            .thread_keep_alive(WORKER_IDLE_MAX)
            .build()?;
        listener.set_nonblocking(true)?;
        let listener = {
            let _entered = runtime.enter();
            tokio::net::TcpListener::from_std(listener)?
        };
        let shared = Arc::new(Shared {
            service: TowerToHyperService::new(router),
            tls,
            tls_failures: FailureLog::default(),
            connections: Arc::new(Semaphore::new(config.connections_max)),
            workers: Arc::new(Semaphore::new(config.workers_max)),
            stop: Notify::new(),
            config,
        });
        let serving = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name(shared.config.name.to_owned()).spawn(move || {
            // Starts the first worker.
            drop(runtime.spawn_blocking(|| ()));
            runtime.block_on(serving.stop.notified().or(accept(listener, &serving)));
        })?;
        Ok(Server { shared, thread })
    }

    /// Closes the listener and all connections, and waits for running jobs.
    pub(crate) fn stop(self) {
        self.shared.stop.notify_one();
        self.thread.join().expect("the HTTP thread does not panic");
    }
}

async fn accept(listener: tokio::net::TcpListener, shared: &Arc<Shared>) {
    loop {
        let slot = acquire(&shared.connections).await;
        match listener.accept().await {
            Ok((stream, peer)) => {
                let shared = Arc::clone(shared);
                tokio::spawn(async move {
                    let deadline = Deadline::default();
                    if let Err(error) =
                        serve(stream, unmapped(peer), &shared, &deadline).or(deadline.passed()).await
                    {
                        logging::debug!(%error, "HTTP connection ended early");
                    }
                    drop(slot);
                });
            }
            Err(error) => {
                logging::debug!(%error, "cannot accept an HTTP connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// When a connection is closed, on the monotonic clock.
#[derive(Default)]
struct Deadline {
    at_ms: AtomicU64,
    changed: Notify,
}

impl Deadline {
    fn set(&self, at_ms: u64) {
        self.at_ms.store(at_ms, Ordering::Relaxed);
        self.changed.notify_one();
    }

    async fn passed(&self) -> io::Result<()> {
        let left =
            || Duration::from_millis(self.at_ms.load(Ordering::Relaxed).saturating_sub(monotonic_ms()));
        loop {
            self.changed.notified().or(sleep(left())).await;
            // This process may have been paused, so the socket is polled once more.
            sleep(Duration::from_millis(1)).await;
            if left().is_zero() {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
    }
}

/// A connection with or without TLS, so that hyper is compiled once.
trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

async fn serve(stream: TcpStream, peer: SocketAddr, shared: &Shared, deadline: &Deadline) -> io::Result<()> {
    let (config, accepted_ms) = (&shared.config, monotonic_ms());
    deadline.set(accepted_ms + config.head_ms_max);
    stream.set_nodelay(true)?;
    let socket: Box<dyn Socket> = match &shared.tls {
        None => Box::new(stream),
        Some(tls) => match handshake(stream, tls, deadline).await {
            Ok(socket) => socket,
            Err(error) => {
                shared.tls_failures.report(config.name, peer, &error);
                return Ok(());
            }
        },
    };
    deadline.set(monotonic_ms() + config.head_ms_max);
    let service = service_fn(|mut request: Request<Incoming>| {
        deadline.set(config.request_ms_max + if config.keep_alive { monotonic_ms() } else { accepted_ms });
        request.extensions_mut().insert(Context { peer, workers: Arc::clone(&shared.workers) });
        shared.service.call(request)
    });
    let connection = http1::Builder::new()
        .keep_alive(config.keep_alive)
        // Probes such as `nc` shut down their side after the request.
        .half_close(true)
        .header_read_timeout(None)
        .max_buf_size(config.head_bytes_max)
        .max_headers(config.headers_max)
        .serve_connection(TokioIo::new(socket), service);
    connection.await.map_err(io::Error::other)
}

async fn handshake(
    stream: TcpStream,
    tls: &ServerTls,
    deadline: &Deadline,
) -> Result<Box<dyn Socket>, HandshakeError> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 {
        return Err(HandshakeError::Closed);
    }
    if first != [HANDSHAKE_RECORD] {
        return Err(HandshakeError::Plaintext);
    }
    deadline.set(monotonic_ms() + HANDSHAKE_MS_MAX);
    Ok(Box::new(TlsAcceptor::from(tls.current()).accept(stream).await?))
}
