//! `ringlog backup create`.

use clap::Args;
use indicatif::HumanBytes;
use ringlog_platform::units::duration_ms;
use ringlog_transfer::backup::create::{Create, Created, Limits, Options};
use serde_json::json;

use crate::store::StoreArgs;
use ringlog_client::failure::Failure;
use ringlog_client::output::{counted, print_json, print_line, warn};
use ringlog_client::transfer::{self, Endpoints, TopicArgs};
use ringlog_client::{ConnectArgs, units};
use ringlog_platform::objects::Access;

/// The most partitions that a warning names.
const NAMED_MAX: usize = 10;

#[derive(Args, Debug)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    topics: TopicArgs,
    /// Keep running, and add a restore point at this interval
    #[arg(long, value_name = "DURATION", value_parser = interval_ms)]
    every: Option<u64>,
    /// Then delete the restore points that are older than this, such as 30d or 6mo
    #[arg(long, value_name = "AGE", value_parser = units::age_ms)]
    keep: Option<u64>,
    /// Accept a restore point that is not atomic, if partitions stay unavailable or are being imported
    #[arg(long)]
    allow_partial: bool,
    /// Copy everything again, so that the new restore point needs no earlier object
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) fn run(args: &CreateArgs) -> Result<(), Failure> {
    let mut machine = Create::new(Options {
        selection: args.topics.selection()?,
        every_ms: args.every,
        keep_ms: args.keep,
        allow_partial: args.allow_partial,
        is_full: args.full,
        limits: Limits::default(),
    });
    let store = Some(args.store.open(Access::Create)?);
    let endpoints = Endpoints { source: Some(args.connect.client()?), store, ..Endpoints::default() };
    transfer::run_with(&mut machine, endpoints, |machine| {
        std::iter::from_fn(|| machine.poll_created())
            .try_for_each(|created| print(&created, args.connect.json))
    })
}

fn interval_ms(text: &str) -> Result<u64, String> {
    match duration_ms(text)? {
        0 => Err("the interval must be above 0; use a value like 5m".to_owned()),
        ms => Ok(ms),
    }
}

fn print(created: &Created, is_json: bool) -> Result<(), Failure> {
    let Created { point, copied_bytes, uploaded_bytes, stale_partitions: stale } = created;
    if !stale.is_empty() {
        let (count, names) =
            (counted(stale.len(), "partition"), stale[..stale.len().min(NAMED_MAX)].join(", "));
        let more = if stale.len() > NAMED_MAX { ", ..." } else { "" };
        warn(format!("restore point {} may lack records of {count}: {names}{more}", point.id));
    }
    if is_json {
        return print_json(&json!({
            "point": point.id,
            "time_ms": point.time_ms,
            "atomic": point.is_atomic,
            "topics": point.topics,
            "partitions": point.partitions,
            "bytes": point.bytes,
            "copied_bytes": copied_bytes,
            "uploaded_bytes": uploaded_bytes,
            "stale_partitions": stale,
        }));
    }
    print_line(&format!(
        "created restore point {}{}: {}, {}, {}; uploaded {}",
        point.id,
        if point.is_atomic { "" } else { " (not atomic)" },
        counted(point.topics, "topic"),
        counted(point.partitions, "partition"),
        HumanBytes(point.bytes),
        HumanBytes(*uploaded_bytes),
    ))
}
