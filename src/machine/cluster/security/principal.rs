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
pub struct Groups {
    names: Option<Arc<BTreeSet<String>>>,
    is_unknown: bool,
}

impl Groups {
    /// The groups of a client without a token.
    pub const NONE: Groups = Groups { names: None, is_unknown: false };
    /// The groups of a token that does not state them. Denials for groups apply to it, and grants do not.
    pub const UNKNOWN: Groups = Groups { names: None, is_unknown: true };
    /// Explains a denial to a client with [`Groups::UNKNOWN`], and to its operator.
    pub const UNKNOWN_REASON: &str =
        "the token does not state its groups, so every denial for a group applies to it";

    pub fn new(names: Vec<String>) -> Groups {
        Groups { names: (!names.is_empty()).then(|| Arc::new(BTreeSet::from_iter(names))), is_unknown: false }
    }

    pub fn names(&self) -> &BTreeSet<String> {
        self.names.as_deref().unwrap_or(const { &BTreeSet::new() })
    }

    pub fn is_unknown(&self) -> bool {
        self.is_unknown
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
