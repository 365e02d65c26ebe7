//! ACLs, SCRAM credentials and quotas in the image and in the metadata log. They need metadata level 6.
//!
//! They travel as cluster settings under reserved names, which clients neither see nor change. Keys are JSON arrays.
//!
//! | `ringlog.security.` | value |
//! |---|---|
//! | `acl:<ACL>` | empty |
//! | `scram:<user and hash>` | `<iterations>:<salt>:<stored key>:<server key>`, in base64 |
//! | `quota:<entity and key>` | a decimal number |
//! | `secret` | the login secret, in base64; written with the first credential, and never removed |
//!
//! The ACL mode is the ordinary cluster setting `ringlog.acl.mode`.

use super::features::{FOUNDER_LEVEL, LEVEL_6, METADATA_LEVEL, PEERS_SECURED};
use super::image::Image;
use super::record::Record;
use crate::security::acl::{Acl, AclMode, Acls};
use crate::security::credential::{Credential, Credentials, LoginSecret, ScramHash};
use crate::security::quota::{Entity, QuotaKey, Quotas};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::Serialize;
use std::sync::Arc;

const PREFIX: &str = "ringlog.security.";

/// The security state of an image. Each part is shared between images until it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SecurityState {
    acls: Arc<Acls>,
    credentials: Arc<Credentials>,
    quotas: Arc<Quotas>,
    login_secret: Option<LoginSecret>,
}

fn record(name: &str, value: Option<String>) -> Record {
    Record::BrokerSetting { broker: None, name: format!("{PREFIX}{name}"), value }
}

fn keyed_record(kind: &str, key: &impl Serialize, value: Option<String>) -> Record {
    record(&format!("{kind}:{}", serde_json::to_string(key).expect("a key holds no map")), value)
}

/// Creates or deletes an ACL.
pub(crate) fn acl_record(acl: &Acl, exists: bool) -> Record {
    let Acl { resource_type, pattern_type, name, principal, host, operation, permission } = acl;
    let key = (resource_type, pattern_type, name, principal, host, operation, permission);
    keyed_record("acl", &key, exists.then(String::new))
}

/// Sets or deletes a credential.
pub(crate) fn credential_record(user: &str, hash: ScramHash, credential: Option<&Credential>) -> Record {
    let value = credential.map(|Credential { salt, iterations, stored_key, server_key }| {
        format!("{iterations}:{}", [salt, stored_key, server_key].map(|part| BASE64.encode(part)).join(":"))
    });
    keyed_record("scram", &(user, hash), value)
}

fn parse_credential(value: &str) -> Option<Credential> {
    let (iterations, rest) = value.split_once(':')?;
    let mut parts = rest.split(':').map(|part| BASE64.decode(part).ok());
    let (salt, stored_key, server_key) = (parts.next()??, parts.next()??, parts.next()??);
    Some(Credential { salt, iterations: iterations.parse().ok()?, stored_key, server_key })
}

/// Sets or removes a quota.
pub(crate) fn quota_record(entity: &Entity, key: QuotaKey, value: Option<f64>) -> Record {
    keyed_record("quota", &(entity, key), value.map(|value| value.to_string()))
}

/// Sets the login secret.
pub(crate) fn secret_record(secret: &LoginSecret) -> Record {
    record("secret", Some(BASE64.encode(secret.0)))
}

/// Whether a setting of this name holds security state.
pub(super) fn is_reserved(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Whether the value of a setting with this name must not be printed.
#[doc(hidden)]
pub fn is_secret(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|name| name == "secret" || name.starts_with("scram:"))
}

impl SecurityState {
    /// Applies a cluster setting with a reserved name. Returns `None` if it is invalid.
    pub(super) fn set(&mut self, name: &str, value: Option<&str>) -> Option<()> {
        let name = name.strip_prefix(PREFIX)?;
        match name.split_once(':').unwrap_or((name, "")) {
            ("acl", key) => {
                let (resource_type, pattern_type, name, principal, host, operation, permission) =
                    serde_json::from_str(key).ok()?;
                let acl = Acl { resource_type, pattern_type, name, principal, host, operation, permission };
                let acls = Arc::make_mut(&mut self.acls);
                if value.is_some() { acls.insert(acl) } else { acls.remove(&acl) }
            }
            ("scram", key) => {
                let (user, hash): (String, ScramHash) = serde_json::from_str(key).ok()?;
                let credential = value.map(|value| parse_credential(value).ok_or(())).transpose().ok()?;
                Arc::make_mut(&mut self.credentials).set(&user, hash, credential);
            }
            ("quota", key) => {
                let (entity, key): (Entity, QuotaKey) = serde_json::from_str(key).ok()?;
                Arc::make_mut(&mut self.quotas).set(&entity, key, value.map(str::parse).transpose().ok()?);
            }
            ("secret", _) => {
                self.login_secret = Some(LoginSecret(BASE64.decode(value?).ok()?.try_into().ok()?))
            }
            _ => return None,
        }
        Some(())
    }

    /// The records that restore it from a snapshot.
    pub(super) fn snapshot(&self, records: &mut Vec<Record>) {
        records.extend(self.login_secret.as_ref().map(secret_record));
        records
            .extend(self.credentials.iter().map(|(user, hash, it)| credential_record(user, hash, Some(it))));
        records.extend(self.acls.iter().map(|acl| acl_record(acl, true)));
        for (entity, values) in self.quotas.iter() {
            records.extend(values.into_iter().map(|(key, value)| quota_record(&entity, key, Some(value))));
        }
    }
}

impl Image {
    /// The ACLs. The pointer stays the same from image to image while they do not change.
    #[doc(hidden)]
    #[must_use]
    pub fn acls(&self) -> &Arc<Acls> {
        &self.security.acls
    }

    /// The SCRAM credentials, shared like [`Image::acls`].
    #[doc(hidden)]
    #[must_use]
    pub fn credentials(&self) -> &Arc<Credentials> {
        &self.security.credentials
    }

    /// The quotas, shared like [`Image::acls`].
    #[doc(hidden)]
    #[must_use]
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.security.quotas
    }

    /// A random secret that all brokers share. It is stored with the first credential, and never changes.
    #[doc(hidden)]
    pub fn login_secret(&self) -> Option<&[u8]> {
        self.security.login_secret.as_ref().map(|secret| &secret.0[..])
    }

    /// The cluster's ACL mode, or the mode of the broker's own settings if none is stored.
    #[doc(hidden)]
    pub fn acl_mode(&self, file_mode: AclMode) -> AclMode {
        self.stored_acl_mode().unwrap_or(file_mode)
    }

    #[doc(hidden)]
    pub fn stored_acl_mode(&self) -> Option<AclMode> {
        AclMode::from_name(self.cluster_settings.get(AclMode::SETTING)?)
    }

    /// Whether the metadata level allows security state.
    pub(crate) fn has_security(&self) -> bool {
        self.metadata_level() >= LEVEL_6
    }

    /// Whether every registered broker supports that level.
    #[doc(hidden)]
    pub fn do_brokers_support_security(&self) -> bool {
        self.brokers().all(|broker| broker.features.get(METADATA_LEVEL).is_some_and(|it| it.1 >= LEVEL_6))
    }

    /// Whether this is a new cluster that will reach that level by itself, once all founders have registered.
    #[doc(hidden)]
    pub fn is_founding_with_security(&self) -> bool {
        let mut wanted = self.brokers().filter_map(|broker| broker.features.get(FOUNDER_LEVEL));
        !self.has_security() && self.do_brokers_support_security() && wanted.any(|it| it.1 >= LEVEL_6)
    }

    /// Whether the cluster has ever had a SCRAM user, from a bootstrap file or from the admin API.
    #[doc(hidden)]
    pub fn has_had_users(&self) -> bool {
        self.security.login_secret.is_some()
    }

    /// Explains why the metadata level forbids security state, if it does.
    #[doc(hidden)]
    pub fn check_security_level(&self) -> Result<(), String> {
        if self.has_security() {
            return Ok(());
        }
        Err(format!(
            "ACLs, SCRAM users and quotas need {METADATA_LEVEL} {LEVEL_6}, but the cluster is at level {}. Upgrade all \
             brokers, then run `ringlog cluster features --set {METADATA_LEVEL}={LEVEL_6}`; after that the cluster cannot be \
             rolled back.",
            self.metadata_level()
        ))
    }

    /// Explains why ACLs cannot be enforced, if a broker accepts unauthenticated peers: any peer can change the metadata.
    pub(crate) fn check_peers_secured(&self) -> Result<(), String> {
        let Some(open) = self.brokers().find(|broker| !broker.features.contains_key(PEERS_SECURED)) else {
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
        assert!(self.has_security() || self.security == SecurityState::default(), "it needs level 6");
    }
}
