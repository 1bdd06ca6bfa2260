//! Reads deliveries from this node's state, signs them and sends them over HTTP.
//!
//! Invariant: a request to a URL that a tenant may have chosen, for a status callback or the webhook of
//! a row, follows the address policy for tenants and uses no file of the node. Its error, which the
//! tenant reads, is the same for every way in which a connection can fail. It therefore reveals nothing
//! about the network.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdline_api::{EventView, time};
use holdline_config::WebhookConfig;
use holdline_http::{Client, Connections, Error, Request, webhook_headers};
use holdline_model::delivery::{Callback, Delivery, DeliveryChange, Extent, List, QueueId};
use holdline_model::event::{CallEvent, Event};
use holdline_model::program::{CallEventKind, Dialect};
use holdline_model::{Millis, Name};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::applications::{http_request, signed_json};
use holdline_runtime::auth_tokens::AuthTokens;
use holdline_runtime::clock::Clock;
use holdline_runtime::{Replica, ReplicaError};
use holdline_twiml::twilio::{self, CallFields};
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::Instant;
use tracing::debug;

use super::feed::{Courier, host_of};
use crate::files::webhook_files;
use crate::queues::Queues;

pub(super) struct NodeCourier {
    pub(super) queues: Queues,
    pub(super) queue: QueueId,
    pub(super) sender: Sender,
}

/// Sends the requests of one queue.
pub(super) enum Sender {
    Webhook(Box<WebhookSender>),
    Tenant {
        shared: Arc<TenantSender>,
        /// The webhook of a row, or `None` for status callbacks.
        webhook: Option<Box<WebhookConfig>>,
        /// The requests that the queue can make even if others have exhausted the shared ones.
        reserved: Semaphore,
    },
}

pub(super) struct WebhookSender {
    replica: Replica,
    config: Arc<WebhookConfig>,
    connections: Connections,
    /// The contents of the webhook's files, and when they were read.
    files: Mutex<Option<(Instant, WebhookFiles)>>,
}

/// The signing key, and the client with the trusted CAs.
type WebhookFiles = Result<Arc<(Vec<u8>, Client)>, String>;

/// Sends the status callbacks of all tenants, and the events for the webhooks of rows.
pub(super) struct TenantSender {
    auth_tokens: AuthTokens,
    active: watch::Receiver<Arc<ActiveConfig>>,
    clock: Clock,
    requests: Semaphore,
    /// Bounds the shared and the reserved requests together.
    all_requests: Semaphore,
    connections: Connections,
}

impl Sender {
    pub(super) fn webhook(replica: Replica, config: WebhookConfig) -> Self {
        Self::Webhook(Box::new(WebhookSender {
            replica,
            config: Arc::new(config),
            connections: Connections::default(),
            files: Mutex::default(),
        }))
    }

    pub(super) fn tenant(shared: Arc<TenantSender>, webhook: Option<WebhookConfig>) -> Self {
        let reserved = Semaphore::new(RESERVED_REQUESTS);
        Self::Tenant { shared, webhook: webhook.map(Box::new), reserved }
    }
}

#[async_trait]
impl Courier for NodeCourier {
    async fn extent(&self) -> Result<Extent, ReplicaError> {
        let queue = self.queues.get(&self.queue).await?;
        Ok(queue.map(|queue| queue.pending).unwrap_or_default())
    }

    async fn scan(&self, from: u64, limit: usize) -> Result<Vec<Delivery>, ReplicaError> {
        self.queues.scan(&self.queue, List::Pending, from, limit).await
    }

    async fn get(&self, numbers: Vec<u64>) -> Result<Vec<Option<Delivery>>, ReplicaError> {
        self.queues.pending(&self.queue, numbers).await
    }

    async fn acknowledge(
        &self,
        numbers: Vec<u64>,
        error: Option<String>,
    ) -> Result<(), ReplicaError> {
        let change = DeliveryChange::Acknowledge { numbers, error };
        self.queues.change(&self.queue, change).await.map(drop)
    }

    async fn send(&self, Delivery { event, callback, .. }: Delivery) -> Result<(), String> {
        match &self.sender {
            Sender::Webhook(webhook) => webhook.post(&event).await,
            Sender::Tenant { shared, webhook, reserved } => {
                let _permit = tokio::select! {
                    biased;
                    permit = reserved.acquire() => permit,
                    permit = shared.requests.acquire() => permit,
                };
                let _total = shared.all_requests.acquire().await;
                if let Some(webhook) = webhook {
                    return shared.post(webhook, &event).await;
                }
                let callback = callback.ok_or("the callback has no URL")?;
                let sent = shared.call_back(self.queue.name(), &callback, &event).await;
                sent.map_err(|cause| format!("{}: {cause}", host_of(&callback.endpoint.url)))
            }
        }
    }
}

impl TenantSender {
    pub(super) fn new(
        auth_tokens: AuthTokens,
        active: watch::Receiver<Arc<ActiveConfig>>,
        clock: Clock,
    ) -> Self {
        let requests = Semaphore::new(SHARED_REQUESTS);
        let all_requests = Semaphore::new(MAX_TENANT_REQUESTS);
        Self {
            auth_tokens,
            active,
            clock,
            requests,
            all_requests,
            connections: Connections::default(),
        }
    }

    async fn post(&self, webhook: &WebhookConfig, event: &Event) -> Result<(), String> {
        let key = webhook.target.secret.as_deref().ok_or("the webhook has no `secret`: set one")?;
        let request = webhook_request(webhook, event, key, self.clock.utc());
        self.send(&webhook.filter.name, request).await
    }

    async fn call_back(
        &self,
        tenant: &Name,
        callback: &Callback,
        event: &Event,
    ) -> Result<(), String> {
        let token = self.auth_tokens.signing_token(tenant).await.map_err(|error| {
            debug!(%tenant, %error, "cannot sign a status callback");
            "the tenant's auth token is not available"
        })?;
        let base = self.active.borrow().call_api.url.clone();
        let request = callback_request(callback, event, tenant, &token, &base, self.clock.utc());
        self.send(tenant, request).await
    }

    async fn send(&self, queue: &Name, request: Request) -> Result<(), String> {
        let client = self.active.borrow().call_api.client(TIMEOUT);
        let response = self.connections.send(&client, request).await.map_err(|error| {
            debug!(%queue, %error, "a request to the endpoint of a tenant failed");
            match error {
                Error::NoAllowedAddress => error.to_string(),
                _ => format!("no response within {} s: check the URL and TLS", TIMEOUT.as_secs()),
            }
        })?;
        response.is_success().ok_or_else(|| status_error(response.status))
    }
}

impl WebhookSender {
    async fn post(&self, event: &Event) -> Result<(), String> {
        let files = self.files().await?;
        let (key, client) = &*files;
        let request = webhook_request(&self.config, event, key, self.replica.clock.utc());
        let sent = self.connections.send(client, request).await;
        let response = sent.map_err(|error| error.to_string())?;
        response.is_success().ok_or_else(|| status_error(response.status))
    }

    async fn files(&self) -> WebhookFiles {
        let mut cached = self.files.lock().await;
        if let Some((_, files)) = cached.as_ref().filter(|(at, _)| at.elapsed() < REREAD_AFTER) {
            return files.clone();
        }
        let config = Arc::clone(&self.config);
        let read = self.replica.run(move |_| webhook_files(&config)).await;
        let files = read.map_err(|_| "the node is stopping")?;
        let files =
            files.map(|(key, roots)| Arc::new((key, Client { roots, ..Client::new(TIMEOUT) })));
        *cached = Some((Instant::now(), files.clone()));
        files
    }
}

/// Builds one attempt to post an event to a webhook, signed with `key` at the UTC time `now`.
fn webhook_request(webhook: &WebhookConfig, event: &Event, key: &[u8], now: Millis) -> Request {
    let target = &webhook.target;
    let body = json(event);
    let authorization = target.authorization.as_deref();
    let headers = webhook_headers(&message_id(event), &body, now, Some(key), authorization);
    (headers.into_iter())
        .fold(Request::post(&target.url, body), |all, (name, value)| all.header(name, value))
}

/// Builds one attempt of a status callback, signed with the tenant's token at the UTC time `now`.
/// `base` is the URL of the API.
fn callback_request(
    Callback { endpoint, dialect, sequence }: &Callback,
    event: &Event,
    tenant: &Name,
    token: &str,
    base: &str,
    now: Millis,
) -> Request {
    let id = message_id(event);
    if let (Dialect::Twilio, Some(recording)) = (dialect, event.recording()) {
        let fields = super::recording_fields::of(base, tenant, recording);
        return http_request(twilio::signed(endpoint, fields, token, &id));
    }
    if let (Dialect::Twilio, Some(call)) = (dialect, event.call()) {
        let fields = twilio_fields(tenant, call, event.at, *sequence);
        return http_request(twilio::signed(endpoint, fields, token, &id));
    }
    if let (Dialect::Twilio, holdline_model::event::EventBody::Conference(conference)) =
        (dialect, &event.body)
    {
        let fields = super::conference_fields::conference_fields(tenant, conference, event.at);
        return http_request(twilio::signed(endpoint, fields, token, &id));
    }
    signed_json(endpoint, &id, json(event), token, now)
}

/// Returns the form fields of Twilio's status callback.
pub(super) fn twilio_fields(
    tenant: &Name,
    event: &CallEvent,
    at: Millis,
    sequence: u8,
) -> Vec<(String, String)> {
    let CallEvent { call, child, kind, origin, from, to, .. } = event;
    let status =
        if *kind == CallEventKind::Initiated { "initiated" } else { event.status.as_str() };
    let call = CallFields { call: *call, child: *child, tenant, origin: *origin, from, to, status };
    let mut fields = twilio::call_fields(&call);
    let mut add = |name: &str, value: String| fields.push((name.to_owned(), value));
    add("CallbackSource", "call-progress-events".to_owned());
    add("SequenceNumber", sequence.to_string());
    add("Timestamp", time::rfc2822(at));
    if let Some(end) = &event.end {
        add("CallDuration", end.duration_s().to_string());
        // Twilio's `Duration` is in started minutes.
        add("Duration", end.duration_s().div_ceil(60).to_string());
        add("SipResponseCode", end.sip_status.to_string());
    }
    fields
}

/// Returns the ID by which a receiver recognizes a repeat. An event's ID is a log position, which
/// another cluster with the same receiver reaches too, but not in the same millisecond.
fn message_id(event: &Event) -> String {
    format!("{}_{}", event.id, event.at)
}

fn json(event: &Event) -> String {
    EventView::of(event).to_json()
}

fn status_error(status: u16) -> String {
    format!("HTTP status {status}")
}

const TIMEOUT: Duration = Duration::from_secs(10);

/// How long a changed or restored file can go unnoticed.
const REREAD_AFTER: Duration = Duration::from_secs(5);

/// The concurrent requests of all tenants, beyond those reserved for each queue.
const SHARED_REQUESTS: usize = 512;
const RESERVED_REQUESTS: usize = 2;

/// The concurrent requests of all tenants, including the reserved ones. Further ones wait in turn.
const MAX_TENANT_REQUESTS: usize = 2_048;
