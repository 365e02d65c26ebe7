//! Who may use what: dependencies point down only, decisions are pure, one file reads the clock.

use super::files::{self, File, report};
use super::rust::{UsedPath, code_only, line_of, paths, words};

/// In these folders, these paths are not used.
struct Rule {
    folders: &'static [&'static str],
    but_not: &'static [&'static str],
    forbidden: &'static [&'static str],
    why: &'static str,
}

/// The crates of pure state machines.
const MACHINES: &[&str] = &["src/machine", "src/schema", "src/transfer"];

const RULES: &[Rule] = &[
    Rule {
        folders: &["storage"],
        but_not: &[],
        forbidden: &["ringlog_net", "glommio", "tracing"],
        why: "storage knows nothing of requests, replication or sockets",
    },
    Rule {
        folders: &["net", "src/wire"],
        but_not: &[],
        forbidden: &["ringlog_storage", "glommio"],
        why: "net knows nothing of partitions, and its users drive the sockets",
    },
    Rule {
        folders: MACHINES,
        but_not: &[],
        forbidden: &[
            "ringlog_api",
            "ringlog_net",
            "ringlog_platform",
            "ringlog_server",
            "glommio",
            "futures_lite",
            "hyper",
            "kafka_protocol",
            "libc",
            "signal_hook",
            "tracing",
            "tracing_subscriber",
            "std::env",
            "std::fs",
            "std::net",
            "std::os",
            "std::process",
            "std::sync::Mutex",
            "std::sync::RwLock",
            "std::sync::mpsc",
            "std::thread",
            "std::time::Instant",
            "std::time::SystemTime",
            "uuid::Uuid::new_v4",
            "Uuid::new_v4",
        ],
        why: "machines are pure: no sockets, files, clocks, threads or randomness, and no wire structs",
    },
    Rule {
        folders: &["src"],
        but_not: &["src/machine/control_plane/consensus"],
        forbidden: &["raft", "slog"],
        why: "only the consensus machine knows raft-rs",
    },
    Rule {
        folders: &["src/registry"],
        but_not: &["src/registry/acl.rs", "src/registry/store.rs", "src/registry/topic.rs"],
        forbidden: &[
            "kafka_protocol",
            "ringlog_client::kafka",
            "ringlog_platform",
            "std::sync::Mutex",
            "Uuid::new_v4",
        ],
        why: "the registry's decisions are pure, so that its simulation can run them",
    },
    Rule {
        folders: &["src/client", "src/platform", "src/registry"],
        but_not: &[],
        forbidden: &["ringlog_server"],
        why: "they are not compiled after the broker: move what both need to src/platform",
    },
    Rule {
        folders: &["src/api"],
        but_not: &[],
        forbidden: &["ringlog_platform", "ringlog_server", "glommio", "tracing"],
        why: "an API is check, plan and reply; the shell waits",
    },
    Rule {
        folders: &["src"],
        but_not: &["src/server/runtime"],
        forbidden: &["glommio"],
        why: "the runtime wraps glommio, so that a busy shard notices every wake-up",
    },
    Rule {
        folders: &["src"],
        but_not: &["src/platform/logging.rs", "src/server/control/start.rs"],
        forbidden: &[
            "tracing::debug",
            "tracing::error",
            "tracing::event",
            "tracing::info",
            "tracing::trace",
            "tracing::warn",
        ],
        why: "logger names are released: use the macros of src/platform/logging.rs",
    },
    Rule {
        folders: &["src/server/shard", "src/api"],
        but_not: &[],
        forbidden: &["std::sync::Mutex", "std::sync::MutexGuard", "std::sync::RwLock", "std::sync::Condvar"],
        why: "shards share nothing: Rc and RefCell inside, messages between",
    },
    Rule {
        folders: &["src/server/shard"],
        but_not: &[
            "src/server/shard/housekeeping.rs",
            "src/server/shard/bootstrap.rs",
            "src/server/shard/controller.rs",
        ],
        forbidden: &["ringlog_server::runtime::timer"],
        why: "what there may be many of has no timer of its own: src/server/shard/timers.rs",
    },
    Rule {
        folders: &["src/server/runtime", "src/server/transport"],
        // It shares the aligned buffers and the opening of files with storage.
        but_not: &["src/server/runtime/file.rs"],
        forbidden: &[
            "ringlog_api",
            "ringlog_server::broker",
            "ringlog_server::control",
            "ringlog_machine",
            "ringlog_server::node",
            "ringlog_server::shard",
            "kafka_protocol",
            "ringlog_storage",
        ],
        why: "the runtime and the transport know nothing about requests, partitions or metadata",
    },
    Rule {
        folders: &["src/api", "src/platform", "src/server"],
        but_not: &[],
        forbidden: &["ringlog_transfer", "clap"],
        why: "they run in a command, not in a broker",
    },
    Rule {
        folders: &["src/server/telemetry"],
        but_not: &[],
        forbidden: &["ringlog_server::shard", "ringlog_server::control", "ringlog_api"],
        why: "telemetry is told; it never asks a shard",
    },
    Rule {
        folders: &["tests/sim"],
        but_not: &[],
        forbidden: &["glommio", "ringlog_platform", "ringlog_server", "std::thread"],
        why: "the simulator runs machines and pure storage, repeatably",
    },
];

/// Paths that a folder may use although a rule forbids what they lie in.
const EXCEPTIONS: &[(&str, &str, &str)] = &[
    (
        "src/server/shard/host.rs",
        "std::sync::Mutex",
        "all shards share the throttles' quotas and the rejected batches; neither is locked for an ordinary append",
    ),
    (
        "src/server/shard/decompress.rs",
        "std::sync::Mutex",
        "only helper threads take the lock, to decompress in turn",
    ),
    (
        "src/machine/control_plane/files/log_file.rs",
        "Uuid::new_v4",
        "the default source of file ids; simulators pass their own",
    ),
    ("src/schema/json/tests.rs", "std::net", "a test shows that a `$ref` causes no request"),
    ("src/schema/json/tests.rs", "std::fs", "the same for a file"),
    ("tests/sim/seeds.rs", "std::thread", "seeds run side by side, each of them on one thread"),
];

/// The one file that reads clocks.
const CLOCK: &str = "src/platform/clock.rs";

/// The source directory of each library, and its name.
const CRATES: [(&str, &str); 14] = [
    ("src/api/", "ringlog_api"),
    ("src/cli/", "ringlog_cli"),
    ("src/client/", "ringlog_client"),
    ("src/inspect/", "ringlog_inspect"),
    ("src/platform/", "ringlog_platform"),
    ("src/registry/", "ringlog_registry"),
    ("src/schema/", "ringlog_schema"),
    ("src/server/", "ringlog_server"),
    ("src/transfer/", "ringlog_transfer"),
    ("src/wire/", "ringlog_wire"),
    ("src/machine/", "ringlog_machine"),
    ("src/", "ringlog"),
    ("storage/src/", "ringlog_storage"),
    ("net/src/", "ringlog_net"),
];

/// The crate and the modules down to a library's file. Empty for any other file.
pub fn module_path(file: &str) -> Vec<&str> {
    let found = CRATES.iter().find_map(|(directory, name)| Some((*name, file.strip_prefix(directory)?)));
    let Some((name, inside)) = found else { return Vec::new() };
    let modules = inside.trim_end_matches(".rs").split('/');
    [name].into_iter().chain(modules.filter(|module| !matches!(*module, "lib" | "main" | "mod"))).collect()
}

/// The path with a leading `crate`, `self` or `super` resolved, seen from the file's top module.
pub fn resolved(file: &str, path: &str) -> String {
    let mut module = module_path(file);
    let mut rest = path;
    while !module.is_empty()
        && let Some((first, tail)) = rest.split_once("::")
    {
        match first {
            "crate" => module.truncate(1),
            "super" => module.truncate((module.len() - 1).max(1)),
            "self" => {}
            _ => break,
        }
        rest = tail;
    }
    if rest == path { path.to_owned() } else { format!("{}::{rest}", module.join("::")) }
}

pub fn starts_with_path(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

fn violations(file: &File, used: &[UsedPath]) -> Vec<String> {
    let mut found = Vec::new();
    for rule in RULES {
        let concerned = rule.folders.iter().any(|folder| file.is_in(folder))
            && !rule.but_not.iter().any(|folder| file.is_in(folder));
        if !concerned {
            continue;
        }
        for UsedPath { path, line } in used {
            let path = resolved(&file.path, path);
            let is_excepted = EXCEPTIONS
                .iter()
                .any(|(folder, excepted, _)| file.is_in(folder) && starts_with_path(&path, excepted));
            if is_excepted {
                continue;
            }
            if rule.forbidden.iter().any(|forbidden| starts_with_path(&path, forbidden)) {
                found.push(format!("{}:{line}: {path} ({})", file.path, rule.why));
            }
        }
    }
    found
}

#[test]
fn imports_follow_the_table() {
    let mut found = Vec::new();
    for file in files::rust() {
        found.extend(violations(&file, &paths(&code_only(&file.text))));
    }
    report("paths that this folder may not use", &found);
}

#[test]
fn machines_never_await() {
    let mut found = Vec::new();
    for file in files::rust().iter().filter(|file| MACHINES.iter().any(|path| file.is_in(path))) {
        let code = code_only(&file.text);
        for word in ["async", "await"] {
            found
                .extend(words(&code, word).map(|at| format!("{}:{}: {word}", file.path, line_of(&code, at))));
        }
    }
    report("a machine never awaits", &found);
}

#[test]
fn one_file_reads_the_clock() {
    let mut found = Vec::new();
    for file in files::rust().iter().filter(|file| file.path != CLOCK) {
        for UsedPath { path, line } in paths(&code_only(&file.text)) {
            if path.ends_with("Instant::now") || path.ends_with("SystemTime::now") {
                found.push(format!("{}:{line}: {path}", file.path));
            }
        }
    }
    report("time is an argument; only src/platform/clock.rs reads it", &found);
}

#[test]
fn forbidden_paths_are_found() {
    let file = |path: &str, text: &str| File { path: path.to_owned(), text: text.to_owned() };
    for (path, text, is_found) in [
        ("src/machine/a.rs", "use glommio::Task;", true),
        ("src/machine/a.rs", "use ringlog_server::{host, shard::Mesh};", true),
        ("src/server/telemetry/a/b.rs", "use super::super::super::shard::x;", true),
        ("src/machine/a/b.rs", "use super::super::error::ErrorCode;", false),
        ("src/machine/a.rs", "// glommio::Task\nuse std::collections::BTreeMap;", false),
        ("src/machine/a.rs", "fn f() { std::fs::read(p) }", true),
        ("src/machine/coordinators/group.rs", "use raft::RawNode;", true),
        ("src/machine/control_plane/consensus/node.rs", "use raft::RawNode;", false),
        ("src/client/connect.rs", "use ringlog_server::host;", true),
        ("src/registry/store.rs", "use ringlog_server::host;", true),
        ("src/client/connect.rs", "use ringlog_platform::clock;", false),
        ("net/src/lib.rs", "use ringlog_storage::wal;", true),
        ("src/server/shard/mod.rs", "use glommio::Task;", true),
        ("src/server/runtime/task.rs", "use glommio::Task;", false),
        ("src/server/shard/mod.rs", "use std::sync::{Arc, MutexGuard};", true),
        ("src/server/shard/host.rs", "use std::sync::{Mutex, PoisonError};", false),
        ("src/server/shard/fetch.rs", "async fn f() { crate::runtime::timer::sleep(t).await }", true),
        ("src/server/shard/housekeeping.rs", "async fn f() { crate::runtime::timer::sleep(t).await }", false),
        ("src/server/runtime/task.rs", "use ringlog_machine::cluster::metadata::Image;", true),
        ("src/server/transport/mod.rs", "use ringlog_storage::PartitionKey;", true),
        ("src/server/transport/mod.rs", "use {crate::runtime::signal::Signal, ringlog_net::peer};", false),
        ("tests/sim/disk.rs", "use ringlog_server::shard::Mesh;", true),
        ("tests/sim/disk.rs", "use ringlog_server::control::run;", true),
        ("tests/sim/disk.rs", "use ringlog_machine::control_plane::files::raft_log::{self, RaftLog};", false),
        ("src/machine/control_plane/files/raft_log.rs", "use raft::Entry;", true),
    ] {
        let file = file(path, text);
        let found = violations(&file, &paths(&code_only(text)));
        assert_eq!(!found.is_empty(), is_found, "{path}: {text}: {found:?}");
    }
}
