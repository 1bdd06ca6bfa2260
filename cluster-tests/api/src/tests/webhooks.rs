//! Webhooks, status callbacks and dead letters, with a real HTTP receiver.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use holdline_model::access::AccessRole;
use holdline_model::delivery::{Callback, Delivery, Extent, List, Queue, QueueId};
use holdline_model::event::{Event, EventBody, EventId};
use holdline_model::program::{Dialect, Endpoint, HttpMethod};
use holdline_model::{Millis, State as _};
use parking_lot::Mutex;

use super::*;

const KEY: &[u8] = b"secretsecretsecretsecret";

/// Returns the configuration of the webhook `crm`, which signs with [`KEY`].
pub(super) fn table(url: &str, keys: &str) -> String {
    let secret = "whsec_c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0";
    format!("[[webhook]]\nname = 'crm'\nurl = '{url}'\nsecret = '{secret}'\n{keys}\n")
}

/// Gives a queue that has never been used the dead letter 0.
pub(super) fn add_dead_letter(cluster: &TestCluster, id: &QueueId, url: Option<&str>) {
    let since = cluster.control.replica.clock.now();
    let body = EventBody::TrunkUp("a".into());
    let event = Event { id: EventId::default(), at: START, tenant: None, body };
    let callback = url.map(|url| Callback {
        endpoint: Endpoint { url: url.to_owned(), method: HttpMethod::Post },
        dialect: Dialect::Json,
        sequence: 0,
    });
    let letter = Delivery { number: 0, since, has_overflowed: false, callback, event };
    let dead = Extent { first: 0, next: 1, len: 1, oldest: Some(since) };
    cluster.tamper(|tables| {
        tables.put_keyed(&id.key_of(List::Dead, 0), &letter).unwrap();
        tables.put_keyed(&id.key(), &Queue { dead, ..Queue::new(id.clone(), 0) }).unwrap();
    });
}

/// An HTTP server that responds with `status`, and keeps the requests that it has accepted.
struct Receiver {
    url: String,
    status: Arc<AtomicU16>,
    accepted: Arc<Mutex<Vec<(HeaderMap, String)>>>,
    _server: tokio::task::JoinSet<std::io::Result<()>>,
}

impl Receiver {
    async fn start(status: u16) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let status = Arc::new(AtomicU16::new(status));
        let accepted = Arc::new(Mutex::new(Vec::new()));
        let shared = (Arc::clone(&status), Arc::clone(&accepted));
        let app = axum::Router::new().fallback(move |headers: HeaderMap, body: String| {
            let status = StatusCode::from_u16(shared.0.load(Ordering::Relaxed)).unwrap();
            shared.1.lock().extend(status.is_success().then_some((headers, body)));
            std::future::ready(status)
        });
        let mut server = tokio::task::JoinSet::new();
        server.spawn(axum::serve(listener, app).into_future());
        Self { url, status, accepted, _server: server }
    }

    /// Returns the accepted events, and checks their signatures.
    fn events(&self, key: &[u8]) -> Vec<Value> {
        let check = |(headers, body): &(HeaderMap, String)| {
            let event: Value = serde_json::from_str(body).unwrap();
            let seconds: u64 = headers["webhook-timestamp"].to_str().unwrap().parse().unwrap();
            let id = headers["webhook-id"].to_str().unwrap();
            // The time distinguishes it from another cluster's event with the same ID.
            let (of_event, time) = id.rsplit_once('_').unwrap();
            assert!(event["id"] == of_event && time.parse::<u64>().is_ok(), "{id}");
            let at = Millis(seconds * 1_000);
            for (name, value) in holdline_http::webhook_headers(id, body, at, Some(key), None) {
                assert_eq!(headers[name], value);
            }
            event
        };
        self.accepted.lock().iter().map(check).collect()
    }
}

fn start(tables: &str) -> TestCluster {
    Setup { config: Some(CONFIG.to_owned() + tables), ..Setup::default() }.start()
}

/// Waits until the first queue meets a condition, and returns it.
async fn queue(cluster: &TestCluster, holds: impl Fn(&Value) -> bool) -> Value {
    let list = async || get(cluster, "/v1/webhooks").await;
    eventually(list, |response| holds(&response.json()["items"][0])).await.json()["items"][0].take()
}

#[tokio::test]
async fn a_webhook_gets_the_events_of_a_call_in_order_after_an_outage() {
    let receiver = Receiver::start(503).await;
    let cluster = start(&table(&receiver.url, "events = ['call.initiated', 'call.completed']"));
    let call = cluster.call("49691", 486);
    let failing =
        queue(&cluster, |webhook| webhook["state"] == "failing" && webhook["pending"] == 2).await;
    assert_eq!(failing["error"], "HTTP status 503");
    receiver.status.store(204, Ordering::Relaxed);
    let done = queue(&cluster, |webhook| webhook["pending"] == 0).await;
    assert_eq!((&done["state"], &done["error"]), (&json!("ok"), &Value::Null));
    let events = receiver.events(KEY);
    let events: Vec<_> =
        events.iter().map(|event| json!([event["type"], event["data"]["call_id"]])).collect();
    assert_eq!(
        events,
        ["call.initiated", "call.completed"].map(|kind| json!([kind, call.to_string()]))
    );
}

#[tokio::test]
async fn a_dead_letter_is_listed_and_replayed_once() {
    let receiver = Receiver::start(200).await;
    let cluster = start(&table(&receiver.url, "events = ['trunk.up']"));
    add_dead_letter(&cluster, &QueueId::Webhook("crm".into()), None);
    let letters = get(&cluster, "/v1/dead-letters?webhook=crm").await.json();
    assert_eq!(letters["items"][0]["id"], "webhook.crm.0");
    assert_eq!(get(&cluster, "/v1/dead-letters?webhook=cmr").await.status, 404);
    let unconfirmed = run(&cluster, "DELETE /v1/dead-letters").await.problem();
    assert!(unconfirmed.kind.contains("confirmation"), "{unconfirmed:?}");
    let replay = "POST /v1/dead-letters/replay?id=webhook.crm.0";
    assert_eq!(run(&cluster, replay).await.json(), json!({"count": 1, "remaining": 0}));
    queue(&cluster, |webhook| webhook["pending"] == 0 && webhook["dead_letters"] == 0).await;
    let listed: holdline_api::EventView =
        serde_json::from_value(letters["items"][0]["event"].clone()).unwrap();
    assert_eq!(receiver.events(KEY), [listed.to_json().parse::<serde_json::Value>().unwrap()]);
    assert_eq!(run(&cluster, replay).await.status, 404);
}

#[tokio::test]
async fn a_callback_reaches_only_allowed_networks_and_only_its_tenant_sees_it() {
    let receiver = Receiver::start(200).await;
    let cluster = start(&table("http://127.0.0.1:9", "tenant = 'acme'"));
    add_dead_letter(&cluster, &QueueId::Callbacks("acme".into()), Some(&receiver.url));
    add_dead_letter(&cluster, &QueueId::Webhook("crm".into()), None);
    let [own, other] =
        ["acme", "default"].map(|tenant| cluster.grant(tenant, AccessRole::Operator, Some(tenant)));
    for line in
        ["POST /v1/dead-letters/replay?id=callbacks.acme.0", "DELETE /v1/dead-letters?yes=true"]
    {
        assert_eq!(send_as(&cluster, &other, request(line)).await.status, 404, "{line}");
    }
    let replayed = send_as(&cluster, &own, request("POST /v1/dead-letters/replay")).await;
    assert_eq!(replayed.json()["count"], 1, "the webhook is the operator's");
    let list = async || send_as(&cluster, &own, request("GET /v1/webhooks")).await;
    let failing =
        eventually(list, |response| response.json()["items"][0]["state"] == "failing").await;
    assert!(failing.body.contains("allow_networks") && !failing.body.contains("crm"));
    assert!(receiver.accepted.lock().is_empty());

    let allowed = cluster.fill_in(CONFIG) + "[call_api]\nallow_networks = ['127.0.0.1/32']\n";
    cluster.configure(&(allowed + &table("http://127.0.0.1:9", "tenant = 'acme'")), "ops");
    eventually(list, |response| response.json()["items"][0]["pending"] == 0).await;
    let token = get(&cluster, "/v1/tenants/acme/auth-token").await.json();
    assert_eq!(receiver.events(token["auth_token"].as_str().unwrap().as_bytes()).len(), 1);
}

#[tokio::test]
async fn only_the_dead_letters_of_a_configured_webhook_affect_the_health() {
    let cluster = start(&table("http://127.0.0.1:9", "events = ['trunk.up']"));
    let health = async || get(&cluster, holdline_api::cluster_health::PATH).await;
    add_dead_letter(&cluster, &QueueId::Callbacks("acme".into()), Some("https://h/"));
    assert!(!health().await.body.contains("no longer retried"));
    add_dead_letter(&cluster, &QueueId::Webhook("crm".into()), None);
    eventually(health, |response| {
        response.body.contains("webhook crm has events that are no longer")
    })
    .await;
}

#[tokio::test]
async fn a_pending_event_is_delivered_without_an_erased_number() {
    let receiver = Receiver::start(503).await;
    let cluster = start(&table(&receiver.url, "events = ['call.completed']"));
    let calls = ["4930123456", "4930123457"].map(|number| cluster.call(number, 486).to_string());
    queue(&cluster, |webhook| webhook["state"] == "failing" && webhook["pending"] == 2).await;
    let erased = privacy::steps(&cluster, "erase?yes=true", "+4930123456").await;
    assert_eq!(privacy::count(&erased, "events"), 1);
    receiver.status.store(204, Ordering::Relaxed);
    queue(&cluster, |webhook| webhook["pending"] == 0).await;
    let events = receiver.events(KEY);
    for (call, to) in calls.into_iter().zip(["erased", "4930123457"]) {
        let event = events.iter().find(|event| event["data"]["call_id"] == call).unwrap();
        assert!(event["data"]["to"].as_str().unwrap().ends_with(to), "{event}");
    }
}

#[tokio::test]
async fn an_erasure_covers_the_event_of_a_binding_that_it_removes() {
    let cluster = start(&table("http://127.0.0.1:9", "events = ['registration.removed']"));
    let (_, mut location) = records::alice();
    location.bindings[0].contact = "sip:+4930123456@127.0.0.8".to_owned();
    cluster.tamper(|tables| tables.put_location(location).unwrap());
    let erased = privacy::steps(&cluster, "erase?yes=true", "+4930123456").await;
    assert_eq!(["bindings", "events"].map(|field| privacy::count(&erased, field)), [1, 1]);
}
