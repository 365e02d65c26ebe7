//! The brokers: how each is started over fresh data, watched and stopped.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use clap::ValueEnum;
use ringlog::clock::{monotonic_ms, monotonic_ns};

use super::counts::COUNTS_FILE;
use super::rows::words;
use super::{Args, Figures, Outcome, counts_file};

/// The program under test, and the generator for all peers.
pub const RINGLOG: &str = env!("CARGO_BIN_EXE_ringlog");

/// Brokers of a replicated cluster.
const BROKERS: u16 = 3;
/// A killed process is gone after so long.
const KILLED_MS: u64 = 30_000;

/// Who can take part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum PeerKind {
    /// Ringlog, which fsyncs every record before it acknowledges it
    Ringlog,
    /// Kafka with its defaults, which acknowledges from the page cache
    Kafka,
    /// Kafka with an fsync for every batch; only the main produce workloads
    KafkaSynced,
    /// Ringlog with two shards; only produce-64k
    RinglogTwo,
    /// A minimal durable server, as the upper bound for this machine; only produce workloads
    Bare,
    /// Ringlog with counters for allocations, copies and system calls per request
    Counted,
    /// Another build of Ringlog; see --baseline
    Baseline,
    /// The same, with counters
    BaselineCounted,
}

impl PeerKind {
    /// Whether Ringlog is compared with it.
    pub fn is_other(self) -> bool {
        matches!(self, PeerKind::Kafka | PeerKind::KafkaSynced | PeerKind::Bare | PeerKind::Baseline)
    }

    /// Whether it reports counts instead of times.
    pub fn is_counted(self) -> bool {
        matches!(self, PeerKind::Counted | PeerKind::BaselineCounted)
    }

    /// Its name in the results.
    pub fn name(self) -> &'static str {
        match self {
            PeerKind::Ringlog => "Ringlog",
            PeerKind::Kafka => "Kafka",
            PeerKind::KafkaSynced => "Kafka, synced",
            PeerKind::RinglogTwo => "Ringlog, 2 shards",
            PeerKind::Bare => "bare path",
            PeerKind::Counted => "Ringlog, counted",
            PeerKind::Baseline => "baseline",
            PeerKind::BaselineCounted => "baseline, counted",
        }
    }
}

/// A running broker. Dropping it ends its process and deletes its data.
pub struct Peer {
    /// Who it is.
    pub kind: PeerKind,
    /// Where it listens.
    pub bootstrap: String,
    /// Its processes.
    pub pids: Vec<u32>,
    /// Whether the disk is to be quiet between two rows.
    pub settles: bool,
    /// Of one broker alone.
    start_ms: Option<f64>,
    /// Its data; deleted with it.
    pub dir: PathBuf,
    counts: PathBuf,
    kafka: PathBuf,
    baseline: Option<PathBuf>,
    /// Processes that are this one's own: all but Kafka's.
    children: Vec<Child>,
    stopped: bool,
}

impl Peer {
    /// Starts it and waits until it accepts clients.
    pub fn start(kind: PeerKind, args: &Args) -> Outcome<Peer> {
        let dir = args.out.join("data");
        if dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        let mut peer = Peer {
            kind,
            bootstrap: format!("127.0.0.1:{}", args.port),
            pids: Vec::new(),
            // Counts do not depend on it, and their file never lets the disk be quiet.
            settles: args.bench && !args.quick && !kind.is_counted(),
            start_ms: None,
            dir,
            counts: counts_file(args),
            kafka: args.kafka.clone(),
            baseline: args.baseline.clone(),
            children: Vec::new(),
            stopped: false,
        };
        match kind {
            PeerKind::Ringlog | PeerKind::Baseline if args.replicated => peer.start_ringlogs(args.port)?,
            PeerKind::Kafka => peer.start_kafka(args, false)?,
            PeerKind::KafkaSynced => peer.start_kafka(args, true)?,
            _ => peer.start_ms = Some(peer.start_alone()?),
        }
        Ok(peer)
    }

    /// Starts the one process, over what is there. Milliseconds until it accepts clients.
    fn start_alone(&mut self) -> Outcome<f64> {
        let began = monotonic_ns();
        let listen = ["--listen", &self.bootstrap].map(str::to_owned);
        match self.kind {
            PeerKind::Bare => {
                let mut command = Command::new(std::env::current_exe()?);
                command.args(["--bare", &self.bootstrap, "--out"]).arg(&self.dir);
                self.spawn(&mut command)?;
            }
            PeerKind::RinglogTwo => {
                self.spawn_ringlog(&[&listen[..], &["--shards", "2"].map(str::to_owned)].concat(), "one")?;
            }
            _ => self.spawn_ringlog(&listen, "one")?,
        }
        self.await_ready()?;
        Ok((monotonic_ns() - began) as f64 / 1e6)
    }

    /// Brokers of one cluster with a replica of everything on three of them; one shard each, for they share the machine.
    fn start_ringlogs(&mut self, port: u16) -> Outcome<()> {
        let peer = |n: u16| format!("127.0.0.1:{}", port + 100 + n);
        let voters: Vec<String> = (0..BROKERS).map(|n| format!("{}@{}", n + 1, peer(n))).collect();
        for n in 0..BROKERS {
            let text = format!(
                "--node-id {} --listen 127.0.0.1:{} --peer-listen {} --voters {} --shards 1 \
                 --set default.replication.factor=3",
                n + 1,
                port + n,
                peer(n),
                voters.join(",")
            );
            let options = words(&text);
            self.spawn_ringlog(&options, &format!("node{n}"))?;
        }
        self.await_ready()
    }

    fn spawn_ringlog(&mut self, options: &[String], folder: &str) -> Outcome<()> {
        let baseline =
            |name| self.baseline.as_ref().map(|dir| dir.join(name)).ok_or("this peer needs --baseline DIR");
        let mut command = Command::new(match self.kind {
            PeerKind::Counted => std::env::current_exe()?,
            PeerKind::Baseline => baseline("ringlog")?,
            PeerKind::BaselineCounted => baseline("compare")?,
            _ => RINGLOG.into(),
        });
        if self.kind.is_counted() {
            command.env(COUNTS_FILE, &self.counts);
        }
        command.args(["start", "--http", "off", "--log", "warn"]).args(options);
        self.spawn(command.arg("--data-dir").arg(self.dir.join(folder)))
    }

    fn spawn(&mut self, command: &mut Command) -> Outcome<()> {
        let child = command.stdout(Stdio::piped()).spawn()?;
        self.pids.push(child.id());
        self.children.push(child);
        Ok(())
    }

    fn await_ready(&mut self) -> Outcome<()> {
        for child in &mut self.children {
            let stdout = child.stdout.take().ok_or("cannot read the broker's standard output")?;
            let mut ready = String::new();
            BufReader::new(stdout).read_line(&mut ready)?;
            if !ready.contains("ready") {
                return Err(
                    format!("{} did not start; its first output was {ready:?}", self.kind.name()).into()
                );
            }
        }
        Ok(())
    }

    /// The script's `start` also formats the data folder; what counts as start is a second one of the node
    /// alone, over data that hold nothing yet.
    fn start_kafka(&mut self, args: &Args, synced: bool) -> Outcome<()> {
        let nodes = if args.replicated { BROKERS } else { 1 };
        // Deleted at once, not in the middle of what is measured a minute later.
        let text = format!("start --port {} --nodes {nodes} --set file.delete.delay.ms=0", args.port);
        let mut options = words(&text);
        if synced {
            options.push("--sync".into());
        }
        let printed = self.script(&options)?;
        self.bootstrap = printed.lines().last().unwrap_or_default().trim().to_owned();
        if args.replicated {
            self.pids = self.kafka_pids()?;
            return Ok(());
        }
        self.pids = self.kafka_pids()?;
        self.start_ms = Some(self.restart_killed()?);
        Ok(())
    }

    /// Kills the one broker and starts it again over its data. Milliseconds until it accepts clients.
    pub fn restart_killed(&mut self) -> Outcome<f64> {
        if let Some(mut child) = self.children.pop() {
            child.kill()?;
            child.wait()?;
            self.pids.clear();
            return self.start_alone();
        }
        self.script(&["kill".into(), "1".into()])?;
        // The killed process holds its port and its lock until the kernel has taken it apart.
        let deadline = monotonic_ms() + KILLED_MS;
        while self.pids.iter().any(|pid| Path::new(&format!("/proc/{pid}")).exists()) {
            if monotonic_ms() >= deadline {
                return Err("Kafka is still running after SIGKILL".into());
            }
            thread::sleep(Duration::from_millis(10));
        }
        let began = monotonic_ns();
        self.script(&["revive".into(), "1".into()])?;
        let took = (monotonic_ns() - began) as f64 / 1e6;
        self.pids = self.kafka_pids()?;
        Ok(took)
    }

    fn kafka_pids(&self) -> Outcome<Vec<u32>> {
        let printed = self.script(&["pids".into()])?;
        printed.split_whitespace().map(|pid| pid.parse().map_err(Into::into)).collect()
    }

    /// Runs one of Kafka's own tools and returns what it prints.
    pub fn java_tool(&self, options: &[&str]) -> Outcome<String> {
        let output = Command::new(&self.kafka).arg("tool").args(options).stderr(Stdio::inherit()).output()?;
        if !output.status.success() {
            return Err(format!("{} failed: {}", options.join(" "), output.status).into());
        }
        Ok(String::from_utf8(output.stdout)?)
    }

    fn script(&self, options: &[String]) -> Outcome<String> {
        let mut command = Command::new(&self.kafka);
        command.args(options).arg("--dir").arg(&self.dir).stderr(Stdio::inherit());
        // Into a file, not a pipe: the broker that `start` leaves running inherits it and would hold a pipe open.
        let path = self.dir.with_extension("out");
        let status = command.stdout(fs::File::create(&path)?).status();
        let status = status.map_err(|error| format!("{}: {error}", self.kafka.display()))?;
        if !status.success() {
            return Err(format!("{} {} failed: {status}", self.kafka.display(), options.join(" ")).into());
        }
        Ok(fs::read_to_string(&path)?)
    }

    /// Start time, memory once it is up, and CPU while nobody asks for anything.
    pub fn at_rest(&self, idle_s: u64) -> Outcome<Figures> {
        thread::sleep(Duration::from_secs(1));
        let (rss, peak) = (self.memory_mib("VmRSS:")?, self.memory_mib("VmHWM:")?);
        let idle = self.idle_percent(idle_s)?;
        let start = self.start_ms.map(|start| ("start_ms", start));
        let others = [("memory_mib", rss), ("memory_peak_mib", peak), ("idle_cpu_percent_of_core", idle)];
        Ok(start.into_iter().chain(others).collect())
    }

    /// A memory field of all its processes.
    pub fn memory_mib(&self, field: &str) -> Outcome<f64> {
        self.pids.iter().map(|pid| memory_mib(*pid, field)).sum()
    }

    /// CPU while nobody asks for anything, in percent of a core: once it falls no further, for what was asked before may go on
    /// for a while.
    pub fn idle_percent(&self, seconds: u64) -> Outcome<f64> {
        let mut least = self.cpu_percent(seconds)?;
        for _ in 0..10 {
            let next = self.cpu_percent(seconds)?;
            if next > least * 0.8 {
                return Ok(least.min(next));
            }
            least = next;
        }
        Ok(least)
    }

    fn cpu_percent(&self, seconds: u64) -> Outcome<f64> {
        let (cpu, began) = (self.cpu_ms()?, monotonic_ms());
        thread::sleep(Duration::from_secs(seconds));
        Ok((self.cpu_ms()? - cpu) as f64 / (monotonic_ms() - began) as f64 * 100.0)
    }

    fn cpu_ms(&self) -> Outcome<u64> {
        self.pids.iter().map(|pid| cpu_ms(*pid)).sum()
    }

    /// Stops it and deletes its data.
    pub fn stop(mut self) -> Outcome<()> {
        self.end()
    }

    fn end(&mut self) -> Outcome<()> {
        if std::mem::replace(&mut self.stopped, true) {
            return Ok(());
        }
        let mut ended = Ok(());
        if self.children.is_empty() {
            ended = self.script(&["stop".into()]).map(drop);
        }
        for child in &self.children {
            Command::new("kill").arg(child.id().to_string()).status()?;
        }
        for child in &mut self.children {
            let status = child.wait()?;
            // The bare program ends with the signal.
            if !status.success() && self.kind != PeerKind::Bare {
                ended = Err(format!("ringlog did not stop cleanly: {status}").into());
            }
        }
        if self.dir.exists() {
            fs::remove_dir_all(&self.dir)?;
        }
        ended
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            eprintln!("compare: stopping {}: {error}", self.kind.name());
        }
    }
}

/// User and system time of a process. Ticks of `/proc/PID/stat` are 10 ms.
fn cpu_ms(pid: u32) -> Outcome<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let behind = stat.rsplit_once(')').ok_or("/proc/PID/stat has no command field")?.1;
    let fields: Vec<&str> = behind.split_ascii_whitespace().collect();
    let ticks = |index: usize| -> Outcome<u64> {
        Ok(fields.get(index).ok_or("/proc/PID/stat has too few fields")?.parse()?)
    };
    Ok((ticks(11)? + ticks(12)?) * 10)
}

/// A field of `/proc/PID/status` that is in KiB.
fn memory_mib(pid: u32, field: &str) -> Outcome<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix(field))
        .ok_or("/proc/PID/status lacks a memory field")?;
    let kib: f64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(kib / 1024.0)
}
