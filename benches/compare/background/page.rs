//! The table of `--background`, and its picture.

use crate::peers::Peer;
use crate::plot::{BLUE, GREY, LIGHT_BLUE, Picture};
use crate::report::{cell, markdown};
use crate::results::Results;

/// The steps, with their titles.
const ROWS: [(&str, &str); 11] = [
    ("retention", "retention deletes segments"),
    ("topic-deletion", "a topic is deleted"),
    ("compaction", "a log is compacted"),
    ("backlog-sealed", "sealed segments are read"),
    ("backlog-active", "active segments are read"),
    ("start", "after a start"),
    ("restart", "after a restart"),
    ("copy", "replicas are copied"),
    ("backup", "a topic is backed up"),
    ("search", "a topic is searched"),
    ("all", "all at once, on 2 shards"),
];
const HEADER: [&str; 10] = [
    "Background work",
    "Produce p50, ms",
    "Produce p99, ms",
    "Undisturbed p99, ms",
    "p99 / undisturbed p99",
    "Bare path's p99, ms",
    "Duration of the work, s",
    "Size of the work, MB",
    "Speed of the work, MB/s",
    "Its speed without producers, MB/s",
];

/// The row in which `--idle` records a row's figures.
pub fn idle_row(row: &str) -> String {
    format!("idle {row}")
}

/// Each measured row with its peer and title.
fn rows(results: &Results) -> Vec<(String, Peer, String)> {
    let mut rows = Vec::new();
    for (row, title) in results.labelled(&ROWS) {
        for (peer, suffix) in [(Peer::Ringlog, ""), (Peer::Baseline, " (baseline)")] {
            if [&row, &idle_row(&row)].iter().any(|row| results.peers(row).contains(&peer)) {
                rows.push((row.clone(), peer, format!("{title}{suffix}")));
            }
        }
    }
    rows
}

/// Empty without results.
pub fn table(results: &Results) -> String {
    let mut table = vec![HEADER.map(str::to_owned).to_vec()];
    for (row, peer, title) in rows(results) {
        let figure = |metric| results.spread((&row, metric, peer));
        let figures = [
            figure("p50_ms"),
            figure("p99_ms"),
            figure("undisturbed_p99_ms"),
            results.ratio((&row, "p99_ms", peer), (&row, "undisturbed_p99_ms", peer)),
            figure("bare_p99_ms"),
            figure("seconds"),
            figure("mb"),
            figure("mb_per_s"),
            results.spread((&idle_row(&row), "mb_per_s", peer)),
        ];
        table.push([title].into_iter().chain(figures.map(|figure| cell(figure, 1.0))).collect());
    }
    markdown(&table)
}

pub fn picture(results: &Results) -> Option<Picture> {
    let group = |(row, peer, title): (String, Peer, String)| {
        let median = |metric| Some(results.spread((&row, metric, peer))?.median);
        Some((title, [median("p99_ms")?, median("undisturbed_p99_ms")?, median("bare_p99_ms")?]))
    };
    let groups: Vec<_> = rows(results).into_iter().filter_map(group).collect();
    let legend = [("during the work", BLUE), ("undisturbed", LIGHT_BLUE), ("bare path", GREY)];
    (!groups.is_empty()).then(|| Picture::bars("Produce p99 at 60 MB/s, ms", &legend, &groups))
}
