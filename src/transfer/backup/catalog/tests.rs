//! The catalog in a store in memory.

use super::*;
use crate::contract::{Call, CallError, CallId, CallResult, Calls, Failure, Reply};
use ringlog_machine::base::time::Time;
use ringlog_machine::tiered::objects::{FormatError, IdSource, MemoryStore, StoreRequest};

const NOW: Time = Time { monotonic_ns: 0, wall_ms: 0 };

pub(crate) struct Host {
    pub store: MemoryStore,
    pub calls: Calls,
    requests: usize,
}

impl Host {
    pub fn new() -> Host {
        Host { store: MemoryStore::default(), calls: Calls::new(1, 1_000), requests: 0 }
    }

    /// Carries out every request twice, as after a lost response.
    fn drive<T>(&mut self, mut reply: impl FnMut(CallId, CallResult, &mut Calls) -> Option<T>) -> T {
        loop {
            let (id, Call::Store(request)) = self.calls.poll(NOW).unwrap() else { continue };
            self.requests += 1;
            let _ = self.store.execute(&request);
            let result = self.store.execute(&request).map(Reply::Store).map_err(CallError::Store);
            if let Some(output) = reply(id, result, &mut self.calls) {
                return output;
            }
        }
    }

    pub fn catalog(&mut self) -> Result<Catalog, Failure> {
        let mut load = LoadCatalog::new(&mut self.calls);
        self.drive(|id, result, calls| load.reply(id, result, calls))
    }

    pub fn point(&mut self, root: ObjectId) -> Result<(Point, Parts), Failure> {
        let mut load = LoadPoint::new(root, &mut self.calls);
        self.drive(|id, result, calls| load.reply(id, result, calls))
    }

    fn commit(&mut self, catalog: Catalog, puts: Vec<StoreRequest>) -> Option<Catalog> {
        let mut commit = CommitCatalog::new(catalog, puts, &mut self.calls);
        match self.drive(|id, result, calls| commit.reply(id, result, calls)).unwrap() {
            Outcome::Committed(catalog) => Some(catalog),
            Outcome::Lost => None,
        }
    }
}

#[test]
fn only_the_first_of_two_equal_commits_wins() {
    let mut host = Host::new();
    let empty = host.catalog().unwrap();
    assert_eq!(host.commit(empty.clone(), Vec::new()).unwrap().version, 1);
    assert_eq!(host.commit(empty, Vec::new()), None);
}

#[test]
fn few_requests_find_the_newest_commit_even_beyond_a_lost_one() {
    let mut host = Host::new();
    host.store.objects = (1..100_000).map(|version| (commit_name(version), "".into())).collect();
    let newest = host.commit(Catalog { version: 99_999, ..Catalog::default() }, Vec::new()).unwrap();
    assert_eq!(host.catalog().unwrap(), newest);
    assert!(host.requests < 40, "{}", host.requests);
    host.store.objects.remove(&commit_name(1));
    host.store.objects.remove(&commit_name(99_999));
    assert_eq!(host.catalog().unwrap(), newest);
}

#[test]
fn commits_stay_small_while_points_come_and_go() {
    let (mut host, mut catalog) = (Host::new(), Catalog::default());
    for id in 1..150 {
        let root = ObjectId { version: id - 1, random: 0 };
        catalog.points.push(PointInfo {
            has_imports: false,
            id,
            time_ms: 0,
            is_atomic: true,
            topics: 1,
            partitions: 1,
            bytes: 0,
            root,
        });
        catalog.points.retain(|point| id % 50 != 0 || point.id > id / 5);
        catalog = host.commit(catalog, Vec::new()).unwrap();
        assert_eq!(host.catalog().unwrap(), catalog);
        assert!(host.store.objects[&commit_name(id)].len() < 1_024);
    }
}

#[test]
fn a_point_shares_unchanged_files_and_is_checked_when_read() {
    let (mut host, mut ids) = (Host::new(), IdSource::new(0));
    let topic = |count| Topic { partitions: vec![Partition::default(); count], ..Topic::default() };
    let mut point = Point { topics: vec![topic(3), topic(600)], ..Point::default() };
    let (root, puts) = point.write(&mut Parts::default(), &mut ids, 0);
    let catalog = host.commit(Catalog::default(), puts).unwrap();
    let (loaded, mut parts) = host.point(root).unwrap();
    assert_eq!((&loaded, parts.ids().count()), (&point, 5));

    point.topics[0].partitions[1].end = 1;
    let (root, puts) = point.write(&mut parts, &mut ids, 1);
    assert_eq!(puts.len(), 2, "one page and the root");
    host.commit(catalog, puts);
    assert!(host.point(root).unwrap_err().0.contains("its partitions are invalid"));
}

#[test]
fn a_changed_moved_or_newer_file_is_refused() {
    let sealed = seal(&commit_name(1), b"[12]");
    let decode = |version, bytes: &[u8]| file::decode::<Vec<u8>>(&commit_name(version), bytes).map(|it| it.0);
    assert_eq!(decode(1, &sealed), Ok(vec![12]));
    assert!(decode(2, &sealed).is_err());
    assert_eq!(decode(1, b"ringlog-backup 2\n"), Err(FormatError::Newer(2)));
    for bit in 0..sealed.len() * 8 {
        let mut changed = sealed.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert!(decode(1, &changed).is_err() && decode(1, &sealed[..bit / 8]).is_err(), "bit {bit}");
    }
}
