//! The subscriptions and assignments of classic consumers. A classic group reads only the subscribed topics, whose offsets
//! are neither deleted nor expired (KIP-496, KIP-211). A consumer group needs the rest to serve its classic members.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::codec::{CodecError, Reader, Writer};

/// The protocol type of consumer groups.
pub(crate) const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// Adds the topics of a consumer's subscription to `topics`. Read as version 0, which every later version starts
/// with. Errors: the bytes are no subscription.
pub(super) fn add_subscribed_topics(
    metadata: &Bytes,
    topics: &mut BTreeSet<String>,
) -> Result<(), CodecError> {
    let (_, mut reader) = open(metadata)?;
    for _ in 0..reader.array_length(2)? {
        match reader.string() {
            Ok(topic) => _ = topics.insert(topic),
            // No topic has such a name. As in Kafka, the other names still count.
            Err(CodecError::BadString) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Partition indexes by topic name.
type NamedPartitions = Vec<(String, Vec<i32>)>;

/// Kafka's ConsumerProtocolSubscription.
pub(crate) struct Subscription {
    pub topics: Vec<String>,
    pub owned: NamedPartitions,
    pub rack_id: Option<String>,
}

impl Subscription {
    /// Decodes the metadata of a member's preferred protocol. Later versions only append fields.
    pub fn of(protocols: &[(String, Bytes)]) -> Result<Subscription, CodecError> {
        let (_, metadata) = protocols.first().ok_or(CodecError::Truncated)?;
        let (version, mut reader) = open(metadata)?;
        let topics = reader.list(Reader::string)?;
        let _user_data = reader.nullable_bytes()?;
        let owned = if version >= 1 { read_partitions(&mut reader)? } else { Vec::new() };
        let mut rack_id = None;
        if version >= 3 {
            let _generation = reader.i32()?;
            rack_id = reader.nullable_string()?.filter(|rack| !rack.is_empty());
        }
        Ok(Subscription { topics, owned, rack_id })
    }
}

/// Kafka's ConsumerProtocolAssignment. All its versions have the same fields.
#[derive(Default)]
pub(crate) struct Assignment {
    pub partitions: NamedPartitions,
    pub has_user_data: bool,
}

impl Assignment {
    /// The bytes are empty for a member that was never assigned anything.
    pub fn decode(bytes: &Bytes) -> Result<Assignment, CodecError> {
        if bytes.is_empty() {
            return Ok(Assignment::default());
        }
        let (_, mut reader) = open(bytes)?;
        let partitions = read_partitions(&mut reader)?;
        Ok(Assignment {
            partitions,
            has_user_data: reader.nullable_bytes()?.is_some_and(|data| !data.is_empty()),
        })
    }

    /// Version 0, which every client reads.
    pub fn encode(partitions: &[(String, Vec<i32>)]) -> Bytes {
        let mut writer = Writer::new(0);
        writer.list(partitions, |writer, (topic, indexes)| {
            writer.string(topic);
            writer.list(indexes, |writer, index| writer.i32(*index));
        });
        writer.bytes(&[]);
        writer.finish()
    }
}

/// Reads the version that a subscription or an assignment starts with.
fn open(bytes: &Bytes) -> Result<(i16, Reader), CodecError> {
    let mut reader = Reader::new(bytes.clone());
    let version = reader.i16()?;
    if version < 0 { Err(CodecError::UnknownVersion(version)) } else { Ok((version, reader)) }
}

fn read_partitions(reader: &mut Reader) -> Result<NamedPartitions, CodecError> {
    reader.list(|reader| Ok((reader.string()?, reader.list(Reader::i32)?)))
}

/// Returns whether `data` is a subscription or an assignment, for fuzzing.
pub fn parse_consumer_protocol(data: &[u8]) -> bool {
    let bytes = Bytes::copy_from_slice(data);
    Assignment::decode(&bytes).is_ok() | Subscription::of(&[(String::new(), bytes)]).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_of_every_version_are_read() {
        let mut topics = BTreeSet::new();
        // Version 3 with user data, owned partitions, generation and rack behind the topics.
        let bytes =
            Bytes::from_static(b"\0\x03\0\0\0\x02\0\x01a\0\x02bb\xff\xff\xff\xff\0\0\0\0\0\0\0\x01\0\x01r");
        add_subscribed_topics(&bytes, &mut topics).unwrap();
        add_subscribed_topics(&Bytes::from_static(b"\0\0\0\0\0\x01\0\x01c"), &mut topics).unwrap();
        assert_eq!(topics.iter().map(String::as_str).collect::<Vec<_>>(), ["a", "bb", "c"]);
    }

    #[test]
    fn a_name_that_is_not_utf8_hides_no_other() {
        let mut topics = BTreeSet::new();
        add_subscribed_topics(&Bytes::from_static(b"\0\0\0\0\0\x02\0\x01\xff\0\x01c"), &mut topics).unwrap();
        assert_eq!(topics, ["c".to_owned()].into());
    }

    #[test]
    fn what_is_no_subscription_is_an_error() {
        for bytes in [&b""[..], b"\xff\xff\0\0\0\0", b"\0\0\0\0\0\x09\0\x01c"] {
            assert!(add_subscribed_topics(&Bytes::from_static(bytes), &mut BTreeSet::new()).is_err());
        }
    }
}
