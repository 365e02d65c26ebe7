//! A limit on the rate at which a broker writes to its device: a cgroup of its own, with `blkio` (v1) or `io.max` (v2).

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::disk;

/// Dropping it moves the broker back and removes the cgroup.
pub struct Throttle {
    group: PathBuf,
    /// The cgroup that the broker came from.
    home: PathBuf,
    pid: u32,
}

impl Throttle {
    /// Limits a child of this process on each directory's device. The error says why the host does not permit it, and
    /// names no path.
    pub fn apply(pid: u32, dirs: &[PathBuf], bytes_per_s: u64) -> io::Result<Throttle> {
        let memberships = fs::read_to_string("/proc/self/cgroup")?;
        let path = |marker| memberships.lines().find_map(|line| Some(line.split_once(marker)?.1));
        let (home, parent, file, limit) = match (path(":blkio:"), path("0::")) {
            (Some(own), _) => {
                let home = PathBuf::from(format!("/sys/fs/cgroup/blkio{own}"));
                (home.clone(), home, "blkio.throttle.write_bps_device", bytes_per_s.to_string())
            }
            // In v2 a cgroup with processes cannot give controllers to its children, so the new one is a sibling.
            (None, Some(own)) => {
                let parent = own.rsplit_once('/').map_or("", |(parent, _)| parent);
                let [home, parent] = [own, parent].map(|path| PathBuf::from(format!("/sys/fs/cgroup{path}")));
                (home, parent, "io.max", format!("wbps={bytes_per_s}"))
            }
            (None, None) => return Err(io::Error::other("there is no I/O controller")),
        };
        let group = parent.join(format!("ringlog-bench-{pid}"));
        fs::create_dir(&group)?;
        let throttle = Throttle { group, home, pid };
        for dir in dirs {
            fs::write(throttle.group.join(file), format!("{} {limit}", whole_disk(dir)?))?;
        }
        fs::write(throttle.group.join("cgroup.procs"), pid.to_string())?;
        Ok(throttle)
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        // This fails if the broker has died, which also empties the cgroup.
        let _ = fs::write(self.home.join("cgroup.procs"), self.pid.to_string());
        if let Err(error) = fs::remove_dir(&self.group) {
            eprintln!("compare: cannot remove {}: {error}", self.group.display());
        }
    }
}

/// The `major:minor` of the disk under a directory. Limits cannot be set on a partition.
fn whole_disk(dir: &Path) -> io::Result<String> {
    let device = disk::device(dir)?;
    let number = if device.join("partition").exists() { "../dev" } else { "dev" };
    Ok(fs::read_to_string(device.join(number))?.trim().to_owned())
}
