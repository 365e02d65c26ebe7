//! What the frames and the machine call the same things.

use ringlog_machine::control_plane::peer::admit::{self, Refusal};
use ringlog_machine::control_plane::peer::{Identity, Stream};
use ringlog_net::peer::{self as wire, RefusalReason, VersionRange};

pub(super) fn identity_to_wire(identity: &Identity) -> wire::Identity {
    let Identity { node_id, cluster_id, directory, incarnation, broker_epoch } = *identity;
    wire::Identity { node_id, cluster_id, directory, incarnation, broker_epoch }
}

pub(super) fn identity_of_wire(identity: &wire::Identity) -> Identity {
    let wire::Identity { node_id, cluster_id, directory, incarnation, broker_epoch } = *identity;
    Identity { node_id, cluster_id, directory, incarnation, broker_epoch }
}

pub(super) fn stream_to_wire(stream: Stream) -> wire::Stream {
    match stream {
        Stream::Raft => wire::Stream::Raft,
        Stream::Requests => wire::Stream::Requests,
        Stream::Data => wire::Stream::Data,
        Stream::Bulk => wire::Stream::Bulk,
    }
}

pub(super) fn stream_of_wire(stream: wire::Stream) -> Stream {
    match stream {
        wire::Stream::Raft => Stream::Raft,
        wire::Stream::Requests => Stream::Requests,
        wire::Stream::Data => Stream::Data,
        wire::Stream::Bulk => Stream::Bulk,
    }
}

fn range(range: VersionRange) -> admit::Range {
    (range.lowest, range.highest)
}

/// The versions that this build speaks, as the machine has them.
pub(super) fn versions() -> admit::Range {
    range(wire::VERSIONS)
}

pub(super) fn hello_of_wire(hello: &wire::Hello) -> admit::Hello {
    admit::Hello {
        identity: identity_of_wire(&hello.identity),
        versions: range(hello.versions),
        metadata: range(hello.metadata),
        stream: stream_of_wire(hello.stream),
        expected: hello.expected_node_id,
    }
}

pub(super) fn refusal_to_wire(refusal: Refusal) -> RefusalReason {
    match refusal {
        Refusal::Version => RefusalReason::Version,
        Refusal::MetadataLevel => RefusalReason::MetadataLevel,
        Refusal::NotTheNode => RefusalReason::NotTheNode,
        Refusal::Myself => RefusalReason::Myself,
        Refusal::WrongCluster => RefusalReason::WrongCluster,
        Refusal::DuplicateNodeId => RefusalReason::DuplicateNodeId,
        Refusal::StaleIncarnation => RefusalReason::StaleIncarnation,
        Refusal::StaleBrokerEpoch => RefusalReason::StaleBrokerEpoch,
        Refusal::NotReady => RefusalReason::NotReady,
        Refusal::Stopping => RefusalReason::Stopping,
        Refusal::Other(code) => RefusalReason::Other(code),
    }
}

pub(super) fn refusal_of_wire(reason: RefusalReason) -> Refusal {
    match reason {
        RefusalReason::Version => Refusal::Version,
        RefusalReason::MetadataLevel => Refusal::MetadataLevel,
        RefusalReason::NotTheNode => Refusal::NotTheNode,
        RefusalReason::Myself => Refusal::Myself,
        RefusalReason::WrongCluster => Refusal::WrongCluster,
        RefusalReason::DuplicateNodeId => Refusal::DuplicateNodeId,
        RefusalReason::StaleIncarnation => Refusal::StaleIncarnation,
        RefusalReason::StaleBrokerEpoch => Refusal::StaleBrokerEpoch,
        RefusalReason::NotReady => Refusal::NotReady,
        RefusalReason::Stopping => Refusal::Stopping,
        RefusalReason::Other(code) => Refusal::Other(code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_goes_there_comes_back() {
        for reason in RefusalReason::KNOWN.into_iter().chain([RefusalReason::Other(999)]) {
            assert_eq!(refusal_to_wire(refusal_of_wire(reason)), reason);
            assert_eq!(
                refusal_of_wire(reason).to_string().contains("reason"),
                reason == RefusalReason::Other(999)
            );
        }
        for stream in wire::Stream::ALL {
            assert_eq!(stream_to_wire(stream_of_wire(stream)), stream);
        }
    }
}
