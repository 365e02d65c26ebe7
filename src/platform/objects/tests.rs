//! The contract that every store keeps, and what is particular to a directory.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::sync::Mutex;

use ringlog_machine::tiered::objects::MemoryStore;
use ringlog_tests::azurite::Azurite;
use ringlog_tests::gcs::Gcs;

use ringlog_tests::s3::S3;

use super::*;

type Execute<'a> = &'a (dyn Fn(&StoreRequest) -> Result<StoreReply, StoreError> + Sync);

pub(super) fn name(text: &str) -> ObjectName {
    ObjectName::new(text).unwrap()
}

pub(super) fn put(text: &str, bytes: &[u8]) -> StoreRequest {
    StoreRequest::Put {
        name: name(text),
        payload: Payload(bytes.chunks(70_000).map(Bytes::copy_from_slice).collect()),
    }
}

pub(super) fn get(text: &str, range: Option<Range<u64>>) -> StoreRequest {
    StoreRequest::Get { name: name(text), range }
}

pub(super) fn list(store: Execute, directory: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    let request = StoreRequest::List { directory: name(directory), after: after.map(name), limit };
    let StoreReply::Listed(page) = store(&request).unwrap() else { panic!("not a listing") };
    page.iter().map(|object| format!("{} {}", object.name, object.bytes)).collect()
}

pub(super) fn options(endpoint: &str, credentials: &Path) -> BucketOptions {
    BucketOptions {
        endpoint: Some(endpoint.to_owned()),
        region: None,
        credentials: Credentials::File(credentials.to_owned()),
        ca_file: None,
        addressing: None,
        checksum: None,
    }
}

fn open_directory(path: &Path, access: Access) -> Result<Store, StoreError> {
    Store::open(&Location::Directory(path.to_owned()), &options("", path), access)
}

fn assert_reads(store: Execute) {
    let bytes: Bytes = (0..300_000).map(|index| (index % 251) as u8).collect();
    assert_eq!(store(&get("read/a", None)).unwrap_err().kind, StoreErrorKind::NotFound);
    for _retry in 0..2 {
        assert_eq!(store(&put("read/a", &bytes)), Ok(StoreReply::Done));
    }
    for (range, expected) in [
        (None, 0..300_000),
        (Some(69_999..70_002), 69_999..70_002),
        (Some(299_990..400_000), 299_990..300_000),
        (Some(300_001..400_000), 0..0),
        (Some(5..5), 0..0),
    ] {
        assert_eq!(store(&get("read/a", range)), Ok(StoreReply::Data(bytes.slice(expected))));
    }
}

fn assert_one_writer_wins(store: Execute) {
    let results = std::thread::scope(|scope| {
        let write = |writer| StoreRequest::PutIfAbsent { name: name("race/1"), payload: vec![writer].into() };
        [0_u8, 1, 2, 3, 4, 5]
            .map(|writer| scope.spawn(move || store(&write(writer))))
            .map(|it| it.join().unwrap())
    });
    let winners: Bytes = (0..).zip(&results).filter(|(_, it)| it.is_ok()).map(|(writer, _)| writer).collect();
    assert_eq!(store(&get("race/1", None)), Ok(StoreReply::Data(winners)));
    assert!(
        results.into_iter().filter_map(Result::err).all(|error| error.kind == StoreErrorKind::AlreadyExists)
    );
}

fn assert_lists_and_deletes(store: Execute) {
    assert!(list(store, "d", None, 10).is_empty());
    for text in ["d/2/a", "d/1/b", "d/1/a", "d/3/a", "d2/a"] {
        store(&put(text, b"xy")).unwrap();
    }
    assert_eq!(list(store, "d", None, 3), ["d/1/a 2", "d/1/b 2", "d/2/a 2"]);
    assert_eq!(list(store, "d", Some("d/1/a"), 2), ["d/1/b 2", "d/2/a 2"]);
    store(&StoreRequest::Delete { names: ["d/1/a", "d/2/a", "d/9/absent"].map(name).into() }).unwrap();
    assert_eq!(list(store, "d", Some("d/2/a"), 10), ["d/3/a 2"]);
    assert_eq!(list(store, "d", None, 10), ["d/1/b 2", "d/3/a 2"]);
    assert_eq!(store(&get("d/2/a", Some(0..1))).unwrap_err().kind, StoreErrorKind::NotFound);
}

fn assert_contract(store: Execute) {
    assert_reads(store);
    assert_lists_and_deletes(store);
    assert_one_writer_wins(store);
}

fn assert_paces(store: Store) {
    let (sender, steps) = std::sync::mpsc::channel();
    let store = store.paced(Arc::new(move |bytes| {
        sender.send(bytes).unwrap();
        Duration::from_micros(1)
    }));
    let bytes: Vec<u8> = (0..3 * STEP_BYTES + 1).map(|at| (at % 251) as u8).collect();
    store.execute(&put("paced/small", b"x")).unwrap();
    store.execute(&StoreRequest::Put { name: name("paced/a"), payload: bytes.clone().into() }).unwrap();
    assert!(steps.try_iter().eq([STEP_BYTES, STEP_BYTES, STEP_BYTES, 1]));
    assert!(store.execute(&get("paced/a", None)) == Ok(StoreReply::Data(bytes.into())));
}

#[test]
fn the_simulated_store_keeps_the_contract() {
    let store = Mutex::new(MemoryStore::default());
    assert_contract(&|request| store.lock().unwrap().execute(request));
}

#[test]
fn a_directory_keeps_the_contract_and_is_private() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("a");
    assert!(
        open_directory(&root, Access::Write).is_err_and(|error| error.message.contains("does not exist"))
    );
    let store = open_directory(&root, Access::Create).unwrap();
    assert_contract(&|request| store.execute(request));
    assert_eq!(["", "read/a"].map(|path| root.join(path).metadata().unwrap().mode() & 0o077), [0, 0]);
    assert_eq!(root.join(".uploads").read_dir().unwrap().count(), 0);
    assert!(!root.join("d/2").exists());
    assert_paces(store);
}

#[test]
fn s3_keeps_the_contract() {
    let Some(server) = S3::start() else { return };
    let options = options(server.endpoint(), &server.credentials());
    let open = |url: &str| Store::open(&Location::parse(url).unwrap(), &options, Access::Create);
    let store = open(&server.url("a b/ü+%20")).unwrap();
    assert_contract(&|request| store.execute(request));
    assert_paces(store);
    assert!(open("s3://absent").is_err_and(|error| error.message.contains("NoSuchBucket")));
}

#[test]
fn emulated_gcs_keeps_the_contract() {
    let server = Gcs::start();
    let options = options(&server.endpoint(), &server.key_file());
    let open = |url: &str| Store::open(&Location::parse(url).unwrap(), &options, Access::Create);
    let store = open(&server.url("a b/ü+%20")).unwrap();
    assert_contract(&|request| store.execute(request));
    assert_paces(store);
    assert!(open("gs://absent").is_err_and(|error| error.message.contains("NoSuchBucket")));
}

#[test]
#[ignore = "needs Azurite: ./tests/run --long --only azure"]
fn azurite_keeps_the_contract() {
    let server = Azurite::start();
    let open = |url: &str, credentials: &Path| {
        Store::open(&Location::parse(url).unwrap(), &options(&server.endpoint(), credentials), Access::Create)
    };
    let (key, token) = (server.key_file(), server.token_file());
    for (prefix, credentials) in [("", &key), ("a b/ü+%20", &key), ("token", &token)] {
        let store = open(&server.url(prefix), credentials).unwrap();
        assert_contract(&|request| store.execute(request));
        assert_paces(store);
    }

    // More than one batch of deletions.
    let store = open(&server.url(""), &key).unwrap();
    let names: Vec<_> = (0..300).map(|index| name(&format!("many/{index}"))).collect();
    for name in names.iter().step_by(40) {
        store.execute(&put(name.as_str(), b"x")).unwrap();
    }
    store.execute(&StoreRequest::Delete { names }).unwrap();
    assert!(list(&|request| store.execute(request), "many", None, 1).is_empty());

    assert!(open("az://absent", &key).is_err_and(|error| error.message.contains("ContainerNotFound")));
    fs::write(&key, "AZURE_STORAGE_KEY=d3Jvbmc=").unwrap();
    assert_eq!(store.execute(&get("absent", None)).unwrap_err().kind, StoreErrorKind::Denied);
}

#[test]
fn an_unmounted_directory_is_not_an_empty_store() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("mount");
    let store = open_directory(&root, Access::Create).unwrap();
    fs::rename(&root, parent.path().join("elsewhere")).unwrap();
    fs::create_dir(&root).unwrap();
    for request in
        [get("a", None), put("a", b"x"), StoreRequest::List { directory: name("d"), after: None, limit: 1 }]
    {
        assert_eq!(store.execute(&request).unwrap_err().kind, StoreErrorKind::Invalid);
    }
    assert_eq!(root.read_dir().unwrap().count(), 0);
}

#[test]
fn a_listing_skips_links_and_foreign_names() {
    let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open_directory(root.path(), Access::Write).unwrap();
    store.execute(&put("d/z", b"x")).unwrap();
    fs::write(outside.path().join("a"), "").unwrap();
    fs::write(root.path().join("d/.DS_Store"), "").unwrap();
    symlink(outside.path(), root.path().join("d/link")).unwrap();
    assert_eq!(list(&|request| store.execute(request), "d", None, 1), ["d/z 1"]);
}

#[test]
fn only_a_writer_deletes_abandoned_uploads() {
    let root = tempfile::tempdir().unwrap();
    open_directory(root.path(), Access::Write).unwrap();
    let [old, new] = ["old.upload", "new.upload"].map(|file| root.path().join(".uploads").join(file));
    fs::File::create(&old).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    fs::write(&new, "").unwrap();
    open_directory(root.path(), Access::Read).unwrap();
    assert!(old.exists());
    open_directory(root.path(), Access::Write).unwrap();
    assert!(!old.exists() && new.exists());
}
