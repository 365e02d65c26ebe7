//! Several data directories under load: a device fails, or replicas move. Every acknowledged record must remain.

mod failure;
mod moves;

use crate::replication::values;
use ringlog_tests::broker::eventually;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{FETCH, batches, fetch};
use ringlog_tests::writer::{Writer, value};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

/// Limits the CPU and the disk space that a load uses.
const PAUSE: Duration = Duration::from_millis(10);

/// A thread that repeats a step until it is finished or dropped.
struct Load {
    steps: Arc<AtomicUsize>,
    stops: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Load {
    /// `step` gets its number and the stop flag, and returns whether it has completed.
    fn start(mut step: impl FnMut(usize, &AtomicBool) -> bool + Send + 'static) -> Load {
        let mut load = Load { steps: Arc::default(), stops: Arc::default(), thread: None };
        let (steps, stops) = (Arc::clone(&load.steps), Arc::clone(&load.stops));
        load.thread = Some(std::thread::spawn(move || {
            while !stops.load(Relaxed) && step(steps.load(Relaxed), &stops) {
                steps.fetch_add(1, Relaxed);
                std::thread::sleep(PAUSE);
            }
        }));
        load
    }

    /// Each step is one acknowledged record.
    fn writing(mut writer: Writer) -> Load {
        Load::start(move |_, stops| writer.write(|| stops.load(Relaxed)))
    }

    fn steps(&self) -> usize {
        self.steps.load(Relaxed)
    }

    /// Returns the number of completed steps.
    fn finish(mut self) -> usize {
        self.stops.store(true, Relaxed);
        self.thread.take().unwrap().join().unwrap();
        self.steps()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stops.store(true, Relaxed);
    }
}

/// Waits until each load has completed a step that began after this call.
#[track_caller]
fn wait_progress<'a>(loads: impl IntoIterator<Item = &'a Load>) {
    let goals: Vec<_> = loads.into_iter().map(|load| (load, load.steps() + 2)).collect();
    for (index, (load, goal)) in goals.into_iter().enumerate() {
        eventually(&format!("load {index} makes progress"), || {
            assert!(!load.thread.as_ref().unwrap().is_finished(), "load {index} has failed");
            load.steps() >= goal
        });
    }
}

/// Asserts that a leader or follower serves a writer's records once each and in order, and at least `count` of them.
#[track_caller]
fn assert_holds(client: &mut Client, name: &str, partition: i32, count: usize) {
    let mut found = Vec::new();
    eventually(&format!("{name}-{partition} has {count} records"), || {
        // Followers serve only consumers that name a rack.
        let request = fetch(0, 0, &[(name, partition, found.len() as i64)]).with_rack_id("any".into());
        let data = client.call(&request, FETCH).responses.remove(0).partitions.remove(0);
        found.extend(values(&batches(data.records.unwrap_or_default())));
        found.len() >= count
    });
    for (number, found) in (0..).zip(found) {
        let unpadded = found.split(|byte| *byte == 0).next().unwrap();
        assert!(unpadded == value(number), "{name}-{partition}: record {number} differs");
    }
}
