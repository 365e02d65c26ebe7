//! On the active controller: decides which [outliers] are [degraded](crate::cluster::metadata::degraded), which of
//! those are demoted, and for how long.
//!
//! Every outlier is degraded, and so reported. A drive that hangs is always demoted, and a single lossy link never. Other
//! outliers are demoted on a minority of the brokers at most, and not while their symptom follows the leaderships.
//!
//! A subject without a symptom is on *probation*. It stays demoted only until another broker becomes an outlier: an ISR is
//! better off with a replica that may become slow than with one that is.

use super::outliers::{self, Evidence};
use crate::cluster::metadata::Image;
use crate::cluster::metadata::degraded::{Degradation, HealthChange, Subject, Symptom};
use crate::control_plane::control::broker::health::Health;
use std::collections::{BTreeMap, BTreeSet};

const PROBATION_MS_MIN: u64 = 10_000;
/// The probation doubles at each relapse within this time, up to this time.
const PROBATION_MS_MAX: u64 = 3_600_000;
/// How often a demoted subject hands over the partitions that it has come to lead since, such as new ones.
const HAND_OVER_INTERVAL_MS: u64 = 5_000;
/// A symptom follows the leaderships if it moves to another broker twice in a row, each time within this time. One move
/// can be a second fault, but two are caused by load...
const FOLLOWS_WITHIN_MS: i64 = 15_000;
/// ... so the symptom then demotes no broker for this long.
const SUSPENSION_MS: u64 = 600_000;

struct History {
    /// The broker epoch when the subject was last seen as an outlier.
    epoch: Option<i64>,
    last_seen_ms: u64,
    probation_ms: u64,
    handed_over_ms: u64,
}

#[derive(Default)]
pub(crate) struct Demotions {
    reports: BTreeMap<i32, Health>,
    /// The subjects that are degraded, or were lately.
    history: BTreeMap<Subject, History>,
    /// Until when a symptom demotes no broker.
    suspended: BTreeMap<Symptom, u64>,
}

impl Demotions {
    pub fn on_report(&mut self, node: i32, health: Health) {
        self.reports.insert(node, health);
    }

    /// The next change. The caller must apply it before the next check, so that the minority holds.
    pub fn check(
        &mut self,
        (now_ms, wall_ms): (u64, i64),
        image: &Image,
        is_enabled: impl Fn() -> bool,
    ) -> Option<HealthChange> {
        self.reports.retain(|node, _| image.is_unfenced(*node));
        self.history.retain(|_, it| now_ms < it.last_seen_ms + it.probation_ms + PROBATION_MS_MAX);
        let found = outliers::find(&self.reports, image);
        if found.is_empty() && image.health().degraded().is_empty() {
            return None;
        }
        self.suspend_if_following((now_ms, wall_ms), image, &found);
        let rules =
            Rules { image, reports: &self.reports, is_enabled: is_enabled(), suspended: &self.suspended };
        revise(&mut self.history, (now_ms, wall_ms), &rules, &found).or_else(|| {
            let new = found.iter().filter(|(subject, _)| !image.health().degraded().contains_key(subject));
            let (&subject, evidence) = new.max_by_key(|(_, it)| (it.symptom.severity(), it.lost))?;
            let probation_ms = self.history.get_mut(&subject).map_or(PROBATION_MS_MIN, |history| {
                history.last_seen_ms = now_ms;
                (2 * history.probation_ms).min(PROBATION_MS_MAX)
            });
            let degradation = Degradation {
                symptom: evidence.symptom,
                lost_ms: evidence.lost,
                peers_lost_ms: evidence.peers_lost,
                since_ms: wall_ms,
                probation_ms,
                is_demoted: rules.demotes(subject, evidence),
            };
            Some(HealthChange { subject, degradation: Some(degradation) })
        })
    }

    /// It goes by the image, because a demotion may have moved the controller too.
    fn suspend_if_following(
        &mut self,
        (now_ms, wall_ms): (u64, i64),
        image: &Image,
        found: &BTreeMap<Subject, Evidence>,
    ) {
        self.suspended.retain(|_, until_ms| now_ms < *until_ms);
        let degraded = image.health().degraded();
        for (subject, known) in degraded {
            let is_elsewhere =
                |other: &Subject, symptom| other.node != subject.node && symptom == known.symptom;
            let has_come = degraded.iter().any(|(other, it)| {
                is_elsewhere(other, it.symptom)
                    && !it.is_demoted
                    && (1..FOLLOWS_WITHIN_MS).contains(&(known.since_ms - it.since_ms))
            });
            let has_left = self.reports.contains_key(&subject.node) && !found.contains_key(subject);
            let has_moved_on = wall_ms < known.since_ms + FOLLOWS_WITHIN_MS
                && found.iter().any(|(other, it)| is_elsewhere(other, it.symptom));
            if has_come && has_left && has_moved_on {
                self.suspended.insert(known.symptom, now_ms + SUSPENSION_MS);
            }
        }
    }
}

/// Which outliers may be demoted now.
struct Rules<'a> {
    image: &'a Image,
    reports: &'a BTreeMap<i32, Health>,
    is_enabled: bool,
    suspended: &'a BTreeMap<Symptom, u64>,
}

impl Rules<'_> {
    fn allows(&self, evidence: &Evidence) -> bool {
        // No load stops a link entirely.
        let is_stuck = evidence.symptom == Symptom::PacketLoss && evidence.lost >= 1_000;
        let is_suspended = self.suspended.contains_key(&evidence.symptom) && !is_stuck;
        self.is_enabled && evidence.symptom != Symptom::LossyLink && !is_suspended
    }

    fn is_minority_with(&self, node: i32) -> bool {
        let demoted = self.image.health().degraded().iter().filter(|(_, it)| it.is_demoted);
        2 * demoted.map(|(subject, _)| subject.node).chain([node]).collect::<BTreeSet<_>>().len()
            < self.reports.len()
    }

    fn demotes(&self, subject: Subject, evidence: &Evidence) -> bool {
        // A broker whose drive hangs has to give up its replicas one way or another.
        evidence.symptom == Symptom::DriveHangs
            || (self.allows(evidence) && self.is_minority_with(subject.node))
    }
}

/// The next change of a subject that is degraded already.
fn revise(
    histories: &mut BTreeMap<Subject, History>,
    (now_ms, wall_ms): (u64, i64),
    rules: &Rules<'_>,
    found: &BTreeMap<Subject, Evidence>,
) -> Option<HealthChange> {
    let (image, degraded) = (rules.image, rules.image.health().degraded());
    let has_new_outlier_but = |node: i32| {
        found.iter().any(|(other, it)| {
            other.node != node && it.symptom != Symptom::LossyLink && !image.health().is_demoted(*other)
        })
    };
    for (&subject, &known) in degraded {
        let epoch = image.broker(subject.node).map(|it| it.epoch);
        let new = History { epoch, last_seen_ms: now_ms, probation_ms: 0, handed_over_ms: now_ms };
        let history = histories.entry(subject).or_insert(new);
        history.probation_ms = known.probation_ms;
        // A lossy link prolongs only a degradation of its own kind.
        let current =
            found.get(&subject).filter(|it| it.symptom != Symptom::LossyLink || known.symptom.is_network());
        // A restart may have been a repair.
        let probation_ms = if epoch != history.epoch { PROBATION_MS_MIN } else { known.probation_ms };
        if current.is_some() {
            (history.last_seen_ms, history.epoch) = (now_ms, epoch);
        } else if now_ms >= history.last_seen_ms + probation_ms {
            return Some(HealthChange { subject, degradation: None });
        }
        let mut wanted = known;
        if let Some(worse) = current.filter(|it| it.symptom.severity() > known.symptom.severity()) {
            (wanted.symptom, wanted.lost_ms, wanted.peers_lost_ms) =
                (worse.symptom, worse.lost, worse.peers_lost);
        }
        wanted.is_demoted = if known.is_demoted {
            let has_recovered = current.is_none() && rules.reports.contains_key(&subject.node);
            let gives_way = has_recovered && has_new_outlier_but(subject.node);
            !gives_way && (rules.is_enabled || wanted.symptom == Symptom::DriveHangs)
        } else {
            current.is_some_and(|it| rules.demotes(subject, it))
        };
        if wanted.is_demoted && !known.is_demoted {
            wanted.since_ms = wall_ms;
        } else if known.is_demoted && !wanted.is_demoted {
            // It stays in the image for a whole probation, which shows a second move of the symptom.
            history.last_seen_ms = now_ms;
        }
        // After packet loss, a hand-over can give up records. That is justified only while the loss lasts.
        let is_repaired = known.symptom.is_network() && !current.is_some_and(|it| it.symptom.is_network());
        let may_lead = known.is_demoted && !is_repaired && image.load(subject.node).leaders > 0;
        if wanted != known || (may_lead && now_ms >= history.handed_over_ms + HAND_OVER_INTERVAL_MS) {
            history.handed_over_ms = now_ms;
            return Some(HealthChange { subject, degradation: Some(wanted) });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::Command;
    use crate::cluster::metadata::fixture::{Cluster, dir};
    use crate::control_plane::control::broker::health::{DriveHealth, HealthMeter};
    use crate::control_plane::control::{DriveSample, Sample};

    struct Lab {
        cluster: Cluster,
        demotions: Demotions,
        now_ms: u64,
        demotes: bool,
    }

    impl Lab {
        fn new(brokers: i32, directories: &[u64]) -> Lab {
            Lab {
                cluster: Cluster::with_directories(brokers, directories),
                demotions: Demotions::default(),
                now_ms: 0,
                demotes: true,
            }
        }

        /// Returns the demoted brokers after some seconds in which each broker's drive has these stalls and MiB.
        fn run(&mut self, seconds: u64, drives: &[(u64, u64)]) -> Vec<i32> {
            for (node, &(stalled_ms, mib)) in (1..).zip(drives) {
                let drive = DriveHealth {
                    stalled_ms,
                    stalled_ms_mean: stalled_ms,
                    written_bytes: mib << 20,
                    ..DriveHealth::default()
                };
                self.demotions.on_report(node, Health { drives: vec![drive], ..Health::default() });
            }
            for _ in 0..seconds {
                self.now_ms += 1_000;
                if let Some(change) =
                    self.demotions
                        .check((self.now_ms, self.now_ms as i64), &self.cluster.image, || self.demotes)
                {
                    self.cluster.run(&Command::SetHealth(change));
                }
            }
            self.cluster.image.health().demoted_brokers().collect()
        }

        fn degraded(&self) -> Vec<i32> {
            self.cluster.image.health().degraded().keys().map(|it| it.node).collect()
        }
    }

    const WELL: (u64, u64) = (2, 50);
    const SLOW: (u64, u64) = (600, 50);

    #[test]
    fn only_a_minority_of_comparable_outliers_is_demoted() {
        for (drives, expected, case) in [
            (&[SLOW, WELL, WELL][..], &[1][..], "one is slow"),
            (&[(90, 50), WELL, WELL], &[], "below the floor"),
            (&[SLOW, (200, 50), (200, 50)], &[], "all are slow"),
            (&[SLOW, SLOW, WELL], &[], "a majority is slow"),
            (&[SLOW, WELL], &[], "half is no minority"),
            (&[(600, 70), WELL, WELL], &[], "it is busier"),
            (&[(600, 1), (0, 0), (0, 0)], &[], "the others are idle"),
            (&[SLOW, WELL, SLOW, WELL, WELL], &[1, 3], "two of five"),
        ] {
            assert_eq!(Lab::new(drives.len() as i32, &[0]).run(5, drives), expected, "{case}");
        }
    }

    #[test]
    fn a_demoted_drive_does_not_return_because_it_is_busier() {
        let mut lab = Lab::new(3, &[0]);
        lab.run(1, &[SLOW, WELL, WELL]);
        assert_eq!(lab.run(60, &[(600, 500), WELL, WELL]), [1]);
        assert!(lab.run(10, &[(2, 500), WELL, WELL]).is_empty());
    }

    #[test]
    fn a_broker_on_probation_gives_way_to_a_new_outlier() {
        for (brokers, healthy_seconds) in [(3, 0), (3, 30), (5, 0)] {
            let mut lab = Lab::new(brokers, &[0]);
            let well = vec![WELL; brokers as usize];
            for seconds in [10, 20, 40, healthy_seconds] {
                lab.run(0, &well);
                lab.run(2, &[SLOW]);
                lab.run(seconds, &well);
            }
            assert_eq!((lab.run(2, &[WELL, SLOW]), lab.degraded()), (vec![2], vec![1, 2]));
            assert_eq!((lab.run(80, &[]), lab.degraded()), (vec![2], vec![2]));
        }
    }

    #[test]
    fn a_broker_that_is_still_slow_or_has_not_reported_does_not_give_way() {
        let mut lab = Lab::new(5, &[0]);
        lab.run(1, &[SLOW, WELL, WELL, WELL, WELL]);
        assert_eq!(lab.run(3, &[SLOW, SLOW]), [1, 2]);
        lab.demotions.reports.remove(&1);
        lab.demotions.reports.insert(4, lab.demotions.reports[&2].clone());
        lab.demotions.reports.remove(&2);
        assert_eq!((lab.run(3, &[]), lab.degraded()), (vec![1, 2], vec![1, 2, 4]));
    }

    #[test]
    fn a_symptom_that_follows_the_leaderships_is_only_reported() {
        for third in [[SLOW, WELL, WELL], [WELL, WELL, SLOW]] {
            let mut lab = Lab::new(3, &[0]);
            assert_eq!(lab.run(3, &[SLOW, WELL, WELL]), [1]);
            assert_eq!(lab.run(4, &[WELL, SLOW, WELL]), [2]);
            assert!(lab.run(1, &third).is_empty() && lab.run(60, &[]).is_empty());
            assert_eq!((lab.run(60, &[WELL, SLOW, WELL]), lab.degraded()), (vec![], vec![2]));
            while lab.run(1, &[]).is_empty() {}
            assert!(lab.now_ms > SUSPENSION_MS);
            assert_eq!(lab.run(4, &third).len(), 1);
            assert!(lab.run(60, &[WELL, SLOW, WELL]).is_empty(), "the symptom has moved twice again");
        }
    }

    #[test]
    fn pauses_are_compared_among_equally_busy_brokers() {
        for (mib, expected) in [([100, 1, 1], &[][..]), ([100, 60, 60], &[1]), ([1, 0, 0], &[1])] {
            let mut lab = Lab::new(3, &[0]);
            for (node, mib) in (1..).zip(mib) {
                let paused_ms = if node == 1 { 500 } else { 0 };
                let health = Health { paused_ms, traffic_bytes: mib << 20, ..Health::default() };
                lab.demotions.on_report(node, health);
            }
            assert_eq!(lab.run(5, &[]), expected, "{mib:?}");
        }
    }

    #[test]
    fn the_probation_doubles_at_each_relapse() {
        let mut lab = Lab::new(3, &[0]);
        for seconds in [10, 20, 40] {
            lab.run(2, &[SLOW, WELL, WELL]);
            assert_eq!(lab.run(seconds - 1, &[WELL; 3]), [1]);
            assert!(lab.run(1, &[WELL; 3]).is_empty());
        }
        lab.run(2, &[SLOW, WELL, WELL]);
        lab.cluster.restart(1, &[0]);
        assert!(lab.run(10, &[WELL; 3]).is_empty(), "a restart ends a long probation");
    }

    #[test]
    fn leaderships_move_only_with_demotion_and_also_later() {
        let mut lab = Lab { demotes: false, ..Lab::new(3, &[0]) };
        let (old, alone) = (lab.cluster.on("old", &[1, 2, 3]), lab.cluster.on("alone", &[1]));
        lab.run(10, &[SLOW, WELL, WELL]);
        assert_eq!((lab.degraded(), lab.cluster.led(old).0), (vec![1], Some(1)));
        lab.demotes = true;
        lab.run(1, &[]);
        let new = lab.cluster.on("new", &[1, 3, 2]);
        lab.run(5, &[]);
        assert_eq!([old, alone, new].map(|topic| lab.cluster.led(topic).0), [Some(2), Some(1), Some(3)]);
        let snapshot = lab.cluster.image.to_snapshot().unwrap().encode();
        assert_eq!(
            Image::from_snapshot(&crate::cluster::metadata::Batch::decode(&snapshot).unwrap()),
            lab.cluster.image
        );
    }

    #[test]
    fn a_hanging_drive_gives_up_only_its_own_leaderships() {
        let mut lab = Lab { demotes: false, ..Lab::new(2, &[0, 1]) };
        let topics = ["a", "b"].map(|name| lab.cluster.on(name, &[1, 2]));
        let drives =
            [0, 1].map(|it| DriveHealth { directory: dir(1, it), hangs: it == 1, ..DriveHealth::default() });
        [1, 2].into_iter().for_each(|node| {
            lab.demotions.on_report(node, Health { drives: drives.into(), ..Health::default() })
        });
        lab.run(1, &[]);
        assert!(lab.degraded().is_empty(), "the brokers share a stall");
        lab.demotions.on_report(2, Health::default());
        lab.run(1, &[]);
        let place = |topic| {
            (
                lab.cluster.image.directory_of(1, &ringlog_storage::PartitionKey { topic, partition: 0 }),
                lab.cluster.led(topic).0,
            )
        };
        assert_eq!(
            BTreeSet::from(topics.map(place)),
            [(Some(dir(1, 0)), Some(1)), (Some(dir(1, 1)), Some(2))].into()
        );
    }

    #[test]
    fn the_leader_of_all_busy_partitions_has_no_peers() {
        for (mib, expected) in [(150, &[][..]), (1, &[1])] {
            let mut lab = Lab::new(3, &[0]);
            lab.run(0, &[SLOW, WELL, WELL]);
            lab.demotions.reports.get_mut(&1).unwrap().traffic_bytes = mib << 20;
            assert_eq!(lab.run(5, &[]), expected);
        }
    }

    #[test]
    fn the_last_broker_to_leave_a_shared_overload_is_no_outlier() {
        let mut lab = Lab::new(3, &[0]);
        let mut meters: [HealthMeter; 3] = Default::default();
        for second in 1..20 {
            for (node, meter) in (1..).zip(&mut meters) {
                let busy = if node == 1 { second } else { second.min(8) };
                let drive = DriveSample {
                    stalled_ms: 400 * busy,
                    written_bytes: (50 * busy + second) << 20,
                    ..DriveSample::default()
                };
                meter.measure(second * 1_000, &Sample { drives: &[drive], ..Sample::default() });
                lab.demotions.on_report(node, meter.summary());
            }
            assert!(lab.run(1, &[]).is_empty(), "second {second}");
        }
    }
}
