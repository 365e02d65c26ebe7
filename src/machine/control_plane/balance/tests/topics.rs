//! Replicas and leaders are even for each topic.

use super::*;
use uuid::Uuid;

impl Lab {
    /// Each broker's replicas of a topic, and its leaders.
    fn counts(&self, topic: Uuid) -> [Vec<usize>; 2] {
        let partitions = || self.image().topic(topic).unwrap().partitions.iter();
        let ids = || self.image().brokers().map(|broker| broker.id);
        [
            ids().map(|id| partitions().filter(|it| it.replicas.contains(&id)).count()).collect(),
            ids().map(|id| partitions().filter(|it| it.leader == Some(id)).count()).collect(),
        ]
    }

    fn topic_spread(&self, topic: Uuid) -> [usize; 2] {
        self.counts(topic).map(|counts| counts.iter().max().unwrap() - counts.iter().min().unwrap())
    }

    /// Creates a topic with these replicas, which the balancer may move.
    fn assigned(&mut self, name: &str, replicas: impl IntoIterator<Item = Vec<i32>>) -> Uuid {
        let topics = vec![crate::cluster::metadata::NewTopic {
            name: name.to_owned(),
            partitions: -1,
            replication_factor: -1,
            assignments: (0..).zip(replicas).collect(),
            settings: Vec::new(),
        }];
        self.cluster.run(&Command::CreateTopics { topics, validate_only: false });
        self.change(Change::Rebalance { include_manual: true }).unwrap();
        self.image().topic_id(name).unwrap()
    }
}

#[test]
fn a_new_broker_leads_its_share_of_a_small_topic_beside_large_ones() {
    let mut lab = Lab::new(3, 0);
    let topics =
        [(OFFSETS_TOPIC, 50), ("idle", 50), ("t", 12)].map(|(name, size)| lab.cluster.topic(name, size, 3));
    lab.join(4, 0);
    assert_eq!(copied(&lab.converge()), 84);
    assert_eq!(topics.map(|topic| lab.topic_spread(topic)), [[1, 1], [1, 1], [0, 0]]);
    assert_eq!(lab.spread(), [0, 0]);
}

#[test]
fn topics_are_evened_out_although_the_totals_are_even() {
    let mut lab = Lab::new(4, 0);
    let topics = [("a", 1), ("b", 3)]
        .map(|(name, id)| lab.assigned(name, (0..8).map(|index| vec![id + index % 2, id + 1 - index % 2])));
    assert_eq!(lab.spread(), [0, 0]);
    assert_eq!(copied(&lab.converge()), 16);
    assert_eq!(topics.map(|topic| lab.topic_spread(topic)), [[0, 0]; 2]);
}

#[test]
fn the_leaders_of_a_topic_are_evened_out_without_copies() {
    let mut lab = Lab::new(3, 0);
    let topics =
        [1, 2, 3].map(|id| lab.assigned(&format!("t{id}"), vec![vec![id, id % 3 + 1, (id + 1) % 3 + 1]; 6]));
    assert_eq!(copied(&lab.converge()), 0);
    assert_eq!(topics.map(|topic| lab.topic_spread(topic)), [[0, 0]; 3]);
}

#[test]
fn a_larger_broker_gets_more_of_each_topic() {
    let mut lab = Lab::new(4, 0);
    let topics = ["a", "b", "c"].map(|name| lab.cluster.topic(name, 12, 2));
    lab.register(5, None, 2);
    lab.converge();
    for topic in topics {
        assert_eq!(lab.counts(topic), [[4, 4, 4, 4, 8], [2, 2, 2, 2, 4]]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// No partition rests here, so goals that undo each other would never end.
    #[test]
    fn the_goals_end_for_any_topics_racks_capacities_and_loads(
        cores in prop::collection::vec(1u32..4, 4..9), is_uniform: bool, racks in 0i32..4,
        topics in prop::collection::vec((1i32..4, prop::collection::vec((0i32..4, 0u64..6, 0u64..6), 1..20)), 2..6),
    ) {
        let (mut lab, brokers) = (Lab::new(1, 0), cores.len() as i32);
        for (id, cores) in (1..=brokers).zip(cores) {
            lab.register(id, id.checked_rem(racks).filter(|_| !is_uniform), if is_uniform { 1 } else { cores });
        }
        for (at, (factor, partitions)) in (0..).zip(topics) {
            let replicas = |first: i32| (0..factor).map(|rank| (2 * at + first + rank) % brokers + 1).collect();
            let topic = lab.assigned(&format!("t{at}"), partitions.iter().map(|(first, ..)| replicas(*first)));
            let loads = (0..).zip(partitions);
            lab.loads.extend(loads.map(|(index, (_, size, rate))| ((topic, index), (GB << size, 100_000 << rate))));
        }
        lab.converge();
        prop_assert!(lab.converge().is_empty());
        for topic in lab.image().topics().filter(|_| is_uniform) {
            prop_assert!(lab.spread()[0] <= 1 && lab.topic_spread(topic.id)[0] <= 1, "{:?}", lab.counts(topic.id));
        }
    }
}

#[test]
fn empty_topics_do_not_move_the_leader_of_a_busy_partition() {
    let mut lab = Lab::new(3, 0);
    let busy = lab.assigned("busy", [vec![1, 2, 3]]);
    lab.loads.insert((busy, 0), (1_000, 1_000));
    for round in 0..12 {
        let first = round % 3 + 1;
        lab.assigned(
            &format!("t{round}"),
            vec![vec![first, first % 3 + 1, (first + 1) % 3 + 1]; round as usize % 4 + 1],
        );
        assert!(lab.converge().iter().all(|step| step.topic != "busy"), "round {round}");
        assert!(lab.spread()[1] <= 1);
    }
}
