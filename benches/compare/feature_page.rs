//! The table layout that the suites about single features share.

use crate::report::{cell, markdown};
use crate::results::Results;

/// A title, a row of the results, and its metrics with their labels.
pub type Section<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)]);

/// The metrics of `Turn::record_pair`, with these labels.
pub fn pair<'a>(reference: &'a str, value: &'a str) -> [(&'a str, &'a str); 3] {
    [("reference", reference), ("value", value), ("ratio", "ratio")]
}

/// The sections that have figures, with a column for each peer.
pub fn sections(results: &Results, sections: &[Section]) -> String {
    let mut text = String::new();
    for (title, row, metrics) in sections.iter().copied().filter(|(_, row, _)| !results.peers(row).is_empty())
    {
        let peers = results.peers(row);
        let header = [""].into_iter().chain(peers.iter().map(|peer| peer.name()));
        let mut table = vec![header.map(str::to_owned).collect::<Vec<_>>()];
        for (metric, label) in metrics {
            let cells = peers.iter().map(|peer| cell(results.spread((row, metric, *peer)), 1.0));
            table.push([(*label).to_owned()].into_iter().chain(cells).collect());
        }
        text += &format!("\n## {title}\n\n{}", markdown(&table));
    }
    text
}
