//! How deep the queues of a shard's io_uring rings are.
//!
//! glommio tells neither that nor which rings are its own. The kernel lists in `/proc/self/fdinfo` what memory is registered with
//! each ring: those with this executor's are found once, and the page with their heads and tails is mapped a second time. The
//! same file has these too, but with a line for each socket that is waited for: reading it would stall a shard with many.

use crate::host::{self, RingLayout};
use crate::runtime::reactor;
use memmap2::{MmapOptions, MmapRaw};
use serde::{Deserialize, Serialize};
use std::fs;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicU32, Ordering};

/// What is mapped of a ring: its heads and tails come first.
const HEAD_BYTES: usize = 4096;

/// The operations in an executor's io_uring rings: commits, socket polls and timers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingDepths {
    /// Submitted, and not completed.
    pub in_kernel: u32,
    /// Completed, and not yet reaped by the executor.
    pub completed: u32,
}

/// The rings of one executor.
pub struct Rings {
    layout: RingLayout,
    heads: Vec<MmapRaw>,
}

impl Rings {
    /// Those of the calling executor. None without `/proc`, or where the limit of locked memory let it register none.
    pub fn find() -> Option<Rings> {
        if super::portable::is_current() {
            return None;
        }
        let layout = host::ring_layout().ok()?;
        let buffer = glommio::allocate_dma_buffer(HEAD_BYTES);
        let own = buffer.as_bytes().as_ptr().addr();
        let map = |file: fs::DirEntry| {
            let fd: RawFd = file.file_name().to_str()?.parse().ok()?;
            if fs::read_link(file.path()).ok()?.as_os_str() != "anon_inode:[io_uring]" {
                return None;
            }
            let info = fs::read_to_string(format!("/proc/self/fdinfo/{fd}")).ok()?;
            registers(&info, own).then(|| MmapOptions::new().len(HEAD_BYTES).map_raw_read_only(fd).ok())?
        };
        let heads: Vec<MmapRaw> = fs::read_dir("/proc/self/fd").ok()?.flatten().filter_map(map).collect();
        (!heads.is_empty()).then_some(Rings { layout, heads })
    }

    /// The sum over glommio's rings and the shard's own. Each operation has exactly one completion.
    pub fn depths(&self) -> RingDepths {
        let (in_kernel, completed) = reactor::depths();
        let mut depths = RingDepths { in_kernel, completed };
        for head in &self.heads {
            let RingLayout { submitted, completed, reaped } = self.layout;
            let [reaped, completed, submitted] = [reaped, completed, submitted].map(|at| counter(head, at));
            depths.in_kernel += submitted.wrapping_sub(completed);
            depths.completed += completed.wrapping_sub(reaped);
        }
        depths
    }
}

/// One of the counters of a ring, which wrap around.
fn counter(head: &MmapRaw, at: usize) -> u32 {
    assert!(at.is_multiple_of(4) && at + 4 <= head.len(), "a ring's counters are words in its first page");
    // SAFETY: an aligned word within a mapping that outlives the reference. The kernel and glommio write it atomically, and a relaxed
    // load of a word is allowed on memory that is read-only.
    unsafe { &*head.as_ptr().add(at).cast::<AtomicU32>() }.load(Ordering::Relaxed)
}

/// Whether a ring's `fdinfo` names registered memory with this address in it, by a line like `    0: 0x7f3a000/65536`.
fn registers(info: &str, address: usize) -> bool {
    let range = |line: &str| {
        let (start, len) = line.split_once(": 0x")?.1.split_once('/')?;
        let start = usize::from_str_radix(start, 16).ok()?;
        Some(start..start + len.parse::<usize>().ok()?)
    };
    info.lines().filter_map(range).any(|range| range.contains(&address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::watchdog::{Pulse, Watchdog, Watched};
    use futures_lite::AsyncReadExt;
    use glommio::LocalExecutorBuilder;
    use glommio::net::TcpListener;
    use ringlog_tests::broker::eventually;
    use std::io::Write;
    use std::net::TcpStream;
    use std::sync::Arc;

    const SOCKETS: u32 = 40;

    #[test]
    fn registered_memory_is_read_off_the_lines_that_name_some() {
        let info = "SqMask:\t0x7f\nUserBufs:\t2\n    0: 0x1000/4096\n    1: <none>\nPollList:\n  op=6, task_works=0\n";
        assert_eq!([0xfff, 0x1000, 0x1fff, 0x2000].map(|at| registers(info, at)), [false, true, true, false]);
    }

    #[test]
    fn sockets_that_get_something_while_the_executor_stands_still_are_completions_that_wait() {
        if ringlog_tests::runner::skip_without_io_uring() {
            return;
        }
        let pulse = Arc::new(Pulse::default());
        let _watchdog = Watchdog::start(vec![Watched::new(Arc::clone(&pulse), || true)]).unwrap();
        let run = move || async move {
            pulse.register();
            let rings = Rings::find().expect("memory is registered");
            assert_eq!(rings.heads.len(), 3, "glommio's three, and none of another executor");
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let mut others = Vec::new();
            for _ in 0..SOCKETS {
                let other = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
                let mut own = listener.accept().await.unwrap();
                crate::runtime::task::spawn(async move { drop(own.read(&mut [0]).await) });
                others.push(other);
            }
            while rings.depths().in_kernel < SOCKETS {
                glommio::executor().yield_task_queue_now().await;
            }
            assert!(rings.depths().completed < SOCKETS);
            others.iter_mut().for_each(|other| other.write_all(b"x").unwrap());
            eventually("all are completed", || rings.depths().completed >= SOCKETS);
            assert!(rings.depths().in_kernel < SOCKETS);
            pulse.leave();
        };
        LocalExecutorBuilder::default().io_memory(64 << 10).spawn(run).unwrap().join().unwrap();
    }
}
