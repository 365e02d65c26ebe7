//! Requests and their answers: who asked waits for the answer with the request's number, on the connection that it
//! went out on.

use super::inbox::Account;
use super::wire::Wire;
use crate::runtime::oneshot;
use ringlog_net::peer::{Answer, Message};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::fmt;
use std::rc::Rc;

/// Requests to one peer that wait for their answers. Whoever answers holds twice as many: of those that the asker has
/// given up some are still being worked on.
pub const REQUESTS_MAX: usize = 2_048;
/// Requests of one connection that are being worked on; beyond it the connection is not read.
pub(super) const OPEN_REQUESTS_MAX: usize = 2 * REQUESTS_MAX;

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lost {
    /// No connection to the peer stands. Nothing was sent.
    NotConnected,
    /// Too much waits for the peer already. Nothing was sent.
    Busy,
    /// The connection broke: what was asked may have been done.
    Broken,
    /// No answer came in time: what was asked may have been done, or may be yet.
    TimedOut,
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Lost::NotConnected => "not connected",
            Lost::Busy => "too many pending requests",
            Lost::Broken => "connection lost",
            Lost::TimedOut => "timed out",
        })
    }
}

/// The requests of one connection that wait for their answers.
#[derive(Default)]
pub(super) struct Calls {
    last: Cell<u64>,
    waiting: RefCell<HashMap<u64, oneshot::Sender<Answer>>>,
}

impl Calls {
    /// A new request's number, and where its answer will come; none where too many wait. The receiver ends without
    /// one when the connection does.
    pub(super) fn begin(&self) -> Option<(u64, oneshot::Receiver<Answer>)> {
        let mut waiting = self.waiting.borrow_mut();
        if waiting.len() >= REQUESTS_MAX {
            return None;
        }
        let number = self.last.get() + 1;
        self.last.set(number);
        let (tell, told) = oneshot::channel();
        waiting.insert(number, tell);
        Some((number, told))
    }

    /// Nobody waits for this answer any more.
    pub(super) fn forget(&self, number: u64) {
        self.waiting.borrow_mut().remove(&number);
    }

    /// An answer came. Not right where nothing with this number was ever asked; one that comes too late is dropped.
    pub(super) fn answered(&self, number: u64, answer: Answer) -> bool {
        let waits = self.waiting.borrow_mut().remove(&number);
        if let Some(tell) = waits {
            let _ = tell.send(answer);
        }
        (1..=self.last.get()).contains(&number)
    }

    /// The connection is over.
    pub(super) fn end(&self) {
        let ended = self.waiting.take();
        drop(ended);
    }
}

/// Where the answer to a request goes: the connection that it came on. Lost where that is over.
pub struct Responder {
    number: u64,
    wire: Rc<Wire>,
    account: Rc<Account>,
}

impl Responder {
    pub(super) fn new(number: u64, wire: &Rc<Wire>, account: &Rc<Account>) -> Responder {
        account.open_requests.set(account.open_requests.get() + 1);
        Responder { number, wire: Rc::clone(wire), account: Rc::clone(account) }
    }

    /// Answers. What the asker does not read holds up its own requests: they are not read while answers wait.
    pub fn answer(self, answer: Answer) {
        self.wire.push(&Message::Answer(self.number, answer), usize::MAX);
    }
}

impl Drop for Responder {
    /// The request is no longer open, answered or not.
    fn drop(&mut self) {
        self.account.open_requests.set(self.account.open_requests.get() - 1);
        self.wire.room.set();
    }
}
