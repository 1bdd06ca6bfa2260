//! Verifies new calls from trunks (STIR/SHAKEN), and holds those whose certificate is being fetched.
//!
//! Nothing is committed for a waiting call, so it gets no response. Its retransmissions and its
//! CANCEL are dropped. After a takeover, a retransmission starts again at the new owner.
//!
//! Invariant: a call waits only for the certificates that it names, and at most for the fetch
//! timeout. An emergency call never waits.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::{CallId, Cause, EndReason, Millis, Name, SlotId, Verification, WaitQueue};
use holdline_routing::VerifyPolicy;
use holdline_sip::message::Message;

use super::CallEngine;
use crate::admission::{IdentifiedCall, is_emergency};
use crate::controller::Outbox;
use crate::environment::Environment;
use crate::identity::stir::verify::{Missing, Verifier, failed};
use crate::rejection::recent;
use crate::{Output, Query};

/// The calls that wait for a certificate.
#[derive(Debug)]
pub(crate) struct AwaitingCertificates {
    /// By the certificate's URL.
    pub(super) waiting: WaitQueue<String, Unverified>,
    /// The transactions of those calls.
    transactions: BTreeSet<u64>,
    /// The sum of [`Unverified::weight`] for each tenant that has any.
    weights: BTreeMap<Name, usize>,
    /// At or before the earliest deadline.
    due: Option<Millis>,
}

/// A call before its verification.
#[derive(Debug)]
pub(crate) struct Unverified {
    call: IdentifiedCall,
    is_current: bool,
    since: Millis,
    /// How many more certificates it may wait for.
    fetches: u8,
    /// What it takes of its tenant's share while it waits.
    weight: usize,
}

impl Default for AwaitingCertificates {
    fn default() -> Self {
        let waiting = WaitQueue::new("certificate", MAX_WAITING)
            .max_per_key(MAX_WAITING_PER_URL)
            .max_bytes(MAX_WAITING_BYTES, |unverified: &Unverified| {
                unverified.call.request.message.bytes().len()
            });
        Self { waiting, transactions: BTreeSet::new(), weights: BTreeMap::new(), due: None }
    }
}

impl AwaitingCertificates {
    /// Returns whether a request matches a waiting transaction.
    pub(crate) fn holds(&self, request: &Message) -> bool {
        !self.waiting.is_empty() && self.transactions.contains(&recent::key(request))
    }

    pub(crate) fn next_timer(&self) -> Option<Millis> {
        self.due.filter(|_| !self.waiting.is_empty())
    }

    /// Drops the calls of a lost slot. Their retransmissions reach the new owner.
    pub(crate) fn lost(&mut self, slot: SlotId) {
        for lost in self.waiting.take_if(|_, unverified| unverified.call.slot == slot) {
            self.release(&lost);
        }
    }

    /// Forgets a call that has left the queue.
    fn release(&mut self, Unverified { call, weight, .. }: &Unverified) {
        self.transactions.remove(&recent::key(&call.request.message));
        if let Some((tenant, held)) = self.weights.remove_entry(&call.caller.tenant) {
            self.weights.extend((held > *weight).then(|| (tenant, held - *weight)));
        }
    }

    /// Requests a certificate, and holds the call until it has been fetched. If the call cannot
    /// wait, it is returned with its result.
    fn hold(
        &mut self,
        env: &Environment,
        out: &mut Outbox,
        now: Millis,
        url: String,
        unverified: Unverified,
    ) -> Result<(), Box<(Unverified, Option<Verification>)>> {
        let failure = |call, why: &str| {
            let text = format!("cannot fetch the certificate: {why}").into();
            Box::new((
                call,
                Some(failed(Cause { reason: EndReason::NotVerified, status: 436, text })),
            ))
        };
        let Unverified { call, since, fetches, .. } = &unverified;
        if is_emergency(env, now, &call.caller, &call.request.message) {
            return Err(Box::new((unverified, None)));
        }
        let times = env.stir.as_ref().and_then(|keys| keys.verify_times());
        let (Some(times), Some(fetches)) = (times, fetches.checked_sub(1)) else {
            return Err(failure(unverified, "timed out"));
        };
        let deadline = *since + times.fetch_timeout;
        let slot = call.slot;
        let transaction = recent::key(&call.request.message);
        let is_first = !self.waiting.contains(&url);
        let tenant = call.caller.tenant.clone();
        let has_quota = env.quota_of(&tenant, &call.caller.trunk).is_some();
        let weight = usize::from(has_quota) * if is_first { DOWNLOAD_WEIGHT } else { 1 };
        let held = self.weights.get(&tenant).copied().unwrap_or(0) + weight;
        if held > MAX_WEIGHT_PER_TENANT {
            return Err(failure(unverified, "too many calls are waiting"));
        }
        let due = self.next_timer();
        self.waiting
            .push_until(url.clone(), Unverified { fetches, weight, ..unverified }, deadline)
            .map_err(|call| failure(call, "too many calls are waiting"))?;
        self.transactions.insert(transaction);
        self.weights.extend((held > 0).then_some((tenant, held)));
        self.due = Some(due.map_or(deadline, |due| due.min(deadline)));
        if is_first {
            // The calls have no ID yet, and the URL identifies them.
            let call = CallId { slot, nonce: 0 };
            let query = Query::Certificate(url);
            out.outputs.push_back(Output::Query { call, query });
        }
        Ok(())
    }
}

impl CallEngine {
    /// Verifies a new call, routes it and proposes its admission. `is_current` means that this node
    /// has applied every entry that was committed when the INVITE arrived.
    pub(super) fn route_call(&mut self, now: Millis, call: IdentifiedCall, is_current: bool) {
        let fetches = MAX_FETCHES;
        self.verify_call(now, Unverified { call, is_current, since: now, fetches, weight: 0 });
    }

    /// Resumes the calls that wait for a certificate.
    pub(super) fn certificate_fetched(&mut self, now: Millis, url: &String) {
        let calls = self.unverified.waiting.take(url);
        self.resume_unverified(now, calls);
    }

    /// Resumes the calls that have waited for the fetch timeout.
    pub(super) fn tick_unverified(&mut self, now: Millis) {
        if self.unverified.next_timer().is_some_and(|due| due <= now) {
            self.unverified.due = Some(now.plus_ms(DEADLINE_GRAIN_MS));
            let calls = self.unverified.waiting.expire(now);
            let calls = calls.into_iter().map(|call| Unverified { fetches: 0, ..call }).collect();
            self.resume_unverified(now, calls);
        }
    }

    fn resume_unverified(&mut self, now: Millis, calls: Vec<Unverified>) {
        for unverified in calls {
            self.unverified.release(&unverified);
            self.verify_call(now, unverified);
        }
    }

    fn verify_call(&mut self, now: Millis, unverified: Unverified) {
        let (unverified, verification) = match verification(&self.env, now, &unverified.call) {
            None => (unverified, None),
            Some(Ok(verification)) => (unverified, Some(verification)),
            Some(Err(Missing(url))) => {
                match self.unverified.hold(&self.env, &mut self.out, now, url, unverified) {
                    Ok(()) => return,
                    Err(outcome) => *outcome,
                }
            }
        };
        self.route_verified(now, unverified.call, verification, unverified.is_current);
    }
}

/// Returns `None` if the call is not to be verified.
fn verification(
    env: &Environment,
    now: Millis,
    call: &IdentifiedCall,
) -> Option<Result<Verification, Missing>> {
    let keys = env.stir.as_deref()?;
    let trunk = env.routing.trunk(&call.caller.trunk)?;
    // An INVITE that replaces a dialog is authorized by that dialog's identifiers.
    if trunk.policy.stir.verify == VerifyPolicy::Off || call.named.target.is_some() {
        return None;
    }
    let invite = &call.request.message;
    let now = env.utc_offset.to_utc(now);
    let request_uri = invite.request_uri().unwrap_or_default();
    let in_to = env.routing.called_in_to(&trunk.name, request_uri, invite.to().uri);
    let called = in_to.as_deref().unwrap_or(request_uri);
    Some(Verifier { keys, times: keys.verify_times()?, now, trunk, invite, called }.verify())
}

/// The limits of one engine. A call beyond them fails its verification at once.
const MAX_WAITING: usize = 8_192;
const MAX_WAITING_PER_URL: usize = 1_024;
const MAX_WAITING_BYTES: usize = 32 << 20;

/// A customer's share: eight downloads, or about a thousand calls that wait for the same one.
const MAX_WEIGHT_PER_TENANT: usize = 1_024;
const DOWNLOAD_WEIGHT: usize = 128;

/// The certificates that one call may wait for, one after another.
const MAX_FETCHES: u8 = 8;

/// The interval at which deadlines are checked once the first has passed.
const DEADLINE_GRAIN_MS: u64 = 50;
