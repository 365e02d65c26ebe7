//! `ringlog start`: run a broker.

mod addresses;
pub(crate) mod args;
mod children;
mod command;
mod flags;
mod listeners;
mod notice;
mod quorum;
mod resolve;
mod supervisor;

pub(super) use command::StartCommand;

use args::{LogFormat, StartArgs};
use notice::Notice;
use resolve::{Refused, Resolved, resolve};
use ringlog_client::failure::Failure;
use ringlog_client::output::print_line;
use ringlog_machine::cluster::config::Settings;
use ringlog_platform::{logging, stderr};
use ringlog_server::broker::{Broker, Options};
use ringlog_server::host::file_system::Medium;
use ringlog_server::host::{self, tasks};
use ringlog_server::telemetry::subscriber;
use signal_hook::iterator::Signals;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

/// Runs a broker until it receives a signal to stop.
pub(super) fn run(command: StartCommand) -> Result<(), Failure> {
    let Resolved { command: StartCommand { args, .. }, settings, notices } =
        resolve(command, std::env::vars_os(), host::name::HostNames::look_up).map_err(report)?;
    if let Some(cores) = &args.cpu.cores {
        // Before any thread starts: those that are not pinned stay there too.
        host::stay_on(&cores.0).map_err(|e| Failure::usage(format!("--cores: {e}")))?;
    }
    let StartArgs { ephemeral, console, registry, .. } = args;
    let log_format = args.logging.log_format;
    start_logging(&args.logging.log, log_format)?;
    notices.iter().for_each(Notice::log);
    let options = options(args, settings);
    let medium = if ephemeral { Medium::DiskOrMemory } else { Medium::Disk };
    let mut signals = Signals::new(ringlog_client::stop::signals())
        .map_err(|e| Failure::failed(format!("cannot handle signals: {e}")))?;
    let (tell, told) = mpsc::channel();
    let is_ready = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&is_ready);
    // A second signal finds the stop under way and changes nothing.
    let wait = move || {
        signals.forever().next();
        if !seen.load(Ordering::Acquire) {
            // A start may wait for other brokers, for as long as it takes. It has acknowledged nothing, and whatever
            // it was writing may be interrupted anywhere.
            stderr::flush();
            std::process::exit(0);
        }
        let _ = tell.send(());
    };
    let waiting = std::thread::Builder::new().name("signals".into()).spawn(wait);
    waiting.map_err(|e| Failure::failed(format!("cannot wait for signals: {}", tasks::explained(&e))))?;
    let broker = Broker::start(options, medium).map_err(Failure::failed)?;
    if cfg!(debug_assertions) {
        logging::warn!(
            "this build is not optimized; use `cargo run --release` for production and measurements"
        );
    }
    is_ready.store(true, Ordering::Release);
    // Clients are served, whoever is told of it or not.
    let _ = print_line(&broker.ready_line());
    let children = children::start(&broker, console, registry, log_format);
    let _ = told.recv();
    drop(children);
    broker.stop();
    Ok(())
}

/// Prints all errors but the last, which becomes the failure.
fn report(Refused { mut errors, is_usage }: Refused) -> Failure {
    let last = errors.pop().unwrap_or_default();
    for error in errors {
        stderr::say(format_args!("ringlog: {error}"));
    }
    if is_usage { Failure::usage(last) } else { Failure::failed(last) }
}

fn options(args: StartArgs, settings: Settings) -> Options {
    let core = |core: u32| core as usize;
    Options {
        data_dir: args.data_dir.into_iter().next().expect("the flag has a default"),
        listen: args.listen,
        advertise: args.advertise,
        http: (args.http != "off").then_some(args.http),
        node_id: args.node_id,
        rack: args.rack,
        peer_listen: args.peer_listen,
        peer_advertise: args.peer_advertise,
        voters: args.voters.into_iter().map(|voter| (voter.id, voter.address)).collect(),
        join: args.join,
        shards: args.cpu.shards.map(core),
        cores: args.cpu.cores.map(|list| list.0.into_iter().map(core).collect()),
        control_core: args.cpu.control_core.map(core),
        upgrade: args.upgrade,
        settings,
    }
}

/// Starts the process's log on standard error.
pub(super) fn start_logging(levels: &str, format: LogFormat) -> Result<(), Failure> {
    let filter = subscriber::filter_of(levels).map_err(Failure::usage)?;
    stderr::begin()
        .map_err(|e| Failure::failed(format!("cannot start the logging thread: {}", tasks::explained(&e))))?;
    subscriber::install(levels, filter, format == LogFormat::Json);
    Ok(())
}
