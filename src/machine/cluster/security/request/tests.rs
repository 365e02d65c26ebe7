//! The controller's decisions, and their limits.

use super::*;
use crate::base::levels::{LEVEL_FLOOR, LEVEL_MAX, METADATA_LEVEL};
use crate::cluster::metadata::features::BrokerFeatures;
use crate::cluster::metadata::fixture::{Cluster, registration};
use crate::cluster::metadata::{Batch, Command, ConfigResource, Registration, Reply, supported_features};
use crate::cluster::security::acl::PatternType;
use crate::cluster::security::quota::Selector;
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
fn a_quota_by_ip_address_is_stored_and_sent() {
    let entity = Entity { ip: Selector::Named("::1".to_owned()), ..Entity::default() };
    let changes = vec![QuotaChange { entity, values: vec![(QuotaKey::ConnectionCreationRate, Some(5.0))] }];
    let (request, mut image) =
        (Request::AlterQuotas { changes, validate_only: false }, at_level(LEVEL_FLOOR));
    run(&mut image, &request).unwrap();
    assert_eq!(image.quotas().connection_rate("::1".parse().unwrap()), Some(5.0));
    let sent = rmp_serde::to_vec_named(&request).unwrap();
    assert_eq!(rmp_serde::from_slice(&sent).ok(), Some(request));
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
    RoleChange::Create { role: role.to_owned(), members: members.iter().map(|it| it.to_string()).collect() }
}

#[test]
fn an_acl_needs_a_principal_that_can_match_a_client() {
    let create = |image: &mut Image, principal| {
        let result = run(image, &Request::CreateAcls(vec![acl_of(principal)])).unwrap().remove(0);
        assert_eq!(image.acls().contains(&acl_of(principal)), result.is_ok());
        result.err().map(|error| error.code)
    };
    let (mut old, mut new) = (at_level(LEVEL_FLOOR), at_level(LEVEL_FLOOR));
    for principal in ["a", "Team:a", "group:a", "Group:*", "Role:*", "User:", "Role:a b"] {
        assert_eq!(create(&mut new, principal), Some(ErrorCode::INVALID_REQUEST), "{principal}");
    }
    let role = Request::AlterRoles(vec![create_role("ops", &[])]);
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
        let sent = rmp_serde::to_vec_named(&request).unwrap();
        assert_eq!(rmp_serde::from_slice(&sent).ok(), Some(request));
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
        let [create_acls, delete_acls] = [create, delete].map(|it| it.iter().map(|it| acl_of(it)).collect());
        Request::AlterAccess(AccessChange { roles: roles.to_vec(), create_acls, delete_acls })
    };
    let create = change(&[create_role("ops", &["User:a"])], &["Role:ops"], &[]);
    assert_eq!(run(&mut at_level(LEVEL_FLOOR), &create), Err(ErrorCode::UNSUPPORTED_VERSION));
    let mut image = at_level(LEVEL_15);
    run(&mut image, &create).unwrap();
    let sent = rmp_serde::to_vec_named(&create).unwrap();
    assert_eq!(rmp_serde::from_slice(&sent).ok(), Some(create));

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
        entity: Entity { user: Selector::Named(name), client_id: Selector::Default, ip: Selector::Absent },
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
            let features =
                BrokerFeatures { has_secured_peers: id == 1 || is_secured, ..supported_features().into() };
            cluster.run(&Command::RegisterBroker(Registration { features, ..registration(id) }));
        }
        cluster.image.apply_record(&Record::Feature { name: METADATA_LEVEL.to_owned(), level: LEVEL_MAX });
        let bootstrap =
            Request::Bootstrap { users: Vec::new(), secret: LoginSecret([1; 32]), enforces: true };
        let (records, mut bootstrapped) = decide(&cluster.image, &bootstrap).unwrap();
        assert_eq!(records.len(), usize::from(is_secured));

        let mode = vec![(AclMode::SETTING.to_owned(), Some("enforce".to_owned()))];
        let alter =
            Command::AlterConfigs { resources: vec![(ConfigResource::Cluster, mode)], validate_only: false };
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
    let delete = Request::AlterCredentials { changes: change("admin", false), secret: LoginSecret([2; 32]) };
    assert_eq!(run(&mut image, &delete), Ok(vec![Ok(Vec::new())]));
    let again = run(&mut image, &delete).unwrap().remove(0);
    assert_eq!(again.unwrap_err().code, ErrorCode::RESOURCE_NOT_FOUND);
    assert_eq!(decide(&image, &bootstrap(3)).unwrap().0, []);
    assert_eq!(image.login_secret(), Some(&[1; 32][..]));
}
