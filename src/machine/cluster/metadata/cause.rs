//! Why partitions are given leaders, for people: told from what changed.
//!
//! | who led | what became of it | the cause |
//! |---|---|---|
//! | nobody | | somebody is back who has the records: returned; else unclean |
//! | a broker | it is out of service, or forgotten | failed |
//! | a broker | it stops, or its disk takes nothing | stopped |
//! | a broker | another process of it has registered | restarted |
//! | a broker | it serves on, and the first replica leads in its place | preferred |
//! | a broker | it serves on, and another one leads, or it does again | moved |

use super::{BrokerState, Image, Partition};

/// See the file's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Its leader is not heard of any more.
    Failed,
    /// Its leader stops in order, or cannot write for now.
    Stopped,
    /// Its leader has started again, and may be the same.
    Restarted,
    /// Leadership went back to the first replica.
    Preferred,
    /// The leader serves on: its replicas were moved, or it had lost records.
    Moved,
    /// Nobody led it, and a broker with all of its records is back.
    Returned,
    /// Nobody led it, and somebody does now who may lack records.
    Unclean,
}

impl Cause {
    /// All of them, in order.
    pub const ALL: [Cause; 7] = [
        Cause::Failed,
        Cause::Stopped,
        Cause::Restarted,
        Cause::Preferred,
        Cause::Moved,
        Cause::Returned,
        Cause::Unclean,
    ];

    /// In one word.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Cause::Failed => "failed",
            Cause::Stopped => "stopped",
            Cause::Restarted => "restarted",
            Cause::Preferred => "preferred",
            Cause::Moved => "moved",
            Cause::Returned => "returned",
            Cause::Unclean => "unclean",
        }
    }

    /// Why a partition that was `before` in one image has the leader that it has `after` in a later one. None where that
    /// leads in the same epoch, or nobody does.
    #[must_use]
    pub fn of(before: (&Image, &Partition), after: (&Image, &Partition)) -> Option<Cause> {
        let ((older, was), (newer, is)) = (before, after);
        let leader = is.leader.filter(|_| is.leader_epoch != was.leader_epoch)?;
        let Some(led) = was.leader else {
            // A witness becomes eligible and leads in one step. It keeps the ELR, which an unclean election clears.
            let keeps_elr = was.elr.iter().any(|id| is.elr.contains(id));
            let has_all = was.isr.contains(&leader) || was.elr.contains(&leader) || keeps_elr;
            return Some(if has_all { Cause::Returned } else { Cause::Unclean });
        };
        let epoch = older.broker(led).map(|broker| broker.epoch);
        Some(match newer.broker(led) {
            None => Cause::Failed,
            Some(broker) if broker.state == BrokerState::Fenced => Cause::Failed,
            Some(broker) if broker.state == BrokerState::Stopping => Cause::Stopped,
            Some(broker) if Some(broker.epoch) != epoch => Cause::Restarted,
            Some(_) if leader != led && is.replicas.first() == Some(&leader) => Cause::Preferred,
            Some(_) => Cause::Moved,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::{Cluster, registration};
    use crate::cluster::metadata::{Command, Reassign, Registration};
    use uuid::Uuid;

    /// The cause that is seen over what `happens` to the partition `t-0` on brokers 1 and 2, the first of which leads.
    fn seen(cluster: &mut Cluster, happens: impl FnOnce(&mut Cluster, Uuid)) -> Option<Cause> {
        let topic = cluster.image.topic_named("t").map(|topic| topic.id);
        let topic = topic.unwrap_or_else(|| cluster.on("t", &[1, 2]));
        let before = cluster.image.clone();
        happens(cluster, topic);
        let partition = |image: &Image| image.partition(topic, 0).expect("it is there").clone();
        Cause::of((&before, &partition(&before)), (&cluster.image, &partition(&cluster.image)))
    }

    fn elect(unclean: bool) -> Command {
        Command::ElectLeaders { unclean, partitions: None }
    }

    #[test]
    fn each_row_of_the_table() {
        let mut cluster = Cluster::of(2);
        assert_eq!(seen(&mut cluster, |_, _| {}), None);
        assert_eq!(seen(&mut cluster, |cluster, _| cluster.fence(1)), Some(Cause::Failed));
        let back = |cluster: &mut Cluster, topic| {
            cluster.unfence(1);
            cluster.caught_up(topic, 1);
        };
        assert_eq!(seen(&mut cluster, back), None, "it leads nothing by that");
        assert_eq!(seen(&mut cluster, |cluster, _| drop(cluster.run(&elect(false)))), Some(Cause::Preferred));
        let restart = |cluster: &mut Cluster, _| {
            let again = Registration { incarnation: Uuid::from_u128(71), ..registration(1) };
            cluster.run(&Command::RegisterBroker(again));
        };
        assert_eq!(seen(&mut cluster, restart), Some(Cause::Restarted));
        let mut cluster = Cluster::of(2);
        assert_eq!(seen(&mut cluster, |cluster, _| assert_eq!(cluster.stop(1), 0)), Some(Cause::Stopped));
        let lose = |cluster: &mut Cluster, topic| {
            let (broker, epoch) = (1, cluster.epoch(1));
            cluster.run(&Command::LoseRecords { broker, epoch, partitions: vec![(topic, 0)] });
        };
        assert_eq!(seen(&mut Cluster::of(2), lose), Some(Cause::Moved));
        let shrink = |cluster: &mut Cluster, _| {
            let one = Reassign { topic: "t".into(), index: 0, replicas: Some(vec![1]) };
            let partitions = vec![one];
            cluster.run(&Command::AlterPartitionReassignments { partitions, allow_factor_change: true });
        };
        assert_eq!(seen(&mut Cluster::of(2), shrink), Some(Cause::Moved), "it leads on, with fewer replicas");
        let mut cluster = Cluster::of(2);
        let both = |cluster: &mut Cluster, _| [2, 1].into_iter().for_each(|id| cluster.fence(id));
        assert_eq!(seen(&mut cluster, both), None, "nobody leads it");
        let mut other = Cluster::of(2);
        seen(&mut other, both);
        assert_eq!(seen(&mut other, |cluster, _| cluster.unfence(1)), Some(Cause::Returned));
        let uncleanly = |cluster: &mut Cluster, _| {
            cluster.unfence(2);
            cluster.run(&elect(true));
        };
        assert_eq!(seen(&mut cluster, uncleanly), Some(Cause::Unclean));
    }

    #[test]
    fn a_witness_that_won_a_comparison_is_elected_cleanly() {
        let mut cluster = Cluster::of(3);
        let topic = cluster.on("t", &[1, 2, 3]);
        let image = &cluster.image;
        let mut was = Partition::clone(image.partition(topic, 0).unwrap());
        (was.leader, was.isr, was.elr) = (None, vec![], vec![1]);
        let is =
            Partition { leader: Some(2), leader_epoch: was.leader_epoch + 1, isr: vec![2], ..was.clone() };
        assert_eq!(Cause::of((image, &was), (image, &is)), Some(Cause::Returned));
    }
}
