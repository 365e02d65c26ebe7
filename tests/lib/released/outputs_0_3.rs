//! Exit codes and JSON keys of the subcommands that release 0.3.0 added. They run on its recorded single broker.

use super::V0_3;
use super::contents::Lines;
use super::fixture::{Opened, SINGLE, utf8};
use super::outputs::{add, with_json};
use crate::broker::{Broker, Start, eventually, folder};
use crate::cli::run;
use crate::files::files;

/// Run in this order. A word in capitals stands for a path or a URL.
const CLIENT_COMMANDS: &[&str] = &[
    "group list --type share",
    "group describe readers --members",
    "group describe workers --members",
    "group config set runners share.delivery.count.limit=3",
    "group config set runners no.such.setting=1",
    "group config get runners",
    "group config unset runners share.delivery.count.limit",
    "group reset fresh --topic jobs --to earliest --share",
    "consume jobs --share-group fresh --exit-at-end",
    "group delete audit --topic codecs",
    "consume codecs --export",
    "search codecs --key a",
    "search codecs --key missing",
    "search codecs --regex (",
    "search tiered --key a",
    "search tiered --key a --remote",
    "topic describe tiered",
    "remote verify tiered --deep",
    "remote verify codecs",
    "backup create BACKUP",
    "disk list",
    "disk list 9",
    "debug bundle --output BUNDLE",
];
const STORE_COMMANDS: &[&str] = &[
    "backup list BACKUP",
    "backup verify BACKUP --deep",
    "backup prune BACKUP --keep 1ms --dry-run",
    "backup prune BACKUP --keep 30",
];
/// Run against an empty broker.
const RESTORE_COMMANDS: &[&str] = &[
    "restore BACKUP --dry-run --skip-security",
    "restore BACKUP --topic jobs --groups",
    "restore BACKUP --topic missing",
    "restore ARCHIVE --from-archive",
];
const DISK_COMMANDS: &[&str] = &[
    "disk drop 1 SECOND",
    "disk retry 1 SECOND",
    "disk drain 1 SECOND --no-wait",
    "disk drain 1 SECOND --cancel",
];

/// The arguments of a command line, with `--json` and with values in place of their names.
fn arguments<'a>(command: &'a str, values: &[(&str, &'a str)]) -> Vec<&'a str> {
    let value = |word| values.iter().find(|(name, _)| *name == word).map_or(word, |(_, value)| *value);
    with_json(command, &[]).into_iter().map(value).collect()
}

/// The commands that read the directories of the stopped broker. They change nothing.
pub(super) fn of_file_commands(opened: &Opened, lines: &mut Lines) {
    let directories = opened.cluster.data_dirs(1);
    let values = [("FIRST", utf8(&directories[0])), ("SECOND", utf8(&directories[1]))];
    let check = "check --data-dir FIRST --data-dir SECOND";
    add(check, &run(&arguments(check, &values)), lines);
    for path in files(&directories[0].join("metadata"), "log") {
        add("dump metadata", &run(&with_json("dump metadata", &[utf8(&path)])), lines);
    }
}

/// `recover-quorum`, on a directory of the recorded cluster.
pub(super) fn of_quorum_recovery(opened: &Opened, lines: &mut Lines) {
    for command in ["recover-quorum", "recover-quorum --accept-data-loss"] {
        add(command, &run(&with_json(command, &["--data-dir", utf8(&opened.directories[0])])), lines);
    }
}

fn of_migration(source: &Broker, destination: &Broker, lines: &mut Lines) {
    let start = |command: &str| {
        destination.cli_started(&with_json(command, &["--topic", "codecs", "--from", &source.address]))
    };
    let mirror = start("migrate --refresh 100ms");
    eventually("the copy is complete", || {
        let topic = start("migrate status").end().json()["topics"][0].take();
        topic["state"] == "mirroring" && topic["lag"] == 0
    });
    for command in ["migrate status", "migrate verify", "migrate cutover --quiet-period 100ms"] {
        add(command, &start(command).end(), lines);
    }
    add("migrate", &mirror.end(), lines);
}

fn of_group_records(opened: &Opened, lines: &mut Lines) {
    let (command, topic) = ("dump segment --groups", opened.cluster.client(1).topic_id("__consumer_offsets"));
    // The running broker can be writing to its own segments.
    for directory in SINGLE.of(V0_3).extract_all(1) {
        for path in files(&directory.path().join(format!("topics/{topic}")), "log") {
            add(command, &run(&with_json(command, &[utf8(&path)])), lines);
        }
    }
}

/// The commands that need the running broker or its store.
pub(super) fn of_client_commands(opened: &Opened, lines: &mut Lines) {
    let (broker, scratch) = (opened.cluster.broker(1), folder());
    let store = opened.state.store.as_ref().expect("the release has a store");
    let (backup, archive) = (store.backup_url(), store.archive_url());
    let (bundle, second) = (scratch.path().join("bundle.tar.gz"), opened.cluster.data_dirs(1).remove(1));
    let values =
        [("BACKUP", &*backup), ("ARCHIVE", &*archive), ("BUNDLE", utf8(&bundle)), ("SECOND", utf8(&second))];
    let destination =
        Start::new(&scratch.path().join("data")).shards(1).set("offsets.topic.num.partitions", 1).ready();
    for command in STORE_COMMANDS {
        add(command, &run(&arguments(command, &values)), lines);
    }
    for (broker, commands) in [(&destination, RESTORE_COMMANDS), (broker, CLIENT_COMMANDS)] {
        commands.iter().for_each(|command| add(command, &broker.cli(&arguments(command, &values)), lines));
    }
    add("cluster status (tiered)", &broker.cli(&with_json("cluster status", &[])), lines);
    of_group_records(opened, lines);
    of_migration(broker, &destination, lines);
    let console = broker.cli_started(&["console", "--listen", "127.0.0.1:0"]);
    console.wait_out("ringlog console: ");
    console.interrupt();
    lines.insert(format!("exit `console` after SIGINT {:?}", console.end().status));
    for command in DISK_COMMANDS {
        add(command, &broker.cli(&arguments(command, &values)), lines);
    }
}
