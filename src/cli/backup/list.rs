//! `ringlog backup list`.

use chrono::{DateTime, SecondsFormat};
use clap::Args;
use indicatif::HumanBytes;
use ringlog_transfer::backup::catalog::PointInfo;
use ringlog_transfer::backup::list::List;
use serde_json::{Value, json};

use crate::store::StoreArgs;
use ringlog_client::failure::Failure;
use ringlog_client::output::{Table, print_json, print_line};
use ringlog_client::transfer::{self, Endpoints};
use ringlog_platform::objects::Access;

#[derive(Args, Debug)]
pub(super) struct ListArgs {
    /// Print only JSON on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) fn run(args: &ListArgs) -> Result<(), Failure> {
    let store = args.store.open(Access::Read)?;
    let url = store.url().to_owned();
    let catalog =
        transfer::run(&mut List::default(), Endpoints { store: Some(store), ..Endpoints::default() })?;
    let is_unfinished = catalog.roots().count() > catalog.points.len();
    if args.json {
        let points: Vec<Value> = catalog.points.iter().map(to_json).collect();
        return print_json(
            &json!({"cluster_id": catalog.cluster_id, "points": points, "unfinished": is_unfinished}),
        );
    }
    print_line(&format!("{url}: backup of cluster {}", catalog.cluster_id))?;
    let mut table = Table::new(&["POINT", "TIME", "TOPICS", "PARTITIONS", "SIZE", "ATOMIC"]);
    for point in &catalog.points {
        table.row(vec![
            point.id.to_string(),
            time(point),
            point.topics.to_string(),
            point.partitions.to_string(),
            HumanBytes(point.bytes).to_string(),
            if point.is_atomic { "yes" } else { "no" }.to_owned(),
        ]);
    }
    table.print()?;
    if is_unfinished {
        print_line("a backup is running or was interrupted; `ringlog backup create` continues it")?;
    }
    Ok(())
}

/// It has milliseconds, so that `ringlog restore --at` selects this point and not the one before.
fn time(point: &PointInfo) -> String {
    let time = DateTime::from_timestamp_millis(point.time_ms);
    time.map_or_else(|| point.time_ms.to_string(), |time| time.to_rfc3339_opts(SecondsFormat::Millis, true))
}

fn to_json(point: &PointInfo) -> Value {
    json!({
        "point": point.id,
        "time": time(point),
        "time_ms": point.time_ms,
        "atomic": point.is_atomic,
        "topics": point.topics,
        "partitions": point.partitions,
        "bytes": point.bytes,
    })
}
