//! Changes to ACLs, roles, credentials and quotas, and how the active controller decides them.
//!
//! The broker that receives a request validates each item. The controller checks only what depends on the image. All
//! records of a request are in one entry of the metadata log.

use super::Subject;
use super::acl::{Acl, AclFilter, AclMode};
use super::credential::{Credential, LoginSecret, ScramHash};
use super::quota::{Entity, QuotaKey};
use super::role::{RoleChange, Roles};
use crate::base::error::ErrorCode;
use crate::base::escape::CommandLine;
use crate::base::levels::LEVEL_15;
use crate::cluster::metadata::security::{
    acl_record, credential_record, quota_record, role_record, secret_record,
};
use crate::cluster::metadata::{ApiError, Image, Record};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most ACLs in a cluster.
const ACLS_MAX: usize = 100_000;
/// The most roles in a cluster.
const ROLES_MAX: usize = 10_000;
/// The most members of all roles together.
const MEMBERS_MAX: usize = 100_000;
/// The most roles, members and ACLs that one [`AccessChange`] names.
pub const ACCESS_ITEMS_MAX: usize = 10_000;
/// The most SCRAM users in a cluster.
const USERS_MAX: usize = 20_000;
/// The most quota values in a cluster.
const QUOTAS_MAX: usize = 50_000;
/// The longest resource name, principal, host, user name, client id or salt.
pub const NAME_BYTES_MAX: usize = 1_024;
/// The most ACLs that one request creates or deletes, as in Kafka.
const ACLS_PER_REQUEST_MAX: usize = 10_000;
/// The most comparisons of a filter with an ACL in one request. The controller does nothing else meanwhile.
const COMPARISONS_MAX: usize = 2_000_000;
/// The most bytes in the records of one request: half of what an entry can hold.
const RECORD_BYTES_MAX: usize = 8 << 20;

/// Sets or deletes one credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialChange {
    /// The user name.
    pub user: String,
    /// The mechanism.
    pub hash: ScramHash,
    /// `None` deletes it.
    pub credential: Option<Credential>,
}

/// Changes the quotas of one entity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QuotaChange {
    /// The entity.
    pub entity: Entity,
    /// Each key at most once. `None` removes its quota.
    pub values: Vec<(QuotaKey, Option<f64>)>,
}

/// Values are validated to be finite.
impl Eq for QuotaChange {}

/// Changes of roles and ACLs that take effect together or not at all. Repeating it changes nothing. It is sent by clients
/// and between brokers, so its names are part of the wire format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessChange {
    /// In order. A deleted role's ACLs must be deleted too.
    pub roles: Vec<RoleChange>,
    /// They may name the roles that exist afterwards.
    pub create_acls: Vec<Acl>,
    /// Exactly these ACLs. None may also be created.
    pub delete_acls: Vec<Acl>,
}

/// The body of `Command::AlterSecurity`. It is sent between brokers, so its names are part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Creates the ACLs that do not exist yet.
    CreateAcls(Vec<Acl>),
    /// Deletes the ACLs that each filter selects.
    DeleteAcls(Vec<AclFilter>),
    /// Sets and removes quotas.
    AlterQuotas {
        /// Each entity at most once.
        changes: Vec<QuotaChange>,
        /// Change nothing.
        validate_only: bool,
    },
    /// Sets and deletes credentials.
    AlterCredentials {
        /// Each user at most once.
        changes: Vec<CredentialChange>,
        /// Random. It is stored if the cluster has no login secret yet.
        secret: LoginSecret,
    },
    /// Applies a broker's static settings, once per cluster. Its only result is that of storing the mode.
    Bootstrap {
        /// Created only if the cluster has never had a user, so that a deleted one does not return.
        users: Vec<CredentialChange>,
        /// As in `AlterCredentials`.
        secret: LoginSecret,
        /// Store the mode `enforce`, unless a mode is stored.
        enforces: bool,
    },
    /// Changes roles, in order: all changes or none. It has one result.
    AlterRoles(Vec<RoleChange>),
    /// Changes roles and ACLs at once. It has one result.
    AlterAccess(AccessChange),
}

/// The result of one item of a request. The ACLs are those that a filter has deleted; other items have none.
pub type ItemResult = Result<Vec<Acl>, ApiError>;
/// The result of each item, in the order of the request.
pub type Response = Vec<ItemResult>;

/// Decides a request, and appends its records unless it fails as a whole.
pub(crate) fn alter(
    image: &Image,
    request: &Request,
    records: &mut Vec<Record>,
) -> Result<Response, ApiError> {
    let (decided, response) = decide(image, request)?;
    records.extend(decided);
    Ok(response)
}

/// Decides a request on the newest image. The response holds once the records are committed.
pub fn decide(image: &Image, request: &Request) -> Result<(Vec<Record>, Response), ApiError> {
    let mut records = Vec::new();
    let response = match request {
        Request::CreateAcls(acls) => create_acls(image, acls, &mut records)?,
        Request::DeleteAcls(filters) => delete_acls(image, filters, &mut records)?,
        Request::AlterRoles(changes) => alter_access(
            image,
            &AccessChange { roles: changes.clone(), ..AccessChange::default() },
            &mut records,
        )?,
        Request::AlterAccess(change) => {
            check_access_level(image)?;
            alter_access(image, change, &mut records)?
        }
        Request::AlterQuotas { changes, validate_only } => {
            let response = alter_quotas(image, changes, &mut records)?;
            records.retain(|_| !validate_only);
            response
        }
        Request::AlterCredentials { changes, secret } => {
            alter_credentials(image, changes, secret, &mut records)?
        }
        Request::Bootstrap { users, secret, enforces } => {
            if !image.has_had_users() {
                alter_credentials(image, users, secret, &mut records)?;
            }
            vec![if *enforces { store_enforce(image, &mut records) } else { Ok(Vec::new()) }]
        }
    };
    if records.iter().map(Record::setting_bytes).sum::<usize>() > RECORD_BYTES_MAX {
        return Err(too_large());
    }
    Ok((records, response))
}

/// Refuses an [`AccessChange`] below metadata level 15. The broker that receives the request must check this too, because
/// an older controller cannot decode it.
pub fn check_access_level(image: &Image) -> Result<(), ApiError> {
    image.check_level(LEVEL_15, "Atomic changes of ACLs and roles")
}

/// Refuses the principal of a new ACL if it would match no client.
pub fn check_principal(principal: &str) -> Result<Subject<'_>, ApiError> {
    Subject::parse(principal).map_err(|why| ApiError::new(ErrorCode::INVALID_REQUEST, why))
}

fn unknown_role(role: &str) -> ApiError {
    let create = CommandLine::new("ringlog role create").operand(role);
    let message = format!("Role {role} does not exist. Create it with `{create}`.");
    ApiError::new(ErrorCode::RESOURCE_NOT_FOUND, message)
}

/// The error for a request that has to be split.
#[must_use]
pub fn too_large() -> ApiError {
    ApiError::new(ErrorCode::POLICY_VIOLATION, "The request is too large. Split it into smaller requests.")
}

fn check_count(what: &str, count: usize, max: usize) -> Result<(), ApiError> {
    if count <= max {
        return Ok(());
    }
    let message = format!("A cluster holds at most {max} {what}. Delete some first.");
    Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message))
}

fn create_acls(image: &Image, acls: &[Acl], records: &mut Vec<Record>) -> Result<Response, ApiError> {
    if acls.len() > ACLS_PER_REQUEST_MAX {
        return Err(too_large());
    }
    let check = |acl: &Acl| check_new_acl(image.acls().roles(), acl).map(|()| Vec::new());
    let response: Response = acls.iter().map(check).collect();
    let valid = acls.iter().zip(&response).filter_map(|(acl, result)| result.is_ok().then_some(acl));
    let new: BTreeSet<&Acl> = valid.filter(|acl| !image.acls().contains(acl)).collect();
    check_count("ACLs", image.acls().len() + new.len(), ACLS_MAX)?;
    records.extend(new.into_iter().map(|acl| acl_record(acl, true)));
    Ok(response)
}

fn check_new_acl(roles: &Roles, acl: &Acl) -> Result<(), ApiError> {
    match check_principal(&acl.principal)? {
        Subject::Role(role) if !roles.contains(role, None) => Err(unknown_role(role)),
        _ => Ok(()),
    }
}

fn alter_access(
    image: &Image,
    change: &AccessChange,
    records: &mut Vec<Record>,
) -> Result<Response, ApiError> {
    let role_items: usize = change.roles.iter().map(|it| 1 + it.parts().2.len()).sum();
    if role_items + change.create_acls.len() + change.delete_acls.len() > ACCESS_ITEMS_MAX {
        return Err(too_large());
    }
    let (acls, invalid) = (image.acls(), |message| ApiError::new(ErrorCode::INVALID_REQUEST, message));
    let (roles, deleted_roles) = alter_roles(image, &change.roles, records)?;
    let mut created: BTreeSet<&Acl> = change.create_acls.iter().collect();
    let mut deleted: BTreeSet<&Acl> = change.delete_acls.iter().collect();
    if let Some(acl) = created.intersection(&deleted).next() {
        return Err(invalid(format!("The request both creates and deletes the ACL {acl}.")));
    }
    created.iter().try_for_each(|acl| check_new_acl(&roles, acl))?;
    created.retain(|acl| !acls.contains(acl));
    deleted.retain(|acl| acls.contains(acl));
    // Otherwise a denial would end unnoticed, and a later role of that name would inherit the grants.
    let is_orphaned = |acl: &&Acl| {
        matches!(Subject::of(&acl.principal), Some(Subject::Role(it)) if deleted_roles.contains(it))
            && !deleted.contains(*acl)
    };
    if !deleted_roles.is_empty()
        && let Some(Acl { principal, .. }) = acls.iter().find(is_orphaned)
    {
        let remove = CommandLine::new("ringlog acl remove").option("--principal", principal).flag("--all");
        return Err(invalid(format!("ACLs name {principal}. Remove them first: `{remove}`.")));
    }
    let (count, members) = roles.counts();
    check_count("roles", count, ROLES_MAX)?;
    check_count("members of roles", members, MEMBERS_MAX)?;
    check_count("ACLs", acls.len() + created.len() - deleted.len(), ACLS_MAX)?;
    records.extend(created.into_iter().map(|acl| acl_record(acl, true)));
    records.extend(deleted.into_iter().map(|acl| acl_record(acl, false)));
    Ok(vec![Ok(Vec::new())])
}

/// Returns the roles after the changes, and the names of the deleted ones.
fn alter_roles<'a>(
    image: &Image,
    changes: &'a [RoleChange],
    records: &mut Vec<Record>,
) -> Result<(Roles, BTreeSet<&'a str>), ApiError> {
    let (mut roles, mut deleted) = (image.acls().roles().clone(), BTreeSet::new());
    for change in changes {
        change.check().map_err(|why| ApiError::new(ErrorCode::INVALID_REQUEST, why))?;
        let (_, role, members) = change.parts();
        let mut steps: Vec<Option<&str>> = members.iter().map(|it| Some(it.as_str())).collect();
        match change {
            RoleChange::Create { .. } => steps.insert(0, None),
            RoleChange::Delete { .. } => {
                steps.push(None);
                deleted.extend(roles.contains(role, None).then_some(role));
            }
            _ if !roles.contains(role, None) => return Err(unknown_role(role)),
            _ => {}
        }
        let exists = matches!(change, RoleChange::Create { .. } | RoleChange::Add { .. });
        for member in steps {
            if roles.contains(role, member) != exists {
                roles.set(role, member, exists);
                records.push(role_record(role, member, exists));
            }
        }
    }
    Ok((roles, deleted))
}

/// As in Kafka, every filter sees the ACLs as they were before the request.
fn delete_acls(
    image: &Image,
    filters: &[AclFilter],
    records: &mut Vec<Record>,
) -> Result<Response, ApiError> {
    let (mut response, mut deleted) = (Vec::new(), BTreeSet::new());
    let (mut comparisons, mut matches) = (0, 0);
    for filter in filters {
        let candidates = image.acls().candidates(filter).inspect(|_| comparisons += 1);
        let matching: Vec<&Acl> = candidates.filter(|acl| filter.matches(acl)).collect();
        matches += matching.len();
        if matches > ACLS_PER_REQUEST_MAX {
            let message =
                format!("One request deletes at most {ACLS_PER_REQUEST_MAX} ACLs. Use narrower filters.");
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
        if comparisons > COMPARISONS_MAX {
            return Err(too_large());
        }
        response.push(Ok(matching.iter().copied().cloned().collect()));
        deleted.extend(matching);
    }
    records.extend(deleted.into_iter().map(|acl| acl_record(acl, false)));
    Ok(response)
}

fn alter_quotas(
    image: &Image,
    changes: &[QuotaChange],
    records: &mut Vec<Record>,
) -> Result<Response, ApiError> {
    let (mut added, mut removed) = (0, 0);
    for QuotaChange { entity, values } in changes {
        for (key, value) in values {
            let before = image.quotas().get(entity, *key);
            if before != *value {
                added += usize::from(before.is_none());
                removed += usize::from(value.is_none());
                records.push(quota_record(entity, *key, *value));
            }
        }
    }
    check_count("quota values", (image.quotas().len() + added).saturating_sub(removed), QUOTAS_MAX)?;
    Ok(vec![Ok(Vec::new()); changes.len()])
}

fn alter_credentials(
    image: &Image,
    changes: &[CredentialChange],
    secret: &LoginSecret,
    records: &mut Vec<Record>,
) -> Result<Response, ApiError> {
    let known = image.credentials();
    let set = changes.iter().filter(|change| change.credential.is_some());
    let new: BTreeSet<&str> = set.map(|it| it.user.as_str()).filter(|user| !known.has_user(user)).collect();
    check_count("SCRAM users", known.users().len() + new.len(), USERS_MAX)?;
    if !new.is_empty() && !image.has_had_users() {
        records.push(secret_record(secret));
    }
    let alter = |CredentialChange { user, hash, credential }: &CredentialChange| {
        if credential.is_none() && known.get(user, *hash).is_none() {
            let message = format!("User {user} has no {} credential to delete.", hash.name());
            return Err(ApiError::new(ErrorCode::RESOURCE_NOT_FOUND, message));
        }
        records.push(credential_record(user, *hash, credential.as_ref()));
        Ok(Vec::new())
    };
    Ok(changes.iter().map(alter).collect())
}

fn store_enforce(image: &Image, records: &mut Vec<Record>) -> ItemResult {
    if image.stored_acl_mode().is_none() {
        image.check_peers_secured().map_err(|why| ApiError::new(ErrorCode::INVALID_CONFIG, why))?;
        let (name, value) = (AclMode::SETTING.to_owned(), Some(AclMode::Enforce.name().to_owned()));
        records.push(Record::BrokerSetting { broker: None, name, value });
    }
    Ok(Vec::new())
}

#[cfg(test)]
mod tests;
