//! Carries out what the consensus machine asks for, in order.

use super::state::snapshot_bytes;
use super::{Control, Event, Reader};
use crate::clock::monotonic_ms;
use crate::machine::consensus::{Action, Committed, Part, RefusedFolder, Role, SnapshotPoint, Write};
use crate::runtime::blocking::blocking;
use crate::runtime::perturb::{Step, pause};
use bytes::Bytes;
use std::rc::Rc;
use std::sync::Arc;

impl Control {
    /// Carries out everything that was asked for, and what that led to. Returns whether there was anything.
    pub(super) fn carry_out(&mut self) -> bool {
        let mut any = false;
        while !self.out.is_empty() {
            any = true;
            for action in std::mem::take(&mut self.out) {
                // Telling others something is no work by itself: nearly always it is a heartbeat, or the answer to one.
                self.has_worked |= !matches!(action, Action::Send { .. });
                self.act(action);
            }
        }
        any
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Persist(persist) => {
                if matches!(persist.write, Write::Switch { .. }) {
                    self.switch = Some(persist.number);
                }
                self.published.note_write(&persist);
                self.writer.write(persist);
            }
            Action::Send { to, frame } => {
                if let Some(peers) = &self.peers {
                    peers.send_raft(to, frame);
                }
            }
            Action::SendBulk { to, frame } => {
                if let Some(peers) = &self.peers {
                    peers.send_bulk(to, frame);
                }
            }
            Action::Install(snapshot) => {
                self.state.install(&snapshot);
                self.note_image();
                self.applied = snapshot.index;
                self.desk.installed(snapshot.index);
                self.published.note_installed(snapshot.index);
                self.machine.applied(snapshot.index, &mut self.out);
                self.answer_reads();
            }
            Action::Apply(entries) => self.apply(&entries),
            Action::TakeSnapshot => self.begin_snapshot(),
            Action::ReadReady { read, index } => {
                if let Some((_, reader)) = self.reads.remove(&read) {
                    self.ready.push((index, reader));
                    self.answer_reads();
                }
            }
            Action::ReadLost { read } => match self.reads.remove(&read).map(|(_, reader)| reader) {
                Some(Reader::Confirm(number)) => self.desk.unconfirmed(number),
                Some(reader @ (Reader::Start | Reader::Describe(_))) => self.unasked.push(reader),
                None => {}
            },
            Action::Role(role) => self.note_role(role),
            Action::Members(_) => self.is_situation_new = true,
            Action::Refused(why) => self.node.refused(&refused(why)),
        }
    }

    fn note_role(&mut self, role: Role) {
        let now_ms = monotonic_ms();
        self.desk.note_role(now_ms, role);
        self.service.note_leader(now_ms, role.leader);
        self.note_quorum_leader(now_ms, role);
        self.published.note_role(role);
        match (role.part, role.leader) {
            (Part::Leader, _) => {
                tracing::info!(node_id = self.me.node, term = role.term, "became controller")
            }
            (_, Some(leader)) => tracing::info!(node_id = leader, term = role.term, "discovered controller"),
            (part, None) => tracing::debug!(term = role.term, role = ?part, "no known controller"),
        }
    }

    fn apply(&mut self, entries: &[Committed]) {
        let mut batches = entries.iter().filter(|entry| !entry.data.is_empty()).peekable();
        if batches.peek().is_some() {
            self.state.apply(batches.map(|entry| (entry.index, &entry.data)));
            self.note_image();
            self.unsnapped_ms.get_or_insert_with(monotonic_ms);
        }
        for entry in entries {
            self.applied = entry.index;
            self.desk.applied(entry.index, entry.term);
            self.published.note_applied(entry.index, entry.term);
        }
        if let Some(last) = entries.last() {
            self.machine.applied(last.index, &mut self.out);
        }
        self.answer_reads();
        self.bound_log();
    }

    /// The image is another one.
    fn note_image(&mut self) {
        self.is_situation_new = true;
        self.desk.note_image(monotonic_ms(), self.state.image(), &self.node.cluster);
    }

    fn answer_reads(&mut self) {
        let applied = self.applied;
        let ready: Vec<Reader> =
            self.ready.extract_if(.., |(index, _)| *index <= applied).map(|(_, reader)| reader).collect();
        for reader in ready {
            match reader {
                Reader::Start => self.service.note_current(self.state.image()),
                Reader::Confirm(number) => self.desk.confirmed(number),
                Reader::Describe(asker) => self.describe_quorum(asker),
            }
        }
    }

    /// Begins the log anew where its file has grown: behind a new snapshot, or the last one where that holds everything.
    fn bound_log(&mut self) {
        let has_grown = self.snapshot_after.is_some_and(|bytes| self.writer.bytes() > bytes);
        if !has_grown || self.stopping {
            return;
        }
        if self.machine.renew_log(&mut self.out) {
            self.snapshot_after = None;
        } else {
            self.begin_snapshot();
        }
    }

    /// Takes a snapshot if something waits for one for too long. The log is looked at, too: it grows by counts while nothing
    /// is applied.
    pub(super) fn snapshot_if_due(&mut self, now_ms: u64) {
        self.bound_log();
        let interval_ms = self.node.quorum.snapshot_interval_ms;
        let is_due = |since| interval_ms.is_some_and(|interval| now_ms >= since + interval);
        if self.snapshot_after.is_some() && self.unsnapped_ms.is_some_and(is_due) {
            self.begin_snapshot();
        }
    }

    /// Whether a snapshot is being made or written.
    pub(super) fn is_snapping(&self) -> bool {
        self.snapshot_after.is_none()
    }

    /// Makes a snapshot of the image as it is, on a helper thread: the image never changes. A node that stops begins none.
    fn begin_snapshot(&mut self) {
        let Some(point) = self.machine.snapshot_point().filter(|_| !self.stopping) else { return };
        self.snapshot_after = None;
        self.unsnapped_ms = None;
        self.published.note_snapshot_begun();
        let (image, events) = (Arc::clone(self.state.image()), Rc::clone(&self.events));
        glommio::spawn_local(async move {
            pause(Step::Snapshot).await;
            let made = blocking(move || snapshot_bytes(&image)).await;
            events.push(Event::Snapshot(point, made.unwrap_or_default()));
        })
        .detach();
    }

    /// A snapshot was made: the machine begins the log anew behind it, unless a leader's came first or there is no room.
    pub(super) fn compact(&mut self, point: SnapshotPoint, data: Bytes) {
        self.published.note_snapshot(data.len());
        self.machine.compact(point, data, &mut self.out);
        if !self.out.iter().any(|action| matches!(action, Action::Persist(_))) {
            self.expect_snapshot();
        }
    }

    /// Writes up to this one are durable: if the log began anew with one of them, the next snapshot is a while off.
    pub(super) fn note_durable(&mut self, number: u64) {
        if self.switch.take_if(|switch| *switch <= number).is_some() {
            self.expect_snapshot();
        }
        self.published.note_durable(number);
        self.machine.persisted(number, &mut self.out);
    }

    fn expect_snapshot(&mut self) {
        self.snapshot_after = Some(self.writer.bytes() + self.node.quorum.snapshot_bytes);
    }
}

/// Why this folder must not take part, as a line for its operator.
fn refused(why: RefusedFolder) -> String {
    match why {
        RefusedFolder::OlderCopy { peer, remembered, count } => format!(
            "the data directory is a stale copy, or another process is running on a copy of it: broker {peer} has seen run \
             counter {remembered}, and this directory has {count}; start this broker with an empty data directory"
        ),
        RefusedFolder::LostEntries { leader, held, last } => format!(
            "the data directory has lost metadata: it acknowledged the metadata log up to index {held} to broker {leader}, but \
             its log ends at {last}; start this broker with an empty data directory"
        ),
    }
}
