//! A store that is away, hangs or is configured wrongly.

use super::*;
use ringlog_tests::cli::run;
use ringlog_tests::s3::{KEY_ID, S3};

/// Waits until the log and `cluster status` name the cause.
#[track_caller]
fn wait_reported(broker: &Broker, cause: &str) {
    broker.wait_stderr(cause, 1);
    eventually("the status names the cause", || {
        let status = broker.cli(&["cluster", "status"]);
        (status.out + &status.err).contains(cause)
    });
}

#[track_caller]
fn assert_diagnosed(settings: &[String], cause: &str) {
    let data = folder();
    let mut args = vec!["doctor", "--data-dir", data.path().to_str().unwrap()];
    args.extend(settings.iter().flat_map(|setting| ["--set", setting]));
    let doctor = run(&args);
    assert!(doctor.out.contains(cause), "{doctor:?}");
}

#[test]
fn a_broker_starts_and_produces_without_its_store_and_resets_no_consumer() {
    let (remote, data) = (Remote::new(), folder());
    let broker = remote.start(data.path()).ready();
    create(&mut broker.client(), "t", 1, 1, &[]);
    append(&mut broker.client(), "t", 0, 0..3);
    wait_local_start(&mut broker.client(), "t", 0, 2);
    broker.stop();
    remote.unmount();

    let degraded = |start: Start, offsets| {
        let broker = start.ready();
        let mut client = broker.client();
        append(&mut client, "t", 0, offsets);
        eventually("the fetch fails", || {
            let error = client.fetch("t", 0, 0).error_code;
            assert!([0, STORAGE_ERROR].contains(&error), "error {error}");
            error == STORAGE_ERROR
        });
        assert_eq!(offset(&mut client, "t", 0, LOG_START), Some(0));
        broker
    };
    degraded(Start::new(data.path()), 3..4).stop();
    let broker = degraded(remote.start(data.path()), 4..7);
    wait_reported(&broker, "marker");
    assert_eq!(remote.objects(), [] as [PathBuf; 0], "nothing is written to the mount point");

    remote.mount();
    wait_archived(&mut broker.client(), "t", 0, 7);
    check(&broker, "t", 0, 0..7);
}

#[test]
fn wrong_s3_settings_are_named_and_a_hung_server_delays_nothing() {
    let Some(s3) = S3::start_own() else { return };
    let data = folder();
    let [missing, right] =
        ["s3://missing/tiered", &s3.url("tiered")].map(|url| [settings(url), s3.settings()].concat());
    assert_diagnosed(&missing, "the bucket does not exist");
    let broker = start(data.path(), &missing).ready();
    wait_reported(&broker, "the bucket does not exist");
    broker.stop();

    let key = std::fs::read(s3.credentials()).unwrap();
    std::fs::write(s3.credentials(), format!("aws_access_key_id={KEY_ID}\naws_secret_access_key=mistyped"))
        .unwrap();
    let broker = start(data.path(), &right).ready();
    wait_reported(&broker, "check the credentials");
    assert_diagnosed(&right, "check the credentials");
    assert!(!broker.stderr().contains("mistyped"));
    std::fs::write(s3.credentials(), key).unwrap();
    broker.wait_stderr("the object store is available", 1);
    manual::run_page_with_s3(&s3);
    let mut client = broker.client();
    create(&mut client, "t", 1, 1, &[]);
    append(&mut client, "t", 0, 0..3);
    wait_local_start(&mut client, "t", 0, 2);

    s3.signal("STOP");
    append(&mut client, "t", 0, 3..5);
    // This leaves a download in progress.
    assert!(client.fetch("t", 0, 0).records.unwrap_or_default().is_empty());
    broker.stop();
    let broker = start(data.path(), &right).ready();
    append(&mut broker.client(), "t", 0, 5..7);
    s3.signal("CONT");
    wait_archived(&mut broker.client(), "t", 0, 7);
    check(&broker, "t", 0, 0..7);
}
