//! Puts a child process under the limits that a container or a service unit might: what the broker needs of its
//! host is then missing.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Comparisons of a seccomp filter.
const JUMP_EQUAL: u16 = 0x15;
const JUMP_BITS_SET: u16 = 0x45;

/// Lowers a limit of the child, soft and hard.
pub fn limit(command: &mut Command, resource: libc::__rlimit_resource_t, value: u64) {
    let set = move || {
        let limit = libc::rlimit { rlim_cur: value, rlim_max: value };
        // SAFETY: `limit` is plain data that lives across the call.
        if unsafe { libc::setrlimit(resource, &raw const limit) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(())
    };
    // SAFETY: between fork and exec only an async-signal-safe system call is made.
    unsafe { command.pre_exec(set) };
}

/// Lets the child create files that every user can read and write.
pub fn clear_umask(command: &mut Command) {
    let clear = || {
        // SAFETY: a system call without pointers that cannot fail.
        unsafe { libc::umask(0) };
        Ok(())
    };
    // SAFETY: between fork and exec only an async-signal-safe system call is made.
    unsafe { command.pre_exec(clear) };
}

/// Gives the child another standard error than the one that is read.
pub fn log_to(command: &mut Command, log: impl Into<OwnedFd>) {
    let log = log.into();
    let set = move || {
        // SAFETY: both are numbers of open files; `log` is open as long as the command lives.
        if unsafe { libc::dup2(log.as_raw_fd(), libc::STDERR_FILENO) } < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(())
    };
    // SAFETY: between fork and exec only an async-signal-safe system call is made.
    unsafe { command.pre_exec(set) };
}

/// Moves the child into the cgroup whose `cgroup.procs` this is.
pub fn join_cgroup(command: &mut Command, mut procs: File) {
    // SAFETY: between fork and exec only an async-signal-safe system call is made.
    unsafe { command.pre_exec(move || procs.write_all(b"0")) };
}

/// Makes a system call of the child fail with this error.
pub fn block(command: &mut Command, call: i64, error: i32) {
    refuse(command, call, None, error);
}

/// Kills the child when it makes a system call, as systemd's `SystemCallFilter=` does by default.
pub fn kill_at(command: &mut Command, call: i64) {
    filter(command, call, None, libc::SECCOMP_RET_KILL_PROCESS);
}

/// Refuses the child `io_uring_setup`, as Docker's default seccomp profile does (EPERM).
pub fn block_io_uring(command: &mut Command) {
    refuse(command, libc::SYS_io_uring_setup, None, libc::EPERM);
}

/// Refuses the child MADV_POPULATE_READ, as kernels do that do not know it (EINVAL).
pub fn block_populate_read(command: &mut Command) {
    refuse(command, libc::SYS_madvise, Some((2, JUMP_EQUAL, libc::MADV_POPULATE_READ)), libc::EINVAL);
}

/// Makes every file system of the child one without `O_DIRECT`.
pub fn block_direct_io(command: &mut Command) {
    refuse(command, libc::SYS_openat, Some((2, JUMP_BITS_SET, libc::O_DIRECT)), libc::EINVAL);
}

/// Answers a system call of the child with this error: always, or where the argument of that number matches this value.
fn refuse(command: &mut Command, call: i64, argument: Option<(u32, u16, i32)>, error: i32) {
    filter(command, call, argument, libc::SECCOMP_RET_ERRNO | error.cast_unsigned());
}

fn filter(command: &mut Command, call: i64, argument: Option<(u32, u16, i32)>, action: u32) {
    const LOAD: u16 = 0x20; // BPF_LD | BPF_W | BPF_ABS

    const RETURN: u16 = 0x06;
    const ALLOW: u32 = 0x7fff_0000;
    let step = |code, jt, jf, k| libc::sock_filter { code, jt, jf, k };
    let small = |number: i64| u32::try_from(number).expect("calls and advice have small numbers");
    let call = small(call);
    // The number of the call is at offset 0, the lower half of an argument at 16 + 8 times its number.
    let (offset, jump, value) =
        argument.map_or((0, JUMP_EQUAL, call), |(at, jump, value)| (16 + 8 * at, jump, small(value.into())));
    let mut program = [
        step(LOAD, 0, 0, 0),
        step(JUMP_EQUAL, 0, 3, call),
        step(LOAD, 0, 0, offset),
        step(jump, 0, 1, value),
        step(RETURN, 0, 0, action),
        step(RETURN, 0, 0, ALLOW),
    ];
    let set = move || {
        let filter = libc::sock_fprog { len: 6, filter: program.as_mut_ptr() };
        // SAFETY: `filter` points at a program of its length, both live across the calls; the rest are numbers.
        let done = unsafe {
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
                && libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const filter) == 0
        };
        if done { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    // SAFETY: between fork and exec only async-signal-safe system calls are made.
    unsafe { command.pre_exec(set) };
}

/// One thread of a child process, stopped until this is dropped. Only the thread that created it may drop it.
pub struct StoppedThread(libc::pid_t);

impl StoppedThread {
    /// # Panics
    /// If the process has no thread whose name starts like this, or may not be traced.
    #[must_use]
    pub fn new(pid: u32, name: &str) -> StoppedThread {
        let mut tasks = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the process runs").flatten();
        let has_name = |task: &std::fs::DirEntry| {
            std::fs::read_to_string(task.path().join("comm")).is_ok_and(|it| it.starts_with(name))
        };
        let id = tasks.find(has_name).and_then(|task| task.file_name().to_str()?.parse().ok());
        let id: libc::pid_t = id.expect("the thread exists");
        // SAFETY: neither request reads or writes memory, and `waitpid` takes a null status.
        let is_stopped = unsafe {
            libc::ptrace(libc::PTRACE_SEIZE, id, 0_usize, 0_usize) == 0
                && libc::ptrace(libc::PTRACE_INTERRUPT, id, 0_usize, 0_usize) == 0
                && libc::waitpid(id, std::ptr::null_mut(), libc::__WALL) == id
        };
        assert!(is_stopped, "cannot stop {name}: {}", io::Error::last_os_error());
        StoppedThread(id)
    }
}

impl Drop for StoppedThread {
    fn drop(&mut self) {
        // SAFETY: the request reads and writes no memory.
        unsafe { libc::ptrace(libc::PTRACE_DETACH, self.0, 0_usize, 0_usize) };
    }
}
