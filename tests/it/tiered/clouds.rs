//! Tiered storage and backups in Azure Blob Storage and Google Cloud Storage.

use super::features::run;
use super::*;
use ringlog_tests::azurite::Azurite;
use ringlog_tests::gcs::Gcs;

#[test]
#[ignore = "needs Azurite: ./tests/run --long --only azure"]
fn a_topic_is_tiered_backed_up_and_restored_on_azurite() {
    let server = Azurite::start();
    tier_back_up_and_restore(&server.endpoint(), &server.key_file(), |prefix| server.url(prefix));
}

#[test]
fn a_topic_is_tiered_backed_up_and_restored_on_emulated_gcs() {
    let server = Gcs::start();
    tier_back_up_and_restore(&server.endpoint(), &server.key_file(), |prefix| server.url(prefix));
}

fn tier_back_up_and_restore(endpoint: &str, key_file: &std::path::Path, url: impl Fn(&str) -> String) {
    let (data, credentials) = (folder(), format!("file:{}", key_file.display()));
    let flags = format!("--endpoint {endpoint} --credentials {credentials}");
    let broker = |name: &str| {
        let start = start(&data.path().join(name), &settings(&url(name))).shards(1);
        start.set("ringlog.remote.endpoint", endpoint).set("ringlog.remote.credentials", &credentials).ready()
    };
    let (source, backup) = (broker("source"), url("backup"));
    let mut client = source.client();
    create(&mut client, "t", 1, 1, &[("retention.ms", "-1")]);
    for offsets in [0..3, 3..5] {
        append(&mut client, "t", 0, offsets);
        run(&source, &format!("backup create {backup} {flags}"));
    }
    wait_archived(&mut client, "t", 0, 5);
    wait_local_start(&mut client, "t", 0, 4);
    check(&source, "t", 0, 0..5);
    run(&source, &format!("remote verify t --deep {flags}"));
    source.stop();

    for (name, from) in [("restored", backup), ("salvaged", url("source") + " --from-archive")] {
        let target = broker(name);
        run(&target, &format!("restore {from} {flags}"));
        check(&target, "t", 0, 0..5);
    }
}
