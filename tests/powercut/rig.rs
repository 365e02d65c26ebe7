//! The history of one disk: mount, start the broker, check its records, append, cut the power, and again.

use crate::broker::{Binary, Broker};
use crate::compacted::Compacted;
use crate::load::{Load, Mix, is_keyed, is_reusing, produce_for_reuse};
use crate::model::{COMPACTED, Model, REUSING, Sent, TOPICS, record_count};
use crate::mover::placement;
use crate::shard_moves;
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::eventually;
use ringlog_tests::client::Client;
use ringlog_tests::drive::disk::{Disk, Image, Survivors, Trigger};
use ringlog_tests::drive::mount::{FileSystem, Mount};
use ringlog_tests::rng::Rng;
use std::fmt;
use std::thread::sleep;
use std::time::Duration;

/// The most [progress](Load::progress) before a load is interrupted.
const LOAD_BYTES_MAX: usize = 24 << 20;
/// The same for a load that reuses segments. It should not outlast the spare files.
const REUSING_BYTES_MAX: usize = 6 << 20;
/// A load waits for a completed move only up to this progress, because it keeps all its batches in memory.
const MOVE_BYTES_MAX: usize = 256 << 20;
/// Retention runs once a second at most. This pause between batches limits what is written until then.
const WARM_UP_PAUSE: Duration = Duration::from_millis(15);
/// A segment must be reused within this many batches.
const WARM_UP_BATCHES_MAX: usize = 500;
/// A trigger that has not fired after this long is replaced by an immediate cut.
const TRIGGER_MS_MAX: u64 = 1_000;
const DIRECT_BYTES: &str = "ringlog_direct_write_bytes_total";
const SEGMENTS_REUSED: &str = "ringlog_segments_reused_total";

/// What happens between power-on and the cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// The cut interrupts appends.
    Load,
    /// The cut follows the last acknowledgement.
    Idle,
    /// The cut follows a clean shutdown.
    Stop,
    /// The cut interrupts the recovery from the previous cut.
    Recovery,
    /// After `kill -9` under load, the cut interrupts the recovery.
    KillRecovery,
    /// After `kill -9` under load, the cut follows the recovery and a read of all records.
    KillReady,
    /// After `kill -9` under load and the recovery, the cut interrupts appends.
    KillLoad,
    /// The cut interrupts a move between shards, or follows it closely.
    ShardMove,
}

/// Totals of a run.
#[derive(Default)]
pub struct Stats {
    cuts: usize,
    lossy_cuts: usize,
    recovery_cuts: usize,
    kills: usize,
    acknowledged_records: i64,
    acknowledged_bytes: usize,
    deleted_records: i64,
    direct_bytes: Option<f64>,
    reused_segments: u64,
    passes: usize,
    compacted_records: usize,
    moves: usize,
    /// Cuts, kills and stops with a move in progress.
    interrupted_moves: usize,
}

impl Stats {
    pub fn has_completed_and_interrupted_moves(&self) -> bool {
        self.moves > 0 && self.interrupted_moves > 0
    }

    pub fn has_reused_segments(&self) -> bool {
        self.deleted_records > 0 && self.reused_segments > 0
    }

    /// Whether passes have run, and a check has seen their result.
    pub fn has_compacted(&self) -> bool {
        self.passes > 0 && self.compacted_records > 0
    }

    /// Whether the run included the cases that it exists for.
    pub fn has_lost_sectors_and_direct_writes(&self) -> bool {
        self.lossy_cuts > 0 && self.direct_bytes.is_some_and(|bytes| bytes > 0.0)
    }
}

impl fmt::Display for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stats { cuts, lossy_cuts, recovery_cuts, kills, acknowledged_records, deleted_records, .. } =
            self;
        write!(
            f,
            "{cuts} cuts ({lossy_cuts} lost sectors, {recovery_cuts} during recovery), {kills} kills, "
        )?;
        write!(
            f,
            "{acknowledged_records} records acknowledged ({} MB), ",
            self.acknowledged_bytes / 1_000_000
        )?;
        write!(f, "{deleted_records} deleted by retention, {} segments reused", self.reused_segments)?;
        if self.passes > 0 {
            write!(f, ", {} removed by {} compaction passes", self.compacted_records, self.passes)?;
        }
        if self.moves > 0 {
            write!(
                f,
                ", {} moves completed, {} loads ended during a move",
                self.moves, self.interrupted_moves
            )?;
        }
        self.direct_bytes.map_or(Ok(()), |bytes| write!(f, ", {DIRECT_BYTES} {:.0} MB", bytes / 1e6))
    }
}

/// Devices with one data directory each. An error of any method is a fault of the broker; a fault of the rig panics.
pub struct Rig<'a> {
    file_system: FileSystem,
    /// With more than one, replicas move during every load.
    devices: usize,
    mixes: &'static [Mix],
    /// The disk as the last cut left it. None before the first.
    pub image: Option<Image>,
    model: Model,
    /// Only if the mixes write to that topic.
    compacted: Option<Compacted>,
    has_topics: bool,
    has_reused: bool,
    moves_shards: bool,
    /// The flushes of the last complete start, as an estimate for the next.
    start_flushes: usize,
    rng: Rng,
    /// The choices since power-on, for the progress report.
    pub history: String,
    stats: &'a mut Stats,
}

impl<'a> Rig<'a> {
    pub fn new(
        file_system: FileSystem,
        devices: usize,
        mixes: &'static [Mix],
        seed: u64,
        stats: &'a mut Stats,
    ) -> Rig<'a> {
        Rig {
            file_system,
            devices,
            mixes,
            image: None,
            model: Model::new(TOPICS),
            compacted: None,
            has_topics: false,
            has_reused: false,
            moves_shards: false,
            start_flushes: 1,
            rng: Rng::new(seed),
            history: String::new(),
            stats,
        }
    }

    /// Runs from power-on to the next cut.
    pub fn run(&mut self, scenario: Scenario, binary: &Binary) -> Result<(), String> {
        use Scenario::{Idle, KillLoad, KillReady, KillRecovery, Recovery, Stop};
        self.history = format!("{scenario:?}");
        self.moves_shards = scenario == Scenario::ShardMove;
        let (disk, mounts) = self.power_on();
        if matches!(scenario, KillRecovery | KillReady | KillLoad) {
            let mut broker = self.start(binary, &disk, &mounts)?;
            let load = self.load(&mut broker, &disk)?;
            broker.kill();
            self.record(load)?;
            broker.finish();
            self.stats.kills += 1;
            self.stats.passes += broker.passes();
        }
        let (mut broker, mut load);
        if matches!(scenario, Recovery | KillRecovery) {
            let skip = self.rng.below(self.start_flushes);
            self.arm(&disk, Trigger::Flush { skip, bytes: 1 });
            (broker, load) = (self.spawn(binary, &mounts), None);
            if !broker.wait_ready(|| !disk.is_on()) {
                ensure(!disk.is_on(), "the broker does not start")?;
                self.stats.recovery_cuts += 1;
            }
        } else {
            (broker, load) = (self.start(binary, &disk, &mounts)?, None);
            if self.moves_shards {
                let (sent, is_moving) = shard_moves::load(&broker, &disk, &mut self.rng)?;
                self.record_batches(sent)?;
                self.stats.moves += usize::from(!is_moving);
                self.stats.interrupted_moves += usize::from(is_moving);
            } else if scenario != KillReady {
                let load = load.insert(self.load(&mut broker, &disk)?);
                if matches!(scenario, Idle | Stop) {
                    load.drain();
                    eventually("all requests are answered", || load.running() == 0);
                    sleep(Duration::from_millis(self.choose(&[0, 3, 50])));
                } else {
                    self.history += &format!(", {:?}", await_trigger(&disk, &mut self.rng));
                }
            }
            ensure(broker.is_running() || !disk.is_on(), "the broker has exited")?;
            ensure(scenario != Stop || broker.stop(), "the shutdown fails")?;
        }
        disk.cut_power();
        broker.kill();
        // The disk stays off until the producers have ended, so no later flush can lead to an acknowledgement.
        let recorded = load.map_or(Ok(()), |load| self.record(load));
        let cut = disk.take_cut().expect("the power is off");
        recorded?;
        let log = broker.finish();
        if let Some(name) = binary.mutant {
            assert!(log.contains(name), "{} lacks the feature `mutants`", binary.path.display());
        }
        self.history += &format!(", {} of {} sectors lost", cut.lost_sectors, cut.unflushed_sectors);
        self.stats.cuts += 1;
        self.stats.passes += broker.passes();
        self.stats.lossy_cuts += usize::from(cut.lost_sectors > 0);
        self.image = Some(cut.image);
        Ok(())
    }

    /// Checks what the last cut has left.
    pub fn finish(&mut self, binary: &Binary) -> Result<(), String> {
        self.history = "last check".to_owned();
        let (disk, mounts) = self.power_on();
        let mut broker = self.start(binary, &disk, &mounts)?;
        if self.devices > 1 {
            let mut client = Client::connect(&broker.address);
            eventually("the interrupted moves end", || {
                client.log_dirs().values().all(|dir| dir.future.is_empty())
            });
            self.check(&mut client)?;
            ensure(broker.stop(), "the shutdown fails")?;
            binary.check(&mounts)?;
        }
        broker.finish();
        Ok(())
    }

    fn choose<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len())]
    }

    fn power_on(&mut self) -> (Disk, Vec<Mount>) {
        let survivors = choose_survivors(&mut self.rng);
        // Slow flushes let appends queue up and commits overlap.
        let flush_time = Duration::from_micros(self.choose(&[0, 0, 200, 1_000]));
        let prepare = if self.image.is_some() { self.file_system.fsck } else { self.file_system.mkfs };
        let image = self.image.clone().unwrap_or_else(Image::zeroed);
        let disk = Disk::new(image, survivors, self.rng.next_u64());
        let mount = |device| Mount::new(&disk.device(device), self.file_system, prepare, flush_time);
        let mounts: Result<_, _> = (0..self.devices).map(mount).collect();
        (disk, mounts.unwrap_or_else(|error| panic!("{error}")))
    }

    fn spawn<'m>(&mut self, binary: &Binary, mounts: &'m [Mount]) -> Broker<'m> {
        let shards = if self.moves_shards { shard_moves::SHARDS } else { self.choose(&[1, 1, 2, 2, 3]) };
        self.history += &format!(", {shards} shards");
        let mut settings = vec![
            // A checkpoint begins when a quarter of the WAL is in use.
            format!("wal.max.bytes={}", self.choose(&[16 << 20, 16 << 20, 48 << 20])),
            format!("ringlog.memory.bytes={}", self.choose(&[16 << 20, 64 << 20])),
            "log.retention.check.interval.ms=100".to_owned(),
        ];
        if self.mixes.iter().any(is_keyed) {
            settings.push("log.cleaner.backoff.ms=100".to_owned());
            // The small key map is full before the end of a long backlog.
            settings.push(format!("log.cleaner.dedupe.buffer.size={}", self.choose(&[16 << 10, 1 << 20])));
        }
        if self.moves_shards {
            settings.extend(shard_moves::SETTINGS.map(str::to_owned));
        }
        Broker::spawn(binary, mounts, shards, &settings)
    }

    /// Starts a broker and checks all its records.
    fn start<'m>(&mut self, binary: &Binary, disk: &Disk, mounts: &'m [Mount]) -> Result<Broker<'m>, String> {
        if (self.devices > 1 || self.moves_shards) && self.has_topics {
            binary.check(mounts)?;
        }
        let flushes = disk.flushes();
        let mut broker = self.spawn(binary, mounts);
        let is_ready = broker.wait_ready(|| false);
        assert!(is_ready || self.has_topics, "the broker does not start on an empty disk");
        ensure(is_ready, "the broker does not start")?;
        self.start_flushes = (disk.flushes() - flushes).max(1);
        let mut client = Client::connect(&broker.address);
        if !std::mem::replace(&mut self.has_topics, true) {
            Model::create_topics(&mut client);
            self.compacted = self.mixes.iter().any(is_keyed).then(|| Compacted::create(&mut client));
        }
        self.check(&mut client)?;
        Ok(broker)
    }

    fn check(&mut self, client: &mut Client) -> Result<(), String> {
        if self.devices > 1 {
            placement(&client.log_dirs())?;
        }
        if let Some(compacted) = &mut self.compacted {
            self.stats.compacted_records += compacted.check(client)?;
        }
        self.stats.deleted_records += self.model.check(client)?;
        Ok(())
    }

    /// Starts producers, and returns while they are running.
    fn load(&mut self, broker: &mut Broker<'_>, disk: &Disk) -> Result<Load, String> {
        // Even the shortest run reuses segments.
        let first = self.mixes.iter().copied().find(is_reusing).filter(|_| !self.has_reused);
        let mix @ (name, shapes) = first.unwrap_or_else(|| self.choose(self.mixes));
        self.history += &format!(", {name}");
        if is_reusing(&mix) {
            self.await_reuse(broker)?;
        }
        let goal = 1 + self.rng.below(if is_reusing(&mix) { REUSING_BYTES_MAX } else { LOAD_BYTES_MAX });
        let mut load = Load::start(&broker.address, shapes, disk, &mut self.rng);
        let passes = if is_keyed(&mix) { broker.passes() + 1 } else { 0 };
        // Before the moves: a moving log is not compacted.
        eventually("a log is compacted", || broker.passes() >= passes || load.is_broken());
        if self.devices > 1 && !load.is_broken() {
            load.start_mover(&broker.address, shapes, disk, &mut self.rng);
            let has_waited = || load.completed_moves() > 0 || load.progress() >= MOVE_BYTES_MAX;
            eventually("a move completes", || has_waited() || load.is_broken());
        }
        eventually("the load makes progress", || load.progress() >= goal || load.is_broken());
        if load.is_broken() {
            load.finish()?;
            return Err("the broker has closed a connection".to_owned());
        }
        if let Some(bytes) = broker.metric(DIRECT_BYTES) {
            *self.stats.direct_bytes.get_or_insert(0.0) += bytes;
        }
        self.stats.reused_segments += broker.metric(SEGMENTS_REUSED).unwrap_or(0.0) as u64;
        Ok(load)
    }

    /// Appends until the active segment is a reused file, unless the broker is a release without reuse.
    fn await_reuse(&mut self, broker: &Broker<'_>) -> Result<(), String> {
        let mut client = Client::connect(&broker.address);
        for _ in 0..WARM_UP_BATCHES_MAX {
            let Some(reused) = broker.metric(SEGMENTS_REUSED) else { return Ok(()) };
            // The acknowledgement of a later batch proves that this log start is durable.
            let start = client.log_start(REUSING.name, 0);
            self.model.record(produce_for_reuse(&mut client, &mut self.rng)?)?;
            self.model.expired_below = start;
            if reused > 0.0 {
                self.has_reused = true;
                return Ok(());
            }
            sleep(WARM_UP_PAUSE);
        }
        Err("the broker reuses no segment".to_owned())
    }

    fn arm(&mut self, disk: &Disk, trigger: Trigger) {
        self.history += &format!(", {trigger:?}");
        disk.arm(trigger);
    }

    fn record(&mut self, load: Load) -> Result<(), String> {
        self.stats.moves += load.completed_moves();
        self.stats.interrupted_moves += usize::from(load.is_moving());
        self.record_batches(load.finish()?)
    }

    fn record_batches(&mut self, batches: Vec<Sent>) -> Result<(), String> {
        for sent in batches {
            if sent.offset.is_some() {
                self.stats.acknowledged_records += record_count(&sent.batch);
                self.stats.acknowledged_bytes += sent.batch.len();
            }
            match &mut self.compacted {
                Some(compacted) if sent.topic == COMPACTED.name => compacted.record(sent)?,
                _ => self.model.record(sent)?,
            }
        }
        Ok(())
    }
}

pub fn choose_survivors(rng: &mut Rng) -> Survivors {
    use Survivors::{All, AllButOneSector, Sectors, Writes};
    let choices = [Survivors::None, All, Sectors(50), Sectors(95), Writes, Writes, AllButOneSector];
    choices[rng.below(choices.len())]
}

/// Lets the disk cut the power in the middle of its work: at a random moment it would mostly have nothing to lose.
pub fn await_trigger(disk: &Disk, rng: &mut Rng) -> Trigger {
    let skip = rng.below(32);
    let choices = [
        Trigger::Write { skip },
        Trigger::Flush { skip, bytes: 1 },
        Trigger::Flush { skip: skip / 8, bytes: 256 << 10 },
    ];
    let trigger = choices[rng.below(choices.len())];
    disk.arm(trigger);
    let deadline = monotonic_ms() + TRIGGER_MS_MAX;
    eventually("the power fails", || !disk.is_on() || monotonic_ms() >= deadline);
    trigger
}

fn ensure(condition: bool, error: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(error.to_owned()) }
}
