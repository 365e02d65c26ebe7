//! The HTTP client for everything except object stores. ureq's own TLS connector takes no certificate verifier.

use super::proxy::HttpsProxy;
use super::trust::{Trust, explain_io};
use ringlog_machine::cluster::config::security::PemSource;
use ringlog_machine::cluster::security::sasl::TOKEN_BYTES_MAX;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::env;
use std::fmt;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;
use ureq::config::ConfigBuilder;
use ureq::typestate::AgentScope;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Error};

/// The longest that an HTTP request may take, from the name lookup to the last byte.
const HTTP_TIMEOUT: Duration = Duration::from_secs(10);

/// An HTTP client for an identity provider. It follows no redirect, and reaches `https:` URLs through `HTTPS_PROXY`.
/// Without `trust` it uses the system's CAs.
pub fn http_agent(trust: Option<&PemSource>) -> Result<Agent, String> {
    let variable = |name: &str| {
        [name.to_owned(), name.to_ascii_lowercase()]
            .iter()
            .find_map(|it| env::var(it).ok().filter(|it| !it.is_empty()))
    };
    let mut config = config(HTTP_TIMEOUT);
    if let Some(url) = variable("HTTPS_PROXY") {
        config = config.middleware(HttpsProxy::new(&url, variable("NO_PROXY").unwrap_or_default()));
    }
    Ok(agent(config, Some(trusting(trust)?)))
}

/// As [`http_agent`], but without a proxy: for a service of the cluster.
pub fn direct_http_agent(trust: Option<&PemSource>) -> Result<Agent, String> {
    Ok(http_agent_with(Some(trusting(trust)?), HTTP_TIMEOUT))
}

/// As [`direct_http_agent`], with its own time limit. Without `tls` it refuses `https:` URLs.
pub fn http_agent_with(tls: Option<Arc<ClientConfig>>, timeout: Duration) -> Agent {
    agent(config(timeout), tls)
}

fn trusting(trust: Option<&PemSource>) -> Result<Arc<ClientConfig>, String> {
    // The system may have no CAs, which is no obstacle to an `http:` URL.
    Ok(Arc::new(super::client::builder(Trust::load(trust)?, true).with_no_client_auth()))
}

fn config(timeout: Duration) -> ConfigBuilder<AgentScope> {
    let config = Agent::config_builder().timeout_global(Some(timeout)).proxy(None).max_redirects(0);
    // A header with a bearer token must fit.
    config.output_buffer_size(2 * TOKEN_BYTES_MAX)
}

fn agent(config: ConfigBuilder<AgentScope>, tls: Option<Arc<ClientConfig>>) -> Agent {
    let connector =
        ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default()).chain(TlsConnector(tls));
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
