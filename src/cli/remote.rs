//! `ringlog remote`.

mod take_over;

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use serde_json::{Value, json};

use super::store::BucketArgs;
use ringlog_api::describe_archive::{DescribeArchiveRequest, Described};
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::ClientError;
use ringlog_client::kafka::{Client, TopicInfo, caps};
use ringlog_client::output::{counted, print_json, print_line};
use ringlog_client::transfer::{self, Endpoints};
use ringlog_platform::objects::Access;
use ringlog_transfer::backup::archives::{Check, Checked};
use ringlog_transfer::backup::verify::PROBLEMS_MAX;

/// How often a partition is checked if its leader keeps replacing the manifest before it is read.
const ATTEMPTS_MAX: usize = 50;

#[derive(Args, Debug)]
pub(super) struct RemoteArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Check that the store has all archived records of a tiered topic
    Verify(VerifyArgs),
    /// Make this cluster the owner of its archives, after a quorum recovery or a start from a snapshot
    TakeOver(take_over::TakeOverArgs),
}

#[derive(Args, Debug)]
struct VerifyArgs {
    /// Topic name
    topic: String,
    /// Also download every object and check its checksums
    #[arg(long)]
    deep: bool,
    /// The store, which this command reads itself [default: a broker's URL, endpoint, region and addressing]
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    #[command(flatten)]
    bucket: BucketArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) fn run(args: &RemoteArgs) -> Result<(), Failure> {
    match &args.command {
        Command::Verify(args) => run_verify(args),
        Command::TakeOver(args) => take_over::run(args),
    }
}

fn run_verify(args: &VerifyArgs) -> Result<(), Failure> {
    let archives = verify(args)?;
    let printed =
        if args.connect.json { print_json(&to_json(args, &archives)) } else { print(args, &archives) };
    match archives.iter().filter(|archive| !archive.damage.is_empty()).count() {
        0 => printed,
        damaged => Err(Failure::failed(format!(
            "the archive is damaged in {} (check that this is the brokers' store; then replace the objects from a \
             copy, or give up their offsets with `ringlog topic trim`)",
            counted(damaged, "partition")
        ))),
    }
}

fn verify(args: &VerifyArgs) -> Result<Vec<Checked>, Failure> {
    let mut client = args.connect.client()?;
    let topic = client.topic(&args.topic, false)?;
    let described = describe(&mut client, &topic, None)?;
    if described.pointers.is_empty() {
        return Err(Failure::failed(format!("topic `{}` is not tiered", topic.name)));
    }
    let (url, bucket) = match (&args.url, &described.store) {
        (Some(url), _) => (url, args.bucket.clone()),
        (None, Some(store)) => (&store.url, args.bucket.clone().or_as_in(store)),
        (None, None) => return Err(Failure::failed("this broker has no store (name it with --url)")),
    };
    let (mut due, mut done) = (BTreeSet::from_iter(described.pointers.keys().copied()), BTreeMap::new());
    for _ in 0..ATTEMPTS_MAX {
        let endpoints = Endpoints { store: Some(bucket.open(url, Access::Read)?), ..Endpoints::default() };
        let mut before = archives(&mut client, &topic)?;
        let wanted = std::mem::take(&mut due).iter().filter_map(|index| before.remove(index)).collect();
        let checked = transfer::run(&mut Check::new(wanted, args.deep), endpoints)?;
        let after = archives(&mut client, &topic)?;
        for mut archive in checked {
            let index = archive.prefix.partition;
            if after.get(&index).is_some_and(|it| it.prefix == archive.prefix && archive.reconcile(it)) {
                done.insert(index, archive);
            } else {
                due.insert(index);
            }
        }
        if due.is_empty() {
            return Ok(done.into_values().collect());
        }
    }
    Err(Failure::failed(
        "the archive changes faster than it can be read (run the command closer to the store)",
    ))
}

/// The archives that are not empty. A leader may delete objects before other brokers have the pointer that allows it.
fn archives(client: &mut Client, topic: &TopicInfo) -> Result<BTreeMap<i32, Checked>, Failure> {
    let mut pointers = client.retry(|client| describe(client, topic, None))?.pointers;
    let nodes: BTreeSet<i32> =
        topic.partitions.iter().map(|it| it.leader).filter(|node| *node >= 0).collect();
    for (_, described) in
        client.on_each(&Vec::from_iter(nodes), |client, node| describe(client, topic, Some(node)))
    {
        if let Ok(Described { pointers: own, leaders, .. }) = described {
            pointers.extend(own.into_iter().filter(|(index, _)| leaders.contains_key(index)));
        }
    }
    let archives =
        pointers.into_iter().filter_map(|(index, it)| Some((index, Checked::of(topic.id, index, &it?)?)));
    Ok(archives.collect())
}

/// Reads all pages from one broker, or from any.
fn describe(client: &mut Client, topic: &TopicInfo, node: Option<i32>) -> Result<Described, ClientError> {
    let mut all = Described { next_partition: Some(0), ..Described::default() };
    while let Some(first_partition) = all.next_partition {
        let request = DescribeArchiveRequest { topic: Some(topic.name.clone()), first_partition };
        let response = match node {
            Some(node) => client.call_node(node, &request, caps::ANY)?,
            None => client.call_any(&request, caps::ANY)?,
        };
        let page = *response.0.map_err(|error| ClientError::Kafka {
            code: error.code,
            what: format!("the archive of topic `{}`", topic.name),
            message: Some(error.message),
        })?;
        all.pointers.extend(page.pointers);
        all.leaders.extend(page.leaders);
        (all.store, all.next_partition) = (page.store, page.next_partition);
    }
    Ok(all)
}

fn print(args: &VerifyArgs, archives: &[Checked]) -> Result<(), Failure> {
    let problems =
        archives.iter().flat_map(|it| it.damage.iter().map(move |damage| (it.prefix.partition, damage)));
    for (index, damage) in problems.clone().take(PROBLEMS_MAX) {
        let (first, last) = (damage.offsets.start, damage.offsets.end - 1);
        print_line(&format!("{}-{index}, offsets {first} to {last}: {}", args.topic, damage.message))?;
    }
    match problems.count() {
        0 => print_line(&format!(
            "verified the {} of {} ({}) in {}",
            if args.deep { "checksums" } else { "sizes" },
            counted(archives.iter().map(|archive| archive.objects).sum::<u64>(), "object"),
            HumanBytes(archives.iter().map(|archive| archive.bytes).sum()),
            counted(archives.len(), "partition"),
        )),
        1..=PROBLEMS_MAX => Ok(()),
        count => print_line(&format!("--json shows all {count} problems")),
    }
}

fn to_json(args: &VerifyArgs, archives: &[Checked]) -> Value {
    let partitions = archives.iter().map(|archive| {
        let problems = archive.damage.iter().map(
            |it| json!({"start_offset": it.offsets.start, "end_offset": it.offsets.end, "message": it.message}),
        );
        json!({
            "partition": archive.prefix.partition,
            "start_offset": archive.start,
            "end_offset": archive.manifest.end,
            "objects": archive.objects,
            "bytes": archive.bytes,
            "problems": problems.collect::<Value>(),
        })
    });
    json!({"topic": args.topic, "deep": args.deep, "partitions": partitions.collect::<Value>()})
}
