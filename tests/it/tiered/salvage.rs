//! `ringlog remote verify` and `ringlog restore --from-archive`.

use super::features::{cli, fill, run, start};
use super::{Remote, VALUE_BYTES, append, check, create, wait_archived, wait_local_start};
use ringlog_tests::broker::folder;
use std::fs;

#[test]
fn verify_names_the_offsets_of_a_corrupt_or_missing_object() {
    let (remote, data) = (Remote::new(), folder());
    let broker = start(&remote, data.path());
    let mut client = broker.client();
    client.create_topic("plain", 1, &[]);
    assert!(cli(&broker, "remote verify plain").failed().contains("is not tiered"));
    create(&mut client, "t", 2, 1, &[("retention.ms", "-1")]);
    append(&mut client, "t", 1, 0..1);
    // Until then the broker would repair the archive from its own copy.
    wait_local_start(&mut client, "t", 1, 1);
    assert_eq!(cli(&broker, "remote verify t --deep --json").done().json()["partitions"][0]["objects"], 1);

    let mut objects = remote.objects();
    objects.retain(|path| path.metadata().is_ok_and(|it| it.len() > VALUE_BYTES as u64));
    let assert_finds = |flag: &str, cause: &str| {
        let ran = cli(&broker, &format!("remote verify t {flag}"));
        let is_named = ran.out.starts_with("t-1, offsets 0 to 0: archives/") && ran.out.contains(cause);
        assert!(ran.status == Some(1) && is_named, "{ran:?}");
    };
    for path in &objects {
        let mut bytes = fs::read(path).unwrap();
        bytes[1_000] ^= 1;
        fs::write(path, bytes).unwrap();
    }
    run(&broker, "remote verify t");
    assert_finds("--deep", "checksum");
    objects.iter().for_each(|path| fs::remove_file(path).unwrap());
    assert_finds("", "is missing");
    run(&broker, "topic trim t --partition 1 --before 1");
    run(&broker, "remote verify t");
}

#[test]
fn a_new_cluster_on_the_same_store_restores_the_archives_of_a_lost_one() {
    let (remote, data) = (Remote::new(), folder());
    let lost = start(&remote, &data.path().join("lost"));
    fill(&lost);
    create(&mut lost.client(), "u", 3, 1, &[("retention.ms", "-1")]);
    append(&mut lost.client(), "u", 1, 0..3);
    wait_archived(&mut lost.client(), "t", 0, 5);
    wait_archived(&mut lost.client(), "u", 1, 3);
    lost.stop();

    let (new, objects) = (start(&remote, &data.path().join("new")), remote.objects());
    for state in ["new", "unchanged"] {
        let restored = cli(&new, &format!("restore {} --from-archive --json", remote.url())).done().json();
        assert!(
            restored["topics"][1]["partitions"] == 3 && restored["topics"][1]["state"] == state,
            "{restored}"
        );
        wait_archived(&mut new.client(), "u", 1, 3);
    }
    assert_eq!(run(&new, "consume t --exit-at-end --isolation read_committed"), "committed\nlocal\n");
    check(&new, "u", 1, 0..3);
    assert!(objects.iter().all(|path| path.exists()));
}
