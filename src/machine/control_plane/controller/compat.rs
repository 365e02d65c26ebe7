//! Legacy: the controller's machines with the released commands and replies. Each wraps the machine that the broker runs.

use super::{Beaten, BrokerLoad, Failover, Heartbeat, Refused, Ticket, decider, requester};
use crate::cluster::metadata::compat::{Asked, Command, Reply};
use crate::cluster::metadata::{ApiError, Context, Image, Origin, Reports};
use crate::control_plane::consensus::{Proposed, Refusal, Role};
use bytes::Bytes;
use uuid::Uuid;

/// Runs an input, and appends the view of each of its outputs.
fn relay<T, V, R>(out: &mut Vec<V>, view: fn(T) -> V, input: impl FnOnce(&mut Vec<T>) -> R) -> R {
    let mut outputs = Vec::new();
    let result = input(&mut outputs);
    out.extend(outputs.into_iter().map(view));
    result
}

/// Legacy: an output of a [`Controller`].
#[derive(Clone, Debug, PartialEq)]
pub enum ControllerAction {
    /// Propose this entry, and call `proposed` or `refused` before any other input.
    Propose(Bytes),
    /// Confirm the leadership with a Raft read, then call `confirmed` or `unconfirmed`.
    Confirm {
        /// Identifies the read.
        number: u64,
    },
    /// Respond to a command.
    Answer {
        /// The node that sent it.
        to: i32,
        /// Identifies the command.
        origin: Origin,
        /// The reply, or why the command was not decided.
        result: Result<Reply, Refused>,
    },
}

impl ControllerAction {
    fn view(action: decider::Action) -> Self {
        match action {
            decider::Action::Propose(entry) => Self::Propose(entry),
            decider::Action::Confirm { number } => Self::Confirm { number },
            decider::Action::Answer { to, origin, result } => {
                Self::Answer { to, origin, result: result.map(Reply::view) }
            }
        }
    }
}

/// Legacy: decides commands on the Raft leader, one batch at a time. Call [`decide`](Self::decide) after any other input.
pub struct Controller(super::Controller);

impl Controller {
    /// A controller on a node that does not lead.
    #[must_use]
    pub fn new(entry_bytes_max: usize) -> Controller {
        Controller(super::Controller::new(entry_bytes_max))
    }

    /// The term in which this node is the active controller, if it is.
    #[must_use]
    pub fn active_term(&self) -> Option<u64> {
        self.0.active_term()
    }

    /// Raft's role, term or leader has changed.
    pub fn on_role(&mut self, role: Role, out: &mut Vec<ControllerAction>) {
        relay(out, ControllerAction::view, |out| self.0.on_role(role, out));
    }

    /// Queues a command, unless it is queued already.
    pub fn on_request(&mut self, asked: Asked, from: i32, out: &mut Vec<ControllerAction>) {
        relay(out, ControllerAction::view, |out| self.0.on_request(asked.into(), from, out));
    }

    /// Decides the next batch on the newest image, if one is due.
    pub fn decide(
        &mut self,
        now_ms: u64,
        image: &Image,
        context: &mut Context<'_>,
        timestamp_ms: i64,
        out: &mut Vec<ControllerAction>,
    ) {
        relay(out, ControllerAction::view, |out| self.0.decide(now_ms, image, context, timestamp_ms, out));
    }

    /// Raft has accepted the proposed entry.
    pub fn proposed(&mut self, proposed: Proposed, out: &mut Vec<ControllerAction>) {
        relay(out, ControllerAction::view, |out| self.0.proposed(proposed, out));
    }

    /// Raft has refused the proposed entry.
    pub fn refused(&mut self, refusal: Refusal, out: &mut Vec<ControllerAction>) {
        relay(out, ControllerAction::view, |out| self.0.refused(refusal, out));
    }

    /// The read has confirmed the leadership.
    pub fn confirmed(&mut self, number: u64, out: &mut Vec<ControllerAction>) {
        relay(out, ControllerAction::view, |out| self.0.confirmed(number, out));
    }

    /// The read has failed.
    pub fn unconfirmed(&mut self, number: u64, out: &mut Vec<ControllerAction>) {
        relay(out, ControllerAction::view, |out| self.0.unconfirmed(number, out));
    }

    /// An entry was applied to the image.
    pub fn applied(&mut self, index: u64, term: u64, out: &mut Vec<ControllerAction>) {
        relay(out, ControllerAction::view, |out| self.0.applied(index, term, out));
    }

    /// A snapshot has replaced the entries up to `index`.
    pub fn installed(&mut self, index: u64, out: &mut Vec<ControllerAction>) {
        relay(out, ControllerAction::view, |out| self.0.installed(index, out));
    }

    /// The number of commands that are not decided yet.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.0.queued()
    }

    /// Handles the timeouts that are due.
    pub fn tick(&mut self, now_ms: u64, out: &mut Vec<ControllerAction>) {
        relay(out, ControllerAction::view, |out| self.0.tick(now_ms, out));
    }

    /// When to call [`tick`](Self::tick) next.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.0.next_deadline()
    }

    /// Asserts every invariant.
    pub fn check(&self) {
        self.0.check();
    }
}

/// Legacy: an output of a [`Requester`].
#[derive(Clone, Debug, PartialEq)]
pub enum RequesterAction {
    /// Pass the command to this node's controller.
    Local(Asked),
    /// Send the command to another node's controller.
    Forward {
        /// The node.
        to: i32,
        /// The command with its origin.
        asked: Asked,
        /// How long to wait for the response.
        timeout_ms: u64,
    },
    /// The command has a reply, or has failed.
    Done {
        /// As `submit` returned it.
        ticket: Ticket,
        /// The controller's reply, or why there is none.
        result: Result<Reply, ApiError>,
    },
}

impl RequesterAction {
    fn view(action: requester::Action) -> Self {
        let view = |asked: crate::cluster::metadata::Asked| Asked {
            origin: asked.origin,
            command: Command::view(asked.command),
        };
        match action {
            requester::Action::Local(asked) => Self::Local(view(asked)),
            requester::Action::Forward { to, asked, timeout_ms } => {
                Self::Forward { to, asked: view(asked), timeout_ms }
            }
            requester::Action::Done { ticket, result } => {
                Self::Done { ticket, result: result.map(Reply::view) }
            }
        }
    }
}

/// Legacy: sends a node's commands to the controller, and retries them. Every ticket ends in one `Done`.
pub struct Requester(super::Requester);

impl Requester {
    /// The requester of one process of a node.
    #[must_use]
    pub fn new(node: i32, incarnation: Uuid, seed: u64) -> Requester {
        Requester(super::Requester::new(node, incarnation, seed))
    }

    /// Submits a command, and retries it until the deadline.
    ///
    /// # Errors
    /// The command is too large, or too many are in flight.
    pub fn submit(
        &mut self,
        now_ms: u64,
        command: Command,
        deadline_ms: u64,
        out: &mut Vec<RequesterAction>,
    ) -> Result<Ticket, ApiError> {
        relay(out, RequesterAction::view, |out| self.0.submit(now_ms, command.into(), deadline_ms, out))
    }

    /// Submits a command of this node's controller. It fails when the controller resigns.
    ///
    /// # Errors
    /// The command is too large, or too many are in flight.
    pub fn submit_own(
        &mut self,
        now_ms: u64,
        command: Command,
        out: &mut Vec<RequesterAction>,
    ) -> Result<Ticket, ApiError> {
        relay(out, RequesterAction::view, |out| self.0.submit_own(now_ms, command.into(), out))
    }

    /// The known Raft leader has changed.
    pub fn leader(&mut self, now_ms: u64, leader: Option<i32>, out: &mut Vec<RequesterAction>) {
        relay(out, RequesterAction::view, |out| self.0.leader(now_ms, leader, out));
    }

    /// Handles a node's response to a command.
    pub fn answered(
        &mut self,
        now_ms: u64,
        from: i32,
        origin: &Origin,
        result: Result<Reply, Refused>,
        out: &mut Vec<RequesterAction>,
    ) {
        relay(out, RequesterAction::view, |out| {
            self.0.answered(now_ms, from, origin, result.map(Into::into), out)
        });
    }

    /// The connection to this node has closed.
    pub fn lost(&mut self, now_ms: u64, node: i32) {
        self.0.lost(now_ms, node);
    }

    /// The number of commands in flight.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.0.in_flight()
    }

    /// Handles the timeouts that are due.
    pub fn tick(&mut self, now_ms: u64, out: &mut Vec<RequesterAction>) {
        relay(out, RequesterAction::view, |out| self.0.tick(now_ms, out));
    }

    /// When to call [`tick`](Self::tick) next.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.0.next_deadline()
    }

    /// Asserts every invariant.
    pub fn check(&self) {
        self.0.check();
    }
}

/// Legacy: the brokers' sessions on the active controller. Its outputs are commands to submit.
pub struct Sessions(super::Sessions);

impl Sessions {
    /// The sessions of a node that does not lead.
    #[must_use]
    pub fn new(session_ms: u64) -> Sessions {
        Sessions(super::Sessions::new(session_ms))
    }

    /// A message from this broker has arrived while this node does not lead.
    pub fn heard(&mut self, now_ms: u64, id: i32) {
        self.0.heard(now_ms, id);
    }

    /// This node has become the active controller.
    pub fn lead(&mut self, now_ms: u64, image: &Image) {
        self.0.lead(now_ms, image);
    }

    /// This node is no longer the active controller.
    pub fn resign(&mut self) {
        self.0.resign();
    }

    /// The image has changed.
    pub fn observe(&mut self, now_ms: u64, image: &Image) {
        self.0.observe(now_ms, image);
    }

    /// Returns the failovers since the last call.
    pub fn take_failovers(&mut self) -> Vec<Failover> {
        self.0.take_failovers()
    }

    /// The state of the brokers, as an input of decisions.
    #[must_use]
    pub fn reports(&self, now_ms: u64, image: &Image) -> Reports {
        self.0.reports(now_ms, image)
    }

    /// The load in a broker's last heartbeat, while its session lasts.
    #[must_use]
    pub fn load(&self, now_ms: u64, id: i32) -> Option<BrokerLoad> {
        self.0.load(now_ms, id)
    }

    /// Handles a heartbeat. Returns `None` unless this node leads.
    pub fn heartbeat(
        &mut self,
        now_ms: u64,
        heartbeat: &Heartbeat,
        image: &Image,
        out: &mut Vec<Command>,
    ) -> Option<Beaten> {
        relay(out, Command::view, |out| self.0.heartbeat(now_ms, heartbeat, image, out))
    }

    /// The process that registered with this epoch has ended.
    pub fn gone(&mut self, now_ms: u64, id: i32, epoch: i64, image: &Image, out: &mut Vec<Command>) {
        relay(out, Command::view, |out| self.0.gone(now_ms, id, epoch, image, out));
    }

    /// Handles the timeouts that are due.
    pub fn tick(&mut self, now_ms: u64, image: &Image, out: &mut Vec<Command>) {
        relay(out, Command::view, |out| self.0.tick(now_ms, image, out));
    }

    /// When to call [`tick`](Self::tick) next.
    #[must_use]
    pub fn next_deadline(&self, image: &Image) -> Option<u64> {
        self.0.next_deadline(image)
    }

    /// Asserts every invariant.
    pub fn check(&self, image: &Image) {
        self.0.check(image);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::fixture::Cluster;
    use crate::control_plane::consensus::Part;

    #[test]
    fn an_expired_session_is_fenced_through_the_released_machines() {
        let Cluster { image, settings, reports, voters, .. } = &Cluster::of(1);
        let (mut sessions, mut commands) = (Sessions::new(1_000), Vec::new());
        sessions.lead(0, image);
        (0..500).for_each(|tick| sessions.tick(10 * tick, image, &mut commands));
        assert!(matches!(commands[0], Command::FenceBroker { id: 1, .. }));

        let (mut requester, mut sent) = (Requester::new(2, Uuid::from_u128(2), 0), Vec::new());
        requester.leader(0, Some(3), &mut sent);
        let ticket = requester.submit(0, commands[0].clone(), 1_000, &mut sent).unwrap();
        let Some(RequesterAction::Forward { to: 3, asked, .. }) = sent.pop() else { panic!("not forwarded") };
        assert_eq!(asked.command, commands[0]);

        let (mut controller, mut out) = (Controller::new(1 << 20), Vec::new());
        controller.on_role(Role { part: Part::Leader, term: 1, leader: Some(3) }, &mut out);
        controller.applied(1, 1, &mut out);
        controller.on_request(asked, 2, &mut out);
        let context = &mut Context { node_id: 3, settings, reports, voters, new_id: &mut Uuid::nil };
        controller.decide(0, image, context, 0, &mut out);
        assert!(matches!(out.pop(), Some(ControllerAction::Propose(_))));
        controller.proposed(Proposed { index: 2, term: 1 }, &mut out);
        controller.applied(2, 1, &mut out);
        let Some(ControllerAction::Answer { to: 2, origin, result }) = out.pop() else { panic!("no reply") };
        requester.answered(0, 3, &origin, result, &mut sent);
        assert_eq!(sent, [RequesterAction::Done { ticket, result: Ok(Reply::Fenced(Ok(()))) }]);
    }
}
