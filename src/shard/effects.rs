//! Carries out the effects of the shard's machine. No other code polls the machine.
//!
//! The machine is not borrowed while an effect is carried out, so the code for an effect may give it further inputs.

use super::host::{ShardHost, WaitToken};
use super::{
    Shard, cleaner, controller, decompress, groups, outbox, peers, produce, storage_io, transactions, watch,
};
use crate::runtime::signal::Signal;
use crate::runtime::task::{self, begin_later};
use ringlog_machine::io::{Class, Debt};
use ringlog_machine::replica::{Effect, LogEvent, Time, Validation};
use ringlog_machine::shard::{ShardEffect, ShardMachine};
use std::cell::{Ref, RefCell, RefMut};
use std::rc::Rc;

/// Owns the machine, and wakes [`run`] whenever it gets an input.
pub(super) struct Driver {
    machine: RefCell<ShardMachine<ShardHost>>,
    has_input: Signal,
}

impl Driver {
    pub fn new(machine: ShardMachine<ShardHost>) -> Driver {
        Driver { machine: RefCell::new(machine), has_input: Signal::default() }
    }

    pub fn machine(&self) -> Ref<'_, ShardMachine<ShardHost>> {
        self.machine.borrow()
    }

    pub fn input(&self) -> RefMut<'_, ShardMachine<ShardHost>> {
        self.has_input.set();
        self.machine.borrow_mut()
    }

    fn set_gathering(&self, is_gathering: bool) {
        self.machine.borrow_mut().replicas.store_mut().set_gathering(is_gathering);
    }

    fn poll(&self, now: Time) -> Option<ShardEffect<ShardHost>> {
        self.machine.borrow_mut().poll(now)
    }
}

/// Runs behind the other tasks of each turn that gave the machine an input, so that all appends of the turn share one
/// commit. That cut the CPU time of a one-record request from 6.2 to 5.5 us, and that of a 64 KiB request by 7 %.
pub(super) async fn run(shard: Rc<Shard>) {
    loop {
        shard.driver.has_input.wait().await;
        drain(&shard, shard.timing.read_time());
        while submit_commit(&shard) {}
        if shard.store().wal().is_stalled() {
            // The WAL has no room, and has asked for a new file.
            drain(&shard, shard.timing.time());
        }
    }
}

/// Carries out all effects now, but leaves the commit and direct writes to the end of the turn if they can wait.
pub(super) fn flush(shard: &Rc<Shard>) {
    let is_urgent = || shard.store().wal().is_stalled() || task::need_preempt();
    while is_urgent() && submit_commit(shard) {}
    shard.driver.set_gathering(!task::need_preempt());
    drain(shard, shard.timing.time());
    shard.driver.set_gathering(false);
    if shard.store().wal().has_due() || shard.store().wal().is_held() {
        shard.driver.has_input.set();
    }
}

/// Ticks the machine, and carries out its effects.
pub(super) fn tick(shard: &Rc<Shard>) {
    shard.input().tick(shard.timing.time());
    flush(shard);
    storage_io::format::raise_when_wanted(shard);
}

/// Returns whether there was a commit, and room for it.
fn submit_commit(shard: &Rc<Shard>) -> bool {
    let commit = shard.driver.machine.borrow_mut().replicas.next_commit();
    commit.map(|commit| storage_io::start_commit(shard, commit)).is_some()
}

fn drain(shard: &Rc<Shard>, now: Time) {
    while let Some(effect) = shard.driver.poll(now) {
        match effect {
            ShardEffect::Replica(effect) => carry_out(shard, effect),
            ShardEffect::Transaction(effect) => transactions::carry_out(shard, effect),
            ShardEffect::Group(effect) => groups::carry_out(shard, effect),
        }
    }
    outbox::flush(shard);
    let (bytes, records) = shard.driver.machine.borrow_mut().replicas.take_produced();
    if bytes > 0 {
        shard.counters().produce_bytes.add(bytes);
        shard.counters().produce_records.add(records);
    }
    let copied_bytes = shard.driver.machine.borrow_mut().replicas.take_copied_bytes();
    if copied_bytes > 0 {
        shard.shared.data_dir.device.record(Class::Copy, copied_bytes, now.monotonic_ns);
    }
    let store = shard.store();
    let debt = if store.has_jobs_out() { store.flush_debt() } else { Debt::NONE };
    shard.shared.data_dir.device.set_debt(Class::Flush, shard.id, debt);
    storage_io::publish_wal_debt(shard);
    if store.wants_format_8() {
        // An append may be waiting, so this cannot be left to the next tick.
        storage_io::format::raise_when_wanted(shard);
    }
    if !store.wal().is_idle() || store.wal().has_unstated() || store.is_checkpointing() {
        shard.timers.note_activity();
    }
}

fn carry_out(shard: &Rc<Shard>, effect: Effect<ShardHost>) {
    match effect {
        Effect::Appended(part, result) => produce::complete(shard, part, result),
        Effect::ReleaseMemory(part, bytes) => produce::release_memory(shard, &part, bytes),
        Effect::Completed(WaitToken::Poll(watcher), _) => watch::wake(shard, watcher),
        Effect::Completed(WaitToken::RemotePoll(fetch), _) => watch::wake_remote(shard, &fetch),
        Effect::Completed(WaitToken::Task(task), result) => _ = task.send(result),
        Effect::Job(id, job) => storage_io::start_job(shard, id, job),
        Effect::Clean(pass, budget) => begin_later(cleaner::run_step(Rc::clone(shard), pass, budget)),
        Effect::Call(to, call) => transactions::send_call(shard, to, call),
        Effect::Peer(effect) => peers::carry_out(shard, effect),
        Effect::Validate(Validation { ix, id, records, rules }) => {
            let shard = Rc::clone(shard);
            task::spawn(async move {
                let result = decompress::validate(&shard, records, rules).await;
                shard.pulse().beat();
                shard.input().replicas.on_validated(shard.timing.read_time(), ix, id, result);
            });
        }
        Effect::Propose { id, command, timeout_ms } => {
            let shard = Rc::clone(shard);
            begin_later(async move {
                let result = controller::propose(&shard, command, timeout_ms).await;
                shard.pulse().beat();
                shard.input().replicas.on_proposal(shard.timing.read_time(), id, result);
            });
        }
        Effect::Reschedule => shard.timers.note_activity(),
        Effect::Log(LogEvent::Retention { topic, partition, log_start_offset }) => {
            tracing::info!(%topic, partition, log_start_offset, "retention advanced the log start offset");
        }
        Effect::Log(LogEvent::Compaction { topic, partition, event }) => {
            cleaner::log(&topic, partition, event)
        }
        Effect::Log(LogEvent::CorruptReplica { topic, partition, offset }) => tracing::error!(
            %topic,
            partition,
            offset,
            "replica is corrupt and will be replicated again once enough other replicas are in the ISR; \
             `ringlog check` lists the damage"
        ),
    }
}
