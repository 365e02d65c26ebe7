//! The tables of `--security`.

use super::{Load, acls, groups, kerberos, plaintext, quota, tls};
use crate::feature_page;
use crate::peers::Peer::Ringlog;
use crate::report::{cell, markdown};
use crate::results::{Key, Results, Spread};

const LOADS: [Load; 3] = [Load::Large, Load::Small, Load::Consume];

/// All sections with figures.
pub fn tables(results: &Results) -> String {
    let row = |label: &str, spreads: [Option<Spread>; 3]| -> Vec<String> {
        [label.to_owned()].into_iter().chain(spreads.map(|spread| cell(spread, 1.0))).collect()
    };
    let cost = |subject: &str| row(subject, LOADS.map(|load| results.spread(key(load, subject))));
    let paired = |label: &str, first: &str, second: &str, combine: fn(f64, f64) -> f64| {
        row(label, LOADS.map(|load| results.paired(key(load, first), key(load, second), combine)))
    };
    let mut table: Vec<Vec<String>> = vec![
        [""].into_iter().chain(LOADS.map(Load::label)).map(str::to_owned).collect(),
        cost(tls::PLAINTEXT),
        cost(tls::TLS),
        paired("... added", tls::TLS, tls::PLAINTEXT, |with, without| with - without),
        cost(tls::KAFKA),
        cost(acls::OFF),
        cost(acls::ENFORCED),
        paired("... added, %", acls::ENFORCED, acls::OFF, percent_above),
        cost(groups::OFF),
        cost(groups::ENFORCED),
        paired("... added, %", groups::ENFORCED, groups::OFF, percent_above),
    ];
    if results.baseline.is_some() {
        table.extend([
            cost(plaintext::BASELINE),
            cost(plaintext::CURRENT),
            paired("... added, %", plaintext::CURRENT, plaintext::BASELINE, percent_above),
        ]);
    }
    let mut text = format!(
        "\n## Broker CPU, s/GB\n\nTLS and ACLs were measured separately, so do not compare their rows.\n\n{}",
        markdown(&table)
    );
    for load in results.metrics(quota::ROW) {
        let ratios = results.by_round((quota::ROW, load, Ringlog)).into_values();
        let deviation = Spread::of(ratios.map(|ratio| percent_above(ratio, 1.0).abs()).collect());
        text += &format!("\nDeviation from a byte quota, {load}: {} %.\n", cell(deviation, 1.0));
    }
    text + &feature_page::sections(results, &[kerberos::SECTION])
}

fn key(load: Load, subject: &str) -> Key<'_> {
    (load.label(), subject, Ringlog)
}

fn percent_above(value: f64, reference: f64) -> f64 {
    (value / reference - 1.0) * 100.0
}
