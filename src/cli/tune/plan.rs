//! Decides which settings to change on a surveyed host. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use ringlog_server::host::topology::PINNED_CPUS_MIN;
use serde::{Deserialize, Serialize};

/// A limit that is already better than its bound stays.
pub(super) const SYSCTLS: [(&str, Bound); 6] = [
    // Both must admit LimitNOFILE= of the systemd unit.
    ("fs.file-max", Bound::AtLeast(1_048_576)),
    ("fs.nr_open", Bound::AtLeast(1_048_576)),
    // The backlog that the listeners request, for when all clients reconnect at once.
    ("net.core.somaxconn", Bound::AtLeast(4_096)),
    ("net.ipv4.tcp_max_syn_backlog", Bound::AtLeast(4_096)),
    // The kernel's default, which `ringlog doctor` expects.
    ("vm.max_map_count", Bound::AtLeast(65_530)),
    // A page fault on a shard's thread stalls all its partitions.
    ("vm.swappiness", Bound::AtMost(1)),
];

/// A core handles the interrupts for at most this many cores, so that it does not limit the network.
const CORES_PER_IRQ_CORE: usize = 16;
const MANAGED: &str = "the kernel manages the affinity and allows no change; nothing to do";

#[derive(Clone, Copy)]
pub(super) enum Bound {
    AtLeast(u64),
    AtMost(u64),
}

/// What the plan needs to know of a host.
pub(super) struct Host {
    /// The online cores.
    pub cores: Vec<u32>,
    /// Those of the shards and the control executor.
    pub executor_cores: Vec<u32>,
    pub governors: Vec<Governor>,
    /// The disks that hold the data directories.
    pub disks: Vec<Disk>,
    /// The data directories for which no disk was found.
    pub diskless_dirs: Vec<PathBuf>,
    /// Those disks and the network interfaces.
    pub devices: Vec<Device>,
    pub irqbalance_runs: bool,
    pub huge_pages: Option<Setting>,
    /// Those of [`SYSCTLS`] that exist.
    pub sysctls: BTreeMap<&'static str, Setting>,
}

/// A file in `/sys` or `/proc` and its current value.
pub(super) struct Setting {
    pub path: PathBuf,
    pub value: String,
}

pub(super) struct Governor {
    pub policy: String,
    pub available: Vec<String>,
    pub setting: Setting,
}

pub(super) struct Disk {
    pub name: String,
    pub is_rotational: bool,
    pub scheduler: Option<Setting>,
}

pub(super) struct Device {
    pub name: String,
    /// The cores of its NUMA node; empty if unknown.
    pub local_cores: Vec<u32>,
    pub irqs: Vec<Irq>,
}

pub(super) struct Irq {
    pub number: u32,
    /// Newer kernels show this in the file's mode. Older ones only refuse the write.
    pub is_managed: bool,
    pub affinity: Setting,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Tuner {
    CpuGovernor,
    IoScheduler,
    IrqAffinity,
    HugePages,
    Sysctl,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// It already has the wanted value.
    Ok,
    /// It is to be written.
    Pending,
    Changed,
    /// It does not apply to this host.
    Skipped,
    Failed,
}

/// One row of the plan.
pub(super) struct Item {
    pub tuner: Tuner,
    /// The core, disk, interrupt or sysctl concerned.
    pub target: String,
    pub change: Option<Change>,
    pub status: Status,
    /// Why it was skipped or failed.
    pub reason: Option<String>,
}

pub(super) struct Change {
    pub path: PathBuf,
    pub found: String,
    pub wanted: String,
}

/// The value of a setting before the first `--apply` that changed it.
#[derive(Serialize, Deserialize)]
pub(super) struct Previous {
    pub tuner: Tuner,
    pub target: String,
    pub path: PathBuf,
    pub value: String,
}

impl Item {
    fn set(tuner: Tuner, target: &str, setting: &Setting, wanted: &str) -> Item {
        let status = if setting.value == wanted { Status::Ok } else { Status::Pending };
        let change =
            Change { path: setting.path.clone(), found: setting.value.clone(), wanted: wanted.to_owned() };
        Item { tuner, target: target.to_owned(), change: Some(change), status, reason: None }
    }

    fn skip(tuner: Tuner, target: &str, reason: &str) -> Item {
        let reason = Some(reason.to_owned());
        Item { tuner, target: target.to_owned(), change: None, status: Status::Skipped, reason }
    }

    /// Sets the status from the result of writing the wanted value.
    pub(super) fn record_write(&mut self, written: io::Result<()>) {
        let Err(error) = written else {
            self.status = Status::Changed;
            return;
        };
        let (status, reason) = match error.raw_os_error() {
            // Which of the two a managed interrupt returns depends on the kernel's version.
            Some(libc::EIO | libc::EPERM) if self.tuner == Tuner::IrqAffinity => {
                (Status::Skipped, MANAGED.to_owned())
            }
            Some(libc::EACCES | libc::EPERM | libc::EROFS) => {
                (Status::Failed, format!("{error}: run as root on the host, not in a container"))
            }
            _ => (Status::Failed, error.to_string()),
        };
        (self.status, self.reason) = (status, Some(reason));
    }
}

pub(super) fn count(items: &[Item], status: Status) -> usize {
    items.iter().filter(|item| item.status == status).count()
}

/// The plan of `--apply`. `irq_cores` is not empty, and overrides the cores that handle interrupts.
pub(super) fn plan(host: &Host, irq_cores: Option<&[u32]>) -> Vec<Item> {
    let mut items = governors(&host.governors);
    items.extend(schedulers(&host.disks, &host.diskless_dirs));
    items.extend(interrupts(host, irq_cores));
    items.push(huge_pages(host.huge_pages.as_ref()));
    items.extend(SYSCTLS.iter().map(|(name, bound)| sysctl(name, *bound, host.sysctls.get(name))));
    items
}

/// One row of the plan of `--undo`. `current` is `None` if the setting's file is gone.
pub(super) fn restore(previous: &Previous, current: Option<String>) -> Item {
    let Previous { tuner, target, path, value } = previous;
    match current {
        Some(current) => Item::set(*tuner, target, &Setting { path: path.clone(), value: current }, value),
        None => Item::skip(*tuner, target, "the device no longer exists"),
    }
}

fn governors(governors: &[Governor]) -> Vec<Item> {
    const WANTED: &str = "performance";
    if governors.is_empty() {
        let reason = "no cpufreq driver: the hypervisor or the firmware controls the CPU frequency";
        return vec![Item::skip(Tuner::CpuGovernor, "all", reason)];
    }
    let item = |governor: &Governor| {
        if governor.available.iter().any(|name| name == WANTED) {
            Item::set(Tuner::CpuGovernor, &governor.policy, &governor.setting, WANTED)
        } else {
            let reason = "the performance governor is not available: try `modprobe cpufreq_performance`";
            Item::skip(Tuner::CpuGovernor, &governor.policy, reason)
        }
    };
    governors.iter().map(item).collect()
}

fn schedulers(disks: &[Disk], diskless_dirs: &[PathBuf]) -> Vec<Item> {
    let reason = "found no block device for the data directory: point --data-dir at ext4 or XFS";
    if disks.is_empty() {
        return vec![Item::skip(Tuner::IoScheduler, "all", reason)];
    }
    let item = |disk: &Disk| match &disk.scheduler {
        None => Item::skip(Tuner::IoScheduler, &disk.name, "the device has no I/O scheduler"),
        Some(_) if disk.is_rotational => {
            Item::skip(Tuner::IoScheduler, &disk.name, "a rotational disk keeps its scheduler")
        }
        Some(scheduler) => Item::set(Tuner::IoScheduler, &disk.name, scheduler, "none"),
    };
    let skip = |dir: &PathBuf| Item::skip(Tuner::IoScheduler, &dir.display().to_string(), reason);
    disks.iter().map(item).chain(diskless_dirs.iter().map(skip)).collect()
}

/// Pins each interrupt to one core, round-robin, so that no shard handles all of them.
fn interrupts(host: &Host, irq_cores: Option<&[u32]>) -> Vec<Item> {
    let skip_all = |reason| vec![Item::skip(Tuner::IrqAffinity, "all", reason)];
    if irq_cores.is_none() && host.cores.len() < PINNED_CPUS_MIN {
        return skip_all(
            "fewer than 4 cores: the broker pins no threads, so interrupts are not pinned either",
        );
    }
    if host.irqbalance_runs {
        return skip_all(
            "irqbalance is running and would overwrite the affinities: run `systemctl disable --now irqbalance` first",
        );
    }
    let mut items = Vec::new();
    // Several disks can share a controller, and several devices a legacy interrupt.
    let mut seen = BTreeSet::new();
    let mut pinned = 0;
    for device in &host.devices {
        let cores = irq_cores.map_or_else(|| default_irq_cores(host, device), <[u32]>::to_vec);
        for irq in device.irqs.iter().filter(|irq| seen.insert(irq.number)) {
            let target = format!("{} irq {}", device.name, irq.number);
            if irq.is_managed {
                items.push(Item::skip(Tuner::IrqAffinity, &target, MANAGED));
            } else {
                let core = cores[pinned % cores.len()].to_string();
                items.push(Item::set(Tuner::IrqAffinity, &target, &irq.affinity, &core));
                pinned += 1;
            }
        }
    }
    if items.is_empty() { skip_all("found no interrupts of the disks or network interfaces") } else { items }
}

/// The cores without an executor if there are enough, preferably on the device's NUMA node. Otherwise all of that node.
fn default_irq_cores(host: &Host, device: &Device) -> Vec<u32> {
    let local: Vec<u32> =
        device.local_cores.iter().copied().filter(|core| host.cores.contains(core)).collect();
    let local = if local.is_empty() { &host.cores } else { &local };
    let enough_free = |cores: &[u32]| {
        let free: Vec<u32> =
            cores.iter().copied().filter(|core| !host.executor_cores.contains(core)).collect();
        (free.len() * CORES_PER_IRQ_CORE >= cores.len()).then_some(free)
    };
    enough_free(local).or_else(|| enough_free(&host.cores)).unwrap_or_else(|| local.clone())
}

/// With `always`, any page fault can wait for memory compaction. `never` avoids that too, and stays.
fn huge_pages(enabled: Option<&Setting>) -> Item {
    let Some(enabled) = enabled else {
        return Item::skip(Tuner::HugePages, "enabled", "this kernel has no transparent huge pages");
    };
    let wanted = if enabled.value == "never" { "never" } else { "madvise" };
    Item::set(Tuner::HugePages, "enabled", enabled, wanted)
}

fn sysctl(name: &str, bound: Bound, setting: Option<&Setting>) -> Item {
    let Some((setting, Ok(value))) = setting.map(|setting| (setting, setting.value.parse::<u64>())) else {
        return Item::skip(Tuner::Sysctl, name, "the sysctl cannot be read");
    };
    let wanted = match bound {
        Bound::AtLeast(min) => value.max(min),
        Bound::AtMost(max) => value.min(max),
    };
    Item::set(Tuner::Sysctl, name, setting, &wanted.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No file in a fake tree can return these errors, so `tests/it/tune.rs` does not cover them.
    #[test]
    fn a_refused_write_is_a_failure_unless_the_interrupt_is_managed() {
        for (tuner, errno, status, reason) in [
            (Tuner::IrqAffinity, libc::EIO, Status::Skipped, "the kernel manages"),
            (Tuner::IrqAffinity, libc::EPERM, Status::Skipped, "the kernel manages"),
            (Tuner::IrqAffinity, libc::EROFS, Status::Failed, "not in a container"),
            (Tuner::Sysctl, libc::EPERM, Status::Failed, "run as root"),
            (Tuner::IoScheduler, libc::EIO, Status::Failed, "os error 5"),
        ] {
            let mut item = Item::set(tuner, "x", &Setting { path: "/sys/x".into(), value: "0".into() }, "1");
            item.record_write(Err(io::Error::from_raw_os_error(errno)));
            assert_eq!(item.status, status, "{tuner:?} {errno}");
            assert!(item.reason.unwrap().contains(reason), "{tuner:?} {errno}");
        }
    }
}
