//! One partition of a search.
//!
//! Brokers scan only forwards. A backward search therefore completes a *window* of offsets, delivers its matches in
//! reverse, and continues with the window before it. Windows grow while they have few matches. One whose matches exceed the
//! partition's memory is narrowed and scanned again. In a forward search, each response is a window.

use super::{Gap, Order, Plan, Scanned, Totals};
use std::ops::Range;

const FIRST_SPAN_MAX: u64 = 256;
const GROWTH: i64 = 4;
/// Larger windows would only delay their first match.
const WINDOW_BYTES_MAX: usize = 4 << 20;

/// A match or a gap.
struct Item<R> {
    offsets: Range<i64>,
    bytes: usize,
    kind: Kind<R>,
}

enum Kind<R> {
    /// A record that exceeds the partition's memory is dropped, and read again when its turn comes.
    Match {
        timestamp_ms: i64,
        record: Option<R>,
    },
    Gap(String),
}

struct Window<R> {
    offsets: Range<i64>,
    next_offset: i64,
    items: Vec<Item<R>>,
    not_json: u64,
    /// It holds the one record that the merge waits for, whatever its size.
    is_due: bool,
}

impl<R> Window<R> {
    fn new(offsets: Range<i64>) -> Window<R> {
        Window { next_offset: offsets.start, offsets, items: Vec::new(), not_json: 0, is_due: false }
    }

    fn add(&mut self, scanned: Scanned<R>) {
        let examined = self.next_offset..scanned.next_offset.min(self.offsets.end);
        let matches = scanned.matches.into_iter().filter(|it| examined.contains(&it.offset));
        self.items.extend(matches.map(|it| Item {
            offsets: it.offset..it.offset + 1,
            bytes: it.bytes,
            kind: Kind::Match { timestamp_ms: it.timestamp_ms, record: Some(it.record) },
        }));
        for (offsets, cause) in scanned.gaps {
            let offsets = offsets.start.max(examined.start)..offsets.end.min(examined.end);
            if !offsets.is_empty() {
                self.items.push(Item { offsets, bytes: cause.len(), kind: Kind::Gap(cause) });
            }
        }
        self.next_offset = examined.end;
        self.not_json = self.not_json.saturating_add(scanned.not_json);
    }
}

pub(super) struct Cursor<R> {
    is_backward: bool,
    bytes_max: usize,
    bounds: Option<Range<i64>>,
    /// Includes `window`.
    unscanned: Range<i64>,
    window: Option<Window<R>>,
    /// The length of the next window.
    span: i64,
    /// The rest of the last complete window. The next item is last.
    ready: Vec<Item<R>>,
    /// Where the last response ended, and its leader epoch.
    epoch: (i64, i32),
    /// No unscanned record is newer.
    ceiling_ms: i64,
    /// The offsets up to here are counted already. No window crosses it, because brokers count `not_json` per response.
    pub counted_to: Option<i64>,
    examined: u64,
    not_json: u64,
    has_given_up: bool,
}

impl<R> Cursor<R> {
    pub fn new(plan: &Plan, partitions: usize) -> Cursor<R> {
        let (bytes_max, span) = match plan.order {
            // The host takes all matches of a response at once.
            Order::Arrival => (usize::MAX, i64::MAX),
            _ => (
                (plan.buffer_bytes / partitions).min(WINDOW_BYTES_MAX),
                (plan.count / partitions as u64).saturating_add(2).saturating_mul(2).min(FIRST_SPAN_MAX)
                    as i64,
            ),
        };
        Cursor {
            is_backward: plan.order == Order::Newest,
            bytes_max,
            bounds: None,
            unscanned: 0..0,
            window: None,
            span,
            ready: Vec::new(),
            epoch: (0, -1),
            ceiling_ms: i64::MAX,
            counted_to: None,
            examined: 0,
            not_json: 0,
            has_given_up: false,
        }
    }

    pub fn set_bounds(&mut self, bounds: Range<i64>) {
        let end = bounds.end.max(0);
        self.unscanned = bounds.start.clamp(0, end)..end;
        self.bounds = Some(self.unscanned.clone());
        self.counted_to = self.counted_to.map(|offset| offset.clamp(self.unscanned.start, end));
    }

    /// How many of the next unscanned offsets are counted already.
    fn counted_ahead(&self) -> i64 {
        let Range { start, end } = self.unscanned;
        self.counted_to.map_or(0, |offset| if self.is_backward { end - offset } else { offset - start })
    }

    pub fn bounds(&self) -> Option<Range<i64>> {
        self.bounds.clone()
    }

    /// The offsets whose results have not been taken.
    pub fn remaining(&self) -> Option<Range<i64>> {
        self.bounds.as_ref().map(|_| match self.ready.last() {
            Some(next) => self.starting_with(&next.offsets),
            None => self.unscanned.clone(),
        })
    }

    /// `offsets`, and all that follow them in the order of the search.
    fn starting_with(&self, offsets: &Range<i64>) -> Range<i64> {
        if self.is_backward { self.unscanned.start..offsets.end } else { offsets.start..self.unscanned.end }
    }

    pub fn is_finished(&self) -> bool {
        (self.bounds.is_some() || self.has_given_up) && self.unscanned.is_empty() && self.ready.is_empty()
    }

    pub fn ceiling_ms(&self) -> i64 {
        self.ceiling_ms
    }

    /// The timestamp of the next item, if that is a match.
    pub fn head_ms(&self) -> Option<i64> {
        self.oldest_ms(1)
    }

    /// The lowest timestamp of the next `count` items.
    pub fn oldest_ms(&self, count: u64) -> Option<i64> {
        let times = self.ready.iter().rev().take(count as usize).filter_map(|item| match item.kind {
            Kind::Match { timestamp_ms, .. } => Some(timestamp_ms),
            Kind::Gap(_) => None,
        });
        times.min()
    }

    /// Takes the next match. Returns `None` if it must be read again first.
    pub fn take_match(&mut self) -> Option<R> {
        let item = self.ready.pop().expect("the partition has a head");
        if let Kind::Match { record: Some(record), .. } = item.kind {
            return Some(record);
        }
        assert!(self.ready.is_empty(), "a dropped record is alone in its window");
        self.unscanned = self.starting_with(&item.offsets);
        self.ceiling_ms = i64::MAX;
        self.window = Some(Window { is_due: true, ..Window::new(item.offsets) });
        None
    }

    /// Takes the next item, if that is a gap.
    pub fn take_gap(&mut self) -> Option<Gap> {
        let Item { offsets, kind: Kind::Gap(cause), .. } = self.ready.last()? else { return None };
        let gap = Gap { offsets: self.bounds.as_ref().map(|_| offsets.clone()), cause: cause.clone() };
        self.ready.pop();
        Some(gap)
    }

    /// The offsets and the leader epoch of the next scan.
    pub fn next_range(&mut self) -> (Range<i64>, i32) {
        let Range { start, end } = self.unscanned;
        let counted = self.counted_ahead();
        let span = self.span.min(if counted > 0 { counted } else { end - start });
        let offsets = if self.is_backward { end - span..end } else { start..start + span };
        let window = self.window.get_or_insert_with(|| Window::new(offsets));
        let leader_epoch = if self.epoch.0 == window.next_offset { self.epoch.1 } else { -1 };
        (window.next_offset..window.offsets.end, leader_epoch)
    }

    pub fn advance(&mut self, scanned: Scanned<R>) {
        let mut window = self.window.take().expect("a scan belongs to a window");
        let probed = scanned.probed;
        self.epoch = (scanned.next_offset, scanned.leader_epoch);
        window.add(scanned);
        if !self.is_backward {
            window.offsets.end = window.next_offset;
        }
        let bytes: usize = window.items.iter().map(|item| item.bytes).sum();
        let overflows = bytes > self.bytes_max && !window.is_due;
        let (next, end) = (window.next_offset, window.offsets.end);
        if next < end {
            // The matches may be dense for gigabytes, so bisect instead of reading them all.
            return if overflows {
                self.narrow(next + (end - next) / 2..end)
            } else {
                self.window = Some(window)
            };
        }
        window.items.sort_by_key(|item| item.offsets.start);
        if !self.is_backward {
            window.items.reverse();
        }
        if overflows {
            let fitting = self.fitting(&window);
            if fitting != window.offsets {
                return self.narrow(fitting);
            }
            if let [Item { kind: Kind::Match { record, .. }, .. }] = &mut window.items[..] {
                *record = None;
            }
        }
        match probed.filter(|(_, offset)| *offset >= window.offsets.start) {
            // This partition is ahead of the merge, so a larger window would be wasted.
            Some((ms, _)) => self.ceiling_ms = self.ceiling_ms.min(ms.saturating_sub(1)),
            None if bytes <= self.bytes_max / (2 * GROWTH as usize) => {
                self.span = self.span.saturating_mul(GROWTH)
            }
            None => {}
        }
        if self.counted_ahead() == 0 {
            self.counted_to = Some(if self.is_backward { window.offsets.start } else { window.offsets.end });
            self.examined += (window.offsets.end - window.offsets.start) as u64;
            self.not_json = self.not_json.saturating_add(window.not_json);
        }
        match self.is_backward {
            true => self.unscanned.end = window.offsets.start,
            false => self.unscanned.start = window.offsets.end,
        }
        self.ready = window.items;
    }

    /// The part of a complete window whose items fit into the memory. It has at least one.
    fn fitting(&self, window: &Window<R>) -> Range<i64> {
        let mut bytes = 0;
        let fits = |item: &&Item<R>| {
            bytes += item.bytes;
            bytes <= self.bytes_max
        };
        let count = window.items.iter().rev().take_while(fits).count().max(1);
        let last = &window.items[window.items.len() - count].offsets;
        if self.is_backward { last.start..window.offsets.end } else { window.offsets.start..last.end }
    }

    fn narrow(&mut self, offsets: Range<i64>) {
        self.span = offsets.end - offsets.start;
        self.window = Some(Window::new(offsets));
    }

    /// Turns everything that is unscanned into a gap.
    pub fn give_up(&mut self, cause: String) {
        assert!(self.ready.is_empty(), "only a partition without results makes calls");
        let offsets = self.unscanned.clone();
        let edge = if self.is_backward { offsets.start } else { offsets.end };
        (self.unscanned, self.window, self.has_given_up) = (edge..edge, None, true);
        self.ready.push(Item { offsets, bytes: 0, kind: Kind::Gap(cause) });
    }

    pub fn add_to(&self, totals: &mut Totals) {
        let Some(bounds) = &self.bounds else { return };
        let in_window = self.window.as_ref().map_or(0, |it| it.next_offset - it.offsets.start);
        let (all, unscanned) = (bounds.end - bounds.start, self.unscanned.end - self.unscanned.start);
        totals.offsets = totals.offsets.saturating_add(all as u64);
        totals.done = totals.done.saturating_add((all - unscanned + in_window) as u64);
        totals.examined = totals.examined.saturating_add(self.examined);
        totals.not_json = totals.not_json.saturating_add(self.not_json);
    }
}
