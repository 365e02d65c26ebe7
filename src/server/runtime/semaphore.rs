//! Limits how many tasks of one executor do something at a time.

pub(crate) use glommio::sync::Permit;

pub(crate) struct Semaphore(glommio::sync::Semaphore);

impl Semaphore {
    pub(crate) fn new(permits: usize) -> Semaphore {
        Semaphore(glommio::sync::Semaphore::new(permits as u64))
    }

    /// Waits for a permit. Dropping the permit returns it.
    pub(crate) async fn acquire(&self) -> Permit<'_> {
        self.0.acquire_permit(1).await.expect("the semaphore is never closed")
    }
}
