//! TLS for the client, peer and HTTP ports, on rustls. [`ringlog_platform::tls`] reads the certificates. Nothing here owns a socket.
//!
//! | file | what it does |
//! |---|---|
//! | `server`, `peer` | the configuration of a listener, and of mutual TLS between brokers |
//! | `reload` | replaces a configuration when its files change |
//! | `alter` | which ports an AlterConfigs request reloads |
//! | `principal` | the subject of a client certificate, and `ssl.principal.mapping.rules` |
//! | `stream` | the records of one connection |
//! | `testing` | configurations for tests |

pub(crate) mod alter;
mod peer;
mod principal;
mod reload;
mod server;
mod stream;
#[cfg(test)]
pub(crate) mod testing;

pub use peer::{PeerTls, node_uri};
pub(crate) use reload::ReloadRequests;
pub use reload::{ReloadEvent, Reloader};
pub use server::{ServerTls, is_valid_for_host};
pub(crate) use stream::Stream;

use crate::clock::monotonic_ms;
use crate::logging;
use ringlog_platform::tls::explain_io;
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

/// The name of the peer port's certificates. Those of client listeners are in upper case.
pub(crate) const PEER_PORT: &str = "peer";
/// The shortest time between two warnings of a [`FailureLog`].
const WARNING_INTERVAL_MS: u64 = 10_000;
/// The first byte of a TLS connection. No Kafka request, peer frame or HTTP request starts with it.
pub(crate) const HANDSHAKE_RECORD: u8 = 22;
/// The response to plaintext on a TLS port: a fatal `decode_error` alert, which Kafka clients recognize.
pub(crate) const NOT_TLS_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 50];

/// Whether the first bytes of a connection start a TLS handshake.
pub(crate) fn looks_like_handshake(bytes: &[u8]) -> bool {
    bytes.starts_with(&[HANDSHAKE_RECORD, 3])
}

/// Why a handshake failed.
#[derive(Debug)]
pub(crate) enum HandshakeError {
    /// The other side does not use TLS.
    Plaintext,
    /// The connection ended without an alert, as a port probe does.
    Closed,
    /// One side refused the other, for this reason.
    Refused(String),
}

impl HandshakeError {
    pub(crate) fn is_plaintext(&self) -> bool {
        matches!(self, HandshakeError::Plaintext)
    }

    pub(crate) fn is_closed(&self) -> bool {
        matches!(self, HandshakeError::Closed)
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> HandshakeError {
        match error.kind() {
            ErrorKind::InvalidData => HandshakeError::Refused(explain_io(&error)),
            _ => HandshakeError::Closed,
        }
    }
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            HandshakeError::Plaintext => "received plaintext on a port that requires TLS",
            HandshakeError::Closed => "the connection closed during the TLS handshake",
            HandshakeError::Refused(reason) => reason,
        })
    }
}

/// Logs the failed handshakes of a port: one as a warning in each interval, and the others at debug level.
#[derive(Default)]
pub(crate) struct FailureLog {
    quiet_until_ms: AtomicU64,
}

impl FailureLog {
    pub(crate) fn report(&self, port: &str, address: SocketAddr, error: &HandshakeError) {
        let now_ms = monotonic_ms();
        let renew = |until_ms| (now_ms >= until_ms).then_some(now_ms + WARNING_INTERVAL_MS);
        if !error.is_closed()
            && self.quiet_until_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, renew).is_ok()
        {
            logging::warn!(port, %address, reason = error.to_string(), "TLS handshake failed");
        } else {
            logging::debug!(port, %address, reason = error.to_string(), "TLS handshake failed");
        }
    }
}
