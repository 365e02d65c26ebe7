//! A broker process: everything is checked, recovered and started here, and stopped in order.
//!
//! ```text
//! certificates are loaded, addresses are bound, the data directories are inspected
//!   -> control executor: the metadata are current     (`Milestones::current`)
//!   -> the metadata level is supported, or the process ends
//!   -> the data are recovered, and dealt to shards    (only the metadata say which topics there still are)
//!   -> this process is registered                     (`Milestones::registered`)
//!   -> the shards run, the broker is in service       (`Milestones::serving`)
//!   -> a new cluster has its first users and ACL mode
//!   -> clients are accepted
//! ```

mod acceptor;
mod copies;
mod data;
mod data_dir;
mod executors;
mod health;
mod listen;
mod peering;
mod recording;
mod sampler;
mod security;
mod space;
mod stored_headroom;

use crate::clock::monotonic_ms;
use crate::control::{self, Milestones};
use crate::host;
use crate::host::backend::Backend;
use crate::host::file_system::Medium;
use crate::logging;
use crate::node::{ControlMessage, DataDirs, Identity, StaticSettings};
use crate::remote::Remote;
use crate::runtime::executor::ExecutorJoinHandle;
use crate::runtime::oneshot;
use crate::runtime::watchdog::Watchdog;
use crate::security::Security;
use crate::security::audit::AuditLog;
use crate::shard::bootstrap::{self, Bootstrap};
use crate::shard::upload_reads::Logs;
use crate::shard::{Message, NodeState};
use crate::telemetry::children::ChildMetrics;
use crate::telemetry::http::{self, HttpServer, Source};
use crate::telemetry::metrics::Metrics;
use crate::tls::Reloader;
use acceptor::accept_clients;
use data_dir::Directories;
pub use executors::shards_by_cores;
use executors::{Placements, not_started, start_control, start_shards, wait_for_shards, watched};
use futures_lite::future::block_on;
use recording::Recording;
use ringlog_api::table::slot_name;
use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::cluster::config::security::ListenerConfig;
use ringlog_machine::cluster::config::{BrokerConfig, Layers, QuorumConfig, Settings};
use ringlog_machine::cluster::metadata::{Image, Registration};
use ringlog_machine::cluster::security::Secret;
use ringlog_machine::control_plane::files::version_file;
use ringlog_storage::disk::Disk;
use socket2::SockRef;
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use uuid::Uuid;

/// What a broker is started with.
pub struct Options {
    /// The data directory, created if absent. For several, list them all in the setting `log.dirs`, and any one here.
    pub data_dir: PathBuf,
    /// Where clients connect, unless the setting `listeners` names the client listeners.
    pub listen: String,
    /// What clients are told to connect to; the listen address if none.
    pub advertise: Option<String>,
    /// Where `/metrics` and `/health` are; none for nowhere.
    pub http: Option<String>,
    /// `node.id`.
    pub node_id: i32,
    /// Rack.
    pub rack: Option<String>,
    /// Where other brokers connect; none where none can.
    pub peer_listen: Option<String>,
    /// What other brokers are told to connect to.
    pub peer_advertise: Option<String>,
    /// The voters of a cluster that begins, with their addresses.
    pub voters: Vec<(i32, String)>,
    /// Members to ask, by their addresses.
    pub join: Vec<String>,
    /// Data shards. If none: one for each core but one, as far as the host's memory and limits allow.
    pub shards: Option<usize>,
    /// Cores to run on.
    pub cores: Option<Vec<usize>>,
    /// Core of the control executor.
    pub control_core: Option<usize>,
    /// Whether a metadata level below the floor may be raised.
    pub upgrade: bool,
    /// Settings from file and command line.
    pub settings: Settings,
}

/// A running broker.
pub struct Broker {
    node: Arc<NodeState>,
    address: SocketAddr,
    /// Where clients are accepted.
    listeners: Vec<TcpListener>,
    _reloader: Reloader,
    http: Option<HttpServer>,
    child_metrics: Arc<ChildMetrics>,
    recording: Recording,
    shards: Vec<ExecutorJoinHandle<bool>>,
    control: ExecutorJoinHandle<()>,
    threads: Vec<JoinHandle<()>>,
    _watchdog: Watchdog,
    directories: Directories,
    started_ms: u64,
}

impl Broker {
    /// Starts a broker. It accepts clients when this returns.
    ///
    /// # Errors
    /// One line that says what is wrong and what to do.
    pub fn start(mut options: Options, medium: Medium) -> Result<Broker, String> {
        let began = monotonic_ms();
        let sizing = options.fit_to_host()?;
        let placements = Placements::of(&options)?;
        let mut security = security::load(&options)?;
        let bootstrap = Bootstrap::load(&security.config)?;
        security::publish(&mut options.settings, &security.config);
        let config = resolve(&options);
        let remote = Remote::new(&config.remote)?;
        let mut directories = Directories::open(&mut options, &config, medium)?;
        let clients = security::bind(&mut security)?;
        let address = clients[0].1;
        let http_listener = options.http.as_deref().map(listen::http).transpose()?;
        let (peering, peer_address) = peering::bind(&options)?.unzip();
        let (disk, stored) = directories.read_home(&options)?;
        let metrics = Arc::clone(&security.metrics);
        let quorum = resolve_quorum(&options)?;
        security.audit =
            AuditLog::start(&security.config, &directories.audit_path(), options.node_id, metrics);
        let reloader = security::start_reloader(&security)?;
        security.reloads = reloader.requests();
        let settings =
            StaticSettings { file: settings(&options), broker: config, quorum, upgrade: options.upgrade };
        let node = make_node(&options, disk, security, peer_address, settings, sizing.shards);
        let node = Arc::new(NodeState { remote, ..node });
        let watchdog =
            Watchdog::start(watched(&node)).map_err(|e| format!("cannot start the watchdog thread: {e}"))?;
        let child_metrics = Arc::new(ChildMetrics::default());
        let metrics = Arc::new(all_metrics(&node).with_collector(Arc::clone(&child_metrics)));
        let http = http_listener.map(|listener| start_http(listener, &node, &metrics)).transpose()?;
        let identity = stored.version.directory_id;
        let (milestones, reached) = milestones();
        let control = start_control(Arc::clone(&node), stored, peering, milestones, &placements)?;
        let shards = match serve(&node, bootstrap, &options, identity, &mut directories, &placements, reached)
        {
            Ok(shards) => shards,
            Err(why) => {
                directories.note_stopped();
                node.control.send(ControlMessage::Stop);
                let ended = control.join();
                http.into_iter().for_each(HttpServer::stop);
                node.security.audit.stop();
                // One that could not begin is the reason for all else.
                return Err(ended.map_or_else(|e| not_started("the control executor", &e), |()| why));
            }
        };
        let recording = Recording::start(&node, metrics)?;
        let (listeners, mut threads) = accept_clients(clients, &node)?;
        threads.extend(space::start_threads(&node)?);
        node.lifecycle.is_serving.store(true, Ordering::Release);
        sizing.log();
        Ok(Broker {
            node,
            address,
            listeners,
            _reloader: reloader,
            http,
            child_metrics,
            recording,
            shards,
            control,
            threads,
            _watchdog: watchdog,
            directories,
            started_ms: monotonic_ms() - began,
        })
    }

    /// The line that says that clients are accepted.
    #[must_use]
    pub fn ready_line(&self) -> String {
        let http = self.http.as_ref().map_or_else(|| "off".to_owned(), |http| http.address().to_string());
        let data: Vec<_> =
            self.node.data_dirs.online().iter().map(|dir| dir.path.display().to_string()).collect();
        format!(
            "ringlog ready: {} node {}, {} shards, {} partitions, http {http}, data {}, {} ms",
            self.address,
            self.node.node_id,
            self.node.shards,
            self.node.replicas.partitions.load(Ordering::Relaxed),
            data.join(","),
            self.started_ms
        )
    }

    /// The settings and the advertised address of each client listener.
    pub fn endpoints(&self) -> impl Iterator<Item = (&ListenerConfig, &(String, u16))> {
        self.node.security.listeners.iter().map(|listener| (&listener.config, &listener.advertised))
    }

    /// Where `ringlog start` records the state of its child processes.
    pub fn child_metrics(&self) -> &Arc<ChildMetrics> {
        &self.child_metrics
    }

    /// A user of the bootstrap user file, preferably a super user, and its first password.
    pub fn bootstrap_user(&self) -> Option<(String, Secret)> {
        let config = &self.node.security.config;
        let users = bootstrap::read(config.bootstrap_user_file.as_ref()?).ok()?;
        users.into_iter().min_by_key(|(user, _)| !config.acl.super_users.contains(user))
    }

    /// What its threads share, and where clients connect.
    #[cfg(test)]
    pub(crate) fn parts(&self) -> (&Arc<NodeState>, SocketAddr) {
        (&self.node, self.address)
    }

    /// Stops in order: answers what is in flight, writes everything out, ends all threads.
    pub fn stop(mut self) {
        logging::info!("stopping");
        self.node.lifecycle.is_stopping.store(true, Ordering::Release);
        // Wakes the acceptor, which then sees that it is over. Not by a connection: the address may have left the host.
        for listener in &self.listeners {
            if let Err(error) = SockRef::from(listener).shutdown(Shutdown::Both) {
                logging::warn!(%error, "cannot close the client listener");
            }
        }
        // While it still serves, so that clients find who leads instead.
        let (tell, left) = oneshot::channel();
        self.node.control.send(ControlMessage::Leave { tell });
        let _ = block_on(left);
        self.recording.stop();
        for mailbox in self.node.mailboxes.iter() {
            mailbox.send(Message::Stop);
        }
        let mut is_clean = true;
        for shard in self.shards {
            is_clean &= shard.join().unwrap_or_else(|error| {
                logging::error!(%error, "shard failed during shutdown");
                false
            });
        }
        self.directories.note_stopped();
        if let Some(remote) = &self.node.remote {
            remote.stop();
        }
        self.node.control.send(ControlMessage::Stop);
        if let Err(error) = self.control.join() {
            logging::error!(%error, "control executor failed during shutdown");
        }
        self.node.data_dirs.online().iter().for_each(|dir| dir.trash.stop());
        for thread in self.threads {
            let _ = thread.join();
        }
        if let Some(http) = self.http {
            http.stop();
        }
        self.node.security.audit.stop();
        // A full disk kept something from being written out.
        for dir in self.node.data_dirs.online().iter().filter(|dir| is_clean && !dir.state().is_full) {
            dir.index_list.save(&*dir.disk);
            if let Err(error) = version_file::mark_clean(&*dir.disk) {
                let directory = dir.path.display();
                logging::warn!(%directory, %error, "cannot record the clean shutdown; the next start treats it as a crash");
            }
        }
        logging::info!("stopped");
    }
}

fn all_metrics(node: &Arc<NodeState>) -> Metrics {
    Metrics::new(node.counters.clone(), &node.control_plane.counters)
        .with_backend(Backend::of(&node.settings.file).name())
        .with_peers(Arc::clone(&node.control_plane.peers))
        .with_disk(Arc::clone(&node.data_dirs.room))
        .with_collector(sampler::Sampler::new(node))
        .with_collector(Arc::clone(&node.security.metrics))
        .with_collector(health::io_metrics(node))
        .with_request_times(node.counters.clone(), Arc::clone(&node.control_plane.counters), slot_name)
}

fn start_http(
    (listener, address): (TcpListener, SocketAddr),
    node: &Arc<NodeState>,
    metrics: &Arc<Metrics>,
) -> Result<HttpServer, String> {
    let metrics = Arc::clone(metrics);
    let source: Arc<dyn Source> =
        Arc::new(health::Health { node: Arc::clone(node), metrics, has_synced: false.into() });
    let Security { http_access, http_tls, .. } = &*node.security;
    http::serve(listener, address, source, Arc::clone(http_access), http_tls.clone())
        .map_err(|e| format!("cannot start the HTTP server: {e}"))
}

/// The other ends of [`Milestones`].
struct Reached {
    current: oneshot::Receiver<Result<Arc<Image>, String>>,
    registered: oneshot::Receiver<Result<Arc<Image>, String>>,
    serving: oneshot::Receiver<()>,
}

fn milestones() -> (Milestones, Reached) {
    let (current, is_current) = oneshot::channel();
    let (registered, is_registered) = oneshot::channel();
    let (serving, is_serving) = oneshot::channel();
    let reached = Reached { current: is_current, registered: is_registered, serving: is_serving };
    (Milestones { current, registered, serving }, reached)
}

/// Recovers the data with metadata that are current, starts the shards with an image in which this process is
/// registered, and waits until it is in service.
fn serve(
    node: &Arc<NodeState>,
    bootstrap: Option<Bootstrap>,
    options: &Options,
    identity: Uuid,
    directories: &mut Directories,
    placements: &Placements,
    reached: Reached,
) -> Result<Vec<ExecutorJoinHandle<bool>>, String> {
    let security = &node.security;
    let ended = |_| "the control executor stopped during startup".to_owned();
    let image = block_on(reached.current).map_err(ended)??;
    security::check_peers(security, options, &image)?;
    security::warn_of_missing_listeners(&security.config, options, &image);
    let mut plan = directories.prepare(node.node_id, &image)?;
    let evidence = copies::Evidence::read(node, options, &plan);
    let volumes = directories.recover(&mut plan, node, &image)?;
    space::look(node);
    Logs::keep_buffers(&node.data_dirs, host::memory::remote_bytes(&node.settings.file));
    let disk_bytes = host::total_bytes(node.data_dirs.online().iter().map(|dir| dir.path.as_path()));
    let reports = plan.reports(&|dir| host::file_system_bytes(Path::new(&dir.path)).unwrap_or(0));
    let registration = Registration {
        capacity: Capacity { disk_bytes, ..node.identity.capacity },
        ..data::registration(identity, &volumes, reports, node, &image, options)
    };
    node.control.send(ControlMessage::Recovered(Box::new(evidence.add_to(registration, &image))));
    let image = block_on(reached.registered).map_err(ended)??;
    // The mode may have changed during recovery. From now on the controller checks this broker's registration.
    security::check_peers(security, options, &image)?;
    security::warn_of_unenforced_acls(&security.config, options, &image);
    security::warn_of_stored_kerberos_rules(&security.config, options, &image);
    // Before the shards append anything: a crash from now on may take records that were in memory alone.
    directories.note_registered(&mut plan, node)?;
    let recovered = volumes.into_iter().map(|(_, recovered)| recovered).collect();
    let (ready, is_ready) = mpsc::channel();
    let mut shards = start_shards(node, &image, recovered, placements, &ready)?;
    drop(ready);
    wait_for_shards(&mut shards, &is_ready)?;
    block_on(reached.serving).map_err(ended)?;
    if let Some(bootstrap) = bootstrap {
        let done = bootstrap::run(node, bootstrap);
        block_on(done).map_err(|_| "the shards stopped before the first users were created".to_owned())?;
    }
    Ok(shards)
}

fn resolve(options: &Options) -> BrokerConfig {
    let none = Settings::new();
    BrokerConfig::resolve(Layers { broker: &none, cluster: &none, file: &options.settings })
}

/// File and command line, with what options of their own say: admin clients ask for that under Kafka's names.
fn settings(options: &Options) -> Settings {
    let told = [
        ("node.id", Some(options.node_id.to_string())),
        ("broker.id", Some(options.node_id.to_string())),
        ("broker.rack", options.rack.clone()),
    ];
    let told = told.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    options.settings_with_listeners().into_iter().chain(told).collect()
}

fn resolve_quorum(options: &Options) -> Result<QuorumConfig, String> {
    let none = Settings::new();
    let quorum = QuorumConfig::resolve(Layers { broker: &none, cluster: &none, file: &options.settings });
    quorum.check().map_err(|wrong| wrong.join("; "))?;
    Ok(quorum)
}

fn make_node(
    options: &Options,
    home_disk: Arc<dyn Disk>,
    security: Security,
    peer_address: Option<(String, u16)>,
    settings: StaticSettings,
    shards: usize,
) -> NodeState {
    let capacity = Capacity {
        cores: u32::try_from(shards).unwrap_or(u32::MAX),
        disk_bytes: host::file_system_bytes(&options.data_dir).unwrap_or(0),
        network_bytes_per_s: host::network_bytes_per_s().unwrap_or(0),
    };
    let identity =
        Identity { incarnation: control::usable_id(), peer_address, rack: options.rack.clone(), capacity };

    let reads = host::memory::read_limits(&settings.file, shards);
    let data_dirs = DataDirs::new(options.data_dir.clone(), home_disk, shards).sized(reads);
    NodeState::new(options.node_id, shards, identity, settings, data_dirs, security)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::cluster::config::describe;
    use ringlog_storage::disk::RealDisk;
    use ringlog_tests::broker::folder;

    #[test]
    fn a_stop_needs_no_way_to_the_addresses_of_the_broker() {
        let folder = folder();
        let here = || "127.0.0.1:0".to_owned();
        let options = Options {
            data_dir: folder.path().to_owned(),
            listen: here(),
            http: Some(here()),
            shards: Some(1),
            ..options()
        };
        let mut broker = Broker::start(options, Medium::Disk).unwrap();
        // Nobody listens there any more.
        broker.address = std::net::TcpListener::bind(here()).unwrap().local_addr().unwrap();
        broker.stop();
    }

    #[test]
    fn a_folder_is_clean_from_a_stop_in_order_until_the_next_broker_serves() {
        let folder = folder();
        let is_clean = || version_file::read(&RealDisk::new(folder.path()), 1).unwrap().unwrap().clean;
        for _ in 0..2 {
            let (data_dir, listen) = (folder.path().to_owned(), "127.0.0.1:0".to_owned());
            let broker =
                Broker::start(Options { data_dir, listen, shards: Some(1), ..options() }, Medium::Disk)
                    .unwrap();
            assert!(!is_clean(), "a crash may take records that were in memory alone");
            broker.stop();
            assert!(is_clean());
        }
    }

    /// A node on its own that listens nowhere yet.
    pub(super) fn options() -> Options {
        Options {
            data_dir: PathBuf::new(),
            listen: String::new(),
            advertise: None,
            http: None,
            node_id: 1,
            rack: None,
            peer_listen: None,
            peer_advertise: None,
            voters: Vec::new(),
            join: Vec::new(),
            shards: None,
            cores: None,
            control_core: None,
            upgrade: false,
            settings: Settings::new(),
        }
    }

    /// What the threads of such a node share.
    pub(super) fn node(data_dir: &Path, shards: usize) -> Arc<NodeState> {
        let mut options = Options { data_dir: data_dir.to_owned(), ..options() };
        host::backend::choose(&mut options.settings, 2).unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(data_dir));
        let security = Security::plaintext(1, ("localhost".to_owned(), 1));
        let quorum = resolve_quorum(&options).expect("the defaults are valid");
        let settings =
            StaticSettings { file: settings(&options), broker: resolve(&options), quorum, upgrade: false };
        let node = make_node(&options, Arc::clone(&disk), security, None, settings, shards);
        node.data_dirs.set_online(vec![node.data_dirs.open(Uuid::nil(), data_dir.to_owned(), disk, 1)]);
        Arc::new(node)
    }

    #[test]
    fn admin_clients_are_told_what_the_options_of_the_command_line_say() {
        let mut options = options();
        options.node_id = 7;
        (options.listen, options.rack) = ("0.0.0.0:9092".to_owned(), Some("a".to_owned()));
        options.settings = Settings::from([("num.partitions".to_owned(), "3".to_owned())]);
        let (settings, none) = (settings(&options), Settings::new());
        let described = describe::broker(Layers { broker: &none, cluster: &none, file: &settings }, 1, None);
        for (name, value) in [
            ("node.id", "7"),
            ("broker.id", "7"),
            ("broker.rack", "a"),
            ("listeners", "PLAINTEXT://0.0.0.0:9092"),
            ("num.partitions", "3"),
        ] {
            let entry = described.iter().find(|entry| entry.name == name).unwrap();
            assert_eq!(entry.value.as_deref(), Some(value), "{name}");
        }
    }
}
