//! Checks of a directory store, and the settings.

use super::*;
use ringlog_machine::cluster::config::{BrokerConfig, Layers, Settings};
use std::fs;

const MARKER: Uuid = Uuid::from_u128(1);

fn remote(url: &str) -> Result<Arc<Remote>, String> {
    let file = [("remote.log.storage.system.enable", "true"), ("ringlog.remote.url", url)];
    let (file, none) = (file.map(|(name, value)| (name.into(), value.into())).into(), Settings::new());
    let config = BrokerConfig::resolve(Layers { broker: &none, cluster: &none, file: &file });
    Remote::new(&config.remote).map(Option::unwrap)
}

/// The reported error after a check, or nothing.
fn check(remote: &Remote, marker: Option<Uuid>) -> String {
    remote.publish(remote.check(marker));
    remote.error().map(|error| error.message).unwrap_or_default()
}

#[test]
fn a_wrong_url_names_settings_and_no_secret() {
    assert!(remote("").err().unwrap().contains("needs ringlog.remote.url"));
    let error = remote("s3://key:secret@bucket").err().unwrap();
    assert!(error.contains("ringlog.remote.credentials") && !error.contains("secret"), "{error}");
}

#[test]
fn a_directory_is_created_once_and_then_known_by_its_marker() {
    let parent = tempfile::tempdir().unwrap();
    let [path, away] = ["store", "away"].map(|name| parent.path().join(name));
    let remote = remote(path.to_str().unwrap()).unwrap();
    assert_eq!(check(&remote, None), "");
    let put = StoreRequest::Put { name: marker::name(MARKER), payload: vec![1].into() };
    remote.execute(&remote.store(Access::Write), &put).unwrap();
    assert!(!remote.has_found_marker(MARKER));
    check(&remote, Some(MARKER));
    remote.on_check_overdue();
    assert!(remote.has_found_marker(MARKER), "an outage does not show that the store is lost");

    fs::rename(&path, &away).unwrap();
    assert!(check(&remote, Some(MARKER)).contains("does not exist (check ringlog.remote.url"));
    assert!(!remote.has_found_marker(MARKER));
    fs::create_dir(&path).unwrap();
    assert!(check(&remote, Some(MARKER)).contains("marker"));
    assert!(remote.store(Access::Read).is_err(), "a mount point is not an empty store");

    fs::rename(away.join("markers"), path.join("markers")).unwrap();
    assert_eq!(check(&remote, Some(MARKER)), "");
    remote.execute(&remote.store(Access::Write), &put).unwrap();
}

#[test]
fn a_store_that_cannot_be_written_is_still_read() {
    let directory = tempfile::tempdir().unwrap();
    let obstacle = directory.path().join(".uploads");
    fs::write(&obstacle, "").unwrap();
    let remote = remote(directory.path().to_str().unwrap()).unwrap();
    assert!(check(&remote, None).contains("cannot write to"));
    assert!(remote.store(Access::Read).is_ok() && remote.store(Access::Write).is_err());
    fs::remove_file(obstacle).unwrap();
    assert_eq!(check(&remote, None), "");
}

#[test]
fn a_hung_check_fails_the_jobs_that_wait_for_it() {
    let directory = tempfile::tempdir().unwrap();
    let remote = remote(directory.path().to_str().unwrap()).unwrap();
    std::thread::scope(|scope| {
        let job = scope.spawn(|| remote.store(Access::Read).err().unwrap());
        remote.on_check_overdue();
        assert!(job.join().unwrap().message.contains("has not responded"));
    });
    assert_eq!(check(&remote, None), "");
}
