//! Leaders and followers overwrite expired segments, and the offline tools ignore the stale batches.

use ringlog_platform::clock::wall_ms;
use ringlog_tests::broker::{eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{batch, create_topic};

#[test]
fn every_replica_reuses_segments_and_the_tools_ignore_their_stale_batches() {
    let mut cluster = Cluster::start_with(2, &["log.retention.check.interval.ms=1000"]);
    let ids = cluster.ids();
    let mut request =
        create_topic("ring", 1, &[("segment.bytes", "2097152"), ("retention.bytes", "4194304")]);
    request.topics[0].replication_factor = 2;
    assert_eq!(cluster.client(1).call(&request, 7).topics[0].error_code, 0);
    let mut client = cluster.client(cluster.leaders(1, "ring")[0].0);
    eventually("the leader has the topic", || client.list_offset("ring", 0, -1).0 == 0);
    let topic_id = client.topic_id("ring");
    let reused = |id: &i32| cluster.broker(*id).metric("ringlog_segments_reused_total");
    let (mut base, mut before) = (0, vec![0.0; ids.len()]);
    // Six batches fill a segment. This stops halfway through one that both replicas have reused.
    eventually("all replicas reuse a segment", || {
        let (code, offset) = client.produce("ring", 0, batch(&[&vec![7; 320_000]], wall_ms(), None));
        assert_eq!(code, 0);
        if offset % 6 == 5 {
            (base, before) = (offset + 1, ids.iter().map(reused).collect());
        }
        offset % 6 == 2 && ids.iter().zip(&before).all(|(id, before)| reused(id) > *before)
    });
    ids.iter().for_each(|id| cluster.take(*id).kill());

    for id in ids {
        let directory = cluster.change_folder(id, folder());
        let _ = run(&["check", "--data-dir", directory.path().to_str().unwrap()]).done();
        let segment = directory.path().join(format!("topics/{topic_id}/0/{base:020}.log"));
        let lines = run(&["dump", "segment", segment.to_str().unwrap(), "--json"]).done().json_lines();
        let [batches @ .., stale, end] = &lines[..] else { panic!("{lines:?}") };
        assert!(batches.len() <= 3 && stale["type"] == "stale", "{lines:?}");
        assert_eq!(end["end_offset"], base + batches.len() as i64);
    }
}
