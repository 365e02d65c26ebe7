//! Connects the replication throttles of a shard to the topics' settings and to the broker's quotas.

use super::Replicas;
use crate::clock::wall_ms;
use crate::machine::metadata::Image;
use crate::machine::partition::{Quotas, ThrottledPartitions};
use crate::shard::{Message, Shard};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use uuid::Uuid;

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Throttles {
    /// None until shard 0 has sent them. A shard locks them ten times a second, and only while it has throttled traffic.
    quotas: Option<Arc<Mutex<Quotas>>>,
    /// Each topic's leader and follower list. A list may name thousands of partitions, so it is parsed once per image.
    lists: BTreeMap<Uuid, [ThrottledPartitions; 2]>,
    /// The offset of that image.
    offset: Option<i64>,
}

impl Shard {
    /// Applies the rates that the broker starts with. Shard 0 also creates the quotas for all shards.
    pub(in crate::shard) fn start_throttles(&self) {
        self.configure_replicas();
        if self.id != 0 {
            return;
        }
        let quotas = Arc::new(Mutex::new(Quotas::default()));
        for mailbox in &self.node.mailboxes {
            let quotas = Some(Arc::clone(&quotas));
            mailbox
                .send(Message::Run(Box::new(|shard| shard.replicas.borrow_mut().throttles.quotas = quotas)));
        }
    }

    /// Whether a partition's topic lists this broker's replica as a throttled leader, and as a throttled follower.
    pub(super) fn is_throttled(&self, image: &Image, key: &PartitionKey) -> [bool; 2] {
        let Some(topic) = image.topic(key.topic) else { return [false; 2] };
        let Throttles { lists, offset, .. } = &mut self.replicas.borrow_mut().throttles;
        if std::mem::replace(offset, image.offset()) != image.offset() {
            lists.clear();
        }
        let resolve = || ThrottledPartitions::resolve(&topic.settings, self.node.node_id);
        lists.entry(topic.id).or_insert_with(resolve).each_ref().map(|list| list.contains(key.partition))
    }

    /// Draws credit from the broker's quotas, and continues the throttled replicas that wait for it.
    pub(super) fn settle_quotas(&self, now_ms: u64) {
        let Replicas { machine, throttles, out, .. } = &mut *self.replicas.borrow_mut();
        if let Some(quotas) = throttles.quotas.as_ref().filter(|_| machine.uses_quotas()) {
            machine.settle_quotas(now_ms, &mut quotas.lock().unwrap_or_else(PoisonError::into_inner));
            machine.resume_throttled((&mut self.store.borrow_mut(), wall_ms()), out);
        }
    }
}
