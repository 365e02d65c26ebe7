//! The tables of the report, and the page `performance.md` or `performance-replicated.md` with its plots.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::loads::FIXED_RATE;
use super::peers::Peer;
use super::results::{Results, Spread, latency_log, shown};
use super::run::Setup;
use super::server::ringlog;
use super::{Outcome, labels, method, plot, process, shards, sustained};

/// A broker whose p50 is above this in any round has fallen behind a fixed rate.
const BACKLOG_P50_US: f64 = 100_000.0;
/// A figure that is worse than the baseline's by more than this is listed.
const TOLERANCE: f64 = 0.05;
/// The ratio columns.
const RATIOS: [(Peer, Peer, &str); 3] = [
    (Peer::Ringlog, Peer::Kafka, "Ringlog / Kafka"),
    (Peer::Ringlog, Peer::Baseline, "Ringlog / baseline"),
    (Peer::Counted, Peer::BaselineCounted, "Ringlog / baseline"),
];

/// Writes the page and its plots.
pub fn write(dir: &Path, setup: &Setup, results: &Results) -> Outcome<()> {
    fs::create_dir_all(dir)?;
    let text = method::introduction(setup, results)?
        + &tables(setup, results, Some(dir))?
        + &method::section(setup, results);
    let page = dir.join(page_name(setup)).with_extension("md");
    fs::write(&page, text)?;
    eprintln!("wrote {}", page.display());
    Ok(())
}

/// All sections with figures. Plots are drawn and linked if there is a directory for them.
pub fn tables(setup: &Setup, results: &Results, plots: Option<&Path>) -> Outcome<String> {
    let mut text = String::new();
    if !setup.args.replicated {
        text += &by_shard_count(setup, results);
        text += &sustained_section(setup, plots)?;
    }
    text += &regressions(setup, results);
    for (row, title) in rows(setup, results) {
        text += &format!("\n## {title}\n\n{}", markdown(&row_table(results, row)));
        if let Some(dir) = plots.filter(|_| FIXED_RATE.contains(&row)) {
            text += &latency_plot(dir, setup, results, row, &title)?;
        }
    }
    for (row, reason) in &results.skipped {
        text += &format!("\nNot fully measured: `{row}` ({reason}).\n");
    }
    Ok(text)
}

fn page_name(setup: &Setup) -> &'static str {
    if setup.args.replicated { "performance-replicated" } else { "performance" }
}

/// The rows that have figures, with their titles.
fn rows(setup: &Setup, results: &Results) -> Vec<(&'static str, String)> {
    let measured = labels::ROWS.iter().filter(|(row, _)| !results.metrics(row).is_empty());
    let version = |row: &str| results.versions.get(row).map_or("", String::as_str);
    measured.map(|(row, template)| (*row, labels::title(row, template, setup, version(row)))).collect()
}

/// A table whose first row is the header.
pub fn markdown(table: &[Vec<String>]) -> String {
    let mut lines: Vec<String> = table.iter().map(|cells| format!("| {} |\n", cells.join(" | "))).collect();
    lines.insert(1, format!("|{}\n", " --- |".repeat(table[0].len())));
    lines.concat()
}

pub fn cell(spread: Option<Spread>, factor: f64) -> String {
    spread.map_or("–".to_owned(), |spread| spread.cell(factor))
}

fn is_behind(results: &Results, row: &str, peer: Peer) -> bool {
    FIXED_RATE.contains(&row)
        && results.spread((row, "p50_us", peer)).is_some_and(|p50| p50.most > BACKLOG_P50_US)
}

/// A column per peer, then the ratios.
fn row_table(results: &Results, row: &str) -> Vec<Vec<String>> {
    let peers = results.peers(row);
    let ratios: Vec<_> =
        RATIOS.iter().filter(|(ours, other, _)| peers.contains(ours) && peers.contains(other)).collect();
    let names = peers.iter().map(|peer| peer.name()).chain(ratios.iter().map(|(.., name)| *name));
    let mut table = vec![[""].into_iter().chain(names).map(str::to_owned).collect()];
    for metric in results.metrics(row) {
        let spread = |peer: Peer| results.spread((row, metric, peer));
        if metric == "errors"
            && peers.iter().all(|peer| spread(*peer).is_none_or(|errors| errors.most == 0.0))
        {
            continue;
        }
        let (label, factor) = labels::metric(metric);
        let is_backlog = |peer: Peer| metric.ends_with("_us") && is_behind(results, row, peer);
        let mut cells = vec![label.to_owned()];
        for peer in &peers {
            cells.push(if is_backlog(*peer) { "backlog".to_owned() } else { cell(spread(*peer), factor) });
        }
        for (ours, other, _) in &ratios {
            let ratio = results.ratio((row, metric, *ours), (row, metric, *other));
            let ratio = ratio.filter(|_| !is_backlog(*ours) && !is_backlog(*other));
            cells.push(ratio.map_or("–".to_owned(), |ratio| shown(ratio.median)));
        }
        table.push(cells);
    }
    table
}

fn by_shard_count(setup: &Setup, results: &Results) -> String {
    const METRICS: [&str; 4] = ["mb_per_s", "broker_cpu_s_per_gb", "cores_used", "p99_us"];
    let header = ["Shards"].into_iter().chain(METRICS.map(|metric| labels::metric(metric).0));
    let mut table = vec![header.map(str::to_owned).collect::<Vec<_>>()];
    for count in setup.scale.shard_counts() {
        let row = shards::scaling_row(count);
        for peer in results.peers(&row) {
            let name =
                if peer == Peer::Ringlog { count.to_string() } else { format!("{count}, {}", peer.name()) };
            let cells =
                METRICS.map(|metric| cell(results.spread((&row, metric, peer)), labels::metric(metric).1));
            table.push([name].into_iter().chain(cells).collect());
        }
    }
    if table.len() == 1 {
        return String::new();
    }
    format!(
        "\n## Throughput and CPU by shard count\n\n64 KiB requests in a closed loop. For N shards there are 2N + 1 \
         connections, each with a generator thread, 4 partitions and 4 requests in flight. The generator shares the {} \
         cores with the broker. On a larger machine, `cargo bench --bench compare -- --only shards-scaling` measures \
         shard counts up to its number of cores.\n\n{}",
        setup.scale.cores,
        markdown(&table)
    )
}

/// The figures that are worse than the baseline's.
fn regressions(setup: &Setup, results: &Results) -> String {
    let Some(baseline) = &results.baseline else { return String::new() };
    let mut rows: Vec<(String, String)> =
        rows(setup, results).into_iter().map(|(row, title)| (row.into(), title)).collect();
    rows.push((shards::scaling_row(2), "64 KiB requests on 2 shards".to_owned()));
    let mut table = vec![["Row", "Figure", "Ringlog / baseline"].map(str::to_owned).to_vec()];
    let mut compared = 0;
    for (row, title) in &rows {
        // Using more cores is neither better nor worse.
        for metric in results.metrics(row).into_iter().filter(|metric| *metric != "cores_used") {
            let ratio = |peer: Peer| results.ratio((row, metric, peer), (row, metric, peer.in_baseline()));
            let Some(ratio) = ratio(Peer::Ringlog).or_else(|| ratio(Peer::Counted)) else { continue };
            compared += 1;
            let loss = if labels::is_gain(metric) { 1.0 - ratio.median } else { ratio.median - 1.0 };
            if loss > TOLERANCE {
                table.push(vec![title.clone(), labels::metric(metric).0.to_owned(), ratio.cell(1.0)]);
            }
        }
    }
    let head =
        format!("\n## Against the baseline, {baseline}\n\nOf {compared} figures that both builds have,");
    let tolerance = TOLERANCE * 100.0;
    match table.len() - 1 {
        _ if compared == 0 => String::new(),
        0 => format!("{head} none is more than {tolerance} % worse than the baseline's.\n"),
        worse => format!(
            "{head} those more than {tolerance} % worse than the baseline's are listed here: {worse}. A range that \
             includes 1 means that Ringlog was better in some rounds. The tables below give all ratios.\n\n{}",
            markdown(&table)
        ),
    }
}

fn sustained_section(setup: &Setup, plots: Option<&Path>) -> Outcome<String> {
    let runs = sustained::load(&setup.args.out)?;
    let Some(first) = runs.first() else { return Ok(String::new()) };
    // Runs of another length or rate are left from an earlier command, and cannot be compared.
    let (seconds, rate) = (first.seconds, first.rate_mb_per_s);
    let runs: Vec<_> =
        runs.into_iter().filter(|run| (run.seconds, run.rate_mb_per_s) == (seconds, rate)).collect();
    let names = runs.iter().map(|run| run.peer.name());
    let mut table = vec![[""].into_iter().chain(names).map(str::to_owned).collect::<Vec<_>>()];
    for (index, (metric, _)) in runs[0].totals.iter().enumerate() {
        let (label, factor) = labels::metric(metric);
        let cells = runs.iter().map(|run| shown(run.totals[index].1 * factor));
        table.push([label.to_owned()].into_iter().chain(cells).collect());
    }
    let title =
        format!("Sustained load: {rate} MB/s for {seconds} s, with retention and consumers at the tail");
    let mut text = format!(
        "\n## {title}\n\nOne run per broker, from `cargo bench --bench compare -- --sustained {seconds} --sustained-rate \
         {rate} --report docs/benchmarks`. Requests of 64 KiB go to {} partitions, each of which keeps {} MB in segments of {} MB. \
         Latency is from when a batch was due until a consumer had it.\n\n{}",
        runs[0].partitions,
        runs[0].retention_bytes / 1_000_000,
        runs[0].segment_bytes / 1_000_000,
        markdown(&table)
    );
    if let Some(dir) = plots {
        fs::write(dir.join("performance-sustained.svg"), plot::draw(&title, &runs)?)?;
        text += "\n![Throughput, latency, disk writes and data size over time](performance-sustained.svg)\n";
    }
    Ok(text)
}

/// Plots a row at a fixed rate, if every broker has sustained it. Returns the Markdown that shows the plot.
fn latency_plot(dir: &Path, setup: &Setup, results: &Results, row: &str, title: &str) -> Outcome<String> {
    let name = format!("{}-{row}.svg", page_name(setup));
    // Colours follow the order of the logs, so Ringlog and Kafka come first.
    let mut peers = results.peers(row);
    peers.retain(|peer| [Peer::Ringlog, Peer::Kafka, Peer::Bare].contains(peer));
    let logs: Vec<_> = peers.iter().map(|peer| latency_log(&setup.args.out, row, *peer)).collect();
    let is_complete = !logs.is_empty() && logs.iter().all(|log| log.exists());
    if is_complete && !peers.iter().any(|peer| is_behind(results, row, *peer)) {
        let title =
            format!("{title}, {}", if setup.args.replicated { "three brokers" } else { "one broker" });
        let mut command = Command::new(ringlog());
        command.args(["latency", "plot", "--title", &title, "-o"]).arg(dir.join(&name)).args(&logs);
        // An interrupted step can leave an empty log, which must not cost the whole page.
        match process::output(&mut command) {
            Ok(_) => return Ok(format!("\n![{title}]({name})\n\nThe plot shows each broker's last turn.\n")),
            Err(error) => eprintln!("compare: {error}"),
        }
    }
    if dir.join(&name).exists() {
        fs::remove_file(dir.join(&name))?;
    }
    Ok(String::new())
}
