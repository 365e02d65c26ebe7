//! Replication: carries `machine::partition`, which decides who is in sync, what consumers may read and what is sent, and
//! the connections between shards on which that travels.
//!
//! ```text
//!   image -> take_role           store's events, appends
//!                  \                /
//!                  machine::partition  <- words -  Line <- a leader that this shard dialled
//!                          |           <- words -  Line <- a follower that dialled this shard
//!                       actions -> Line, files, waiting clients, the controller
//! ```
//!
//! A partition with one replica has nobody to wait for, and never comes here.

mod confirm;
mod files;
mod frame;
mod lags;
mod line;
mod nearest;
mod throttles;

use crate::clock::{monotonic_ms, wall_ms};
use crate::machine::config::BrokerConfig;
use crate::machine::error::ErrorCode;
use crate::machine::metadata::{BrokerState, Command, Image, IsrChange, Partition as PartitionRecord, Reply};
use crate::machine::partition::{
    Action, Actions, Broken, LOOK_MS, Leader, Leadership, Replication, Role, Settings, ThrottleRates,
    shard_of,
};
use crate::machine::peer::Identity;
use crate::node::ControlMessage;
use crate::runtime::task::begin_later;
use crate::shard::Shard;
use crate::shard::partitions::Partition;
use crate::shard::storage_io::DmaCommit;
use bytes::Bytes;
pub use confirm::Refusal;
use frame::Word;
use futures_channel::oneshot;
use line::Line;
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{Event, PartitionIx, Store};
use ringlog_storage::wal::Lsn;
use std::collections::BTreeMap;
use std::net::TcpStream;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use throttles::Throttles;

/// Most bytes of records under way on one connection.
const WINDOW_BYTES: u64 = 8 << 20;
/// Between two attempts to connect to a leader: at first, and at most, ms.
const DIAL_AGAIN_MS: (u64, u64) = (20, 1_000);
/// After so long a change of the in-sync replicas is asked for again whose outcome is not known, ms.
const ASK_AGAIN_MS: u64 = 100;

/// After so long the controller is told again of what is lost, ms.
const REPORT_AGAIN_MS: u64 = 1_000;

/// See the module's documentation.
pub struct Replicas {
    machine: Replication,
    throttles: Throttles,
    /// What the machine asked for and is not carried out yet.
    out: Actions,
    /// Leaders that a task keeps this shard connected to, each with the connection while it stands.
    leaders: BTreeMap<Leader, Option<Rc<Line>>>,
    followers: BTreeMap<u64, Rc<Line>>,
    next_look_ms: u64,
    /// When the watermarks are noted in the logs again.
    next_note_ms: u64,
    /// The controller is being told of what is lost.
    is_reporting: bool,
}

impl Replicas {
    /// None yet.
    pub fn new(me: i32, config: &BrokerConfig) -> Replicas {
        Replicas {
            machine: Replication::new(me, settings(config)),
            throttles: Throttles::default(),
            out: Actions::new(),
            leaders: BTreeMap::new(),
            followers: BTreeMap::new(),
            next_look_ms: 0,
            next_note_ms: 0,
            is_reporting: false,
        }
    }
}

fn settings(config: &BrokerConfig) -> Settings {
    Settings {
        lag_ms: config.replica_lag_time_max_ms,
        window_bytes: WINDOW_BYTES,
        all_windows_bytes: config.budget_peer_bytes,
        catch_up_bytes_per_s: u64::MAX,
        read_bytes: config.replica_fetch_max_bytes as usize,
        marks_at_once: config.reads_from_nearest,
    }
}

impl Shard {
    /// Applies the broker's current options.
    pub(super) fn configure_replicas(&self) {
        let rates = ThrottleRates::resolve(self.image().layers(self.node.node_id, &self.node.file));
        let machine = &mut self.replicas.borrow_mut().machine;
        machine.configure(settings(&self.config.borrow()));
        machine.set_throttle_rates(rates);
    }

    /// Gives the machine an input.
    fn replicate<T>(
        &self,
        input: impl FnOnce(&mut Replication, &mut Store<DmaCommit>, &mut Actions) -> T,
    ) -> T {
        let mut replicas = self.replicas.borrow_mut();
        let Replicas { machine, out, .. } = &mut *replicas;
        input(machine, &mut self.store.borrow_mut(), out)
    }

    /// Takes over what this broker is to a partition with several replicas. Returns whether it leads now: not while the log
    /// is being cut, after which it is asked again.
    pub(super) fn take_role(
        &self,
        image: &Image,
        partition: &Partition,
        record: &PartitionRecord,
        is_leader: bool,
    ) -> bool {
        let me = self.node.node_id;
        // Of the image that says who is in sync: the partition's own options may still be older ones.
        let min_isr =
            image.topic(partition.key.topic).map_or(usize::MAX, |topic| image.min_insync(topic, record));
        let leader = record.leader.filter(|leader| *leader != me && record.replicas.contains(&me));
        let role = match leader.and_then(|leader| image.broker(leader)) {
            _ if is_leader => Role::Leader { record, min_isr },
            Some(leader) => {
                let shards = leader.capacity.cores.max(1) as usize;
                let shard = shard_of(&partition.key, shards);
                Role::follower(record, me, (leader.id, shard))
            }
            None if !record.replicas.contains(&me) && self.is_registered(image) => Role::Removed,
            None => Role::Idle,
        };
        let (ix, is_new) = (partition.ix, !partition.is_replicated.replace(true));
        let [as_leader, as_follower] = self.is_throttled(image, &partition.key);
        let leads = self.replicate(|machine, store, out| {
            if is_new {
                machine.open(ix, partition.key, partition.is_led.get(), store);
            }
            machine.set_in_memory(ix, partition.is_async(), store, out);
            machine.set_throttled(ix, as_leader, as_follower);
            machine.assign(ix, role, store, out)
        });
        self.note_activity();
        leads
    }

    /// A partition was deleted.
    pub(super) fn close_replica(&self, partition: &Partition) {
        if partition.is_replicated.get() {
            self.replicate(|machine, _, out| machine.close(partition.ix, out));
        }
    }

    /// A led partition has grown.
    pub(super) fn note_append(&self, partition: &Partition) {
        if partition.is_replicated.get() {
            self.replicate(|machine, store, out| machine.note_append(partition.ix, store, out));
        }
    }

    /// Moves the start of a led partition's log, and lets followers know. Returns the frame to wait for.
    pub(super) fn advance_start(&self, partition: &Partition, start: i64) -> Lsn {
        let lsn = self.store.borrow_mut().advance_start(partition.ix, start);
        if partition.is_replicated.get() {
            self.replicate(|machine, store, out| machine.note_start(partition.ix, store, out));
            self.note_activity();
        }
        lsn
    }

    /// Something happened in the store of a partition with several replicas.
    pub(super) fn note_replica_event(&self, event: Event) {
        self.replicate(|machine, store, out| machine.note_event(event, (store, wall_ms()), out));
    }

    /// Offset below which consumers may read a partition with several replicas.
    pub(super) fn replicated_watermark(&self, ix: PartitionIx) -> i64 {
        self.replicas.borrow().machine.high_watermark(ix, &self.store.borrow())
    }

    /// Offset below which nobody who may lead a partition next shows a record: its log start where there is one replica.
    pub(super) fn low_watermark(&self, partition: &Partition) -> i64 {
        let replicas = self.replicas.borrow();
        let leads = replicas.machine.leadership(partition.ix).filter(|_| partition.is_replicated.get());
        leads.map_or_else(|| self.store.borrow().start_offset(partition.ix), Leadership::low_watermark)
    }

    /// Whether something is true of a led partition's replicas; it is where there is only one.
    fn leads_and(&self, partition: &Partition, is_so: impl Fn(&Leadership) -> bool) -> bool {
        let replicas = self.replicas.borrow();
        !partition.is_replicated.get() || replicas.machine.leadership(partition.ix).is_some_and(is_so)
    }

    /// Whether enough replicas of a led partition are in sync for `acks=all`.
    pub(super) fn has_enough_replicas(&self, partition: &Partition) -> bool {
        self.leads_and(partition, Leadership::has_enough)
    }

    /// Whether it is known what of a led partition's log was acknowledged: a new leader hears of it from its followers.
    pub(super) fn is_settled(&self, partition: &Partition) -> bool {
        self.leads_and(partition, Leadership::is_settled)
    }

    /// The epoch of this broker's registration, as far as this shard knows.
    fn registration(&self) -> Option<i64> {
        self.image().broker(self.node.node_id).map(|broker| broker.epoch)
    }

    /// This broker has another registration: who may be in sync is known by its epoch, so that leaders are told the new one.
    pub(super) fn follow_anew(&self) {
        let lines: Vec<Rc<Line>> = self.replicas.borrow().leaders.values().flatten().cloned().collect();
        lines.iter().for_each(|line| line.close());
    }

    /// When replicas are to be looked at next, ms of the monotone clock.
    pub(super) fn replicas_deadline(&self) -> Option<u64> {
        let replicas = self.replicas.borrow();
        replicas.machine.is_restless().then_some(replicas.next_look_ms)
    }

    /// Notes in the logs how far consumers may read, if it is time to.
    pub(super) fn note_watermarks(&self, now_ms: u64) {
        if now_ms >= self.replicas.borrow().next_note_ms {
            self.replicas.borrow_mut().next_note_ms =
                now_ms.saturating_add(self.config.borrow().watermark_interval_ms);
            self.replicate(|machine, store, _| machine.note_watermarks(store));
        }
    }

    /// Looks who is late, and who has caught up.
    pub(super) fn look_at_replicas(self: &Rc<Self>, now_ms: u64) {
        let has_room = !self.is_read_only();
        self.replicate(|machine, store, out| machine.set_room(has_room, (store, wall_ms()), out));
        let is_copying = self.replicas.borrow().machine.is_copying();
        self.node.shards_copying[self.id].store(is_copying, Ordering::Relaxed);
        if self.replicas_deadline().is_none_or(|at| now_ms < at) {
            return;
        }
        self.replicas.borrow_mut().next_look_ms = now_ms + LOOK_MS;
        let image = self.image();
        let serving = |id: i32| {
            let broker = image.broker(id).filter(|broker| broker.state == BrokerState::Unfenced)?;
            Some(broker.epoch)
        };
        self.replicate(|machine, store, out| machine.look(now_ms, serving, store, out));
        self.settle_quotas(now_ms);
        self.report_lost();
    }

    /// Carries out what the machine asked for. Returns whether there was anything.
    pub(super) fn carry_replication(self: &Rc<Self>) -> bool {
        let actions = self.replicate(|machine, store, out| {
            machine.flush(store, out);
            std::mem::take(out)
        });
        let any = !actions.is_empty();
        let mut changes = Vec::new();
        for action in actions {
            match action {
                Action::Dial(leader) => self.keep_connected(leader),
                Action::HangUp(leader) => {
                    let line = self.replicas.borrow().leaders.get(&leader).cloned().flatten();
                    line.iter().for_each(|line| line.close());
                }
                Action::Ask(leader, ask) => {
                    let replicas = self.replicas.borrow();
                    if let Some(Some(line)) = replicas.leaders.get(&leader) {
                        line.push(frame::ask(&ask));
                    }
                }
                Action::Tell(to, tell) => self.say(to, frame::tell(&tell)),
                Action::Records { to, head, slices } => {
                    let bytes = slices.iter().map(|slice| slice.len()).sum();
                    self.counters.replicated_bytes.add(bytes as u64);
                    let slices = slices.into_iter().map(Bytes::from_owner);
                    self.say(to, std::iter::once(frame::records(head, bytes)).chain(slices));
                }
                Action::ReadFile { to, head, ix, read, offset, limit, max_bytes } => {
                    let shard = Rc::clone(self);
                    let range = (offset, limit, max_bytes);
                    begin_later(async move { shard.send_file(to, head, ix, read, range).await });
                }
                Action::CheckFile { ix, read, offset, epoch } => {
                    let shard = Rc::clone(self);
                    begin_later(async move { shard.check_file(ix, read, (offset, epoch)).await });
                }
                Action::Watermark(ix) => self.note_watermark(ix),
                Action::ChangeIsr(change) => changes.push(change),
                Action::Lost(ix, offset) => {
                    if let Some(partition) = self.partitions.borrow().at(ix) {
                        tracing::error!(
                            topic = %partition.topic,
                            partition = partition.key.partition,
                            offset,
                            "replica is corrupt and will be replicated again once enough other replicas are in the ISR; \
                             `ringlog check` lists the damage"
                        );
                    }
                }
            }
        }
        if !changes.is_empty() {
            let shard = Rc::clone(self);
            begin_later(async move { shard.change_isr(changes).await });
        }
        any
    }

    fn say(&self, to: u64, pieces: impl IntoIterator<Item = Bytes>) {
        if let Some(line) = self.replicas.borrow().followers.get(&to) {
            line.push(pieces);
        }
    }

    fn note_watermark(self: &Rc<Self>, ix: PartitionIx) {
        let partition = self.partitions.borrow().at(ix);
        if let Some(partition) = partition {
            self.acknowledge(&partition);
            self.wake_watchers(&partition);
        }
    }

    /// Records of a partition cannot be read: where others have them, this broker gets them from there.
    pub(super) fn note_lost(self: &Rc<Self>, partition: &Partition, offset: i64) {
        if partition.is_replicated.get() {
            self.replicate(|machine, _, out| machine.note_lost(partition.ix, offset, out));
            self.note_activity();
        }
    }

    /// Has the controller take this broker out of partitions of which something is lost here: again and again, for others may
    /// have to come into sync first. What it decides the next image says.
    fn report_lost(self: &Rc<Self>) {
        let lost = |(_, key): (PartitionIx, PartitionKey)| (key.topic, key.partition);
        let partitions: Vec<_> = self.replicas.borrow().machine.lost().map(lost).collect();
        if partitions.is_empty() || std::mem::replace(&mut self.replicas.borrow_mut().is_reporting, true) {
            return;
        }
        let shard = Rc::clone(self);
        begin_later(async move {
            let (broker, epoch) = (shard.node.node_id, shard.registration().unwrap_or(-1));
            let _ = shard.propose(Command::LoseRecords { broker, epoch, partitions }).await;
            shard.sleep(Duration::from_millis(REPORT_AGAIN_MS)).await;
            shard.replicas.borrow_mut().is_reporting = false;
        });
    }

    /// Has the controller decide who is in sync. Where it is not known whether it did, both the old and the new ones count,
    /// and it is asked again.
    async fn change_isr(self: Rc<Self>, changes: Vec<IsrChange>) {
        let mut pending = changes;
        loop {
            let key = |change: &IsrChange| PartitionKey { topic: change.topic, partition: change.index };
            pending.retain(|change| {
                let partition = self.partitions.borrow().here(&key(change));
                partition.is_some_and(|p| p.is_led.get() && p.leader_epoch.get() == change.leader_epoch)
            });
            let Some(epoch) = self.registration() else { return };
            if pending.is_empty() {
                return;
            }
            let command = Command::ChangeIsr { broker: self.node.node_id, epoch, changes: pending.clone() };
            // Also where this broker has registered anew, or nothing was decided at all.
            let Ok(Reply::IsrChanged(Ok(results))) = self.propose(command).await else {
                self.sleep(Duration::from_millis(ASK_AGAIN_MS)).await;
                continue;
            };
            for (change, result) in pending.iter().zip(results) {
                let Err(error) = result else { continue };
                // The partition is another one by now: the image that says so is on its way, and may hold this very change.
                if matches!(error.code, ErrorCode::INVALID_UPDATE_VERSION | ErrorCode::FENCED_LEADER_EPOCH) {
                    continue;
                }
                if let Some(partition) = self.partitions.borrow().here(&key(change)) {
                    let epoch = change.partition_epoch;
                    self.replicate(|machine, store, out| machine.refused(partition.ix, epoch, store, out));
                }
            }
            return self.pump();
        }
    }

    /// Keeps this shard connected to a leader for as long as it follows anything there.
    fn keep_connected(self: &Rc<Self>, leader: Leader) {
        if self.replicas.borrow().leaders.contains_key(&leader) {
            return;
        }
        self.replicas.borrow_mut().leaders.insert(leader, None);
        let shard = Rc::clone(self);
        begin_later(async move {
            let (first_ms, longest_ms) = DIAL_AGAIN_MS;
            let mut pause_ms = first_ms;
            while shard.wants(leader) {
                let registration = shard.registration();
                let socket = match registration {
                    Some(epoch) => shard.dial(leader, epoch).await,
                    None => None,
                };
                // Not any more, perhaps: who wants it next waits to hear of a connection that is new.
                let socket = socket.filter(|_| shard.wants(leader) && shard.registration() == registration);
                if let Some(line) = socket.and_then(Line::open) {
                    pause_ms = first_ms;
                    shard.follow(leader, &line).await;
                }
                shard.sleep(Duration::from_millis(pause_ms)).await;
                pause_ms = (2 * pause_ms).min(longest_ms);
            }
            shard.replicas.borrow_mut().leaders.remove(&leader);
        });
    }

    /// Whether a connection to a leader is wanted. At a stop none is: it would go on bringing records, and the stop waits until
    /// all that there are is written out.
    fn wants(&self, leader: Leader) -> bool {
        !self.stopping.get() && self.replicas.borrow().machine.wants(leader)
    }

    async fn dial(&self, leader: Leader, broker_epoch: i64) -> Option<TcpStream> {
        let (tell, told) = oneshot::channel();
        self.node.control.send(ControlMessage::Dial { leader, broker_epoch, tell });
        told.await.ok().flatten()
    }

    /// Follows a leader on a connection that stands, until it ends.
    async fn follow(self: &Rc<Self>, leader: Leader, line: &Rc<Line>) {
        self.replicas.borrow_mut().leaders.insert(leader, Some(Rc::clone(line)));
        self.replicate(|machine, store, _| machine.connected(leader, true, store));
        self.pump();
        let take = |word: Word<'_>| {
            match word {
                Word::Records(head, records) => {
                    let taken_ns = self.now_ns();
                    self.replicate(|machine, store, out| {
                        machine.take_records(leader, head, records, (store, wall_ms()), out);
                    });
                    self.followed(taken_ns, records.len());
                }
                Word::Tell(tell) => {
                    self.replicate(|machine, store, out| machine.take_told(leader, &tell, store, out));
                }
                Word::Ask(_) => return Err(Broken),
            }
            Ok(())
        };
        line.read(self, leader.node, take).await;
        self.replicas.borrow_mut().leaders.insert(leader, None);
        self.replicate(|machine, store, _| machine.connected(leader, false, store));
        self.pump();
    }

    /// Another broker follows partitions that this shard leads.
    pub fn accept_follower(self: &Rc<Self>, socket: TcpStream, from: &Identity) {
        let Some(line) = Line::open(socket).filter(|_| !self.stopping.get()) else { return };
        let (number, node, epoch) = (self.next_number(), from.node_id, from.broker_epoch.unwrap_or(-1));
        self.replicas.borrow_mut().followers.insert(number, Rc::clone(&line));
        self.replicate(|machine, _, _| machine.accepted(number, node, epoch));
        let shard = Rc::clone(self);
        begin_later(async move {
            let take = |word: Word<'_>| {
                let Word::Ask(ask) = word else { return Err(Broken) };
                let partitions = shard.partitions.borrow();
                let find = |key: &PartitionKey| partitions.here(key).map(|partition| partition.ix);
                let now_ms = monotonic_ms();
                shard.replicate(|machine, store, out| {
                    machine.take_asked((now_ms, number), ask, find, store, out)
                })
            };
            line.read(&shard, node, take).await;
            shard.replicas.borrow_mut().followers.remove(&number);
            shard.replicate(|machine, _, _| machine.ended(monotonic_ms(), number));
            shard.pump();
        });
    }

    /// Ends all connections: this broker stops. Nor is anything looked at from now on: each look may begin to cut a log, and the
    /// stop would wait for that.
    pub(super) fn close_lines(&self) {
        let mut replicas = self.replicas.borrow_mut();
        replicas.next_look_ms = u64::MAX;
        let all = replicas.leaders.values().flatten().chain(replicas.followers.values());
        all.for_each(|line| line.close());
    }
}

#[cfg(test)]
mod tests;
