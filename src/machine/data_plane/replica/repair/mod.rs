//! Repairs damaged replicas. No step lowers the number of readable copies of a committed batch.
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | `Repairer`: which replicas are repaired now, and when the files of a repair are removed |
//! | `attempt` | the repair of one replica: patches, and otherwise the verification that precedes a truncation |
//! | `donor` | reads records for the repairs of other brokers |
//! | `context`, `job` | what these can reach; their blocking work |

mod attempt;
mod context;
mod donor;
mod job;

pub(crate) use context::Context;
pub use job::{RepairJob, RepairOutput};

use super::{Host, ReplicaView};
use crate::data_plane::call::repair::RepairCall;
use attempt::Repair;
use donor::Donor;
use job::{Done, Work};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{PartitionIx, VolumeIx};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The most replicas of a shard that are repaired at once. The others wait.
const ACTIVE_MAX: usize = 4;

/// For the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairEvent {
    /// Batches of this size were replaced.
    Patched { offset: i64, bytes: u64 },
    /// No running replica can read the first of these offsets. This replica can continue after the last.
    NoCopy(Range<i64>),
    /// The log will be copied again from this offset on.
    Verified { offset: i64, node: i32 },
    /// The cause for which a step has failed. The repair is tried again later.
    Blocked(String),
}

/// Whether a log has known damage that no repair has removed yet.
pub(crate) fn is_damaged<H: Host>(replicas: ReplicaView<'_, H>, ix: PartitionIx) -> bool {
    replicas.table.get(ix).is_some_and(|partition| replicas.logs.is_corrupt(partition))
}

/// # Contract
/// [`ShardMachine`](crate::shard::ShardMachine) gives it ticks, calls, and the output of each [`Effect::Repair`](super::Effect::Repair).
#[derive(Default)]
pub(crate) struct Repairer {
    /// One for each replica with known damage, or with a job in progress.
    repairs: BTreeMap<PartitionIx, Repair>,
    donor: Donor,
    /// The partitions that may have files of a repair. `None` until the volumes are being listed.
    with_files: Option<BTreeSet<(VolumeIx, PartitionKey)>>,
}

impl Repairer {
    pub fn tick<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let with_files = self.with_files.get_or_insert_with(|| {
            cx.store().volumes().for_each(|volume| cx.start(volume, Work::List));
            BTreeSet::new()
        });
        for (ix, key) in cx.damaged() {
            self.repairs.entry(ix).or_insert_with(|| Repair::new(ix, key));
            with_files.insert((cx.store().volume_of(ix), key));
        }
        self.advance(cx);
        self.remove_files(cx);
    }

    pub fn on_call<H: Host>(&mut self, cx: &mut Context<'_, H>, call: RepairCall) {
        match call {
            RepairCall::Request(request) => self.donor.on_request(cx, request),
            RepairCall::Response(request, response) => {
                if let Some(repair) = self.repairs.values_mut().find(|repair| repair.awaits(&request)) {
                    repair.on_response(response);
                    self.advance(cx);
                }
            }
        }
    }

    pub fn on_job<H: Host>(&mut self, cx: &mut Context<'_, H>, RepairOutput(done): RepairOutput) {
        match done {
            Done::Attempt(ix, result) => {
                self.repairs.get_mut(&ix).expect("a repair outlives its job").on_job(result);
                self.advance(cx);
            }
            Done::Read(request, output) => self.donor.on_read(cx, request, *output),
            Done::Listed(found) => self.with_files.get_or_insert_default().extend(found),
        }
    }

    fn advance<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let mut active = self.repairs.values().filter(|repair| repair.is_active()).count();
        self.repairs.retain(|_, repair| {
            active -= usize::from(repair.is_active());
            let continues = repair.advance(cx, active < ACTIVE_MAX);
            active += usize::from(continues && repair.is_active());
            continues
        });
    }

    /// Truncated segments may be the last copy until their replica is back in the ISR.
    fn remove_files<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let Some(with_files) = self.with_files.as_mut().filter(|all| !all.is_empty()) else { return };
        with_files.retain(|&(volume, key)| {
            let is_repairing = cx.find(&key).is_some_and(|ix| self.repairs.contains_key(&ix));
            let is_over = !is_repairing && cx.is_whole_or_gone(&key);
            if is_over {
                cx.start(volume, Work::Remove(key));
            }
            !is_over && !cx.is_on_other_shard(&key)
        });
    }
}
