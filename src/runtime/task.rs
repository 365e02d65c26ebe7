//! Ways to spawn tasks that avoid two traps of glommio.
//!
//! glommio polls a new task at once, inside whoever spawns it. What that one has borrowed the task would find borrowed, and
//! what it has half done, half done; mostly such a task waits for something first, but on a busy machine that may be there
//! already.

use futures_channel::oneshot;

/// Begins a task of this executor after what runs now.
pub fn begin_later(task: impl Future<Output = ()> + 'static) {
    glommio::spawn_local(async move {
        futures_lite::future::yield_now().await;
        task.await;
    })
    .detach();
}

/// Runs `work` in a task of its own, also if the returned future is dropped, and resolves to its output.
///
/// Use this, not glommio's `JoinHandle`, for a task that another thread can wake. In glommio 0.12 a thread that drops the
/// last waker of a task lowers the reference count to zero and then raises it again. If the handle is dropped in between,
/// the task is freed twice.
pub(crate) fn spawn_detached<T: 'static>(work: impl Future<Output = T> + 'static) -> impl Future<Output = T> {
    let (sender, output) = oneshot::channel();
    glommio::spawn_local(async move { drop(sender.send(work.await)) }).detach();
    async move { output.await.expect("a detached task ends only with its executor") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use glommio::LocalExecutorBuilder;
    use std::cell::RefCell;
    use std::rc::Rc;

    #[test]
    fn it_meets_nothing_of_who_spawns_it() {
        let run = || async {
            let said = Rc::new(RefCell::new(Vec::new()));
            {
                let mut borrowed = said.borrow_mut();
                let to = Rc::clone(&said);
                begin_later(async move { to.borrow_mut().push("the task") });
                borrowed.push("who spawns it");
            }
            while said.borrow().len() < 2 {
                futures_lite::future::yield_now().await;
            }
            said.take()
        };
        let executor = LocalExecutorBuilder::default().spawn(run).unwrap();
        assert_eq!(executor.join().unwrap(), ["who spawns it", "the task"]);
    }
}
