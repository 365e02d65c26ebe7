//! The sender of a request: the session of its connection, and the context that every step of the pipeline receives.

use crate::table::ApiId;
use ringlog_machine::cluster::security::{Groups, Principal};
use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;

/// The security state of one client connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The name of the listener that accepted the connection.
    pub listener: Arc<str>,
    principal: OnceCell<Principal>,
    groups: RefCell<Groups>,
    groups_version: Cell<u64>,
}

impl Session {
    /// The session of a client that has not authenticated.
    pub fn new(listener: Arc<str>) -> Session {
        Session {
            listener,
            principal: OnceCell::new(),
            groups: RefCell::default(),
            groups_version: Cell::new(0),
        }
    }

    /// The session of an anonymous client on the plaintext listener.
    pub fn plaintext() -> Session {
        Session::new("PLAINTEXT".into())
    }

    /// The client's identity. It is fixed before the first request that needs a permission.
    #[inline]
    pub fn principal(&self) -> &Principal {
        self.principal.get().unwrap_or(const { &Principal::ANONYMOUS })
    }

    /// The groups of the client's latest login.
    #[inline]
    pub fn groups(&self) -> Groups {
        self.groups.borrow().clone()
    }

    /// Counts the changes of the groups. A cached decision holds only while it stays the same.
    #[inline]
    pub fn groups_version(&self) -> u64 {
        self.groups_version.get()
    }

    /// Replaces the groups after a login or a re-authentication.
    pub fn set_groups(&self, groups: Groups) {
        if *self.groups.borrow() != groups {
            self.groups.replace(groups);
            self.groups_version.update(|version| version + 1);
        }
    }

    /// Whether the client has proved an identity.
    #[inline]
    pub fn is_authenticated(&self) -> bool {
        self.principal.get().is_some()
    }

    /// Records who the client has authenticated as.
    ///
    /// # Panics
    /// If it has authenticated as another principal before.
    pub fn authenticate(&self, principal: Principal) {
        assert_eq!(*self.principal.get_or_init(|| principal.clone()), principal, "a principal never changes");
    }
}

/// Everything about a request except its body. It borrows from the frame and the connection, so it costs no allocation.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext<'a> {
    pub api: ApiId,
    pub version: i16,
    /// Returned in the response header.
    pub correlation_id: i32,
    /// The client id of the request header. The client chooses it, so it proves nothing.
    pub client_id: Option<&'a str>,
    pub client_address: IpAddr,
    pub session: &'a Session,
}
