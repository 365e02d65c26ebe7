//! How close each drive is to its limit, from the brokers' metrics.

use serde::Serialize;

use super::Survey;
use ringlog_client::output::Table;
use ringlog_machine::base::io::{Headroom, Limit};
use ringlog_server::telemetry::readings::{Labels, Readings};

/// The drive of one data directory.
#[derive(Debug, PartialEq, Serialize)]
pub(in crate::cluster) struct Drive {
    node: i32,
    path: String,
    #[serde(flatten)]
    headroom: Headroom,
}

impl Survey {
    /// The drives of the brokers that have reported theirs.
    pub fn drives(&self) -> Vec<Drive> {
        self.scrapes.brokers.iter().flat_map(|(node, readings)| drives_of(*node, readings)).collect()
    }
}

fn drives_of(node: i32, readings: &Readings) -> Vec<Drive> {
    let series = |name: &str| readings.metrics.get(&format!("ringlog_drive_{name}")).into_iter().flatten();
    let drive = |labels: &Labels| {
        let value = |name: &str| *series(name).find(|it| it.labels == *labels)?.values.first()?;
        let headroom = Headroom {
            used_ratio: value("used_ratio"),
            limit: value("operations_limited")
                .map(|it| if it > 0.0 { Limit::Operations } else { Limit::Bytes }),
            write_amplification: value("write_amplification"),
            produce_bytes_per_second: value("produce_bytes_per_second")? as u64,
            produce_bytes_per_second_max: value("produce_bytes_per_second_max").map(|rate| rate as u64),
            is_gathering: value("gathering")? > 0.0,
        };
        Some(Drive { node, path: labels.get("directory")?.clone(), headroom })
    };
    series("gathering").filter_map(|it| drive(&it.labels)).collect()
}

/// A row for each drive.
pub(in crate::cluster) fn table(drives: &[Drive]) -> Table {
    let mut table =
        Table::new(&["DRIVE OF", "DIRECTORY", "MB/s", "MAX MB/s", "TIME USED", "WRITTEN PER BYTE"]);
    for drive in drives {
        table.row(cells(drive).into());
    }
    table
}

fn cells(Drive { node, path, headroom }: &Drive) -> [String; 6] {
    let (rate, unknown) =
        (|bytes_per_s: u64| format!("{:.1}", bytes_per_s as f64 / 1e6), || "not known yet".to_owned());
    let used = headroom.used_ratio.zip(headroom.limit).map(|(ratio, limit)| {
        format!("{:.0}% of {}", 100.0 * ratio, if limit == Limit::Bytes { "bytes" } else { "operations" })
    });
    [
        format!("broker {node}"),
        path.clone(),
        rate(headroom.produce_bytes_per_second),
        headroom.produce_bytes_per_second_max.map_or_else(unknown, rate),
        used.unwrap_or_else(unknown),
        headroom.write_amplification.map_or("-".to_owned(), |ratio| format!("{ratio:.2}")),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_server::telemetry::readings::Series;

    #[test]
    fn a_drive_shows_its_figures_or_that_they_are_not_known() {
        let mut readings = Readings::default();
        for (name, path, value) in [
            ("gathering", "/a", 1.0),
            ("produce_bytes_per_second", "/a", 75e6),
            ("produce_bytes_per_second_max", "/a", 113.6e6),
            ("used_ratio", "/a", 0.912),
            ("operations_limited", "/a", 1.0),
            ("write_amplification", "/a", 1.5),
            ("gathering", "/b", 0.0),
            ("produce_bytes_per_second", "/b", 0.0),
        ] {
            let series =
                Series { labels: [("directory".into(), path.into())].into(), values: vec![Some(value)] };
            readings.metrics.entry(format!("ringlog_drive_{name}")).or_default().push(series);
        }
        assert_eq!(
            drives_of(2, &readings).iter().map(cells).collect::<Vec<_>>(),
            [
                ["broker 2", "/a", "75.0", "113.6", "91% of operations", "1.50"],
                ["broker 2", "/b", "0.0", "not known yet", "not known yet", "-"],
            ]
        );
    }
}
