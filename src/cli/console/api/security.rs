//! The Security pages: users, ACLs and quotas.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{ApiError, Params, Result, Route, Session, lists};
use crate::acl::{self, Entry, Rules};
use crate::{quota, user};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::acl::PatternType;
use ringlog_machine::cluster::security::credential::ScramHash;
use ringlog_machine::cluster::security::quota::{QuotaKey, USER};
use ringlog_machine::cluster::security::{Secret, Subject};

pub(super) const ROUTES: &[Route] = &[
    Route::read("users/list", users),
    Route::change("users/create", create_user, &["name"]),
    Route::change("users/set-password", set_password, &["name"]),
    Route::change("users/delete", delete_user, &["name"]),
    Route::read("acls/list", acls),
    Route::change("acls/add", add_acls, &["acls"]),
    Route::change("acls/remove", remove_acls, &["acls"]),
    Route::read("quotas/list", quotas),
    Route::change("quotas/set", set_quotas, &["entity", "values"]),
];

fn users(session: &Session, params: &Params) -> Result<Value> {
    let mut client = session.client();
    let users = user::describe(&mut client)?;
    // Listing users does not require the right to read settings.
    let mut super_users = user::super_users(&mut client).unwrap_or_default();
    super_users.retain(|name| users.contains_key(name));
    let rows = users.iter().map(|(name, credentials)| {
        let mut row = user::document(name, credentials);
        row["is_super"] = json!(super_users.contains(name));
        row["is_last_super"] = json!(super_users.contains(name) && super_users.len() == 1);
        row
    });
    lists::page(params, &rows.collect::<Vec<_>>(), &["user"])
}

fn password(params: &Params) -> Result<Secret> {
    match params.text("password")? {
        "" => Err(ApiError::invalid("the password is empty")),
        text => Ok(Secret::new(text)),
    }
}

fn create_user(session: &Session, params: &Params) -> Result<Value> {
    let name = user::user_name(params.text("name")?).map_err(ApiError::invalid)?;
    let (mut client, password) = (session.client(), password(params)?);
    if user::describe(&mut client)?.contains_key(&name) {
        return Err(ApiError::invalid(format!("user `{name}` already exists")));
    }
    for hash in ScramHash::ALL {
        user::set_password(&mut client, &name, &password, hash, user::ITERATIONS)?;
    }
    Ok(json!({}))
}

fn set_password(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, name, password) = (session.client(), params.text("name")?, password(params)?);
    for credential in user::describe(&mut client)?.remove(name).ok_or_else(|| user::unknown(name))? {
        let iterations = u16::try_from(credential.iterations).unwrap_or(user::ITERATIONS);
        user::set_password(&mut client, name, &password, credential.hash, iterations)?;
    }
    Ok(json!({}))
}

fn delete_user(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, name) = (session.client(), params.text("name")?);
    for credential in user::describe(&mut client)?.remove(name).ok_or_else(|| user::unknown(name))? {
        user::delete(&mut client, name, credential.hash)?;
    }
    Ok(json!({}))
}

/// All ACLs, or those that apply to `topic`, and to `principal` with a token that lists `groups`.
fn acls(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, topic) = (session.client(), params.optional_text("topic")?);
    let all = match acl::describe(&mut client) {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
            return Ok(json!({ "rows": [], "total": 0, "mode": "off" }));
        }
        result => result?,
    };
    let groups = params.optional_text("groups")?.unwrap_or_default().split(';').map(str::trim);
    let groups = Vec::from_iter(groups.filter(|it| !it.is_empty()).map(str::to_owned));
    let principal = params.optional_text("principal")?.map(str::trim).filter(|it| !it.is_empty());
    let (rows, review) = match principal.or((!groups.is_empty()).then_some("User:*")) {
        None => (all.into_iter().map(|entry| (entry, None)).collect(), Value::Null),
        Some(principal) => {
            let principal = acl::principal(principal).map_err(ApiError::invalid)?;
            let rules = Rules::fetch(&mut client, &all)?;
            let review = json!({
                "is_super": rules.is_super_user(&principal),
                "allows_without_acl": rules.config.allows_without_acl,
                "warnings": rules.warning.as_slice(),
            });
            (rules.applying(&principal, &groups), review)
        }
    };
    let shown = rows.iter().filter(|(entry, _)| topic.is_none_or(|topic| entry.covers_topic(topic)));
    let mut page = lists::page(params, &Vec::from_iter(shown.map(acl::document)), &["principal", "name"])?;
    page["review"] = review;
    page["mode"] = json!(acl::mode(&mut client).ok());
    Ok(page)
}

fn entries(params: &Params) -> Result<Vec<Entry>> {
    let entries: Option<_> = lists::items(params, "acls")?.iter().map(Entry::from_document).collect();
    entries.ok_or_else(|| ApiError::invalid("an ACL has a missing or unknown field"))
}

fn add_acls(session: &Session, params: &Params) -> Result<Value> {
    let entries = entries(params)?;
    for Entry { principal, host, name, pattern_type, .. } in &entries {
        Subject::parse(principal).map_err(ApiError::invalid)?;
        acl::host(host).map_err(ApiError::invalid)?;
        if name.ends_with('*') && (name != "*" || *pattern_type == PatternType::Prefixed) {
            return Err(ApiError::invalid(format!(
                "`{name}` would match only that exact text; leave out the * and match by prefix"
            )));
        }
    }
    acl::check_principals(&mut session.client(), &entries)?;
    acl::create(&mut session.client(), &entries)?;
    Ok(lists::changed(session))
}

fn remove_acls(session: &Session, params: &Params) -> Result<Value> {
    acl::delete(&mut session.client(), &entries(params)?)?;
    Ok(lists::changed(session))
}

fn quotas(session: &Session, params: &Params) -> Result<Value> {
    let matches = lists::filter(params)?;
    let mut all = quota::describe(&mut session.client(), &quota::Entity::new())?;
    all.retain(|entry| matches(&quota::shown(&entry.entity)));
    let mut rows: Vec<Value> = all.iter().map(|entry| json!(entry)).collect();
    lists::Order::of(params)?.sort(&mut rows);
    Ok(json!({ "rows": params.page(&rows)?, "total": all.len() }))
}

/// `values` has a text such as `10MB` for each quota to set, and an empty one for each to remove.
fn set_quotas(session: &Session, params: &Params) -> Result<Value> {
    let mut entity = quota::Entity::deserialize(&params.0["entity"]).unwrap_or_default();
    if let Some(Some(name)) = entity.get_mut(USER) {
        *name = user::user_name(name).map_err(ApiError::invalid)?;
    }
    if entity.is_empty() {
        return Err(ApiError::invalid("a quota needs a user or a client id"));
    }
    let (values, mut changes) = (Params(params.0["values"].clone()), BTreeMap::new());
    for key in QuotaKey::ALL.map(QuotaKey::name) {
        let value = match values.optional_text(key)?.map(str::trim) {
            None => continue,
            Some("") => None,
            Some(text) => Some(quota::key_value(&format!("{key}={text}")).map_err(ApiError::invalid)?.1),
        };
        changes.insert(key, value);
    }
    if changes.is_empty() {
        return Err(ApiError::invalid("enter at least one limit"));
    }
    if changes.values().any(Option::is_some) {
        quota::check_user(&entity).map_err(ApiError::invalid)?;
    }
    quota::store(&mut session.client(), &entity, &changes)?;
    Ok(json!({}))
}
