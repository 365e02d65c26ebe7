//! Backs a topic up from disk, and restores it into a new broker.

use std::fs;
use std::process::{Command, Stdio};

use ringlog_platform::clock::monotonic_ns;
use tempfile::TempDir;

use super::{PARTITIONS, write_topics};
use crate::generator::{Topic, number};
use crate::object_server::{ObjectServer, Records};
use crate::peers::Peer;
use crate::process::{memory_mib, seconds_since, wait_until};
use crate::run::{Setup, Turn};
use crate::server::{Layout, Server, ringlog};
use crate::timeline::timing;
use crate::{Outcome, disk};

const UNCACHED: Layout = Layout::Uncached { brokers: 1, shards: 1 };

/// An empty object store. Dropping it deletes its objects.
pub enum Store {
    /// In `--store`.
    Directory(TempDir),
    /// Discards the records. Keeping them would cost this machine more than the backup does.
    Sink(ObjectServer),
}

/// The figures of a command, from its start to its exit.
struct Cost {
    seconds: f64,
    peak_mib: f64,
}

impl Store {
    pub fn sink() -> Outcome<Store> {
        Ok(Store::Sink(ObjectServer::start(Records::Discard)?))
    }

    fn directory(setup: &Setup) -> Outcome<Store> {
        Ok(Store::Directory(tempfile::tempdir_in(&setup.args.store)?))
    }

    /// `backup create` or `restore` for one topic.
    pub fn command(&self, verb: &str, topic: &Topic) -> Command {
        let mut command = Command::new(ringlog());
        command.args(verb.split(' '));
        match self {
            Store::Directory(dir) => command.arg(format!("file://{}", dir.path().display())),
            Store::Sink(server) => command.args(server.arguments()),
        };
        command.args(["--json", "--topic", &topic.name, "--bootstrap", &topic.server.bootstrap]);
        command
    }

    fn run(&self, verb: &str, topic: &Topic) -> Outcome<Cost> {
        let (began_ns, mut peak_mib) = (monotonic_ns(), 0.0);
        let mut child = self.command(verb, topic).stdout(Stdio::null()).spawn()?;
        let ended = wait_until("the command has ended", || {
            // The field is gone once the process has exited.
            peak_mib = memory_mib(&[child.id()], "VmHWM:").unwrap_or(peak_mib);
            Ok(child.try_wait()?.is_some())
        });
        child.kill()?;
        if !child.wait()?.success() {
            ended?;
            return Err(format!("`ringlog {verb}` has failed").into());
        }
        Ok(Cost { seconds: seconds_since(began_ns), peak_mib })
    }

    fn mb(&self) -> f64 {
        let Store::Directory(dir) = self else { return 0.0 };
        disk::files(dir.path()).iter().flat_map(fs::metadata).map(|file| file.len() as f64 / 1e6).sum()
    }
}

pub fn backup(turn: &mut Turn) -> Outcome<()> {
    let (setup, server) = (turn.setup, Server::start(turn.setup, turn.peer, UNCACHED)?);
    let [large, small] = write_topics(turn, &server)?;
    let evict = || {
        // Mapped pages would stay in the cache.
        let maps = format!("/proc/{}/maps", server.pids[0]);
        let is_unmapped = || Ok(server.is_smoke_test || !fs::read_to_string(&maps)?.contains(".log"));
        crate::process::wait_until("no segment is mapped", is_unmapped)?;
        server.await_idle().map(|()| disk::evict(&disk::segments(&server.dir)))
    };
    for round in 1..=setup.args.rounds {
        turn.round = round;
        evict()?;
        let consumed = large.run("consume --passes 1")?;
        evict()?;
        let all = Store::sink()?.run("backup create", &large)?;
        let tenth = Store::sink()?.run("backup create", &small)?;
        let mb_per_s = number(&consumed, "bytes")? / 1e6 / all.seconds;
        turn.record_pair_in("backup-rate", number(&consumed, "mb_per_s")?, mb_per_s);
        turn.record_pair_in("backup-memory", tenth.peak_mib, all.peak_mib);
    }
    Ok(())
}

/// Each round first adds a restore point with about 10 MB of new records.
pub fn restore(turn: &mut Turn) -> Outcome<()> {
    let (setup, server) = (turn.setup, Server::start(turn.setup, turn.peer, UNCACHED)?);
    let [large, small] = write_topics(turn, &server)?;
    let (store, small_store) = (Store::directory(setup)?, Store::directory(setup)?);
    store.run("backup create", &large)?;
    small_store.run("backup create", &small)?;
    for round in 1..=setup.args.rounds {
        turn.round = round;
        let (produce, stored_mb) = (format!("produce --partitions {PARTITIONS}"), store.mb());
        let added = large.run(&format!("{produce} --rate 10MB/s {}", timing(0.0, 1.0)))?;
        store.run("backup create", &large)?;
        turn.record_pair_in("increment", number(&added, "bytes")? / 1e6, store.mb() - stored_mb);

        let all = on_new_broker(setup, &large, |topic| store.run("restore", topic))?;
        let load = format!("{produce} --in-flight 32 {}", timing(0.0, all.seconds));
        let produced = on_new_broker(setup, &large, |topic| topic.run(&load))?;
        let tenth = on_new_broker(setup, &small, |topic| small_store.run("restore", topic))?;
        turn.record_pair_in("restore-rate", number(&produced, "mb_per_s")?, store.mb() / all.seconds);
        turn.record_pair_in("restore-memory", tenth.peak_mib, all.peak_mib);
    }
    Ok(())
}

/// Runs `work` for a topic of the same name on an empty broker.
fn on_new_broker<T>(setup: &Setup, topic: &Topic, work: impl FnOnce(&Topic) -> Outcome<T>) -> Outcome<T> {
    let server = Server::start(setup, Peer::Ringlog, Layout::Default)?;
    server.await_idle()?;
    work(&Topic::existing(&server, &topic.name))
}
