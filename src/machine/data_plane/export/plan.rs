//! Validates the requests of a backup, and plans them.

use super::{PARTITIONS_MAX, Position};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::{ApiError, Image};
use crate::cluster::security::credential::{ITERATIONS_MAX, ITERATIONS_MIN};
use crate::cluster::security::request::{CredentialChange, NAME_BYTES_MAX};
use crate::data_plane::fetch_session::FetchParams;

/// Checks the number of partitions that a request names.
pub fn check(partitions: usize) -> Result<(), ApiError> {
    if partitions > PARTITIONS_MAX {
        let message = format!("A request of a backup names at most {PARTITIONS_MAX} partitions.");
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    }
    Ok(())
}

impl Position {
    /// The fetch that continues the copy.
    pub fn params(&self, max_bytes: u32) -> FetchParams {
        FetchParams {
            fetch_offset: self.offset,
            max_bytes: i32::try_from(max_bytes).unwrap_or(i32::MAX),
            current_leader_epoch: self.leader_epoch,
            last_fetched_epoch: self.last_epoch,
        }
    }
}

/// The restored credentials whose users do not exist yet.
pub fn new_credentials(
    image: &Image,
    mut changes: Vec<CredentialChange>,
) -> Result<Vec<CredentialChange>, ApiError> {
    if let Some(invalid) = changes.iter().find(|change| !is_valid(change)) {
        let message =
            format!("The {} credential of user {:?} is malformed.", invalid.hash.name(), invalid.user);
        return Err(ApiError::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, message));
    }
    changes.retain(|change| !image.credentials().has_user(&change.user));
    Ok(changes)
}

/// Whether AlterUserScramCredentials could have stored it.
fn is_valid(CredentialChange { user, hash, credential }: &CredentialChange) -> bool {
    credential.as_ref().is_some_and(|it| {
        [user.len(), it.salt.len()].iter().all(|bytes| (1..=NAME_BYTES_MAX).contains(bytes))
            && (ITERATIONS_MIN..=ITERATIONS_MAX).contains(&it.iterations)
            && [it.stored_key.len(), it.server_key.len()] == [hash.output_bytes(); 2]
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::security::credential_record;
    use crate::cluster::security::credential::{Credential, ScramHash};

    #[test]
    fn a_restore_neither_replaces_nor_deletes_users_and_stores_no_malformed_key() {
        let (hash, mut image) = (ScramHash::Sha256, Image::default());
        let valid = Credential::from_salted_password(hash, b"password", b"salt", ITERATIONS_MIN);
        image.apply_record(&credential_record("admin", ScramHash::Sha512, Some(&valid)));
        let restore = |user: &str, credential| {
            let change = CredentialChange { user: user.to_owned(), hash, credential };
            new_credentials(&image, vec![change]).map(|new| new.len()).ok()
        };
        assert_eq!(
            ["alice", "admin", ""].map(|user| restore(user, Some(valid.clone()))),
            [Some(1), Some(0), None]
        );
        assert_eq!(restore("admin", None), None);
        assert_eq!(restore("alice", Some(Credential { iterations: 0, ..valid.clone() })), None);
        assert_eq!(restore("alice", Some(Credential { stored_key: Vec::new(), ..valid })), None);
    }
}
