//! The steps of `--directories`, and their tables.

use std::path::PathBuf;
use std::time::Duration;

use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use ringlog_platform::clock::monotonic_ns;
use ringlog_tests::client::Client;
use ringlog_tests::small_disk::SmallDisk;
use ringlog_tests::{loop_device, requests};

use crate::feature_page::{self, pair};
use crate::generator::{Topic, number};
use crate::moves::connect;
use crate::probe::Probe;
use crate::process::{poll_until, poll_within, seconds_since};
use crate::results::Results;
use crate::run::Turn;
use crate::server::Server;
use crate::throttle::Throttle;
use crate::timeline::{Recording, merge, print_p99, quantile_ms, timing};
use crate::{Outcome, disk};

/// Four drives together must stay well below what the real disk under them can write.
const DRIVE_BYTES_PER_S: u64 = 20_000_000;
const SATURATING_LOAD: &str = "produce --partitions 8 --connections 8 --in-flight 16 --batch-bytes 256KiB";
const MOVED_BYTES: f64 = 1e9;
const PARTITIONS: i32 = 4;
const LOAD_SECONDS_MAX: f64 = 330.0;
/// Two partitions move at a time while all grow. At the least rate, 1.5 times the producers', that takes about 220 s.
const MOVE_TIME_MAX: Duration = Duration::from_secs(300);

fn start_on_drives(turn: &Turn, shards: usize, count: usize) -> Outcome<(Vec<SmallDisk>, Server)> {
    let drives = (0..count).map(|_| disk::drive(turn.setup.data_dir())).collect::<Outcome<Vec<_>>>()?;
    let server = Server::start_on(turn.setup, shards, drives.iter().map(SmallDisk::mount_point).collect())?;
    Ok((drives, server))
}

/// Saturated produce on one rate-limited drive, and on four.
pub fn scaling(turn: &mut Turn, shards: usize) -> Outcome<()> {
    let rate_on = |count: usize| -> Outcome<f64> {
        let (_drives, server) = start_on_drives(turn, shards, count)?;
        let _throttle = Throttle::apply(server.pids[0], &server.log_dirs, DRIVE_BYTES_PER_S)?;
        let timing = timing(turn.setup.scale.timed(8.0), turn.setup.scale.timed(12.0));
        number(&Topic::new(&server, "load").run(&format!("{SATURATING_LOAD} {timing}"))?, "mb_per_s")
    };
    let (one, four) = (rate_on(1)?, rate_on(4)?);
    turn.record_pair(one, four);
    Ok(())
}

/// Produce latency while the written partitions move to another directory of the same disk.
pub fn moving(turn: &mut Turn) -> Outcome<()> {
    let (setup, scale) = (turn.setup, &turn.setup.scale);
    let probe = Probe::start(setup)?;
    let parent = tempfile::tempdir_in(setup.data_dir().canonicalize()?)?;
    let paths: [PathBuf; 2] = ["a", "b"].map(|name| parent.path().join(name));
    let server = Server::start_on(setup, 1, paths.to_vec())?;
    let [source, target] = paths.map(|path| path.display().to_string());
    let (topic, mut client) = (Topic::new(&server, "load"), connect(&server));
    topic.create(PARTITIONS, &[])?;
    move_topic(&mut client, &topic.name, &source)?;
    topic.fill(PARTITIONS, scale.sized(MOVED_BYTES))?;
    server.settle()?;
    probe.await_quiet()?;
    let record = |seconds: f64| Recording::start(&topic, &scale.foreground(), scale.brief(1.0), seconds);
    let before = record(scale.timed(8.0))?.finish()?.1;
    let (load, began_ns) = (record(LOAD_SECONDS_MAX)?, monotonic_ns());
    let bytes = move_topic(&mut client, &topic.name, &target)?;
    turn.record_own("mb_per_s", bytes as f64 / 1e6 / seconds_since(began_ns));
    let during = load.stop()?;
    if setup.args.headline.verbose {
        print_p99("undisturbed", &before, |_| true);
        print_p99("during the move", &during, |_| true);
        server.print_slowest()?;
    }
    turn.record_own("max_ms", quantile_ms(&merge(&during)?, 1.0));
    turn.record_pair(quantile_ms(&merge(&before)?, 0.99), quantile_ms(&merge(&during)?, 0.99));
    Ok(())
}

/// Returns the topic's size once it is in `path`. The broker has no other topic.
fn move_topic(client: &mut Client, name: &str, path: &str) -> Outcome<i64> {
    let topic = AlterReplicaLogDirTopic::default()
        .with_name(requests::topic(name))
        .with_partitions((0..PARTITIONS).collect());
    let directory = AlterReplicaLogDir::default().with_path(path.to_owned().into()).with_topics(vec![topic]);
    let response = client.call(&AlterReplicaLogDirsRequest::default().with_dirs(vec![directory]), 2);
    if response.results.iter().flat_map(|topic| &topic.partitions).any(|result| result.error_code != 0) {
        return Err(format!("the move was refused: {response:?}").into());
    }
    let mut sizes: Vec<i64> = Vec::new();
    poll_within("the replicas have moved", Duration::from_millis(250), MOVE_TIME_MAX, || {
        let directories = client.call(&DescribeLogDirsRequest::default().with_topics(None), 4).results;
        let topics =
            directories.iter().filter(|found| *found.log_dir == *path).flat_map(|found| &found.topics);
        let current = topics.flat_map(|topic| &topic.partitions).filter(|replica| !replica.is_future_key);
        sizes = current.map(|replica| replica.partition_size).collect();
        Ok(sizes.len() == PARTITIONS as usize)
    })?;
    Ok(sizes.iter().sum())
}

/// The time until a loaded broker is ready again: after SIGKILL, and after one of four drives has failed.
pub fn failure(turn: &mut Turn) -> Outcome<()> {
    let scale = &turn.setup.scale;
    let outage_ms = |has_failure: bool| -> Outcome<f64> {
        let (drives, mut server) = start_on_drives(turn, 1, 4)?;
        let load = Recording::start(
            &Topic::new(&server, "load"),
            &scale.foreground(),
            scale.brief(3.0),
            LOAD_SECONDS_MAX,
        )?;
        let failing = has_failure.then(|| loop_device::fail(&drives[3].device())).transpose()?;
        let began_ns = monotonic_ns();
        poll_until("the broker has exited", Duration::from_millis(1), || {
            Ok(!has_failure || server.has_exited())
        })?;
        server.kill()?;
        drop(load);
        server.launch()?;
        let outage_ms = seconds_since(began_ns) * 1e3;
        drop(failing);
        Ok(outage_ms)
    };
    let (killed, failed) = (outage_ms(false)?, outage_ms(true)?);
    turn.record_pair(killed, failed);
    Ok(())
}

/// All sections with figures.
pub fn tables(results: &Results) -> String {
    let scaling = pair("one drive, MB/s", "four drives, MB/s");
    let details = [("max_ms", "slowest request, ms"), ("mb_per_s", "final size by time, MB/s")];
    let moving = [&pair("produce p99 before, ms", "produce p99 during, ms")[..], &details].concat();
    let failure = pair("after SIGKILL, ms", "after a drive has failed, ms");
    let sections: [(_, _, &[_]); 4] = [
        ("Rate-limited drives, one shard", "one-shard", &scaling),
        ("Rate-limited drives, two shards", "two-shards", &scaling),
        ("A move between directories", "move", &moving),
        ("Time until the broker is ready", "failure", &failure),
    ];
    feature_page::sections(results, &sections)
}
