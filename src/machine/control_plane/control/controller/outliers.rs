//! Compares each broker and drive with its peers, by the reports in their heartbeats.
//!
//! | subject | is an outlier by | its peers |
//! |---|---|---|
//! | a broker | its pauses | the other brokers that are about as busy, or busier |
//! | a broker | its [packet loss](crate::control_plane::control::broker::links) | the links between the others |
//! | a drive | its stalls | the drives of those brokers that are about as busy, or busier |
//! | one of a broker's several drives | a hang, unless drives of most brokers hang | none |
//!
//! No latency is compared, so distance makes no outlier. A demoted subject is compared with all peers, however busy it is:
//! it may be catching up, and must not return while it is still slow.

use crate::cluster::metadata::Image;
use crate::cluster::metadata::degraded::{Subject, Symptom};
use crate::control_plane::control::broker::health::{DriveHealth, Health};
use crate::control_plane::control::broker::links;
use std::collections::BTreeMap;

/// An outlier loses at least this much of a second to pauses, and stays one down to half of it...
const PAUSED_MS_MIN: u64 = 100;
/// ... or this much to stalls, which include a shard's waits for a CPU...
const STALLED_MS_MIN: u64 = 250;
/// ... and this many times what its median peer loses.
const RATIO_MIN: u64 = 5;

/// A drive's peers write at least this much of what it does.
const WRITTEN_PERCENT_MIN: u64 = 80;
/// A broker's peers have at least half its traffic, apart from this much in a second.
const LIGHT_TRAFFIC_BYTES: u64 = 4 << 20;

/// What a subject and its median peer lose of a thousand: milliseconds, or packets.
#[derive(Clone, Copy)]
pub(crate) struct Evidence {
    pub symptom: Symptom,
    pub lost: u64,
    pub peers_lost: u64,
}

/// The table at the top of the file. A subject with several symptoms has the most severe one.
pub(crate) fn find(reports: &BTreeMap<i32, Health>, image: &Image) -> BTreeMap<Subject, Evidence> {
    let mut found = Vec::new();
    let with_hangs = reports.values().filter(|it| it.drives.iter().any(|drive| drive.hangs)).count();
    let is_shared = with_hangs > 1 && 2 * with_hangs > reports.len();
    for (&node, health) in reports {
        let is_as_busy = |it: &&Health| 2 * it.traffic_bytes + LIGHT_TRAFFIC_BYTES >= health.traffic_bytes;
        let peers = |is_demoted: bool| {
            let others = reports.iter().filter(move |(other, _)| **other != node).map(|(_, it)| it);
            others.filter(move |it| is_demoted || is_as_busy(it))
        };
        for drive in &health.drives {
            let subject = Subject { node, directory: (health.drives.len() > 1).then_some(drive.directory) };
            let is_demoted = image.health().is_demoted(subject);
            let is_peer = |it: &&DriveHealth| {
                is_demoted || 100 * it.written_bytes >= WRITTEN_PERCENT_MIN * drive.written_bytes.max(1)
            };
            let stalls =
                peers(is_demoted).flat_map(|it| &it.drives).filter(is_peer).map(|it| it.stalled_ms_mean);
            if drive.hangs && !is_shared && health.drives.iter().any(|it| !it.hangs) {
                found.push((subject, Evidence { symptom: Symptom::DriveHangs, lost: 1_000, peers_lost: 0 }));
            } else {
                found.extend(outlier(image, subject, Symptom::DriveStalls, drive.stalled_ms, stalls));
            }
        }
        let subject = Subject { node, directory: None };
        let pauses = peers(image.health().is_demoted(subject)).map(|it| it.paused_ms_mean);
        found.extend(outlier(image, subject, Symptom::ProcessPauses, health.paused_ms, pauses));
    }
    let reports = reports.iter().map(|(node, it)| (*node, &it.links));
    let lossy = links::find(reports, |node| image.health().loses_packets(node));
    found.extend(lossy.into_iter().map(|(node, it)| (Subject { node, directory: None }, it)));
    let mut worst = BTreeMap::<Subject, Evidence>::new();
    for (subject, evidence) in found {
        if worst.get(&subject).is_none_or(|it| it.symptom.severity() <= evidence.symptom.severity()) {
            worst.insert(subject, evidence);
        }
    }
    worst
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
    (lost_ms >= RATIO_MIN * median_ms)
        .then_some((subject, Evidence { symptom, lost: lost_ms, peers_lost: median_ms }))
}
