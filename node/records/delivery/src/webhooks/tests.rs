//! The feed in the outbox's loop, on virtual time and an in-memory queue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdline_model::delivery::{Callback, Delivery, Extent, MAX_PER_COMMAND, QueueId};
use holdline_model::event::{CallEnd, CallEvent, Event, EventBody, EventId};
use holdline_model::program::{CallEventKind, CallStatus, Dialect, Endpoint, HttpMethod, Origin};
use holdline_model::{CallId, Millis, Name, SlotId};
use holdline_runtime::ReplicaError;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::courier::twilio_fields;
use super::feed::{Courier, DeliveryFeed};
use super::schedule::MAX_FIRST_ATTEMPTS_PER_GROUP;
use crate::outbox::{DeliveryState, Failure, FeedKind, Fence, deliver};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct World {
    pending: BTreeMap<u64, Delivery>,
    next: u64,
    error: Option<String>,
    /// The calls whose events are rejected.
    rejected: BTreeSet<u64>,
    /// Whether the host `down` times out.
    is_down: bool,
    /// The tenant of the events that are added.
    tenant: Option<Name>,
    latency: Duration,
    /// How long a rejection takes in addition.
    rejection_delay: Duration,
    /// The accepted deliveries, each with its call and its time of arrival.
    received: Vec<(u64, u64, Instant)>,
    attempts: usize,
    commits: usize,
    /// The number of steps so far, and those before which the leader crashes.
    steps: usize,
    crashes: [usize; 2],
}

#[derive(Default)]
struct Cluster {
    world: Mutex<World>,
    queued: Arc<Notify>,
    crashed: Notify,
}

fn call_event(nonce: u64, kind: CallEventKind) -> CallEvent {
    CallEvent {
        call: CallId { slot: SlotId(0), nonce },
        child: None,
        kind,
        status: CallStatus::Queued,
        origin: Origin::Api,
        is_emergency: false,
        from: "+1".to_owned(),
        to: "+2".to_owned(),
        metadata: BTreeMap::new(),
        side: None,
        party: None,
        end: None,
    }
}

impl Cluster {
    /// Queues an event of a call without announcing it.
    fn add(&self, call: u64, host: &str) {
        let mut world = self.world.lock();
        let body = EventBody::Call(call_event(call, CallEventKind::Held));
        let endpoint = Endpoint { url: format!("https://{host}/"), method: HttpMethod::Post };
        let number = world.next;
        let tenant = world.tenant.clone();
        let delivery = Delivery {
            number,
            since: Millis(0),
            has_overflowed: false,
            callback: Some(Callback { endpoint, dialect: Dialect::Json, sequence: 0 }),
            event: Event { id: EventId::default(), at: Millis(0), tenant, body },
        };
        world.pending.insert(number, delivery);
        world.next += 1;
    }

    /// Queues an event, and returns how long it takes to arrive.
    async fn delay_of(&self, call: u64, host: &str) -> Duration {
        let start = Instant::now();
        self.add(call, host);
        self.queued.notify_one();
        sleep(5 * SECOND).await;
        let world = self.world.lock();
        world
            .received
            .iter()
            .rfind(|receipt| receipt.1 == call)
            .map_or(Duration::MAX, |receipt| receipt.2 - start)
    }

    /// Runs one leader after the other while `test` runs.
    async fn run(self: &Arc<Self>, test: impl Future<Output = ()>) {
        let leaders = async {
            loop {
                let id = QueueId::Callbacks("acme".into());
                let feed = DeliveryFeed::new(id, Arc::clone(self), Arc::clone(&self.queued));
                let (state, _) = watch::channel(DeliveryState::Starting);
                tokio::select! {
                    biased;
                    () = self.crashed.notified() => {}
                    () = deliver(feed, Quorum, FeedKind::Callbacks, "acme".into(), state) => {}
                }
            }
        };
        tokio::select! {
            biased;
            () = test => {}
            () = leaders => {}
        }
    }

    async fn step(&self) {
        let crashes = {
            let mut world = self.world.lock();
            world.steps += 1;
            world.crashes.contains(&world.steps)
        };
        if crashes {
            self.crashed.notify_one();
            std::future::pending::<()>().await;
        }
    }

    async fn drained(&self, within: Duration) {
        let drained = async {
            while !self.world.lock().pending.is_empty() {
                sleep(10 * MS).await;
            }
        };
        timeout(within, drained).await.expect("the queue is drained in time");
    }

    /// Asserts that every delivery has arrived, and the first copies in order per call.
    fn assert_complete(&self) {
        let world = self.world.lock();
        let mut seen = BTreeSet::new();
        let mut last = BTreeMap::new();
        for (number, call, _) in world.received.iter().filter(|receipt| seen.insert(receipt.0)) {
            assert!(last.insert(call, number) < Some(number), "{:?}", world.crashes);
        }
        assert_eq!(seen.len() as u64, world.next, "{:?}", world.crashes);
    }
}

struct Quorum;

#[async_trait]
impl Fence for Quorum {
    async fn confirm(&self) -> Result<(), Failure> {
        sleep(2 * MS).await;
        Ok(())
    }
}

#[async_trait]
impl Courier for Cluster {
    async fn extent(&self) -> Result<Extent, ReplicaError> {
        let world = self.world.lock();
        let first = world.pending.keys().next().copied().unwrap_or(world.next);
        Ok(Extent { first, next: world.next, ..Extent::default() })
    }

    async fn scan(&self, from: u64, limit: usize) -> Result<Vec<Delivery>, ReplicaError> {
        Ok(self
            .world
            .lock()
            .pending
            .range(from..)
            .take(limit)
            .map(|entry| entry.1.clone())
            .collect())
    }

    async fn get(&self, numbers: Vec<u64>) -> Result<Vec<Option<Delivery>>, ReplicaError> {
        Ok(numbers.iter().map(|number| self.world.lock().pending.get(number).cloned()).collect())
    }

    async fn acknowledge(
        &self,
        numbers: Vec<u64>,
        error: Option<String>,
    ) -> Result<(), ReplicaError> {
        assert!(numbers.len() <= MAX_PER_COMMAND);
        self.step().await;
        sleep(2 * MS).await;
        {
            let mut world = self.world.lock();
            numbers.iter().for_each(|number| drop(world.pending.remove(number)));
            world.error = error;
            world.commits += 1;
        }
        self.step().await;
        Ok(())
    }

    async fn send(&self, delivery: Delivery) -> Result<(), String> {
        self.step().await;
        let call = delivery.event.call().unwrap().call.nonce;
        let is_host_down = delivery.callback.unwrap().endpoint.url == "https://down/";
        let (wait, is_accepted) = {
            let mut world = self.world.lock();
            world.attempts += 1;
            match world.is_down && is_host_down {
                true => (10 * SECOND, false),
                // Of two concurrent requests, the later one would often arrive first.
                false => {
                    let jitter = MS * u32::from(delivery.number.is_multiple_of(2));
                    match world.rejected.contains(&call) {
                        true => (world.latency + jitter + world.rejection_delay, false),
                        false => (world.latency + jitter, true),
                    }
                }
            }
        };
        sleep(wait).await;
        if !is_accepted {
            return Err("HTTP status 500".to_owned());
        }
        self.world.lock().received.push((delivery.number, call, Instant::now()));
        self.step().await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn every_event_arrives_in_order_wherever_two_leaders_crash() {
    let mut repeats = 0;
    for crashes in (1..20).flat_map(|first| (first + 1..30).map(move |second| [first, second])) {
        let cluster = Arc::new(Cluster::default());
        *cluster.world.lock() = World { crashes, latency: 60 * MS, ..World::default() };
        [1, 1, 2, 1, 2, 2].into_iter().for_each(|call| cluster.add(call, "up"));
        cluster.run(cluster.drained(5 * SECOND)).await;
        cluster.assert_complete();
        repeats += cluster.world.lock().received.len() - 6;
    }
    assert!(repeats > 0, "some crashes fall between a delivery and its commit");
}

#[tokio::test(start_paused = true)]
async fn it_keeps_up_with_300_cps_and_commits_in_batches() {
    let cluster = Arc::new(Cluster::default());
    cluster.world.lock().latency = 30 * MS;
    let test = async {
        // Only the first event is announced.
        sleep(SECOND).await;
        cluster.queued.notify_one();
        for tick in 0..500 {
            (0..12).for_each(|event| cluster.add(tick * 3 + event % 3, "up"));
            sleep(10 * MS).await;
        }
        cluster.drained(500 * MS).await;
    };
    cluster.run(test).await;
    cluster.assert_complete();
    let world = cluster.world.lock();
    assert!(world.attempts == 6_000 && world.commits <= 55, "{}", world.commits);
}

#[tokio::test(start_paused = true)]
async fn failing_calls_hold_back_only_their_own_events() {
    let cluster = Arc::new(Cluster::default());
    cluster.world.lock().rejected = (1..=5).collect();
    (0..10).for_each(|event| cluster.add(1 + event % 5, "up"));
    let test = async {
        sleep(3_600 * SECOND).await;
        assert!(cluster.delay_of(9, "up").await < 20 * MS);
        {
            let mut world = cluster.world.lock();
            assert_eq!(
                (world.pending.len(), world.error.as_deref()),
                (10, Some("HTTP status 500"))
            );
            assert!((80..120).contains(&world.attempts), "the backoff ends at five minutes");
            world.rejected.clear();
        }
        cluster.drained(310 * SECOND).await;
    };
    cluster.run(test).await;
    cluster.assert_complete();
    assert_eq!(cluster.world.lock().error, None);
}

#[tokio::test(start_paused = true)]
async fn events_that_a_shared_endpoint_rejects_or_leaves_hanging_delay_no_other_tenant() {
    for (tenants, events, rejection_delay) in [(1, 40, MS), (1, 20_000, MS), (4, 500, 10 * SECOND)]
    {
        let cluster = Arc::new(Cluster::default());
        let rejected = (0..tenants * events).collect();
        *cluster.world.lock() = World { rejected, rejection_delay, ..World::default() };
        let test = async {
            for call in 0..tenants * events {
                cluster.world.lock().tenant = Some(format!("hostile{}", call / events).into());
                cluster.add(call, "up");
            }
            cluster.queued.notify_one();
            sleep(SECOND).await;
            cluster.world.lock().tenant = Some("acme".into());
            for call in 90_001..90_005 {
                assert!(cluster.delay_of(call, "up").await < 20 * MS, "{tenants} x {events}");
            }
        };
        cluster.run(test).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_that_is_down_for_many_tenants_gets_few_probes_and_recovers_at_once() {
    let cluster = Arc::new(Cluster::default());
    cluster.world.lock().rejected = (0..2_000).collect();
    for call in 0..2_000 {
        cluster.world.lock().tenant = Some(format!("t{}", call % 100).into());
        cluster.add(call, "up");
    }
    let test = async {
        sleep(20 * SECOND).await;
        let before = cluster.world.lock().attempts;
        sleep(5 * SECOND).await;
        assert!(cluster.world.lock().attempts - before <= 260);
        cluster.world.lock().rejected.clear();
        cluster.drained(40 * SECOND).await;
    };
    cluster.run(test).await;
    cluster.assert_complete();
}

#[tokio::test(start_paused = true)]
async fn a_dead_host_is_only_probed_delays_no_other_and_gets_everything_later() {
    let cluster = Arc::new(Cluster::default());
    cluster.world.lock().is_down = true;
    (0..20_000).for_each(|event| cluster.add(event / 4, "down"));
    let test = async {
        sleep(SECOND).await;
        assert!(cluster.delay_of(90_001, "up").await < 20 * MS, "while the requests hang");
        sleep(600 * SECOND).await;
        assert!(cluster.delay_of(90_002, "up").await < 20 * MS);
        let attempts = cluster.world.lock().attempts;
        assert!(attempts < MAX_FIRST_ATTEMPTS_PER_GROUP + 250, "{attempts}");
        cluster.world.lock().is_down = false;
        cluster.drained(60 * SECOND).await;
    };
    cluster.run(test).await;
    cluster.assert_complete();
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_is_no_longer_retried() {
    let cluster = Arc::new(Cluster::default());
    cluster.world.lock().rejected = [1].into();
    cluster.add(1, "up");
    let test = async {
        sleep(10 * SECOND).await;
        let attempts = {
            let mut world = cluster.world.lock();
            world.pending.clear();
            world.rejected.clear();
            world.attempts
        };
        sleep(60 * SECOND).await;
        assert!(cluster.delay_of(1, "up").await < 20 * MS);
        assert_eq!(cluster.world.lock().attempts, attempts + 1);
    };
    cluster.run(test).await;
}

#[test]
fn twilio_gets_its_status_names_and_its_units() {
    let field = |event: &CallEvent, name: &str| {
        let fields = twilio_fields(&"acme".into(), event, Millis(1_798_445_802_500), 3);
        fields.into_iter().find(|field| field.0 == name).map(|field| field.1).unwrap_or_default()
    };
    let initiated = call_event(1, CallEventKind::Initiated);
    assert_eq!(
        ["CallStatus", "CallDuration"].map(|name| field(&initiated, name)),
        ["initiated", ""]
    );
    let end = CallEnd {
        duration_ms: 60_001,
        price: None,
        currency: None,
        sip_status: 200,
        end_reason: holdline_model::EndReason::CallerHangup,
        cause: None,
    };
    let completed = CallEvent {
        status: CallStatus::Completed,
        end: Some(end),
        ..call_event(1, CallEventKind::Completed)
    };
    for (name, value) in [
        ("CallStatus", "completed"),
        ("CallDuration", "61"),
        ("Duration", "2"),
        ("SipResponseCode", "200"),
        ("SequenceNumber", "3"),
        ("Timestamp", "Mon, 28 Dec 2026 08:16:42 +0000"),
    ] {
        assert_eq!(field(&completed, name), value);
    }
}
