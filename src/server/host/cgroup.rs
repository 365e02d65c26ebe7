//! The limits of this process's control group and of the groups above it, in cgroup v1 and v2.

use std::path::{Path, PathBuf};

/// The directories of the groups that can limit one controller for this process, innermost first.
pub(super) struct Groups(Vec<PathBuf>);

impl Groups {
    /// Finds the groups for a controller, such as `memory`. There are none without `/proc` or a mounted hierarchy.
    pub(super) fn of(controller: &str) -> Groups {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        Groups::find(controller, &read("/proc/self/cgroup"), &read("/proc/self/mountinfo"))
    }

    fn find(controller: &str, memberships: &str, mounts: &str) -> Groups {
        let has_controller = |list: &str| list.split(',').any(|name| name == controller);
        // Each line is `id:controllers:path`. The line of v2 lists no controllers.
        let group = |is_v2: bool| {
            let lines = memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
            let mut ours =
                lines.filter(|(list, _)| if is_v2 { list.is_empty() } else { has_controller(list) });
            ours.next().map(|(_, path)| Path::new(path))
        };
        let directories = |mount: &str| {
            let (place, kind) = mount.split_once(" - ")?;
            let mut place = place.split(' ').skip(3).map(|path| path.replace("\\040", " "));
            let (root, mount_point) = (place.next()?, PathBuf::from(place.next()?));
            let group = match kind.split(' ').collect::<Vec<_>>()[..] {
                ["cgroup2", ..] => group(true)?,
                ["cgroup", _, options] if has_controller(options) => group(false)?,
                _ => return None,
            };
            // A container may have only its own part of the hierarchy mounted.
            let below = group.strip_prefix(root).ok()?;
            Some(below.ancestors().map(|path| mount_point.join(path)).collect::<Vec<_>>())
        };
        Groups(mounts.lines().filter_map(directories).flatten().collect())
    }

    /// The lowest memory limit in bytes. Cgroup v1 reports "no limit" as a very large number.
    pub(super) fn memory_limit(&self) -> Option<u64> {
        let limits = |dir: &PathBuf| {
            // In v1 this includes the limits of ancestors that are not visible in a container.
            let stat = std::fs::read_to_string(dir.join("memory.stat")).unwrap_or_default();
            let v1 =
                stat.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok());
            // Above `memory.high` the kernel throttles the process until it is unusable.
            [v1, number(dir, "memory.limit_in_bytes"), number(dir, "memory.max"), number(dir, "memory.high")]
        };
        self.0.iter().flat_map(limits).flatten().min()
    }

    /// For each group with a memory limit: that limit, and the bytes in use apart from the page cache.
    pub(super) fn memory_use(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().filter_map(|dir| {
            let limits = ["memory.limit_in_bytes", "memory.max", "memory.high"];
            let limit = limits.into_iter().filter_map(|name| number(dir, name)).min()?;
            let v2 = number(dir, "memory.current").map(|used| (used, ""));
            let (used, prefix) = v2.or_else(|| Some((number(dir, "memory.usage_in_bytes")?, "total_")))?;
            let stat = std::fs::read_to_string(dir.join("memory.stat")).ok()?;
            let cached =
                stat.lines().filter_map(|line| match line.strip_prefix(prefix)?.split_once(' ')? {
                    ("active_file" | "inactive_file", bytes) => bytes.parse::<u64>().ok(),
                    _ => None,
                });
            Some((limit, used.saturating_sub(cached.sum())))
        })
    }

    /// The task limit that leaves the least room, and how many tasks count against it now.
    pub(super) fn task_limit(&self) -> Option<(u64, u64)> {
        let of = |dir: &PathBuf| Some((number(dir, "pids.max")?, number(dir, "pids.current")?));
        self.0.iter().filter_map(of).min_by_key(|(limit, used)| limit.saturating_sub(*used))
    }
}

/// The number in a file. None if the file is absent or says `max`.
fn number(dir: &Path, name: &str) -> Option<u64> {
    std::fs::read_to_string(dir.join(name)).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        }
        dir
    }

    #[test]
    fn the_lowest_v2_limit_of_the_group_and_its_ancestors_counts() {
        let dir = tree(&[
            ("pod/memory.max", "3000"),
            ("pod/memory.current", "2500"),
            ("pod/memory.stat", "anon 2000\nactive_file 100\ninactive_file 400"),
            ("pod/pids.max", "100"),
            ("pod/pids.current", "90"),
            ("pod/app/memory.max", "max"),
            ("pod/app/pids.max", "50"),
            ("pod/app/pids.current", "5"),
            ("pod/throttled/memory.high", "2000"),
            ("other/memory.max", "1"),
        ]);
        let mounts = format!("30 1 0:26 / {} rw shared:4 - cgroup2 cgroup2 rw", dir.path().display());
        let of = |group: &str| Groups::find("memory", &format!("0::{group}\n"), &mounts);
        assert_eq!(of("/pod/app").memory_limit(), Some(3000));
        assert_eq!(of("/pod/app").memory_use().collect::<Vec<_>>(), [(3000, 2000)]);
        assert_eq!(of("/pod/throttled").memory_limit(), Some(2000));
        assert_eq!(of("/pod/app").task_limit(), Some((100, 90)));
        assert_eq!((of("/").memory_limit(), of("/").task_limit()), (None, None));
    }

    #[test]
    fn a_v1_container_sees_its_group_at_the_mount_point() {
        let dir = tree(&[
            ("memory/memory.limit_in_bytes", "9223372036854771712"),
            ("memory/memory.stat", "rss 5\nhierarchical_memory_limit 4096\nhierarchical_memsw_limit 1"),
            ("cpu/memory.limit_in_bytes", "1"),
        ]);
        let mounts = format!(
            "31 1 0:27 /docker/c1 {0}/cpu ro - cgroup cgroup rw,cpu,cpuacct\n\
             32 1 0:28 /docker/c1 {0}/memory ro master:9 - cgroup cgroup rw,memory",
            dir.path().display()
        );
        let groups = Groups::find("memory", "5:cpu,cpuacct:/docker/c1\n4:memory:/docker/c1\n0::/\n", &mounts);
        assert_eq!(groups.memory_limit(), Some(4096));
        assert_eq!(Groups::find("memory", "", "").memory_limit(), None);
    }
}
