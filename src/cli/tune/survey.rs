//! Collects the settings and devices of a host for the plan.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::plan::{Device, Disk, Governor, Host, Irq, SYSCTLS, Setting};
use super::tree::Tree;
use ringlog_client::units;
use ringlog_server::host::topology::{Topology, stored_shards};

const CPUFREQ: &str = "/sys/devices/system/cpu/cpufreq";

pub(super) fn host(tree: &Tree, data_dirs: &[PathBuf], broker_cores: Option<&[u32]>) -> Host {
    let cores = core_list(tree, "/sys/devices/system/cpu/online");
    let disks: BTreeSet<PathBuf> = data_dirs.iter().flat_map(|dir| disks_of(tree, dir)).collect();
    let diskless = data_dirs.iter().filter(|dir| disks_of(tree, dir).is_empty());
    let devices = disks.iter().cloned().chain(network_interfaces(tree));
    let sysctl = |name: &str| setting(tree, format!("/proc/sys/{}", name.replace('.', "/")));
    Host {
        executor_cores: executor_cores(tree, broker_cores.unwrap_or(&cores), data_dirs),
        cores,
        governors: governors(tree),
        disks: disks.iter().map(|dir| disk(tree, dir)).collect(),
        diskless_dirs: diskless.cloned().collect(),
        devices: devices.filter_map(|dir| device(tree, &dir)).collect(),
        irqbalance_runs: is_running(tree, "irqbalance"),
        huge_pages: setting(tree, "/sys/kernel/mm/transparent_hugepage/enabled"),
        sysctls: SYSCTLS.iter().filter_map(|(name, _)| Some((*name, sysctl(name)?))).collect(),
    }
}

fn executor_cores(tree: &Tree, broker_cores: &[u32], data_dirs: &[PathBuf]) -> Vec<u32> {
    let cpus: Vec<usize> = broker_cores.iter().map(|core| *core as usize).collect();
    let topology = Topology::read(&tree.locate("/"), &cpus, None);
    let dir = data_dirs.first().and_then(|dir| std::path::absolute(dir).ok());
    let stored = dir.and_then(|dir| stored_shards(&tree.locate(dir)));
    let shards = topology.shards(topology.default_shards(stored));
    shards.into_iter().chain([topology.control()]).map(|cpu| cpu as u32).collect()
}

fn setting(tree: &Tree, path: impl Into<PathBuf>) -> Option<Setting> {
    let path = path.into();
    Some(Setting { value: tree.read_setting(&path).ok()?, path })
}

fn core_list(tree: &Tree, path: impl AsRef<Path>) -> Vec<u32> {
    tree.read(path).and_then(|text| units::core_list(&text).ok()).map(|list| list.0).unwrap_or_default()
}

pub(super) fn name_of(dir: &Path) -> String {
    dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// The policy of an offline core cannot be read, and is left out.
fn governors(tree: &Tree) -> Vec<Governor> {
    let governor = |policy: String| {
        let dir = Path::new(CPUFREQ).join(&policy);
        let available = tree.read(dir.join("scaling_available_governors")).unwrap_or_default();
        let available = available.split_whitespace().map(str::to_owned).collect();
        Some(Governor { policy, available, setting: setting(tree, dir.join("scaling_governor"))? })
    };
    tree.list(CPUFREQ).into_iter().filter_map(governor).collect()
}

/// The sysfs directories of the disks that hold `data_dir`, below any partitions, LVM and RAID.
pub(super) fn disks_of(tree: &Tree, data_dir: &Path) -> BTreeSet<PathBuf> {
    let mut disks = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let top = device_number(tree, data_dir).map(|number| Path::new("/sys/dev/block").join(number));
    let mut queue: Vec<PathBuf> = top.into_iter().collect();
    while let Some(link) = queue.pop() {
        let Ok(mut dir) = tree.resolve(link) else { continue };
        if tree.read(dir.join("partition")).is_some() {
            dir.pop();
        }
        if !seen.insert(dir.clone()) {
            continue;
        }
        let members = tree.list(dir.join("slaves"));
        queue.extend(members.iter().map(|member| dir.join("slaves").join(member)));
        if members.is_empty() {
            disks.insert(dir);
        }
    }
    disks
}

/// `MAJOR:MINOR` of the file system that holds `data_dir`, or would hold it once it is created.
fn device_number(tree: &Tree, data_dir: &Path) -> Option<String> {
    let absolute = std::path::absolute(data_dir).ok()?;
    let existing = absolute.ancestors().find_map(|dir| tree.resolve(dir).ok())?;
    let mountinfo = tree.read("/proc/self/mountinfo")?;
    let mounts = mountinfo.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        let (number, mount_point) = (fields.nth(2)?, fields.nth(1)?.replace("\\040", " "));
        existing.starts_with(&mount_point).then_some((mount_point.len(), number))
    });
    // Of several mounts on one directory the last is on top, and `max_by_key` returns the last.
    mounts.max_by_key(|(length, _)| *length).map(|(_, number)| number.to_owned())
}

fn disk(tree: &Tree, dir: &Path) -> Disk {
    Disk {
        name: name_of(dir),
        is_rotational: tree.read(dir.join("queue/rotational")).as_deref() == Some("1"),
        scheduler: setting(tree, dir.join("queue/scheduler")),
    }
}

/// The sysfs directories of the network interfaces that are not down.
fn network_interfaces(tree: &Tree) -> Vec<PathBuf> {
    let names = tree.list("/sys/class/net");
    let dirs = names.iter().filter_map(|name| tree.resolve(format!("/sys/class/net/{name}")).ok());
    dirs.filter(|dir| tree.read(dir.join("operstate")).as_deref() != Some("down")).collect()
}

/// The interrupts of a disk or network interface: those of its controller, the nearest ancestor in sysfs that has any.
/// Virtual devices have none.
fn device(tree: &Tree, dir: &Path) -> Option<Device> {
    let (controller, numbers) = dir.ancestors().find_map(|ancestor| {
        let msi = tree.list(ancestor.join("msi_irqs"));
        let numbers = if msi.is_empty() { vec![tree.read(ancestor.join("irq"))?] } else { msi };
        Some((ancestor, numbers))
    })?;
    let irq = |number: &String| {
        // 0 stands for no interrupt. A vector that the driver does not use has no entry in /proc.
        let number = number.parse::<u32>().ok().filter(|number| *number != 0)?;
        let affinity = setting(tree, format!("/proc/irq/{number}/smp_affinity_list"))?;
        Some(Irq { number, is_managed: tree.is_read_only(&affinity.path), affinity })
    };
    Some(Device {
        name: name_of(dir),
        local_cores: core_list(tree, controller.join("local_cpulist")),
        irqs: numbers.iter().filter_map(irq).collect(),
    })
}

fn is_running(tree: &Tree, program: &str) -> bool {
    let mut pids = tree.list("/proc").into_iter().filter(|name| name.parse::<u32>().is_ok());
    pids.any(|pid| tree.read(format!("/proc/{pid}/comm")).as_deref() == Some(program))
}
