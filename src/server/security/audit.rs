//! The audit log: JSON lines in rotated files under `audit/`, written by a worker thread.
//!
//! Admin requests have their own series of files, so that a flood of failed logins cannot rotate them away. Each waits for
//! its line to be synced. Logins and denials do not wait; equal ones within a second share a line. The uses of
//! records are a third series. A line that cannot be
//! written is counted and dropped: an operator must be able to delete topics on a full disk.
//!
//! | file | what it does |
//! |---|---|
//! | `event` | the lines, and the aggregation of logins and denials |
//! | `uses` | reads, writes, searches and commits, summed up by the hour |
//! | `files` | one series of preallocated, rotated files |

mod event;
mod files;
#[cfg(test)]
mod tests;
mod uses;

pub(crate) use event::{AccessEvent, AdminEvent, Client, DecidingAcl, Outcome, clip};
pub(crate) use uses::{HOUR_MS, Use};

use crate::clock::{monotonic_ms, wall_ms};
use crate::host::workers::Pool;
use crate::runtime::oneshot;
use crate::telemetry::security::SecurityMetrics;
use event::Aggregates;
use files::Series;
use ringlog_machine::cluster::config::security::{ClientAuth, ListenerConfig, SecurityConfig};
use ringlog_machine::cluster::security::acl::AclMode;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use uses::Hour;

/// The name of the audit log's directory in the data directory.
pub const DIRECTORY: &str = "audit";
/// For how long logins and denials are collected before they are written.
const AGGREGATE_MS: u64 = 1_000;
/// The most uses that wait for a slow disk.
const PENDING_USES_MAX: usize = 200_000;

/// The audit log of a broker. It starts its thread at the first event.
pub(crate) struct AuditLog(Option<Enabled>);

struct Enabled {
    /// If false, admin requests are recorded only while ACLs are on.
    is_always_on: bool,
    shared: Arc<Shared>,
    pool: Pool,
}

struct Shared {
    node_id: i32,
    pending: Mutex<Pending>,
    has_admin_lines: Condvar,
    /// No shard takes this lock.
    files: Mutex<(Files, Hour)>,
    metrics: Arc<SecurityMetrics>,
}

struct Files {
    admin: Series,
    access: Series,
    records: Series,
}

#[derive(Default)]
struct Pending {
    /// Bounded by the budget of requests: each line's request holds its memory until the sender is dropped.
    admin: Vec<(Vec<u8>, oneshot::Sender<()>)>,
    access: Aggregates,
    uses: Vec<Use>,
    /// When `access` and `uses` are written.
    access_due_ms: Option<u64>,
    is_writing: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn authenticates(listener: &ListenerConfig) -> bool {
    listener.sasl.is_some() || listener.tls.as_ref().is_some_and(|tls| tls.client_auth != ClientAuth::None)
}

impl AuditLog {
    /// A log that records nothing.
    pub fn disabled() -> AuditLog {
        AuditLog(None)
    }

    /// The log that the settings describe. If they turn it on, this preallocates its files.
    pub fn start(
        config: &SecurityConfig,
        data_dir: &Path,
        node_id: i32,
        metrics: Arc<SecurityMetrics>,
    ) -> AuditLog {
        let is_always_on = match config.audit.is_enabled {
            Some(false) => return AuditLog::disabled(),
            Some(true) => true,
            None if !config.audit.topics.is_empty() => true,
            None => config.acl.mode != AclMode::Off || config.listeners.iter().any(authenticates),
        };
        let series = |name| Series::new(data_dir, name, &config.audit);
        let mut files =
            Files { admin: series("admin"), access: series("access"), records: series("records") };
        if is_always_on {
            files.admin.prepare();
            files.access.prepare();
        }
        if !config.audit.topics.is_empty() {
            files.records.prepare();
        }
        AuditLog::over(files, is_always_on, node_id, metrics)
    }

    fn over(files: Files, is_always_on: bool, node_id: i32, metrics: Arc<SecurityMetrics>) -> AuditLog {
        let (pending, has_admin_lines) = Default::default();
        let shared = Arc::new(Shared {
            node_id,
            pending,
            has_admin_lines,
            files: Mutex::new((files, Hour::default())),
            metrics,
        });
        AuditLog(Some(Enabled { is_always_on, shared, pool: Pool::new("audit") }))
    }

    /// Whether admin requests are recorded.
    pub fn is_enabled(&self, has_acls: impl FnOnce() -> bool) -> bool {
        self.0.as_ref().is_some_and(|log| log.is_always_on || has_acls())
    }

    /// Queues an admin request. The channel closes once its line is synced or dropped.
    pub fn admin(&self, time_ms: i64, event: &AdminEvent) -> oneshot::Receiver<()> {
        let (sender, written) = oneshot::channel();
        if let Some(log) = &self.0 {
            let line = event::line(time_ms, log.shared.node_id, event, None);
            log.queue(|pending| pending.admin.push((line, sender)));
            log.shared.has_admin_lines.notify_one();
        }
        written
    }

    /// Queues a login, a denial or a new producer id.
    pub fn access(&self, time_ms: i64, event: AccessEvent) {
        let Some(log) = &self.0 else { return };
        log.queue(|pending| {
            pending.access_due_ms.get_or_insert_with(|| monotonic_ms() + AGGREGATE_MS);
            if !pending.access.add(time_ms, event) {
                log.shared.metrics.audit_dropped_lines.inc();
            }
        });
    }

    /// Queues the uses that a shard has collected. Even without any, it ends an hour that is over.
    pub fn uses(&self, uses: Vec<Use>) {
        let Some(log) = &self.0 else { return };
        log.queue(|pending| {
            pending.access_due_ms.get_or_insert_with(|| monotonic_ms() + AGGREGATE_MS);
            if pending.uses.len() < PENDING_USES_MAX {
                pending.uses.extend(uses);
            } else {
                log.shared.metrics.audit_dropped_lines.inc_by(uses.len() as u64);
            }
        });
    }

    /// Writes all that is queued. It blocks.
    pub fn stop(&self) {
        if let Some(log) = &self.0 {
            log.shared.write_due(u64::MAX);
        }
    }
}

impl Enabled {
    fn queue(&self, add: impl FnOnce(&mut Pending)) {
        let mut pending = lock(&self.shared.pending);
        add(&mut pending);
        if !std::mem::replace(&mut pending.is_writing, true) {
            drop(pending);
            let shared = Arc::clone(&self.shared);
            self.pool.submit(move || {
                while shared.wait_until_due() {
                    shared.write_due(monotonic_ms());
                }
            });
        }
    }
}

impl Shared {
    /// Waits until something must be written. Returns false if nothing is queued.
    fn wait_until_due(&self) -> bool {
        let mut pending = lock(&self.pending);
        pending.is_writing = !pending.admin.is_empty() || pending.access_due_ms.is_some();
        let is_writing = pending.is_writing;
        if let Some(due_ms) = pending.access_due_ms {
            let timeout = Duration::from_millis(due_ms.saturating_sub(monotonic_ms()));
            drop(
                self.has_admin_lines.wait_timeout_while(pending, timeout, |pending| pending.admin.is_empty()),
            );
        }
        is_writing
    }

    /// `u64::MAX` also ends the hour.
    fn write_due(&self, now_ms: u64) {
        let (files, hour) = &mut *lock(&self.files);
        let mut pending = lock(&self.pending);
        let (admin, waiting): (Vec<_>, Vec<_>) = std::mem::take(&mut pending.admin).into_iter().unzip();
        let is_due = pending.access_due_ms.take_if(|due_ms| *due_ms <= now_ms).is_some();
        let access = if is_due { std::mem::take(&mut pending.access) } else { Aggregates::default() };
        let uses = if is_due { std::mem::take(&mut pending.uses) } else { Vec::new() };
        drop(pending);
        self.metrics.audit_dropped_lines.inc_by(files.admin.append(&admin));
        drop(waiting);
        self.metrics.audit_dropped_lines.inc_by(files.access.append(&access.into_lines(self.node_id)));
        let lines = hour.advance(self.node_id, uses, (now_ms < u64::MAX).then(wall_ms));
        self.metrics.audit_dropped_lines.inc_by(files.records.append(&lines));
    }
}
