//! The io_uring of a reactor, and the operations in it.
//!
//! The kernel may use an operation's memory until its completion is collected, even if the task has lost interest. So the
//! ring holds that memory, and leaks it if the ring is closed first.

use crate::runtime::file::DmaBuffer;
use glommio::io::DmaFile;
use io_uring::types::{Fd, SubmitArgs, Timespec};
use io_uring::{IoUring, opcode, squeue};
use std::cell::UnsafeCell;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// With these sizes the ring takes three pages of locked memory. More operations wait in [`Ring::unsubmitted`], and more
/// completions in the kernel.
const SUBMISSIONS: u32 = 64;
const COMPLETIONS: u32 = 256;

/// Identifies an operation. It is never reused, so a late cancellation cannot hit another one.
pub(super) type OperationId = u64;
/// The id of all cancellations.
const CANCELLATION: OperationId = 0;
/// The id of the read of the eventfd.
const EVENTFD_READ: OperationId = 1;

enum State {
    Pending(Option<Waker>),
    /// The kernel's result, until the task takes it.
    Completed(i32),
    Abandoned,
}

/// Owns the descriptor and the memory of a write.
pub(crate) trait VectoredWrite {
    fn descriptor(&self) -> Option<BorrowedFd<'_>>;
    fn parts(&self) -> Vec<&[u8]>;
}

/// Owns the file and the memory that a write uses.
#[expect(dead_code, reason = "only the kernel uses the fields")]
enum Resources {
    Buffer(Rc<DmaFile>, Rc<DmaBuffer>),
    Vectored(Rc<dyn VectoredWrite>, Vec<libc::iovec>),
}

struct Operation {
    state: State,
    resources: Option<Resources>,
}

pub(super) struct Ring {
    /// `None` once it is closed.
    uring: Option<IoUring>,
    /// At most an entry and a cancellation for each operation.
    unsubmitted: VecDeque<squeue::Entry>,
    /// Bounded by the callers: two polls for each connection, and the writes in flight.
    operations: hashbrown::HashMap<OperationId, Operation, foldhash::fast::RandomState>,
    last_id: OperationId,
    /// Entries that were submitted, and whose completions are not collected.
    outstanding: u32,
    has_lock: bool,
    eventfd: Arc<File>,
    /// The target of the eventfd's read. It is never read, and never freed: closing a ring does not wait for its operations.
    counter: ManuallyDrop<Box<UnsafeCell<u64>>>,
}

impl Ring {
    /// A ring, and an eventfd that completes an operation in it whenever it is written.
    pub(super) fn new() -> io::Result<(Ring, Arc<File>)> {
        let build = |builder: &mut io_uring::Builder| builder.setup_cqsize(COMPLETIONS).build(SUBMISSIONS);
        // Without these flags, each completion interrupts a running shard. They need Linux 5.19.
        let uring = build(IoUring::builder().setup_coop_taskrun().setup_taskrun_flag())
            .or_else(|_| build(&mut IoUring::builder()))?;
        if !uring.params().is_feature_ext_arg() {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "io_uring cannot wait with a timeout"));
        }
        // SAFETY: a system call with plain numbers.
        let fd = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC) };
        if fd < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor is open and has no other owner.
        let eventfd = Arc::new(unsafe { File::from_raw_fd(fd) });
        let mut ring = Ring {
            uring: Some(uring),
            unsubmitted: VecDeque::new(),
            operations: hashbrown::HashMap::default(),
            last_id: EVENTFD_READ,
            outstanding: 0,
            has_lock: false,
            eventfd: Arc::clone(&eventfd),
            counter: ManuallyDrop::default(),
        };
        ring.read_eventfd();
        Ok((ring, eventfd))
    }

    /// The descriptor of the open ring. It is readable while a completion waits.
    pub(super) fn fd(&self) -> RawFd {
        self.uring.as_ref().expect("the ring is open").as_raw_fd()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.uring.is_none()
    }

    /// Closes the ring, which cancels its polls.
    pub(super) fn close(&mut self) {
        let is_writing = self.operations.values().any(|operation| operation.resources.is_some());
        if let Some(uring) = self.uring.as_ref().filter(|_| self.has_lock && !is_writing) {
            // The kernel would release the lock only some time later, and the volume could not be unmounted until then.
            let _ = uring.submitter().unregister_files();
        }
        self.operations.values_mut().for_each(|operation| std::mem::forget(operation.resources.take()));
        self.uring = None;
    }

    /// Queues a poll for `events`, errors and hang-ups.
    pub(super) fn poll(&mut self, fd: RawFd, events: libc::c_short) -> OperationId {
        self.queue(opcode::PollAdd::new(Fd(fd), events.cast_unsigned().into()).build(), None)
    }

    /// Queues a write.
    pub(super) fn write(&mut self, file: Rc<DmaFile>, buffer: Rc<DmaBuffer>, position: u64) -> OperationId {
        let bytes = buffer.as_bytes();
        let len = u32::try_from(bytes.len()).expect("a write is smaller than 4 GiB");
        let entry = opcode::Write::new(Fd(file.as_raw_fd()), bytes.as_ptr(), len).offset(position).build();
        self.queue(entry, Some(Resources::Buffer(file, buffer)))
    }

    /// Queues a write with the flags of pwritev2(2), unless the ring cannot take it.
    pub(super) fn write_vectored(
        &mut self,
        write: Rc<dyn VectoredWrite>,
        position: u64,
        flags: i32,
    ) -> Option<OperationId> {
        let vector =
            |part: &[u8]| libc::iovec { iov_base: part.as_ptr().cast_mut().cast(), iov_len: part.len() };
        let vectors: Vec<_> = write.parts().into_iter().map(vector).collect();
        if !self.has_lock || vectors.len() > libc::UIO_MAXIOV as usize {
            return None;
        }
        let fd = Fd(write.descriptor()?.as_raw_fd());
        let entry =
            opcode::Writev::new(fd, vectors.as_ptr(), vectors.len() as u32).offset(position).rw_flags(flags);
        Some(self.queue(entry.build(), Some(Resources::Vectored(write, vectors))))
    }

    /// Keeps locked files open until all operations have ended, also if the process is killed.
    pub(super) fn hold(&mut self, locks: &[File]) -> io::Result<()> {
        let locks: Vec<_> = locks.iter().map(File::as_raw_fd).collect();
        self.uring.as_ref().expect("the ring is open").submitter().register_files(&locks)?;
        self.has_lock = true;
        Ok(())
    }

    pub(super) fn set_workers_max(&self, workers: u32) -> io::Result<()> {
        let submitter = self.uring.as_ref().expect("the ring is open").submitter();
        // The limits for files and for sockets. A zero keeps the current one.
        submitter.register_iowq_max_workers(&mut [workers, 0])
    }

    fn queue(&mut self, entry: squeue::Entry, resources: Option<Resources>) -> OperationId {
        self.last_id += 1;
        self.operations.insert(self.last_id, Operation { state: State::Pending(None), resources });
        self.unsubmitted.push_back(entry.user_data(self.last_id));
        self.last_id
    }

    fn read_eventfd(&mut self) {
        let read = opcode::Read::new(Fd(self.eventfd.as_raw_fd()), self.counter.get().cast(), 8);
        self.unsubmitted.push_back(read.build().user_data(EVENTFD_READ));
    }

    /// Takes the result of an operation, or registers `waker` for it.
    pub(super) fn poll_result(&mut self, id: OperationId, waker: &Waker) -> Poll<io::Result<usize>> {
        let operation = self.operations.get_mut(&id).expect("a result is taken once");
        let State::Completed(result) = operation.state else {
            operation.state = State::Pending(Some(waker.clone()));
            return Poll::Pending;
        };
        self.operations.remove(&id);
        Poll::Ready(usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result)))
    }

    /// Discards the result of an operation, unless it was taken. Returns whether that queued a cancellation: a pending poll
    /// would keep its socket open. A write runs to its end.
    pub(super) fn abandon(&mut self, id: OperationId) -> bool {
        let Some(operation) = self.operations.get_mut(&id) else { return false };
        if let State::Completed(_) = std::mem::replace(&mut operation.state, State::Abandoned) {
            self.operations.remove(&id);
            return false;
        }
        let is_poll = operation.resources.is_none();
        if is_poll {
            self.unsubmitted.push_back(opcode::AsyncCancel::new(id).build().user_data(CANCELLATION));
        }
        is_poll
    }

    /// Submits the queued entries, and waits up to `timeout` for a completion. Returns false if the kernel did not accept all
    /// of them; it does not wait then.
    pub(super) fn submit(&mut self, timeout: Option<Duration>) -> bool {
        let Some(uring) = &mut self.uring else { return false };
        loop {
            let (submitter, mut queue, _) = uring.split();
            while !queue.is_full()
                && let Some(entry) = self.unsubmitted.pop_front()
            {
                // SAFETY: polls and cancellations refer to no memory. A write's buffer and file stay in `operations` until its
                // completion is collected, and `counter` is never freed.
                unsafe { queue.push(&entry) }.expect("the queue has room");
            }
            let (entries, kernel_has_completions) = (queue.len(), queue.cq_overflow() || queue.taskrun());
            drop(queue);
            let result = match timeout.filter(|_| self.unsubmitted.is_empty()) {
                Some(time) => {
                    submitter.submit_with_args(1, &SubmitArgs::new().timespec(&Timespec::from(time)))
                }
                None if entries > 0 || kernel_has_completions => submitter.submit(),
                None => Ok(0),
            };
            if let Err(error) = result {
                let passing = [libc::EINTR, libc::ETIME, libc::EBUSY, libc::EAGAIN];
                assert!(
                    passing.iter().any(|code| error.raw_os_error() == Some(*code)),
                    "io_uring_enter: {error}"
                );
            }
            let left = uring.submission().len();
            self.outstanding += (entries - left) as u32;
            if left > 0 || self.unsubmitted.is_empty() {
                return left == 0;
            }
        }
    }

    /// Collects the completions, and appends the wakers of their tasks to `wakers`.
    #[inline]
    pub(super) fn collect(&mut self, wakers: &mut Vec<Waker>) {
        let Some(uring) = &mut self.uring else { return };
        let mut is_eventfd_read = false;
        for completion in uring.completion() {
            self.outstanding -= 1;
            let id = completion.user_data();
            is_eventfd_read |= id == EVENTFD_READ;
            let Some(operation) = self.operations.get_mut(&id) else { continue };
            operation.resources = None;
            match std::mem::replace(&mut operation.state, State::Completed(completion.result())) {
                State::Pending(waker) => wakers.extend(waker),
                State::Abandoned => drop(self.operations.remove(&id)),
                State::Completed(_) => unreachable!("an operation completes once"),
            }
        }
        if is_eventfd_read {
            self.read_eventfd();
        }
    }

    /// How many entries the kernel holds, and how many completions are not collected.
    pub(super) fn depths(&mut self) -> (u32, u32) {
        let completed = self.uring.as_mut().map_or(0, |uring| uring.completion().len() as u32);
        (self.outstanding - completed, completed)
    }
}
