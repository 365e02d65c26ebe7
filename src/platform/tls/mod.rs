//! Certificates, keys and trust, and the client side of TLS, on rustls.
//!
//! | file | what it does |
//! |---|---|
//! | `store` | reads certificates and keys, and explains what is wrong with a file |
//! | `certificate` | the properties of one certificate |
//! | `identity` | a key and its certificate chain |
//! | `trust` | decides whether the other side's certificate is trusted |
//! | `client` | the configuration of a client |

pub mod certificate;
pub mod client;
pub mod identity;
pub mod store;
pub mod trust;

pub(crate) use client::store_config;
pub use client::{client_config, trust_anchor_pem};
pub use store::parse_jks;
pub use trust::{explain, explain_io};

#[cfg(test)]
use ringlog_machine::cluster::config::security::PemSource;
use rustls::CipherSuite;
use rustls::crypto::{CryptoProvider, aws_lc_rs};

/// The cryptography of all connections. AES-128-GCM comes first, because it costs the least CPU.
pub fn provider() -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    provider.cipher_suites.sort_by_key(|suite| !suite_name(suite.suite()).contains("AES_128"));
    provider
}

/// The IANA name of a cipher suite.
pub fn suite_name(suite: CipherSuite) -> String {
    suite.as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

#[cfg(test)]
fn file(path: &std::path::Path) -> PemSource {
    PemSource::File { setting: "test.file".to_owned(), path: path.to_owned(), passwords: Default::default() }
}
