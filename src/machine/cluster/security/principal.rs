//! The identity and groups of a client, and the principals that ACLs name.

use super::acl::WILDCARD;
use super::role;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// The identity that ACLs and quotas apply to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Principal {
    /// The user name, without the `User:` prefix.
    pub name: Cow<'static, str>,
}

impl Principal {
    /// The principal of a client that has not authenticated.
    pub const ANONYMOUS: Principal = Principal { name: Cow::Borrowed("ANONYMOUS") };

    /// The principal `User:name`.
    pub fn user(name: impl Into<String>) -> Principal {
        Principal { name: Cow::Owned(name.into()) }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User:{}", self.name)
    }
}

/// The groups in a client's token, without the `Group:` prefix. Copies share the names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Groups(Option<Arc<BTreeSet<String>>>);

impl Groups {
    /// The groups of a client without a token.
    pub const NONE: Groups = Groups(None);

    pub fn new(names: Vec<String>) -> Groups {
        Groups((!names.is_empty()).then(|| Arc::new(BTreeSet::from_iter(names))))
    }

    pub fn names(&self) -> &BTreeSet<String> {
        self.0.as_deref().unwrap_or(const { &BTreeSet::new() })
    }
}

/// A principal that an ACL or a role names. Only the text before the first colon is its type, so the user `Role:ops` is
/// `User:Role:ops` and never the role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject<'a> {
    /// `User:*`.
    Everyone,
    User(&'a str),
    Group(&'a str),
    Role(&'a str),
}

impl<'a> Subject<'a> {
    /// `None` for a principal that matches no client. Earlier releases stored ACLs with any type.
    pub fn of(principal: &'a str) -> Option<Subject<'a>> {
        match principal.split_once(':')? {
            ("User", WILDCARD) => Some(Subject::Everyone),
            (_, WILDCARD | "") => None,
            ("User", name) => Some(Subject::User(name)),
            ("Group", name) => Some(Subject::Group(name)),
            ("Role", name) => Some(Subject::Role(name)),
            _ => None,
        }
    }

    /// Parses the principal of a new ACL, or explains why it would match no client.
    pub fn parse(principal: &'a str) -> Result<Subject<'a>, String> {
        let problem = match (Subject::of(principal), principal.split_once(':')) {
            (Some(Subject::Role(name)), _) => return role::check_name(name).map(|()| Subject::Role(name)),
            (Some(subject), _) => return Ok(subject),
            (_, None) => format!("has no type: write it as User:{principal}"),
            (_, Some(("Group" | "Role", WILDCARD))) => {
                "matches no client: only User:* is a wildcard".to_owned()
            }
            (_, Some(("User" | "Group" | "Role", _))) => "has no name".to_owned(),
            _ => {
                "has a type that Ringlog does not evaluate: use User:NAME, Group:NAME or Role:NAME".to_owned()
            }
        };
        Err(format!("principal `{principal}` {problem}"))
    }
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Everyone => write!(f, "User:{WILDCARD}"),
            Subject::User(name) => write!(f, "User:{name}"),
            Subject::Group(name) => write!(f, "Group:{name}"),
            Subject::Role(name) => write!(f, "Role:{name}"),
        }
    }
}
