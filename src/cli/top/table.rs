//! Prints a survey for people.

use serde_json::Value;

use ringlog_client::failure::Failure;
use ringlog_client::output::{Table, counted, print_line};

/// How a column shows its value.
#[derive(Clone, Copy)]
enum Format {
    Text,
    /// A number times this factor, with these decimals.
    Number(f64, usize),
}

const PERCENT: Format = Format::Number(100.0, 0);
const COUNT: Format = Format::Number(1.0, 0);
const MB: Format = Format::Number(1e-6, 2);
const MS: Format = Format::Number(1e-3, 2);

/// Titles and keys. A column without a value other than zero is left out.
const COLUMNS: [(&str, &str, Format); 21] = [
    ("USER", "user", Format::Text),
    ("CLIENT", "client", Format::Text),
    ("CONNECTION", "connection", Format::Text),
    ("TOPIC", "topic", Format::Text),
    ("PARTITION", "partition", COUNT),
    ("SHARD %", "shard_share", PERCENT),
    ("DRIVE %", "drive_share", PERCENT),
    ("REQ/s", "requests_per_s", COUNT),
    ("REC/s IN", "produce_records_per_s", COUNT),
    ("MB/s IN", "produce_bytes_per_s", MB),
    ("REC/s OUT", "fetch_records_per_s", COUNT),
    ("MB/s OUT", "fetch_bytes_per_s", MB),
    ("MB/s X-RACK", "cross_rack_bytes_per_s", MB),
    ("REC/BATCH", "records_per_batch", Format::Number(1.0, 1)),
    ("ACKS", "acks", Format::Text),
    ("CODEC", "codecs", Format::Text),
    ("ERR/s", "errors_per_s", Format::Number(1.0, 1)),
    ("THROTTLED %", "throttled_seconds_per_s", PERCENT),
    ("P50 MS", "p50_us", MS),
    ("P99 MS", "p99_us", MS),
    ("SOFTWARE", "software", Format::Text),
];

/// The characters of a name in a cell. `--json` has all of them.
const NAME_CHARS_MAX: usize = 48;

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Rates are floats, so the partition 0 is not empty.
fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(Vec::is_empty) || (value.is_f64() && *value == 0.0)
}

fn cell(value: &Value, format: Format) -> String {
    let text = match (value, format) {
        (Value::Number(number), Format::Number(factor, decimals)) => {
            format!("{:.decimals$}", number.as_f64().unwrap_or(0.0) * factor)
        }
        (Value::String(name), _) => name.clone(),
        _ => items(value).iter().filter_map(Value::as_str).collect::<Vec<_>>().join(","),
    };
    match text.char_indices().nth(NAME_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None if text.is_empty() => "-".to_owned(),
        None => text,
    }
}

pub(super) fn print(survey: &Value) -> Result<(), Failure> {
    let texts =
        items(&survey["findings"]).iter().map(|finding| &finding["text"]).chain(items(&survey["warnings"]));
    texts.filter_map(Value::as_str).try_for_each(print_line)?;
    let (rows, seconds) = (items(&survey["rows"]), survey["window_ms"].as_f64().unwrap_or(0.0) / 1e3);
    let scope = format!("{}, last {seconds:.0} s", counted(items(&survey["brokers"]).len(), "broker"));
    let own =
        if survey["own_clients_only"] == true { "; other users need Describe on the cluster" } else { "" };
    if rows.is_empty() {
        print_line(&format!("{scope}: no requests{own}"))?;
    } else {
        print_line(&format!("{scope}{own}"))?;
        let columns: Vec<_> =
            COLUMNS.iter().filter(|(_, key, _)| !rows.iter().all(|row| is_empty(&row[key]))).collect();
        let mut table = Table::new(&columns.iter().map(|(title, ..)| *title).collect::<Vec<_>>());
        for row in rows {
            table.row(columns.iter().map(|(_, key, format)| cell(&row[key], *format)).collect());
        }
        table.print()?;
    }
    if survey["keys"].is_null() { Ok(()) } else { print_keys(&survey["keys"]) }
}

fn print_keys(keys: &Value) -> Result<(), Failure> {
    if let Some(error) = keys["error"].as_str() {
        return print_line(&format!("cannot read the keys: {error}"));
    }
    if is_empty(&keys["frequent"]) {
        return print_line("the newest records have no keys");
    }
    print_line(&format!("most frequent keys of the newest {} records", keys["records"]))?;
    let mut table = Table::new(&["RECORDS %", "KEY"]);
    for key in items(&keys["frequent"]) {
        table.row(vec![cell(&key["share"], PERCENT), key["key"].as_str().unwrap_or_default().to_owned()]);
    }
    table.print()
}
