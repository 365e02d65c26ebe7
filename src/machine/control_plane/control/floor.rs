//! Keeps a broker from starting below [`LEVEL_FLOOR`], and raises the level for `--upgrade`.
//!
//! | the committed metadata | the broker |
//! |---|---|
//! | is at the floor or above | starts |
//! | is that of a new cluster | recovers and registers, and starts its shards once the last voter has raised the level |
//! | is too old, with `--upgrade` | waits for the raise, and submits it while it is the controller |
//! | is too old | exits before recovery, so the older release can still open its directories |

use super::context::Context;
use super::{Effect, Event, Exit};
use crate::base::levels::{LEVEL_FLOOR, LEVEL_MAX, LEVEL_MIN};
use crate::cluster::metadata::{ApiError, Command, LevelState, Registration, Reply};
use std::ops::RangeInclusive;

/// How long a broker stays in the quorum before it exits. Brokers that were started with it need that quorum to read the
/// level, and would otherwise wait without knowing why.
const EXIT_DELAY_MS: u64 = 1_000;
/// The time between two attempts to raise the level.
const RAISE_INTERVAL_MS: u64 = 200;

/// The metadata levels that a broker states when it connects to a peer.
///
/// A peer refuses a connection that lacks its own level. So a broker with `--upgrade` cannot send the raise to a running
/// broker of an older release, and exits when it finds one.
#[must_use]
pub fn stated_levels(upgrade: bool) -> RangeInclusive<i16> {
    (if upgrade { LEVEL_FLOOR } else { LEVEL_MIN })..=LEVEL_MAX
}

/// The sequence number of a registration, and its result.
pub(super) type Registered = (Option<u64>, Result<Reply, ApiError>);

#[derive(Default)]
pub(super) struct Floor {
    /// The image holds everything that was committed when the process started.
    is_current: bool,
    /// When a current image was first found to be too old.
    too_old_since_ms: Option<u64>,
    next_raise_ms: u64,
    /// An accepted registration that waits for the founders of a new cluster.
    held: Option<Registered>,
}

impl Floor {
    /// The image is current. Returns whether recovery may begin; if not, the read is repeated.
    pub(super) fn on_caught_up(&mut self, cx: &Context) -> bool {
        self.is_current = true;
        LevelState::of(cx.image()) != LevelState::TooOld
    }

    /// Every broker of a new cluster asks for the raise, also one that replaces a founder.
    pub(super) fn on_recovered(cx: &Context, registration: &mut Registration) {
        if LevelState::of(cx.image()) == LevelState::Founding {
            registration.features.founder_level.get_or_insert(LEVEL_MAX);
        }
    }

    /// Returns the result of a registration, unless the broker must wait for the level.
    pub(super) fn on_registered(&mut self, cx: &mut Context, registered: Registered) -> Option<Registered> {
        if !matches!(registered.1, Ok(Reply::Registered(Ok(_)))) || is_supported(cx) {
            return Some(registered);
        }
        cx.report(Event::WaitingForFounders);
        self.held = Some(registered);
        None
    }

    /// Returns the held registration once the level allows the shards to start.
    pub(super) fn on_image(&mut self, cx: &Context) -> Option<Registered> {
        self.held.take_if(|_| is_supported(cx))
    }

    /// Returns a command for this node's controller.
    pub(super) fn tick(&mut self, cx: &mut Context, is_controller: bool) -> Option<Command> {
        if !self.is_current || LevelState::of(cx.image()) != LevelState::TooOld {
            return None;
        }
        let level = cx.image().metadata_level();
        if !cx.config.upgrade {
            if cx.now_ms >= *self.too_old_since_ms.get_or_insert(cx.now_ms) + EXIT_DELAY_MS {
                cx.emit(Effect::Exit(Exit::LevelTooOld(level)));
            }
            return None;
        }
        if self.too_old_since_ms.is_none() {
            self.too_old_since_ms = Some(cx.now_ms);
            cx.report(Event::Upgrading(level));
        }
        (is_controller && cx.now_ms >= self.next_raise_ms).then(|| {
            self.next_raise_ms = cx.now_ms + RAISE_INTERVAL_MS;
            Command::RaiseToFloor
        })
    }

    pub(super) fn check(&self, cx: &Context) {
        assert!(!cx.loader.has_shards() || is_supported(cx), "no shard runs below the floor");
        assert!(self.held.is_none() || !is_supported(cx), "a registration is held only below the floor");
    }
}

fn is_supported(cx: &Context) -> bool {
    LevelState::of(cx.image()) == LevelState::Supported
}
