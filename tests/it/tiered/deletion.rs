//! DeleteRecords, disabling and topic deletion.

use super::retention::stored_records;
use super::{Remote, append, check, create, wait_archived, wait_local_start};
use ringlog_tests::broker::{eventually, folder};
use ringlog_tests::requests::Resource;

#[test]
fn records_deleted_during_an_outage_stay_deleted_and_leave_the_store() {
    let (remote, data) = (Remote::new(), folder());
    let broker = remote.start(data.path()).ready();
    let mut client = broker.client();
    create(&mut client, "t", 1, 1, &[]);
    append(&mut client, "t", 0, 0..2);
    wait_local_start(&mut client, "t", 0, 2);
    remote.unmount();
    append(&mut client, "t", 0, 2..4);
    for offset in [1, 3] {
        assert_eq!(client.delete_records("t", 0, offset), (0, offset));
    }
    broker.kill();

    remote.mount();
    let broker = remote.start(data.path()).ready();
    wait_archived(&mut broker.client(), "t", 0, 4);
    eventually("only the last record is stored", || stored_records(&remote) == 1);
    check(&broker, "t", 0, 3..4);
}

#[test]
fn disabling_and_topic_deletion_remove_only_what_ringlog_wrote() {
    let (remote, data) = (Remote::new(), folder());
    let broker = remote.start(data.path()).ready();
    let mut client = broker.client();
    create(&mut client, "t", 1, 1, &[("remote.log.delete.on.disable", "true")]);
    append(&mut client, "t", 0, 0..1);
    wait_local_start(&mut client, "t", 0, 1);
    let objects = remote.objects();
    let (foreign, marker) = (objects[0].with_extension("txt"), objects.last().unwrap().clone());
    std::fs::write(&foreign, "notes").unwrap();
    let left = [foreign, marker];

    assert_eq!(client.alter(Resource::Topic, "t", &[("remote.storage.enable", Some("false"))]), 0);
    eventually("the archive is deleted", || remote.objects() == left);
    append(&mut client, "t", 0, 1..3);
    assert_eq!(client.alter(Resource::Topic, "t", &[("remote.storage.enable", Some("true"))]), 0);
    wait_archived(&mut client, "t", 0, 3);
    check(&broker, "t", 0, 1..3);

    assert_eq!(client.delete_topic("t"), 0);
    eventually("the second archive is deleted", || remote.objects() == left);
}
