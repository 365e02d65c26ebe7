//! The phases of an import, and its stored progress.

use super::*;
use crate::base::levels::{LEVEL_15, METADATA_LEVEL};
use crate::base::topics::OFFSETS_TOPIC;
use crate::cluster::metadata::fixture::{Cluster, topic};
use crate::cluster::metadata::{Command, Reply};
use crate::data_plane::import::request::{Checkpoint, DescribeImports, Kind};

const FENCED: Result<Run, ErrorCode> = Err(ErrorCode::PRODUCER_FENCED);

fn creation<S: AsRef<str>>(names: impl IntoIterator<Item = S>, validate_only: bool) -> Change {
    let source =
        Source { kind: Kind::Mirror, cluster_id: "c".into(), topic_id: Uuid::nil(), point: String::new() };
    let topics = names.into_iter().map(|name| (topic(name.as_ref(), 2, 1), source.clone())).collect();
    Change::Create { topics, validate_only }
}

/// The result of the last topic.
fn change(cluster: &mut Cluster, change: Change) -> Result<Run, ErrorCode> {
    let Reply::ImportsAltered(changed) = cluster.run(&Command::AlterImports(change)) else { panic!() };
    changed.and_then(|mut results| results.pop().unwrap()).map_err(|error| error.code)
}

fn stopped(cluster: &mut Cluster, name: &str) -> Run {
    let run = change(cluster, creation([name], false)).unwrap();
    change(cluster, Change::Stop(vec![run.topic])).unwrap()
}

#[test]
fn an_import_needs_a_new_user_topic() {
    let cluster = &mut Cluster::of(1);
    assert!(change(cluster, creation(["t"], true)).is_ok());
    let topic = cluster.topic("t", 1, 1);
    assert_eq!(change(cluster, creation(["t"], false)), Err(ErrorCode::TOPIC_ALREADY_EXISTS));
    assert_eq!(change(cluster, creation([OFFSETS_TOPIC], false)), Err(ErrorCode::INVALID_TOPIC_EXCEPTION));
    for refused in [Change::BeginRun(vec![topic]), Change::Delete(vec![Run { topic, run: 1 }])] {
        assert_eq!(change(cluster, refused), Err(ErrorCode::INVALID_REQUEST));
    }
}

#[test]
fn marks_need_level_15_belong_to_their_source_and_survive_a_snapshot() {
    let cluster = &mut Cluster::of(1);
    let [a, b] = [1, 2].map(Uuid::from_u128);
    let mark = |cluster: &mut Cluster, marks: &[Uuid], exists| {
        let change = Change::MarkAccess { cluster_id: "c".into(), marks: marks.to_vec(), exists };
        let Reply::ImportsAltered(changed) = cluster.run(&Command::AlterImports(change)) else { panic!() };
        changed.map(drop).map_err(|error| error.code)
    };
    let marks_of = |image: &Image, source: &str| {
        let request = DescribeImports { marks_of: Some(source.into()), ..DescribeImports::default() };
        image.describe_imports(&request).access_marks.map(Vec::from_iter)
    };
    assert_eq!(mark(cluster, &[a], true), Err(ErrorCode::UNSUPPORTED_VERSION));
    assert_eq!(marks_of(&cluster.image, "c"), None);
    let level = Record::Feature { name: METADATA_LEVEL.into(), level: LEVEL_15 };
    cluster.record(|_, _| Ok(vec![level.clone()])).unwrap();
    assert_eq!(mark(cluster, &[a; MARKS_MAX + 1], true), Err(ErrorCode::POLICY_VIOLATION));
    mark(cluster, &[a, b], true).unwrap();
    mark(cluster, &[a], false).unwrap();
    let image = Image::from_snapshot(&cluster.image.to_snapshot().unwrap());
    assert_eq!(["c", "other"].map(|source| marks_of(&image, source)), [Some(vec![b]), Some(Vec::new())]);
}

#[test]
fn copying_resumes_until_the_seal() {
    let cluster = &mut Cluster::of(1);
    let first = stopped(cluster, "t");
    let resumed = change(cluster, Change::BeginRun(vec![first.topic])).unwrap();
    assert_eq!(change(cluster, Change::Seal(vec![resumed])), FENCED);
    let last = change(cluster, Change::Stop(vec![first.topic])).unwrap();
    assert_eq!([first.run, resumed.run, last.run], [2, 3, 4]);
    assert_eq!(change(cluster, Change::Seal(vec![first])), FENCED);
    assert_eq!(change(cluster, Change::Seal(vec![last])), Ok(last));
    assert_eq!(change(cluster, Change::BeginRun(vec![first.topic])), FENCED);
}

#[test]
fn topics_open_together_and_once_with_epochs_above_their_sources() {
    let cluster = &mut Cluster::of(1);
    let (a, b) = (stopped(cluster, "a"), stopped(cluster, "b"));
    let open = Change::Open(vec![(a, 40), (b, -1)]);
    change(cluster, Change::Seal(vec![a])).unwrap();
    assert_eq!(change(cluster, open.clone()), FENCED);
    assert_eq!(change(cluster, Change::Open(vec![(a, i32::MAX)])), Err(ErrorCode::POLICY_VIOLATION));
    assert_eq!(change(cluster, Change::Open(vec![(a, 1), (a, 1)])), Err(ErrorCode::INVALID_REQUEST));
    assert!(cluster.image.is_importing(a.topic));
    for _ in 0..2 {
        for step in [Change::Stop(vec![a.topic, b.topic]), Change::Seal(vec![a, b]), open.clone()] {
            assert_eq!(change(cluster, step), Ok(b));
        }
        assert_eq!([a, b].map(|run| cluster.image.partition(run.topic, 1).unwrap().leader_epoch), [41, 1]);
        assert!(!cluster.image.is_importing(a.topic));
    }
    assert_eq!(change(cluster, Change::Delete(vec![a])), FENCED);
}

#[test]
fn a_topic_with_an_offline_partition_does_not_open() {
    let cluster = &mut Cluster::of(1);
    let run = stopped(cluster, "t");
    change(cluster, Change::Seal(vec![run])).unwrap();
    cluster.fence(1);
    assert_eq!(change(cluster, Change::Open(vec![(run, 0)])), Err(ErrorCode::LEADER_NOT_AVAILABLE));
}

#[test]
fn progress_survives_runs_and_snapshots_until_the_topic_is_deleted() {
    let cluster = &mut Cluster::of(1);
    let run = stopped(cluster, "t");
    let checkpoint = Checkpoint { offset: 7, ..Checkpoint::default() };
    let save = |index| {
        Change::Save(vec![(
            run,
            Progress { checkpoints: vec![(index, checkpoint)], halted: Some("gone".into()) },
        )])
    };
    let grow = Change::AddPartitions(vec![(run, 3)]);
    let configure =
        |value: &str| Change::Configure(vec![(run, vec![("retention.ms".into(), Some(value.into()))])]);
    assert_eq!(change(cluster, save(2)), Err(ErrorCode::INVALID_REQUEST));
    assert_eq!(change(cluster, configure("soon")), Err(ErrorCode::INVALID_CONFIG));
    for step in [grow.clone(), grow, save(2), save(0), configure("5")] {
        assert_eq!(change(cluster, step), Ok(run));
    }
    let next = change(cluster, Change::BeginRun(vec![run.topic])).unwrap();
    assert_eq!(change(cluster, save(1)), FENCED);
    cluster.run(&Command::ReportBackup { time_ms: 9 });

    let image = Image::from_snapshot(&cluster.image.to_snapshot().unwrap());
    let request = DescribeImports { with_checkpoints: true, ..DescribeImports::default() };
    let described = image.describe_imports(&request).topics.remove(0);
    assert_eq!(described.checkpoints, [(0, checkpoint), (2, checkpoint)].into());
    assert_eq!((described.state.halted.as_deref(), image.last_backup_ms()), (Some("gone"), Some(9)));
    assert_eq!(image.topic(run.topic).unwrap().settings["retention.ms"], "5");
    assert_eq!(change(cluster, Change::Delete(vec![next])), Ok(next));
    assert_eq!(change(cluster, Change::Delete(vec![next])), Err(ErrorCode::UNKNOWN_TOPIC_ID));
}

#[test]
fn many_imports_take_several_changes_and_pages() {
    let cluster = &mut Cluster::of(1);
    let create =
        |numbers: std::ops::Range<usize>| creation(numbers.map(|number| format!("t{number}")), false);
    assert_eq!(change(cluster, create(0..TOPICS_MAX + 1)), Err(ErrorCode::POLICY_VIOLATION));
    change(cluster, create(0..2)).unwrap();
    change(cluster, create(2..TOPICS_MAX + 2)).unwrap();
    let first = cluster.image.describe_imports(&DescribeImports::default());
    let second =
        cluster.image.describe_imports(&DescribeImports { after: first.next, ..DescribeImports::default() });
    assert_eq!((first.topics.len(), second.topics.len(), second.next), (TOPICS_MAX, 2, None));
}
