//! The results for people: `performance.md`, or `performance-replicated.md`, with its pictures.

use clap::ValueEnum;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::peers::{PeerKind, RINGLOG};
use super::table::{Results, shown, spread};
use super::{Args, Outcome};

/// What each row is about.
const ROWS: &[(&str, &str)] = &[
    ("produce-64k", "Requests of 64 KiB, as fast as they are answered (2 connections, 4 in flight on each)"),
    ("produce-900k", "Requests of 900 KiB, the same with 2 in flight"),
    ("produce-one-record", "Requests of one record, 64 in flight on each of 2 connections"),
    ("produce-one-in-flight", "One record at a time"),
    (
        "produce-open-loop",
        "A fixed rate, 200 MB/s or 50 with three replicas; latency counts from when a request was due",
    ),
    ("produce-open-loop-half", "A fixed rate of 50 MB/s"),
    (
        "end-to-end",
        "From when a record is due until a consumer has it, at 200 MB/s or 50 with three replicas",
    ),
    (
        "consume-second-pass",
        "Reading from the start, twice: Ringlog from its disk but for the newest 256 MiB, Kafka from the page cache",
    ),
    ("consume-in-memory", "Reading 200 MB from the start, again and again: both have them in memory"),
    ("produce-1000-partitions", "1,000 partitions, 10 batches of 4 KiB in each request"),
    ("idle", "At rest"),
    ("partitions", "2,000 partitions that nobody uses"),
    ("first-writes", "10,000 partitions created, and a record acknowledged on each"),
    (
        "generator",
        "5,000 records a second, by this generator and by Kafka's ProducerPerformance, which counts whole ms",
    ),
    (
        "cold-reader",
        "The newest records beside a consumer that reads old ones from the disk as fast as it can",
    ),
    ("restart", "Ready again after a kill, with 6 GB of records"),
    ("request-one-record", "What a request takes: one record, 64 in flight on each of 2 connections"),
    ("request-64k", "What a request takes: 64 KiB, 4 in flight on each of 2 connections"),
    ("request-one-in-flight", "What a request takes: one record at a time"),
    ("request-fetch", "What a request takes: fetching up to 1 MiB from memory"),
];

/// What each figure is called, and what it is multiplied by.
const FIGURES: &[(&str, &str, f64)] = &[
    ("broker_cpu_s_per_gb", "CPU, s/GB", 1.0),
    ("broker_cpu_us_per_request", "CPU, µs/request", 1.0),
    ("mb_per_s", "MB/s", 1.0),
    ("disk_mb_per_s", "MB/s that the disk wrote", 1.0),
    ("requests_per_s", "requests/s", 1.0),
    ("p50_us", "p50, ms", 1e-3),
    ("p99_us", "p99, ms", 1e-3),
    ("p999_us", "p99.9, ms", 1e-3),
    ("p99_beside_us", "p99 beside the reader, ms", 1e-3),
    ("ratio", "times the latency without it", 1.0),
    ("first_pass_cpu_s_per_gb", "first pass: CPU, s/GB", 1.0),
    ("first_pass_mb_per_s", "first pass: MB/s", 1.0),
    ("start_ms", "start, ms", 1.0),
    ("memory_mib", "memory, MiB", 1.0),
    ("memory_peak_mib", "memory at most, MiB", 1.0),
    ("memory_kib_each", "memory of each, KiB", 1.0),
    ("idle_cpu_percent_of_core", "CPU, % of a core", 1.0),
    ("seconds", "seconds", 1.0),
    ("ready_ms", "ready, ms", 1.0),
    ("errors", "errors", 1.0),
    ("records_per_s", "records/s", 1.0),
    ("java_records_per_s", "java: records/s", 1.0),
    ("java_p50_us", "java: p50, ms", 1e-3),
    ("java_p99_us", "java: p99, ms", 1e-3),
    ("syscalls", "calls of the kernel", 1.0),
    ("allocations", "allocations", 1.0),
    ("allocated_bytes", "allocated KiB", 1.0 / 1024.0),
    ("copied_bytes", "copied KiB", 1.0 / 1024.0),
    ("thread_switches", "switches of threads", 1.0),
];

/// Rows with a picture of their latencies.
const PICTURES: [&str; 3] = ["produce-open-loop", "produce-open-loop-half", "end-to-end"];

/// More than anybody has patience for.
const ROUNDS_MAX: usize = 1000;

/// The folder of all latencies.
const LATENCY: &str = "latency";

/// Forgets the latencies of former runs: pictures are drawn of whichever round is the last.
pub fn forget(out: &Path) -> io::Result<()> {
    match fs::remove_dir_all(out.join(LATENCY)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}

/// Where the latencies of a run go. Pictures are labelled with the file's name.
pub fn log_of(out: &Path, row: &str, kind: PeerKind, round: usize) -> PathBuf {
    out.join(LATENCY).join(row).join(round.to_string()).join(format!("{}.hlog", kind.name()))
}

/// Writes the document and its pictures.
pub fn write(dir: &Path, args: &Args, results: &Results) -> Outcome<()> {
    let peers = results.peers();
    let document = if args.replicated { "performance-replicated" } else { "performance" };
    let mut text = introduction(results.rounds(), &peers, args)?;
    for (row, title) in ROWS.iter().copied() {
        let metrics = results.metrics(row);
        if metrics.is_empty() {
            continue;
        }
        let present: Vec<PeerKind> = peers
            .iter()
            .copied()
            .filter(|peer| metrics.iter().any(|m| results.of(row, m, *peer).is_some()))
            .collect();
        let both = [PeerKind::Ringlog, PeerKind::Kafka];
        let is_compared = both.iter().all(|peer| present.contains(peer));
        let mut names: Vec<&str> = present.iter().map(|peer| peer.name()).collect();
        names.extend(is_compared.then_some("Ringlog / Kafka"));
        write!(text, "\n## {title}\n\n| | {} |\n|{}\n", names.join(" | "), " --- |".repeat(names.len() + 1))?;
        for metric in metrics.iter().filter(|metric| **metric != "errors") {
            let (label, factor) = FIGURES
                .iter()
                .find(|(name, ..)| name == metric)
                .map_or((metric.as_str(), 1.0), |(_, label, factor)| (label, *factor));
            let cell = |peer: &PeerKind| {
                results.of(row, metric, *peer).map_or("–".to_owned(), |values| {
                    let (least, median, most) = spread(values);
                    let [least, median, most] = [least, median, most].map(|value| shown(value * factor));
                    if values.len() == 1 { median } else { format!("**{median}** ({least} to {most})") }
                })
            };
            let mut cells: Vec<String> = present.iter().map(cell).collect();
            if is_compared {
                let medians = both.map(|peer| results.of(row, metric, peer).map(|values| spread(values).1));
                cells.push(match medians {
                    // A page cache is written whenever the system likes: no ratio is to be had of that.
                    _ if metric == "disk_mb_per_s" => "–".to_owned(),
                    [Some(ours), Some(theirs)] if theirs != 0.0 => shown(ours / theirs),
                    _ => "–".to_owned(),
                });
            }
            writeln!(text, "| {label} | {} |", cells.join(" | "))?;
        }
        if PICTURES.contains(&row) {
            let name = format!("{document}-{row}.svg");
            if picture(&dir.join(&name), &args.out, row, &present)? {
                write!(text, "\n![Latency of {row}]({name})\n\nThe picture shows the last round alone.\n")?;
            }
        }
    }
    fs::write(dir.join(document).with_extension("md"), text)?;
    eprintln!("written to {}/{document}.md", dir.display());
    Ok(())
}

/// Draws the latencies of the last round that has them of all. False where none has.
fn picture(to: &Path, out: &Path, row: &str, peers: &[PeerKind]) -> Outcome<bool> {
    let of = |round| peers.iter().map(|peer| log_of(out, row, *peer, round)).collect::<Vec<_>>();
    // Single rows may have been added in later rounds than others.
    let all =
        (1..=ROUNDS_MAX).rev().map(of).find(|logs| !logs.is_empty() && logs.iter().all(|log| log.exists()));
    let Some(logs) = all else { return Ok(false) };
    let status = Command::new(RINGLOG).args(["latency", "plot", "-o"]).arg(to).args(&logs).status()?;
    if status.success() { Ok(true) } else { Err(format!("drawing {row} failed: {status}").into()) }
}

fn introduction(rounds: usize, peers: &[PeerKind], args: &Args) -> Outcome<String> {
    let field = |file: &str, name: &str| -> Outcome<String> {
        let text = fs::read_to_string(file)?;
        let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or("unknown");
        Ok(line.trim_start_matches([':', ' ', '\t']).to_owned())
    };
    let cores = std::thread::available_parallelism()?;
    let memory: f64 = field("/proc/meminfo", "MemTotal")?.trim_end_matches(" kB").parse()?;
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let (title, option) = if args.replicated { (" of three brokers", "--replicated ") } else { ("", "") };
    let only: String = args.only.iter().map(|text| format!("--only {text} ")).collect();
    let option = format!("{option}{only}--seconds {} ", args.seconds);
    let names = peers.iter().filter_map(|peer| Some(peer.to_possible_value()?.get_name().to_owned()));
    let names = names.collect::<Vec<_>>().join(",");
    let mut text = format!(
        "# Performance{title}\n\n\
         Written by `cargo bench --bench compare -- {option}--peers {names} --report docs`; do not edit. Ringlog and its peers took turns on one \
         machine with the same generator, which shares its cores: {cores} cores ({}), {:.0} GiB, Linux {}. Each figure is \
         the median of up to {rounds} rounds, with the least and the greatest, or of one round where it stands alone. Ratios mean more than the figures themselves, \
         which are those of this machine.\n\n\
         Ringlog has every record on the disk before it acknowledges it",
        field("/proc/cpuinfo", "model name")?,
        memory / 1024.0 / 1024.0,
        kernel.trim(),
    );
    if peers.contains(&PeerKind::Kafka) {
        text.push_str("; Kafka, as it comes, has it in the page cache");
    }
    text.push_str(".\n");
    if args.replicated {
        text.push_str(
            "\nThree brokers of each shared the machine and its disk, every record is on all of them, and `acks=all` waits for \
             two at least. CPU is that of all three. The fixed rate is 50 MB/s. Failover, lag and idle partitions are in \
             [replication-tested.md](replication-tested.md). Three JVMs use both cores wholly: on a machine \
             with more of them Kafka would be faster, and where it does not reach the rate, its latency is a backlog that \
             grows as long as the run lasts.\n",
        );
    }
    if peers.contains(&PeerKind::Bare) {
        text.push_str(
            "\nThe *bare path* is a program that does nothing but what every broker must that has records on the disk before it \
             acknowledges them: receive, check, copy, write, answer. It keeps no partitions: Ringlog also writes each record \
             to the file of its partition, later, so its disk has twice as much to write.\n",
        );
    }
    if !args.replicated {
        text.push_str("\nWhich of Ringlog's targets these figures meet, and why not the others: [speed.md](speed.md#targets).\n");
    }
    if peers.contains(&PeerKind::Counted) {
        text.push_str(
            "\nWhat a request *copied* is what the broker gave to `memcpy` and `memmove` in pieces of 1 KiB or more. The kernel's copy from or \
             to the socket is not in it, nor that of a batch of 4 to 512 KiB into its commit, which goes past the caches by other \
             means ([record.md](record.md#the-way-in)).\n",
        );
    }
    Ok(text)
}
