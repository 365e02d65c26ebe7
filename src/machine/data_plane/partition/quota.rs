//! A broker's replication quotas: one token bucket for what it sends as a leader, one for what it receives as a follower,
//! and one for what it copies between its data directories.
//!
//! The shards share the buckets. Every [`LOOK_MS`](super::LOOK_MS) a shard returns the credit that it has not used and draws
//! new credit, so sending and receiving touch nothing shared. Batches are never split: a shard may overdraw its credit, and the
//! bucket repays that debt before it grants more.

/// A bucket saves at most this much of its rate, ms. In-sync traffic causes at most as much debt.
const BURST_MS: i128 = 500;

/// The quotas of one broker.
#[derive(Debug, Default)]
pub struct Quotas {
    pub(super) leader: Bucket,
    pub(super) follower: Bucket,
    moves: Bucket,
    /// Copies are paced until this time, because producers write to some shard.
    pub(super) paced_until_ms: u64,
    /// The same for producers that write more than a trickle.
    pub(super) loaded_until_ms: u64,
}

impl Quotas {
    /// Settles a shard's part of the quota for moves between directories.
    pub(crate) fn settle_moves(&mut self, now_ms: u64, share: &mut Share) {
        self.moves.settle(now_ms, share);
    }
}

/// How bytes of records count towards a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// The replica is not listed, or no rate is set.
    Unthrottled,
    /// Listed and in sync. As in Kafka, the bytes count but never wait.
    InSync,
    /// Listed and out of sync. The bytes wait for credit.
    Throttled,
}

/// One shard's part of a bucket.
#[derive(Debug, Default)]
pub(crate) struct Share {
    /// The broker's rate, bytes a second; none for no limit.
    pub rate: Option<u64>,
    /// Negative when overdrawn.
    credit: i64,
    in_sync_bytes: u64,
    /// Credit was requested since the last settlement.
    is_wanted: bool,
    /// The bucket counts this shard in `Bucket::shards`.
    is_counted: bool,
}

impl Share {
    /// Returns the bytes that throttled replicas may use now, and requests more from the next settlement.
    pub fn request(&mut self) -> u64 {
        self.is_wanted = true;
        u64::try_from(self.credit).unwrap_or(0)
    }

    /// Records were sent or received.
    pub fn charge(&mut self, traffic: Traffic, bytes: u64) {
        match traffic {
            Traffic::Unthrottled => {}
            Traffic::InSync => self.in_sync_bytes += bytes,
            Traffic::Throttled => self.credit = self.credit.saturating_sub_unsigned(bytes),
        }
    }

    /// Whether a settlement would change nothing.
    #[inline]
    pub fn is_settled(&self) -> bool {
        self.credit == 0 && self.in_sync_bytes == 0 && !self.is_wanted && !self.is_counted
    }
}

/// One token bucket.
#[derive(Debug, Default)]
pub(super) struct Bucket {
    /// In thousandths of a byte, so that a low rate is not rounded away.
    balance: i128,
    refilled_ms: u64,
    /// Shards that requested credit at their last settlement.
    shards: u32,
}

impl Bucket {
    /// Takes back a shard's credit or debt, and grants it new credit if it requested some.
    pub fn settle(&mut self, now_ms: u64, share: &mut Share) {
        let Share { rate, credit, in_sync_bytes, is_wanted, is_counted } = std::mem::take(share);
        (share.rate, share.is_counted) = (rate, is_wanted);
        self.shards = self.shards + u32::from(is_wanted) - u32::from(is_counted);
        let Some(rate) = rate.map(i128::from) else { return };
        // Shards read their clocks before they take their turns here.
        let elapsed_ms = now_ms.saturating_sub(self.refilled_ms);
        self.refilled_ms += elapsed_ms;
        let burst = rate * BURST_MS;
        let balance = self.balance + rate * i128::from(elapsed_ms) + i128::from(credit) * 1_000;
        let lowest = balance.min(-burst);
        self.balance = (balance - i128::from(in_sync_bytes) * 1_000).clamp(lowest, burst.max(1_000));
        if is_wanted && self.balance > 0 {
            let granted = (self.balance / 1_000 + i128::from(self.shards) - 1) / i128::from(self.shards);
            self.balance -= granted * 1_000;
            share.credit = i64::try_from(granted).unwrap_or(i64::MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: u64 = 10_000;
    const SECONDS: u64 = 100;

    /// Runs shards that each send batches of the given size while they have credit (none with 0), and the given in-sync bytes
    /// a second. Returns the throttled bytes a second of each.
    fn rates<const N: usize>(shards: [(u64, u64); N]) -> [u64; N] {
        let mut bucket = Bucket::default();
        let mut shares = shards.map(|_| Share { rate: Some(RATE), ..Share::default() });
        let mut sent = [0; N];
        for now_ms in (0..SECONDS * 1_000).step_by(100) {
            for ((share, sent), (batch, in_sync)) in shares.iter_mut().zip(&mut sent).zip(shards) {
                share.charge(Traffic::InSync, in_sync / 10);
                bucket.settle(now_ms, share);
                while batch > 0 && share.request() > 0 {
                    share.charge(Traffic::Throttled, batch);
                    *sent += batch;
                }
            }
        }
        sent.map(|bytes| bytes / SECONDS)
    }

    fn is_about(found: u64, expected: u64) -> bool {
        found.abs_diff(expected) <= RATE / 20
    }

    #[test]
    fn one_busy_shard_gets_the_whole_rate_whatever_the_batch_size() {
        for batch in [1, 700, 3 * RATE] {
            let [busy, _] = rates([(batch, 0), (0, 0)]);
            assert!(is_about(busy, RATE), "{busy} bytes a second in batches of {batch}");
        }
    }

    #[test]
    fn busy_shards_share_the_rate() {
        let found = rates([(10, 0); 4]);
        assert!(is_about(found.iter().sum(), RATE), "{found:?}");
        assert!(found.iter().all(|rate| *rate > RATE / 20), "{found:?}");
    }

    #[test]
    fn in_sync_traffic_of_any_shard_counts() {
        let [left, _] = rates([(10, 0), (0, RATE / 4)]);
        assert!(is_about(left, RATE * 3 / 4), "{left}");
        assert_eq!(rates([(10, 0), (0, 2 * RATE)])[0], 0);
    }

    #[test]
    fn savings_and_in_sync_debt_are_bounded() {
        let (mut bucket, mut share) = (Bucket::default(), Share { rate: Some(RATE), ..Share::default() });
        share.charge(Traffic::InSync, 1_000 * RATE);
        bucket.settle(0, &mut share);
        for (now_ms, credit) in [(600, RATE / 10), (60_000, RATE / 2)] {
            share.request();
            bucket.settle(now_ms, &mut share);
            assert_eq!(share.request(), credit);
        }
    }
}
