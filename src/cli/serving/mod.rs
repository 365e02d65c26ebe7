//! What the console and the schema registry share: the flags and the lifecycle of a process that serves HTTP.
//!
//! | file | what it does |
//! |---|---|
//! | `headers` | the Host header and the client's address |
//! | `bodies` | the memory of request bodies |
//! | `logins`, `attempts` | check a user's credentials with a broker; limit failures |

pub(crate) mod attempts;
pub(crate) mod bodies;
pub(crate) mod headers;
pub(crate) mod logins;

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use clap::Args;
use nix::sys::resource::Resource::RLIMIT_NOFILE;
use nix::sys::resource::{getrlimit, setrlimit};
use serde_json::json;
use signal_hook::iterator::Signals;

use crate::start;
use crate::start::args::{self, LogFormat};
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::ClientError;
use ringlog_client::output::{print_json, print_line};
use ringlog_client::stop;
use ringlog_machine::cluster::config::security::{ClientAuth, Passwords, PemSource, TlsConfig};
use ringlog_platform::address;
use ringlog_server::tls::{Reloader, ServerTls};

/// How often the certificate is checked for a change.
const RELOAD_MS: u64 = 10_000;

/// `ringlog start` has no client flags, but its children inherit its environment.
pub(crate) const CHILD_ADVICE: &str =
    "set RINGLOG_COMMAND_CONFIG to a client properties file for this broker";

#[derive(Args, Debug)]
pub(crate) struct ServeArgs {
    /// Serve HTTPS with this certificate chain, as PEM
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Private key of --cert, as PEM [default: in the certificate's file]
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Log format
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    log_format: LogFormat,
    /// Set by `ringlog start`: stop at the end of standard input
    #[arg(long, hide = true)]
    beside_broker: bool,
}

/// A server process that has bound its address.
pub(crate) struct Process {
    name: &'static str,
    pub address: SocketAddr,
    stop: Sender<()>,
    stopped: Receiver<()>,
    _reloader: Reloader,
}

/// `HOST:PORT`, or `:PORT` for all interfaces.
pub(crate) fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let mut address = args::listen_address(text)?;
    if address.starts_with(':') {
        address.insert_str(0, "0.0.0.0");
    }
    let found = address::resolve(&address).ok().and_then(|found| found.first().copied());
    found.ok_or_else(|| format!("the host name of `{text}` does not resolve"))
}

impl ServeArgs {
    pub fn has_tls(&self) -> bool {
        self.cert.is_some()
    }

    /// Starts the log, loads the certificate and binds the address. `name` is also the flag of `ringlog start`.
    pub fn start(
        &self,
        name: &'static str,
        listen: SocketAddr,
    ) -> Result<(Process, TcpListener, Option<Arc<ServerTls>>), Failure> {
        start::start_logging("info", self.log_format)?;
        // Each session has connections of its own. If this fails, fewer sessions fit.
        let _ = getrlimit(RLIMIT_NOFILE).and_then(|(_, hard)| setrlimit(RLIMIT_NOFILE, hard, hard));
        let tls = self.server_tls().map_err(Failure::failed)?;
        let (listener, address) = address::listen(listen).map_err(|error| {
            let flag = if self.beside_broker { name } else { "listen" };
            Failure::failed(format!("cannot listen on {listen}: {error}; set another address with --{flag}"))
        })?;
        let failed = |error| cannot_start(name, &error);
        let certificates = tls.iter().map(|tls| (name.to_owned(), tls.certificates())).collect();
        let (stop, stopped) = mpsc::channel();
        if self.beside_broker {
            let wait = || _ = io::copy(&mut io::stdin(), &mut io::sink());
            notify("stdin", stop.clone(), Box::new(wait)).map_err(failed)?;
        }
        let process = Process {
            name,
            address,
            stop,
            stopped,
            _reloader: Reloader::start(certificates, RELOAD_MS, |_| ()).map_err(failed)?,
        };
        Ok((process, listener, tls))
    }

    /// The failure of the first connection, with advice that fits how the process was started.
    pub fn cannot_connect(&self, error: ClientError) -> Failure {
        match self.beside_broker {
            true => Failure::failed(format!("{} ({CHILD_ADVICE})", error.problem())),
            false => error.into(),
        }
    }

    fn server_tls(&self) -> Result<Option<Arc<ServerTls>>, String> {
        let Some(cert) = &self.cert else { return Ok(None) };
        let file = |flag: &str, path: &PathBuf| PemSource::File {
            setting: flag.to_owned(),
            path: path.clone(),
            passwords: Passwords::default(),
        };
        let config = TlsConfig {
            certificate: file("--cert", cert),
            key: file("--key", self.key.as_ref().unwrap_or(cert)),
            trust: None,
            client_auth: ClientAuth::None,
            principal_rules: String::new(),
            protocols: vec!["TLSv1.2".to_owned(), "TLSv1.3".to_owned()],
            cipher_suites: Vec::new(),
        };
        ServerTls::load(&config).map(Some)
    }
}

impl Process {
    pub fn cannot_start(&self, error: &io::Error) -> Failure {
        cannot_start(self.name, error)
    }

    /// Prints that the server is ready. Until then a signal ends the process at once, also at a password prompt.
    pub fn announce(&self, url: &str, as_json: bool) -> Result<(), Failure> {
        let failed = |error| self.cannot_start(&error);
        let mut signals = Signals::new(stop::signals()).map_err(failed)?;
        notify("signals", self.stop.clone(), Box::new(move || _ = signals.forever().next()))
            .map_err(failed)?;
        match as_json {
            true => print_json(&json!({"url": url, "address": self.address.to_string()})),
            false => print_line(&format!("ringlog {}: {url}", self.name)),
        }
    }

    /// Waits for a request to stop.
    pub fn stops_within(&self, ms: u64) -> bool {
        self.stopped.recv_timeout(Duration::from_millis(ms)).is_ok()
    }
}

fn cannot_start(name: &str, error: &io::Error) -> Failure {
    Failure::failed(format!("cannot start the {name}: {error}"))
}

/// Sends a message when `wait` returns.
fn notify(name: &str, sender: Sender<()>, wait: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    let thread = thread::Builder::new().name(name.into()).spawn(move || {
        wait();
        let _ = sender.send(());
    });
    thread.map(drop)
}

/// A panic ends the process, so a lock is never found poisoned.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
