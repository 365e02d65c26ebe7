//! Resizes the shard's backlog cache. The cache decides; this task tells it whether the broker is idle and how much memory
//! the host can spare, and has a helper thread allocate and free.

use super::{Shard, file_reads};
use crate::clock::monotonic_ms;
use crate::host::memory::HostMemory;
use crate::runtime::blocking::blocking;
use std::rc::Rc;

/// How often the host's free memory is checked, once the cache is in use.
const CHECK_MS: u64 = 1_000;
/// The broker is idle after this long without records in or out.
const IDLE_MS: u64 = 100;

/// Changes whenever a shard of this broker sends records.
fn bytes_sent(shard: &Shard) -> u64 {
    shard.shared.counters.iter().map(|shard| shard.fetch_bytes.get() + shard.replicated_bytes.get()).sum()
}

/// Runs until the shard stops.
pub(super) async fn run(shard: Rc<Shard>) {
    let limit = usize::try_from(shard.config().backlog_cache_bytes).unwrap_or(usize::MAX);
    if limit == 0 {
        return;
    }
    shard.input().replicas.store_mut().backlog_cache_mut().set_limit(limit);
    let memory = || shard.store().backlog_cache().memory();
    let wants_memory = || shard.store().backlog_cache().wants_memory();
    let size = || memory() + shard.store().backlog_cache().lent();
    let (mut allowed, mut next_check_ms) = (limit, 0);
    while !shard.clients.is_stopping.get() {
        let (sent, was_growing) = (bytes_sent(&shard), wants_memory());
        shard.timers.sleep(if was_growing { IDLE_MS } else { CHECK_MS }).await;
        while !shard.clients.is_stopping.get() && (size() > 0 || wants_memory() || allowed < limit) {
            if monotonic_ms() >= next_check_ms {
                let bounds = blocking(HostMemory::read).await;
                let each = bounds.iter().map(|bound| bound.cache_allowed(size(), shard.shared.shards));
                allowed = each.fold(limit, usize::min);
                shard.input().replicas.store_mut().backlog_cache_mut().set_allowed(allowed);
                next_check_ms = monotonic_ms() + CHECK_MS;
            }
            let own_limit = shard.store().backlog_cache().own_limit();
            if memory() <= own_limit && !wants_memory() {
                break;
            }
            let is_idle = bytes_sent(&shard) == sent && !file_reads::is_disk_busy(&shard);
            let resize = shard.input().replicas.store_mut().backlog_cache_mut().next_resize(allowed, is_idle);
            let Some(resize) = resize else { break };
            let chunks = blocking(move || resize.run()).await;
            shard.input().replicas.store_mut().backlog_cache_mut().resized(chunks);
        }
    }
}
