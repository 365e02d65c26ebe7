//! Random paces. A store must be correct at any pace, and across any change of it.

use crate::rng::Rng;
use ringlog_storage::store::{Pace, TurnSize};

pub fn random(rng: &mut Rng) -> Pace {
    let bytes = rng.pick(&[1, 16, 64, 256]) << 10;
    let (operation_kib, is_for_readers) = rng.pick(&[(0, false), (0, true), (8, false), (32, true)]);
    let size = TurnSize { bytes, operation_bytes: operation_kib << 10, is_for_readers };
    Pace { gathering: rng.percent(90).then_some(size), commits_take_turns: rng.percent(30) }
}
