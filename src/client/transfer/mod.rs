//! The shell of the commands that move data. The machine runs on the main thread, and its calls on worker threads.
//!
//! | file | what it does |
//! |---|---|
//! | `workers` | assigns calls to threads |
//! | `pipeline` | sends Import requests without waiting for responses |
//! | `cluster` | carries out any other request, and classifies errors |
//! | `partitions`, `groups`, `admin` | translate Kafka's messages |
//! | `display` | shows progress and notices |

mod admin;
mod cluster;
mod display;
mod groups;
pub(super) mod partitions;
mod pipeline;
mod workers;

use std::time::Duration;

use clap::Args;
use uuid::Uuid;

use super::failure::Failure;
use super::stop::Stop;
use crate::kafka::Client;
use display::Display;
use ringlog_machine::base::time::Time;
use ringlog_platform::clock::{monotonic_ms, monotonic_ns, wall_ms};
use ringlog_platform::objects::Store;
use ringlog_transfer::contract::{self, Calls, Machine, Selection};
use workers::Workers;

/// How often progress is shown and signals are noticed.
const REFRESH_MS: u64 = 200;
/// An operation is retried for this many times `--timeout`, because one attempt at a silent broker uses up one.
const RETRY_TIMEOUTS: u64 = 4;
/// The same time for a command without a cluster.
const STORE_RETRY_MS: u64 = 120_000;

/// The selection of topics.
#[derive(Args, Debug, Clone)]
pub struct TopicArgs {
    /// Topic name, or regular expression for whole names; repeatable [default: all topics]
    #[arg(long = "topic", global = true, value_name = "PATTERN")]
    pub topics: Vec<String>,
}

impl TopicArgs {
    pub fn selection(&self) -> Result<Selection, Failure> {
        Selection::new(&self.topics).map_err(|failure| Failure::usage(failure.0))
    }
}

/// Where a machine's calls go.
#[derive(Default)]
pub struct Endpoints {
    pub source: Option<Client>,
    pub destination: Option<Client>,
    pub store: Option<Store>,
}

impl Endpoints {
    fn retry_timeout_ms(&self) -> u64 {
        let timeout_ms = self.source.iter().chain(&self.destination).map(Client::timeout_ms).max();
        timeout_ms.map_or(STORE_RETRY_MS, |ms| ms.saturating_mul(RETRY_TIMEOUTS))
    }
}

impl From<contract::Failure> for Failure {
    fn from(failure: contract::Failure) -> Failure {
        Failure::Failed(failure.0)
    }
}

/// Reads both clocks.
pub(super) fn now() -> Time {
    Time { monotonic_ns: monotonic_ns(), wall_ms: wall_ms() }
}

/// Runs a machine until it has a result.
pub fn run<M: Machine>(machine: &mut M, endpoints: Endpoints) -> Result<M::Output, Failure> {
    run_with(machine, endpoints, |_| Ok(()))
}

/// Like [`run`], and calls `observe` a few times per second and at the end. It may print.
pub fn run_with<M: Machine>(
    machine: &mut M,
    endpoints: Endpoints,
    mut observe: impl FnMut(&mut M) -> Result<(), Failure>,
) -> Result<M::Output, Failure> {
    let mut stop = Some(Stop::install()?);
    let (high, low) = Uuid::new_v4().as_u64_pair();
    let mut calls = Calls::new(high ^ low, endpoints.retry_timeout_ms());
    let (mut workers, mut display) = (Workers::new(endpoints), Display::new(monotonic_ms()));
    let mut refresh_ms = monotonic_ms() + REFRESH_MS;
    // Ticks and results take turns, so that neither starves the other.
    let mut has_ticked = false;
    machine.tick(now(), &mut calls);
    loop {
        while let Some(notice) = calls.poll_notice() {
            display.notice(&notice);
        }
        if let Some(result) = machine.result() {
            let observed = display.suspend(|| observe(machine));
            return result.map_err(Failure::from).and_then(|output| observed.map(|()| output));
        }
        let time = now();
        while let Some((id, call)) = calls.poll(time) {
            workers.start(id, call)?;
        }
        if time.ms() >= refresh_ms {
            refresh_ms = time.ms() + REFRESH_MS;
            display.update(time.ms(), machine.progress());
            display.suspend(|| observe(machine))?;
        }
        let tick_ms = machine.next_deadline().unwrap_or(u64::MAX);
        let wake_ms = calls.next_deadline().unwrap_or(u64::MAX).min(tick_ms).min(refresh_ms);
        if stop.take_if(|stop| stop.asked()).is_some() {
            if !machine.stop(time, &mut calls) {
                return Err(Failure::failed("interrupted; run the same command again to continue"));
            }
        } else if tick_ms <= time.ms() && !has_ticked {
            has_ticked = true;
            machine.tick(time, &mut calls);
            continue;
        } else if let Some((id, result)) =
            workers.wait(Duration::from_millis(wake_ms.saturating_sub(time.ms())))
        {
            let time = now();
            if let Err(error) = &result {
                display.failed(error);
            }
            if let Some(result) = calls.complete(time, id, result) {
                machine.reply(time, id, result, &mut calls);
            }
        }
        has_ticked = false;
    }
}
