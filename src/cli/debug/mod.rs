//! `ringlog debug bundle`: an archive for bug reports, without secrets or records.
//!
//! | file | what it does |
//! |---|---|
//! | `collection` | runs the collectors in parallel, within limits of time and size |
//! | `cluster` | the collectors that call brokers |
//! | `host` | the collectors that read this host |

mod cluster;
mod collection;
mod host;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use sirocco::{Format, deflate};

use super::latency::{HttpAddress, HttpToken, http_address};
use collection::{Collection, pretty};
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::output::{counted, print_json, print_line, warn};
use ringlog_client::stop::Stop;
use ringlog_platform::clock::{monotonic_ms, wall_ms};
use ringlog_server::telemetry::get::get;

const EXAMPLES: &str = "\
Examples:
  ringlog debug bundle
  ringlog debug bundle --http 127.0.0.1:9640 --data-dir /var/lib/ringlog";

const MODE: u32 = 0o600;

/// Options of `ringlog debug`.
#[derive(Args, Debug)]
pub(super) struct DebugArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: DebugCommand,
}

#[derive(Subcommand, Debug)]
enum DebugCommand {
    /// Write the state of a cluster to a .tar.gz file within --timeout, without secrets or records
    Bundle(BundleArgs),
}

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
struct BundleArgs {
    /// File to create [default: ringlog-debug-SECONDS.tar.gz]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Add the metrics from these HTTP ports
    #[arg(long, value_name = "[https://]HOST:PORT,...", value_delimiter = ',', value_parser = http_address)]
    http: Vec<HttpAddress>,
    #[command(flatten)]
    token: HttpToken,
    /// Add this host's checks and journal, and the file sizes in this directory; repeatable
    #[arg(long, value_name = "DIR")]
    data_dir: Vec<PathBuf>,
    /// The systemd unit whose journal is added
    #[arg(long, value_name = "UNIT", default_value = "ringlog", requires = "data_dir")]
    unit: String,
}

pub(super) fn run(
    DebugArgs { connect, command: DebugCommand::Bundle(args) }: &DebugArgs,
) -> Result<(), Failure> {
    // One silent broker must leave time for the others, and collecting must leave time for writing.
    let (call_ms, collect_ms) = (connect.timeout / 6, connect.timeout / 3 * 2);
    let target = cluster::Target::resolve(connect, call_ms)?;
    let tls = match args.http.iter().any(|http| http.is_https) {
        true => connect.security.http.resolve(true)?,
        false => None,
    };
    let token = if args.http.is_empty() { None } else { args.token.read()? };
    let (stop, created_ms) = (Stop::install()?, wall_ms());
    let name = format!("ringlog-debug-{}", created_ms / 1000);
    let path = args.output.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let unwritable =
        |error| Failure::failed(format!("cannot write {}: {error}; choose another --output", path.display()));
    let file = File::options().write(true).create_new(true).mode(MODE).open(&path).map_err(unwritable)?;

    let (collection, deadline_ms) = (Collection::default(), monotonic_ms() + collect_ms);
    cluster::start(&collection, target);
    for HttpAddress { address, is_https } in args.http.clone() {
        let (tls, token) = (tls.clone().filter(|_| is_https), token.clone());
        let name =
            format!("metrics/{}.txt", address.replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-"));
        collection
            .start(&name, move |out| out.append(&get(&address, "/metrics", call_ms, tls, token.as_ref())?));
    }
    if !args.data_dir.is_empty() {
        host::start(&collection, &args.data_dir, &args.unit);
    }
    let (mut files, failures) = collection.finish(|| stop.asked() || monotonic_ms() >= deadline_ms);

    failures.iter().for_each(|(name, error)| warn(format_args!("{name}: {error}")));
    let manifest = json!({
        "version": ringlog_platform::version::get(),
        "created_ms": created_ms,
        "files": files.iter().map(|(name, _)| name.as_str()).collect::<Value>(),
        "failures": failures.iter().map(|(name, error)| json!({ "file": name, "error": error })).collect::<Value>(),
    });
    let written = if files.is_empty() {
        Err(Failure::failed("nothing was collected; for a stopped broker, add --data-dir"))
    } else {
        files.insert(0, ("manifest.json".to_owned(), pretty(&manifest)));
        write_archive(file, Path::new(&name), created_ms, &files).map_err(unwritable)
    };
    written.inspect_err(|_| _ = fs::remove_file(&path))?;
    if connect.json {
        return print_json(&json!({ "path": path.display().to_string(), "manifest": manifest }));
    }
    let (files, failures) = (counted(files.len(), "file"), counted(failures.len(), "failure"));
    print_line(&format!("wrote {}: {files}, {failures}", path.display()))
}

fn write_archive(
    file: File,
    directory: &Path,
    created_ms: i64,
    files: &[(String, Vec<u8>)],
) -> io::Result<()> {
    let mut archive = tar::Builder::new(deflate::Writer::new(Format::Gzip, deflate::Level::FASTEST, file));
    for (name, contents) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(contents.len() as u64);
        header.set_mode(MODE);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(created_ms.unsigned_abs() / 1000);
        archive.append_data(&mut header, directory.join(name), &contents[..])?;
    }
    archive.into_inner()?.finish().map(drop)
}
