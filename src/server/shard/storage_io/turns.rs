//! A shard's side of a drive that is short of time: follows the drive's pace, and gets its volumes their turns.

use super::Shard;
use crate::shard::Message;
use ringlog_machine::base::io::{self, Exchange};
use ringlog_storage::store::{AppendTotals, Pace, VolumeIx};
use std::cell::{Cell, RefCell};

#[derive(Default)]
pub(in crate::shard) struct Turns {
    account: RefCell<io::Turns>,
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
        meter.set_received(shard.id, shard.requests.received.get());
        let period_ns =
            dir.device.observe(shard.timing.now_ns(), shard.config().wal_commits_in_flight as usize);
        if turns.period_ns.replace(period_ns) != period_ns {
            let pace = if shard.clients.is_stopping.get() { Pace::default() } else { meter.pace() };
            shard.input().replicas.store_mut().volume_mut(volume).set_pace(pace);
        }
        if turns.account.borrow().is_requested() {
            // The window's patience or size may let the request through.
            exchange(shard, volume, Exchange::default());
        }
    }
}

/// Returns finished turns to the drive, and requests the next one. Returns whether the volume has taken a turn.
#[inline]
pub(in crate::shard) fn take(shard: &Shard, volume: VolumeIx) -> bool {
    let account = &shard.storage[volume].turns.account;
    let wants_turn = shard.store().volume(volume).wants_turn();
    if !account.borrow().holds_any() && !wants_turn {
        return false;
    }
    let change = account.borrow_mut().settle(shard.store().volume(volume).turns_in_flight(), wants_turn);
    if change != Exchange::default() {
        exchange(shard, volume, change);
    }
    let is_granted = account.borrow_mut().take();
    if is_granted {
        shard.input().replicas.store_mut().volume_mut(volume).take_turn();
    }
    is_granted
}

/// See [`io::Turns::give_up`].
pub(in crate::shard) fn give_up(shard: &Shard, volume: VolumeIx) {
    let change = shard.storage[volume].turns.account.borrow_mut().give_up();
    if change != Exchange::default() {
        exchange(shard, volume, change);
    }
}

fn exchange(shard: &Shard, volume: VolumeIx, Exchange { released, requests }: Exchange) {
    let meter = &shard.shared.data_dirs[volume].device.meter;
    let request = requests.then_some((shard.id, volume));
    for (to, volume) in meter.exchange_turns(shard.timing.now_ns(), released, request) {
        if to == shard.id {
            on_grant(shard, volume);
        } else {
            shard.shared.mailboxes[to].send(Message::Run(Box::new(move |shard| on_grant(shard, volume))));
        }
    }
}

fn on_grant(shard: &Shard, volume: VolumeIx) {
    shard.storage[volume].turns.account.borrow_mut().on_grant();
    shard.driver.wake();
}
