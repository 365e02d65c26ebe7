//! Retention across both tiers.

use super::{Remote, VALUE_BYTES, append, check, create, wait_archived, wait_local_start};
use ringlog_tests::broker::{eventually, folder};
use ringlog_tests::requests::Resource;

/// The number of records in the store.
pub(super) fn stored_records(remote: &Remote) -> u64 {
    remote.objects().iter().filter_map(|path| Some(path.metadata().ok()?.len() / VALUE_BYTES as u64)).sum()
}

#[test]
fn records_leave_the_store_by_size_and_by_time() {
    let (remote, data) = (Remote::new(), folder());
    let broker = remote.start(data.path()).ready();
    let mut client = broker.client();
    create(&mut client, "t", 1, 1, &[("retention.bytes", &(2 * VALUE_BYTES).to_string())]);
    for offsets in [0..1, 1..3] {
        append(&mut client, "t", 0, offsets.clone());
        wait_archived(&mut client, "t", 0, offsets.end);
    }
    wait_local_start(&mut client, "t", 0, 3);
    check(&broker, "t", 0, 1..3);

    assert_eq!(client.alter(Resource::Topic, "t", &[("retention.ms", Some("1"))]), 0);
    check(&broker, "t", 0, 3..3);
    eventually("the objects are deleted", || stored_records(&remote) == 0);
}
