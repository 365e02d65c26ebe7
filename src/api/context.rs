//! The sender of a request: the session of its connection, and the context that every step of the pipeline receives.

use crate::api::table::ApiId;
use std::borrow::Cow;
use std::fmt;
use std::net::IpAddr;

/// The identity that ACLs and quotas apply to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Principal {
    /// The user name, without the `User:` prefix.
    pub name: Cow<'static, str>,
}

impl Principal {
    /// The principal of a client that has not authenticated.
    pub(crate) const ANONYMOUS: Principal = Principal { name: Cow::Borrowed("ANONYMOUS") };
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User:{}", self.name)
    }
}

/// The security state of one client connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Session {
    /// The name of the listener that accepted the connection.
    pub listener: Cow<'static, str>,
    /// The client's identity.
    pub principal: Principal,
}

impl Session {
    /// The session of an anonymous client on the plaintext listener.
    pub(crate) const PLAINTEXT: Session =
        Session { listener: Cow::Borrowed("PLAINTEXT"), principal: Principal::ANONYMOUS };
}

/// Everything about a request except its body. It borrows from the frame and the connection, so it costs no allocation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestContext<'a> {
    pub api: ApiId,
    pub version: i16,
    /// Returned in the response header.
    pub correlation_id: i32,
    /// The client id of the request header. The client chooses it, so it proves nothing.
    pub client_id: Option<&'a str>,
    pub client_address: IpAddr,
    pub session: &'a Session,
}
