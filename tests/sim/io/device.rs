//! A modelled device: first-in, first-out channels, and optionally a write cache that has to be flushed.

use crate::rng::Rng;
use ringlog_machine::base::io::Operation;
use std::collections::VecDeque;

#[derive(Clone, Copy, Debug)]
pub struct Model {
    /// Requests that are served at the same time.
    pub channels: usize,
    /// With a cache, most of a write's cost falls on the next flush.
    pub has_cache: bool,
    /// The channels overlap only the fixed time of requests. Their bytes pass through one queue.
    pub shares_bandwidth: bool,
    pub request_ns: u64,
    read_ns_per_kib: u64,
    write_ns_per_kib: u64,
    free_ns_per_kib: u64,
}

impl Model {
    /// Reads 7 GB/s and writes 4 GB/s.
    pub const FAST: Model = Model {
        channels: 32,
        has_cache: false,
        shares_bandwidth: true,
        request_ns: 80_000,
        read_ns_per_kib: 146,
        write_ns_per_kib: 256,
        free_ns_per_kib: 8,
    };

    pub fn random(rng: &mut Rng) -> Model {
        if rng.percent(15) {
            return Model { has_cache: rng.percent(50), ..Model::FAST };
        }
        // NVMe, a virtual disk, a network volume and a hard disk.
        let (request_ns, write_ns_per_kib) =
            rng.pick(&[(20_000, 500), (70_000, 1_600), (600_000, 6_000), (4_000_000, 7_000)]);
        Model {
            channels: rng.pick(&[1, 1, 4]),
            has_cache: rng.percent(50),
            shares_bandwidth: false,
            request_ns,
            read_ns_per_kib: write_ns_per_kib / 2,
            write_ns_per_kib,
            free_ns_per_kib: write_ns_per_kib / rng.pick(&[3, 30]),
        }
    }

    /// The time of an operation that has the device to itself, including a write's flush.
    pub fn time_ns(&self, operation: Operation, bytes: u64) -> u64 {
        let kib = bytes >> 10;
        self.request_ns
            + match operation {
                Operation::Read => kib * self.read_ns_per_kib,
                Operation::Write => kib * self.write_ns_per_kib + u64::from(self.has_cache) * self.request_ns,
                Operation::Free => kib * self.free_ns_per_kib,
                Operation::Metadata => self.request_ns,
            }
    }
}

/// A request in a channel.
#[derive(Clone, Copy)]
pub struct Queued {
    pub end_ns: u64,
    /// Background work: in a channel the request's own, and as a result all that it waits for.
    pub background_ns: u64,
}

pub struct Device {
    pub model: Model,
    channels: Vec<VecDeque<Queued>>,
    /// The queue for shared bandwidth.
    bus: VecDeque<Queued>,
    /// What the next flush pays for foreground and for background writes.
    cached_ns: [u64; 2],
    rng: Rng,
}

impl Device {
    pub fn new(model: Model, rng: Rng) -> Device {
        Device {
            model,
            channels: vec![VecDeque::new(); model.channels],
            bus: VecDeque::new(),
            cached_ns: [0; 2],
            rng,
        }
    }

    pub fn submit(&mut self, now_ns: u64, operation: Operation, bytes: u64, is_background: bool) -> Queued {
        let mut time_ns = self.model.time_ns(operation, bytes);
        if operation == Operation::Write && self.model.has_cache {
            let deferred_ns = (bytes >> 10) * self.model.write_ns_per_kib * 3 / 4;
            self.cached_ns[usize::from(is_background)] += deferred_ns;
            time_ns -= deferred_ns + self.model.request_ns;
        }
        time_ns = time_ns * self.rng.between(90, 110) / 100;
        self.enqueue(now_ns, time_ns, if is_background { time_ns } else { 0 })
    }

    pub fn flush(&mut self, now_ns: u64, is_background: bool) -> Queued {
        let mut time_ns = std::mem::take(&mut self.cached_ns);
        time_ns[usize::from(is_background)] += self.model.request_ns;
        self.enqueue(now_ns, time_ns[0] + time_ns[1], time_ns[1])
    }

    /// No new request starts before `until_ns`.
    pub fn stall(&mut self, until_ns: u64) {
        for channel in &mut self.channels {
            channel.push_back(Queued { end_ns: until_ns.max(free_at(channel)), background_ns: 0 });
        }
    }

    fn enqueue(&mut self, now_ns: u64, time_ns: u64, background_ns: u64) -> Queued {
        let channel =
            self.channels.iter_mut().min_by_key(|channel| free_at(channel)).expect("it has a channel");
        if !self.model.shares_bandwidth {
            return push(channel, now_ns, time_ns, background_ns);
        }
        let (start_ns, fixed_ns) = (free_at(channel).max(now_ns), time_ns.min(self.model.request_ns));
        let transfer =
            push(&mut self.bus, start_ns, time_ns - fixed_ns, background_ns.min(time_ns - fixed_ns));
        let held_ns = transfer.end_ns + fixed_ns - start_ns;
        let queued = push(channel, now_ns, held_ns, if background_ns == time_ns { held_ns } else { 0 });
        Queued { background_ns: queued.background_ns + transfer.background_ns, ..queued }
    }
}

fn push(channel: &mut VecDeque<Queued>, now_ns: u64, time_ns: u64, background_ns: u64) -> Queued {
    while channel.pop_front_if(|first| first.end_ns <= now_ns).is_some() {}
    let end_ns = free_at(channel).max(now_ns) + time_ns;
    channel.push_back(Queued { end_ns, background_ns });
    let background_ns = channel.iter().map(|queued| queued.background_ns.min(queued.end_ns - now_ns)).sum();
    Queued { end_ns, background_ns }
}

fn free_at(channel: &VecDeque<Queued>) -> u64 {
    channel.back().map_or(0, |last| last.end_ns)
}
