//! The options of the metadata quorum as typed fields: a profile, and single values over it.

use super::table::Value;
use super::{BrokerConfig, Layers};
use crate::cluster::config::peers::{Profile, TICK_MS, Timing, Wrong};

/// A session is at least so many heartbeats of a broker, so that a lost one does not fence it.
const SESSION_HEARTBEATS_MIN: u64 = 3;
/// The bounds of the election timeout, and the Raft heartbeats in it, that [`Timing::check`] demands.
const ELECTION_HEARTBEATS: u64 = 10;
const ELECTION_MS_MIN: u64 = ELECTION_HEARTBEATS * TICK_MS;
const ELECTION_MS_MAX: u64 = 600_000;
const REPLICA_LAG_MS_MIN: u64 = 100;
const SNAPSHOT_BYTES_MIN: u64 = 64 << 10;

/// Rounds an interval down to whole ticks, but not to 0.
fn whole_ticks(ms: u64) -> u64 {
    (ms / TICK_MS).max(1) * TICK_MS
}

/// The shortest session. A controller that is cut off leads on for up to two election timeouts, and is not to fence the
/// others meanwhile; what it heard last of them is up to a heartbeat's interval older.
fn session_ms_min(election_ms: u64, heartbeat_ms: u64) -> u64 {
    2 * election_ms + heartbeat_ms
}

/// `replica.lag.time.max.ms`, whose default follows the profile. Between regions, an idle connection can need more than a
/// second for its first megabyte, and development machines stall for longer.
pub(super) fn replica_lag_ms(value: Value<Layers<'_>>) -> u64 {
    let default_ms = match BrokerConfig::raft_profile(value.layers) {
        Profile::Lan => 1_000,
        Profile::Dev | Profile::Wan => 10_000,
    };
    value.get::<Option<u64>>().unwrap_or(default_ms).max(REPLICA_LAG_MS_MIN)
}

/// How the cluster's metadata are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumConfig {
    /// Intervals of Raft.
    pub timing: Timing,
    /// `broker.heartbeat.interval.ms`
    pub broker_heartbeat_ms: u64,
    /// `broker.session.timeout.ms`
    pub broker_session_ms: u64,
    /// `replica.lag.time.max.ms`
    pub replica_lag_ms: u64,
    /// `ringlog.node.id.wait.ms`
    pub node_id_wait_ms: u64,
    /// `metadata.log.max.record.bytes.between.snapshots`
    pub snapshot_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`; none for no limit
    pub snapshot_interval_ms: Option<u64>,
}

impl QuorumConfig {
    /// Resolves the options. Kafka's options take any value, and are adjusted to the nearest safe one. Ringlog's own are
    /// [checked](QuorumConfig::check) afterwards.
    #[must_use]
    pub fn resolve(layers: Layers<'_>) -> QuorumConfig {
        let profile = BrokerConfig::raft_profile(layers);
        let (heartbeat_ms, session_ms) = match profile {
            Profile::Lan => (200, 1_000),
            Profile::Dev => (1_000, 6_000),
            Profile::Wan => (1_000, 7_000),
        };
        let mut timing = profile.timing();
        let given = |set: Option<u64>, value: &mut u64| *value = set.unwrap_or(*value);
        if let Some(election_ms) = BrokerConfig::raft_election_ms(layers) {
            let election_ms = election_ms.clamp(ELECTION_MS_MIN, ELECTION_MS_MAX).next_multiple_of(TICK_MS);
            timing.election_ms = election_ms;
            // What follows from it does, unless it is set itself.
            timing.heartbeat_ms = timing.heartbeat_ms.min(whole_ticks(election_ms / ELECTION_HEARTBEATS));
            timing.grace_ms = election_ms;
            timing.stream_ms = 10 * election_ms;
            timing.stall_ms = timing.stall_ms.max(2 * election_ms);
        }
        given(BrokerConfig::raft_heartbeat_ms(layers), &mut timing.heartbeat_ms);
        given(BrokerConfig::raft_proof_delay_ms(layers), &mut timing.proof_delay_ms_max);
        given(BrokerConfig::raft_stall_ms(layers), &mut timing.stall_ms);
        given(BrokerConfig::raft_count_ms(layers), &mut timing.count_ms);
        given(BrokerConfig::raft_grace_ms(layers), &mut timing.grace_ms);
        given(BrokerConfig::raft_stream_ms(layers), &mut timing.stream_ms);
        let heartbeat_ms = BrokerConfig::broker_heartbeat_ms(layers).map_or(heartbeat_ms, whole_ticks);
        // Extra heartbeats do no harm, so a session that is set grows only if more of them are not enough.
        let broker_session_ms = BrokerConfig::broker_session_ms(layers)
            .unwrap_or(session_ms.max(SESSION_HEARTBEATS_MIN * heartbeat_ms))
            .max(session_ms_min(timing.election_ms, heartbeat_ms.min(timing.election_ms)));
        let broker_heartbeat_ms = heartbeat_ms.min(whole_ticks(broker_session_ms / SESSION_HEARTBEATS_MIN));
        QuorumConfig {
            timing,
            broker_heartbeat_ms,
            broker_session_ms,
            replica_lag_ms: BrokerConfig::replica_lag_time_max_ms(layers),
            node_id_wait_ms: BrokerConfig::node_id_wait_ms(layers),
            snapshot_bytes: BrokerConfig::metadata_snapshot_bytes(layers).max(SNAPSHOT_BYTES_MIN),
            snapshot_interval_ms: BrokerConfig::metadata_snapshot_interval_ms(layers),
        }
    }

    /// The value in effect of an option that follows the profile or is adjusted.
    pub fn value(&self, name: &str) -> Option<u64> {
        Some(match name {
            "ringlog.raft.heartbeat.ms" => self.timing.heartbeat_ms,
            "controller.quorum.election.timeout.ms" => self.timing.election_ms,
            "ringlog.raft.proof.delay.ms" => self.timing.proof_delay_ms_max,
            "ringlog.raft.stall.ms" => self.timing.stall_ms,
            "ringlog.raft.count.ms" => self.timing.count_ms,
            "ringlog.raft.grace.ms" => self.timing.grace_ms,
            "ringlog.raft.stream.ms" => self.timing.stream_ms,
            "broker.heartbeat.interval.ms" => self.broker_heartbeat_ms,
            "broker.session.timeout.ms" => self.broker_session_ms,
            "replica.lag.time.max.ms" => self.replica_lag_ms,
            "metadata.log.max.record.bytes.between.snapshots" => self.snapshot_bytes,
            _ => return None,
        })
    }

    /// Checks every value against the others.
    ///
    /// # Errors
    /// All that is wrong.
    pub fn check(&self) -> Result<(), Vec<Wrong>> {
        let mut wrong = self.timing.check().err().unwrap_or_default();
        let (heartbeat, session) = (self.broker_heartbeat_ms, self.broker_session_ms);
        if session < SESSION_HEARTBEATS_MIN * heartbeat {
            wrong.push(format!(
                "broker.session.timeout.ms={session} must be at least {SESSION_HEARTBEATS_MIN} times \
                 broker.heartbeat.interval.ms={heartbeat}: raise it to {} or more",
                SESSION_HEARTBEATS_MIN * heartbeat
            ));
        }
        let least = session_ms_min(self.timing.election_ms, heartbeat);
        if session < least {
            wrong.push(format!(
                "broker.session.timeout.ms={session} is less than {least} ms, two election timeouts and a \
                 heartbeat: raise it, or an isolated controller would fence healthy brokers"
            ));
        }
        if !heartbeat.is_multiple_of(TICK_MS) {
            wrong
                .push(format!("broker.heartbeat.interval.ms={heartbeat} must be a multiple of {TICK_MS} ms"));
        }
        if wrong.is_empty() { Ok(()) } else { Err(wrong) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::config::Settings;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    fn config(pairs: &[(&str, &str)]) -> QuorumConfig {
        let (none, file) = (Settings::new(), settings(pairs));
        QuorumConfig::resolve(Layers { broker: &none, cluster: &none, file: &file })
    }

    #[test]
    fn every_profile_is_sound() {
        for profile in ["lan", "dev", "wan"] {
            assert_eq!(config(&[("ringlog.raft.profile", profile)]).check(), Ok(()), "{profile}");
        }
        assert_eq!(config(&[]).timing, Profile::Lan.timing());
        assert_eq!(config(&[("ringlog.raft.profile", "wan")]).timing, Profile::Wan.timing());
    }

    #[test]
    fn single_values_win_over_the_profile() {
        let set = [
            ("ringlog.raft.heartbeat.ms", "50"),
            ("controller.quorum.election.timeout.ms", "900"),
            ("ringlog.raft.proof.delay.ms", "70"),
            ("ringlog.raft.stall.ms", "3000"),
            ("ringlog.raft.count.ms", "9000"),
            ("ringlog.raft.grace.ms", "800"),
            ("ringlog.raft.stream.ms", "7000"),
            ("broker.heartbeat.interval.ms", "250"),
            ("broker.session.timeout.ms", "2500"),
            ("ringlog.node.id.wait.ms", "300"),
            ("metadata.log.max.snapshot.interval.ms", "0"),
            ("metadata.log.max.record.bytes.between.snapshots", "70000"),
        ];
        let timing = Timing {
            heartbeat_ms: 50,
            election_ms: 900,
            proof_delay_ms_max: 70,
            stall_ms: 3_000,
            count_ms: 9_000,
            grace_ms: 800,
            stream_ms: 7_000,
        };
        let wanted = QuorumConfig {
            timing,
            broker_heartbeat_ms: 250,
            broker_session_ms: 2_500,
            replica_lag_ms: 1_000,
            node_id_wait_ms: 300,
            snapshot_bytes: 70_000,
            snapshot_interval_ms: None,
        };
        assert_eq!(config(&set), wanted);
        assert_eq!(wanted.check(), Ok(()));
    }

    #[test]
    fn how_late_a_follower_may_be_goes_by_the_profile() {
        let lag_ms = |pairs: &[(&str, &str)]| {
            let (none, file) = (Settings::new(), settings(pairs));
            let layers = Layers { broker: &none, cluster: &none, file: &file };
            BrokerConfig::resolve(layers).replica_lag_time_max_ms
        };
        let wan = ("ringlog.raft.profile", "wan");
        assert_eq!((lag_ms(&[]), lag_ms(&[wan])), (1_000, 10_000));
        assert_eq!(lag_ms(&[wan, ("replica.lag.time.max.ms", "3000")]), 3_000);
    }

    #[test]
    fn what_follows_from_the_election_timeout_moves_with_it() {
        let config = config(&[
            ("controller.quorum.election.timeout.ms", "4000"),
            ("ringlog.raft.heartbeat.ms", "400"),
            ("broker.session.timeout.ms", "9000"),
        ]);
        assert_eq!(config.check(), Ok(()));
        assert_eq!((config.timing.grace_ms, config.timing.stall_ms), (4_000, 8_000));
    }

    #[test]
    fn a_session_outlasts_a_controller_that_is_cut_off() {
        for (election_ms, session_ms) in [("300", 1_000), ("1000", 2_200)] {
            let config = config(&[("controller.quorum.election.timeout.ms", election_ms)]);
            assert_eq!((config.check(), config.broker_session_ms), (Ok(()), session_ms));
        }
    }

    #[test]
    fn any_of_kafkas_timeouts_are_adjusted_to_sound_ones_that_stay() {
        let names = [
            "controller.quorum.election.timeout.ms",
            "broker.heartbeat.interval.ms",
            "broker.session.timeout.ms",
        ];
        // An empty value counts as not set.
        let values = ["", "1", "205", "1000", "2000", "9000", "2147483647"];
        for profile in ["lan", "dev", "wan"] {
            for case in 0..values.len().pow(3) {
                let value = |place| values[case / values.len().pow(place) % values.len()];
                let mut set: Vec<_> = names.into_iter().zip((0..).map(value)).collect();
                set.push(("ringlog.raft.profile", profile));
                let adjusted = config(&set);
                assert_eq!(adjusted.check(), Ok(()), "{set:?}");
                let used = names.map(|name| adjusted.value(name).unwrap().to_string());
                for (pair, used) in set.iter_mut().zip(&used).filter(|(pair, _)| !pair.1.is_empty()) {
                    pair.1 = used;
                }
                assert_eq!(config(&set), adjusted, "{set:?}");
            }
        }
    }

    #[test]
    fn values_are_checked_against_each_other() {
        for (config, part) in [
            (QuorumConfig { broker_session_ms: 500, ..config(&[]) }, "3 times"),
            (QuorumConfig { broker_session_ms: 799, ..config(&[]) }, "less than 800 ms"),
            (QuorumConfig { broker_heartbeat_ms: 205, ..config(&[]) }, "multiple of 10 ms"),
            (config(&[("ringlog.raft.heartbeat.ms", "40")]), "10 heartbeats"),
        ] {
            let said = config.check().unwrap_err();
            assert!(said.iter().any(|line| line.contains(part)), "{part}: {said:?}");
        }
    }
}
