//! Registration of brokers, and what it does to the partitions they hold.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::Context;
use super::directories::{claims, report};
use super::durability;
use super::features::{check_supported, raise_for_founders};
use super::held::{Held, each_held, has_lost};
use super::reassign::complete;
use super::settings::agree;
use crate::base::error::ErrorCode;
use crate::cluster::config::Durability;
use crate::cluster::metadata::balancing::{StoredMode, founded_record, mode_record};
use crate::cluster::metadata::command::{ApiError, Registration};
use crate::cluster::metadata::copies;
use crate::cluster::metadata::election::{Departure, depart};
use crate::cluster::metadata::id_text;
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::mutant::{self, Mutant};
use crate::cluster::metadata::record::{Broker, BrokerState, DurabilityRecord, Record};
use crate::cluster::metadata::replaced::Claims;

/// Registers a broker. A new process (incarnation) gives up everything that the one before led, in new leader
/// epochs, in the same batch, so that no broker leads twice in one epoch; where it may, it is elected again at once.
///
/// Where a repair gave up records, the broker leads only once it has copied what it lacks, unless nobody can have more than is
/// left here, or elections may be unclean and no other one has everything.
///
/// Another data directory counts as having lost everything, except the partitions that it [reclaims](claims::reclaimed).
/// A broker with several directories loses nothing that way: see [`report`].
pub(super) fn register(
    image: &Image,
    context: &Context<'_>,
    registration: &Registration,
    records: &mut Vec<Record>,
) -> Result<i64, ApiError> {
    check_identity(image, context, registration)?;
    check_supported(image, &registration.features.levels)?;
    let before = image.broker(registration.id);
    if let Some(known) = before.filter(|known| known.incarnation == registration.incarnation) {
        // The same registration again: its answer got lost.
        return Ok(known.epoch);
    }
    let (id, epoch) = (registration.id, image.next.broker_epoch);
    let mut draft = report::register(image, registration)?;
    let (mut partitions, lost) = restart_replicas((image, &draft.image), context, registration);
    records.push(Record::Broker(broker(registration, epoch, lost)));
    records.append(&mut draft.records);
    records.extend(claims::update(image, registration, &partitions));
    records.append(&mut partitions);
    records.extend(copies::lost_claim(image, context.voters, registration));
    agree(image, context, records);
    if let Some(StoredMode::Removed { directory }) = image.stored_modes().get(&id) {
        // A decommissioned broker that is restarted by mistake must not get replicas again.
        let is_same = *directory == registration.directory;
        records.push(mode_record(id, is_same.then_some(StoredMode::Draining { voters: 0 })));
    }
    if let Some(raised) = raise_for_founders(image, context, registration) {
        // Only a new cluster gets these defaults. An upgraded one keeps those that it had.
        records.extend([raised, founded_record(), Record::Durability(DurabilityRecord::DefaultsToQuorum)]);
    }
    Ok(epoch)
}

/// The partition records of a registration, and the broker's lost partitions. `image` is `before` with the broker's new
/// directory table.
fn restart_replicas(
    (before, image): (&Image, &Image),
    context: &Context<'_>,
    registration: &Registration,
) -> (Vec<Record>, BTreeSet<(Uuid, i32)>) {
    let id = registration.id;
    let new_directory = claims::replaces(before, registration);
    let has_table = !image.directories(id).is_empty();
    let [reported, unsynced, unverified] =
        [&registration.lost, &registration.unsynced, &registration.unverified]
            .map(|partitions| partitions.iter().copied().collect::<BTreeSet<(Uuid, i32)>>());
    // After some crashes the broker cannot name them. Then every partition of an `async` topic may be unsynced.
    let may_be_any = !registration.clean && unsynced.is_empty();
    let claims: Claims =
        claims::reclaimed(before, registration).into_iter().flat_map(|(_, claims)| claims).collect();
    let (mut partitions, mut marks, mut lost_here) = (Vec::new(), Vec::new(), BTreeSet::new());
    each_held(image, context, id, &mut partitions, |held| {
        let partition = (held.topic.id, held.index);
        let restored = claims.get(&partition).map(|claim| claim.restore(id, held.partition));
        // The broker cannot know what an offline directory holds. It reports that when the directory is back.
        let is_offline = image.is_replica_offline(id, &held.key());
        // It does not report a loss again that it registered before an outage, or that a drop caused.
        let is_still_lost = has_table
            && restored.is_none()
            && has_lost(image, held.topic, held.index, id)
            && (is_offline || may_be_elsewhere(held, id));
        let lost = (new_directory && restored.is_none() && !mutant::on(Mutant::NewDiskTrusted))
            || (!is_offline && reported.contains(&partition) && may_be_elsewhere(held, id));
        lost_here.extend((lost || is_still_lost).then_some(partition));
        let how = if lost {
            Departure::Lost
        } else if is_offline {
            Departure::Fenced
        } else if unsynced.contains(&partition) || (may_be_any && held.config.durability == Durability::Async)
        {
            Departure::Unsynced
        } else if !registration.unfenced {
            Departure::Fenced
        } else {
            Departure::Restarted
        };
        let mut after = depart(restored.as_ref().unwrap_or(held.partition), id, how, held.min_isr());
        if after.leader.is_none() {
            let usable = |other| {
                let is_in_service =
                    if other == id { registration.unfenced && !lost } else { image.is_unfenced(other) };
                is_in_service && image.is_electable(other, &held.key())
            };
            // Only this registration says what this broker holds now.
            held.elect(
                &mut after,
                usable,
                |other| !if other == id { is_still_lost } else { held.has_lost(other) },
            );
            complete((image, held.topic), &mut after, &held.last_resorts(), usable);
        }
        // Without `async`, an unsynced log is one whose end the disk cannot read.
        if lost || (how == Departure::Unsynced && held.config.durability != Durability::Async) {
            marks.extend(durability::emptied(image, held.key(), id, &after));
        } else if unverified.contains(&partition) {
            marks.extend(durability::unverified(held.key(), id, &after));
        }
        let gave_up = held.partition.leader == Some(id);
        (after, gave_up)
    });
    partitions.append(&mut marks);
    (partitions, lost_here)
}

/// Whether another replica may hold what this broker gave up: it has all that was acknowledged, or has lost none of it
/// itself. Who is only being added has yet to copy it.
///
/// Where elections may be unclean, only one that has everything counts: any other would lead as soon as it is back, however
/// much it lacks.
fn may_be_elsewhere(held: &Held<'_>, id: i32) -> bool {
    let Held { image, topic, index, partition, config, .. } = *held;
    let has_all = |other: &i32| partition.isr.contains(other) || partition.elr.contains(other);
    let lacks = |other: &i32| partition.adding.contains(other) || has_lost(image, topic, index, *other);
    let may_have_more = |other: &i32| has_all(other) || (!config.unclean_leader_election && !lacks(other));
    partition.replicas.iter().any(|other| *other != id && may_have_more(other))
}

fn check_identity(image: &Image, context: &Context<'_>, registration: &Registration) -> Result<(), ApiError> {
    if registration.id < 0 {
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, "Invalid negative broker ID."));
    }
    match (image.cluster_id(), registration.cluster_id) {
        (Some(ours), Some(theirs)) if ours != theirs => {
            let message =
                format!("Expected cluster ID {}, but got cluster ID {}", id_text(ours), id_text(theirs));
            Err(ApiError::new(ErrorCode::INCONSISTENT_CLUSTER_ID, message))
        }
        _ => {
            image.broker(registration.id).map_or(Ok(()), |known| check_process(known, context, registration))
        }
    }
}

/// Whether a process may take the place of the one that is registered.
fn check_process(known: &Broker, context: &Context<'_>, registration: &Registration) -> Result<(), ApiError> {
    let id = registration.id;
    if known.incarnation == registration.incarnation {
        return Ok(());
    }
    if known.directory != registration.directory {
        if !context.reports.alive.contains(&id) {
            return Ok(());
        }
        let message = format!("Another broker is registered with the broker id {id}.");
        return Err(ApiError::new(ErrorCode::DUPLICATE_BROKER_REGISTRATION, message));
    }
    let (before, now) = (known.start, registration.start);
    if now < before {
        let message =
            format!("A newer process of broker {id} is registered: its run counter is {before}, not {now}.");
        return Err(ApiError::new(ErrorCode::STALE_BROKER_EPOCH, message));
    }
    if now == before && now > 0 {
        // Each start counts first: two processes with one number have two copies of the folder.
        let message = format!(
            "Another process of broker {id} is registered with a copy of this data directory (run counter {now})."
        );
        return Err(ApiError::new(ErrorCode::DUPLICATE_BROKER_REGISTRATION, message));
    }
    Ok(())
}

fn broker(registration: &Registration, epoch: i64, lost: BTreeSet<(Uuid, i32)>) -> Broker {
    Broker {
        id: registration.id,
        directory: registration.directory,
        incarnation: registration.incarnation,
        start: registration.start,
        epoch,
        endpoints: registration.endpoints.clone(),
        rack: registration.rack.clone(),
        features: registration.features.clone().into(),
        capacity: registration.capacity,
        state: if registration.unfenced { BrokerState::Unfenced } else { BrokerState::Fenced },
        lost,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::{Cluster, registration};
    use crate::cluster::metadata::{Command, Reassign, Reply};

    fn restarted(id: i32, incarnation: u128) -> Registration {
        Registration { incarnation: Uuid::from_u128(incarnation), ..registration(id) }
    }

    fn register(cluster: &mut Cluster, registration: Registration) -> i64 {
        let Reply::Registered(result) = cluster.run(&Command::RegisterBroker(registration)) else { panic!() };
        result.unwrap()
    }

    #[test]
    fn a_single_node_leads_again_in_a_new_epoch_after_every_start() {
        let mut cluster = Cluster::of(1);
        let id = cluster.topic("t", 3, 1);
        for start in 1..=3 {
            let epoch = register(&mut cluster, restarted(1, 7000 + start));
            assert_eq!(epoch, start as i64);
            for index in 0..3 {
                let partition = cluster.image.partition(id, index).unwrap();
                assert_eq!((partition.leader, partition.leader_epoch), (Some(1), start as i32));
                assert_eq!(partition.isr, [1]);
            }
        }
    }

    #[test]
    fn the_same_incarnation_changes_nothing() {
        let mut cluster = Cluster::of(2);
        cluster.topic("t", 3, 2);
        let decision = cluster.decide(&Command::RegisterBroker(registration(2)));
        assert!(decision.records.is_empty());
        assert_eq!(decision.reply, Reply::Registered(Ok(1)));
    }

    #[test]
    fn a_fenced_restart_hands_leadership_to_others_in_the_same_batch() {
        let mut cluster = Cluster::of(3);
        let id = cluster.topic("t", 3, 3);
        let batches = cluster.log.len();
        register(&mut cluster, Registration { unfenced: false, ..restarted(1, 7000) });
        assert_eq!(cluster.log.len(), batches + 1);
        for partition in &cluster.image.topic(id).unwrap().partitions {
            assert!(partition.leader.is_some_and(|leader| leader != 1));
            assert_eq!(partition.isr.len(), 2);
            assert_eq!(partition.leader_epoch, i32::from(partition.replicas[0] == 1));
        }
        assert_eq!(cluster.image.load(1).leaders, 0);
    }

    #[test]
    fn the_last_replica_keeps_its_claim_while_it_is_fenced() {
        let mut cluster = Cluster::of(1);
        let id = cluster.topic("t", 1, 1);
        register(&mut cluster, Registration { unfenced: false, ..restarted(1, 7000) });
        let partition = cluster.image.partition(id, 0).unwrap().clone();
        assert_eq!((partition.leader, &partition.isr[..], &partition.elr[..]), (None, &[][..], &[1][..]));
        register(&mut cluster, restarted(1, 7001));
        let partition = cluster.image.partition(id, 0).unwrap();
        assert_eq!((partition.leader, &partition.isr[..], partition.leader_epoch), (Some(1), &[1][..], 2));
    }

    #[test]
    fn a_repaired_disk_leads_what_nobody_else_has_and_a_replaced_one_nothing() {
        let mut cluster = Cluster::of(1);
        let id = cluster.topic("t", 1, 1);
        register(&mut cluster, Registration { lost: vec![(id, 0)], ..restarted(1, 7000) });
        assert_eq!(cluster.led(id), (Some(1), vec![1], vec![]));
        register(&mut cluster, Registration { directory: Uuid::from_u128(1), ..restarted(1, 7001) });
        assert_eq!(cluster.led(id), (None, vec![], vec![]));
    }

    #[test]
    fn what_is_lost_is_led_by_nobody_even_where_unclean_elections_are_allowed() {
        let mut cluster = Cluster::of(1).set("unclean.leader.election.enable", "true");
        let id = cluster.topic("t", 1, 1);
        let on_new_disk =
            |incarnation| Registration { directory: Uuid::from_u128(1), ..restarted(1, incarnation) };
        register(&mut cluster, on_new_disk(7000));
        assert_eq!(cluster.led(id), (None, vec![], vec![]));
        // The operator accepts the loss by another start.
        register(&mut cluster, on_new_disk(7001));
        assert_eq!(cluster.led(id), (Some(1), vec![1], vec![]));
    }

    /// A broker that is not in service yet, and of whose first partition a repair gave up records.
    fn repaired(id: i32, topic: Uuid) -> Registration {
        Registration { unfenced: false, lost: vec![(topic, 0)], ..restarted(id, 7000) }
    }

    fn elect_uncleanly(cluster: &mut Cluster) {
        cluster.run(&Command::ElectLeaders { unclean: true, partitions: None });
    }

    /// Both have everything when they lose power. Broker 2 is back first, and the disk of broker 1 is damaged.
    #[test]
    fn who_gave_up_records_does_not_lead_while_another_replica_may_have_them() {
        let mut cluster = Cluster::of(2);
        let id = cluster.on("t", &[1, 2]);
        register(&mut cluster, Registration { unfenced: false, ..restarted(2, 7000) });
        cluster.fence(1);
        cluster.unfence(2);
        assert_eq!(cluster.led(id), (None, vec![], vec![1]));
        register(&mut cluster, repaired(1, id));
        cluster.unfence(1);
        assert_eq!(cluster.led(id), (None, vec![], vec![]), "nobody knows who has more");
        elect_uncleanly(&mut cluster);
        assert_eq!(cluster.led(id), (Some(2), vec![2], vec![]));
    }

    /// Broker 2 has been away for long, and would lead at once with what it has.
    #[test]
    fn who_gave_up_records_waits_for_nobody_who_may_lack_more_where_elections_may_be_unclean() {
        let mut cluster = Cluster::of(2).set("unclean.leader.election.enable", "true");
        let id = cluster.on("t", &[1, 2]);
        [2, 1].into_iter().for_each(|broker| cluster.fence(broker));
        register(&mut cluster, repaired(1, id));
        for back in [1, 2] {
            cluster.unfence(back);
            assert_eq!(cluster.led(id), (Some(1), vec![1], vec![]), "broker {back} is back");
        }
    }

    /// The steps of docs/operating/runbooks.md. Broker 2 is in service and lacks more.
    #[test]
    fn who_gave_up_records_can_be_elected_once_it_is_started_again_and_put_first() {
        let mut cluster = Cluster::of(2);
        let id = cluster.on("t", &[2, 1]);
        cluster.fence(2);
        cluster.unfence(2);
        cluster.fence(1);
        register(&mut cluster, repaired(1, id));
        register(&mut cluster, restarted(1, 7001));
        let partitions = vec![Reassign { topic: "t".into(), index: 0, replicas: Some(vec![1, 2]) }];
        cluster.run(&Command::AlterPartitionReassignments { partitions, allow_factor_change: false });
        assert_eq!(cluster.led(id), (None, vec![], vec![]));
        elect_uncleanly(&mut cluster);
        assert_eq!(cluster.led(id), (Some(1), vec![1], vec![]));
    }

    #[test]
    fn the_last_of_all_who_gave_up_records_leads_what_is_left() {
        for [first, last] in [[1, 2], [2, 1]] {
            let mut cluster = Cluster::of(2);
            let id = cluster.on("t", &[1, 2]);
            for broker in [first, last] {
                register(&mut cluster, repaired(broker, id));
            }
            [first, last].into_iter().for_each(|broker| cluster.unfence(broker));
            assert_eq!(cluster.led(id), (Some(last), vec![last], vec![]));
        }
    }

    /// Broker 1 was not in sync any more when broker 2 went.
    #[test]
    fn the_last_of_all_who_gave_up_records_can_be_elected_where_it_was_not_in_sync() {
        let mut cluster = Cluster::of(2);
        let id = cluster.on("t", &[1, 2]);
        [1, 2].into_iter().for_each(|broker| cluster.fence(broker));
        for broker in [2, 1] {
            register(&mut cluster, repaired(broker, id));
        }
        [1, 2].into_iter().for_each(|broker| cluster.unfence(broker));
        assert_eq!(cluster.led(id), (None, vec![], vec![]));
        elect_uncleanly(&mut cluster);
        assert_eq!(cluster.led(id), (Some(1), vec![1], vec![]));
    }

    /// Broker 2 has yet to copy the log.
    #[test]
    fn who_gave_up_records_leads_while_others_are_only_being_added() {
        let mut cluster = Cluster::of(2);
        let id = cluster.on("t", &[1]);
        let partitions = vec![Reassign { topic: "t".into(), index: 0, replicas: Some(vec![1, 2]) }];
        cluster.run(&Command::AlterPartitionReassignments { partitions, allow_factor_change: true });
        register(&mut cluster, Registration { lost: vec![(id, 0)], ..restarted(1, 7000) });
        assert_eq!(cluster.led(id), (Some(1), vec![1], vec![]));
    }

    #[test]
    fn who_has_copied_what_it_lost_may_lead_like_any_other() {
        let mut cluster = Cluster::of(2).set("unclean.leader.election.enable", "true");
        let id = cluster.on("t", &[1, 2]);
        let (unfenced, directory) = (false, Uuid::from_u128(1));
        register(&mut cluster, Registration { unfenced, directory, ..restarted(1, 7000) });
        cluster.unfence(1);
        assert!(cluster.image.broker(1).unwrap().has_lost(id, 0));
        cluster.caught_up(id, 1);
        assert!(!cluster.image.broker(1).unwrap().has_lost(id, 0));
        [1, 2].into_iter().for_each(|broker| cluster.fence(broker));
        cluster.unfence(1);
        assert_eq!(cluster.led(id), (Some(1), vec![1], vec![]));
    }

    #[test]
    fn who_acknowledged_from_memory_before_a_crash_is_not_in_sync_any_more() {
        let mut cluster = Cluster::of(2);
        let id = cluster.topic("t", 2, 2);
        register(&mut cluster, Registration { unsynced: vec![(id, 1)], ..restarted(1, 7000) });
        let partitions = &cluster.image.topic(id).unwrap().partitions;
        assert_eq!(partitions[0].isr.len(), 2);
        assert_eq!((&partitions[1].isr[..], partitions[1].leader), (&[2][..], Some(2)));
    }

    /// Broker 2 has everything and is only away; broker 1 led on without it, and has lost what it acknowledged from memory.
    #[test]
    fn who_led_last_and_lost_something_waits_for_whom_holds_everything() {
        let mut cluster = Cluster::of(3);
        let id = cluster.on("t", &[1, 2, 3]);
        [3, 2, 1].into_iter().for_each(|broker| cluster.fence(broker));
        assert_eq!(cluster.led(id), (None, vec![], vec![2, 1]));
        register(
            &mut cluster,
            Registration { unfenced: false, unsynced: vec![(id, 0)], ..restarted(1, 7000) },
        );
        cluster.unfence(1);
        assert_eq!(cluster.led(id), (None, vec![], vec![2]));
        let mut other = Cluster::unformed();
        (other.image, other.log) = (cluster.image.clone(), cluster.log.clone());
        cluster.unfence(2);
        assert_eq!(cluster.led(id), (Some(2), vec![2], vec![]));
        register(&mut other, Registration { unfenced: false, lost: vec![(id, 0)], ..restarted(2, 7001) });
        assert_eq!(other.led(id), (Some(1), vec![1], vec![]), "nobody is left who has more");
    }

    #[test]
    fn a_crash_of_an_older_version_is_one_of_every_async_topic() {
        for (durability, in_sync) in [("async", 1), ("commit", 2)] {
            let mut cluster = Cluster::of(2).set("ringlog.durability", durability);
            let id = cluster.topic("t", 2, 2);
            register(&mut cluster, Registration { clean: false, ..restarted(1, 7000) });
            let partitions = &cluster.image.topic(id).unwrap().partitions;
            assert!(partitions.iter().all(|partition| partition.isr.len() == in_sync), "{durability}");
        }
    }

    #[test]
    fn who_may_take_the_place_of_a_process() {
        let (same, other) = (registration(1).directory, Uuid::from_u128(5));
        let (stale, duplicate) = (ErrorCode::STALE_BROKER_EPOCH, ErrorCode::DUPLICATE_BROKER_REGISTRATION);
        // (start of the known process, is it heard of, directory, start of the new one) -> refusal
        let cases = [
            (3, true, same, 4, None),
            (3, true, same, 3, Some(duplicate)),
            (3, false, same, 2, Some(stale)),
            (0, true, same, 0, None),
            (3, true, other, 4, Some(duplicate)),
            (3, false, other, 1, None),
        ];
        for (before, alive, directory, start, expected) in cases {
            let mut cluster = Cluster::unformed();
            register(&mut cluster, Registration { start: before, ..registration(1) });
            cluster.reports.alive.extend(alive.then_some(1));
            let again = Registration { directory, start, ..restarted(1, 7000) };
            let Reply::Registered(result) = cluster.run(&Command::RegisterBroker(again)) else { panic!() };
            let found = result.err().map(|error| error.code);
            assert_eq!(found, expected, "{before} {alive} {start}");
        }
    }

    #[test]
    fn another_clusters_broker_is_refused() {
        let mut cluster = Cluster::of(1);
        cluster.run(&Command::FormCluster { cluster_id: Uuid::from_u128(5) });
        let stranger = Registration { cluster_id: Some(Uuid::from_u128(6)), ..restarted(2, 7000) };
        let decision = cluster.decide(&Command::RegisterBroker(stranger));
        assert!(decision.records.is_empty());
        let Reply::Registered(Err(error)) = decision.reply else { panic!() };
        assert_eq!(error.code, ErrorCode::INCONSISTENT_CLUSTER_ID);
    }
}
