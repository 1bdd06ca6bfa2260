//! The task that leases rate-limit tokens. It proposes the requests of each class's [`TokenLeaser`]
//! and passes back the replies. A request whose outcome is unknown is proposed again unchanged, and
//! apply returns the original reply for a duplicate.
//!
//! Invariant: each class has at most one request in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdline_guard::{LeasedTokens, TokenLeaseRequest, TokenLeaser, TokenLeaserOptions};
use holdline_model::limit::{LeaseTokens, TokenGrant};
use holdline_model::{Command, Incarnation, Name, NodeId, Rejection, Reply};
use holdline_raft::{DecidedProposal, RaftHandle, ReplyTo};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::Protection;
use super::allowances::{ClassTokens, MAX_CLASSES};

/// The task that leases tokens.
#[derive(Debug)]
pub(crate) struct LeaseRenewer {
    pub(crate) me: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) protection: Arc<Protection>,
    pub(crate) raft: RaftHandle,
}

/// The lease state of one class.
#[derive(Debug)]
struct LeasedClass {
    leaser: TokenLeaser,
    leased_tokens: Arc<LeasedTokens>,
    /// When the pending request was first proposed.
    sent_ns: Option<u64>,
    in_flight: bool,
}

/// The classes for which this node has ever needed tokens.
#[derive(Debug, Default)]
struct LeasedClasses {
    by_name: BTreeMap<Name, LeasedClass>,
    /// The class of each proposal in flight.
    proposed: BTreeMap<u64, Name>,
    last_token: u64,
    /// The highest request number used by any leaser. A new leaser continues from it.
    last_request: u64,
}

/// Runs until `stop` is cancelled.
pub(crate) async fn run(renewer: LeaseRenewer, stop: CancellationToken) {
    let (to, mut decided) = mpsc::channel(MAX_IN_FLIGHT);
    let mut classes = LeasedClasses::default();
    let mut polled_ns = 0;
    loop {
        // There is no leaser to poll until tokens are first needed.
        let pause = if classes.by_name.is_empty() { IDLE } else { POLL_INTERVAL };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            Some(outcome) = decided.recv() => {
                renewer.decided(&mut classes, outcome);
                continue;
            }
            () = renewer.protection.allowances.wanted.notified() => {}
            () = tokio::time::sleep(pause) => {}
        }
        let since_ns = renewer.protection.clock.elapsed_ns().saturating_sub(polled_ns);
        if since_ns < MIN_POLL_INTERVAL_NS {
            // Coalesce the wake-ups of many concurrent requests.
            tokio::time::sleep(Duration::from_nanos(MIN_POLL_INTERVAL_NS - since_ns)).await;
        }
        polled_ns = renewer.protection.clock.elapsed_ns();
        renewer.poll_leasers(&mut classes, &to);
    }
}

impl LeaseRenewer {
    /// Polls every leaser and proposes its request, if any.
    fn poll_leasers(&self, classes: &mut LeasedClasses, to: &mpsc::Sender<DecidedProposal>) {
        let limits = self.protection.allowances.limits();
        let tenants = self.protection.allowances.of_tenants();
        let all = || limits.classes.iter().chain(&tenants);
        if classes.by_name.len() > MAX_CLASSES + tenants.len() {
            let named: BTreeSet<&Name> = all().map(|class| &class.name).collect();
            classes.by_name.retain(|name, state| state.in_flight || named.contains(name));
        }
        for class in all() {
            if classes.proposed.len() >= MAX_IN_FLIGHT {
                return;
            }
            let now_ns = self.protection.clock.elapsed_ns();
            let last_request = classes.last_request;
            let Some(state) = classes.of(class, last_request) else { continue };
            if state.in_flight {
                continue;
            }
            if let Some(request) = state.leaser.next_request(now_ns, &state.leased_tokens) {
                state.sent_ns.get_or_insert(now_ns);
                classes.last_request = last_request.max(request.request);
                self.propose(classes, class, request, to);
            }
        }
    }

    fn propose(
        &self,
        classes: &mut LeasedClasses,
        class: &ClassTokens,
        request: TokenLeaseRequest,
        to: &mpsc::Sender<DecidedProposal>,
    ) {
        let command = Command::LeaseTokens(LeaseTokens {
            node: self.me,
            incarnation: self.incarnation,
            class: class.name.clone(),
            request: request.request,
            spent: request.spent,
            returned: request.returned,
            want: request.want,
            at: self.protection.clock.now(),
        });
        classes.last_token += 1;
        let reply_to = ReplyTo { token: classes.last_token, to: to.clone() };
        match self.raft.submit(&command, reply_to) {
            Ok(()) => {
                classes.proposed.insert(classes.last_token, class.name.clone());
                if let Some(state) = classes.by_name.get_mut(&class.name) {
                    state.in_flight = true;
                }
            }
            // The next poll retries.
            Err(rejected) => {
                debug!(class = %class.name, error = %rejected, "cannot propose a token lease")
            }
        }
    }

    fn decided(
        &self,
        classes: &mut LeasedClasses,
        DecidedProposal { token, outcome }: DecidedProposal,
    ) {
        let Some(name) = classes.proposed.remove(&token) else { return };
        let Some(state) = classes.by_name.get_mut(&name) else { return };
        state.in_flight = false;
        match outcome {
            Ok(Reply::Leased(grant)) => {
                let now_ns = self.protection.clock.elapsed_ns();
                let sent_ns = state.sent_ns.take().unwrap_or(now_ns);
                let TokenGrant { granted, valid_ms, retry_after_ms, .. } = grant;
                state.leaser.replied(
                    &state.leased_tokens,
                    sent_ns,
                    now_ns,
                    granted,
                    valid_ms,
                    retry_after_ms,
                );
            }
            Ok(Reply::Rejected(Rejection::Limits(_))) => state.leaser.unknown(&state.leased_tokens),
            // This incarnation has not been announced yet.
            Ok(Reply::Rejected(
                Rejection::StaleIncarnation { .. } | Rejection::UnknownNode { .. },
            )) => {}
            Ok(other) => {
                warn!(
                    event = "limits.lease_failed", class = %name, ?other,
                    "unexpected reply to a token lease"
                )
            }
            Err(undecided) => {
                debug!(class = %name, error = %undecided, "the outcome of a token lease is unknown")
            }
        }
    }
}

impl LeasedClasses {
    /// Returns the lease state of a class, or `None` if its tokens have never been needed.
    fn of(&mut self, class: &ClassTokens, last_request: u64) -> Option<&mut LeasedClass> {
        let known = self.by_name.get(&class.name);
        if known.is_none_or(|state| !Arc::ptr_eq(&state.leased_tokens, &class.leased_tokens)) {
            if class.leased_tokens.counts().rejected.0 == 0 {
                return None;
            }
            let leaser = TokenLeaser::after(TokenLeaserOptions::default(), last_request);
            let leased_tokens = Arc::clone(&class.leased_tokens);
            let state = LeasedClass { leaser, leased_tokens, sent_ns: None, in_flight: false };
            self.by_name.insert(class.name.clone(), state);
        }
        let state = self.by_name.get_mut(&class.name)?;
        state.leaser.set_batch(class.least, class.most);
        Some(state)
    }
}

/// How often the leasers are polled when no request is waiting for tokens.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

const IDLE: Duration = Duration::from_secs(1);

/// The minimum interval between polls.
const MIN_POLL_INTERVAL_NS: u64 = 2_000_000;

/// The maximum number of lease proposals in flight.
const MAX_IN_FLIGHT: usize = 256;
