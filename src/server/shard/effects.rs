//! Carries out the effects of the shard's machine. No other code polls the machine.
//!
//! The machine is not borrowed while an effect is carried out, so the code for an effect may give it further inputs.

use super::host::{ShardHost, WaitToken};
use super::{
    Commit, Shard, archive, cleaner, controller, decompress, fetch, groups, outbox, peers, produce, share,
    storage_io, transactions,
};
use crate::logging;
use crate::runtime::signal::Signal;
use crate::runtime::task::{self, begin_later};
use ringlog_machine::base::time::Time;
use ringlog_machine::data_plane::replica::{Effect, LogEvent, MoveEvent, MoveLog, Validation};
use ringlog_machine::shard::{ShardEffect, ShardMachine};
use ringlog_storage::background::{Class, Debt};
use ringlog_storage::store::VolumeIx;
use ringlog_storage::wal::writer::WalWriter;
use std::cell::{Cell, Ref, RefCell, RefMut};
use std::rc::Rc;

/// Owns the machine, and wakes [`run`] whenever it gets an input.
pub(super) struct Driver {
    machine: RefCell<ShardMachine<ShardHost>>,
    has_input: Signal,
    /// The machine has no effects: it has had no input since the last drain.
    is_drained: Cell<bool>,
}

impl Driver {
    pub fn new(machine: ShardMachine<ShardHost>) -> Driver {
        Driver { machine: RefCell::new(machine), has_input: Signal::default(), is_drained: Cell::new(false) }
    }

    pub fn machine(&self) -> Ref<'_, ShardMachine<ShardHost>> {
        self.machine.borrow()
    }

    pub fn input(&self) -> RefMut<'_, ShardMachine<ShardHost>> {
        self.wake();
        self.machine.borrow_mut()
    }

    /// Makes [`run`] look at the machine again.
    pub fn wake(&self) {
        self.is_drained.set(false);
        self.has_input.set();
    }

    fn let_runs_grow(&self, may_grow: bool) {
        self.machine.borrow_mut().replicas.store_mut().let_runs_grow(may_grow);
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
        // Runs were left to grow until the end of the turn.
        if !shard.driver.is_drained.get() || shard.store().has_waiting_runs() {
            drain(&shard, shard.timing.read_time());
        }
        for volume in shard.storage.volumes() {
            while storage_io::turns::take(&shard, volume) {
                // A commit follows the start of its direct writes.
                drain(&shard, shard.timing.time());
                while submit_commit(&shard, volume) {}
            }
            while submit_commit(&shard, volume) {}
        }
        if any_wal(&shard, WalWriter::is_out_of_room) {
            // The WAL has no room, and has asked for a new file.
            let is_out_of_room = |volume: &VolumeIx| shard.store().volume(*volume).wal().is_out_of_room();
            shard
                .storage
                .volumes()
                .filter(is_out_of_room)
                .for_each(|volume| storage_io::turns::give_up(&shard, volume));
            drain(&shard, shard.timing.time());
        }
        if !shard.timers.is_active()
            && shard.driver.machine().next_deadline().is_some_and(|at_ms| shard.timing.ticks_after(at_ms))
        {
            shard.timers.note_activity();
        }
    }
}

/// Carries out all effects now, but leaves the commit and direct writes to the end of the turn if they can wait.
pub(super) fn flush(shard: &Rc<Shard>) {
    for volume in shard.storage.volumes() {
        let is_urgent = || shard.store().volume(volume).wal().is_out_of_room() || task::need_preempt();
        while is_urgent() && submit_commit(shard, volume) {}
    }
    shard.driver.let_runs_grow(!task::need_preempt());
    drain(shard, shard.timing.time());
    shard.driver.let_runs_grow(false);
    if any_wal(shard, |wal| wal.has_due() || wal.is_held()) {
        shard.driver.has_input.set();
    }
}

/// Ticks the machine, and carries out its effects. Returns whether it was a whole tick.
pub(super) fn tick(shard: &Rc<Shard>) -> bool {
    storage_io::turns::tick(shard);
    let is_whole = shard.input().tick_due(shard.timing.time());
    flush(shard);
    is_whole
}

#[inline]
fn any_wal(shard: &Shard, test: impl Fn(&WalWriter<Commit>) -> bool) -> bool {
    let store = shard.store();
    store.volumes().any(|volume| test(store.volume(volume).wal()))
}

/// Returns whether there was a commit, and room for it.
fn submit_commit(shard: &Rc<Shard>, volume: VolumeIx) -> bool {
    let commit = shard.driver.machine.borrow_mut().replicas.next_commit(volume);
    commit.map(|commit| storage_io::start_commit(shard, volume, commit)).is_some()
}

fn drain(shard: &Rc<Shard>, now: Time) {
    while let Some(effect) = shard.driver.poll(now) {
        match effect {
            ShardEffect::Replica(effect) => carry_out(shard, effect),
            ShardEffect::Transaction(effect) => transactions::carry_out(shard, effect),
            ShardEffect::Group(effect) => groups::carry_out(shard, effect),
            ShardEffect::Share(effect) => share::carry_out(shard, effect),
        }
    }
    shard.driver.is_drained.set(true);
    outbox::flush(shard);
    let (bytes, records) = shard.driver.machine.borrow_mut().replicas.take_produced();
    if bytes > 0 {
        shard.counters().produce_bytes.add(bytes);
        shard.counters().produce_records.add(records);
    }
    for (volume, dir) in shard.shared.data_dirs.iter() {
        let copied_bytes = shard.driver.machine.borrow_mut().replicas.peers().take_copied_bytes(volume);
        if copied_bytes > 0 {
            dir.device.record(Class::Copy, copied_bytes, now.monotonic_ns);
        }
        publish_debts(shard, volume);
    }
    if any_wal(shard, |wal| !wal.is_idle()) || shard.store().is_checkpointing() {
        shard.timers.note_activity();
    }
}

/// Reports a volume's debts to its device.
fn publish_debts(shard: &Shard, volume: VolumeIx) {
    let store = shard.store();
    let debt = if store.has_jobs_out() { store.volume(volume).flush_debt() } else { Debt::NONE };
    storage_io::set_debt(shard, volume, Class::Flush, debt);
    storage_io::publish_wal_debt(shard, volume);
}

fn carry_out(shard: &Rc<Shard>, effect: Effect<ShardHost>) {
    match effect {
        Effect::Appended(part, result) => produce::complete(shard, part, result),
        Effect::ReleaseMemory(part, bytes) => produce::release_memory(shard, &part, bytes),
        Effect::Completed(WaitToken::Poll(watcher), _) => {
            watcher.upgrade().iter().for_each(|signal| signal.set())
        }
        Effect::Completed(WaitToken::Subscriber(watcher), _) => fetch::notify(shard, watcher.0, watcher.1),
        Effect::Completed(WaitToken::Task(task), result) => _ = task.send(result),
        Effect::Imported(WaitToken::Import(task), result) => _ = task.send(result),
        Effect::Imported(..) | Effect::Completed(WaitToken::Import(_), _) => {
            unreachable!("a token comes back in the effect of its request")
        }
        Effect::ResumeImports => begin_later(resume_imports(Rc::clone(shard))),
        Effect::Job(id, job) => storage_io::start_job(shard, id, job),
        Effect::Clean(pass, budget) => begin_later(cleaner::run_step(Rc::clone(shard), pass, budget)),
        Effect::Archive(id, job) => begin_later(archive::run_job(Rc::clone(shard), id, job)),
        Effect::Repair(job) => begin_later(super::repair::run_job(Rc::clone(shard), job)),
        Effect::Call(to, call) => transactions::send_call(shard, to, call),
        Effect::ShardMove(to, message) => {
            shard.send(to, |target| target.input().replicas.shard_moves().on_message(*message))
        }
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
                let result = controller::submit(&shard, command, timeout_ms).await;
                shard.pulse().beat();
                shard.input().replicas.on_proposal(shard.timing.read_time(), id, result);
            });
        }
        Effect::Reschedule => shard.timers.note_activity(),
        Effect::Log(LogEvent::Retention { topic, partition, log_start_offset }) => {
            logging::info!(%topic, partition, log_start_offset, "retention advanced the log start offset");
        }
        Effect::Log(LogEvent::ProducersRefused { producers }) => {
            logging::warn!(
                shard = shard.id,
                producers,
                "refusing new idempotent producers: reuse producers, or raise ringlog.producer.state.max.bytes"
            );
        }
        Effect::Log(LogEvent::Compaction { topic, partition, event }) => {
            cleaner::log(&topic, partition, event)
        }
        Effect::Log(LogEvent::Archive { topic, partition, message }) => {
            logging::warn!(%topic, partition, reason = message, "tiered storage has a problem");
        }
        Effect::Log(LogEvent::ShardMove { topic, partition, target }) => {
            shard.counters().shard_moves.increment();
            logging::info!(%topic, partition, source = shard.id, target, "moved the replica to another shard");
        }
        Effect::Log(LogEvent::Move(entry)) => log_move(*entry),
        Effect::Log(LogEvent::Repair { topic, partition, event }) => {
            super::repair::log(&topic, partition, event)
        }
        Effect::Log(LogEvent::CorruptReplica { topic, partition, offset }) => {
            logging::error!(%topic, partition, offset, "replica is corrupt and will be repaired from the other replicas");
        }
    }
}

async fn resume_imports(shard: Rc<Shard>) {
    task::yield_if_needed().await;
    shard.pulse().beat();
    shard.input().replicas.resume_imports(shard.timing.read_time());
}

fn log_move(MoveLog { topic, partition, source, target, event }: MoveLog) {
    match event {
        MoveEvent::Started { bytes } => {
            logging::info!(%topic, partition, %source, %target, bytes, "moving the replica to another directory");
        }
        MoveEvent::Finished { bytes, duration_ms, paused_ms } => {
            logging::info!(%topic, partition, %source, %target, bytes, duration_ms, paused_ms, "moved the replica");
        }
        MoveEvent::Cancelled => {
            logging::info!(%topic, partition, %source, %target, "cancelled the replica's move")
        }
        MoveEvent::Failed(error) => {
            logging::warn!(%topic, partition, %source, %target, %error, "cannot move the replica");
        }
    }
}
