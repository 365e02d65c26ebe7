//! What the members of a share group have received and acknowledged in one partition, since its last reset. It is kept for
//! each single offset, and so shares no range arithmetic with the broker.

use super::sessions::SessionId;
use super::{LOCK_DURATION_MS, surely_within_us};
use ringlog_machine::coordinators::share::{AckKind, Acknowledgement};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;

/// A session's request at one leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Access {
    pub session: SessionId,
    pub key: PartitionKey,
    pub leader_epoch: i32,
    pub at_us: u64,
}

/// A record's last delivery by one leader.
#[derive(Clone, Copy, Debug)]
struct Lock {
    session: SessionId,
    count: i16,
    /// The lock holds at least until then.
    until_us: u64,
}

/// The history of one record.
#[derive(Debug, Default)]
pub(super) struct Entry {
    /// By leader epoch.
    locks: BTreeMap<i32, Lock>,
    /// A member has sent an accept, whatever the response was.
    pub may_be_accepted: bool,
    /// A member has sent a reject, or the record has had its last delivery.
    pub may_have_failed: bool,
    /// The epoch of the leader that has confirmed an accept or a reject.
    finished_in: Option<i32>,
    pub needs_dead_letter: bool,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// When the last reset was confirmed.
    pub since_us: u64,
    /// Nothing below this offset may be delivered.
    pub floor: i64,
    /// All records below it are known to be finished. `None` while the first start offset is unknown.
    pub verified: Option<i64>,
    /// The highest committed start offset so far.
    pub start_offset: Option<i64>,
    pub entries: BTreeMap<i64, Entry>,
}

fn each_offset(acks: &[Acknowledgement]) -> impl Iterator<Item = (i64, AckKind)> {
    acks.iter().flat_map(|ack| ack.offsets.clone().map(|offset| (offset, ack.kind)))
}

impl Ledger {
    pub fn on_delivered(&mut self, access: Access, offset: i64, count: i16, limit: i16) {
        let Access { session, leader_epoch, at_us, .. } = access;
        let entry = self.entries.entry(offset).or_default();
        let last = entry.locks.get(&leader_epoch);
        for (holds, violation) in [
            (offset >= self.floor, "a record below the reset offset is delivered"),
            (
                entry.finished_in.is_none_or(|epoch| leader_epoch < epoch),
                "a finished record is delivered again",
            ),
            (last.is_none_or(|lock| lock.until_us <= at_us), "a record has two locks"),
            (last.is_none_or(|lock| lock.count + 1 == count) && count <= limit, "a delivery count is wrong"),
        ] {
            assert!(holds, "{violation}: offset {offset} with count {count} in {access:?}, after {entry:?}");
        }
        let until_us = at_us + surely_within_us(LOCK_DURATION_MS);
        entry.locks.insert(leader_epoch, Lock { session, count, until_us });
        entry.may_have_failed |= count == limit;
    }

    /// Returns false if the session is not the last that this leader has delivered all these records to. The request must
    /// then fail, and change nothing.
    pub fn on_ack_sent(&mut self, access: Access, acks: &[Acknowledgement]) -> bool {
        let holder = |offset| Some(self.entries.get(&offset)?.locks.get(&access.leader_epoch)?.session);
        if each_offset(acks).any(|(offset, _)| holder(offset) != Some(access.session)) {
            return false;
        }
        for (offset, kind) in each_offset(acks).filter(|(_, kind)| *kind != AckKind::Renew) {
            let entry = self.entries.entry(offset).or_default();
            entry.locks.entry(access.leader_epoch).and_modify(|lock| lock.until_us = 0);
            entry.may_be_accepted |= kind == AckKind::Accept;
            entry.may_have_failed |= kind == AckKind::Reject;
        }
        true
    }

    pub fn on_ack_confirmed(&mut self, access: Access, acks: &[Acknowledgement]) {
        for (offset, kind) in each_offset(acks) {
            let entry = self.entries.entry(offset).or_default();
            match kind {
                AckKind::Accept | AckKind::Reject | AckKind::Gap => {
                    assert!(
                        entry.locks.keys().all(|epoch| *epoch <= access.leader_epoch),
                        "a former leader finishes a record that its successor delivers: {offset} in {access:?}, {entry:?}"
                    );
                    entry.finished_in = Some(access.leader_epoch);
                    entry.needs_dead_letter |= kind == AckKind::Reject;
                }
                AckKind::Renew => {
                    if let Some(lock) =
                        entry.locks.get_mut(&access.leader_epoch).filter(|lock| lock.until_us > 0)
                    {
                        lock.until_us = lock.until_us.max(access.at_us + surely_within_us(LOCK_DURATION_MS));
                    }
                }
                AckKind::Release => {}
            }
        }
    }

    pub fn on_closed(&mut self, session: SessionId) {
        let locks = self.entries.values_mut().flat_map(|entry| entry.locks.values_mut());
        locks.filter(|lock| lock.session == session).for_each(|lock| lock.until_us = 0);
    }
}
