//! PKCS#12 stores. The store's password also protects its keys.

use super::{Entries, Request, Wanted};
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use rustls::pki_types::PrivateKeyDer;

pub(super) fn read(bytes: &[u8], request: &Request<'_>) -> Result<Entries, String> {
    let password = request.store_password().unwrap_or_default();
    let Pkcs12Archive { keys, mut certs, .. } =
        Pkcs12Archive::from_pkcs12(bytes, password).map_err(|error| {
            let cause = match error {
                Error::MacError(_) => return request.wrong_store_password(),
                Error::Pkcs5Error(_) | Error::UnpadError => {
                    "an entry of the PKCS#12 store has another password".to_owned()
                }
                _ => format!("the PKCS#12 store is damaged or uses an unsupported encoding ({error})"),
            };
            let name = &request.file_name;
            format!(
                "{cause}; rewrite it with `keytool -importkeystore -srckeystore {name} -destkeystore new.p12`"
            )
        })?;
    // `openssl pkcs12 -export -nokeys` marks no certificate as trusted.
    let is_plain_list = keys.is_empty() && !certs.iter().any(|bag| bag.trusted);
    if request.wanted == Wanted::Trusted && !is_plain_list {
        certs.retain(|bag| bag.trusted || bag.local_key_id.is_some());
    }
    Ok(Entries {
        certificates: certs.iter().map(|bag| bag.cert.as_der().to_vec().into()).collect(),
        keys: keys.iter().map(|bag| PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())).collect(),
    })
}
