//! Replaces a TLS configuration when its files change. Established connections are not affected.

use crate::clock::monotonic_ms;
use crate::logging;
use crate::runtime::oneshot;
use ringlog_machine::cluster::config::security::PemSource;
use ringlog_platform::tls;
use ringlog_platform::tls::identity::Identity;
use ringlog_platform::tls::store::read_trusted;
use ringlog_platform::tls::trust::Trust;
use rustls::pki_types::CertificateDer;
use rustls::sign::SingleCertAndKey;
use std::collections::BTreeSet;
use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// Requests that may wait for the thread. Further ones fail.
const REQUESTS_MAX: usize = 64;

/// Where the certificates and the key of a port are.
pub(super) struct Sources {
    pub certificate: PemSource,
    pub key: PemSource,
    pub trust: Option<PemSource>,
}

/// What the sources held when they were read.
#[derive(PartialEq)]
struct Contents {
    identity: Identity,
    trusted: Vec<CertificateDer<'static>>,
}

/// The checked contents of the sources, from which a configuration is built.
pub(super) struct Parts<'a> {
    pub chain: &'a [CertificateDer<'static>],
    pub resolver: Arc<SingleCertAndKey>,
    pub trust: Option<Arc<Trust>>,
}

impl Sources {
    fn read(&self) -> Result<Contents, String> {
        let identity = Identity::read(&self.certificate, &self.key)?;
        let trusted = self.trust.as_ref().map(read_trusted).transpose()?;
        Ok(Contents { identity, trusted: trusted.unwrap_or_default() })
    }

    fn check<'a>(&self, contents: &'a Contents) -> Result<Parts<'a>, String> {
        Ok(Parts {
            chain: &contents.identity.chain,
            resolver: Arc::clone(&contents.identity.resolver),
            trust: self.trust.as_ref().map(|trust| Trust::new(Some(trust), &contents.trusted)).transpose()?,
        })
    }
}

type Build<T> = Box<dyn Fn(Parts<'_>) -> Result<T, String> + Send + Sync>;

/// The configuration that was built from the latest valid contents of some sources.
pub(super) struct Reloadable<T> {
    sources: Sources,
    build: Build<T>,
    /// Shards take this lock, so no file is read under it.
    current: Mutex<(Contents, T)>,
}

impl<T: Clone + Send + 'static> Reloadable<T> {
    pub fn load(
        sources: Sources,
        build: impl Fn(Parts<'_>) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Arc<Reloadable<T>>, String> {
        let (contents, provider) = (sources.read()?, tls::provider());
        // The first random bytes of a process are slow, because aws-lc collects entropy. No handshake should wait for that.
        provider.secure_random.fill(&mut [0]).map_err(|_| "cannot get random bytes from the system")?;
        let config = build(sources.check(&contents)?)?;
        Ok(Arc::new(Reloadable { sources, build: Box::new(build), current: Mutex::new((contents, config)) }))
    }

    fn lock(&self) -> MutexGuard<'_, (Contents, T)> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn get(&self) -> T {
        self.lock().1.clone()
    }

    pub fn certificates(self: &Arc<Self>) -> Certificates {
        Certificates(Arc::<Self>::clone(self))
    }
}

trait Reload: Send + Sync {
    /// Returns whether the configuration has changed. After an error the old one stays.
    fn reload(&self) -> Result<bool, String>;
    /// Returns the error that a reload would have.
    fn validate(&self) -> Result<(), String>;
    fn expiry_s(&self) -> i64;
}

impl<T: Clone + Send + 'static> Reload for Reloadable<T> {
    fn reload(&self) -> Result<bool, String> {
        let contents = self.sources.read()?;
        if self.lock().0 == contents {
            return Ok(false);
        }
        let config = (self.build)(self.sources.check(&contents)?)?;
        *self.lock() = (contents, config);
        Ok(true)
    }

    fn validate(&self) -> Result<(), String> {
        (self.build)(self.sources.check(&self.sources.read()?)?).map(drop)
    }

    fn expiry_s(&self) -> i64 {
        self.lock().0.identity.expiry_s
    }
}

/// The certificates of one port, for the [`Reloader`].
pub struct Certificates(Arc<dyn Reload>);

/// The result of loading a port's certificates.
pub enum ReloadEvent<'a> {
    /// The port now uses a certificate that expires at this Unix time.
    Loaded { port: &'a str, expiry_s: i64 },
    /// The files are invalid, and the port keeps its certificates.
    Failed,
}

/// A thread that reloads certificates until this value is dropped.
pub struct Reloader {
    requests: Arc<SyncSender<Request>>,
}

/// Requests reloads from a [`Reloader`], without keeping its thread alive.
#[derive(Default)]
pub(crate) struct ReloadRequests(Weak<SyncSender<Request>>);

struct Request {
    ports: BTreeSet<String>,
    validate_only: bool,
    result: oneshot::Sender<Result<(), String>>,
}

impl ReloadRequests {
    /// Reloads these ports now, and returns the first error. Returns `None` if the reloader is busy or has stopped.
    pub(crate) async fn reload(
        &self,
        ports: BTreeSet<String>,
        validate_only: bool,
    ) -> Option<Result<(), String>> {
        let (result, received) = oneshot::channel();
        self.0.upgrade()?.try_send(Request { ports, validate_only, result }).ok()?;
        received.await.ok()
    }
}

impl Reloader {
    /// Starts the thread, unless there are no `ports`. Their names appear in logs and events.
    pub fn start(
        ports: Vec<(String, Certificates)>,
        interval_ms: u64,
        report: impl Fn(ReloadEvent<'_>) + Send + 'static,
    ) -> io::Result<Reloader> {
        let (requests, received) = mpsc::sync_channel(REQUESTS_MAX);
        for (name, certificates) in &ports {
            report(ReloadEvent::Loaded { port: name, expiry_s: certificates.0.expiry_s() });
        }
        if !ports.is_empty() {
            let run = move || run(&ports, interval_ms, &received, &report);
            std::thread::Builder::new().name("tls-reload".to_owned()).spawn(run)?;
        }
        Ok(Reloader { requests: Arc::new(requests) })
    }

    pub(crate) fn requests(&self) -> ReloadRequests {
        ReloadRequests(Arc::downgrade(&self.requests))
    }
}

/// Reloads all ports at each interval, and some of them on request.
fn run(
    ports: &[(String, Certificates)],
    interval_ms: u64,
    requests: &Receiver<Request>,
    report: &impl Fn(ReloadEvent<'_>),
) {
    let (mut errors, mut checked_ms) = (vec![None; ports.len()], monotonic_ms());
    loop {
        let wait_ms = interval_ms.saturating_sub(monotonic_ms() - checked_ms);
        let request = match requests.recv_timeout(Duration::from_millis(wait_ms)) {
            Err(RecvTimeoutError::Disconnected) => return,
            received => received.ok(),
        };
        let is_due = request.is_none() || wait_ms == 0;
        let mut result = Ok(());
        for ((name, certificates), last_error) in ports.iter().zip(&mut errors) {
            let requested = request.as_ref().filter(|request| request.ports.contains(name));
            if is_due || requested.is_some_and(|request| !request.validate_only) {
                *last_error = reload(name, certificates, last_error.as_ref(), report);
            }
            result = result.and(match requested {
                Some(Request { validate_only: true, .. }) => certificates.0.validate(),
                Some(_) => last_error.clone().map_or(Ok(()), Err),
                None => Ok(()),
            });
        }
        if is_due {
            checked_ms = monotonic_ms();
        }
        if let Some(request) = request {
            // The client may have disconnected.
            let _ = request.result.send(result);
        }
    }
}

/// Reloads one port, and returns the error if that fails. The same error is reported only once in a row.
fn reload(
    name: &str,
    Certificates(certificates): &Certificates,
    last_error: Option<&String>,
    report: &impl Fn(ReloadEvent<'_>),
) -> Option<String> {
    let result = certificates.reload();
    match &result {
        Ok(true) => {
            report(ReloadEvent::Loaded { port: name, expiry_s: certificates.expiry_s() });
            logging::info!(certificate = name, "reloaded TLS certificates");
        }
        Err(error) if last_error != Some(error) => {
            report(ReloadEvent::Failed);
            logging::warn!(certificate = name, error, "cannot reload TLS certificates; keeping the old ones");
        }
        Ok(false) | Err(_) => {}
    }
    result.err()
}
