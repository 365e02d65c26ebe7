//! `ringlog tune` against a fake `/sys` and `/proc`. Every run passes `--root`: none may touch the real ones.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use ringlog_tests::cli::{Ran, run};
use serde_json::Value;
use tempfile::TempDir;

use crate::startup::Unprivileged;

const NVME: &str = "sys/devices/pci0000:00/0000:00:01.0";
const NIC: &str = "sys/devices/pci0000:00/0000:00:02.0";
const SATA: &str = "sys/devices/pci0000:00/0000:00:03.0";
const GOVERNOR: &str = "sys/devices/system/cpu/cpufreq/policy0/scaling_governor";
const HUGE_PAGES: &str = "sys/kernel/mm/transparent_hugepage/enabled";
const SWAPPINESS: &str = "proc/sys/vm/swappiness";
const SAVED: &str = "run/ringlog-tune/saved.json";

/// A fake host with four cores. `/data` is a partition of an NVMe disk, and `/` is on a rotational disk.
struct Host {
    root: TempDir,
}

impl Host {
    fn new() -> Host {
        let host = Host { root: tempfile::tempdir().unwrap() };
        host.put("sys/devices/system/cpu/online", "0-3");
        for core in 0..4 {
            let policy = format!("sys/devices/system/cpu/cpufreq/policy{core}");
            host.put(&format!("{policy}/scaling_governor"), "powersave");
            host.put(&format!("{policy}/scaling_available_governors"), "performance powersave");
        }
        host.put(HUGE_PAGES, "[always] madvise never");
        for (name, value) in [
            ("fs/file-max", "9223372036854775807"),
            ("fs/nr_open", "1048576"),
            ("net/core/somaxconn", "128"),
            ("net/ipv4/tcp_max_syn_backlog", "8192"),
            ("vm/max_map_count", "65530"),
            ("vm/swappiness", "60"),
        ] {
            host.put(&format!("proc/sys/{name}"), value);
        }
        host.put("proc/1/comm", "systemd");

        host.mount_data("259:1");
        host.disk(&format!("{NVME}/nvme/nvme0/nvme0n1"), "0");
        host.put(&format!("{NVME}/nvme/nvme0/nvme0n1/nvme0n1p1/partition"), "1");
        host.link("sys/dev/block/259:1", &format!("{NVME}/nvme/nvme0/nvme0n1/nvme0n1p1"));
        host.msi(NVME, &[30, 31]);
        host.chmod("proc/irq/31/smp_affinity_list", 0o444);

        host.disk(&format!("{SATA}/ata1/block/sda"), "1");
        host.link("sys/dev/block/8:0", &format!("{SATA}/ata1/block/sda"));
        host.put(&format!("{SATA}/irq"), "19");
        host.put("proc/irq/19/smp_affinity_list", "0-3");

        host.put(&format!("{NIC}/virtio0/net/eth0/operstate"), "up");
        host.put(&format!("{NIC}/local_cpulist"), "2-3");
        host.link("sys/class/net/eth0", &format!("{NIC}/virtio0/net/eth0"));
        host.msi(NIC, &[99, 100, 101]);
        host.put("sys/devices/virtual/net/lo/operstate", "unknown");
        host.link("sys/class/net/lo", "sys/devices/virtual/net/lo");
        host
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    fn put(&self, path: &str, value: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        fs::write(self.path(path), format!("{value}\n")).unwrap();
    }

    fn get(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap().trim().to_owned()
    }

    fn chmod(&self, path: &str, mode: u32) {
        fs::set_permissions(self.path(path), Permissions::from_mode(mode)).unwrap();
    }

    /// A relative link, as sysfs has them.
    fn link(&self, path: &str, target: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        symlink("../".repeat(path.matches('/').count()) + target, self.path(path)).unwrap();
    }

    fn mount_data(&self, device: &str) {
        fs::create_dir_all(self.path("data")).unwrap();
        let mounts = format!("1 0 8:0 / / rw - ext4 /dev/sda rw\n2 1 {device} / /data rw - xfs /dev/x rw");
        self.put("proc/self/mountinfo", &mounts);
    }

    fn disk(&self, dir: &str, rotational: &str) {
        self.put(&format!("{dir}/queue/scheduler"), "none [mq-deadline] kyber ");
        self.put(&format!("{dir}/queue/rotational"), rotational);
    }

    fn msi(&self, controller: &str, irqs: &[u32]) {
        for irq in irqs {
            self.put(&format!("{controller}/msi_irqs/{irq}"), "msix");
            self.put(&format!("proc/irq/{irq}/smp_affinity_list"), "0-3");
        }
    }

    /// Every file in `sys` and `proc`, with the selected value where it lists several.
    fn settings(&self) -> BTreeMap<PathBuf, String> {
        let mut found = BTreeMap::new();
        let mut dirs = vec![self.path("sys"), self.path("proc")];
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
                if entry.file_type().unwrap().is_dir() {
                    dirs.push(entry.path());
                } else if entry.file_type().unwrap().is_file() {
                    let text = fs::read_to_string(entry.path()).unwrap();
                    found.insert(
                        entry.path(),
                        text.split(['[', ']']).nth(1).unwrap_or(text.trim()).to_owned(),
                    );
                }
            }
        }
        found
    }

    fn tune_dir(&self, data_dir: &str, args: &[&str]) -> Ran {
        run(&[&["tune", "--root", self.root.path().to_str().unwrap(), "--data-dir", data_dir], args].concat())
    }

    fn tune(&self, args: &[&str]) -> Ran {
        self.tune_dir("/data/not/yet/created", args)
    }
}

/// The rows of one kind of setting, as `target: found -> wanted status`.
fn rows(report: &Value, setting: &str) -> Vec<String> {
    let all = report["settings"].as_array().unwrap();
    let row = |row: &Value| {
        let [target, found, wanted, status] =
            ["target", "found", "wanted", "status"].map(|key| row[key].as_str().unwrap_or("-"));
        format!("{target}: {found} -> {wanted} {status}")
    };
    all.iter().filter(|row| row["setting"] == setting).map(row).collect()
}

#[test]
fn the_plan_is_shown_and_nothing_is_written() {
    let host = Host::new();
    let before = host.settings();
    let plan = host.tune(&["--json"]).done().json();
    assert_eq!(rows(&plan, "cpu_governor")[3], "policy3: powersave -> performance pending");
    assert_eq!(rows(&plan, "io_scheduler"), ["nvme0n1: mq-deadline -> none pending"]);
    assert_eq!(rows(&plan, "huge_pages"), ["enabled: always -> madvise pending"]);
    assert_eq!(
        rows(&plan, "irq_affinity"),
        [
            "nvme0n1 irq 30: 0-3 -> 0 pending",
            "nvme0n1 irq 31: - -> - skipped",
            "eth0 irq 99: 0-3 -> 3 pending",
            "eth0 irq 100: 0-3 -> 2 pending",
            "eth0 irq 101: 0-3 -> 3 pending",
        ]
    );
    assert_eq!(
        rows(&plan, "sysctl"),
        [
            "fs.file-max: 9223372036854775807 -> 9223372036854775807 ok",
            "fs.nr_open: 1048576 -> 1048576 ok",
            "net.core.somaxconn: 128 -> 4096 pending",
            "net.ipv4.tcp_max_syn_backlog: 8192 -> 8192 ok",
            "vm.max_map_count: 65530 -> 65530 ok",
            "vm.swappiness: 60 -> 1 pending",
        ]
    );
    let text = host.tune(&[]).done().out;
    assert!(text.contains("(nvme0n1 irq 31): the kernel manages the affinity"), "{text}");
    assert!(text.contains("12 of 17 settings to change"), "{text}");
    assert_eq!(host.settings(), before);
    assert!(!host.path("run").exists());
}

#[test]
fn the_disks_of_all_data_directories_are_tuned_once() {
    let host = Host::new();
    let schedulers = || {
        rows(
            &host.tune(&["--data-dir", "/srv", "--data-dir", "/data/b", "--json"]).done().json(),
            "io_scheduler",
        )
    };
    assert_eq!(schedulers(), ["nvme0n1: mq-deadline -> none pending", "sda: - -> - skipped"]);
    fs::remove_file(host.path("sys/dev/block/8:0")).unwrap();
    assert_eq!(schedulers(), ["nvme0n1: mq-deadline -> none pending", "/srv: - -> - skipped"]);
}

#[test]
fn apply_writes_the_plan_and_undo_restores_everything() {
    let host = Host::new();
    let before = host.settings();
    let plan = host.tune(&["--json"]).done().json();
    assert_eq!(host.tune(&["--apply", "--json"]).done().json()["changed"], 12);
    let mut expected = before.clone();
    for row in plan["settings"].as_array().unwrap().iter().filter(|row| row["status"] == "pending") {
        let path = host.path(row["path"].as_str().unwrap().trim_start_matches('/'));
        expected.insert(path, row["wanted"].as_str().unwrap().to_owned());
    }
    assert_eq!(host.settings(), expected);
    assert!(host.tune(&[]).done().out.contains("Nothing to change."));

    assert!(host.tune(&["--undo"]).done().out.contains("Restored 12 of 12 settings."));
    assert_eq!(host.settings(), before);
    assert!(host.tune(&["--undo"]).done().out.contains("Nothing to undo"));
}

#[test]
fn a_second_apply_keeps_the_first_saved_values() {
    let host = Host::new();
    host.put(SWAPPINESS, "0");
    let _ = host.tune(&["--apply"]).done();
    host.put(GOVERNOR, "schedutil");
    host.put(SWAPPINESS, "30");
    assert_eq!(host.tune(&["--apply", "--json"]).done().json()["changed"], 2);
    let _ = host.tune(&["--undo"]).done();
    assert_eq!([GOVERNOR, SWAPPINESS, HUGE_PAGES].map(|path| host.get(path)), ["powersave", "30", "always"]);
}

#[test]
fn nothing_is_changed_unless_the_previous_values_are_safe() {
    let host = Host::new();
    let before = host.settings();
    fs::create_dir_all(host.path("run/ringlog-tune/saved.tmp")).unwrap();
    assert!(host.tune(&["--apply"]).failed().contains("cannot write"));
    fs::remove_dir(host.path("run/ringlog-tune/saved.tmp")).unwrap();
    host.put(SAVED, "[{");
    for mode in ["--apply", "--undo"] {
        assert!(host.tune(&[mode]).failed().contains("cannot read the saved values"));
    }
    assert_eq!((host.settings(), host.get(SAVED)), (before, "[{".to_owned()));
}

#[test]
fn a_failed_undo_can_be_repeated_and_never_writes_outside_the_root() {
    let host = Host::new();
    let _ = host.tune(&["--apply"]).done();
    let outside = tempfile::NamedTempFile::new().unwrap();
    fs::remove_file(host.path(SWAPPINESS)).unwrap();
    symlink(outside.path(), host.path(SWAPPINESS)).unwrap();
    fs::remove_dir_all(host.path("proc/irq/99")).unwrap();

    let ran = host.tune(&["--undo"]);
    assert!(ran.failed().starts_with("1 of 12 settings could not be written"));
    assert!(ran.out.contains("failed sysctl (vm.swappiness): the path leads out of --root"), "{}", ran.out);
    assert!(ran.out.contains("(eth0 irq 99): the device no longer exists"), "{}", ran.out);
    assert_eq!(fs::read(outside.path()).unwrap(), b"");
    assert_eq!(host.get(GOVERNOR), "powersave");

    fs::remove_file(host.path(SWAPPINESS)).unwrap();
    host.put(SWAPPINESS, "1");
    assert!(host.tune(&["--undo"]).done().out.contains("Restored 1 of 1 settings."));
    assert_eq!(host.get(SWAPPINESS), "60");
}

#[test]
fn a_normal_user_sees_the_plan_and_is_told_to_use_sudo() {
    const NOBODY: u32 = 65_534;
    let (host, copy) = (Host::new(), Unprivileged::new());
    let before = host.settings();
    fs::create_dir(host.path("run")).unwrap();
    assert!(Command::new("chmod").args(["-R", "a+rX"]).arg(host.root.path()).status().unwrap().success());
    host.chmod("run", 0o555);
    let tune = |mode: &str| {
        let mut command = Command::new(copy.binary());
        if ringlog_platform::owner::user() == 0 {
            command.uid(NOBODY).gid(NOBODY);
        }
        command.args(["tune", mode, "--data-dir", "/data", "--root"]).arg(host.root.path()).output().unwrap()
    };
    assert_eq!(serde_json::from_slice::<Value>(&tune("--json").stdout).unwrap()["pending"], 12);
    for mode in ["--apply", "--undo"] {
        let output = tune(mode);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("run the command with sudo"), "{output:?}");
    }
    assert_eq!(host.settings(), before);
}

#[test]
fn what_a_small_virtual_machine_lacks_is_skipped_with_a_reason() {
    let host = Host::new();
    fs::remove_dir_all(host.path("sys/devices/system/cpu/cpufreq")).unwrap();
    host.put("sys/devices/system/cpu/online", "0-1");
    host.put(HUGE_PAGES, "always madvise [never]");
    host.mount_data("0:42");
    let text = host.tune(&["--apply"]).done().out;
    for reason in ["no cpufreq driver", "found no block device", "fewer than 4 cores", "Changed 2 of"] {
        assert!(text.contains(reason), "{reason}: {text}");
    }
    assert_eq!(host.get(HUGE_PAGES), "always madvise [never]");
}

#[test]
fn interrupts_are_left_to_a_running_irqbalance() {
    let host = Host::new();
    host.put("proc/712/comm", "irqbalance");
    let text = host.tune(&["--apply"]).done().out;
    assert!(text.contains("systemctl disable --now irqbalance"), "{text}");
    assert_eq!(
        ["proc/irq/99/smp_affinity_list", GOVERNOR].map(|path| host.get(path)),
        ["0-3", "performance"]
    );
}

#[test]
fn interrupts_avoid_the_executors_if_there_are_enough_other_cores() {
    let host = Host::new();
    for cpu in 0..64 {
        let siblings = format!("{}-{}", cpu & !1, cpu | 1);
        host.put(&format!("sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list"), &siblings);
    }
    let affinities = |online: &str, args: &[&str]| {
        host.put("sys/devices/system/cpu/online", online);
        let _ = host.tune(&[&["--apply"], args].concat()).done();
        [30, 99, 100].map(|irq| host.get(&format!("proc/irq/{irq}/smp_affinity_list")))
    };
    assert_eq!(affinities("0-7", &[]), ["6"; 3], "the control executor's sibling");
    assert_eq!(affinities("0-63", &[]), ["0", "3", "2"], "one core is too few");
    assert_eq!(affinities("0-63", &["--cores", "3-63"]), ["0", "2", "2"]);
    assert!(host.tune(&["--cores", "64"]).misused().contains("--cores: core 64"));
}

#[test]
fn irq_cores_chooses_the_cores() {
    let host = Host::new();
    assert!(host.tune(&["--apply", "--irq-cores", "3-4"]).misused().contains("core 4"));
    let _ = host.tune(&["--apply", "--irq-cores", "0,1"]).done();
    let affinities = [30, 31, 99, 100, 101].map(|irq| host.get(&format!("proc/irq/{irq}/smp_affinity_list")));
    assert_eq!(affinities, ["0", "0-3", "1", "0", "1"]);
}

#[test]
fn the_disks_are_found_through_links_and_logical_volumes() {
    let host = Host::new();
    let volume = "sys/devices/virtual/block/dm-0";
    host.link(&format!("{volume}/slaves/nvme0n1p1"), &format!("{NVME}/nvme/nvme0/nvme0n1/nvme0n1p1"));
    host.link(&format!("{volume}/slaves/sda"), &format!("{SATA}/ata1/block/sda"));
    host.link("sys/dev/block/253:0", volume);
    host.mount_data("253:0");
    host.link("var/lib/ringlog", "data");

    let plan = host.tune_dir("/var/lib/ringlog", &["--json"]).done().json();
    assert_eq!(rows(&plan, "io_scheduler"), ["nvme0n1: mq-deadline -> none pending", "sda: - -> - skipped"]);
    assert_eq!(rows(&plan, "irq_affinity")[2], "sda irq 19: 0-3 -> 1 pending");
    let plan = host.tune_dir("/database", &["--json"]).done().json();
    assert_eq!(rows(&plan, "io_scheduler"), ["sda: - -> - skipped"]);
}

#[test]
fn a_root_without_sys_is_refused() {
    let empty = tempfile::tempdir().unwrap();
    let ran = run(&["tune", "--apply", "--root", empty.path().to_str().unwrap()]);
    assert!(ran.failed().contains("has no sys and proc directories"));
    assert!(!empty.path().join("run").exists());
}
