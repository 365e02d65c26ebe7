//! Which requests of a connection may start, first come first served: one that goes alone waits for all before it, and
//! all behind it wait for it.

use std::collections::VecDeque;

/// Names a request of a connection; ascending in the order sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub(super) u64);

/// How a request goes beside others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Together with others of its kind, but not before earlier exclusive ones.
    Shared,
    /// Alone: only after all earlier ones, and all later ones after it.
    Exclusive,
}

#[derive(Debug, Default)]
pub(super) struct Order {
    next: u64,
    /// In the order sent.
    unsettled: VecDeque<(RequestId, Access)>,
    /// So many of them may go, from the first one on.
    going: usize,
}

impl Order {
    /// Takes a request in; whether it may start.
    #[inline]
    pub(super) fn open(&mut self, access: Access) -> (RequestId, bool) {
        let id = RequestId(self.next);
        self.next += 1;
        self.unsettled.push_back((id, access));
        let ready = self.next_may_go();
        self.going += usize::from(ready);
        (id, ready)
    }

    /// Whether the first of those that wait may go beside those that go already.
    #[inline]
    fn next_may_go(&self) -> bool {
        let is_shared = |at: usize| self.unsettled[at].1 == Access::Shared;
        self.going < self.unsettled.len() && (self.going == 0 || (is_shared(0) && is_shared(self.going)))
    }

    /// Whether an exclusive request has started and is not settled.
    pub(super) fn runs_exclusive(&self) -> bool {
        self.unsettled.front().is_some_and(|(_, access)| *access == Access::Exclusive)
    }

    pub(super) fn is_unsettled(&self, id: RequestId) -> bool {
        self.position(id).is_some()
    }

    #[inline]
    fn position(&self, id: RequestId) -> Option<usize> {
        self.unsettled.binary_search_by_key(&id, |(id, _)| *id).ok()
    }

    /// Takes out a request that started; those that may start now go to `ready`.
    #[inline]
    pub(super) fn settle(&mut self, id: RequestId, ready: &mut Vec<RequestId>) {
        let at = self.position(id).expect("a request is settled once");
        assert!(at < self.going, "a request starts before it is settled");
        self.unsettled.remove(at);
        self.going -= 1;
        while self.next_may_go() {
            ready.push(self.unsettled[self.going].0);
            self.going += 1;
        }
    }

    pub(super) fn check(&self) {
        assert!(self.unsettled.iter().zip(self.unsettled.iter().skip(1)).all(|(a, b)| a.0 < b.0));
        let is_shared = |(_, access): &&(RequestId, Access)| *access == Access::Shared;
        let shared = self.unsettled.iter().take_while(is_shared).count();
        let may = if shared == 0 { self.unsettled.len().min(1) } else { shared };
        assert_eq!(self.going, may, "all go that may");
    }
}
