//! `ringlog migrate` between two brokers. `tests/clients/migration` has Kafka as the source.

use crate::export::call_raw;
use crate::security_commands::{ALICE, Secured, await_level};
use crate::transactions::producer::Producer;
use ringlog_machine::data_plane::import::request::DescribeImports;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::{Ran, Running, run};
use ringlog_tests::released::fixture::SINGLE;
use ringlog_tests::requests::{batch, record};
use ringlog_tests::sasl::with_users;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

const CUTOVER: &str = "cutover --quiet-period 100ms";
const DESCRIBE_IMPORTS: i16 = 20_005;

fn start(data: &Path) -> Start {
    let start = Start::new(data).shards(1).set("group.initial.rebalance.delay.ms", 0);
    start.set("transaction.state.log.num.partitions", 1).set("offsets.topic.num.partitions", 1)
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

#[track_caller]
fn cli(broker: &Broker, line: &str) -> String {
    broker.cli(&words(line)).done().out
}

fn write(broker: &Broker, topic: &str, partition: i32, value: &str) {
    eventually("the partition accepts records", || {
        broker.client().produce(topic, partition, record(value.as_bytes())).0 == 0
    });
}

fn committed(broker: &Broker) -> String {
    cli(broker, "consume t --exit-at-end --isolation read_committed")
}

#[track_caller]
fn assert_fails(ran: &Ran, cause: &str) {
    assert!(ran.status == Some(1) && ran.err.contains(cause), "{cause}: {ran:?}");
}

struct Pair {
    source: Broker,
    destination: Broker,
    data: TempDir,
}

impl Pair {
    /// The source has the topic `t` with one record.
    fn start() -> Pair {
        let data = folder();
        let [source, destination] =
            ["source", "destination"].map(|name| start(&data.path().join(name)).ready());
        source.client().create_topic("t", 1, &[]);
        write(&source, "t", 0, "a");
        Pair { source, destination, data }
    }

    fn spawn(&self, line: &str) -> Running {
        self.destination
            .cli_started(&words(&format!("migrate --refresh 100ms {line} --from {}", self.source.address)))
    }

    fn run(&self, line: &str) -> Ran {
        self.spawn(line).end()
    }

    /// Starts the command of the manual that contains `text`.
    fn documented(&self, text: &str) -> Running {
        let mut lines = include_str!("../../docs/operating/migrating.md").lines();
        let line = lines.find(|line| line.starts_with("ringlog migrate") && line.contains(text)).unwrap();
        let line = line.replace("kafka-1:9092", &self.source.address);
        Running::start(&words(&line.replace("ringlog-1:9092", &self.destination.address))[1..])
    }

    fn status(&self) -> Vec<Value> {
        self.run("status --json").json()["topics"].as_array().unwrap().clone()
    }

    fn catch_up(&self) {
        eventually("no lag", || self.status().iter().all(|it| it["state"] == "mirroring" && it["lag"] == 0));
    }

    /// Mirrors everything, and kills the command.
    fn copy(&self) {
        let _mirror = self.spawn("");
        self.catch_up();
    }

    /// Runs a shell command beside the data directories while the source is stopped.
    fn restart_source(mut self, script: &str) -> Pair {
        self.source.stop();
        assert!(
            Command::new("sh").args(["-c", script]).current_dir(self.data.path()).status().unwrap().success()
        );
        self.source = start(&self.data.path().join("source")).ready();
        self
    }
}

#[test]
fn topics_partitions_settings_and_log_starts_are_followed() {
    let pair @ Pair { source, destination, .. } = &Pair::start();
    cli(source, "topic alter t --config segment.ms=987654");
    pair.copy();
    assert_eq!(source.client().produce("t", 0, batch(&[b"b", b"c", b"d"], -1, None)).0, 0);
    assert_eq!(source.client().delete_records("t", 0, 3), (0, 3));
    let mirror = pair.spawn("--json");
    eventually("the expired records are reported", || pair.status()[0]["expired"] == 2);
    assert_eq!(committed(destination), "d\n");
    assert_ne!(destination.client().produce("t", 0, record(b"refused")).0, 0);

    cli(source, "topic alter t --partitions 2 --config retention.bytes=123456789 --delete-config segment.ms");
    source.client().create_topic("later", 1, &[]);
    write(source, "t", 1, "e");
    assert_eq!(source.client().delete_records("t", 0, 4), (0, 4));
    pair.catch_up();
    eventually("the settings and the log start follow", || {
        let described = cli(destination, "topic describe t");
        described.contains("123456789") && !described.contains("987654") && committed(destination) == "e\n"
    });
    assert_eq!(pair.run("verify --json --topic t").done().json()["topics"][0]["equal"], 1);
    mirror.interrupt();
    assert_eq!(mirror.end().done().json()["cut_over"], false);
}

#[test]
fn a_cutover_waits_for_the_clients_and_notices_late_records() {
    let pair @ Pair { source, destination, .. } = &Pair::start();
    let refuses = |cause| assert_fails(&pair.run("cutover --wait 0"), cause);
    refuses("no selected topic is mirrored");
    pair.copy();
    let mut client = source.client();
    let mut producer = Producer::init(&mut client, "x");
    producer.write(&mut client, 0, "b");
    refuses("copied up to offset 1 of 2");
    let mirror = pair.spawn("--json");
    pair.catch_up();
    refuses("open transaction at offset 1");
    producer.end(&mut client, true);
    cli(source, "group reset g --topic t --to 1");
    let consumer = source.cli_started(&words("consume t --group g"));
    consumer.wait_out("b");
    eventually("the member is the last obstacle", || {
        pair.run("cutover --wait 0").err.contains("group g is still active")
    });
    consumer.interrupt();
    let _ = consumer.end();
    write(source, "t", 0, "c");

    let report = pair.run(&format!("{CUTOVER} --json")).done().json();
    assert_eq!((&report["topics"], &report["groups"]), (&json!(["t"]), &json!(["g"])));
    assert_eq!(mirror.end().done().json()["cut_over"], true);
    write(destination, "t", 0, "d");
    assert_eq!(cli(destination, "consume t --group g --count 2"), "c\nd\n");
    assert!(pair.run(CUTOVER).done().out.contains("already cut over"));
    write(source, "t", 0, "late");
    for line in ["status", CUTOVER] {
        assert_fails(&pair.run(line), "left behind in the source: t-0 has the offsets 4 to 4");
    }
}

#[test]
fn a_source_that_lost_records_stops_the_topic_until_it_is_copied_again() {
    let pair = Pair::start().restart_source("cp -a source old");
    write(&pair.source, "t", 0, "lost");
    pair.copy();
    // The second restart raises the leader epoch above that of the lost record, as an unclean election does.
    let pair = pair.restart_source("rm -r source && mv old source").restart_source("true");
    assert_fails(&pair.run("status"), "truncated below offset 2");
    write(&pair.source, "t", 0, "other");
    assert_fails(&pair.run("verify"), "differs from the source at offset 1");
    assert_fails(&pair.run(CUTOVER), "topic t, partition 0");
    let mirror = pair.spawn("");
    eventually("the topic stops", || pair.status()[0]["state"] == "stopped");
    assert_eq!(committed(&pair.destination), "a\nlost\n");
    drop(mirror);
    let _mirror = pair.documented("--recopy");
    pair.catch_up();
    assert_eq!(committed(&pair.destination), "a\nother\n");
}

#[test]
fn a_source_that_repeats_its_leader_epoch_with_other_records_stops_the_topic() {
    const DIFFERENCE: &str = "differs from the source at offset 1";
    let pair = Pair::start().restart_source("cp -a source old");
    (0..4).for_each(|_| write(&pair.source, "t", 0, "first"));
    let mirror = pair.spawn("");
    // A mirror compares the records beyond its checkpoint in any case.
    let request = DescribeImports { with_checkpoints: true, ..DescribeImports::default() };
    eventually("the checkpoint is at the end", || {
        let response = call_raw(
            &mut pair.destination.client(),
            DESCRIBE_IMPORTS,
            &serde_json::to_vec(&request).unwrap(),
        );
        String::from_utf8_lossy(&response).contains(r#""offset":5"#)
    });
    drop(mirror);

    let pair = pair.restart_source("rm -r source && mv old source");
    (0..4).for_each(|_| write(&pair.source, "t", 0, "second"));
    assert_fails(&pair.run(CUTOVER), DIFFERENCE);
    write(&pair.source, "t", 0, "beyond");
    let _mirror = pair.spawn("");
    eventually("the topic stops", || pair.status()[0]["state"] == "stopped");
    assert_fails(&pair.run("status"), DIFFERENCE);
    assert_eq!(committed(&pair.destination), format!("a\n{}", "first\n".repeat(4)));
}

#[test]
fn nothing_in_the_destination_is_overwritten() {
    let pair @ Pair { source, destination, .. } = &Pair::start();
    [source, destination].iter().for_each(|broker| broker.client().create_topic("both", 1, &[]));
    assert_fails(&pair.run("--recopy"), "topic both already exists");
    assert_fails(&pair.run("--topic typo"), "no topic matches `typo`");
    assert_eq!(source.client().delete_topic("both"), 0);
    let first = pair.spawn("");
    pair.catch_up();
    let _second = pair.spawn("--recopy");
    assert_fails(&first.end(), "has taken over topic t");

    assert_eq!(source.client().delete_topic("t"), 0);
    assert_fails(&pair.run("status"), "deleted in the source");
    source.client().create_topic("t", 1, &[]);
    ["x", "y"].iter().for_each(|value| write(source, "t", 0, value));
    assert_fails(&pair.run(CUTOVER), "recreated in the source");
    assert_eq!(committed(destination), "a\n");
}

#[test]
fn a_group_with_members_in_the_destination_interrupts_a_cutover() {
    let pair @ Pair { source, destination, .. } = &Pair::start();
    pair.copy();
    let consumer = destination.cli_started(&words("consume t --group g --from-beginning"));
    consumer.wait_out("a");
    cli(source, "group reset g --topic t --to 0");
    assert_fails(&pair.run(CUTOVER), "group g has members");
    assert_eq!(pair.status()[0]["state"], "cutting-over");
    let report = pair.run(&format!("{CUTOVER} --skip-active-groups --json")).done().json();
    assert_eq!((&report["topics"], &report["skipped_groups"]), (&json!(["t"]), &json!(["g"])));
}

#[test]
fn a_standby_opens_without_its_source() {
    let pair @ Pair { source, destination, .. } = &Pair::start();
    let mut client = source.client();
    Producer::init(&mut client, "x").write(&mut client, 0, "undecided");
    let mirror = pair.spawn("");
    pair.catch_up();
    cli(source, "group reset standby --topic t --to 1");
    eventually("the group is copied", || cli(destination, "group list").contains("standby"));
    source.signal("KILL");
    let _ = pair.documented("--force").end().done();
    write(destination, "t", 0, "b");
    assert_eq!(committed(destination), "a\nb\n");
    assert_eq!(cli(destination, "consume t --group standby --isolation read_committed --count 1"), "b\n");
    drop(mirror);
}

/// A broker with SCRAM and ACLs. Each user has a properties file.
fn secured(directory: &Path, password: &str) -> Broker {
    let start =
        with_users(start(&directory.join("data")), directory, &[("admin", password), ("mover", password)]);
    let start = start.set("listeners", "SASL_PLAINTEXT://127.0.0.1:0").set("super.users", "User:admin");
    let broker = start.set("ringlog.acl.mode", "enforce").ready();
    for user in ["admin", "mover"] {
        let login =
            format!("security.protocol=SASL_PLAINTEXT\nsasl.username={user}\nsasl.password={password}");
        std::fs::write(directory.join(user), format!("bootstrap.servers={}\n{login}", broker.address))
            .unwrap();
    }
    broker
}

#[test]
fn the_documented_permissions_suffice_and_acls_and_quotas_follow() {
    let (from, to) = (folder(), folder());
    let _brokers = (secured(from.path(), "first"), secured(to.path(), "second"));
    let (from, to) = (from.path().to_str().unwrap(), to.path().to_str().unwrap());
    let try_admin = |side: &str, line: &str| run(&words(&format!("{line} -F {side}/admin")));
    let admin = |side: &str, line: &str| try_admin(side, line).done().out;
    for (side, grants) in [
        (from, ["read,describe-configs", "describe,describe-configs", "describe,describe-configs"]),
        (to, ["all", "read,alter-configs", "alter,alter-configs"]),
    ] {
        eventually("the users exist", || try_admin(side, "user list").out.contains("mover"));
        for (operations, resource) in grants.iter().zip(["--topic t", "--group g", "--cluster"]) {
            admin(side, &format!("acl add --user mover --operation {operations} {resource}"));
        }
    }
    admin(from, "topic create t");
    admin(from, "group reset g --topic t --to 0");
    admin(from, "acl add --user alice --producer --topic t");
    admin(from, "quota set --user alice producer_byte_rate=1MB");
    let migrate = format!("migrate --refresh 100ms --topic t --from-config {from}/mover -F {to}/mover");
    let mirror = Running::start(&words(&format!("{migrate} --acls")));
    let has_alice = || ["acl list", "quota list"].map(|line| admin(to, line).contains("alice"));
    eventually("the entries are copied", || has_alice() == [true; 2]);
    admin(from, "acl remove --user alice --all");
    admin(from, "quota unset --user alice");
    eventually("the entries are removed", || has_alice() == [false; 2]);
    assert_eq!(run(&words(&format!("{migrate} {CUTOVER} --json"))).done().json()["groups"], json!(["g"]));
    let errors = mirror.end().done().err;
    assert!(!errors.contains("AUTHORIZATION"), "{errors}");
}

#[test]
fn every_command_fails_while_the_source_may_hide_a_selected_topic() {
    let (from, to) = (folder(), folder());
    let (_source, destination) = (secured(from.path(), "first"), start(to.path()).ready());
    let from = from.path().to_str().unwrap();
    let try_admin = |line: &str| run(&words(&format!("{line} -F {from}/admin")));
    let admin = |line: &str| try_admin(line).done().out;
    let spawn = |line: &str| {
        destination.cli_started(&words(&format!("migrate --refresh 100ms --from-config {from}/mover {line}")))
    };
    let migrate = |line: &str| spawn(line).end();
    eventually("the users exist", || try_admin("user list").out.contains("mover"));
    for topic in ["app-1", "app-2", "other"] {
        admin(&format!("topic create {topic}"));
    }
    admin("acl add --user mover --operation read,describe-configs --topic app- --prefixed");
    assert_fails(&migrate("status --topic app-.*"), "may not describe the cluster");
    admin("acl add --user mover --operation describe,describe-configs --cluster");
    let _ = migrate("status --topic app-.*").done();
    assert_fails(&migrate("status"), "may not describe `*`");
    assert_fails(&migrate("status --topic app-1|other"), "may not describe `other`");

    admin("acl add --user mover --operation read,describe-configs --topic *");
    admin("acl add --user mover --deny --operation all --topic app-2");
    let mirror = spawn("--allow-hidden");
    mirror.wait_err("mirroring topic other");
    for command in ["status", "verify", CUTOVER, ""] {
        assert_fails(&migrate(command), "may not describe `app-2`");
    }
    admin("acl add --user mover --deny --operation all --topic oth-private --prefixed");
    assert_fails(&migrate("status --topic oth.*"), "may not describe `oth-private*`");
    let opened = migrate(&format!("{CUTOVER} --topic app-1 --topic other --json")).done().json();
    assert_eq!(opened["topics"], json!(["app-1", "other"]));
    let _ = migrate("verify --topic app-[13] --topic other.*").done();
    let _ = mirror.end().done();

    admin("acl add --user mover --operation alter --cluster");
    let backup = run(&words(&format!("backup create file://{from}/backup --allow-partial -F {from}/mover")));
    assert_fails(&backup, "cannot read app-2-0");
}

/// The ACLs and the roles.
fn rules(broker: &Broker) -> [String; 2] {
    ["acl list", "role list"].map(|line| cli(broker, line))
}

/// Turns ACLs on in the source, and gives it a role with a denial, and a grant.
fn add_rules(source: &Broker) {
    await_level(source);
    for line in [
        "acl mode log",
        "role create guests bob carol",
        "acl add --principal Role:guests --deny --operation read --topic t",
        "acl add --user alice --operation read --topic t",
    ] {
        cli(source, line);
    }
}

#[test]
fn a_cutover_fails_while_the_copied_acls_and_roles_have_drifted() {
    const OWN: &str = "--user own --operation read --topic t";
    let pair @ Pair { source, destination, .. } = &Pair::start();
    add_rules(source);
    await_level(destination);
    assert_fails(&pair.run("--acls"), "off in the destination");
    assert_eq!(pair.status()[0]["state"], "not-mirrored");
    cli(destination, "acl mode log");
    let mirror = pair.spawn("--acls");
    eventually("the topic exists", || destination.client().fetch("t", 0, 0).error_code == 0);
    assert_eq!(rules(destination), rules(source));
    pair.catch_up();
    drop(mirror);

    cli(destination, &format!("acl add {OWN}"));
    for (change, problem) in [
        ("acl remove --user alice --all", "is gone from the source"),
        ("acl add --user dave --deny --operation read --topic t", "is missing in the destination"),
        ("role remove guests carol", "role guests has other members"),
    ] {
        cli(source, change);
        assert_eq!(pair.run("status --json").json()["access_problems"].as_array().unwrap().len(), 1);
        ["status", "cutover --wait 0"].iter().for_each(|line| assert_fails(&pair.run(line), problem));
        let _mirror = pair.spawn("--acls");
        eventually("a new mirror ends the drift", || pair.run("status").status == Some(0));
    }
    let _ = pair.run(CUTOVER).done();
    cli(source, &format!("acl add {OWN}"));
    let copied = rules(destination);
    assert_eq!(copied, rules(source));

    cli(source, "role remove guests bob");
    ["status", CUTOVER].iter().for_each(|line| assert_fails(&pair.run(line), "other members"));
    let _ = pair.run("--acls").done();
    assert_eq!(rules(destination), copied, "the cutover has ended the copying");
}

#[test]
fn a_forced_cutover_ignores_the_drift() {
    let pair @ Pair { source, destination, .. } = &Pair::start();
    add_rules(source);
    await_level(destination);
    cli(destination, "acl mode log");
    let mirror = pair.spawn("--acls");
    pair.catch_up();
    drop(mirror);
    cli(source, "acl remove --user alice --all");
    assert_fails(&pair.run("status"), "is gone from the source");
    let _ = pair.run("cutover --force").done();
    write(destination, "t", 0, "open");
}

#[test]
fn a_destination_at_level_14_follows_the_rules_of_its_source() {
    let data = SINGLE.extract(1);
    let mut pair = Pair::start();
    add_rules(&pair.source);
    pair.destination = start(data.path()).args(&["--upgrade"]).ready();
    let Pair { source, destination, .. } = &pair;
    cli(destination, "acl mode log");
    let _mirror = pair.spawn("--acls");
    pair.catch_up();
    assert_eq!(rules(destination), rules(source));
    for line in ["acl remove --principal Role:guests --all", "role delete guests"] {
        cli(source, line);
    }
    eventually("the role is deleted", || rules(destination) == rules(source));
}

#[test]
fn each_side_has_its_own_certificate_authority() {
    let [from, to] = [(); 2].map(|()| Secured::start(&[("offsets.topic.num.partitions", "1")]));
    cli(&from.broker, "topic create t");
    write(&from.broker, "t", 0, "encrypted");
    let ca = from.dir.path().join("tls/ca.pem");
    let login = "security.protocol=SASL_SSL\nsasl.username=alice\nsasl.password=pass word";
    std::fs::write(to.dir.path().join("from"), format!("{login}\nssl.ca.location={}", ca.display())).unwrap();
    let migrate = format!(
        "migrate --refresh 100ms --from {} --from-config DIR/from {ALICE}",
        from.broker.listener("SASL_SSL")
    );
    let mirror = to.begin("SASL_SSL", &migrate);
    eventually("the record is copied", || {
        to.run("PLAINTEXT", "consume t --exit-at-end").out == "encrypted\n"
    });
    let _ = to.run("SASL_SSL", &format!("{migrate} {CUTOVER}")).done();
    let _ = mirror.end().done();
    write(&to.broker, "t", 0, "open");
}

#[test]
fn a_share_group_gets_the_jobs_in_new_partitions() {
    let pair = Pair::start();
    cli(&pair.source, "group config set workers share.auto.offset.reset=earliest");
    assert_eq!(cli(&pair.source, "consume t --share-group workers --count 1"), "a\n");
    cli(&pair.source, "group config set workers share.auto.offset.reset=latest");
    cli(&pair.source, "topic alter t --partitions 3");
    (0..3).for_each(|partition| write(&pair.source, "t", partition, "job"));

    pair.copy();
    _ = pair.run("cutover").done();
    let restored = start(&pair.data.path().join("restored")).ready();
    let url = format!("file://{}/backup", pair.data.path().display());
    cli(&pair.source, &format!("backup create {url}"));
    cli(&restored, &format!("restore {url}"));
    for broker in [&pair.destination, &restored] {
        assert_eq!(cli(broker, "consume t --share-group workers --count 3"), "job\n".repeat(3));
    }
}

#[test]
fn a_group_without_offsets_keeps_its_settings() {
    let pair = Pair::start();
    cli(&pair.source, "group config set unused share.delivery.count.limit=7");
    let _mirror = pair.spawn("");
    let settings = cli(&pair.source, "group config get unused");
    eventually("the settings are copied", || cli(&pair.destination, "group config get unused") == settings);
}
