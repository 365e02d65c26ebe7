//! The memory of one coordinator's transactional ids, and the order in which they expire.

use super::Transaction;
use crate::coordinators::coordinator::Environment;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The memory of an id besides its text. The nodes of both trees may be half empty.
pub(super) const ID_BYTES: usize = 352;

pub(super) const EXPIRES_EARLY: &str = "ringlog.transactional.ids.max.bytes: the longest unused transactional ids expire \
     early. Raise it, or lower transactional.id.expiration.ms.";

#[derive(Default, Debug, PartialEq, Eq)]
pub(super) struct Usage {
    ids: usize,
    bytes: usize,
    /// The ids without an open transaction, by the time of their last change.
    idle: BTreeSet<(i64, Arc<str>)>,
}

impl Usage {
    pub fn add(&mut self, id: &Arc<str>, transaction: &Transaction) {
        self.ids += 1;
        self.bytes += ID_BYTES + id.len();
        if !transaction.status.is_open() {
            assert!(self.idle.insert((transaction.updated_ms, Arc::clone(id))), "an id is added once");
        }
    }

    /// The time of the last change is still the one that `add` has seen.
    pub fn remove(&mut self, id: &Arc<str>, transaction: &Transaction) {
        assert!(self.ids > 0 && self.bytes >= ID_BYTES + id.len(), "only an added id is removed");
        self.ids -= 1;
        self.bytes -= ID_BYTES + id.len();
        self.idle.remove(&(transaction.updated_ms, Arc::clone(id)));
        assert!(self.idle.len() <= self.ids, "a removed id leaves the expiry order");
    }

    /// The ids that were not used after a time, oldest first.
    pub fn idle_since(&self, wall_ms: i64) -> impl Iterator<Item = Arc<str>> {
        self.idle.iter().take_while(move |(ms, _)| *ms <= wall_ms).map(|(_, id)| Arc::clone(id))
    }

    /// The ids that must expire to make room for a new one, or `None` if there is no room. An id stays for at least
    /// `transaction.max.timeout.ms`, so that a flood of new ids cannot displace producers that are at work.
    pub fn displaced_by(&self, id: &str, env: &Environment, wall_ms: i64) -> Option<Vec<Arc<str>>> {
        // A share shrinks when its broker takes over partitions. The ids beyond it then stay, but do not grow.
        let bytes_max = share(env).max(self.bytes);
        let mut oldest = self.idle_since(wall_ms - i64::from(env.transactions.max_timeout_ms));
        let (mut bytes, mut displaced) = (self.bytes + ID_BYTES + id.len(), Vec::new());
        while bytes > bytes_max && self.ids - displaced.len() >= env.memory.transactional_ids_min {
            let id = oldest.next()?;
            bytes -= ID_BYTES + id.len();
            displaced.push(id);
        }
        Some(displaced)
    }
}

/// A broker's coordinators have equal shares of its limit.
fn share(env: &Environment) -> usize {
    let partitions = env.image.topic(env.key.topic).into_iter().flat_map(|topic| topic.partitions.iter());
    let led = partitions.filter(|partition| partition.leader == Some(env.address.node)).count();
    env.memory.transactional_id_bytes / led.max(1)
}
