//! Mutual TLS between brokers. A certificate names a node id, not a host, so a broker may change its address.

use super::Stream;
use super::reload::{Certificates, Parts, Reloadable, Sources};
use super::server::server_config;
use crate::runtime::pool::CryptoPool;
use ringlog_machine::cluster::config::security::{PeerTlsConfig, PeerTlsMode};
use ringlog_platform::tls::store::problem;
use ringlog_platform::tls::trust::{ClientVerifier, Role, explain};
use ringlog_platform::tls::{self, client};
use rustls::client::Resumption;
use rustls::pki_types::UnixTime;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

/// The subject alternative name that a broker's peer certificate must have.
pub fn node_uri(node_id: i32) -> String {
    format!("urn:ringlog:node:{node_id}")
}

fn names_node(certificate: &[u8], node_id: i32) -> bool {
    let Ok((_, certificate)) = parse_x509_certificate(certificate) else { return false };
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return false };
    let wanted = node_uri(node_id);
    names.value.general_names.iter().any(|name| matches!(name, GeneralName::URI(uri) if *uri == wanted))
}

type Configs = (Arc<ServerConfig>, Arc<ClientConfig>);

/// This broker's certificate and the CA of its peers.
pub struct PeerTls {
    mode: PeerTlsMode,
    configs: Arc<Reloadable<Configs>>,
    /// Separate from the clients' pool, so that a flood of logins cannot keep brokers apart.
    pool: CryptoPool,
}

impl PeerTls {
    /// Reads the files, and checks that peers with the same CA would accept them from this node.
    pub(crate) fn load(config: &PeerTlsConfig, node_id: i32) -> Result<Arc<PeerTls>, String> {
        let PeerTlsConfig { mode, certificate, key, trust } = config.clone();
        let sources = Sources { certificate: certificate.clone(), key, trust: Some(trust) };
        let build = move |parts: Parts<'_>| build(parts, node_id).map_err(|text| problem(&certificate, text));
        Ok(Arc::new(PeerTls {
            mode,
            configs: Reloadable::load(sources, build)?,
            pool: CryptoPool::for_peers(),
        }))
    }

    pub(crate) fn certificates(&self) -> Certificates {
        self.configs.certificates()
    }

    pub(crate) fn pool(&self) -> &CryptoPool {
        &self.pool
    }

    /// Whether outbound connections use TLS. They never fall back to plaintext.
    pub(crate) fn dials(&self) -> bool {
        self.mode >= PeerTlsMode::Dial
    }

    pub(crate) fn accepts_plaintext(&self) -> bool {
        self.mode < PeerTlsMode::Require
    }

    /// The state of a new inbound connection.
    pub(crate) fn accept(&self) -> io::Result<Stream> {
        Stream::server(self.configs.get().0)
    }

    /// The state of a new outbound connection.
    pub(crate) fn connect(&self, address: IpAddr) -> io::Result<Stream> {
        Stream::client(self.configs.get().1, address.into())
    }

    /// Whether the certificate at the other end of `stream` names this node id.
    pub(crate) fn is_node(stream: &Stream, node_id: i32) -> bool {
        stream.peer_certificate().is_some_and(|certificate| names_node(certificate, node_id))
    }
}

fn build(Parts { chain, resolver, trust }: Parts<'_>, node_id: i32) -> Result<Configs, String> {
    let (trust, provider) = (trust.expect("peers always have a CA file"), Arc::new(tls::provider()));
    let (leaf, intermediates) = chain.split_first().expect("a chain has a certificate");
    if !names_node(leaf, node_id) {
        return Err(format!(
            "the certificate does not name node {node_id}; use this node's certificate, or issue one with the \
             subjectAltName URI:{}, as `ringlog tls init` does",
            node_uri(node_id)
        ));
    }
    for role in [Role::Server, Role::Client] {
        trust.verify(role, leaf, intermediates, UnixTime::now()).map_err(|error| {
            let cause = explain(&error);
            format!("peers would refuse it ({cause}); issue it from the peer CA, for both serverAuth and clientAuth")
        })?;
    }
    let verifier = Arc::new(ClientVerifier { trust: Arc::clone(&trust), is_required: true });
    let mut client = client::builder(trust, false).with_client_cert_resolver(resolver.clone());
    client.resumption = Resumption::disabled();
    Ok((server_config(&provider, &[&TLS13], verifier, resolver)?, Arc::new(client)))
}
