//! One Ringlog broker through its plaintext and its TLS listener, and Kafka through its TLS listener.

use super::{Load, WRITTEN, alternate, prepare};
use crate::Outcome;
use crate::generator::Topic;
use crate::peers::Peer;
use crate::run::Turn;
use crate::server::{Layout, Server, TlsListener};

pub const PLAINTEXT: &str = "plaintext";
pub const TLS: &str = "TLS";
pub const KAFKA: &str = "Kafka with TLS";
/// Unmeasured passes, in which the JIT compiler reaches the cipher and the request path.
pub const KAFKA_WARMUP_PASSES: usize = 10;
/// Each pass produces for so long, and then runs both loads.
pub const KAFKA_WARMUP_S: u64 = 3;

const LOADS: [Load; 2] = [Load::Large, Load::Consume];

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let setup = turn.setup;
    let certificates = tempfile::tempdir_in(&setup.args.out)?;
    let start = |peer: Peer| {
        let listener = TlsListener::new(&certificates.path().join(peer.name()))?;
        let server = Server::start_with(setup, peer, Layout::Default, Some(listener))?;
        prepare(&server, &setup.scale).map(|()| server)
    };
    let kafka = setup.args.peers.contains(&Peer::Kafka).then(|| start(Peer::Kafka)).transpose()?;
    if let Some(kafka) = &kafka {
        for pass in 1..=KAFKA_WARMUP_PASSES {
            let load = format!("produce --warmup 0s --duration {KAFKA_WARMUP_S}s");
            Topic::existing(kafka, WRITTEN).with_tls(true).run(&load)?;
            let (produce, consume) = (Load::Large.cost(kafka, true)?, Load::Consume.cost(kafka, true)?);
            eprintln!("  warm-up pass {pass}: {produce:.2} s/GB to produce, {consume:.2} s/GB to consume");
        }
        kafka.pause()?;
    }
    let ringlog = start(Peer::Ringlog)?;
    let subjects: &[&str] = if kafka.is_some() { &[PLAINTEXT, TLS, KAFKA] } else { &[PLAINTEXT, TLS] };
    // These costs are far above the noise, so half of the rounds are enough.
    alternate(turn, setup.args.rounds.div_ceil(2), &LOADS, subjects, |load, subject| match &kafka {
        Some(kafka) if subject == KAFKA => {
            kafka.resume()?;
            let cost = load.cost(kafka, true)?;
            kafka.pause().map(|()| cost)
        }
        _ => load.cost(&ringlog, subject == TLS),
    })
}
