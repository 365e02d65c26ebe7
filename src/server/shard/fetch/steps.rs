//! Carries out the steps of a [`FetchMachine`].

use super::read::Round;
use super::{Fetch, TopicKey};
use crate::clock::monotonic_ms;
use crate::runtime::task;
use crate::shard::memory::Held;
use crate::shard::{queries, quotas};
use ringlog_machine::base::budget::Class;
use ringlog_machine::base::latency::Stage;
use ringlog_machine::data_plane::fetch::{Fetch as FetchMachine, Request, Status, Step};
use ringlog_machine::data_plane::fetch_session::{FetchPartition, Plan};
use ringlog_machine::data_plane::replica::{PartitionFetch, PartitionRead, ResumedReads};

/// The partitions that a request reads.
pub(super) enum Partitions<'a> {
    /// Partitions that change are added to the plan.
    Session(&'a mut Plan<TopicKey>),
    Export(&'a [FetchPartition<TopicKey>]),
}

/// The contents of a response.
pub(super) struct Outcome {
    /// The partitions that were read.
    pub parts: Vec<PartitionFetch>,
    /// The results of all partitions.
    pub reads: Vec<PartitionRead>,
    pub held: Option<Held>,
    pub files: Option<FilesRead>,
}

/// A response's reads of files.
#[derive(Clone, Copy, Default)]
pub(super) struct FilesRead {
    /// The time spent waiting for them.
    pub reading_ms: u64,
    /// The rate of appends on the busiest of their drives.
    pub appended_bytes_per_s: u64,
}

impl Fetch {
    #[inline]
    fn status(&self) -> Status {
        let (shard, conn) = (&self.shard, &self.conn);
        Status {
            now_ms: monotonic_ms(),
            is_closed: conn.is_closed(),
            must_respond: shard.memory.is_held_up_by(conn) || conn.is_session_expired(shard.timing.now_ms()),
            quota_bytes: quotas::fetch_bytes_max(shard, conn),
            free_bytes: shard.memory.budget().free_for_responses(),
            equal_bytes: shard.memory.budget().equal_response_share(),
        }
    }

    pub(super) async fn read(
        &self,
        request: Request,
        resumed: Option<ResumedReads>,
        mut partitions: Partitions<'_>,
    ) -> Outcome {
        let (mut machine, mut step) = FetchMachine::start(request, resumed, self.status());
        let (mut parts, mut shards, mut carried) = (Vec::new(), Vec::new(), None);
        let (mut held, mut files, mut has_planned): (Option<Held>, Option<FilesRead>, bool) =
            (None, None, false);
        loop {
            held.take_if(|_| machine.memory() == 0);
            held.iter_mut().for_each(|held| held.shrink(machine.memory()));
            step = match step {
                Step::Plan { max_bytes, reads_all } => {
                    if std::mem::replace(&mut has_planned, true) {
                        task::yield_if_needed().await;
                    }
                    let plan = match &mut partitions {
                        Partitions::Session(plan) => {
                            self.subscriber.borrow_mut().refresh(self, plan, reads_all, &mut carried);
                            &plan.partitions[..]
                        }
                        Partitions::Export(plan) => {
                            self.subscriber.borrow_mut().take_changed(&mut None);
                            carried = None;
                            *plan
                        }
                    };
                    let reads;
                    Round { parts, shards, reads } =
                        self.plan_reads(&machine, plan, max_bytes, carried.take()).await;
                    machine.on_planned(self.status(), reads)
                }
                Step::Confirm => {
                    let is_current = queries::confirm_leadership(&self.shard).await.is_ok();
                    machine.on_confirmed(self.status(), is_current)
                }
                Step::Wait { max_bytes, deadline_ms } => {
                    self.mark(Stage::Read);
                    (carried, has_planned) = (self.wait_for_records(max_bytes, deadline_ms).await, false);
                    self.mark(Stage::Wait);
                    machine.on_woken(self.status())
                }
                Step::Reserve { bytes } => {
                    held = Some(match self.shard.memory.acquire(Class::Responses, bytes) {
                        Ok(held) => held,
                        Err(queued) => {
                            machine.on_queued();
                            self.shard.memory.granted(queued).await
                        }
                    });
                    machine.on_reserved(self.status())
                }
                Step::ReadFiles { deadline_ms } => {
                    // A backup takes an empty response for a fault of the leader.
                    let deadline_ms = matches!(partitions, Partitions::Session(_)).then_some(deadline_ms);
                    let (began_ms, files) = (monotonic_ms(), files.get_or_insert_default());
                    for file in machine.reads_mut().iter().filter_map(|read| read.from_file.as_ref()) {
                        let meter = &self.shard.shared.data_dirs[file.segment.location.volume()].device.meter;
                        files.appended_bytes_per_s =
                            files.appended_bytes_per_s.max(meter.appended_bytes_per_s());
                    }
                    self.read_files(machine.reads_mut(), deadline_ms).await;
                    let status = self.status();
                    files.reading_ms += status.now_ms - began_ms;
                    machine.on_files_read(status)
                }
                Step::LoadAborted => {
                    let is_complete = self.load_aborted(&parts, machine.reads_mut()).await;
                    machine.on_aborted_loaded(self.status(), is_complete)
                }
                Step::Respond => {
                    let reads = machine.into_reads();
                    if matches!(partitions, Partitions::Session(_)) {
                        self.remember_starved_shard(&shards, &reads);
                    }
                    return Outcome { parts, reads, held, files };
                }
            };
        }
    }
}
