//! Limits how many tasks of one executor do something at a time.

pub(crate) use glommio::sync::Permit;

pub(crate) struct Semaphore(glommio::sync::Semaphore);

impl Semaphore {
    pub(crate) fn new(permits: usize) -> Semaphore {
        Semaphore(glommio::sync::Semaphore::new(permits as u64))
    }

    /// Waits for a permit. Dropping the permit returns it. The wait may be cancelled.
    pub(crate) async fn acquire(&self) -> Permit<'_> {
        let cancelled = PassOnWakeUp(&self.0);
        let permit = self.0.acquire_permit(1).await.expect("the semaphore is never closed");
        std::mem::forget(cancelled);
        permit
    }
}

/// glommio wakes one waiter for each free permit. If that waiter is dropped, the others would sleep on.
struct PassOnWakeUp<'a>(&'a glommio::sync::Semaphore);

impl Drop for PassOnWakeUp<'_> {
    fn drop(&mut self) {
        self.0.signal(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Context, Wake, Waker};

    struct Flag(AtomicBool);

    impl Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_cancelled_wait_passes_its_wake_up_on() {
        let (semaphore, is_woken) = (Semaphore::new(1), Arc::new(Flag(false.into())));
        let permit = futures_lite::future::block_on(semaphore.acquire());
        let (mut first, mut second) = (Box::pin(semaphore.acquire()), Box::pin(semaphore.acquire()));
        assert!(first.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert!(second.as_mut().poll(&mut Context::from_waker(&Arc::clone(&is_woken).into())).is_pending());
        drop((permit, first));
        assert!(is_woken.0.load(Ordering::Relaxed));
    }
}
