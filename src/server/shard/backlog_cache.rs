//! Resizes the shard's backlog cache. The cache decides; this task passes it the memory that the host can spare, and has a
//! helper thread fault in what it grows by.

use super::{Shard, file_reads};
use crate::clock::{monotonic_ms, thread_cpu_ns};
use crate::host::heap;
use crate::host::memory::HostMemory;
use crate::runtime::blocking::blocking;
use crate::runtime::task;
use ringlog_machine::base::pool::PAGE_BYTES;
use std::rc::Rc;

/// How often the host's free memory is checked, once the cache is in use.
const CHECK_MS: u64 = 1_000;
/// How often the cache is asked whether it wants to grow, while records arrive.
const GROW_MS: u64 = 100;
/// The caches of all shards together spend one part in so many of the time on new memory, which keeps it out of the p99.
const GROW_TIME_PARTS: u64 = 100;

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
    let (mut allowed, mut next_check_ms, mut next_growth_ms) = (limit, 0, 0);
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
            if shard.input().replicas.store_mut().backlog_cache_mut().shrink() {
                task::yield_if_needed().await;
            } else if wants_memory() && monotonic_ms() >= next_growth_ms {
                let pause_ms = grow(&shard).await;
                next_growth_ms = monotonic_ms() + pause_ms;
                shard.timers.sleep(pause_ms.min(CHECK_MS)).await;
            } else {
                break;
            }
        }
    }
}

/// Grows the cache by one huge page. Returns the milliseconds until it may grow again.
async fn grow(shard: &Shard) -> u64 {
    let id = shard.id;
    let took_ns = blocking(move || {
        // The shard that has woken this thread may need the core.
        std::thread::yield_now();
        let began_ns = thread_cpu_ns();
        heap::grow(id);
        thread_cpu_ns() - began_ns
    });
    let pause_ns = took_ns.await * GROW_TIME_PARTS * shard.shared.shards as u64;
    shard.input().replicas.store_mut().backlog_cache_mut().grow(PAGE_BYTES);
    pause_ns.div_ceil(1_000_000)
}
