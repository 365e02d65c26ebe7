//! TLS on connections between brokers: which ones use it, and the check that a certificate names the node that a message
//! claims to come from.
//!
//! Every failure here ends the connection as [`Failure::Unreachable`] or [`Failure::Closed`]. Neither is evidence that the
//! peer's process is gone, and neither delivers a refusal that could stop this broker.

use super::wire::{End, Wire};
use crate::runtime::watchdog::Pulse;
use crate::tls::{FailureLog, HandshakeError, PeerTls};
use ringlog_machine::control_plane::peer::line::Failure;
use ringlog_net::peer::Message;
use std::sync::Arc;

pub(super) struct Tls {
    /// `None` with `ringlog.peer.tls=off`.
    config: Option<Arc<PeerTls>>,
    failures: FailureLog,
}

impl Tls {
    pub(super) fn new(config: Option<Arc<PeerTls>>) -> Tls {
        Tls { config, failures: FailureLog::default() }
    }

    /// Runs the handshake of an inbound connection if its first byte starts one, or refuses the connection.
    pub(super) async fn accept(&self, wire: &Wire, pulse: &Pulse) -> Result<(), End> {
        let refuse = |reason: &str| Err(HandshakeError::Refused(reason.to_owned()));
        let handshake = async {
            match (wire.transport().starts_with_tls(pulse).await?, &self.config) {
                (true, Some(tls)) => wire.transport().handshake(tls.accept()?, tls.pool(), pulse).await,
                (true, None) => {
                    refuse("the peer uses TLS, but this broker has ringlog.peer.tls=off; set it to accept")
                }
                (false, Some(tls)) if !tls.accepts_plaintext() => refuse(
                    "the peer uses plaintext, but this broker requires TLS; set ringlog.peer.tls=dial on the peer",
                ),
                (false, _) => Ok(()),
            }
        };
        self.secure(wire, handshake).await
    }

    /// Runs the handshake of an outbound connection, if this broker dials with TLS.
    pub(super) async fn dial(&self, wire: &Wire, pulse: &Pulse) -> Result<(), End> {
        let Some(tls) = self.config.as_ref().filter(|tls| tls.dials()) else { return Ok(()) };
        let handshake =
            async { wire.transport().handshake(tls.connect(wire.address.ip())?, tls.pool(), pulse).await };
        self.secure(wire, handshake).await
    }

    async fn secure(
        &self,
        wire: &Wire,
        handshake: impl Future<Output = Result<(), HandshakeError>>,
    ) -> Result<(), End> {
        wire.is_securing.set(true);
        handshake.await.map_err(|error| self.fail(wire, &error))?;
        wire.is_securing.set(false);
        Ok(())
    }

    /// Returns `message`, unless it names a sender that the connection's certificate does not.
    pub(super) fn authenticate(&self, wire: &Wire, message: Message) -> Result<Message, End> {
        let node_id = match &message {
            Message::Hello(hello) => hello.identity.node_id,
            Message::Welcome(welcome) => welcome.identity.node_id,
            Message::Refusal(refusal) => refusal.identity.node_id,
            _ => return Ok(message),
        };
        if wire.transport().with_tls(|stream| PeerTls::is_node(stream, node_id)) == Some(false) {
            let reason =
                format!("the peer claims to be node {node_id}, but its certificate does not name that node");
            return Err(self.fail(wire, &HandshakeError::Refused(reason)));
        }
        Ok(message)
    }

    fn fail(&self, wire: &Wire, error: &HandshakeError) -> End {
        if wire.is_closed() {
            return End::Ours;
        }
        self.failures.report("peer", wire.address, error);
        End::Failed(if error.is_closed() { Failure::Closed } else { Failure::Unreachable })
    }
}
