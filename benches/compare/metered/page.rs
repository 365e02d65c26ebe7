//! The table of `--metered` and `--failover`.

use std::collections::BTreeSet;

use crate::report::{cell, markdown};
use crate::results::Results;

/// A row for each figure, and a column for each peer.
pub fn table(results: &Results) -> String {
    let peers: BTreeSet<_> = results.figures.iter().map(|figure| figure.peer).collect();
    let head = ["Load", "Figure"].into_iter().chain(peers.iter().map(|peer| peer.name()));
    let mut table: Vec<Vec<String>> = vec![head.map(str::to_owned).collect()];
    for row in results.figures.iter().map(|figure| figure.row.as_str()).collect::<BTreeSet<_>>() {
        for metric in results.metrics(row) {
            let cells = peers.iter().map(|peer| cell(results.spread((row, metric, *peer)), 1.0));
            table.push([row, metric].map(str::to_owned).into_iter().chain(cells).collect());
        }
    }
    format!("\n{}", markdown(&table))
}
