//! Three brokers of either kind.

use clap::ValueEnum;
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::ports;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

/// Data shards of Ringlog's brokers: one each, for they share the machine.
pub const SHARDS: [usize; 3] = [1; 3];
/// The first port of Kafka's; below the range that outgoing connections use.
static KAFKA_PORT: LazyLock<i32> = LazyLock::new(|| ports::reserve(&[0, 1, 2, 100, 101, 102]).into());
/// So often at most idle brokers are measured, while they take a whole core or less and less.
const IDLE_LOOKS: usize = 30;
/// Lines of a broker's log that are shown.
const LINES_SHOWN: usize = 40;
/// The script that runs Kafka.
const KAFKA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tools/peers/kafka/kafka");

/// Who can take part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PeerKind {
    /// Ringlog
    Ringlog,
    /// Kafka
    Kafka,
}

/// See the file's documentation. Ended with the value.
pub enum Nodes {
    /// Each with a data folder of its own.
    Ringlog(Cluster),
    /// In this folder; those that run.
    Kafka(PathBuf, BTreeSet<i32>),
}

fn script(dir: &PathBuf, options: &[&str]) -> String {
    let path = dir.with_extension("out");
    // Into a file, not a pipe, which the brokers that go on running would hold open.
    let out = std::fs::File::create(&path).expect("the target folder can be written");
    let mut command = Command::new(KAFKA);
    command.env("KAFKA_PEER_VERSION", include_str!("../../tools/peers/kafka/benchmark-version").trim());
    let status = command.args(options).arg("--dir").arg(dir).stdout(out).stderr(Stdio::inherit()).status();
    assert!(status.expect("the script runs").success(), "{KAFKA} {options:?}");
    std::fs::read_to_string(&path).expect("it was written just now")
}

impl Nodes {
    /// Starts three and waits until they serve.
    pub fn start(kind: PeerKind) -> Nodes {
        match kind {
            PeerKind::Ringlog => Nodes::Ringlog(Cluster::start_sharded(&SHARDS)),
            PeerKind::Kafka => {
                let dir = PathBuf::from(concat!(env!("CARGO_TARGET_TMPDIR"), "/cluster-kafka"));
                script(&dir, &["start", "--nodes", "3", "--port", &KAFKA_PORT.to_string()]);
                Nodes::Kafka(dir, (1..=3).collect())
            }
        }
    }

    /// Those that run.
    pub fn ids(&self) -> Vec<i32> {
        match self {
            Nodes::Ringlog(cluster) => cluster.ids(),
            Nodes::Kafka(_, ids) => ids.iter().copied().collect(),
        }
    }

    /// Where clients reach one that runs.
    pub fn address(&self, id: i32) -> String {
        match self {
            Nodes::Ringlog(cluster) => cluster.broker(id).address.clone(),
            Nodes::Kafka(..) => format!("127.0.0.1:{}", *KAFKA_PORT + id - 1),
        }
    }

    /// A client of one.
    pub fn client(&self, id: i32) -> Client {
        Client::connect(&self.address(id))
    }

    /// Kills one.
    pub fn kill(&mut self, id: i32) {
        match self {
            Nodes::Ringlog(cluster) => cluster.take(id).kill(),
            Nodes::Kafka(dir, ids) => {
                ids.remove(&id);
                script(dir, &["kill", &id.to_string()]);
            }
        }
    }

    /// Stops one in order, and waits until it has ended.
    pub fn stop(&mut self, id: i32) {
        match self {
            Nodes::Ringlog(cluster) => cluster.take(id).stop(),
            Nodes::Kafka(dir, ids) => {
                ids.remove(&id);
                script(dir, &["end", &id.to_string()]);
            }
        }
    }

    /// Starts it again and waits until it serves.
    pub fn start_again(&mut self, id: i32) {
        match self {
            Nodes::Ringlog(cluster) => cluster.start_again(&[id]),
            Nodes::Kafka(dir, ids) => {
                ids.insert(id);
                script(dir, &["revive", &id.to_string()]);
            }
        }
    }

    /// Prints the last lines of those of Ringlog's that run. Kafka's are in its folder.
    pub fn show_logs(&self) {
        let Nodes::Ringlog(cluster) = self else { return };
        for id in cluster.ids() {
            let log = cluster.broker(id).stderr();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("---- broker {id}\n{}", lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n"));
        }
    }

    /// CPU of all of them, in percent of a core, over so many seconds: once they have done what was asked before, which may keep
    /// them busy for minutes.
    pub fn idle_percent(&self, seconds: u64) -> f64 {
        let pids: Vec<u32> = match self {
            Nodes::Ringlog(cluster) => cluster.ids().iter().map(|id| cluster.broker(*id).pid()).collect(),
            Nodes::Kafka(dir, _) => {
                script(dir, &["pids"]).lines().filter_map(|pid| pid.parse().ok()).collect()
            }
        };
        let cpu_s = || pids.iter().map(|pid| cpu_s(*pid)).sum::<f64>();
        let mut least = f64::MAX;
        for _ in 0..IDLE_LOOKS {
            let before = cpu_s();
            std::thread::sleep(Duration::from_secs(seconds));
            let percent = (cpu_s() - before) * 100.0 / seconds as f64;
            let is_steady = percent < 100.0 && percent > least * 0.8;
            least = least.min(percent);
            if is_steady {
                break;
            }
        }
        least
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if let Nodes::Kafka(dir, _) = self {
            script(dir, &["stop"]);
        }
    }
}

/// Seconds that a process' threads ran, by the scheduler's own count.
fn cpu_s(pid: u32) -> f64 {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let ran = |path: PathBuf| {
        let text = std::fs::read_to_string(path.join("schedstat")).ok()?;
        text.split_whitespace().next()?.parse::<f64>().ok()
    };
    threads.filter_map(|thread| ran(thread.path())).sum::<f64>() / 1e9
}
