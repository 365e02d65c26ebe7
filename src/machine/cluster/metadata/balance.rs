//! Preferred leaders: placement spreads the first replicas of all partitions evenly, failures move leaderships away from
//! them, and this brings them back once those brokers have returned and caught up.

use super::balancing::PartitionId;
use super::{Command, Image, LeaderRacks, Partition};
use std::collections::BTreeSet;

/// Most partitions for which one command elects leaders. It becomes one entry of the log: while the controller makes that, and
/// encodes it for each follower, it says nothing, and must not be taken for gone.
const ELECTIONS_MAX: usize = 1_000;

/// What takes all partitions back to their preferred leader, where that may lead now: who is `behind` may not. The commands
/// are to be asked one after the other.
#[must_use]
pub fn restore_preferred_leaders(image: &Image, behind: &BTreeSet<i32>) -> Vec<Command> {
    let named = LeaderRacks::partitions_where(image, |racks, topic, index, partition| {
        let may_lead = |id| may_lead(image, behind, (topic.id, index), partition, id);
        partition.leader.is_some()
            && partition.adding.is_empty()
            && racks.better_leaders(partition).any(may_lead)
    });
    election_steps(false, &named)
}

/// Whether a preferred leader may take over now.
pub(super) fn may_lead(
    image: &Image,
    behind: &BTreeSet<i32>,
    (topic, index): PartitionId,
    partition: &Partition,
    id: i32,
) -> bool {
    partition.isr.contains(&id) && image.can_take_over(id, topic, index) && !behind.contains(&id)
}

/// Elections for these partitions, each by its topic's name and its index: as many commands as it takes, to be asked one after
/// the other.
#[must_use]
pub fn election_steps(unclean: bool, partitions: &[(&str, i32)]) -> Vec<Command> {
    let command = |step: &[(&str, i32)]| {
        let topics = step.chunk_by(|(one, _), (other, _)| one == other);
        let named = topics.map(|of| (of[0].0.to_owned(), of.iter().map(|(_, index)| *index).collect()));
        Command::ElectLeaders { unclean, partitions: Some(named.collect()) }
    };
    partitions.chunks(ELECTIONS_MAX).map(command).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::{Cluster, registration, topic};
    use crate::cluster::metadata::{NewTopic, Registration};
    use uuid::Uuid;

    fn restore(cluster: &Cluster) -> Vec<Command> {
        restore_preferred_leaders(&cluster.image, &cluster.reports.behind)
    }

    #[test]
    fn leaders_come_back_when_the_first_replica_may_lead() {
        let mut cluster = Cluster::of(3);
        let topic = cluster.on("t", &[1, 2]);
        assert!(restore(&cluster).is_empty());
        let leader = |cluster: &Cluster| cluster.led(topic).0;
        cluster.fence(1);
        assert_eq!((leader(&cluster), restore(&cluster)), (Some(2), vec![]));
        cluster.unfence(1);
        assert!(restore(&cluster).is_empty(), "it is not in sync yet");
        cluster.caught_up(topic, 1);
        let commands = restore(&cluster);
        assert_eq!(commands.len(), 1);
        cluster.run(&commands[0]);
        assert_eq!((leader(&cluster), restore(&cluster)), (Some(1), vec![]));
    }

    #[test]
    fn many_leaders_come_back_in_steps_once_their_broker_is_not_behind() {
        let mut cluster = Cluster::of(2);
        for name in ["a", "b"] {
            let assignments = (0..1_250).map(|index| (index, vec![1, 2])).collect();
            let topics = vec![NewTopic { assignments, ..topic(name, -1, -1) }];
            cluster.run(&Command::CreateTopics { topics, validate_only: false });
        }
        // Another process of it is in sync at once, and others lead while it lacks much of the metadata.
        cluster.reports.behind.insert(1);
        let again = Registration { incarnation: Uuid::from_u128(71), ..registration(1) };
        cluster.run(&Command::RegisterBroker(again));
        assert_eq!((cluster.image.load(2).leaders, restore(&cluster)), (2_500, vec![]));
        cluster.reports.behind.clear();
        let commands = restore(&cluster);
        let named = |command: &Command| match command {
            Command::ElectLeaders { partitions: Some(topics), .. } => {
                topics.iter().map(|(_, indexes)| indexes.len()).sum::<usize>()
            }
            other => panic!("{other:?}"),
        };
        assert_eq!(commands.iter().map(named).collect::<Vec<_>>(), [1_000, 1_000, 500]);
        for command in &commands {
            cluster.run(command);
        }
        assert_eq!((cluster.image.load(1).leaders, restore(&cluster)), (2_500, vec![]));
    }
}
