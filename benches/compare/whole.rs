//! Rows that are about the whole broker: partitions that nobody uses, the first write to each of many, a reader of old records
//! beside the newest ones, and a start after a kill.

use std::fs;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use ringlog::clock::monotonic_ns;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{produce, produced, record};

use super::peers::{Peer, PeerKind, RINGLOG};
use super::rows::{Scale, delete_topic, generate, generator, settle, words};
use super::{Figures, Outcome};

/// A row of the whole broker.
type Run = fn(&mut Peer, &Scale) -> Outcome<Figures>;

/// Those of a warm broker. The last one leaves its records.
pub const ROWS: [(&str, Run); 4] = [
    ("first-writes", first_writes),
    ("generator", generator_check),
    ("cold-reader", cold_reader),
    ("restart", restart),
];

/// Partitions that one request writes to.
const TOGETHER: usize = 500;
/// Version of Produce that writes to them.
const PRODUCE: i16 = 8;
/// What the disk gives is forgotten so often, while old records are read.
const FORGET_EACH: Duration = Duration::from_millis(500);

fn create(peer: &Peer, topic: &str, partitions: i32) -> Outcome<()> {
    let status = Command::new(RINGLOG)
        .args(["topic", "create", topic, "--partitions", &partitions.to_string()])
        .args(["--bootstrap", &peer.bootstrap, "--timeout", "120s"])
        .stdout(Stdio::null())
        .status()?;
    if status.success() { Ok(()) } else { Err(format!("cannot create topic {topic}: {status}").into()) }
}

/// What partitions cost that nobody uses: memory of each, and CPU of all.
pub fn partitions(peer: &Peer, scale: &Scale) -> Outcome<Figures> {
    let before = peer.memory_mib("VmRSS:")?;
    let count = scale.idle_partitions.0;
    create(peer, "unused", count)?;
    thread::sleep(Duration::from_secs(1));
    let memory = (peer.memory_mib("VmRSS:")? - before) * 1024.0 / f64::from(count);
    let idle = peer.idle_percent(scale.idle_s)?;
    delete_topic(peer, "unused")?;
    Ok(vec![("memory_kib_each", memory), ("idle_cpu_percent_of_core", idle)])
}

/// Many partitions are created, and a record is acknowledged on each. Kafka takes a minute for every few thousand.
fn first_writes(peer: &mut Peer, scale: &Scale) -> Outcome<Figures> {
    if peer.kind != PeerKind::Ringlog {
        return Ok(Vec::new());
    }
    let began = monotonic_ns();
    let count = scale.idle_partitions.1;
    create(peer, "fresh", count)?;
    let mut client = Client::connect(&peer.bootstrap);
    let mut missing: Vec<i32> = (0..count).collect();
    while !missing.is_empty() {
        let mut refused = Vec::new();
        for some in missing.chunks(TOGETHER) {
            let parts: Vec<_> = some.iter().map(|at| ("fresh", *at, record(b"first"))).collect();
            let answers = produced(&client.call(&produce(-1, &parts), PRODUCE));
            refused.extend(some.iter().zip(answers).filter(|(_, (error, _))| *error != 0).map(|(at, _)| *at));
        }
        missing = refused;
    }
    let took = (monotonic_ns() - began) as f64 / 1e9;
    delete_topic(peer, "fresh")?;
    Ok(vec![("seconds", took)])
}

/// Records a second of both generators.
const CHECKED_RATE: u64 = 5_000;

/// Whether `ringlog bench` finds what Kafka's own ProducerPerformance does, at a rate that leaves both of them time. Asked of
/// Kafka, for then its tools are here.
fn generator_check(peer: &mut Peer, scale: &Scale) -> Outcome<Figures> {
    if peer.kind != PeerKind::Kafka {
        return Ok(Vec::new());
    }
    // As many again before them, while Java compiles.
    let warmup = CHECKED_RATE * scale.seconds;
    let records = 2 * warmup;
    let text = format!(
        "ProducerPerformance --topic checked --record-size 1024 --num-records {records} --warmup-records {warmup} --throughput {CHECKED_RATE} \
         --producer-props bootstrap.servers={} acks=all linger.ms=0",
        peer.bootstrap
    );
    create(peer, "checked", 4)?;
    let printed = peer.java_tool(&text.split_whitespace().collect::<Vec<_>>())?;
    // 30000 records sent, 4999.2 records/sec (4.88 MB/sec), 0.63 ms avg latency, .., 1 ms 50th, 1 ms 95th, 4 ms 99th, ..
    let last = printed
        .lines()
        .rfind(|line| line.contains("99.9th"))
        .ok_or("ProducerPerformance printed no result")?;
    let number = |unit: &str| -> Outcome<f64> {
        let part = last
            .split(", ")
            .find(|part| part.contains(unit))
            .ok_or_else(|| format!("no {unit} in {last}"))?;
        Ok(part.split(' ').next().unwrap_or_default().parse()?)
    };
    let options = format!(
        "produce --topic checked --rate {CHECKED_RATE}/s --records-per-request 1 --duration {0}s --warmup {0}s",
        scale.seconds
    );
    let found = generate(peer, &words(&options))?;
    delete_topic(peer, "checked")?;
    let ours = |name: &str| found[name].as_f64().ok_or_else(|| format!("no {name} in {found}"));
    Ok(vec![
        ("records_per_s", ours("records_per_s")?),
        ("java_records_per_s", number("records/sec")?),
        ("p50_us", ours("p50_us")?),
        ("java_p50_us", number("50th")? * 1e3),
        ("p99_us", ours("p99_us")?),
        ("java_p99_us", number("99th")? * 1e3),
    ])
}

/// End-to-end latency at the tail, alone and beside a consumer that reads old records from the disk as fast as it can.
fn cold_reader(peer: &mut Peer, scale: &Scale) -> Outcome<Figures> {
    let seconds = scale.seconds;
    let run = |text: String| generate(peer, &words(&text));
    let tail = || {
        let rate = scale.half_rate;
        let found = run(format!("e2e --topic tail --rate {rate} --duration {seconds}s --warmup 1s"))?;
        found["p99_us"].as_f64().ok_or_else(|| format!("no `p99_us` in {found}").into())
    };
    run(format!("produce --topic old --rate max --duration {seconds}s --warmup 0s"))?;
    settle(peer)?;
    let alone: f64 = tail()?;
    let options = ["consume", "--topic", "old", "--passes", "1000"].map(str::to_owned);
    let mut reader = generator(peer, &options).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let is_over = AtomicBool::new(false);
    let beside: Outcome<f64> = thread::scope(|scope| {
        scope.spawn(|| {
            // The small form leaves the machine alone.
            while peer.settles && !is_over.load(Ordering::Relaxed) {
                // Without the right to do so, what was read once is in memory.
                let _ = fs::write("/proc/sys/vm/drop_caches", "1");
                thread::sleep(FORGET_EACH);
            }
        });
        let found = tail();
        is_over.store(true, Ordering::Relaxed);
        found
    });
    reader.kill()?;
    reader.wait()?;
    ["old", "tail"].iter().try_for_each(|topic| delete_topic(peer, topic))?;
    let beside = beside?;
    Ok(vec![("p99_us", alone), ("p99_beside_us", beside), ("ratio", beside / alone)])
}

/// Time from the start until clients are served, over some gigabytes and after a kill.
fn restart(peer: &mut Peer, scale: &Scale) -> Outcome<Figures> {
    let mut written = 0.0;
    while written < scale.restart_bytes {
        let options = "produce --topic kept --rate max --duration 5s --warmup 0s";
        let found = generate(peer, &words(options))?;
        written += found["bytes"].as_f64().ok_or("`ringlog bench` reported no byte count")?;
    }
    Ok(vec![("ready_ms", peer.restart_killed()?)])
}
