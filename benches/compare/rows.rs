//! The rows of the table: what is run, and which figures of it are kept.

use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ringlog::clock::monotonic_ns;
use serde_json::{Value, json};

use super::peers::{Peer, PeerKind, RINGLOG};
use super::{Figures, Outcome};

/// How long and how much.
pub struct Scale {
    /// Measured seconds of a row.
    pub seconds: u64,
    /// Unmeasured seconds before them.
    pub warmup_s: u64,
    /// Seconds of full load in a pass of warming up.
    pub warm_s: u64,
    /// Passes at most.
    pub warm_passes: u64,
    /// Seconds without load.
    pub idle_s: u64,
    /// Rate of the open loop.
    pub rate: &'static str,
    /// A rate that any disk takes.
    pub half_rate: &'static str,
    /// Partitions of the row with many.
    pub many_partitions: u32,
    /// Partitions that nobody writes to, and of which each gets one record.
    pub idle_partitions: (i32, i32),
    /// Bytes that a killed broker has when it starts again.
    pub restart_bytes: f64,
}

impl Scale {
    /// What figures are taken from.
    pub fn full(seconds: u64) -> Scale {
        Scale {
            seconds,
            // Until the log has all its files and each shard its memory: the first use of both costs more.
            warmup_s: 5,
            warm_s: 15,
            warm_passes: 40,
            idle_s: 10,
            rate: "200MB/s",
            half_rate: "50MB/s",
            many_partitions: 1_000,
            idle_partitions: (2_000, 10_000),
            restart_bytes: 6e9,
        }
    }

    /// What shows that everything runs.
    pub fn quick() -> Scale {
        Scale {
            seconds: 1,
            warmup_s: 0,
            warm_s: 1,
            warm_passes: 1,
            idle_s: 1,
            rate: "5MB/s",
            half_rate: "2MB/s",
            many_partitions: 20,
            idle_partitions: (10, 20),
            restart_bytes: 1e6,
        }
    }
}

/// Rate of the open loop where everything is written three times.
pub const REPLICATED_RATE: &str = "50MB/s";

/// One kind of work of the generator.
pub struct Row {
    /// Its name in results and `--only`.
    pub name: &'static str,
    /// What `ringlog bench` is to do, `produce` or `e2e`.
    bench: &'static str,
    /// Its options.
    options: Vec<String>,
    /// How often what was written is then read; where it is, only that is measured.
    passes: u16,
    /// Fields of the generator's JSON that are kept.
    metrics: &'static [&'static str],
    /// Before anything is measured.
    warmup: Duration,
}

/// All rows, in the order of the table. What several brokers replicate is bounded by the disk that they share here: partitions
/// and rates are theirs.
pub fn rows(scale: &Scale, is_replicated: bool) -> Vec<Row> {
    let row = |name, bench, options: &str, warmup_s: u64, metrics| {
        let timing = format!("--duration {}s --warmup {warmup_s}s", scale.seconds);
        let options = words(&format!("{options} {timing}"));
        Row { name, bench, options, passes: 0, metrics, warmup: Duration::from_secs(warmup_s) }
    };
    let (partitions, rate) = if is_replicated { (6, REPLICATED_RATE) } else { (4, scale.rate) };
    let common = format!("--connections 2 --partitions {partitions} --record-size 1KiB");
    let closed: &[&str] = &["broker_cpu_s_per_gb", "mb_per_s", "p99_us"];
    let open: &[&str] = &["p50_us", "p99_us", "p999_us", "mb_per_s", "errors"];
    let each: &[&str] = &["requests_per_s", "broker_cpu_us_per_request", "p99_us"];
    let usual = scale.warmup_s;
    let mut rows = vec![
        row("produce-64k", "produce", &format!("{common} --batch-bytes 64KiB --in-flight 4"), usual, closed),
        row(
            "produce-900k",
            "produce",
            &format!("{common} --batch-bytes 900KiB --in-flight 2"),
            usual,
            closed,
        ),
        row(
            "produce-one-record",
            "produce",
            &format!("{common} --records-per-request 1 --in-flight 64"),
            usual,
            each,
        ),
        row(
            "produce-one-in-flight",
            "produce",
            "--connections 1 --partitions 1 --record-size 1KiB --records-per-request 1 --in-flight 1",
            usual,
            &["p50_us", "p99_us"],
        ),
        row(
            "produce-open-loop",
            "produce",
            &format!("{common} --batch-bytes 64KiB --rate {rate}"),
            usual,
            open,
        ),
        row("end-to-end", "e2e", &format!("{common} --batch-bytes 64KiB --rate {rate}"), usual, open),
        Row {
            passes: 2,
            ..row(
                "consume-second-pass",
                "produce",
                &format!("{common} --batch-bytes 64KiB --rate {rate}"),
                0,
                &["broker_cpu_s_per_gb", "mb_per_s", "first_pass_cpu_s_per_gb", "first_pass_mb_per_s"],
            )
        },
    ];
    if !is_replicated {
        let half = format!("{common} --batch-bytes 64KiB --rate {}", scale.half_rate);
        rows.insert(5, row("produce-open-loop-half", "produce", &half, usual, open));
        // A second of it, which Ringlog has in memory, too. CPU time comes in steps of 10 ms: hence many passes.
        let options = words(&format!("{common} --batch-bytes 64KiB --rate {rate} --duration 1s --warmup 0s"));
        let metrics = &["broker_cpu_s_per_gb", "mb_per_s"];
        rows.push(Row { options, passes: 20, ..row("consume-in-memory", "produce", "", 0, metrics) });
        let many = format!(
            "--connections 2 --partitions {} --partitions-per-request 10 --record-size 1KiB --batch-bytes 4KiB \
             --in-flight 4",
            scale.many_partitions
        );
        // Kafka makes the files of a partition at its first write.
        let metrics = &["broker_cpu_s_per_gb", "mb_per_s", "p999_us"];
        rows.push(row("produce-1000-partitions", "produce", &many, usual * 7, metrics));
    }
    rows
}

/// Passes that must cost no less than the cheapest one before them.
const STEADY_PASSES: u32 = 2;
/// What is no less, as a part of it.
const STEADY: f64 = 0.95;

/// Full load that nobody measures, of both sizes of request, until it costs no less than before: three JVMs on two cores
/// compile what they run for some minutes.
pub fn warm(peer: &Peer, scale: &Scale) -> Outcome<()> {
    let seconds = scale.warm_s.div_ceil(2);
    let load = |shape: &str| {
        let options = format!("produce --topic warm --warmup 0s --duration {seconds}s {shape}");
        generate(peer, &words(&options))
    };
    let (mut least, mut steady) = (f64::MAX, 0);
    // The others are compiled already: they only need their files and memory.
    let is_compiling = matches!(peer.kind, PeerKind::Kafka | PeerKind::KafkaSynced);
    for pass in 1..=if is_compiling { scale.warm_passes } else { 1 } {
        load("--records-per-request 1 --in-flight 64")?;
        let found = load("--batch-bytes 64KiB --in-flight 4")?;
        let cost =
            found["broker_cpu_s_per_gb"].as_f64().ok_or("`ringlog bench` reported no broker_cpu_s_per_gb")?;
        eprintln!("  warm-up, {} s so far: {cost:.1} CPU s/GB", pass * scale.warm_s);
        steady = if cost < least * STEADY { 0 } else { steady + 1 };
        least = least.min(cost);
        if steady == STEADY_PASSES {
            break;
        }
    }
    delete_topic(peer, "warm")
}

impl Row {
    /// Whether it is asked of this one.
    pub fn is_for(&self, kind: PeerKind) -> bool {
        match kind {
            PeerKind::Bare => self.is_of_producing(),
            PeerKind::KafkaSynced => {
                self.is_of_producing()
                    && !["produce-open-loop-half", "produce-1000-partitions"].contains(&self.name)
            }
            PeerKind::RinglogTwo => self.name == "produce-64k",
            _ => true,
        }
    }

    fn is_of_producing(&self) -> bool {
        self.bench == "produce" && self.passes == 0
    }

    /// Runs it against a warm broker, with a topic of its own that is deleted after. The latencies go to the file `hdr`.
    pub fn run(&self, peer: &Peer, hdr: &Path) -> Outcome<Figures> {
        fs::create_dir_all(hdr.parent().ok_or("the log path has no parent directory")?)?;
        let hdr = hdr.to_str().ok_or("--out is not valid UTF-8")?;
        let mut options = [self.bench, "--topic", self.name, "--hdr", hdr].map(str::to_owned).to_vec();
        options.extend(self.options.iter().cloned());
        let disk = DiskRate::after(self.warmup, &peer.dir);
        let mut found = generate(peer, &options)?;
        let disk_mb_per_s = disk.mb_per_s();
        if self.passes > 0 {
            found = self.read_back(peer)?;
        }
        delete_topic(peer, self.name)?;
        let number = |metric: &&'static str| match found[*metric].as_f64() {
            Some(value) => Ok((*metric, value)),
            None => Err(format!("{}: no `{metric}` in {found}", self.name).into()),
        };
        let mut figures: Figures = self.metrics.iter().map(number).collect::<Outcome<_>>()?;
        if self.is_of_producing() && self.metrics.contains(&"mb_per_s") {
            figures.extend(disk_mb_per_s.map(|value| ("disk_mb_per_s", value)));
        }
        Ok(figures)
    }

    /// Reads the topic: the figures of the first pass, and the means of the others.
    fn read_back(&self, peer: &Peer) -> Outcome<Value> {
        let options = format!("consume --passes {} --connections 2 --topic {}", self.passes, self.name);
        let found = generate(peer, &words(&options))?;
        let (first, others) = found["passes"]
            .as_array()
            .and_then(|all| all.split_first())
            .ok_or("`ringlog bench consume` reported no passes")?;
        let mean = |metric: &str| {
            others
                .iter()
                .map(|pass| pass[metric].as_f64())
                .sum::<Option<f64>>()
                .map(|sum| sum / others.len() as f64)
        };
        Ok(json!({
            "broker_cpu_s_per_gb": mean("broker_cpu_s_per_gb"),
            "mb_per_s": mean("mb_per_s"),
            "first_pass_cpu_s_per_gb": first["broker_cpu_s_per_gb"],
            "first_pass_mb_per_s": first["mb_per_s"],
        }))
    }
}

/// What a disk is given to write: a broker is not faster than that.
struct DiskRate {
    begin: JoinHandle<(u64, Option<f64>)>,
    dir: PathBuf,
}

impl DiskRate {
    /// From `warmup` from now on, of the disk with a folder.
    fn after(warmup: Duration, dir: &Path) -> DiskRate {
        let of = dir.to_owned();
        let begin = thread::spawn(move || {
            thread::sleep(warmup);
            (monotonic_ns(), written_bytes(&of))
        });
        DiskRate { begin, dir: dir.to_owned() }
    }

    /// Up to now; none where the folder's file system has no disk of its own.
    fn mb_per_s(self) -> Option<f64> {
        let (began, before) = self.begin.join().ok()?;
        let seconds = (monotonic_ns() - began) as f64 / 1e9;
        Some((written_bytes(&self.dir)? - before?) / 1e6 / seconds)
    }
}

/// Bytes that the disk with this folder was given to write since the machine started.
fn written_bytes(dir: &Path) -> Option<f64> {
    let device = fs::metadata(dir).ok()?.dev();
    let counters = format!("/sys/dev/block/{}:{}/stat", libc::major(device), libc::minor(device));
    // The seventh one counts sectors of 512 bytes.
    let sectors: f64 = fs::read_to_string(counters).ok()?.split_whitespace().nth(6)?.parse().ok()?;
    Some(sectors * 512.0)
}

/// `ringlog bench` against a broker, with JSON for its output.
pub fn generator(peer: &Peer, options: &[String]) -> Command {
    let mut command = Command::new(RINGLOG);
    command.arg("bench").args(options).args(["--json", "--bootstrap", &peer.bootstrap]);
    for pid in &peer.pids {
        command.args(["--broker-pid", &pid.to_string()]);
    }
    command
}

/// Options as one writes them in a shell.
pub fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// Runs `ringlog bench` and returns its JSON.
pub fn generate(peer: &Peer, options: &[String]) -> Outcome<Value> {
    let output = generator(peer, options).stderr(Stdio::inherit()).output()?;
    // Failed requests make the exit status 1. That is still a result, with its `errors`, if latencies were measured.
    let is_measured = |report: Value| report["requests"].as_u64() > Some(0) && report["p99_us"].is_number();
    if !output.status.success() && !serde_json::from_slice(&output.stdout).is_ok_and(is_measured) {
        return Err(format!("ringlog bench {} failed: {}", options.join(" "), output.status).into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Between two looks at the disk.
const QUIET_LOOK: Duration = Duration::from_millis(500);
/// Requests of the disk in that time that are none: what an idle broker does.
const QUIET_REQUESTS: u64 = 25;
/// Looks at most.
const QUIET_LOOKS: usize = 60;

/// Waits until the disks have nothing to do: giving back the space of a topic takes some of them seconds, and a page cache is
/// written long after its broker has answered.
pub fn settle(peer: &Peer) -> Outcome<()> {
    if !peer.settles {
        return Ok(());
    }
    let requests = || -> Outcome<u64> {
        let text = fs::read_to_string("/proc/diskstats")?;
        // Writes and discards that are done.
        let of = |line: &str| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            [7, 14].iter().filter_map(|at| fields.get(*at)?.parse::<u64>().ok()).sum::<u64>()
        };
        Ok(text.lines().map(of).sum())
    };
    let mut before = requests()?;
    for _ in 0..QUIET_LOOKS {
        thread::sleep(QUIET_LOOK);
        let now = requests()?;
        if now - before < QUIET_REQUESTS {
            break;
        }
        before = now;
    }
    // Whoever syncs first pays for all that the disk itself has not written yet.
    let mut probe = tempfile::tempfile_in(&peer.dir)?;
    probe.write_all(b"settled")?;
    Ok(probe.sync_all()?)
}

/// Deletes a topic, and waits until that is done on the disk too.
pub fn delete_topic(peer: &Peer, topic: &str) -> Outcome<()> {
    let status = Command::new(RINGLOG)
        .args(["topic", "delete", topic, "--bootstrap", &peer.bootstrap])
        .stdout(Stdio::null())
        .status()?;
    if status.success() { settle(peer) } else { Err(format!("cannot delete topic {topic}: {status}").into()) }
}
