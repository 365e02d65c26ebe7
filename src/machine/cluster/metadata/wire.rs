//! Commands and replies as bytes, between brokers and in the image's window.
//!
//! ```text
//! command   version u8 | MessagePack, structs as maps by the names of their fields
//! reply     version u8 | MessagePack, likewise
//! ```
//!
//! A field that a reader does not know is skipped, one that is missing takes its default: brokers of different versions
//! understand each other. What would not be understood raises the version. Reading is total: it ends in a value or an
//! error, and reserves for no list more than about a megabyte beyond what the bytes themselves fill.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec::DecodeError;
use super::command::{Command, Reply};
use super::origin::Asked;

const VERSION: u8 = 1;
/// Bounds the stack that an unknown field can use. No message is nested half as deep.
const DEPTH_MAX: usize = 64;

/// Most bytes of a command: creating 100,000 partitions with their brokers takes about two megabytes.
pub const COMMAND_BYTES_MAX: usize = 16 << 20;
/// Most bytes of a command with who asks for it.
const ASKED_BYTES_MAX: usize = COMMAND_BYTES_MAX + 128;
/// Most bytes of a reply. It repeats names and settings of its command, and says what became of each.
pub const REPLY_BYTES_MAX: usize = 32 << 20;

macro_rules! coded {
    ($($type:ty, $what:literal, $max:ident;)*) => {$(
        impl $type {
            /// As bytes.
            #[must_use]
            pub fn encode(&self) -> Bytes {
                encode(self)
            }

            /// Reads what these bytes are, all of them.
            ///
            /// # Errors
            /// They are too many, from a newer version, or something else.
            pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
                decode(bytes, $what, $max)
            }
        }
    )*};
}

coded! {
    Command, "command", COMMAND_BYTES_MAX;
    Asked, "command", ASKED_BYTES_MAX;
    Reply, "reply", REPLY_BYTES_MAX;
}

fn encode(value: &impl Serialize) -> Bytes {
    let mut bytes = vec![VERSION];
    rmp_serde::encode::write_named(&mut bytes, value).expect("a message has only plain data");
    bytes.into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8], what: &'static str, max: usize) -> Result<T, DecodeError> {
    if bytes.len() > max {
        return Err(DecodeError::Invalid(what));
    }
    let (version, rest) = bytes.split_first().ok_or(DecodeError::Truncated)?;
    if *version > VERSION {
        return Err(DecodeError::Newer { what, found: (*version).into(), known: VERSION.into() });
    }
    if *version < VERSION {
        return Err(DecodeError::Invalid(what));
    }
    from_msgpack(rest).ok_or(DecodeError::Invalid(what))
}

/// `None` if the bytes are not exactly one `T`.
pub(crate) fn from_msgpack<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let mut decoder = rmp_serde::Deserializer::new(bytes);
    decoder.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut decoder).ok().filter(|_| decoder.get_ref().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::{Origin, TopicRef};
    use uuid::Uuid;

    fn deletion() -> Command {
        let topics = vec![TopicRef { name: Some("t".into()), id: Some(Uuid::from_u128(9)) }];
        Command::DeleteTopics { topics }
    }

    #[test]
    fn versions_and_lengths() {
        let bytes = deletion().encode();
        assert_eq!(Command::decode(&bytes), Ok(deletion()));
        let mut newer = bytes.to_vec();
        newer[0] = 2;
        assert_eq!(Command::decode(&newer), Err(DecodeError::Newer { what: "command", found: 2, known: 1 }));
        assert_eq!(Command::decode(&[]), Err(DecodeError::Truncated));
        let longer = [&bytes[..], &[0]].concat();
        assert_eq!(Command::decode(&longer), Err(DecodeError::Invalid("command")));
        for cut in 1..bytes.len() {
            assert_eq!(Command::decode(&bytes[..cut]), Err(DecodeError::Invalid("command")));
        }
        assert_eq!(Reply::decode(&vec![1; REPLY_BYTES_MAX + 1]), Err(DecodeError::Invalid("reply")));
    }

    /// What was written before a field was added, or after another one was, is understood.
    #[test]
    fn fields_come_and_go() {
        let origin = Origin { node: 1, incarnation: Uuid::from_u128(7), sequence: 3, low: 2 };
        let asked = Asked { origin, command: Command::AllocateProducerIds };
        assert_eq!(Asked::decode(&asked.encode()), Ok(asked.clone()));
        #[derive(Serialize)]
        struct More<'a> {
            later: u8,
            origin: &'a Origin,
            command: &'a Command,
        }
        let more = encode(&More { later: 9, origin: &asked.origin, command: &asked.command });
        assert_eq!(Asked::decode(&more), Ok(asked));
    }

    #[test]
    fn the_largest_command_is_taken_whoever_asks_for_it() {
        let named = |bytes| {
            let topics = vec![TopicRef { name: Some("n".repeat(bytes)), id: None }];
            Command::DeleteTopics { topics }
        };
        let beside_the_name = named(1 << 20).encode().len() - (1 << 20);
        let command = named(COMMAND_BYTES_MAX - beside_the_name);
        assert_eq!(command.encode().len(), COMMAND_BYTES_MAX);
        let origin = Origin { node: i32::MIN, incarnation: Uuid::max(), sequence: u64::MAX, low: u64::MAX };
        let asked = Asked { origin, command };
        assert!(Asked::decode(&asked.encode()).is_ok_and(|read| read == asked));
    }

    /// Lists that say they are huge: if anything were reserved for them, this would end for want of memory.
    #[test]
    fn a_length_reserves_nothing() {
        for (name, field) in
            [("DeleteTopics", "topics"), ("CreateTopics", "topics"), ("AlterConfigs", "resources")]
        {
            let mut bytes = vec![VERSION, 0x81, 0xa0 | name.len() as u8];
            bytes.extend(name.bytes());
            bytes.extend([0x81, 0xa0 | field.len() as u8]);
            bytes.extend(field.bytes());
            bytes.extend([0xdd, 0xff, 0xff, 0xff, 0xff]); // a list of 4 G
            assert_eq!(Command::decode(&bytes), Err(DecodeError::Invalid("command")));
        }
    }

    #[test]
    fn an_unknown_field_is_skipped_only_up_to_the_depth_limit() {
        #[derive(serde::Deserialize)]
        struct NoFields {}
        let nested = |depth| [&b"\x81\xa1a"[..], &vec![0x91; depth], &[0]].concat();
        let is_read = |depth| from_msgpack::<NoFields>(&nested(depth)).is_some();
        assert_eq!([DEPTH_MAX / 2, DEPTH_MAX, 1 << 20].map(is_read), [true, false, false]);
    }
}
