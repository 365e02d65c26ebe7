//! Which thread pays for a broker's new memory, and how much of it an idle broker has.

use super::{CACHE, MIB, TOTAL};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::requests::record;

const PAGE_BYTES: u64 = 4 << 10;

/// Without huge pages, each fault stands for one small page.
fn start(data: &std::path::Path, shards: usize) -> Broker {
    let mut start = Start::new(data).shards(shards).set(TOTAL, 4096 * MIB).set(CACHE, 128 * MIB);
    start.command().env("MIMALLOC_ALLOW_THP", "0");
    start.ready()
}

/// The new memory that the threads with this prefix have touched.
fn touched_bytes(broker: &Broker, prefix: &str) -> u64 {
    let faults = |task: std::io::Result<std::fs::DirEntry>| {
        let stat = std::fs::read_to_string(task.ok()?.path().join("stat")).ok()?;
        let (name, fields) = stat.split_once(" (")?.1.rsplit_once(") ")?;
        fields.split(' ').nth(7).filter(|_| name.starts_with(prefix))?.parse::<u64>().ok()
    };
    std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().filter_map(faults).sum::<u64>()
        * PAGE_BYTES
}

#[test]
fn a_shard_does_not_fault_in_the_memory_for_records() {
    const PARTITIONS: i32 = 100;
    let data = folder();
    let broker = start(data.path(), 1);
    let mut client = broker.client();
    client.create_topic("t", PARTITIONS, &[]);
    let (batch, before) = (record(&vec![7; 200_000]), touched_bytes(&broker, "shard"));
    for n in 0..5 * PARTITIONS {
        assert_eq!(client.produce("t", n % PARTITIONS, batch.clone()).0, 0);
    }
    let touched = touched_bytes(&broker, "shard") - before;
    assert!(touched < 25 * MIB, "the shard has touched {touched} bytes for 100 MB of records");
    broker.stop();
}

#[test]
fn an_idle_shard_has_a_small_reserve() {
    let data = folder();
    let broker = start(data.path(), 3);
    eventually("the reserves are filled", || touched_bytes(&broker, "heap") >= 24 * MIB);
    broker.client().create_topic("t", 3, &[]);
    assert!(touched_bytes(&broker, "heap") < 36 * MIB);
    broker.stop();
}
