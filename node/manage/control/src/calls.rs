//! Places calls, gives them orders and hangs them up, through their owners.
//!
//! A request is repeated across failures, elections and slot moves until it has a definite outcome.
//! The slot of a new call follows from its idempotency key, so all copies of the request meet in one
//! engine, and the slot's epoch fences those that went to an earlier owner.
//!
//! Invariant: a rejection is reported only if no copy of the request has placed a call.

use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::forward::Forwarder;
use holdline_model::program::{CallError, NewCall, Order, RequestKey};
use holdline_model::{CallId, mutant};
use holdline_runtime::switch_handle::{CallRequest, SwitchHandle};
use holdline_runtime::table::SharedTable;
use holdline_runtime::{Replica, ReplicaError};
use holdline_types::Backoff;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::access::AccessStore;
use crate::error::ClusterApiError;
use crate::queries::ServeCall;

type Outcome = Result<CallId, CallError>;

/// Controls the calls of any node.
#[derive(Debug)]
pub struct Calls {
    pub(crate) replica: Replica,
    pub(crate) access: AccessStore,
    pub(crate) forwarder: Forwarder,
    pub(crate) table: SharedTable,
    pub(crate) switch: Arc<dyn SwitchHandle>,
}

impl Calls {
    /// Places a call, or finds the one that its key has already placed. Returns once this node has
    /// applied the admission.
    pub async fn create(&self, call: NewCall) -> Result<Outcome, ClusterApiError> {
        let outcome = timeout(DEADLINE, self.place(call)).await;
        outcome.unwrap_or(Err(ClusterApiError::CallUndecided))
    }

    /// Gives an active call an order. Returns the order's ID once it is committed, and normally once this
    /// node has applied it.
    pub async fn order(
        &self,
        call: CallId,
        order: Order,
    ) -> Result<Result<u64, CallError>, ClusterApiError> {
        let id = getrandom::u64().map_err(|_| ReplicaError::Overloaded)?;
        let request = ServeCall(CallRequest::Order(call, id, Box::new(order)));
        let outcome = timeout(DEADLINE - CATCH_UP, self.ask_owner(&request)).await.ok();
        let outcome = outcome.ok_or(ClusterApiError::OrderUndecided(call))?;
        if outcome.is_ok() {
            // The order has taken effect even if this node cannot catch up.
            _ = self.replica.raft.linearize(CATCH_UP).await;
        }
        Ok(outcome.map(|_| id))
    }

    /// Requests that the call's owner hang up both legs. Returns once the owner has the request,
    /// which is before the call has ended.
    pub async fn hang_up(&self, call: CallId) -> Result<(), ClusterApiError> {
        let owner =
            self.replica.state.slot(call.slot).ok_or(ClusterApiError::UnknownCall(call))?.owner;
        let request = ServeCall(CallRequest::HangUp(call));
        let outcome = timeout(DEADLINE, self.ask_owner(&request)).await.ok();
        let outcome = outcome.ok_or(ClusterApiError::OwnerUnreachable { call, owner })?;
        outcome.map(drop).map_err(|_| ClusterApiError::UnknownCall(call))
    }

    /// Passes a request to the shard of its slot. [`CallError::Unavailable`] means that the outcome
    /// is unknown.
    pub(crate) async fn serve(&self, request: CallRequest) -> Outcome {
        let slot = request.slot();
        let (reply, outcome) = oneshot::channel();
        if self.replica.state.slot(slot).is_some_and(|record| record.owner == self.replica.node) {
            self.switch.request(request, reply);
        } else {
            drop(reply);
        }
        let outcome = timeout(COMMIT_WAIT, outcome).await;
        outcome.ok().and_then(Result::ok).unwrap_or(Err(CallError::Unavailable))
    }

    async fn place(&self, call: NewCall) -> Result<Outcome, ClusterApiError> {
        let key = call.key;
        if !key.is_drawn
            && let Some(outcome) = self.placed(key).await?
        {
            return Ok(outcome);
        }
        let slot = self.table.load().slot_of_key(&key.key).ok_or(ReplicaError::NoQuorum)?;
        let outcome = self.ask_owner(&ServeCall(CallRequest::Place(slot, Box::new(call)))).await;
        if mutant::is("ack-before-commit") && outcome.is_ok() {
            return Ok(outcome);
        }
        // An earlier copy of the request may have been admitted, and then have filled the very limit
        // that rejected this one.
        while outcome.is_err() && self.replica.linearize().await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
        // The stored key has the last word: the admission may have been that of another request.
        let mut polls = 0_u32;
        loop {
            match self.placed(key).await? {
                Some(stored) => return Ok(stored),
                None if outcome.is_err() => return Ok(outcome),
                None => polls = polls.saturating_add(1),
            }
            sleep(APPLY_POLLS.delay(polls)).await;
        }
    }

    /// Returns the outcome for a key that has placed a call, according to the local state.
    async fn placed(&self, key: RequestKey) -> Result<Option<Outcome>, ClusterApiError> {
        let placed = key.placed(self.access.attempt(key.key).await?, self.replica.clock.now());
        Ok(placed.map(|(call, is_same)| if is_same { Ok(call) } else { Err(CallError::KeyReused) }))
    }

    /// Sends a request to the owner of its slot until one of them decides it.
    async fn ask_owner(&self, query: &ServeCall) -> Outcome {
        let ownership = || self.table.load().ownership(query.0.slot());
        loop {
            if let Some(asked) = ownership() {
                // A node that has died may not reset its connections, so do not wait for its timeout.
                let moved = async {
                    while ownership().is_some_and(|current| current.epoch == asked.epoch) {
                        sleep(RETRY_INTERVAL).await;
                    }
                };
                tokio::select! {
                    biased;
                    response = self.forwarder.query(asked.owner, query) => match response {
                        Ok(Err(CallError::Unavailable)) | Err(_) => {}
                        Ok(outcome) => return outcome,
                    },
                    () = moved => continue,
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// How long a request is repeated. It covers an election and a takeover, and leaves time to respond
/// within the API's request timeout.
const DEADLINE: Duration = Duration::from_secs(8);
/// The part of that in which this node catches up with an order.
const CATCH_UP: Duration = Duration::from_secs(1);
/// How long the owner waits for a commit. It is less than the timeout of a query.
const COMMIT_WAIT: Duration = Duration::from_millis(2_500);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The intervals between checks for whether an admission has been applied.
const APPLY_POLLS: Backoff = Backoff::new(Duration::from_millis(1), RETRY_INTERVAL);
