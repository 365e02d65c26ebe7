//! The identity of a client.

use std::borrow::Cow;
use std::fmt;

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
