//! The TLS handshake of a transport. The executor moves the bytes, and a pool thread does the cryptography.
//!
//! A handshake has no timeout of its own. Dropping its future or shutting the transport down ends it. After a failure the
//! transport must be closed.

use super::{IoError, Transport, transfer};
use crate::runtime::pool::CryptoPool;
use crate::runtime::watchdog::Pulse;
use crate::tls::{HANDSHAKE_RECORD, HandshakeError, NOT_TLS_ALERT, ServerTls, Stream};
use std::io::{self, ErrorKind, Write};

/// What a handshake reports to its caller, so that the caller can tell the peer's time from the pool's.
#[derive(Clone, Copy)]
pub(crate) enum HandshakeEvent {
    /// Bytes have arrived, and are queued for the pool.
    Received,
    /// The pool has processed them. They may have completed a flight.
    Processed { is_complete: bool },
}

impl Transport {
    /// Runs the server's side of a handshake. Returns the principal of the client's certificate, if it sent one.
    pub(crate) async fn accept_tls(
        &self,
        tls: &ServerTls,
        pool: &CryptoPool,
        pulse: &Pulse,
        record: &dyn Fn(HandshakeEvent),
    ) -> Result<Option<String>, HandshakeError> {
        if !self.starts_with_tls(pulse).await? {
            // Closing with unread bytes would reset the connection, and the client might lose the alert.
            let _ = self.read(&mut [0; 1024]);
            let _ = self.socket().write(&NOT_TLS_ALERT);
            return Err(HandshakeError::Plaintext);
        }
        self.handshake_with_events(tls.accept()?, pool, pulse, record).await?;
        self.with_tls(|stream| tls.principal(stream)).expect("the handshake is complete")
    }

    /// Waits for the first byte, leaves it in the socket, and returns whether it starts a handshake.
    pub(crate) async fn starts_with_tls(&self, pulse: &Pulse) -> Result<bool, HandshakeError> {
        let mut first = [0];
        self.when_readable(pulse, || self.socket().peek(&mut first)).await?;
        Ok(first[0] == HANDSHAKE_RECORD)
    }

    /// Runs either side of a handshake. All reads and writes after it are encrypted.
    pub(crate) async fn handshake(
        &self,
        stream: Stream,
        pool: &CryptoPool,
        pulse: &Pulse,
    ) -> Result<(), HandshakeError> {
        self.handshake_with_events(stream, pool, pulse, &|_| ()).await
    }

    async fn handshake_with_events(
        &self,
        stream: Stream,
        pool: &CryptoPool,
        pulse: &Pulse,
        record: &dyn Fn(HandshakeEvent),
    ) -> Result<(), HandshakeError> {
        let mut stream = Box::new(stream);
        // A client's first message is ready. A server has none, and only reads.
        stream.process()?;
        loop {
            while let Err(error) = stream.flush(self.socket()) {
                match error.kind() {
                    ErrorKind::WouldBlock | ErrorKind::Interrupted => self.writable(pulse).await?,
                    _ => return Err(error.into()),
                }
            }
            if !stream.is_handshaking() {
                self.tls.replace(Some(stream));
                return Ok(());
            }
            self.when_readable(pulse, || stream.receive(self.socket())).await?;
            record(HandshakeEvent::Received);
            let processed = pool.run(move || (stream.process(), stream)).await;
            pulse.beat();
            let result;
            (result, stream) = processed.ok_or(HandshakeError::Closed)?;
            if let Err(error) = result {
                let _ = stream.flush(self.socket());
                return Err(error.into());
            }
            // Only a complete flight has a response, or ends the handshake.
            let is_complete = stream.has_unsent() || !stream.is_handshaking();
            record(HandshakeEvent::Processed { is_complete });
        }
    }

    /// Repeats a read until it returns bytes.
    async fn when_readable(
        &self,
        pulse: &Pulse,
        mut read: impl FnMut() -> io::Result<usize>,
    ) -> Result<(), HandshakeError> {
        loop {
            match transfer(&mut read) {
                Ok(_) => return Ok(()),
                Err(IoError::WouldBlock) => self.readable(pulse).await?,
                Err(IoError::Closed | IoError::Failed(_)) => return Err(HandshakeError::Closed),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::testing::configs;
    use crate::transport::tests::{pair, run};
    use futures_lite::future::poll_once;
    use rustls::{ClientConnection, StreamOwned};

    #[test]
    fn decrypted_bytes_are_readable_although_the_socket_is_not() {
        run(async {
            let ((transport, socket), (server, client), pulse) =
                (pair(), configs("TLSv1.3"), Pulse::default());
            let client = std::thread::spawn(move || {
                let connection = ClientConnection::new(client, "localhost".try_into().unwrap()).unwrap();
                let mut stream = StreamOwned::new(connection, socket);
                stream.write_all(b"abcdef").unwrap();
                stream
            });
            assert_eq!(
                transport.accept_tls(&server, &CryptoPool::for_clients(), &pulse, &|_| ()).await.unwrap(),
                None
            );
            let (_open, mut buffer) = (client.join().unwrap(), Vec::with_capacity(2));
            while transport.read_spare(&mut buffer).is_err() {
                transport.readable(&pulse).await.unwrap();
            }
            assert_eq!(transport.socket().peek(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
            assert!(poll_once(transport.readable(&pulse)).await.is_some());
            assert_eq!(transport.read_up_to(&mut buffer, 100).unwrap(), 4);
            assert_eq!(buffer, b"abcdef");
            assert!(poll_once(transport.readable(&pulse)).await.is_none());
        });
    }
}
