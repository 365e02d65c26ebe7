//! The bodies of the export APIs. Each is one JSON document, except for the response to Export:
//!
//! ```text
//! length u32, big-endian | JSON: the state of each partition, and the size of its records | the records, in that order
//! ```
//!
//! The functions that only commands call are `#[inline]`, so their JSON code is not compiled with the broker.

use super::{Alter, Exported, HoldStamp, LogState, Request, Response};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::ApiError;
use crate::cluster::security::request::CredentialChange;
use bytes::{Buf, Bytes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ops::Range;

pub const EXPORT_KEY: i16 = 20_006;
pub const EXPORT_METADATA_KEY: i16 = 20_007;
pub const ALTER_BACKUP_KEY: i16 = 20_008;
/// A request's credentials stay below the size limit of a JSON body.
const CREDENTIAL_BYTES_MAX: usize = 60 << 10;

/// The state of a partition, and the size of its records.
pub type PartitionHead = Result<(ReadState, usize), ErrorCode>;

/// See [`Exported`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReadState {
    #[serde(flatten)]
    pub log: LogState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aborted: Option<Vec<(i64, Range<i64>)>>,
}

impl From<LogState> for ReadState {
    fn from(log: LogState) -> ReadState {
        ReadState { log, aborted: None }
    }
}

impl ReadState {
    pub fn with_records(self, records: Bytes) -> Exported {
        Exported { log: self.log, aborted: self.aborted, records }
    }
}

/// The part of an Export response before its records.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExportHead(pub Result<Vec<PartitionHead>, ApiError>);

/// The response to an [`Alter`]. The list is empty unless that has coordinators.
pub type Altered = Result<Vec<Result<HoldStamp, ErrorCode>>, ApiError>;

impl ExportHead {
    pub fn encode(&self) -> Vec<u8> {
        let head = json(self);
        [&(head.len() as u32).to_be_bytes()[..], &head].concat()
    }

    /// Leaves the records in `body`.
    #[inline]
    pub fn decode(body: &mut Bytes) -> Result<ExportHead, String> {
        let length = take(body, size_of::<u32>())?.get_u32();
        parse(&take(body, length as usize)?)
    }
}

impl Request {
    /// The requests that restore credentials. Those of one user stay together.
    #[inline]
    pub fn credentials(mut all: Vec<CredentialChange>) -> Vec<Request> {
        all.sort_by(|a, b| a.user.cmp(&b.user));
        let (mut chunks, mut room) = (Vec::<Vec<_>>::new(), 0);
        for user in all.chunk_by(|a, b| a.user == b.user) {
            let bytes = json(&user).len();
            match chunks.last_mut().filter(|_| bytes <= room) {
                Some(chunk) => chunk.extend_from_slice(user),
                None => {
                    chunks.push(user.to_vec());
                    room = CREDENTIAL_BYTES_MAX;
                }
            }
            room = room.saturating_sub(bytes);
        }
        chunks.into_iter().map(|chunk| Request::Alter(Alter::Credentials(chunk))).collect()
    }

    /// The API key and the body. The version is 0, and the headers have no tagged fields.
    #[inline]
    pub fn encode(&self) -> (i16, Vec<u8>) {
        match self {
            Request::Export(export) => (EXPORT_KEY, json(export)),
            Request::Metadata => (EXPORT_METADATA_KEY, b"{}".to_vec()),
            Request::Alter(alter) => (ALTER_BACKUP_KEY, json(alter)),
        }
    }

    /// Decodes the body of this request's response, without copying records.
    ///
    /// # Errors
    /// The outer error says why the body is malformed.
    #[inline]
    pub fn decode_response(&self, mut body: Bytes) -> Result<Result<Response, ApiError>, String> {
        match self {
            Request::Export(export) => match ExportHead::decode(&mut body)?.0 {
                Ok(heads) => {
                    let split = |head: PartitionHead| match head {
                        Ok((state, bytes)) => {
                            take(&mut body, bytes).map(|records| Ok(state.with_records(records)))
                        }
                        Err(error) => Ok(Err(error)),
                    };
                    let partitions = counted(heads, export.partitions.len())?.into_iter().map(split);
                    Ok(Ok(Response::Partitions(partitions.collect::<Result<_, _>>()?)))
                }
                Err(error) => Ok(Err(error)),
            },
            Request::Metadata => Ok(parse::<Result<_, ApiError>>(&body)?.map(Response::Metadata)),
            Request::Alter(alter) => Ok(match (alter, parse::<Altered>(&body)?) {
                (Alter::Hold { coordinators, .. } | Alter::Release { coordinators, .. }, Ok(holds)) => {
                    Ok(Response::Holds(counted(holds, coordinators.len())?))
                }
                (_, result) => result.map(|_| Response::Done),
            }),
        }
    }
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all map keys are strings")
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    serde_json::from_slice(bytes).map_err(|error| error.to_string())
}

fn take(body: &mut Bytes, bytes: usize) -> Result<Bytes, String> {
    if bytes <= body.len() { Ok(body.split_to(bytes)) } else { Err("the response is truncated".to_owned()) }
}

fn counted<T>(items: Vec<T>, expected: usize) -> Result<Vec<T>, String> {
    match items.len() {
        count if count == expected => Ok(items),
        count => Err(format!("the response has {count} results instead of {expected}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::security::credential::{Credential, ScramHash};
    use crate::data_plane::export::{Action, Export, PARTITIONS_MAX, Position};

    fn longest(partitions: usize) -> Request {
        let [partition, leader_epoch, last_epoch] = [i32::MAX; 3];
        let position =
            Position { topic: uuid::Uuid::max(), partition, leader_epoch, offset: i64::MAX, last_epoch };
        let action = Action::Lease { id: u64::MAX, duration_ms: u64::MAX };
        Request::Export(Export { action, partitions: vec![position; partitions] })
    }

    #[test]
    fn a_response_is_split_by_partition_and_every_truncation_is_noticed() {
        let (log, error) = (LogState::default(), ErrorCode::FENCED_LEADER_EPOCH);
        let head = ExportHead(Ok(vec![Ok((log.into(), 2)), Err(error), Ok((log.into(), 1))]));
        let body = Bytes::from([&head.encode()[..], b"abc"].concat());
        let exported = |records: &'static str| Ok(Exported { log, aborted: None, records: records.into() });
        let expected = Response::Partitions(vec![exported("ab"), Err(error), exported("c")]);
        assert_eq!(longest(3).decode_response(body.clone()), Ok(Ok(expected)));
        assert!((0..body.len()).all(|end| longest(3).decode_response(body.slice(..end)).is_err()));
        assert!(longest(2).decode_response(body).is_err());
    }

    #[test]
    fn the_largest_requests_fit_into_a_json_body() {
        let change = |hash, user: usize| {
            let credential = Some(Credential::from_salted_password(hash, b"", &[255; 1_024], 4_096));
            CredentialChange { user: user.to_string(), hash, credential }
        };
        let all = ScramHash::ALL.into_iter().flat_map(|hash| (0..20).map(move |user| change(hash, user)));
        let mut count = 0;
        for request in Request::credentials(all.collect()).into_iter().chain([longest(PARTITIONS_MAX)]) {
            assert!(request.encode().1.len() <= 64 << 10);
            if let Request::Alter(Alter::Credentials(changes)) = request {
                count += changes.chunk_by(|a, b| a.user == b.user).filter(|user| user.len() == 2).count();
            }
        }
        assert_eq!(count, 20);
    }
}
