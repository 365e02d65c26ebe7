//! The connections that have something to send at the next flush.

/// A sorted set that keeps its memory, because it is filled and emptied for nearly every message. It has at most one entry
/// for each connection of the shard.
#[derive(Debug)]
pub(super) struct Pending<T>(Vec<T>);

impl<T> Default for Pending<T> {
    fn default() -> Self {
        Pending(Vec::new())
    }
}

impl<T: Ord> Pending<T> {
    #[inline]
    pub fn insert(&mut self, connection: T) {
        if let Err(at) = self.0.binary_search(&connection) {
            self.0.insert(at, connection);
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes all entries, in ascending order.
    #[inline]
    pub fn drain(&mut self) -> impl Iterator<Item = T> {
        self.0.drain(..)
    }
}

impl<T: Ord> Extend<T> for Pending<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, connections: I) {
        connections.into_iter().for_each(|connection| self.insert(connection));
    }
}
