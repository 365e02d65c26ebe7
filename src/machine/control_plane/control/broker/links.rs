//! Packet loss on the replication connections between brokers: what a broker reports, and which broker is the cause.
//!
//! | a broker's lossy links | its peers' other links | symptom |
//! |---|---|---|
//! | most, and several | mostly not lossy | [`PacketLoss`](Symptom::PacketLoss) |
//! | its only link | in use, and without any loss | the same |
//! | others, unless the peer at the other end has that symptom | | [`LossyLink`](Symptom::LossyLink) |

use super::health::INTERVALS;
use crate::cluster::metadata::degraded::Symptom;
use crate::control_plane::control::LinkSample;
use crate::control_plane::control::controller::outliers::Evidence;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A link is lossy from this many lost segments in a thousand. Congestion control alone causes fewer.
const LOST_PER_MILLE_MIN: u64 = 20;

/// A broker's outgoing links in the last intervals. It stays small, because large packets may be the ones that are lost.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LinkHealth {
    /// The peers to which it has sent anything.
    pub count: usize,
    /// The median loss in a thousand segments, of each link that was lossy in at least one interval.
    pub losses: BTreeMap<i32, u64>,
}

#[derive(Default)]
struct Link {
    last: LinkSample,
    /// The loss in each interval, if anything was sent.
    recent: [Option<u64>; INTERVALS],
}

#[derive(Default)]
pub(crate) struct LinkMeter {
    links: BTreeMap<i32, Link>,
}

impl LinkMeter {
    /// Ends an interval.
    pub fn push(&mut self, samples: &[LinkSample]) {
        for sample in samples {
            let Link { last, recent } = self.links.entry(sample.peer).or_default();
            let lost = 1_000 * sample.lost.saturating_sub(last.lost);
            let loss = lost.checked_div(sample.sent.saturating_sub(last.sent)).map(|loss| loss.min(1_000));
            recent.rotate_right(1);
            (recent[0], *last) = (if sample.stuck > last.stuck { Some(1_000) } else { loss }, *sample);
        }
    }

    /// Forgets the losses that an outage explains. Otherwise every broker that returns from one would be demoted.
    pub fn forget_unless(&mut self, is_up: impl Fn(i32) -> bool) {
        self.links.iter_mut().filter(|(peer, _)| !is_up(**peer)).for_each(|(_, it)| it.recent.fill(None));
    }

    pub fn summary(&self) -> LinkHealth {
        let mut health = LinkHealth::default();
        for (&peer, link) in self.links.iter().filter(|(_, it)| it.recent.iter().any(Option::is_some)) {
            let mut losses = link.recent.map(Option::unwrap_or_default);
            losses.sort_unstable();
            health.count += 1;
            if losses[INTERVALS - 1] >= LOST_PER_MILLE_MIN {
                health.losses.insert(peer, losses[INTERVALS / 2]);
            }
        }
        health
    }
}

/// A broker's links, each with the loss of its worse direction.
#[derive(Default)]
struct Ends {
    count: usize,
    losses: BTreeMap<i32, u64>,
}

impl Ends {
    fn lossy(&self) -> impl Iterator<Item = (i32, u64)> {
        self.losses.iter().map(|(peer, loss)| (*peer, *loss)).filter(|(_, loss)| *loss >= LOST_PER_MILLE_MIN)
    }
}

/// The table at the top of the file. `is_known` is true of the brokers that are degraded for packet loss already.
pub(crate) fn find<'a>(
    reports: impl Iterator<Item = (i32, &'a LinkHealth)> + Clone,
    is_known: impl Fn(i32) -> bool,
) -> Vec<(i32, Evidence)> {
    let mut brokers: BTreeMap<i32, Ends> =
        reports.clone().map(|(node, it)| (node, Ends { count: it.count, ..Ends::default() })).collect();
    for (node, report) in reports {
        for (&peer, &loss) in &report.losses {
            if !brokers.contains_key(&peer) {
                continue;
            }
            for (from, to) in [(node, peer), (peer, node)] {
                let ends = brokers.get_mut(&from).expect("both brokers have reported");
                ends.losses.entry(to).and_modify(|known| *known = loss.max(*known)).or_insert(loss);
                ends.count = ends.count.max(ends.losses.len());
            }
        }
    }
    let is_cause = |ends: &Ends| {
        let lossy = ends.lossy().count();
        let is_sound = |peer: &Ends| match lossy {
            1 => peer.count > 1 && peer.losses.len() == 1,
            _ => 2 * (peer.lossy().count() - 1) < (peer.count - 1).max(1),
        };
        2 * lossy > ends.count
            && 2 * ends.lossy().filter(|(peer, _)| is_sound(&brokers[peer])).count() > lossy
    };
    let causes: BTreeSet<i32> =
        brokers.iter().filter(|(_, it)| is_cause(it)).map(|(node, _)| *node).collect();
    let blame = |node: i32| (causes.contains(&node), is_known(node));
    let evidence = |(&node, ends): (&i32, &Ends)| {
        let lost =
            ends.lossy().filter(|(peer, _)| blame(*peer) <= blame(node)).map(|(_, loss)| loss).max()?;
        let symptom = if causes.contains(&node) { Symptom::PacketLoss } else { Symptom::LossyLink };
        Some((node, Evidence { symptom, lost, peers_lost: 0 }))
    };
    brokers.iter().filter_map(evidence).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Symptom::{LossyLink, PacketLoss};

    /// Each link is given by its sender, its receiver and its loss. 1 stands for a loss in a single interval.
    fn symptoms(links: &[(i32, i32, u64)], known: i32) -> Vec<(i32, Symptom)> {
        let mut reports = BTreeMap::<i32, LinkHealth>::new();
        for &(from, to, loss) in links {
            [from, to].into_iter().for_each(|node| reports.entry(node).or_default().count += 1);
            reports.entry(from).or_default().losses.extend((loss > 0).then_some((to, loss)));
        }
        let found = find(reports.iter().map(|(node, it)| (*node, it)), |node| node == known);
        found.into_iter().map(|(node, it)| (node, it.symptom)).collect()
    }

    #[test]
    fn a_broker_is_the_cause_only_if_its_peers_are_not() {
        let named = |nodes: &[i32]| nodes.iter().map(|node| (*node, LossyLink)).collect::<Vec<_>>();
        for (links, expected, case) in [
            (&[(1, 2, 50), (1, 3, 50)][..], vec![(1, PacketLoss)], "the only leader"),
            (&[(2, 1, 50), (3, 1, 50), (2, 3, 0)], vec![(1, PacketLoss)], "only incoming packets"),
            (&[(2, 1, 50), (2, 3, 0)], vec![(1, PacketLoss)], "a follower of the only leader"),
            (&[(2, 1, 50), (2, 3, 1)], named(&[1, 2]), "the leader may be the cause"),
            (&[(1, 2, 50), (1, 3, 0), (2, 3, 0)], named(&[1, 2]), "one link"),
            (&[(1, 2, 50)], named(&[1, 2]), "two brokers"),
            (&[(1, 2, 50), (1, 3, 50), (2, 3, 50)], named(&[1, 2, 3]), "the whole network"),
            (&[(1, 2, 1), (1, 3, 1)], vec![], "a single event"),
        ] {
            assert_eq!(symptoms(links, 0), expected, "{case}");
        }
        assert_eq!(symptoms(&[(2, 1, 50), (1, 3, 0), (2, 3, 0)], 1), named(&[1]), "a known cause");
    }

    #[test]
    fn a_loss_counts_from_its_third_interval_unless_the_peer_was_down() {
        let (mut meter, mut samples) = (LinkMeter::default(), [1, 2, 3].map(LinkSample::to));
        let losses = [(); 3].map(|()| {
            (samples[0].sent, samples[0].lost) = (samples[0].sent + 100, samples[0].lost + 5);
            samples[1].stuck += 1;
            meter.push(&samples);
            meter.summary().losses.into_values().collect::<Vec<_>>()
        });
        assert_eq!((losses, meter.summary().count), ([vec![0, 0], vec![0, 0], vec![50, 1_000]], 2));
        meter.forget_unless(|peer| peer != 2);
        assert_eq!(meter.summary().losses, [(1, 50)].into());
    }
}
