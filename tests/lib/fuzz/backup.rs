//! What is read from a backup or an archive: names, objects, manifests, commits and restore points.

use bytes::Bytes;
use ringlog_machine::base::time::Time;
use ringlog_machine::tiered::archive::cache::Extent;
use ringlog_machine::tiered::archive::names::{self, Prefix};
use ringlog_machine::tiered::archive::{owner, starts};
use ringlog_machine::tiered::objects::{
    ArchiveInfo, Contents, Entry, Footer, IdSource, Manifest, ManifestRef, MemoryStore, ObjectId, ObjectName,
    ObjectWriter, Source, Step, StoreRequest, Walk, check_batches, read_object,
};
use ringlog_storage::batch::filler;
use ringlog_storage::transactions::AbortedRange;
use ringlog_transfer::backup::catalog::{LoadPoint, commit_name, seal};
use ringlog_transfer::backup::list::List;
use ringlog_transfer::backup::prune::Prune;
use ringlog_transfer::backup::verify::Verify;
use ringlog_transfer::contract::{Call, CallError, CallId, CallResult, Calls, Machine, Reply};
use uuid::Uuid;

const NOW: Time = Time { monotonic_ns: 0, wall_ms: 100 };
const TRAILER_BYTES: usize = 14;

/// A commit, a page of points, a root, its metadata and its partitions. `@N` stands for the name of line N.
const CATALOG: [&str; 5] = [
    r#"{"writer":1234567890,"cluster_id":"MkU3OEVBNTcwNTJENDM2Qk","pages":["@1"],"points":[],"progress":"@2"}"#,
    r#"[{"id":1,"time_ms":10,"is_atomic":true,"topics":1,"partitions":1,"bytes":61,"root":"@2"},
        {"id":2,"time_ms":20,"is_atomic":false,"topics":1,"partitions":1,"bytes":61,"root":"@2"}]"#,
    r#"{"metadata":"@3","counts":[1],"partitions":["@4"]}"#,
    r#"{"topics":[{"name":"orders","id":"00000000-0000-0000-0000-000000000000","replication_factor":3,
        "settings":{"cleanup.policy":"compact"},"inherited_settings":{"retention.ms":"604800000"}}],"group_settings":{},
        "acls":[{"resource_type":"TOPIC","pattern_type":"LITERAL","name":"orders","principal":"User:alice","host":"*",
        "operation":"READ","permission":"ALLOW"}],"quotas":[{"entity":{"user":null},"values":{"producer_byte_rate":1000}}],
        "credentials":[{"user":"alice","mechanism":"SCRAM-SHA-256","iterations":4096,"salt":"AAAA","stored_key":"AAAA",
        "server_key":"AAAA"}]}"#,
    r#"[{"start":1,"end":4,"manifest":{"id":"@5","bytes":120,"copy":1,"start":0,"end":4},"bytes":61,"leader_epoch":0,
        "last_epoch":0,"purge_offset":0,"compacted_end":0}]"#,
];

fn id(random: u64) -> ObjectId {
    ObjectId { version: 0, random }
}

fn source() -> Source {
    Source { topic: "orders".into(), topic_id: Uuid::nil(), partition: 0 }
}

fn sample_object() -> (Entry, Vec<u8>) {
    let mut writer = ObjectWriter::new(0);
    writer.push(&mut [filler(0..2, 0), filler(2..4, 1)].concat().into()).expect("the batches are valid");
    let aborted = AbortedRange { producer_id: 1, first_offset: 0, marker_offset: 3 };
    let (entry, payload) = writer.finish(id(0), &source(), &[aborted]).expect("it has batches");
    (entry, payload.0.concat())
}

/// A manifest, the entry of its page, and the bytes of the page and of the root.
fn sample_manifest() -> (ManifestRef, Entry, Vec<Vec<u8>>) {
    let (mut manifest, (entry, _)) = (Manifest::new(source()), sample_object());
    manifest.archive = Some(ArchiveInfo { log_start: 1, leader_epoch: 1, partitions: 1, written_ms: 0 });
    (0..18).for_each(|index| manifest.push(Entry { offsets: index * 4..index * 4 + 4, ..entry.clone() }));
    let (reference, puts) = manifest.write(&mut IdSource::new(0), 0).expect("it has objects");
    let files = puts.iter().filter_map(|put| match put {
        StoreRequest::Put { payload, .. } => Some(payload.0.concat()),
        _ => None,
    });
    (reference, manifest.entries()[0].clone(), files.collect())
}

/// Repairs the length and the checksum in the trailer.
fn sealed(input: &[u8]) -> Vec<u8> {
    let mut bytes = input.to_vec();
    if let Some(body) = bytes.len().checked_sub(TRAILER_BYTES) {
        bytes[body..body + 4].copy_from_slice(&(body as u32).to_be_bytes());
        bytes.truncate(input.len() - 4);
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
    }
    bytes
}

/// The input is an object's name, or its first byte chooses batches, a footer, a page or a root.
pub(super) fn run_objects(input: &[u8]) -> bool {
    if str::from_utf8(input).ok().and_then(ObjectName::new).is_some_and(|name| is_known(&name)) {
        return true;
    }
    let Some((kind, bytes)) = input.split_first() else { return false };
    match kind % 4 {
        0 => run_batches(bytes),
        1 => run_footer(&sealed(bytes)),
        2 => sample_manifest().1.decode_page(&sealed(bytes)).is_ok(),
        _ => run_root(&sealed(bytes)),
    }
}

fn is_known(name: &ObjectName) -> bool {
    names::parse(name).is_some() | starts::parse(name).is_some() | owner::parse(name).is_some()
}

pub(super) fn objects_seeds() -> Vec<Vec<u8>> {
    let prefix = Prefix { archive: Uuid::nil(), partition: 1 };
    let ((entry, object), (_, _, files)) = (sample_object(), sample_manifest());
    let (records, footer) = object.split_at(entry.record_bytes as usize);
    (0..)
        .zip([records, footer, &files[0], &files[1]])
        .map(|(kind, bytes)| super::seed(&[kind], bytes))
        .chain([prefix.name(id(0)), starts::name(prefix, 7)].map(|name| name.to_string().into_bytes()))
        .chain([b"owners/marker/00000000000000000002-00000000000000ff".to_vec()])
        .collect()
}

/// The readers accept whatever the writer does.
fn run_batches(bytes: &[u8]) -> bool {
    let mut writer = ObjectWriter::new(1);
    let _ = writer.push(&mut Bytes::copy_from_slice(bytes));
    let offsets = 1..writer.end_offset();
    if let Some((entry, payload)) = writer.finish(id(0), &source(), &[]) {
        let (footer, records) = read_object(&entry, &payload.0.concat().into()).expect("the object is valid");
        assert_eq!(check_batches(&records, &offsets), Ok(()));
        assert_eq!(Extent::decode(&footer.blocks, records).err(), None);
    }
    check_batches(bytes, &offsets).is_ok()
}

fn run_footer(bytes: &[u8]) -> bool {
    let (mut entry, object) = sample_object();
    let object = [&object[..entry.record_bytes as usize], bytes].concat();
    entry.stored_bytes = object.len() as u64;
    if let Ok(Contents::Object(listed, footer)) = Contents::decode(entry.id, entry.stored_bytes, &object) {
        assert_eq!(Footer::decode(&listed, bytes), Ok(footer));
    }
    let Ok((footer, records)) = read_object(&entry, &object.into()) else { return false };
    drop(Extent::decode(&footer.blocks, records));
    assert_eq!(Footer::decode(&entry, bytes), Ok(footer));
    true
}

/// A walk returns objects without gaps, and an accepted manifest can be written again.
fn run_root(bytes: &[u8]) -> bool {
    let (reference, _, files) = sample_manifest();
    if let Ok(Contents::Root(listed, manifest, _)) = Contents::decode(reference.id, bytes.len() as u64, bytes)
    {
        assert_eq!(Manifest::decode(&listed, bytes), Ok(manifest));
    }
    let Ok(mut manifest) = Manifest::decode(&reference, bytes) else { return false };
    let (mut walk, mut end) = (Walk::new(reference, 0..reference.end), 0);
    walk.loaded(bytes).expect("it was decoded");
    loop {
        match walk.step() {
            Step::Object(entry) => {
                assert_eq!(std::mem::replace(&mut end, entry.offsets.end), entry.offsets.start)
            }
            Step::Load(..) if walk.loaded(&files[0]).is_err() => return false,
            Step::Load(..) => {}
            Step::Done => break,
        }
    }
    assert_eq!(manifest.write(&mut IdSource::new(1), 1).map(|(written, _)| written.end), Some(end));
    true
}

/// Each line of the input is the JSON of one file, and the first is the commit.
pub(super) fn run_catalog(input: &[u8]) -> bool {
    let mut store = MemoryStore::default();
    let prefix = id(0).to_string();
    let text = String::from_utf8_lossy(input).replace('@', &prefix[..prefix.len() - 1]);
    for (number, json) in (0..).zip(text.lines()) {
        let name = if number == 0 { commit_name(1) } else { id(number).name() };
        store.objects.insert(name.clone(), seal(&name, json.as_bytes()).into());
    }
    let Some(catalog) = run(List::default(), &mut store) else { return false };
    let is_readable = catalog.roots().all(|root| run_point(root, &mut store));
    let verified = run(Verify::new(true), &mut store).expect("the catalog is readable");
    assert!(is_readable || !verified.problems.is_empty());
    run(Prune::new(Some(0)), &mut store);
    let pruned = run(List::default(), &mut store).expect("the catalog stays readable");
    assert_eq!(pruned.points.last(), catalog.points.last());
    is_readable
}

pub(super) fn catalog_seeds() -> Vec<Vec<u8>> {
    vec![CATALOG.map(|json| json.replace(char::is_whitespace, "")).join("\n").into_bytes()]
}

fn run_point(root: ObjectId, store: &mut MemoryStore) -> bool {
    let mut calls = Calls::new(0, 0);
    let mut load = LoadPoint::new(root, &mut calls);
    loop {
        let (id, result) = serve(store, &mut calls);
        let Some(loaded) = load.reply(id, result, &mut calls) else { continue };
        let Ok((point, _)) = loaded else { return false };
        assert!(point.partitions().all(|(_, _, partition)| (0..=partition.end).contains(&partition.start)));
        point.acls.iter().for_each(|acl| drop(acl.to_acl()));
        point.quotas.iter().for_each(|quota| drop(quota.to_change()));
        point.credentials.iter().for_each(|credential| drop(credential.to_change()));
        return true;
    }
}

fn run<M: Machine>(mut machine: M, store: &mut MemoryStore) -> Option<M::Output> {
    let mut calls = Calls::new(0, 0);
    machine.tick(NOW, &mut calls);
    loop {
        let (id, result) = serve(store, &mut calls);
        machine.reply(NOW, id, result, &mut calls);
        if let Some(result) = machine.result() {
            return result.ok();
        }
    }
}

fn serve(store: &mut MemoryStore, calls: &mut Calls) -> (CallId, CallResult) {
    let Some((id, Call::Store(request))) = calls.poll(NOW) else { panic!("the machine is stuck") };
    (id, store.execute(&request).map(Reply::Store).map_err(CallError::Store))
}
