//! The client side of TLS: for commands, for HTTPS requests, and for the broker that dials a peer.

use super::identity::Identity;
use super::trust::{ServerVerifier, Trust};
use ringlog_machine::config::security::PemSource;
use rustls::client::{Resumption, WantsClientCert};
use rustls::{ClientConfig, ConfigBuilder};
use std::sync::Arc;

/// A client configuration. Without `trust` it uses the system's CAs. `identity` is a certificate chain and its key.
pub fn client_config(
    trust: Option<&PemSource>,
    identity: Option<(&PemSource, &PemSource)>,
    checks_host_name: bool,
) -> Result<Arc<ClientConfig>, String> {
    let trust = Trust::load(trust)?;
    if trust.is_empty() {
        return Err("this system has no CA certificates; name the CA file of the server".to_owned());
    }
    let builder = builder(trust, checks_host_name);
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            builder.with_client_cert_resolver(Identity::read(certificate, key)?.resolver)
        }
    };
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

pub(super) fn builder(
    trust: Arc<Trust>,
    checks_host_name: bool,
) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    ClientConfig::builder_with_provider(Arc::new(super::provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has suites for both versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier { trust, checks_host_name }))
}
