//! `ringlog console`: a web console. It is an ordinary client, so the brokers apply ACLs, quotas and the audit log.
//!
//! | file | what it does |
//! |---|---|
//! | `args` | the flags, and which combinations are safe |
//! | `server` | serves the front end, and checks, runs and logs each API request |
//! | `browser` | the Host and Origin checks, and the security headers |
//! | `bodies` | the memory of request bodies |
//! | `access` | maps a token to its session; login and logout |
//! | `registry` | whose credentials go to the schema registry |
//! | `tokens`, `attempts` | the tables of sessions and of failed logins |
//! | `session`, `params`, `error` | what a route works with |
//! | `api/` | the routes of the front end, which the build script embeds from `web/` |

pub mod access;
mod api;
mod args;
mod attempts;
mod bodies;
mod browser;
mod error;
mod params;
mod registry;
mod server;
mod session;
mod tokens;

pub(super) use args::{ConsoleArgs, DEFAULT_ADDRESS, listen_address};

use std::io;
use std::net::TcpListener;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use nix::sys::resource::Resource::RLIMIT_NOFILE;
use nix::sys::resource::{getrlimit, setrlimit};
use serde_json::json;
use signal_hook::iterator::Signals;

use crate::start;
use access::Access;
use bodies::Bodies;
use browser::Site;
use ringlog_client::failure::Failure;
use ringlog_client::output::{print_json, print_line};
use ringlog_client::{secret, stop};
use ringlog_server::tls::Reloader;
use server::Console;

/// How often ended sessions are dropped and the certificate is checked for a change.
const HOUSEKEEPING_MS: u64 = 10_000;

/// Serves the console until the process receives a signal to stop.
pub(super) fn run(args: &ConsoleArgs) -> Result<(), Failure> {
    args.check().map_err(Failure::usage)?;
    start::start_logging("info", args.log_format)?;
    // Each session has connections of its own. If this fails, fewer sessions fit.
    let _ = getrlimit(RLIMIT_NOFILE).and_then(|(_, hard)| setrlimit(RLIMIT_NOFILE, hard, hard));
    let tls = args.server_tls().map_err(Failure::failed)?;
    let listener = TcpListener::bind(args.listen).map_err(|error| {
        let flag = if args.beside_broker { "--console" } else { "--listen" };
        Failure::failed(format!("cannot listen on {}: {error}; set another address with {flag}", args.listen))
    })?;
    let cannot_start = |error| Failure::failed(format!("cannot start the console: {error}"));
    let address = listener.local_addr().map_err(cannot_start)?;
    let site = Site { origin: args.url.clone(), has_tls: tls.is_some(), is_behind_proxy: args.behind_proxy };
    let (mut url, registry) = (site.url(address), registry::RegistryAccess::new(args)?);
    let access = if args.login {
        Access::with_logins(&args.connect, registry)?
    } else {
        let token = secret::random_text();
        // Browsers send a fragment neither to the server nor in `Referer`.
        url = format!("{url}#token={token}");
        Access::with_token(&args.connect, registry, &token)?
    };
    let certificates = tls.iter().map(|tls| ("console".to_owned(), tls.certificates())).collect();
    let _reloader = Reloader::start(certificates, HOUSEKEEPING_MS, |_| ()).map_err(cannot_start)?;
    let stopped = stop_requests(args.beside_broker).map_err(cannot_start)?;
    let console = Console { site, access, bodies: Bodies::new(), is_read_only: args.read_only };
    let console = console.serve(listener, tls).map_err(cannot_start)?;
    match args.connect.json {
        true => print_json(&json!({"url": url, "address": address.to_string()}))?,
        false => print_line(&format!("ringlog console: {url}"))?,
    }
    while stopped.recv_timeout(Duration::from_millis(HOUSEKEEPING_MS)) == Err(RecvTimeoutError::Timeout) {
        console.access.drop_ended_sessions();
    }
    Ok(())
}

/// Receives a message at a signal and, if `watches_stdin`, at the end of standard input.
fn stop_requests(watches_stdin: bool) -> io::Result<Receiver<()>> {
    let (sender, receiver) = mpsc::channel();
    if watches_stdin {
        let sender = sender.clone();
        thread::Builder::new().name("stdin".into()).spawn(move || {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            let _ = sender.send(());
        })?;
    }
    let mut signals = Signals::new(stop::signals())?;
    thread::Builder::new().name("signals".into()).spawn(move || {
        signals.forever().next();
        let _ = sender.send(());
    })?;
    Ok(receiver)
}

/// A panic ends the process, so a lock is never found poisoned.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
