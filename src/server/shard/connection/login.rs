//! The start of a connection on a secured listener: the TLS handshake, then the SASL exchange.
//!
//! The reader and the writer start only afterwards, so an unauthenticated client uses none of the shard's budgets. This
//! code reads one frame at a time and nothing beyond it. Its memory is limited by the number of unauthenticated
//! connections times the largest frame.

use super::{Conn, sasl};
use crate::clock::{monotonic_ms, monotonic_ns};
use crate::logging;
use crate::runtime::signal::Signal;
use crate::security::Listener;
use crate::security::admission::Problem;
use crate::shard::{ById, Shard, audit, handlers};
use crate::tls::{self, ServerTls};
use crate::transport::{HandshakeEvent, IoError};
use bytes::Bytes;
use futures_lite::FutureExt;
use kafka_protocol::messages::SaslHandshakeRequest;
use ringlog_api::api_versions;
use ringlog_api::sasl::{self as api, LoginRequest};
use ringlog_api::table::ApiId;
use ringlog_machine::base::connection::CloseReason;
use ringlog_machine::base::latency::Arrivals;
use ringlog_machine::cluster::config::security::Mechanism;
use ringlog_machine::cluster::security::Principal;
use ringlog_machine::cluster::security::admission::{Progress, Ticket};
use ringlog_machine::cluster::security::sasl::frame_bytes_max;
use ringlog_net::frame::{LENGTH_BYTES, RequestHead};
use ringlog_net::response;
use std::io::IoSlice;
use std::rc::Rc;

/// The least time between two checks of the login timeout, whose clock stops while the broker works.
const TIMEOUT_CHECK_MS_MIN: u64 = 50;
/// The most requests before a login. GSSAPI needs six if the client has to repeat ApiVersions.
const REQUESTS_MAX: usize = 8;
/// The largest frame that is read to its end only to be refused with a reason.
const REFUSED_BYTES_MAX: usize = 2 << 20;
/// The first byte of a GSSAPI token. No API key starts with it.
const GSSAPI_TAG: u8 = 0x60;

/// The unauthenticated connections of a shard, by the id of their ticket.
#[derive(Default)]
pub(in crate::shard) struct Logins {
    pending: ById<Rc<Conn>>,
}

impl Logins {
    pub fn close_all(&self) {
        let pending: Vec<Rc<Conn>> = self.pending.borrow().values().cloned().collect();
        pending.iter().for_each(|conn| conn.close(CloseReason::Shutdown));
    }
}

/// Closes a connection to make room for another, unless it has authenticated meanwhile.
pub(in crate::shard) fn evict(shard: &Shard, ticket_id: u64) {
    let Some(conn) = shard.clients.logins.pending.borrow().get(&ticket_id).cloned() else { return };
    shard.security().metrics.unauthenticated_evictions.inc();
    report(
        shard,
        &conn,
        Problem::Evicted,
        "its login has stalled, and too many connections are unauthenticated",
    );
    conn.close(CloseReason::Idle);
}

/// Logs a problem with a client and its fix, unless the same kind was logged recently.
pub(in crate::shard) fn report(shard: &Shard, conn: &Conn, problem: Problem, reason: &str) {
    let Some(suppressed) = shard.security().admission.may_log(monotonic_ms(), problem) else { return };
    let message = match problem {
        Problem::PlaintextOnTls => {
            "client sent plaintext to a TLS listener: set its security.protocol to SSL or SASL_SSL"
        }
        Problem::TlsOnPlaintext => {
            "client sent TLS to a plaintext listener: connect it to a TLS listener, or change its security.protocol"
        }
        Problem::TlsHandshake => "TLS handshake failed",
        Problem::MissingSasl => {
            "client did not log in with SASL: set its security.protocol to SASL_SSL or SASL_PLAINTEXT"
        }
        Problem::UnexpectedSasl => {
            "client tried to log in with SASL: set its security.protocol to SSL or PLAINTEXT"
        }
        Problem::Credentials | Problem::Keytab | Problem::KeyVersion | Problem::ClockSkew => {
            "authentication failed"
        }
        _ => "closing client connection",
    };
    logging::warn!(client = %conn.peer, listener = &*conn.session.listener, reason, suppressed, "{message}");
}

/// Authenticates a new connection and releases its ticket. Returns false if the connection is closed instead.
pub(in crate::shard) async fn run(
    shard: &Shard,
    conn: &Rc<Conn>,
    listener: &Listener,
    ticket: Ticket,
) -> bool {
    let (security, logins) = (shard.security(), &shard.clients.logins);
    logins.pending.borrow_mut().insert(ticket.id, Rc::clone(conn));
    security.metrics.unauthenticated_connections.inc();
    let login = Login { shard, conn, listener, ticket };
    if let Some(sasl) = &conn.sasl {
        sasl.ticket.set(Some(ticket));
    }
    login.record(Progress::Waiting);
    let interrupted = async {
        // Alarms also ring for other reasons than a close.
        while !conn.is_closed() {
            let left_ms =
                security.config.login_timeout_ms.saturating_sub(security.admission.waited_ms(ticket));
            if left_ms == 0 {
                return login
                    .refuse(Problem::Timeout, "it did not authenticate within ringlog.login.timeout.ms");
            }
            let end = Rc::new(Signal::default());
            shard.timers.set_at(monotonic_ms() + left_ms.max(TIMEOUT_CHECK_MS_MIN), &end);
            conn.alarm(&end);
            end.wait().await;
        }
        None
    };
    let is_authenticated = login.authenticate().or(interrupted).await.is_some();
    logins.pending.borrow_mut().remove(&ticket.id);
    security.metrics.unauthenticated_connections.dec();
    security.admission.release(ticket);
    if is_authenticated {
        *conn.arrivals.borrow_mut() = Arrivals::new(monotonic_ns());
    } else {
        conn.close(CloseReason::Malformed);
    }
    !conn.is_closed()
}

/// A login in progress. Each method returns `None` if the connection must be closed.
struct Login<'a> {
    shard: &'a Shard,
    conn: &'a Conn,
    listener: &'a Listener,
    ticket: Ticket,
}

impl Login<'_> {
    fn record(&self, progress: Progress) {
        self.shard.security().admission.record(self.ticket, progress);
    }

    async fn authenticate(&self) -> Option<()> {
        let certified = match &self.listener.tls {
            Some(tls) => self.accept_tls(tls).await?,
            None => None,
        };
        // As in Kafka, SASL decides the principal even if the client has a certificate.
        if self.conn.sasl.is_some() {
            return self.exchange_requests().await;
        }
        if let Some(name) = certified {
            self.conn.session.authenticate(Principal::user(name.as_str()));
            audit::login(self.shard, self.conn.peer, &self.conn.session, "SSL", &name, Ok(()));
        }
        Some(())
    }

    /// Returns the principal of the client's certificate, if it has one.
    async fn accept_tls(&self, tls: &ServerTls) -> Option<Option<String>> {
        let security = self.shard.security();
        let record = |event| {
            self.record(match event {
                HandshakeEvent::Received => Progress::Working,
                HandshakeEvent::Processed { is_complete: false } => Progress::Waiting,
                HandshakeEvent::Processed { is_complete: true } => Progress::Advanced,
            })
        };
        match self.conn.transport.accept_tls(tls, &security.pool, self.shard.pulse(), &record).await {
            Ok(principal) => Some(principal),
            Err(error) if error.is_closed() => None,
            Err(error) => {
                security.metrics.tls_handshake_failures.inc();
                let problem =
                    if error.is_plaintext() { Problem::PlaintextOnTls } else { Problem::TlsHandshake };
                self.refuse(problem, &error.to_string())
            }
        }
    }

    async fn exchange_requests(&self) -> Option<()> {
        let (shard, conn) = (self.shard, self.conn);
        for _ in 0..REQUESTS_MAX {
            let frame = self.read_frame().await?;
            if self.listener.kerberos.is_some() && frame.first() == Some(&GSSAPI_TAG) {
                return self.exchange_without_handshake(frame).await;
            }
            let (head, request) = match api::decode(&frame) {
                Ok(decoded) => decoded,
                Err(reason) => return self.refuse(Problem::MissingSasl, &reason),
            };
            let (version, id) = (head.api_version, head.correlation_id);
            let is_bare = version == 0 && matches!(request, LoginRequest::Handshake(_));
            let response = match request {
                LoginRequest::ApiVersions(None) => {
                    response::encode(0, id, &api_versions::unsupported_version())
                }
                LoginRequest::ApiVersions(Some(request)) => {
                    conn.account
                        .set_software(&request.client_software_name, &request.client_software_version);
                    let image = shard.image();
                    let response =
                        api_versions::respond_before_login(version, &request, handlers::view(shard, &image));
                    response::encode(version, id, &response)
                }
                LoginRequest::Handshake(request) => {
                    response::encode(version, id, &sasl::handshake(shard, conn, version, &request).await)
                }
                LoginRequest::Authenticate(request) => {
                    let result = sasl::authenticate(shard, conn, &request.auth_bytes).await;
                    response::encode(version, id, &api::authenticate_response(version, result))
                }
            };
            self.write(&response.ok()?).await?;
            if conn.machine.borrow().is_drained() {
                // The login has failed.
                return None;
            } else if conn.session.is_authenticated() {
                return Some(());
            } else if is_bare {
                return self.exchange_bare_messages(self.read_frame().await?).await;
            }
        }
        self.refuse(Problem::MissingSasl, "too many requests before the login")
    }

    /// After version 0 of SaslHandshake, messages have only a length prefix, and a failure has no response.
    async fn exchange_bare_messages(&self, mut frame: Bytes) -> Option<()> {
        loop {
            let message = sasl::authenticate(self.shard, self.conn, &frame).await.ok()?.message;
            let is_done = self.conn.session.is_authenticated();
            // GSSAPI ends with the client's message. The other mechanisms end with the broker's, even if it is empty.
            if !(is_done && self.conn.sasl.as_ref()?.uses_kerberos()) {
                let length = u32::try_from(message.len()).ok()?.to_be_bytes();
                self.write(&[&length[..], &message].concat()).await?;
            }
            if is_done {
                return Some(());
            }
            frame = self.read_frame().await?;
        }
    }

    /// Sarama sends its Kerberos token without SaslHandshake, which Kafka accepts before 4.0.
    async fn exchange_without_handshake(&self, token: Bytes) -> Option<()> {
        let implied = SaslHandshakeRequest::default().with_mechanism(Mechanism::Gssapi.name().into());
        if sasl::handshake(self.shard, self.conn, 0, &implied).await.error_code != 0 {
            return None;
        }
        self.exchange_bare_messages(token).await
    }

    /// Reads a frame, and returns it without its length prefix. The client's clock stops until the response is written.
    async fn read_frame(&self) -> Option<Bytes> {
        let mut prefix = [0; LENGTH_BYTES];
        self.read(&mut prefix).await?;
        let len = u32::from_be_bytes(prefix) as usize;
        let state = self.conn.sasl.as_ref()?;
        let len_max = frame_bytes_max(state.config());
        if tls::looks_like_handshake(&prefix) {
            return self.refuse(Problem::TlsOnPlaintext, "TLS handshake in place of a request");
        } else if len > len_max && len <= REFUSED_BYTES_MAX && state.has_handshake() {
            self.refuse_long_message(len, len_max).await;
            return None;
        } else if len > len_max {
            return self.refuse(Problem::MissingSasl, &format!("request of {len} bytes before the login"));
        }
        let mut frame = vec![0; len];
        self.read(&mut frame).await?;
        self.record(Progress::Working);
        Some(frame.into())
    }

    /// Fails the login with a response, because clients take a closed connection for an outage. The frame's first
    /// `len_max + 1` bytes stand in for its message: they are too long for every mechanism. The rest is discarded, since
    /// closing a socket with unread bytes can destroy the response.
    async fn refuse_long_message(&self, len: usize, len_max: usize) -> Option<()> {
        let (mut start, mut discarded) = (vec![0; len_max + 1], vec![0; 4 << 10]);
        self.read(&mut start).await?;
        let mut left = len - start.len();
        while left > 0 {
            let count = left.min(discarded.len());
            self.read(&mut discarded[..count]).await?;
            left -= count;
        }
        let start = Bytes::from(start);
        let result = sasl::authenticate(self.shard, self.conn, &start).await;
        let RequestHead { api_key, api_version, correlation_id, .. } = RequestHead::parse(&start).ok()?;
        let spec = ApiId::SaslAuthenticate.spec();
        if api_key != spec.key || !spec.serves(api_version) {
            return None;
        }
        let response = api::authenticate_response(api_version, result);
        self.write(&response::encode(api_version, correlation_id, &response).ok()?).await
    }

    async fn read(&self, mut buffer: &mut [u8]) -> Option<()> {
        while !buffer.is_empty() {
            match self.conn.transport.read(buffer) {
                Ok(count) => buffer = &mut buffer[count..],
                Err(IoError::WouldBlock) => self.conn.transport.readable(self.shard.pulse()).await.ok()?,
                Err(IoError::Closed | IoError::Failed(_)) => return None,
            }
        }
        Some(())
    }

    /// Writes a response, which completes a step.
    async fn write(&self, mut bytes: &[u8]) -> Option<()> {
        self.record(Progress::Advanced);
        while !bytes.is_empty() {
            match self.conn.transport.write_vectored(&[IoSlice::new(bytes)]) {
                Ok(count) => bytes = &bytes[count..],
                Err(IoError::WouldBlock) => self.conn.transport.writable(self.shard.pulse()).await.ok()?,
                Err(IoError::Closed | IoError::Failed(_)) => return None,
            }
        }
        Some(())
    }

    fn refuse<T>(&self, problem: Problem, reason: &str) -> Option<T> {
        report(self.shard, self.conn, problem, reason);
        None
    }
}
