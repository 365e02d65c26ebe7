//! The accuracy of quotas, with simulated shards and connections.

use super::*;

const MB: u64 = 1_000_000;
const SHARDS: u64 = 4;
/// A shard fires its timers this often, each at its own phase.
const TICK_MS: u64 = 5;

/// Clients that send as fast as the broker lets them.
#[derive(Clone, Copy, Debug)]
struct Load {
    quota: u64,
    connections: u64,
    /// `None` for consumers, whose responses are as large as their throttle allows.
    request_bytes: Option<u64>,
    round_trip_ms: u64,
    /// Whether each request comes on a new connection.
    reconnects: bool,
}

const PRODUCERS: Load =
    Load { quota: 10 * MB, connections: 8, request_bytes: Some(16_384), round_trip_ms: 1, reconnects: false };
const CONSUMERS: Load = Load { request_bytes: None, ..PRODUCERS };

#[derive(Clone, Copy, Default)]
struct Client {
    throttle: Throttle,
    sends_at_ms: u64,
    is_new: bool,
    bytes: u64,
}

/// The bytes that each connection moves in the 10 s from `from_ms` on.
fn run(load: Load, from_ms: u64) -> Vec<u64> {
    let (rate, mut bucket) = (Rate::new(QuotaKey::ProducerByteRate, load.quota as f64), Bucket::default());
    let mut clients = vec![Client { is_new: true, ..Client::default() }; load.connections as usize];
    for now_ms in 0..from_ms + 10_000 {
        for (index, client) in (0..).zip(&mut clients) {
            // Each shard works with a cached clock reading of another age.
            let shard = index % SHARDS;
            let now_ns = SECOND_NS + now_ms * MS_NS - shard * 200_000;
            if now_ms < client.sends_at_ms {
                continue;
            }
            if std::mem::take(&mut client.is_new) {
                client.throttle.extend(now_ns, rate.debt_ns(bucket, now_ns));
            }
            let wait_ms = client.throttle.remaining_ms(now_ns);
            if wait_ms > 0 {
                client.sends_at_ms = (now_ms + wait_ms).next_multiple_of(TICK_MS) + shard;
                continue;
            }
            let bytes = load.request_bytes.unwrap_or_else(|| client.throttle.fetch_bytes_max(&rate));
            bucket = rate.charge(bucket, now_ns, bytes);
            client.throttle.extend(now_ns, rate.debt_ns(bucket, now_ns));
            client.throttle.on_fetched(bytes, rate.debt_ns(bucket, now_ns));
            client.bytes += if now_ms >= from_ms { bytes } else { 0 };
            client.sends_at_ms = now_ms + load.round_trip_ms;
            if load.reconnects {
                (client.throttle, client.is_new) = (Throttle::default(), true);
            }
        }
    }
    clients.iter().map(|client| client.bytes).collect()
}

fn error_percent(load: Load, from_ms: u64) -> f64 {
    let bytes: u64 = run(load, from_ms).iter().sum();
    (bytes as f64 / (10 * load.quota) as f64 - 1.0).abs() * 100.0
}

#[test]
fn a_byte_quota_is_accurate_to_five_percent_in_its_first_ten_seconds() {
    for load in [
        PRODUCERS,
        Load { connections: 1, ..PRODUCERS },
        Load { connections: 64, ..PRODUCERS },
        Load { request_bytes: Some(256 << 10), ..PRODUCERS },
        Load { quota: 100_000, request_bytes: Some(200), ..PRODUCERS },
        Load { quota: 500 * MB, request_bytes: Some(MB), ..PRODUCERS },
        Load { reconnects: true, ..PRODUCERS },
        CONSUMERS,
        Load { reconnects: true, ..CONSUMERS },
        Load { connections: 1, round_trip_ms: 50, ..CONSUMERS },
    ] {
        let error = error_percent(load, 0);
        assert!(error < 5.0, "{error:.1} % for {load:?}");
    }
}

#[test]
fn large_requests_overshoot_only_at_the_start() {
    let load = Load { request_bytes: Some(MB), ..PRODUCERS };
    let bytes: u64 = run(load, 0).iter().sum();
    assert!(bytes <= 10 * load.quota + load.quota / 5 + load.connections * MB, "{bytes}");
    assert!(error_percent(load, 1_000) <= 1.01);
}

#[test]
fn connections_share_a_quota_evenly_on_whichever_shard() {
    let bytes = run(Load { connections: 7, request_bytes: Some(100_000), ..PRODUCERS }, 1_000);
    let (least, most) = (bytes.iter().min().unwrap(), bytes.iter().max().unwrap());
    assert!(most - least <= most / 10, "{bytes:?}");
}

#[test]
fn idle_time_earns_only_the_burst() {
    let (rate, now_ns) = (Rate::new(QuotaKey::ConsumerByteRate, 1_000.0), 9_999 * SECOND_NS);
    let debt_ms = |bytes| rate.debt_ns(rate.charge(Bucket::default(), now_ns, bytes), now_ns) / MS_NS;
    assert_eq!([200, 201, 1_200, u64::MAX].map(debt_ms), [0, 1, 1_000, 3_600_000]);
}

#[test]
fn request_time_is_a_share_of_one_core_and_throttles_for_at_most_a_second() {
    let rate = Rate::new(QuotaKey::RequestPercentage, 10.0);
    let debt_ms = |work_ms| rate.debt_ns(rate.charge(Bucket::default(), 0, work_ms * MS_NS), 0) / MS_NS;
    assert_eq!([100, 150, 5_000].map(debt_ms), [0, 500, 1_000]);
}

#[test]
fn mutations_are_admitted_until_the_bucket_is_in_debt() {
    let rate = Rate::new(QuotaKey::ControllerMutationRate, 2.0);
    let admits = |bucket, now_s, costs: &[u64]| rate.admits(bucket, now_s * SECOND_NS, costs.iter().copied());
    assert_eq!(admits(Bucket::default(), 0, &[20, 2, 500, 1]), 3);
    let in_debt = rate.charge(Bucket::default(), 0, 32);
    assert_eq!([4, 5].map(|now_s| admits(in_debt, now_s, &[1, 1])), [0, 1]);
}

#[test]
fn a_shorter_debt_does_not_shorten_a_throttle() {
    let mut throttle = Throttle::default();
    assert_eq!([30, 10, 50].map(|ms| throttle.extend(0, ms * MS_NS)), [30, 0, 20]);
    assert_eq!([1, 50 * MS_NS].map(|now_ns| throttle.remaining_ms(now_ns)), [50, 0]);
}
