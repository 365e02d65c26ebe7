//! One volume's account with its drive's [`Window`](super::Window).

#[derive(Clone, Copy, Debug, Default)]
pub struct Turns {
    /// The turns that the window counts as this volume's, including those that are granted and not taken yet.
    held: usize,
    granted: usize,
    is_requested: bool,
}

/// What to pass to the window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Exchange {
    pub released: usize,
    pub requests: bool,
}

impl Turns {
    #[must_use]
    #[inline]
    pub fn holds_any(&self) -> bool {
        self.held > 0
    }

    #[must_use]
    pub fn is_requested(&self) -> bool {
        self.is_requested
    }

    /// Releases the turns that are no longer in flight, and requests the next one.
    pub fn settle(&mut self, in_flight: usize, wants_turn: bool) -> Exchange {
        // Turns that were given up are still in flight, and are the first to end.
        let in_use = self.held.min(in_flight + self.granted);
        Exchange {
            released: std::mem::replace(&mut self.held, in_use) - in_use,
            requests: wants_turn && self.granted == 0 && !std::mem::replace(&mut self.is_requested, true),
        }
    }

    /// Releases the turns of a volume whose commits cannot be written now, so that other volumes can use the drive.
    pub fn give_up(&mut self) -> Exchange {
        self.settle(0, false)
    }

    pub fn on_grant(&mut self) {
        assert!(self.is_requested, "a grant follows a request");
        *self = Turns { held: self.held + 1, granted: self.granted + 1, is_requested: false };
    }

    /// Returns whether the volume takes a turn now.
    pub fn take(&mut self) -> bool {
        let is_granted = self.granted > 0;
        self.granted -= usize::from(is_granted);
        is_granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_that_was_given_up_is_not_released_again() {
        let mut turns = Turns::default();
        let take = |turns: &mut Turns, in_flight| {
            assert_eq!(turns.settle(in_flight, true), Exchange { released: 0, requests: true });
            assert_eq!(turns.settle(in_flight, true), Exchange::default());
            turns.on_grant();
            assert!(turns.take() && !turns.take());
        };
        take(&mut turns, 0);
        assert_eq!(turns.give_up().released, 1);
        take(&mut turns, 1);
        assert_eq!([2, 1, 0].map(|in_flight| turns.settle(in_flight, false).released), [0, 0, 1]);
    }
}
