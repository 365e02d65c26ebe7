//! The bodies of Import and of its response. Numbers are big-endian.
//!
//! ```text
//! request    timeout ms u32 | count u32 | partition ... | the records of each append, in the same order
//! partition  topic id | index i32 | run u32 | action u8 (0 probe, 1 append, 2 abort)
//!            | for an append: expected end i64 | log start i64 | end offset i64 | bytes of records u32
//! response   count u32 | { 0 i16 | end offset i64   or   error code i16 | length u32 | message } ...
//! ```

use super::request::{
    Action, Append, ImportPartition, ImportRequest, ImportResponse, Imported, PARTITIONS_MAX,
};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::ApiError;
use bytes::{Buf, BufMut, Bytes};
use ringlog_storage::PartitionKey;
use uuid::Uuid;

const PROBE: u8 = 0;
const APPEND: u8 = 1;
const ABORT: u8 = 2;

/// The parts of a request's body. The records are not copied.
pub fn encode_request(request: &ImportRequest) -> Vec<Bytes> {
    let (mut head, mut parts) = (Vec::new(), vec![Bytes::new()]);
    head.put_u32(request.timeout_ms);
    put_len(&mut head, request.partitions.len());
    for ImportPartition { key, run, action } in &request.partitions {
        head.put_u128(key.topic.as_u128());
        head.put_i32(key.partition);
        head.put_u32(*run);
        match action {
            Action::Probe => head.put_u8(PROBE),
            Action::Abort => head.put_u8(ABORT),
            Action::Append(Append { expected_end, log_start, end_offset, records }) => {
                head.put_u8(APPEND);
                [expected_end, log_start, end_offset].into_iter().for_each(|offset| head.put_i64(*offset));
                put_len(&mut head, records.len());
                parts.extend(Some(records.clone()).filter(|records| !records.is_empty()));
            }
        }
    }
    parts[0] = head.into();
    parts
}

/// Returns `None` for a malformed body. The records are slices of it.
pub fn decode_request(mut body: Bytes) -> Option<ImportRequest> {
    let timeout_ms = body.try_get_u32().ok()?;
    let count = get_len(&mut body).filter(|count| *count <= PARTITIONS_MAX)?;
    let (mut partitions, sizes): (Vec<_>, Vec<_>) =
        (0..count).map(|_| get_partition(&mut body)).collect::<Option<_>>()?;
    for (partition, size) in partitions.iter_mut().zip(sizes) {
        if let Action::Append(append) = &mut partition.action {
            append.records = (size <= body.len()).then(|| body.split_to(size))?;
        }
    }
    body.is_empty().then_some(ImportRequest { timeout_ms, partitions })
}

/// A partition without its records, and their size.
fn get_partition(body: &mut Bytes) -> Option<(ImportPartition, usize)> {
    let topic = Uuid::from_u128(body.try_get_u128().ok()?);
    let (partition, run) = (body.try_get_i32().ok()?, body.try_get_u32().ok()?);
    let (action, size) = match body.try_get_u8().ok()? {
        PROBE => (Action::Probe, 0),
        ABORT => (Action::Abort, 0),
        APPEND => {
            let mut offset = || body.try_get_i64().ok();
            let (expected_end, log_start, end_offset) = (offset()?, offset()?, offset()?);
            (
                Action::Append(Append { expected_end, log_start, end_offset, records: Bytes::new() }),
                get_len(body)?,
            )
        }
        _ => return None,
    };
    Some((ImportPartition { key: PartitionKey { topic, partition }, run, action }, size))
}

/// The body of a response.
pub fn encode_response(response: &ImportResponse) -> Vec<u8> {
    let mut body = Vec::new();
    put_len(&mut body, response.0.len());
    for result in &response.0 {
        match result {
            Ok(imported) => {
                body.put_i16(ErrorCode::NONE.0);
                body.put_i64(imported.end_offset);
            }
            Err(error) => {
                body.put_i16(error.code.0);
                put_len(&mut body, error.message.len());
                body.put_slice(error.message.as_bytes());
            }
        }
    }
    body
}

/// Returns `None` for a malformed body.
pub fn decode_response(mut body: &[u8]) -> Option<ImportResponse> {
    let count = get_len(&mut body).filter(|count| *count <= PARTITIONS_MAX)?;
    let get_result = |_| match ErrorCode(body.try_get_i16().ok()?) {
        ErrorCode::NONE => Some(Ok(Imported { end_offset: body.try_get_i64().ok()? })),
        code => {
            let len = get_len(&mut body)?;
            Some(Err(ApiError::new(code, std::str::from_utf8(body.split_off(..len)?).ok()?)))
        }
    };
    let results = (0..count).map(get_result).collect::<Option<_>>()?;
    body.is_empty().then_some(ImportResponse(results))
}

fn put_len(out: &mut Vec<u8>, len: usize) {
    out.put_u32(u32::try_from(len).expect("a frame is below 2 GiB"));
}

fn get_len(body: &mut impl Buf) -> Option<usize> {
    usize::try_from(body.try_get_u32().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(actions: Vec<Action>) -> (ImportRequest, Bytes) {
        let key = PartitionKey { topic: Uuid::from_u128(7), partition: 3 };
        let partitions = actions.into_iter().map(|action| ImportPartition { key, run: 2, action }).collect();
        let request = ImportRequest { timeout_ms: 9, partitions };
        let body = encode_request(&request).concat().into();
        (request, body)
    }

    #[test]
    fn only_a_whole_request_within_the_limit_is_decoded() {
        let append = |records: &'static str| {
            Action::Append(Append { expected_end: 1, log_start: 2, end_offset: 3, records: records.into() })
        };
        let (request, bytes) =
            body(vec![append("ab"), Action::Probe, append(""), Action::Abort, append("c")]);
        assert!((0..bytes.len()).all(|len| decode_request(bytes.slice(..len)).is_none()));
        assert_eq!(decode_request([&bytes[..], b"x"].concat().into()), None);
        assert_eq!(decode_request(bytes), Some(request));
        assert_eq!(decode_request(body(vec![Action::Probe; PARTITIONS_MAX + 1]).1), None);
    }

    #[test]
    fn the_bytes_of_a_response() {
        let error = ApiError::new(ErrorCode::CORRUPT_MESSAGE, "no");
        let response = ImportResponse(vec![Ok(Imported { end_offset: 5 }), Err(error)]);
        let bytes = encode_response(&response);
        assert_eq!(bytes, b"\0\0\0\x02\0\0\0\0\0\0\0\0\0\x05\0\x02\0\0\0\x02no");
        assert!((0..bytes.len()).all(|len| decode_response(&bytes[..len]).is_none()));
        assert_eq!(decode_response(&bytes), Some(response));
    }
}
