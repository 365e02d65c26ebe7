//! The results for people: `performance.md`, or `performance-replicated.md`, with its pictures.

use clap::ValueEnum;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::peers::{PeerKind, RINGLOG};
use super::rows::REPLICATED_RATE;
use super::table::{Results, shown, spread};
use super::{Args, Outcome};

/// What each row is about.
const ROWS: &[(&str, &str)] = &[
    ("produce-64k", "Produce, 64 KiB requests, closed loop (2 connections, 4 in flight on each)"),
    ("produce-900k", "Produce, 900 KiB requests, closed loop (2 in flight on each)"),
    ("produce-one-record", "Produce, one-record requests (2 connections, 64 in flight on each)"),
    ("produce-one-in-flight", "Produce, one record at a time"),
    ("produce-open-loop", "Produce latency at 200 MB/s (50 MB/s with three replicas)"),
    ("produce-open-loop-half", "Produce latency at 50 MB/s"),
    ("end-to-end", "End-to-end latency at 200 MB/s (50 MB/s with three replicas)"),
    ("consume-second-pass", "Consume a backlog twice: Ringlog mostly from disk, Kafka from the page cache"),
    ("consume-in-memory", "Consume 200 MB repeatedly, from memory"),
    ("produce-1000-partitions", "1,000 partitions, 10 batches of 4 KiB in each request"),
    ("idle", "Idle broker"),
    ("partitions", "2,000 idle partitions"),
    ("first-writes", "Create 10,000 partitions and write a record to each"),
    ("generator", "Generator check: 5,000 records/s, against Kafka's ProducerPerformance (whole ms)"),
    ("cold-reader", "Tail latency while another consumer reads a backlog from disk"),
    ("restart", "Restart after kill -9, with 6 GB of records"),
    ("request-one-record", "Cost per request: one record, 64 in flight on each of 2 connections"),
    ("request-64k", "Cost per request: 64 KiB, 4 in flight on each of 2 connections"),
    ("request-one-in-flight", "Cost per request: one record at a time"),
    ("request-fetch", "Cost per request: fetching up to 1 MiB from memory"),
];

/// What each figure is called, and what it is multiplied by.
const FIGURES: &[(&str, &str, f64)] = &[
    ("broker_cpu_s_per_gb", "CPU, s/GB", 1.0),
    ("broker_cpu_us_per_request", "CPU, µs/request", 1.0),
    ("mb_per_s", "MB/s", 1.0),
    ("disk_mb_per_s", "disk writes, MB/s", 1.0),
    ("requests_per_s", "requests/s", 1.0),
    ("p50_us", "p50, ms", 1e-3),
    ("p99_us", "p99, ms", 1e-3),
    ("p999_us", "p99.9, ms", 1e-3),
    ("p99_beside_us", "p99 with the backlog reader, ms", 1e-3),
    ("ratio", "ratio to without it", 1.0),
    ("first_pass_cpu_s_per_gb", "first pass: CPU, s/GB", 1.0),
    ("first_pass_mb_per_s", "first pass: MB/s", 1.0),
    ("start_ms", "start, ms", 1.0),
    ("memory_mib", "memory, MiB", 1.0),
    ("memory_peak_mib", "peak memory, MiB", 1.0),
    ("memory_kib_each", "memory per partition, KiB", 1.0),
    ("idle_cpu_percent_of_core", "CPU, % of a core", 1.0),
    ("seconds", "seconds", 1.0),
    ("ready_ms", "ready, ms", 1.0),
    ("errors", "errors", 1.0),
    ("records_per_s", "records/s", 1.0),
    ("java_records_per_s", "java: records/s", 1.0),
    ("java_p50_us", "java: p50, ms", 1e-3),
    ("java_p99_us", "java: p99, ms", 1e-3),
    ("syscalls", "system calls", 1.0),
    ("allocations", "allocations", 1.0),
    ("allocated_bytes", "allocated KiB", 1.0 / 1024.0),
    ("copied_bytes", "copied KiB", 1.0 / 1024.0),
    ("thread_switches", "context switches", 1.0),
];

/// A broker whose p50 is above this in any round has fallen behind a fixed rate.
const BACKLOG_P50_US: f64 = 100_000.0;

/// Rows at a fixed rate. They get a plot if every broker sustains it.
const FIXED_RATE: [&str; 3] = ["produce-open-loop", "produce-open-loop-half", "end-to-end"];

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
        let is_behind = |peer: &PeerKind| {
            let p50 = results.of(row, "p50_us", *peer).filter(|_| FIXED_RATE.contains(&row));
            p50.is_some_and(|rounds| spread(rounds).2 > BACKLOG_P50_US)
        };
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
            let is_backlog = |peer: &PeerKind| metric.ends_with("_us") && is_behind(peer);
            let cell = |peer: &PeerKind| {
                if is_backlog(peer) {
                    return "backlog".to_owned();
                }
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
                    _ if metric == "disk_mb_per_s" || both.iter().any(is_backlog) => "–".to_owned(),
                    [Some(ours), Some(theirs)] if theirs != 0.0 => shown(ours / theirs),
                    _ => "–".to_owned(),
                });
            }
            writeln!(text, "| {label} | {} |", cells.join(" | "))?;
        }
        if FIXED_RATE.contains(&row) && !present.iter().any(is_behind) {
            let name = format!("{document}-{row}.svg");
            let title = plot_title(row, args);
            if picture(&dir.join(&name), &title, &args.out, row, &present)? {
                write!(text, "\n![{title}]({name})\n\nThe plot shows the last round.\n")?;
            }
        }
    }
    fs::write(dir.join(document).with_extension("md"), text)?;
    eprintln!("wrote {}/{document}.md", dir.display());
    Ok(())
}

/// Names the workload of a row in [`FIXED_RATE`].
fn plot_title(row: &str, args: &Args) -> String {
    let scale = args.scale();
    let measure = if row == "end-to-end" { "End-to-end" } else { "Produce" };
    let (rate, brokers) = match (args.replicated, row) {
        (true, _) => (REPLICATED_RATE, "three brokers, replication factor 3"),
        (false, "produce-open-loop-half") => (scale.half_rate, "one broker"),
        (false, _) => (scale.rate, "one broker"),
    };
    format!("{measure} latency at {}, {brokers}", rate.replace("MB/s", " MB/s"))
}

/// Draws the latencies of the last round that has them of all. False where none has.
fn picture(to: &Path, title: &str, out: &Path, row: &str, peers: &[PeerKind]) -> Outcome<bool> {
    // Colours follow the order of the logs. Synced Kafka is missing from some rows, so it goes last.
    let mut peers = peers.to_vec();
    peers.sort_by_key(|peer| *peer == PeerKind::KafkaSynced);
    let of = |round| peers.iter().map(|peer| log_of(out, row, *peer, round)).collect::<Vec<_>>();
    // Single rows may have been added in later rounds than others.
    let all =
        (1..=ROUNDS_MAX).rev().map(of).find(|logs| !logs.is_empty() && logs.iter().all(|log| log.exists()));
    let Some(logs) = all else { return Ok(false) };
    let status = Command::new(RINGLOG)
        .args(["latency", "plot", "--title", title, "-o"])
        .arg(to)
        .args(&logs)
        .status()?;
    if status.success() { Ok(true) } else { Err(format!("plotting {row} failed: {status}").into()) }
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
        "# Performance{title}\n\nGenerated by `cargo bench --bench compare -- {option}--peers {names} \
         --report docs`; do not edit.\n\nThe brokers took turns on one machine, which also ran the load \
         generator: {cores} cores ({}), {:.0} GiB, Linux {}. Each figure is the median of up to {rounds} \
         rounds, with the minimum and maximum; a figure without a range is from one round. Ratios carry \
         over to other machines better than absolute figures.\n\nRinglog fsyncs every record before it \
         acknowledges it.",
        field("/proc/cpuinfo", "model name")?,
        memory / 1024.0 / 1024.0,
        kernel.trim(),
    );
    if peers.contains(&PeerKind::Kafka) {
        let pom = include_str!("../../tools/peers/kafka/pom.xml");
        let version = pom.split_once("<kafka.version>").and_then(|(_, rest)| rest.split_once('<'));
        let (version, _) = version.ok_or("pom.xml has no <kafka.version>")?;
        write!(text, " Kafka {version}, with its defaults, acknowledges from the page cache.")?;
    }
    text.push_str(
        "\n\nAt a fixed rate, latency counts from when a request was due. *Backlog* marks a broker that \
         did not sustain the rate in every round; its latency would only measure the length of the run.\n",
    );
    if args.replicated {
        text.push_str(
            "\nThree brokers shared the machine and its disk, with replication factor 3, `acks=all` and \
             `min.insync.replicas=2`. CPU is the sum of all three. Three JVMs saturate this machine, so Kafka \
             would be faster with more cores. See also [Failover and lag](failover.md).\n",
        );
    }
    if peers.contains(&PeerKind::Bare) {
        text.push_str(
            "\nThe *bare path* is a minimal durable server: it receives, checks, copies, writes and responds. \
             It keeps no partitions, so it writes each record once, where Ringlog writes it to the WAL and \
             later to its segment.\n",
        );
    }
    if peers.contains(&PeerKind::Counted) {
        text.push_str(
            "\n*Copied* bytes are those that the broker passed to `memcpy` and `memmove` in pieces of 1 KiB \
             or more. They exclude the kernel's socket copies, and the non-temporal copy of batches of 4 to \
             512 KiB into a [WAL commit](record.md#the-write-path).\n",
        );
    }
    Ok(text)
}
