//! With the durability `quorum`, a follower whose commit is late sends *receipts*: the ends of the records in its memory.
//! A follower with a healthy disk sends none.

use super::Map;
use super::action::{Action, Actions, Broken, Leader};
use super::following::Stage;
use super::link::Link;
use super::position::AppendPosition;
use super::replication::{Place, Replica, Replication, Settings};
use crate::cluster::metadata::durability_mutant::{self as mutant, Mutant};
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;
use std::collections::{BTreeMap, VecDeque};

/// An append is late if it is not durable this long after the first tick that saw it. A busy shard ticks about as often,
/// so this needs no timer.
const LATE_MS: u64 = 4;
/// A disk that was this late is likely to be late again...
const SUSPECT_AFTER_MS: u64 = 20;
/// ... so receipts are sent without waiting for this long.
const SUSPECT_MS: u64 = 10_000;

/// A slot, and the end of its records in the follower's memory.
pub type Receipt = (u64, i64);

/// The bytes that may wait for one volume while its replicas acknowledge from memory. That is half of the budget for all
/// volumes together; while one is late, followers take only the other half.
fn unsynced_bytes_max<B: CommitBuffer>(settings: &Settings, store: &Store<B>) -> u64 {
    settings.all_windows_bytes / 2 / store.volumes().count() as u64
}

impl Replica {
    /// The log end, if the records in memory count now. The disk must know that first, and their memory is bounded.
    #[inline]
    pub(super) fn received_end<B: CommitBuffer>(
        &self,
        ix: PartitionIx,
        settings: &Settings,
        store: &Store<B>,
    ) -> Option<i64> {
        let counts = self.policy.one_may_lag
            && (store.has_quorum_durability(ix) || mutant::on(Mutant::MemoryCountsEarly))
            && (store.wal_of(ix).backlog_bytes() <= unsynced_bytes_max(settings, store)
                || mutant::on(Mutant::UnsyncedUnbounded));
        counts.then(|| store.end_offset(ix))
    }
}

#[derive(Debug, Default)]
struct VolumeReceipts {
    /// The appends that are neither durable nor reported.
    appends: VecDeque<(AppendPosition, PartitionIx)>,
    last: Option<AppendPosition>,
    /// The append that is being timed, and since when.
    timed: Option<(AppendPosition, u64)>,
    suspect_until_ms: u64,
    is_late: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Receipts {
    /// By volume. It grows on first use.
    volumes: Vec<VolumeReceipts>,
}

impl Receipts {
    /// A followed log has records that its leader may be waiting for.
    #[inline]
    pub(super) fn on_unsynced<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        replica: &Replica,
        store: &Store<B>,
    ) {
        if !replica.policy.one_may_lag || store.durable_offset(ix) == store.end_offset(ix) {
            return;
        }
        let (frame, volume) = (AppendPosition::last(ix, store), store.volume_of(ix));
        if self.volumes.len() <= volume.index() {
            self.volumes.resize_with(volume.index() + 1, VolumeReceipts::default);
        }
        let volume = &mut self.volumes[volume.index()];
        volume.appends.push_back((frame, ix));
        volume.last = Some(frame);
    }

    pub fn tick<B: CommitBuffer>(&mut self, now_ms: u64, store: &Store<B>) {
        for volume in &mut self.volumes {
            let is_pending = |(frame, _): &(AppendPosition, u64)| !frame.is_durable(store);
            volume.timed = volume
                .timed
                .filter(is_pending)
                .or(volume.last.map(|frame| (frame, now_ms)).filter(is_pending));
            let waited_ms = volume.timed.map_or(0, |(_, since_ms)| now_ms - since_ms);
            if waited_ms >= SUSPECT_AFTER_MS {
                volume.suspect_until_ms = now_ms + SUSPECT_MS;
            }
            volume.is_late = waited_ms >= LATE_MS || now_ms < volume.suspect_until_ms;
        }
    }

    /// Whether an append may become late, so that ticks are needed.
    pub fn is_waiting(&self) -> bool {
        self.volumes.iter().any(|volume| !volume.appends.is_empty())
    }

    pub(super) fn is_any_late(&self) -> bool {
        self.volumes.iter().any(|volume| volume.is_late)
    }

    /// Follows the fetches of the same flush, which name the slots.
    #[inline]
    pub(super) fn flush<B: CommitBuffer>(
        &mut self,
        replicas: &Map<PartitionIx, Replica>,
        links: &BTreeMap<Leader, Link>,
        settings: &Settings,
        store: &Store<B>,
        out: &mut Actions,
    ) {
        for volume in &mut self.volumes {
            while volume.appends.pop_front_if(|(frame, _)| frame.is_durable(store)).is_some() {}
            if !volume.is_late {
                continue;
            }
            let mut receipts: BTreeMap<Leader, Vec<Receipt>> = BTreeMap::new();
            for (_, ix) in volume.appends.drain(..) {
                if let Some(replica @ Replica { place: Place::Following(following), .. }) = replicas.get(&ix)
                    && let Stage::Follows(slot) = following.stage
                    && !following.begins_anew()
                    && !store.is_truncating(ix)
                    && let Some(end) = replica.received_end(ix, settings, store)
                {
                    receipts.entry(following.leader).or_default().push((slot, end));
                }
            }
            receipts.retain(|leader, _| links[leader].is_up);
            out.extend(receipts.into_iter().map(|(leader, receipts)| Action::Receipts(leader, receipts)));
        }
    }
}

/// The leader's side: receipts have arrived on a follower's connection.
pub(crate) fn receive<B: CommitBuffer>(
    replication: &mut Replication,
    connection: u64,
    receipts: &[Receipt],
    store: &Store<B>,
    out: &mut Actions,
) -> Result<(), Broken> {
    for &(slot, end) in receipts {
        let source = replication.sources.get(&connection).ok_or(Broken)?;
        let (node, Some(&slot)) = (source.node, source.slots.get(&slot)) else { continue };
        if end > slot.next {
            return Err(Broken);
        }
        replication.led(slot.ix).expect("a slot belongs to a led partition").leads.on_received(node, end);
        replication.move_watermark(slot.ix, store, out);
    }
    Ok(())
}
