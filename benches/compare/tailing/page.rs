//! The tables of `--tailing`.

use super::counts::COUNTS;
use super::{CPU, Keys, Subject, load_name};
use crate::Args;
use crate::report::{cell, markdown};
use crate::results::{Results, Spread};

/// Slower brokers get fewer and larger requests, which lowers their CPU per record. The request rates show that.
const METRICS: [(&str, &str); 8] = [
    (CPU, "CPU of all brokers, µs per record"),
    ("p50_us", "end to end, p50, µs"),
    ("p99_us", "end to end, p99, µs"),
    ("p999_us", "end to end, p99.9, µs"),
    ("p99_over_p50", "p99 / p50"),
    ("records_per_s", "records/s"),
    ("produces_per_s", "producer's requests/s"),
    ("fetches_per_s", "consumer's requests/s"),
];
const RATIOS: [(&str, &str); 3] = [(CPU, "CPU"), ("p50_us", "p50"), ("p99_us", "p99")];

/// One table for each load.
pub fn tables(args: &Args, results: &Results) -> String {
    let mut text = String::new();
    for &partitions in &args.tail.partitions {
        for &keys in &args.tail.keys {
            text += &format!(
                "\n## {}\n\n{}",
                load_name(partitions, keys),
                table(args, results, partitions, keys)
            );
        }
    }
    text
}

fn table(args: &Args, results: &Results, partitions: i32, keys: Keys) -> String {
    let subjects = Subject::all(args);
    let names = subjects.iter().map(|subject| subject.name.clone());
    let mut table = vec![[String::new()].into_iter().chain(names).collect::<Vec<_>>()];
    let mut add = |label: String, figure: &dyn Fn(&Subject) -> Option<Spread>| {
        table.push(
            [label].into_iter().chain(subjects.iter().map(|subject| cell(figure(subject), 1.0))).collect(),
        );
    };
    let ratio = |metric: &str, subject: &Subject, other: &Subject, other_partitions: i32| {
        let (row, other_row) = (subject.row(partitions, keys), other.row(other_partitions, keys));
        results.ratio((&row, metric, subject.peer), (&other_row, metric, other.peer))
    };
    let counts = COUNTS.iter().filter(|_| args.tail.lockstep).map(|count| (count.metric, count.label));
    for (metric, label) in METRICS.into_iter().chain(counts) {
        add(label.to_owned(), &|subject| {
            results.spread((&subject.row(partitions, keys), metric, subject.peer))
        });
    }
    if let [first, _, ..] = &subjects[..] {
        for (metric, label) in RATIOS {
            add(format!("{label} against the first column"), &|subject| {
                ratio(metric, subject, first, partitions)
            });
        }
    }
    let reference = args.tail.partitions[0];
    if partitions != reference {
        add(format!("CPU against {reference} partitions"), &|subject| {
            ratio(CPU, subject, subject, reference)
        });
    }
    markdown(&table)
}
