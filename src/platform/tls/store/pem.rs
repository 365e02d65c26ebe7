//! PEM text. Any white space may separate the lines, because a properties file joins them.

use super::{Entries, Request, Wanted};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::PrivateKeyDer;

const DAMAGED: &str = "a PEM section is truncated or damaged; copy the whole file again";

pub(super) fn read(text: &str, request: &Request<'_>) -> Result<Entries, String> {
    let mut entries = Entries::default();
    for section in text.split("-----BEGIN ").skip(1) {
        let (label, rest) = section.split_once("-----").ok_or(DAMAGED)?;
        let (body, _) = rest.split_once(&format!("-----END {label}-----")).ok_or(DAMAGED)?;
        let der = || STANDARD.decode(body.split_whitespace().collect::<String>()).map_err(|_| DAMAGED);
        if label.ends_with("CERTIFICATE") {
            entries.certificates.push(der()?.into());
        } else if label.ends_with("PRIVATE KEY") && request.wanted == Wanted::Keys {
            entries.keys.push(match label {
                _ if body.contains("Proc-Type:") => return Err(unsupported_encryption(request)),
                "ENCRYPTED PRIVATE KEY" => PrivateKeyDer::Pkcs8(decrypt(&der()?, request)?.into()),
                "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(der()?.into()),
                "EC PRIVATE KEY" => PrivateKeyDer::Sec1(der()?.into()),
                _ => PrivateKeyDer::Pkcs8(der()?.into()),
            });
        }
    }
    Ok(entries)
}

fn decrypt(der: &[u8], request: &Request<'_>) -> Result<Vec<u8>, String> {
    let encrypted = EncryptedPrivateKeyInfoRef::try_from(der)
        .ok()
        .filter(|encrypted| encrypted.encryption_algorithm.pbes2().is_some())
        .ok_or_else(|| unsupported_encryption(request))?;
    let key = encrypted.decrypt(request.key_password().unwrap_or_default());
    Ok(key.map_err(|_| request.wrong_key_password())?.as_bytes().to_vec())
}

fn unsupported_encryption(request: &Request<'_>) -> String {
    let name = &request.file_name;
    format!(
        "the key's encryption scheme is not supported; convert it with `openssl pkey -in {name} -aes256 -out key.pem`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::store::parse_pem;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use ringlog_tests::saved::{damaged, forms};

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn sections_are_read_in_any_layout(
            certificates in vec(vec(any::<u8>(), 1..100), 1..4),
            width in 1..80usize,
            space in "[ \t\n]{1,2}",
            around in "[a-z:é¤\\x00 \n]{0,20}",
        ) {
            let section = |der: &Vec<u8>| {
                let body = STANDARD.encode(der);
                let lines: Vec<_> = body.as_bytes().chunks(width).map(String::from_utf8_lossy).collect();
                let body = lines.join(&space);
                format!("{around}-----BEGIN CERTIFICATE-----{space}{body}{space}-----END CERTIFICATE-----")
            };
            let text = certificates.iter().map(section).collect::<String>() + &around;
            for file in forms(&text).into_iter().chain([damaged(&text)]) {
                let read: Vec<_> = parse_pem(&file).unwrap().iter().map(|der| der.to_vec()).collect();
                prop_assert_eq!(&read, &certificates);
            }
        }

        #[test]
        fn a_damaged_or_truncated_section_is_refused(key in vec(any::<u8>(), 1..100), at: prop::sample::Index) {
            let (head, body) = ("-----BEGIN PRIVATE KEY-----\n", STANDARD.encode(key));
            let mut text = format!("{head}{body}\n-----END PRIVATE KEY-----");
            let at = head.len() + at.index(text.len() - head.len());
            prop_assert!(parse_pem(text.as_bytes()).is_ok());
            prop_assert_eq!(parse_pem(&text.as_bytes()[..at]), Err(DAMAGED.to_owned()));
            text.insert(at, '¤');
            prop_assert_eq!(parse_pem(&damaged(&text)), Err(DAMAGED.to_owned()));
        }
    }
}
