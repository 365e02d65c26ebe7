//! Requests whose callers encode and decode the bodies, so that records are not copied. They can be pipelined.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::RequestHeader;
use kafka_protocol::protocol::{Encodable, VersionRange};

use super::{Connection, Outgoing};
use crate::kafka::error::Result;
use ringlog_platform::clock::monotonic_ms;

const VERSIONS: VersionRange = VersionRange { min: 0, max: 0 };
const REQUEST_HEADER_VERSION: i16 = 1;
const RESPONSE_HEADER_VERSION: i16 = 0;

/// A request to one of Ringlog's own APIs.
pub struct RawRequest {
    pub key: i16,
    pub body: Vec<Bytes>,
}

impl Outgoing for RawRequest {
    fn key(&self) -> i16 {
        self.key
    }

    fn write(&self, header: &RequestHeader, frame: &mut BytesMut) -> anyhow::Result<()> {
        header.encode(frame, REQUEST_HEADER_VERSION)
    }

    fn parts(&self) -> &[Bytes] {
        &self.body
    }
}

impl Connection {
    /// Sends a request and returns the body of its response.
    pub fn call_raw(&mut self, request: &RawRequest, timeout_ms: u64) -> Result<Bytes> {
        let version = self.common_version(request.key, VERSIONS, VERSIONS.max)?;
        self.send_when_allowed(request, version, timeout_ms)?;
        self.read_body(RESPONSE_HEADER_VERSION, timeout_ms)
    }

    /// Splits the connection, so that one thread sends while another receives.
    pub fn split(self) -> Result<(Requests, Responses)> {
        let responses = Connection {
            stream: self.stream.try_clone().map_err(|error| self.io(error))?,
            peer: self.peer.clone(),
            profile: Arc::clone(&self.profile),
            versions: BTreeMap::new(),
            ..self
        };
        Ok((Requests(self), Responses(responses)))
    }
}

/// The sending half of a connection. An error in either half ends both.
pub struct Requests(Connection);

impl Requests {
    /// Whether the SASL session is about to end. A half cannot log in again, so the caller must reconnect.
    pub fn is_expiring(&self) -> bool {
        self.0.login_due_ms.is_some_and(|due_ms| monotonic_ms() >= due_ms)
    }

    /// Sends a request without waiting for earlier responses.
    pub fn send(&mut self, request: &RawRequest, timeout_ms: u64) -> Result<()> {
        let version = self.0.common_version(request.key, VERSIONS, VERSIONS.max)?;
        self.0.send_version(request, version, timeout_ms).inspect_err(|_| self.0.stream.shut_down())
    }
}

/// The receiving half of a connection.
pub struct Responses(Connection);

impl Responses {
    /// The body of the next response.
    pub fn receive(&mut self, timeout_ms: u64) -> Result<Bytes> {
        self.0.correlation_id = self.0.correlation_id.wrapping_add(1);
        self.0.read_body(RESPONSE_HEADER_VERSION, timeout_ms).inspect_err(|_| self.0.stream.shut_down())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::fake;
    use kafka_protocol::messages::ApiKey;

    #[test]
    fn pipelined_frames_of_many_parts_arrive_whole_and_in_order() {
        let key = ApiKey::InitProducerId as i16;
        let echo = fake::broker(|_, request| request.to_vec());
        let mut connection = Connection::open(&echo, &Arc::default(), 60_000).unwrap();
        connection.versions.insert(key, (0, 0));
        let (mut requests, mut responses) = connection.split().unwrap();
        // More parts than one system call accepts, and some of them empty.
        let body =
            |parts: usize| (0..parts).map(|n| Bytes::from(vec![n as u8; n % 1_000])).collect::<Vec<_>>();
        let counts = [3_001, 2, 1, 2_000];
        let sender = std::thread::spawn(move || {
            counts.map(|parts| requests.send(&RawRequest { key, body: body(parts) }, 60_000).unwrap())
        });
        for parts in counts {
            assert!(responses.receive(60_000).unwrap().ends_with(&body(parts).concat()));
        }
        sender.join().unwrap();
    }
}
