//! Runs the jobs of tiered storage, and starts the checks of its store.

use super::Shard;
use super::upload_reads::Logs;
use crate::remote::pace::SharedPace;
use crate::remote::{self, CHECK_TIMEOUT_MS};
use crate::runtime::blocking::blocking;
use crate::runtime::perturb::{Step, pause};
use ringlog_machine::data_plane::replica::TICK_INTERVAL_MS_MAX;
use ringlog_machine::data_plane::replica::archive::ArchiveJob;
use ringlog_platform::objects::Pace;
use ringlog_storage::background::Debt;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// The shortest time between two checks.
const CHECK_POLL_MS: u64 = TICK_INTERVAL_MS_MAX;

/// How fast the shard's uploads run.
#[derive(Default)]
pub(super) struct UploadLoad {
    /// The debts and ids of the running jobs.
    debts: RefCell<BTreeSet<(Debt, u64)>>,
    pace: SharedPace,
}

impl UploadLoad {
    pub fn debt(&self) -> Debt {
        self.debts.borrow().last().map_or(Debt::NONE, |(debt, _)| *debt)
    }
}

pub(super) async fn run_job(shard: Rc<Shard>, id: u64, job: Box<ArchiveJob>) {
    let debt = if let ArchiveJob::Upload(upload) = &*job { upload.debt } else { Debt::NONE };
    let counters = Arc::clone(&shard.shared.counters[shard.id]);
    let pace = shard.file_reads.uploads.pace.for_job(counters, shard.shared.data_dirs.devices(), debt);
    let mut logs = Logs::new(&shard.shared.data_dirs, Pace::clone(&pace));
    shard.file_reads.uploads.debts.borrow_mut().insert((debt, id));
    let output = match &shard.shared.remote {
        Some(remote) => remote.submit(job, logs, pace).await.expect("a job does not panic"),
        None => blocking(move || remote::refuse(*job, &mut logs)).await,
    };
    shard.file_reads.uploads.debts.borrow_mut().remove(&(debt, id));
    pause(Step::Job).await;
    // A result could start further work, which would delay the final checkpoint.
    if !shard.clients.is_stopping.get() {
        shard.pulse().beat();
        shard.input().replicas.on_archive_job(shard.timing.read_time(), id, output);
    }
}

/// Runs on the first shard until it stops.
pub(super) async fn check_store(shard: Rc<Shard>) {
    let Some(remote) = shard.shared.remote.as_ref().filter(|_| shard.id == 0) else { return };
    while !shard.clients.is_stopping.get() {
        let marker = shard.image().archives().marker();
        if let Some(mut check) = remote.start_check(marker)
            && shard.timers.within(CHECK_TIMEOUT_MS, &mut check).await.is_err()
        {
            remote.on_check_overdue();
            check.await.expect("a check does not panic");
        }
        shard.timers.sleep(CHECK_POLL_MS).await;
    }
}
