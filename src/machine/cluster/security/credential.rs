//! SCRAM credentials as the metadata stores them: derived keys, from which a client's proof cannot be computed.

use aws_lc_rs::{digest, hmac};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The fewest iterations that Kafka accepts, and the default of its tools.
pub const ITERATIONS_MIN: u32 = 4_096;
/// The most iterations that Kafka accepts.
pub const ITERATIONS_MAX: u32 = 16_384;

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ScramHash {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl ScramHash {
    /// Both, by ascending code.
    pub const ALL: [ScramHash; 2] = [ScramHash::Sha256, ScramHash::Sha512];

    /// The mechanism's code in the SCRAM admin APIs.
    #[must_use]
    pub fn code(self) -> i8 {
        self as i8 + 1
    }

    /// The hash of the mechanism with this code.
    #[must_use]
    pub fn from_code(code: i8) -> Option<ScramHash> {
        ScramHash::ALL.into_iter().find(|hash| hash.code() == code)
    }

    /// The mechanism's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["SCRAM-SHA-256", "SCRAM-SHA-512"][self as usize]
    }

    /// The hash of the mechanism with this name, in any case.
    #[must_use]
    pub fn from_name(name: &str) -> Option<ScramHash> {
        ScramHash::ALL.into_iter().find(|hash| hash.name().eq_ignore_ascii_case(name))
    }

    /// The length of a digest, and so of a salted password and of each key.
    #[must_use]
    pub fn output_bytes(self) -> usize {
        [32, 64][self as usize]
    }

    /// `H(data)` of RFC 5802.
    #[must_use]
    pub fn digest(self, data: &[u8]) -> Vec<u8> {
        digest::digest([&digest::SHA256, &digest::SHA512][self as usize], data).as_ref().to_vec()
    }

    /// `HMAC(key, data)` of RFC 5802.
    #[must_use]
    pub fn hmac(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        let algorithm = [hmac::HMAC_SHA256, hmac::HMAC_SHA512][self as usize];
        hmac::sign(&hmac::Key::new(algorithm, key), data).as_ref().to_vec()
    }
}

/// What a broker knows of one user's password for one mechanism. `Debug` hides the salt and the keys.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The salt.
    pub salt: Vec<u8>,
    /// The iteration count of PBKDF2.
    pub iterations: u32,
    /// Verifies a client's proof.
    pub stored_key: Vec<u8>,
    /// Signs the broker's final message.
    pub server_key: Vec<u8>,
}

impl Credential {
    /// Derives the keys as in RFC 5802. The salted password is enough to log in, so it is never stored.
    #[must_use]
    pub fn from_salted_password(
        hash: ScramHash,
        salted_password: &[u8],
        salt: &[u8],
        iterations: u32,
    ) -> Credential {
        Credential {
            salt: salt.to_vec(),
            iterations,
            stored_key: hash.digest(&hash.hmac(salted_password, b"Client Key")),
            server_key: hash.hmac(salted_password, b"Server Key"),
        }
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

/// The cluster's random secret, from which the salts of unknown users are derived. `Debug` hides it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginSecret(pub [u8; 32]);

impl fmt::Debug for LoginSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// The credentials of all users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Credentials {
    /// Indexed by [`ScramHash`]. A user has at least one.
    users: BTreeMap<Arc<str>, [Option<Arc<Credential>>; 2]>,
}

impl Credentials {
    /// A user's credential for one mechanism.
    #[must_use]
    pub fn get(&self, user: &str, hash: ScramHash) -> Option<&Credential> {
        self.users.get(user)?[hash as usize].as_deref()
    }

    /// Whether the user has a credential for any mechanism.
    #[must_use]
    pub fn has_user(&self, user: &str) -> bool {
        self.users.contains_key(user)
    }

    /// Whether there are no users.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// The user names, in order.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &str> {
        self.users.keys().map(|user| &**user)
    }

    /// Every credential, ordered by user and hash.
    pub fn iter(&self) -> impl Iterator<Item = (&str, ScramHash, &Credential)> {
        self.users.iter().flat_map(|(user, all)| {
            let hashes = ScramHash::ALL.into_iter();
            hashes.filter_map(move |hash| Some((&**user, hash, all[hash as usize].as_deref()?)))
        })
    }

    /// Sets a credential. `None` deletes it.
    pub fn set(&mut self, user: &str, hash: ScramHash, credential: Option<Credential>) {
        let all = self.users.entry(user.into()).or_default();
        all[hash as usize] = credential.map(Arc::new);
        if all.iter().all(Option::is_none) {
            self.users.remove(user);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_exists_until_the_last_credential_is_deleted() {
        let mut credentials = Credentials::default();
        for hash in ScramHash::ALL {
            credentials.set("alice", hash, Some(Credential::from_salted_password(hash, b"x", b"salt", 4096)));
            assert_eq!(credentials.get("alice", hash).unwrap().stored_key.len(), hash.output_bytes());
        }
        credentials.set("alice", ScramHash::Sha256, None);
        assert!(credentials.has_user("alice"));
        let left = credentials.get("alice", ScramHash::Sha512).unwrap();
        assert_eq!(format!("{left:?}"), "Credential { iterations: 4096, .. }");
        credentials.set("alice", ScramHash::Sha512, None);
        assert_eq!(credentials, Credentials::default());
    }
}
