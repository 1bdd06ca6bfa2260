//! A webhook receiver, and a checker for the alarm notifications that it receives.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdline_api as api;
use holdline_api::PagingQuery;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::cluster::Admin;
use crate::ua::UaCertificates;

/// An HTTP server that runs until dropped. It responds with 422 to any body that contains "poison".
#[derive(Debug)]
pub struct WebhookSink {
    state: Arc<SinkState>,
    _listener: JoinSet<()>,
}

#[derive(Debug, Default)]
struct SinkState {
    rejects: AtomicBool,
    posts: Mutex<Vec<WebhookPost>>,
}

/// One request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookPost {
    pub id: String,
    pub timestamp: String,
    pub signature: String,
    pub body: String,
    /// Whether the response was 204.
    pub taken: bool,
}

/// The received notifications and the committed alarms, captured when no delivery was pending.
/// Assumes that no alarm is silenced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmLedger {
    /// In the order of their arrival.
    pub posts: Vec<WebhookPost>,
    /// All alarms, in the JSON of the API.
    pub alarms: Vec<String>,
}

impl WebhookSink {
    /// Starts a receiver, with HTTPS if certificates are given.
    pub async fn start(at: SocketAddr, tls: Option<UaCertificates>) -> io::Result<Self> {
        let listener = TcpListener::bind(at).await?;
        let state = Arc::<SinkState>::default();
        let mut task = JoinSet::new();
        let shared = Arc::clone(&state);
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let state = Arc::clone(&shared);
                let tls = tls.clone();
                connections.spawn(tokio::time::timeout(Duration::from_secs(20), async move {
                    match tls {
                        Some(tls) => state.respond(tls.accept(stream).await?).await,
                        None => state.respond(stream).await,
                    }
                }));
            }
        });
        Ok(Self { state, _listener: task })
    }

    /// Sets whether the receiver responds with 503.
    pub fn reject(&self, rejects: bool) {
        self.state.rejects.store(rejects, Ordering::SeqCst);
    }

    /// Returns the requests received so far.
    #[must_use]
    pub fn posts(&self) -> Vec<WebhookPost> {
        self.state.posts.lock().clone()
    }

    /// Drops the requests received so far.
    pub fn forget(&self) {
        self.state.posts.lock().clear();
    }

    /// Captures a ledger. Returns `None` if a delivery is pending, the alarms change meanwhile or
    /// the node does not respond.
    pub async fn ledger(&self, admin: &Admin) -> Option<AlarmLedger> {
        let before = all_alarms(admin).await?;
        let posts = self.posts();
        (all_alarms(admin).await? == before).then_some(AlarmLedger { posts, alarms: before })
    }
}

async fn all_alarms(admin: &Admin) -> Option<Vec<String>> {
    let query = PagingQuery { limit: Some(1_000), cursor: None };
    let ended = admin.fetch(api::list_ended_alarms(&query)).await.ok()?;
    let active = admin.fetch(api::list_alarms()).await.ok()?;
    let all = ended.items.iter().chain(&active.items);
    let is_settled = active.warning.is_none() && active.receivers.first()?.pending == 0;
    is_settled.then(|| all.map(|alarm| serde_json::json!(alarm).to_string()).collect())
}

impl SinkState {
    async fn respond(&self, stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head).await? > 2 {}
        let field = |name: &str| {
            head.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().to_owned()
        };
        let mut body = vec![0; field("content-length: ").parse().map_err(io::Error::other)?];
        stream.read_exact(&mut body).await?;
        let id = field("webhook-id: ");
        let signature = field("webhook-signature: ");
        let is_poison = String::from_utf8_lossy(&body).contains("poison");
        let taken = !is_poison && !self.rejects.load(Ordering::SeqCst);
        let timestamp = field("webhook-timestamp: ");
        let body = String::from_utf8_lossy(&body).into();
        self.posts.lock().push(WebhookPost { id, timestamp, signature, body, taken });
        let status = if taken {
            204
        } else if is_poison {
            422
        } else {
            503
        };
        stream
            .write_all(format!("HTTP/1.1 {status} -\r\ncontent-length: 0\r\n\r\n").as_bytes())
            .await?;
        stream.shutdown().await
    }
}

impl AlarmLedger {
    /// Returns a description of each violation: duplicate, uncommitted, altered, reordered or
    /// undelivered events.
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        let json = |text: &String| serde_json::from_str::<Value>(text).unwrap_or_default();
        let mut alarms: Vec<_> = self.alarms.iter().map(json).collect();
        alarms.sort_by_key(|alarm| alarm["id"].as_u64());
        let mut faults = Vec::new();
        let mut committed = BTreeSet::new();
        let mut lasting = BTreeMap::new();
        for alarm in &alarms {
            committed.extend(STEPS.iter().filter_map(|(step, _)| event(step, alarm)));
            let key = (alarm["kind"].as_str(), alarm["subject"].as_str());
            let end = alarm["ended_at"].as_str();
            let earlier = lasting.insert(key, end);
            if earlier.is_some_and(|end| end.is_none() || end > alarm["started_at"].as_str()) {
                faults.push(format!(
                    "alarm {} duplicates an alarm that was still active",
                    alarm["id"]
                ));
            }
        }
        let mut first = BTreeMap::new();
        let mut taken = BTreeSet::new();
        let mut newest = 0;
        for post in &self.posts {
            let body = json(&post.body);
            // The alerts of customers are a sequence of their own.
            if body["data"]["tenant"].is_string() {
                continue;
            }
            let event = body["type"]
                .as_str()
                .and_then(|step| event(step, &body["data"]))
                .unwrap_or_default();
            let seq = body["seq"].as_u64().unwrap_or(u64::MAX);
            let content = (&post.id, &post.body);
            let found = [
                (!committed.contains(&event), "was never committed"),
                (
                    *first.entry(event.clone()).or_insert(content) != content,
                    "was redelivered with a different ID or body",
                ),
                (seq > newest + 1, "was delivered out of order"),
            ];
            faults.extend(
                found.iter().filter(|check| check.0).map(|check| format!("{event} {}", check.1)),
            );
            if post.taken {
                newest = newest.max(seq);
                taken.insert(event);
            }
        }
        faults.extend(
            committed.difference(&taken).map(|event| format!("{event} was never delivered")),
        );
        faults
    }
}

/// Returns a unique name for an event of an alarm, or `None` if the event has not occurred.
fn event(step: &str, alarm: &Value) -> Option<String> {
    let at = alarm.pointer(STEPS.iter().find(|known| known.0 == step)?.1)?.as_str()?;
    Some(format!("{step} of {} ({} {}) at {at}", alarm["id"], alarm["kind"], alarm["subject"]))
}

/// Each event type, with the JSON pointer to its timestamp in an alarm.
const STEPS: [(&str, &str); 3] = [
    ("alarm.raised", "/started_at"),
    ("alarm.acknowledged", "/acknowledged/at"),
    ("alarm.cleared", "/ended_at"),
];
