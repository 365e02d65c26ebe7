//! The Roles pages.

use serde_json::{Value, json};

use super::{ApiError, Params, Result, Route, Session, lists};
use crate::role;

pub(super) const ROUTES: &[Route] = &[
    Route::read("roles/list", list),
    Route::read("roles/members", list_members),
    Route::change("roles/create", create, &["role", "members"]),
    Route::change("roles/add", add, &["role", "members"]),
    Route::change("roles/remove", remove, &["role", "members"]),
    Route::change("roles/delete", delete, &["role"]),
];

/// The members that a role's row names.
const SHOWN_MEMBERS_MAX: usize = 5;

/// The filter also finds a role by its members, and its row then names those.
fn list(session: &Session, params: &Params) -> Result<Value> {
    let (roles, matches) = (session.client().describe_roles()?, lists::filter(params)?);
    let rows = roles.iter().filter_map(|(role, members)| {
        let is_named = matches(role);
        let shown =
            Vec::from_iter(members.iter().filter(|it| is_named || matches(it)).take(SHOWN_MEMBERS_MAX));
        (is_named || !shown.is_empty())
            .then(|| json!({ "role": role, "members": shown, "count": members.len() }))
    });
    let mut rows = Vec::from_iter(rows);
    lists::Order::of(params)?.sort(&mut rows);
    Ok(json!({ "rows": params.page(&rows)?, "total": rows.len() }))
}

fn list_members(session: &Session, params: &Params) -> Result<Value> {
    let (described, role) = (session.client().describe_roles_and_claim()?, name(params)?);
    let unknown = || ApiError::not_found(format!("role `{role}` does not exist"));
    let members = described.roles.get(&role).ok_or_else(unknown)?;
    let rows = Vec::from_iter(members.iter().map(|member| json!({ "member": member })));
    let mut page = lists::page(params, &rows, &["member"])?;
    page["lacks_groups_claim"] =
        json!(!described.has_groups_claim && members.iter().any(|it| it.starts_with("Group:")));
    Ok(page)
}

fn name(params: &Params) -> Result<String> {
    role::role_name(params.text("role")?.trim()).map_err(ApiError::invalid)
}

fn members(items: &[Value]) -> Result<Vec<String>> {
    items.iter().map(|it| role::member(it.as_str().unwrap_or_default()).map_err(ApiError::invalid)).collect()
}

fn create(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, role) = (session.client(), name(params)?);
    let members = members(params.0["members"].as_array().map_or(&[], Vec::as_slice))?;
    if client.describe_roles()?.contains_key(&role) {
        return Err(ApiError::invalid(format!("role `{role}` already exists")));
    }
    client.create_role(&role)?;
    client.add_role_members(&role, &members)?;
    Ok(lists::changed(session))
}

fn add(session: &Session, params: &Params) -> Result<Value> {
    session.client().add_role_members(&name(params)?, &members(lists::items(params, "members")?)?)?;
    Ok(lists::changed(session))
}

fn remove(session: &Session, params: &Params) -> Result<Value> {
    session.client().remove_role_members(&name(params)?, &members(lists::items(params, "members")?)?)?;
    Ok(lists::changed(session))
}

fn delete(session: &Session, params: &Params) -> Result<Value> {
    session.client().delete_role(&name(params)?)?;
    Ok(json!({}))
}
