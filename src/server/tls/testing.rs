//! Configurations for tests.

use super::ServerTls;
use ringlog_machine::cluster::config::security::{ClientAuth, PemSource, TlsConfig};
use ringlog_platform::tls::client_config;
use ringlog_tests::tls::Ca;
use std::path::Path;
use std::sync::Arc;

pub(crate) fn file(path: &Path) -> PemSource {
    PemSource::File { setting: "test.file".to_owned(), path: path.to_owned(), passwords: Default::default() }
}

/// A server for `localhost` with one protocol version, and a client that trusts it.
pub(crate) fn configs(protocol: &str) -> (Arc<ServerTls>, Arc<rustls::ClientConfig>) {
    let ca = Ca::new();
    let identity = ca.server();
    let config = TlsConfig {
        certificate: file(&identity.certificate),
        key: file(&identity.key),
        trust: None,
        client_auth: ClientAuth::None,
        principal_rules: "DEFAULT".to_owned(),
        protocols: vec![protocol.to_owned()],
        cipher_suites: Vec::new(),
    };
    (ServerTls::load(&config).unwrap(), client_config(Some(&file(ca.path())), None, true).unwrap())
}
