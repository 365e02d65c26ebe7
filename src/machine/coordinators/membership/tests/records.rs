//! The records against the bytes of Kafka 4.4's generated classes.

use super::*;
use crate::coordinators::membership::member::{ClassicProfile, Current, MemberState, Owned, Profile};
use crate::coordinators::membership::records::{Key, Value};
use crate::coordinators::membership::streams::task::Role;
use crate::coordinators::membership::streams::{
    CopartitionGroup, Endpoint, InternalTopic, StreamsProfile, Subtopology, Topology,
};

fn examples() -> Vec<(u8, Value, String)> {
    let plain = Profile {
        client_id: "c".into(),
        client_host: "h".into(),
        topics: ["t".to_owned()].into(),
        ..Profile::default()
    };
    let full = Profile {
        instance_id: Some("i".into()),
        pattern: Some("p".into()),
        rebalance_timeout_ms: 6,
        classic: Some(ClassicProfile {
            session_timeout_ms: 7,
            protocols: vec![("r".into(), vec![8].into())],
        }),
        ..plain.clone()
    };
    let since = |epoch| Owned::new(partitions(&[1]), |_| epoch);
    let empty = Current { epoch: 4, previous_epoch: 3, ..Current::default() };
    let revoking = Current { state: MemberState::Unrevoked, revoking: since(2), ..empty.clone() };
    let one = format!("02{}0200000001", TOPIC.simple());
    vec![
        (3, Value::Epoch { epoch: 4, topics_hash: 5 }, "0000000000040100080000000000000005".into()),
        (
            5,
            Value::Profile(full.into()),
            "0000026900026302680202740270000000060001000c010000000702027202080000".into(),
        ),
        (5, Value::Profile(plain.clone().into()), "000000000263026802027401000000000001000100".into()),
        (6, Value::TargetEpoch(4), "00000000000400".into()),
        (7, Value::Target(partitions(&[1])), format!("0000{one}0000")),
        (8, Value::Current(revoking), format!("000000000004000000030101{one}010005020000000200")),
        (16, Value::Pattern(plain.topics.clone()), "00000202740000000000000000000000000000000000".into()),
        (10, Value::Profile(plain.into()), "0000000263026802027400".into()),
        (11, Value::Epoch { epoch: 4, topics_hash: 5 }, "000000000004000000000000000500".into()),
        (12, Value::TargetEpoch(4), "00000000000400".into()),
        (13, Value::Target(partitions(&[1])), format!("0000{one}0000")),
        (
            14,
            Value::Current(Current { assigned: since(4), ..empty }),
            format!("0000000000040000000300{one}0000"),
        ),
    ]
}

fn streams_examples() -> [(u8, Value, String); 7] {
    let pairs = || vec![("k".into(), "v".into())];
    let profile = |endpoint| {
        let streams =
            StreamsProfile { topology_epoch: 7, process_id: "p".into(), endpoint, client_tags: pairs() };
        Value::Profile(Arc::new(Profile {
            instance_id: Some("i".into()),
            client_id: "c".into(),
            client_host: "h".into(),
            rebalance_timeout_ms: 6,
            streams: Some(streams.into()),
            ..Profile::default()
        }))
    };
    let tasks =
        Partitions::from_iter([(Role::Active.key("0").unwrap(), 1), (Role::Standby.key("1").unwrap(), 3)]);
    let assigned = Owned { partitions: tasks.clone(), epochs: [2, 4].into() };
    let current = Current {
        epoch: 4,
        previous_epoch: 3,
        state: MemberState::Unreleased,
        assigned,
        ..Current::default()
    };
    let part = Subtopology {
        changelog_topics: vec![InternalTopic {
            replication_factor: 3,
            configs: pairs(),
            ..streams::internal("l", 0)
        }],
        repartition_sinks: vec!["s".into()],
        repartition_sources: vec![streams::internal("r", 2)],
        copartition_groups: vec![CopartitionGroup {
            source_topics: vec![0],
            source_patterns: vec![],
            repartition_sources: vec![0],
        }],
        ..streams::counting()
    };
    [
        (17, Value::Epoch { epoch: 4, topics_hash: 5 }, "000000000004000000000000000500"),
        (19, profile(None), "00000269000263026800000006000000070270ff02026b02760000"),
        (
            19,
            profile(Some(Endpoint { host: "e".into(), port: 80 })),
            "0000026900026302680000000600000007027001026500500002026b02760000",
        ),
        (20, Value::TargetEpoch(4), "00000000000400"),
        (21, Value::Target(tasks), "00000202300200000001000202310200000003000100"),
        (
            22,
            Value::Current(current),
            "0000000000040000000303020230020000000101000502000000020202310200000003000101010100",
        ),
        (
            23,
            Value::Topology(Arc::new(Topology { epoch: 7, subtopologies: vec![part] })),
            "0000000000070202300202740102026c00000000000302026b0276000002\
             027302027200000002000001000202000001020000000000",
        ),
    ]
    .map(|(kind, value, bytes)| (kind, value, bytes.to_owned()))
}

#[test]
fn records_have_kafkas_bytes() {
    for (kind, value, expected) in examples().into_iter().chain(streams_examples()) {
        let key_bytes = [0, kind, 0, 1, b'g', 0, 1, b'm'];
        let key_bytes =
            if matches!(kind, 3 | 6 | 11 | 12 | 17 | 20 | 23) { &key_bytes[..5] } else { &key_bytes[..] };
        let key = Key::decode(key_bytes).unwrap().unwrap();
        let record = key.record(Some(&value), 0);
        let bytes = record.value.unwrap();
        assert_eq!((&*record.key, format!("{bytes:x}")), (key_bytes, expected));
        assert_eq!(Value::decode(&key, &bytes), Ok(value));
        assert!(Value::decode(&key, &bytes[..4]).is_err());
        assert_eq!(record_to_json(key_bytes, Some(&bytes)).unwrap()["group"], "g");
    }
}
