//! The tables of the short loads.

use super::loads::FIXED_RATE;
use super::peers::Peer;
use super::results::{Results, Spread, shown};
use super::run::Setup;
use super::{labels, shards};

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

/// All sections with figures.
pub fn tables(setup: &Setup, results: &Results) -> String {
    let mut text = String::new();
    if !setup.args.replicated {
        text += &by_shard_count(setup, results);
    }
    text += &regressions(setup, results);
    for (row, title) in rows(setup, results) {
        text += &format!("\n## {title}\n\n{}", markdown(&row_table(results, row)));
    }
    for (row, reason) in &results.skipped {
        text += &format!("\nNot fully measured: `{row}` ({reason}).\n");
    }
    text
}

/// The rows that have figures, with their titles.
fn rows(setup: &Setup, results: &Results) -> Vec<(&'static str, String)> {
    let measured = labels::ROWS.iter().filter(|(row, _)| !results.metrics(row).is_empty());
    measured.map(|(row, template)| (*row, labels::title(row, template, setup))).collect()
}

/// A table whose first row is the header. Empty if it has no other row.
pub fn markdown(table: &[Vec<String>]) -> String {
    if table.len() == 1 {
        return String::new();
    }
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
