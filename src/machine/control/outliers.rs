//! On the active controller: compares each broker and drive with its peers, and decides which are
//! [degraded](crate::metadata::degraded).
//!
//! | subject | is degraded if | its peers |
//! |---|---|---|
//! | a broker | its pauses are an outlier | the other brokers |
//! | a drive | its stalls are an outlier | the drives of other brokers that are about as busy, or busier |
//! | one of a broker's several drives | it hangs, unless drives of most brokers do | none |
//!
//! Brokers measure only themselves, so distance makes no outlier. Outliers are degraded on a minority of the brokers at most.

use super::health::{DriveHealth, Health};
use crate::metadata::Image;
use crate::metadata::degraded::{Degradation, HealthChange, Subject, Symptom};
use std::collections::{BTreeMap, BTreeSet};

/// An outlier loses at least this much of a second to pauses, and stays one down to half of it...
const PAUSED_MS_MIN: u64 = 100;
/// ... or this much to stalls, which include a shard's waits for a CPU...
const STALLED_MS_MIN: u64 = 250;
/// ... and this many times what its median peer loses.
const RATIO_MIN: u64 = 5;

/// A drive's peers write at least this much of what it does.
const WRITTEN_PERCENT_MIN: u64 = 80;
/// Their brokers have at least half the traffic, apart from this much in a second.
const LIGHT_TRAFFIC_BYTES: u64 = 4 << 20;
const PROBATION_MS_MIN: u64 = 10_000;
/// The probation doubles at each relapse within this time, up to this time.
const PROBATION_MS_MAX: u64 = 3_600_000;
/// How often a demoted subject hands over the partitions that it has come to lead since, such as new ones.
const HAND_OVER_INTERVAL_MS: u64 = 5_000;

/// The symptom, and the time that the subject and its median peer lose.
type Evidence = (Symptom, u64, u64);

struct History {
    /// The broker epoch when the subject was last seen as an outlier.
    epoch: Option<i64>,
    last_seen_ms: u64,
    probation_ms: u64,
    handed_over_ms: u64,
}

#[derive(Default)]
pub(super) struct Outliers {
    reports: BTreeMap<i32, Health>,
    /// The subjects that are degraded, or were lately.
    history: BTreeMap<Subject, History>,
}

impl Outliers {
    pub fn on_report(&mut self, node: i32, health: Health) {
        self.reports.insert(node, health);
    }

    /// The next change. The caller must apply it before the next check, so that the minority holds.
    pub fn check(
        &mut self,
        (now_ms, wall_ms): (u64, i64),
        image: &Image,
        demotes: impl Fn() -> bool,
    ) -> Option<HealthChange> {
        self.reports.retain(|node, _| image.is_unfenced(*node));
        self.history.retain(|_, it| now_ms < it.last_seen_ms + it.probation_ms + PROBATION_MS_MAX);
        let found = self.find(image);
        // A broker whose drive hangs has to give up its replicas one way or another.
        let is_demoted = |symptom| symptom == Symptom::DriveHangs || demotes();
        for (&subject, &known) in image.health().degraded() {
            let epoch = image.broker(subject.node).map(|it| it.epoch);
            let history = self.history.entry(subject).or_insert(History {
                epoch,
                last_seen_ms: now_ms,
                probation_ms: 0,
                handed_over_ms: now_ms,
            });
            history.probation_ms = known.probation_ms;
            let current = found.get(&subject).map(|(symptom, ..)| *symptom);
            // A restart may have been a repair.
            let probation_ms = if epoch == history.epoch { known.probation_ms } else { PROBATION_MS_MIN };
            if current.is_some() {
                (history.last_seen_ms, history.epoch) = (now_ms, epoch);
            } else if now_ms >= history.last_seen_ms + probation_ms {
                return Some(HealthChange { subject, degradation: None });
            }
            let symptom = current.filter(|it| *it == Symptom::DriveHangs).unwrap_or(known.symptom);
            let wanted = Degradation { symptom, is_demoted: is_demoted(symptom), ..known };
            let may_lead = known.is_demoted && image.load(subject.node).leaders > 0;
            if wanted != known || (may_lead && now_ms >= history.handed_over_ms + HAND_OVER_INTERVAL_MS) {
                history.handed_over_ms = now_ms;
                return Some(HealthChange { subject, degradation: Some(wanted) });
            }
        }
        let is_minority = |node: i32| {
            let nodes: BTreeSet<i32> =
                image.health().degraded().keys().map(|it| it.node).chain([node]).collect();
            2 * nodes.len() < self.reports.len()
        };
        let is_new = |(subject, (symptom, ..)): &(Subject, Evidence)| {
            !image.health().degraded().contains_key(subject)
                && (*symptom == Symptom::DriveHangs || is_minority(subject.node))
        };
        let (subject, (symptom, lost_ms, peers_lost_ms)) =
            found.into_iter().filter(is_new).max_by_key(|(_, it)| it.1)?;
        let probation_ms = self.history.get_mut(&subject).map_or(PROBATION_MS_MIN, |history| {
            history.last_seen_ms = now_ms;
            (2 * history.probation_ms).min(PROBATION_MS_MAX)
        });
        let degradation = Degradation {
            symptom,
            lost_ms,
            peers_lost_ms,
            since_ms: wall_ms,
            probation_ms,
            is_demoted: is_demoted(symptom),
        };
        Some(HealthChange { subject, degradation: Some(degradation) })
    }

    /// The table at the top of the file.
    fn find(&self, image: &Image) -> BTreeMap<Subject, Evidence> {
        let mut found = BTreeMap::new();
        let with_hangs = self.reports.values().filter(|it| it.drives.iter().any(|drive| drive.hangs)).count();
        let is_shared = with_hangs > 1 && 2 * with_hangs > self.reports.len();
        for (&node, health) in &self.reports {
            let others =
                || self.reports.iter().filter(|(other, _)| **other != node).map(|(_, health)| health);
            for drive in &health.drives {
                let subject =
                    Subject { node, directory: (health.drives.len() > 1).then_some(drive.directory) };
                // A degraded drive writes more than its peers whenever it catches up.
                let percent = if image.health().degraded().contains_key(&subject) {
                    WRITTEN_PERCENT_MIN / 2
                } else {
                    WRITTEN_PERCENT_MIN
                };
                let is_peer =
                    |it: &&DriveHealth| 100 * it.written_bytes >= percent * drive.written_bytes.max(1);
                let brokers =
                    others().filter(|it| 2 * it.traffic_bytes + LIGHT_TRAFFIC_BYTES >= health.traffic_bytes);
                let peers = brokers.flat_map(|it| &it.drives).filter(is_peer).map(|it| it.stalled_ms_mean);
                if drive.hangs && !is_shared && health.drives.iter().any(|it| !it.hangs) {
                    found.insert(subject, (Symptom::DriveHangs, 1_000, 0));
                } else {
                    found.extend(outlier(image, subject, Symptom::DriveStalls, drive.stalled_ms, peers));
                }
            }
            let subject = Subject { node, directory: None };
            found.extend(outlier(
                image,
                subject,
                Symptom::ProcessPauses,
                health.paused_ms,
                others().map(|it| it.paused_ms_mean),
            ));
        }
        found
    }
}

fn outlier(
    image: &Image,
    subject: Subject,
    symptom: Symptom,
    lost_ms: u64,
    peers: impl Iterator<Item = u64>,
) -> Option<(Subject, Evidence)> {
    let floor_ms = if symptom == Symptom::DriveStalls { STALLED_MS_MIN } else { PAUSED_MS_MIN };
    if lost_ms < floor_ms / if image.health().degraded().contains_key(&subject) { 2 } else { 1 } {
        return None;
    }
    let mut peers: Vec<u64> = peers.collect();
    peers.sort_unstable();
    let median_ms = *peers.get(peers.len() / 2)?;
    (lost_ms >= RATIO_MIN * median_ms).then_some((subject, (symptom, lost_ms, median_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::health::HealthMeter;
    use crate::control::{DriveSample, Sample};
    use crate::metadata::Command;
    use crate::metadata::fixture::{Cluster, dir};

    struct Lab {
        cluster: Cluster,
        outliers: Outliers,
        now_ms: u64,
        demotes: bool,
    }

    impl Lab {
        fn new(brokers: i32, directories: &[u64]) -> Lab {
            Lab {
                cluster: Cluster::with_directories(brokers, directories),
                outliers: Outliers::default(),
                now_ms: 0,
                demotes: true,
            }
        }

        /// Returns the degraded brokers after some seconds in which each broker's drive has these stalls and MiB.
        fn run(&mut self, seconds: u64, drives: &[(u64, u64)]) -> Vec<i32> {
            for (node, &(stalled_ms, mib)) in (1..).zip(drives) {
                let drive = DriveHealth {
                    stalled_ms,
                    stalled_ms_mean: stalled_ms,
                    written_bytes: mib << 20,
                    ..DriveHealth::default()
                };
                self.outliers.on_report(node, Health { drives: vec![drive], ..Health::default() });
            }
            for _ in 0..seconds {
                self.now_ms += 1_000;
                if let Some(change) =
                    self.outliers.check((self.now_ms, 0), &self.cluster.image, || self.demotes)
                {
                    self.cluster.run(&Command::SetHealth(change));
                }
            }
            self.cluster.image.health().degraded().keys().map(|it| it.node).collect()
        }
    }

    const WELL: (u64, u64) = (2, 50);
    const SLOW: (u64, u64) = (600, 50);

    #[test]
    fn only_a_minority_of_comparable_outliers_is_degraded() {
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
        let mut lab = Lab::new(3, &[0]);
        lab.run(2, &[SLOW, WELL, WELL]);
        assert_eq!(lab.run(5, &[WELL, SLOW, WELL]), [1], "the first is still on probation");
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
        assert_eq!((lab.run(10, &[SLOW, WELL, WELL]), lab.cluster.led(old).0), (vec![1], Some(1)));
        lab.demotes = true;
        lab.run(1, &[]);
        let new = lab.cluster.on("new", &[1, 3, 2]);
        lab.run(5, &[]);
        assert_eq!([old, alone, new].map(|topic| lab.cluster.led(topic).0), [Some(2), Some(1), Some(3)]);
        let snapshot = lab.cluster.image.to_snapshot().unwrap().encode();
        assert_eq!(
            Image::from_snapshot(&crate::metadata::Batch::decode(&snapshot).unwrap()),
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
            lab.outliers.on_report(node, Health { drives: drives.into(), ..Health::default() })
        });
        assert!(lab.run(1, &[]).is_empty(), "the brokers share a stall");
        lab.outliers.on_report(2, Health::default());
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
            lab.outliers.reports.get_mut(&1).unwrap().traffic_bytes = mib << 20;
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
                lab.outliers.on_report(node, meter.summary());
            }
            assert!(lab.run(1, &[]).is_empty(), "second {second}");
        }
    }
}
