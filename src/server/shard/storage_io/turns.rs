//! A shard's side of a drive that is short of time: follows the drive's pace, and gets its volumes their turns.

use super::Shard;
use crate::shard::Message;
use ringlog_storage::store::{AppendTotals, Pace, VolumeIx};
use std::cell::Cell;

#[derive(Default)]
pub(in crate::shard) struct Turns {
    /// The turns that the drive counts as this volume's, including those that are granted and not taken yet.
    held: Cell<usize>,
    granted: Cell<usize>,
    is_requested: Cell<bool>,
    /// The end of the period whose pace the volume has.
    period_ns: Cell<u64>,
    reported: Cell<AppendTotals>,
}

/// Reports each volume's appends to its drive, and takes over the drive's pace. A stopping shard writes without turns.
pub(in crate::shard) fn tick(shard: &Shard) {
    for (volume, dir) in shard.shared.data_dirs.iter() {
        let (turns, meter) = (&shard.storage[volume].turns, &dir.device.meter);
        let totals = shard.store().volume(volume).append_totals();
        meter.on_appended(shard.id, turns.reported.replace(totals), totals);
        let period_ns = meter.observe(shard.timing.now_ns(), shard.config().wal_commits_in_flight as usize);
        if turns.period_ns.replace(period_ns) != period_ns {
            let pace = if shard.clients.is_stopping.get() { Pace::default() } else { meter.pace() };
            shard.input().replicas.store_mut().volume_mut(volume).set_pace(pace);
        }
        if turns.is_requested.get() {
            // The window's patience or size may let the request through.
            exchange(shard, volume, 0, false);
        }
    }
}

/// Returns finished turns to the drive, and requests the next one. Returns whether the volume has taken a turn.
#[inline]
pub(in crate::shard) fn take(shard: &Shard, volume: VolumeIx) -> bool {
    let turns = &shard.storage[volume].turns;
    let wants_turn = shard.store().volume(volume).wants_turn();
    if turns.held.get() == 0 && !wants_turn {
        return false;
    }
    // Turns that were given up are still in flight, and are the first to end.
    let in_use = turns.held.get().min(shard.store().volume(volume).turns_in_flight() + turns.granted.get());
    let finished = turns.held.replace(in_use) - in_use;
    let requests = wants_turn && turns.granted.get() == 0 && !turns.is_requested.replace(true);
    if finished > 0 || requests {
        exchange(shard, volume, finished, requests);
    }
    let is_granted = turns.granted.get() > 0;
    if is_granted {
        turns.granted.update(|count| count - 1);
        shard.input().replicas.store_mut().volume_mut(volume).take_turn();
    }
    is_granted
}

/// Returns the turns of a volume whose commits cannot be written now, so that other volumes can use the drive.
pub(in crate::shard) fn give_up(shard: &Shard, volume: VolumeIx) {
    let turns = &shard.storage[volume].turns;
    let taken = turns.held.replace(turns.granted.get()) - turns.granted.get();
    if taken > 0 {
        exchange(shard, volume, taken, false);
    }
}

fn exchange(shard: &Shard, volume: VolumeIx, finished: usize, requests: bool) {
    let meter = &shard.shared.data_dirs[volume].device.meter;
    let request = requests.then_some((shard.id, volume));
    for (to, volume) in meter.exchange_turns(shard.timing.now_ns(), finished, request) {
        if to == shard.id {
            on_grant(shard, volume);
        } else {
            shard.shared.mailboxes[to].send(Message::Run(Box::new(move |shard| on_grant(shard, volume))));
        }
    }
}

fn on_grant(shard: &Shard, volume: VolumeIx) {
    let turns = &shard.storage[volume].turns;
    turns.is_requested.set(false);
    turns.held.update(|count| count + 1);
    turns.granted.update(|count| count + 1);
    shard.driver.wake();
}
