//! Retention and DeleteRecords of a tiered partition.

use crate::base::error::ErrorCode;
use crate::data_plane::replica::archive::collect::fixture::{DAY_MS, Lab, batch};
use crate::data_plane::replica::cleaner::leases::Bounds;
use crate::data_plane::replica::fixture::{Reach, tiered_topic};

const MINUTE_MS: i64 = 60_000;
const NOTHING_LOCAL: [(&str, &str); 1] = [("local.retention.bytes", "0")];

fn bytes(records: u64) -> u64 {
    records * batch(0).len() as u64
}

fn lease(lab: &mut Lab, uncopied: i64) {
    let manager = &mut lab.broker.manager;
    let (partition, bounds) = (manager.table.find(&lab.key).unwrap(), Bounds { uncopied, stable: uncopied });
    manager.cleaner.leases.set(lab.broker.now.ms(), partition, 1, 60_000, bounds);
}

#[test]
fn size_counts_a_byte_in_both_tiers_once() {
    let mut lab = Lab::new(12);
    lab.set(&[("retention.bytes", &bytes(12).to_string())]);
    lab.restart();
    lab.check();
    assert_eq!(lab.starts(), (0, 0));

    lab.set(&NOTHING_LOCAL);
    lab.check();
    lab.set(&[("remote.log.copy.disable", "true"), ("local.retention.bytes", "-2")]);
    (0..5).for_each(|_| lab.append(0));
    lab.check();
    assert_eq!((lab.starts(), lab.pointer().bytes), ((5, 12), bytes(7)));
}

#[test]
fn time_deletes_objects_in_order_and_then_local_segments() {
    let mut lab = Lab::new(12);
    lab.set(&NOTHING_LOCAL);
    lab.check();
    lab.set(&[
        ("remote.log.copy.disable", "true"),
        ("local.retention.bytes", "-2"),
        ("retention.ms", "30000"),
    ]);
    // It is older than most of the archive.
    lab.append(0);
    for minutes in 0..12 {
        lab.check();
        assert_eq!(lab.starts(), (minutes, 12));
        lab.broker.now.wall_ms += MINUTE_MS;
    }
    (0..2).for_each(|_| lab.check());
    assert_eq!((lab.starts(), lab.pointer().end), ((13, 13), 13));
}

#[test]
fn records_without_timestamps_expire() {
    let mut lab = Lab::new(0);
    lab.broker.now.wall_ms += DAY_MS;
    lab.set(&[NOTHING_LOCAL[0], ("retention.ms", "30000")]);
    lab.append(-1);
    lab.upload();
    lab.check();
    assert_eq!(lab.starts(), (0, 1));
    lab.broker.now.wall_ms += MINUTE_MS;
    lab.check();
    assert_eq!(lab.starts(), (1, 1));
}

#[test]
fn a_lease_or_a_longer_retention_overrides_a_running_job() {
    for (is_leased, start) in [(true, 2), (false, 0)] {
        let mut lab = Lab::new(6);
        lab.set(&NOTHING_LOCAL);
        lab.check();
        lab.set(&[("retention.bytes", "1")]);
        lab.broker.remote.held = Some(Vec::new());
        lab.check();
        if is_leased {
            lease(&mut lab, 2)
        } else {
            lab.set(&[("retention.bytes", "-1")])
        }
        lab.release();
        assert_eq!(lab.starts(), (start, 6));
    }
}

#[test]
fn local_retention_ignores_future_timestamps_and_stops_at_the_archive_end() {
    let mut lab = Lab::new(6);
    lab.set(&[("local.retention.ms", "30000")]);
    lab.set_down(true);
    lab.append(0);
    lab.check();
    assert_eq!(lab.starts(), (0, 0));
    lab.broker.now.wall_ms += MINUTE_MS;
    lab.check();
    assert_eq!(lab.starts(), (0, 0), "the store cannot be checked");
    lab.refuse_writes();
    lab.check();
    assert_eq!(lab.starts(), (0, 6));
}

#[test]
fn a_slow_producer_does_not_keep_the_active_segment_on_the_disk() {
    let mut lab = Lab::new(0);
    lab.set(&[("local.retention.ms", "90000")]);
    for _ in 0..5 {
        lab.broker.now.wall_ms += MINUTE_MS;
        lab.broker.produce(lab.key, &batch(lab.broker.now.wall_ms));
        lab.upload();
        lab.check();
    }
    assert_eq!(lab.starts(), (0, 3));
}

#[test]
fn a_full_disk_drops_archived_segments_unless_copying_is_disabled() {
    let mut lab = Lab::new(4);
    lab.refuse_writes();
    lab.append(0);
    let manager = &lab.broker.manager;
    manager.host.full.set(Some(manager.store().volume_of(lab.broker.ix(lab.key))));
    for (is_disabled, local_start) in [("true", 0), ("false", 4)] {
        lab.set(&[("remote.log.copy.disable", is_disabled)]);
        lab.broker.run_for(1_100);
        assert_eq!(lab.starts(), (0, local_start));
    }
}

#[test]
fn a_full_disk_does_not_cause_an_upload_each_second() {
    // The first upload is due by size, or by age.
    for (object_records, jump_ms) in [(40, 0), (400, 10 * MINUTE_MS)] {
        let mut lab = Lab::new(0);
        let options = &mut lab.broker.manager.archive.options;
        (options.object_bytes, options.upload_bytes) = (bytes(object_records) as usize, 4 << 20);
        for offset in 0..70 {
            lab.broker.produce(lab.key, &batch(0));
            lab.broker.run_for(if offset < 40 { 20 } else { 300 });
            if offset == 39 {
                lab.broker.now.monotonic_ns += jump_ms as u64 * 1_000_000;
                lab.broker.now.wall_ms += jump_ms;
            } else if offset == 42 {
                lab.broker.manager.host.used_percent.set(90);
            }
        }
        assert_eq!(lab.pointer().version, 2, "one more upload completes the closed segment");
        assert!(lab.starts().1 > 40);
    }
}

#[test]
fn delete_records_needs_the_controller_but_not_the_store() {
    let mut lab = Lab::new(4);
    lab.set_down(true);
    (0..2).for_each(|_| lab.append(0));
    lab.broker.reach = Reach::Nothing;
    [2, 5, 7].into_iter().for_each(|offset| lab.delete_records(offset));
    assert_eq!(std::mem::take(&mut lab.broker.results), [Err(ErrorCode::OFFSET_OUT_OF_RANGE)]);
    assert_eq!(lab.starts(), (0, 0));
    lab.broker.reach = Reach::All;
    lab.broker.run_until(|broker| broker.results.len() == 2);
    assert_eq!((lab.broker.results[1], lab.starts(), lab.pointer().end), (Ok(5), (5, 5), 5));
}

#[test]
fn delete_records_waits_for_the_first_pointer() {
    let mut lab = Lab::new(0);
    lab.broker.reach = Reach::Nothing;
    lab.key = lab.broker.create_topic(tiered_topic("new", 1, &[1], &[]));
    (0..2).for_each(|_| lab.append(0));
    lab.delete_records(1);
    assert_eq!(lab.broker.offsets(lab.key), 0..2);
    lab.broker.reach = Reach::All;
    lab.broker.run_until(|broker| broker.results == [Ok(1)]);
    assert_eq!(lab.starts(), (1, 1));
}

#[test]
fn delete_records_waits_for_a_lease_below_the_local_start() {
    let mut lab = Lab::new(4);
    lease(&mut lab, 1);
    lab.set(&NOTHING_LOCAL);
    lab.check();
    lab.delete_records(3);
    assert_eq!(lab.starts(), (0, 4));
    lease(&mut lab, 3);
    lab.broker.run_until(|broker| broker.results == [Ok(3)]);
    lab.check();
    assert_eq!(lab.pointer().bytes, bytes(1));
}
