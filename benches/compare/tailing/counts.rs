//! The counts of `--lockstep`: what the shards of all brokers do for one record. `perf` counts tracepoints, and the calls of
//! functions through uprobes, so any release build can be counted. That needs root.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use ringlog_platform::clock::monotonic_ns;

use crate::Outcome;
use crate::jvm::Figures;
use crate::process::seconds_since;

/// Where a count comes from.
enum Source {
    /// The calls of the functions whose symbols match.
    Calls(&'static str),
    /// The sum of these tracepoints.
    Tracepoints(&'static [&'static str]),
    /// The voluntary context switches of the threads whose names start with this.
    Sleeps(&'static str),
}

pub struct Count {
    pub metric: &'static str,
    pub label: &'static str,
    source: Source,
}

const fn count(metric: &'static str, label: &'static str, source: Source) -> Count {
    Count { metric, label, source }
}

const SHARD_THREADS: &str = "shard";
const WRITES: &[&str] =
    &["syscalls:sys_enter_sendmsg", "syscalls:sys_enter_sendto", "syscalls:sys_enter_writev"];

/// A metric that ends in `_per_s` is per broker and second. The others are per record.
pub static COUNTS: [Count; 10] = [
    count("commits", "commits per record", Source::Calls("*storage_io12start_commit1*")),
    count("checksums", "batch checksums per record", Source::Calls("*header12crc_is_right1*")),
    count("socket_writes", "socket writes per record", Source::Tracepoints(WRITES)),
    count("socket_reads", "socket reads per record", Source::Tracepoints(&["syscalls:sys_enter_recvfrom"])),
    count("sleeps", "sleeps per record", Source::Sleeps(SHARD_THREADS)),
    count("syscalls", "system calls per record", Source::Tracepoints(&["raw_syscalls:sys_enter"])),
    count("drains", "calls of `effects::drain` per record", Source::Calls("*shard7effects5drain1*")),
    count("allocations", "allocations per record", Source::Calls("*___rust_[ar]*lloc")),
    count(
        "ticks_per_s",
        "ticks of the whole machine, per broker and second",
        Source::Calls("*housekeeping14exchange_state1*"),
    ),
    count("watchdog_per_s", "wake-ups of the watchdog, per broker and second", Source::Sleeps("watchdog")),
];

/// Counts from its start until [`finish`](Self::finish).
pub struct Counter {
    pids: Vec<u32>,
    /// `perf stat`, which runs until its input is closed.
    perf: Child,
    /// Each count with the events of `perf` that add up to it, and its sleeps at the start.
    counts: Vec<(&'static Count, Vec<String>, f64)>,
    began_ns: u64,
    _probes: Probes,
}

impl Counter {
    /// Counts either the calls of functions or the rest: probes make commits late, which causes more messages.
    pub fn start(pids: &[u32], counts_calls: bool) -> Outcome<Counter> {
        let (probes, mut counts) = (Probes::of(pids[0])?, Vec::new());
        for count in COUNTS.iter().filter(|count| matches!(count.source, Source::Calls(_)) == counts_calls) {
            let events = match count.source {
                Source::Calls(symbols) => probes.add(count.metric, symbols).map(|event| vec![event]),
                Source::Tracepoints(names) => Some(names.iter().map(|name| (*name).to_owned()).collect()),
                Source::Sleeps(_) => Some(Vec::new()),
            };
            counts.extend(events.map(|events| (count, events, 0.0)));
        }
        let shards = threads(pids, SHARD_THREADS)?.into_iter().map(|(id, _)| id).collect::<Vec<_>>();
        let events = counts.iter().flat_map(|(_, events, _)| events.clone()).collect::<Vec<_>>();
        if events.is_empty() {
            return Err("--lockstep needs root, perf and a release build with symbols".into());
        }
        let mut perf = Command::new("perf")
            .args(["stat", "-x", ",", "-e", &events.join(","), "-t", &shards.join(","), "--", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        // `cat` echoes once the counters are enabled.
        writeln!(perf.stdin.as_mut().expect("it is piped"))?;
        BufReader::new(perf.stdout.as_mut().expect("it is piped")).read_line(&mut String::new())?;
        for (count, _, before) in &mut counts {
            *before = sleeps(pids, count)?;
        }
        Ok(Counter { pids: pids.to_vec(), perf, counts, began_ns: monotonic_ns(), _probes: probes })
    }

    pub fn finish(self, records: f64) -> Outcome<Figures> {
        let broker_seconds = seconds_since(self.began_ns) * self.pids.len() as f64;
        let report = String::from_utf8(self.perf.wait_with_output()?.stderr)?;
        let mut figures = Figures::new();
        for (count, events, sleeps_before) in &self.counts {
            let mut total = sleeps(&self.pids, count)? - sleeps_before;
            for event in events {
                let line = report.lines().find(|line| line.split(',').nth(2) == Some(event));
                let value = line.and_then(|line| line.split(',').next()?.parse::<f64>().ok());
                total += value.ok_or_else(|| format!("perf did not count {event}: {report}"))?;
            }
            let unit = if count.metric.ends_with("_per_s") { broker_seconds } else { records };
            figures.insert(count.metric.to_owned(), total / unit);
        }
        Ok(figures)
    }
}

/// Uprobes in a broker's binary. They are removed on drop.
struct Probes {
    binary: PathBuf,
    group: String,
}

impl Probes {
    fn of(pid: u32) -> Outcome<Probes> {
        Ok(Probes { binary: fs::read_link(format!("/proc/{pid}/exe"))?, group: format!("ringlog{pid}") })
    }

    /// Returns the event, unless the build has no such function.
    fn add(&self, name: &str, symbols: &str) -> Option<String> {
        let (event, mut perf) = (format!("{}:{name}", self.group), Command::new("perf"));
        perf.args(["probe", "-q", "--no-demangle", "-x"]).arg(&self.binary).arg(format!("{event}={symbols}"));
        perf.output().is_ok_and(|output| output.status.success()).then_some(event)
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        let _ = Command::new("perf").args(["probe", "-q", "-d", &format!("{}:*", self.group)]).output();
    }
}

/// The id and the status of each thread whose name starts with `prefix`.
fn threads(pids: &[u32], prefix: &str) -> Outcome<Vec<(String, String)>> {
    let mut found = Vec::new();
    for pid in pids {
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            let thread = thread?;
            // A helper thread may end meanwhile.
            let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            if status.starts_with(&format!("Name:\t{prefix}")) {
                found.push((thread.file_name().to_string_lossy().into_owned(), status));
            }
        }
    }
    Ok(found)
}

/// The sleeps so far, or 0 if the count has another source.
fn sleeps(pids: &[u32], count: &Count) -> Outcome<f64> {
    let Source::Sleeps(prefix) = count.source else { return Ok(0.0) };
    let of_thread = |(_, status): &(String, String)| {
        status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:\t")?.parse::<f64>().ok())
    };
    Ok(threads(pids, prefix)?.iter().filter_map(of_thread).sum())
}
