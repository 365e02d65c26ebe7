//! The messages between a damaged replica and the other replicas of its partition.

use super::Address;
use bytes::Bytes;
use ringlog_storage::PartitionKey;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Asks a replica, leading or not, to read its own records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub from: Address,
    /// The broker that is asked.
    pub node: i32,
    /// Identifies the request at its sender, across restarts too.
    pub ticket: (Uuid, u64),
    pub topic: Uuid,
    pub partition: i32,
    pub offset: i64,
    pub purpose: Purpose,
}

impl Request {
    pub(crate) fn key(&self) -> PartitionKey {
        PartitionKey { topic: self.topic, partition: self.partition }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// Send the batch at the offset, and further ones up to this size.
    Fetch { max_bytes: u64 },
    /// Read some of the records from the offset on from the drive.
    Verify,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// Empty if the replica's log ends before the offset.
    Batches(Bytes),
    /// The records below this offset are intact. `i64::MAX` if no file has later ones.
    Verified(i64),
    /// The replica has deleted the records, or cannot read them now.
    Unavailable,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairCall {
    /// To another replica.
    Request(Request),
    /// To the damaged one.
    Response(Request, Response),
}

impl RepairCall {
    /// MessagePack, with named fields.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec_named(self).expect("a call has only plain data")
    }

    /// `None` if the body is malformed.
    #[must_use]
    pub fn decode(body: &[u8]) -> Option<RepairCall> {
        let mut decoder = rmp_serde::Deserializer::from_read_ref(body);
        decoder.set_max_depth(16);
        RepairCall::deserialize(&mut decoder).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_decoded_only_whole() {
        let (from, id) = (Address { node: 1, shard: 2 }, Uuid::from_u128(3));
        let purpose = Purpose::Fetch { max_bytes: 4 };
        let request = Request { from, node: 5, ticket: (id, 6), topic: id, partition: 7, offset: 8, purpose };
        let call = RepairCall::Response(request, Response::Batches(vec![200; 1_000].into()));
        let body = call.encode();
        assert!(body.len() < 1_200 && (0..body.len()).all(|len| RepairCall::decode(&body[..len]).is_none()));
        assert_eq!(RepairCall::decode(&body), Some(call));
    }
}
