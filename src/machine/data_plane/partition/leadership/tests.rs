//! What the leader of a partition makes of what its followers tell.

use super::*;

const LAG: u64 = 1_000;

fn record(isr: &[i32], partition_epoch: i32) -> PartitionRecord {
    PartitionRecord {
        replicas: vec![1, 2, 3],
        isr: isr.to_vec(),
        leader: Some(1),
        leader_epoch: 4,
        partition_epoch,
        ..PartitionRecord::default()
    }
}

/// Leads from 10 on; 2 and 3 have told that they have everything.
fn leads(isr: &[i32]) -> Leadership {
    let mut leads = Leadership::new(1, &record(isr, 7), 2, (0, 10, 10), 8);
    assert!(!leads.is_settled() && !leads.advance(), "nobody has told anything in this epoch");
    leads.note_follower(0, 2, 20, 10);
    leads.note_follower(0, 3, 30, 10);
    leads
}

fn serving(id: i32) -> Option<i64> {
    Some(i64::from(id) * 10)
}

/// Looks as often as a leader does that runs, and finds nobody late.
fn looks(leads: &mut Leadership, times: std::ops::Range<u64>) {
    for now in times.step_by(LOOK_MS as usize) {
        assert_eq!(leads.look(now, LAG, |_| None), None, "at {now}");
    }
}

#[test]
fn beside_a_busy_drive_only_a_follower_that_keeps_writing_may_lag_longer() {
    for (writing, seconds) in [(&[2][..], 1), (&[2, 3], 30)] {
        let mut leads = leads(&[1, 2, 3]);
        leads.note_log(20, 20);
        leads.note_follower(0, 2, 20, 20);
        let removed_ms = (1..).map(|look| look * LOOK_MS).find(|now_ms| {
            leads.allow_for_queueing(*now_ms, writing);
            leads.look(*now_ms, LAG, serving).is_some()
        });
        assert_eq!(removed_ms.map(|ms| ms / 1_000), Some(seconds));
    }
}

#[test]
fn what_a_look_finds_missing_is_timed_until_it_is_there() {
    let mut leads = leads(&[1, 2, 3]);
    leads.note_log(10, 30);
    leads.look(100, LAG, serving);
    leads.note_log(30, 40);
    assert_eq!(leads.note_follower(103, 2, 20, 29), None, "not all of it");
    assert_eq!(leads.note_follower(107, 2, 20, 30), Some(7));
    assert_eq!(leads.note_follower(109, 2, 20, 40), None, "that was not looked at");
    leads.look(200, LAG, serving);
    assert_eq!(leads.note_follower(350, 3, 30, 40), Some(250), "since the first look that missed it");
}

#[test]
fn the_watermark_is_the_lowest_end_of_who_is_in_sync() {
    let mut leads = leads(&[1, 2, 3]);
    assert!(leads.advance() && leads.is_settled());
    leads.note_log(10, 30);
    leads.note_follower(1, 2, 20, 30);
    leads.note_follower(1, 3, 30, 20);
    assert!(!leads.advance(), "followers may be ahead of the leader's disk");
    leads.note_log(30, 30);
    assert!(leads.advance());
    assert_eq!(leads.high_watermark(), 20);
    leads.check();
}

#[test]
fn it_stands_still_with_too_few_and_counts_those_that_are_to_be_in_sync() {
    let mut leads = leads(&[1]);
    leads.note_log(20, 20);
    assert!(!leads.advance() && !leads.has_enough());
    assert_eq!(leads.look(0, LAG, serving), Some(vec![(1, 10), (2, 20), (3, 30)]));
    assert!(!leads.advance(), "what was asked for is not so yet");
    leads.follow(&record(&[1, 2], 8), 2);
    assert!(leads.advance());
    assert_eq!(leads.high_watermark(), 10, "the lower end of the two");
    leads.note_follower(0, 2, 20, 20);
    assert_eq!(leads.look(0, LAG, serving), Some(vec![(1, 10), (2, 20), (3, 30)]));
    assert!(!leads.advance(), "3 counts as soon as it is asked for");
    leads.refused(7);
    assert!(!leads.advance(), "that was an older question");
    leads.refused(8);
    assert!(leads.advance());
    assert_eq!(leads.high_watermark(), 20);
    leads.check();
}

#[test]
fn what_is_deleted_is_so_once_all_in_sync_have_deleted_it() {
    let mut leads = leads(&[1, 2]);
    leads.advance();
    leads.note_start(5);
    leads.note_followers_start(3, 5);
    assert!(!leads.advance() && leads.low_watermark() == 0, "2 may lead next, and shows it still");
    leads.note_followers_start(2, 4);
    assert!(leads.advance() && leads.low_watermark() == 4);
    leads.note_followers_start(2, 5);
    leads.note_followers_start(3, 0);
    assert!(leads.advance() && leads.low_watermark() == 5);
    assert_eq!(leads.look(0, LAG, serving), None, "3 has everything, and too much");
    leads.note_followers_start(3, 5);
    assert_eq!(leads.look(0, LAG, serving), Some(vec![(1, 10), (2, 20), (3, 30)]));
}

/// Consumers are sent to who has what they ask for: others would only send them back.
#[test]
fn a_follower_holds_what_lies_between_its_start_and_its_end() {
    let mut leads = leads(&[1, 2]);
    leads.note_followers_start(2, 4);
    // The third one has everything, and is not in sync.
    for (offset, holders) in [(3, vec![]), (4, vec![(2, 10)]), (10, vec![(2, 10)]), (11, vec![])] {
        assert_eq!(leads.holders(offset).collect::<Vec<_>>(), holders, "at {offset}");
    }
}

/// What a look knows of a follower.
#[derive(Clone, Copy, Debug)]
struct Facts {
    in_sync: bool,
    /// It has not reached for a while what the log had...
    late: bool,
    /// ... but gets further.
    moves: bool,
    /// Its connection broke a while ago, and it lacks something.
    cut_off: bool,
    /// Enough others are in sync.
    enough: bool,
    /// It has reached the watermark and the start of the epoch.
    caught_up: bool,
    serves: bool,
}

/// The table at the top of this file, with what is asked for: in, out, or nothing.
type Row = (&'static str, fn(&Facts) -> bool, Option<bool>);
const ROWS: [Row; 8] = [
    ("late, and gets no further", |f| f.in_sync && f.late && !f.moves, Some(false)),
    ("late, and not needed", |f| f.in_sync && f.late && f.moves && f.enough, Some(false)),
    ("late, and needed", |f| f.in_sync && f.late && f.moves && !f.enough, None),
    ("cut off, and not needed", |f| f.in_sync && !f.late && f.cut_off && f.enough, Some(false)),
    ("cut off, and needed", |f| f.in_sync && !f.late && f.cut_off && !f.enough, None),
    ("in time", |f| f.in_sync && !f.late && !f.cut_off, None),
    ("has caught up", |f| !f.in_sync && !f.late && !f.cut_off && f.caught_up && f.serves, Some(true)),
    ("has not", |f| !f.in_sync && (f.late || f.cut_off || !f.caught_up || !f.serves), None),
];

/// What the leader asks for of broker 2, of which this is true.
fn asked(facts: Facts) -> Option<bool> {
    let (isr, min_isr): (&[i32], _) = match facts {
        Facts { in_sync: true, enough, .. } => (&[1, 2, 3], if enough { 2 } else { 3 }),
        Facts { in_sync: false, .. } => (&[1, 3], 2),
    };
    let mut leads = Leadership::new(1, &record(isr, 7), min_isr, (0, 10, 10), 8);
    leads.note_follower(0, 2, 20, 10);
    leads.note_log(20, 20);
    leads.note_follower(0, 3, 30, 20);
    // Nobody is late yet, nor serves.
    looks(&mut leads, 0..LAG);
    leads.note_follower(if facts.moves { LAG - 1 } else { 0 }, 2, 20, if facts.late { 15 } else { 20 });
    if !facts.caught_up {
        leads.note_log(30, 30);
        leads.note_follower(LAG, 3, 30, 30);
        assert!(leads.advance());
    }
    if facts.cut_off {
        leads.note_log(40, 40);
        leads.note_broken(2, Some(LAG / 2));
    }
    let serving = |id| (id != 2 || facts.serves).then_some(i64::from(id) * 10);
    let asked = leads.look(LAG, LAG, serving)?;
    Some(asked.iter().any(|(id, _)| *id == 2))
}

#[test]
fn every_follower_meets_exactly_one_row_and_is_treated_so() {
    let mut met = [0; ROWS.len()];
    for bits in 0..128 {
        let flag = |bit: u32| bits >> bit & 1 != 0;
        let (in_sync, late, moves) = (flag(0), flag(1), flag(2));
        let (enough, caught_up, serves, cut_off) = (flag(3), flag(4), flag(5), flag(6));
        let facts = Facts { in_sync, late, moves, cut_off, enough, caught_up, serves };
        let rows: Vec<_> = ROWS.iter().enumerate().filter(|(_, row)| row.1(&facts)).collect();
        assert_eq!(rows.len(), 1, "{facts:?} meets {rows:?}");
        // The watermark waits for who is in sync.
        if facts.caught_up || !in_sync {
            met[rows[0].0] += 1;
            assert_eq!(asked(facts), rows[0].1.2, "{facts:?}: {}", rows[0].1.0);
        }
    }
    assert!(met.iter().all(|count| *count > 0), "{met:?}");
}

#[test]
fn who_is_late_is_asked_out_and_who_has_caught_up_in() {
    let mut leads = leads(&[1, 2, 3]);
    assert_eq!(leads.look(5_000, LAG, serving), None, "an idle log makes nobody late");
    assert!(!leads.is_restless());
    leads.note_log(20, 20);
    // Late from now on.
    looks(&mut leads, 9_000..9_900);
    leads.note_follower(9_900, 2, 20, 20);
    leads.note_log(30, 30);
    leads.note_follower(9_900, 3, 30, 15);
    assert_eq!(leads.look(9_999, LAG, serving), None);
    assert_eq!(leads.look(10_000, LAG, serving), Some(vec![(1, 10), (2, 20)]));
    assert_eq!(leads.look(10_000, LAG, serving), None, "one question at a time");
    leads.follow(&record(&[1, 2], 8), 2);
    leads.note_follower(10_100, 2, 20, 30);
    assert!(leads.advance());
    leads.note_follower(10_200, 3, 30, 29);
    assert_eq!(leads.look(10_200, LAG, serving), None, "it has not reached the watermark");
    leads.note_follower(10_200, 3, 30, 30);
    assert_eq!(leads.look(10_200, LAG, |id| (id != 3).then_some(20)), None, "it is not in service");
    assert_eq!(leads.look(10_200, LAG, |_| Some(31)), None, "another process of it is");
    assert_eq!(leads.look(10_200, LAG, serving), Some(vec![(1, 10), (2, 20), (3, 30)]));
}

/// The followers may share the leader's disk. They lack a record that the leader wrote just before the stall.
#[test]
fn a_stalled_leader_keeps_its_isr_until_its_own_disk_has_recovered() {
    let mut leads = leads(&[1, 2, 3]);
    leads.note_log(11, 20);
    looks(&mut leads, 0..10 * LAG);
    leads.note_log(20, 20);
    leads.note_follower(10 * LAG, 2, 20, 20);
    looks(&mut leads, 10 * LAG..10 * LAG + LAG / 2);
    assert_eq!(leads.look(10 * LAG + LAG / 2, LAG, serving), Some(vec![(1, 10), (2, 20)]));
}

#[test]
fn who_does_not_connect_again_is_not_waited_for_as_long_as_who_is_late() {
    let broken = || {
        let mut leads = leads(&[1, 2, 3]);
        leads.note_broken(3, Some(0));
        leads
    };
    let written = |leads: &mut Leadership| {
        leads.note_log(20, 20);
        leads.note_follower(0, 2, 20, 20);
    };
    let mut gone = broken();
    written(&mut gone);
    looks(&mut gone, 0..LAG / RECONNECT_PART);
    assert_eq!(gone.look(LAG / RECONNECT_PART, LAG, serving), Some(vec![(1, 10), (2, 20)]));

    let mut back = broken();
    written(&mut back);
    back.note_broken(3, None);
    looks(&mut back, 0..LAG);

    // It lacks nothing.
    looks(&mut broken(), 0..2 * LAG);
}

/// A disk or a link that is too slow for the load holds producers back; it does not refuse them.
#[test]
fn who_is_slow_stays_while_there_are_too_few_without_it() {
    let mut leads = leads(&[1, 2, 3]);
    leads.note_log(1_000_000, 1_000_000);
    for now in (0..=LAG).step_by(100) {
        let end = 10 + i64::try_from(now).unwrap();
        leads.note_follower(now, 2, 20, end);
        leads.note_follower(now, 3, 30, end + 1);
        assert_eq!(leads.look(now, LAG, serving), (now == LAG).then(|| vec![(1, 10), (3, 30)]));
    }
    leads.follow(&record(&[1, 3], 8), 2);
    looks(&mut leads, LAG + LOOK_MS..2 * LAG);
    assert_eq!(leads.look(2 * LAG - 1, LAG, serving), None, "3 got further less than that ago");
    assert_eq!(leads.look(2 * LAG, LAG, serving), Some(vec![(1, 10)]), "it gets no further");
}

/// What the followers said meanwhile waits to be heard.
#[test]
fn a_leader_that_stood_still_counts_that_against_nobody() {
    let mut leads = leads(&[1, 2, 3]);
    leads.note_log(20, 20);
    looks(&mut leads, 9_000..9_500);
    assert_eq!(leads.look(60_000, LAG, serving), None);
    leads.note_follower(60_001, 2, 20, 20);
    looks(&mut leads, 60_100..60_500);
    assert_eq!(leads.look(60_499, LAG, serving), None);
    assert_eq!(leads.look(60_500, LAG, serving), Some(vec![(1, 10), (2, 20)]), "its time is over");
}

/// Each look counts, however late it comes.
#[test]
fn a_leader_that_stands_still_again_and_again_finds_out_who_is_gone() {
    let mut leads = leads(&[1, 2, 3]);
    leads.note_log(20, 20);
    let asks = (1..100_u64).find(|look| leads.look(look * LAG, LAG, serving).is_some());
    assert_eq!(asks, Some(1 + LAG / LOOK_MS));
}

/// Under a steady load a follower is never at the end, and not late for it.
#[test]
fn who_follows_closely_is_not_late() {
    let mut leads = leads(&[1, 2, 3]);
    for now in (0..10_000).step_by(100) {
        let end = 10 + i64::try_from(now).unwrap();
        leads.note_log(end, end);
        assert_eq!(leads.look(now, LAG, serving), None);
        let told = (end - 300).max(10);
        leads.note_follower(now, 2, 20, told);
        leads.note_follower(now, 3, 30, told);
    }
    // It lacks 300 records, one of each ms: told at the looks before, and looked at every 100 ms.
    assert!(leads.lags().all(|(_, _, since)| since == Some(9_700)));
}

#[test]
fn who_is_behind_for_long_is_known_to_be_so() {
    let mut leads = leads(&[1, 2, 3]);
    for now in (0..1_000_000).step_by(100) {
        let end = 11 + i64::try_from(now).unwrap();
        leads.note_log(end, end);
        leads.note_follower(now, 2, 20, end);
        leads.look(now, LAG, serving);
    }
    let since: Vec<_> = leads.lags().map(|(id, _, since)| (id, since)).collect();
    assert_eq!(since, [(2, None), (3, Some(0))]);
    assert!(leads.ends.len() <= ENDS_MAX);
}

/// The log grows by ten records up to each look, the first of which is number 1. All are durable at the leader, which is alone in
/// sync. Half-way to it 2 tells that it will lack so many then, or nothing. Returns what the look asks for.
fn busy_look(leads: &mut Leadership, look: i64, lacks: Option<i64>) -> Option<Vec<(i32, i64)>> {
    let (now_ms, end) = (look.unsigned_abs() * LOOK_MS, 10 + 10 * look);
    leads.note_log(end, end);
    leads.advance();
    if let Some(lacks) = lacks {
        leads.note_follower(now_ms - LOOK_MS / 2, 2, 20, (end - lacks).max(0));
        leads.advance();
    }
    leads.check();
    leads.look(now_ms, LAG, serving)
}

fn leads_alone() -> Leadership {
    Leadership::new(1, &record(&[1], 7), 1, (0, 10, 10), 10)
}

#[test]
fn who_keeps_up_comes_into_sync_however_busy_the_partition_is() {
    let mut leads = leads_alone();
    assert_eq!(busy_look(&mut leads, 1, Some(1)), None, "it is not known yet how fast it is");
    assert_eq!(busy_look(&mut leads, 2, Some(1)), None);
    assert_eq!(leads.high_watermark(), 30);
    assert_eq!(busy_look(&mut leads, 3, Some(1)), Some(vec![(1, 10), (2, 20)]));
    assert_eq!(leads.high_watermark(), 39, "both have that");
}

/// When 2 is asked for, ms. A record comes every so many ms; from 1 s on 2 tells what the log had so long ago.
fn joins_ms(every_ms: u64, behind_ms: u64) -> Option<u64> {
    let mut leads = leads_alone();
    let end = |now_ms: u64| 10 + i64::try_from(now_ms / every_ms).unwrap();
    (10..60_000).step_by(10).find(|&now_ms| {
        leads.note_log(end(now_ms), end(now_ms));
        if now_ms > 1_000 {
            leads.note_follower(now_ms, 2, 20, end(now_ms - behind_ms));
        }
        leads.advance();
        leads.check();
        now_ms.is_multiple_of(LOOK_MS) && leads.look(now_ms, LAG, serving).is_some()
    })
}

/// As one in another region is.
#[test]
fn who_is_steadily_behind_comes_into_sync_whether_records_come_often_or_not() {
    for every_ms in [10, 150, 400] {
        for behind_ms in [10, 250, 450] {
            let at_ms = joins_ms(every_ms, behind_ms);
            let is_soon = at_ms.is_some_and(|at_ms| at_ms <= 4_000);
            assert!(is_soon, "{behind_ms} ms behind, a record every {every_ms} ms: {at_ms:?}");
        }
    }
    assert_eq!(joins_ms(10, 600), None, "producers would wait for too long");
}

/// Of a thousand looks those up to which the watermark waited for 2, which never comes into sync.
fn waited(lacks: impl Fn(i64) -> Option<i64>) -> Vec<i64> {
    let mut leads = leads_alone();
    let mut waited = Vec::new();
    for look in 1..1_000 {
        assert_eq!(busy_look(&mut leads, look, lacks(look)), None);
        if leads.high_watermark() < 10 + 10 * look {
            waited.push(look);
        }
    }
    waited
}

#[test]
fn who_is_too_slow_does_not_hold_up_the_watermark_again_and_again() {
    assert!(waited(|_| Some(61)).is_empty(), "it is always further behind than half of the lag time");
    assert_eq!(waited(|look| (look < 3).then_some(1)), [3], "it has stopped");
    let at_times = waited(|look| (look % 10 < 2).then_some(1));
    assert_eq!(at_times, [12, 22, 32, 52, 92, 162, 292, 422, 552, 682, 812, 942], "it stops each second");
    let far = waited(|look| (look % 15 < 7).then_some(31));
    let waits: Vec<_> = far.chunks(5).map(|looks| (looks[0], looks[looks.len() - 1])).collect();
    assert_eq!(waits, [(6, 10), (35, 39), (80, 84), (170, 174), (335, 339), (665, 669)], "it is far away");
}

#[test]
fn who_is_no_replica_any_more_is_not_waited_for() {
    let mut leads = leads_alone();
    for look in [1, 2] {
        assert_eq!(busy_look(&mut leads, look, Some(1)), None);
    }
    assert!(leads.is_waiting());
    leads.follow(&PartitionRecord { replicas: vec![1], ..record(&[1], 8) }, 1);
    assert_eq!(busy_look(&mut leads, 3, None), None);
    assert_eq!(leads.high_watermark(), 40);
}

/// After a long absence what the log had is there in half the time that it took before, again and again.
#[test]
fn who_copies_a_backlog_does_not_hold_up_the_watermark_however_late_one_may_be() {
    const COMES_MS: u64 = 60_000;
    let (mut leads, mut moved_ms) = (leads_alone(), 0);
    let is_asked_in = (10..3 * COMES_MS).step_by(10).any(|now_ms| {
        let end = 10 + i64::try_from(now_ms).unwrap();
        leads.note_log(end, end);
        if now_ms > COMES_MS {
            let copied = 2 * i64::try_from(now_ms - COMES_MS).unwrap();
            leads.note_follower(now_ms, 2, 20, copied.min(end));
        }
        if leads.advance() {
            moved_ms = now_ms;
        }
        assert!(now_ms - moved_ms <= 600, "at {now_ms} it stands since {moved_ms}");
        now_ms.is_multiple_of(LOOK_MS) && leads.look(now_ms, 30_000, serving).is_some()
    });
    assert!(is_asked_in);
}

/// The looks that ask for 2, which keeps up while it is out of sync. In sync it does so for some looks, and then tells nothing.
fn joinings(keeps_up: i64) -> Vec<i64> {
    let (mut leads, mut joinings, mut joined) = (leads_alone(), Vec::new(), None::<i64>);
    for look in 1..3_000 {
        let tells = joined.is_none_or(|joined| look <= joined + keeps_up);
        if busy_look(&mut leads, look, tells.then_some(1)).is_none() {
            continue;
        }
        joined = joined.is_none().then_some(look);
        joinings.extend(joined);
        let isr: &[i32] = if joined.is_some() { &[1, 2] } else { &[1] };
        leads.follow(&record(isr, 7 + i32::try_from(look).unwrap()), 1);
    }
    joinings
}

/// As one does that is served only on the connection for those out of sync.
#[test]
fn who_falls_out_of_sync_each_time_is_waited_for_less_and_less_often() {
    assert_eq!(joinings(0), [3, 54, 145, 316, 647, 1_258, 1_869, 2_480]);
    assert_eq!(joinings(1_000), [3, 1_054, 2_105], "it was in sync for long");
}

#[test]
fn who_is_passed_over_joins_as_soon_as_it_has_everything() {
    let (mut leads, both) = (leads_alone(), vec![(1, 10), (2, 20)]);
    assert_eq!((1..=3).find_map(|look| busy_look(&mut leads, look, Some(1))), Some(both.clone()));
    leads.follow(&record(&[1, 2], 8), 1);
    assert_eq!((4..=13).find_map(|look| busy_look(&mut leads, look, None)), Some(vec![(1, 10)]));
    leads.follow(&record(&[1], 9), 1);
    assert_eq!((14..=20).find_map(|look| busy_look(&mut leads, look, Some(1))), None);
    assert_eq!(busy_look(&mut leads, 21, Some(0)), Some(both));
}
