//! The plaintext path without ACLs, against a build from before the security features.

use super::{Load, alternate, prepare};
use crate::Outcome;
use crate::peers::Peer;
use crate::run::Turn;
use crate::server::{Layout, Server};

pub const CURRENT: &str = "this build";
pub const BASELINE: &str = "baseline";

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let setup = turn.setup;
    if !setup.args.peers.contains(&Peer::Baseline) {
        turn.skip("plaintext", "it needs --baseline DIR");
        return Ok(());
    }
    let start = |peer| {
        let server = Server::start(setup, peer, Layout::Default)?;
        prepare(&server, &setup.scale).map(|()| server)
    };
    let (current, baseline) = (start(Peer::Ringlog)?, start(Peer::Baseline)?);
    let loads = [Load::Large, Load::Small, Load::Consume];
    alternate(turn, setup.args.rounds, &loads, &[CURRENT, BASELINE], |load, subject| {
        load.cost(if subject == CURRENT { &current } else { &baseline }, false)
    })
}
