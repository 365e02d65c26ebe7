//! Client quotas in the request pipeline: charges requests to their buckets, and stops reading throttled connections.
//!
//! Every hook first checks one flag, which is false while the cluster has no quotas. `machine::security::throttle` has the
//! arithmetic.

use super::connection::Conn;
use super::handlers::Call;
use super::{Shard, usage};
use crate::runtime::signal::Signal;
use crate::runtime::task;
use crate::security::quotas::Meter;
use ringlog_api::exchange::Steps;
use ringlog_api::quota::{self, Mutation};
use ringlog_api::table::ApiId;
use ringlog_machine::base::topics::is_internal;
use ringlog_machine::cluster::metadata::NewTopic;
use ringlog_machine::cluster::security::quota::{QuotaKey, Quotas};
use ringlog_machine::cluster::security::throttle::Throttle;
use ringlog_net::frame::{LENGTH_BYTES, RequestHead};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

/// The request time that is charged for reading a request and writing its response, which are not timed.
const SOCKET_NS: u64 = 5_000;

/// The quotas of the shard's image.
#[derive(Default)]
pub(super) struct ShardQuotas {
    is_active: Cell<bool>,
    quotas: RefCell<Option<Arc<Quotas>>>,
}

/// The buckets and the throttle of one connection.
#[derive(Default)]
pub(super) struct ConnectionQuota {
    /// `None` until the connection sends a request while the cluster has quotas.
    buckets: RefCell<Option<Box<Buckets>>>,
    throttle: Cell<Throttle>,
    /// Whether a task waits for the end of the throttle.
    is_muted: Cell<bool>,
    /// When the last throttle ended.
    pub unmuted_ns: Cell<u64>,
}

#[derive(Default)]
struct Buckets {
    client_id: Box<str>,
    meters: [Option<Meter>; QuotaKey::OF_CLIENTS.len()],
    /// Whether the connection has waited for the debt that a bucket had before the connection first used it.
    has_waited: [bool; QuotaKey::OF_CLIENTS.len()],
}

impl Buckets {
    /// Looks the buckets up again. Returns whether one has changed.
    fn resolve(&mut self, shard: &Shard, conn: &Conn) -> bool {
        let mut has_changed = false;
        for (index, key) in QuotaKey::OF_CLIENTS.into_iter().enumerate() {
            let meter = find_meter(shard, key, &conn.session.principal().name, &self.client_id);
            if meter != self.meters[index] {
                (self.meters[index], self.has_waited[index], has_changed) = (meter, false, true);
            }
        }
        has_changed
    }
}

impl ConnectionQuota {
    fn with_meter<T>(&self, key: QuotaKey, work: impl FnOnce(&Meter) -> T) -> Option<T> {
        self.buckets.borrow().as_ref()?.meters[key as usize].as_ref().map(work)
    }

    fn update<T>(&self, change: impl FnOnce(&mut Throttle) -> T) -> T {
        let mut throttle = self.throttle.get();
        let result = change(&mut throttle);
        self.throttle.set(throttle);
        result
    }
}

#[inline]
fn is_active(shard: &Shard) -> bool {
    shard.requests.quotas.is_active.get()
}

fn find_meter(shard: &Shard, key: QuotaKey, user: &str, client_id: &str) -> Option<Meter> {
    let quota = shard.requests.quotas.quotas.borrow().as_ref()?.resolve(key, user, client_id)?;
    let meter = shard.security().quotas.meter(shard.timing.now_ns(), key, quota, (user, client_id));
    if meter.is_overflow {
        shard.security().metrics.quota_overflows.inc();
    }
    Some(meter)
}

/// Applies the quotas of a new image. A connection whose quota has changed is no longer throttled.
pub(super) fn on_image(shard: &Shard) {
    let (state, quotas) = (&shard.requests.quotas, Arc::clone(shard.image().quotas()));
    state.is_active.set(quotas.limits_clients());
    if state.quotas.replace(Some(Arc::clone(&quotas))).is_some_and(|old| Arc::ptr_eq(&old, &quotas)) {
        return;
    }
    for conn in shard.clients.all() {
        if conn.quota.buckets.borrow_mut().as_mut().is_some_and(|buckets| buckets.resolve(shard, &conn)) {
            conn.quota.throttle.take();
            conn.ring_alarms();
        }
    }
}

/// Makes the connection's buckets those of a client id.
fn bind(shard: &Shard, conn: &Conn, client_id: &str) {
    let mut buckets = conn.quota.buckets.borrow_mut();
    if buckets.as_ref().is_none_or(|buckets| *buckets.client_id != *client_id) {
        let buckets = buckets.get_or_insert_default();
        buckets.client_id = client_id.into();
        buckets.resolve(shard, conn);
    }
}

/// Throttles a connection that is about to use a bucket for the first time while that bucket is in debt. Otherwise a client
/// could escape its throttle by reconnecting. `frame` starts at the length prefix and may be incomplete.
#[inline]
pub(super) fn on_frame(shard: &Rc<Shard>, conn: &Rc<Conn>, frame: &[u8]) {
    if is_active(shard) {
        wait_for_debt(shard, conn, frame.get(LENGTH_BYTES..).unwrap_or_default());
    }
}

fn wait_for_debt(shard: &Rc<Shard>, conn: &Rc<Conn>, request: &[u8]) {
    let Some(api) = request.first_chunk().and_then(|key| ApiId::from_key(i16::from_be_bytes(*key))) else {
        return;
    };
    // The frame gets its memory as soon as its API is known, so an incomplete header must not skip the wait.
    let head = RequestHead::parse(request).ok();
    match &head {
        Some(head) => bind(shard, conn, head.client_id.unwrap_or_default()),
        None => bind(shard, conn, &conn.account.client_id.borrow()),
    }
    let delaying = quota::delaying_quota(api, head.map_or(0, |head| head.api_version));
    for key in delaying.into_iter().chain([QuotaKey::RequestPercentage]) {
        let is_first =
            |buckets: &mut Buckets| !std::mem::replace(&mut buckets.has_waited[key as usize], true);
        if conn.quota.buckets.borrow_mut().as_deref_mut().is_some_and(is_first) {
            charge(shard, conn, key, 0);
        }
    }
}

/// Charges a request that the connection has accepted.
#[inline]
pub(super) fn on_request(shard: &Rc<Shard>, conn: &Rc<Conn>, api: ApiId, frame_bytes: usize) {
    if is_active(shard) {
        bind(shard, conn, &conn.account.client_id.borrow());
        charge(shard, conn, QuotaKey::RequestPercentage, SOCKET_NS);
        if api == ApiId::Produce {
            charge(shard, conn, QuotaKey::ProducerByteRate, frame_bytes as u64);
        }
    }
}

/// Runs `work` and charges its duration as request time. The debt throttles the connection's next request, whose response
/// can still report it.
#[inline]
pub(super) fn timed<T>(shard: &Shard, conn: &Conn, work: impl FnOnce() -> T) -> T {
    let key = QuotaKey::RequestPercentage;
    let began_ns =
        if is_active(shard) { conn.quota.with_meter(key, |_| shard.timing.read_clock()) } else { None };
    let result = work();
    if let Some(began_ns) = began_ns {
        let now_ns = shard.timing.read_clock();
        conn.quota.with_meter(key, |meter| meter.charge(now_ns, now_ns - began_ns));
    }
    result
}

/// The most record bytes that the connection's next fetch may return, unless its first batch is larger.
#[inline]
pub(super) fn fetch_bytes_max(shard: &Shard, conn: &Conn) -> usize {
    if !is_active(shard) {
        return usize::MAX;
    }
    let limit = |meter: &Meter| meter.fetch_bytes_max(shard.timing.now_ns());
    let bytes = conn.quota.with_meter(QuotaKey::ConsumerByteRate, limit);
    bytes.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(usize::MAX)
}

/// Charges the records of a fetch response, and returns its throttle time.
#[inline]
pub(super) fn charge_fetch(shard: &Rc<Shard>, conn: &Rc<Conn>, record_bytes: usize) -> i32 {
    if is_active(shard) && record_bytes > 0 {
        charge(shard, conn, QuotaKey::ConsumerByteRate, record_bytes as u64);
    }
    throttle_ms(shard, conn)
}

/// For how much longer the connection is not read.
#[inline]
pub(super) fn throttle_ms(shard: &Shard, conn: &Conn) -> i32 {
    if !conn.quota.is_muted.get() {
        return 0;
    }
    i32::try_from(conn.quota.throttle.get().remaining_ms(shard.timing.read_clock())).unwrap_or(i32::MAX)
}

/// Charges the time that a worker thread has spent on a request.
pub(super) fn charge_worker_time(call: &Call, duration_ns: u64) {
    if let Some(conn) = call.conn.upgrade().filter(|_| is_active(&call.shard)) {
        conn.quota.with_meter(QuotaKey::RequestPercentage, |meter| {
            meter.charge(call.shard.timing.read_clock(), duration_ns)
        });
    }
}

/// The throttle time for a handler's response. `None` if the cluster has no quotas or the client has disconnected.
pub(super) fn response_throttle_ms(call: &Call) -> Option<i32> {
    let conn = is_active(&call.shard).then(|| call.conn.upgrade())??;
    Some(throttle_ms(&call.shard, &conn))
}

/// Runs a handler, and charges the time of its steps as request time.
pub(super) async fn time_handler(call: &Call, mut handler: Pin<&mut impl Future<Output = ()>>) {
    // The first step runs when the task is spawned, and `dispatch` times that.
    let (shard, mut is_resumed) = (&call.shard, false);
    let step = |cx: &mut std::task::Context<'_>| {
        let is_timed =
            std::mem::replace(&mut is_resumed, true) && is_active(shard) && call.api.spec().is_handler_timed;
        match is_timed.then(|| call.conn.upgrade()).flatten() {
            Some(conn) => timed(shard, &conn, || handler.as_mut().poll(cx)),
            None => handler.as_mut().poll(cx),
        }
    };
    poll_fn(step).await;
}

/// What the mutation quota has decided about a request.
pub(super) struct Admission {
    meter: Meter,
    topics: Vec<Mutation>,
    /// How many of the first `topics` reach the handler.
    admitted: usize,
    /// Whether the request's version can return THROTTLING_QUOTA_EXCEEDED.
    can_refuse: bool,
}

/// Removes the topics of a request that exceed the mutation quota. Returns `None` if no such quota applies.
pub(super) fn admit_mutations(call: &Call, steps: &mut dyn Steps) -> Option<Admission> {
    let can_refuse = quota::can_refuse_mutations(call.api, call.version)?;
    let (meter, request) = (mutation_meter(call)?, steps.metered()?);
    let topics = request.mutations(call.version, call.view(&call.shard.image()), &call.shard.config());
    let mut admitted = topics.len();
    if can_refuse {
        let costs = topics.iter().map(|topic| topic.partitions);
        admitted = meter.rate.admits(meter.bucket(), call.shard.timing.read_clock(), costs);
    }
    if admitted < topics.len() {
        request.truncate(admitted);
    }
    Some(Admission { meter, topics, admitted, can_refuse })
}

/// Charges the partitions that the handler has changed, and adds the refused topics to its response.
pub(super) fn charge_mutations(call: &Call, steps: &mut dyn Steps, admission: &Admission) {
    let Admission { meter, topics, admitted, can_refuse } = admission;
    let partitions =
        steps.metered().expect("only a metered request has an admission").settle(topics, *admitted);
    let debt_ns = meter.charge(call.shard.timing.read_clock(), partitions);
    // As in Kafka, a client that can be refused is throttled only once it has been.
    if (!can_refuse || *admitted < topics.len())
        && let Some(conn) = call.conn.upgrade()
    {
        throttle(&call.shard, &conn, QuotaKey::ControllerMutationRate, debt_ns);
    }
}

/// Charges topics that a request creates as a side effect, and returns those that the mutation quota admits.
pub(super) fn admit_auto_created(call: &Call, mut topics: Vec<NewTopic>) -> Vec<NewTopic> {
    if let Some(meter) = mutation_meter(call) {
        let now_ns = call.shard.timing.read_clock();
        topics.retain(|topic| {
            // Internal topics serve all clients.
            if is_internal(&topic.name) {
                return true;
            }
            let is_admitted = meter.rate.debt_ns(&meter.bucket(), now_ns) == 0;
            if is_admitted {
                meter.charge(now_ns, quota::auto_created_partitions(topic, &call.shard.config()));
            }
            is_admitted
        });
    }
    topics
}

/// It is not taken from the connection, because the request takes effect even if the client has disconnected.
fn mutation_meter(call: &Call) -> Option<Meter> {
    let (user, client_id) = (&call.session.principal().name, call.client_id.as_deref().unwrap_or_default());
    find_meter(&call.shard, QuotaKey::ControllerMutationRate, user, client_id)
}

/// Charges one of the connection's buckets, and throttles the connection for the debt.
fn charge(shard: &Rc<Shard>, conn: &Rc<Conn>, key: QuotaKey, units: u64) {
    let debt_ns = conn.quota.with_meter(key, |meter| meter.charge(shard.timing.now_ns(), units)).unwrap_or(0);
    throttle(shard, conn, key, debt_ns);
}

/// Stops reading a connection until a debt is paid.
fn throttle(shard: &Rc<Shard>, conn: &Rc<Conn>, key: QuotaKey, debt_ns: u64) {
    if debt_ns == 0 {
        return;
    }
    let added_ms = conn.quota.update(|throttle| throttle.extend(shard.timing.now_ns(), debt_ns));
    shard.security().metrics.throttle_ms[key as usize].inc_by(added_ms);
    usage::on_throttle(shard, conn, added_ms);
    if conn.quota.is_muted.replace(true) {
        return;
    }
    let (shard, conn, muted) = (Rc::clone(shard), Rc::clone(conn), conn.mute());
    task::spawn(async move {
        while let wait_ms @ 1.. = throttle_ms(&shard, &conn)
            && !conn.is_closed()
        {
            // The alarm ends the wait when the connection closes or its quota changes.
            let signal = Rc::new(Signal::default());
            shard.timers.set_at(shard.timing.now_ms() + 1 + u64::from(wait_ms.unsigned_abs()), &signal);
            conn.alarm(&signal);
            signal.wait().await;
        }
        conn.quota.is_muted.set(false);
        conn.quota.unmuted_ns.set(shard.timing.now_ns());
        drop(muted);
    });
}
