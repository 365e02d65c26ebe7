//! Marks replicas as unverified or emptied, and decides their comparisons: see [`crate::cluster::metadata::durability`].

use super::Context;
use super::held::{Held, partition_record};
use super::life::registered;
use crate::base::rows;
use crate::cluster::metadata::command::ApiError;
use crate::cluster::metadata::durability::{Finding, LogReport};
use crate::cluster::metadata::durability_mutant::{self as mutant, Mutant};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::leaderless;
use crate::cluster::metadata::record::{DurabilityRecord, Partition, Record};
use ringlog_storage::PartitionKey;

/// The mark of a replica that has lost durable records. `after` is the partition once that is decided.
pub(super) fn emptied(image: &Image, key: PartitionKey, node: i32, after: &Partition) -> Option<Record> {
    let is_outside = after.replicas.contains(&node) && !after.isr.contains(&node);
    (is_outside && image.health().is_witness(node, &key) && !mutant::on(Mutant::EmptiedWitness))
        .then_some(Record::Durability(DurabilityRecord::Emptied { key, node }))
}

/// The mark of a replica that may have lost records from its memory. Only an eligible one needs it.
pub(super) fn unverified(key: PartitionKey, node: i32, after: &Partition) -> Option<Record> {
    (after.elr.contains(&node) && !mutant::on(Mutant::UnverifiedLeads))
        .then_some(Record::Durability(DurabilityRecord::Unverified { key, node, end: None }))
}

/// Stale reports are ignored. The broker reports again from a newer image.
pub(super) fn compare(
    image: &Image,
    context: &Context<'_>,
    (broker, epoch): (i32, i64),
    reports: &[LogReport],
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    registered(image, broker, epoch)?;
    let (mut verified, mut decidable) = (image.clone(), std::collections::BTreeMap::new());
    for &LogReport { topic, index, leader_epoch, finding } in reports {
        let key = PartitionKey { topic, partition: index };
        if !image
            .partition(topic, index)
            .is_some_and(|it| it.leader.is_none() && it.leader_epoch == leader_epoch)
        {
            continue;
        }
        let record = match finding {
            Finding::End(end) if image.health().is_unverified(broker, &key) => {
                DurabilityRecord::Unverified { key, node: broker, end: Some((leader_epoch, end)) }
            }
            Finding::Compared { node, extends }
                if node != broker
                    && image.health().is_unverified(node, &key)
                    && image.health().is_witness(broker, &key) =>
            {
                rows::met((
                    "comparison",
                    if extends { "the witness has more" } else { "the unverified log is complete" },
                ));
                let node = if extends { broker } else { node };
                decidable.insert(key, Some(node));
                DurabilityRecord::Verified { key, node }
            }
            Finding::Candidate(end) if leaderless::reporters(image, key).contains(&broker) => {
                decidable.entry(key).or_insert(None);
                DurabilityRecord::LogEnd { key, node: broker, end }
            }
            _ => continue,
        };
        verified.apply_record(&Record::Durability(record));
        records.push(Record::Durability(record));
    }
    for (key, complete) in decidable {
        let topic = image.topic(key.topic).expect("the partition was found above");
        let config = context.topic_config(image, topic);
        let held = Held::new(&verified, context, (topic, key.partition), &config);
        let mut after = held.partition.clone();
        after.elr.extend(
            complete.filter(|node| !held.partition.isr.contains(node) && !held.partition.elr.contains(node)),
        );
        let after = held.with_leader(after, |id| image.is_unfenced(id));
        records.extend(partition_record(image, (topic, key.partition), held.partition, after, false));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::fixture::Cluster;
    use crate::cluster::metadata::survivors::for_survivors;
    use crate::cluster::metadata::{Batch, Command, Reassign, Registration};
    use uuid::Uuid;

    fn cluster() -> (Cluster, PartitionKey) {
        let mut cluster = Cluster::with_directories(4, &[]);
        let topic = cluster.on("t", &[1, 2, 3]);
        (cluster, PartitionKey { topic, partition: 0 })
    }

    fn restart_after_crash(cluster: &mut Cluster, key: PartitionKey, node: i32) {
        let unverified = vec![(key.topic, 0)];
        cluster
            .register(Registration { unverified, unfenced: false, ..cluster.next_process(node, &[]) })
            .unwrap();
        cluster.unfence(node);
    }

    #[test]
    fn a_directory_that_returns_is_a_witness_again() {
        let (mut cluster, key) = cluster();
        (1..=3).for_each(|node| cluster.fence(node));
        cluster
            .register(Registration {
                directory: Uuid::max(),
                unfenced: false,
                ..cluster.next_process(3, &[])
            })
            .unwrap();
        restart_after_crash(&mut cluster, key, 2);
        assert!(!cluster.image.health().is_witness(3, &key));
        let snapshot = cluster.image.to_snapshot().unwrap().encode();
        assert_eq!(Image::from_snapshot(&Batch::decode(&snapshot).unwrap()), cluster.image);
        restart_after_crash(&mut cluster, key, 3);
        assert!(cluster.image.health().is_witness(3, &key));
        assert_eq!(cluster.led(key.topic).0, None);
    }

    #[test]
    fn an_unclean_election_prefers_the_unverified_replica() {
        let (mut cluster, key) = cluster();
        (1..=3).for_each(|node| cluster.fence(node));
        [1, 3].into_iter().for_each(|node| restart_after_crash(&mut cluster, key, node));
        assert_eq!(cluster.led(key.topic).0, None);
        cluster.run(&Command::ElectLeaders { unclean: true, partitions: None });
        assert_eq!(cluster.led(key.topic).0, Some(3));
    }

    #[test]
    fn a_partial_copy_is_no_witness_after_a_quorum_recovery() {
        let (mut cluster, key) = cluster();
        let partitions = vec![Reassign { topic: "t".to_owned(), index: 0, replicas: Some(vec![1, 2, 4]) }];
        cluster.run(&Command::AlterPartitionReassignments { partitions, allow_factor_change: false });
        let (image, _) = for_survivors(&cluster.image, (Uuid::max(), 1), 1, &[1, 2, 4].into());
        assert_eq!([2, 4].map(|node| image.health().is_witness(node, &key)), [true, false]);
    }
}
