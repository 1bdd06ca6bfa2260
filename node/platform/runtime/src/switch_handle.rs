//! What management may ask of the switch, and what the switch publishes. `node/switch` implements the handle, and
//! `node/server` passes it on.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use holdline_model::program::{CallError, NewCall, Order};
use holdline_model::{CallId, Millis, SlotId};
use holdline_routing::{Originate, RouteExplanation, TestedCall, TrunksView};
use holdline_storage::StateError;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

use crate::active_config::ActiveConfig;

/// A running switch.
pub trait SwitchHandle: Debug + Send + Sync {
    fn status(&self) -> SwitchStatus;

    fn progress(&self) -> watch::Receiver<OwnershipProgress>;

    /// Returns the health of the trunks, as this node routes by it.
    fn trunks(&self) -> watch::Receiver<Arc<TrunksView>>;

    /// Passes a request to the shard of its slot. A full queue drops the reply.
    fn request(&self, request: CallRequest, reply: CallReply);

    /// Places a test call. Returns false if the shard's queue is full.
    fn originate(&self, order: Originate, reply: CallReply) -> bool;

    /// Routes a call that is never sent, without regard to limits and balances. It blocks.
    fn route(&self, call: &TestedCall, config: &ActiveConfig) -> RouteExplanation;

    /// Like [`Self::route`], and then asks the state whether it would admit the call.
    fn explain(
        &self,
        call: &TestedCall,
        config: &ActiveConfig,
    ) -> Result<RouteExplanation, StateError>;

    /// Finishes what no other node can: the requests that arrived on this node's connections, and then the emergency
    /// calls without a quorum. Each may take up to `within`.
    fn wind_down(&self, within: Duration) -> BoxFuture<'_, ()>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwitchStatus {
    /// The number of calls that this node owns.
    pub active_calls: usize,
    /// The virtual IPs that count as lost because this node fails to acquire them.
    pub unacquired: Vec<SocketAddr>,
    /// The time of the oldest change to a call that is not committed yet, if that takes unusually long. It may be a
    /// BYE, of which no other node knows.
    pub uncommitted_since: Option<Millis>,
    /// Why the webhook for push notifications keeps failing.
    pub push_failure: Option<String>,
}

/// How far the switch has got with its slots and addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnershipProgress {
    /// Whether this incarnation has been announced.
    pub is_live: bool,
    /// The number of slots that this node serves.
    pub slots: usize,
    /// The number of slots whose calls are being loaded.
    pub recovering: usize,
    /// The number of virtual IPs that should be bound but are not.
    pub addresses_missing: usize,
    /// The number of virtual IPs that are held both here and on another host.
    pub addresses_elsewhere: usize,
    /// Since when `addresses_missing` has been above zero.
    missing_since: Option<Instant>,
}

impl OwnershipProgress {
    /// Returns how long virtual IPs have been missing without interruption.
    pub fn addresses_missing_for(&self, now: Instant) -> Duration {
        self.missing_since.map(|at| now.saturating_duration_since(at)).unwrap_or_default()
    }

    /// Updates the address counts, and returns whether they changed.
    pub fn set_addresses(&mut self, missing: usize, elsewhere: usize, now: Instant) -> bool {
        let before = *self;
        self.addresses_missing = missing;
        self.addresses_elsewhere = elsewhere;
        self.missing_since = (missing > 0).then_some(self.missing_since.unwrap_or(now));
        *self != before
    }
}

/// A request to the owner of a slot. Repeating it has no further effect.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum CallRequest {
    Place(SlotId, Box<NewCall>),
    /// The number identifies the order.
    Order(CallId, u64, Box<Order>),
    /// Acknowledged once the call's engine has it, which is before the call has ended.
    HangUp(CallId),
}

/// Receives the call that a request has placed or changed.
pub type CallReply = oneshot::Sender<Result<CallId, CallError>>;

impl CallRequest {
    /// Returns the slot whose owner serves the request.
    #[must_use]
    pub const fn slot(&self) -> SlotId {
        match self {
            Self::Place(slot, _) => *slot,
            Self::Order(call, ..) | Self::HangUp(call) => call.slot,
        }
    }
}
