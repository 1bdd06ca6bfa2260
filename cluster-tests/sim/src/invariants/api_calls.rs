//! Places calls through the API during faults. Each request goes to two nodes at once, and one round
//! later to a third. The call dials a second party, and is then held and resumed.
//!
//! Invariant: every response to a request names the same call, which has exactly one CDR of its own.
//! No party is dialed twice, whether or not the request was acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster_tests::ua::{CalleeScript, InDialog, Ledger, Order as UaOrder, When};
use holdline_control::NodeApi;
use holdline_model::program::{
    Destination, DialVerb, Dialect, Instructions, NewCall, Order, RequestKey, Verb,
};
use holdline_model::{CallId, Name};
use parking_lot::Mutex;

use super::ledgers::Records;
use crate::config::{API_CALLER_ID, API_PREFIX};
use crate::host::Host;

const TENANT: &str = "callee";
const EVERY_MS: u64 = 1_100;

/// Records the calls that were acknowledged, by the number of their request.
#[derive(Debug, Default)]
pub(crate) struct ApiClient(Arc<Mutex<BTreeMap<u64, BTreeSet<CallId>>>>);

impl ApiClient {
    /// Returns the scripts of the two parties. The first hangs up.
    pub(crate) fn scripts() -> [UaOrder; 2] {
        let in_dialog = Some(InDialog::ACCEPTS);
        let stays = CalleeScript { in_dialog, ..CalleeScript::answer_after_ms(100) };
        let leaves = CalleeScript { hang_up: When::ms(2_500), ..stays };
        [(0, leaves), (1, stays)]
            .map(|(party, it)| UaOrder::Script(format!("{API_PREFIX}{party}"), it))
    }

    /// Sends the requests that are due.
    pub(crate) fn work(&self, now_ms: u64, hosts: &[Host]) {
        if !now_ms.is_multiple_of(EVERY_MS) {
            return;
        }
        let round = now_ms / EVERY_MS;
        let hosts = hosts.iter().cycle().skip(usize::try_from(round).unwrap_or(0));
        for (host, request) in hosts.zip([round, round, round.saturating_sub(1)]) {
            let Some(api) = host.started().map(|started| started.api) else { continue };
            let acknowledged = Arc::clone(&self.0);
            host.spawn(async move {
                // Any request may fail during a fault.
                let Ok(Ok(call)) = api.create_call(new_call(request)).await else { return };
                acknowledged.lock().entry(request).or_default().insert(call);
                hold_and_resume(&api, call).await;
            });
        }
    }

    /// Returns the violations after all calls have ended. `is_quiet` means that the run had no
    /// faults, so every acknowledged call must have reached both parties.
    pub(crate) fn violations(
        &self,
        callee: &Ledger,
        records: &Records,
        is_quiet: bool,
    ) -> Vec<String> {
        let mut dialed: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for entry in callee.entries().iter().filter(|it| it.number.starts_with(API_PREFIX)) {
            dialed.entry(&entry.number).or_default().insert(&entry.call_id);
        }
        let repeated = dialed.iter().filter(|(_, legs)| legs.len() > 1);
        let mut violations: Vec<_> = repeated
            .map(|(number, legs)| format!("API: {number} was dialed as {legs:?}"))
            .collect();
        let acknowledged = self.0.lock();
        for (request, calls) in &*acknowledged {
            let own = records.values().flatten().filter(|cdr| cdr.details.kind.is_none());
            let cdrs = own.filter(|cdr| calls.contains(&cdr.call)).count();
            if calls.len() != 1 || cdrs != 1 {
                violations
                    .push(format!("API: request {request} placed {calls:?}, with {cdrs} CDRs"));
            }
            let is_dialed = |party| dialed.contains_key(number(party, *request).as_str());
            if is_quiet && !(is_dialed(0) && is_dialed(1)) {
                violations.push(format!("API: request {request} did not reach both parties"));
            }
        }
        if is_quiet && acknowledged.is_empty() {
            violations.push("API: no call was acknowledged".to_owned());
        }
        violations
    }
}

fn number(party: u8, request: u64) -> String {
    format!("{API_PREFIX}{party}{request:06}")
}

fn new_call(request: u64) -> NewCall {
    let (tenant, key) = (Name::from(TENANT), request.to_be_bytes());
    let party = |party| Destination::Number(number(party, request));
    NewCall {
        key: RequestKey::new(&tenant, Some(&key), [0; 16], &key),
        tenant,
        from: Destination::Number(API_CALLER_ID.to_owned()),
        to: party(0),
        instructions: Instructions::Verbs(vec![Verb::Dial(DialVerb::to(party(1)))]),
        dialect: Dialect::Json,
        callback: None,
        timeout: Duration::from_secs(4),
        max_duration: None,
        headers: Vec::new(),
        metadata: BTreeMap::new(),
    }
}

async fn hold_and_resume(api: &NodeApi, call: CallId) {
    for order in [Order::Hold, Order::Resume] {
        tokio::time::sleep(Duration::from_millis(600)).await;
        // The call may not be answered yet, or may have ended.
        _ = api.order_call(call, order).await;
    }
}
