//! At most one controller decides in a term, and what it concludes of brokers is done by no other one.

use ringlog_machine::cluster::metadata::Command;
use ringlog_machine::control_plane::consensus::Peer;
use std::collections::BTreeMap;

/// Who decided in each term.
#[derive(Default)]
pub struct Controllers(BTreeMap<u64, Peer>);

impl Controllers {
    /// A node is the active controller.
    pub fn is_active(&mut self, term: u64, who: Peer) {
        let known = *self.0.entry(term).or_insert(who);
        assert_eq!(known, who, "two controllers decide in term {term}");
    }

    /// A node asks another one's controller for this. Who was cut off heard of nobody, and would have all others fenced.
    pub fn asks_another(command: &Command) {
        let is_concluded = command.is_idempotent();
        assert!(!is_concluded, "a controller is asked for what another one concluded: {command:?}");
    }
}
