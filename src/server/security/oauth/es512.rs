//! ES512 (RFC 7518), which `jsonwebtoken` lacks.

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

const NAME: &str = "ES512";
/// The first byte of an uncompressed point in SEC 1.
const UNCOMPRESSED: u8 = 4;

pub(super) struct PublicKey(UnparsedPublicKey<Vec<u8>>);

impl PublicKey {
    pub fn parse(jwk: &Value) -> Option<PublicKey> {
        let coordinate = |name: &str| URL_SAFE_NO_PAD.decode(jwk[name].as_str()?).ok();
        let point = [vec![UNCOMPRESSED], coordinate("x")?, coordinate("y")?].concat();
        (jwk["alg"].is_null() || jwk["alg"] == NAME)
            .then(|| PublicKey(UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point)))
    }

    /// The claims of a token that this key has signed.
    pub fn verify(&self, token: &str) -> Option<Value> {
        let (signed, signature) = token.rsplit_once('.')?;
        self.0.verify(signed.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
        decode(signed.split_once('.')?.1)
    }
}

/// The header of a token that uses ES512 and no critical extension.
pub(super) fn header(token: &str) -> Option<Value> {
    decode(token.split_once('.')?.0).filter(|header| header["alg"] == NAME && header["crit"].is_null())
}

fn decode(part: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}
