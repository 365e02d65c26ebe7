//! A running broker or cluster of any peer.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use ringlog_platform::clock::monotonic_ns;
use ringlog_tests::broker::get;
use ringlog_tests::client::Client;
use ringlog_tests::drive::mount::Mount;
use ringlog_tests::ports::free_address;
use ringlog_tests::process::{Process, metric};
use serde_json::Value;

use super::counts::COUNTS_FILE;
use super::generator::Topic;
use super::peers::Peer;
use super::process::{self, seconds_since};
use super::run::Setup;
use super::{Outcome, disk, kafka};

/// A setting of every broker. With the default, retention would run once in five minutes.
pub const RETENTION_CHECK: &str = "log.retention.check.interval.ms=1000";
/// A broker is idle when it uses less than this percentage of a core over one window.
const IDLE_PERCENT: f64 = 10.0;
const IDLE_WINDOW: Duration = Duration::from_millis(150);
const IDLE_WINDOWS_MAX: usize = 100;

static GENERATOR: OnceLock<PathBuf> = OnceLock::new();

/// Brokers and shards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// One broker with its default settings.
    Default,
    /// The same with `/metrics`.
    Observed,
    /// Ringlog brokers with `/metrics` and replication factor 1. They have no backlog cache, so old records are on disk.
    Uncached { brokers: usize, shards: usize },
    /// One Ringlog broker with this many shards, and `/metrics`.
    Shards(usize),
    /// One Ringlog broker with this many shards, whose quotas average over a single sample.
    ShortQuotaWindow(usize),
    /// Three brokers that share the machine, with replication factor 3.
    Three,
    /// Brokers with `/metrics` that each have a drive of their own, and replicas of all partitions. 0 shards is the default.
    OnDrives { brokers: usize, shards: usize },
}

impl Layout {
    fn brokers(self) -> usize {
        match self {
            Layout::Three => 3,
            Layout::Uncached { brokers, .. } | Layout::OnDrives { brokers, .. } => brokers,
            _ => 1,
        }
    }
}

/// A second listener of a single broker, with TLS.
pub struct TlsListener {
    pub address: String,
    /// The certificate of the CA.
    pub ca: PathBuf,
    /// The broker's key and certificate.
    keystore: PathBuf,
}

impl TlsListener {
    /// Creates the certificates in `dir`, and chooses a port.
    pub fn new(dir: &Path) -> Outcome<TlsListener> {
        process::output(
            Command::new(ringlog()).args(["tls", "init", "--node", "1=127.0.0.1", "--dir"]).arg(dir),
        )?;
        let (node, keystore) = (dir.join("node-1"), dir.join("keystore.pem"));
        fs::write(
            &keystore,
            [fs::read(node.join("server.key"))?, fs::read(node.join("server.pem"))?].concat(),
        )?;
        Ok(TlsListener { address: free_address(), ca: dir.join("ca.pem"), keystore })
    }

    /// The broker settings, which are the same for Ringlog and Kafka.
    pub fn settings(&self) -> [String; 2] {
        ["ssl.keystore.type=PEM".to_owned(), format!("ssl.keystore.location={}", self.keystore.display())]
    }
}

/// Dropping it kills its processes and deletes its data.
pub struct Server {
    pub peer: Peer,
    /// Client addresses, separated by commas.
    pub bootstrap: String,
    /// Each broker's address of `/metrics`, or `off`.
    pub all_http: Vec<String>,
    pub pids: Vec<u32>,
    /// Shards per broker; 1 for other peers than Ringlog.
    pub shards: usize,
    /// Holds all its data.
    pub dir: PathBuf,
    /// The data directories, if they are outside `dir`. With [`Layout::Three`] and [`Layout::OnDrives`], one for each broker.
    pub log_dirs: Vec<PathBuf>,
    /// From its latest start until it accepted clients.
    pub start_ms: f64,
    /// The topic that holds the backlog, once a step has written it.
    pub backlog: Option<String>,
    pub tls: Option<TlsListener>,
    layout: Layout,
    /// The peer addresses of the founders.
    peer_addresses: Vec<String>,
    /// Whether steps wait for the disk to be quiet.
    settles: bool,
    /// Whether its figures do not matter.
    pub is_smoke_test: bool,
    /// One per broker. Kafka has none: its script starts it.
    commands: Vec<Command>,
    children: Vec<Process>,
    /// The modelled drives under `log_dirs`, if any.
    pub mounts: Vec<Mount>,
}

impl Server {
    /// Starts it over fresh data, and waits until it accepts clients.
    pub fn start(setup: &Setup, peer: Peer, layout: Layout) -> Outcome<Server> {
        Server::start_with(setup, peer, layout, None)
    }

    /// The same with an optional second listener.
    pub fn start_with(
        setup: &Setup,
        peer: Peer,
        layout: Layout,
        tls: Option<TlsListener>,
    ) -> Outcome<Server> {
        Server::start_any(setup, peer, layout, tls, Vec::new())
    }

    /// Starts one Ringlog broker on these data directories, without its balancer.
    pub fn start_on(setup: &Setup, shards: usize, log_dirs: Vec<PathBuf>) -> Outcome<Server> {
        Server::start_any(setup, Peer::Ringlog, Layout::Uncached { brokers: 1, shards }, None, log_dirs)
    }

    /// Starts three brokers, each on one of `log_dirs` unless that is empty.
    pub fn start_three_on(setup: &Setup, peer: Peer, log_dirs: Vec<PathBuf>) -> Outcome<Server> {
        Server::start_any(setup, peer, Layout::Three, None, log_dirs)
    }

    /// Starts a broker on each of `log_dirs`.
    pub fn start_on_drives(
        setup: &Setup,
        peer: Peer,
        shards: usize,
        log_dirs: Vec<PathBuf>,
    ) -> Outcome<Server> {
        Server::start_any(setup, peer, Layout::OnDrives { brokers: log_dirs.len(), shards }, None, log_dirs)
    }

    /// Starts a broker on each of these modelled drives.
    pub fn start_on_mounts(setup: &Setup, peer: Peer, shards: usize, mounts: Vec<Mount>) -> Outcome<Server> {
        let mut server =
            Server::start_on_drives(setup, peer, shards, mounts.iter().map(Mount::data_dir).collect())?;
        server.mounts = mounts;
        server.register_pids();
        Ok(server)
    }

    fn start_any(
        setup: &Setup,
        peer: Peer,
        layout: Layout,
        tls: Option<TlsListener>,
        log_dirs: Vec<PathBuf>,
    ) -> Outcome<Server> {
        let mut server = Server {
            peer,
            log_dirs,
            bootstrap: String::new(),
            all_http: Vec::new(),
            pids: Vec::new(),
            shards: 1,
            dir: tempfile::Builder::new().prefix("data-").tempdir_in(setup.data_dir())?.keep(),
            start_ms: 0.0,
            backlog: None,
            tls,
            layout,
            peer_addresses: Vec::new(),
            // A counted broker writes its counts all the time, so the disk is never quiet.
            is_smoke_test: !setup.scale.is_full,
            settles: setup.scale.is_full && !peer.is_counted(),
            commands: Vec::new(),
            children: Vec::new(),
            mounts: Vec::new(),
        };
        if setup.args.drive.tls && layout.brokers() == 1 {
            // Kafka's script empties the server's directory.
            let certificates = tempfile::Builder::new().prefix("tls-").tempdir_in(&setup.args.out)?.keep();
            server.tls = Some(TlsListener::new(&certificates.join("tls"))?);
        }
        if peer.is_kafka() {
            let started = kafka::start(
                &setup.args,
                &server.dir,
                layout.brokers() as u16,
                &server.log_dirs,
                server.tls.as_ref(),
            );
            // Even after a failure, so that the nodes are killed.
            server.pids = kafka::pids(&server.dir)?;
            server.bootstrap = started?;
            server.start_ms = kafka::ms_since_launch(&server.dir)?;
            return Ok(server);
        }
        let addresses: Vec<String> = (0..layout.brokers()).map(|_| free_address()).collect();
        server.bootstrap = addresses.join(",");
        server.peer_addresses = addresses.iter().map(|_| free_address()).collect();
        server.commands = server.commands_for(setup, &addresses)?;
        server.launch()?;
        if peer != Peer::Bare {
            process::wait_until("the metadata level is the highest", || server.has_all_features())?;
        }
        Ok(server)
    }

    /// Starts another Ringlog broker, which joins the three. Returns its id.
    pub fn add_broker(&mut self, setup: &Setup) -> Outcome<i32> {
        let index = self.commands.len();
        let options =
            format!("{} --join {}", cluster_options(setup, index, &free_address()), self.peer_addresses[0]);
        self.commands.push(self.start_command(
            setup,
            Command::new(broker(setup)),
            index,
            &free_address(),
            &options,
        ));
        self.launch()?;
        Ok(index as i32 + 1)
    }

    /// Restarts a single Ringlog broker with more arguments and environment variables.
    pub fn restart_with(&mut self, arguments: &[&str], variables: &BTreeMap<String, String>) -> Outcome<()> {
        self.commands[0].args(arguments).envs(variables);
        self.restart_killed()
    }

    /// Kills Ringlog's brokers or a single Kafka broker with SIGKILL, and restarts them over their data.
    pub fn restart_killed(&mut self) -> Outcome<()> {
        self.kill()?;
        if !self.peer.is_kafka() {
            return self.launch();
        }
        self.revive_broker(1)?;
        self.start_ms = kafka::ms_since_launch(&self.dir)?;
        Ok(())
    }

    /// Sends one broker a signal, and waits until it has exited. Ids begin at 1.
    pub fn end_broker(&mut self, id: i32, signal: &str) -> Outcome<()> {
        let index = id as usize - 1;
        self.mounts.get(index).inspect(|mount| mount.set_broker(None));
        if self.peer.is_kafka() {
            return kafka::end(&self.pids[index..=index], signal);
        }
        process::signal(&self.pids[index..=index], signal)?;
        process::wait_until("the broker has exited", || Ok(!self.children[index].is_running()))
    }

    /// Starts one broker again over its data, and waits until it accepts clients.
    pub fn revive_broker(&mut self, id: i32) -> Outcome<()> {
        let index = id as usize - 1;
        if !self.peer.is_kafka() {
            return self.launch_range(index..index + 1);
        }
        let revived = kafka::revive(&self.dir, id);
        self.pids = kafka::pids(&self.dir)?;
        self.register_pids();
        revived
    }

    /// Lets each modelled drive kill its broker if this process dies.
    fn register_pids(&self) {
        for (index, mount) in self.mounts.iter().enumerate() {
            mount.set_broker(self.pids.get(index).copied());
        }
    }

    /// A connection to one of the brokers that it started with.
    pub fn client(&self, id: i32) -> Client {
        Client::connect(self.bootstrap.split(',').nth(id as usize - 1).expect("there is such a broker"))
    }

    /// Deletes the topics that earlier steps have left.
    pub fn delete_topics(&mut self) -> Outcome<()> {
        self.backlog = None;
        let topics = self.client(1).call(&MetadataRequest::default().with_topics(None), 12).topics;
        let mut names = topics.into_iter().filter(|topic| !topic.is_internal).filter_map(|topic| topic.name);
        names.try_for_each(|name| Topic::existing(self, &name).delete())?;
        self.settle()
    }

    /// Ends a turn: waits until it is idle, and stops a single Kafka broker so that it uses no CPU in other turns. Three
    /// Kafka brokers keep running, because they would elect a new controller after each pause.
    pub fn pause(&self) -> Outcome<()> {
        self.await_idle()?;
        if self.is_pausable() { process::signal(&self.pids, "STOP") } else { Ok(()) }
    }

    /// Begins a turn.
    pub fn resume(&self) -> Outcome<()> {
        if self.is_pausable() { process::signal(&self.pids, "CONT") } else { Ok(()) }
    }

    /// Waits until the disk has written all that is pending.
    pub fn settle(&self) -> Outcome<()> {
        let own_drives = self.log_dirs.iter().filter(|_| self.has_drive_per_broker());
        own_drives.chain([&self.dir]).filter(|_| self.settles).try_for_each(|dir| disk::settle(dir))
    }

    /// Also waits until Ringlog has ended its background work, such as growing its cache.
    pub fn await_idle(&self) -> Outcome<()> {
        self.settle()?;
        if self.settles && matches!(self.peer, Peer::Ringlog | Peer::Baseline) {
            for _ in 0..IDLE_WINDOWS_MAX {
                if process::cpu_percent(&self.pids, IDLE_WINDOW)? < IDLE_PERCENT * self.pids.len() as f64 {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Runs a subcommand of `ringlog` against it, and returns the output.
    pub fn cli(&self, arguments: &str) -> Outcome<String> {
        let connect = ["--bootstrap", &self.bootstrap, "--timeout", "120s"];
        process::output(Command::new(ringlog()).args(arguments.split_whitespace()).args(connect))
    }

    /// The sums of metrics over all brokers and labels. A metric that this build lacks is 0.
    pub fn metrics<const N: usize>(&self, names: [&str; N]) -> [f64; N] {
        let text: String = self.all_http.iter().map(|address| get(address, "/metrics").1).collect();
        names.map(|name| metric(&text, name).unwrap_or(0.0))
    }

    /// Prints each broker's slowest requests since its start.
    pub fn print_slowest(&self) -> Outcome<()> {
        for (address, command) in self.all_http.iter().zip(&self.commands) {
            let mut latency = Command::new(command.get_program());
            print!("{}", process::output(latency.args(["latency", "--slowest", "--http", address]))?);
        }
        Ok(())
    }

    /// Where a counted broker writes its counts.
    pub fn counts_file(&self) -> PathBuf {
        self.dir.join("counts")
    }

    fn is_pausable(&self) -> bool {
        self.peer.is_kafka() && self.layout.brokers() == 1
    }

    fn has_drive_per_broker(&self) -> bool {
        matches!(self.layout, Layout::Three | Layout::OnDrives { .. })
    }

    /// A new cluster raises its metadata level shortly after its start, and only then uses all its features.
    fn has_all_features(&self) -> Outcome<bool> {
        let printed: Value = serde_json::from_str(&self.cli("cluster features --json")?)?;
        let features = printed["features"].as_array().ok_or("`cluster features` listed no features")?;
        let level = features.iter().find(|feature| feature["feature"] == "ringlog.metadata.level");
        Ok(level.is_none_or(|level| level["level"] == level["supported_max"]))
    }

    fn commands_for(&self, setup: &Setup, addresses: &[String]) -> Outcome<Vec<Command>> {
        let program = match self.peer {
            Peer::Counted | Peer::Bare => std::env::current_exe()?,
            Peer::Baseline => setup.baseline("ringlog"),
            Peer::BaselineCounted => setup.baseline("compare"),
            _ => broker(setup),
        };
        let peer_addresses = &self.peer_addresses;
        let voters: Vec<String> = (1..).zip(peer_addresses).map(|(id, at)| format!("{id}@{at}")).collect();
        let command = |(index, listen): (usize, &String)| {
            let mut command = Command::new(&program);
            if self.peer == Peer::Bare {
                command.args(["--bare", listen, "--out"]).arg(&self.dir);
                return command;
            }
            if self.peer.is_counted() {
                command.env(COUNTS_FILE, self.counts_file());
            }
            let options = match self.layout {
                Layout::Default => "--http off".to_owned(),
                Layout::Observed | Layout::OnDrives { brokers: 1, shards: 0 } => {
                    "--http 127.0.0.1:0".to_owned()
                }
                Layout::Uncached { shards, .. } => format!(
                    "--http 127.0.0.1:0 --shards {shards} --set ringlog.cache.backlog.bytes=0 --node-id {} \
                     --peer-listen {} --voters {} --set default.replication.factor=1 \
                     --set ringlog.memory.bytes=33554432",
                    index + 1,
                    peer_addresses[index],
                    voters.join(",")
                ),
                Layout::Shards(shards) | Layout::OnDrives { brokers: 1, shards } => {
                    format!("--http 127.0.0.1:0 --shards {shards}")
                }
                Layout::ShortQuotaWindow(shards) => {
                    format!("--http off --shards {shards} --set quota.window.num=1")
                }
                Layout::Three | Layout::OnDrives { .. } => {
                    format!(
                        "{} --voters {}",
                        cluster_options(setup, index, &peer_addresses[index]),
                        voters.join(",")
                    )
                }
            };
            self.start_command(setup, command, index, listen, &options)
        };
        Ok(addresses.iter().enumerate().map(command).collect())
    }

    fn start_command(
        &self,
        setup: &Setup,
        mut command: Command,
        index: usize,
        listen: &str,
        options: &str,
    ) -> Command {
        command.args(["start", "--log", "warn", "--listen", listen, "--set", RETENTION_CHECK]);
        command.args(options.split(' '));
        let home = self.dir.join(format!("node{index}"));
        if self.log_dirs.is_empty() || self.has_drive_per_broker() {
            command.arg("--data-dir").arg(self.log_dirs.get(index).unwrap_or(&home));
        } else {
            command.args([
                "--set",
                "ringlog.balance.mode=off",
                "--set",
                &format!("metadata.log.dir={}", home.display()),
            ]);
            command.args(self.log_dirs.iter().flat_map(|dir| [Path::new("--data-dir"), dir]));
        }
        for setting in setup.args.set.iter().filter(|_| !self.peer.is_baseline()) {
            command.args(["--set", setting]);
        }
        if let Some(tls) = &self.tls {
            command.args(["--listen", &format!("SSL://{}", tls.address)]);
            for setting in tls.settings() {
                command.args(["--set", &setting]);
            }
        }
        command
    }

    /// Starts the brokers that do not run.
    pub fn launch(&mut self) -> Outcome<()> {
        self.launch_range(self.children.len()..self.commands.len())
    }

    fn launch_range(&mut self, indexes: Range<usize>) -> Outcome<()> {
        let began_ns = monotonic_ns();
        for index in indexes.clone() {
            let process = Process::spawn_verbose(&mut self.commands[index])?;
            if index < self.children.len() {
                self.children[index] = process;
            } else {
                self.children.push(process);
            }
        }
        self.pids = self.children.iter().map(Process::pid).collect();
        self.register_pids();
        self.all_http.resize(self.children.len(), String::new());
        for index in indexes {
            let ready = self.children[index].await_ready(|| false);
            let ready = ready.ok_or_else(|| format!("{} did not start", self.peer.name()))?;
            let shards = ready.line.split(", ").find_map(|part| part.strip_suffix(" shards")?.parse().ok());
            self.shards = shards.unwrap_or(1);
            self.all_http[index] = ready.http;
        }
        self.start_ms = seconds_since(began_ns) * 1e3;
        Ok(())
    }

    /// Whether the first broker has exited.
    pub fn has_exited(&mut self) -> bool {
        !self.children[0].is_running()
    }

    /// Sends SIGKILL to all brokers.
    pub fn kill(&mut self) -> Outcome<()> {
        let pids = std::mem::take(&mut self.pids);
        self.register_pids();
        if self.peer.is_kafka() {
            return kafka::end(&pids, "KILL");
        }
        self.children.iter_mut().for_each(Process::kill);
        self.children.clear();
        Ok(())
    }

    fn remove(&mut self) -> Outcome<()> {
        self.kill()?;
        fs::remove_dir_all(&self.dir)?;
        match self.dir.parent() {
            Some(parent) if self.settles => disk::settle(parent),
            _ => Ok(()),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            eprintln!("compare: stopping {}: {error}", self.peer.name());
        }
    }
}

/// As in the tests, `RINGLOG_BIN` selects another build.
pub fn choose_generator(broker: Option<&Path>) {
    let default = broker.unwrap_or(Path::new(env!("CARGO_BIN_EXE_ringlog")));
    GENERATOR.get_or_init(|| std::env::var_os("RINGLOG_BIN").map_or(default.into(), PathBuf::from));
}

/// The load generator and command line for all peers.
pub fn ringlog() -> PathBuf {
    GENERATOR.get().expect("`main` has chosen it").clone()
}

/// The program under test.
fn broker(setup: &Setup) -> PathBuf {
    setup.args.broker.clone().unwrap_or_else(ringlog)
}

/// The options of a broker that shares the machine with the rest of its cluster.
fn cluster_options(setup: &Setup, index: usize, peer_address: &str) -> String {
    format!(
        "--http {} --node-id {} --peer-listen {peer_address} --shards {} --set default.replication.factor=3",
        if setup.args.moves || setup.args.steady || setup.args.metered || setup.args.readme {
            "127.0.0.1:0"
        } else {
            "off"
        },
        index + 1,
        setup.args.tail.shards.unwrap_or((setup.scale.cores / 4).max(1)),
    )
}
