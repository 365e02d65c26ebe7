//! One blocking connection to a broker: frames out, frames in, versions agreed once at the start.

pub mod raw;

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::TcpStream;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes, VersionRange};

use super::error::{ClientError, Result};
use super::liveness::{LATE_MS, is_timeout};
use super::profile::Profile;
use super::stream::Stream;
use super::{login, mismatch};
use ringlog_api::table::SPECS;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::levels::METADATA_LEVEL;
use ringlog_platform::address;
use ringlog_platform::clock::monotonic_ms;

/// Longest answer read. A frame that announces more is not read at all: it is either no Kafka or an attack.
pub const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// The timeout of a response starts over after this many bytes, so that a large one can cross a slow link.
const PROGRESS_BYTES: usize = 256 << 10;

/// The share of a session's lifetime after which the client re-authenticates.
const SESSION_PERCENT: u64 = 80;

/// A request without its type, so that the code that sends it is compiled once and not for every API.
trait Outgoing {
    fn key(&self) -> i16;

    /// Appends the header and the body.
    fn write(&self, header: &RequestHeader, frame: &mut BytesMut) -> anyhow::Result<()>;

    /// The rest of the body, which is sent without being copied.
    fn parts(&self) -> &[Bytes] {
        &[]
    }
}

impl<R: Request> Outgoing for R {
    fn key(&self) -> i16 {
        R::KEY
    }

    fn write(&self, header: &RequestHeader, frame: &mut BytesMut) -> anyhow::Result<()> {
        header.encode(frame, R::header_version(header.request_api_version))?;
        self.encode(frame, header.request_api_version)
    }
}

/// A connection whose API versions are agreed.
pub struct Connection {
    stream: Stream,
    peer: String,
    profile: Arc<Profile>,
    /// When the next request must be preceded by a new login (KIP-368).
    login_due_ms: Option<u64>,
    /// Until then a quota keeps the broker from reading this connection.
    throttled_until_ms: u64,
    correlation_id: i32,
    /// What the broker serves, by API key: lowest and highest version.
    versions: BTreeMap<i16, (i16, i16)>,
}

impl Connection {
    /// Connects to `peer` (`host:port`), requests its API versions, and logs in.
    pub fn open(peer: &str, profile: &Arc<Profile>, timeout_ms: u64) -> Result<Connection> {
        let mut connection = match &profile.liveness {
            Some(liveness) => liveness.probe(peer, profile)?,
            None => Connection::open_without_login(peer, profile, timeout_ms)?,
        };
        connection.log_in(timeout_ms)?;
        Ok(connection)
    }

    pub(super) fn open_without_login(
        peer: &str,
        profile: &Arc<Profile>,
        timeout_ms: u64,
    ) -> Result<Connection> {
        let socket = dial(peer, timeout_ms)?;
        let stream = match &profile.tls {
            Some(config) => handshake(socket, config, peer, timeout_ms)
                .map_err(|error| mismatch::of_handshake(io_or_timeout(peer, error, timeout_ms)))?,
            None => Stream::plain(socket),
        };
        let mut connection = Connection {
            stream,
            peer: peer.to_owned(),
            profile: Arc::clone(profile),
            login_due_ms: None,
            throttled_until_ms: 0,
            correlation_id: 0,
            versions: BTreeMap::new(),
        };
        let agreed = connection.agree(monotonic_ms() + timeout_ms, timeout_ms);
        agreed.map_err(|error| mismatch::of_first_request(error, profile.tls.is_some()))?;
        Ok(connection)
    }

    /// The broker's address.
    pub fn peer(&self) -> &str {
        &self.peer
    }

    pub(super) fn profile(&self) -> &Profile {
        &self.profile
    }

    /// Whether the broker has neither closed the connection nor sent an unread response.
    pub(super) fn is_idle(&self) -> bool {
        self.stream.is_idle()
    }

    /// A handle with which another thread can end the connection.
    pub fn closer(&self) -> Result<Stream> {
        self.stream.try_clone().map_err(|error| self.io(error))
    }

    /// Delays the next request by a response's `throttle_time_ms`, so that a quota is not mistaken for a silent broker.
    pub fn throttle(&mut self, time_ms: i32) {
        self.throttled_until_ms = monotonic_ms() + u64::try_from(time_ms).unwrap_or(0);
    }

    fn log_in(&mut self, timeout_ms: u64) -> Result<()> {
        let profile = Arc::clone(&self.profile);
        let Some(credentials) = &profile.login else { return Ok(()) };
        // Cleared first, because the login's own requests pass through `send`.
        self.login_due_ms = None;
        let began_ms = monotonic_ms();
        let lifetime_ms = login::log_in(self, credentials, timeout_ms)?;
        self.login_due_ms = lifetime_ms.map(|ms| began_ms + ms / 100 * SESSION_PERCENT);
        Ok(())
    }

    /// The highest version of `R` that both sides speak and that is at most `cap`.
    pub fn version<R: Request>(&self, cap: i16) -> Result<i16> {
        self.common_version(R::KEY, R::VERSIONS, cap)
    }

    fn common_version(&self, key: i16, ours: VersionRange, cap: i16) -> Result<i16> {
        let unsupported = || ClientError::Unsupported { peer: self.peer.clone(), api: api_name(key) };
        let (low, high) = self.versions.get(&key).copied().ok_or_else(unsupported)?;
        let version = ours.max.min(high).min(cap);
        if version < ours.min.max(low) { Err(unsupported()) } else { Ok(version) }
    }

    /// The bare socket, for those who make and read frames themselves.
    pub fn into_stream(self) -> Stream {
        self.stream
    }

    /// Sends a request and waits for its answer. `cap` bounds the version.
    pub fn call<R: Request>(&mut self, request: &R, cap: i16, timeout_ms: u64) -> Result<R::Response> {
        let version = self.send(request, cap, timeout_ms)?;
        self.receive::<R>(version, timeout_ms)
    }

    /// Sends a request; [`Self::receive`] takes its answer. Returns the version used.
    pub fn send<R: Request>(&mut self, request: &R, cap: i16, timeout_ms: u64) -> Result<i16> {
        let version = self.version::<R>(cap)?;
        self.send_when_allowed(request, version, timeout_ms)
    }

    /// Sends a request after the throttle has ended and a login that is due has succeeded. Returns `version`.
    fn send_when_allowed(&mut self, request: &dyn Outgoing, version: i16, timeout_ms: u64) -> Result<i16> {
        if let Some(liveness) = &self.profile.liveness {
            liveness.check(&self.peer)?;
        }
        thread::sleep(Duration::from_millis(self.throttled_until_ms.saturating_sub(monotonic_ms())));
        if self.login_due_ms.is_some_and(|due_ms| monotonic_ms() >= due_ms) {
            self.log_in(timeout_ms)?;
        }
        self.send_version(request, version, timeout_ms)?;
        Ok(version)
    }

    /// Waits until an answer begins. How long the rest of it may take is another matter: a large one over a slow line is no
    /// silence.
    pub fn await_answer(&mut self, timeout_ms: u64) -> Result<()> {
        let profile = Arc::clone(&self.profile);
        let Some(liveness) = &profile.liveness else { return self.await_readable(timeout_ms) };
        let deadline = monotonic_ms() + timeout_ms;
        loop {
            let left = deadline.saturating_sub(monotonic_ms());
            let awaited = self.await_readable(left.min(LATE_MS));
            if !is_timeout(&awaited) {
                return awaited;
            }
            if left <= LATE_MS {
                return Err(ClientError::Timeout { peer: self.peer.clone(), ms: timeout_ms });
            }
            if is_timeout(&liveness.probe(&self.peer, &profile)) && self.is_idle() {
                liveness.check(&self.peer)?;
            }
        }
    }

    fn await_readable(&mut self, timeout_ms: u64) -> Result<()> {
        self.stream.set_read_timeout(limit(timeout_ms)).map_err(|error| self.io(error))?;
        loop {
            match self.stream.await_readable() {
                // Who reads meets its end, too.
                Ok(()) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(io_or_timeout(&self.peer, error, timeout_ms)),
            }
        }
    }

    /// Reads the answer to the request sent last.
    pub fn receive<R: Request>(&mut self, version: i16, timeout_ms: u64) -> Result<R::Response> {
        let mut body = self.read_body(R::Response::header_version(version), timeout_ms)?;
        R::Response::decode(&mut body, version).map_err(|error| self.undecodable(R::KEY, version, &error))
    }

    fn read_body(&mut self, header_version: i16, timeout_ms: u64) -> Result<Bytes> {
        if self.profile.is_interactive() {
            self.await_answer(timeout_ms)?;
        }
        let mut frame = self.read_frame(monotonic_ms() + timeout_ms, timeout_ms)?;
        self.check_header(&mut frame, header_version)?;
        Ok(frame)
    }

    fn undecodable(&self, key: i16, version: i16, error: &anyhow::Error) -> ClientError {
        self.malformed(format!("{} version {version}: {error}", api_name(key)))
    }

    fn send_version(&mut self, request: &dyn Outgoing, version: i16, timeout_ms: u64) -> Result<()> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let header = RequestHeader::default()
            .with_request_api_key(request.key())
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(StrBytes::from_string(self.profile.client_id.clone())));
        let mut frame = BytesMut::zeroed(4);
        request.write(&header, &mut frame).map_err(|error| {
            self.malformed(format!(
                "cannot encode the request as {} version {version}: {error}",
                api_name(request.key())
            ))
        })?;
        let length = frame.len() - 4 + request.parts().iter().map(Bytes::len).sum::<usize>();
        let length = i32::try_from(length).map_err(|_| self.malformed("request over 2 GiB".into()))?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        self.stream.set_write_timeout(limit(timeout_ms)).map_err(|e| self.io(e))?;
        let mut parts = vec![IoSlice::new(&frame)];
        parts.extend(request.parts().iter().map(|part| IoSlice::new(part)));
        self.stream.write_parts(&mut parts).map_err(|error| io_or_timeout(&self.peer, error, timeout_ms))
    }

    /// ApiVersions first, in version 3; a broker that does not know it answers with version 0's body (KIP-511).
    fn agree(&mut self, deadline: u64, timeout_ms: u64) -> Result<()> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("ringlog"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        self.send_version(&request, 3, timeout_ms)?;
        let mut frame = self.read_frame(deadline, timeout_ms)?;
        // The response header of ApiVersions is version 0 in every version.
        self.check_header(&mut frame, 0)?;
        let code = frame.get(..2).map(|b| i16::from_be_bytes([b[0], b[1]]));
        let version = match code.map(ErrorCode) {
            Some(ErrorCode::UNSUPPORTED_VERSION) => {
                self.send_version(&ApiVersionsRequest::default(), 0, timeout_ms)?;
                frame = self.read_frame(deadline, timeout_ms)?;
                self.check_header(&mut frame, 0)?;
                0
            }
            _ => 3,
        };
        let response = ApiVersionsResponse::decode(&mut frame, version)
            .map_err(|error| self.malformed(format!("ApiVersions: {error}")))?;
        if response.error_code != 0 {
            return Err(ClientError::kafka(response.error_code, format!("ApiVersions at {}", self.peer)));
        }
        self.versions =
            response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version))).collect();
        // Ringlog's own APIs are not listed.
        let levels = response.supported_features.iter().find(|it| it.name.as_str() == METADATA_LEVEL);
        for api in SPECS {
            if !api.is_kafkas() && levels.is_some_and(|levels| levels.max_version >= api.since_level) {
                self.versions.insert(api.key, (api.min, api.max));
            }
        }
        Ok(())
    }

    fn check_header(&self, frame: &mut Bytes, header_version: i16) -> Result<()> {
        let header = ResponseHeader::decode(frame, header_version)
            .map_err(|error| self.malformed(format!("response header: {error}")))?;
        if header.correlation_id == self.correlation_id {
            return Ok(());
        }
        Err(self
            .malformed(format!("correlation id {}, expected {}", header.correlation_id, self.correlation_id)))
    }

    fn read_frame(&mut self, deadline: u64, timeout_ms: u64) -> Result<Bytes> {
        let length = self.read_full(4, deadline, timeout_ms)?.try_into().expect("four bytes were read");
        if let Some(error) = mismatch::tls_alert(&self.peer, length) {
            return Err(error);
        }
        let length = i32::from_be_bytes(length);
        let size = usize::try_from(length).ok().filter(|size| (4..=RESPONSE_BYTES_MAX).contains(size));
        let size = size.ok_or_else(|| self.malformed(format!("a frame of {length} bytes")))?;
        self.read_full(size, deadline, timeout_ms).map(Bytes::from)
    }

    fn read_full(&mut self, size: usize, mut deadline: u64, timeout_ms: u64) -> Result<Vec<u8>> {
        // Its pages are untouched until bytes arrive, so a length alone uses no memory.
        let mut buffer = Vec::with_capacity(size);
        assert_eq!(buffer.capacity(), size, "a read must not reach into the next frame");
        let (mut renewed_at, mut socket_timeout_ms) = (0, 0);
        while buffer.len() < size {
            if buffer.len() >= renewed_at + PROGRESS_BYTES {
                (renewed_at, deadline) = (buffer.len(), monotonic_ms() + timeout_ms);
            }
            let left = deadline.saturating_sub(monotonic_ms());
            if left == 0 {
                return Err(ClientError::Timeout { peer: self.peer.clone(), ms: timeout_ms });
            }
            if left != socket_timeout_ms {
                socket_timeout_ms = left;
                self.stream.set_read_timeout(limit(left)).map_err(|error| self.io(error))?;
            }
            match self.stream.read_spare(&mut buffer) {
                Ok(0) => return Err(self.io(io::ErrorKind::UnexpectedEof.into())),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(io_or_timeout(&self.peer, error, timeout_ms)),
            }
        }
        Ok(buffer)
    }

    fn io(&self, source: io::Error) -> ClientError {
        ClientError::Io { peer: self.peer.clone(), source }
    }

    fn malformed(&self, what: String) -> ClientError {
        ClientError::Malformed { peer: self.peer.clone(), what }
    }
}

fn io_or_timeout(peer: &str, source: io::Error, ms: u64) -> ClientError {
    match source.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
            ClientError::Timeout { peer: peer.to_owned(), ms }
        }
        _ => ClientError::Io { peer: peer.to_owned(), source },
    }
}

fn handshake(
    socket: TcpStream,
    config: &Arc<rustls::ClientConfig>,
    peer: &str,
    timeout_ms: u64,
) -> io::Result<Stream> {
    socket.set_read_timeout(Some(limit(timeout_ms)))?;
    socket.set_write_timeout(Some(limit(timeout_ms)))?;
    let host = peer.rsplit_once(':').map_or(peer, |(host, _)| host);
    Stream::handshake(socket, config, host.trim_matches(['[', ']']))
}

/// A socket timeout; zero would mean "none" to the system.
fn limit(ms: u64) -> Duration {
    Duration::from_millis(ms.max(1))
}

/// A TCP connection to the first address of `peer` that answers, without Nagle's delay.
pub fn dial(peer: &str, timeout_ms: u64) -> Result<TcpStream> {
    let io = |source| ClientError::Io { peer: peer.to_owned(), source };
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    for address in address::resolve(peer).map_err(io)? {
        match TcpStream::connect_timeout(&address, limit(timeout_ms)) {
            Ok(stream) => {
                stream.set_nodelay(true).map_err(io)?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(match last.kind() {
        io::ErrorKind::TimedOut => ClientError::Timeout { peer: peer.to_owned(), ms: timeout_ms },
        _ => io(last),
    })
}

/// Kafka's name of an API.
fn api_name(key: i16) -> String {
    ApiKey::try_from(key).map_or_else(|()| format!("API {key}"), |api| format!("{api:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    /// A peer that reads one request and answers with these bytes, then closes.
    fn peer_that_says(answer: Vec<u8>) -> (String, thread::JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut length = [0; 4];
            stream.read_exact(&mut length).unwrap();
            let mut request = vec![0; i32::from_be_bytes(length) as usize];
            stream.read_exact(&mut request).unwrap();
            stream.write_all(&answer).unwrap();
        });
        (address, server)
    }

    fn open_error(answer: Vec<u8>) -> ClientError {
        let (address, server) = peer_that_says(answer);
        let error = Connection::open(&address, &Arc::default(), 10_000).err().unwrap();
        server.join().unwrap();
        error
    }

    #[test]
    fn an_oversized_frame_is_refused_before_it_is_read() {
        let error = open_error(i32::MAX.to_be_bytes().to_vec());
        assert!(matches!(error, ClientError::Malformed { .. }), "{error}");
        let error = open_error((-1i32).to_be_bytes().to_vec());
        assert!(matches!(error, ClientError::Malformed { .. }), "{error}");
    }

    #[test]
    fn a_web_server_is_told_apart_from_a_broker() {
        let error = open_error(b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec());
        assert!(matches!(error, ClientError::Malformed { .. }), "{error}");
    }

    #[test]
    fn a_tls_alert_is_recognized() {
        let error = open_error(vec![0x15, 3, 3, 0, 2, 2, 50]);
        assert!(!error.is_retriable() && error.to_string().contains("the listener uses TLS"), "{error}");
    }

    #[test]
    fn a_wrong_correlation_id_is_not_taken_for_the_answer() {
        let error = open_error([&8i32.to_be_bytes()[..], &77i32.to_be_bytes(), &[0; 4]].concat());
        assert!(error.to_string().contains("correlation id 77, expected 1"), "{error}");
    }

    #[test]
    fn a_closed_connection_says_so() {
        let error = open_error(vec![0, 0]);
        assert!(error.is_retriable() && error.to_string().contains("closed the connection"), "{error}");
    }

    #[test]
    fn a_broker_that_knows_only_version_0_is_asked_again() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            for (version, code) in [(3i16, 35i16), (0, 0)] {
                let mut length = [0; 4];
                stream.read_exact(&mut length).unwrap();
                let mut request = vec![0; i32::from_be_bytes(length) as usize];
                stream.read_exact(&mut request).unwrap();
                assert_eq!(request[..4], [&18i16.to_be_bytes()[..], &version.to_be_bytes()].concat());
                // Error code, one API: key 3, versions 0 to 4.
                let body = [code, 0, 1, 3, 0, 4].map(i16::to_be_bytes).concat();
                let frame = [&(4 + body.len() as i32).to_be_bytes()[..], &request[4..8], &body].concat();
                stream.write_all(&frame).unwrap();
            }
        });
        let connection = Connection::open(&address, &Arc::default(), 10_000).unwrap();
        server.join().unwrap();
        use kafka_protocol::messages::{FetchRequest, MetadataRequest};
        assert_eq!(connection.version::<MetadataRequest>(12).unwrap(), 4);
        assert_eq!(connection.version::<MetadataRequest>(2).unwrap(), 2);
        assert!(matches!(connection.version::<FetchRequest>(12), Err(ClientError::Unsupported { .. })));
    }
}
