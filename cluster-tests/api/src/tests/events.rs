//! The stream of events.

use axum::body::BodyDataStream;
use futures::StreamExt as _;
use holdline_model::access::AccessRole::{Operator, Support};

use super::*;

/// An open stream.
struct Listener {
    body: BodyDataStream,
    text: String,
    /// The position that a client would resume from.
    last_id: String,
}

impl Listener {
    async fn open(options: AdminOptions, secret: &str, query: &str, last_id: &str) -> Self {
        let bearer = format!("Bearer {secret}");
        let headers = [("authorization", &*bearer), ("last-event-id", last_id)];
        let request = with_headers(request(&format!("GET /v1/events?{query}")), &headers);
        let response = router(options).oneshot(request).await.unwrap();
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        let body = response.into_body().into_data_stream();
        let mut listener = Self { body, text: String::new(), last_id: String::new() };
        assert_eq!(listener.message().await, Some(Value::Null));
        listener
    }

    /// Returns the data of the next message, which is null for a keep-alive, or `None` at the end.
    async fn message(&mut self) -> Option<Value> {
        while !self.text.contains("\n\n") {
            self.text += std::str::from_utf8(&self.body.next().await?.ok()?).unwrap();
        }
        let message: String = self.text.drain(..self.text.find("\n\n").unwrap() + 2).collect();
        let field = |name| message.lines().find_map(|line| line.strip_prefix(name));
        self.last_id = field("id: ").unwrap().to_owned();
        let data: Value = serde_json::from_str(field("data: ").unwrap_or("null")).unwrap();
        assert_eq!(field("event: "), data["type"].as_str());
        Some(data)
    }

    /// Returns the next event, or `None` at the end.
    async fn next(&mut self) -> Option<Value> {
        let event = async {
            loop {
                match self.message().await? {
                    Value::Null => {}
                    event => return Some(event),
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(20), event).await.expect("an event or the end")
    }
}

#[tokio::test]
async fn a_stream_resumes_after_its_last_id_with_the_same_events() {
    let cluster = TestCluster::of(1);
    let types = "type=call.initiated,call.answered,call.completed";
    let mut listener = Listener::open(cluster.options(), TOKEN, types, "").await;
    let start = listener.last_id.clone();
    let answered = cluster.call("49691", 200);
    let busy = cluster.call("49692", 486);
    let mut events = Vec::new();
    for (kind, call, status) in [
        ("call.initiated", answered, "queued"),
        ("call.answered", answered, "in-progress"),
        ("call.initiated", busy, "queued"),
        ("call.completed", busy, "busy"),
    ] {
        let event = listener.next().await.unwrap();
        let found = json!([event["type"], event["data"]["call_id"], event["data"]["status"]]);
        assert_eq!(found, json!([kind, call.to_string(), status]));
        events.push(event);
    }
    assert_eq!(events[3]["data"]["sip_status"], 486);
    assert_eq!(events[3]["data"]["end_reason"], "busy");

    for (last_id, first) in [(&*start, 0), (events[1]["id"].as_str().unwrap(), 2)] {
        let query = format!("{types}&follow=false");
        let mut resumed = Listener::open(cluster.options(), TOKEN, &query, last_id).await;
        for event in &events[first..] {
            assert_eq!(resumed.next().await.as_ref(), Some(event));
        }
        assert_eq!(resumed.next().await, None);
    }
    let one =
        get(&cluster, &format!("/v1/events?follow=false&after=oldest&call={busy}")).await.body;
    assert!(one.contains(&busy.to_string()) && !one.contains(&answered.to_string()), "{one}");
}

#[tokio::test]
async fn an_id_before_the_ring_is_a_gap_and_one_beyond_it_is_not() {
    let cluster = TestCluster::of(1);
    let [old, future] = ["0", "f"].map(|digit| format!("evt_{}", digit.repeat(28)));
    let mut late = Listener::open(cluster.options(), TOKEN, "type=trunk", &old).await;
    cluster.raise_alarms();
    let gap = late.next().await.unwrap();
    assert_eq!(gap, json!({"type": "stream.gap", "after": old, "up_to": late.last_id}));
    assert_eq!(late.next().await.unwrap()["data"], json!({"trunk": "backup"}));
    let mut early = Listener::open(cluster.options(), TOKEN, "follow=false", &future).await;
    assert_eq!(early.next().await, None);
}

#[tokio::test]
async fn a_tenant_sees_only_its_own_events_and_support_sees_masked_numbers() {
    let cluster = TestCluster::of(1);
    let other = cluster.grant("other", Operator, Some("acme"));
    let own = cluster.grant("own", Operator, Some("default"));
    let support = cluster.grant("help", Support, None);
    let read = async |secret: &str| {
        send_as(&cluster, secret, request("GET /v1/events?follow=false&after=oldest")).await.body
    };
    for secret in [&other, &own, &support] {
        read(secret).await;
    }
    cluster.raise_alarms();
    let call = cluster.call("4969123456", 486).to_string();
    let [others, own, masked] = [read(&other).await, read(&own).await, read(&support).await];
    assert!(!others.contains("data:"), "{others}");
    assert!(own.contains(&call) && own.contains(r#"4969123456""#), "{own}");
    assert!(!["alarm", "trunk", "carrier", "127."].iter().any(|word| own.contains(word)), "{own}");
    assert!(masked.contains(&call) && masked.contains("49691xxxxx"), "{masked}");
    assert_eq!(
        send_as(&cluster, &other, request("GET /v1/events?tenant=default")).await.status,
        403
    );
}

#[tokio::test]
async fn a_slip_is_rejected_before_the_stream_starts() {
    let cluster = TestCluster::of(1);
    for (query, why) in
        [("type=call.answerd", "call.answered"), ("after=7", "evt_"), ("call=x", "call")]
    {
        let problem = get(&cluster, &format!("/v1/events?{query}")).await.problem();
        assert!(problem.status == 400 && problem.detail.contains(why), "{problem:?}");
    }
}

#[tokio::test]
async fn one_token_cannot_hold_all_streams() {
    let cluster = TestCluster::of(1);
    let secret = cluster.grant("greedy", Operator, Some("acme"));
    let limits = AdminLimits { connections: 32, ..AdminLimits::default() };
    let router = router(AdminOptions { limits, ..cluster.options() });
    let open = async |secret: &str| {
        let bearer = format!("Bearer {secret}");
        let request = with_headers(request("GET /v1/events"), &[("authorization", &bearer)]);
        router.clone().oneshot(request).await.unwrap()
    };
    let held = open(&secret).await;
    assert_eq!(
        [held.status(), open(&secret).await.status(), open(TOKEN).await.status()],
        [200, 429, 200]
    );
    drop(held);
    assert_eq!(open(&secret).await.status(), 200);
}

#[tokio::test]
async fn a_call_of_a_killed_node_is_reported_as_taken_over() {
    let mut cluster = TestCluster::of(3);
    let call = cluster.call_between(32, 3, "49691", 200);
    assert_eq!(cluster.raft.state().slot(call.slot).unwrap().owner.0, 3);
    let start = Listener::open(cluster.options(), TOKEN, "", "").await.last_id;
    cluster.kill_last_node();
    let path = format!("/v1/events?follow=false&type=call.taken_over&after={start}");
    let read = async || get(&cluster, &path).await;
    let body = eventually(read, |response| response.body.contains("data:")).await.body;
    assert_eq!(body.matches(&call.to_string()).count(), 1, "{body}");
}

#[tokio::test]
async fn a_node_without_a_quorum_ends_its_streams() {
    let mut cluster = TestCluster::of(2);
    let mut listener = Listener::open(cluster.options(), TOKEN, "type=call", "").await;
    cluster.lose_quorum();
    assert_eq!(listener.next().await, None);
    assert_eq!(get(&cluster, "/v1/events").await.status, 503);
}
