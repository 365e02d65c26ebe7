//! The tables of `--compaction`.

use super::cleaner::{KEYS, SPEED};
use super::coordinator;
use crate::feature_page::{self, Section};
use crate::results::Results;

const SECTIONS: [Section; 3] = [
    ("Cleaning on an idle broker", SPEED, &[("mb_per_s", "MB/s"), ("mb_per_cpu_s", "MB per CPU second")]),
    (
        "Many keys",
        KEYS,
        &[
            ("few_s", "1 million keys, s"),
            ("many_s", "10 million keys, s"),
            ("few_mib", "added memory for 1 million keys, MiB"),
            ("many_mib", "added memory for 10 million keys, MiB"),
        ],
    ),
    (
        "Electing and loading a group coordinator",
        coordinator::ROW,
        &[("few", "after 10,000 commits, ms"), ("many", "after 10 million commits, ms")],
    ),
];

/// All sections with figures.
pub fn tables(results: &Results) -> String {
    feature_page::sections(results, &SECTIONS)
}
