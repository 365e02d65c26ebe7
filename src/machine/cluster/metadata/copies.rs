//! Recognizes a broker that runs on a file copy of its directories, so that a copy of a stopped cluster leaves the
//! original's archives alone.
//!
//! A broker registers with the identities of its `LOCK` files, which are created once and never replaced. If it had none of
//! them at its last registration, it is a *copy* until the [claim](crate::tiered::archive::owner) has a new generation.
//!
//! | copies | the claim |
//! |---|---|
//! | at most half of the voters | is renewed by the other brokers only, which ends the copies' marks |
//! | most voters | is lost, until a take-over |

use super::command::Registration;
use super::features::BrokerFeatures;
use super::image::Image;
use super::record::{ArchiveRecord, Record};
use crate::tiered::archive::owner::{Claim, ClaimState};
use std::collections::BTreeSet;

/// What a file keeps across renames, mounts and hosts, and what no copy of it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId {
    /// The inode number.
    pub inode: u64,
    /// The birth time in ns since 1970. It depends on the file system, the kernel and the seccomp filter whether it is known.
    pub born_ns: Option<u64>,
}

impl FileId {
    fn matches(self, other: FileId) -> bool {
        self.inode == other.inode && self.born_ns.zip(other.born_ns).is_none_or(|(own, other)| own == other)
    }
}

/// The value of [`BrokerFeatures::copied_at`] for a registration. `image` is current. `looks_copied` decides only if the
/// last registration named no files, like those of releases before 0.6.0.
#[must_use]
pub fn recognize(image: &Image, registration: &Registration, looks_copied: bool) -> Option<u64> {
    let known = image.broker(registration.id).filter(|known| known.directory == registration.directory)?;
    let before = BrokerFeatures::from(known.features.clone()).lock_files;
    let is_kept = |file: &FileId| before.iter().any(|known| known.matches(*file));
    let has_changed =
        if before.is_empty() { looks_copied } else { !registration.features.lock_files.iter().any(is_kept) };
    let has_claim = !image.archives().is_empty();
    (has_claim && (has_changed || is_copy(image, registration.id)))
        .then(|| image.archives().claim().generation)
}

/// Whether a broker is a copy, and so must not renew the claim.
pub(crate) fn is_copy(image: &Image, node: i32) -> bool {
    image.broker(node).and_then(|broker| broker.copied_at()) == Some(image.archives().claim().generation)
}

/// The record that gives up the claim, if most voters are copies after this registration.
pub(super) fn lost_claim(
    image: &Image,
    voters: &BTreeSet<i32>,
    registration: &Registration,
) -> Option<Record> {
    let claim = image.archives().claim();
    let copies = voters.iter().filter(|id| **id == registration.id || is_copy(image, **id)).count();
    let is_lost = registration.features.copied_at == Some(claim.generation) && 2 * copies > voters.len();
    (is_lost && !claim.is_lost())
        .then(|| ArchiveRecord::Claim(Claim { state: ClaimState::Lost, ..claim }).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::fixture::{Cluster, registration};
    use uuid::Uuid;

    const ORIGINAL: FileId = FileId { inode: 12, born_ns: Some(1) };
    const COPY: FileId = FileId { born_ns: Some(2), ..ORIGINAL };

    /// Three voters and a fourth broker, with a tiered topic. They have registered without files.
    fn tiered() -> Cluster {
        let mut cluster = Cluster::of(4);
        cluster.voters = [1, 2, 3].into();
        let enabled = ArchiveRecord::Enabled { topic: cluster.topic("t", 1, 1), archive: Uuid::max() };
        cluster.record(|_, _| Ok(vec![enabled.into()])).unwrap();
        cluster
    }

    /// Returns whether the broker is a copy afterwards.
    fn restart(cluster: &mut Cluster, id: i32, files: &[FileId], looks_copied: bool) -> bool {
        let incarnation = Uuid::from_u128(1_000 + cluster.log.len() as u128);
        let mut next = Registration { incarnation, ..registration(id) };
        next.features.lock_files = files.iter().copied().collect();
        next.features.copied_at = recognize(&cluster.image, &next, looks_copied);
        cluster.register(next).unwrap();
        is_copy(&cluster.image, id)
    }

    #[test]
    fn a_broker_is_a_copy_if_it_has_kept_none_of_its_files() {
        let (timeless, other) = (FileId { born_ns: None, ..ORIGINAL }, FileId { inode: 13, born_ns: None });
        for (before, now, expected) in [
            (ORIGINAL, vec![ORIGINAL], false),
            (ORIGINAL, vec![ORIGINAL, other], false),
            (ORIGINAL, vec![timeless], false),
            (timeless, vec![ORIGINAL], false),
            (ORIGINAL, vec![COPY], true),
            (timeless, vec![other], true),
        ] {
            let mut cluster = tiered();
            assert!(!restart(&mut cluster, 1, &[before], false));
            assert_eq!(restart(&mut cluster, 1, &now, !expected), expected, "{before:?}, then {now:?}");
        }
    }

    #[test]
    fn a_cluster_without_a_claim_has_no_copies() {
        assert!(!restart(&mut Cluster::of(1), 1, &[COPY], true));
    }

    #[test]
    fn the_claim_is_lost_if_most_voters_are_copies_in_one_generation() {
        let mut cluster = tiered();
        assert!(restart(&mut cluster, 1, &[COPY], true));
        let renewed = ArchiveRecord::Claim(Claim { generation: 1, ..Claim::default() });
        cluster.record(|_, _| Ok(vec![renewed.into()])).unwrap();
        assert!(!restart(&mut cluster, 1, &[COPY], false));

        assert!(restart(&mut cluster, 2, &[COPY], true));
        assert!(restart(&mut cluster, 2, &[COPY], false), "a restart keeps the mark");
        assert!(restart(&mut cluster, 4, &[COPY], true));
        assert!(!cluster.image.archives().claim().is_lost());
        assert!(restart(&mut cluster, 3, &[COPY], true));
        assert!(cluster.image.archives().claim().is_lost());
    }
}
