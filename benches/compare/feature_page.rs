//! The parts that the pages about single features share.

use std::fs;
use std::path::Path;

use crate::Outcome;
use crate::report::{cell, markdown};
use crate::results::{Results, Spread};

/// A label, the measured value, and the bounds "must" and "aim". More is better only if the aim is the higher one.
pub type Target<'a> = (&'a str, Option<Spread>, f64, f64);
/// A title, a row of the results, and its metrics with their labels.
pub type Section<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)]);

/// Writes a page.
pub fn write(dir: &Path, name: &str, text: &str) -> Outcome<()> {
    fs::create_dir_all(dir)?;
    let page = dir.join(name);
    fs::write(&page, text)?;
    eprintln!("wrote {}", page.display());
    Ok(())
}

/// The section "Targets".
pub fn targets(targets: &[Target]) -> String {
    let mut table = vec![["", "Measured", "Must", "Aim", "Meets"].map(str::to_owned).to_vec()];
    for (label, measured, must, aim) in targets.iter().copied() {
        let meets = |median: f64, bound: f64| if aim > must { median >= bound } else { median <= bound };
        let result = match measured {
            None => "not measured",
            Some(spread) if meets(spread.median, aim) => "aim",
            Some(spread) if meets(spread.median, must) => "must",
            Some(_) => "**neither**",
        };
        table.push(vec![
            label.to_owned(),
            cell(measured, 1.0),
            must.to_string(),
            aim.to_string(),
            result.to_owned(),
        ]);
    }
    format!("\n## Targets\n\n{}", markdown(&table))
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
