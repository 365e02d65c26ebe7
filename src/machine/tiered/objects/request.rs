//! Requests to an object store. Each is one attempt: the caller decides whether to repeat it.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;

use super::ObjectName;

/// The most names in one reply.
pub const LIST_PAGE_MAX: usize = 10_000;
/// The most bytes in one reply. A batch is smaller than 2 GiB.
pub const GET_BYTES_MAX: u64 = (2 << 30) + (64 << 20);

/// The contents of an object, in pieces that are written without being copied.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Payload(pub Vec<Bytes>);

impl Payload {
    /// The size of the object.
    pub fn bytes(&self) -> u64 {
        self.0.iter().map(|piece| piece.len() as u64).sum()
    }
}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Payload {
        Payload(vec![bytes])
    }
}

impl From<Vec<u8>> for Payload {
    fn from(bytes: Vec<u8>) -> Payload {
        Bytes::from(bytes).into()
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({} bytes)", self.bytes())
    }
}

/// A request. A write is atomic and durable. One that fails may still take effect, even later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreRequest {
    /// Writes an object. Only a retry with the same payload may reuse a name. The reply is `Done`.
    Put {
        /// The object.
        name: ObjectName,
        /// Its contents.
        payload: Payload,
    },
    /// Like `Put`, but fails with `AlreadyExists` if the name is taken, perhaps by an earlier attempt.
    PutIfAbsent {
        /// The object.
        name: ObjectName,
        /// Its contents.
        payload: Payload,
    },
    /// Reads an object. The reply is `Data`, which is short if the object ends before the range does.
    Get {
        /// The object.
        name: ObjectName,
        /// The bytes to read, or all.
        range: Option<Range<u64>>,
    },
    /// Lists a directory and those below it, in the order of the names. The reply is `Listed`, and may be stale.
    List {
        /// The directory, without a trailing slash. It need not exist.
        directory: ObjectName,
        /// Only greater names are listed.
        after: Option<ObjectName>,
        /// The most names, up to [`LIST_PAGE_MAX`]. A reply with fewer is the last.
        limit: usize,
    },
    /// Deletes objects, which need not exist. The reply is `Done`.
    Delete {
        /// The objects.
        names: Vec<ObjectName>,
    },
}

/// The reply to a successful request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreReply {
    /// The write or deletion is complete.
    Done,
    /// The bytes that were read. The caller validates them.
    Data(Bytes),
    /// A page of a listing. Invalid names are omitted.
    Listed(Vec<Listed>),
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its full name.
    pub name: ObjectName,
    /// Its size.
    pub bytes: u64,
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreErrorKind {
    /// The store exists, and the object does not. No other failure means absence.
    NotFound,
    /// The name of a `PutIfAbsent` is taken.
    AlreadyExists,
    /// A timeout, a lost connection or a server error. A retry may succeed.
    Unavailable,
    /// The credentials are wrong or lack a permission.
    Denied,
    /// The disk is full, or a quota is exhausted.
    Full,
    /// The object exists, in a storage class that cannot be read directly.
    Frozen,
    /// The URL or an option is wrong, or the store lacks a required feature.
    Invalid,
}

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreError {
    /// The class of the failure.
    pub kind: StoreErrorKind,
    /// Names the object, the cause and the fix. It contains no secrets.
    pub message: String,
}

impl StoreError {
    /// An error with this message.
    pub fn new(kind: StoreErrorKind, message: impl Into<String>) -> StoreError {
        StoreError { kind, message: message.into() }
    }

    /// Whether the same request may succeed later without an operator's help.
    pub fn is_retriable(&self) -> bool {
        self.kind == StoreErrorKind::Unavailable
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for StoreError {}
