//! The text of `/metrics`, which a broker reads back. Its labels contain the names that clients choose.

use ringlog_server::telemetry::readings::Readings;

pub(super) const SEED: &str = r#"ringlog_request_seconds_bucket{api="Produce",le="+Inf"} 2
ringlog_consumer_lag_records{group="a \"b\"\n",topic="t"} 1.5"#;

/// Parses `text`, and then a series that has it as a label.
pub(super) fn run(text: &str) -> bool {
    let is_valid = Readings::parse(text).metrics.values().any(|series| !series.is_empty());
    let escaped = text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    let readings = Readings::parse(&format!(r#"ringlog_groups{{a="{escaped}",b="2"}} 1"#));
    assert!(readings.metrics["ringlog_groups"][0].labels.values().eq([text, "2"]));
    is_valid
}
