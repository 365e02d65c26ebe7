//! `ringlog latency`: where the time of a running broker's requests goes, stage by stage; and pictures of it.

mod describe;
pub(crate) mod plot;
mod record;
mod show;

pub(super) use describe::describe;

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use clap::{Args, Subcommand};
use hdrhistogram::serialization::V2DeflateSerializer;

use ringlog_client::failure::Failure;
use ringlog_client::hdr;
use ringlog_client::secret;
use ringlog_client::security::HttpSecurityArgs;
use ringlog_client::stop::Stop;
use ringlog_client::units;
use ringlog_machine::cluster::security::Secret;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::units::duration_ms;
use ringlog_server::telemetry::get::get;
use ringlog_server::telemetry::io::LatencyReport;

/// How long a broker may take to answer.
const ANSWER_MS: u64 = 5_000;
/// Ctrl-C is looked for so often.
const LOOK_MS: u64 = 50;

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
    /// Address of the broker's HTTP server; https:// connects with TLS
    #[arg(long, value_name = "[https://]HOST:PORT", default_value = "127.0.0.1:9640", value_parser = http_address)]
    http: HttpAddress,
    #[command(flatten)]
    token: HttpToken,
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
    /// Print JSON instead of tables, one document per interval
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    security: HttpSecurityArgs,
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

fn ask(
    address: &str,
    tls: Option<&Arc<rustls::ClientConfig>>,
    token: Option<&Secret>,
) -> Result<LatencyReport, Failure> {
    let body = get(address, "/latency", ANSWER_MS, tls.cloned(), token).map_err(|why| {
        Failure::failed(format!(
            "{why}; check that the broker is running and that --http is the address of its HTTP server, with https:// if it uses TLS"
        ))
    })?;
    serde_json::from_slice(&body).map_err(|error| {
        Failure::failed(format!("cannot parse the /latency response of {address}: {error}; check that --http is a Ringlog broker of this version"))
    })
}

fn watch(args: &WatchArgs) -> Result<(), Failure> {
    let tls = args.security.resolve(args.http.is_https)?;
    let token = args.token.read()?;
    let mut before = ask(&args.http.address, tls.as_ref(), token.as_ref())?;
    if args.slowest {
        return show::slowest(&before, args.json);
    }
    if args.stalls {
        return show::stalls(&before.requests, args.json);
    }
    if args.since_start {
        // Of those only the last are known.
        before.requests.executors.iter_mut().for_each(|one| one.stalls.clear());
        return show::interval(&before, before.requests.uptime_ms, args.json, false);
    }
    let (mut out, mut serializer) = (hdr::create(args.record.as_deref())?, V2DeflateSerializer::new());
    let mut log = hdr::begin(&mut out, &mut serializer, "ringlog latency: request latency by API and stage")?;
    hdr::write_workload(&mut log, &format!("Requests served by broker {}", before.requests.node_id))?;
    let began_ms = before.requests.uptime_ms;
    let stop = Stop::install()?;
    let end_ms = args.duration.map_or(u64::MAX, |duration| monotonic_ms() + duration);
    while !stop.asked() && monotonic_ms() < end_ms {
        let due_ms = (monotonic_ms() + args.interval.max(LOOK_MS)).min(end_ms);
        while !stop.asked() && monotonic_ms() < due_ms {
            thread::sleep(Duration::from_millis(LOOK_MS.min(due_ms - monotonic_ms().min(due_ms))));
        }
        let now = ask(&args.http.address, tls.as_ref(), token.as_ref())?;
        let new = now.since(&before);
        let took_ms = now.requests.uptime_ms.saturating_sub(before.requests.uptime_ms).max(1);
        let at_ms = now.requests.uptime_ms.saturating_sub(began_ms + took_ms);
        record::write(&mut log, &new.requests, at_ms, took_ms)?;
        record::write_io(&mut log, &new.io, at_ms, took_ms)?;
        show::interval(
            &new,
            took_ms,
            args.json,
            args.duration.is_none_or(|duration| duration > args.interval),
        )?;
        before = now;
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
