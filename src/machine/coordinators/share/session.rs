//! Share sessions: the partitions that a member fetches from this broker, and the epoch of its next request.
//!
//! The principal is part of a session's key. Another client that uses the same member id gets a session and locks of its own.

use super::{Holder, Member};
use crate::base::error::ErrorCode;
use crate::cluster::security::Principal;
use ringlog_storage::PartitionKey;
use ringlog_storage::random::SplitMix;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The epoch that opens a session.
pub const OPEN_EPOCH: i32 = 0;
/// The epoch that closes it.
pub const CLOSE_EPOCH: i32 = -1;
/// The most partitions in all sessions of a shard.
const PARTITIONS_MAX: usize = 1_000_000;
/// A holder has its session's shard above this bit.
const SHARD_SHIFT: u32 = 48;

/// A client connection: its shard, and its number there.
pub type ConnectionId = (usize, u64);

/// The shard that has a member's session.
#[must_use]
pub fn session_shard(group: &str, member_id: &str, shards: usize) -> usize {
    (crc32fast::hash(group.as_bytes()) ^ crc32fast::hash(member_id.as_bytes())) as usize % shards
}

/// The session fields of a ShareFetch or ShareAcknowledge request.
#[derive(Clone, Debug)]
pub struct SessionRequest {
    pub group: Arc<str>,
    pub member_id: Arc<str>,
    pub principal: Principal,
    pub connection: ConnectionId,
    pub epoch: i32,
    pub added: Vec<PartitionKey>,
    pub forgotten: Vec<PartitionKey>,
}

/// An accepted request.
#[derive(Clone, Debug)]
pub struct SessionPlan {
    pub member: Member,
    /// The session of another connection that this one replaces. The caller releases it on every shard.
    pub replaced: Option<Member>,
    /// The partitions that were not in the session before.
    pub entered: Vec<PartitionKey>,
    partitions: Arc<[PartitionKey]>,
    first: usize,
}

impl SessionPlan {
    /// The partitions to fetch. The first one varies, so that none is starved.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionKey> {
        let (before, after) = self.partitions.split_at(self.first);
        after.iter().chain(before).copied()
    }
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionError {
    NotFound,
    WrongEpoch,
    /// The named limit is reached.
    Limit(&'static str),
}

impl SessionError {
    #[must_use]
    pub fn code(self) -> ErrorCode {
        match self {
            SessionError::NotFound => ErrorCode::SHARE_SESSION_NOT_FOUND,
            SessionError::WrongEpoch => ErrorCode::INVALID_SHARE_SESSION_EPOCH,
            SessionError::Limit(_) => ErrorCode::SHARE_SESSION_LIMIT_REACHED,
        }
    }
}

/// Member id, group and principal.
type Key = (Arc<str>, Arc<str>, Cow<'static, str>);

#[derive(Clone)]
struct Session {
    holder: Holder,
    /// The connection that opened it.
    connection: ConnectionId,
    next_epoch: i32,
    /// Sorted.
    partitions: Arc<[PartitionKey]>,
}

impl Session {
    /// Returns the partitions that are new.
    fn update(&mut self, mut added: Vec<PartitionKey>, forgotten: &[PartitionKey]) -> Vec<PartitionKey> {
        added.retain(|key| self.partitions.binary_search(key).is_err());
        if !added.is_empty() || !forgotten.is_empty() {
            let mut all: BTreeSet<PartitionKey> = self.partitions.iter().chain(&added).copied().collect();
            forgotten.iter().for_each(|key| _ = all.remove(key));
            added.retain(|key| all.contains(key));
            self.partitions = all.into_iter().collect();
        }
        added
    }
}

/// The sessions of one shard.
pub struct ShareSessions {
    sessions: BTreeMap<Key, Session>,
    partitions: usize,
    last_holder: u64,
    /// Draws each request's first partition. Plain rotation would skip some, because acknowledgements use epochs too.
    order: SplitMix,
}

impl ShareSessions {
    pub(super) fn new(shard: usize) -> ShareSessions {
        let last_holder = (shard as u64) << SHARD_SHIFT;
        let order = SplitMix::new(last_holder);
        ShareSessions { sessions: BTreeMap::new(), partitions: 0, last_holder, order }
    }

    /// Opens, continues or closes a session. `has_room` is whether the broker may have one more. After a close, the caller
    /// applies the request's acknowledgements, and then [releases](super::ShareManager::release) the member on every shard.
    ///
    /// # Errors
    /// The session is unchanged then.
    pub fn begin(&mut self, request: SessionRequest, has_room: bool) -> Result<SessionPlan, SessionError> {
        let SessionRequest { group, member_id, principal, connection, epoch, added, forgotten } = request;
        let key = (member_id, Arc::clone(&group), principal.name);
        let known = self.sessions.get(&key);
        let others = self.partitions - known.map_or(0, |session| session.partitions.len());
        let empty = |holder| Session { holder, connection, next_epoch: epoch, partitions: Arc::default() };
        let replaced = known
            .filter(|known| epoch == OPEN_EPOCH && known.connection != connection)
            .map(|known| Member { group: Arc::clone(&group), holder: known.holder });
        let mut session = match (known, epoch) {
            (_, OPEN_EPOCH) if replaced.is_some() || (known.is_none() && has_room) => {
                self.last_holder += 1;
                empty(Holder(self.last_holder))
            }
            // A member that reopens its session on the same connection keeps its locks.
            (Some(known), OPEN_EPOCH | CLOSE_EPOCH) => empty(known.holder),
            (Some(known), _) if known.next_epoch == epoch => known.clone(),
            (Some(_), _) => return Err(SessionError::WrongEpoch),
            (None, OPEN_EPOCH) => return Err(SessionError::Limit("group.share.max.share.sessions")),
            (None, _) => return Err(SessionError::NotFound),
        };
        let entered = if epoch == CLOSE_EPOCH { Vec::new() } else { session.update(added, &forgotten) };
        let (member, partitions) =
            (Member { group, holder: session.holder }, Arc::clone(&session.partitions));
        if others + partitions.len() > PARTITIONS_MAX {
            return Err(SessionError::Limit("1,000,000 partitions in the share sessions of a shard"));
        }
        self.partitions = others + partitions.len();
        if epoch == CLOSE_EPOCH {
            self.sessions.remove(&key);
        } else {
            session.next_epoch = epoch.checked_add(1).unwrap_or(1);
            self.sessions.insert(key, session);
        }
        let first = self.order.draw() as usize % partitions.len().max(1);
        Ok(SessionPlan { member, replaced, entered, partitions, first })
    }

    /// Closes the sessions that a connection has opened. The caller releases their members on every shard.
    pub fn close_connection(&mut self, connection: ConnectionId) -> Vec<Member> {
        let closed = self.sessions.extract_if(.., |_, session| session.connection == connection);
        let member = |((_, group, _), session): (Key, Session)| {
            self.partitions -= session.partitions.len();
            Member { group, holder: session.holder }
        };
        closed.map(member).collect()
    }

    /// The number of sessions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.sessions.len()
    }

    pub(super) fn check(&self) {
        assert_eq!(
            self.sessions.values().map(|session| session.partitions.len()).sum::<usize>(),
            self.partitions
        );
        assert!(
            self.sessions.values().all(|session| session.partitions.is_sorted() && session.next_epoch > 0)
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(indexes: &[i32]) -> Vec<PartitionKey> {
        indexes.iter().map(|&partition| PartitionKey { topic: uuid::Uuid::nil(), partition }).collect()
    }

    fn request(epoch: i32, added: &[i32], forgotten: &[i32]) -> SessionRequest {
        SessionRequest {
            group: "g".into(),
            member_id: "m".into(),
            principal: Principal::ANONYMOUS,
            connection: (0, 1),
            epoch,
            added: keys(added),
            forgotten: keys(forgotten),
        }
    }

    #[test]
    fn epochs_are_consecutive_until_the_session_closes() {
        let mut sessions = ShareSessions::new(0);
        let errors =
            [1, 0, 1, 1, 3, 2, -1, 3].map(|epoch| sessions.begin(request(epoch, &[0], &[]), true).err());
        let (missing, wrong) = (Some(SessionError::NotFound), Some(SessionError::WrongEpoch));
        assert_eq!(errors, [missing, None, None, wrong, wrong, None, None, missing]);
        sessions.check();
    }

    #[test]
    fn partitions_enter_once_and_each_comes_first_at_times() {
        let mut sessions = ShareSessions::new(0);
        assert_eq!(sessions.begin(request(0, &[0, 1], &[]), true).unwrap().entered, keys(&[0, 1]));
        assert_eq!(sessions.begin(request(1, &[1, 2, 3], &[0, 3]), true).unwrap().entered, keys(&[2]));
        let first = |epoch| sessions.begin(request(epoch, &[], &[]), true).unwrap().partitions().next();
        assert_eq!((2..20).filter_map(first).collect::<BTreeSet<_>>(), keys(&[1, 2]).into_iter().collect());
    }

    #[test]
    fn a_reopened_session_keeps_its_locks_only_on_the_same_connection() {
        let mut sessions = ShareSessions::new(0);
        let member = sessions.begin(request(0, &[0], &[]), true).unwrap().member;
        assert_eq!(sessions.begin(request(0, &[0], &[]), false).unwrap().member, member);
        let moved =
            sessions.begin(SessionRequest { connection: (1, 1), ..request(0, &[0], &[]) }, false).unwrap();
        assert_ne!(moved.member, member);
        assert_eq!(moved.replaced, Some(member));
        let member = moved.member;
        assert_eq!(sessions.close_connection((0, 1)), []);
        assert_eq!(sessions.close_connection((1, 1)), std::slice::from_ref(&member));
        assert!(matches!(sessions.begin(request(0, &[], &[]), false), Err(SessionError::Limit(_))));
        assert_ne!(sessions.begin(request(0, &[], &[]), true).unwrap().member, member);
        sessions.check();
    }

    #[test]
    fn another_principal_cannot_use_a_session() {
        let mut sessions = ShareSessions::new(0);
        let member = sessions.begin(request(0, &[0], &[]), true).unwrap().member;
        let other = |epoch| SessionRequest {
            principal: Principal { name: "eve".into() },
            ..request(epoch, &[], &[])
        };
        assert_eq!(sessions.begin(other(-1), true).err(), Some(SessionError::NotFound));
        assert_ne!(sessions.begin(other(0), true).unwrap().member, member);
    }
}
