//! Reads records for the repairs of other brokers, whatever this replica's role is. The receiver checks that they fit its log.

use super::Context;
use super::job::Work;
use crate::data_plane::call::repair::{Purpose, RepairCall, Request, Response};
use crate::data_plane::replica::Host;
use crate::data_plane::replica::scrub::{READ_BYTES, ScrubJob, ScrubOutput};
use bytes::Bytes;
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::disk::is_damage;
use ringlog_storage::read_plan::ReadPlan;

/// The most reads in progress. Further requests are dropped, and their senders retry.
const READS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Donor {
    reads: Vec<Request>,
}

impl Donor {
    pub fn on_request<H: Host>(&mut self, cx: &mut Context<'_, H>, request: Request) {
        if self.reads.len() >= READS_MAX || self.reads.contains(&request) {
            return;
        }
        match plan(cx, &request) {
            Ok(job) => {
                self.reads.push(request);
                cx.start(job.volume(), Work::Read(request, Box::new(job)));
            }
            Err(response) => cx.send(RepairCall::Response(request, response)),
        }
    }

    pub fn on_read<H: Host>(&mut self, cx: &mut Context<'_, H>, request: Request, output: ScrubOutput) {
        self.reads.retain(|other| *other != request);
        let ScrubOutput { job, end, result } = output;
        if cx.find(&request.key()) != Some(job.ix) || !job.is_current(cx.store()) {
            return self.on_request(cx, request);
        }
        let response = match result {
            Ok(_) if request.purpose == Purpose::Verify => Response::Verified(end),
            Ok(records) => Response::Batches(Bytes::from_owner(records)),
            Err(error) => {
                // Known damage must not count as met: two damaged replicas would hand the leadership back and forth.
                if is_damage(&error) && !cx.damaged_offsets(job.ix).contains(&job.offset) {
                    cx.add_damage(job.ix, job.offset);
                }
                Response::Unavailable
            }
        };
        cx.send(RepairCall::Response(request, response));
    }
}

/// The read for a request, or else its response.
fn plan<H: Host>(cx: &mut Context<'_, H>, request: &Request) -> Result<ScrubJob, Response> {
    let (ix, store) = (cx.find(&request.key()), cx.store());
    let ix = ix.filter(|ix| !store.is_truncating(*ix)).ok_or(Response::Unavailable)?;
    let Purpose::Fetch { max_bytes } = request.purpose else {
        // Records below the log start are deleted or archived.
        let offset = request.offset.max(store.start_offset(ix));
        return ScrubJob::plan(store, ix, offset).ok_or(Response::Verified(i64::MAX));
    };
    if request.offset >= store.end_offset(ix) {
        return Err(Response::Batches(Bytes::new()));
    }
    let max_bytes = max_bytes.min(READ_BYTES as u64) as usize;
    if let ReadPlan::Tail(read) = store.plan_read(ix, request.offset, store.end_offset(ix), max_bytes) {
        let slices: Vec<&[u8]> = read.slices.iter().map(ChunkSlice::as_bytes).collect();
        return Err(Response::Batches(slices.concat().into()));
    }
    ScrubJob::plan(store, ix, request.offset)
        .map(|job| job.only_records(max_bytes))
        .ok_or(Response::Unavailable)
}
