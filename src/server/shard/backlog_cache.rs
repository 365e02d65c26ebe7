//! Resizes the shard's backlog cache. The cache decides; this task passes it the memory that the host can spare, and has a
//! helper thread allocate and free.

use super::{Shard, file_reads};
use crate::clock::{monotonic_ms, monotonic_ns};
use crate::host::memory::HostMemory;
use crate::runtime::blocking::blocking;
use std::rc::Rc;

/// How often the host's free memory is checked, once the cache is in use.
const CHECK_MS: u64 = 1_000;
/// How often the cache is asked whether it wants to grow, while records arrive.
const GROW_MS: u64 = 100;

/// Under load, growth pauses for this many times its own duration. The first use of a page costs 0.1 CPU s/GB on bare memory,
/// and 0.9 in a virtual machine that returns free pages to its host, which is as much as producing costs.
const PAUSE_FACTOR: u64 = 50;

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
    let (mut allowed, mut next_check_ms, mut sent) = (limit, 0, 0);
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
            let began_ns = monotonic_ns();
            let chunks = blocking(move || resize.run()).await;
            let (has_grown, took_ns) = (!chunks.is_empty(), monotonic_ns() - began_ns);
            shard.input().replicas.store_mut().backlog_cache_mut().resized(chunks);
            let has_sent = std::mem::replace(&mut sent, bytes_sent(&shard)) != sent;
            if has_grown && (has_sent || file_reads::is_disk_busy(&shard)) {
                shard.timers.sleep((PAUSE_FACTOR * took_ns / 1_000_000).min(CHECK_MS)).await;
            }
        }
    }
}
