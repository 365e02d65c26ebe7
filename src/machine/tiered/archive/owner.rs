//! Which copy of a cluster owns the archives.
//!
//! The owner keeps renewing a *claim*: it commits the next generation with a new id, and then writes it to the store.
//! Every claim of its own in the store is therefore the current one or older. Any other shows a second copy of the
//! cluster, such as a clone, or the original of a snapshot.

use super::names::valid;
use super::{Remote, delete, list, marker, put_name};
use crate::tiered::objects::{ObjectName, StoreError};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The error of a cluster whose claim is [`ClaimState::Lost`].
pub const NOT_THE_OWNER: &str = "another copy of this cluster owns the archives, so this one neither uploads nor deletes \
     (once the other copy is stopped for good, run `ringlog remote take-over`)";

/// The cluster's claim, in the metadata. The default stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Rises by one with each renewal, and to the time in ms with a take-over.
    pub generation: u64,
    /// Random.
    pub id: u64,
    /// What the store has shown.
    pub state: ClaimState,
}

/// The numbers are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimState {
    /// The store has the claim, and no rival.
    #[default]
    Held = 0,
    /// The claim may not be written yet.
    Pending = 1,
    /// The store has a rival, most voters are copies, or the quorum was recovered. Only a take-over ends this.
    Lost = 2,
}

impl Claim {
    /// Whether another copy of the cluster owns the archives.
    pub fn is_lost(&self) -> bool {
        self.state == ClaimState::Lost
    }

    /// The claim that outranks those of all other copies: generations rise more slowly than the clock.
    pub fn taking_over(self, wall_ms: i64, id: u64) -> Claim {
        Claim { generation: wall_ms.unsigned_abs().max(self.generation + 1), id, state: ClaimState::Pending }
    }

    /// Writes a pending claim, and returns the state that the store shows.
    pub(crate) fn check(self, remote: &mut Remote<'_>, marker: Uuid) -> Result<ClaimState, StoreError> {
        marker::check(remote, marker)?;
        let (directory, own) = (valid(&format!("owners/{marker}")), (self.generation, self.id));
        let name = |(generation, id): (u64, u64)| valid(&format!("{directory}/{generation:020}-{id:016x}"));
        let claims = |remote: &mut Remote<'_>| {
            list(remote, &directory, None)
                .map(|all| all.iter().filter_map(|it| parse(&it.name)).collect::<Vec<_>>())
        };
        let has_rival = |claims: &[(u64, u64)]| claims.iter().any(|it| it.0 >= own.0 && *it != own);
        let mut found = claims(remote)?;
        if self.state == ClaimState::Pending && !has_rival(&found) && put_name(remote, name(own))? {
            // Of two copies that write at the same time, at least one sees the other now.
            found = claims(remote)?;
            // Uploads must not need the permission to delete.
            let _ = delete(remote, found.iter().copied().filter(|it| it.0 < own.0).map(name).collect());
        }
        Ok(if has_rival(&found) { ClaimState::Lost } else { ClaimState::Held })
    }
}

/// The generation and the id in the name of a claim.
pub fn parse(name: &ObjectName) -> Option<(u64, u64)> {
    let (generation, id) = name.as_str().strip_prefix("owners/")?.split_once('/')?.1.split_once('-')?;
    Some((generation.parse().ok()?, u64::from_str_radix(id, 16).ok()?))
}
