//! One HTTP server for the hostile customer's application and status callbacks, and for the webhook
//! that all tenants share. It rejects or ignores the hostile customer's events, and accepts all others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{HeaderName, StatusCode, header};
use parking_lot::Mutex;
use rand::RngExt as _;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::plan::{FOREIGN, Planner};
use crate::fact::{Notified, Trick};

/// One in this many failures is a request that gets no response in time.
const HANG_EVERY: u64 = 16;
/// It exceeds the timeout of a delivery.
const HANG: Duration = Duration::from_secs(11);

#[derive(Debug)]
pub(super) struct Server {
    planner: Planner,
    /// The hostile tenant.
    tenant: &'static str,
    is_healed: AtomicBool,
    failures: AtomicU64,
    /// The IDs of that tenant's events that the webhook has received.
    events: Mutex<BTreeSet<String>>,
}

impl Server {
    pub(super) fn new(planner: Planner, tenant: &'static str) -> Self {
        let is_healed = AtomicBool::new(false);
        Self { planner, tenant, is_healed, failures: AtomicU64::new(0), events: Mutex::default() }
    }

    pub(super) async fn serve(self: Arc<Self>, listener: TcpListener) {
        let router = axum::Router::new().route("/{path}", axum::routing::post(respond));
        if let Err(error) = axum::serve(listener, router.with_state(self)).await {
            eprintln!("jepsen: the hostile customer's server failed: {error}");
        }
    }

    /// Makes the server accept all further events.
    pub(super) fn heal(&self) {
        self.is_healed.store(true, Ordering::Relaxed);
    }

    /// Returns the verbs for a call to `number`.
    fn script(&self, number: &str) -> Value {
        let mut plan = self.planner.plan_of(number);
        plan.performed(Trick::ParallelDial);
        plan.performed(Trick::ScriptLoop);
        let parties: u8 = if plan.has(Trick::ParallelDial) { 10 } else { 2 };
        let to: Vec<String> = (0..parties).map(|party| plan.outside_number(party)).collect();
        let mut dial = json!({"verb": "dial", "to": to, "timeout_s": 5});
        if plan.has(Trick::ForeignCallerId) {
            dial["caller_id"] = json!(format!("+{FOREIGN}"));
        }
        if plan.has(Trick::ScriptLoop) {
            if plan.rng.random_ratio(1, 2) {
                return json!([{"verb": "redirect", "url": "/script"}]);
            }
            dial["time_limit_s"] = json!(1);
            dial["action"] = json!("/script");
        }
        json!([dial])
    }

    /// Returns whether the webhook accepts an event. Half of the hostile customer's fail once: an
    /// event that kept failing would raise an alarm, and the cluster would not converge.
    fn accepts(&self, event: &Value) -> bool {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        if event["tenant"].as_str() == Some(self.tenant) {
            let mut events = self.events.lock();
            let is_new = events.insert(text(&event["id"]));
            return !is_new || events.len().is_multiple_of(2);
        }
        let fact = Notified { call: text(&event["data"]["call_id"]), kind: text(&event["type"]) };
        self.planner.recorder.fact("receiver", "notified", &fact);
        true
    }

    async fn fail(&self) -> StatusCode {
        if self.is_healed.load(Ordering::Relaxed) {
            return StatusCode::NO_CONTENT;
        }
        if self.failures.fetch_add(1, Ordering::Relaxed).is_multiple_of(HANG_EVERY) {
            tokio::time::sleep(HANG).await;
        }
        StatusCode::SERVICE_UNAVAILABLE
    }
}

async fn respond(
    State(server): State<Arc<Server>>,
    Path(path): Path<String>,
    body: String,
) -> (StatusCode, [(HeaderName, &'static str); 1], String) {
    let request: Value = serde_json::from_str(&body).unwrap_or_default();
    let (status, text) = match path.as_str() {
        "script" => {
            let verbs = server.script(request["to"].as_str().unwrap_or_default());
            (StatusCode::OK, verbs.to_string())
        }
        _ if path.starts_with("callback") => {
            server.planner.plan_of(&path).performed(Trick::FailingCallback);
            (server.fail().await, String::new())
        }
        _ if server.accepts(&request) => (StatusCode::NO_CONTENT, String::new()),
        _ => (server.fail().await, String::new()),
    };
    // Idle connections would count as leaked file descriptors.
    (status, [(header::CONNECTION, "close")], text)
}
