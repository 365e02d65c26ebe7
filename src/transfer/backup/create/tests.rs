//! The machine against a scripted broker. The simulator runs it against real ones.

use super::*;
use crate::backup::catalog::tests::Host;
use crate::backup::catalog::{Partition, commit_name};
use crate::contract::{CallError, Reply};
use ringlog_machine::base::topics::{OFFSETS_TOPIC, TRANSACTION_TOPIC};
use ringlog_machine::data_plane::export::{
    Action, Export, Exported, HoldStamp, Leader, LogState, Metadata, Response, TopicMetadata,
};
use ringlog_machine::tiered::objects::{Step, StoreRequest, Walk, check_batches, read_object};
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use uuid::Uuid;

const BATCH_BYTES: u64 = 1_070;

/// Only topic `t` has records, one per batch.
struct World {
    host: Host,
    options: Options,
    metadata: Metadata,
    log: LogState,
    hold: u64,
    /// The byte that all values consist of.
    fill: u8,
    /// The requests of the last run.
    trace: Vec<&'static str>,
    /// The most record bytes that were read but not yet stored.
    peak_bytes: u64,
}

impl World {
    fn new(end: i64) -> World {
        let topic = |(id, name): (u128, &str)| TopicMetadata {
            name: name.to_owned(),
            id: Uuid::from_u128(id),
            partitions: vec![Leader { node: Some(1), epoch: 1 }],
            ..TopicMetadata::default()
        };
        let topics = (0..).zip(["t", OFFSETS_TOPIC, TRANSACTION_TOPIC]).map(topic).collect();
        let limits =
            Limits { memory_bytes: 32_000, object_bytes: 8_000, request_bytes: 4_000, ..Limits::default() };
        let mut world = World {
            host: Host::new(),
            options: Options { limits, ..Options::default() },
            metadata: Metadata { cluster_id: "c".to_owned(), topics, ..Metadata::default() },
            log: LogState::default(),
            hold: 0,
            fill: 0,
            trace: Vec::new(),
            peak_bytes: 0,
        };
        world.grow(end);
        world
    }

    fn grow(&mut self, end: i64) {
        self.log = LogState {
            high_watermark: end,
            last_stable_offset: end,
            bytes: end as u64 * BATCH_BYTES,
            ..self.log
        };
    }

    fn leader(&mut self) -> &mut Leader {
        &mut self.metadata.topics[0].partitions[0]
    }

    fn export(&mut self, request: &Export) -> Response {
        let results = request.partitions.iter().map(|position| {
            let mut log = if position.topic.is_nil() { self.log } else { LogState::default() };
            if position.topic.is_nil() && position.leader_epoch != self.leader().epoch {
                return Err(ringlog_machine::base::error::ErrorCode::FENCED_LEADER_EPOCH);
            }
            log.is_diverged &= (0..position.leader_epoch).contains(&position.last_epoch);
            log.remaining_bytes = log.high_watermark.abs_diff(position.offset) * BATCH_BYTES;
            let count = match request.action {
                Action::Read { max_bytes, .. } if position.offset >= log.log_start => {
                    (u64::from(max_bytes) / BATCH_BYTES).max(1)
                }
                _ => 0,
            };
            let batches = (position.offset..log.high_watermark).take(count as usize).flat_map(|offset| {
                let mut batch = BatchBuilder::new(Codec::None);
                batch.push(0, None, Some(&[self.fill; 1_000]), &[]);
                batch.build(offset, position.leader_epoch)
            });
            Ok(Exported { log, aborted: None, records: batches.collect() })
        });
        Response::Partitions(results.collect())
    }

    fn serve(&mut self, call: &Call) -> (&'static str, CallResult) {
        let request = match call {
            Call::Store(request) => {
                let name =
                    if matches!(request, StoreRequest::PutIfAbsent { .. }) { "commit" } else { "store" };
                return (name, self.host.store.execute(request).map(Reply::Store).map_err(CallError::Store));
            }
            Call::Cluster(_, Request::Export { request, .. }) => request,
            Call::Cluster(..) => panic!("{call:?}"),
        };
        let holds = Response::Holds(vec![Ok(HoldStamp { leader_epoch: 1, number: self.hold })]);
        let (name, response) = match request {
            export::Request::Metadata => ("metadata", Response::Metadata(Box::new(self.metadata.clone()))),
            export::Request::Alter(Alter::Hold { .. }) => ("hold", holds),
            export::Request::Alter(Alter::Release { .. }) => ("release", holds),
            export::Request::Alter(_) => ("report", Response::Done),
            export::Request::Export(request) => {
                let name = match request.action {
                    Action::Read { .. } => "read",
                    Action::Lease { duration_ms: 0, .. } => "end-lease",
                    Action::Lease { .. } => "lease",
                    Action::Cut if request.partitions[0].topic.is_nil() => "watermarks",
                    Action::Cut => "offsets",
                };
                (name, self.export(request))
            }
        };
        (name, Ok(Reply::Export(response)))
    }

    /// Runs a backup with a store that is slower than the broker. `event` happens after the first request `after`.
    fn run(&mut self, after: &str, event: fn(&mut World)) -> Result<Created, Failure> {
        let (mut machine, mut calls) =
            (Create::new(self.options.clone()), Calls::new(self.host.calls.random(), 1_000));
        let (mut pending, mut trace, mut ms) = (Vec::new(), Vec::new(), 0);
        loop {
            ms += 1;
            assert!(ms < 10_000, "{trace:?}");
            let now = Time { monotonic_ns: ms * 1_000_000, wall_ms: ms as i64 };
            if machine.next_deadline().is_some_and(|due_ms| due_ms <= ms) {
                machine.tick(now, &mut calls);
            }
            if let Some(result) = machine.result() {
                self.trace = trace;
                return result.map(|()| machine.poll_created().unwrap());
            }
            pending.extend(std::iter::from_fn(|| calls.poll(now)));
            pending.sort_by_key(|(id, call)| (!matches!(call, Call::Store(_)), std::cmp::Reverse(*id)));
            let sizes = pending.iter().map(|(_, call)| match call {
                Call::Store(StoreRequest::Put { payload, .. }) => payload.bytes(),
                _ => 0,
            });
            self.peak_bytes = self.peak_bytes.max(sizes.sum());
            let Some((id, call)) = pending.pop() else { continue };
            let (name, result) = self.serve(&call);
            if name == after && !trace.contains(&name) {
                event(self);
            }
            trace.push(name);
            machine.reply(now, id, result, &mut calls);
        }
    }

    /// Returns the number of records that a backup copies.
    fn back_up(&mut self) -> u64 {
        self.run("", |_| {}).unwrap().copied_bytes / BATCH_BYTES
    }

    fn count(&self, name: &str) -> usize {
        self.trace.iter().filter(|it| **it == name).count()
    }

    /// The offsets of `t` in each point, whose objects are checked.
    fn ranges(&mut self) -> Vec<(i64, i64)> {
        let points = self.host.catalog().unwrap().points.into_iter().map(|point| {
            let Partition { start, end, manifest, .. } =
                self.host.point(point.root).unwrap().0.topics[0].partitions[0];
            let (mut walk, objects) = (Walk::new(manifest.unwrap(), start..end), &self.host.store.objects);
            loop {
                match walk.step() {
                    Step::Load(id, _) => walk.loaded(&objects[&id.name()]).unwrap(),
                    Step::Object(entry) => {
                        let (_, records) = read_object(&entry, &objects[&entry.id.name()]).unwrap();
                        check_batches(&records, &entry.offsets).unwrap();
                    }
                    Step::Done => return (start, end),
                }
            }
        });
        points.collect()
    }
}

type Event = fn(&mut World);

#[test]
fn a_point_takes_its_steps_in_order_and_ends_at_the_cut() {
    let mut world = World::new(2);
    world.run("release", |world| world.grow(9)).unwrap();
    world.trace.retain(|name| *name != "store");
    let steps =
        "metadata watermarks lease hold offsets watermarks release metadata read end-lease commit report";
    assert_eq!(world.trace.join(" "), steps);
    assert_eq!([world.back_up(), world.back_up()], [7, 0]);
    assert_eq!(world.ranges(), [(0, 2), (0, 9), (0, 9)]);
}

#[test]
fn a_large_copy_stays_in_its_budget_and_resumes_from_its_progress() {
    let mut world = World::new(300);
    (world.options.limits.commit_interval_ms, world.options.limits.commit_bytes_per_partition) = (50, 0);
    assert_eq!(world.back_up(), 300);
    assert!((24_000..=32_000).contains(&world.peak_bytes), "{}", world.peak_bytes);
    world.host.store.objects.retain(|name, _| !(commit_name(2)..commit_name(99)).contains(name));
    assert!((1..250).contains(&world.back_up()));
    assert_eq!(world.ranges(), [(0, 300)]);
}

#[test]
fn an_invalid_cut_is_repeated() {
    let events: [(&str, Event, (i64, i64)); 7] = [
        ("hold", |world| world.hold += 1, (0, 10)),
        ("release", |world| world.metadata.topics[1].partitions[0].epoch += 1, (0, 10)),
        ("release", |world| world.metadata.topics[2].partitions[0].epoch += 1, (0, 10)),
        (
            "release",
            |world| world.metadata.topics[1].partitions.push(Leader { node: Some(1), epoch: 0 }),
            (0, 10),
        ),
        ("read", |world| world.leader().epoch += 1, (0, 10)),
        ("read", |world| world.log.log_start = 4, (4, 10)),
        // The transaction that was open at the cut commits, and its records replace older ones.
        ("read", |world| (world.log.last_stable_offset, world.log.compacted_end) = (10, 9), (0, 10)),
    ];
    for (case, (after, event, range)) in events.into_iter().enumerate() {
        let mut world = World::new(10);
        world.log.last_stable_offset = 8;
        world.run(after, event).unwrap();
        assert_eq!((world.count("hold"), world.ranges()), (2, vec![range]), "case {case}");
    }
}

#[test]
fn records_that_are_deleted_after_the_cut_stay_in_its_point() {
    let mut world = World::new(10);
    world.run("read", |world| world.log.log_start = 3).unwrap();
    assert_eq!((world.back_up(), world.ranges()), (0, vec![(0, 10), (3, 10)]));
}

#[test]
fn a_copy_starts_over_only_if_the_log_does_not_continue_it() {
    let events: [(Event, u64); 8] = [
        // The source was rolled back to a snapshot, and written again in the same epoch.
        (|world| world.fill = 1, 15),
        (|world| world.log.purge_offset = 10, 5),
        (|world| world.log.purge_offset = 11, 15),
        (|world| world.leader().epoch += 1, 5),
        (|world| (world.leader().epoch, world.log.is_diverged) = (2, true), 15),
        (|world| world.leader().epoch -= 1, 15),
        (|world| (world.log.compacted_end, world.log.bytes) = (10, 5 * BATCH_BYTES), 5),
        (|world| (world.log.compacted_end, world.log.bytes) = (10, 4 * BATCH_BYTES), 15),
    ];
    for (case, (event, copied)) in events.into_iter().enumerate() {
        let mut world = World::new(10);
        world.back_up();
        world.grow(15);
        event(&mut world);
        assert_eq!((world.back_up(), world.ranges()), (copied, vec![(0, 10), (0, 15)]), "case {case}");
    }
}

#[test]
fn a_copy_inside_the_compacted_part_does_not_continue_at_a_new_leader() {
    let mut world = World::new(10);
    world.log.compacted_end = 8;
    let created = world.run("read", |world| (world.leader().epoch, world.log.compacted_end) = (2, 0));
    assert_eq!(created.unwrap().copied_bytes / BATCH_BYTES, 3 + 10);
}

#[test]
fn an_offline_partition_fails_the_backup_or_labels_its_point() {
    let mut world = World::new(5);
    world.back_up();
    world.grow(9);
    world.leader().node = None;
    assert!(world.run("", |_| {}).unwrap_err().0.contains("t-0: it is offline"));
    assert_eq!(world.count("hold"), 0);
    world.options.allow_partial = true;
    let created = world.run("", |_| {}).unwrap();
    assert_eq!((created.point.is_atomic, created.stale_partitions), (false, vec!["t-0".to_owned()]));
    assert_eq!(world.count("report"), 0);
    world.leader().node = Some(1);
    assert!(world.run("", |_| {}).unwrap().point.is_atomic);
    assert_eq!(world.ranges(), [(0, 5), (0, 5), (0, 9)]);
}

#[test]
fn an_importing_topic_is_in_no_atomic_point() {
    for allow_partial in [false, true] {
        let mut world = World::new(5);
        (world.metadata.topics[0].is_importing, world.options.allow_partial) = (true, allow_partial);
        assert_eq!(world.run("", |_| {}).is_ok(), allow_partial, "no other topic is selected");
        let other =
            TopicMetadata { name: "u".to_owned(), id: Uuid::max(), ..world.metadata.topics[1].clone() };
        world.metadata.topics.push(other);
        let point = world.run("", |_| {}).unwrap().point;
        let expected = if allow_partial { (2, false, 1) } else { (1, true, 0) };
        assert_eq!((point.topics, point.is_atomic, world.count("report")), expected);
    }
}

#[test]
fn the_loser_of_a_commit_continues_from_the_winner() {
    let mut world = World::new(10);
    let created = world.run("read", |world| assert_eq!(world.back_up(), 10)).unwrap();
    assert_eq!((created.point.id, created.copied_bytes, world.ranges().len()), (2, 0, 2));
}

#[test]
fn a_full_backup_needs_nothing_of_a_damaged_one() {
    let mut world = World::new(10);
    world.back_up();
    world.host.store.objects.retain(|name, _| *name == commit_name(1));
    assert!(world.run("", |_| {}).unwrap_err().0.contains("--full"));
    world.options.is_full = true;
    assert_eq!(world.back_up(), 10);
}

#[test]
fn the_points_from_before_an_import_outlast_it() {
    let mut world = World::new(5);
    let other = TopicMetadata { name: "u".to_owned(), id: Uuid::max(), ..world.metadata.topics[1].clone() };
    world.metadata.topics.push(other);
    world.back_up();
    world.options.keep_ms = Some(0);
    for (is_importing, topics) in [(true, &[2, 1][..]), (true, &[2, 1, 1]), (false, &[2])] {
        world.metadata.topics[0].is_importing = is_importing;
        world.back_up();
        assert_eq!(
            Vec::from_iter(world.host.catalog().unwrap().points.iter().map(|point| point.topics)),
            topics
        );
    }
}
