//! What is shown of a broker's times: tables for people, JSON for programs.

use std::io::IsTerminal;

use chrono::DateTime;
use serde_json::{Map, Value, json};

use super::interval::{Interval, MAIN_APIS, brokers_text};
use ringlog_client::failure::Failure;
use ringlog_client::output::{CLEAR, Table, print_json, print_line, print_lines, print_raw};
use ringlog_machine::base::latency::Stage;
use ringlog_server::telemetry::history::Difference;
use ringlog_server::telemetry::io::{ClassReport, LatencyReport, NO_CLASS};
use ringlog_server::telemetry::report::{ApiReport, Counts, Stall};
use ringlog_storage::background::Class;

/// Parts of the requests that are done within the times shown.
const QUANTILES: [(f64, &str); 3] = [(0.5, "p50_us"), (0.99, "p99_us"), (0.999, "p999_us")];
/// The part around which it is told what made requests slow.
const SLOW: f64 = 0.99;

/// Shows one interval. If it `repeats`, it takes the place of the previous one on a terminal.
pub fn interval(interval: &Interval, as_json: bool, repeats: bool) -> Result<(), Failure> {
    let Interval { paused_ms, duration_ms, requests, io, cause } = interval;
    let (apis, nodes) = (requests.merged(), paused_ms.keys().copied().collect::<Vec<_>>());
    let at_device = io.iter().filter(|row| row.was_at_device()).map(|row| row.class.clone());
    let background: Option<Vec<String>> = (!io.is_empty()).then(|| at_device.collect());
    if as_json {
        return print_json(&json!({
            "node_id": nodes.first().filter(|_| nodes.len() == 1),
            "node_ids": nodes,
            "interval_ms": duration_ms,
            "paused_ms": paused_ms.values().flatten().max(),
            "cause": cause,
            "apis": apis.iter().map(|api| api_json(api, *duration_ms)).collect::<Value>(),
            "background": background,
            "io": io.iter().map(class_json).collect::<Value>(),
        }));
    }
    if repeats && std::io::stdout().is_terminal() {
        print_raw(CLEAR)?;
    }
    if let [Some(api), Some(text), Some(check)] = ["api", "text", "check"].map(|key| cause[key].as_str()) {
        print_line(&format!("Likely cause of the p99 of {api}: {text} {check}"))?;
    }
    let (seconds, brokers) = (*duration_ms as f64 / 1e3, brokers_text(nodes.iter().copied()));
    if apis.is_empty() {
        print_line(&format!("{brokers}: no requests completed in {seconds:.1} s"))?;
    } else {
        print_line(&format!("{brokers}, last {seconds:.1} s, latency in ms"))?;
        stages(&apis, seconds).print()?;
    }
    if let Some(background) = background {
        print_line(&format!("background I/O: {}", class_list(&background)))?;
        print_classes(io)?;
    }
    for (node, ms) in paused_ms.iter().filter_map(|(node, ms)| Some((node, ms.filter(|ms| *ms > 0)?))) {
        let whose = if nodes.len() > 1 { format!(" of broker {node}") } else { String::new() };
        print_line(&format!(
            "the process{whose} was paused for {ms} ms, which lengthens any stage: check the host before the disk"
        ))?;
    }
    let held_up = requests.stalls().map(|(_, stall)| stall.us).max();
    held_up.map_or(Ok(()), |us| {
        let times = requests.stalls().count();
        print_line(&format!("shard stalls: {times}, longest {} ms; list them with --stalls", ms(us as f64)))
    })
}

/// A row for each API. The main APIs, or a single one, also get a row for each stage.
fn stages(apis: &[ApiReport], seconds: f64) -> Table {
    let mut table = Table::new(&["API", "STAGE", "P50", "P99", "P99.9", "MAX", "SHARE %", "AT P99"]);
    for api in apis {
        let requests = api.total.count();
        let slow = api.breakdown_at(SLOW);
        let mut row = |first: String, name: &str, counts: &Counts, slow_us: Option<f64>| {
            let mut cells = vec![first, name.to_owned()];
            cells.extend(
                [0.5, 0.99, 0.999, 1.0]
                    .map(|part| quantile_us(counts, requests, part).map_or("-".into(), ms)),
            );
            let is_apart = Stage::all().any(|stage| stage.name() == name && !stage.is_latency());
            cells.push(if is_apart { "-".into() } else { percent(counts.sum, api.total.sum) });
            cells.push(slow_us.map_or("-".into(), ms));
            table.row(cells);
        };
        let name = format!("{} {:.0}/s", api.api, requests as f64 / seconds);
        row(name, "total", &api.total, Some(api.total.quantile_us(SLOW)));
        let has_stages = apis.len() == 1 || MAIN_APIS.contains(&api.api.as_str());
        for (stage, counts) in api.stages.iter().filter(|_| has_stages) {
            let slow_us = slow.iter().find(|(name, _)| name == stage).map(|(_, us)| *us);
            row(String::new(), stage, counts, slow_us);
        }
    }
    table
}

/// A quantile over all `requests`, also those that skipped the stage. For one user or topic, a stage has only its sum.
fn quantile_us(counts: &Counts, requests: u64, part: f64) -> Option<f64> {
    (counts.count() > 0).then(|| counts.clone().with_zeros(requests).quantile_us(part))
}

fn class_list(classes: &[String]) -> String {
    if classes.is_empty() { NO_CLASS.to_owned() } else { classes.join(",") }
}

/// Prints a row for each class that has a figure other than zero.
fn print_classes(classes: &[ClassReport]) -> Result<(), Failure> {
    if classes.iter().all(ClassReport::is_empty) {
        return Ok(());
    }
    let mut table = Table::new(&["CLASS", "MB", "BUSY (MS)", "WAITED (MS)", "DEBT %", "SLOW REQUESTS"]);
    for row in classes.iter().filter(|row| !row.is_empty()) {
        let mut cells = vec![row.class.clone()];
        let figures =
            [row.bytes as f64 / 1e6, row.busy_ns as f64 / 1e6, row.wait_ns as f64 / 1e6, row.debt * 100.0];
        cells.extend(
            figures.map(|value| if row.class == NO_CLASS { "-".into() } else { format!("{value:.1}") }),
        );
        cells.push(row.slow_requests.to_string());
        table.row(cells);
    }
    table.print()?;
    if classes.iter().any(|row| row.class == Class::Read.name() && row.debt > 0.0) {
        print_line("Producers are paying for a backlog: a consumer that is behind gets more of the drive.")?;
    }
    Ok(())
}

fn class_json(row: &ClassReport) -> Value {
    json!({
        "class": row.class,
        "bytes": row.bytes,
        "busy_us": row.busy_ns as f64 / 1e3,
        "wait_us": row.wait_ns as f64 / 1e3,
        "debt_ratio": row.debt,
        "slow_requests": row.slow_requests,
    })
}

fn ms(us: f64) -> String {
    format!("{:.3}", us / 1e3)
}

fn percent(part: u64, whole: u64) -> String {
    format!("{:.0}", part as f64 * 100.0 / whole.max(1) as f64)
}

fn counts_json(counts: &Counts, requests: u64) -> Map<String, Value> {
    let quantiles = QUANTILES.into_iter().chain([(1.0, "max_us")]);
    let quantiles =
        quantiles.map(|(part, name)| (name.to_owned(), json!(quantile_us(counts, requests, part))));
    quantiles.chain([("sum_us".to_owned(), json!(counts.sum_us()))]).collect()
}

fn api_json(api: &ApiReport, took_ms: u64) -> Value {
    let requests = api.total.count();
    let mut document = counts_json(&api.total, requests);
    document.insert("api".into(), json!(api.api));
    document.insert("requests".into(), json!(requests));
    document.insert("requests_per_s".into(), json!(requests as f64 * 1e3 / took_ms as f64));
    let stages = api.stages.iter().map(|(stage, counts)| {
        let mut document = counts_json(counts, requests);
        document.insert("stage".into(), json!(stage));
        Value::Object(document)
    });
    document.insert("stages".into(), stages.collect());
    let at = |(part, name): (f64, &str)| {
        let stages = api.breakdown_at(part).into_iter().map(|(stage, us)| (stage.to_owned(), json!(us)));
        (name.replace("_us", ""), Value::Object(stages.collect()))
    };
    document.insert("stages_us_at".into(), Value::Object(QUANTILES.map(at).into_iter().collect()));
    Value::Object(document)
}

/// A time of day, UTC.
fn clock(at_ms: i64) -> String {
    DateTime::from_timestamp_millis(at_ms).unwrap_or_default().format("%T%.3f").to_string()
}

/// Shows the slowest requests of the last minutes, the slowest first.
pub fn slowest(reports: &[LatencyReport], as_json: bool) -> Result<(), Failure> {
    let mut all: Vec<_> =
        reports.iter().flat_map(|report| report.slowest().map(|slow| (&report.requests, slow))).collect();
    all.sort_by(|(_, (a, _)), (_, (b, _))| b.total_us.total_cmp(&a.total_us));
    if as_json {
        let documents = all.iter().map(|(broker, (request, background))| {
            let mut document = json!(request);
            document["node_id"] = json!(broker.node_id);
            document["background"] = json!(background);
            document["stall"] = json!(broker.stall_during(request));
            document
        });
        return print_json(&documents.collect::<Value>());
    }
    if all.is_empty() {
        return print_line("no requests completed in the last ten minutes");
    }
    let mut table = Table::new(&[
        "TIME (UTC)",
        "LATENCY (MS)",
        "BROKER",
        "API",
        "USER",
        "CLIENT",
        "PARTITION",
        "BYTES",
        "BACKGROUND",
        "STALL (MS)",
        "STAGES (MS)",
    ]);
    for (broker, (request, background)) in all {
        let mut stages: Vec<&(String, f64)> = request.stages_us.iter().collect();
        stages.sort_by(|a, b| b.1.total_cmp(&a.1));
        let named = |(stage, us): &(String, f64)| match request.last_replica {
            Some(node) if stage == Stage::Replicate.name() => format!("{stage} {} (broker {node})", ms(*us)),
            _ => format!("{stage} {}", ms(*us)),
        };
        let stages: Vec<String> = stages.into_iter().map(named).collect();
        table.row(vec![
            clock(request.at_ms),
            ms(request.total_us),
            broker.node_id.to_string(),
            request.api.clone(),
            request.user.as_deref().unwrap_or("-").to_owned(),
            request.client.clone(),
            request.partition.as_deref().unwrap_or("-").to_owned(),
            request.bytes.to_string(),
            background.map_or("-".into(), |classes| class_list(classes)),
            broker.stall_during(request).map_or("-".into(), |stall| causes(stall, 1)),
            stages.join(", "),
        ]);
    }
    table.print()?;
    let totals = reports.iter().map(|report| Difference { round: 0, duration_ms: 0, report: report.clone() });
    let io = Interval::sum(&totals.collect::<Vec<_>>()).io;
    if !io.iter().all(ClassReport::is_empty) {
        print_lines("\nbackground I/O since the broker started")?;
    }
    print_classes(&io)
}

/// The longest `count` causes of a stall.
fn causes(stall: &Stall, count: usize) -> String {
    let causes = stall.causes_us.iter().take(count).map(|(cause, us)| format!("{cause} {}", ms(*us as f64)));
    causes.reduce(|all, next| format!("{all}, {next}")).unwrap_or_else(|| "-".to_owned())
}

/// Shows the stalls of the last minutes, the newest last.
pub fn stalls(reports: &[LatencyReport], as_json: bool) -> Result<(), Failure> {
    let brokers = reports.iter().map(|report| &report.requests);
    let mut all: Vec<_> = brokers.flat_map(|broker| broker.stalls().map(|it| (broker.node_id, it))).collect();
    all.sort_by_key(|(_, (_, stall))| stall.at_ms);
    if as_json {
        let documents = all
            .iter()
            .map(|(node, (name, stall))| json!({"node_id": node, "executor": name, "stall": stall}));
        return print_json(&documents.collect::<Value>());
    }
    if all.is_empty() {
        return print_line("no stalls in the last ten minutes");
    }
    let mut table = Table::new(&[
        "TIME (UTC)",
        "BROKER",
        "EXECUTOR",
        "DURATION (MS)",
        "ACTIVITY",
        "MAJOR FAULTS",
        "PREEMPTED",
        "WAL WRITES",
        "JOBS",
        "URING PENDING",
        "URING DONE",
        "CAUSES (MS)",
    ]);
    for (node, (name, stall)) in all {
        table.row(vec![
            clock(stall.at_ms),
            node.to_string(),
            name.to_owned(),
            ms(stall.us as f64),
            stall.doing.clone(),
            stall.major_faults.to_string(),
            stall.preemptions.to_string(),
            stall.commits_out.to_string(),
            stall.jobs_out.to_string(),
            stall.rings.map_or("-".into(), |rings| rings.in_kernel.to_string()),
            stall.rings.map_or("-".into(), |rings| rings.completed.to_string()),
            causes(stall, usize::MAX),
        ]);
    }
    table.print()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_figures_stand_to_the_right() {
        let counts = |sum: u64| Counts { sum, buckets: vec![(7, 1)] };
        let stages_of = [("sync", 97), ("read", 3)].map(|(stage, sum)| (stage.to_owned(), counts(sum)));
        let api = ApiReport {
            api: "Produce".into(),
            total: counts(100),
            stages: stages_of.into(),
            alike: Vec::new(),
        };
        let text = stages(&[api], 1.0).render();
        let (header, rows) = text.split_once('\n').unwrap();
        let end = header.find("SHARE %").unwrap() + "SHARE %".len();
        let shares: Vec<&str> = rows.lines().map(|row| row[end - 4..end].trim_start()).collect();
        assert_eq!(shares, ["100", "97", "3"], "{text}");
    }

    #[test]
    fn a_time_of_day_is_written_out() {
        assert_eq!(clock(86_400_000 + 3_723_004), "01:02:03.004");
    }
}
