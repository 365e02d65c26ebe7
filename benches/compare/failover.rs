//! The pause of producers when one of three brokers is killed or stopped: the longest time without an acknowledgement.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use kafka_protocol::messages::DescribeQuorumRequest;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use ringlog_tests::requests::{PREFERRED, topic};
use ringlog_tests::writer::{Writer, Writers};

use super::Outcome;
use super::generator::Topic;
use super::moves::{connect, partitions};
use super::process::wait_until;
use super::run::Turn;
use super::server::Server;

pub const LEADER_KILLED: &str = "leader killed: pause, ms";
/// Each has an idempotent producer with one request in flight.
const PARTITIONS: i32 = 6;
/// The producers continue this long after a fault, so that a second pause counts too.
const OBSERVED: Duration = Duration::from_millis(700);
const LATEST: i64 = -1;

/// A signal, and whether the broker that gets it is the controller.
type Fault = (&'static str, bool);
/// The least size of a request's one record, and the time from a response to the next request.
type Load = (usize, Duration);

const SATURATING: Load = (64 << 10, Duration::ZERO);
const LIGHT: Load = (0, Duration::from_millis(5));

/// Kills and stops the controller and another broker, under full load.
pub fn all_faults(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    let faults = [("KILL", true), ("KILL", false), ("TERM", true), ("TERM", false)];
    let warm_up_s = if turn.peer.is_kafka() { turn.setup.args.jvm_warm_up } else { 0 };
    let load = if turn.setup.scale.is_full { SATURATING } else { LIGHT };
    measure(turn, server, &faults, load, warm_up_s as f64)
}

/// Kills a broker that is not the controller, under a light load.
pub fn kill(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    measure(turn, server, &[("KILL", false)], LIGHT, 2.0)
}

fn measure(
    turn: &mut Turn,
    server: &mut Server,
    faults: &[Fault],
    (value_bytes, interval): Load,
    warm_up_s: f64,
) -> Outcome<()> {
    let load = Topic::new(server, "failover");
    load.create(PARTITIONS, &[])?;
    let name = load.name;
    await_health(server, &name)?;
    let addresses: Vec<String> = server.bootstrap.split(',').map(str::to_owned).collect();
    let writer = |partition| Writer::new(&addresses, &name, partition).padding_to(value_bytes);
    let writers = Writers::start((0..PARTITIONS).map(writer), interval);
    sleep(Duration::from_secs_f64(turn.setup.scale.brief(warm_up_s)));
    turn.repeat(&[], |turn| {
        let mut pauses_ms = BTreeMap::new();
        for fault in faults {
            for (event, pause_ms) in inject(server, &name, &writers, *fault)? {
                let longest = pauses_ms.entry(format!("{event}: pause, ms")).or_default();
                *longest = pause_ms.max(*longest);
            }
        }
        pauses_ms.iter().for_each(|(metric, pause_ms)| turn.record_own(metric, *pause_ms as f64));
        Ok(())
    })?;
    let (writers, leaders) = (writers.stop(), await_health(server, &name)?);
    for ((partition, leader), writer) in (0..).zip(leaders).zip(writers) {
        let mut found = (0, 0, 0);
        wait_until("the leader returns its end offset", || {
            found = server.client(leader).list_offset(&name, partition, LATEST);
            Ok(found.0 == 0)
        })?;
        // The writer may not have waited for its last response.
        let (end, acknowledged) = (found.2, i64::from(writer.next));
        if !(acknowledged..=acknowledged + 1).contains(&end) {
            return Err(
                format!("partition {partition} has {end} of {acknowledged} acknowledged records").into()
            );
        }
    }
    Ok(())
}

/// Ends a broker and starts it again. Returns pauses, each with its event.
fn inject(
    server: &mut Server,
    name: &str,
    writers: &Writers,
    (signal, is_controller): Fault,
) -> Outcome<Vec<(String, u64)>> {
    let leaders = await_health(server, name)?;
    // The brokers do not live long enough for retention.
    for (partition, leader) in (0..).zip(&leaders) {
        server.client(*leader).delete_records(name, partition, LATEST);
    }
    let victim = if is_controller { controller(server)? } else { other_than_controller(server)? };
    let pauses_ms = || {
        writers.await_progress(1);
        sleep(OBSERVED);
        writers.await_progress(1);
        writers.take_gaps_ms()
    };
    let longest = |pauses_ms: Vec<u64>| pauses_ms.into_iter().max().unwrap_or(0);
    pauses_ms();
    let mut events = vec![("no fault".to_owned(), longest(pauses_ms()))];
    server.end_broker(victim, signal)?;
    let found = pauses_ms();
    for (role, leads) in [("leader", true), ("follower", false)] {
        let of_role = found.iter().zip(&leaders).filter(|(_, leader)| (**leader == victim) == leads);
        let also = if is_controller { " and controller" } else { "" };
        let ended = if signal == "KILL" { "killed" } else { "stopped" };
        events.extend(of_role.map(|(ms, _)| (format!("{role}{also} {ended}"), *ms)));
    }
    server.revive_broker(victim)?;
    await_health(server, name)?;
    events.push(("the broker returns and leads again".to_owned(), longest(pauses_ms())));
    Ok(events)
}

/// The id of one of three brokers that is not the controller.
pub fn other_than_controller(server: &Server) -> Outcome<i32> {
    Ok(controller(server)? % 3 + 1)
}

fn controller(server: &Server) -> Outcome<i32> {
    let log = TopicData::default()
        .with_topic_name(topic("__cluster_metadata"))
        .with_partitions(vec![PartitionData::default()]);
    let (request, mut id) = (DescribeQuorumRequest::default().with_topics(vec![log]), -1);
    wait_until("there is a controller", || {
        let response = connect(server).call(&request, 0);
        let quorum = response.topics.first().and_then(|topic| topic.partitions.first());
        id = quorum.map_or(-1, |quorum| quorum.leader_id.0);
        Ok(id > 0)
    })?;
    Ok(id)
}

/// Waits until all replicas are in sync and the preferred ones lead. Returns the leaders, by partition.
fn await_health(server: &Server, name: &str) -> Outcome<Vec<i32>> {
    let (mut client, mut found) = (connect(server), Vec::new());
    wait_until("all replicas are in sync and the preferred ones lead", || {
        found = partitions(&mut client, name);
        let are_in_sync = !found.is_empty() && found.iter().all(|one| one.isr_nodes.len() == 3);
        let are_preferred = found.iter().all(|one| one.leader_id == one.replica_nodes[0]);
        if are_in_sync && !are_preferred {
            client.elect(name, 0..PARTITIONS, PREFERRED);
        }
        Ok(are_in_sync && are_preferred)
    })?;
    found.sort_by_key(|one| one.partition_index);
    Ok(found.iter().map(|one| one.leader_id.0).collect())
}
