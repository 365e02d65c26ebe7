//! A consumer that is behind, on a drive whose limit keeps it from catching up.

use crate::is_available;
use ringlog_test_support::meter::Limits;
use ringlog_tests::broker::{Broker, Start, eventually};
use ringlog_tests::cli::{Running, run};
use ringlog_tests::drive::disk::{Disk, Image, Survivors};
use ringlog_tests::drive::mount::{Cache, Mount, XFS};

const LIMITS: Limits = Limits { bytes_per_s: 8_000_000, operations_per_s: 8_000, latency_ns: 200_000 };
/// Of 1 KiB each.
const BACKLOG_RECORDS: i64 = 40_000;
const NOTICE: &str = "Producers are paying for a backlog";

fn start(mount: &Mount) -> Broker {
    let broker = Start::new(&mount.data_dir()).shards(1).set("ringlog.cache.backlog.bytes", 0).ready();
    mount.set_broker(Some(broker.pid()));
    broker
}

fn bench(broker: &Broker, options: &str) -> Running {
    let command = format!("bench {options} --topic t --connections 1");
    broker.cli_started(&command.split(' ').collect::<Vec<_>>())
}

fn produce(broker: &Broker, mb_per_s: u32) -> Running {
    bench(broker, &format!("produce --partitions 1 --rate {mb_per_s}MB/s --warmup 0s --duration 240s"))
}

fn shows_notice(broker: &Broker) -> bool {
    run(&["latency", "--http", &broker.http, "--duration=300ms"]).done().out.contains(NOTICE)
}

#[test]
fn latency_says_when_producers_pay_for_a_backlog() {
    if !is_available(XFS) {
        return;
    }
    let disk = Disk::new(Image::zeroed(), Survivors::All, 0);
    let mount = Mount::metered(&disk, XFS, XFS.mkfs, Cache::None).unwrap();
    let broker = start(&mount);
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    let filler = produce(&broker, 20);
    eventually("there is a backlog", || client.list_offset("t", 0, -1).2 >= BACKLOG_RECORDS);
    drop(filler);
    broker.stop();

    mount.set_limits(Some(LIMITS));
    let broker = start(&mount);
    let _producer = produce(&broker, 5);
    assert!(!shows_notice(&broker));
    let consumer = bench(&broker, "consume");
    eventually("the consumer has debt", || shows_notice(&broker));
    drop(consumer);
    eventually("the debt has ended", || !shows_notice(&broker));
    mount.set_broker(None);
}
