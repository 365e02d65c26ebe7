//! The TLS flags, and the `ssl.*` properties under Java's and librdkafka's names.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;

use super::HEADING;
use super::properties::Properties;
use crate::failure::Failure;
use ringlog_machine::cluster::config::security::{Passwords, PemSource};
use ringlog_machine::cluster::security::Secret;

const TRUST: &[&str] =
    &["ssl.truststore.location", "ssl.truststore.certificates", "ssl.ca.location", "ssl.ca.pem"];
const CERTIFICATE: &[&str] =
    &["ssl.keystore.certificate.chain", "ssl.certificate.location", "ssl.certificate.pem"];
const KEY: &[&str] = &["ssl.keystore.key", "ssl.key.location", "ssl.key.pem"];
/// A store's format is recognized by its content.
const STORE_TYPES: &[&str] = &["ssl.truststore.type", "ssl.keystore.type"];

#[derive(Args, Debug, Clone, Default)]
pub(super) struct TlsFlags {
    /// Connect with TLS; the other TLS options imply it
    #[arg(long, global = true, help_heading = HEADING)]
    tls: bool,
    /// CAs or server certificates to trust, as PEM, PKCS#12 or JKS [default: the system's]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Client certificate chain, as PEM, PKCS#12 or JKS
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Private key of the client certificate, as PEM [default: in the certificate's file]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    tls_key: Option<PathBuf>,
}

impl TlsFlags {
    pub(super) fn is_given(&self) -> bool {
        self.tls || self.tls_ca.is_some() || self.tls_cert.is_some() || self.tls_key.is_some()
    }

    /// Reads the certificates and the key.
    pub(super) fn resolve(&self, properties: &mut Properties) -> Result<Arc<rustls::ClientConfig>, Failure> {
        properties.take(STORE_TYPES);
        let for_trust = &Passwords::of_truststore(|name| properties.take(&[name]).map(Secret::new));
        let for_key = &Passwords::of_keystore(|name| properties.take(&[name]).map(Secret::new));
        let trust =
            flag("--tls-ca", self.tls_ca.as_ref(), for_trust).or(take_pem(properties, TRUST, for_trust));
        let store = take_pem(properties, &["ssl.keystore.location"], for_key);
        let (certificate, key) =
            (take_pem(properties, CERTIFICATE, for_key).or(store), take_pem(properties, KEY, for_key));
        // The key in the properties belongs to their certificate, not to that of the flag.
        let key =
            flag("--tls-key", self.tls_key.as_ref(), for_key).or(key.filter(|_| self.tls_cert.is_none()));
        let certificate = flag("--tls-cert", self.tls_cert.as_ref(), for_key).or(certificate);
        if certificate.is_none() && key.is_some() {
            return Err(Failure::failed(
                "the client key has no certificate; add --tls-cert, ssl.keystore.certificate.chain or ssl.certificate.location",
            ));
        }
        let identity =
            certificate.as_ref().map(|certificate| (certificate, key.as_ref().unwrap_or(certificate)));
        ringlog_platform::tls::client_config(trust.as_ref(), identity, checks_host_name(properties)?)
            .map_err(Failure::failed)
    }
}

fn flag(name: &str, path: Option<&PathBuf>, passwords: &Passwords) -> Option<PemSource> {
    path.map(|path| PemSource::File {
        setting: name.to_owned(),
        path: path.clone(),
        passwords: passwords.clone(),
    })
}

/// A property that ends in `.location` names a file, and the others hold the PEM text.
pub(super) fn take_pem(
    properties: &mut Properties,
    names: &[&str],
    passwords: &Passwords,
) -> Option<PemSource> {
    let (setting, value) = properties.take_named(names).filter(|(_, value)| !value.expose().is_empty())?;
    match (setting.ends_with(".location"), value.expose()) {
        // librdkafka's value for the system's CAs.
        (true, "probe") => None,
        (true, path) => Some(PemSource::File { setting, path: path.into(), passwords: passwords.clone() }),
        (false, _) => Some(PemSource::Inline { setting, text: value, passwords: passwords.clone() }),
    }
}

fn checks_host_name(properties: &mut Properties) -> Result<bool, Failure> {
    let Some((name, value)) = properties.take_named(&["ssl.endpoint.identification.algorithm"]) else {
        return Ok(true);
    };
    match value.expose().to_ascii_lowercase().as_str() {
        "https" => Ok(true),
        "" | "none" => Ok(false),
        other => {
            Err(Failure::failed(format!("{name} is `{other}`; use https, or none to accept any host name")))
        }
    }
}
