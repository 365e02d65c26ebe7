//! Compares the codecs and the guard with Kafka 4.4's Java classes. `Messages.java` has recorded their bytes.

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request};
use ringlog_net::guard;
use ringlog_wire::Cause;
use std::fmt::Debug;

struct Sample {
    version: i16,
    header_version: i16,
    body: Bytes,
    /// Each as `name: value`.
    fields: Vec<&'static str>,
}

fn name<T>() -> &'static str {
    std::any::type_name::<T>().rsplit("::").next().expect("a type has a name")
}

fn samples<T>() -> impl Iterator<Item = Sample> {
    include_str!("kafka-4.4.0.txt").lines().filter_map(|line| {
        let mut parts = line.strip_prefix(name::<T>())?.split('|').skip(1);
        let [version, header_version, hex] = [(); 3].map(|()| parts.next().expect("a column"));
        let body = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex"));
        Some(Sample {
            version: version.parse().expect("a number"),
            header_version: header_version.parse().expect("a number"),
            body: body.collect(),
            fields: parts.collect(),
        })
    })
}

/// Every field decodes to Java's value, and the message encodes to Java's bytes.
fn compare<T: Message + Encodable + Decodable + HeaderVersion + Debug>() {
    let mut versions = Vec::new();
    for Sample { version, header_version, body, fields } in samples::<T>() {
        let case = format!("{} {version}", name::<T>());
        let mut rest = body.clone();
        let message = T::decode(&mut rest, version).expect(&case);
        assert!(rest.is_empty(), "{case}");
        let decoded = format!("{message:?}").replace("Some(", "");
        for field in fields {
            assert!(decoded.contains(&format!(" {field}")), "{case}: no `{field}` in {decoded}");
        }
        let mut encoded = Vec::new();
        message.encode(&mut encoded, version).expect(&case);
        assert_eq!(encoded, body, "{case}");
        assert_eq!(message.compute_size(version).expect(&case), body.len(), "{case}");
        assert_eq!(T::header_version(version), header_version, "{case}");
        assert!(message.encode(&mut encoded, T::VERSIONS.max + 1).is_err(), "{case}");
        versions.push(version);
    }
    versions.dedup();
    assert_eq!(versions, Vec::from_iter(T::VERSIONS.min..=T::VERSIONS.max), "{}", name::<T>());
}

fn compare_api<R: Request<Response: Debug> + Debug>() {
    compare::<R>();
    compare::<R::Response>();
    for Sample { version, body, .. } in samples::<R>() {
        let check = |body| guard::check(R::KEY, version, body).map(drop).map_err(|error| error.cause);
        assert_eq!(check(&body), Ok(()), "{} {version}", name::<R>());
        if let Some((_, truncated)) = body.split_last() {
            assert_eq!(check(truncated), Err(Cause::Truncated), "{} {version}", name::<R>());
        }
    }
}

#[test]
fn the_newest_codecs_match_java() {
    compare_api::<ListOffsetsRequest>();
    compare_api::<OffsetCommitRequest>();
    compare_api::<OffsetFetchRequest>();
    compare_api::<ApiVersionsRequest>();
    compare_api::<WriteTxnMarkersRequest>();
    compare_api::<TxnOffsetCommitRequest>();
    compare_api::<DescribeLogDirsRequest>();
    compare_api::<DeleteGroupsRequest>();
    compare_api::<ShareFetchRequest>();
    compare_api::<ShareAcknowledgeRequest>();
    compare_api::<AddRaftVoterRequest>();
    compare_api::<UnregisterControllerRequest>();
    compare_api::<StreamsGroupHeartbeatRequest>();
    compare_api::<StreamsGroupDescribeRequest>();
    compare_api::<DescribeShareGroupOffsetsRequest>();
    compare_api::<ConsumerGroupHeartbeatRequest>();
    compare_api::<ConsumerGroupDescribeRequest>();
    compare_api::<ShareGroupHeartbeatRequest>();
    compare_api::<ShareGroupDescribeRequest>();
    compare_api::<AlterShareGroupOffsetsRequest>();
    compare_api::<DeleteShareGroupOffsetsRequest>();
}
