//! Restores from archives that leaders have left in any state.

use super::*;
use bytes::Bytes;
use ringlog_machine::tiered::archive::names::Prefix;
use ringlog_machine::tiered::archive::starts;
use ringlog_machine::tiered::objects::{
    ArchiveInfo, IdSource, Manifest, ObjectName, ObjectWriter, Source, StoreRequest,
};
use std::ops::Range;

/// The leader of topic `t`. Its archive id is also the time of its uploads.
#[derive(Clone)]
struct Leader {
    prefix: Prefix,
    manifest: Manifest,
}

impl Leader {
    fn new(archive: u128, topic_id: u128) -> Leader {
        let source = Source { topic: "t".into(), topic_id: Uuid::from_u128(topic_id), partition: 0 };
        let mut manifest = Manifest::new(source);
        manifest.archive =
            Some(ArchiveInfo { log_start: 1, leader_epoch: 0, partitions: 1, written_ms: archive as i64 });
        Leader { prefix: Prefix { archive: Uuid::from_u128(archive), partition: 0 }, manifest }
    }

    /// Writes an object for each batch, and returns the name of the manifest.
    fn upload(&mut self, world: &mut World, version: u64, batches: Range<i64>) -> ObjectName {
        let (mut ids, mut puts) = (IdSource::new(world.objects.len() as u64), Vec::new());
        for index in batches {
            let mut writer = ObjectWriter::new(2 * index);
            writer.push(&mut batch(index, 10).into()).unwrap();
            let (entry, payload) = writer.finish(ids.issue(version), &self.manifest.source, &[]).unwrap();
            world.objects.push(self.prefix.name(entry.id));
            puts.push(StoreRequest::Put { name: entry.id.name(), payload });
            self.manifest.push(entry);
        }
        let (root, pages) = self.manifest.write_paged(&mut ids, version, 2).unwrap();
        for put in puts.into_iter().chain(pages) {
            world.store.execute(&self.prefix.request(put)).unwrap();
        }
        self.prefix.name(root.id)
    }
}

fn options(allow_partial: bool) -> Options {
    Options { at: At::Archives, allow_partial, ..Options::default() }
}

fn delete(world: &mut World, object: usize) {
    world.store.objects.remove(&world.objects[object]);
}

/// Restores the topic, checks its records and deletes it.
#[track_caller]
fn restored(world: &mut World, options: &Options) -> Range<i64> {
    world.restore(options).unwrap();
    let Log { start, end, records } = world.topics.pop().unwrap().log;
    assert_eq!(records, (start / 2..end / 2).flat_map(|index| batch(index, 10)).collect::<Vec<u8>>());
    start..end
}

#[test]
fn unfinished_and_half_collected_uploads_are_passed_over() {
    let (mut world, mut leader) = (World::default(), Leader::new(1, 7));
    assert_fails(&mut world, &options(false), "the store has no archive");
    leader.upload(&mut world, 0, 0..3);
    leader.clone().upload(&mut world, 1, 3..6);
    leader.upload(&mut world, 1, 3..5);
    let unwritten = leader.upload(&mut world, 2, 5..8);
    world.store.objects.remove(&unwritten);
    assert_eq!(restored(&mut world, &options(false)), 1..16);
    (8..11).for_each(|object| delete(&mut world, object));
    assert_eq!(restored(&mut world, &options(false)), 1..12);
    delete(&mut world, 3);
    assert_eq!(restored(&mut world, &options(false)), 1..12, "the rival has the same offsets");
    delete(&mut world, 5);
    assert_eq!(restored(&mut world, &options(false)), 1..10);
}

#[test]
fn missing_objects_are_retention_only_below_a_recorded_start() {
    let mut world = World::default();
    Leader::new(1, 7).upload(&mut world, 0, 0..5);
    delete(&mut world, 0);
    assert_fails(&mut world, &options(false), "is missing (--allow-partial restores 8 offsets from 2)");
    let record_start = |world: &mut World, offset| {
        world.store.objects.insert(starts::name(Leader::new(1, 7).prefix, offset), Bytes::new())
    };
    record_start(&mut world, 2);
    assert_eq!(restored(&mut world, &options(false)), 2..10);
    delete(&mut world, 3);
    assert_fails(&mut world, &options(false), "is missing (--allow-partial restores 4 offsets from 2)");
    assert_eq!(restored(&mut world, &options(true)), 2..6);
    (0..5).for_each(|object| delete(&mut world, object));
    record_start(&mut world, 10);
    assert_eq!(restored(&mut world, &options(false)), 10..10);
    world.store.objects.retain(|name, _| starts::parse(name).is_some());
    assert_fails(&mut world, &options(false), "has no readable manifest");
}

#[test]
fn the_footers_replace_any_manifest_or_page() {
    let (mut world, mut leader) = (World::default(), Leader::new(1, 7));
    leader.upload(&mut world, 0, 0..3);
    leader.upload(&mut world, 1, 3..6);
    let files: Vec<ObjectName> =
        world.store.objects.keys().filter(|name| !world.objects.contains(name)).cloned().collect();
    for name in &files {
        let intact = world.store.objects.insert(name.clone(), Bytes::new()).unwrap();
        assert_eq!(restored(&mut world, &options(false)), 1..12);
        world.store.objects.insert(name.clone(), intact);
    }
    world.store.objects.retain(|name, _| !files.contains(name));
    assert_eq!(restored(&mut world, &options(false)), 0..12);
    delete(&mut world, 1);
    assert_fails(&mut world, &options(false), "--allow-partial restores 8 offsets from 4");
    assert_eq!(restored(&mut world, &options(true)), 4..12);
}

#[test]
fn the_newest_archive_of_a_name_is_restored_unless_it_belongs_to_the_copy() {
    let mut world = World::default();
    Leader::new(1, 7).upload(&mut world, 0, 0..3);
    Leader::new(2, 8).upload(&mut world, 0, 0..2);
    assert_eq!(restored(&mut world, &Options { archive: Some(Uuid::from_u128(1)), ..options(false) }), 1..6);
    world.restore(&options(false)).unwrap();
    Leader::new(3, 0).upload(&mut world, 0, 0..1);
    assert_eq!(restored(&mut world, &options(false)), 1..4);
}

#[test]
fn the_footers_hide_neither_a_lost_upload_nor_another_archive() {
    let (mut world, mut leader) = (World::default(), Leader::new(1, 7));
    leader.upload(&mut world, 0, 0..1);
    let newest = leader.upload(&mut world, 1, 1..2);
    world.store.objects.insert(newest, Bytes::new());
    delete(&mut world, 1);
    assert_fails(&mut world, &options(false), "the newest manifest");
    assert_eq!(restored(&mut world, &options(true)), 1..2);
    let manifest = Leader::new(2, 8).upload(&mut world, 0, 0..1);
    world.store.objects.remove(&manifest);
    assert_fails(&mut world, &options(true), "select one with --archive");
}
