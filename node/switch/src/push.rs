//! Posts push notifications to the webhook, in the Standard Webhooks format.
//!
//! A notification is posted once. Its ID depends only on committed state, so the webhook can recognize
//! a successor's copy. Calls and refreshes have separate limits, so that neither delays the other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use holdline_call::CallPush;
use holdline_config::PushWebhook;
use holdline_http::{Client, Request};
use holdline_model::hash::{fnv1a, mix};
use holdline_model::limits::is_within_share;
use holdline_model::{Aor, Millis, Name, PushAddress};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_sip::message::Address;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of notifications for calls that are in progress, in total and per tenant. A
/// further call tries the app's last address.
const MAX_CALLS: usize = 256;
const MAX_CALLS_PER_TENANT: usize = 64;

/// The maximum numbers of refresh notifications that are in progress, and that are queued.
const MAX_REFRESHES: usize = 32;
const REFRESH_QUEUE: usize = 16_384;

/// The webhook counts as failing after this many consecutive failures, until one succeeds or none has
/// failed for the given time.
const MIN_FAILURES: u32 = 3;
const FAILURE_MEMORY_MS: u64 = 600_000;

/// The node's client of the webhook.
#[derive(Debug)]
pub(crate) struct PushSender {
    config: watch::Receiver<Arc<ActiveConfig>>,
    clock: Clock,
    calls: Mutex<BTreeMap<Name, usize>>,
    refreshes: mpsc::Sender<(Name, Notification)>,
    queued: Mutex<QueuedRefreshes>,
    /// The number of consecutive failures, with the time and the cause of the last.
    failures: Mutex<Option<(u32, Millis, String)>>,
}

/// The number of refresh notifications that are queued, in total and for each tenant that has any.
#[derive(Debug, Default)]
struct QueuedRefreshes {
    total: usize,
    by_tenant: BTreeMap<Name, usize>,
}

impl QueuedRefreshes {
    /// Counts a notification, unless the queue or the tenant's share of it is full.
    fn add(&mut self, tenant: &Name) -> bool {
        let held = self.by_tenant.get(tenant).copied().unwrap_or(0);
        let fits = self.total < REFRESH_QUEUE && is_within_share(held, self.total, REFRESH_QUEUE);
        if fits {
            self.total += 1;
            self.by_tenant.insert(tenant.clone(), held + 1);
        }
        fits
    }

    fn remove(&mut self, tenant: Name) {
        let Some(held) = self.by_tenant.remove(&tenant) else { return };
        self.total -= 1;
        self.by_tenant.extend((held > 1).then(|| (tenant, held - 1)));
    }
}

#[derive(Debug)]
struct Notification {
    reason: &'static str,
    id: String,
    data: Value,
}

impl Notification {
    fn new(reason: &'static str, id: String, aor: &Aor, to: &PushAddress) -> Self {
        let PushAddress { provider, prid, param } = to;
        let data =
            json!({"user": aor.as_str(), "provider": provider, "prid": prid, "param": param});
        Self { reason, id, data }
    }
}

impl PushSender {
    /// Returns the sender, and the task that posts its refresh notifications.
    pub(crate) fn new(
        config: watch::Receiver<Arc<ActiveConfig>>,
        clock: Clock,
    ) -> (Arc<Self>, impl Future<Output = ()> + use<>) {
        let (refreshes, mut queue) = mpsc::channel::<(Name, Notification)>(REFRESH_QUEUE);
        let (calls, queued, failures) = Default::default();
        let sender = Arc::new(Self { config, clock, calls, refreshes, queued, failures });
        let this = Arc::clone(&sender);
        let queued = futures::stream::poll_fn(move |cx| queue.poll_recv(cx));
        let task = queued.for_each_concurrent(MAX_REFRESHES, move |(tenant, notification)| {
            this.queued.lock().remove(tenant);
            let this = Arc::clone(&this);
            async move { _ = this.post(notification).await }
        });
        (sender, task)
    }

    /// Returns why the webhook keeps failing, if it does.
    pub(crate) fn failure(&self) -> Option<String> {
        let (count, at, cause) = self.failures.lock().clone()?;
        let is_recent = self.clock.now().since(at) < FAILURE_MEMORY_MS;
        (count >= MIN_FAILURES && is_recent && self.config.borrow().shared.push.is_some())
            .then_some(cause)
    }

    /// Wakes an app for a call. Returns whether the webhook has accepted the notification.
    pub(crate) async fn call(&self, push: &CallPush) -> bool {
        let CallPush { call, attempt, tenant, aor, to, call_id, from } = push;
        {
            let mut calls = self.calls.lock();
            if calls.values().sum::<usize>() >= MAX_CALLS
                || calls.get(tenant) >= Some(&MAX_CALLS_PER_TENANT)
            {
                holdline_metrics::push_notifications_total("call", "dropped").increment(1);
                return false;
            }
            *calls.entry(tenant.clone()).or_default() += 1;
        }
        let mut notification = Notification::new("call", format!("call_{call}_{attempt}"), aor, to);
        let from = Address::parse(from.as_bytes()).ok();
        let name = from.as_ref().map(|address| String::from_utf8_lossy(address.display));
        notification.data["call_id"] = json!(call_id);
        notification.data["from"] = json!(from.as_ref().map(|address| address.uri));
        notification.data["from_name"] =
            json!(name.as_deref().map(|name| name.trim().trim_matches('"')));
        let is_sent = self.post(notification).await;
        let mut calls = self.calls.lock();
        calls.entry(tenant.clone()).and_modify(|count| *count -= 1);
        calls.retain(|_, count| *count > 0);
        is_sent
    }

    /// Queues the notification that makes an app refresh its binding by the time `by`.
    pub(crate) fn refresh(&self, tenant: Name, aor: &Aor, to: &PushAddress, by: Millis) {
        let id = format!("refresh_{:016x}_{by}", mix(fnv1a(aor.as_str().as_bytes()) ^ to.device()));
        let fits = self.queued.lock().add(&tenant);
        let notification = Notification::new("refresh", id, aor, to);
        if !fits || self.refreshes.try_send((tenant, notification)).is_err() {
            holdline_metrics::push_notifications_total("refresh", "dropped").increment(1);
        }
    }

    async fn post(&self, notification: Notification) -> bool {
        let Some(webhook) = self.config.borrow().shared.push.clone() else { return false };
        let result = self.send(&webhook, &notification).await;
        let outcome = if result.as_ref().is_ok_and(|is_sent| *is_sent) { "sent" } else { "failed" };
        holdline_metrics::push_notifications_total(notification.reason, outcome).increment(1);
        let mut failures = self.failures.lock();
        let before = failures.take().map_or(0, |(count, ..)| count);
        match result {
            Ok(is_accepted) => {
                if before > 0 {
                    info!(event = "push.recovered", "the push webhook works again");
                }
                is_accepted
            }
            Err(cause) => {
                if before == 0 {
                    warn!(
                        event = "push.failed",
                        cause, "cannot post a push notification to the webhook"
                    );
                }
                *failures = Some((before.saturating_add(1), self.clock.now(), cause));
                false
            }
        }
    }

    /// Returns `false` if the webhook works, but cannot reach this device.
    async fn send(
        &self,
        webhook: &PushWebhook,
        notification: &Notification,
    ) -> Result<bool, String> {
        let Notification { reason, id, data } = notification;
        let body = json!({"type": format!("push.{reason}"), "data": data}).to_string();
        let mut client = Client::new(TIMEOUT);
        if let Some(path) = &webhook.tls_ca {
            let roots =
                holdline_transport::read_authorities(path).map_err(|error| error.to_string())?;
            client.roots = roots.iter().map(|der| der.to_vec()).collect();
        }
        let secret = webhook.secret.as_deref();
        let authorization = webhook.authorization.as_deref();
        let headers =
            holdline_http::webhook_headers(id, &body, self.clock.utc(), secret, authorization);
        let request = Request::post(&webhook.url, body);
        let request =
            headers.into_iter().fold(request, |all, (name, value)| all.header(name, value));
        match client.send(request).await.map_err(|error| error.to_string())?.status {
            200..300 => Ok(true),
            410 | 422 => Ok(false),
            status => Err(format!("HTTP status {status}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_leaves_a_ninth_of_the_refresh_queue_to_others() {
        let mut queued = QueuedRefreshes::default();
        let [greedy, other] = ["greedy", "other"].map(Name::from);
        assert_eq!((0..REFRESH_QUEUE).filter(|_| queued.add(&greedy)).count(), 14_564);
        assert!(queued.add(&other));
        queued.remove(other);
        assert_eq!((queued.total, queued.by_tenant.len()), (14_564, 1));
    }
}
