//! What many partitions and TLS cost, and the latency of one record in flight.

use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ringlog_platform::clock::monotonic_ns;

use super::{Counters, quiet};
use crate::generator::{Topic, number};
use crate::process::{cpu_during, seconds_since};
use crate::results::median;
use crate::run::Turn;
use crate::server::{Layout, Server, TlsListener};
use crate::timeline::timing;
use crate::{Outcome, warm};

/// The warm-up includes the first checkpoint, which creates the partitions' files.
const PARTITIONS_WARM_UP_SECONDS: f64 = 24.0;
const PARTITIONS_SECONDS: f64 = 16.0;
const TLS_ROUNDS: usize = 9;
const TLS_SECONDS: f64 = 2.0;
/// Four TLS records, so that the call costs nothing beside the cipher even in an unoptimized build.
const CIPHER_BYTES: usize = 64 << 10;
const CIPHER_CALLS: usize = 2_000;
const ONE_RECORD_SECONDS: f64 = 3.0;

/// The same requests of 4 one-record batches, to 4 partitions and to many.
pub fn partitions(turn: &mut Turn) -> Outcome<()> {
    let scale = &turn.setup.scale;
    for (name, partitions) in [("few", 4), ("many", scale.active_partitions)] {
        let _probe = quiet(turn)?;
        let mut server = Server::start(turn.setup, turn.peer, Layout::Observed)?;
        let (seconds, counters) = (scale.timed(PARTITIONS_SECONDS), Counters::read(turn, &server));
        let report = Topic::new(&server, name).run(&format!(
            "produce --partitions {partitions} --connections 1 --partitions-per-request 4 --records-per-request 1 \
             --in-flight 64 {}",
            timing(scale.timed(PARTITIONS_WARM_UP_SECONDS), seconds)
        ))?;
        turn.record_own(&format!("{name}_cpu_s_per_gb"), number(&report, "broker_cpu_s_per_gb")?);
        turn.record_own(&format!("{name}_mb_per_s"), number(&report, "mb_per_s")?);
        counters.map_or(Ok(()), |counters| counters.print_change(&server))?;
        server.restart_killed()?;
        turn.record_own(&format!("{name}_ready_ms"), server.start_ms);
    }
    Ok(())
}

/// Alternates between two listeners of one broker. The rate is fixed, so that both get commits of the same size.
pub fn tls(turn: &mut Turn) -> Outcome<()> {
    let (setup, scale) = (turn.setup, &turn.setup.scale);
    let certificates = tempfile::tempdir_in(&setup.args.out)?;
    let listener = TlsListener::new(&certificates.path().join("tls"))?;
    // A backlog cache would grow between the runs.
    let layout = Layout::Uncached { brokers: 1, shards: 1 };
    let server = Server::start_with(setup, turn.peer, layout, Some(listener))?;
    Topic::existing(&server, "tls").fill(4, scale.sized(2.0 * warm::RECENT_BYTES))?;
    let _probe = quiet(turn)?;
    let load = format!("produce --rate {} {}", scale.steady_rate, timing(0.0, scale.timed(TLS_SECONDS)));
    let cost = |uses_tls| -> Outcome<f64> {
        let topic = Topic::existing(&server, "tls").with_tls(uses_tls);
        let (seconds, report) = cpu_during(&server.pids, || topic.run(&load))?;
        Ok(seconds / number(&report, "bytes")? * 1e9)
    };
    // The cipher is timed in every round, because a virtual core's speed can change by a factor of two within seconds.
    let round = |_| Ok([cost(false)?, cost(true)?, cipher_s_per_gb()?]);
    let rounds = (0..if scale.is_full { TLS_ROUNDS } else { 1 }).map(round).collect::<Outcome<Vec<_>>>()?;
    if setup.args.headline.verbose {
        println!("  CPU without TLS, with it, and of the cipher, s/GB: {rounds:.2?}");
    }
    turn.record_own("added_s_per_gb", median(rounds.iter().map(|[plain, tls, _]| tls - plain).collect()));
    turn.record_own("cipher_s_per_gb", median(rounds.iter().map(|[.., cipher]| *cipher).collect()));
    Ok(())
}

pub fn one_record(turn: &mut Turn) -> Outcome<()> {
    let scale = &turn.setup.scale;
    let server = Server::start(turn.setup, turn.peer, Layout::Uncached { brokers: 1, shards: 1 })?;
    let topic = Topic::new(&server, "single");
    topic.fill(1, scale.sized(1.5 * warm::RECENT_BYTES))?;
    let _probe = quiet(turn)?;
    let report = topic.run(&format!(
        "produce --partitions 1 --connections 1 --records-per-request 1 --in-flight 1 {}",
        timing(scale.brief(0.5), scale.timed(ONE_RECORD_SECONDS))
    ))?;
    for metric in ["p50_us", "p99_us"] {
        turn.record_own(metric, number(&report, metric)?);
    }
    Ok(())
}

/// Decrypts with the broker's library and preferred cipher.
fn cipher_s_per_gb() -> Outcome<f64> {
    let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &[1; 16])?);
    let nonce = || Nonce::assume_unique_for_key([0; 12]);
    let (mut sealed, mut plain) = (vec![0; CIPHER_BYTES], vec![0; CIPHER_BYTES]);
    let tag = key.seal_in_place_separate_tag(nonce(), Aad::empty(), &mut sealed)?;
    let mut times = Vec::new();
    for _ in 0..CIPHER_CALLS {
        let began_ns = monotonic_ns();
        key.open_separate_gather(nonce(), Aad::empty(), &sealed, tag.as_ref(), &mut plain)?;
        times.push(seconds_since(began_ns));
    }
    Ok(median(times) / CIPHER_BYTES as f64 * 1e9)
}
