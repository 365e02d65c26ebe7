//! The sessions by token, with their limits. Methods return what they remove, so that it is dropped outside the lock.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};

pub(super) const SESSIONS_MAX: usize = 256;
/// A further login replaces the user's least recently used session.
const USER_SESSIONS_MAX: usize = 16;

pub(super) struct Tokens<S> {
    /// The keys are hashes, so that the time of a lookup reveals nothing about a token.
    entries: BTreeMap<Vec<u8>, Entry<S>>,
    total_max: usize,
    user_max: usize,
}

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
        Tokens::with_limits(SESSIONS_MAX, USER_SESSIONS_MAX)
    }

    pub fn with_limits(total_max: usize, user_max: usize) -> Tokens<S> {
        Tokens { entries: BTreeMap::new(), total_max, user_max }
    }

    /// Returns the session that this one replaces. Fails if the table is full.
    pub fn insert(&mut self, token: &str, entry: Entry<S>) -> Result<Option<S>, S> {
        let own = || self.entries.iter().filter(|(_, other)| other.user == entry.user);
        let must_replace = own().count() >= self.user_max || self.entries.len() >= self.total_max;
        let oldest = own().min_by_key(|(_, other)| other.used_ms).map(|(key, _)| key.clone());
        let replaced = match (must_replace, oldest) {
            (false, _) => None,
            (true, Some(oldest)) => self.entries.remove(&oldest),
            (true, None) => return Err(entry.session),
        };
        self.entries.insert(key(token), entry);
        Ok(replaced.map(|entry| entry.session))
    }

    pub fn get(&mut self, now_ms: u64, token: &str) -> Option<&S> {
        let entry = self.entries.get_mut(&key(token)).filter(|entry| now_ms < entry.ends_ms)?;
        entry.used_ms = now_ms;
        Some(&entry.session)
    }

    /// Removes a session, so that its token works only once.
    pub fn take(&mut self, now_ms: u64, token: &str) -> Option<S> {
        self.entries.remove(&key(token)).filter(|entry| now_ms < entry.ends_ms).map(|entry| entry.session)
    }

    /// Removes the sessions that have expired or that `has_ended` selects.
    pub fn remove_ended(&mut self, now_ms: u64, has_ended: impl Fn(&S) -> bool) -> Vec<S> {
        let ended =
            self.entries.extract_if(.., |_, entry| now_ms >= entry.ends_ms || has_ended(&entry.session));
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
    fn a_token_is_taken_once_and_only_before_its_end() {
        let mut tokens = Tokens::new();
        (1..=2).for_each(|id| assert_eq!(insert(&mut tokens, id, 0), Ok(None)));
        assert_eq!(
            [tokens.take(999, "1"), tokens.take(999, "1"), tokens.take(1_000, "2")],
            [Some(1), None, None]
        );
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
