//! Brokers that come into service, leave it, stop in order and go for good.

use super::Context;
use super::held::{each_held, each_where};
use crate::base::error::ErrorCode;
use crate::base::topics::is_internal;
use crate::cluster::metadata::balancing::{BrokerMode, StoredMode, mode_record};
use crate::cluster::metadata::command::ApiError;
use crate::cluster::metadata::degraded::HealthChange;
use crate::cluster::metadata::directories::Directory;
use crate::cluster::metadata::election::{Departure, depart, elect, trim_eligible};
use crate::cluster::metadata::image::{CORDONED, Image};
use crate::cluster::metadata::mutant::{self, Mutant};
use crate::cluster::metadata::record::{Broker, BrokerState, Record};

/// Takes a broker out of service: out of every leadership and every ISR. One that is heard of stays: whoever asks had not
/// heard of it yet.
pub(super) fn fence(
    image: &Image,
    context: &Context<'_>,
    id: i32,
    epoch: i64,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    registered(image, id, epoch)?;
    if context.reports.alive.contains(&id) {
        let message = format!("Broker {id} has an active session and is not fenced.");
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    }
    if enter(image, id, epoch, BrokerState::Fenced, records)? {
        each_held(image, context, id, records, |held| {
            let after = depart(held.partition, id, Departure::Fenced, held.min_isr());
            let usable = |other| other != id && image.is_unfenced(other);
            (held.with_leader(after, usable), false)
        });
    }
    Ok(())
}

/// Fences the brokers that have failed in one outage. Where fewer than min ISR remain, nothing was acknowledged without any
/// of them, so all become eligible. Fenced one by one, only the last ones would.
pub(super) fn fence_together(
    image: &Image,
    context: &Context<'_>,
    brokers: &[(i32, i64)],
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    brokers.iter().try_for_each(|&(id, epoch)| registered(image, id, epoch).map(drop))?;
    brokers
        .iter()
        .try_for_each(|&(id, epoch)| enter(image, id, epoch, BrokerState::Fenced, records).map(drop))?;
    let has_failed = |id: &i32| brokers.iter().any(|(failed, _)| failed == id);
    each_where(
        image,
        context,
        |partition| partition.replicas.iter().any(has_failed),
        records,
        |held| {
            let mut after = held.partition.clone();
            after.elr.extend(after.isr.extract_if(.., |id| has_failed(id)));
            if let Some(leader) = after.leader.take_if(|id| has_failed(id))
                && after.isr.is_empty()
            {
                after.last_known_leader = Some(leader);
            }
            trim_eligible(&mut after, held.min_isr());
            (held.with_leader(after, |id| !has_failed(&id) && image.is_unfenced(id)), false)
        },
    );
    Ok(())
}

/// Puts a broker into service. It leads what has no leader and waits for it.
pub(super) fn unfence(
    image: &Image,
    context: &Context<'_>,
    id: i32,
    epoch: i64,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    let directories = image.directories(id);
    if !directories.is_empty() && !directories.iter().any(Directory::is_online) {
        let message = format!("Broker {id} has no online data directory: restart it with a new one.");
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    }
    if enter(image, id, epoch, BrokerState::Unfenced, records)? {
        each_held(image, context, id, records, |held| {
            let usable = |other| other == id || image.is_unfenced(other);
            (held.with_leader(held.partition.clone(), usable), false)
        });
    }
    Ok(())
}

/// Lets a broker leave every leadership and every ISR in which another replica can lead, and, unless it comes back, what it
/// holds alone: nobody will ever take that over, so there is nothing to wait for. What another replica may yet come to lead it leads on, until
/// it is asked again or fenced. Says how many partitions these are.
///
/// A broker that comes back leaves because of its disk. It hands nothing over to a broker whose disk hangs, and stays in service
/// if that is true of all others.
pub(super) fn stop(
    image: &Image,
    context: &Context<'_>,
    id: i32,
    epoch: i64,
    comes_back: bool,
    records: &mut Vec<Record>,
) -> Result<u64, ApiError> {
    if registered(image, id, epoch)?.state == BrokerState::Fenced {
        return Ok(0);
    }
    let hangs = |broker: &i32| comes_back && context.reports.hanging.contains(broker);
    let others = |other: &i32| *other != id && image.is_unfenced(*other) && !hangs(other);
    if comes_back && !image.brokers().any(|broker| others(&broker.id)) {
        return Ok(image.load(id).leaders);
    }
    enter(image, id, epoch, BrokerState::Stopping, records)?;
    let mut leads = 0;
    each_held(image, context, id, records, |held| {
        let partition = held.partition;
        let others = |other: &i32| others(other) && image.is_electable(*other, &held.key());
        let is_waited_for = comes_back || partition.replicas.iter().any(|replica| *replica != id);
        // An eligible replica lacks only what this broker alone has acknowledged (`acks=1`). From a full disk it copies that
        // first; a disk that hangs may not even let this broker lead.
        let has_heir = partition.isr.iter().any(others) || (hangs(&id) && partition.elr.iter().any(others));
        let has_heir = has_heir && !mutant::on(Mutant::StoppingLeads);
        // A full disk still has space for the coordinators, which would stop under min ISR.
        let is_needed = comes_back
            && !hangs(&id)
            && is_internal(&held.topic.name)
            && partition.isr.contains(&id)
            && partition.isr.len() <= held.min_isr();
        if is_needed {
            leads += u64::from(partition.leader == Some(id));
            return (partition.clone(), false);
        }
        if partition.leader == Some(id) && is_waited_for && !has_heir {
            leads += 1;
            return (partition.clone(), false);
        }
        // The rest of the ISR would be no faster without this follower, and might be too small once the disks recover.
        if partition.leader != Some(id) && hangs(&id) && partition.isr.iter().all(hangs) {
            return (partition.clone(), false);
        }
        let mut after = depart(partition, id, Departure::Fenced, held.min_isr());
        if partition.leader == Some(id) {
            elect(&mut after, &held.last_resorts(), |other| others(&other), |_| false);
        } else if partition.leader.is_none() {
            // An unclean election may have waited for this broker's log end.
            after = held.with_leader(after, |other| other != id && image.is_unfenced(other));
        }
        (after, false)
    });
    Ok(leads)
}

/// Leaders remove demoted followers from their ISRs themselves.
pub(super) fn set_health(
    image: &Image,
    context: &Context<'_>,
    change: HealthChange,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    known(image, change.subject.node)?;
    let mut after = image.clone();
    if image.health().degraded().get(&change.subject) != change.degradation.as_ref() {
        after.apply_record(&Record::Health(change));
        records.push(Record::Health(change));
    }
    records.extend(hand_over(&after, context, change.subject.node));
    Ok(())
}

/// Gives the leaderships of a node's full or demoted replicas to ISR members that are better off.
///
/// A leader that loses packets may have expelled its followers already, and they cannot copy from it. An eligible one then
/// takes over, although it lacks what was acknowledged with `acks=1` since.
pub(super) fn hand_over(image: &Image, context: &Context<'_>, node: i32) -> Vec<Record> {
    let (reports, mut records) = (context.reports, Vec::new());
    each_where(
        image,
        context,
        |partition| partition.leader == Some(node),
        &mut records,
        |held| {
            let mut after = held.partition.clone();
            let (health, key) = (image.health(), held.key());
            let rank = |id| {
                if health.refuses_records(id, &key) {
                    2
                } else {
                    u8::from(health.is_replica_demoted(id, &key))
                }
            };
            let is_better =
                |id: i32| rank(id) < rank(node) && image.is_unfenced(id) && !reports.hanging.contains(&id);
            let successors =
                after.replicas.iter().copied().filter(|id| is_better(*id) && after.isr.contains(id));
            let is_heir = |id: i32| is_better(id) && image.is_electable(id, &key);
            if let Some(successor) = successors.min_by_key(|id| (rank(*id), reports.behind.contains(id))) {
                after.leader = Some(successor);
            } else if health.loses_packets(node) && after.elr.iter().copied().any(is_heir) {
                after = depart(&after, node, Departure::Fenced, held.min_isr());
                elect(&mut after, &held.last_resorts(), is_heir, |_| false);
            }
            (after, false)
        },
    );
    records
}

/// Forgets a broker. Unlike Kafka's controller this one refuses while the broker holds replicas: whoever took its id
/// later, with an empty disk, would be taken for one that may lead them.
pub(super) fn unregister(
    image: &Image,
    context: &Context<'_>,
    id: i32,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    let broker = known(image, id)?;
    if context.voters.contains(&id) {
        return Err(ApiError::is_voter(id));
    }
    if broker.state != BrokerState::Fenced {
        return invalid(format!("Broker {id} is in service: stop it first."));
    }
    let replicas = image.load(id).replicas;
    if replicas > 0 {
        return invalid(format!("Broker {id} still holds {replicas} replica(s): reassign them first."));
    }
    records.push(Record::BrokerUnregistered { id });
    match image.broker_mode(id) {
        BrokerMode::Active => {}
        BrokerMode::Maintenance => records.push(mode_record(id, None)),
        BrokerMode::Draining => {
            records.push(mode_record(id, Some(StoredMode::Removed { directory: broker.directory })));
        }
    }
    if image.is_cordoned(id) || image.broker_settings(id).contains_key(CORDONED) {
        // Whoever joins with this id later is to get partitions.
        records.push(Record::BrokerSetting { broker: Some(id), name: CORDONED.to_owned(), value: None });
    }
    Ok(())
}

fn known(image: &Image, id: i32) -> Result<&Broker, ApiError> {
    image.broker(id).map(|broker| &**broker).ok_or_else(|| ApiError::not_registered(id))
}

pub(super) fn registered(image: &Image, id: i32, epoch: i64) -> Result<&Broker, ApiError> {
    let broker = known(image, id)?;
    if broker.epoch != epoch {
        let message = format!("Expected broker epoch {}, but got broker epoch {epoch}", broker.epoch);
        return Err(ApiError::new(ErrorCode::STALE_BROKER_EPOCH, message));
    }
    Ok(broker)
}

/// Puts a broker into a state. Returns whether it was in another.
fn enter(
    image: &Image,
    id: i32,
    epoch: i64,
    state: BrokerState,
    records: &mut Vec<Record>,
) -> Result<bool, ApiError> {
    let broker = registered(image, id, epoch)?;
    let is_new = broker.state != state;
    if is_new {
        records.push(Record::Broker(Broker { state, ..broker.clone() }));
    }
    Ok(is_new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::{Cluster, registration};
    use crate::cluster::metadata::{Command, Registration, Reply};
    use uuid::Uuid;

    #[test]
    fn a_fenced_broker_leaves_everything_in_one_batch_and_comes_back_to_nothing() {
        let mut cluster = Cluster::of(3);
        let id = cluster.on("t", &[1, 2, 3]);
        let batches = cluster.log.len();
        cluster.fence(1);
        assert_eq!(cluster.log.len(), batches + 1);
        assert_eq!(cluster.led(id), (Some(2), vec![2, 3], vec![]));
        cluster.fence(1);
        assert_eq!(cluster.log.len(), batches + 1, "once is enough");
        cluster.unfence(1);
        assert_eq!(cluster.led(id), (Some(2), vec![2, 3], vec![]), "it has to catch up first");
        assert!(cluster.image.is_unfenced(1));
    }

    #[test]
    fn a_broker_that_is_heard_of_is_not_fenced() {
        let mut cluster = Cluster::of(2);
        let id = cluster.on("t", &[1, 2]);
        let command = Command::FenceBroker { id: 1, epoch: cluster.epoch(1) };
        cluster.reports.alive.insert(1);
        let Reply::Fenced(Err(error)) = cluster.run(&command) else { panic!("it stays") };
        assert_eq!(error.code, ErrorCode::INVALID_REQUEST);
        assert_eq!(cluster.led(id), (Some(1), vec![1, 2], vec![]));
        cluster.reports.alive.clear();
        assert_eq!(cluster.run(&command), Reply::Fenced(Ok(())));
        assert_eq!(cluster.led(id).0, Some(2));
    }

    #[test]
    fn whoever_holds_everything_leads_as_soon_as_it_is_back() {
        // Brokers are fenced in the order 1, 2, 3; who may lead when it alone comes back.
        for (back, leads) in [(1, false), (2, true), (3, true)] {
            let mut cluster = Cluster::of(3);
            let id = cluster.on("t", &[1, 2, 3]);
            (1..=3).for_each(|broker| cluster.fence(broker));
            assert_eq!(cluster.led(id), (None, vec![], vec![2, 3]));
            cluster.unfence(back);
            assert_eq!(cluster.led(id).0, leads.then_some(back), "broker {back}");
        }
        let mut cluster = Cluster::of(1);
        let id = cluster.on("t", &[1]);
        cluster.fence(1);
        cluster.unfence(1);
        assert_eq!(cluster.led(id), (Some(1), vec![1], vec![]));
        assert_eq!(cluster.image.partition(id, 0).unwrap().leader_epoch, 2);
    }

    #[test]
    fn unclean_elections_pass_over_who_lost_something() {
        let mut cluster = Cluster::of(2).set("unclean.leader.election.enable", "true");
        let id = cluster.on("t", &[1, 2]);
        cluster.fence(2);
        let (incarnation, directory) = (Uuid::from_u128(71), Uuid::from_u128(1));
        let replaced = Registration { incarnation, directory, unfenced: false, ..registration(1) };
        cluster.run(&Command::RegisterBroker(replaced));
        cluster.unfence(1);
        assert_eq!(cluster.led(id).0, None, "its disk was replaced");
        cluster.unfence(2);
        assert_eq!(cluster.led(id), (Some(2), vec![2], vec![]));
    }

    #[test]
    fn who_stops_leaves_what_others_can_lead_and_what_nobody_else_has() {
        let mut cluster = Cluster::of(3);
        let shared = cluster.on("shared", &[1, 2, 3]);
        let alone = cluster.on("alone", &[1]);
        let follows = cluster.on("follows", &[2, 1]);
        let batches = cluster.log.len();
        assert_eq!(cluster.stop(1), 0);
        assert_eq!(cluster.log.len(), batches + 1);
        assert_eq!(cluster.led(shared), (Some(2), vec![2, 3], vec![]));
        assert_eq!(cluster.led(follows), (Some(2), vec![2], vec![]));
        assert_eq!(cluster.led(alone), (None, vec![], vec![1]));
        assert_eq!(cluster.image.load(1).leaders, 0, "it need not wait");
        assert!(!cluster.image.is_unfenced(1) && cluster.image.is_active(1));
        assert_eq!(cluster.stop(1), 0);
        assert_eq!(cluster.log.len(), batches + 1, "nothing is left to do");
        cluster.fence(1);
        assert_eq!(cluster.led(alone), (None, vec![], vec![1]));
        assert_eq!(cluster.stop(1), 0, "who is fenced leads nothing");
        cluster.unfence(1);
        assert_eq!(cluster.led(alone).0, Some(1));
    }

    #[test]
    fn who_cannot_write_for_now_hands_over_and_keeps_what_nobody_else_has() {
        let mut cluster = Cluster::of(3);
        let (shared, alone) = (cluster.on("shared", &[1, 2, 3]), cluster.on("alone", &[1]));
        assert_eq!(cluster.rest(1), 1);
        assert_eq!(cluster.led(shared), (Some(2), vec![2, 3], vec![]));
        assert_eq!(cluster.led(alone), (Some(1), vec![1], vec![]), "it is read on");
        cluster.unfence(1);
        assert!(cluster.image.is_unfenced(1));
        assert_eq!(cluster.led(shared).1, [2, 3], "it has to catch up first");
    }

    /// Broker 1 was taken back although its disk takes nothing, for nobody else was there. How full it is does not matter.
    #[test]
    fn who_cannot_write_hands_over_to_who_is_eligible_unless_that_can_copy_first() {
        for (hangs, is_crowded) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut cluster = Cluster::of(4);
            let id = cluster.on("t", &[1, 2, 3]);
            cluster.fence(3);
            assert_eq!(cluster.rest(1), 0);
            cluster.fence(2);
            cluster.unfence(1);
            assert_eq!(cluster.rest(1), 1, "there is nobody to leave it to");
            cluster.unfence(2);
            assert_eq!(cluster.led(id), (Some(1), vec![1], vec![2]));
            cluster.reports.hanging.extend(hangs.then_some(1));
            cluster.reports.crowded.extend(is_crowded.then_some(1));
            cluster.rest(1);
            let (leads, eligible) = if hangs { (2, 1) } else { (1, 2) };
            let led = (Some(leads), vec![leads], vec![eligible]);
            assert_eq!(cluster.led(id), led, "its disk hangs: {hangs}, is nearly full: {is_crowded}");
        }
    }

    #[test]
    fn a_stalled_broker_hands_over_only_to_a_replica_whose_disk_does_not_hang() {
        let mut cluster = Cluster::of(3);
        let cases: [(&[i32], i32, &[i32]); 5] = [
            (&[1, 2, 3], 3, &[2, 3]),
            (&[1, 2], 1, &[1, 2]),
            (&[1], 1, &[1]),
            (&[2, 1], 2, &[2, 1]),
            (&[3, 1], 3, &[3]),
        ];
        let topics = cases.map(|(replicas, ..)| cluster.on(&format!("t{}", cluster.log.len()), replicas));
        let batches = cluster.log.len();
        cluster.reports.hanging.extend([1, 2, 3]);
        assert_eq!([1, 2, 3].map(|id| cluster.rest(id)), [3, 1, 1]);
        assert_eq!(cluster.log.len(), batches, "all stay in service");
        cluster.reports.hanging.remove(&3);
        assert_eq!(cluster.rest(1), 2);
        for (topic, (replicas, leader, isr)) in topics.into_iter().zip(cases) {
            assert_eq!(cluster.led(topic), (Some(leader), isr.to_vec(), vec![]), "{replicas:?}");
        }
    }

    #[test]
    fn what_stayed_behind_goes_when_another_has_caught_up() {
        let mut cluster = Cluster::of(2);
        let id = cluster.on("t", &[1, 2]);
        cluster.fence(2);
        cluster.unfence(2);
        assert_eq!(cluster.stop(1), 1);
        cluster.caught_up(id, 2);
        assert_eq!(cluster.stop(1), 0);
        assert_eq!(cluster.led(id), (Some(2), vec![2], vec![]));
    }

    #[test]
    fn two_that_stop_do_not_hand_to_each_other() {
        let mut cluster = Cluster::of(2);
        let id = cluster.on("t", &[1, 2]);
        assert_eq!(cluster.stop(2), 0);
        assert_eq!(cluster.stop(1), 1);
        assert_eq!(cluster.led(id).0, Some(1));
        cluster.unfence(1);
        assert!(cluster.image.is_unfenced(1), "who does not stop after all goes on");
    }

    #[test]
    fn an_old_epoch_or_an_unknown_broker_changes_nothing() {
        let mut cluster = Cluster::of(2);
        let commands = |id, epoch| {
            [
                Command::FenceBroker { id, epoch },
                Command::UnfenceBroker { id, epoch },
                Command::StopBroker { id, epoch, comes_back: false },
            ]
        };
        let refused = |cluster: &mut Cluster, command: &Command| {
            let batches = cluster.log.len();
            let reply = cluster.run(command);
            assert_eq!(cluster.log.len(), batches);
            match reply {
                Reply::Fenced(Err(e)) | Reply::Unfenced(Err(e)) | Reply::Stopping(Err(e)) => e.code,
                other => panic!("{other:?}"),
            }
        };
        for command in commands(2, cluster.epoch(2) - 1) {
            assert_eq!(refused(&mut cluster, &command), ErrorCode::STALE_BROKER_EPOCH);
        }
        for command in commands(9, 0) {
            assert_eq!(refused(&mut cluster, &command), ErrorCode::BROKER_ID_NOT_REGISTERED);
        }
    }

    #[test]
    fn a_broker_is_forgotten_once_it_is_out_of_service_and_holds_nothing() {
        let mut cluster = Cluster::of(2);
        cluster.on("t", &[1]);
        let run = |cluster: &mut Cluster, id| {
            let Reply::Unregistered(result) = cluster.run(&Command::UnregisterBroker { id }) else {
                panic!()
            };
            result.map_err(|error| error.code)
        };
        assert_eq!(run(&mut cluster, 2), Err(ErrorCode::INVALID_REQUEST), "in service");
        cluster.fence(1);
        assert_eq!(run(&mut cluster, 1), Err(ErrorCode::INVALID_REQUEST), "holds a replica");
        let newest = cluster.epoch(2);
        cluster.fence(2);
        cluster.cordon(2);
        cluster.voters.insert(2);
        assert_eq!(run(&mut cluster, 2), Err(ErrorCode::INVALID_REQUEST), "votes");
        cluster.voters.clear();
        assert_eq!(run(&mut cluster, 2), Ok(()));
        assert_eq!(run(&mut cluster, 2), Err(ErrorCode::BROKER_ID_NOT_REGISTERED));
        let restored = Image::from_snapshot(&cluster.image.to_snapshot().unwrap());
        assert_eq!(restored, cluster.image);
        cluster.run(&Command::RegisterBroker(registration(2)));
        assert_eq!(cluster.epoch(2), newest + 1, "an epoch is given once");
        assert!(!cluster.image.is_cordoned(2), "it gets partitions again");
    }
}
