//! The validation of topologies, and the partition counts of their internal topics.

use super::streams::{counting, internal, join_with, with};
use super::*;
use crate::coordinators::membership::streams::*;

/// Topics whose names start with `r` are repartition topics.
fn part(id: usize, inputs: &[&str], sinks: &[&str]) -> Subtopology {
    let (repartitioned, sources): (Vec<&str>, Vec<&str>) = inputs.iter().partition(|it| it.starts_with('r'));
    Subtopology {
        id: id.to_string(),
        source_topics: sources.into_iter().map(str::to_owned).collect(),
        repartition_sources: repartitioned.into_iter().map(|name| internal(name, 0)).collect(),
        repartition_sinks: sinks.iter().copied().map(str::to_owned).collect(),
        ..Subtopology::default()
    }
}

fn joined(part: Subtopology) -> Subtopology {
    let group = CopartitionGroup {
        source_topics: (0..part.source_topics.len() as i16).collect(),
        repartition_sources: (0..part.repartition_sources.len() as i16).collect(),
        ..CopartitionGroup::default()
    };
    Subtopology { copartition_groups: vec![group], changelog_topics: counting().changelog_topics, ..part }
}

fn fixed(mut part: Subtopology, partitions: i32) -> Subtopology {
    part.repartition_sources[0].partitions = partitions;
    part
}

#[test]
fn internal_topics_get_their_partition_counts() {
    let writers = |last| vec![part(0, &["t"], &["r1"]), part(1, &["u"], &["r2"]), last];
    let cases = [
        (
            vec![part(0, &["r2"], &[]), part(1, &["r1"], &["r2"]), part(2, &["t", "u"], &["r1"])],
            Ok("r1=5 r2=5"),
        ),
        (writers(joined(part(2, &["r1", "r2"], &[]))), Ok("log=5 r1=5 r2=5")),
        (writers(joined(fixed(part(2, &["r1", "r2"], &[]), 3))), Ok("log=3 r1=3 r2=3")),
        // A foreign-key join.
        (
            vec![joined(part(0, &["t", "r2"], &["r1"])), joined(part(1, &["u", "r1"], &["r2"]))],
            Ok("log=5 r1=5 r2=2"),
        ),
        (vec![joined(part(0, &["t", "u"], &[]))], Err("t has 2 and u has 5")),
        (vec![joined(fixed(part(0, &["t", "r1"], &[]), 3))], Err("t has 2 and r1 has 3")),
        (vec![fixed(part(0, &["r1"], &[]), i32::MAX)], Err("the limit is 100000")),
    ];
    for (parts, expected) in cases {
        let mut lab = Lab::new();
        lab.create_topic(Uuid::from_u128(11), "u", 5);
        let StreamsReply { statuses, topics_to_create, .. } = lab.streams(join_with("a", 0, parts));
        let topics: Vec<_> =
            topics_to_create.iter().map(|it| format!("{}={}", it.name, it.partitions)).collect();
        assert_eq!(topics.join(" "), expected.unwrap_or_default());
        if let Err(detail) = expected {
            assert_eq!(statuses[0].code, StatusCode::IncorrectlyPartitionedTopics);
            assert!(statuses[0].detail.contains(detail), "{statuses:?}");
        }
    }
}

#[test]
fn invalid_joins_store_nothing() {
    let with_log = |topic| vec![Subtopology { changelog_topics: vec![topic], ..counting() }];
    let with_configs = |configs| with_log(InternalTopic { configs, ..internal("log", 0) });
    let topologies = [
        vec![counting(), counting()],
        vec![Subtopology { id: "x".repeat(16), ..counting() }],
        vec![part(0, &[], &[])],
        vec![part(0, &["a b"], &[])],
        vec![part(0, &["__consumer_offsets"], &[])],
        vec![part(0, &["r1"], &["r2"]), part(1, &["r2"], &["r1"])],
        vec![fixed(part(0, &["r1"], &[]), -1)],
        vec![Subtopology { source_topics: vec!["t".into()], ..joined(part(0, &["t", "u"], &[])) }],
        with_log(internal("log", 2)),
        with_configs(vec![("k".into(), "v".repeat(40_000))]),
        with_configs(vec![("k".into(), "v".repeat(30_000)); 140]),
        (0..=limit::SUBTOPOLOGIES_MAX).map(|id| part(id, &["t"], &[])).collect(),
        vec![part(0, &vec!["t"; limit::TOPOLOGY_TOPICS_MAX + 1], &[])],
    ];
    let mut lab = Lab::new();
    for (at, parts) in topologies.into_iter().enumerate() {
        assert_eq!(lab.heartbeat(join_with("a", 0, parts)), Err(ErrorCode::STREAMS_INVALID_TOPOLOGY), "{at}");
    }
    let join = || join_with("a", 0, vec![counting()]);
    for heartbeat in [
        with(join(), |it| it.topology = None),
        with(join(), |it| it.warmup_tasks = None),
        with(join(), |it| it.active_tasks = Some(vec![("0".into(), vec![0])])),
        with(join(), |it| it.process_id = Some("p".repeat(40_000))),
        Heartbeat { member_epoch: 1, ..join() },
        join_with("a", 0, vec![Subtopology { source_patterns: vec!["t.*".into()], ..counting() }]),
    ] {
        assert_eq!(lab.heartbeat(heartbeat), Err(ErrorCode::INVALID_REQUEST));
    }
    assert!(lab.log.is_empty());
}
