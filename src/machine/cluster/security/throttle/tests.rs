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
    /// `None` for consumers, whose responses are as large as the quota allows, up to 1 MB.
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

fn rate(key: QuotaKey, value: f64) -> Rate {
    Rate::new(key, value, Windows { clients: Window::new(11, 1), mutations: Window::new(11, 1) })
}

/// The throttle of a client's first request.
fn first_debt_ms(rate: Rate, units: u64) -> u64 {
    let (mut bucket, now_ns) = (Bucket::default(), 9_999 * SECOND_NS);
    rate.charge(&mut bucket, now_ns, units);
    rate.debt_ns(&bucket, now_ns) / MS_NS
}

/// The bytes that each connection moves in this many windows.
fn run(load: Load, windows: u64) -> Vec<u64> {
    let (rate, mut bucket) = (rate(QuotaKey::ProducerByteRate, load.quota as f64), Bucket::default());
    let mut clients = vec![Client { is_new: true, ..Client::default() }; load.connections as usize];
    for now_ms in 0..windows * 11_000 {
        for (index, client) in (0..).zip(&mut clients) {
            // Each shard works with a cached clock reading of another age.
            let shard = index % SHARDS;
            let now_ns = SECOND_NS + now_ms * MS_NS - shard * 200_000;
            if now_ms < client.sends_at_ms {
                continue;
            }
            if std::mem::take(&mut client.is_new) {
                client.throttle.extend(now_ns, rate.debt_ns(&bucket, now_ns));
            }
            let wait_ms = client.throttle.remaining_ms(now_ns);
            if wait_ms > 0 {
                client.sends_at_ms = (now_ms + wait_ms).next_multiple_of(TICK_MS) + shard;
                continue;
            }
            let bytes = load.request_bytes.unwrap_or_else(|| rate.fetch_bytes_max(&bucket, now_ns).min(MB));
            rate.charge(&mut bucket, now_ns, bytes);
            client.throttle.extend(now_ns, rate.debt_ns(&bucket, now_ns));
            client.bytes += bytes;
            client.sends_at_ms = now_ms + load.round_trip_ms;
            if load.reconnects {
                (client.throttle, client.is_new) = (Throttle::default(), true);
            }
        }
    }
    clients.iter().map(|client| client.bytes).collect()
}

fn percent_of_quota(load: Load, windows: u64) -> u64 {
    100 * run(load, windows).iter().sum::<u64>() / (11 * windows * load.quota)
}

#[test]
fn a_client_at_full_speed_averages_its_quota() {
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
        let (first, long) = (percent_of_quota(load, 1), percent_of_quota(load, 20));
        assert!(
            (95..=120).contains(&first) && (95..=105).contains(&long),
            "{first} %, {long} % for {load:?}"
        );
    }
}

#[test]
fn large_requests_on_many_connections_overshoot_only_at_the_start() {
    let load = Load { quota: MB, connections: 64, request_bytes: Some(MB), ..PRODUCERS };
    let bytes: u64 = run(load, 20).iter().sum();
    assert!(bytes <= 21 * 11 * load.quota + load.connections * MB, "{bytes}");
}

#[test]
fn bursts_below_the_quota_are_neither_throttled_nor_shortened() {
    let rate = rate(QuotaKey::ConsumerByteRate, 1_000.0);
    for (bytes, pause_ms) in [(90, 100), (900, 1_000), (3_000, 5_000), (10_000, 11_000)] {
        let mut bucket = Bucket::default();
        for now_ns in (0..500).map(|round| round * pause_ms * MS_NS) {
            assert!(rate.fetch_bytes_max(&bucket, now_ns) >= bytes);
            rate.charge(&mut bucket, now_ns, bytes);
            assert_eq!(rate.debt_ns(&bucket, now_ns), 0);
        }
    }
}

#[test]
fn the_largest_windows_take_bounded_memory_and_do_not_overflow() {
    for window in [Window::new(3_600, 1), Window::new(1 << 31, 1 << 31)] {
        let rate = Rate::new(QuotaKey::ProducerByteRate, 1.0, Windows { clients: window, mutations: window });
        let mut bucket = Bucket::default();
        for now_ns in (0..1_000).map(|step| step * (window.length_ns / 256)) {
            rate.charge(&mut bucket, now_ns, u64::MAX);
            assert_eq!(rate.debt_ns(&bucket, now_ns), DEBT_NS_MAX);
            assert!(bucket.samples.len() as u64 <= SAMPLES_MAX);
        }
    }
}

#[test]
fn connections_get_similar_shares_on_whichever_shard() {
    let bytes = run(Load { connections: 7, request_bytes: Some(100_000), ..PRODUCERS }, 20);
    // Not equal ones: what an expired sample frees goes to the connections whose throttles end first.
    let mean = bytes.iter().sum::<u64>() / 7;
    assert!(bytes.iter().all(|bytes| bytes.abs_diff(mean) <= mean / 5), "{bytes:?}");
}

#[test]
fn idle_time_earns_only_the_window() {
    let debt_ms = |bytes| first_debt_ms(rate(QuotaKey::ConsumerByteRate, 1_000.0), bytes);
    assert_eq!([10_000, 10_001, 11_000, u64::MAX].map(debt_ms), [0, 1, 1_000, 3_600_000]);
}

#[test]
fn request_time_is_a_share_of_one_core_and_throttles_for_at_most_a_second() {
    let debt_ms = |work_ms| first_debt_ms(rate(QuotaKey::RequestPercentage, 10.0), work_ms * MS_NS);
    assert_eq!([1_000, 1_050, 5_000].map(debt_ms), [0, 500, 1_000]);
}

#[test]
fn mutations_are_admitted_until_the_bucket_is_in_debt() {
    let rate = rate(QuotaKey::ControllerMutationRate, 2.0);
    let admits = |bucket, now_s, costs: &[u64]| rate.admits(bucket, now_s * SECOND_NS, costs.iter().copied());
    assert_eq!(admits(Bucket::default(), 0, &[20, 2, 500, 1]), 3);
    let mut in_debt = Bucket::default();
    rate.charge(&mut in_debt, 0, 32);
    assert_eq!([4, 5].map(|now_s| admits(in_debt.clone(), now_s, &[1, 1])), [0, 1]);
}

#[test]
fn a_shorter_debt_does_not_shorten_a_throttle() {
    let mut throttle = Throttle::default();
    assert_eq!([30, 10, 50].map(|ms| throttle.extend(0, ms * MS_NS)), [30, 0, 20]);
    assert_eq!([1, 50 * MS_NS].map(|now_ns| throttle.remaining_ms(now_ns)), [50, 0]);
}

#[test]
fn a_fetch_reads_again_only_if_its_quota_has_shrunk_below_its_size() {
    assert!(!must_read_again(800, usize::MAX, [800]), "there is no quota");
    assert!(!must_read_again(800, 700, [400, 400]), "an eighth is tolerated");
    assert!(must_read_again(800, 699, [400, 300]));
    assert!(!must_read_again(800, 699, [400, 299]), "the records fit");
    assert!(!must_read_again(1, 1, [5_000]), "an oversized first batch does not repeat for ever");
}

fn connection_rate(value: f64) -> Rate {
    let window = Window::new(11, 1);
    Rate::new(QuotaKey::ConnectionCreationRate, value, Windows { clients: window, mutations: window })
}

#[test]
fn an_address_at_ten_times_its_connection_rate_gets_that_rate_in_every_second() {
    let (rate, mut bucket) = (connection_rate(100.0), Bucket::default());
    let mut admitted = |second: u64| {
        (0..1_000).filter(|ms| rate.try_charge(&mut bucket, second * SECOND_NS + ms * MS_NS, 1)).count()
    };
    assert_eq!([0, 1].map(&mut admitted), [1_000, 299], "the burst is one window");
    assert!((2..60).all(|second| admitted(second) == 100));
}

#[test]
fn a_connection_rate_of_zero_delays_each_connection_by_one_sample() {
    let (rate, mut bucket) = (connection_rate(0.0), Bucket::default());
    for now_ns in [0, SECOND_NS, 100 * SECOND_NS] {
        rate.charge(&mut bucket, now_ns, 1);
        assert_eq!(rate.debt_ns(&bucket, now_ns), SECOND_NS);
    }
}
