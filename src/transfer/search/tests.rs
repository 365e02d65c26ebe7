//! The machine against model brokers.

use super::*;
use crate::contract::Calls;

#[derive(Clone, Copy, PartialEq)]
enum Slot {
    Miss,
    Match { bytes: usize },
    Corrupt,
}

struct World {
    /// The timestamp and the content of each offset.
    logs: Vec<Vec<(i64, Slot)>>,
    leaders: Vec<i32>,
    /// The bounds of the next search.
    remaining: Vec<Range<i64>>,
    counted_to: Vec<Option<i64>>,
    /// The sums over all searches.
    examined: u64,
    not_json: u64,
    has_faults: bool,
    random: Calls,
    matches: Vec<(usize, i64)>,
    gaps: Vec<(usize, i64)>,
    scanned: i64,
}

fn plan(order: Order, count: u64) -> Plan {
    Plan { order, count, buffer_bytes: 400, calls_per_broker: 2, retry_timeout_ms: u64::MAX }
}

fn at(ms: u64) -> Time {
    Time { monotonic_ns: ms * 1_000_000, wall_ms: 0 }
}

impl World {
    fn new(logs: Vec<Vec<(i64, Slot)>>) -> World {
        World {
            leaders: vec![0; logs.len()],
            remaining: logs.iter().map(|log| 0..log.len() as i64).collect(),
            counted_to: vec![None; logs.len()],
            examined: 0,
            not_json: 0,
            logs,
            has_faults: false,
            random: Calls::new(0, 0),
            matches: Vec::new(),
            gaps: Vec::new(),
            scanned: 0,
        }
    }

    fn seeded(seed: u64) -> World {
        let mut random = Calls::new(seed, 0);
        let mut below = |limit: u64| random.random() % limit;
        let mut logs = vec![Vec::new(); 1 + below(5) as usize];
        for log in &mut logs {
            let (rarity, jitter) = (1 << below(8), 1 << below(8));
            for offset in 0..below(150) {
                let slot = match (below(40), below(rarity)) {
                    (0, _) => Slot::Corrupt,
                    (_, 0) => Slot::Match { bytes: 1 << below(9) },
                    _ => Slot::Miss,
                };
                log.push(((offset + below(jitter)) as i64, slot));
            }
        }
        World { has_faults: true, random, ..World::new(logs) }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random.random() as usize % limit
    }

    fn check_leader(&mut self, node: i32, partition: usize) -> Result<(), Fault> {
        match self.below(20) {
            0 if self.has_faults => return Err(Fault::Network("timeout".into())),
            1 if self.has_faults => self.leaders[partition] = self.below(3) as i32,
            _ => {}
        }
        if self.leaders[partition] == node { Ok(()) } else { Err(Fault::Retriable("moved".into())) }
    }

    fn scan(&mut self, scan: &Scan) -> Result<Scanned<i64>, Fault> {
        assert!(!scan.offsets.is_empty());
        self.check_leader(scan.node, scan.partition)?;
        let mut scanned = Scanned::empty(scan.offsets.end.min(scan.offsets.start + self.below(60) as i64));
        let log = &self.logs[scan.partition];
        for offset in scan.offsets.start..scanned.next_offset {
            self.scanned += 1;
            match log[offset as usize] {
                (_, Slot::Miss) => scanned.not_json += 1,
                (_, Slot::Corrupt) => scanned.gaps.push((offset..offset + 1, "corrupt".into())),
                (timestamp_ms, Slot::Match { bytes }) => {
                    scanned.matches.push(Found { offset, timestamp_ms, bytes, record: offset });
                }
            }
        }
        scanned.probed = scan.probe_ms.map(|ms| (ms, log.iter().take_while(|it| it.0 < ms).count() as i64));
        Ok(scanned)
    }

    fn serve(&mut self, call: Call) -> Reply<i64> {
        match call {
            Call::Leaders => Reply::Leaders(self.leaders.iter().copied().map(Ok).collect()),
            Call::Bounds { node, partitions } => {
                let bounds =
                    |it: usize| (it, self.check_leader(node, it).map(|()| self.remaining[it].clone()));
                Reply::Bounds { node, bounds: partitions.into_iter().map(bounds).collect() }
            }
            Call::Scan(scan) => Reply::Scan(scan.clone(), self.scan(&scan)),
        }
    }

    /// Searches what the previous search has left.
    fn run(&mut self, plan: Plan) -> Search<i64> {
        let (mut search, mut calls, mut ms) = (Search::new(plan, vec![None; self.logs.len()]), Vec::new(), 0);
        for (partition, offset) in self.counted_to.iter().enumerate() {
            search.set_counted_to(partition, *offset);
        }
        loop {
            while let Some(event) = search.poll_event() {
                match event {
                    Event::Match(partition, offset) => self.matches.push((partition, offset)),
                    Event::Gap(partition, gap) => {
                        let offsets = gap.offsets.unwrap_or(self.remaining[partition].clone());
                        self.gaps.extend(offsets.map(|offset| (partition, offset)));
                    }
                }
            }
            if search.is_done() {
                for (partition, range) in self.remaining.iter_mut().enumerate() {
                    *range = search.remaining(partition).unwrap_or(range.clone());
                    self.counted_to[partition] = search.counted_to(partition);
                }
                self.examined += search.totals().examined;
                self.not_json += search.totals().not_json;
                return search;
            }
            calls.extend(std::iter::from_fn(|| search.poll_call(at(ms))));
            if calls.is_empty() {
                ms = search.next_deadline().expect("an unfinished search waits for something");
            } else {
                ms += self.below(10) as u64;
                let call = calls.swap_remove(self.below(calls.len()));
                search.reply(at(ms), self.serve(call));
            }
        }
    }

    fn offsets(&self, wanted: fn(Slot) -> bool) -> Vec<(usize, i64)> {
        let all = (0..self.logs.len()).flat_map(|it| (0..self.logs[it].len() as i64).map(move |at| (it, at)));
        all.filter(|(it, at)| wanted(self.logs[*it][*at as usize].1)).collect()
    }

    /// All matches, merged by the definition of `order`.
    fn expected(&self, order: Order) -> Vec<(usize, i64)> {
        let mut all = self.offsets(|slot| matches!(slot, Slot::Match { .. }));
        match order {
            Order::Arrival => return all,
            Order::Oldest => all.reverse(),
            Order::Newest => {}
        }
        let sign = if order == Order::Newest { 1 } else { -1 };
        let rank = |(it, offset): (usize, i64)| (sign * self.logs[it][offset as usize].0, it);
        let mut lists: Vec<_> = all.chunk_by(|a, b| a.0 == b.0).map(<[_]>::to_vec).collect();
        std::iter::from_fn(|| lists.iter_mut().max_by_key(|list| list.last().copied().map(rank))?.pop())
            .collect()
    }
}

fn cases() -> impl Iterator<Item = (u64, Order)> {
    (0..600).zip([Order::Arrival, Order::Oldest, Order::Newest].into_iter().cycle())
}

#[test]
fn pages_deliver_every_match_and_gap_once_and_in_order() {
    for (seed, order) in cases() {
        let mut world = World::seeded(seed);
        let count = 1 << world.below(10);
        while !world.run(plan(order, count)).is_exhausted() {
            assert_eq!(world.matches.len() as u64 % count, 0, "seed {seed}");
        }
        if order == Order::Arrival {
            world.matches.sort_by_key(|it| it.0);
        }
        world.gaps.sort_unstable();
        assert_eq!(world.matches, world.expected(order), "seed {seed}");
        assert_eq!(world.gaps, world.offsets(|slot| slot == Slot::Corrupt), "seed {seed}");
        assert_eq!(world.examined as usize, world.offsets(|_| true).len(), "seed {seed}");
        assert_eq!(world.not_json as usize, world.offsets(|slot| slot == Slot::Miss).len(), "seed {seed}");
    }
}

#[test]
fn every_offset_is_examined_or_reported_when_partitions_give_up() {
    for (seed, order) in cases() {
        let mut world = World::seeded(seed);
        let totals = world.run(Plan { retry_timeout_ms: seed % 40, ..plan(order, u64::MAX) }).totals();
        let reported: BTreeSet<_> = world.matches.iter().chain(&world.gaps).collect();
        assert_eq!(reported.len(), world.matches.len() + world.gaps.len(), "seed {seed}");
        assert!(
            world.offsets(|slot| slot != Slot::Miss).iter().all(|it| reported.contains(it)),
            "seed {seed}"
        );
        // The model counts each examined miss as not JSON.
        assert_eq!(totals.not_json as usize + reported.len(), world.offsets(|_| true).len(), "seed {seed}");
        assert_eq!(totals.done, totals.offsets, "seed {seed}");
    }
}

fn log(is_match: fn(i64) -> bool) -> Vec<(i64, Slot)> {
    (0..20_000).map(|ms| (ms, if is_match(ms) { Slot::Match { bytes: 10 } } else { Slot::Miss })).collect()
}

#[test]
fn the_newest_matches_do_not_wait_for_a_full_scan_of_other_partitions() {
    let mut world = World::new(vec![log(|_| false), log(|ms| ms % 50 == 0), log(|_| false)]);
    world.run(plan(Order::Newest, 3));
    assert_eq!(world.matches, [(1, 19_950), (1, 19_900), (1, 19_850)]);
    assert!(world.scanned < 6_000, "{}", world.scanned);
}

#[test]
fn a_large_window_of_dense_matches_is_not_read_whole() {
    let mut world = World::new(vec![log(|ms| ms < 17_900)]);
    world.run(plan(Order::Newest, 1));
    assert_eq!(world.matches, [(0, 17_899)]);
    assert!(world.scanned < 4_000, "{}", world.scanned);
}

#[test]
fn one_timeout_fails_all_queued_partitions_of_the_broker() {
    let plan = Plan { retry_timeout_ms: 0, calls_per_broker: 1, ..plan(Order::Arrival, 1) };
    let mut search = Search::<i64>::new(plan, vec![Some(1); 100]);
    let Some(Call::Bounds { node, partitions }) = search.poll_call(at(0)) else { panic!("bounds") };
    search
        .reply(at(0), Reply::Bounds { node, bounds: partitions.iter().map(|it| (*it, Ok(0..9))).collect() });
    let Some(Call::Scan(scan)) = search.poll_call(at(0)) else { panic!("scan") };
    assert!(search.poll_call(at(0)).is_none());
    search.reply(at(0), Reply::Scan(scan, Err(Fault::Network("timeout".into()))));
    assert_eq!(std::iter::from_fn(|| search.poll_event()).count(), 100);
    assert!(search.is_exhausted());
}
