//! The shard's memory budget, and the connections and tasks that wait for it.

use super::ById;
use super::connection::{Conn, Share};
use crate::runtime::oneshot;
use crate::shard::NodeState;
use crate::telemetry::counters::ShardCounters;
use ringlog_machine::base::budget::{Budget, Class, Grant, Limits, Reservation};
use ringlog_machine::cluster::config::BrokerConfig;
use std::cell::{Cell, Ref, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;

pub(super) struct Memory {
    budget: RefCell<Budget<u64>>,
    /// Connections that wait for the memory of a frame, by waiter id.
    connections: ById<Weak<Conn>>,
    /// Tasks that wait for other memory, by waiter id.
    pub tasks: ById<oneshot::Sender<Reservation>>,
    last_waiter_id: Cell<u64>,
    counters: Arc<ShardCounters>,
}

/// Memory that a request or a response holds until it is dropped.
pub struct Held {
    memory: Weak<Memory>,
    reservation: Option<Reservation>,
    _share: Option<Share>,
}

impl Held {
    /// Memory that is charged only to a connection, and to no budget.
    pub fn by(conn: &Rc<Conn>, bytes: usize) -> Held {
        Held { memory: Weak::new(), reservation: None, _share: Some(conn.share(bytes)) }
    }

    /// The bytes reserved.
    pub fn bytes(&self) -> usize {
        self.reservation.as_ref().map_or(0, Reservation::bytes)
    }

    /// Releases what is reserved beyond `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        let larger = self.reservation.as_mut().filter(|reservation| reservation.bytes() > bytes);
        if let (Some(memory), Some(reservation)) = (self.memory.upgrade(), larger) {
            memory.shrink(reservation, bytes);
        }
    }

    /// The reservation, which the caller must release.
    pub fn into_reservation(mut self) -> Option<Reservation> {
        self.reservation.take()
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if let (Some(memory), Some(reservation)) = (self.memory.upgrade(), self.reservation.take()) {
            memory.release(reservation);
        }
    }
}

impl Memory {
    pub fn new(node: &NodeState, shard: usize, config: &BrokerConfig) -> Rc<Memory> {
        let bytes = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
        let limits = Limits {
            produce: bytes(config.budget_produce_bytes),
            responses: bytes(config.budget_response_bytes),
            requests: bytes(config.budget_request_bytes),
            opened: bytes(config.budget_decompression_bytes),
        };
        Rc::new(Memory {
            budget: RefCell::new(Budget::new(limits)),
            connections: RefCell::default(),
            tasks: RefCell::default(),
            last_waiter_id: Cell::new(0),
            counters: Arc::clone(&node.counters[shard]),
        })
    }

    pub fn budget(&self) -> Ref<'_, Budget<u64>> {
        self.budget.borrow()
    }

    /// A new id for the budget's queues. A connection's id is one of these.
    pub fn next_waiter_id(&self) -> u64 {
        self.last_waiter_id.update(|id| id + 1);
        self.last_waiter_id.get()
    }

    /// Reserves memory for a whole frame. Without room, the connection is queued and gets a [`Conn::grant`] later.
    pub fn reserve(&self, conn: &Rc<Conn>, class: Class, bytes: usize) -> Option<Reservation> {
        self.reserve_for(conn, |budget| budget.try_reserve(class, conn.id, bytes))
    }

    /// Like [`reserve`](Self::reserve), for a frame of `need` bytes of which only a part has arrived.
    pub fn begin_frame(
        &self,
        conn: &Rc<Conn>,
        class: Class,
        need: usize,
        arrived: usize,
    ) -> Option<Reservation> {
        self.reserve_for(conn, |budget| budget.begin_frame(class, conn.id, need, arrived))
    }

    /// Like [`reserve`](Self::reserve), for a frame that has filled its reservation.
    pub fn grow_frame(&self, conn: &Rc<Conn>, held: &Reservation) -> Option<Reservation> {
        self.reserve_for(conn, |budget| budget.grow_frame(conn.id, held))
    }

    fn reserve_for(
        &self,
        conn: &Rc<Conn>,
        reserve: impl FnOnce(&mut Budget<u64>) -> Option<Reservation>,
    ) -> Option<Reservation> {
        let reservation = reserve(&mut self.budget.borrow_mut());
        if reservation.is_none() {
            self.counters.budget_waits.increment();
            self.connections.borrow_mut().insert(conn.id, Rc::downgrade(conn));
        }
        reservation
    }

    /// Adds what [`grow_frame`](Self::grow_frame) has reserved to the frame's reservation.
    pub fn join(&self, held: &mut Reservation, more: Reservation) {
        self.budget.borrow_mut().join(held, more);
    }

    /// A frame has arrived completely: its memory no longer depends on its client, so other frames may begin.
    pub fn frame_is_whole(&self, held: &mut Reservation) {
        self.granting(|budget, grants| budget.frame_is_whole(held, grants));
    }

    pub fn release(&self, reservation: Reservation) {
        self.granting(|budget, grants| budget.release(reservation, grants));
    }

    /// Releases all of a reservation but `bytes`.
    pub fn shrink(&self, reservation: &mut Reservation, bytes: usize) {
        self.granting(|budget, grants| budget.shrink(reservation, bytes, grants));
    }

    /// Removes a connection that has ended from the queues.
    pub fn forget(&self, conn: &Conn) {
        self.connections.borrow_mut().remove(&conn.id);
        for class in Class::ALL {
            self.granting(|budget, grants| budget.cancel(class, conn.id, grants));
        }
        if let Some(reservation) = conn.take_grant() {
            self.release(reservation);
        }
    }

    /// Changes the budget, and then delivers the memory that became free.
    fn granting(&self, change: impl FnOnce(&mut Budget<u64>, &mut Vec<Grant<u64>>)) {
        let mut grants = Vec::new();
        change(&mut self.budget.borrow_mut(), &mut grants);
        grants.into_iter().for_each(|grant| self.deliver(grant));
    }

    /// Gives memory to its waiter, or releases it if the waiter is gone.
    pub fn deliver(&self, Grant { waiter, reservation, .. }: Grant<u64>) {
        let task = self.tasks.borrow_mut().remove(&waiter);
        let conn = self.connections.borrow().get(&waiter).and_then(Weak::upgrade);
        match (task, conn) {
            (Some(task), _) => task.send(reservation).unwrap_or_else(|unused| self.release(unused)),
            (None, Some(conn)) if !conn.is_closed() => conn.grant(reservation),
            (None, _) => self.release(reservation),
        }
    }

    /// Makes a reservation release itself.
    pub fn hold(self: &Rc<Self>, reservation: Reservation) -> Held {
        Held { memory: Rc::downgrade(self), reservation: Some(reservation), _share: None }
    }

    /// Like [`hold`](Self::hold), and also charges the connection's share.
    pub fn hold_for(self: &Rc<Self>, conn: &Rc<Conn>, reservation: Reservation) -> Held {
        let share = Some(conn.share(reservation.bytes()));
        Held { memory: Rc::downgrade(self), reservation: Some(reservation), _share: share }
    }

    /// Reserves memory for a task.
    ///
    /// # Errors
    /// There is no room now. The task is queued: pass the receiver to [`granted`](Self::granted).
    pub fn acquire(
        self: &Rc<Self>,
        class: Class,
        bytes: usize,
    ) -> Result<Held, oneshot::LocalReceiver<Reservation>> {
        let id = self.next_waiter_id();
        let reservation = self.budget.borrow_mut().try_reserve(class, id, bytes);
        reservation.map(|reservation| self.hold(reservation)).ok_or_else(|| {
            self.counters.budget_waits.increment();
            let (sender, receiver) = oneshot::local();
            self.tasks.borrow_mut().insert(id, sender);
            receiver
        })
    }

    /// Reserves memory for a task, and waits until there is room.
    pub async fn wait_for(self: &Rc<Self>, class: Class, bytes: usize) -> Held {
        match self.acquire(class, bytes) {
            Ok(held) => held,
            Err(queued) => self.granted(queued).await,
        }
    }

    pub async fn granted(self: &Rc<Self>, queued: oneshot::LocalReceiver<Reservation>) -> Held {
        self.hold(queued.await.expect("a queued task gets its memory in the end"))
    }

    /// Whether a connection's long poll must end early: others wait for request memory, and the requests behind the poll
    /// may hold it for as long as the client likes.
    pub fn is_held_up_by(&self, conn: &Conn) -> bool {
        self.budget().waiting(Class::Requests) > 0 && conn.machine.borrow().in_flight() > 1
    }
}
