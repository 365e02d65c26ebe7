//! All replicas of a broker move to its other directory and back, with those of the transaction coordinator.

use super::{Load, PAUSE, assert_holds, wait_progress};
use crate::replication::values;
use crate::transactions::producer::Producer;
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::client::Client;
use ringlog_tests::files::files;
use ringlog_tests::ports::free_address;
use ringlog_tests::requests::Resource;
use ringlog_tests::writer::Writer;
use std::collections::BTreeMap;
use std::path::Path;

const SEGMENT: (&str, &str) = ("segment.bytes", "1048576");
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const RECORD_BYTES: usize = 32 << 10;
const BACKLOG_RECORDS: usize = 100;
const KEYS: usize = 5;

/// Starts a move of every replica.
fn begin_moves(client: &mut Client, target: &Path) {
    for (name, partition) in client.log_dirs().into_values().flat_map(|dir| dir.replicas.into_keys()) {
        assert_eq!(client.alter_log_dir(&name, partition, target), 0, "{name}-{partition}");
    }
}

#[track_caller]
fn wait_empty(client: &mut Client, source: &Path) {
    eventually("all replicas have moved", || client.log_dirs()[source].replicas.is_empty());
    eventually("their source is deleted", || files(&source.join("topics"), "log").is_empty());
}

/// Commits the even numbers and aborts the odd ones.
fn transactions(mut client: Client) -> Load {
    let mut producer = Producer::init(&mut client, "load");
    Load::start(move |step, _| {
        producer.write(&mut client, 0, &step.to_string());
        producer.end(&mut client, step % 2 == 0);
        true
    })
}

/// Each value begins with its offset. The key of offset 0 is never overwritten.
fn updates(mut client: Client, first: usize) -> Load {
    Load::start(move |step, _| {
        let offset = first + step;
        let mut value = offset.to_be_bytes().to_vec();
        value.resize(RECORD_BYTES, 0);
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(wall_ms(), Some(&key(offset).to_be_bytes()), Some(&value), &[]);
        assert_eq!(client.produce("compacted", 0, batch.build(0, -1).into()), (0, offset as i64));
        true
    })
}

fn key(offset: usize) -> usize {
    if offset == 0 { KEYS } else { offset % KEYS }
}

fn kept_offsets(client: &mut Client) -> Vec<usize> {
    let values = values(&client.read_all("compacted", 0, 0));
    values.iter().map(|value| usize::from_be_bytes(value[..8].try_into().unwrap())).collect()
}

/// What the broker has acknowledged.
#[derive(Default)]
struct History {
    committed: Vec<String>,
    updates: usize,
}

impl History {
    /// Moves everything to `away` and back under load. The clients of this function tolerate no storage error.
    fn round_trip(&mut self, broker: &Broker, writer: &Load, back: &Path, away: &Path) {
        let (mut client, mut consumer) = (broker.client(), broker.client());
        let backlog = Load::start(move |_, _| {
            assert_holds(&mut consumer, "backlog", 0, BACKLOG_RECORDS);
            std::thread::sleep(4 * PAUSE);
            true
        });
        let loads = [transactions(broker.client()), updates(broker.client(), self.updates), backlog];
        for (source, target) in [(back, away), (away, back)] {
            wait_progress(loads.iter().chain([writer]));
            begin_moves(&mut client, target);
            wait_empty(&mut client, source);
        }
        let after_moves = self.updates + loads[1].steps() + 1;
        eventually("compaction resumes", || {
            std::thread::sleep(10 * PAUSE);
            kept_offsets(&mut client)[1] > after_moves
        });
        wait_progress(loads.iter().chain([writer]));
        let [transactions, updates, _] = loads.map(Load::finish);
        self.committed.extend((0..transactions).step_by(2).map(|step| step.to_string()));
        self.updates += updates;
    }

    #[track_caller]
    fn check(&self, broker: &Broker) {
        eventually("the committed records are visible", || {
            let out =
                broker.cli(&["consume", "t", "--exit-at-end", "--isolation", "read_committed"]).done().out;
            let found: Vec<String> = out.lines().map(str::to_owned).collect();
            assert!(self.committed.starts_with(&found), "{found:?} instead of {:?}", self.committed);
            found == self.committed
        });
        let last = |offsets: Vec<usize>| BTreeMap::from_iter(offsets.into_iter().map(|at| (key(at), at)));
        assert_eq!(last(kept_offsets(&mut broker.client())), last((0..self.updates).collect()));
    }
}

#[test]
fn replicas_move_there_and_back_under_load_and_through_a_kill() {
    let (dirs, address) = ([folder(), folder()], [free_address()]);
    let [first, second] = dirs.each_ref().map(|dir| dir.path());
    let start = |shards| {
        let start = Start::new(first).data_dir(second).shards(shards).args(&["--listen", &address[0]]);
        let start = start.set("transaction.state.log.num.partitions", 2).set("log.cleaner.backoff.ms", 100);
        start.set("ringlog.balance.mode", "off").set("wal.max.bytes", 32 << 20).ready()
    };
    let broker = start(2);
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    client.create_topic("backlog", 1, &[SEGMENT]);
    client.create_topic(
        "compacted",
        1,
        &[SEGMENT, ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")],
    );
    let mut writer = Writer::new(&address, "backlog", 0).padding_to(RECORD_BYTES);
    (0..BACKLOG_RECORDS).for_each(|_| assert!(writer.write(|| false)));
    let writer = Load::writing(writer.padding_to(0));
    let mut history = History::default();
    history.round_trip(&broker, &writer, first, second);

    let mut open = Producer::init(&mut client, "open");
    open.write(&mut client, 0, "open");
    assert_eq!(client.alter(Resource::Broker, "", &[(RATE, Some("20000"))]), 0);
    assert_eq!(client.alter_log_dir("backlog", 0, second), 0);
    eventually("the copy has begun", || client.log_dirs()[second].future.values().any(|bytes| *bytes > 0));
    begin_moves(&mut client, second);
    broker.kill();

    // The moves continue, and the backlog is now read from the disk.
    let broker = start(1);
    let mut client = broker.client();
    assert_eq!(client.alter(Resource::Broker, "", &[(RATE, None)]), 0);
    wait_empty(&mut client, first);
    history.check(&broker);
    history.committed.push("open".to_owned());
    history.round_trip(&broker, &writer, second, first);
    open.end(&mut client, true);
    history.check(&broker);
    assert_holds(&mut client, "backlog", 0, BACKLOG_RECORDS + writer.finish());
    broker.stop();
    let _ =
        run(&["check", "--data-dir", first.to_str().unwrap(), "--data-dir", second.to_str().unwrap()]).done();
}
