//! The client side of TLS: for commands, for HTTPS requests, and for the broker that dials a peer.

use super::identity::Identity;
use super::store::read_trusted;
use super::trust::{Role, ServerVerifier, Trust};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_machine::cluster::config::security::{Passwords, PemSource, TlsConfig};
use rustls::client::{Resumption, WantsClientCert};
use rustls::pki_types::{CertificateDer, UnixTime};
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

/// The certificate that a client of this listener has to trust, or `None` if the system's CAs suffice.
///
/// A CA also covers the other brokers and renewed certificates. It is searched in the `ca.pem` that `ringlog tls init` puts
/// beside the certificate, in the truststore and in the chain. The last resort is the listener's own certificate.
pub fn trust_anchor_pem(listener: &TlsConfig) -> Option<String> {
    let chain = Identity::read(&listener.certificate, &listener.key).ok()?.chain;
    let (leaf, others) = chain.split_first()?;
    let accepts = |trust: Arc<Trust>| trust.verify(Role::Server, leaf, others, UnixTime::now()).is_ok();
    if Trust::load(None).is_ok_and(accepts) {
        return None;
    }
    let beside = match &listener.certificate {
        PemSource::File { setting, path, .. } => Some(PemSource::File {
            setting: setting.clone(),
            path: path.with_file_name("ca.pem"),
            passwords: Passwords::default(),
        }),
        PemSource::Inline { .. } => None,
    };
    let stored = beside.iter().chain(&listener.trust).flat_map(|it| read_trusted(it).unwrap_or_default());
    let is_anchor =
        |der: &CertificateDer<'static>| Trust::new(None, std::slice::from_ref(der)).is_ok_and(accepts);
    let anchor = stored.chain(chain.iter().rev().cloned()).find(is_anchor)?;
    Some(format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        STANDARD.encode(&anchor[..])
    ))
}

/// The TLS of an object store's client. It trusts the certificates in `extra`, and with `uses_system` the system's CAs.
pub(crate) fn store_config(extra: Option<&PemSource>, uses_system: bool) -> Result<ClientConfig, String> {
    let mut listed = extra.map(read_trusted).transpose()?.unwrap_or_default();
    if uses_system {
        listed.extend(rustls_native_certs::load_native_certs().certs);
    }
    Ok(builder(Trust::new(None, &listed)?, true).with_no_client_auth())
}

pub fn builder(trust: Arc<Trust>, checks_host_name: bool) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    ClientConfig::builder_with_provider(Arc::new(super::provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has suites for both versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier { trust, checks_host_name }))
}
