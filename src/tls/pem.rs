//! Reads certificates and keys in PEM format. Every error names the setting, the file and the fix.

use crate::clock::wall_ms;
use crate::machine::config::security::PemSource;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{InconsistentKeys, RootCertStore};
use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::sync::Arc;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

/// The largest file that is read. A bundle of all public CAs has about 220 KB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// An error message about `source`.
pub(super) fn problem(source: &PemSource, text: impl Display) -> String {
    match source {
        PemSource::File { setting, path } => format!("{setting}: {}: {text}", path.display()),
        PemSource::Inline { setting, .. } => format!("{setting}: {text}"),
    }
}

/// What stands for `source` in a suggested command.
fn file_name(source: &PemSource) -> String {
    match source {
        PemSource::File { path, .. } => path.display().to_string(),
        PemSource::Inline { .. } => "FILE".to_owned(),
    }
}

fn read_text(source: &PemSource) -> Result<String, String> {
    let path = match source {
        PemSource::File { path, .. } => path,
        PemSource::Inline { text, .. } => return Ok(text.expose().to_owned()),
    };
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)).map_err(|error| {
        problem(source, format!("cannot read the file: {error}; check the path and its permissions"))
    })?;
    let name = path.display();
    let fix = match bytes[..] {
        [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => format!(
            "this is a JKS store; convert it to PEM with `keytool -importkeystore -srckeystore {name} -destkeystore \
             store.p12 -deststoretype PKCS12 && openssl pkcs12 -in store.p12 -nodes -out store.pem`"
        ),
        // A sequence that starts with version 3.
        [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x83, _, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => {
            format!(
                "this is a PKCS#12 store; convert it to PEM with `openssl pkcs12 -in {name} -nodes -out store.pem`"
            )
        }
        [0x30, 0x81 | 0x82, ..] => format!(
            "this is DER; convert it to PEM with `openssl x509 -inform DER -in {name}`, or `openssl pkey` for a key"
        ),
        // The text around the sections may be in any encoding.
        _ => {
            return Ok(
                crate::text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned())
            );
        }
    };
    Err(problem(source, fix))
}

/// The label and the bytes of each section whose label ends with `kind`. Any white space may separate the lines, because
/// a properties file joins them.
fn sections(source: &PemSource, kind: &str) -> Result<Vec<(String, Vec<u8>)>, String> {
    let text = read_text(source)?;
    let damaged = || problem(source, "a PEM section is truncated or damaged; copy the whole file again");
    let mut found = Vec::new();
    for section in text.split("-----BEGIN ").skip(1) {
        let (label, rest) = section.split_once("-----").ok_or_else(damaged)?;
        let (body, _) = rest.split_once(&format!("-----END {label}-----")).ok_or_else(damaged)?;
        if !label.ends_with(kind) {
            continue;
        }
        if label.starts_with("ENCRYPTED") || body.contains("Proc-Type:") {
            let command = format!("openssl pkey -in {} -out key.pem", file_name(source));
            let text =
                format!("the key is encrypted; decrypt it with `{command}`, and give that file mode 0600");
            return Err(problem(source, text));
        }
        let body: String = body.split_whitespace().collect();
        found.push((label.to_owned(), STANDARD.decode(body).map_err(|_| damaged())?));
    }
    if found.is_empty() {
        let text = format!("no `BEGIN {kind}` section found; use a PEM file that has one");
        return Err(problem(source, text));
    }
    Ok(found)
}

pub(super) fn read_certificates(source: &PemSource) -> Result<Vec<CertificateDer<'static>>, String> {
    Ok(sections(source, "CERTIFICATE")?.into_iter().map(|(_, der)| der.into()).collect())
}

/// The CAs that were read from `source`.
pub(super) fn roots(
    source: &PemSource,
    cas: &[CertificateDer<'static>],
) -> Result<Arc<RootCertStore>, String> {
    let mut roots = RootCertStore::empty();
    for (number, ca) in (1..).zip(cas) {
        roots.add(ca.clone()).map_err(|error| {
            problem(
                source,
                format!("certificate {number} cannot be used as a CA: {error}; remove or replace it"),
            )
        })?;
    }
    Ok(Arc::new(roots))
}

/// A certificate chain and its private key, as they were read.
#[derive(PartialEq, Eq)]
pub(super) struct Identity {
    pub chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    /// When the first certificate of the chain expires, in seconds since 1970.
    pub expiry_s: i64,
}

impl Identity {
    pub fn read(certificate: &PemSource, key: &PemSource) -> Result<Identity, String> {
        let chain = read_certificates(certificate)?;
        let expiry_s = check_leaf(&chain[0]).map_err(|text| problem(certificate, text))?;
        let (label, der) = sections(key, "PRIVATE KEY")?.swap_remove(0);
        let key = match label.as_str() {
            "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(der.into()),
            "EC PRIVATE KEY" => PrivateKeyDer::Sec1(der.into()),
            _ => PrivateKeyDer::Pkcs8(der.into()),
        };
        Ok(Identity { chain, key, expiry_s })
    }

    /// Checks that the key is usable and belongs to the certificate. The sources are for the error message.
    pub fn resolver(
        &self,
        certificate: &PemSource,
        key: &PemSource,
        provider: &CryptoProvider,
    ) -> Result<Arc<SingleCertAndKey>, String> {
        match CertifiedKey::from_der(self.chain.clone(), self.key.clone_key(), provider) {
            Ok(certified) => Ok(Arc::new(certified.into())),
            Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
                let text = "does not belong to the first certificate; use the matching key, and put CA certificates last";
                Err(problem(key, format!("the key {text} in {}", file_name(certificate))))
            }
            Err(error @ rustls::Error::InvalidCertificate(_)) => {
                Err(problem(certificate, format!("{error}; issue a new certificate")))
            }
            Err(_) => {
                Err(problem(key, "unsupported key; use ECDSA, Ed25519, or RSA with 2,048 to 8,192 bits"))
            }
        }
    }
}

/// Returns when a certificate expires, or why it cannot be used now.
fn check_leaf(der: &[u8]) -> Result<i64, String> {
    let (_, leaf) = parse_x509_certificate(der)
        .map_err(|error| format!("the certificate is malformed: {error}; issue a new one"))?;
    let (validity, now_s) = (leaf.validity(), wall_ms() / 1000);
    if leaf.version() != X509Version::V3 {
        return Err("the certificate is not X.509 version 3; issue one with a subjectAltName".to_owned());
    }
    if validity.not_after.timestamp() < now_s {
        return Err(format!("the certificate expired on {}; renew it", validity.not_after));
    }
    if validity.not_before.timestamp() > now_s {
        return Err(format!("the certificate is not valid before {}; check the clock", validity.not_before));
    }
    Ok(validity.not_after.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::security::Secret;
    use crate::tls::testing::file;
    use ringlog_tests::tls::Ca;

    #[test]
    fn joined_lines_and_utf_16_hold_the_same_certificate() {
        let ca = Ca::new();
        let (text, expected) =
            (std::fs::read_to_string(ca.path()).unwrap(), read_certificates(&file(ca.path())));
        assert_eq!(expected.as_ref().unwrap().len(), 1);
        let joined =
            PemSource::Inline { setting: "s".to_owned(), text: Secret::new(text.replace('\n', " ")) };
        assert_eq!(read_certificates(&joined), expected);
        let wide = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        std::fs::write(ca.path(), wide.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
            .unwrap();
        assert_eq!(read_certificates(&file(ca.path())), expected);
    }

    #[test]
    fn a_file_that_holds_no_usable_key_is_refused_with_the_fix() {
        let ca = Ca::new();
        let server = ca.server();
        let section =
            |label: &str, body: &str| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----");
        for (content, fix) in [
            (vec![0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2], "keytool -importkeystore"),
            (vec![0x30, 0x82, 9, 0, 2, 1, 3, 0x30], "openssl pkcs12"),
            (vec![0x30, 0x82, 9, 0, 0x30, 0x82], "-inform DER"),
            (Vec::new(), "no `BEGIN PRIVATE KEY`"),
            (section("ENCRYPTED PRIVATE KEY", "AAAA").into_bytes(), "openssl pkey"),
            (section("RSA PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\n\nAAAA").into_bytes(), "openssl pkey"),
            (section("PRIVATE KEY", "AAAA").as_bytes()[..34].to_vec(), "truncated"),
            (section("PRIVATE KEY", "AAAA").into_bytes(), "unsupported key"),
            (std::fs::read(ca.server().key).unwrap(), "does not belong"),
        ] {
            std::fs::write(&server.key, content).unwrap();
            let (certificate, key) = (file(&server.certificate), file(&server.key));
            let loaded = Identity::read(&certificate, &key)
                .and_then(|identity| identity.resolver(&certificate, &key, &crate::tls::provider()));
            let error = loaded.unwrap_err();
            assert!(error.contains(fix) && error.contains(server.key.to_str().unwrap()), "{fix}: {error}");
        }
    }
}
