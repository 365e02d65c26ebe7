//! Consumers that are redirected to a replica in their rack (KIP-392).

use crate::runtime::perturb::Perturbation;
use crate::shard::tests::lab::{Lab, wait};
use crate::shard::tests::leadership::{ME, OTHER, publish, replicate};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::budget::Class;
use ringlog_machine::cluster::metadata::{Broker, Record};
use ringlog_machine::data_plane::partition::{Ask, FetchFrom};
use ringlog_tests::requests::{FETCH, fetch, fetched, record};

/// A broker that leads the topic `t`, of which another one in the rack `near` has everything, and the topic `alone`.
fn lab() -> Lab {
    let settings = [
        ("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector"),
        ("replica.lag.time.max.ms", "600000"),
        ("ringlog.budget.response.bytes", "1048576"),
    ];
    let lab = Lab::start(1, &settings, Perturbation::default());
    let mut client = lab.client();
    for name in ["alone", "t"] {
        client.create_topic(name, 1, &[]);
        assert_eq!(client.produce(name, 0, record(b"one")), (0, 0));
    }
    publish(&lab, |image| {
        let broker = Broker::clone(image.broker(ME).expect("it is registered"));
        Record::Broker(Broker { id: OTHER, rack: Some("near".to_owned()), ..broker })
    });
    replicate(&lab, "t", &[ME, OTHER]);
    lab.on(0, |shard| {
        let partition =
            shard.partitions().into_iter().find(|partition| &*partition.topic == "t").expect("it is open");
        let (key, replicas) = (partition.key, &mut shard.input().replicas);
        let leader_epoch = replicas.table().find(&key).expect("it is open").leader_epoch;
        let fetch = FetchFrom { slot: 1, key, leader_epoch, offset: 1, last_epoch: -1, durable_end: 1 };
        replicas.peers().on_follower_connected(1, OTHER, 1);
        let asked =
            replicas.peers().on_follower_message(shard.timing.read_time(), 1, Ask::Fetch(vec![fetch]));
        assert_eq!(asked, Ok(()));
    });
    lab
}

/// It is, where there is no memory for the answer at first.
#[test]
fn a_consumer_is_told_the_same_when_its_request_is_planned_again() {
    let lab = lab();
    let mut consumer = lab.client();
    let request = fetch(0, 1, &[("alone", 0, 0), ("t", 0, 0)]);
    let request = request.with_rack_id(StrBytes::from_static_str("near"));
    // The second time it comes back with what it was sent away with.
    for nearer in [OTHER, -1] {
        let held =
            lab.on(0, |shard| shard.memory.acquire(Class::Responses, 1 << 20).ok()?.into_reservation());
        let id = consumer.send(&request, FETCH);
        wait("the answer waits for memory", || {
            lab.on(0, |shard| shard.memory.budget().waiting(Class::Responses)) == 1
        });
        lab.on(0, |shard| shard.memory.release(held.expect("nobody else has any")));
        let answer = consumer.receive::<FetchRequest>(FETCH, id);
        let told: Vec<i32> = fetched(&answer).map(|(_, data)| data.preferred_read_replica.0).collect();
        assert_eq!(told, [-1, nearer]);
        wait("all of it is back", || lab.used(Class::Responses) == 0);
    }
}
