//! The credentials that logins are checked against. An unknown user gets a decoy, so that its exchange looks like that of
//! a known user with a wrong password.

use crate::cluster::config::security::SaslConfig;
use crate::cluster::security::credential::{Credential, Credentials, ScramHash};
use crate::cluster::security::{Secret, scram};

/// The salt length and the iteration count of decoys while no user exists.
const DEFAULT_SHAPE: (usize, u32) = (32, 4_096);
/// Kafka's own tools write salts in base 36.
const BASE_36: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// The users in the metadata.
#[derive(Clone, Copy)]
pub struct Users<'a> {
    pub credentials: &'a Credentials,
    /// The cluster's secret. It keeps a decoy's salt the same on every broker, and unpredictable.
    pub secret: &'a [u8],
}

impl Users<'_> {
    /// Whether `credential` is still the user's. The user may have been changed or deleted during the exchange.
    pub(super) fn is_current(&self, user: &str, hash: ScramHash, credential: &Credential) -> bool {
        self.credentials.get(user, hash) == Some(credential)
    }

    pub(super) fn credential_or_decoy(&self, user: &str, hash: ScramHash) -> Credential {
        // Computed for known users too, so that both take the same time.
        let decoy = self.decoy(user, hash);
        self.credentials.get(user, hash).cloned().unwrap_or(decoy)
    }

    /// The check of a PLAIN password against the user's credentials.
    pub(super) fn password_check(&self, config: &SaslConfig, user: &str, password: &str) -> PasswordCheck {
        let mut hashes = self.plain_hashes(config, user);
        if hashes.is_empty()
            && let Some(model) = self.first_user()
        {
            hashes = self.plain_hashes(config, model);
        }
        let candidates =
            hashes.into_iter().map(|hash| (hash, self.credential_or_decoy(user, hash))).collect();
        PasswordCheck { password: Secret::new(password), candidates, needs_all: needs_all(config) }
    }

    /// Decides a PLAIN login whose password has matched these credentials. The error is the reason for the operator.
    pub(super) fn accept_password(
        &self,
        config: &SaslConfig,
        user: &str,
        matched: &[(ScramHash, Credential)],
    ) -> Result<(), &'static str> {
        let stored = self.plain_hashes(config, user).len();
        match matched.iter().filter(|(hash, credential)| self.is_current(user, *hash, credential)).count() {
            _ if !self.credentials.has_user(user) => Err("unknown user"),
            _ if stored == 0 => Err("the user has no credential for an enabled SCRAM mechanism"),
            0 => Err("wrong password"),
            current if current < stored && needs_all(config) => Err(
                "the user's two SCRAM credentials have different passwords: run `ringlog user set-password`",
            ),
            _ => Ok(()),
        }
    }

    /// The hashes of the user's credentials that count for PLAIN.
    fn plain_hashes(&self, config: &SaslConfig, user: &str) -> Vec<ScramHash> {
        config
            .plain_hashes
            .iter()
            .copied()
            .filter(|hash| self.credentials.get(user, *hash).is_some())
            .collect()
    }

    fn first_user(&self) -> Option<&str> {
        self.credentials.users().next()
    }

    /// A credential that no password matches, in the shape of the first user's.
    fn decoy(&self, user: &str, hash: ScramHash) -> Credential {
        let model = self.first_user().and_then(|first| {
            std::iter::once(hash).chain(ScramHash::ALL).find_map(|hash| self.credentials.get(first, hash))
        });
        let (salt_bytes, iterations) =
            model.map_or(DEFAULT_SHAPE, |model| (model.salt.len(), model.iterations));
        let block = |n: u32| hash.hmac(self.secret, &[&n.to_be_bytes(), user.as_bytes()].concat());
        let mut salt: Vec<u8> = (0..).flat_map(block).take(salt_bytes).collect();
        if model.is_some_and(|model| model.salt.iter().all(|byte| BASE_36.contains(byte))) {
            salt.iter_mut().for_each(|byte| *byte = BASE_36[usize::from(*byte) % BASE_36.len()]);
        }
        Credential::from_salted_password(hash, &block(u32::MAX), &salt, iterations)
    }
}

/// Whether a PLAIN password must match all credentials that count, since the metadata does not show which is the newer one.
/// On a listener with SCRAM one is enough: the same password logs in with that mechanism anyway.
fn needs_all(config: &SaslConfig) -> bool {
    !ScramHash::ALL.into_iter().any(|hash| config.enables(hash))
}

/// A password, and the credentials that it may match.
pub struct PasswordCheck {
    password: Secret,
    candidates: Vec<(ScramHash, Credential)>,
    needs_all: bool,
}

impl PasswordCheck {
    /// Returns the credentials that match, or the first if one is enough. This takes milliseconds.
    pub fn run(self) -> Vec<(ScramHash, Credential)> {
        let password = self.password.expose().as_bytes();
        let needed = if self.needs_all { self.candidates.len() } else { 1 };
        let candidates = self.candidates.into_iter();
        candidates
            .filter(|(hash, credential)| scram::is_password(*hash, credential, password))
            .take(needed)
            .collect()
    }
}
