//! Renews the cluster's [claim](crate::tiered::archive::owner), and decides whether this shard may upload and delete.
//!
//! One shard renews, and the others learn the result from the metadata. A process trusts only claims that were made
//! after its start: the first one that it sees may have been copied with its data directory. A broker that is known
//! to be a [copy](copies) does not renew.

use super::{ArchiveJob, Context};
use crate::base::time::Time;
use crate::cluster::metadata::copies;
use crate::control_plane::peer::backoff::Backoff;
use crate::data_plane::replica::{Effect, Host, LogEvent};
use crate::tiered::archive::mutant::{self, Mutant};
use crate::tiered::archive::owner::{Claim, ClaimState, NOT_THE_OWNER};
use crate::tiered::archive::pointer::ArchiveChange;
use crate::tiered::objects::StoreError;

/// Renewals follow the upload interval within these bounds, because uploads wait for the first after a start.
const RENEWAL_MS: (u64, u64) = (200, 10_000);
/// Uploads and deletions stop this long after the last renewal.
const LEASE_MS: u64 = 60_000;
/// Other brokers step in, in this many groups, if the first does not renew.
const RANKS: u64 = 4;

#[derive(Default)]
pub(in crate::data_plane::replica) struct Ownership {
    /// The claim in the metadata, and since when.
    seen: Option<(Claim, u64)>,
    /// The id of the first claim that this process saw.
    inherited_id: u64,
    /// The id of the last claim that this shard proposed.
    proposed_id: Option<u64>,
    lease_end_ms: u64,
    /// Whether a check of the store has ended since the start, also by failing.
    has_looked: bool,
    is_checked: bool,
    /// A job or a proposal is in flight.
    is_busy: bool,
    backoff: Backoff,
    retry_at_ms: u64,
}

impl Ownership {
    /// Holds this claim for ever, and makes no request to the store or the controller.
    #[cfg(test)]
    pub fn stop_renewals(&mut self, claim: Claim) {
        (self.seen, self.is_checked) = (Some((claim, 0)), true);
        (self.lease_end_ms, self.retry_at_ms) = (u64::MAX, u64::MAX);
    }

    #[inline]
    pub fn is_held(&self, now: Time) -> bool {
        now.ms() < self.lease_end_ms || mutant::on(Mutant::IgnoresTheOwner)
    }

    /// Whether the metadata have the result of this shard's first check.
    pub fn is_checked(&self) -> bool {
        self.is_checked
    }

    pub fn tick<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let image = &cx.metadata.image;
        if image.archives().is_empty() || !cx.metadata.is_registered(image) {
            return;
        }
        let (claim, marker) = (image.archives().claim(), image.archives().marker());
        let age_ms = self.observe(cx, claim);
        self.is_checked |= marker.is_none() || claim.is_lost() || (self.has_looked && !self.is_busy);
        let Some(marker) =
            marker.filter(|_| !self.is_busy && !claim.is_lost() && cx.now.ms() >= self.retry_at_ms)
        else {
            return;
        };
        let is_due = cx.metadata.identity.shard == 0 && age_ms >= self.delay_ms(cx, claim);
        if !self.has_looked || (is_due && claim.state == ClaimState::Pending) {
            self.is_busy = true;
            cx.start(ArchiveJob::Claim(marker, claim));
        } else if is_due && !copies::is_copy(&cx.metadata.image, cx.metadata.identity.node_id) {
            let id = cx.id_source(("claim", claim.generation)).issue(0).random;
            self.proposed_id = Some(id);
            self.propose(
                cx,
                claim,
                Claim { generation: claim.generation + 1, id, state: ClaimState::Pending },
            );
        }
    }

    /// Returns how long the claim has been unchanged.
    fn observe<H: Host>(&mut self, cx: &mut Context<'_, H>, claim: Claim) -> u64 {
        let now_ms = cx.now.ms();
        match self.seen {
            Some((seen, since_ms)) if seen == claim => return now_ms.saturating_sub(since_ms),
            Some(_) => {}
            None => (self.inherited_id, self.lease_end_ms) = (claim.id, 0),
        }
        self.seen = Some((claim, now_ms));
        if claim.is_lost() {
            self.lease_end_ms = 0;
            if cx.metadata.identity.shard == 0 {
                cx.out.push(Effect::Log(LogEvent::Archive {
                    topic: "*".into(),
                    partition: -1,
                    message: NOT_THE_OWNER.into(),
                }));
            }
        } else if claim.state == ClaimState::Held && claim.id != self.inherited_id {
            self.lease_end_ms = now_ms + LEASE_MS;
        }
        0
    }

    /// How long this broker leaves a claim as it is.
    fn delay_ms<H: Host>(&self, cx: &Context<'_, H>, claim: Claim) -> u64 {
        let (image, me) = (&cx.metadata.image, cx.metadata.identity.node_id);
        let interval_ms = cx.metadata.config.remote.upload_interval_ms.clamp(RENEWAL_MS.0, RENEWAL_MS.1);
        let rank =
            image.brokers().filter(|it| it.id < me && image.is_unfenced(it.id)).take(RANKS as usize).count()
                as u64;
        let intervals = match claim.state {
            ClaimState::Pending if self.proposed_id == Some(claim.id) => return 0,
            // If this is a clone, the running original renews first.
            ClaimState::Held if claim.generation > 0 => 1 + u64::from(claim.id == self.inherited_id),
            _ => 0,
        };
        intervals * interval_ms + rank * interval_ms / (2 * RANKS)
    }

    pub fn on_job<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        result: Result<(Claim, ClaimState), StoreError>,
    ) {
        (self.is_busy, self.has_looked) = (false, true);
        match result {
            // If the rival is only a renewal that this shard's image lacked, the controller refuses this.
            Ok((claim, state)) if state != claim.state => {
                self.backoff.reset();
                self.propose(cx, claim, Claim { state, ..claim });
            }
            Ok(_) => {}
            // The host reports the failures of the store.
            Err(_) => self.retry_at_ms = cx.retry_at(&mut self.backoff).min(cx.now.ms() + RENEWAL_MS.1),
        }
        self.tick(cx);
    }

    pub fn on_proposal<H: Host>(&mut self, cx: &mut Context<'_, H>, change: ArchiveChange) {
        if matches!(change, ArchiveChange::SetClaim { .. }) {
            self.is_busy = false;
            self.tick(cx);
        }
    }

    fn propose<H: Host>(&mut self, cx: &mut Context<'_, H>, from: Claim, to: Claim) {
        self.is_busy = true;
        cx.proposals.archive.push(ArchiveChange::SetClaim { from, to });
    }
}
