//! The state of one compatibility check: the current path, the reasons found, and the work done.
//!
//! Types form a graph with cycles and shared nodes, so results are kept for each pair of types. A pair that is being
//! compared counts as compatible. If it then fails, the successes that may have relied on it are forgotten.

use std::collections::HashMap;
use std::fmt::Arguments;

use super::MESSAGE_CHARS_MAX;

pub(crate) const STEPS_MAX: usize = 2_000_000;
/// Types within types, also through names and `$ref`. An unoptimized build fits this into a stack of 2 MiB.
const NESTING_MAX: usize = 500;
const REASONS_MAX: usize = 20;
const BYTES_PER_STEP: usize = 256;

/// The addresses of the reader's and the writer's type.
type Pair = (usize, usize);

#[derive(Clone, Copy)]
enum Outcome {
    Compatible,
    Incompatible { is_reported: bool },
}

/// Comparisons return whether the reader accepts the writer's data.
#[derive(Default)]
pub(crate) struct Check {
    path: String,
    pub(crate) reasons: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// Set while an alternative is tried, whose failure is no reason yet.
    is_quiet: bool,
    is_stopped: bool,
    outcomes: HashMap<Pair, Outcome>,
    assumed: Vec<Pair>,
    pub(crate) steps: usize,
    nesting: usize,
    /// The patterns of JSON Schemas. `None` stands for one that cannot be compiled.
    pub(crate) patterns: HashMap<String, Option<jsonschema::Validator>>,
}

impl Check {
    /// Records, at the current path, a compatible change that gives existing values another meaning.
    pub(crate) fn warn(&mut self, warning: Arguments) {
        if self.warnings.len() < REASONS_MAX {
            self.warnings.push(self.message(warning));
        }
    }

    /// Records a reason at the current path, and returns false.
    pub(crate) fn refuse(&mut self, reason: Arguments) -> bool {
        if !self.is_quiet {
            self.report(reason);
        }
        false
    }

    pub(crate) fn require(&mut self, holds: bool, reason: Arguments) -> bool {
        holds || self.refuse(reason)
    }

    /// Counts work, and returns whether the check may go on.
    pub(crate) fn spend(&mut self, steps: usize) -> bool {
        self.steps += steps;
        if self.steps > STEPS_MAX {
            self.stop(STEPS_MAX, "steps");
        }
        !self.is_stopped
    }

    /// Counts the work of comparing or looking up `text`.
    pub(crate) fn spend_on(&mut self, text: &str) -> bool {
        self.spend(text.len() / BYTES_PER_STEP)
    }

    /// Compares with `segment` appended to the path.
    pub(crate) fn at(&mut self, segment: &str, compare: impl FnOnce(&mut Check) -> bool) -> bool {
        let length = self.path.len();
        self.path.push('/');
        self.path.push_str(&segment[..segment.floor_char_boundary(MESSAGE_CHARS_MAX)]);
        let is_compatible = self.spend_on(segment) && compare(self);
        self.path.truncate(length);
        is_compatible
    }

    /// Whether all items pass. It goes on after a failure to find more reasons.
    pub(crate) fn all<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut compare: impl FnMut(&mut Check, T) -> bool,
    ) -> bool {
        let mut is_compatible = true;
        for item in items {
            is_compatible &= self.spend(1) && compare(self, item);
            if !is_compatible && (self.is_quiet || self.is_stopped) {
                break;
            }
        }
        is_compatible
    }

    /// Whether some item passes. It records no reasons.
    pub(crate) fn any<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut compare: impl FnMut(&mut Check, T) -> bool,
    ) -> bool {
        let was_quiet = std::mem::replace(&mut self.is_quiet, true);
        let is_found = items.into_iter().any(|item| !self.spend(1) || compare(self, item));
        self.is_quiet = was_quiet;
        is_found && !self.is_stopped
    }

    /// Compares two types, unless the result is known.
    pub(crate) fn pair<T>(
        &mut self,
        reader: &T,
        writer: &T,
        compare: impl FnOnce(&mut Check) -> bool,
    ) -> bool {
        let pair = (std::ptr::from_ref(reader).addr(), std::ptr::from_ref(writer).addr());
        match self.outcomes.get(&pair) {
            Some(Outcome::Compatible) => return true,
            Some(Outcome::Incompatible { is_reported }) if *is_reported || self.is_quiet => return false,
            _ => {}
        }
        if self.nesting == NESTING_MAX {
            self.stop(NESTING_MAX, "levels of nested types");
        }
        let (assumed, warnings) = (self.assumed.len(), self.warnings.len());
        self.assumed.push(pair);
        self.outcomes.insert(pair, Outcome::Compatible);
        self.nesting += 1;
        let is_compatible = self.spend(1) && compare(self);
        self.nesting -= 1;
        if !is_compatible {
            if self.is_quiet {
                self.warnings.truncate(warnings);
            }
            for pair in self.assumed.drain(assumed..) {
                self.outcomes.remove(&pair);
            }
            self.outcomes.insert(pair, Outcome::Incompatible { is_reported: !self.is_quiet });
        }
        is_compatible
    }

    fn stop(&mut self, limit: usize, unit: &str) {
        self.report(format_args!(
            "the check needs more than {limit} {unit}; simplify the schema, or set the compatibility level to NONE"
        ));
        self.is_stopped = true;
    }

    fn report(&mut self, reason: Arguments) {
        if self.is_stopped {
            return;
        }
        self.reasons.push(self.message(reason));
        self.is_stopped = self.reasons.len() == REASONS_MAX;
    }

    fn message(&self, text: Arguments) -> String {
        let start = self.path.floor_char_boundary(self.path.len().saturating_sub(MESSAGE_CHARS_MAX));
        let path = if self.path.is_empty() { "/" } else { &self.path[start..] };
        let omitted = if start > 0 { "..." } else { "" };
        format!("{omitted}{path}: {:.MESSAGE_CHARS_MAX$}", text.to_string())
    }
}
