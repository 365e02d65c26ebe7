//! The sessions by token, with their limits. Methods return what they remove, so that it is dropped outside the lock.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};

pub(super) const SESSIONS_MAX: usize = 256;
/// A further login replaces the user's least recently used session.
const USER_SESSIONS_MAX: usize = 16;

/// The keys are hashes, so that the time of a lookup reveals nothing about a token.
pub(super) struct Tokens<S>(BTreeMap<Vec<u8>, Entry<S>>);

pub(super) struct Entry<S> {
    pub session: S,
    pub user: Option<String>,
    pub used_ms: u64,
    pub ends_ms: u64,
}

fn key(token: &str) -> Vec<u8> {
    digest(&SHA256, token.as_bytes()).as_ref().to_vec()
}

impl<S> Tokens<S> {
    pub fn new() -> Tokens<S> {
        Tokens(BTreeMap::new())
    }

    /// Returns the session that this one replaces. Fails if the table is full.
    pub fn insert(&mut self, token: &str, entry: Entry<S>) -> Result<Option<S>, S> {
        let own = || self.0.iter().filter(|(_, other)| other.user == entry.user);
        let must_replace = own().count() >= USER_SESSIONS_MAX || self.0.len() >= SESSIONS_MAX;
        let oldest = own().min_by_key(|(_, other)| other.used_ms).map(|(key, _)| key.clone());
        let replaced = match (must_replace, oldest) {
            (false, _) => None,
            (true, Some(oldest)) => self.0.remove(&oldest),
            (true, None) => return Err(entry.session),
        };
        self.0.insert(key(token), entry);
        Ok(replaced.map(|entry| entry.session))
    }

    pub fn get(&mut self, now_ms: u64, token: &str) -> Option<&S> {
        let entry = self.0.get_mut(&key(token)).filter(|entry| now_ms < entry.ends_ms)?;
        entry.used_ms = now_ms;
        Some(&entry.session)
    }

    /// Removes the sessions that have expired or that `has_ended` selects.
    pub fn remove_ended(&mut self, now_ms: u64, has_ended: impl Fn(&S) -> bool) -> Vec<S> {
        let ended = self.0.extract_if(.., |_, entry| now_ms >= entry.ends_ms || has_ended(&entry.session));
        ended.map(|(_, entry)| entry.session).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn insert(tokens: &mut Tokens<usize>, session: usize, user: usize) -> Result<Option<usize>, usize> {
        let entry = Entry { session, user: Some(user.to_string()), used_ms: session as u64, ends_ms: 1_000 };
        tokens.insert(&session.to_string(), entry)
    }

    #[test]
    fn use_does_not_extend_a_session() {
        let mut tokens = Tokens::new();
        insert(&mut tokens, 7, 0).unwrap();
        assert_eq!(tokens.get(999, "7"), Some(&7));
        assert_eq!(tokens.get(1_000, "7"), None);
        assert_eq!(tokens.remove_ended(1_000, |_| false), [7]);
    }

    #[test]
    fn a_login_replaces_only_a_session_of_the_same_user() {
        let mut tokens = Tokens::new();
        (0..USER_SESSIONS_MAX).for_each(|id| assert_eq!(insert(&mut tokens, id, 0), Ok(None)));
        tokens.get(500, "0");
        assert_eq!(insert(&mut tokens, 600, 0), Ok(Some(1)));
        (USER_SESSIONS_MAX..SESSIONS_MAX).for_each(|id| assert_eq!(insert(&mut tokens, id, id), Ok(None)));
        assert_eq!(insert(&mut tokens, 601, 601), Err(601));
        assert_eq!(insert(&mut tokens, 602, 100), Ok(Some(100)));
    }
}
