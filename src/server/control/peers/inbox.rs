//! What the peers said, in order, until the control executor takes it.
//!
//! What one connection may have here is bounded: beyond [`UNREAD_BYTES_MAX`] it is not read any more, and TCP pushes
//! back; the other connections go on. So a peer that says too much slows down itself alone.

use super::exchange::Responder;
use super::wire::Wire;
use crate::runtime::signal::Signal;
use crate::transport::Detached;
use bytes::Bytes;
use ringlog_machine::control_plane::consensus;
use ringlog_machine::control_plane::peer::Identity;
use ringlog_machine::control_plane::peer::action::Hint;
use ringlog_machine::control_plane::peer::admit::Refusal;
use ringlog_net::peer::Request;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;

/// Bytes of one connection that wait to be taken; one frame more may, however large it is.
pub const UNREAD_BYTES_MAX: usize = 4 << 20;
/// What a frame counts for at least.
const FRAME_BYTES_MIN: usize = 256;
/// Hints and refusals that wait to be taken; more are dropped: the next attempt makes new ones.
pub const NOTICES_MAX: usize = 4_096;

/// What a peer said, or what became of one.
pub enum Event {
    /// A frame of the consensus group, by the folder that its connection's handshake named.
    Raft {
        /// Who sent it.
        from: consensus::Peer,
        /// The frame.
        frame: Bytes,
    },
    /// A request that this broker is to answer.
    Asked {
        /// Who asks, as it said in the handshake.
        from: Identity,
        /// What.
        request: Request,
        /// Where the answer goes. Dropped without one, the asker waits for its deadline.
        answer: Responder,
    },
    /// A broker follows partitions that a shard leads.
    Follower {
        /// Who, as it said in the handshake.
        from: Identity,
        /// Which shard it wants.
        shard: usize,
        /// The connection; both sides know who is there.
        connection: Detached,
    },
    /// The first connection to this process stands.
    Up {
        /// Who is there.
        identity: Identity,
    },
    /// The last connection to this node has ended.
    Gone {
        /// Which.
        node: i32,
    },
    /// News for whoever watches over brokers.
    Hint {
        /// The node that it is about.
        node: i32,
        /// What.
        hint: Hint,
    },
    /// A peer told this broker that it has no place in the cluster: it is of another one, its node id is another's, or
    /// a newer process took its place. Said at each attempt.
    Refused {
        /// Who said so.
        by: Identity,
        /// The node that was looked for there; who said so, where it was anybody.
        node: i32,
        /// Where.
        address: SocketAddr,
        /// What is wrong.
        refusal: Refusal,
    },
}

/// What a connection has in the inbox, and of requests that are not answered.
#[derive(Default)]
pub(super) struct Account {
    unread_bytes: Cell<usize>,
    pub open_requests: Cell<usize>,
}

impl Account {
    pub(super) fn unread_bytes(&self) -> usize {
        self.unread_bytes.get()
    }
}

struct Charge {
    bytes: usize,
    account: Rc<Account>,
    wire: Rc<Wire>,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Inbox {
    events: RefCell<VecDeque<(Event, Option<Charge>)>>,
    notices: Cell<usize>,
    signal: Signal,
}

impl Inbox {
    /// Something that came on a connection.
    pub(super) fn deliver(&self, event: Event, bytes: usize, account: &Rc<Account>, wire: &Rc<Wire>) {
        let bytes = bytes.max(FRAME_BYTES_MIN);
        account.unread_bytes.set(account.unread_bytes.get() + bytes);
        let charge = Charge { bytes, account: Rc::clone(account), wire: Rc::clone(wire) };
        self.push(event, Some(charge));
    }

    /// Something about a peer.
    pub(super) fn tell(&self, event: Event) {
        if is_notice(&event) {
            if self.notices.get() == NOTICES_MAX {
                return;
            }
            self.notices.set(self.notices.get() + 1);
        }
        self.push(event, None);
    }

    fn push(&self, event: Event, charge: Option<Charge>) {
        self.events.borrow_mut().push_back((event, charge));
        self.signal.set();
    }

    pub(super) fn try_next(&self) -> Option<Event> {
        let (event, charge) = self.events.borrow_mut().pop_front()?;
        if is_notice(&event) {
            self.notices.set(self.notices.get() - 1);
        }
        if let Some(Charge { bytes, account, wire }) = charge {
            account.unread_bytes.set(account.unread_bytes.get() - bytes);
            wire.room.set();
        }
        Some(event)
    }

    pub(super) async fn next(&self) -> Event {
        loop {
            if let Some(event) = self.try_next() {
                return event;
            }
            self.signal.wait().await;
        }
    }
}

fn is_notice(event: &Event) -> bool {
    matches!(event, Event::Hint { .. } | Event::Refused { .. })
}
