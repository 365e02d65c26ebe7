//! Runs a [`Scan`] on its partition's shard. The shard only plans: the jobs run on the [search threads](crate::search).

use super::watch;
use super::{Shard, file_reads, key_index};
use crate::clock::monotonic_ns;
use crate::device::with_class;
use crate::host::workers::Pool;
use crate::node::DataDir;
use crate::runtime::blocking::blocking_in_pool;
use crate::runtime::signal::Signal;
use crate::search::{Deadline, Slot};
use futures_lite::future::{or, zip};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::search::{
    Buffers, Conditions, Limits, Matcher, REQUEST_MS_MAX, Request, Response, Round, Scan, Status,
};
use ringlog_storage::PartitionKey;
use ringlog_storage::background::Class;
use ringlog_storage::store::VolumeIx;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Reads end this long before the deadline, so that what they have returned is still examined.
const DRAIN_NS: u64 = 40_000_000;
/// How often a search that waits for the archive checks its deadline.
const LOAD_CHECK_MS: u64 = 20;

/// A request whose turn has come.
pub(super) struct Search {
    pub request: Request,
    /// See [`Scan::new`].
    pub matcher: Option<Arc<Matcher>>,
    /// See [`Limits::request_bytes`].
    pub request_bytes: u64,
    pub deadline: Arc<Deadline>,
}

/// Returns the result, and the bytes read.
pub(super) async fn run(shard: &Shard, search: Search, slot: &mut Slot) -> (Result<Response, ApiError>, u64) {
    let ix = shard.replicas().table().find(&search.request.key()).map(|partition| partition.ix);
    let (volume, local_start) = match ix {
        Ok(ix) => (shard.store().volume_of(ix), shard.store().start_offset(ix)),
        Err(code) => return (Err(ApiError::bare(code)), 0),
    };
    let is_hung = || shard.shared.data_dirs[volume].state().has_hung_read;
    if is_hung() {
        return (
            Err(ApiError::new(ErrorCode::KAFKA_STORAGE_ERROR, "the partition's drive does not respond")),
            0,
        );
    }
    let scan = run_scan(shard, search, (volume, local_start), std::mem::take(&mut slot.memory().buffers));
    // Searches of other drives need the slot.
    let release = async {
        shard.timers.until(is_hung).await;
        slot.release();
        std::future::pending().await
    };
    let (result, bytes_read, buffers) = or(scan, release).await;
    slot.memory().buffers = buffers;
    (result, bytes_read)
}

/// `local_start` is the first offset on the volume. Also returns the bytes read, and the buffers.
async fn run_scan(
    shard: &Shard,
    Search { request, matcher, request_bytes, deadline }: Search,
    (volume, local_start): (VolumeIx, i64),
    buffers: Buffers,
) -> (Result<Response, ApiError>, u64, Buffers) {
    let (searches, key) = (&shard.shared.searches, request.key());
    let is_remote = request.remote;
    // Index files below the local start would be deleted at once.
    let is_local = !is_remote || request.offsets.start >= local_start;
    let uses_index =
        is_local && (matcher.is_none() || request.conditions.key.is_some()) && request.has_valid_offsets();
    let session = uses_index.then(|| key_index::begin(shard, &key, request.offsets.clone())).flatten();
    let volume = session.as_ref().map_or(volume, |session| session.scope.volume);
    let limits = Limits { request_bytes, ..searches.capacity.limits };
    let mut scan = Scan::new(request, matcher, session, limits, buffers);
    loop {
        let status = deadline.status(monotonic_ns() + DRAIN_NS);
        if is_remote && await_archive(shard, &key, &mut scan, status).await {
            continue;
        }
        let is_busy = file_reads::is_partition_busy(shard, &key);
        let Some(round) = scan.next_round(shard.replicas().view(), status, is_busy) else {
            break;
        };
        let (round, before) = (run_round(shard, volume, round, &deadline).await, scan.bytes_read());
        scan.complete(shard.replicas().view(), round);
        shard.counters().search_bytes.add(scan.bytes_read() - before);
    }
    let (result, bytes_read) = (scan.take_response(shard.replicas().view()), scan.bytes_read());
    let close = move |dir: &DataDir| scan.close(&*dir.disk, &mut deadline.pause(&dir.device));
    let (session, buffers) = run_job(shard, &searches.readers, volume, close).await;
    if let Some(session) = session {
        key_index::end(shard, session);
    }
    (result, bytes_read, buffers)
}

/// Returns whether it has waited.
async fn await_archive(shard: &Shard, key: &PartitionKey, scan: &mut Scan, status: Status) -> bool {
    let now = shard.timing.read_time();
    let Some(seen) = scan.read_archive(now, &mut shard.input().replicas, status) else { return false };
    let signal = Rc::new(Signal::default());
    watch::watch(shard, key, seen, false, Rc::downgrade(&signal));
    shard.timers.set_at(now.ms() + LOAD_CHECK_MS, &signal);
    signal.wait().await;
    true
}

async fn run_round(shard: &Shard, index_volume: VolumeIx, round: Round, deadline: &Arc<Deadline>) -> Round {
    let (searches, deadline) = (&shard.shared.searches, Arc::clone(deadline));
    let Round { read, examiner } = round;
    let read = async {
        let mut read = read?;
        run_job(shard, &searches.readers, read.volume, move |dir| {
            read.run(&dir.segments, &*dir.disk);
            Some(read)
        })
        .await
    };
    let examiner = async {
        let mut examiner = examiner?;
        let pool = if examiner.has_batches() { &searches.workers } else { &searches.readers };
        run_job(shard, pool, index_volume, move |dir| {
            examiner.run(&*dir.disk, &mut deadline.pause(&dir.device));
            Some(examiner)
        })
        .await
    };
    let (read, examiner) = zip(read, examiner).await;
    Round { read, examiner }
}

async fn run_job<T: Send + 'static>(
    shard: &Shard,
    pool: &Pool,
    volume: VolumeIx,
    job: impl FnOnce(&DataDir) -> T + Send + 'static,
) -> T {
    let node = Arc::clone(&shard.shared);
    let result =
        blocking_in_pool(pool, move || with_class(Class::Search, || job(&node.data_dirs[volume]))).await;
    shard.pulse().beat();
    result
}

/// Indexes these offsets of a replica. It takes turns with the clients, like one more principal.
pub(super) async fn extend_index(shard: &Rc<Shard>, key: PartitionKey, mut offsets: Range<i64>) {
    let node = &shard.shared;
    while node.searches.is_enabled()
        && !offsets.is_empty()
        && !node.lifecycle.is_stopping.load(Ordering::Relaxed)
    {
        let mut slot = node.searches.slot("").await;
        let request = Request {
            topic: key.topic,
            partition: key.partition,
            offsets: offsets.clone(),
            last_epoch: -1,
            read_committed: false,
            conditions: Conditions::default(),
            remote: false,
            matches_max: None,
        };
        let search = Search {
            request,
            matcher: None,
            request_bytes: u64::MAX,
            deadline: Deadline::after(REQUEST_MS_MAX),
        };
        let (Ok(response), _) = run(shard, search, &mut slot).await else { return };
        offsets.start = response.next_offset;
    }
}
