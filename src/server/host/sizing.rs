//! Fits a broker to its host: the I/O back end, the shard count, the memory of each shard, and the threads.

use super::backend::{self, Backend, Fallback};
use super::locked;
use super::memory::{Plan, Total};
use super::tasks::TaskLimit;
use crate::logging;
use ringlog_machine::base::pool;
use ringlog_machine::cluster::config::Settings;

/// The sizes that a broker runs with.
pub(crate) struct Sizing {
    pub shards: usize,
    /// What keeps the default shard count below the one that the cores allow.
    limited_by: Option<&'static str>,
    memory: Plan,
    /// The memory of the host, whatever total is set.
    available: Total,
    /// Tasks that may be started beyond those that the broker needs.
    spare_tasks: u64,
    fallback: Option<Fallback>,
}

/// The limits of the host that a broker is fitted to.
pub struct Limits {
    pub memory: Total,
    pub tasks: Option<TaskLimit>,
}

impl Limits {
    pub fn of_host() -> Limits {
        Limits { memory: Total::of_host(), tasks: TaskLimit::of_host() }
    }

    /// The default shard count where the cores allow `by_cores`, and the limit that lowered it.
    pub fn default_shards(&self, by_cores: usize, settings: &Settings) -> (usize, Option<&'static str>) {
        let has_rings = Backend::of(settings) == Backend::Uring;
        let limits = [
            (self.memory.unless_set(settings).shards_max(settings), "memory"),
            (if has_rings { locked::shards_max() } else { u64::MAX }, "locked memory"),
            (self.tasks.map_or(u64::MAX, TaskLimit::shards_max), "task limit"),
        ];
        let lower = limits.into_iter().map(|(shards, name)| (shards.max(1), name));
        let lowest = lower.filter(|(shards, _)| *shards < by_cores as u64).min();
        lowest.map_or((by_cores, None), |(shards, name)| (shards as usize, Some(name)))
    }

    /// Divides the memory among the shards.
    ///
    /// # Errors
    /// They do not fit.
    pub fn memory_plan(&self, shards: usize, settings: &Settings) -> Result<Plan, String> {
        Plan::new(self.memory.unless_set(settings), shards, settings)
    }
}

impl Sizing {
    /// Sizes a broker for which the operator `asked` a shard count, or whose cores allow `by_cores` shards.
    ///
    /// # Errors
    /// The host has too little memory, allows too few tasks, or lacks the required I/O back end.
    pub(crate) fn new(
        asked: Option<usize>,
        by_cores: usize,
        settings: &mut Settings,
    ) -> Result<Sizing, String> {
        // The default shard count shrinks to fit the locked memory.
        let fallback = backend::choose(settings, asked.unwrap_or(1) as u64 + 1)?;
        let limits = Limits::of_host();
        let (shards, limited_by) =
            asked.map_or_else(|| limits.default_shards(by_cores, settings), |shards| (shards, None));
        let memory = limits.memory_plan(shards, settings)?;
        let spare_tasks = limits.tasks.map_or(Ok(u64::MAX), |limit| limit.spare(shards))?;
        Ok(Sizing { shards, limited_by, memory, available: limits.memory, spare_tasks, fallback })
    }

    /// Puts the sizes into effect: in the broker's settings, for the process's pages, and for the worker threads.
    ///
    /// # Errors
    /// No thread can be started.
    pub(crate) fn apply(&self, settings: &mut Settings) -> Result<(), String> {
        self.memory.apply(settings);
        let total_bytes = self.memory.total.bytes.min(self.available.bytes) as usize;
        let has_pools = super::huge_page_bytes() == pool::PAGE_BYTES as u64
            && self.memory.affords_huge_pages(pool::PAGE_BYTES as u64)
            && super::heap::start(self.shards, total_bytes).map_err(|e| super::tasks::explained(&e))?;
        if !has_pools {
            // If the kernel refuses, the free quarter of the total has to cover them.
            let _ = rustix::thread::disable_transparent_huge_pages(true);
        }
        if let Some(warning) = self.memory.warning() {
            logging::warn!(reason = warning, "the broker may run out of memory under load");
        }
        if self.memory.total.bytes > self.available.bytes {
            logging::warn!(
                total = self.memory.total.to_string(),
                available = self.available.to_string(),
                reason = "the total is more than the host's memory: lower ringlog.memory.total.bytes",
                "the broker may run out of memory under load"
            );
        }
        super::workers::start(self.shards, self.spare_tasks).map_err(|e| super::tasks::explained(&e))
    }

    /// Logs the sizes.
    pub(crate) fn log(&self) {
        self.fallback.iter().for_each(Fallback::log);
        let parts = self.memory.parts().map(|(setting, bytes)| format!("{setting}={bytes}"));
        logging::info!(
            total = self.memory.total.to_string(),
            shards = self.shards,
            shards_limited_by = self.limited_by,
            planned_mib = self.memory.planned_bytes() >> 20,
            each_shard = parts.collect::<Vec<_>>().join(" "),
            "memory plan"
        );
    }
}
