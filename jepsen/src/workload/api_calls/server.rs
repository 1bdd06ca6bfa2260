//! The customer's HTTP server: an unreliable application, its fallback, and an unreliable receiver
//! of webhooks and status callbacks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::time::sleep;

use super::party_of;
use crate::fact::{Channel, EventFact, FetchFact};
use crate::history::Recorder;

#[derive(Debug)]
pub(super) struct Server {
    recorder: Recorder,
    rng: Mutex<SplitMix64>,
    is_healed: AtomicBool,
    /// The greatest id of an event that was posted.
    newest: Mutex<String>,
}

impl Server {
    pub(super) fn new(recorder: Recorder, seed: u64) -> Arc<Self> {
        let rng = Mutex::new(SplitMix64::seed_from_u64(seed));
        Arc::new(Self { recorder, rng, is_healed: false.into(), newest: Mutex::default() })
    }

    pub(super) async fn serve(self: Arc<Self>, listener: TcpListener) {
        let router = axum::Router::new().route("/{path}", axum::routing::post(respond));
        if let Err(error) = axum::serve(listener, router.with_state(self)).await {
            eprintln!("jepsen: the application's server failed: {error}");
        }
    }

    /// Makes the receiver accept all further events.
    pub(super) fn heal(&self) {
        self.is_healed.store(true, Ordering::Relaxed);
    }

    /// Returns the greatest id of an event that was posted.
    pub(super) fn newest_event(&self) -> String {
        self.newest.lock().clone()
    }

    fn percentile(&self) -> u8 {
        self.rng.lock().random_range(0..100)
    }

    async fn receive(&self, channel: Channel, id: String, body: String) -> StatusCode {
        let luck = self.percentile();
        let accepted = luck >= 6 || self.is_healed.load(Ordering::Relaxed);
        {
            let mut newest = self.newest.lock();
            *newest = id.clone().max(std::mem::take(&mut *newest));
        }
        self.recorder.fact("receiver", "event", &EventFact { channel, id, body, accepted });
        match luck {
            _ if accepted => StatusCode::NO_CONTENT,
            0 => std::future::pending().await,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// A quarter of the requests to `moody` are outages, so its breaker rarely opens.
    async fn instruct(&self, path: &str, id: String, body: String) -> (StatusCode, String) {
        let request: Value = serde_json::from_str(&body).unwrap_or_default();
        self.recorder.fact("application", "fetch", &FetchFact { id, path: path.into(), body });
        let party = party_of(request["to"].as_str().unwrap_or_default());
        match (path, self.percentile()) {
            ("done", _) => return (StatusCode::OK, json!([{"verb": "hangup"}]).to_string()),
            ("moody", 0..10) => return (StatusCode::INTERNAL_SERVER_ERROR, String::new()),
            ("moody", 10..20) => return (StatusCode::OK, "<html>\u{0}{[".into()),
            ("moody", 20..30) => std::future::pending().await,
            // One late response misses the deadline of 5 s, and the other meets it.
            ("moody", 30..35) => sleep(Duration::from_millis(5_500)).await,
            ("moody", 35..45) => sleep(Duration::from_secs(2)).await,
            _ => {}
        }
        (StatusCode::OK, json!([{"verb": "dial", "to": party, "action": "/done"}]).to_string())
    }
}

async fn respond(
    State(server): State<Arc<Server>>,
    Path(path): Path<String>,
    headers: HeaderMap,
    body: String,
) -> (StatusCode, String) {
    let id = headers.get("webhook-id").and_then(|header| header.to_str().ok());
    let id = id.unwrap_or_default().to_owned();
    let channel = match path.as_str() {
        "webhook" => Channel::Webhook,
        "callback" => Channel::Callback,
        _ => return server.instruct(&path, id, body).await,
    };
    let id = id.rsplit_once('_').map(|(event, _time)| event.to_owned()).unwrap_or_default();
    (server.receive(channel, id, body).await, String::new())
}
