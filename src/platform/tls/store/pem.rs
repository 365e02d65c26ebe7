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
