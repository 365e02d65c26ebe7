//! The HTTP client for everything except object stores. ureq's own TLS connector takes no certificate verifier.

use super::trust::{Trust, explain_io};
use ringlog_machine::config::security::PemSource;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::fmt;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, TcpConnector, Transport,
    TransportAdapter,
};
use ureq::{Agent, Error};

/// The longest that an HTTP request may take, from the name lookup to the last byte.
const HTTP_TIMEOUT: Duration = Duration::from_secs(10);

/// An HTTP client that uses no proxy and follows no redirect. Without `trust` it uses the system's CAs.
pub fn http_agent(trust: Option<&PemSource>) -> Result<Agent, String> {
    // The system may have no CAs, which is no obstacle to an `http:` URL.
    let tls = super::client::builder(Trust::load(trust)?, true).with_no_client_auth();
    Ok(http_agent_with(Some(Arc::new(tls)), HTTP_TIMEOUT))
}

/// As [`http_agent`], with its own time limit. Without `tls` it refuses `https:` URLs.
pub fn http_agent_with(tls: Option<Arc<ClientConfig>>, timeout: Duration) -> Agent {
    let config = Agent::config_builder().timeout_global(Some(timeout)).proxy(None).max_redirects(0);
    let connector = ().chain(TcpConnector::default()).chain(TlsConnector(tls));
    Agent::with_parts(config.build(), connector, DefaultResolver::default())
}

#[derive(Debug)]
struct TlsConnector(Option<Arc<ClientConfig>>);

impl<Tcp: Transport> Connector<Tcp> for TlsConnector {
    type Out = Either<Tcp, TlsTransport>;

    fn connect(&self, details: &ConnectionDetails<'_>, tcp: Option<Tcp>) -> Result<Option<Self::Out>, Error> {
        let tcp = match tcp {
            Some(tcp) if details.needs_tls() => tcp,
            plain => return Ok(plain.map(Either::A)),
        };
        let config = self.0.clone().ok_or(Error::TlsRequired)?;
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut connection = ClientConnection::new(config, name).map_err(io::Error::other)?;
        let mut socket = TransportAdapter::new(tcp.boxed(), Arc::clone(&details.current_time));
        socket.set_timeout(details.timeout);
        connection.complete_io(&mut socket).map_err(|error| io::Error::other(explain_io(&error)))?;
        let buffers =
            LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Either::B(TlsTransport { stream: StreamOwned::new(connection, socket), buffers })))
    }
}

struct TlsTransport {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsTransport")
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, bytes: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..bytes])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let bytes = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(bytes);
        Ok(bytes > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

/// The TLS of an object store's client. It trusts the certificates in `extra`, and with `uses_system` the system's CAs.
pub(crate) fn store_config(extra: Option<&PemSource>, uses_system: bool) -> Result<ClientConfig, String> {
    let mut listed = extra.map(super::store::read_trusted).transpose()?.unwrap_or_default();
    if uses_system {
        listed.extend(rustls_native_certs::load_native_certs().certs);
    }
    Ok(super::client::builder(Trust::new(None, &listed)?, true).with_no_client_auth())
}
