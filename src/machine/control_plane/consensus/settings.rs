//! The machine's settings: timing profiles as data, every value settable, and checked against the others.

use super::journal::Journal;
use super::member::Peer;

pub use crate::cluster::config::peers::{CHUNK_BYTES, Profile, TICK_MS, Timing, Wrong};

/// Bounds of what the machine holds and sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of entries in one message; a larger entry travels alone.
    pub message_bytes: u64,
    /// Messages with entries under way to one peer.
    pub messages_in_flight: usize,
    /// Bytes of one proposal.
    pub proposal_bytes: usize,
    /// Bytes of proposals that are not committed: beyond it proposals are refused.
    pub uncommitted_bytes: u64,
    /// Bytes of committed entries handed out at a time.
    pub committed_bytes: u64,
    /// Entries kept behind a snapshot, so that a peer that is a little late needs none.
    pub trailing_entries: u64,
    /// Most entries that a leader keeps behind a snapshot for a peer that lacks them: without them a peer that takes
    /// longer for a snapshot than entries are kept would never catch up.
    pub late_entries: u64,
    /// Most bytes of entries kept behind a snapshot, for whomever: who lacks more gets the snapshot.
    pub kept_bytes: u64,
    /// Bytes of one chunk of a snapshot.
    pub chunk_bytes: usize,
    /// Bytes of a snapshot that is taken from a peer.
    pub snapshot_bytes: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            message_bytes: 1 << 20,
            messages_in_flight: 64,
            proposal_bytes: 16 << 20,
            uncommitted_bytes: 64 << 20,
            committed_bytes: 4 << 20,
            trailing_entries: 1_000,
            late_entries: 50_000,
            kept_bytes: 64 << 20,
            chunk_bytes: CHUNK_BYTES,
            snapshot_bytes: 2 << 30,
        }
    }
}

impl Limits {
    /// Checks every bound against the others.
    ///
    /// # Errors
    /// All that is wrong.
    pub fn check(&self) -> Result<(), Vec<Wrong>> {
        let mut wrong = Vec::new();
        let least = [
            ("messages in flight", self.messages_in_flight as u64, 1),
            ("bytes of a proposal", self.proposal_bytes as u64, 1),
            ("bytes of committed entries", self.committed_bytes, 1),
            ("bytes of a chunk", self.chunk_bytes as u64, 1),
            ("bytes of a snapshot", self.snapshot_bytes, self.chunk_bytes as u64),
            ("bytes of uncommitted proposals", self.uncommitted_bytes, self.message_bytes),
            ("bytes of uncommitted proposals", self.uncommitted_bytes, self.proposal_bytes as u64),
            ("entries kept for late peers", self.late_entries, self.trailing_entries),
            ("bytes of entries kept", self.kept_bytes, self.message_bytes),
        ];
        for (what, value, least) in least {
            if value < least {
                wrong.push(format!("{value} {what} are less than {least}"));
            }
        }
        if wrong.is_empty() { Ok(()) } else { Err(wrong) }
    }
}

/// All that a machine is told once.
#[derive(Clone)]
pub struct Settings {
    /// This node on its folder.
    pub me: Peer,
    /// A number that no other run of this node has, for instance a random one.
    pub incarnation: u64,
    /// Of the machine's random intervals.
    pub seed: u64,
    /// Intervals.
    pub timing: Timing,
    /// Bounds.
    pub limits: Limits,
    /// Where raft-rs' lines go.
    pub journal: Journal,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_checked_against_each_other() {
        let sound = Limits::default();
        assert_eq!(sound.check(), Ok(()));
        for wrong in [
            Limits { messages_in_flight: 0, ..sound },
            Limits { proposal_bytes: 0, ..sound },
            Limits { proposal_bytes: 65 << 20, ..sound },
            Limits { committed_bytes: 0, ..sound },
            Limits { chunk_bytes: 0, ..sound },
            Limits { snapshot_bytes: 1, ..sound },
            Limits { uncommitted_bytes: 1, proposal_bytes: 1, ..sound },
            Limits { late_entries: 1, ..sound },
            Limits { kept_bytes: 1, ..sound },
        ] {
            assert_eq!(wrong.check().map_err(|said| said.len()), Err(1), "{wrong:?}");
        }
    }
}
