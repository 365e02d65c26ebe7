//! A channel for one value.

use super::reactor;
pub(crate) use futures_channel::oneshot::{Canceled, Receiver as LocalReceiver, Sender};
use std::pin::Pin;
use std::task::{Context, Poll};

/// A channel whose sender may be on any thread.
pub(crate) fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let (sender, receiver) = local();
    (sender, Receiver(receiver))
}

/// A channel whose sender stays on the receiver's thread. Waiting allocates nothing.
#[expect(clippy::disallowed_methods, reason = "this is the wrapper")]
pub(crate) fn local<T>() -> (Sender<T>, LocalReceiver<T>) {
    futures_channel::oneshot::channel()
}

/// Resolves to the value, or to [`Canceled`] if the sender is dropped.
#[derive(Debug)]
#[must_use = "futures do nothing unless they are awaited"]
pub(crate) struct Receiver<T>(LocalReceiver<T>);

impl<T> Receiver<T> {
    /// Takes the value if it has been sent.
    pub(crate) fn try_recv(&mut self) -> Result<Option<T>, Canceled> {
        self.0.try_recv()
    }
}

impl<T> Future for Receiver<T> {
    type Output = Result<T, Canceled>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // A remote waker costs an allocation, so it is made only for a real wait.
        if let Some(result) = self.try_recv().transpose() {
            return Poll::Ready(result);
        }
        Pin::new(&mut self.0).poll(&mut Context::from_waker(&reactor::remote_waker(cx.waker())))
    }
}
