//! How long and how large the loads are. Connections and shard counts follow the machine's cores.

/// The least `segment.bytes`.
pub const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// Enough to seal a segment in each of four partitions.
const BYTES_MIN: f64 = 6e6;
const SECONDS_MIN: f64 = 0.2;
/// The longest wait for a quiet machine. It shrinks with `--time` below 50.
const PROBE_SECONDS_MAX: f64 = 40.0;

/// Sizes and durations of a run.
#[derive(Clone)]
pub struct Scale {
    /// False in the smoke test, which neither warms brokers up nor waits for the disk.
    pub is_full: bool,
    /// Measured seconds of a load.
    pub seconds: u64,
    /// Unmeasured start of a load, on a broker that is already warm.
    pub warmup_ms: u64,
    /// Cores that this process may use.
    pub cores: usize,
    /// Rate of the open-loop rows.
    pub rate: &'static str,
    /// A rate that any disk sustains.
    pub low_rate: &'static str,
    /// Rate at which one shard is compared with two.
    pub cross_shard_rate: &'static str,
    /// Write limit of the rate-limited device.
    pub device_limit_mb_per_s: u64,
    /// Partitions of the row `produce-1000-partitions`.
    pub wide_partitions: i32,
    /// Partitions that are created and never written.
    pub idle_partitions: i32,
    /// Partitions that are all written.
    pub active_partitions: i32,
    /// Size of the backlog.
    pub backlog_bytes: f64,
    /// The fixed rate of `--steady`.
    pub steady_rate: &'static str,
    /// Partitions that the stock clients write to.
    pub client_partitions: i32,
    pub probe_seconds_max: usize,
    /// `--time` and `--size`.
    time_factor: f64,
    pub size_factor: f64,
}

impl Scale {
    /// The scale of published figures.
    pub fn full(seconds: u64, time_factor: f64, size_factor: f64) -> Scale {
        Scale {
            is_full: true,
            seconds,
            warmup_ms: 300,
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            rate: "200MB/s",
            low_rate: "50MB/s",
            cross_shard_rate: "150MB/s",
            device_limit_mb_per_s: 200,
            wide_partitions: 1_000,
            idle_partitions: 2_000,
            active_partitions: 10_000,
            backlog_bytes: 3e9,
            steady_rate: "150MB/s",
            client_partitions: 100,
            probe_seconds_max: (PROBE_SECONDS_MAX * (2.0 * time_factor).min(1.0)).ceil() as usize,
            time_factor,
            size_factor,
        }
    }

    /// The scale of the smoke test, which is the same on every machine.
    pub fn quick() -> Scale {
        Scale {
            is_full: false,
            seconds: 1,
            warmup_ms: 0,
            cores: 2,
            rate: "5MB/s",
            low_rate: "2MB/s",
            cross_shard_rate: "5MB/s",
            device_limit_mb_per_s: 50,
            wide_partitions: 20,
            idle_partitions: 10,
            active_partitions: 20,
            backlog_bytes: 1e6,
            steady_rate: "5MB/s",
            client_partitions: 3,
            probe_seconds_max: 1,
            time_factor: 0.0,
            size_factor: 0.0,
        }
    }

    /// A duration that follows `--time`.
    pub fn timed(&self, seconds: f64) -> f64 {
        (seconds * self.time_factor).max(SECONDS_MIN)
    }

    /// A duration that only the smoke test shortens.
    pub fn brief(&self, seconds: f64) -> f64 {
        if self.is_full { seconds } else { seconds.min(SECONDS_MIN) }
    }

    /// A size that follows `--size`.
    pub fn sized(&self, bytes: f64) -> f64 {
        (bytes * self.size_factor).max(BYTES_MIN)
    }

    /// The load of `--background`.
    pub fn foreground(&self) -> String {
        format!("produce --batch-bytes 64KiB --rate {}", if self.is_full { "60MB/s" } else { self.rate })
    }

    /// The generator's options for the duration of a load.
    pub fn timing(&self) -> String {
        format!("--duration {}ms --warmup {}ms", self.load_ms(), self.warmup_ms)
    }

    /// The measured time of a plain load.
    pub fn load_ms(&self) -> u64 {
        if self.is_full { self.seconds * 1000 } else { 300 }
    }

    /// Connections of the loads that follow the machine. The generator runs a thread for each.
    ///
    /// Connections and partitions are both dealt to shards in turn. If the count were a multiple of the shard count,
    /// a connection could find all its partitions on its own shard, which real clients do not.
    pub fn connections(&self) -> usize {
        if self.cores <= 2 { 2 } else { self.cores | 1 }
    }

    /// The shard counts that are measured: powers of two, the broker's default, and one shard per core.
    pub fn shard_counts(&self) -> Vec<usize> {
        let powers = (0..usize::BITS).map(|power| 1 << power).take_while(|count| *count <= self.cores);
        let mut counts: Vec<usize> = powers.chain([2, self.cores.max(2) - 1, self.cores]).collect();
        counts.sort_unstable();
        counts.dedup();
        counts
    }
}
