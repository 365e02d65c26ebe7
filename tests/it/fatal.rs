//! A disk that begins to fail under load: the broker ends with exit status 1 and one line, nothing was acknowledged
//! that was not durable, and on a whole disk the next start has all that was acknowledged. A request that
//! the kernel cancels is no such failure.

use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use ringlog_tests::broker::{Broker, Start, binary};
use ringlog_tests::client::{Client, decode, frame, read_frame};
use ringlog_tests::loop_device;
use ringlog_tests::requests::{KEPT_FROM, PRODUCE, batch, produce, produced};
use ringlog_tests::rng::Rng;
use ringlog_tests::small_disk::{SmallDisk, with_small_disk};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::mpsc::{self, Sender};

const PARTITIONS: i32 = 4;
/// Requests that a writer has on their way.
const AHEAD: usize = 8;
const ROUNDS: usize = 3;

fn start(disk: &SmallDisk) -> Broker {
    let start = Start::new(&disk.data()).set("wal.max.bytes", 32 << 20);
    start.set("ringlog.memory.bytes", 16 << 20).ready()
}

/// The record that a writer sends as its n-th in a round.
fn sent(round: usize, writer: i32, n: usize) -> Bytes {
    let mut rng = Rng::new((round * 1000 + writer as usize) as u64 * 1_000_000 + n as u64);
    let size = 10 + rng.below(3000);
    batch(&[&rng.bytes(size)], 1_700_000_000_000, None)
}

/// Writes to one partition until the connection ends; gives the offset of each record that was acknowledged.
fn write(mut client: Client, round: usize, writer: i32, told: &Sender<()>) -> Vec<i64> {
    let acks = if writer % 2 == 0 { -1 } else { 1 };
    let mut acknowledged = Vec::new();
    for n in 0.. {
        let request = produce(acks, &[("t", writer, sent(round, writer, n))]);
        if client.send_raw(&frame(&request, PRODUCE, 1)).is_err() {
            break;
        }
        if n < AHEAD {
            continue;
        }
        let Ok(answer) = read_frame(&mut client.stream) else { break };
        let (error, offset) = produced(&decode::<ProduceRequest>(answer, PRODUCE).1)[0];
        // What is not acknowledged does not count; nothing behind it was sent by a producer that keeps an order.
        if error != 0 {
            break;
        }
        acknowledged.push(offset);
        let _ = told.send(());
    }
    // What was answered before the end counts, also where sending failed first.
    while let Ok(answer) = read_frame(&mut client.stream) {
        let (error, offset) = produced(&decode::<ProduceRequest>(answer, PRODUCE).1)[0];
        if error != 0 {
            break;
        }
        acknowledged.push(offset);
    }
    acknowledged
}

/// One life: load, and in the midst of it the disk fails. Gives what was acknowledged to each writer.
fn live(disk: &SmallDisk, broker: Broker, round: usize, rng: &mut Rng) -> Vec<Vec<i64>> {
    let mut broker = broker;
    let (tell, told) = mpsc::channel();
    let writers: Vec<_> = (0..PARTITIONS)
        .map(|writer| {
            let (client, tell) = (broker.client(), tell.clone());
            std::thread::spawn(move || write(client, round, writer, &tell))
        })
        .collect();
    drop(tell);
    for _ in 0..100 + rng.below(1000) {
        told.recv().expect("writers write until the disk fails");
    }
    let lines = broker.stderr().lines().count();
    let failing = loop_device::fail(&disk.device()).unwrap();
    broker.wait_stderr("ringlog: fatal: ", 1);
    drop(failing);
    assert_eq!(broker.wait().code(), Some(1), "{}", broker.stderr());
    let errors = broker.stderr();
    let last: Vec<&str> = errors.lines().skip(lines).collect();
    assert!(last.len() == 1 && last[0].starts_with("ringlog: fatal: "), "one line is due: {errors}");
    writers.into_iter().map(|writer| writer.join().unwrap()).collect()
}

#[test]
fn a_disk_that_fails_ends_the_broker_and_takes_nothing() {
    with_small_disk(|disk| {
        let mut rng = Rng::from_env("fatal");
        let mut history: Vec<Vec<Vec<i64>>> = Vec::new();
        for round in 0..=ROUNDS {
            let broker = start(disk);
            let mut client = broker.client();
            if round == 0 {
                client.create_topic("t", PARTITIONS, &[("retention.ms", "-1")]);
            }
            for (round, writers) in history.iter().enumerate() {
                for (writer, offsets) in (0..).zip(writers) {
                    let Some(first) = offsets.first() else { continue };
                    let stored = client.read_all("t", writer, *first);
                    assert!(stored.len() >= offsets.len(), "of {} records {}", offsets.len(), stored.len());
                    for (n, (offset, found)) in offsets.iter().zip(stored).enumerate() {
                        let due = sent(round, writer, n);
                        let is_it = found.base == *offset && found.bytes[KEPT_FROM..] == due[KEPT_FROM..];
                        assert!(is_it, "{writer}: record {n} at {offset} is another one");
                    }
                }
            }
            if round == ROUNDS {
                broker.stop();
            } else {
                history.push(live(disk, broker, round, &mut rng));
                disk.mount_again();
            }
        }
    });
}

/// Runs a command as a user to whom task limits apply.
fn unprivileged(command: &mut Command) -> &mut Command {
    const NOBODY: u32 = 65_534;
    if ringlog_platform::owner::user() == 0 { command.uid(NOBODY).gid(NOBODY) } else { command }
}

/// At a task limit the kernel cannot start an io_uring worker, and cancels the requests that need one.
#[test]
fn a_cancelled_request_is_not_a_failed_disk() {
    let place = tempfile::tempdir_in("/var/tmp").unwrap();
    std::fs::set_permissions(place.path(), PermissionsExt::from_mode(0o777)).unwrap();
    let copy = place.path().join("ringlog");
    // Not by this process: a child of another test could inherit the open file, and the copy could then not be run.
    assert!(Command::new("cp").arg(binary()).arg(&copy).status().unwrap().success());
    let start = || {
        let mut start = Start::with_binary(&copy, &place.path().join("data")).shards(1);
        unprivileged(start.command());
        start.ready()
    };
    let broker = start();
    let limit = ["--nproc=1", "--pid", &broker.pid().to_string()];
    assert!(unprivileged(Command::new("prlimit").args(limit)).status().unwrap().success());
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    (0..3).for_each(|n| assert_eq!(client.produce("t", 0, sent(0, 0, n)), (0, n as i64)));
    broker.kill();
    let broker = start();
    let stored = broker.client().read_all("t", 0, 0);
    assert_eq!(stored.len(), 3);
    assert!((0..3).all(|n| stored[n].bytes[KEPT_FROM..] == sent(0, 0, n)[KEPT_FROM..]));
    broker.stop();
}
