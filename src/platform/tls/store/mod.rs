//! Reads certificates and keys. The content decides the format. Every error names the setting, the file and the fix.
//!
//! | file | what it does |
//! |---|---|
//! | `pem`, `pkcs12`, `jks` | one format each |

mod jks;
mod pem;
mod pkcs12;

use crate::input;
use ringlog_machine::cluster::config::security::{Passwords, PemSource};
use ringlog_machine::cluster::security::Secret;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fmt::Display;

/// What is needed from a store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// The trusted certificates. As in Java, a key's own certificate is one of them, and the rest of its chain is not.
    Trusted,
    /// All certificates.
    Certificates,
    /// The keys, and all certificates.
    Keys,
}

/// What was read from a store.
#[derive(Default)]
pub(super) struct Entries {
    pub certificates: Vec<CertificateDer<'static>>,
    pub keys: Vec<PrivateKeyDer<'static>>,
}

/// The arguments of each format's reader.
struct Request<'a> {
    wanted: Wanted,
    passwords: &'a Passwords,
    file_name: String,
}

impl Request<'_> {
    fn store_password(&self) -> Option<&str> {
        self.passwords.store.as_ref().map(Secret::expose)
    }

    fn key_password(&self) -> Option<&str> {
        self.passwords.key.as_ref().map(Secret::expose).or(self.store_password())
    }

    fn wrong_store_password(&self) -> String {
        let setting =
            if self.wanted == Wanted::Trusted { "ssl.truststore.password" } else { "ssl.keystore.password" };
        match self.passwords.store {
            Some(_) => format!("the password is wrong, or the store is damaged; check {setting}"),
            None => format!("the store has a password; set {setting}"),
        }
    }

    fn wrong_key_password(&self) -> String {
        match self.passwords.key {
            Some(_) => "the key's password is wrong; check ssl.key.password".to_owned(),
            None => "the key is encrypted; set ssl.key.password".to_owned(),
        }
    }
}

/// An error message about `source`.
pub fn problem(source: &PemSource, text: impl Display) -> String {
    match source {
        PemSource::File { setting, path, .. } => format!("{setting}: {}: {text}", path.display()),
        PemSource::Inline { setting, .. } => format!("{setting}: {text}"),
    }
}

/// What stands for `source` in a suggested command.
pub(super) fn file_name(source: &PemSource) -> String {
    match source {
        PemSource::File { path, .. } => path.display().to_string(),
        PemSource::Inline { .. } => "FILE".to_owned(),
    }
}

pub fn read_trusted(source: &PemSource) -> Result<Vec<CertificateDer<'static>>, String> {
    Ok(read(source, Wanted::Trusted)?.certificates)
}

/// Returns at least one entry of the wanted kind.
pub(super) fn read(source: &PemSource, wanted: Wanted) -> Result<Entries, String> {
    let (PemSource::File { passwords, .. } | PemSource::Inline { passwords, .. }) = source;
    let request = Request { wanted, passwords, file_name: file_name(source) };
    let entries = match source {
        PemSource::Inline { text, .. } => pem::read(text.expose(), &request),
        PemSource::File { path, .. } => input::read_file(path, input::CERTIFICATES_MIB)
            .map_err(|error| format!("cannot read the file: {error}; check the path and its permissions"))
            .and_then(|bytes| decode(&bytes, &request)),
    };
    let entries = entries.map_err(|text| problem(source, text))?;
    let missing = match wanted {
        Wanted::Keys if entries.keys.is_empty() => "private key",
        Wanted::Trusted | Wanted::Certificates if entries.certificates.is_empty() => "certificate",
        _ => return Ok(entries),
    };
    Err(problem(source, format!("no {missing} found; use a PEM, PKCS#12 or JKS file that has one")))
}

fn decode(bytes: &[u8], request: &Request<'_>) -> Result<Entries, String> {
    let name = &request.file_name;
    match bytes {
        [0xfe, 0xed, 0xfe, 0xed, ..] => jks::read(bytes, request),
        [0xce, 0xce, 0xce, 0xce, ..] => Err(format!(
            "JCEKS stores are not supported; convert it with `keytool -importkeystore -srckeystore {name} \
             -srcstoretype JCEKS -destkeystore store.p12 -deststoretype PKCS12`"
        )),
        // A sequence that starts with version 3.
        [0x30, 0..=0x80, 2, 1, 3, ..]
        | [0x30, 0x81, _, 2, 1, 3, ..]
        | [0x30, 0x82, _, _, 2, 1, 3, ..]
        | [0x30, 0x83, _, _, _, 2, 1, 3, ..] => pkcs12::read(bytes, request),
        [0x30, 0x81 | 0x82, ..] => Err(format!(
            "this is DER; convert it to PEM with `openssl x509 -inform DER -in {name}`, or `openssl pkey` for a key"
        )),
        // The text around the sections may be in any encoding.
        _ => pem::read(&crate::text::decode_lossy(bytes).0, request),
    }
}

/// Returns whether `bytes` is a JKS store, for fuzzing. Without the store's password, no checksum hides the keys' parser.
pub fn parse_jks(bytes: &[u8]) -> bool {
    let passwords = &Passwords::default();
    let parse = |wanted| jks::read(bytes, &Request { wanted, passwords, file_name: String::new() }).is_ok();
    parse(Wanted::Keys) | parse(Wanted::Trusted)
}

/// The certificates of a PEM file whose keys are well-formed too, for fuzzing.
pub fn parse_pem(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let request =
        Request { wanted: Wanted::Keys, passwords: &Passwords::default(), file_name: String::new() };
    Ok(pem::read(&crate::text::decode_lossy(bytes).0, &request)?.certificates)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::file;
    use ringlog_tests::tls::{Ca, sample};

    #[test]
    fn joined_lines_and_utf_16_hold_the_same_certificate() {
        let ca = Ca::new();
        let (text, expected) = (std::fs::read_to_string(ca.path()).unwrap(), read_trusted(&file(ca.path())));
        assert_eq!(expected.as_ref().unwrap().len(), 1);
        let joined = PemSource::Inline {
            setting: "s".to_owned(),
            text: Secret::new(text.replace('\n', " ")),
            passwords: Passwords::default(),
        };
        assert_eq!(read_trusted(&joined), expected);
        let wide = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        std::fs::write(ca.path(), wide.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
            .unwrap();
        assert_eq!(read_trusted(&file(ca.path())), expected);
    }

    #[test]
    fn a_damaged_jks_store_is_an_error_and_no_panic() {
        let bytes = std::fs::read(sample("keytool.jks")).unwrap();
        let key = Some(Secret::new("key-secret"));
        let is_read = |bytes: &[u8], store: Option<&str>| {
            let passwords = &Passwords { store: store.map(Secret::new), key: key.clone() };
            jks::read(bytes, &Request { wanted: Wanted::Keys, passwords, file_name: String::new() }).is_ok()
        };
        assert!(is_read(&bytes, None) && is_read(&bytes, Some("store-secret")));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 0xff;
            assert!(!is_read(&bytes[..at], None) && !is_read(&changed, Some("store-secret")), "{at}");
        }
    }

    #[test]
    fn the_cas_of_a_keys_chain_are_not_trusted() {
        let passwords = &Passwords { store: Some(Secret::new("store-secret")), key: None };
        let request = Request { wanted: Wanted::Trusted, passwords, file_name: String::new() };
        // Each has a key with a chain of three. Those from keytool also list the root.
        for (name, expected) in [("openssl.p12", 1), ("keytool.p12", 2), ("keytool.jks", 2)] {
            let entries = decode(&std::fs::read(sample(name)).unwrap(), &request).unwrap();
            assert_eq!(entries.certificates.len(), expected, "{name}");
        }
    }
}
