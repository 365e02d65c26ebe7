//! Runs requests as a shard does, and compares their results with a consumer's.

use super::World;
use super::broker::KEY;
use super::records::{self, Consumed, consume, holds};
use ringlog_machine::data_plane::search::{
    Buffers, Conditions, GapCause, Limits, Matcher, Request, Response, Scan, Status,
};
use std::ops::Range;
use std::sync::Arc;

pub const MISSED_RECORD: &str = "a search misses no record";
pub const UNREPORTED_BATCH: &str = "an undecodable batch is a gap";

fn request(offsets: Range<i64>, read_committed: bool, conditions: Conditions) -> Request {
    Request {
        topic: KEY.topic,
        partition: 0,
        offsets,
        last_epoch: -1,
        read_committed,
        conditions,
        matches_max: None,
        remote: false,
    }
}

pub(super) fn extend(world: &mut World<'_>, offsets: Range<i64>) {
    let response = search(world, request(offsets, false, Conditions::default()), None);
    assert!(response.matches.is_empty(), "an extension matches nothing");
    world.counts.note("extensions");
}

pub(super) fn search_and_compare(world: &mut World<'_>) {
    let World { rng, broker, .. } = world;
    let (replicas, read_committed) = (&broker.replicas, rng.percent(40));
    let partition = replicas.table().find(&KEY).expect("the partition is open");
    let mut end = if read_committed {
        replicas.view().last_stable_offset(partition)
    } else {
        replicas.view().high_watermark(partition)
    };
    let mut start = broker.offsets().start.min(end);
    if rng.percent(35) {
        start = rng.between(0, end as u64) as i64;
        end = rng.between(start as u64, end as u64) as i64;
    }
    let conditions = records::conditions(rng, broker.now.wall_ms);
    let matcher = Arc::new(Matcher::new(&conditions).expect("valid conditions"));
    let request = request(start..end, read_committed, conditions);

    let before = consume(broker, start..end, read_committed);
    let changes = world.counts.get("changes during a request");
    let found = search(world, request.clone(), Some(&matcher));
    let has_changed = world.counts.get("changes during a request") > changes;
    let after = has_changed.then(|| consume(&world.broker, start..end, read_committed));
    compare(&request, &found, [&before, after.as_ref().unwrap_or(&before)], world.broker.offsets().start);
    world.counts.add("matches", found.matches.len() as u64);
    world.counts.add("aborted batches", before.aborted_batches);
    world.counts.add("undecodable batches", before.undecodable.len() as u64);
    if request.conditions.since_ms.is_none() {
        world.counts.add("offsets excluded", found.stats.offsets_excluded);
    }
}

/// Compaction and retention may have removed records between `before` and `after`. Otherwise this is an equality.
fn compare(request: &Request, found: &Response, [before, after]: [&Consumed; 2], log_start: i64) {
    let (conditions, gaps) = (&request.conditions, &found.gaps);
    assert!(found.matches.is_sorted_by(|a, b| a.offset < b.offset), "matches are in order");
    for record in &found.matches {
        assert!(
            before.records.contains(record) && holds(conditions, record),
            "wrong match: {record:?} {request:?}"
        );
    }
    for record in after.records.iter().filter(|record| holds(conditions, record)) {
        assert!(found.matches.contains(record), "{MISSED_RECORD}: {} {request:?} {gaps:?}", record.offset);
    }
    for batch in after.undecodable.iter().filter(|batch| Some(batch.max_timestamp) >= conditions.since_ms) {
        let offset = batch.last_offset().min(request.offsets.end - 1);
        assert!(
            gaps.iter().any(|gap| gap.offsets.contains(&offset)),
            "{UNREPORTED_BATCH}: {offset} {request:?}"
        );
    }
    for gap in gaps {
        let has_cause = match gap.cause {
            GapCause::Deleted => gap.offsets.end <= log_start,
            // It includes a hole before the batch, and the request may end there.
            GapCause::Undecodable => after.records.iter().all(|record| !gap.offsets.contains(&record.offset)),
            _ => false,
        };
        assert!(has_cause, "needless gap: {gap:?} {request:?}");
    }
}

/// Sends requests until the range is done, and joins their responses.
fn search(world: &mut World<'_>, mut request: Request, matcher: Option<&Arc<Matcher>>) -> Response {
    let (mut all, mut buffers) = (Response::default(), Buffers::default());
    while !request.offsets.is_empty() {
        request.matches_max = world.rng.percent(20).then(|| world.rng.between(1, 4) as u32);
        let Some(response) = serve(world, &request, matcher, &mut buffers) else { continue };
        let Range { start, end } = request.offsets;
        assert!((start + 1..=end).contains(&response.next_offset), "a request advances within its range");
        (request.offsets.start, request.last_epoch) = (response.next_offset, response.last_epoch);
        all.matches.extend(response.matches);
        all.gaps.extend(response.gaps);
        all.stats += response.stats;
    }
    all
}

/// `None` if the request is cancelled.
fn serve(
    world: &mut World<'_>,
    request: &Request,
    matcher: Option<&Arc<Matcher>>,
    buffers: &mut Buffers,
) -> Option<Response> {
    let World { rng, broker, .. } = world;
    let random = u128::from(rng.next()).to_le_bytes();
    let uses_index = matcher.is_none() || request.conditions.key.is_some();
    let session = uses_index
        .then(|| broker.replicas.key_index().begin(&KEY, request.offsets.clone(), random))
        .flatten();
    let index_disk = broker.directory().disk.clone();
    let limits = Limits {
        read_bytes: rng.pick(&[100, 2_000, 16 << 10]),
        batch_bytes: 8 << 20,
        request_bytes: rng.pick(&[3_000, u64::MAX, u64::MAX]),
    };
    let ending = if rng.percent(10) { Status::Cancelled } else { Status::Late };
    let mut steps = if rng.percent(50) { rng.below(60) } else { u64::MAX };
    let mut status = || {
        steps = steps.saturating_sub(1);
        if steps > 0 { Status::Running } else { ending }
    };
    let mut scan = Scan::new(request.clone(), matcher.cloned(), session, limits, std::mem::take(buffers));
    while let Some(mut round) = scan.next_round(world.broker.replicas.view(), status(), false) {
        sometimes_disturb(world);
        if let Some(read) = &mut round.read {
            let directory = &world.broker.directories[read.volume.index()];
            read.run(&directory.segments, &directory.disk);
        }
        if let Some(examiner) = &mut round.examiner {
            examiner.run(&index_disk, &mut status);
        }
        sometimes_disturb(world);
        scan.complete(world.broker.replicas.view(), round);
    }
    let response = scan.take_response(world.broker.replicas.view());
    index_disk.set_full(world.rng.percent(3));
    let session;
    (session, *buffers) = scan.close(&index_disk, &mut status);
    index_disk.set_full(false);
    match session {
        Some(session) if world.rng.percent(75) => world.end_session(session),
        late => world.late.extend(late),
    }
    (status() != Status::Cancelled).then(|| response.unwrap_or_else(|error| panic!("{error:?} {request:?}")))
}

fn sometimes_disturb(world: &mut World<'_>) {
    if world.rng.below(150) == 0 {
        world.counts.note("changes during a request");
        world.disturb();
    }
}
