//! The broker's memory total, and the caches, budgets and default shard count that follow from it.
//!
//! ```text
//! | a quarter is left free       | PROCESS_BYTES | shard 0                   | shard 1 | ...
//!   allocator, socket buffers,                     SHARD_BYTES + the PARTS
//!   page cache of segments                         + the backlog cache
//! ```
//!
//! A part that the operator has set keeps its value. The others get their defaults if those fit, and otherwise shrink
//! together towards their minimums. The backlog cache gets what is left after all defaults, up to a quarter of the total.
//! Tiered storage, if it is enabled, takes its cache and its upload budget before the shards. So do the read buffers.

use super::cgroup::Groups;
use ringlog_machine::cluster::config::{Settings, broker_option};
use ringlog_storage::reader::{POOL_BYTES, ReadLimits};
use std::fmt;
use std::sync::OnceLock;

/// The setting for the total. With 0 it is taken from the host.
const TOTAL: &str = "ringlog.memory.total.bytes";
/// The setting for the budget of batches that are being decompressed.
const DECOMPRESSION: &str = "ringlog.budget.decompression.bytes";
const TAIL_CACHE: &str = "ringlog.memory.bytes";
/// The setting for the backlog cache. With -1 it is derived from the total.
const BACKLOG_CACHE: &str = "ringlog.cache.backlog.bytes";
const REQUESTS: &str = "ringlog.budget.request.bytes";
const RESPONSES: &str = "ringlog.budget.response.bytes";
const REMOTE_ENABLED: &str = "remote.log.storage.system.enable";
const REMOTE_CACHE: &str = "ringlog.remote.cache.bytes";

const MIB: u64 = 1 << 20;
/// Used once: the first pool of read buffers, the control executor, metadata, code and stacks.
const PROCESS_BYTES: u64 = 64 * MIB;
/// Used by each shard whatever its settings: 16 MiB of free blocks, 8 MiB of commit buffers, rings and statistics.
const SHARD_BYTES: u64 = 28 * MIB;
/// The default shard count gives each shard at least this much. Smaller shards would mostly wait for their budgets.
const SHARD_BYTES_WANTED: u64 = 128 * MIB;

/// Shards whose memory holds fewer huge pages than this run without them. Partly used huge pages of 2 MiB added 40 % to the
/// resident memory of two small shards under load.
const HUGE_PAGES_PER_SHARD_MIN: u64 = 256;

/// A cache or budget of each shard.
struct Part {
    setting: &'static str,
    min_bytes: u64,
    /// How many times its size it can use under load.
    copies: u64,
}

const PARTS: [Part; 6] = [
    // Records that are not in their segments yet add up to half of the limit. The allocator adds its rounding and reserve.
    Part { setting: TAIL_CACHE, min_bytes: 16 * MIB, copies: 2 },
    // Until it is durable, a batch is both in its partition's tail and in a commit.
    Part { setting: "ringlog.budget.produce.bytes", min_bytes: 2 * MIB, copies: 2 },
    Part { setting: RESPONSES, min_bytes: 2 * MIB, copies: 1 },
    Part { setting: "ringlog.budget.peer.bytes", min_bytes: MIB, copies: 1 },
    Part { setting: REQUESTS, min_bytes: 8 * MIB, copies: 1 },
    Part { setting: DECOMPRESSION, min_bytes: 2 * MIB, copies: 1 },
];

impl Part {
    /// The smallest and the largest value that the plan may choose.
    fn range(&self, settings: &Settings) -> (u64, u64) {
        if let Some(set) = number(settings, self.setting) {
            return (set, set);
        }
        let largest_request =
            if self.setting == REQUESTS { value(settings, "ringlog.request.max.bytes") } else { 0 };
        let min = self.min_bytes.max(largest_request);
        (min, value(settings, self.setting).max(min))
    }
}

fn number(settings: &Settings, name: &str) -> Option<u64> {
    settings.get(name)?.trim().parse().ok()
}

/// The value of a setting, or its default.
fn value(settings: &Settings, name: &str) -> u64 {
    let default = || broker_option(name)?.default?.parse().ok();
    number(settings, name).or_else(default).expect("the option has a numeric default")
}

/// The limit of each shard's backlog cache, once a [`Plan`] has been applied.
fn backlog_cache_bytes(settings: &Settings) -> u64 {
    number(settings, BACKLOG_CACHE).unwrap_or(0)
}

/// The size of the broker's cache for tiered storage, and also of its upload budget, once a [`Plan`] has been applied.
pub(crate) fn remote_bytes(settings: &Settings) -> u64 {
    remote_bytes_of(value(settings, TOTAL), settings)
}

fn remote_bytes_of(total_bytes: u64, settings: &Settings) -> u64 {
    if !settings.get(REMOTE_ENABLED).is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
        return 0;
    }
    number(settings, REMOTE_CACHE).filter(|bytes| *bytes > 0).unwrap_or(total_bytes / 16)
}

/// The memory for reads of segments in all directories, once a [`Plan`] has been applied.
pub(crate) fn read_limits(settings: &Settings, shards: usize) -> ReadLimits {
    let total_bytes = value(settings, TOTAL);
    ReadLimits {
        buffer_bytes: POOL_BYTES + further_pools_bytes(total_bytes, shards, settings) as usize,
        index_bytes: (total_bytes / 16) as usize,
        ..ReadLimits::default()
    }
}

/// The read buffers beyond those in [`PROCESS_BYTES`], within 1/64 of the total. Each shard keeps as many as its responses
/// can hold. With fewer, every large response would free its buffers, and the next would fault them in and clear them.
fn further_pools_bytes(total_bytes: u64, shards: usize, settings: &Settings) -> u64 {
    let pool = POOL_BYTES as u64;
    let wanted = value(settings, RESPONSES).div_ceil(pool).saturating_mul(shards as u64);
    (total_bytes / 64 / pool).min(wanted).saturating_sub(1) * pool
}

/// The memory that a backlog cache of this size can use: the allocator's rounding and fragments add up to a quarter.
fn with_rounding(cache_bytes: u64) -> u64 {
    cache_bytes.saturating_add(cache_bytes / 4)
}

/// The memory of the host, or of a cgroup with a limit, at one moment. Both values are bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HostMemory {
    ram: u64,
    available: u64,
}

impl HostMemory {
    /// Reads that of the host, and of each cgroup that limits this process.
    pub(crate) fn read() -> Vec<HostMemory> {
        static GROUPS: OnceLock<Groups> = OnceLock::new();
        let host = std::fs::read_to_string("/proc/meminfo").ok().and_then(|text| HostMemory::parse(&text));
        let groups = GROUPS.get_or_init(|| Groups::of("memory")).memory_use();
        let groups = groups.map(|(ram, used)| HostMemory { ram, available: ram.saturating_sub(used) });
        host.into_iter().chain(groups).collect()
    }

    fn parse(meminfo: &str) -> Option<HostMemory> {
        let bytes = |name: &str| {
            let value = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
            value.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
        };
        Some(HostMemory { ram: bytes("MemTotal:")?, available: bytes("MemAvailable:")? })
    }

    /// Whether less than a tenth is available.
    pub(super) fn is_short(self) -> bool {
        self.available < self.ram / 10
    }

    /// The size that the backlog cache of one of `shards` may have, if it has `size` now. The caches shrink until a tenth of
    /// the RAM is available, and grow only into what is available beyond a fifth, so that they do not oscillate.
    pub(crate) fn cache_allowed(self, size: usize, shards: usize) -> usize {
        let share = |bytes: u64| usize::try_from(bytes / shards as u64).unwrap_or(usize::MAX);
        let lacking = (self.ram / 10).saturating_sub(self.available);
        let spare = self.available.saturating_sub(self.ram / 5);
        size.saturating_sub(share(lacking)).saturating_add(share(spare))
    }
}

/// Bytes of one shard whose parts have these sizes.
fn shard_bytes(parts: [u64; PARTS.len()]) -> u64 {
    let each = PARTS.iter().zip(parts).map(|(part, bytes)| bytes.saturating_mul(part.copies));
    each.fold(SHARD_BYTES, u64::saturating_add)
}

/// Where the total comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Ram,
    Cgroup,
    Setting,
}

impl Source {
    pub fn name(self) -> &'static str {
        match self {
            Source::Ram => "RAM",
            Source::Cgroup => "cgroup limit",
            Source::Setting => TOTAL,
        }
    }
}

/// The memory that a broker may use in all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Total {
    pub bytes: u64,
    pub source: Source,
}

impl fmt::Display for Total {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MiB ({})", self.bytes / MIB, self.source.name())
    }
}

impl Total {
    /// The lower of the host's RAM and the cgroup's limit.
    pub(super) fn of_host() -> Total {
        let ram = super::ram_bytes();
        match Groups::of("memory").memory_limit() {
            Some(bytes) if bytes < ram => Total { bytes, source: Source::Cgroup },
            _ => Total { bytes: ram, source: Source::Ram },
        }
    }

    /// The total that the operator has set, or else this one.
    pub(super) fn unless_set(self, settings: &Settings) -> Total {
        number(settings, TOTAL)
            .filter(|bytes| *bytes > 0)
            .map_or(self, |bytes| Total { bytes, source: Source::Setting })
    }

    /// What is divided among the process and its shards.
    fn usable(self) -> u64 {
        self.bytes / 4 * 3
    }

    /// What the process uses whatever its shard count.
    fn shared(self, settings: &Settings) -> u64 {
        remote_bytes_of(self.bytes, settings).saturating_mul(2).saturating_add(PROCESS_BYTES)
    }

    fn room_for_each(self, shards: usize, shared: u64) -> u64 {
        self.usable().saturating_sub(shared) / shards.max(1) as u64
    }

    /// The largest default shard count for this total. It can be 0.
    pub(super) fn shards_max(self, settings: &Settings) -> u64 {
        let smallest = shard_bytes(PARTS.each_ref().map(|part| part.range(settings).0));
        let smallest = smallest.saturating_add(with_rounding(backlog_cache_bytes(settings)));
        self.room_for_each(1, self.shared(settings)) / smallest.max(SHARD_BYTES_WANTED)
    }

    fn fix(self, shards: usize) -> String {
        let more = match self.source {
            Source::Ram => "add memory".to_owned(),
            Source::Cgroup => {
                "raise the container's memory limit, or MemoryMax= in the service unit".to_owned()
            }
            Source::Setting => format!("raise {TOTAL}"),
        };
        if shards > 1 { format!("use fewer --shards, or {more}") } else { more }
    }
}

/// The sizes of each shard's cache and budgets.
#[derive(Debug)]
pub struct Plan {
    pub total: Total,
    shards: usize,
    parts: [u64; PARTS.len()],
    backlog_cache: u64,
    shared: u64,
    has_remote: bool,
}

impl Plan {
    /// Divides the total among the shards.
    ///
    /// # Errors
    /// The shards do not fit even with the smallest cache and budgets.
    pub(super) fn new(total: Total, shards: usize, settings: &Settings) -> Result<Plan, String> {
        let least_each = SHARD_BYTES + PARTS.iter().map(|part| part.min_bytes).sum::<u64>();
        let least = PROCESS_BYTES + least_each * shards as u64;
        if least > total.bytes {
            return Err(format!(
                "not enough memory: the total is {total}, and {} at least {} MiB: {}",
                if shards == 1 { "one shard needs".to_owned() } else { format!("{shards} shards need") },
                least / MIB,
                total.fix(shards)
            ));
        }
        let ranges = PARTS.each_ref().map(|part| part.range(settings));
        let (smallest, largest) = (shard_bytes(ranges.map(|r| r.0)), shard_bytes(ranges.map(|r| r.1)));
        let shared =
            total.shared(settings).saturating_add(further_pools_bytes(total.bytes, shards, settings));
        let room =
            total.room_for_each(shards, shared).saturating_sub(with_rounding(backlog_cache_bytes(settings)));
        let parts = ranges.map(|(min, max)| match room {
            room if room >= largest => max,
            room if room <= smallest => min,
            room => min + (max - min) * (room - smallest) / (largest - smallest) / MIB * MIB,
        });
        let backlog_cache = match number(settings, BACKLOG_CACHE) {
            Some(set) => set,
            // An operator who has sized the cache does not expect a second one.
            None if number(settings, TAIL_CACHE).is_some() => 0,
            None => (room.saturating_sub(largest) / 5 * 4).min(total.bytes / 4 / shards as u64) / MIB * MIB,
        };
        let has_remote = remote_bytes_of(total.bytes, settings) > 0;
        Ok(Plan { total, shards, parts, backlog_cache, shared, has_remote })
    }

    /// The setting and the value of each shard's cache and budgets.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        PARTS.iter().map(|part| part.setting).zip(self.parts).chain([(BACKLOG_CACHE, self.backlog_cache)])
    }

    /// The memory in use when all caches and budgets are full.
    pub fn planned_bytes(&self) -> u64 {
        shard_bytes(self.parts)
            .saturating_add(with_rounding(self.backlog_cache))
            .saturating_mul(self.shards as u64)
            .saturating_add(self.shared)
    }

    pub(super) fn affords_huge_pages(&self, huge_page_bytes: u64) -> bool {
        self.total.room_for_each(self.shards, self.shared) / huge_page_bytes >= HUGE_PAGES_PER_SHARD_MIN
    }

    /// A warning if the plan leaves less than a quarter of the total free, with its fix.
    pub fn warning(&self) -> Option<String> {
        let is_above_min = PARTS.iter().zip(self.parts).any(|(part, bytes)| bytes > part.min_bytes);
        let lower = match (self.backlog_cache, is_above_min) {
            (1.., _) => "lower ringlog.cache.backlog.bytes, or ",
            (0, true) => "lower ringlog.memory.bytes and ringlog.budget.*, or ",
            (0, false) if self.has_remote => "lower ringlog.remote.cache.bytes, or ",
            (0, false) => "",
        };
        (self.planned_bytes() > self.total.usable()).then(|| {
            format!(
                "caches and budgets can use {} MiB under load, more than three quarters of the memory total of \
                 {}: {lower}{}",
                self.planned_bytes() / MIB,
                self.total,
                self.total.fix(self.shards)
            )
        })
    }

    /// Adds the total, and the values that differ from their defaults, to the broker's static settings. The shards and
    /// DescribeConfigs read them from there.
    pub(super) fn apply(&self, settings: &mut Settings) {
        settings.insert(TOTAL.to_owned(), self.total.bytes.to_string());
        for (setting, bytes) in self.parts() {
            if setting == BACKLOG_CACHE || bytes != value(settings, setting) {
                settings.insert(setting.to_owned(), bytes.to_string());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::cluster::config::check_static_settings;

    fn total(mib: u64) -> Total {
        Total { bytes: mib * MIB, source: Source::Cgroup }
    }

    fn settings(pairs: &[(&str, u64)]) -> Settings {
        pairs.iter().map(|(name, mib)| ((*name).to_owned(), (mib * MIB).to_string())).collect()
    }

    #[test]
    fn a_large_host_keeps_the_defaults_and_a_shard_for_each_core() {
        for (mib, shards) in [(2 << 10, 1), (16 << 10, 7), (128 << 10, 63)] {
            let mut settings = Settings::new();
            assert!(total(mib).shards_max(&settings) >= shards as u64);
            let plan = Plan::new(total(mib), shards, &settings).unwrap();
            assert!(plan.affords_huge_pages(2 * MIB) && !plan.affords_huge_pages(32 * MIB));
            plan.apply(&mut settings);
            assert_eq!(settings.keys().collect::<Vec<_>>(), [BACKLOG_CACHE, TOTAL], "{mib} MiB");
        }
    }

    #[test]
    fn every_default_plan_fits_and_is_valid() {
        let none = Settings::new();
        assert_eq!([256, 512, 1024].map(|mib| total(mib).shards_max(&none)), [1, 2, 5]);
        for mib in (256..8192).step_by(61) {
            for shards in 1..=total(mib).shards_max(&none) as usize {
                let (plan, mut settings) = (Plan::new(total(mib), shards, &none).unwrap(), Settings::new());
                assert_eq!(plan.warning(), None, "{mib} MiB, {shards} shards");
                plan.apply(&mut settings);
                assert_eq!(check_static_settings(&settings), Ok(()));
            }
        }
    }

    #[test]
    fn the_backlog_cache_gets_what_is_left_up_to_a_quarter_of_the_total() {
        let cache_mib = |mib, shards, mut settings: Settings| {
            let plan = Plan::new(total(mib), shards, &settings).unwrap();
            assert_eq!(plan.warning(), None);
            plan.apply(&mut settings);
            backlog_cache_bytes(&settings) / MIB
        };
        let hosts = [(512, 2), (2 << 10, 1), (24 << 10, 1), (64 << 10, 16)];
        assert_eq!(hosts.map(|(mib, shards)| cache_mib(mib, shards, Settings::new())), [0, 297, 6144, 1024]);
        assert_eq!(cache_mib(24 << 10, 1, Settings::from([(BACKLOG_CACHE.into(), "-1".into())])), 6144);
        assert_eq!(cache_mib(24 << 10, 1, settings(&[(BACKLOG_CACHE, 0)])), 0);
        assert_eq!(cache_mib(24 << 10, 1, settings(&[(TAIL_CACHE, 100)])), 0);
        assert_eq!(cache_mib(1024, 1, settings(&[(BACKLOG_CACHE, 400)])), 400, "the other parts make room");
        let warning = Plan::new(total(512), 1, &settings(&[(BACKLOG_CACHE, 400)])).unwrap().warning();
        assert!(warning.unwrap().contains("lower ringlog.cache.backlog.bytes"));
    }

    #[test]
    fn the_shards_make_room_for_tiered_storage_only_if_it_is_enabled() {
        let planned = |mut settings: Settings, is_enabled: bool| {
            settings.insert(REMOTE_ENABLED.into(), is_enabled.to_string());
            let plan = Plan::new(total(2 << 10), 1, &settings).unwrap();
            assert_eq!(plan.warning(), None);
            plan.apply(&mut settings);
            [remote_bytes(&settings) / MIB, plan.backlog_cache / MIB]
        };
        assert_eq!(planned(Settings::new(), true), [128, 92]);
        assert_eq!(planned(settings(&[(REMOTE_CACHE, 400)]), true), [400, 0]);
        assert_eq!(planned(settings(&[(REMOTE_CACHE, 400)]), false), [0, 297]);
    }

    #[test]
    fn each_shard_gets_read_buffers_if_the_total_allows() {
        let pools = |(mib, shards)| read_limits(&settings(&[(TOTAL, mib)]), shards).buffer_bytes / POOL_BYTES;
        assert_eq!([(512, 2), (24 << 10, 1), (16 << 10, 31), (256 << 10, 63)].map(pools), [1, 4, 8, 128]);
    }

    #[test]
    fn backlog_caches_shrink_when_the_host_runs_short_of_memory() {
        let allowed = |available_kib: u64| {
            let meminfo = format!("MemTotal:  1000 kB\nMemFree:  1 kB\nMemAvailable:  {available_kib} kB\n");
            HostMemory::parse(&meminfo).unwrap().cache_allowed(40 << 10, 2) >> 10
        };
        assert_eq!([0, 80, 100, 200, 300].map(allowed), [0, 30, 40, 40, 90]);
        assert_eq!(HostMemory::parse("MemTotal: 1000 kB\n"), None);
        assert!(HostMemory::read().first().is_some_and(|host| host.available <= host.ram));
    }

    #[test]
    fn explicit_settings_are_kept_and_the_others_make_room() {
        let set = settings(&[("ringlog.memory.bytes", 100), ("ringlog.request.max.bytes", 20)]);
        assert_eq!(total(512).shards_max(&set), 1);
        let (plan, mut applied) = (Plan::new(total(512), 1, &set).unwrap(), set.clone());
        plan.apply(&mut applied);
        assert_eq!(applied["ringlog.memory.bytes"], set["ringlog.memory.bytes"]);
        assert_eq!((plan.warning(), check_static_settings(&applied)), (None, Ok(())));
        let huge = Settings::from([("ringlog.budget.produce.bytes".to_owned(), i64::MAX.to_string())]);
        let warning = Plan::new(total(512), 2, &huge).unwrap().warning().unwrap();
        assert!(warning.contains("lower ringlog.memory.bytes and ringlog.budget.*"), "{warning}");
    }
}
