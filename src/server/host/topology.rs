//! Which CPU each executor runs on. A *CPU* is a hardware thread, and with SMT a *core* has several.
//!
//! [`Topology::read`] reads sysfs. The other methods are pure.

use ringlog_storage::disk::RealDisk;
use ringlog_storage::layout::read_current;
use std::collections::BTreeSet;
use std::path::Path;

/// Executors are pinned from this many CPUs on.
pub const PINNED_CPUS_MIN: usize = 4;
/// From this many cores on, the default shard count leaves a whole one to the control executor.
const WHOLE_CORE_FROM: usize = 4;

/// Neighbours sort together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cpu {
    node: usize,
    /// The first CPU of its core.
    core: usize,
    id: usize,
}

/// The CPUs that a broker may use.
pub struct Topology {
    cpus: Vec<Cpu>,
    control: Cpu,
}

impl Cpu {
    /// Without sysfs, it is a core of its own on node 0.
    fn read(root: &Path, id: usize) -> Cpu {
        let dir = root.join(format!("sys/devices/system/cpu/cpu{id}"));
        let siblings = std::fs::read_to_string(dir.join("topology/thread_siblings_list")).unwrap_or_default();
        let core = siblings.trim().split([',', '-']).next().and_then(|first| first.parse().ok());
        let mut entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        let node = entries.find_map(|entry| entry.file_name().to_str()?.strip_prefix("node")?.parse().ok());
        Cpu { node: node.unwrap_or(0), core: core.unwrap_or(id), id }
    }
}

impl Topology {
    /// Reads the sysfs below `root`. The control executor runs on `control`, or else on the last of `cpus`.
    pub fn read(root: &Path, cpus: &[usize], control: Option<usize>) -> Topology {
        let control = Cpu::read(root, control.or(cpus.last().copied()).unwrap_or(0));
        Topology { cpus: cpus.iter().map(|id| Cpu::read(root, *id)).collect(), control }
    }

    pub fn control(&self) -> usize {
        self.control.id
    }

    fn free(&self) -> impl Iterator<Item = Cpu> {
        self.cpus.iter().copied().filter(|cpu| *cpu != self.control)
    }

    /// The default number of pinned shards, for data that had `stored` shards.
    ///
    /// Releases up to 0.3.0 also used the control executor's siblings. Their data keep that count.
    pub fn default_shards(&self, stored: Option<usize>) -> usize {
        let cores: BTreeSet<usize> = self.cpus.iter().map(|cpu| cpu.core).collect();
        let uses_siblings = cores.len() < WHOLE_CORE_FROM || stored == Some(self.free().count());
        self.free().filter(|cpu| uses_siblings || cpu.core != self.control.core).count()
    }

    /// The CPU of each shard. Shards take cores of their own first, then those cores' other CPUs, and the control
    /// executor's siblings last. The shards of a node have consecutive numbers.
    pub fn shards(&self, count: usize) -> Vec<usize> {
        let rank =
            |cpu: &Cpu| self.free().filter(|other| other.core == cpu.core && other.id < cpu.id).count();
        let mut best: Vec<Cpu> = self.free().collect();
        best.sort_by_cached_key(|cpu| (cpu.core == self.control.core, rank(cpu), *cpu));
        let mut chosen: Vec<Cpu> = best.into_iter().cycle().take(count).collect();
        chosen.sort();
        chosen.iter().map(|cpu| cpu.id).collect()
    }

    /// The CPUs for the workers of the shard on this one: those of its node. `None` if there is no other node.
    pub(crate) fn workers(&self, id: usize) -> Option<Vec<usize>> {
        let node = self.cpus.iter().find(|cpu| cpu.id == id)?.node;
        let local: Vec<usize> = self.cpus.iter().filter(|cpu| cpu.node == node).map(|cpu| cpu.id).collect();
        (local.len() < self.cpus.len()).then_some(local)
    }
}

/// The shard count that a data directory last ran with, if it can be read.
pub fn stored_shards(data_dir: &Path) -> Option<usize> {
    Some(read_current(&RealDisk::new(data_dir)).ok()??.shards as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The node and the siblings of a CPU.
    type Host = fn(usize) -> (usize, String);

    const ADJACENT_SIBLINGS: Host = |id| (0, format!("{}-{}\n", id & !1, id | 1));
    /// Six cores that alternate between two nodes.
    const TWO_NODES: Host = |id| (id % 2, format!("{},{}\n", id % 6, id % 6 + 6));

    fn read(host: Host, cpus: impl IntoIterator<Item = usize>, control: Option<usize>) -> Topology {
        let root = tempfile::tempdir().unwrap();
        for id in 0..12 {
            let (dir, (node, siblings)) =
                (root.path().join(format!("sys/devices/system/cpu/cpu{id}")), host(id));
            std::fs::create_dir_all(dir.join("topology")).unwrap();
            std::fs::create_dir(dir.join(format!("node{node}"))).unwrap();
            std::fs::write(dir.join("topology/thread_siblings_list"), siblings).unwrap();
        }
        Topology::read(root.path(), &Vec::from_iter(cpus), control)
    }

    fn by_default(topology: &Topology) -> (Vec<usize>, usize) {
        (topology.shards(topology.default_shards(None)), topology.control())
    }

    #[test]
    fn control_gets_a_whole_core_unless_cores_are_few() {
        assert_eq!(by_default(&read(ADJACENT_SIBLINGS, 0..8, None)), (vec![0, 1, 2, 3, 4, 5], 7));
        assert_eq!(by_default(&read(ADJACENT_SIBLINGS, 0..8, Some(2))), (vec![0, 1, 4, 5, 6, 7], 2));
        assert_eq!(by_default(&read(ADJACENT_SIBLINGS, 0..4, None)), (vec![0, 1, 2], 3));
    }

    #[test]
    fn shards_share_cores_only_if_they_must() {
        let topology = read(ADJACENT_SIBLINGS, 0..8, None);
        assert_eq!(topology.shards(3), [0, 2, 4]);
        assert_eq!(topology.shards(8), [0, 0, 1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn data_of_an_earlier_release_keep_their_default_count() {
        let topology = read(ADJACENT_SIBLINGS, 0..8, None);
        assert_eq!([7, 6, 3, 15].map(|stored| topology.default_shards(Some(stored))), [7, 6, 6, 6]);
    }

    #[test]
    fn neighbouring_shards_and_their_workers_share_a_node() {
        let topology = read(TWO_NODES, 0..12, None);
        assert_eq!(by_default(&topology), (vec![0, 6, 2, 8, 4, 10, 1, 7, 3, 9], 11));
        assert_eq!(topology.shards(3), [0, 2, 4]);
        assert_eq!(topology.workers(7), Some(vec![1, 3, 5, 7, 9, 11]));
    }

    #[test]
    fn only_the_cpus_of_a_cpuset_are_used() {
        let topology = read(TWO_NODES, [1, 2, 6, 8, 9], None);
        assert_eq!(by_default(&topology), (vec![6, 2, 8, 1], 9));
        assert_eq!(topology.workers(2), Some(vec![2, 6, 8]));
        assert_eq!(read(TWO_NODES, [0, 2, 4, 6], None).workers(2), None);
    }
}
