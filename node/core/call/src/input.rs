//! The inputs of the engine.

use std::net::SocketAddr;
use std::sync::Arc;

use holdline_model::{CallId, Epoch, Flow, Millis, Outage, Reply, SlotId, Step, TransferReason};
use holdline_sip::message::{Message, ParseError};

use holdline_routing::{Addresses, TrunksView};

use crate::{GainedCall, Overloads, Undecided};

/// One input of a [`crate::CallEngine`].
#[derive(Clone, Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "one input at a time, consumed at once: a box would cost an allocation per message"
)]
pub enum Input {
    /// A SIP message was received.
    Sip {
        flow: Flow,
        message: Message,
        /// The slot to which the dispatcher mapped it.
        slot: SlotId,
    },
    /// Received bytes could not be parsed.
    Malformed { flow: Flow, error: ParseError },
    /// A request could not be sent, because its connection could not be opened.
    Unsent { message: Message },
    /// An ICMP error reported that the destination of an INVITE or OPTIONS is unreachable.
    Unreachable {
        /// The Via branch of the request.
        branch: String,
    },
    /// The outcome of an [`crate::Output::Propose`] or [`crate::Output::Standalone`].
    Decided { call: CallId, step: Step, outcome: Result<Reply, Undecided> },
    /// The outcome of an [`crate::Output::Register`].
    Registered { ticket: u64, outcome: Result<Reply, Undecided> },
    /// The outcome of an [`crate::Output::CatchUp`].
    CaughtUp {
        ticket: u64,
        /// `false` if this node failed to catch up.
        is_current: bool,
    },
    /// An [`crate::Output::Query`] has finished.
    Queried { call: CallId, query: crate::Query },
    /// The result of an [`crate::Output::Fetch`]: the verbs, or why the application and its fallback
    /// have failed. A result that the call no longer waits for is ignored.
    Fetched {
        call: CallId,
        /// The number of the request.
        number: u16,
        result: Result<holdline_model::program::Document, String>,
    },
    /// An [`crate::Output::Push`] could not be delivered.
    PushFailed { call: CallId, attempt: u16 },
    /// This engine has become the owner of a slot.
    Gained {
        slot: SlotId,
        /// The ownership epoch, which fences every proposal.
        epoch: Epoch,
        /// Why the slot has changed its owner.
        reason: TransferReason,
        /// All calls committed in the slot when ownership began, including tombstones.
        calls: Vec<GainedCall>,
    },
    /// The requests outside a call that were committed in a slot. Follows its [`Input::Gained`].
    Standalone { slot: SlotId, records: Vec<holdline_model::StandaloneRecord> },
    /// A call changed of the watched user with this [`holdline_model::Aor::digest`], or of any user.
    CallsChanged(Option<u64>),
    /// This engine no longer owns a slot.
    Lost { slot: SlotId },
    /// An administrator ends a call.
    HangUp { call: CallId },
    /// The relay has received no packet of a call for its media timeout.
    MediaTimedOut { call: CallId },
    /// A leg of a relayed call has stopped sending audio.
    Silence { call: CallId, silence: holdline_model::media::Silence },
    /// The relay has received a digit that must be sent by INFO.
    Digit { call: CallId, digit: holdline_model::media::Digit },
    /// The relay has committed an audio event of a call, which the directory's media state now has.
    AudioEvent { call: CallId },
    /// A copy of an unanswered call's INVITE arrived at another address. This is repeated until the
    /// call has rejected the copy or has been canceled.
    InviteCopied {
        call: CallId,
        /// The [`holdline_model::Admit::copy_id`] of the copy.
        copy: u64,
        /// When the copy reached the first node.
        arrived: Millis,
        /// Whether the caller can still be reached on [`crate::CallEngine::caller_flow`].
        is_served: bool,
    },
    /// The cluster's recent outages. The calls that they affect are probed.
    Outages(Arc<[Outage]>),
    /// The recent gaps in the service at the cluster's addresses. They precede the [`Input::Gained`] of
    /// the slots that they concern.
    Gaps(Arc<[crate::Gap]>),
    /// These addresses have been taken from a failed node, which may have kept a BYE from a connection.
    /// It precedes the [`Input::Gained`] of that node's slots.
    TakenOver(Arc<[SocketAddr]>),
    /// For each tenant, the log index at which the reservations of its calls were last revoked.
    Revoked(Arc<std::collections::BTreeMap<holdline_model::Name, u64>>),
    /// The addresses that calls must leave, and the one that they move to.
    Addresses(Arc<Addresses>),
    /// The anchors at which media takes no new work.
    Overloads(Arc<Overloads>),
    /// The current trunk health, used for new calls.
    Trunks(Arc<TrunksView>),
    /// Runs the timers that are due.
    Tick,
    /// The lease was lost (`true`) or regained (`false`). Without a lease the engine sends nothing,
    /// proposes nothing and drops incoming messages, so the node queues them. Overdue timers wait for
    /// the next [`Input::Tick`], which lets the node deliver those messages first.
    Suspended(bool),
}
