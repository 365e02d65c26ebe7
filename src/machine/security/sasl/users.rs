//! The credentials that logins are checked against. An unknown user gets a decoy, so that its exchange looks like that of
//! a known user with a wrong password.

use crate::machine::security::credential::{Credential, Credentials, ScramHash};
use crate::machine::security::{Secret, scram};

/// The salt length and the iteration count of decoys while no user exists.
const DEFAULT_SHAPE: (usize, u32) = (32, 4_096);
/// Kafka's own tools write salts in base 36.
const BASE_36: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// The users in the metadata.
#[derive(Clone, Copy)]
pub(crate) struct Users<'a> {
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

    /// The check of a PLAIN password against each of the user's credentials.
    pub(super) fn password_check(&self, user: &str, password: &str) -> PasswordCheck {
        let model = if self.credentials.has_user(user) { Some(user) } else { self.first_user() };
        let has = |hash: &ScramHash| model.is_some_and(|model| self.credentials.get(model, *hash).is_some());
        let candidates =
            ScramHash::ALL.into_iter().filter(has).map(|hash| (hash, self.credential_or_decoy(user, hash)));
        PasswordCheck { password: Secret::new(password), candidates: candidates.collect() }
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

/// A password, and the credentials that it may match.
pub(crate) struct PasswordCheck {
    password: Secret,
    candidates: Vec<(ScramHash, Credential)>,
}

impl PasswordCheck {
    /// Returns the credential that matches. This takes milliseconds.
    pub(crate) fn run(self) -> Option<(ScramHash, Credential)> {
        let password = self.password.expose().as_bytes();
        self.candidates.into_iter().find(|(hash, credential)| scram::is_password(*hash, credential, password))
    }
}
