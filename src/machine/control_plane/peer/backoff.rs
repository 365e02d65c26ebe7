//! Exponential backoff: 100 ms doubling to 30 s, each wait up to 20 % shorter or longer.

/// The first wait, before jitter, in milliseconds.
pub const FIRST_MS: u64 = 100;
/// The longest wait, in milliseconds.
pub const LONGEST_MS: u64 = 30_000;
/// How far a wait is moved at random, in percent of it.
pub const JITTER_PERCENT: u64 = crate::base::backoff::JITTER_PERCENT;

const _: () = assert!(FIRST_MS < LONGEST_MS && JITTER_PERCENT < 100);

/// How long to wait between attempts that fail.
pub type Backoff = crate::base::backoff::Backoff<FIRST_MS, LONGEST_MS>;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const EXACT: [u64; 11] = [100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 30_000, 30_000];

    proptest! {
        #[test]
        fn waits_double_within_their_jitter(randoms in prop::array::uniform11(any::<u64>())) {
            let mut backoff = Backoff::default();
            for (exact, random) in EXACT.into_iter().zip(randoms) {
                let wait = backoff.next(random);
                prop_assert!(wait >= exact * 80 / 100 && wait <= (exact * 120 / 100).min(LONGEST_MS));
                backoff.check();
            }
            backoff.reset();
            prop_assert_eq!(backoff, Backoff::default());
        }
    }

    #[test]
    fn jitter_reaches_both_ends() {
        let waits: Vec<u64> = (0..1_000).map(|random| Backoff::default().next(random)).collect();
        assert_eq!((waits.iter().min(), waits.iter().max()), (Some(&80), Some(&120)));
    }
}
