//! SCRAM (RFC 5802 and RFC 7677) without channel binding: its messages and proofs, for both sides.
//!
//! ```text
//! client-first   n,,n=USER,r=CLIENT_NONCE
//! server-first   r=NONCE,s=SALT,i=ITERATIONS      NONCE is the client's nonce followed by the server's
//! client-final   c=biws,r=NONCE,p=PROOF
//! server-final   v=SIGNATURE
//! ```
//!
//! As in Kafka, names and passwords are used as UTF-8, without SASLprep.

use super::Secret;
use super::credential::{Credential, ScramHash};
use aws_lc_rs::{constant_time, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

/// The iteration counts that a client accepts. Fewer would let a false server guess the password cheaply.
const CLIENT_ITERATIONS: RangeInclusive<u32> = 4_096..=1_000_000;
/// The GS2 header `n,,` in base64.
const DEFAULT_BINDING: &str = "biws";

/// The password after key stretching, from which both keys of a credential are derived.
#[must_use]
pub fn salted_password(hash: ScramHash, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
    let algorithm = match hash {
        ScramHash::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
        ScramHash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
    };
    let mut salted = vec![0; hash.output_bytes()];
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
    salted
}

/// Whether `credential` was derived from `password`. This takes milliseconds.
pub(super) fn is_password(hash: ScramHash, credential: &Credential, password: &[u8]) -> bool {
    let salted = salted_password(hash, password, &credential.salt, credential.iterations);
    is_equal(&hash.digest(&hash.hmac(&salted, b"Client Key")), &credential.stored_key)
}

/// Compares in constant time.
pub(super) fn is_equal(a: &[u8], b: &[u8]) -> bool {
    constant_time::verify_slices_are_equal(a, b).is_ok()
}

fn xor(a: &[u8], b: &[u8]) -> Vec<u8> {
    a.iter().zip(b).map(|(a, b)| a ^ b).collect()
}

/// Decodes a name in which `,` is written as `=2C` and `=` as `=3D`.
fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut decoded = parts.next()?.to_owned();
    for part in parts {
        let (escape, rest) = part.split_at_checked(2)?;
        decoded.push(match escape {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        decoded.push_str(rest);
    }
    Some(decoded)
}

/// Splits a message that starts with a GS2 header (RFC 5801) into the authorization id, which may be empty, and the rest.
pub(super) fn split_gs2_header(message: &str) -> Option<(String, &str)> {
    let (id, rest) = message.strip_prefix("n,").or_else(|| message.strip_prefix("y,"))?.split_once(',')?;
    let id = if id.is_empty() { String::new() } else { unescape(id.strip_prefix("a=")?)? };
    Some((id, rest))
}

/// The client's first message.
pub(super) struct ClientFirst<'a> {
    pub user: String,
    pub authorization_id: String,
    /// `user` is the id of a delegation token (KIP-48).
    pub is_delegation_token: bool,
    header: &'a str,
    bare: &'a str,
    nonce: &'a str,
}

impl ClientFirst<'_> {
    pub fn parse(message: &[u8]) -> Option<ClientFirst<'_>> {
        let message = str::from_utf8(message).ok()?;
        let (authorization_id, bare) = split_gs2_header(message)?;
        let mut attributes = bare.split(',');
        let user = unescape(attributes.next()?.strip_prefix("n=")?)?;
        let nonce = attributes.next()?.strip_prefix("r=")?;
        let is_delegation_token = attributes.any(|other| other.eq_ignore_ascii_case("tokenauth=true"));
        let is_valid = !user.is_empty() && !nonce.is_empty() && nonce.bytes().all(|b| b.is_ascii_graphic());
        let header = &message[..message.len() - bare.len()];
        is_valid.then_some(ClientFirst { user, authorization_id, is_delegation_token, header, bare, nonce })
    }
}

/// Why a client's final message is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProofError {
    Malformed,
    Nonce,
    Proof,
}

/// The server's side of an exchange, between the client's two messages.
pub(super) struct ScramServer {
    pub hash: ScramHash,
    pub user: String,
    pub credential: Credential,
    pub server_first: String,
    binding: String,
    client_first_bare: String,
    client_nonce: String,
    nonce: String,
}

impl ScramServer {
    pub fn new(hash: ScramHash, first: ClientFirst<'_>, credential: Credential, nonce: &str) -> ScramServer {
        let nonce = format!("{}{nonce}", first.nonce);
        let salt = BASE64.encode(&credential.salt);
        ScramServer {
            hash,
            user: first.user,
            server_first: format!("r={nonce},s={salt},i={}", credential.iterations),
            credential,
            binding: BASE64.encode(first.header),
            client_first_bare: first.bare.to_owned(),
            client_nonce: first.nonce.to_owned(),
            nonce,
        }
    }

    /// Checks the client's final message, and returns the server's.
    pub fn finish(&self, message: &[u8]) -> Result<Vec<u8>, ProofError> {
        let (signed, binding, nonce, proof) = parse_client_final(message).ok_or(ProofError::Malformed)?;
        // Kafka does not check the binding, so a client may send the default whatever its header was.
        if binding != self.binding && binding != DEFAULT_BINDING {
            return Err(ProofError::Malformed);
        }
        // librdkafka before 2.6.1 puts its own nonce in front once more.
        if nonce != self.nonce && nonce.strip_prefix(&self.client_nonce) != Some(&self.nonce) {
            return Err(ProofError::Nonce);
        }
        let (hash, Credential { stored_key, server_key, .. }) = (self.hash, &self.credential);
        let transcript = format!("{},{},{signed}", self.client_first_bare, self.server_first);
        let signature = hash.hmac(stored_key, transcript.as_bytes());
        if proof.len() != signature.len() || !is_equal(&hash.digest(&xor(&proof, &signature)), stored_key) {
            return Err(ProofError::Proof);
        }
        Ok(format!("v={}", BASE64.encode(hash.hmac(server_key, transcript.as_bytes()))).into_bytes())
    }
}

/// The part that the proof covers, the channel binding, the nonce and the proof.
pub(super) fn parse_client_final(message: &[u8]) -> Option<(&str, &str, &str, Vec<u8>)> {
    let (signed, proof) = str::from_utf8(message).ok()?.rsplit_once(",p=")?;
    let mut attributes = signed.split(',');
    let binding = attributes.next()?.strip_prefix("c=")?;
    let nonce = attributes.next()?.strip_prefix("r=")?;
    Some((signed, binding, nonce, BASE64.decode(proof).ok()?))
}

/// The nonce, the salt and the iteration count.
pub(super) fn parse_server_first(message: &[u8]) -> Option<(&str, Vec<u8>, u32)> {
    let mut attributes = str::from_utf8(message).ok()?.split(',');
    let nonce = attributes.next()?.strip_prefix("r=")?;
    let salt = BASE64.decode(attributes.next()?.strip_prefix("s=")?).ok()?;
    Some((nonce, salt, attributes.next()?.strip_prefix("i=")?.parse().ok()?))
}

/// The server's signature.
pub(super) fn parse_server_final(message: &[u8]) -> Option<Vec<u8>> {
    BASE64.decode(str::from_utf8(message).ok()?.split(',').next()?.strip_prefix("v=")?).ok()
}

/// The client's side of an exchange.
pub struct ScramClient {
    hash: ScramHash,
    password: Secret,
    nonce: String,
    first_bare: String,
    server_signature: Option<Vec<u8>>,
}

impl ScramClient {
    /// `nonce` must be random, printable ASCII without commas.
    pub fn new(hash: ScramHash, user: &str, password: &Secret, nonce: &str) -> ScramClient {
        let first_bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let (password, nonce) = (password.clone(), nonce.to_owned());
        ScramClient { hash, password, nonce, first_bare, server_signature: None }
    }

    /// The client's first message.
    pub fn first(&self) -> Vec<u8> {
        format!("n,,{}", self.first_bare).into_bytes()
    }

    /// The client's final message.
    pub fn respond(&mut self, server_first: &[u8]) -> Result<Vec<u8>, String> {
        let (nonce, salt, iterations) =
            parse_server_first(server_first).ok_or("the broker's SCRAM challenge is malformed")?;
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err("the broker's SCRAM nonce does not extend the client's".to_owned());
        }
        if !CLIENT_ITERATIONS.contains(&iterations) {
            return Err(format!("the broker's SCRAM iteration count {iterations} is out of range"));
        }
        let hash = self.hash;
        let salted = salted_password(hash, self.password.expose().as_bytes(), &salt, iterations);
        let signed = format!("c={DEFAULT_BINDING},r={nonce}");
        let transcript = [self.first_bare.as_bytes(), server_first, signed.as_bytes()].join(&b',');
        let client_key = hash.hmac(&salted, b"Client Key");
        let proof = xor(&client_key, &hash.hmac(&hash.digest(&client_key), &transcript));
        self.server_signature = Some(hash.hmac(&hash.hmac(&salted, b"Server Key"), &transcript));
        Ok(format!("{signed},p={}", BASE64.encode(proof)).into_bytes())
    }

    /// Checks that the server's final message proves that it has the user's credential.
    pub fn verify(&self, server_final: &[u8]) -> Result<(), String> {
        match (parse_server_final(server_final), &self.server_signature) {
            (Some(signature), Some(expected)) if is_equal(&signature, expected) => Ok(()),
            _ => Err("the broker's SCRAM signature is wrong: it lacks this user's credential".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 7677, section 3.
    #[test]
    fn both_sides_match_the_rfc() {
        const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let (hash, salt) = (ScramHash::Sha256, BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap());
        let salted = salted_password(hash, b"pencil", &salt, 4096);
        let credential = Credential::from_salted_password(hash, &salted, &salt, 4096);
        assert!(is_password(hash, &credential, b"pencil") && !is_password(hash, &credential, b"pencil "));

        let mut client = ScramClient::new(hash, "user", &Secret::new("pencil"), &NONCE[..20]);
        let first = client.first();
        let server = ScramServer::new(hash, ClientFirst::parse(&first).unwrap(), credential, &NONCE[20..]);
        let last = client.respond(server.server_first.as_bytes()).unwrap();
        assert_eq!(
            last,
            format!("c=biws,r={NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=").as_bytes()
        );
        let signature = server.finish(&last).unwrap();
        assert_eq!(signature, b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(client.verify(&signature), Ok(()));
        assert!(client.verify(b"v=AAAA").is_err());
    }

    #[test]
    fn names_are_unescaped_and_malformed_first_messages_are_refused() {
        let message = ScramClient::new(ScramHash::Sha256, "a=2C,é", &Secret::new(""), "x").first();
        assert_eq!(ClientFirst::parse(&message).unwrap().user, "a=2C,é");
        assert_eq!(ClientFirst::parse(b"y,a=b,n=a,r=x,other=1").unwrap().authorization_id, "b");
        for bad in ["", "n,,n=,r=x", "n,,n=a,r=", "n,,n=a=,r=x", "n,,m=1,n=a,r=x", "p=tls-unique,,n=a,r=x"] {
            assert!(ClientFirst::parse(bad.as_bytes()).is_none(), "{bad}");
        }
    }

    #[test]
    fn a_client_refuses_a_foreign_nonce_and_weak_stretching() {
        let mut client = ScramClient::new(ScramHash::Sha256, "a", &Secret::new("p"), "mine");
        for bad in ["r=other,s=AAAA,i=4096", "r=mine,s=AAAA,i=4096", "r=mine1,s=AAAA,i=1"] {
            assert!(client.respond(bad.as_bytes()).is_err(), "{bad}");
        }
        assert!(client.verify(b"v=").is_err());
    }
}
