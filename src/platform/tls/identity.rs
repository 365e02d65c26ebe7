//! Finds a key's certificate and its chain among the entries of a store, which may be in any order.

use super::certificate::{check_supported, check_validity, is_issuer, parse};
use super::store::{self, Entries, Wanted, file_name, problem};
use crate::clock::wall_ms;
use ringlog_machine::cluster::config::security::PemSource;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::sync::Arc;
use x509_parser::certificate::X509Certificate;

const UNSUPPORTED_KEY: &str = "unsupported key; use ECDSA with P-256, P-384 or P-521, Ed25519, or RSA with 2,048 to 8,192 \
    bits, as from `keytool -genkeypair -keyalg RSA` or `openssl req -newkey rsa:2048`";

/// A valid certificate, its chain and its private key.
pub struct Identity {
    pub chain: Vec<CertificateDer<'static>>,
    pub resolver: Arc<SingleCertAndKey>,
    /// When the first certificate of the chain expires, in seconds since 1970.
    pub expiry_s: i64,
}

/// The certificate determines the key.
impl PartialEq for Identity {
    fn eq(&self, other: &Identity) -> bool {
        self.chain == other.chain
    }
}

impl Identity {
    pub fn read(certificate: &PemSource, key: &PemSource) -> Result<Identity, String> {
        let Entries { mut certificates, keys } = store::read(key, Wanted::Keys)?;
        if certificate != key || certificates.is_empty() {
            certificates = store::read(certificate, Wanted::Certificates)?.certificates;
        }
        let parsed: Option<Vec<_>> = certificates.iter().map(|der| parse(der)).collect();
        let parsed =
            parsed.ok_or_else(|| problem(certificate, "a certificate is malformed; issue a new one"))?;
        let loader = super::provider().key_provider;
        let keys: Vec<_> = keys.into_iter().filter_map(|key| loader.load_private_key(key).ok()).collect();
        if keys.is_empty() {
            return Err(problem(key, UNSUPPORTED_KEY));
        }
        let pairs = parsed.iter().enumerate().filter_map(|(at, leaf)| {
            let own = keys
                .iter()
                .find(|key| key.public_key().is_some_and(|public| *public == *leaf.public_key().raw))?;
            Some((at, own, check_supported(leaf).and_then(|()| check_validity(leaf, wall_ms() / 1000))))
        });
        // A store may also hold an expired predecessor, or the key of the CA.
        let Some((at, own, usable)) =
            pairs.min_by_key(|(at, _, usable)| (parsed[*at].is_ca(), usable.is_err()))
        else {
            let name = file_name(certificate);
            return Err(problem(
                key,
                format!("the key does not belong to any certificate in {name}; use the matching key"),
            ));
        };
        usable.map_err(|text| problem(certificate, text))?;
        let chain: Vec<_> = chain_of(at, &parsed).into_iter().map(|at| certificates[at].clone()).collect();
        let certified = CertifiedKey::new(chain.clone(), Arc::clone(own));
        // This parses the certificate as a rustls peer will.
        certified
            .keys_match()
            .map_err(|error| problem(certificate, format!("{error}; issue a new certificate")))?;
        Ok(Identity {
            chain,
            resolver: Arc::new(certified.into()),
            expiry_s: parsed[at].validity().not_after.timestamp(),
        })
    }
}

/// The positions of a certificate and its issuers, in the order of a handshake. A cross-signed CA has several certificates.
fn chain_of(leaf: usize, all: &[X509Certificate<'_>]) -> Vec<usize> {
    let (mut chain, mut done) = (vec![leaf], 0);
    while let Some(&current) = chain.get(done) {
        for (at, other) in all.iter().enumerate() {
            if is_issuer(other, &all[current]) && !chain.iter().any(|known| all[*known] == *other) {
                chain.push(at);
            }
        }
        done += 1;
    }
    chain
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::file;
    use ringlog_tests::tls::Ca;

    #[test]
    fn a_file_that_holds_no_usable_key_is_refused_with_the_fix() {
        let ca = Ca::new();
        let server = ca.server();
        let section =
            |label: &str, body: &str| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----");
        for (content, fix) in [
            (vec![0xce, 0xce, 0xce, 0xce, 0, 0, 0, 2], "keytool -importkeystore"),
            (vec![0x30, 0x82, 9, 0, 2, 1, 3, 0x30], "PKCS#12 store is damaged"),
            (vec![0x30, 0x82, 9, 0, 0x30, 0x82], "-inform DER"),
            (Vec::new(), "no private key"),
            (section("ENCRYPTED PRIVATE KEY", "AAAA").into_bytes(), "openssl pkey"),
            (section("RSA PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\n\nAAAA").into_bytes(), "openssl pkey"),
            (section("PRIVATE KEY", "AAAA").as_bytes()[..34].to_vec(), "truncated"),
            (section("PRIVATE KEY", "AAAA").into_bytes(), "unsupported key"),
            (std::fs::read(ca.server().key).unwrap(), "does not belong"),
        ] {
            std::fs::write(&server.key, content).unwrap();
            let (certificate, key) = (file(&server.certificate), file(&server.key));
            let error = Identity::read(&certificate, &key).err().unwrap();
            assert!(error.contains(fix) && error.contains(server.key.to_str().unwrap()), "{fix}: {error}");
        }
    }
}
