//! Roles: named sets of users and groups that ACLs can name as `Role:NAME`. Roles do not nest.

use super::principal::{Groups, Subject};
use super::request::NAME_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The longest name of a role.
const ROLE_BYTES_MAX: usize = 249;

/// The members of each role, such as `User:alice` and `Group:eng`, by the role's name.
pub type Members = BTreeMap<String, BTreeSet<String>>;

/// A change to one role. Repeating it changes nothing. It is sent by clients and between brokers, so its names are part
/// of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum RoleChange {
    /// Creates the role unless it exists, and adds the members.
    Create { role: String, members: Vec<String> },
    /// Adds members to a role that exists.
    Add { role: String, members: Vec<String> },
    /// Removes members from a role that exists.
    Remove { role: String, members: Vec<String> },
    /// Deletes the role if it exists. No ACL may name it.
    Delete { role: String },
}

impl RoleChange {
    /// The operation's name, the role and the members.
    pub fn parts(&self) -> (&'static str, &str, &[String]) {
        match self {
            RoleChange::Create { role, members } => ("create", role, members),
            RoleChange::Add { role, members } => ("add", role, members),
            RoleChange::Remove { role, members } => ("remove", role, members),
            RoleChange::Delete { role } => ("delete", role, &[]),
        }
    }

    /// Checks the names.
    pub fn check(&self) -> Result<(), String> {
        let (_, role, members) = self.parts();
        check_name(role)?;
        members.iter().try_for_each(|member| check_member(member))
    }
}

/// Checks the name of a role, without its prefix.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=ROLE_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(format!(
        "`{name}` is not a role name: use 1 to {ROLE_BYTES_MAX} ASCII letters, digits, `.`, `_` or `-`"
    ))
}

/// Checks a member of a role, with its prefix.
pub fn check_member(member: &str) -> Result<(), String> {
    if member.len() > NAME_BYTES_MAX {
        return Err(format!("a member has at most {NAME_BYTES_MAX} bytes"));
    }
    match Subject::parse(member)? {
        Subject::Role(_) => {
            Err(format!("`{member}` cannot be a member: roles contain only users and groups"))
        }
        Subject::Everyone => Err(format!("`{member}` cannot be a member: name it in the ACL instead")),
        Subject::User(_) | Subject::Group(_) => Ok(()),
    }
}

/// The names of a role's members, without their prefixes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Role {
    users: BTreeSet<String>,
    groups: BTreeSet<String>,
}

/// All roles. Copies of an image share the roles that have not changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roles {
    by_name: BTreeMap<Arc<str>, Arc<Role>>,
}

impl Roles {
    /// The number of roles, and of the members of all roles.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.by_name.len(), self.by_name.values().map(|role| role.users.len() + role.groups.len()).sum())
    }

    /// Whether the role exists, or has this member.
    pub fn contains(&self, role: &str, member: Option<&str>) -> bool {
        self.by_name.get(role).is_some_and(|role| match member.map(Subject::of) {
            None => true,
            Some(Some(Subject::User(name))) => role.users.contains(name),
            Some(Some(Subject::Group(name))) => role.groups.contains(name),
            Some(_) => false,
        })
    }

    /// The member through which a client has a role: its user, or else one of its groups.
    pub fn membership(&self, role: &str, user: &str, groups: &Groups) -> Option<Subject<'_>> {
        let role = self.by_name.get(role)?;
        if let Some(user) = role.users.get(user) {
            return Some(Subject::User(user));
        }
        let shared = role.groups.intersection(groups.names()).next()?;
        role.groups.get(shared).map(|group| Subject::Group(group))
    }

    /// One of the groups among a role's members.
    pub(super) fn any_group(&self, role: &str) -> Option<Subject<'_>> {
        self.by_name.get(role)?.groups.first().map(|group| Subject::Group(group))
    }

    /// Creates or deletes a role, or adds or removes one member of a role that exists.
    pub fn set(&mut self, role: &str, member: Option<&str>, exists: bool) {
        match (member, exists) {
            (None, true) => _ = self.by_name.entry(role.into()).or_default(),
            (None, false) => _ = self.by_name.remove(role),
            (Some(member), _) => {
                let role = Arc::make_mut(self.by_name.get_mut(role).expect("members follow their role"));
                let (names, name) = match Subject::of(member) {
                    Some(Subject::User(name)) => (&mut role.users, name),
                    Some(Subject::Group(name)) => (&mut role.groups, name),
                    _ => panic!("a member is a user or a group"),
                };
                _ = if exists { names.insert(name.to_owned()) } else { names.remove(name) };
            }
        }
    }

    /// Every role with its members.
    pub fn to_members(&self) -> Members {
        let mut all = Members::new();
        for (name, role) in &self.by_name {
            let users = role.users.iter().map(|it| Subject::User(it));
            let members = role.groups.iter().map(|it| Subject::Group(it)).chain(users);
            all.entry(name.to_string()).or_default().extend(members.map(|it| it.to_string()));
        }
        all
    }
}
