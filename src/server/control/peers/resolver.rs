//! Looks names up, each on a thread of its own: a name server that does not answer holds `getaddrinfo` for many
//! seconds, and must hold up neither the executor nor the one thread that does its other blocking work.

use super::shell::Shell;
use crate::runtime::oneshot;
use crate::runtime::task;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::rc::Rc;

/// Look-ups at one time; others wait for one of them to end.
pub const LOOKUPS_MAX: usize = 8;

/// The look-ups under way, and those that wait.
#[derive(Default)]
pub(super) struct Resolver {
    running: Cell<usize>,
    /// Names, each with the number of the last look-up that was asked for: the machine forgot those before.
    waiting: RefCell<BTreeMap<String, u64>>,
}

impl Resolver {
    /// Whether a look-up is under way.
    pub fn is_busy(&self) -> bool {
        self.running.get() > 0
    }
}

/// Looks a name up as soon as there is a thread for it.
pub(super) fn look_up(shell: &Rc<Shell>, lookup: u64, name: String) {
    shell.resolver.waiting.borrow_mut().insert(name, lookup);
    start(shell);
}

fn start(shell: &Rc<Shell>) {
    let resolver = &shell.resolver;
    while resolver.running.get() < LOOKUPS_MAX && !shell.is_stopped() {
        let Some((name, lookup)) = resolver.waiting.borrow_mut().pop_first() else { return };
        resolver.running.set(resolver.running.get() + 1);
        let (tell, told) = oneshot::channel();
        let run = move || {
            let found = (name.as_str(), 0).to_socket_addrs();
            let _ = tell.send(found.ok().map(|found| found.map(|at| at.ip()).collect::<Vec<IpAddr>>()));
        };
        // Where no thread can be had the sender is dropped, and the look-up has failed.
        let _ = std::thread::Builder::new().name("resolver".into()).spawn(run);
        let shell = Rc::clone(shell);
        task::spawn(async move {
            let found: Option<Vec<IpAddr>> = told.await.ok().flatten();
            shell.pulse.beat();
            shell.resolver.running.set(shell.resolver.running.get() - 1);
            shell.discover(|discovery, now, out| discovery.resolved(now, lookup, found.as_deref(), out));
            start(&shell);
        });
    }
}
