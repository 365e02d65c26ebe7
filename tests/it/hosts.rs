//! Limits of the host: memory, locked memory, tasks, blocked system calls.

mod backlog;
mod cgroup;
mod heap;
mod portable;

use crate::startup::{Unprivileged, refused};
use cgroup::MemoryCgroup;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::{Broker, Start, binary, folder};
use ringlog_tests::cli::Running;
use ringlog_tests::confine;
use ringlog_tests::requests::record;
use serde_json::Value;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

const MIB: u64 = 1 << 20;
const TOTAL: &str = "ringlog.memory.total.bytes";
const CACHE: &str = "ringlog.memory.bytes";
const PRODUCE_BUDGET: &str = "ringlog.budget.produce.bytes";

/// The value of a broker setting, from DescribeConfigs.
fn setting(broker: &Broker, name: &str) -> u64 {
    let resource = DescribeConfigsResource::default().with_resource_type(4).with_resource_name("1".into());
    let request =
        DescribeConfigsRequest::default().with_resources(vec![resource.with_configuration_keys(None)]);
    let configs = broker.client().call(&request, 4).results.remove(0).configs;
    let config = configs.iter().find(|config| config.name.as_str() == name);
    config
        .and_then(|config| config.value.as_ref()?.parse().ok())
        .unwrap_or_else(|| panic!("no number for {name}"))
}

/// Writes a record to each partition of a new topic, and reads it back.
fn assert_serves(broker: &Broker, partitions: i32) {
    let mut client = broker.client();
    client.create_topic("t", partitions, &[]);
    for partition in 0..partitions {
        assert_eq!(client.produce("t", partition, record(b"x")), (0, 0));
        assert_eq!(client.read_all("t", partition, 0).len(), 1);
    }
}

/// Stops a broker and returns its whole log.
fn stopped_log(mut broker: Broker) -> String {
    broker.signal("TERM");
    assert_eq!(broker.wait().code(), Some(0), "{}", broker.stderr());
    broker.stderr()
}

#[test]
fn caches_and_budgets_follow_the_memory_total_unless_they_are_set() {
    let data = folder();
    let start = |total: u64| Start::new(data.path()).set(TOTAL, total * MIB);
    let broker = start(512).set(PRODUCE_BUDGET, 5_000_000).ready();
    broker.wait_stderr(r#"memory plan total="512 MiB (ringlog.memory.total.bytes)""#, 1);
    assert_eq!([TOTAL, PRODUCE_BUDGET].map(|name| setting(&broker, name)), [512 * MIB, 5_000_000]);
    assert!((16 * MIB..128 * MIB).contains(&setting(&broker, CACHE)));
    assert!(stopped_log(broker).lines().all(|line| !line.contains("WARN")
        || line.contains("is not optimized")
        || line.contains(portable::WARNING)));

    let broker = start(4096).ready();
    assert_eq!([CACHE, PRODUCE_BUDGET].map(|name| setting(&broker, name)), [256 * MIB, 128 * MIB]);
    broker.stop();

    let broker = start(512).set(CACHE, 1024 * MIB).ready();
    broker.wait_stderr("may run out of memory under load", 1);
    assert_eq!(setting(&broker, CACHE), 1024 * MIB);
    broker.stop();
}

#[test]
fn a_cgroup_limit_is_shown_by_doctor_and_refuses_shards_that_cannot_fit() {
    let Some(cgroup) = MemoryCgroup::new(256 * MIB) else { return };
    let data = folder();
    let mut doctor = Command::new(binary());
    cgroup.confine(doctor.args(["doctor", "--json", "--data-dir"]).arg(data.path()));
    let report: Value = serde_json::from_slice(&doctor.output().unwrap().stdout).unwrap();
    let memory = report["findings"].as_array().unwrap().iter().find(|finding| finding["check"] == "memory");
    let memory = memory.unwrap_or_else(|| panic!("{report}"));
    assert_eq!((&memory["level"], &memory["figures"]["shards"]), (&"ok".into(), &1.into()), "{memory}");
    assert_eq!(memory["figures"]["total_bytes"], 256 * MIB);
    let mut start = Start::new(data.path()).shards(7);
    cgroup.confine(start.command());
    refused(start, "not enough memory: the total is 256 MiB (cgroup limit), and 7 shards need at least ");
}

/// Topics with few and with many partitions, and the size of the batches written to each.
const LOADED: [(&str, i32, &str); 2] = [("few", 8, "1000KiB"), ("many", 400, "600KiB")];

/// Produces as fast as the broker takes it, with far more in flight than the budgets allow, and reads the older records.
fn load_for_two_seconds(broker: &Broker, reads: bool) {
    let bench = |args: String| broker.cli_started(&args.split(' ').collect::<Vec<_>>());
    let mut running = Vec::new();
    for (topic, partitions, batch) in LOADED {
        running.push(bench(format!(
            "bench produce --topic {topic} --partitions {partitions} --batch-bytes {batch} --connections 16 \
             --in-flight 16 --record-size 30KiB --warmup 0s --duration 2s"
        )));
        running.extend(
            reads.then(|| bench(format!("bench consume --topic {topic} --connections 8 --passes 1"))),
        );
    }
    for ran in running.into_iter().map(Running::end) {
        // On a busy machine all responses may come after the measured time.
        assert!(ran.status == Some(0) || ran.err.contains("no request completed"), "{ran:?}");
    }
}

fn end_offsets(broker: &Broker) -> Vec<(&'static str, i32, i64)> {
    let mut client = broker.client();
    let partitions = LOADED.iter().flat_map(|(topic, partitions, _)| (0..*partitions).map(|at| (*topic, at)));
    partitions.map(|(topic, at)| (topic, at, client.list_offset(topic, at, -1).1)).collect()
}

/// Two shards are the default for this limit on every host with three or more cores.
#[test]
fn full_load_and_a_crash_are_survived_under_a_memory_limit_of_512_mib() {
    survives_full_load_and_a_crash(512 * MIB, 2);
}

/// This is the lowest limit at which a shard has a memory pool.
#[test]
fn full_load_and_a_crash_are_survived_with_huge_pages() {
    survives_full_load_and_a_crash(768 * MIB, 1);
}

/// `RINGLOG_LOAD_SECONDS` prolongs it.
fn survives_full_load_and_a_crash(limit_bytes: u64, shards: usize) {
    let seconds: u64 = std::env::var("RINGLOG_LOAD_SECONDS").map_or(0, |seconds| seconds.parse().unwrap());
    let Some(cgroup) = MemoryCgroup::new(limit_bytes) else { return };
    let data = folder();
    let start = || {
        let mut start = Start::new(data.path()).shards(shards);
        cgroup.confine(start.command());
        start.ready()
    };
    let broker = start();
    let until_ms = monotonic_ms() + seconds * 1000;
    let produced = || broker.metric("ringlog_produce_bytes_total") as u64;
    load_for_two_seconds(&broker, false);
    loop {
        let older = end_offsets(&broker);
        load_for_two_seconds(&broker, true);
        if monotonic_ms() >= until_ms && produced() >= limit_bytes / 2 * 3 {
            break;
        }
        // Keeps a long run from filling the disk. A partition without newer records keeps its old ones for the consumers.
        let mut client = broker.client();
        let grown =
            older.into_iter().zip(end_offsets(&broker)).filter(|(old, new)| seconds > 0 && old != new);
        for ((topic, partition, end), _) in grown {
            assert_eq!(client.delete_records(topic, partition, end).0, 0);
        }
    }
    println!("{} MiB produced, at most {} MiB resident", produced() / MIB, broker.resident_bytes_max() / MIB);
    assert_eq!(setting(&broker, TOTAL), limit_bytes);
    let acknowledged = end_offsets(&broker);
    broker.kill();
    let broker = start();
    println!("at most {} MiB resident in recovery", broker.resident_bytes_max() / MIB);
    assert_eq!(end_offsets(&broker), acknowledged);
    broker.stop();
}

/// A broker of a user without privileges, with the usual 8 MiB of locked memory.
///
/// The kernel counts locked memory and tasks for each user. So where root runs the tests, each one passes its own `user`.
fn as_normal_user(place: &Unprivileged, user: u32) -> Start {
    std::fs::set_permissions(place.data(), PermissionsExt::from_mode(0o777)).unwrap();
    let mut start = Start::with_binary(&place.binary(), &place.data());
    if ringlog_platform::owner::user() == 0 {
        start.command().uid(user).gid(user);
    }
    confine::limit(start.command(), libc::RLIMIT_MEMLOCK, 8 * MIB);
    start
}

#[test]
fn a_normal_user_starts_32_shards_without_warnings() {
    if ringlog_tests::runner::skip_without_io_uring() {
        return;
    }
    let place = Unprivileged::new();
    let broker = as_normal_user(&place, 64_001).shards(32).ready();
    assert_serves(&broker, 64);
    let status = std::fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap();
    let pinned = status.lines().find_map(|line| line.strip_prefix("VmPin:")).map(str::trim);
    assert_eq!(pinned, Some("0 kB"), "the user's other brokers need locked memory, too");
    let log = stopped_log(broker);
    assert!(log.lines().all(|line| line.contains(" INFO ")), "{log}");
}

#[test]
fn a_shard_has_a_few_threads() {
    let data = folder();
    let broker = Start::new(data.path()).shards(8).ready();
    assert_serves(&broker, 16);
    let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().count();
    assert!(threads <= 16 + 8 * 8, "{threads} threads");
    broker.stop();
}

#[test]
fn a_task_limit_is_named_and_a_small_one_is_enough() {
    let place = Unprivileged::new();
    let limited = |tasks| {
        let mut start = as_normal_user(&place, 64_002);
        confine::limit(start.command(), libc::RLIMIT_NPROC, tasks);
        start
    };
    for tasks in [1, 2, 3, 12, 28] {
        refused(limited(tasks), "task limit");
        refused(limited(tasks), "`ulimit -u`");
    }
    // The number of tasks is known only for a user of the test's own.
    if ringlog_tests::runner::is_root_or_skip() {
        let broker = limited(29).ready();
        assert_serves(&broker, 16);
        broker.stop();
    }
}

#[test]
fn a_blocked_system_call_is_named() {
    if ringlog_tests::runner::skip_without_io_uring() {
        return;
    }
    let data = folder();
    for (name, call, error) in [
        // Podman's default profile returns ENOSYS, as a kernel without io_uring does.
        ("io_uring_setup", libc::SYS_io_uring_setup, Some(libc::ENOSYS)),
        ("io_uring_setup", libc::SYS_io_uring_setup, None),
        ("io_uring_enter", libc::SYS_io_uring_enter, Some(libc::EPERM)),
        ("io_uring_register", libc::SYS_io_uring_register, Some(libc::EPERM)),
        ("timerfd_create", libc::SYS_timerfd_create, Some(libc::EPERM)),
        ("fallocate", libc::SYS_fallocate, Some(libc::EPERM)),
        ("fdatasync", libc::SYS_fdatasync, None),
    ] {
        let mut start = Start::new(data.path()).set("ringlog.io", "uring");
        match error {
            Some(error) => confine::block(start.command(), call, error),
            None => confine::kill_at(start.command(), call),
        }
        refused(start, &format!("is blocked by a seccomp filter ({name}): allow it in "));
    }
    let mut no_threads = Start::new(data.path());
    confine::block(no_threads.command(), libc::SYS_clone3, libc::EPERM);
    refused(no_threads, "clone3 or clone is blocked: allow it in ");
    let mut harmless = Start::new(data.path());
    confine::kill_at(harmless.command(), libc::SYS_reboot);
    harmless.ready().stop();
}
