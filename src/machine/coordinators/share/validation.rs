//! Decides when a partition loads its state again. A leader that writes nothing has no other way to notice a reset or a
//! deletion. Both need an empty group, but a member can keep its session while it is outside the group.
//!
//! | cause | what waits for the load |
//! |---|---|
//! | the partition enters a session | that member |
//! | the first fetch, and the first after [`STALE_MS`] | all members |
//! | every [`CHECK_MS`] | nothing |
//!
//! One load is in flight. It confirms only the causes from before it was first sent.

use super::Holder;
use super::context::{Common, RETRY_MS};
use super::mutant::{self, Mutant};
use super::persistence::RESEND_MS;
use super::waits::{POLL_MS_MAX, Waits};
use std::collections::BTreeMap;

/// Waiting fetches return to a partition more often than this.
const STALE_MS: u64 = POLL_MS_MAX + 1_000;
/// Checks are at multiples of this, so that a group's partitions share one call and one record.
const CHECK_MS: u64 = 10_000;

pub(super) struct Validation {
    /// The ticket of the load in flight.
    ticket: Option<u64>,
    /// When that load is sent again, or else when the next check is due.
    pub due_ms: u64,
    /// The time of the last fetch.
    pub used_ms: u64,
    /// All members wait for a load with a higher ticket than this.
    all_after: Option<u64>,
    /// The same for single members, each with its waiting fetch.
    members: BTreeMap<Holder, (u64, Option<u64>)>,
}

impl Validation {
    pub fn new(now_ms: u64) -> Validation {
        Validation { ticket: None, due_ms: 0, used_ms: now_ms, all_after: Some(0), members: BTreeMap::new() }
    }

    pub fn on_enter<T>(&mut self, now_ms: u64, common: &mut Common<T>, holder: Holder) {
        self.on_fetch(now_ms, common);
        if !mutant::on(Mutant::SkipsRevalidation) {
            self.members.entry(holder).or_default().0 = common.number_above(0);
        }
    }

    pub fn on_fetch<T>(&mut self, now_ms: u64, common: &mut Common<T>) {
        if now_ms >= self.used_ms + STALE_MS && !mutant::on(Mutant::SkipsRevalidation) {
            self.all_after = Some(common.number_above(0));
        }
        self.used_ms = now_ms;
    }

    pub fn on_close(&mut self, holder: Holder) {
        self.members.remove(&holder);
    }

    pub fn blocks_all(&self) -> bool {
        self.all_after.is_some()
    }

    pub fn blocks(&self, holder: Holder) -> bool {
        self.blocks_all() || self.members.contains_key(&holder)
    }

    /// Keeps the poll of a member that has just entered, until its load is done. Returns false for any other member.
    pub fn hold_poll(&mut self, holder: Holder, id: u64) -> bool {
        self.members.get_mut(&holder).map(|(_, poll)| *poll = Some(id)).is_some()
    }

    /// The ticket of a load to send now.
    pub fn advance<T>(&mut self, now_ms: u64, common: &mut Common<T>) -> Option<u64> {
        let is_awaited = self.blocks_all() || !self.members.is_empty();
        if now_ms < self.due_ms && (self.ticket.is_some() || !is_awaited) {
            return None;
        }
        self.due_ms = now_ms + RESEND_MS;
        (is_awaited || !mutant::on(Mutant::SkipsRevalidation))
            .then(|| *self.ticket.get_or_insert_with(|| common.number_above(0)))
    }

    pub fn is_in_flight(&self, ticket: u64) -> bool {
        self.ticket == Some(ticket)
    }

    pub fn on_refused(&mut self, now_ms: u64) {
        self.due_ms = now_ms + RETRY_MS;
    }

    pub fn on_confirmed<T>(&mut self, now_ms: u64, waits: &mut Waits<T>, ticket: u64) {
        (self.ticket, self.due_ms) = (None, (now_ms + 1).next_multiple_of(CHECK_MS));
        self.all_after.take_if(|after| *after < ticket);
        self.wake_below(waits, ticket);
    }

    /// Ends the waits of the members that entered before a ticket.
    pub fn wake_below<T>(&mut self, waits: &mut Waits<T>, ticket: u64) {
        let done = self.members.extract_if(.., |_, (after, _)| *after < ticket);
        done.filter_map(|(_, (_, poll))| poll).for_each(|id| waits.wake(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loaded() -> (Validation, Common<()>) {
        let (mut validation, mut common) = (Validation::new(0), Common::new());
        let ticket = validation.advance(0, &mut common).unwrap();
        validation.on_confirmed(0, &mut common.waits, ticket);
        (validation, common)
    }

    #[test]
    fn a_new_member_waits_for_a_later_load_and_blocks_no_other() {
        let (mut validation, mut common) = loaded();
        validation.on_enter(1, &mut common, Holder(1));
        let first = validation.advance(1, &mut common).unwrap();
        validation.on_enter(2, &mut common, Holder(2));
        assert_eq!(validation.advance(2, &mut common), None);
        assert_eq!([0, 1, 2].map(|id| validation.blocks(Holder(id))), [false, true, true]);
        validation.on_confirmed(3, &mut common.waits, first);
        assert_eq!([0, 1, 2].map(|id| validation.blocks(Holder(id))), [false, false, true]);
        assert!(validation.advance(3, &mut common) > Some(first));
    }

    #[test]
    fn a_periodic_check_blocks_nothing_and_a_fetch_after_a_pause_blocks_all() {
        let (mut validation, mut common) = loaded();
        assert_eq!(validation.advance(CHECK_MS - 1, &mut common), None);
        let periodic = validation.advance(CHECK_MS, &mut common).unwrap();
        assert!(!validation.blocks_all());
        validation.on_fetch(CHECK_MS, &mut common);
        validation.on_confirmed(CHECK_MS, &mut common.waits, periodic);
        assert!(validation.blocks_all());
        let next = validation.advance(CHECK_MS, &mut common).unwrap();
        validation.on_confirmed(CHECK_MS, &mut common.waits, next);
        assert!(!validation.blocks_all());
    }
}
