//! A shard's machines for tiered storage. Their I/O is [`Effect::Archive`], and proposals that change a pointer.
//!
//! | file | what it does |
//! |---|---|
//! | `job`, `options` | the blocking work; sizes and intervals |
//! | `upload`, `pace` | copies a leader's stable records to the archive; spreads that work over time |
//! | `retention`, `collect` | advances the log start; deletes what no pointer references |
//! | `read` | serves archived offsets |
//! | `epochs` | finds where an archived leader epoch ends |
//! | `confirm` | checks the store before a replica gives up archived records |
//! | `ownership` | renews the cluster's claim, without which nothing is uploaded or deleted |
//! | `adopt` | updates pointers from the store when the metadata are an old copy |
//! | `inspect`, `rebuild` | for jobs: what the store has; the objects of a damaged manifest |
//! | `status` | lag and errors, for metrics and commands |

mod adopt;
pub(super) mod collect;
mod confirm;
mod epochs;
mod inspect;
mod job;
mod options;
mod ownership;
mod pace;
pub(super) mod read;
mod rebuild;
pub(super) mod retention;
mod status;
pub(super) mod upload;

pub use job::{ArchiveJob, ArchiveOutput, LogReader};
pub use options::{ArchiveOptions, ArchiveRates};
pub use pace::UploadPace;
pub use read::{ArchiveSearch, BlockSearch, ReadTotals, SearchStep};
pub use upload::{UploadStatus, UploadTotals, Uploads};

use super::cleaner::leases::Leases;
use super::effect::Outbox;
use super::logs::Logs;
use super::metadata::Metadata;
use super::proposals::Proposals;
use super::{Effect, Host, LogEvent, Partition, PartitionTable};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::metadata::Image;
use crate::control_plane::peer::backoff::Backoff;
use crate::tiered::archive::pointer::{ArchiveChange, Pointer};
use crate::tiered::objects::IdSource;
use adopt::Adoptions;
use collect::Collector;
use confirm::Confirmations;
use epochs::EpochLookups;
use job::Output;
use ownership::Ownership;
use read::Reads;
use retention::Retention;
use ringlog_storage::store::PartitionIx;
use siphasher::sip::SipHasher13;
use std::hash::{Hash, Hasher};

/// The rest of the manager, as the machines use it.
pub(super) struct Context<'a, H: Host> {
    pub now: Time,
    pub host: &'a H,
    pub options: ArchiveOptions,
    pub metadata: &'a Metadata,
    pub table: &'a PartitionTable,
    pub leases: &'a Leases,
    pub logs: &'a mut Logs<H::Buffer>,
    pub proposals: &'a mut Proposals<H>,
    pub out: &'a mut Outbox<H>,
    /// The partitions whose readers the manager wakes after this input.
    pub woken: Vec<PartitionIx>,
    /// The elected replicas that may be able to lead after it.
    pub released: Vec<PartitionIx>,
    /// The partitions whose archives a job has found damaged.
    pub damaged: Vec<PartitionIx>,
    /// Whether this copy of the cluster may upload and delete.
    pub is_owner: bool,
}

impl<H: Host> Context<'_, H> {
    /// Starts a job, and returns the id of its result.
    pub fn start(&mut self, job: ArchiveJob) -> u64 {
        self.out.start_archive_job(job)
    }

    /// Records a failure, and returns the time of the next attempt.
    pub fn retry_at(&self, backoff: &mut Backoff) -> u64 {
        self.now.ms() + backoff.next(self.now.monotonic_ns).min(self.options.backoff_ms_max)
    }

    /// Ids that no other shard or process issues, and no call with another `salt`.
    pub fn id_source(&self, salt: impl Hash) -> IdSource {
        let (identity, mut hasher) = (&self.metadata.identity, SipHasher13::new());
        (identity.incarnation, identity.shard, salt).hash(&mut hasher);
        IdSource::new(hasher.finish())
    }

    /// Logs a warning about a partition's archive.
    pub fn warn(&mut self, partition: &Partition, message: String) {
        let (topic, partition) = (partition.topic.clone(), partition.key.partition);
        self.out.push(Effect::Log(LogEvent::Archive { topic, partition, message }));
    }
}

pub(super) struct Archive {
    pub options: ArchiveOptions,
    pub uploads: Uploads,
    pub retention: Retention,
    pub collector: Collector,
    pub reads: Reads,
    pub epochs: EpochLookups,
    pub confirmations: Confirmations,
    pub ownership: Ownership,
    adoptions: Adoptions,
}

impl Archive {
    pub fn new(options: ArchiveOptions) -> Archive {
        Archive {
            options,
            uploads: Uploads::default(),
            retention: Retention::default(),
            collector: Collector::default(),
            reads: Reads::new(&options),
            epochs: EpochLookups::default(),
            confirmations: Confirmations::default(),
            ownership: Ownership::default(),
            adoptions: Adoptions::default(),
        }
    }

    /// Whether an elected replica waits until its pointer was compared with the store.
    pub fn holds_back(&mut self, now: Time, image: &Image, ix: PartitionIx, pointer: &Pointer) -> bool {
        pointer.is_unconfirmed || self.adoptions.holds_back(now, image, ix, self.ownership.is_checked())
    }

    pub fn on_proposal<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        change: ArchiveChange,
        result: Result<(), ErrorCode>,
    ) {
        self.uploads.on_proposal(cx, change, result);
        self.ownership.on_proposal(cx, change);
        self.adoptions.on_proposal(cx, change);
    }

    /// A partition's role, settings or pointer may have changed, or it was closed.
    pub fn on_partition<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx) {
        self.uploads.on_partition(cx, ix);
        self.retention.on_partition(cx, ix);
        self.collector.on_partition(cx, ix);
        self.reads.on_partition(cx, ix);
        self.adoptions.on_partition(cx, ix);
        self.confirmations.on_partition(cx, ix);
    }

    pub fn on_job<H: Host>(&mut self, cx: &mut Context<'_, H>, id: u64, output: ArchiveOutput) {
        match output.0 {
            Output::Upload(output) => self.uploads.on_job(cx, id, output),
            Output::Retention(output) => self.retention.on_job(cx, id, output),
            Output::Collect(output) => self.collector.on_job(cx, id, output),
            Output::Read(output) => self.reads.on_job(cx, id, output),
            Output::Adopt(result) => self.adoptions.on_job(cx, id, result),
            Output::Epoch(result) => self.epochs.on_job(cx, id, result),
            Output::Claim(result) => self.ownership.on_job(cx, result),
            Output::Confirm(output) => {
                if let Some((ix, end)) = self.confirmations.on_job(cx, id, output) {
                    self.retention.on_confirmed(cx, ix, end);
                }
            }
        }
        for ix in std::mem::take(&mut cx.damaged) {
            self.uploads.request_repair(ix);
        }
    }

    pub fn tick<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        self.ownership.tick(cx);
        cx.is_owner = self.ownership.is_held(cx.now);
        self.uploads.tick(cx);
        self.retention.tick(cx, &mut self.collector, &mut self.confirmations);
        self.confirmations.tick(cx);
        self.collector.tick(cx);
        self.reads.tick(cx);
        self.adoptions.tick(cx, self.ownership.is_checked());
    }

    #[inline]
    pub fn next_deadline(&self) -> Option<u64> {
        [self.uploads.next_deadline(), self.reads.next_deadline()].into_iter().flatten().min()
    }

    pub fn check(&self) {
        self.uploads.check();
        self.collector.check();
        self.reads.check();
    }
}
