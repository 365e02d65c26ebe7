//! Consumers may read from a replica in their rack (KIP-392): a leader with `replica.selector.class` sends them there, and
//! followers in sync answer them up to the high watermark that they know.

use crate::machine::error::ErrorCode;
use crate::machine::metadata::BrokerState;
use crate::shard::Shard;
use crate::shard::partitions::Partition;
use ringlog_storage::PartitionKey;

impl Shard {
    /// The replica that a consumer in this rack is to read from, where it is another one than the leader: in its rack, in
    /// sync, and with what it asks for.
    pub(in crate::shard) fn nearer_replica(
        &self,
        partition: &Partition,
        rack: &str,
        offset: i64,
    ) -> Option<i32> {
        let image = self.image();
        let is_near = |id: i32| {
            let broker = image.broker(id).filter(|broker| broker.state == BrokerState::Unfenced);
            broker.is_some_and(|broker| broker.rack.as_deref() == Some(rack))
        };
        if is_near(self.node.node_id) {
            return None;
        }
        let replicas = self.replicas.borrow();
        let leadership = replicas.machine.leadership(partition.ix)?;
        let holders = leadership.holders(offset).filter(|(id, _)| is_near(*id));
        holders.max_by_key(|(_, end)| *end).map(|(id, _)| id)
    }

    /// Whether a partition may be read here: where this broker leads it or, by who reads from followers, where it is in sync.
    ///
    /// # Errors
    /// Those of [`Partition::check_led`].
    pub(in crate::shard) fn check_readable(
        &self,
        partition: &Partition,
        reads_followers: bool,
    ) -> Result<(), ErrorCode> {
        match partition.check_led() {
            Err(_) if reads_followers && self.serves_as_follower(partition) => Ok(()),
            led => led,
        }
    }

    /// Whether consumers may read a partition here although another broker leads it. Who waits for records at a replica that
    /// is behind would wait for long, and who asks for what it lacks would take its end for the leader's.
    fn serves_as_follower(&self, partition: &Partition) -> bool {
        let (image, PartitionKey { topic, partition: index }) = (self.image(), partition.key);
        let is_in_sync = image.partition(topic, index).is_some_and(|it| it.isr.contains(&self.node.node_id));
        is_in_sync && !partition.deleted.get() && self.replicas.borrow().machine.is_following(partition.ix)
    }
}

#[cfg(test)]
mod tests {
    use crate::machine::budget::Class;
    use crate::machine::metadata::{Broker, Record};
    use crate::machine::partition::{Ask, FetchFrom};
    use crate::runtime::perturb::Perturbation;
    use crate::shard::tests::lab::{Lab, wait};
    use crate::shard::tests::leadership::{ME, OTHER, publish, replicate};
    use kafka_protocol::messages::FetchRequest;
    use kafka_protocol::protocol::StrBytes;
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
            let all = shard.partitions.borrow().all();
            let partition = all.iter().find(|partition| partition.is_replicated.get()).expect("one is");
            let (key, leader_epoch) = (partition.key, partition.leader_epoch.get());
            let fetch = FetchFrom { slot: 1, key, leader_epoch, offset: 1, last_epoch: -1, durable_end: 1 };
            let asked = shard.replicate(|machine, store, out| {
                machine.accepted(1, OTHER, 1);
                machine.take_asked((0, 1), Ask::Fetch(vec![fetch]), |_| Some(partition.ix), store, out)
            });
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
            let held = lab.on(0, |shard| shard.response_memory(1 << 20).ok()?.into_reservation());
            let id = consumer.send(&request, FETCH);
            wait("the answer waits for memory", || {
                lab.on(0, |shard| shard.budget.borrow().waiting(Class::Responses)) == 1
            });
            lab.on(0, |shard| shard.release(held.expect("nobody else has any")));
            let answer = consumer.receive::<FetchRequest>(FETCH, id);
            let told: Vec<i32> = fetched(&answer).map(|(_, data)| data.preferred_read_replica.0).collect();
            assert_eq!(told, [-1, nearer]);
            wait("all of it is back", || lab.used(Class::Responses) == 0);
        }
    }
}
