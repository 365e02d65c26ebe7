//! `ringlog restore`.

use chrono::DateTime;
use clap::Args;
use indicatif::HumanBytes;
use serde_json::{Value, json};
use uuid::Uuid;

use super::store::StoreArgs;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::output::{Table, counted, print_json, print_line};
use ringlog_client::transfer::{self, Endpoints, TopicArgs};
use ringlog_client::units::{self, Position};
use ringlog_platform::clock::wall_ms;
use ringlog_platform::objects::Access;
use ringlog_transfer::restore::{At, Limits, Options, Restore, Restored};

/// Options of `ringlog restore`.
#[derive(Args, Debug)]
pub(super) struct RestoreArgs {
    /// Restore the last point at or before this time: 2026-01-31T12:00:00Z, @MILLISECONDS or @-1h [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = time_ms)]
    at: Option<i64>,
    /// Restore the point with this id, which `ringlog backup list` shows
    #[arg(long, value_name = "ID", conflicts_with = "at")]
    point: Option<u64>,
    /// Restore tiered topics from a lost cluster's ringlog.remote.url, instead of from a backup
    #[arg(long, conflicts_with_all = ["at", "point", "groups"])]
    from_archive: bool,
    /// Restore only the archive with this id [default: the newest of each topic]
    #[arg(long, value_name = "ID", requires = "from_archive")]
    archive: Option<Uuid>,
    /// If a partition's archive lacks objects, restore its longest intact range
    #[arg(long, requires = "from_archive")]
    allow_partial: bool,
    #[command(flatten)]
    topics: TopicArgs,
    /// Restore the one selected topic under this name
    #[arg(long = "as", value_name = "NAME", requires = "topics")]
    rename: Option<String>,
    /// With --topic, also restore the groups' offsets in those topics
    #[arg(long)]
    groups: bool,
    /// Override a setting of the restored topics, such as retention.ms=-1; repeatable
    #[arg(long = "config", value_name = "NAME=VALUE", value_parser = units::name_value)]
    configs: Vec<(String, String)>,
    /// Number of replicas per partition [default: as in the backup, but at most the number of running brokers]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Restore even if retention will then delete some of the records
    #[arg(long)]
    allow_expiry: bool,
    /// Do not restore users, quotas and ACLs; --topic implies this
    #[arg(long)]
    skip_security: bool,
    /// Run the checks and show what would be restored, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) fn run(args: &RestoreArgs) -> Result<(), Failure> {
    let point = args.point.map(At::Point).or(args.at.map(At::Time)).unwrap_or_default();
    let mut restore = Restore::new(Options {
        at: if args.from_archive { At::Archives } else { point },
        archive: args.archive,
        allow_partial: args.allow_partial,
        selection: args.topics.selection()?,
        rename: args.rename.clone(),
        groups: args.groups,
        settings: args.configs.iter().cloned().collect(),
        replication_factor: args.replication_factor,
        allow_expiry: args.allow_expiry,
        skip_security: args.skip_security,
        dry_run: args.dry_run,
        limits: Limits::default(),
    });
    let store = Some(args.store.open(Access::Read)?);
    let endpoints = Endpoints { store, destination: Some(args.connect.client()?), source: None };
    let restored = transfer::run(&mut restore, endpoints)?;
    for acl in &restored.skipped_acls {
        ringlog_client::output::warn(format!(
            "skipped an ACL that matches no client, or that a missing role's denial would limit: {acl}"
        ));
    }
    if args.connect.json {
        print_json(&document(&restored, args.dry_run))
    } else {
        print(&restored, args.dry_run)
    }
}

fn time_ms(text: &str) -> Result<i64, String> {
    match units::position(text) {
        Ok(Position::Time(ms)) => Ok(ms),
        Ok(Position::Ago(ms)) => Ok(wall_ms().saturating_sub(ms)),
        Err(error) if text.starts_with("@-") => Err(error),
        _ => Err("use a time with its zone like 2026-01-31T12:00:00Z, @MILLISECONDS or @-1h; for an id, use --point".into()),
    }
}

fn document(restored: &Restored, dry_run: bool) -> Value {
    let topics = restored.topics.iter().map(|topic| {
        json!({
            "name": topic.name,
            "source": topic.source,
            "partitions": topic.partitions,
            "bytes": topic.bytes,
            "state": topic.state,
        })
    });
    json!({
        "point": restored.point,
        "time_ms": restored.time_ms,
        "atomic": restored.is_atomic,
        "dry_run": dry_run,
        "topics": topics.collect::<Value>(),
        "copied_bytes": restored.copied_bytes,
        "abort_markers": restored.abort_markers,
        "groups": restored.groups,
        "users": restored.users,
        "quotas": restored.quotas,
        "acls": restored.acls,
        "roles": restored.roles,
        "skipped_acls": restored.skipped_acls,
    })
}

fn print(restored: &Restored, dry_run: bool) -> Result<(), Failure> {
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "SIZE", "STATE"]);
    for topic in &restored.topics {
        let size = HumanBytes(topic.bytes).to_string();
        table.row(vec![topic.name.clone(), topic.partitions.to_string(), size, topic.state.to_owned()]);
    }
    table.print()?;
    let topics = restored.topics.iter().filter(|topic| topic.state != "unchanged").count();
    let others = [
        (restored.groups, "group"),
        (restored.users, "user"),
        (restored.quotas, "quota"),
        (restored.roles, "role"),
        (restored.acls, "ACL"),
    ];
    let mut counts = vec![counted(topics, "topic")];
    counts
        .extend(others.into_iter().filter(|(count, _)| *count > 0).map(|(count, noun)| counted(count, noun)));
    let verb = if dry_run { "would restore" } else { "restored" };
    let time = DateTime::from_timestamp_millis(restored.time_ms).unwrap_or_default();
    let source =
        if restored.point == 0 { "the archives".to_owned() } else { format!("point {}", restored.point) };
    print_line(&format!("{verb} {source} of {time:?}: {}", counts.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_keeps_its_milliseconds_and_a_bare_number_is_refused() {
        assert_eq!(["1970-01-01T00:00:01.250Z", "@7"].map(time_ms), [Ok(1_250), Ok(7)]);
        assert!(time_ms("7").unwrap_err().contains("--point"));
    }
}
