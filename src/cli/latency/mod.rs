//! `ringlog latency`: where the time of requests goes, stage by stage; and pictures of it.

pub(crate) mod describe;
mod interval;
pub(crate) mod plot;
mod record;
mod show;
mod source;

pub(super) use describe::describe;

use std::io::Write;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use hdrhistogram::serialization::V2DeflateSerializer;

use interval::{Interval, brokers_text};
use ringlog_api::table::{FAILOVER_SLOT, slot_name};
use ringlog_client::failure::Failure;
use ringlog_client::stop::Stop;
use ringlog_client::{ConnectArgs, hdr, secret, units};
use ringlog_machine::base::latency::Query;
use ringlog_machine::cluster::security::Secret;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::units::duration_ms;
use ringlog_server::telemetry::history::Difference;
use source::{Port, Source};

const DEFAULT_HTTP: &str = "127.0.0.1:9640";
/// A longer interval is the sum of several polls. Brokers keep single seconds only briefly, and a stall explains only the
/// requests of its own poll.
const POLL_MS_MAX: u64 = 2_000;

/// Options of `ringlog latency`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct LatencyArgs {
    #[command(subcommand)]
    command: Option<LatencyCommand>,
    #[command(flatten)]
    watch: WatchArgs,
}

#[derive(Subcommand, Debug)]
enum LatencyCommand {
    /// Plot logs from `ringlog latency --record` or `ringlog bench --hdr` as SVG or PNG
    Plot(plot::PlotArgs),
}

#[derive(Args, Debug)]
struct WatchArgs {
    /// HTTP server of one broker, which is used unless --bootstrap, --node, --topic or --user is set; https:// connects with TLS [default: 127.0.0.1:9640]
    #[arg(long, value_name = "[https://]HOST:PORT", value_parser = http_address, conflicts_with_all = ["node", "topic", "user"])]
    http: Option<HttpAddress>,
    #[command(flatten)]
    token: HttpToken,
    /// Show only this broker
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
    /// Show only this API, such as Produce or OffsetCommit, with its stages
    #[arg(long, value_name = "NAME", value_parser = api_name, conflicts_with = "stalls")]
    api: Option<String>,
    /// Show only the requests for this topic
    #[arg(long, value_name = "NAME", conflicts_with_all = ["since_start", "stalls"])]
    topic: Option<String>,
    /// Show only the requests of this user
    #[arg(long, value_name = "NAME", conflicts_with_all = ["since_start", "stalls"])]
    user: Option<String>,
    /// Time that each table covers
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration_ms)]
    interval: u64,
    /// Stop after this time [default: run until Ctrl-C]
    #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
    duration: Option<u64>,
    /// Print one table of all requests since the broker started
    #[arg(long, conflicts_with_all = ["interval", "duration", "record"])]
    since_start: bool,
    /// List the slowest requests of the last ten minutes, with their stages and the background I/O at the device
    #[arg(long, conflicts_with_all = ["interval", "duration", "record", "since_start"])]
    slowest: bool,
    /// List the stalls of the last ten minutes: periods in which a shard served no request
    #[arg(long, conflicts_with_all = ["interval", "duration", "record", "since_start", "slowest"])]
    stalls: bool,
    /// Also write an HdrHistogram log (V2) for `ringlog latency plot`, tagged by API and stage
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    #[command(flatten)]
    connect: ConnectArgs,
}

fn api_name(text: &str) -> Result<String, String> {
    let known = (0..=FAILOVER_SLOT).map(slot_name).find(|name| name.eq_ignore_ascii_case(text));
    known
        .map(String::from)
        .ok_or_else(|| "no API has this name; try Produce, Fetch or '(replica)'".to_owned())
}

#[derive(Args, Debug)]
pub(super) struct HttpToken {
    /// File with the HTTP port's token, without which enforced ACLs hide names from other hosts
    #[arg(long, value_name = "FILE", env = "RINGLOG_HTTP_TOKEN_FILE")]
    http_token_file: Option<PathBuf>,
}

impl HttpToken {
    pub fn read(&self) -> Result<Option<Secret>, Failure> {
        self.http_token_file.as_deref().map(secret::from_file).transpose().map_err(Failure::failed)
    }
}

#[derive(Debug, Clone)]
pub(super) struct HttpAddress {
    pub address: String,
    pub is_https: bool,
}

pub(super) fn http_address(text: &str) -> Result<HttpAddress, String> {
    let secure = text.strip_prefix("https://");
    let address = secure.or(text.strip_prefix("http://")).unwrap_or(text);
    Ok(HttpAddress { address: units::address(address.trim_end_matches('/'))?, is_https: secure.is_some() })
}

/// Watches a broker, or draws what was recorded.
pub fn run(args: &LatencyArgs) -> Result<(), Failure> {
    match &args.command {
        Some(LatencyCommand::Plot(plot)) => plot::run(plot),
        None => watch(&args.watch),
    }
}

impl WatchArgs {
    fn source(&self) -> Result<Source, Failure> {
        let (api, user, topic) = (self.api.clone(), self.user.clone(), self.topic.clone());
        let query = Query { api, user, topic, ..Query::default() };
        let names_cluster = !self.connect.bootstrap.is_empty() || self.node.is_some() || query.is_filtered();
        let port = if names_cluster && self.http.is_none() {
            Port::Client {
                client: Box::new(
                    self.connect.client()?.with_timeout(self.connect.timeout.min(describe::WAIT_MS)),
                ),
                node: self.node,
            }
        } else {
            let default = || HttpAddress { address: DEFAULT_HTTP.to_owned(), is_https: false };
            let HttpAddress { address, is_https } = self.http.clone().unwrap_or_else(default);
            Port::Http {
                address,
                tls: self.connect.security.http.resolve(is_https)?,
                token: self.token.read()?,
            }
        };
        Ok(Source::new(port, query))
    }
}

fn watch(args: &WatchArgs) -> Result<(), Failure> {
    let (mut source, as_json) = (args.source()?, args.connect.json);
    if args.slowest {
        return show::slowest(&source.totals()?, as_json);
    }
    if args.stalls {
        return show::stalls(&source.totals()?, as_json);
    }
    if !args.since_start {
        return follow(args, source);
    }
    let totals = source.totals()?.into_iter().map(|mut report| {
        // Only the latest stalls are known.
        report.requests.executors.iter_mut().for_each(|executor| executor.stalls.clear());
        Difference { round: 0, duration_ms: report.requests.uptime_ms, report }
    });
    show::interval(&Interval::sum(&totals.collect::<Vec<_>>()), as_json, false)
}

/// Shows and records one interval after the other.
fn follow(args: &WatchArgs, mut source: Source) -> Result<(), Failure> {
    source.differences()?;
    let (mut out, mut serializer) = (hdr::create(args.record.as_deref())?, V2DeflateSerializer::new());
    let mut log = hdr::begin(&mut out, &mut serializer, "ringlog latency: request latency by API and stage")?;
    hdr::write_workload(
        &mut log,
        &format!("Requests served by {}", brokers_text(source.nodes().into_iter())),
    )?;
    let (stop, mut at_ms) = (Stop::install()?, 0);
    let end_ms = args.duration.map_or(u64::MAX, |duration| monotonic_ms() + duration);
    // Brokers count users and topics by whole seconds.
    let interval_ms =
        if args.user.is_some() || args.topic.is_some() { args.interval.max(1_000) } else { args.interval };
    let repeats = args.duration.is_none_or(|duration| duration > interval_ms);
    while !stop.asked() && monotonic_ms() < end_ms {
        let (due_ms, mut differences) = ((monotonic_ms() + interval_ms).min(end_ms), Vec::new());
        loop {
            let continues = stop.sleep(due_ms.saturating_sub(monotonic_ms()).min(POLL_MS_MAX));
            differences.extend(source.differences()?);
            if !continues || monotonic_ms() >= due_ms {
                break;
            }
        }
        let interval = Interval::explained(&differences, args.api.as_deref());
        record::write(&mut log, &interval.requests, at_ms, interval.duration_ms)?;
        record::write_io(&mut log, &interval.io, at_ms, interval.duration_ms)?;
        show::interval(&interval, args.connect.json, repeats)?;
        at_ms += interval.duration_ms;
    }
    drop(log);
    out.flush().map_err(hdr::failed)
}

#[cfg(test)]
mod tests {
    use ringlog_machine::base::latency::Stage;

    #[test]
    fn the_document_says_the_same_of_each_stage() {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/operating/latency.md");
        let text = std::fs::read_to_string(path).expect("the document is there");
        for stage in Stage::ALL {
            let row = format!("| `{}` | {} |", stage.name(), stage.what());
            assert!(text.lines().any(|line| line == row), "{row} is missing in docs/operating/latency.md");
        }
    }
}
