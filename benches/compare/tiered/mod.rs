//! The steps of `--tiered`, and their tables. Each step runs its own rounds.

use std::iter;

use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_platform::clock::{monotonic_ns, wall_ms};
use ringlog_tests::client::Client;
use ringlog_tests::requests::{self, Resource};

use crate::Outcome;
use crate::compaction::set;
use crate::feature_page::{pair, sections};
use crate::generator::{Topic, number};
use crate::moves::{connect, move_to};
use crate::object_server::{ObjectServer, Records};
use crate::probe::Probe;
use crate::process::{memory_mib, seconds_since, wait_until};
use crate::results::Results;
use crate::run::Turn;
use crate::server::{Layout, Server};
use crate::timeline::{Recording, merge, print_p99, quantile_ms};

const TIERED: (&str, &str) = ("remote.storage.enable", "true");
const PARTITIONS: i32 = 4;
const LOAD_SECONDS: f64 = 9.0;
const HISTORY_BYTES: f64 = 3e9;
const TAIL_BYTES: f64 = 2e8;
const READ_BYTES: f64 = 2e9;
/// The size of a long history, relative to a short one.
const FACTOR: usize = 100;
/// The special timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// Produce p99 of a tiered topic against that of an untiered one on the same broker.
pub fn produce(turn: &mut Turn) -> Outcome<()> {
    let (setup, store, probe) =
        (turn.setup, ObjectServer::start(Records::Discard)?, Probe::start(turn.setup)?);
    // Objects fill in less than this interval, so it only uploads the rest after a load.
    let server = start(turn, &store, Layout::Observed, 4_000)?;
    let (plain, tiered) = (Topic::new(&server, "plain"), Topic::new(&server, "tiered"));
    plain.create_on_first_broker(PARTITIONS, &[])?;
    tiered.create_on_first_broker(PARTITIONS, &[TIERED])?;
    let p99_ms = |topic: &Topic| -> Outcome<f64> {
        server.await_idle()?;
        probe.await_quiet()?;
        let (lead_s, seconds) = (setup.scale.brief(2.0), setup.scale.timed(LOAD_SECONDS));
        let intervals = Recording::start(topic, &setup.scale.foreground(), lead_s, seconds)?.finish()?.1;
        if setup.args.headline.verbose {
            print_p99(&topic.name, &intervals, |_| true);
        }
        Ok(quantile_ms(&merge(&intervals)?, 0.99))
    };
    p99_ms(&tiered)?;
    for round in 1..=setup.args.rounds {
        turn.round = round;
        await_archived(&tiered, PARTITIONS)?;
        let uploading = p99_ms(&tiered)?;
        turn.record(
            "lag",
            "mb",
            unarchived(&mut connect(&server), &tiered, PARTITIONS) as f64 * 1024.0 / 1e6,
        );
        await_archived(&tiered, PARTITIONS)?;
        turn.record_pair_in("uploading", p99_ms(&plain)?, uploading);
    }
    // The outage comes last, so that no round has to wait for its backlog.
    store.set_down(true);
    for round in 1..=setup.args.rounds {
        turn.round = round;
        turn.record_pair_in("outage", p99_ms(&plain)?, p99_ms(&tiered)?);
    }
    if setup.args.headline.verbose { server.print_slowest() } else { Ok(()) }
}

/// Moves two partitions with equal tails between two brokers. Until its first move, each has its history on disk too.
pub fn moves(turn: &mut Turn) -> Outcome<()> {
    let (scale, store) = (&turn.setup.scale, ObjectServer::start(Records::Discard)?);
    let server = start(turn, &store, Layout::Uncached { brokers: 2, shards: 1 }, 1_000)?;
    let topics = ["short", "long"].map(|name| Topic::new(&server, name));
    for (topic, bytes) in topics.iter().zip([HISTORY_BYTES / FACTOR as f64, HISTORY_BYTES]) {
        topic.create_on_first_broker(1, &[TIERED])?;
        topic.fill(1, scale.sized(bytes))?;
        await_archived(topic, 1)?;
        set(&server, Resource::Topic, &topic.name, "remote.log.copy.disable", "true")?;
        topic.fill(1, scale.sized(TAIL_BYTES))?;
    }
    for round in 1..=turn.setup.args.rounds {
        turn.round = round;
        let seconds = |topic: &Topic| -> Outcome<f64> {
            server.await_idle()?;
            let began_ns = monotonic_ns();
            move_to(topic, 1, round as i32 % 2 + 1)?;
            Ok(seconds_since(began_ns))
        };
        turn.record_pair(seconds(&topics[0])?, seconds(&topics[1])?);
    }
    Ok(())
}

/// One consumer reads partitions that are only in the store.
pub fn read(turn: &mut Turn, partitions: i32) -> Outcome<()> {
    let store = ObjectServer::start(Records::Keep)?;
    let mut server = start(turn, &store, Layout::Uncached { brokers: 1, shards: 1 }, 6_000)?;
    let topic = Topic::existing(&server, "archived");
    topic.create_on_first_broker(partitions, &[TIERED])?;
    topic.fill(partitions, turn.setup.scale.sized(READ_BYTES))?;
    await_archived(&topic, partitions)?;
    set(&server, Resource::Topic, &topic.name, "local.retention.ms", "1")?;
    let mut client = connect(&server);
    wait_until("the local logs are empty", || {
        let mut sum = |timestamp| sum_of_offsets(&mut client, &topic, partitions, timestamp);
        Ok(sum(EARLIEST_LOCAL) == sum(LATEST))
    })?;
    for round in 1..=turn.setup.args.rounds {
        turn.round = round;
        server.await_idle()?;
        // Empties the cache.
        server.restart_killed()?;
        server.await_idle()?;
        let raw_mb_per_s = store.raw_mb_per_s()?;
        let consumed = Topic::existing(&server, "archived").run("consume --passes 1 --connections 1")?;
        turn.record_pair(raw_mb_per_s, number(&consumed, "mb_per_s")?);
        turn.record_own("downloaded", store.take_downloaded() / number(&consumed, "bytes")?);
    }
    Ok(())
}

/// Restarts two brokers that have the same records, in one object per partition and in many.
pub fn restart(turn: &mut Turn) -> Outcome<()> {
    let (partitions, batches) = if turn.setup.scale.is_full { (20, FACTOR) } else { (2, 2) };
    let batch = requests::batch(&[b"value"], wall_ms(), None);
    let prepare = |objects: usize| -> Outcome<(Server, ObjectServer)> {
        let store = ObjectServer::start(Records::Keep)?;
        let interval_ms = if objects == 1 { 2_000 } else { 1 };
        let server = start(turn, &store, Layout::Uncached { brokers: 1, shards: 1 }, interval_ms)?;
        let topic = Topic::new(&server, "objects");
        topic.create_on_first_broker(partitions, &[TIERED])?;
        for _ in 0..objects {
            topic.send(partitions, iter::repeat_n(batch.clone(), partitions as usize * batches / objects))?;
            await_archived(&topic, partitions)?;
        }
        Ok((server, store))
    };
    let (mut few, mut many) = (prepare(1)?, prepare(batches)?);
    for round in 1..=turn.setup.args.rounds {
        turn.round = round;
        for server in [&mut few.0, &mut many.0] {
            server.restart_killed()?;
            server.await_idle()?;
        }
        turn.record_pair(few.0.start_ms, many.0.start_ms);
        turn.record_pair_in(
            "memory",
            memory_mib(&few.0.pids, "VmRSS:")?,
            memory_mib(&many.0.pids, "VmRSS:")?,
        );
    }
    Ok(())
}

fn start(turn: &Turn, store: &ObjectServer, layout: Layout, upload_interval_ms: u64) -> Outcome<Server> {
    let mut setup = turn.setup.clone();
    setup.args.set.extend(store.settings());
    setup.args.set.push("ringlog.balance.mode=off".to_owned());
    setup.args.set.push("ringlog.balance.disk.max.percent=100".to_owned());
    setup.args.set.push(format!("ringlog.remote.upload.interval.ms={upload_interval_ms}"));
    Server::start(&setup, turn.peer, layout)
}

fn await_archived(topic: &Topic, partitions: i32) -> Outcome<()> {
    let mut client = connect(topic.server);
    wait_until("all records are archived", || Ok(unarchived(&mut client, topic, partitions) == 0))
}

/// The number of records that wait for their upload.
fn unarchived(client: &mut Client, topic: &Topic, partitions: i32) -> i64 {
    let mut sum = |timestamp| sum_of_offsets(client, topic, partitions, timestamp);
    sum(LATEST) - sum(LATEST_TIERED) - i64::from(partitions)
}

fn sum_of_offsets(client: &mut Client, topic: &Topic, partitions: i32, timestamp: i64) -> i64 {
    let partition =
        |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(timestamp);
    let wanted = ListOffsetsTopic::default()
        .with_name(requests::topic(&topic.name))
        .with_partitions((0..partitions).map(partition).collect());
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![wanted]);
    client.call(&request, 9).topics[0].partitions.iter().map(|found| found.offset).sum()
}

/// All sections with figures.
pub fn tables(results: &Results) -> String {
    let (topics, history) = (pair("untiered", "tiered"), pair("short history", "100 times the history"));
    let objects = pair("few objects", "100 times the objects");
    let read =
        [&pair("raw GETs", "consumer")[..], &[("downloaded", "bytes downloaded per byte served")]].concat();
    sections(
        results,
        &[
            ("Produce p99 while uploading, ms", "uploading", &topics),
            ("Upload lag at the end of that load", "lag", &[("mb", "MB")]),
            ("Produce p99 during an outage, ms", "outage", &topics),
            ("Moving a partition, s", "move", &history),
            ("Reading one archived partition, MB/s", "read", &read),
            ("Reading 100 archived partitions, MB/s", "read-many", &read),
            ("Start, ms", "restart", &objects),
            ("Memory after a start, MiB", "memory", &objects),
        ],
    )
}
