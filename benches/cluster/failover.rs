//! For how long nothing is acknowledged when a broker is killed or stopped under full load, by what it was to the partition.

use super::nodes::Nodes;
use super::{CREATE, leader, metadata, show, until, wait_led};
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use ringlog::clock::monotonic_ms;
use ringlog_tests::requests::{PREFERRED, create_topic};
use ringlog_tests::writer::Writer;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const TOPIC: &str = "load";
/// Each has a producer that sends the next request as soon as it has the answer to the last one.
const PARTITIONS: i32 = 6;
/// For so long all producers go on before a fault, and behind it, ms: a second pause counts as well.
const GO_ON_MS: u64 = 700;
/// A longer time without an acknowledgement is shown with what the brokers wrote, ms.
const SHOWN_MS: u64 = 300;

/// What a producer tells while it writes.
#[derive(Default)]
struct Told {
    /// When it had its last acknowledgement.
    last_ms: AtomicU64,
    /// The longest time without one, since somebody has looked.
    gap_ms: AtomicU64,
}

/// Ends the producers, also where a round fails.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The longest time without an acknowledgement in each round, microseconds, by what happened.
type Gaps = BTreeMap<String, Vec<u64>>;

/// Ends the controller and another broker so often in each way, under requests of so many bytes, and prints the rows of the table.
pub fn run(nodes: &mut Nodes, rounds: usize, request_bytes: usize, warm_up: Duration) {
    let mut request = create_topic(TOPIC, PARTITIONS, &[]);
    request.topics[0].replication_factor = 3;
    assert_eq!(nodes.client(1).call(&request, CREATE).topics[0].error_code, 0);
    nodes.ids().iter().for_each(|id| wait_led(&mut nodes.client(*id), TOPIC, PARTITIONS));
    let addresses: Vec<String> = nodes.ids().iter().map(|id| nodes.address(*id)).collect();
    let told: Vec<Told> = (0..PARTITIONS).map(|_| Told::default()).collect();
    let (is_over, mut gaps, began_ms) = (AtomicBool::new(false), Gaps::new(), monotonic_ms());
    let acknowledged: Vec<i32> = std::thread::scope(|scope| {
        let begin = |(partition, told)| {
            let writer = Writer::new(&addresses, TOPIC, partition).padding_to(request_bytes);
            let is_over = &is_over;
            scope.spawn(move || write(writer, told, is_over))
        };
        let writers: Vec<_> = (0..).zip(&told).map(begin).collect();
        let over = Over(&is_over);
        std::thread::sleep(warm_up);
        for _ in 0..rounds {
            for (way, end) in [("killed", Nodes::kill as fn(&mut Nodes, i32)), ("stopped", Nodes::stop)] {
                for is_controller in [true, false] {
                    round(nodes, (way, end), is_controller, &told, &mut gaps);
                }
            }
        }
        make_whole(nodes);
        drop(over);
        writers.into_iter().map(|writer| writer.join().expect("it asserts")).collect()
    });
    let seconds = (monotonic_ms() - began_ms) as f64 / 1000.0;
    gaps.iter().for_each(|(what, times)| show((what, times.clone())));
    let requests = account(nodes, &acknowledged);
    let rate = requests as f64 * request_bytes as f64 / 1e6 / seconds;
    println!("\n{requests} requests acknowledged, {rate:.0} MB/s on average; the log end offsets match.");
}

/// Writes until it is over. Returns how many requests were acknowledged.
fn write(mut writer: Writer, told: &Told, is_over: &AtomicBool) -> i32 {
    while writer.write(|| is_over.load(Ordering::Relaxed)) {
        told.gap_ms.fetch_max(std::mem::take(&mut writer.gap_ms), Ordering::Relaxed);
        told.last_ms.store(monotonic_ms(), Ordering::Release);
    }
    writer.next
}

/// One broker goes, and comes back.
fn round(
    nodes: &mut Nodes,
    (way, end): (&str, fn(&mut Nodes, i32)),
    is_controller: bool,
    told: &[Told],
    gaps: &mut Gaps,
) {
    let leaders = make_whole(nodes);
    // Retention would not do: brokers wait with it for longer after a start than they live here.
    for (partition, leader) in (0..).zip(&leaders) {
        nodes.client(*leader).delete_records(TOPIC, partition, -1);
    }
    let controller = leader(nodes, None).0;
    let victim = nodes.ids().into_iter().find(|id| (*id == controller) == is_controller);
    let victim = victim.expect("there are three");
    let mut note = |nodes: &Nodes, what: String, gap_ms: Option<u64>| {
        if let Some(ms) = gap_ms.filter(|ms| *ms > SHOWN_MS) {
            eprintln!("{ms} ms without an acknowledgement, broker {victim}: {what}");
            nodes.show_logs();
        }
        gaps.entry(what).or_default().extend(gap_ms.map(|ms| ms * 1000));
    };
    go_on(told);
    note(nodes, "baseline: no fault".to_owned(), go_on(told).into_iter().max());
    end(nodes, victim);
    let found = go_on(told);
    for (role, leads) in [("leader", true), ("follower", false)] {
        let of_role = found.iter().zip(&leaders).filter(|(_, leader)| (**leader == victim) == leads);
        let also = if is_controller { " that is the controller" } else { "" };
        note(nodes, format!("{way}: a {role}{also}"), of_role.map(|(gap_ms, _)| *gap_ms).max());
    }
    nodes.start_again(victim);
    make_whole(nodes);
    note(nodes, "the broker returns, catches up and leads again".to_owned(), go_on(told).into_iter().max());
}

/// Waits until all producers have gone on for a while. The longest time without an acknowledgement of each since the last call, ms.
fn go_on(told: &[Told]) -> Vec<u64> {
    for ahead_ms in [1, GO_ON_MS] {
        let until_ms = monotonic_ms() + ahead_ms;
        until(|| told.iter().all(|one| one.last_ms.load(Ordering::Acquire) >= until_ms));
    }
    told.iter().map(|one| one.gap_ms.swap(0, Ordering::Relaxed)).collect()
}

/// Waits until all replicas are in sync, and has the preferred ones lead. Returns these, by partition.
fn make_whole(nodes: &Nodes) -> Vec<i32> {
    let mut client = nodes.client(1);
    let mut partitions: Vec<MetadataResponsePartition> = Vec::new();
    until(|| {
        std::thread::sleep(Duration::from_millis(20));
        partitions = metadata(&mut client, TOPIC).topics.remove(0).partitions;
        let are_in_sync = !partitions.is_empty() && partitions.iter().all(|one| one.isr_nodes.len() == 3);
        let are_preferred = partitions.iter().all(|one| one.leader_id == one.replica_nodes[0]);
        if are_in_sync && !are_preferred {
            client.elect(TOPIC, 0..PARTITIONS, PREFERRED);
        }
        are_in_sync && are_preferred
    });
    partitions.sort_by_key(|one| one.partition_index);
    partitions.iter().map(|one| one.leader_id.0).collect()
}

/// Each log ends behind what its producer was told, or behind one more that it did not wait for. Returns the sum.
fn account(nodes: &Nodes, acknowledged: &[i32]) -> i64 {
    for ((partition, leader), told) in (0..).zip(make_whole(nodes)).zip(acknowledged) {
        let mut found = (0, 0, 0);
        until(|| {
            found = nodes.client(leader).list_offset(TOPIC, partition, -1);
            found.0 == 0
        });
        let more = found.2 - i64::from(*told);
        assert!(
            (0..=1).contains(&more),
            "partition {partition} has end offset {}, but {told} records were acknowledged",
            found.2
        );
    }
    acknowledged.iter().copied().map(i64::from).sum()
}
