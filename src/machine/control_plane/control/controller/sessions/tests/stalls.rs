//! Tests of brokers whose disks stall.

use super::*;

/// What a broker reports: its wish, and whether its disk hangs.
const HEALTHY: (Wants, bool) = (Wants::Serve, false);
const SLOW: (Wants, bool) = (Wants::Serve, true);
const STALLED: (Wants, bool) = (Wants::Rest, true);

/// Three brokers with one partition that broker 1 leads.
fn cluster() -> Leader {
    let mut leader = Leader::serving(3);
    leader.topic(vec![1, 2, 3]);
    leader
}

/// Delivers a heartbeat, and returns the commands that it caused. They are applied.
fn report(leader: &mut Leader, id: i32, (wants, disk_hangs): (Wants, bool)) -> Vec<Command> {
    let (epoch, metadata_offset, load) = (leader.epoch(id), leader.newest(), BrokerLoad::default());
    let heartbeat =
        HeartbeatRequest { id, epoch, metadata_offset, wants, disk_hangs, load, health: Default::default() };
    let mut out = Vec::new();
    leader.sessions.heartbeat(leader.now_ms, &heartbeat, &leader.image, &mut out);
    out.iter().cloned().for_each(|command| leader.run(command));
    out
}

#[test]
fn brokers_that_stall_and_recover_one_after_the_other_change_nothing() {
    let mut leader = cluster();
    for state in [SLOW, STALLED, HEALTHY] {
        for id in 1..=3 {
            leader.now_ms += 100;
            assert_eq!(report(&mut leader, id, state), []);
            if state == HEALTHY && id < 3 {
                assert_eq!(report(&mut leader, 3, STALLED), [], "broker {id} has only just recovered");
            }
        }
    }
}

#[test]
fn a_broker_that_stays_stalled_hands_over_once_another_has_recovered() {
    let mut leader = cluster();
    for state in [SLOW, STALLED] {
        (1..=3).for_each(|id| drop(report(&mut leader, id, state)));
    }
    report(&mut leader, 3, HEALTHY);
    leader.now_ms += SESSION_MS;
    report(&mut leader, 1, STALLED);
    assert_eq!(leader.led(), Some(3));
}

#[test]
fn a_single_stalled_broker_hands_over_at_once_and_returns_after_a_delay() {
    let mut leader = cluster();
    assert_eq!(report(&mut leader, 1, SLOW), []);
    assert_eq!((report(&mut leader, 1, STALLED), leader.led()), (vec![leader.rest(1)], Some(2)));
    leader.now_ms += REST_MS - 1;
    assert_eq!(report(&mut leader, 1, HEALTHY), []);
    leader.now_ms += 1;
    assert_eq!(report(&mut leader, 1, HEALTHY), [leader.unfence(1)]);
}

#[test]
fn a_broker_that_the_isr_needs_returns_without_the_delay() {
    let mut leader = cluster();
    for id in [2, 3] {
        assert_eq!(report(&mut leader, id, STALLED), [leader.rest(id)]);
    }
    assert_eq!(report(&mut leader, 3, HEALTHY), [leader.unfence(3)]);
}

#[test]
fn other_elections_prefer_a_broker_whose_disk_does_not_hang() {
    let mut leader = cluster();
    report(&mut leader, 2, SLOW);
    report(&mut leader, 1, (Wants::Stop, false));
    assert_eq!(leader.led(), Some(3));
}
