//! Runs `docs/operating/tiered-storage.md` as it is written, apart from its paths and addresses.

use super::*;
use crate::runbooks::shell;
use ringlog_tests::s3::{KEY_ID, S3, SECRET_KEY};

/// The first code block that contains `text`.
fn block(text: &str) -> &'static str {
    let mut blocks =
        include_str!("../../../docs/operating/tiered-storage.md").split("```").skip(1).step_by(2);
    blocks.find(|block| block.contains(text)).unwrap().split_once('\n').unwrap().1
}

fn run_page(properties: &str, variables: &str) {
    let (directory, data) = (folder(), folder());
    let config = directory.path().join("server.properties");
    std::fs::write(&config, properties).unwrap();
    let start = Start::new(data.path()).args(&["--config", config.to_str().unwrap()]);
    // On a host whose disk is above the limit, the local records would be deleted after their upload.
    let start = start.set("ringlog.balance.disk.max.percent", 100);
    let broker = start.set("ringlog.remote.upload.interval.ms", 100).ready();
    let run = |text| {
        shell(
            &format!("export RINGLOG_BOOTSTRAP=$brokers {variables}\n{}", block(text)),
            directory.path(),
            &broker,
        );
    };
    run("topic create");
    wait_archived(&mut broker.client(), "events", 0, 1_000);
    ["remote verify", "copy.disable", "delete.on.disable"].into_iter().for_each(run);
    eventually("the archive is gone", || {
        offset(&mut broker.client(), "events", 0, LAST_ARCHIVED) == Some(-1)
    });
    assert_eq!(read(&mut broker.client(), "events", 0, 0).last().unwrap().end, 1_000);
}

#[test]
fn the_page_works_with_a_directory() {
    let mount = folder();
    run_page(&block("file:///").replace("/mnt/archive", mount.path().to_str().unwrap()), "");
}

#[test]
fn a_lost_store_is_replaced() {
    let (remote, data) = (Remote::new(), folder());
    let broker = remote.start(data.path()).ready();
    let mut client = broker.client();
    let run = |text| {
        let script = block(text).replace("/mnt/archive/ringlog", remote.path().to_str().unwrap());
        shell(&format!("export RINGLOG_BOOTSTRAP=$brokers\n{script}"), remote.0.path(), &broker);
    };
    let lacks_marker =
        || broker.cli(&["cluster", "status", "--json"]).out.contains("lacks this cluster's marker");
    create(&mut client, "events", 1, 1, &[]);
    append(&mut client, "events", 0, 0..1);
    wait_local_start(&mut client, "events", 0, 1);
    remote.unmount();
    append(&mut client, "events", 0, 1..2);

    run("   ringlog topic alter events --config remote.storage.enable=false");
    eventually("the marker is reported", lacks_marker);
    run("marker=");
    eventually("the marker is found", || !lacks_marker());
    run("delete.on.disable=false");
    wait_local_start(&mut client, "events", 0, 2);
    check(&broker, "events", 0, 1..2);
}

/// Shares the server of another test, because a new one accepts no write for 15 s.
pub(super) fn run_page_with_s3(s3: &S3) {
    let properties = block("s3://")
        .replace("s3://bucket/prefix", &s3.url("manual"))
        .replace("https://s3.example.com", s3.endpoint())
        .replace("/etc/ringlog/s3-credentials", s3.credentials().to_str().unwrap());
    assert!(properties.contains(s3.endpoint()), "the broker must stay on loopback");
    let key = format!("AWS_ACCESS_KEY_ID={KEY_ID} AWS_SECRET_ACCESS_KEY={SECRET_KEY}");
    run_page(
        &properties,
        &format!("{key} AWS_ENDPOINT_URL={} AWS_EC2_METADATA_DISABLED=true", s3.endpoint()),
    );
}
