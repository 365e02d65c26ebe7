//! Writes a partition's state to its group's coordinator, and holds acknowledgements until their write is committed.
//!
//! One write is in flight per partition. All changes that are made meanwhile form the next one.

use super::context::{Context, RETRY_MS};
use super::partition::SharePartition;
use super::waits::{AckPart, Waits};
use crate::base::error::ErrorCode;
use crate::base::topics::{OFFSETS_TOPIC, coordinator_partition};
use crate::data_plane::call::share::{
    CALL_PARTITIONS_MAX, CALL_RANGES_MAX, Load, Route, ShareCall, Version, Write, Written,
};
use crate::data_plane::call::{Address, Call};
use crate::data_plane::replica::{Host, ReplicaManager};
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A load or write without a response is sent again after this time.
pub(super) const RESEND_MS: u64 = 250;

/// The loads and writes of one turn, by group. Those of a group share a call, and so an append.
#[derive(Default)]
pub(super) struct Outgoing(BTreeMap<Arc<str>, (Vec<Load>, Vec<Write>)>);

impl Outgoing {
    pub fn load(&mut self, group: &Arc<str>, load: Load) {
        self.0.entry(Arc::clone(group)).or_default().0.push(load);
    }

    fn write(&mut self, group: &Arc<str>, write: Write) {
        self.0.entry(Arc::clone(group)).or_default().1.push(write);
    }

    /// Without a coordinator the calls are dropped, and resent like lost ones.
    pub fn send<H: Host>(&mut self, replicas: &mut ReplicaManager<H>) {
        while let Some((group, (loads, mut writes))) = self.0.pop_first() {
            let Some(topic) = replicas.image().topic_named(OFFSETS_TOPIC) else { continue };
            let coordinator = coordinator_partition(&group, topic.partitions.len());
            let key = PartitionKey { topic: topic.id, partition: coordinator };
            let Some(to) = Address::of_leader(replicas.image(), &key) else { continue };
            let route = Route { from: replicas.view().address(), coordinator, group };
            for loads in loads.chunks(CALL_PARTITIONS_MAX) {
                replicas.send_call(to, Call::Share(ShareCall::Load(route.clone(), loads.to_vec())));
            }
            while !writes.is_empty() {
                let (mut call, mut ranges) = (Vec::new(), 0);
                while call.len() < CALL_PARTITIONS_MAX
                    && ranges < CALL_RANGES_MAX
                    && let Some(write) = writes.pop()
                {
                    ranges += write.snapshot.ranges.len();
                    call.push(write);
                }
                replicas.send_call(to, Call::Share(ShareCall::Write(route.clone(), call)));
            }
        }
    }
}

struct InFlight {
    write: Write,
    revision: u64,
    resend_ms: u64,
    /// A refused write is replaced by the current snapshot, which may be smaller.
    is_refused: bool,
}

pub(super) struct Writer {
    /// Of the load or the last write.
    pub version: Version,
    /// The last revision that is committed.
    pub committed: u64,
    in_flight: Option<InFlight>,
    /// Each with the revision that it waits for, ascending.
    acks: VecDeque<(u64, AckPart)>,
}

impl Writer {
    pub fn new(version: Version) -> Writer {
        Writer { version, committed: 0, in_flight: None, acks: VecDeque::new() }
    }

    /// Confirms an acknowledgement once a revision is committed.
    pub fn hold<T>(&mut self, waits: &Waits<T>, revision: u64, part: AckPart) {
        while self.acks.pop_front_if(|(_, oldest)| !waits.is_waiting(oldest.request)).is_some() {}
        self.acks.push_back((revision, part));
    }

    /// Sends or resends a write if one is due. Returns when to call it again.
    pub fn advance<H: Host>(&mut self, cx: &mut Context<'_, H>, records: &SharePartition) -> Option<u64> {
        self.in_flight.take_if(|sent| sent.is_refused && cx.now.ms() >= sent.resend_ms);
        if self.in_flight.is_none() && records.revision() > self.committed {
            self.version.sequence = cx.common.number_above(self.version.sequence);
            let write = Write { key: cx.identity.key, version: self.version, snapshot: records.snapshot() };
            self.in_flight =
                Some(InFlight { write, revision: records.revision(), resend_ms: 0, is_refused: false });
        }
        let in_flight = self.in_flight.as_mut()?;
        if cx.now.ms() >= in_flight.resend_ms {
            in_flight.resend_ms = cx.now.ms() + RESEND_MS;
            cx.common.outgoing.write(&cx.identity.group, in_flight.write.clone());
        }
        Some(in_flight.resend_ms)
    }

    /// Returns false if the write is fenced.
    pub fn on_written<T>(&mut self, now_ms: u64, waits: &mut Waits<T>, written: &Written) -> bool {
        let Some(in_flight) = self.in_flight.as_mut().filter(|sent| sent.write.version == written.version)
        else {
            return true;
        };
        match written.result {
            Ok(()) => (self.committed, self.in_flight) = (in_flight.revision, None),
            Err(error) if is_fenced(error) => return false,
            Err(_) => (in_flight.resend_ms, in_flight.is_refused) = (now_ms + RETRY_MS, true),
        }
        while let Some((_, part)) = self.acks.pop_front_if(|(revision, _)| *revision <= self.committed) {
            waits.complete(part, ErrorCode::NONE);
        }
        true
    }

    pub fn fail<T>(self, waits: &mut Waits<T>) {
        self.acks.into_iter().for_each(|(_, part)| waits.complete(part, ErrorCode::NOT_LEADER_OR_FOLLOWER));
    }
}

/// Whether a coordinator's error means that the leader's state is obsolete.
pub(super) fn is_fenced(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::FENCED_STATE_EPOCH | ErrorCode::GROUP_ID_NOT_FOUND
    )
}
