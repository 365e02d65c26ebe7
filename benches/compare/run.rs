//! Runs the steps. Results are saved after each one, and a step that fails loses only its own figures.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ringlog_platform::clock::{monotonic_ms, monotonic_ns};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::peers::Peer;
use super::results::{Figure, Results, SINGLE_PASS, Second, shown, with_label};
use super::scale::Scale;
use super::server::{Layout, Server};
use super::steps::{self, Action, Site, Step};
use super::{Args, Outcome, background, manual, metered, process, readme, warm};

/// What is fixed for the whole run.
#[derive(Clone)]
pub struct Setup {
    pub args: Args,
    pub scale: Scale,
    /// Whether `--peers` was given.
    pub names_peers: bool,
    /// Set by a signal.
    pub interrupted: Arc<AtomicBool>,
}

impl Setup {
    pub fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }

    pub fn data_dir(&self) -> &Path {
        self.args.data_dir.as_ref().unwrap_or(&self.args.out)
    }

    /// An executable of the baseline.
    pub fn baseline(&self, name: &str) -> PathBuf {
        let path = self.args.baseline.clone().unwrap_or_default();
        if path.is_dir() { path.join(name) } else { path }
    }

    /// The row of a step of `--background`, `--steady` or `--metered`.
    fn row(&self, step: &str) -> String {
        let step = with_label(step, self.args.metered.then(|| self.args.drive.label()).as_deref());
        let row = with_label(&step, self.args.headline.label.as_deref());
        if self.args.headline.idle { background::page::idle_row(&row) } else { row }
    }

    /// The seconds of one round of a continuous load, which has `seconds` in its own suite.
    pub fn round_seconds(&self, seconds: f64) -> f64 {
        self.scale.timed(if self.args.readme { readme::ROUND_SECONDS } else { seconds })
    }

    /// Ringlog and Kafka, as far as `--peers` selects them.
    pub fn brokers(&self) -> impl Iterator<Item = Peer> {
        [Peer::Ringlog, Peer::Kafka].into_iter().filter(|peer| self.args.peers.contains(peer))
    }
}

/// One step for one peer, and what it has found so far.
pub struct Turn<'a> {
    pub setup: &'a Setup,
    pub step: &'static str,
    pub peer: Peer,
    pub round: usize,
    /// The number of rounds that [`repeat`](Self::repeat) runs.
    rounds: usize,
    found: Results,
}

impl Turn<'_> {
    /// Runs the part of a step that follows its warm-up, once for each round of this turn.
    ///
    /// If `pids` are Kafka's, it also records how busy their JIT compilers still are, in percent of a core.
    pub fn repeat(&mut self, pids: &[u32], mut run: impl FnMut(&mut Self) -> Outcome<()>) -> Outcome<()> {
        let watches_jvms = self.peer.is_kafka() && !pids.is_empty();
        let compiled_s = || if watches_jvms { process::compiler_seconds(pids) } else { Ok(0.0) };
        for round in self.round..self.round + self.rounds {
            if self.setup.is_interrupted() {
                break;
            }
            self.round = round;
            let (before_s, began_ns) = (compiled_s()?, monotonic_ns());
            run(self)?;
            if watches_jvms {
                let percent = 100.0 * (compiled_s()? - before_s).max(0.0) / process::seconds_since(began_ns);
                self.record_own("jit_percent", percent);
            }
        }
        Ok(())
    }

    /// Records a figure.
    pub fn record(&mut self, row: &str, metric: &str, value: f64) {
        // JSON has no NaN or infinity, and the saved results must stay readable.
        if value.is_finite() {
            let (row, metric) = (row.to_owned(), metric.to_owned());
            self.found.figures.push(Figure { row, metric, peer: self.peer, round: self.round, value });
        }
    }

    /// Records why this host cannot measure a row. The reason goes into the report.
    pub fn skip(&mut self, row: &str, reason: &str) {
        ringlog_tests::runner::skip(&format!("{row}: {reason}"));
        self.found.skipped.insert(row.to_owned(), reason.to_owned());
    }

    /// Records a figure in the step's own row.
    pub fn record_own(&mut self, metric: &str, value: f64) {
        self.record(&self.setup.row(self.step), metric, value);
    }

    /// Records two figures and their ratio in that row.
    pub fn record_pair(&mut self, reference: f64, value: f64) {
        self.record_pair_in(&self.setup.row(self.step), reference, value);
    }

    /// The same in any row.
    pub fn record_pair_in(&mut self, row: &str, reference: f64, value: f64) {
        for (metric, figure) in [("reference", reference), ("value", value), ("ratio", value / reference)] {
            self.record(row, metric, figure);
        }
    }

    /// Appends to the time series of the step's own row.
    pub fn record_series(&mut self, seconds: Vec<Second>) {
        self.found.append_series(self.setup.row(self.step), self.peer, seconds);
    }
}

/// The state of a run.
pub struct Runner<'a> {
    setup: &'a Setup,
    results: Results,
    /// Warm brokers, started at their first use.
    shared: BTreeMap<Peer, Server>,
    /// The rounds that one turn covers.
    rounds_per_turn: usize,
    failures: Vec<String>,
}

impl<'a> Runner<'a> {
    /// From here on a signal ends the run after the current step, so that no broker is left behind.
    pub fn new(setup: &'a Setup, results: Results) -> Outcome<Runner<'a>> {
        for signal in [SIGINT, SIGTERM, SIGHUP] {
            signal_hook::flag::register(signal, Arc::clone(&setup.interrupted))?;
        }
        Ok(Runner { setup, results, shared: BTreeMap::new(), rounds_per_turn: 1, failures: Vec::new() })
    }

    /// Runs the rounds, then the single pass.
    pub fn rounds(&mut self) -> Outcome<()> {
        let args = &self.setup.args;
        self.describe_run()?;
        let steps = self.wanted(if args.replicated { steps::REPLICATED } else { steps::SINGLE })?;
        let first = self.results.last_round() + 1;
        for round in first..first + args.rounds {
            for step in &steps {
                for peer in step.peers(round) {
                    self.turn(step, peer, round)?;
                }
            }
            self.end_round();
        }
        for step in steps.iter().filter(|_| !args.no_single_pass) {
            for peer in step.once {
                if !self.results.completed_once.contains(&(step.name.to_owned(), *peer)) {
                    self.turn(step, *peer, SINGLE_PASS)?;
                }
            }
        }
        Ok(())
    }

    /// Runs all rounds of one step before the next, so that no step runs beside the idle brokers of another.
    pub fn step_by_step(&mut self, all: &'static [Step]) -> Outcome<()> {
        let first = self.results.last_round() + 1;
        for step in self.wanted(all)? {
            for round in first..first + self.setup.args.rounds {
                step.peers(round).into_iter().try_for_each(|peer| self.turn(step, peer, round))?;
            }
            self.shared.clear();
        }
        Ok(())
    }

    /// Runs each step once, for steps that alternate between their subjects themselves.
    pub fn once(&mut self, all: &'static [Step]) -> Outcome<()> {
        self.describe_run()?;
        self.wanted(all)?.into_iter().try_for_each(|step| self.turn(step, Peer::Ringlog, SINGLE_PASS))
    }

    /// Runs the steps of `--background`, `--steady` or `--metered`, and prints each turn's figures. Other saved rows stay.
    pub fn row_by_row(&mut self, all: &'static [Step]) -> Outcome<()> {
        let (setup, args) = (self.setup, &self.setup.args);
        self.results.machine = manual::machine(setup.scale.cores)?;
        self.results.labels.extend(args.headline.label.clone());
        let mut steps = self.wanted(all)?;
        steps.retain(|step| !(args.headline.idle && steps::ONLY_UNDER_LOAD.contains(&step.name)));
        let first = if args.add { self.results.last_round() + 1 } else { 1 };
        for round in first..first + args.rounds {
            for step in &steps {
                let mut peers = step.peers(round);
                if setup.names_peers && !peers.contains(&Peer::Baseline) {
                    peers.push(Peer::Baseline);
                }
                for peer in peers {
                    self.replace_row(step, peer, round)?;
                    self.shared.clear();
                }
            }
        }
        Ok(())
    }

    /// Runs the steps of `--readme` or `--failover`, with all rounds in one turn. Only one peer's brokers run at a time.
    pub fn site_by_site(&mut self, all: &'static [Step]) -> Outcome<()> {
        let args = &self.setup.args;
        self.results.machine = manual::machine(self.setup.scale.cores)?;
        self.rounds_per_turn = args.rounds;
        let first = if args.add { self.results.last_round() + 1 } else { 1 };
        for steps in self.wanted(all)?.chunk_by(|one, next| one.site == next.site) {
            for peer in [Peer::Ringlog, Peer::Baseline, Peer::Kafka] {
                for step in steps {
                    self.replace_row(step, peer, first)?;
                    self.end_round();
                }
                self.shared.clear();
            }
        }
        Ok(())
    }

    /// Runs a turn, and prints its figures. Round 1 replaces the peer's saved figures of that row.
    fn replace_row(&mut self, step: &Step, peer: Peer, round: usize) -> Outcome<()> {
        if self.setup.is_interrupted() || !self.setup.args.peers.contains(&peer) {
            return Ok(());
        }
        let row = self.setup.row(step.name);
        if round == 1 {
            self.results.remove(&row, peer);
        }
        let earlier = self.results.figures.len();
        self.turn(step, peer, round)?;
        for figures in self.results.figures[earlier..].chunk_by(|one, next| one.round == next.round) {
            let found: Vec<_> =
                figures.iter().map(|one| format!("{}={}", one.metric, shown(one.value))).collect();
            println!("{row}, {}: {}", peer.name(), found.join(" "));
        }
        Ok(())
    }

    /// Stops the brokers. Returns the results and what failed.
    pub fn finish(mut self) -> (Results, Vec<String>) {
        if self.setup.is_interrupted() {
            self.failures.push("the run was interrupted; continue it with --add".to_owned());
        }
        (self.results, self.failures)
    }

    /// The steps that `--only` selects.
    fn wanted(&self, all: &'static [Step]) -> Outcome<Vec<&'static Step>> {
        steps::selected(all, &self.setup.args.only)
    }

    /// Stores what the report says about the run, and refuses to mix in rounds of another kind.
    fn describe_run(&mut self) -> Outcome<()> {
        let (args, seconds) = (&self.setup.args, self.setup.scale.seconds);
        if !self.results.figures.is_empty() && self.results.seconds != seconds {
            return Err(format!("the earlier results have --seconds {}", self.results.seconds).into());
        }
        self.results.seconds = seconds;
        if args.baseline.is_some() {
            let version = process::output(Command::new(self.setup.baseline("ringlog")).arg("--version"))?;
            let earlier = self.results.baseline.take();
            self.results.baseline =
                args.baseline_name.clone().or(earlier).or(Some(version.trim().to_owned()));
        }
        Ok(())
    }

    /// Each round gets fresh brokers, except that Kafka keeps its warm JVM.
    fn end_round(&mut self) {
        self.shared.retain(|peer, _| *peer == Peer::Kafka);
    }

    /// Fails only if the results cannot be saved.
    fn turn(&mut self, step: &Step, peer: Peer, round: usize) -> Outcome<()> {
        if self.setup.is_interrupted() || !self.setup.args.peers.contains(&peer) {
            return Ok(());
        }
        let began_ms = monotonic_ms();
        let mut turn = Turn {
            setup: self.setup,
            step: step.name,
            peer,
            round,
            rounds: self.rounds_per_turn,
            found: Results::default(),
        };
        let outcome = guarded(|| match step.action {
            Action::Own(run) => run(&mut turn),
            Action::Shared(run) => self.with_shared(step.site, peer, |server| run(&mut turn, server)),
        });
        // A signal also ends the generator, which then reports a partial load.
        if self.setup.is_interrupted() {
            return Ok(());
        }
        let pass = if round == SINGLE_PASS { "single pass".to_owned() } else { format!("round {round}") };
        let name = format!("{pass}, {}, {}", step.name, peer.name());
        eprintln!("{name}: {:.1} s", (monotonic_ms() - began_ms) as f64 / 1e3);
        match outcome {
            Ok(()) if round == SINGLE_PASS => self.results.completed_once.push((step.name.to_owned(), peer)),
            Ok(()) => {}
            Err(error) => {
                eprintln!("{name} failed: {error}");
                self.failures.push(format!("{name}: {error}"));
            }
        }
        self.results.merge(turn.found);
        self.results.save(&self.setup.args.out)
    }

    /// Runs a step on the peer's warm broker. After a failure the broker is replaced, unless it is a running Kafka.
    fn with_shared(
        &mut self,
        site: Site,
        peer: Peer,
        run: impl FnOnce(&mut Server) -> Outcome<()>,
    ) -> Outcome<()> {
        let owner = if peer.is_kafka() { Peer::Kafka } else { peer };
        // Steps that run all their rounds leave their topics.
        let has_leftovers = self.setup.args.readme && self.shared.contains_key(&owner);
        let server = match self.shared.entry(owner) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(start(self.setup, site, owner)?),
        };
        let outcome = guarded(|| {
            server.resume()?;
            if has_leftovers {
                server.delete_topics()?;
            }
            run(server)
        });
        let paused = server.pause();
        if paused.is_err() || (outcome.is_err() && owner != Peer::Kafka) {
            self.shared.remove(&owner);
        }
        outcome.and(paused)
    }
}

fn start(setup: &Setup, site: Site, peer: Peer) -> Outcome<Server> {
    let layout = match site {
        Site::Drives(brokers) => return metered::start(setup, peer, brokers, 0),
        Site::Cluster => return Server::start(setup, peer, Layout::Three),
        Site::Disk if setup.args.replicated => Layout::Three,
        Site::Disk if setup.args.readme => Layout::Observed,
        Site::Disk => Layout::Default,
    };
    let server = Server::start(setup, peer, layout)?;
    warm::up(&server, &setup.scale)?;
    server.await_idle()?;
    Ok(server)
}

/// Turns a panic into an error: the tests' client panics when a broker fails.
fn guarded(run: impl FnOnce() -> Outcome<()>) -> Outcome<()> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err("panicked".into()))
}
