//! Changes to ACLs, roles, credentials and quotas, and how the active controller decides them.
//!
//! The broker that receives a request validates each item. The controller checks only what depends on the image. All
//! records of a request are in one entry of the metadata log.

use super::Subject;
use super::acl::{Acl, AclFilter, AclMode};
use super::credential::{Credential, LoginSecret, ScramHash};
use super::quota::{Entity, QuotaKey};
use super::role::{RoleChange, Roles};
use crate::cold::ColdCollect;
use crate::error::ErrorCode;
use crate::escape::CommandLine;
use crate::levels::{LEVEL_14, LEVEL_15, METADATA_LEVEL};
use crate::metadata::security::{acl_record, credential_record, quota_record, role_record, secret_record};
use crate::metadata::{ApiError, Image, Record};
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
    #[doc(hidden)]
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
    check_level(image)?;
    let mut records = Vec::new();
    let response = match request {
        Request::CreateAcls(acls) => create_acls(image, acls, &mut records)?,
        Request::DeleteAcls(filters) => delete_acls(image, filters, &mut records)?,
        Request::AlterRoles(changes) => {
            check_role_level(image.metadata_level())?;
            alter_access(
                image,
                &AccessChange { roles: changes.clone(), ..AccessChange::default() },
                &mut records,
            )?
        }
        Request::AlterAccess(change) => {
            check_access_level(image.metadata_level())?;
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

/// Refuses every change below metadata level 6.
pub fn check_level(image: &Image) -> Result<(), ApiError> {
    image.check_security_level().map_err(|why| ApiError::new(ErrorCode::UNSUPPORTED_VERSION, why))
}

/// Refuses a quota by IP address below metadata level 14. The broker that receives the request must check this too,
/// because an older controller cannot decode the change.
pub fn check_quota_level(level: i16, entity: &Entity) -> Result<(), ApiError> {
    if entity.is_ip() { require_level(level, LEVEL_14, "Quotas by IP address") } else { Ok(()) }
}

/// Refuses roles, and ACLs for roles or groups, below metadata level 14: an older broker would ignore such a denial. The
/// broker that receives the request must check this too, because an older controller does not.
#[doc(hidden)]
pub fn check_role_level(level: i16) -> Result<(), ApiError> {
    require_level(level, LEVEL_14, "Roles and groups")
}

/// Refuses an [`AccessChange`] below metadata level 15. The broker that receives the request must check this too, because
/// an older controller cannot decode it.
pub fn check_access_level(level: i16) -> Result<(), ApiError> {
    require_level(level, LEVEL_15, "Atomic changes of ACLs and roles")
}

fn require_level(level: i16, needed: i16, what: &str) -> Result<(), ApiError> {
    if level >= needed {
        return Ok(());
    }
    let message = format!(
        "{what} need {METADATA_LEVEL} {needed}, but the cluster is at level {level}. Upgrade all brokers, \
         then run `ringlog cluster features --set {METADATA_LEVEL}={needed}`; after that the cluster cannot be rolled back."
    );
    Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message))
}

/// Refuses the principal of a new ACL unless every broker evaluates it.
#[doc(hidden)]
pub fn check_principal(level: i16, principal: &str) -> Result<Subject<'_>, ApiError> {
    let subject = Subject::parse(principal).map_err(|why| ApiError::new(ErrorCode::INVALID_REQUEST, why))?;
    if matches!(subject, Subject::Group(_) | Subject::Role(_)) {
        check_role_level(level)?;
    }
    Ok(subject)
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
    let check = |acl: &Acl| check_new_acl(image, image.acls().roles(), acl).map(|()| Vec::new());
    let response: Response = acls.iter().map(check).collect();
    let valid = acls.iter().zip(&response).filter_map(|(acl, result)| result.is_ok().then_some(acl));
    let new: BTreeSet<&Acl> = valid.filter(|acl| !image.acls().contains(acl)).cold_collect();
    check_count("ACLs", image.acls().len() + new.len(), ACLS_MAX)?;
    records.extend(new.into_iter().map(|acl| acl_record(acl, true)));
    Ok(response)
}

fn check_new_acl(image: &Image, roles: &Roles, acl: &Acl) -> Result<(), ApiError> {
    match check_principal(image.metadata_level(), &acl.principal)? {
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
    let mut created: BTreeSet<&Acl> = change.create_acls.iter().cold_collect();
    let mut deleted: BTreeSet<&Acl> = change.delete_acls.iter().cold_collect();
    if let Some(acl) = created.intersection(&deleted).next() {
        return Err(invalid(format!("The request both creates and deletes the ACL {acl}.")));
    }
    created.iter().try_for_each(|acl| check_new_acl(image, &roles, acl))?;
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
        check_quota_level(image.metadata_level(), entity)?;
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
    let new: BTreeSet<&str> =
        set.map(|it| it.user.as_str()).filter(|user| !known.has_user(user)).cold_collect();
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
mod tests {
    use super::*;
    use crate::metadata::features::BrokerFeatures;
    use crate::metadata::fixture::{Cluster, registration};
    use crate::metadata::{
        Batch, Command, ConfigResource, LEVEL_MAX, METADATA_LEVEL, Registration, Reply, supported_features,
    };
    use crate::security::acl::PatternType;
    use crate::security::quota::Selector;
    use std::sync::Arc;

    fn at_level(level: i16) -> Image {
        let records = vec![Record::Feature { name: METADATA_LEVEL.to_owned(), level }];
        Image::from_snapshot(&Batch { offset: 1, base: None, timestamp_ms: 0, records })
    }

    /// Decides and applies a request, and checks that a snapshot restores the result.
    fn run(image: &mut Image, request: &Request) -> Result<Response, ErrorCode> {
        let (records, response) = decide(image, request).map_err(|error| error.code)?;
        records.iter().for_each(|record| image.apply_record(record));
        image.check();
        let snapshot = bytes::Bytes::from(image.to_snapshot().unwrap().encode());
        assert_eq!(Image::from_snapshot(&Batch::decode(&snapshot).unwrap()), *image);
        Ok(response)
    }

    fn change(user: &str, is_set: bool) -> Vec<CredentialChange> {
        let hash = ScramHash::Sha256;
        let credential = is_set.then(|| Credential::from_salted_password(hash, b"x", b"salt", 4096));
        vec![CredentialChange { user: user.to_owned(), hash, credential }]
    }

    #[test]
    fn changes_need_level_6() {
        let refused = run(&mut at_level(5), &Request::CreateAcls(Vec::new()));
        assert_eq!(refused, Err(ErrorCode::UNSUPPORTED_VERSION));
    }

    #[test]
    fn quotas_by_ip_address_need_level_14() {
        let entity = Entity { ip: Selector::Named("::1".to_owned()), ..Entity::default() };
        let changes =
            vec![QuotaChange { entity, values: vec![(QuotaKey::ConnectionCreationRate, Some(5.0))] }];
        let (request, mut image) =
            (Request::AlterQuotas { changes, validate_only: false }, at_level(LEVEL_14));
        assert_eq!(run(&mut at_level(13), &request), Err(ErrorCode::UNSUPPORTED_VERSION));
        run(&mut image, &request).unwrap();
        assert_eq!(image.quotas().connection_rate("::1".parse().unwrap()), Some(5.0));
        let mut sent = Vec::new();
        crate::msgpack::encode(&mut sent, &request);
        assert_eq!(crate::msgpack::decode(&sent), Some(request));
    }

    #[test]
    fn acls_are_a_set_and_every_filter_reports_its_matches() {
        let mut image = at_level(LEVEL_MAX);
        let [a, b] = ["a:\"\n", "b"].map(|name| Acl::example(PatternType::Literal, name));
        let create = Request::CreateAcls(vec![a.clone(), b.clone(), a.clone()]);
        assert_eq!(run(&mut image, &create).unwrap().len(), 3);
        assert_eq!(decide(&image, &create).unwrap().0, []);
        assert!(image.cluster_settings().is_empty());
        let named = AclFilter { name: Some("b".to_owned()), ..AclFilter::default() };
        let deleted = run(&mut image, &Request::DeleteAcls(vec![named, AclFilter::default()]));
        assert_eq!(deleted, Ok(vec![Ok(vec![b.clone()]), Ok(vec![a, b])]));
        assert!(image.acls().is_empty());
    }

    fn acl_of(principal: &str) -> Acl {
        Acl { principal: principal.to_owned(), ..Acl::example(PatternType::Literal, "a") }
    }

    fn create_role(role: &str, members: &[&str]) -> RoleChange {
        RoleChange::Create {
            role: role.to_owned(),
            members: members.iter().map(|it| it.to_string()).collect(),
        }
    }

    #[test]
    fn an_acl_needs_a_principal_that_every_broker_evaluates() {
        let create = |image: &mut Image, principal| {
            let result = run(image, &Request::CreateAcls(vec![acl_of(principal)])).unwrap().remove(0);
            assert_eq!(image.acls().contains(&acl_of(principal)), result.is_ok());
            result.err().map(|error| error.code)
        };
        let (mut old, mut new) = (at_level(13), at_level(LEVEL_14));
        for principal in ["a", "Team:a", "group:a", "Group:*", "Role:*", "User:", "Role:a b"] {
            assert_eq!(create(&mut new, principal), Some(ErrorCode::INVALID_REQUEST), "{principal}");
        }
        for principal in ["Group:/eng", "Role:ops"] {
            assert_eq!(create(&mut old, principal), Some(ErrorCode::UNSUPPORTED_VERSION));
        }
        let role = Request::AlterRoles(vec![create_role("ops", &[])]);
        assert_eq!(run(&mut old, &role), Err(ErrorCode::UNSUPPORTED_VERSION));
        assert_eq!(create(&mut new, "Role:ops"), Some(ErrorCode::RESOURCE_NOT_FOUND));
        run(&mut new, &role).unwrap();
        assert_eq!(["Role:ops", "Group:/eng"].map(|it| create(&mut new, it)), [None; 2]);

        // An earlier release has stored this one.
        old.apply_record(&acl_record(&acl_of("Team:a"), true));
        run(&mut old, &Request::CreateAcls(Vec::new())).unwrap();
        let deleted = run(&mut old, &Request::DeleteAcls(vec![AclFilter::default()]));
        assert_eq!(deleted, Ok(vec![Ok(vec![acl_of("Team:a")])]));
    }

    #[test]
    fn role_changes_are_atomic_and_idempotent() {
        let (mut image, role) = (at_level(LEVEL_MAX), || "ops".to_owned());
        let remove = RoleChange::Remove { role: role(), members: vec!["User:a".to_owned()] };
        let delete = Request::AlterRoles(vec![RoleChange::Delete { role: role() }]);
        assert_eq!(
            run(&mut image, &Request::AlterRoles(vec![remove.clone()])),
            Err(ErrorCode::RESOURCE_NOT_FOUND)
        );
        for member in ["Role:a", "User:*", "Group:*", "Team:a", "a"] {
            let changes = vec![create_role("ops", &[]), create_role("other", &[member])];
            assert_eq!(
                run(&mut image, &Request::AlterRoles(changes)),
                Err(ErrorCode::INVALID_REQUEST),
                "{member}"
            );
        }
        for change in [create_role("ops", &["User:a", "Group:a", "User:a"]), remove] {
            let (before, request) = (Arc::clone(image.acls()), Request::AlterRoles(vec![change]));
            run(&mut image, &request).unwrap();
            assert!(!Arc::ptr_eq(&before, image.acls()), "caches of decisions see the change");
            assert_eq!(decide(&image, &request).unwrap().0, []);
            let mut sent = Vec::new();
            crate::msgpack::encode(&mut sent, &request);
            assert_eq!(crate::msgpack::decode(&sent), Some(request));
        }
        assert_eq!(image.acls().roles().to_members(), [(role(), ["Group:a".to_owned()].into())].into());
        run(&mut image, &Request::CreateAcls(vec![acl_of("Role:ops")])).unwrap();
        assert_eq!(run(&mut image, &delete), Err(ErrorCode::INVALID_REQUEST));
        run(&mut image, &Request::DeleteAcls(vec![AclFilter::default()])).unwrap();
        for _ in 0..2 {
            run(&mut image, &delete).unwrap();
        }
        assert_eq!(image, at_level(LEVEL_MAX));
    }

    #[test]
    fn roles_and_acls_change_together_or_not_at_all() {
        let change = |roles: &[RoleChange], create: &[&str], delete: &[&str]| {
            let [create_acls, delete_acls] =
                [create, delete].map(|it| it.iter().map(|it| acl_of(it)).collect());
            Request::AlterAccess(AccessChange { roles: roles.to_vec(), create_acls, delete_acls })
        };
        let create = change(&[create_role("ops", &["User:a"])], &["Role:ops"], &[]);
        assert_eq!(run(&mut at_level(LEVEL_14), &create), Err(ErrorCode::UNSUPPORTED_VERSION));
        let mut image = at_level(LEVEL_15);
        run(&mut image, &create).unwrap();
        let mut sent = Vec::new();
        crate::msgpack::encode(&mut sent, &create);
        assert_eq!(crate::msgpack::decode(&sent), Some(create));

        let delete = [RoleChange::Delete { role: "ops".to_owned() }];
        for (refused, code) in [
            (change(&delete, &["User:a"], &[]), ErrorCode::INVALID_REQUEST),
            (change(&delete, &["Role:ops"], &[]), ErrorCode::RESOURCE_NOT_FOUND),
            (change(&[], &["User:a", "Team:a"], &[]), ErrorCode::INVALID_REQUEST),
            (change(&[], &["User:a"], &["User:a"]), ErrorCode::INVALID_REQUEST),
            (change(&delete, &[], &vec!["Role:ops"; ACCESS_ITEMS_MAX]), ErrorCode::POLICY_VIOLATION),
        ] {
            assert_eq!(run(&mut image, &refused), Err(code));
        }
        run(&mut image, &change(&delete, &[], &["Role:ops"])).unwrap();
        assert_eq!(image, at_level(LEVEL_15));
    }

    #[test]
    fn oversized_acl_requests_change_nothing() {
        let mut image = at_level(LEVEL_MAX);
        let acl = Acl::example(PatternType::Literal, "a");
        let many = Request::CreateAcls(vec![acl.clone(); ACLS_PER_REQUEST_MAX + 1]);
        assert_eq!(run(&mut image, &many), Err(ErrorCode::POLICY_VIOLATION));
        run(&mut image, &Request::CreateAcls(vec![acl])).unwrap();
        let many = Request::DeleteAcls(vec![AclFilter::default(); ACLS_PER_REQUEST_MAX + 1]);
        assert_eq!(run(&mut image, &many), Err(ErrorCode::INVALID_REQUEST));
    }

    /// Creates `max` items with `create`, and checks that an existing one can still be written, but no new one.
    fn assert_holds_at_most(max: usize, create: impl Fn(Vec<String>) -> Request) {
        let mut image = at_level(LEVEL_MAX);
        let names: Vec<String> = (0..max).map(|number| number.to_string()).collect();
        for names in names.chunks(ACLS_PER_REQUEST_MAX / 2) {
            let (records, _) = decide(&image, &create(names.to_vec())).unwrap();
            records.iter().for_each(|record| image.apply_record(record));
        }
        decide(&image, &create(vec!["0".to_owned()])).unwrap();
        let refused = decide(&image, &create(vec!["new".to_owned()])).unwrap_err();
        assert_eq!(refused.code, ErrorCode::POLICY_VIOLATION);
        assert!(refused.message.contains(&format!("at most {max} ")), "{refused:?}");
    }

    #[test]
    fn the_numbers_of_acls_roles_users_and_quotas_are_limited() {
        assert_holds_at_most(ROLES_MAX, |names| {
            Request::AlterRoles(names.iter().map(|name| create_role(name, &[])).collect())
        });
        assert_holds_at_most(MEMBERS_MAX, |names| {
            let members = names.iter().map(|name| format!("User:{name}")).collect();
            Request::AlterRoles(vec![RoleChange::Create { role: "r".to_owned(), members }])
        });
        assert_holds_at_most(ACLS_MAX, |names| {
            Request::CreateAcls(names.iter().map(|name| Acl::example(PatternType::Literal, name)).collect())
        });
        assert_holds_at_most(USERS_MAX, |names| Request::AlterCredentials {
            changes: names.iter().flat_map(|name| change(name, true)).collect(),
            secret: LoginSecret([1; 32]),
        });
        let quota = |name| QuotaChange {
            entity: Entity {
                user: Selector::Named(name),
                client_id: Selector::Default,
                ip: Selector::Absent,
            },
            values: vec![(QuotaKey::RequestPercentage, Some(1.0))],
        };
        assert_holds_at_most(QUOTAS_MAX, |names| Request::AlterQuotas {
            changes: names.into_iter().map(quota).collect(),
            validate_only: false,
        });
    }

    #[test]
    fn enforce_is_refused_while_a_broker_accepts_plaintext_peers() {
        for is_secured in [false, true] {
            let mut cluster = Cluster::unformed();
            for id in [1, 2] {
                let features = BrokerFeatures {
                    has_secured_peers: id == 1 || is_secured,
                    ..supported_features().into()
                };
                cluster.run(&Command::RegisterBroker(Registration { features, ..registration(id) }));
            }
            cluster
                .image
                .apply_record(&Record::Feature { name: METADATA_LEVEL.to_owned(), level: LEVEL_MAX });
            let bootstrap =
                Request::Bootstrap { users: Vec::new(), secret: LoginSecret([1; 32]), enforces: true };
            let (records, mut bootstrapped) = decide(&cluster.image, &bootstrap).unwrap();
            assert_eq!(records.len(), usize::from(is_secured));

            let mode = vec![(AclMode::SETTING.to_owned(), Some("enforce".to_owned()))];
            let alter = Command::AlterConfigs {
                resources: vec![(ConfigResource::Cluster, mode)],
                validate_only: false,
            };
            let Reply::Altered(mut altered) = cluster.run(&alter) else { panic!("unexpected reply") };
            assert_eq!(cluster.image.stored_acl_mode(), is_secured.then_some(AclMode::Enforce));
            for error in [bootstrapped.remove(0).err(), altered.remove(0).1.err()] {
                let refusal = error.map(|error| (error.code, error.message.contains("broker 2")));
                assert_eq!(refusal, (!is_secured).then_some((ErrorCode::INVALID_CONFIG, true)));
            }
        }
    }

    #[test]
    fn quotas_change_unless_only_validated_and_leave_acls_shared() {
        let mut image = at_level(LEVEL_MAX);
        let acls = Arc::clone(image.acls());
        let entity = Entity {
            user: Selector::Default,
            client_id: Selector::Named("app".to_owned()),
            ip: Selector::Absent,
        };
        let key = QuotaKey::RequestPercentage;
        for (value, validate_only, expected) in
            [(Some(0.1), true, None), (Some(0.1), false, Some(0.1)), (None, false, None), (None, false, None)]
        {
            let changes = vec![QuotaChange { entity: entity.clone(), values: vec![(key, value)] }];
            run(&mut image, &Request::AlterQuotas { changes, validate_only }).unwrap();
            assert_eq!(image.quotas().get(&entity, key), expected);
        }
        assert!(Arc::ptr_eq(&acls, image.acls()));
    }

    #[test]
    fn a_deleted_bootstrap_user_does_not_return() {
        let mut image = at_level(LEVEL_MAX);
        let bootstrap = |seed| Request::Bootstrap {
            users: change("admin", true),
            secret: LoginSecret([seed; 32]),
            enforces: true,
        };
        run(&mut image, &bootstrap(1)).unwrap();
        assert!(image.credentials().has_user("admin"));
        assert_eq!(image.acl_mode(AclMode::Off), AclMode::Enforce);
        let delete =
            Request::AlterCredentials { changes: change("admin", false), secret: LoginSecret([2; 32]) };
        assert_eq!(run(&mut image, &delete), Ok(vec![Ok(Vec::new())]));
        let again = run(&mut image, &delete).unwrap().remove(0);
        assert_eq!(again.unwrap_err().code, ErrorCode::RESOURCE_NOT_FOUND);
        assert_eq!(decide(&image, &bootstrap(3)).unwrap().0, []);
        assert_eq!(image.login_secret(), Some(&[1; 32][..]));
    }
}
