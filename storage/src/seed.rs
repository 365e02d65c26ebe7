//! The state with which a log restarts when the records before it are archived.

use crate::batch::MAX_BASE_OFFSET;
use crate::checkpoint::PRODUCERS_MAX;
use crate::partition::{PRODUCERS_BYTES_MAX, encoded};
use crate::producer::Producers;
use crate::wal::Frame;

const LEVEL_14_PRODUCERS_MAX: u32 = 20_000;

/// An empty log that remembers the records before its start.
///
/// It has no transactions: those with archived records were decided, and their later batches open them again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    /// The start and the end of the log.
    pub start: i64,
    /// The leader epoch of the offset before it.
    pub last_epoch: i32,
    /// A [snapshot](Producers::snapshot) of the producers at that offset.
    pub producers: Vec<u8>,
}

impl Seed {
    /// `producers` is the state of a log that has reached `start`. The seed lacks the batches that later ones have displaced
    /// there. Copying the later ones would displace them too.
    #[must_use]
    pub fn new(start: i64, last_epoch: i32, producers: &Producers) -> Seed {
        let mut producers = producers.clone();
        producers.truncate(start);
        Seed { start, last_epoch, producers: encoded(|out| producers.snapshot(out)) }
    }

    /// Whether a log can restart with it. Check a peer's seed with this.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.producers.len() <= PRODUCERS_BYTES_MAX
            && restore(self.start, self.last_epoch, &self.producers).is_some()
    }

    /// Leaves only the producers that wrote last, as many as release 0.5.0 accepts in a seed.
    pub fn limit_to_level_14(&mut self) {
        let producers =
            Producers::restore(&self.producers, LEVEL_14_PRODUCERS_MAX).expect("it is a snapshot");
        self.producers = encoded(|out| producers.snapshot(out));
    }

    pub(crate) fn frame(&self) -> Frame<'_> {
        Frame::Seed { start: self.start, last_epoch: self.last_epoch, producers: &self.producers }
    }
}

/// The producers of a seed, if it is valid.
pub(crate) fn restore(start: i64, last_epoch: i32, producers: &[u8]) -> Option<Producers> {
    let producers = Producers::restore(producers, PRODUCERS_MAX).ok()?;
    ((0..=MAX_BASE_OFFSET).contains(&start) && last_epoch >= 0 && !producers.has_from(start))
        .then_some(producers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PartitionKey;
    use crate::batch::BatchInfo;
    use crate::disk::faulty::FaultyDisk;
    use crate::producer::Verdict;
    use crate::store::LogSettings;
    use crate::store::fixture::batch;
    use crate::store::life::Life;

    const KEY: PartitionKey = PartitionKey { topic: uuid::Uuid::from_u128(1), partition: 0 };

    fn info(base_sequence: i32) -> BatchInfo {
        BatchInfo { producer_id: 7, producer_epoch: 0, base_sequence, ..batch(1, 1).info }
    }

    /// A seed at offset 100, which lies between the two batches of a producer.
    fn seed() -> Seed {
        let mut producers = Producers::new(5);
        producers.apply(&info(0), 99);
        producers.apply(&info(1), 100);
        Seed::new(100, 3, &producers)
    }

    #[test]
    fn a_seed_that_no_log_can_have_is_invalid() {
        assert!(seed().is_valid());
        for seed in [
            Seed { start: 99, ..seed() },
            Seed { start: i64::MAX, ..seed() },
            Seed { last_epoch: -1, ..seed() },
            Seed { producers: Vec::new(), ..seed() },
        ] {
            assert!(!seed.is_valid(), "{seed:?}");
        }
    }

    #[test]
    fn a_seed_for_an_older_release_has_the_latest_producers() {
        let mut producers = Producers::new(PRODUCERS_MAX);
        (0..20_005)
            .for_each(|producer_id| producers.apply(&BatchInfo { producer_id, ..info(0) }, producer_id));
        let mut seed = Seed::new(30_000, 3, &producers);
        seed.limit_to_level_14();
        let left = restore(seed.start, seed.last_epoch, &seed.producers).unwrap();
        assert!(left.active().map(|producer| producer.producer_id).eq(5..20_005));
    }

    #[test]
    fn a_crash_after_any_step_leaves_the_old_log_or_the_whole_seed() {
        let steps: [fn(&mut Life<'_>); 4] = [
            |life| assert!(life.store.next_job().is_none(), "the frame is logged, and no file changes yet"),
            |life| assert!(life.commit()),
            |life| life.go_on_until(|life| !life.events.is_empty()),
            |life| life.settle(),
        ];
        for count in 1..=steps.len() {
            let directory = tempfile::tempdir().unwrap();
            let disk = FaultyDisk::new(directory.path());
            let mut life = Life::start(&disk);
            let ix = life.open(KEY, LogSettings::default());
            assert!(life.append(ix, 1_000));
            life.settle();
            life.events.clear();
            life.store.restart_with(ix, seed());
            steps[..count].iter().for_each(|step| step(&mut life));

            let mut store = Life::start(&disk).store;
            let ix = store.open(KEY, LogSettings::default());
            let found =
                (store.start_offset(ix)..store.end_offset(ix), store.epochs(ix).latest().unwrap().epoch);
            assert_eq!(found, if count == 1 { (0..1, 0) } else { (100..100, 3) });
            let is_duplicate =
                matches!(store.judge(ix, &info(0)), Verdict::Duplicate { base_offset: 99, .. });
            assert_eq!((is_duplicate, store.judge(ix, &info(1))), (count > 1, Verdict::Append));
        }
    }
}
