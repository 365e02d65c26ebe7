//! How long and how large the loads are. Connections and shard counts follow the machine's cores.

/// Sizes and durations of a run.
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
}

impl Scale {
    /// The scale of published figures.
    pub fn full(seconds: u64) -> Scale {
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
        }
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
