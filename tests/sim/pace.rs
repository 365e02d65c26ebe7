//! Random paces. A store must be correct at any pace, and across any change of it.

use crate::rng::Rng;
use ringlog_storage::store::{Pace, TurnSize};

pub fn random(rng: &mut Rng) -> Pace {
    let size = TurnSize {
        bytes: rng.pick(&[1, 16, 64, 256]) << 10,
        operation_bytes: rng.pick(&[0, 0, 8, 32]) << 10,
    };
    Pace { gathering: rng.percent(90).then_some(size), commits_take_turns: rng.percent(30) }
}
