//! Starting and stopping: what the host or the data folder lacks is one line that says what to change, and exit 1. What
//! is wrong on the command line is exit 2.

use ringlog_tests::broker::{Start, binary, folder};
use ringlog_tests::cli::run;
use ringlog_tests::confine;
use ringlog_tests::files::{contents, files, flip, unchanged};
use ringlog_tests::requests::{KEPT_FROM, record};
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// A user without rights.
const NOBODY: u32 = 65_534;

/// Checks that a start ends with this exit code, and one line that says `what`.
#[track_caller]
fn ends(start: Start, due: i32, what: &str) {
    let (code, errors) = start.refused();
    assert_eq!(errors.lines().count(), 1, "one line is due: {errors}");
    assert_eq!(code, Some(due), "{errors}");
    assert!(errors.starts_with("ringlog: ") && errors.contains(what), "{what:?} was due in {errors:?}");
}

#[track_caller]
pub(crate) fn refused(start: Start, what: &str) {
    ends(start, 1, what);
}

#[track_caller]
fn misused(start: Start, what: &str) {
    ends(start, 2, what);
}

/// A copy of the binary that any user may use, an empty data folder, and commands as a user without rights.
/// Where this user cannot become another one it has no more rights itself, and they are run as this user.
pub(crate) struct Unprivileged {
    folder: TempDir,
}

impl Unprivileged {
    pub(crate) fn new() -> Unprivileged {
        let folder = tempfile::tempdir_in("/var/tmp").unwrap();
        let all = PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(folder.path(), all).unwrap();
        // In another process: a child that a parallel test forks would inherit the open file, and make it "busy" to execute.
        let copied = Command::new("cp").arg(binary()).arg(folder.path().join("ringlog")).status();
        assert!(copied.unwrap().success());
        std::fs::create_dir(folder.path().join("data")).unwrap();
        Unprivileged { folder }
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    pub(crate) fn binary(&self) -> PathBuf {
        self.folder.path().join("ringlog")
    }

    fn start(&self) -> Start {
        let mut start = Start::with_binary(&self.binary(), &self.data());
        lower(start.command());
        start
    }

    /// What a command that fails says.
    fn failure(&self, args: &[&str]) -> String {
        let mut command = Command::new(self.binary());
        lower(&mut command);
        let output = command.args(args).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{args:?}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }
}

/// Takes a command's rights, if there are any.
fn lower(command: &mut Command) {
    if Command::new("true").uid(NOBODY).gid(NOBODY).status().is_ok() {
        command.uid(NOBODY).gid(NOBODY);
    }
}

#[test]
fn the_ready_line_is_as_documented() {
    let data = folder();
    let path = data.path().join("made/on/the/way");
    let broker = Start::new(&path).shards(3).ready();
    let line = &broker.ready_line;
    let words: Vec<&str> = line.split(' ').collect();
    let expected = format!(
        "ringlog ready: {} node 1, 3 shards, 0 partitions, http {}, data {}, {} ms",
        broker.address,
        broker.http,
        path.display(),
        words[words.len() - 2]
    );
    assert_eq!(*line, expected);
    words[words.len() - 2].parse::<u64>().unwrap();
    broker.client().ping();
    assert_eq!(broker.get("/health/live").0, 200);
    assert_eq!(broker.get("/health/ready").0, 200);
    assert!(broker.get("/metrics").1.contains("# EOF"));
    broker.stop();
}

#[test]
fn http_can_be_off() {
    let data = folder();
    let broker = Start::new(data.path()).args(&["--http", "off"]).ready();
    assert!(broker.ready_line.contains(", http off, "), "{}", broker.ready_line);
    broker.client().ping();
    broker.stop();
}

#[test]
fn a_second_signal_changes_nothing() {
    let data = folder();
    for (first, second) in [("TERM", "TERM"), ("INT", "TERM")] {
        let mut broker = Start::new(data.path()).ready();
        let idle = broker.client();
        broker.signal(first);
        broker.signal(second);
        assert_eq!(broker.wait().code(), Some(0), "{}", broker.stderr());
        drop(idle);
    }
}

#[test]
fn a_folder_that_cannot_be_used() {
    let data = folder();
    let file = data.path().join("file");
    std::fs::write(&file, "not a folder").unwrap();
    refused(Start::new(&file), &file.display().to_string());
    refused(Start::new(&file.join("below")), "cannot create the data directory");
    assert_eq!(std::fs::read(&file).unwrap(), b"not a folder");
    refused(Start::new(Path::new("/dev/shm/ringlog-it")), "file system in memory");
    let _ = std::fs::remove_dir(Path::new("/dev/shm/ringlog-it"));
}

#[test]
fn a_folder_that_may_not_be_written() {
    let place = Unprivileged::new();
    std::fs::set_permissions(place.data(), PermissionsExt::from_mode(0o555)).unwrap();
    refused(place.start(), "cannot be written: Permission denied");
    // Where root runs the tests the folder is root's, as on a disk that was just mounted.
    if ringlog_tests::runner::is_root_or_skip() {
        refused(place.start(), &format!("`sudo chown -R {NOBODY} {}`", place.data().display()));
    }
}

/// The service could not write what root makes in its folder, and would not start any more.
#[test]
fn root_is_refused_the_folder_of_another_users_broker() {
    let place = Unprivileged::new();
    std::fs::set_permissions(place.data(), PermissionsExt::from_mode(0o777)).unwrap();
    place.start().ready().stop();
    // Where root does not run the tests, no other user ran it.
    if ringlog_tests::runner::is_root_or_skip() {
        let by_hand = Start::with_binary(&place.binary(), &place.data());
        refused(by_hand, &format!("put `sudo -u '#{NOBODY}'` before the command"));
    }
    place.start().ready().stop();
}

#[test]
fn a_folder_that_may_not_be_read() {
    let place = Unprivileged::new();
    let (data, file) = (place.data(), place.data().join("VERSION"));
    std::fs::write(&file, "").unwrap();
    std::fs::set_permissions(&data, PermissionsExt::from_mode(0o000)).unwrap();
    let (dir, file) = (data.to_str().unwrap(), file.to_str().unwrap());
    for (args, what) in [(["check", "--data-dir", dir], dir), (["dump", "metadata", file], file)] {
        let said = place.failure(&args);
        assert!(said.contains(&format!("{what} cannot be read: Permission denied")), "{said}");
    }
    std::fs::set_permissions(&data, PermissionsExt::from_mode(0o755)).unwrap();
}

#[test]
fn a_start_waits_for_the_segment_writes_of_a_killed_process() {
    // Only a ring's writes can outlast their process.
    if ringlog_tests::runner::skip_without_io_uring() {
        return;
    }
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let topics = std::fs::File::open(data.path().join("topics")).unwrap();
    assert!(topics.try_lock().is_err(), "the shards' rings hold it");
    // Stands in for a ring whose write is stuck at the disk.
    topics.lock_shared().unwrap();
    broker.kill();
    let broker = Start::new(data.path()).begun();
    broker.wait_stderr("waiting for the previous process's writes", 1);
    let has_recovered = || data.path().join("wal/2").exists();
    assert!(!has_recovered());
    topics.unlock().unwrap();
    ringlog_tests::broker::eventually("recovery runs", has_recovered);
    broker.kill();
}

#[test]
fn an_address_in_use() {
    let data = folder();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    for option in ["--http", "--listen"] {
        let start = Start::new(data.path()).args(&[option, &address]);
        let says =
            format!("{address} is in use by another process: stop it, or set another address with {option}");
        refused(start, &says);
    }
}

#[test]
fn a_second_process_on_the_same_data() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    refused(Start::new(data.path()), "is in use by another ringlog process");
    broker.client().ping();
    broker.stop();
}

#[test]
fn the_advice_that_populates_pages_is_not_required() {
    let data = folder();
    let mut sandboxed = Start::new(data.path());
    confine::block_populate_read(sandboxed.command());
    let broker = sandboxed.ready();
    broker.client().ping();
    broker.stop();
}

#[test]
fn limits_of_the_host() {
    let data = folder();
    let mut few_files = Start::new(data.path());
    confine::limit(few_files.command(), libc::RLIMIT_NOFILE, 256);
    refused(few_files, "the open file limit is 256,");
    let mut blocked = Start::new(data.path()).set("ringlog.io", "uring");
    confine::block_io_uring(blocked.command());
    refused(blocked, "io_uring is blocked");
    let mut too_little_for_any = Start::new(data.path()).set("ringlog.io", "uring");
    confine::limit(too_little_for_any.command(), libc::RLIMIT_MEMLOCK, 64 << 10);
    refused(too_little_for_any, "the locked memory limit is 64 KiB");
    // Root may lock what it likes where there is enough for one executor: others need it for each.
    let place = Unprivileged::new();
    std::fs::set_permissions(place.data(), PermissionsExt::from_mode(0o777)).unwrap();
    let mut little_memory = place.start().shards(15).set("ringlog.io", "uring");
    confine::limit(little_memory.command(), libc::RLIMIT_MEMLOCK, 512 << 10);
    refused(little_memory, "the locked memory limit is 512 KiB, but 16 executors need ");
    place.start().ready().stop();
}

#[test]
fn every_thread_stays_on_the_cores_that_are_named() {
    let data = folder();
    let core = ringlog_server::host::cores().unwrap().pop().unwrap().to_string();
    let broker = Start::new(data.path()).args(&["--cores", &core]).ready();
    for task in std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap() {
        // One that has ended since has none.
        let Ok(status) = std::fs::read_to_string(task.unwrap().path().join("status")) else { continue };
        // The kernel's own workers for io_uring go where it wants them.
        if !status.starts_with("Name:\tiou-") {
            let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
            assert_eq!(allowed.map(str::trim), Some(core.as_str()), "{status}");
        }
    }
    broker.stop();
    misused(Start::new(data.path()).args(&["--cores", "4095"]), "--cores: core 4095 does not exist");
}

#[test]
fn settings_that_make_no_sense() {
    let data = folder();
    let start = || Start::new(data.path());
    misused(start().set("log.retenton.ms", 1), "the nearest one is log.retention.ms");
    misused(start().set("num.partitions", "many"), "Invalid value many for configuration num.partitions");
    misused(start().set("ringlog.memory.bytes", 1), "ringlog.memory.bytes");
    misused(start().set("log.retention.hours", 0), "Value must be unlimited (-1) or at least 1");
    misused(start().set("node.id", "one"), "node.id: `one` is not a whole number");
    let file = data.path().join("ringlog.toml");
    let with_file = || start().args(&["--config", &file.display().to_string()]);
    refused(with_file(), "ringlog.toml: cannot be read");
    std::fs::write(&file, "num.partition = 3").unwrap();
    refused(with_file(), "the nearest one is num.partitions");
    refused(with_file().set("num.partitions", 3), "the nearest one is num.partitions");
    std::fs::write(&file, "num.partitions = 3").unwrap();
    misused(with_file().set("num.partitions", "many"), "ringlog: Invalid value many");
    assert!(!data.path().join("VERSION").exists(), "nothing was written");
}

#[test]
fn options_that_do_not_fit_together() {
    let data = folder();
    let path = data.path().join("data");
    let (port, other) = (["--peer-listen", "127.0.0.1:0"], "2@127.0.0.1:1");
    misused(Start::new(&path).args(&["--voters", "1@127.0.0.1:1"]), "--peer-listen");
    misused(Start::new(&path).args(&["--join", "127.0.0.1:1"]), "--peer-listen");
    misused(
        Start::new(&path).args(&port).args(&["--voters", other]),
        "--voters does not include this node id (1)",
    );
    let twice = format!("{other},{other}");
    misused(Start::new(&path).args(&port).args(&["--voters", &twice]), "--voters lists a node id twice");
    misused(Start::new(&path).args(&["--advertise", "0.0.0.0:0"]), "with --advertise HOST:PORT");
    misused(
        Start::new(&path).args(&port).args(&["--peer-advertise", "[::]:0"]),
        "with --peer-advertise HOST:PORT",
    );
    assert!(!path.exists(), "nothing was written");
}

#[test]
fn the_data_of_others() {
    let data = folder();
    Start::new(data.path()).ready().stop();
    refused(Start::new(data.path()).args(&["--node-id", "2"]), "belongs to node 1, not to node 2");
    let version = data.path().join("VERSION");
    let text = std::fs::read_to_string(&version).unwrap();
    let before = contents(data.path());
    std::fs::write(&version, text.replace("format = 10", "format = 99\nnew = true")).unwrap();
    refused(Start::new(data.path()), "has format 99, but this version supports formats up to ");
    let line = text.lines().find(|line| line.starts_with("cluster_id")).unwrap();
    let other = text.replace(line, "cluster_id = \"0b7c9a5e-3f1d-4c52-9a57-8b1f8b0d2a11\"");
    std::fs::write(&version, other).unwrap();
    refused(Start::new(data.path()), "belong to different clusters");
    std::fs::write(&version, &text[..text.len() / 2]).unwrap();
    refused(Start::new(data.path()), "VERSION is corrupt");
    std::fs::remove_file(&version).unwrap();
    refused(Start::new(data.path()), "no VERSION file");
    std::fs::write(&version, text).unwrap();
    unchanged(data.path(), &before);
    Start::new(data.path()).ready().stop();
}

#[test]
fn a_directory_from_before_the_first_release_is_refused() {
    let data = folder();
    Start::new(data.path()).ready().stop();
    let version = data.path().join("VERSION");
    let text = std::fs::read_to_string(&version).unwrap();
    let (_, rest) = text.split_once('\n').expect("the first line has the format");
    for format in ["format = 5", "format = 6\nleft_in = 5"] {
        std::fs::write(&version, format!("{format}\n{rest}")).unwrap();
        let before = contents(data.path());
        let why = "has format 5, which predates release 0.1.0";
        refused(Start::new(data.path()), why);
        assert!(
            run(&["check", "--repair", "--data-dir", data.path().to_str().unwrap()]).failed().contains(why)
        );
        unchanged(data.path(), &before);
    }
}

/// A folder with some records whose broker was killed: all of it is in the WAL.
fn killed_with_records(records: usize) -> TempDir {
    let data = folder();
    let broker = Start::new(data.path()).shards(1).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    for n in 0..records {
        assert_eq!(client.produce("t", 0, record(&n.to_be_bytes().repeat(100))), (0, n as i64));
    }
    broker.kill();
    data
}

fn wal_files(data: &Path) -> Vec<PathBuf> {
    files(&data.join("wal"), "wal")
}

/// Positions of the commits in a WAL file that have frames.
fn commits(file: &Path) -> Vec<u64> {
    let bytes = std::fs::read(file).unwrap();
    let starts = (0..bytes.len()).step_by(4096);
    let full = starts.filter(|at| bytes[*at..].starts_with(b"RLCOMMIT") && bytes[at + 56..at + 60] != [0; 4]);
    full.map(|at| at as u64).collect()
}

#[test]
fn damage_below_what_is_durable_is_refused_and_no_data_change() {
    let data = killed_with_records(50);
    let file = wal_files(data.path()).into_iter().find(|file| commits(file).len() > 20).unwrap();
    let at = commits(&file)[10];
    flip(&file, at + 200);
    // Which topics there are only current metadata tell: their log is begun anew before the records are looked at.
    let raft = data.path().join("metadata/raft");
    let others = || contents(data.path()).into_iter().filter(|(path, _)| !path.starts_with(&raft)).collect();
    let before: BTreeMap<PathBuf, Vec<u8>> = others();
    for _ in 0..2 {
        let (code, errors) = Start::new(data.path()).refused();
        assert_eq!(code, Some(1));
        let line = errors.lines().last().unwrap();
        let name = file.strip_prefix(data.path()).unwrap().display().to_string();
        let touches = ["it affects t/0 offsets ", " to 49; "];
        let says = [
            "acknowledged data are damaged",
            &name,
            &at.to_string(),
            "nothing outside metadata/raft/ was changed",
        ];
        for what in says.into_iter().chain(touches) {
            assert!(line.contains(what), "{what:?} was due in {line:?}");
        }
    }
    assert!(others() == before, "a refused start changed data");
    flip(&file, at + 200);
    let broker = Start::new(data.path()).ready();
    assert_eq!(broker.client().read_all("t", 0, 0).len(), 50);
    broker.stop();
}

#[test]
fn a_torn_tail_is_cut_and_the_rest_is_there() {
    let data = killed_with_records(20);
    let file = wal_files(data.path()).into_iter().find(|file| commits(file).len() > 10).unwrap();
    // A commit that was being written when the power went: its head is there, its frames are not.
    let last = *commits(&file).last().unwrap();
    let handle = std::fs::OpenOptions::new().read(true).write(true).open(&file).unwrap();
    let mut head = [0; 64];
    handle.read_exact_at(&mut head, last).unwrap();
    let end = {
        let bytes = std::fs::read(&file).unwrap();
        let starts = (4096..bytes.len()).step_by(4096);
        starts.filter(|at| bytes[*at..].starts_with(b"RLCOMMIT")).max().unwrap() as u64 + 8192
    };
    handle.write_all_at(&head, end).unwrap();
    let broker = Start::new(data.path()).ready();
    let all = broker.client().read_all("t", 0, 0);
    assert_eq!(all.len(), 20);
    broker.stop();
}

#[test]
fn data_of_unknown_topics_are_set_aside() {
    let data = killed_with_records(3);
    let stranger = "5c1d2d5e-97c4-4f4e-8f5b-d41a5a3f9a77";
    let from = data.path().join("topics").join(stranger).join("0");
    std::fs::create_dir_all(&from).unwrap();
    std::fs::write(from.join("00000000000000000000.log"), "records of somebody").unwrap();
    let broker = Start::new(data.path()).ready();
    broker.wait_stderr(&format!("moved the data of an unknown topic to stray/ topic_id={stranger}"), 1);
    assert_eq!(broker.client().read_all("t", 0, 0).len(), 3);
    broker.stop();
    assert!(!from.exists());
    let aside = contents(&data.path().join("stray"));
    assert!(aside.values().any(|bytes| bytes == b"records of somebody"), "{:?}", aside.keys());
}

#[test]
fn any_number_of_shards_serves_the_same_data() {
    let data = folder();
    let mut sent = Vec::new();
    for (life, shards) in [2, 1, 4, 3, 2].into_iter().enumerate() {
        let broker = Start::new(data.path()).shards(shards).ready();
        let mut client = broker.client();
        if life == 0 {
            client.create_topic("t", 6, &[]);
        }
        for partition in 0..6 {
            let value = [life as u8, partition as u8].repeat(50);
            let batch = record(&value);
            assert_eq!(client.produce("t", partition, batch.clone()), (0, life as i64));
            sent.push((partition, batch));
        }
        for partition in 0..6 {
            let stored = client.read_all("t", partition, 0);
            let expected = sent.iter().filter(|(p, _)| *p == partition);
            assert!(expected.map(|(_, b)| &b[KEPT_FROM..]).eq(stored.iter().map(|s| &s.bytes[KEPT_FROM..])));
        }
        if life % 2 == 0 { broker.stop() } else { broker.kill() }
    }
}
