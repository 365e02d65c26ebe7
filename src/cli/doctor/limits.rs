//! The findings that repeat a broker's checks at start: memory, tasks, system calls and file system features.

use super::{Finding, Level};
use ringlog_machine::cluster::config::Settings;
use ringlog_server::host::sizing::Limits;
use ringlog_server::host::{file_system, syscalls, tasks};
use serde_json::{Map, Value, json};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;

/// The memory total, and how a broker with default settings would divide it.
pub(super) fn memory(host: &Limits, shards: usize) -> Finding {
    let mut figures =
        json!({ "total_bytes": host.memory.bytes, "source": host.memory.source.name(), "shards": shards });
    let plan = match host.memory_plan(shards, &Settings::new()) {
        Ok(plan) => plan,
        Err(why) => return Finding::new("memory", Level::Fail, host.memory.to_string(), why).with(figures),
    };
    figures["planned_bytes"] = json!(plan.planned_bytes());
    let parts = plan.parts().map(|(setting, bytes)| (setting.to_owned(), json!(bytes)));
    figures["each_shard"] = Value::Object(parts.collect::<Map<_, _>>());
    let plural = if shards == 1 { "" } else { "s" };
    let found =
        format!("{}: {shards} shard{plural}, using up to {} MiB", plan.total, plan.planned_bytes() >> 20);
    let (level, fix) = plan.warning().map_or((Level::Ok, String::new()), |warning| (Level::Warn, warning));
    Finding::new("memory", level, found, fix).with(figures)
}

pub(super) fn tasks(host: &Limits, shards: usize) -> Finding {
    let needed = tasks::needed(shards);
    let free = host.tasks.map(|limit| limit.free());
    let shown = free.map_or_else(|| "unlimited".to_owned(), |free| free.to_string());
    let found = format!("{shown} threads available, {needed} needed");
    let checked = host.tasks.map_or(Ok(()), |limit| limit.spare(shards).map(drop));
    let (level, fix) = checked.map_or_else(|why| (Level::Fail, why), |()| (Level::Ok, String::new()));
    Finding::new("tasks", level, found, fix).with(json!({ "free_tasks": free, "needed_tasks": needed }))
}

pub(super) fn system_calls() -> Finding {
    match syscalls::check() {
        Ok(()) => Finding::new("system calls", Level::Ok, "all required calls are allowed", ""),
        Err(why) => Finding::new("system calls", Level::Fail, "required calls are blocked", why),
    }
}

/// `probe` is a file without a name in `dir`.
pub(super) fn file_features(dir: &Path, probe: &File) -> Finding {
    match file_system::check_features(dir, &format!("/proc/self/fd/{}", probe.as_raw_fd())) {
        Ok(()) if !file_system::can_preallocate(probe) => Finding::new(
            "file features",
            Level::Warn,
            "fallocate is missing",
            file_system::WITHOUT_PREALLOCATION,
        ),
        Ok(()) => Finding::new("file features", Level::Ok, "fallocate, mmap and directory sync work", ""),
        Err(why) => Finding::new("file features", Level::Fail, "a required feature is missing", why),
    }
}
