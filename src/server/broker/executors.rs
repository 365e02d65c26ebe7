//! The executors: one for each shard, one for control, and the watchdog over all.

use super::Options;
use crate::control::start::{DataFolder, Peering};
use crate::control::{self, Milestones};
use crate::host;
use crate::host::backend::Backend;
use crate::host::locked::{self, REGISTERED_BYTES, Reserved};
use crate::host::sizing::Sizing;
use crate::host::topology::{PINNED_CPUS_MIN, Topology, stored_shards};
use crate::host::write_lock;
use crate::logging;
use crate::runtime::cancel::cancel_all;
use crate::runtime::executor::{self, Builder, ExecutorError, ExecutorJoinHandle, Placement};
use crate::runtime::watchdog::{Pulse, Watched};
use crate::runtime::{blocking, reactor, timer};
use crate::shard::{self, Commit, NodeState, Shard};
use ringlog_machine::cluster::config::BrokerConfig;
use ringlog_machine::cluster::metadata::Image;
use ringlog_storage::disk::block_floor;
use ringlog_storage::recovery::{Recovered, reused_wal_files};
use ringlog_storage::store::{DELTAS_MAX, Store, StoreSettings};
use ringlog_storage::wal::writer::WalSettings;
use std::path::Path;
use std::sync::{Arc, mpsc};
use uuid::Uuid;

/// Bytes of one WAL file at most.
const WAL_FILE_BYTES: u64 = 64 << 20;
/// The WALs of one directory take at most this many times `wal.max.bytes`, because one drive has to replay them all.
const FULL_WALS_MAX: u64 = 16;
/// The lowest value of `wal.max.bytes`. A smaller WAL would make produce wait for checkpoints all the time.
const WAL_BYTES_MIN: u64 = 16 << 20;

/// Where executors run: pinned where there are cores enough, and the broker takes all of them or was told which.
pub(super) struct Placements {
    pub shards: Vec<Placement>,
    control: Placement,
    /// The CPUs of each shard's workers. Empty if they may run anywhere.
    workers: Vec<Vec<usize>>,
}

impl Placements {
    /// Where those of a broker run.
    ///
    /// # Errors
    /// The kernel does not name the cores.
    pub fn of(options: &Options) -> Result<Placements, String> {
        let (cores, shared) = match &options.cores {
            Some(own) => (own.clone(), 0),
            None => (host::cores()?, host::allowed_cores()?.len()),
        };
        let stored = stored_shards(&options.data_dir);
        Ok(Placements::on(Path::new("/"), &cores, shared, stored, options.shards, options.control_core))
    }

    /// Whether any executor is pinned to a core.
    fn pins(&self) -> bool {
        self.shards.iter().chain([&self.control]).any(|placement| *placement != Placement::Unbound)
    }

    /// One data shard a core, but for one core, which is left to the control executor, the helper threads and the
    /// kernel's own work. From [`PINNED_CPUS_MIN`] cores on all are pinned, unless they take a part only of so many `shared`
    /// ones: other brokers on the host would choose the same part.
    ///
    /// A second shard on a machine of two cores makes every kind of work dearer, and most of it slower: half of the
    /// requests are for the other shard then, and two executors with little to do each are woken and put to sleep
    /// where one would go on.
    fn on(
        root: &Path,
        cores: &[usize],
        shared: usize,
        stored: Option<usize>,
        shards: Option<usize>,
        control_core: Option<usize>,
    ) -> Placements {
        let topology = Topology::read(root, cores, control_core);
        let taken = shards.map_or(cores.len(), |shards| shards + 1);
        if cores.len() < PINNED_CPUS_MIN || taken < shared {
            let count = shards.unwrap_or(cores.len().saturating_sub(1).max(1));
            let control = control_core.map_or(Placement::Unbound, Placement::Fixed);
            return Placements { shards: vec![Placement::Unbound; count], control, workers: Vec::new() };
        }
        let cpus = topology.shards(shards.unwrap_or_else(|| topology.default_shards(stored)));
        Placements {
            workers: cpus.iter().map_while(|cpu| topology.workers(*cpu)).collect(),
            shards: cpus.into_iter().map(Placement::Fixed).collect(),
            control: Placement::Fixed(topology.control()),
        }
    }
}

/// The default shard count of a new broker on this host, before the limits on memory and tasks.
pub fn shards_by_cores() -> usize {
    let shared = host::allowed_cores().map_or(0, |allowed| allowed.len());
    Placements::on(Path::new("/"), &host::cores().unwrap_or_default(), shared, None, None, None).shards.len()
}

impl Options {
    /// Checks the host, and completes the options with the shard count and the memory settings that fit it.
    ///
    /// # Errors
    /// What the host lacks, and the fix.
    pub(super) fn fit_to_host(&mut self) -> Result<Sizing, String> {
        let wanted = Placements::of(self)?;
        let by_cores = wanted.shards.len();
        let sizing = Sizing::new(self.shards, by_cores, &mut self.settings)?;
        if self.cores.is_none()
            && sizing.shards == by_cores
            && wanted.shards.iter().any(|it| *it != Placement::Unbound)
        {
            // The default takes all cores, although the same count from the operator may not.
            self.cores = Some(host::cores()?);
        }
        self.shards = Some(sizing.shards);
        host::check_common()?;
        if Placements::of(self)?.pins() {
            host::syscalls::check_pinning()?;
        }
        sizing.apply(&mut self.settings)?;
        Ok(sizing)
    }
}

/// All executors, the control executor last.
pub(super) fn watched(node: &Arc<NodeState>) -> Vec<Watched> {
    let watch = |(id, pulse): (usize, &Arc<Pulse>)| {
        let node = Arc::clone(node);
        let has_mail = move || match node.mailboxes.get(id) {
            Some(mailbox) => mailbox.has_mail(),
            None => node.control.has_mail(),
        };
        Watched::new(Arc::clone(pulse), has_mail)
    };
    node.pulses.iter().enumerate().map(watch).collect()
}

/// The line for an executor that could not begin. Its core may go while a start waits for others, or recovers.
pub(super) fn not_started(who: &str, error: &ExecutorError) -> String {
    format!("cannot start {who}: {}", executor::explain(error))
}

/// Starts the control executor.
pub(super) fn start_control(
    node: Arc<NodeState>,
    folder: DataFolder,
    peering: Option<Peering>,
    milestones: Milestones,
    placements: &Placements,
) -> Result<ExecutorJoinHandle<()>, String> {
    let pulse = Arc::clone(&node.pulses[node.shards]);
    let shards = placements.shards.len();
    // The kernel charges even a small buffer as a whole huge page for each ring: 6 MiB of the usual limit of 8 MiB, which
    // the user's other brokers then lack. A buffer that exceeds the limit is not registered at all.
    let registered = if locked::is_at_most(REGISTERED_BYTES as u64) { REGISTERED_BYTES } else { 64 << 10 };
    let control =
        Builder::new(Backend::of(&node.settings.file), "control", placements.control.clone(), registered);
    let run = move || {
        timer::create_wheel();
        async move {
            // If this fails, so do the rings of the shards, which log it.
            let reactor = reactor::start(Arc::clone(&pulse));
            control::serve(node, folder, peering, milestones, Arc::clone(&pulse)).await;
            drop(reactor);
            cancel_all(&pulse).await;
        }
    };
    control
        .spawn(Reserved::for_rings(shards, shards + 1), run)
        .map_err(|e| not_started("the control executor", &e))
}

/// Bytes of one WAL file where all of a shard's may take `wal_max`: whole blocks.
fn wal_file_bytes(wal_max: u64) -> u64 {
    block_floor(WAL_FILE_BYTES.min(wal_max / 4)).max(1 << 20)
}

/// The limit of one shard's WAL in one directory.
fn wal_max_bytes(configured: u64, shards: usize) -> u64 {
    configured.min((configured.saturating_mul(FULL_WALS_MAX) / shards as u64).max(WAL_BYTES_MIN))
}

pub(super) fn store_settings(config: &BrokerConfig, shards: usize) -> StoreSettings {
    let memory = usize::try_from(config.memory_bytes).unwrap_or(usize::MAX);
    let wal_max = wal_max_bytes(config.wal_max_bytes, shards);
    StoreSettings {
        wal: WalSettings {
            file_bytes: wal_file_bytes(wal_max),
            max_bytes: wal_max,
            commits_in_flight: config.wal_commits_in_flight as usize,
        },
        memory_bytes: memory,
        write_bytes: 256 << 10,
        checkpoint_bytes: wal_max / 4,
        checkpoint_ms: 30_000,
        deltas_max: DELTAS_MAX,
    }
}

/// Starts the shards; [`wait_for_shards`] finds out whether they run. Each says in the end whether it left nothing unwritten.
/// `recovered` is by volume.
pub(super) fn start_shards(
    node: &Arc<NodeState>,
    image: &Arc<Image>,
    recovered: Vec<Recovered>,
    placements: &Placements,
    ready: &mpsc::Sender<usize>,
) -> Result<Vec<ExecutorJoinHandle<bool>>, String> {
    let settings = store_settings(&node.settings.broker, node.shards);
    let logs = recovered.iter().flat_map(|volume| volume.shards.iter().enumerate());
    let logs = logs.flat_map(|(shard, state)| state.partitions.iter().map(move |log| (log.key, shard)));
    node.replicas.holders().add_recovered(logs);
    let backend = Backend::of(&node.settings.file);
    let mut handles = Vec::new();
    let mut states: Vec<_> = recovered.into_iter().map(|volume| volume.shards.into_iter()).collect();
    for id in 0..node.shards {
        let (node, image, ready) = (Arc::clone(node), Arc::clone(image), ready.clone());
        let states: Vec<_> = states
            .iter_mut()
            .map(|volume| volume.next().expect("every shard has a WAL in every volume"))
            .collect();
        let reused = node.data_dirs.online().iter().zip(&states).map(|(dir, state)| {
            reused_wal_files(&*dir.disk, &state.first_file).map_err(|e| {
                format!("cannot list the WAL files of shard {id} in {}: {e}", dir.path.display())
            })
        });
        let reused = reused.collect::<Result<Vec<_>, _>>()?;
        let store_seed = Uuid::new_v4().as_u64_pair().0;
        let reserved = Reserved::for_rings(node.shards - 1 - id, node.shards + 1);
        let shard =
            Builder::new(backend, &format!("shard-{id}"), placements.shards[id].clone(), REGISTERED_BYTES);
        let worker_cpus = placements.workers.get(id).cloned();
        let run = move || {
            let mut states = states.into_iter();
            let mut store =
                Store::<Commit>::new(settings, states.next().expect("there is a volume"), store_seed);
            for state in states {
                store.add_volume(settings, state);
            }
            for ((volume, dir), reused) in node.data_dirs.iter().zip(reused) {
                store.volume_mut(volume).adopt_wal_files(reused);
                store.volume_mut(volume).set_bulk_sync(dir.disk.bulk_sync_files_min());
            }
            let reactor = start_reactor(&node, id);
            async move {
                host::heap::enter(id, worker_cpus.map(|cpus| blocking::keep_workers_on(&cpus)));
                let pulse = Arc::clone(&node.pulses[id]);
                let is_written = shard::serve(Shard::new(id, node, store, &image), image, ready).await;
                drop(reactor);
                cancel_all(&pulse).await;
                is_written
            }
        };
        let handle = shard.spawn(reserved, run).map_err(|e| not_started(&format!("shard {id}"), &e))?;
        handles.push(handle);
    }
    Ok(handles)
}

/// Starts a shard's own ring, which holds the write lock of every directory.
fn start_reactor(node: &NodeState, id: usize) -> Option<reactor::Running> {
    let reactor = reactor::start(Arc::clone(&node.pulses[id])).inspect_err(|error| {
        logging::warn!(shard = id, %error, "cannot create the shard's own io_uring; requests will use more CPU");
    });
    let reactor = reactor.ok()??;
    let dirs = node.data_dirs.online();
    let locks: Result<Vec<_>, _> = dirs.iter().map(|dir| write_lock::share(&dir.path)).collect();
    if let Err(error) = locks.and_then(|locks| reactor.hold(&locks)) {
        logging::warn!(shard = id, %error, "cannot lock topics/; direct writes will use more CPU");
    }
    // On ext4 each direct write blocks a thread until the journal has committed. With the default of four per core, the runs
    // of one turn would need several commits of the journal. As many again are for the commits of the WAL.
    if let Err(error) =
        reactor.set_workers_max((2 * ringlog_storage::store::DIRECT_WRITES_MAX * dirs.len()) as u32)
    {
        logging::debug!(shard = id, %error, "cannot raise the limit on io_uring workers");
    }
    Some(reactor)
}

/// Waits until every shard has said that it serves, or has ended. Nobody else may still have a sender.
///
/// # Errors
/// One line that says why one could not begin. That one is taken out.
pub(super) fn wait_for_shards(
    shards: &mut Vec<ExecutorJoinHandle<bool>>,
    ready: &mpsc::Receiver<usize>,
) -> Result<(), String> {
    let serving: Vec<usize> = ready.iter().collect();
    let Some(id) = (0..shards.len()).find(|id| !serving.contains(id)) else { return Ok(()) };
    let error = shards.remove(id).join().expect_err("one that begins says that it serves before it ends");
    Err(not_started(&format!("shard {id}"), &error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::data;
    use crate::broker::tests::{node, options};
    use crate::runtime::watchdog::Watchdog;
    use crate::shard::Message;
    use ringlog_storage::disk::BLOCK;
    use ringlog_tests::broker::{PATIENCE, folder};
    use std::sync::atomic::Ordering;

    #[test]
    fn many_shards_divide_the_wal_limit_of_a_directory() {
        assert_eq!(
            [1, 16, 32, 128].map(|shards| wal_max_bytes(1 << 30, shards) >> 20),
            [1024, 1024, 512, 128]
        );
        assert_eq!(wal_max_bytes(32 << 20, 128), WAL_BYTES_MIN);
    }

    /// As where a core is taken away while the data are recovered.
    #[test]
    fn a_shard_that_cannot_begin_is_named_and_not_waited_for() {
        let folder = folder();
        let (node, options, image) = (node(folder.path(), 2), options(), Arc::<Image>::default());
        let version = data::look(&*node.data_dirs.home_disk, &options, None).unwrap().version;
        let recovered =
            data::Recovery { config: &node.settings.broker, shards: 2, directories: 1, image: &image }
                .run(&*node.data_dirs.home_disk, &options.data_dir, &version, false)
                .unwrap();
        let gone = executor::missing_core();
        let placements = Placements {
            shards: vec![Placement::Unbound, gone],
            control: Placement::Unbound,
            workers: Vec::new(),
        };
        let watched = Watched::new(Arc::clone(&node.pulses[0]), || true);
        let watchdog = Watchdog::start(vec![watched]).unwrap();
        let (ready, is_ready) = mpsc::channel();
        let mut shards = start_shards(&node, &image, vec![recovered], &placements, &ready).unwrap();
        drop(ready);
        let (tell, told) = mpsc::channel();
        std::thread::spawn(move || tell.send((wait_for_shards(&mut shards, &is_ready), shards)));
        let (outcome, mut shards) = told.recv_timeout(PATIENCE).expect("nobody waits for one that has ended");
        let why = outcome.unwrap_err();
        assert!(why.starts_with("cannot start shard 1: "), "{why}");
        // The other one stops once both do.
        node.lifecycle.shards_drained.fetch_add(1, Ordering::AcqRel);
        node.mailboxes[0].send(Message::Stop);
        shards.remove(0).join().unwrap();
        drop(watchdog);
    }

    #[test]
    fn a_wal_file_has_whole_blocks_whatever_the_limit_is() {
        for wal_max in [16 << 20, 100_000_000, 1 << 30] {
            let bytes = wal_file_bytes(wal_max);
            assert!(bytes.is_multiple_of(BLOCK as u64) && 4 * bytes <= wal_max, "{bytes} of {wal_max}");
        }
    }

    fn without_sysfs(cores: &[usize], shared: usize, shards: Option<usize>) -> Placements {
        Placements::on(Path::new("/nowhere"), cores, shared, None, shards, None)
    }

    #[test]
    fn a_core_is_left_to_control() {
        let shards = |cores: usize, asked| {
            let all: Vec<usize> = (0..cores).collect();
            without_sysfs(&all, cores, asked).shards.len()
        };
        assert_eq!([1, 2, 3, 4, 8].map(|cores| shards(cores, None)), [1, 1, 2, 3, 7]);
        assert_eq!([1, 2, 8].map(|cores| shards(cores, Some(2))), [2, 2, 2]);
    }

    #[test]
    fn who_shares_cores_and_takes_a_part_of_them_is_pinned_to_none() {
        let first_of = |cores: usize, shared, asked| {
            let cores: Vec<usize> = (0..cores).collect();
            without_sysfs(&cores, shared, asked).shards.remove(0)
        };
        for asked in [None, Some(7)] {
            assert_eq!(first_of(8, 8, asked), Placement::Fixed(0), "it takes all");
        }
        assert_eq!(first_of(8, 8, Some(1)), Placement::Unbound);
        assert_eq!(first_of(4, 8, None), Placement::Unbound, "a container has no time for more");
        assert_eq!(first_of(8, 0, Some(1)), Placement::Fixed(0), "they are its own");
    }
}
