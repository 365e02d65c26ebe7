//! `recover-quorum` with tiered topics.

use super::{Remote, append, check, create, leader, wait_archived, wait_local_start};
use ringlog_tests::broker::eventually;
use ringlog_tests::cli::run;

#[test]
fn a_survivor_with_old_metadata_serves_all_archived_records() {
    let remote = Remote::new();
    let mut cluster = remote.cluster(3, &[]);
    create(&mut cluster.client(1), "t", 1, 3, &[("retention.ms", "-1")]);
    let first = leader(&cluster, "t", 0);
    let (survivor, mut client) = (first % 3 + 1, cluster.client(first));
    append(&mut client, "t", 0, 0..1);
    wait_archived(&mut client, "t", 0, 1);
    eventually("the survivor has the topic", || {
        cluster
            .metadata(survivor, None)
            .topics
            .iter()
            .any(|it| it.name.as_ref().is_some_and(|name| &*name.0 == "t"))
    });
    cluster.take(survivor).stop();
    let mut client = cluster.client(leader(&cluster, "t", 0));
    for offset in 1..3 {
        append(&mut client, "t", 0, offset..offset + 1);
        wait_archived(&mut client, "t", 0, offset + 1);
    }
    cluster.ids().into_iter().for_each(|id| cluster.take(id).kill());

    let data = cluster.data_dirs(survivor).remove(0);
    let report = run(&["recover-quorum", "--data-dir", data.to_str().unwrap(), "--accept-data-loss"]).done();
    cluster.start_again(&[survivor]);
    let mut client = cluster.client(survivor);
    append(&mut client, "t", 0, 3..4);
    super::features::run(cluster.broker(survivor), "remote take-over");
    wait_local_start(&mut client, "t", 0, 4);
    check(cluster.broker(survivor), "t", 0, 0..4);
    assert!(report.out.contains("tiered partitions"), "{}", report.out);
}
