//! The step of `--tailing`, a load in the shape of the OpenMessaging Benchmark's latency workload: three replicas,
//! 1 KiB records, a Java producer with `linger.ms=1` and a tailing consumer. `Tail.java` runs and times the clients.
//!
//! | file | what it does |
//! |---|---|
//! | `counts` | what a record costs besides time |
//! | `page` | the tables |

mod counts;
pub mod page;

use std::path::PathBuf;

use clap::{ValueEnum, value_parser};
use ringlog_tests::small_disk::SmallDisk;
use tempfile::TempDir;

use self::counts::Counter;
use crate::generator::Topic;
use crate::jvm::{Figures, Jvm};
use crate::peers::Peer;
use crate::process::cpu_seconds;
use crate::results::shown;
use crate::run::{Setup, Turn};
use crate::server::Server;
use crate::{Args, Outcome, disk, readme};

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/compare/tailing/Tail.java");
const TOPIC: &str = "tailing";
const BROKERS: usize = 3;
const CPU: &str = "cpu_us_per_record";

#[derive(clap::Args, Debug, Clone)]
#[group(requires = "tailing")]
pub struct TailingArgs {
    /// Ringlog binaries to compare; ratios are against the first [default: --broker]
    #[arg(long, value_name = "FILES", value_delimiter = ',')]
    builds: Vec<PathBuf>,
    /// Partition counts; each gets new clusters
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "100,1000")]
    partitions: Vec<i32>,
    /// Keys of the records
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "none,random")]
    keys: Vec<Keys>,
    /// Records per second; 300 with --lockstep, which cannot send many more
    #[arg(long, value_name = "N", default_value_t = 5000, value_parser = value_parser!(u32).range(1..))]
    #[arg(default_value_if("lockstep", "true", "300"), default_value_if("readme", "true", "500"))]
    rate: u32,
    /// Send a record only when the last one is delivered, and count what it costs; needs root and perf
    #[arg(long)]
    lockstep: bool,
    /// Seconds of load before each measurement
    #[arg(long, value_name = "N", default_value_t = 2)]
    warmup: u64,
    /// Seconds of load on each new Ringlog cluster, in which its caches and WAL grow
    #[arg(long, value_name = "N", default_value_t = 60, default_value_if("readme", "true", "25"))]
    first_warmup: u64,
    /// Shards of each Ringlog broker [default: a quarter of the cores]
    #[arg(long, value_name = "N")]
    pub shards: Option<usize>,
    /// A directory for each of the three brokers, on drives of their own
    #[arg(long, value_name = "DIR", num_args = BROKERS, action = clap::ArgAction::Set)]
    drives: Vec<PathBuf>,
    /// Give each broker a loop device of 8 GiB, with its image in --data-dir; needs root
    #[arg(long, conflicts_with = "drives")]
    loop_devices: bool,
}

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq)]
enum Keys {
    /// The producer fills a batch for one partition at a time
    None,
    /// Almost every record is a batch of its own
    Random,
}

/// A build of Ringlog, or Kafka: a column of the tables.
struct Subject {
    name: String,
    peer: Peer,
    binary: Option<PathBuf>,
}

impl Subject {
    fn all(args: &Args) -> Vec<Subject> {
        let of_peer =
            |peer: Peer| Subject { name: peer.name().to_owned(), peer, binary: args.broker.clone() };
        // The number keeps names distinct. The same file twice shows the noise.
        let of_build = |(number, path): (usize, &PathBuf)| Subject {
            name: format!("{number}: {}", path.display()),
            peer: Peer::Ringlog,
            binary: Some(path.clone()),
        };
        let mut all: Vec<_> = (1..).zip(&args.tail.builds).map(of_build).collect();
        if all.is_empty() {
            all.push(of_peer(Peer::Ringlog));
        }
        all.extend(args.peers.contains(&Peer::Kafka).then(|| of_peer(Peer::Kafka)));
        all
    }

    fn row(&self, partitions: i32, keys: Keys) -> String {
        format!("{}, {}", load_name(partitions, keys), self.name)
    }
}

fn load_name(partitions: i32, keys: Keys) -> String {
    format!("{partitions} partitions, {} keys", if keys == Keys::Random { "random" } else { "no" })
}

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let (setup, options) = (turn.setup, &turn.setup.args.tail);
    let subjects = Subject::all(&setup.args);
    if let Some(path) = options.builds.iter().find(|path| !path.is_file()) {
        return Err(format!("--builds: {} is not a file", path.display()).into());
    }
    for &partitions in &options.partitions {
        let mut clusters = Vec::new();
        let mut clients = Jvm::start(&[SOURCE])?;
        for subject in &subjects {
            let cluster = Cluster::start(setup, subject, partitions)?;
            warm_up(setup, &cluster.server, &mut clients)?;
            clusters.push((subject, cluster));
        }
        for round in 1..=setup.args.rounds {
            for &keys in &options.keys {
                for (subject, cluster) in &clusters {
                    let mut figures = run(
                        setup,
                        &cluster.server,
                        &mut clients,
                        keys,
                        options.warmup,
                        setup.scale.load_ms(),
                    )?;
                    let is_counted = options.lockstep && !subject.peer.is_kafka();
                    // In runs of their own, because counting costs time.
                    for counts_calls in [false, true].into_iter().filter(|_| is_counted) {
                        let counter = Counter::start(&cluster.server.pids, counts_calls)?;
                        let counted =
                            run(setup, &cluster.server, &mut clients, keys, 0, setup.scale.load_ms())?;
                        figures.extend(counter.finish(counted["records"])?);
                    }
                    let row = subject.row(partitions, keys);
                    let [cpu, p50, p99] = [CPU, "p50_us", "p99_us"].map(|metric| shown(figures[metric]));
                    eprintln!("round {round}, {row}: CPU {cpu} µs per record, p50 {p50} µs, p99 {p99} µs");
                    (turn.peer, turn.round) = (subject.peer, round);
                    figures.iter().for_each(|(metric, value)| turn.record(&row, metric, *value));
                }
            }
            clusters.reverse();
        }
    }
    Ok(())
}

/// The load of `--readme`: random keys on the first of `--partitions`.
pub fn one_load(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    let (setup, mut clients) = (turn.setup, Jvm::start(&[SOURCE])?);
    create_topic(server, setup.args.tail.partitions[0])?;
    warm_up(setup, server, &mut clients)?;
    let measured_ms = (setup.scale.timed(readme::ROUND_SECONDS) * 1e3) as u64;
    turn.repeat(&server.pids, |turn| {
        let figures = run(setup, server, &mut clients, Keys::Random, 1, measured_ms)?;
        figures.iter().for_each(|(metric, value)| turn.record_own(metric, *value));
        Ok(())
    })
}

/// The fields are dropped in this order: the brokers end before their drives are removed.
struct Cluster {
    server: Server,
    _directories: Vec<TempDir>,
    _devices: Vec<SmallDisk>,
}

impl Cluster {
    fn start(setup: &Setup, subject: &Subject, partitions: i32) -> Outcome<Cluster> {
        let options = &setup.args.tail;
        let count = if options.loop_devices { BROKERS } else { 0 };
        let devices = (0..count).map(|_| disk::drive(setup.data_dir())).collect::<Outcome<Vec<_>>>()?;
        let parents = devices.iter().map(SmallDisk::mount_point).chain(options.drives.iter().cloned());
        let directories =
            parents.map(|parent| TempDir::with_prefix_in("data-", parent)).collect::<Result<Vec<_>, _>>()?;
        let mut setup = setup.clone();
        setup.args.broker.clone_from(&subject.binary);
        let paths = directories.iter().map(|directory| directory.path().to_owned()).collect();
        let server = Server::start_three_on(&setup, subject.peer, paths)?;
        create_topic(&server, partitions)?;
        Ok(Cluster { server, _directories: directories, _devices: devices })
    }
}

fn create_topic(server: &Server, partitions: i32) -> Outcome<()> {
    Topic::existing(server, TOPIC).create(partitions, &["min.insync.replicas=2"])
}

fn warm_up(setup: &Setup, server: &Server, clients: &mut Jvm) -> Outcome<()> {
    let seconds = if server.peer.is_kafka() { setup.args.jvm_warm_up } else { setup.args.tail.first_warmup };
    // With keys, every partition gets records.
    run(setup, server, clients, Keys::Random, seconds, 0).map(drop)
}

fn run(
    setup: &Setup,
    server: &Server,
    clients: &mut Jvm,
    keys: Keys,
    warmup_s: u64,
    measured_ms: u64,
) -> Outcome<Figures> {
    if setup.is_interrupted() {
        return Err("interrupted".into());
    }
    let Server { bootstrap, pids, .. } = server;
    let (has_keys, TailingArgs { rate, lockstep, .. }) = (keys == Keys::Random, &setup.args.tail);
    let warmup_ms = if setup.scale.is_full { warmup_s * 1000 } else { 0 };
    clients.send(&format!("{bootstrap} {TOPIC} {has_keys} {lockstep} {rate} {warmup_ms} {measured_ms}"))?;
    clients.await_line("measuring")?;
    let before = cpu_seconds(pids)?;
    let mut figures = clients.await_figures()?;
    figures.insert(CPU.to_owned(), (cpu_seconds(pids)? - before) * 1e6 / figures["records"]);
    figures.insert("p99_over_p50".to_owned(), figures["p99_us"] / figures["p50_us"]);
    // Kafka's writeback must not delay Ringlog's fsyncs in the next load.
    server.settle()?;
    Ok(figures)
}
