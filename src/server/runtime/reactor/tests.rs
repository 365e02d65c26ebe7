//! The executors here have a preemption timer that never fires, so what the driver misses is missed for good.

use super::*;
use crate::host::write_lock;
use crate::runtime::blocking::{Lane, blocking_in, finish};
use crate::runtime::mailbox::Mailbox;
use crate::runtime::oneshot;
use crate::runtime::task::spawn_detached;
use crate::runtime::timer::sleep;
use crate::runtime::watchdog::{Pulse, Watchdog, Watched};
use crate::transport::tests::pair;
use futures_lite::future::{poll_once, yield_now};
use glommio::LocalExecutorBuilder;
use glommio::io::OpenOptions;
use ringlog_tests::broker::{PATIENCE, eventually, folder};
use std::io::{Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::mpsc;

fn run<F: Future<Output = ()> + 'static>(test: impl FnOnce() -> F + Send + 'static) {
    if ringlog_tests::runner::skip_without_io_uring() {
        return;
    }
    let (pulse, (done, is_done)) = (Arc::new(Pulse::default()), mpsc::channel());
    let _watchdog = Watchdog::start(vec![Watched::new(Arc::clone(&pulse), || false)]).unwrap();
    let main = move || async move {
        pulse.register();
        let _reactor = start(Arc::clone(&pulse)).unwrap();
        test().await;
        pulse.leave();
        done.send(()).unwrap();
    };
    let executor = LocalExecutorBuilder::default().preempt_timer(Duration::from_secs(3600));
    let executor = executor.spawn(move || task::counted(main())).unwrap();
    is_done.recv_timeout(PATIENCE).expect("the test ends without a panic");
    executor.join().unwrap();
}

fn pollable_pair() -> (PollableFd<UnixStream>, UnixStream) {
    let (own, other) = UnixStream::pair().unwrap();
    (PollableFd::new(own).unwrap(), other)
}

#[test]
fn the_driver_is_alone_only_after_a_chain_of_wake_ups_has_ended() {
    if ringlog_tests::runner::skip_without_io_uring() {
        return;
    }
    LocalExecutorBuilder::default()
        .spawn(|| async {
            for length in 0..20 {
                let left = Rc::new(Cell::new(length));
                let chain = Rc::clone(&left);
                begin_later(async move {
                    while chain.get() > 0 {
                        yield_now().await;
                        chain.update(|left| left - 1);
                    }
                });
                assert!(task::counted(yield_to_others(u64::MAX)).await);
                assert_eq!(left.get(), 0);
            }
        })
        .unwrap()
        .join()
        .unwrap();
}

#[test]
fn a_task_that_never_waits_does_not_starve_the_ring() {
    run(|| async {
        let is_done = Rc::new(Cell::new(false));
        let stop = Rc::clone(&is_done);
        begin_later(async move {
            while !stop.get() {
                yield_now().await;
            }
        });
        writable(&pollable_pair().0).await.unwrap();
        is_done.set(true);
    });
}

#[test]
fn more_operations_than_the_ring_holds_all_complete() {
    run(|| async {
        let (own, mut other) = pollable_pair();
        let own = Rc::new(own);
        let wait = |_| {
            let own = Rc::clone(&own);
            spawn_detached(async move { readable(&own).await.unwrap() })
        };
        let waits: Vec<_> = (0..2_000).map(wait).collect();
        while depths().0 < 2_000 {
            yield_now().await;
        }
        other.write_all(b"x").unwrap();
        for wait in waits {
            wait.await;
        }
    });
}

#[test]
fn an_abandoned_poll_releases_its_socket() {
    run(|| async {
        let ((transport, mut peer), (closed, is_closed)) = (pair(), oneshot::channel());
        let mut wait = Box::pin(transport.readable_quietly());
        assert!(poll_once(&mut wait).await.is_none());
        while depths().0 < 2 {
            yield_now().await;
        }
        drop(wait);
        drop(transport);
        std::thread::spawn(move || closed.send(peer.read(&mut [0]).unwrap()));
        assert_eq!(is_closed.await, Ok(0));
    });
}

#[test]
fn a_ring_that_is_always_ready_starves_neither_other_threads_nor_glommio() {
    run(|| async {
        begin_later(async {
            let (own, _other) = pollable_pair();
            while current().is_some() {
                writable(&own).await.unwrap();
            }
        });
        let (sender, mut receiver) = oneshot::channel();
        assert!(poll_once(&mut receiver).await.is_none());
        std::thread::spawn(move || sender.send(7));
        assert_eq!(receiver.await, Ok(7));
        sleep(Duration::from_millis(1)).await;
        on_glommio(DmaFile::create(folder().path().join("file"))).await.unwrap();
    });
}

#[test]
fn no_remote_wake_up_is_lost_in_either_kind_of_sleep() {
    run(|| async {
        let (requests, received) = mpsc::channel::<(u32, oneshot::Sender<u32>)>();
        std::thread::spawn(move || {
            for (round, response) in received {
                if round % 1_000 == 0 {
                    std::thread::sleep(Duration::from_millis(20));
                }
                response.send(round).unwrap();
            }
        });
        for round in 0..5_000 {
            let (sender, response) = oneshot::channel();
            requests.send((round, sender)).unwrap();
            assert_eq!(if round % 3 == 0 { on_glommio(response).await } else { response.await }, Ok(round));
        }
    });
}

#[test]
fn cross_thread_channels_wake_their_task_through_the_driver() {
    /// Whether `send` queues a wake-up for the driver while `receive` waits.
    async fn is_relayed(receive: impl Future, send: impl FnOnce()) -> bool {
        let (mut receive, reactor) = (std::pin::pin!(receive), current().unwrap());
        assert!(poll_once(&mut receive).await.is_none());
        send();
        let is_queued = !reactor.remote.begin_sleep();
        reactor.remote.end_sleep();
        is_queued
    }
    run(|| async {
        let (sender, receiver) = oneshot::channel::<()>();
        assert!(is_relayed(receiver, || drop(sender)).await);
        let mailbox = Mailbox::default();
        assert!(is_relayed(mailbox.receive(), || mailbox.send(())).await);
        let (sender, receiver) = oneshot::local::<()>();
        assert!(!is_relayed(receiver, || drop(sender)).await);
    });
}

#[test]
fn a_wal_job_completes_without_a_sleep_in_glommio() {
    run(|| async {
        let (release, released) = mpsc::channel();
        let job = spawn_detached(blocking_in(Lane::Wal, move || released.recv()));
        writable(&pollable_pair().0).await.unwrap();
        assert_eq!(current().unwrap().glommio_waits.get(), 0);
        release.send(7).unwrap();
        assert_eq!(job.await, Ok(7));
        finish().await;
    });
}

#[test]
fn an_abandoned_write_keeps_its_buffer_and_completes() {
    run(|| async {
        let directory = folder();
        let path = directory.path().join("file");
        let file = on_glommio(OpenOptions::new().create(true).write(true).dma_open(&path)).await;
        let file = Rc::new(file.unwrap());
        let filled = |byte| {
            let mut buffer = crate::runtime::file::allocate_dma_buffer(4096);
            buffer.as_bytes_mut().fill(byte);
            Rc::new(buffer)
        };
        let abandoned = filled(1);
        assert!(poll_once(write_at(Rc::clone(&file), Rc::clone(&abandoned), 0)).await.is_none());
        assert_eq!(Rc::strong_count(&abandoned), 2);
        assert_eq!(write_at(Rc::clone(&file), filled(2), 4096).await.unwrap(), 4096);
        while Rc::strong_count(&abandoned) > 1 {
            yield_now().await;
        }
        assert!(std::fs::read(&path).unwrap() == [[1; 4096], [2; 4096]].concat());
        let read_only = Rc::new(on_glommio(DmaFile::open(&path)).await.unwrap());
        let error = io::Error::from(write_at(read_only, filled(3), 0).await.unwrap_err());
        assert_eq!(error.raw_os_error(), Some(libc::EBADF));
    });
}

#[test]
fn a_ring_takes_vectored_writes_only_while_it_holds_the_write_lock() {
    if ringlog_tests::runner::skip_without_io_uring() {
        return;
    }
    struct TwoParts(std::fs::File);
    impl VectoredWrite for TwoParts {
        fn descriptor(&self) -> Option<BorrowedFd<'_>> {
            Some(self.0.as_fd())
        }
        fn parts(&self) -> Vec<&[u8]> {
            vec![b"ab", b"c"]
        }
    }
    let directory = folder();
    let [topics, path] = ["topics", "a"].map(|name| directory.path().join(name));
    std::fs::create_dir(&topics).unwrap();
    let is_locked = || std::fs::File::open(&topics).unwrap().try_lock().is_err();
    let write = Rc::new(TwoParts(std::fs::File::create(&path).unwrap()));
    let (mut ring, _eventfd) = Ring::new().unwrap();
    assert!(ring.write_vectored(write.clone(), 1, libc::RWF_DSYNC).is_none());
    ring.hold(&[write_lock::share(directory.path()).unwrap()]).unwrap();
    assert!(is_locked(), "the ring has the only reference");
    let id = ring.write_vectored(write, 1, libc::RWF_DSYNC).unwrap();
    eventually("the write completes", || {
        ring.submit(None);
        ring.collect(&mut Vec::new());
        ring.poll_result(id, Waker::noop()).map(Result::unwrap).is_ready()
    });
    assert_eq!(std::fs::read(&path).unwrap(), b"\0abc");
    // As when the process is killed.
    drop(ring);
    eventually("the kernel releases the lock", || !is_locked());
}

#[test]
fn timers_fire_in_either_kind_of_sleep_and_end_when_dropped() {
    run(|| async {
        let soon_or_never = || sleep(Duration::MAX).or(sleep(Duration::from_millis(1)));
        soon_or_never().await;
        on_glommio(soon_or_never()).await;
        assert_eq!(current().unwrap().timers.next_deadline(), None);
    });
}
