//! Samples the kernel's counts of retransmissions on a shard's peer connections.
//!
//! A demoted broker leads nothing, so it sends only small packets. One that is degraded for packet loss therefore probes its
//! peers with large ones. Otherwise a fault that drops only those would seem repaired after each probation.

use super::connection::Connection;
use super::offsets;
use crate::runtime::task;
use crate::shard::Shard;
use crate::transport::tcp_info::SegmentCounts;
use ringlog_machine::control_plane::control::LinkSample;
use ringlog_storage::PartitionKey;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

/// A sample costs a system call, so a shard with more connections takes them in turn.
const SAMPLES_MAX: usize = 256;
/// A connection is stuck from this many timeouts in a row, which take at least 600 ms.
const STUCK_TIMEOUTS: u8 = 2;
/// A probe requests the offsets of this many partitions that do not exist. That is larger than a jumbo frame.
const PROBE_KEYS: usize = 512;
/// Shorter than the timeout of a probe, so that a stuck one is nearly always there to be sampled.
const PROBE_INTERVAL_MS: u64 = 3_000;

struct Watched {
    connection: Weak<Connection>,
    peer: i32,
    last: SegmentCounts,
}

#[derive(Default)]
pub(super) struct Losses {
    watched: VecDeque<Watched>,
    next_probe_ms: u64,
}

/// Adds the shard's packet loss to the broker's totals, and starts the probes that are due. Call it once a second.
pub(in crate::shard) fn publish(shard: &Rc<Shard>, now_ms: u64) {
    let mut losses = shard.peers.losses.borrow_mut();
    let samples = losses.sample();
    if !samples.is_empty() {
        shard.shared.control_plane.links.add(&samples);
    }
    let (image, me) = (shard.image(), shard.shared.node_id);
    if shard.id > 0 || now_ms < losses.next_probe_ms || !image.health().loses_packets(me) {
        return;
    }
    losses.next_probe_ms = now_ms + PROBE_INTERVAL_MS;
    drop(losses);
    for peer in image.brokers().map(|broker| broker.id).filter(|id| *id != me && image.is_unfenced(*id)) {
        let (shard, keys) =
            (Rc::clone(shard), vec![PartitionKey { topic: uuid::Uuid::nil(), partition: 0 }; PROBE_KEYS]);
        task::spawn(async move { drop(offsets::query(&shard, peer, &keys).await) });
    }
}

impl Losses {
    pub fn watch(&mut self, peer: i32, connection: &Rc<Connection>) {
        let (connection, last) = (Rc::downgrade(connection), SegmentCounts::default());
        self.watched.push_back(Watched { connection, peer, last });
    }

    /// What the next connections have counted since their last sample.
    fn sample(&mut self) -> Vec<LinkSample> {
        self.watched.retain(|it| it.connection.strong_count() > 0);
        let count = self.watched.len().min(SAMPLES_MAX);
        let sample = |it: &mut Watched| {
            let now = it.connection.upgrade()?.segment_counts()?;
            let last = std::mem::replace(&mut it.last, now);
            let duplicates = now.duplicates.wrapping_sub(last.duplicates);
            Some(LinkSample {
                peer: it.peer,
                sent: now.sent.wrapping_sub(last.sent).into(),
                lost: now.retransmitted.wrapping_sub(last.retransmitted).saturating_sub(duplicates).into(),
                stuck: (now.timeouts >= STUCK_TIMEOUTS).into(),
            })
        };
        let samples = self.watched.iter_mut().take(count).filter_map(sample).collect();
        self.watched.rotate_left(count);
        samples
    }
}
