//! `ringlog.leader.racks`. Broker `id` is in the rack `id % racks`.

use super::*;
use crate::cluster::metadata::degraded::{Degradation, HealthChange, Subject, Symptom};
use crate::cluster::metadata::{NewTopic, fixture, restore_preferred_leaders};
use uuid::Uuid;

fn setting(racks: &str) -> Vec<(String, Option<String>)> {
    vec![("ringlog.leader.racks".to_owned(), Some(racks.to_owned()))]
}

impl Lab {
    fn led_from(&mut self, name: &str, partitions: i32, factor: i16, racks: &str) -> Uuid {
        let topics = vec![NewTopic { settings: setting(racks), ..fixture::topic(name, partitions, factor) }];
        self.cluster.run(&Command::CreateTopics { topics, validate_only: false });
        self.image().topic_id(name).unwrap()
    }

    fn set_racks(&mut self, resource: ConfigResource, racks: &str) {
        self.cluster.run(&Command::AlterConfigs {
            resources: vec![(resource, setting(racks))],
            validate_only: false,
        });
    }

    /// The leaders of a topic, each with its number of partitions.
    fn leaders(&self, topic: Uuid) -> Vec<(i32, usize)> {
        let mut counts = BTreeMap::new();
        for partition in &self.image().topic(topic).unwrap().partitions {
            *counts.entry(partition.leader.unwrap()).or_default() += 1;
        }
        counts.into_iter().collect()
    }

    /// Lets all replicas catch up, and runs the periodic elections. Returns whether there were any.
    fn elect(&mut self) -> bool {
        let image = self.image().clone();
        image.partitions().for_each(|(topic, index, partition)| self.catch_up((topic.id, index), partition));
        let commands = restore_preferred_leaders(self.image(), &self.cluster.reports.behind);
        commands.iter().for_each(|command| _ = self.cluster.run(command));
        !commands.is_empty()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn leaders_reach_their_racks_and_stay_there(
        brokers in 4i32..9, racks in 2i32..5,
        topics in prop::collection::vec((1i32..16, 1i16..4, 0u8..16, 0u8..16), 1..5),
        loads in prop::collection::vec((0u64..6, 0u64..6), 16),
    ) {
        let names = |mask: u8| (0..4).filter(|rack| mask >> rack & 1 == 1).map(|rack| format!("{rack},")).collect::<String>();
        let is_met = |lab: &Lab, topic: Uuid, mask: u8| {
            mask.is_multiple_of(1 << racks) || lab.leaders(topic).iter().all(|(id, _)| mask >> (id % racks) & 1 == 1)
        };
        let mut lab = Lab::new(brokers, racks);
        let mut wanted = Vec::new();
        for (at, (partitions, factor, first, second)) in topics.into_iter().enumerate() {
            let topic = lab.led_from(&format!("t{at}"), partitions, factor, &names(first));
            prop_assert!(is_met(&lab, topic, first));
            lab.set_racks(ConfigResource::Topic(format!("t{at}")), &names(second));
            let loads = (0..partitions).zip(&loads);
            lab.loads.extend(loads.map(|(index, (size, rate))| ((topic, index), (GB << size, 100_000 << rate))));
            wanted.push((topic, second));
        }
        for joins in [false, true] {
            if joins {
                lab.join(brokers + 1, racks);
            }
            lab.converge();
            prop_assert!(wanted.iter().all(|(topic, mask)| is_met(&lab, *topic, *mask)));
            prop_assert!(!lab.elect(), "the elections agree with the balancer");
            prop_assert!(lab.converge().is_empty());
        }
    }
}

#[test]
fn leaders_are_even_within_the_racks() {
    for factor in 1..=3 {
        let mut lab = Lab::new(6, 3);
        let topic = lab.led_from("t", 12, factor, "1");
        assert_eq!(lab.leaders(topic), [(1, 6), (4, 6)]);
        lab.set_racks(ConfigResource::Topic("t".into()), "0,2");
        lab.converge();
        assert_eq!(lab.leaders(topic), [(2, 3), (3, 3), (5, 3), (6, 3)], "{factor}");
    }
}

#[test]
fn failover_demotion_and_maintenance_override_the_racks_and_leadership_returns() {
    let mut lab = Lab::new(3, 3);
    lab.set_racks(ConfigResource::Cluster, "2");
    // The balancer never reorders a manual assignment.
    let topic = lab.cluster.on("t", &[1, 3, 2]);
    assert_eq!(lab.leaders(topic), [(2, 1)]);
    lab.cluster.fence(2);
    assert_eq!((lab.elect(), lab.leaders(topic)), (false, vec![(1, 1)]));
    lab.cluster.unfence(2);
    assert_eq!((lab.elect(), lab.leaders(topic)), (true, vec![(2, 1)]));

    let symptom = Symptom::DriveStalls;
    let demoted = Degradation {
        symptom,
        lost_ms: 500,
        peers_lost_ms: 0,
        since_ms: 0,
        probation_ms: 1,
        is_demoted: true,
    };
    for (degradation, leader) in [(Some(demoted), 1), (None, 2)] {
        lab.cluster.run(&Command::SetHealth(HealthChange {
            subject: Subject { node: 2, directory: None },
            degradation,
        }));
        lab.converge();
        lab.elect();
        assert_eq!(lab.leaders(topic), [(leader, 1)]);
    }

    lab.change(Change::Maintenance { node: 2, force: true }).unwrap();
    lab.cluster.reports.behind.insert(2);
    lab.converge();
    assert_eq!((lab.elect(), lab.image().load(2).leaders), (false, 0));
    lab.change(Change::Recommission { node: 2 }).unwrap();
    lab.cluster.reports.behind.clear();
    assert_eq!((lab.elect(), lab.leaders(topic)), (true, vec![(2, 1)]));
    assert!(lab.converge().is_empty());
}

#[test]
fn unknown_racks_and_partitions_outside_their_racks_are_reported() {
    let mut lab = Lab::new(3, 3);
    lab.led_from("t", 3, 1, "east");
    lab.cluster.on("u", &[1]);
    lab.set_racks(ConfigResource::Cluster, "2");
    let [unknown, outside] = status::leader_rack_warnings(lab.image()).try_into().unwrap();
    assert!(unknown.contains("no broker is in rack east") && unknown.contains("for t;"), "{unknown}");
    assert!(outside.contains("leader racks: u;"), "{outside}");
}
