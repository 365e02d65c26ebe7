//! The steps that are one run of the generator. Each has a row of the same name.

use super::generator::{Topic, number};
use super::peers::Peer;
use super::run::{Setup, Turn};
use super::server::Server;
use super::throttle::Throttle;
use super::{Outcome, disk, warm};

/// Rows at a fixed rate, in which a broker may fall behind.
pub const FIXED_RATE: [&str; 2] = ["produce-open-loop", "end-to-end"];
/// Rows that also report the bytes written to the device.
const WITH_DEVICE_BYTES: [&str; 3] = ["produce-64k", "produce-64k-deep", "produce-900k"];
const LIMITED: &str = "produce-900k-limited";
const WIDE: &str = "produce-1000-partitions";

/// A load, with records of 1 KiB.
pub struct Shape {
    pub connections: usize,
    pub partitions: i32,
    /// The generator's subcommand and other options.
    options: String,
    /// The fields of its JSON that are recorded.
    metrics: &'static [&'static str],
}

/// The rate of a row in [`FIXED_RATE`].
pub fn rate(setup: &Setup) -> &'static str {
    if setup.args.replicated { setup.scale.low_rate } else { setup.scale.rate }
}

/// The load of a row, if it is one of this module's.
pub fn shape(row: &str, setup: &Setup) -> Option<Shape> {
    const CLOSED: &[&str] = &["broker_cpu_s_per_gb", "mb_per_s", "p99_us"];
    const OPEN: &[&str] = &["p50_us", "p99_us", "p999_us", "mb_per_s", "errors"];
    const SMALL: &[&str] = &["requests_per_s", "broker_cpu_us_per_request", "p99_us"];
    let scale = &setup.scale;
    let per_connection = if setup.args.replicated { 3 } else { 2 };
    let fixed = (2, 2 * per_connection);
    let by_cores = (scale.connections(), scale.connections() as i32 * per_connection);
    let at_rate = |command: &str| format!("{command} --batch-bytes 64KiB --rate {}", rate(setup));
    let produce = |options: &str| format!("produce {options}");
    let ((connections, partitions), options, metrics): (_, _, &[&str]) = match row {
        "produce-64k" => (by_cores, produce("--batch-bytes 64KiB --in-flight 4"), CLOSED),
        "produce-64k-deep" => (fixed, produce("--batch-bytes 64KiB --in-flight 32"), CLOSED),
        "produce-900k" => (fixed, produce("--batch-bytes 900KiB --in-flight 2"), CLOSED),
        LIMITED => (fixed, produce("--batch-bytes 900KiB --in-flight 2"), &["mb_per_s"]),
        "produce-one-record" => (by_cores, produce("--records-per-request 1 --in-flight 64"), SMALL),
        "produce-one-in-flight" => {
            ((1, 1), produce("--records-per-request 1 --in-flight 1"), &["p50_us", "p99_us"])
        }
        "produce-open-loop" => (fixed, at_rate("produce"), OPEN),
        "end-to-end" => (fixed, at_rate("e2e"), OPEN),
        WIDE => (
            (scale.connections().min(scale.wide_partitions as usize / 10), scale.wide_partitions),
            produce("--partitions-per-request 10 --batch-bytes 4KiB --in-flight 4"),
            &["broker_cpu_s_per_gb", "mb_per_s", "p999_us"],
        ),
        _ => return None,
    };
    Some(Shape { connections, partitions, options, metrics })
}

/// Runs the load that has the step's name, on a topic of its own.
pub fn run(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    let (row, scale) = (turn.step, &turn.setup.scale);
    let Shape { connections, partitions, options, metrics } = shape(row, turn.setup).ok_or("no such load")?;
    let options = format!("{options} --connections {connections} --partitions {partitions}");
    let topic = Topic::new(server, row);
    if turn.peer == Peer::KafkaSynced {
        topic.create(partitions, &["flush.messages=1"])?;
    }
    if !matches!(row, LIMITED | WIDE | "produce-one-in-flight") {
        warm::fill_memory(server, &topic, partitions, scale)?;
    }
    let limit = scale.device_limit_mb_per_s;
    let apply = || Throttle::apply(server.pids[0], std::slice::from_ref(&server.dir), limit * 1_000_000);
    let throttle = match (row == LIMITED).then(apply).transpose() {
        Ok(throttle) => throttle,
        Err(error) => {
            turn.skip(row, &format!("the host does not permit a cgroup with a write limit: {error}"));
            return Ok(());
        }
    };
    // Kafka's page cache is written back at a time of the kernel's choosing.
    let counts_bytes = WITH_DEVICE_BYTES.contains(&row) && !turn.peer.is_kafka();
    let warmup_ms = match row {
        // A broker creates the files of a partition at its first write.
        WIDE if turn.peer.is_kafka() => 30 * scale.warmup_ms,
        WIDE | LIMITED => 3 * scale.warmup_ms,
        _ => scale.warmup_ms,
    };
    // The device's bytes are counted from a quiet disk to a quiet disk, so that deferred writes are included.
    if counts_bytes && warmup_ms > 0 {
        topic.run(&format!("{options} --duration {warmup_ms}ms --warmup 0s"))?;
        server.settle()?;
    }
    let before = disk::written_bytes(&server.dir).filter(|_| counts_bytes);
    let options = format!(
        "{options} --duration {}ms --warmup {}ms",
        scale.load_ms(),
        if counts_bytes { 0 } else { warmup_ms }
    );
    let report =
        if FIXED_RATE.contains(&row) { topic.spawn(&options)?.finish()? } else { topic.run(&options)? };
    for metric in metrics {
        turn.record(row, metric, number(&report, metric)?);
    }
    if let Some(before) = before {
        server.settle()?;
        let written = disk::written_bytes(&server.dir).ok_or("the device's counters are gone")? - before;
        turn.record(row, "written_per_byte", written as f64 / number(&report, "bytes")?);
    } else if counts_bytes {
        turn.skip(row, "the file system has no block device whose writes could be counted");
    }
    if throttle.is_some() {
        turn.record(row, "share_of_limit", number(&report, "mb_per_s")? / limit as f64);
    }
    drop(throttle);
    topic.delete()
}
