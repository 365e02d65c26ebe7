//! Exit codes, JSON keys and routes that release 0.5.0 added. They run on its recorded single broker.

use super::contents::Lines;
use super::fixture::{Opened, utf8};
use super::outputs::{add, with_json};
use crate::broker::{eventually, folder};

const DECLARED: &str = "\
topics:
  - {name: declared, partitions: 2, settings: {retention.ms: 86400000}}
roles:
  - {name: shop, members: [Group:shop]}
acls:
  - {principal: Role:shop, operations: [read], resource: topic, name: declared}
quotas:
  - {user: carol, producer_byte_rate: 10MB}
";
/// Run in this order. `FILE` stands for a file with [`DECLARED`].
const COMMANDS: &[&str] = &[
    "role create ops User:alice",
    "role create ops",
    "role create ops --if-not-exists",
    "role add ops Group:ops",
    "role remove ops User:alice",
    "role list",
    "role delete ops",
    "role delete ops --if-exists",
    "role delete auditors",
    "acl list --effective --user carol --member-of audit --topic ledger",
    "quota set --default-ip connection_creation_rate=100000",
    "quota list --ip 192.0.2.7",
    "quota unset --default-ip",
    "topic describe ledger",
    "topic create wide --partitions 51",
    "topic delete ledger",
    "export",
    "apply --check FILE",
    "apply --yes FILE",
    "apply FILE --check",
    "cluster can-stop",
    "cluster can-stop 1",
    "cluster can-stop 9",
];

pub(super) fn collect(opened: &Opened, lines: &mut Lines) {
    let (broker, scratch) = (opened.cluster.broker(1), folder());
    let file = scratch.path().join("declared.yaml");
    std::fs::write(&file, DECLARED).expect("the file can be written");
    for command in COMMANDS {
        eventually("the broker is stable", || broker.get("/health/stable").0 == 200);
        let words = with_json(command, &[]).into_iter();
        let words: Vec<&str> = words.map(|word| if word == "FILE" { utf8(&file) } else { word }).collect();
        add(command, &broker.cli(&words), lines);
    }
    lines.insert("route /health/stable 200".to_owned());
}
