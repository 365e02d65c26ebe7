//! What a registration does to the claims of a node's replaced data directories ([`replaced`]).

use crate::cluster::metadata::command::Registration;
use crate::cluster::metadata::directories::DirectoryState;
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::record::Record;
use crate::cluster::metadata::replaced::{self, Claim, Claims};
use uuid::Uuid;

/// Whether a registration replaces the node's only directory. The directories of a table go offline instead.
pub(in crate::cluster::metadata::decide) fn replaces(image: &Image, registration: &Registration) -> bool {
    let is_kept =
        |id: Uuid| id == registration.directory || registration.directories.iter().any(|it| it.id == id);
    image.directories(registration.id).is_empty()
        && image.broker(registration.id).is_some_and(|known| !is_kept(known.directory))
}

/// The claims that each returning directory takes up again: no broker has led these partitions since it was replaced.
pub(in crate::cluster::metadata::decide) fn reclaimed(
    image: &Image,
    registration: &Registration,
) -> Vec<(Uuid, Claims)> {
    let node = registration.id;
    // A controller that ignores claims may have registered it already, and consumed its report of lost records.
    let was_away = |id: Uuid| {
        !image.directories(node).is_empty() || image.broker(node).is_some_and(|known| known.directory != id)
    };
    let back =
        image.health.replaced.of_node(node).filter(|(id, _)| was_away(*id) && is_online(registration, *id));
    back.map(|(id, claims)| (id, holding(image, claims))).collect()
}

fn is_online(registration: &Registration, id: Uuid) -> bool {
    match &registration.directories[..] {
        [] => id == registration.directory,
        reports => reports.iter().any(|it| it.id == id && it.state == DirectoryState::Online),
    }
}

/// The records that store the claims of the directory that this registration replaces, and drop those that are used up.
/// `partitions` are the partition records of the registration.
pub(in crate::cluster::metadata::decide) fn update(
    image: &Image,
    registration: &Registration,
    partitions: &[Record],
) -> Vec<Record> {
    let id = registration.id;
    let mut records = Vec::new();
    for (replaced, claims) in image.health.replaced.of_node(id) {
        if is_online(registration, replaced) || holding(image, claims).is_empty() {
            records.push(replaced::record(id, replaced, &Claims::new()));
        }
    }
    let Some(previous) = image.broker(id).filter(|_| replaces(image, registration)) else {
        return records;
    };
    let claim = |record: &Record| {
        let Record::Partition { topic, index, partition } = record else { return None };
        Some(((*topic, *index), Claim::of(id, image.partition(*topic, *index)?, partition)?))
    };
    let claims: Claims = partitions.iter().filter_map(claim).collect();
    records.extend((!claims.is_empty()).then(|| replaced::record(id, previous.directory, &claims)));
    records
}

fn holding(image: &Image, claims: &Claims) -> Claims {
    let mut holding = claims.clone();
    holding
        .retain(|(topic, index), claim| image.partition(*topic, *index).is_some_and(|now| claim.holds(now)));
    holding
}

#[cfg(test)]
mod tests {
    use crate::cluster::metadata::decide::fixture::{Cluster, registration};
    use crate::cluster::metadata::{Command, Image, Registration, Reply};
    use uuid::Uuid;

    const WRONG: Uuid = Uuid::from_u128(7);

    /// A new process of a broker registers on a directory, and enters service.
    fn start_with(cluster: &mut Cluster, registration: Registration) {
        let (id, incarnation) = (registration.id, Uuid::from_u128(5_000 + cluster.log.len() as u128));
        let registration = Registration { incarnation, unfenced: false, ..registration };
        assert!(matches!(cluster.run(&Command::RegisterBroker(registration)), Reply::Registered(Ok(_))));
        cluster.unfence(id);
        assert_eq!(Image::from_snapshot(&cluster.image.to_snapshot().unwrap()), cluster.image);
    }

    fn start_wrong(cluster: &mut Cluster, id: i32) {
        start_with(cluster, Registration { directory: WRONG, ..registration(id) });
    }

    #[test]
    fn a_replaced_directory_leads_again_what_only_it_holds() {
        let mut cluster = Cluster::of(3);
        let (alone, shared) = (cluster.on("alone", &[3]), cluster.on("shared", &[3, 1]));
        let other = cluster.on("other", &[3]);
        assert_eq!(cluster.image.sole_copies(3), ["alone-0", "other-0"]);
        // The second start on the wrong directory changes nothing.
        (0..2).for_each(|_| start_wrong(&mut cluster, 3));
        assert_eq!(cluster.led(alone), (None, vec![], vec![]));
        assert!(cluster.image.broker_settings(3).is_empty(), "claims are not settings");
        assert!(cluster.image.relies_on_directory(3, registration(3).directory));
        start_with(&mut cluster, registration(3));
        assert_eq!([alone, other].map(|id| cluster.led(id).0), [Some(3); 2]);
        assert_eq!(cluster.led(shared), (Some(1), vec![1], vec![]), "it has to catch up first");
        assert_eq!(cluster.image.health.replaced, Default::default());
    }

    #[test]
    fn a_claim_ends_once_another_directory_has_led() {
        let mut cluster = Cluster::of(3);
        let id = cluster.on("t", &[3]);
        (0..2).for_each(|_| start_wrong(&mut cluster, 3));
        cluster.run(&Command::ElectLeaders { unclean: true, partitions: None });
        assert_eq!(cluster.led(id).0, Some(3));
        start_with(&mut cluster, registration(3));
        assert_eq!(cluster.led(id), (None, vec![], vec![]), "the newer records are in the other directory");
        start_wrong(&mut cluster, 3);
        assert_eq!(cluster.led(id).0, Some(3));
    }

    #[test]
    fn a_replica_that_was_out_of_sync_has_no_claim() {
        let mut cluster = Cluster::of(3);
        let id = cluster.on("t", &[3, 1]);
        [3, 1].into_iter().for_each(|broker| cluster.fence(broker));
        start_wrong(&mut cluster, 3);
        start_with(&mut cluster, registration(3));
        assert_eq!(cluster.led(id), (None, vec![], vec![1]));
    }

    #[test]
    fn a_directory_that_crashed_with_unsynced_records_waits_for_an_eligible_replica() {
        let mut cluster = Cluster::of(3);
        let (alone, shared) = (cluster.on("alone", &[3]), cluster.on("shared", &[3, 1, 2]));
        [1, 2].into_iter().for_each(|broker| cluster.fence(broker));
        start_wrong(&mut cluster, 3);
        let unsynced = vec![(alone, 0), (shared, 0)];
        start_with(&mut cluster, Registration { unsynced, clean: false, ..registration(3) });
        assert_eq!(cluster.led(alone).0, Some(3), "as the last known leader");
        assert_eq!(cluster.led(shared), (None, vec![], vec![2]));
    }
}
