//! ACLs, roles, SCRAM credentials and quotas in the image and in the metadata log.
//!
//! The ACL mode is the ordinary cluster setting `ringlog.acl.mode`.

use super::image::Image;
use super::record::Record;
use crate::cluster::security::acl::{Acl, AclMode, Acls};
use crate::cluster::security::credential::{Credential, Credentials, LoginSecret, ScramHash};
use crate::cluster::security::quota::{Entity, QuotaKey, Quotas};
use std::sync::Arc;

/// The value of a quota. It holds the bits of an `f64`, so that records are `Eq`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaValue(u64);

impl QuotaValue {
    pub(super) fn new(value: f64) -> QuotaValue {
        // The stored text has only one NaN.
        QuotaValue(if value.is_nan() { f64::NAN } else { value }.to_bits())
    }

    pub(super) fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

/// The security state of an image. Each part is shared between images until it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SecurityState {
    acls: Arc<Acls>,
    credentials: Arc<Credentials>,
    quotas: Arc<Quotas>,
    login_secret: Option<LoginSecret>,
}

/// Creates or deletes an ACL.
pub(crate) fn acl_record(acl: &Acl, exists: bool) -> Record {
    Record::Acl { acl: acl.clone(), exists }
}

/// Creates or deletes a role, or adds or removes one of its members.
pub(crate) fn role_record(role: &str, member: Option<&str>, exists: bool) -> Record {
    Record::Role { role: role.to_owned(), member: member.map(str::to_owned), exists }
}

/// Sets or deletes a credential.
pub(crate) fn credential_record(user: &str, hash: ScramHash, credential: Option<&Credential>) -> Record {
    Record::Credential { user: user.to_owned(), hash, credential: credential.cloned() }
}

/// Sets or removes a quota.
pub(crate) fn quota_record(entity: &Entity, key: QuotaKey, value: Option<f64>) -> Record {
    Record::Quota { entity: entity.clone(), key, value: value.map(QuotaValue::new) }
}

/// Sets the login secret.
pub(crate) fn secret_record(secret: &LoginSecret) -> Record {
    Record::LoginSecret(*secret)
}

impl SecurityState {
    pub(super) fn set_acl(&mut self, acl: &Acl, exists: bool) {
        let acls = Arc::make_mut(&mut self.acls);
        if exists { acls.insert(acl.clone()) } else { acls.remove(acl) }
    }

    pub(super) fn set_role(&mut self, role: &str, member: Option<&str>, exists: bool) {
        Arc::make_mut(&mut self.acls).roles_mut().set(role, member, exists);
    }

    pub(super) fn set_credential(&mut self, user: &str, hash: ScramHash, credential: Option<&Credential>) {
        Arc::make_mut(&mut self.credentials).set(user, hash, credential.cloned());
    }

    pub(super) fn set_quota(&mut self, entity: &Entity, key: QuotaKey, value: Option<QuotaValue>) {
        Arc::make_mut(&mut self.quotas).set(entity, key, value.map(QuotaValue::get));
    }

    pub(super) fn set_login_secret(&mut self, secret: LoginSecret) {
        self.login_secret = Some(secret);
    }

    /// The records that restore it from a snapshot.
    pub(super) fn snapshot(&self, records: &mut Vec<Record>) {
        records.extend(self.login_secret.as_ref().map(secret_record));
        records
            .extend(self.credentials.iter().map(|(user, hash, it)| credential_record(user, hash, Some(it))));
        for (role, members) in self.acls.roles().to_members() {
            records.push(role_record(&role, None, true));
            records.extend(members.iter().map(|member| role_record(&role, Some(member), true)));
        }
        records.extend(self.acls.iter().map(|acl| acl_record(acl, true)));
        for (entity, values) in self.quotas.iter() {
            records.extend(values.into_iter().map(|(key, value)| quota_record(&entity, key, Some(value))));
        }
    }
}

impl Image {
    /// The ACLs and roles. The pointer stays the same from image to image while they do not change.
    #[must_use]
    pub fn acls(&self) -> &Arc<Acls> {
        &self.security.acls
    }

    /// The SCRAM credentials, shared like [`Image::acls`].
    #[must_use]
    pub fn credentials(&self) -> &Arc<Credentials> {
        &self.security.credentials
    }

    /// The quotas, shared like [`Image::acls`].
    #[must_use]
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.security.quotas
    }

    /// A random secret that all brokers share. It is stored with the first credential, and never changes.
    pub fn login_secret(&self) -> Option<&[u8]> {
        self.security.login_secret.as_ref().map(|secret| &secret.0[..])
    }

    /// The cluster's ACL mode, or the mode of the broker's own settings if none is stored.
    pub fn acl_mode(&self, file_mode: AclMode) -> AclMode {
        self.stored_acl_mode().unwrap_or(file_mode)
    }

    pub fn stored_acl_mode(&self) -> Option<AclMode> {
        AclMode::from_name(self.cluster_settings.get(AclMode::SETTING)?)
    }

    /// Whether the cluster has ever had a SCRAM user, from a bootstrap file or from the admin API.
    pub fn has_had_users(&self) -> bool {
        self.security.login_secret.is_some()
    }

    /// Explains why ACLs cannot be enforced, if a broker accepts unauthenticated peers: any peer can change the metadata.
    pub(crate) fn check_peers_secured(&self) -> Result<(), String> {
        let Some(open) = self.brokers().find(|broker| !broker.has_secured_peers()) else {
            return Ok(());
        };
        Err(format!(
            "Cannot enforce ACLs: the peer port of broker {} accepts plaintext connections, which bypass ACLs. Restart it \
             with ringlog.peer.tls=require, or with ringlog.acl.allow.plaintext.peers=true if that network is trusted.",
            open.id
        ))
    }

    pub(super) fn check_security(&self) {
        let SecurityState { acls, credentials, login_secret, .. } = &self.security;
        assert_eq!(acls.len(), acls.iter().count(), "the count of ACLs is correct");
        assert!(credentials.is_empty() || login_secret.is_some(), "the first credential brings the secret");
    }
}
