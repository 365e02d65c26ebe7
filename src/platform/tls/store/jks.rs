//! JKS stores. The `jks` crate is not used: it allocates by unchecked counts, so a damaged file could abort a running broker.
//!
//! ```text
//! store       = magic:u32 version:u32 count:u32 entry* SHA-1(password, "Mighty Aphrodite", all before)
//! entry       = 1:u32 alias:text time:u64 key:bytes count:u32 certificate*    a key and its chain
//!             | 2:u32 alias:text time:u64 certificate                         a trusted certificate
//! certificate = type:text der:bytes
//! ```
//!
//! Integers are big-endian. `text` has a 16-bit length, and `bytes` a 32-bit one. Passwords are hashed as UTF-16BE.

use super::{Entries, Request, Wanted};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use bytes::Buf;
use pkcs8::der::Decode;
use pkcs8::der::asn1::AnyRef;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const HEADER: [u8; 8] = [0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2];
const KEY_ENTRY: u32 = 1;
const TRUSTED_ENTRY: u32 = 2;
const DAMAGED: &str = "the JKS store is truncated or damaged; copy the whole file again";

pub(super) fn read(bytes: &[u8], request: &Request<'_>) -> Result<Entries, String> {
    let mut rest = bytes.strip_prefix(&HEADER).ok_or(DAMAGED)?;
    let (mut entries, mut encrypted_keys) = (Entries::default(), Vec::new());
    for _ in 0..rest.try_get_u32().map_err(|_| DAMAGED)? {
        let Entry { encrypted_key, mut chain } = take_entry(&mut rest).ok_or(DAMAGED)?;
        if request.wanted == Wanted::Trusted {
            chain.truncate(1);
        }
        entries.certificates.append(&mut chain);
        encrypted_keys.extend(encrypted_key.filter(|_| request.wanted == Wanted::Keys));
    }
    let (content, checksum) =
        (&bytes[..bytes.len() - rest.len()], rest.get(..SHA1_OUTPUT_LEN).ok_or(DAMAGED)?);
    // As in Java, a store opens without its password, which only protects its integrity.
    if request
        .store_password()
        .is_some_and(|password| hash(password, &[b"Mighty Aphrodite", content]) != checksum)
    {
        return Err(request.wrong_store_password());
    }
    for encrypted in encrypted_keys {
        let key = decrypt(encrypted, request.key_password().unwrap_or_default());
        entries.keys.push(PrivateKeyDer::Pkcs8(key.ok_or_else(|| request.wrong_key_password())?.into()));
    }
    Ok(entries)
}

struct Entry<'a> {
    encrypted_key: Option<&'a [u8]>,
    chain: Vec<CertificateDer<'static>>,
}

fn take_entry<'a>(rest: &mut &'a [u8]) -> Option<Entry<'a>> {
    let (kind, _alias, _time) = (rest.try_get_u32().ok()?, take_field(rest, 2)?, rest.try_get_u64().ok()?);
    let (encrypted_key, count) = match kind {
        KEY_ENTRY => (Some(take_field(rest, 4)?), rest.try_get_u32().ok()?),
        TRUSTED_ENTRY => (None, 1),
        _ => return None,
    };
    let mut chain = Vec::new();
    for _ in 0..count {
        let (_type, der) = (take_field(rest, 2)?, take_field(rest, 4)?);
        chain.push(der.to_vec().into());
    }
    Some(Entry { encrypted_key, chain })
}

fn take_field<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = rest.try_get_uint(length_bytes).ok()? as usize;
    rest.split_off(..length)
}

/// Decrypts an `EncryptedPrivateKeyInfo`. Its data is a salt, the key XORed with repeated hashes of the salt, and the key's hash.
fn decrypt(der: &[u8], password: &str) -> Option<Vec<u8>> {
    let data = Vec::<AnyRef<'_>>::from_der(der).ok()?.get(1)?.value();
    let (salt, rest) = data.split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (encrypted, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let (mut mask, mut key) = (salt.to_vec(), Vec::new());
    for block in encrypted.chunks(SHA1_OUTPUT_LEN) {
        mask = hash(password, &[&mask]);
        key.extend(block.iter().zip(&mask).map(|(byte, mask)| byte ^ mask));
    }
    (hash(password, &[&key]) == checksum).then_some(key)
}

fn hash(password: &str, parts: &[&[u8]]) -> Vec<u8> {
    let mut input: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    input.append(&mut parts.concat());
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &input).as_ref().to_vec()
}
