//! Test calls. This node's user agent places the call, and the result is derived from the responses
//! and the CDR.
//!
//! The INVITE is injected directly into its shard, so it needs no credentials. All other messages
//! go through the sockets.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdline_api::{TestCallBody, TestCallView};
use holdline_call::{TestInvite, USERS};
use holdline_model::{CallIdentifier, Cdr, IdentifierKind, Transport};
use holdline_routing::Routing;
use holdline_sip::message::{Message, reason_phrase};
use holdline_switch::shard::ToShard;
use holdline_switch::shard_of;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use super::checkup::socket_to;
use super::user_agent::UserAgent;
use crate::admin_backend::api::NodeApi;
use crate::queries::{DiagnosticsError, TestCallOrder};

/// This node's recent test calls, newest first. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct TestCalls(Arc<Mutex<VecDeque<NamedTest>>>);

#[derive(Debug)]
struct NamedTest {
    name: String,
    call: TestCallBody,
    began: Instant,
    view: watch::Receiver<TestCallView>,
}

impl TestCalls {
    pub(crate) fn find_or_place(
        &self,
        api: &Arc<NodeApi>,
        name: &str,
        order: Option<TestCallOrder>,
    ) -> Result<TestCallView, DiagnosticsError> {
        let mut all = self.0.lock();
        if let Some(known) = all.iter().find(|known| known.name == name) {
            let is_another = order.is_some_and(|order| order.call != known.call);
            return if is_another {
                Err(DiagnosticsError::NameTaken)
            } else {
                Ok(known.view.borrow().clone())
            };
        }
        let TestCallOrder { call, trace_id } =
            order.ok_or(DiagnosticsError::UnknownTest(api.me))?;
        if all.iter().filter(|test| test.began.elapsed().as_secs() < 60).count() >= PER_MINUTE {
            return Err(DiagnosticsError::Busy(api.me));
        }
        let (agent, invite) = place(api, call.clone())?;
        let call_id = agent.call_id.clone();
        info!(event = "selftest.started", trace_id, call_id, "test call started");
        let begun =
            TestCallView { call_id, detail: "in progress".to_owned(), ..TestCallView::default() };
        let (publish, view) = watch::channel(begun.clone());
        all.push_front(NamedTest { name: name.to_owned(), call, began: Instant::now(), view });
        all.truncate(MAX_KEPT);
        let node = Arc::clone(api);
        api.tasks.spawn(async move {
            let view = evaluate(&node, agent, &invite).await;
            let TestCallView { call, call_id, passed, status, trunk, .. } = &view;
            info!(
                event = "selftest.ended",
                trace_id, call, call_id, passed, status, trunk, "test call ended"
            );
            publish.send_replace(view);
        });
        Ok(begun)
    }
}

fn place(api: &NodeApi, call: TestCallBody) -> Result<(UserAgent, TestInvite), DiagnosticsError> {
    let mut routing = Routing::clone(&api.config.borrow().routing);
    if call.to.as_ref().is_some_and(|number| routing.may_be_emergency(number)) {
        return Err(DiagnosticsError::Emergency);
    }
    if let Some(group) = call.group {
        let through = routing.only_through(&group.as_str().into());
        routing = through.ok_or(DiagnosticsError::UnknownGroup(group))?;
    }
    let (table, is_loopback) = (api.table.load(), call.to.is_none());
    let addresses = table.addresses_of(api.me);
    let open =
        addresses.iter().copied().filter(|address| api.ports.is_open(Transport::Udp, *address));
    // An address may also serve slots of other nodes, so generate Call-IDs until one hashes to a
    // slot of ours.
    let mut draws = open.cycle().take(MAX_DRAWS);
    let drawn = draws.find_map(|address| {
        let mut agent = UserAgent::new(socket_to(address).ok()?, TestInvite::TENANT).ok()?;
        agent.from = call.from.clone().unwrap_or(agent.from);
        agent.to = call.to.clone().unwrap_or(agent.to);
        let slot = table.slot_for(address, agent.call_id.as_bytes())?;
        table.ownership(slot).filter(|it| it.owner == api.me)?;
        Some((Message::parse(agent.invite()).ok()?, slot, agent))
    });
    let (message, slot, agent) = drawn.ok_or(DiagnosticsError::NoAddress(api.me))?;
    let invite = TestInvite { flow: agent.flow(), message, slot, routing, is_loopback };
    if inject(api, &invite) { Ok((agent, invite)) } else { Err(DiagnosticsError::Busy(api.me)) }
}

/// Passes the INVITE to its shard. Returns false if the shard's queue is full.
fn inject(api: &NodeApi, invite: &TestInvite) -> bool {
    let shards = &api.shards;
    let input = ToShard::TestCall(Box::new(invite.clone()));
    shards[shard_of(invite.slot, shards.len())].try_send(input).is_ok()
}

async fn evaluate(api: &NodeApi, mut agent: UserAgent, invite: &TestInvite) -> TestCallView {
    let began = Instant::now();
    // A retransmission that finds the queue full is lost, as a datagram would be.
    let retransmit = || _ = inject(api, invite);
    let followed = timeout(ANSWER_TIMEOUT + GRACE, agent.follow(ANSWER_TIMEOUT, retransmit)).await;
    let (progress, status) = (&agent.progress, agent.progress.status());
    let cdr = timeout(GRACE, record(api, progress.tag())).await.ok().flatten();
    let (passed, detail) = match (followed, status, &cdr) {
        (Ok(Err(error)), ..) => (false, format!("the node's SIP address is unavailable: {error}")),
        (_, None, _) => {
            (false, "no final response: check that the cluster has a quorum".to_owned())
        }
        (Err(_), ..) => (false, "answered, but the BYE got no response".to_owned()),
        (_, Some(..300), None) => (false, "answered, but no CDR was written".to_owned()),
        (_, Some(..300), Some(_)) => (true, "answered, hung up, CDR written".to_owned()),
        (_, Some(487), Some(_)) if progress.has_rung => {
            (true, "rang, cancelled, CDR written".to_owned())
        }
        (_, Some(487), _) => (false, format!("no ringing within {} s", ANSWER_TIMEOUT.as_secs())),
        (_, Some(486 | 600), Some(cdr)) if cdr.trunk_out.is_some() => {
            (true, "busy, CDR written".to_owned())
        }
        (_, Some(status), Some(cdr)) => (false, format!("{status}: {}", cdr.cause.text)),
        (_, Some(status), None) => (false, format!("{status}: {}", reason_phrase(status))),
    };
    let call = cdr.as_ref().map(|cdr| cdr.call.to_string());
    let trunk = cdr.and_then(|cdr| cdr.trunk_out).filter(|trunk| trunk.as_str() != USERS);
    TestCallView {
        passed: Some(passed),
        detail,
        trunk: trunk.map(|trunk| trunk.to_string()),
        status,
        pdd_ms: progress.first_at.and_then(|at| (at - began).as_millis().try_into().ok()),
        call,
        call_id: agent.call_id,
    }
}

/// Waits for the CDR of the call with this tag. Returns `None` if the call was never admitted.
async fn record(api: &NodeApi, tag: Option<&str>) -> Option<Cdr> {
    let call = CallIdentifier::from_tag(tag?.as_bytes())
        .filter(|it| it.kind != IdentifierKind::Stateless)?
        .call;
    loop {
        if let Ok(Some(cdr)) = api.cdr_of(call).await {
            return Some(cdr);
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// How long to wait for the callee to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// The time allowed for hanging up, and again for the CDR to appear.
const GRACE: Duration = Duration::from_secs(5);
/// Test calls are rate-limited because carriers charge for them.
const PER_MINUTE: usize = 60;
const MAX_KEPT: usize = 256;
const MAX_DRAWS: usize = 64;
