//! Measures one combination: starts a broker on scratch directories, runs the loads, and removes everything.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use ringlog_client::failure::Failure;
use ringlog_client::stop;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::stderr;
use serde_json::{Map, Value};

use super::SweepArgs;
use super::drives::{Drive, Scratch};
use super::plan::{self, Layout, Load};
use super::process::Process;

/// The interval of the checks for signals, ended processes and free space.
const POLL: Duration = Duration::from_millis(20);

pub(super) struct Runner<'a> {
    args: &'a SweepArgs,
    drives: Vec<Drive>,
    timeout_ms: u64,
    is_interrupted: Arc<AtomicBool>,
}

/// The fields are dropped in this order: the process ends before its directories are removed.
struct Broker {
    process: Process,
    scratch: Vec<Scratch>,
    address: String,
}

impl<'a> Runner<'a> {
    /// Takes over the signals, and checks the drives.
    pub(super) fn new(args: &'a SweepArgs, timeout_ms: u64) -> Result<Runner<'a>, Failure> {
        let is_interrupted = Arc::new(AtomicBool::new(false));
        // With `Stop`, a second Ctrl-C would end the process before the scratch directories are removed.
        for signal in stop::signals() {
            signal_hook::flag::register(signal, Arc::clone(&is_interrupted))
                .map_err(|error| Failure::failed(format!("cannot handle signals: {error}")))?;
        }
        // The generators need several sockets per shard. They report a limit that stays too low.
        let files = Resource::RLIMIT_NOFILE;
        let _ = getrlimit(files).and_then(|(_, hard)| setrlimit(files, hard, hard));
        Ok(Runner { args, drives: Drive::check_all(&args.dirs, args.keep_free)?, timeout_ms, is_interrupted })
    }

    pub(super) fn check_interrupt(&self) -> Result<(), Failure> {
        if self.is_interrupted.load(Ordering::Relaxed) { Err(Failure::failed("interrupted")) } else { Ok(()) }
    }

    /// Adds the JSON report of each load to `results`, until one fails.
    pub(super) fn measure(
        &self,
        layout: Layout,
        label: &str,
        results: &mut Map<String, Value>,
    ) -> Result<(), Failure> {
        let mut broker = self.start_broker(layout)?;
        for load in Load::ALL {
            stderr::say(format_args!("{label}: {}", load.name()));
            let result = self.run_load(&mut broker, layout, load);
            // If the broker has failed, its error is the cause.
            broker.process.has_finished()?;
            results.insert(load.name().to_owned(), result?);
        }
        Ok(())
    }

    fn start_broker(&self, layout: Layout) -> Result<Broker, Failure> {
        let drives = &self.drives[..layout.drives];
        // A file system may free the previous broker's files in the background.
        let check_space = || drives.iter().try_for_each(Drive::check_space);
        if !self.wait(self.timeout_ms, || Ok(check_space().is_ok()))? {
            check_space()?;
        }
        let scratch = drives.iter().map(Drive::scratch).collect::<Result<Vec<_>, _>>()?;
        let mut options = vec![format!("--shards={}", layout.shards)];
        options.extend(scratch.iter().map(|dir| format!("--data-dir={}/data", dir.path().display())));
        options.extend(plan::settings(self.args).iter().map(|(name, value)| format!("--set={name}={value}")));
        options.extend(self.args.ephemeral.then(|| "--ephemeral".to_owned()));
        let command = "start --listen=127.0.0.1:0 --http=off --log=warn".split(' ');
        let process =
            Process::start("broker", scratch[0].path(), command.chain(options.iter().map(String::as_str)))?;
        let mut broker = Broker { process, scratch, address: String::new() };
        let is_ready = self.wait(self.timeout_ms, || {
            broker.process.has_finished()?;
            let output = broker.process.output()?;
            let ready = output.strip_prefix("ringlog ready: ").and_then(|rest| rest.split_once(' '));
            let Some((address, _)) = ready else { return Ok(false) };
            address.clone_into(&mut broker.address);
            Ok(true)
        })?;
        if is_ready {
            Ok(broker)
        } else {
            Err(Failure::failed("the broker did not start in time; raise --timeout"))
        }
    }

    fn run_load(&self, broker: &mut Broker, layout: Layout, load: Load) -> Result<Value, Failure> {
        let command =
            format!("bench {} --broker-pid {}", load.arguments(self.args, layout), broker.process.id());
        let mut client = self.start_client(broker, &format!("{} load", load.name()), &command)?;
        let mut full = None;
        self.wait(u64::MAX, || {
            if client.has_finished()? || broker.process.has_finished()? {
                return Ok(true);
            }
            full = self.drives[..layout.drives]
                .iter()
                .find(|drive| load != Load::Consume && drive.is_at_limit());
            Ok(full.is_some())
        })?;
        if full.is_some() {
            client.terminate();
        }
        let mut result = self.result(client).map_err(|error| match full {
            Some(drive) => Failure::failed(format!(
                "{} reached --keep-free before the {} load had a result; lower --warmup, --duration or --keep-free",
                drive.path.display(),
                load.name()
            )),
            None => error,
        })?;
        result["ended_early"] = full.is_some().into();
        Ok(result)
    }

    fn start_client(&self, broker: &Broker, name: &str, command: &str) -> Result<Process, Failure> {
        let command =
            format!("{command} --json --bootstrap {} --timeout {}ms", broker.address, self.timeout_ms);
        Process::start(name, broker.scratch[0].path(), command.split(' '))
    }

    /// Waits for the end of a client, which has its own time limits, and returns its JSON document.
    fn result(&self, mut client: Process) -> Result<Value, Failure> {
        self.wait(u64::MAX, || client.has_finished())?;
        serde_json::from_str(&client.output()?)
            .map_err(|error| Failure::failed(format!("cannot parse a client's output: {error}")))
    }

    /// Returns whether the condition was met in time.
    fn wait(
        &self,
        limit_ms: u64,
        mut is_met: impl FnMut() -> Result<bool, Failure>,
    ) -> Result<bool, Failure> {
        let deadline_ms = monotonic_ms().saturating_add(limit_ms);
        while !is_met()? {
            self.check_interrupt()?;
            if monotonic_ms() >= deadline_ms {
                return Ok(false);
            }
            thread::sleep(POLL);
        }
        Ok(true)
    }
}
