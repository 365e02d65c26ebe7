//! Whom a client that asked the wrong broker should ask instead: Produce and Fetch name the leader and where it is, so
//! that the client need not ask for metadata first (KIP-951).

use crate::cluster;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Image;
use ringlog_wire::{NodeEndpoint, TopicRef};

/// The leaders that a response names.
#[derive(Debug)]
pub struct Leaders<'a> {
    image: &'a Image,
    listener: &'a str,
    named: Vec<NodeEndpoint<'a>>,
}

impl<'a> Leaders<'a> {
    /// An empty set, for a client of this listener.
    #[inline]
    pub fn new(image: &'a Image, listener: &'a str) -> Leaders<'a> {
        Leaders { image, listener, named: Vec::new() }
    }

    /// The leader of a partition and its epoch, where the error says that the client does not know them and clients can
    /// reach it.
    pub fn of(&mut self, topic: &TopicRef<'_>, partition: i32, error: ErrorCode) -> Option<(i32, i32)> {
        if !matches!(error, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH) {
            return None;
        }
        let image = self.image;
        let topic = match topic {
            TopicRef::Name(name) => image.topic_id(name)?,
            TopicRef::Id(id) => *id,
        };
        let state = image.partition(topic, partition)?;
        let leader = cluster::leader(image, self.listener, state, false).ok()?;
        let broker = image.broker(leader)?;
        let endpoint = cluster::endpoint(broker, self.listener)?;
        if self.named.iter().all(|named| named.node_id != leader) {
            self.named.push(NodeEndpoint {
                node_id: leader,
                host: cluster::bare_host(&endpoint.host),
                port: i32::from(endpoint.port),
                rack: broker.rack.as_deref(),
            });
        }
        Some((leader, state.leader_epoch))
    }

    /// Where they are, each once.
    #[must_use]
    #[inline]
    pub fn endpoints(&self) -> &[NodeEndpoint<'a>] {
        &self.named
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;

    #[test]
    fn the_leader_is_named_once_with_where_it_is() {
        let fixture = Fixture::of_three();
        let (by_name, id) = (TopicRef::Name("spread"), fixture.image.topic_id("spread").unwrap());
        let mut leaders = Leaders::new(&fixture.image, "PLAINTEXT");
        let wrong = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        assert_eq!(leaders.of(&by_name, 1, ErrorCode::NONE), None);
        assert_eq!(leaders.of(&by_name, 1, ErrorCode::UNKNOWN_LEADER_EPOCH), None);
        assert!(leaders.endpoints().is_empty(), "nobody was named");
        assert_eq!(leaders.of(&by_name, 1, wrong), Some((2, 0)));
        assert_eq!(leaders.of(&TopicRef::Id(id), 1, ErrorCode::FENCED_LEADER_EPOCH), Some((2, 0)));
        assert_eq!(leaders.of(&TopicRef::Id(id), 0, wrong), Some((1, 0)));
        let named: Vec<_> = leaders.endpoints().iter().map(|e| (e.node_id, e.host, e.port, e.rack)).collect();
        assert_eq!(named, [(2, "127.0.0.1", 9093, Some("a")), (1, "127.0.0.1", 9092, Some("a"))]);
    }

    #[test]
    fn a_leader_without_the_listener_is_not_named() {
        let fixture = Fixture::of_three();
        let mut leaders = Leaders::new(&fixture.image, "OUTSIDE");
        assert_eq!(leaders.of(&TopicRef::Name("spread"), 1, ErrorCode::NOT_LEADER_OR_FOLLOWER), None);
    }

    #[test]
    fn nobody_is_named_where_nobody_leads() {
        let fixture = Fixture::of_three();
        let mut leaders = Leaders::new(&fixture.image, "PLAINTEXT");
        let wrong = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        assert_eq!(leaders.of(&TopicRef::Name("spread"), 2, wrong), None, "its only replica is fenced");
        assert_eq!(leaders.of(&TopicRef::Name("spread"), 9, wrong), None);
        assert_eq!(leaders.of(&TopicRef::Name("none"), 0, wrong), None);
        assert!(leaders.endpoints().is_empty());
    }
}
