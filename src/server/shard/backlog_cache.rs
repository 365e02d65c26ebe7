//! Resizes the shard's backlog cache. The cache decides; this task passes it the memory that the host can spare, and has a
//! helper thread allocate and free.

use super::{Shard, file_reads};
use crate::clock::monotonic_ms;
use crate::host::memory::HostMemory;
use crate::runtime::blocking::blocking;
use std::rc::Rc;

/// How often the host's free memory is checked, once the cache is in use.
const CHECK_MS: u64 = 1_000;
/// How often the cache is asked whether it wants to grow, while records arrive.
const GROW_MS: u64 = 100;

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
        let is_busy = wants_memory() || file_reads::is_disk_busy(&shard);
        shard.timers.sleep(if is_busy { GROW_MS } else { CHECK_MS }).await;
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
            let resize = shard.input().replicas.store_mut().backlog_cache_mut().next_resize(allowed);
            let Some(resize) = resize else { break };
            let chunks = blocking(move || {
                // The first use of memory takes milliseconds, and the shard that has woken this thread may need the core.
                std::thread::yield_now();
                resize.run()
            });
            let chunks = chunks.await;
            shard.input().replicas.store_mut().backlog_cache_mut().resized(chunks);
        }
    }
}
