//! The `api-calls` and `events` workloads: calls that the API places or an application controls,
//! and the three ways of receiving their events.
//!
//! The callee's user agent plays both parties of a call. Their numbers end in the same six digits.
//! The second party hangs up, which ends the call.

mod listener;
mod server;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use holdline_api as api;
use holdline_cluster_tests::cluster::Admin;
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan, InDialog, Order, When};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::listener::Listener;
use self::server::Server;
use super::Ingress;
use crate::fact::{ApiCallFact, InboundCallFact};
use crate::history::{OpType, Recorder};
use crate::world::{Agents, World};

/// The interval between two calls by API.
const APART: Duration = Duration::from_millis(100);
/// How long a request is retried. It exceeds the longest loss of quorum.
const RETRY_FOR: Duration = Duration::from_secs(60);
/// How long a call may take to connect before its orders are left out.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(200);
/// The first process number. Lower numbers belong to other workloads.
const PROCESSES_FROM: u64 = 10_000_000;
/// The caller ID that the tenant owns.
const FROM: &str = "+4930555100";

/// The prefix of a first party that answers.
const ANSWERS: &str = "105";
/// The prefix of a first party that only rings.
const RINGS: &str = "108";
/// The prefix of a second party that hangs up after a second.
const BRIEF: &str = "106";
/// The prefix of a second party that leaves time for orders.
const PATIENT: &str = "107";
/// The prefix that is routed to the application.
const INBOUND: &str = "77";

/// The workload, with the HTTP server and the listener that run until it is dropped.
#[derive(Debug)]
pub struct ApiCalls {
    client: Arc<Client>,
    server: Arc<Server>,
    /// The interval between two calls.
    apart: Duration,
    /// The id of the last event that the listener has received, if there is one.
    streamed: Option<watch::Receiver<String>>,
    _tasks: JoinSet<()>,
}

#[derive(Debug)]
struct Client {
    admins: Vec<(u64, Admin)>,
    agents: Arc<Agents>,
    recorder: Recorder,
    /// The address of the [`Server`].
    at: SocketAddr,
    has_events: bool,
    /// The number of calls so far. It is part of their idempotency keys, so it never starts again.
    placed: AtomicU64,
}

impl ApiCalls {
    /// Configures the cluster. With `has_events`, the events of all later calls are recorded.
    ///
    /// # Errors
    /// Fails if the server cannot listen, or the cluster rejects the configuration or the stream.
    pub async fn start(world: &World, seed: u64, has_events: bool) -> anyhow::Result<Self> {
        // The S3 server of the sinks workload takes port 8080.
        let at = SocketAddr::new(world.cluster.site().callee().ip(), 8084);
        let admins = world.admins();
        let recorder = world.recorder.clone();
        let server = Server::new(recorder.clone(), seed);
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&server).serve(TcpListener::bind(at).await?));
        world.configure_applications(&config(at, has_events)).await?;
        let answers = |hang_up| CalleeScript {
            hang_up,
            in_dialog: Some(InDialog::ACCEPTS),
            ..CalleeScript::answer_after_ms(100)
        };
        let scripts = [
            (ANSWERS, answers(When::OnTrigger)),
            (RINGS, CalleeScript::ring_only()),
            (BRIEF, answers(When::ms(1_000))),
            (PATIENT, answers(When::ms(8_000))),
        ];
        let scripts = scripts.map(|(prefix, script)| Order::Script(prefix.into(), script));
        world.agents.callee.order(scripts.into()).await?;
        let mut streamed = None;
        if has_events {
            let (position, mut seen) = watch::channel(String::new());
            tasks.spawn(Listener { recorder: recorder.clone(), position }.follow(admins.clone()));
            let opened = tokio::time::timeout(CONNECT_LIMIT, seen.changed()).await;
            opened.context("no node has opened the event stream")??;
            streamed = Some(seen);
        }
        let agents = Arc::clone(&world.agents);
        let client = Client { admins, agents, recorder, at, has_events, placed: 0.into() };
        Ok(Self { client: Arc::new(client), server, apart: APART, streamed, _tasks: tasks })
    }

    /// Makes the workload a small part of a much higher load. It places a tenth of its calls, and its
    /// receiver does not fail, because the retries of all calls' events would fall behind.
    pub fn share_cluster(&mut self) {
        self.apart = APART * 10;
        self.server.heal();
    }

    /// Returns a task that places calls until it is dropped. Inbound calls go to `sip`.
    pub fn traffic(
        &self,
        sip: Vec<Ingress>,
        mut rng: SplitMix64,
    ) -> impl Future<Output = ()> + use<> {
        let client = Arc::clone(&self.client);
        let apart = self.apart;
        async move {
            let mut calls = JoinSet::new();
            let mut ticks = tokio::time::interval(apart);
            loop {
                ticks.tick().await;
                let sequence = client.placed.fetch_add(1, Ordering::Relaxed);
                calls.spawn(Arc::clone(&client).call(sequence, rng.fork()));
                if let Some(via) = sip.choose(&mut rng).filter(|_| sequence.is_multiple_of(5)) {
                    client.call_in(sequence / 5, via.address).await;
                }
            }
        }
    }

    /// Stops the receiver's faults, and waits until all events have arrived or `limit` has passed.
    pub async fn settle(&self, limit: Duration) {
        let Some(streamed) = &self.streamed else { return };
        self.server.heal();
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            let mut is_settled = true;
            for (_, admin) in &self.client.admins {
                let queues = admin.fetch(api::list_webhooks(&api::ResourceQuery::longest())).await;
                is_settled &=
                    queues.is_ok_and(|all| all.items.iter().all(|queue| queue.pending == 0));
            }
            if is_settled && *streamed.borrow() >= self.server.newest_event() {
                return;
            }
            sleep(POLL).await;
        }
    }
}

fn config(at: SocketAddr, has_events: bool) -> String {
    // The trunk only gives the tenant a caller ID.
    let mut text = format!(
        r#"
[[trunk]]
name = "pbx"
tenant = "caller"
address = "192.0.2.1:5060"
inbound.caller_ids = ["{FROM}"]

[[application]]
name = "moody"
tenant = "caller"
url = "http://{at}/moody"
fallback_url = "http://{at}/fallback"

[[route]]
prefix = "{INBOUND}"
application = "moody"
"#
    );
    if has_events {
        let secret = "A".repeat(32);
        text += &format!(
            "[[webhook]]\nname = \"all\"\nurl = \"http://{at}/webhook\"\nsecret = \"{secret}\"\n\
             events = [\"call.*\"]\n"
        );
    }
    text
}

/// Returns the party that the application dials for a call to `number`.
fn party_of(number: &str) -> String {
    format!("{BRIEF}{}", number.get(number.len().saturating_sub(6)..).unwrap_or_default())
}

impl Client {
    async fn call_in(&self, sequence: u64, to: SocketAddr) {
        // The upper half of the numbers is for inbound calls.
        let number = format!("{INBOUND}{:06}", 500_000 + sequence);
        let call = InboundCallFact { number: number.clone(), party: party_of(&number) };
        self.recorder.fact("caller", "inbound-call", &call);
        let plan =
            CallerPlan { in_dialog: Some(InDialog::ACCEPTS), ..CallerPlan::hold(number, to) };
        // The background calls report an agent that has stopped.
        let _stopped = self.agents.caller.order(vec![Order::Place(plan)]).await;
    }

    /// Places one call of a random kind.
    async fn call(self: Arc<Self>, sequence: u64, mut rng: SplitMix64) {
        let kind = rng.random_range(0..100);
        let at = self.at;
        let (first, second, from) = match kind {
            0..3 => (ANSWERS, BRIEF, "+4930555999"),
            3..8 => (RINGS, BRIEF, FROM),
            8..23 => (ANSWERS, PATIENT, FROM),
            _ => (ANSWERS, BRIEF, FROM),
        };
        let [number, party] = [first, second].map(|prefix| format!("{prefix}{sequence:06}"));
        let mut body = json!({"tenant": "caller", "from": from, "to": number});
        if kind < 50 {
            body["connect_to"] = json!(party);
        } else {
            body["url"] = json!(format!("http://{at}/moody"));
            body["fallback_url"] = json!(format!("http://{at}/fallback"));
        }
        if first == RINGS {
            body["timeout_s"] = json!(5);
        }
        if self.has_events {
            body["status_callback"] = json!(format!("http://{at}/callback"));
        }
        let process = PROCESSES_FROM + sequence;
        let call = ApiCallFact { number, party, id: None };
        let Some(id) = self.create(process, &call, &body, &mut rng).await else { return };
        if second == PATIENT {
            self.give_orders(&id, &call.party, &mut rng).await;
        }
        if rng.random_range(0..5) == 0 {
            // The repeat may come before the answer, after a takeover or after the end.
            sleep(Duration::from_millis(rng.random_range(0..5_000))).await;
            self.create(process, &call, &body, &mut rng).await;
        }
    }

    /// Sends a request to one node after another until it is decided. Returns the call's id.
    async fn create(
        &self,
        process: u64,
        call: &ApiCallFact,
        body: &Value,
        rng: &mut SplitMix64,
    ) -> Option<String> {
        self.recorder.invoke(process, "api-call", call);
        let nodes = self.admins.iter().cycle().skip(rng.random_range(0..self.admins.len()));
        let deadline = Instant::now() + RETRY_FOR;
        // An attempt with an unknown outcome may still take effect after a later one is rejected.
        let mut outcome = OpType::Fail;
        let mut error = String::new();
        for (_, admin) in nodes.take_while(|_| Instant::now() < deadline) {
            let (status, text) = match admin.post("/v1/calls", Some(&call.number), body).await {
                Ok(response) => (Some(response.status), response.body),
                Err(error) => (None, error.to_string()),
            };
            if status == Some(201) {
                let created: Value = serde_json::from_str(&text).unwrap_or_default();
                let id = created["id"].as_str().map(str::to_owned);
                let call = ApiCallFact { id, ..call.clone() };
                self.recorder.end(process, OpType::Ok, "api-call", &call, None);
                return call.id;
            }
            error = text;
            match status {
                Some(429) => {}
                Some(400..500) => break,
                _ => outcome = OpType::Info,
            }
            sleep(POLL).await;
        }
        self.recorder.end(process, outcome, "api-call", call, Some(error));
        None
    }

    /// Holds, resumes and hangs up a call once it is connected. If an order is lost, the second
    /// party still ends the call.
    async fn give_orders(&self, id: &str, party: &str, rng: &mut SplitMix64) {
        let deadline = Instant::now() + CONNECT_LIMIT;
        while !self.agents.callee.ledger().call(party).is_some_and(|entry| entry.up()) {
            if Instant::now() >= deadline {
                return;
            }
            sleep(POLL).await;
        }
        for (method, action) in [("POST", "/hold"), ("POST", "/resume"), ("DELETE", "")] {
            sleep(Duration::from_millis(rng.random_range(100..1_000))).await;
            let Some((_, admin)) = self.admins.choose(rng) else { return };
            let response = admin.request(method, &format!("/v1/calls/{id}{action}")).await;
            let status = response.ok().map(|response| response.status);
            let order =
                json!({"call": id, "order": format!("{method} {action}"), "status": status});
            self.recorder.fact("client", "order", &order);
        }
    }
}
