//! All brokers lose power at once, and return in any order. A minority stays down, or returns with a new disk.

use crate::cluster::world::{CALM_US, Event, Promise, World};
use crate::disk::Survives;
use ringlog_storage::PartitionKey;

impl World {
    pub(super) fn survive_outage(&mut self) {
        self.until_well();
        if self.promise == Promise::Memory {
            // An `async` topic loses what is not on the disks.
            self.write_out();
        } else {
            let stalled = self.rng.index(self.nodes.len());
            self.stall(stalled, 100_000);
            self.run_clients(50_000);
            // Compaction and tiered storage aim crashes of their own.
            if !(0..self.nodes.len()).all(|at| self.is_serving(at)) {
                self.until_well();
            }
        }
        let lost: Vec<usize> = match self.promise {
            Promise::Memory => Vec::new(),
            _ => (0..self.rng.between(0, self.voters.len() as u64 / 2))
                .map(|_| self.rng.index(self.nodes.len()))
                .collect(),
        };
        // With `quorum`, one replica may have had the last records only in memory.
        let must_lead: Vec<PartitionKey> = self
            .keys
            .iter()
            .copied()
            .filter(|key| {
                let record = self.record(key);
                let left = record.isr.iter().filter(|id| !lost.contains(&(**id as usize))).count();
                left > usize::from(self.has_stalls && record.replicas.len() > 2)
            })
            .collect();
        let has_new_disk = lost.len() == 1 && must_lead == self.keys && self.rng.percent(40);
        for key in self.keys.iter().filter(|_| self.promise != Promise::Memory) {
            let record = self.record(key);
            let complete = record.isr.iter().copied().filter(|id| !(has_new_disk && lost == [*id as usize]));
            self.copies.before_outage.insert(*key, (record.leader_epoch, complete.collect()));
        }
        for at in 0..self.nodes.len() {
            let (survives, downtime_us) =
                (self.rng.pick(&[0, 50]), self.rng.pick(&[100_000, 1_000_000, 4_000_000]));
            self.crash(at, Survives::Percent(survives));
            if !lost.contains(&at) {
                let delay_us = self.rng.below(downtime_us);
                self.after(delay_us, Event::Start(at));
            }
        }
        if has_new_disk {
            self.counts.note("outages with a new disk");
            self.put_empty_disk(lost[0]);
        }
        let is_led = self.until(CALM_US, |world| must_lead.iter().all(|key| world.leader(key).is_some()));
        assert!(is_led, "a partition with a complete replica has no leader: {}", self.ails());
        if lost.is_empty() || has_new_disk {
            self.until_well();
            self.compare();
        } else {
            self.counts.note("outages with a broker that stays down");
        }
    }

    /// After every change of the metadata: each replica that was complete before an outage can lead, until one does.
    pub(in crate::cluster::world) fn check_eligible_after_outage(&mut self) {
        self.copies.before_outage.retain(|key, (leader_epoch, complete)| {
            let record = self.image.partition(key.topic, key.partition).expect("the topic exists");
            let leader = record
                .leader
                .and_then(|id| Some((self.image.broker(id)?, self.nodes[id as usize].process.as_ref()?)));
            let is_led = record.leader_epoch > *leader_epoch
                && leader.is_some_and(|(broker, process)| broker.incarnation == process.incarnation);
            let left_out = complete.iter().find(|id| !record.isr.contains(id) && !record.elr.contains(id));
            assert!(
                is_led || left_out.is_none(),
                "{key}: broker {left_out:?} is not eligible after an outage: {record:?}"
            );
            !is_led
        });
    }
}
