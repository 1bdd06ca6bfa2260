//! Events that the engine emits for logs, metrics and tests. They contain no phone numbers and no
//! peer Call-IDs, except for [`Event::RegisterFailed`] and [`Event::CallRejected`].

use std::fmt;

use bytes::Bytes;
use holdline_model::hash::{fnv1a, fnv1a_extend};
use holdline_model::limit::{LimitReason, Operation};
use holdline_model::rejected::RejectedCall;
use holdline_model::{
    Aor, CallId, CallRecord, Cause, CdrId, Disposition, EndReason, Flow, HangupBy, Name,
    Relocation, StirResult, TransferKind,
};

pub use holdline_registrar::{Authentication, Registration};
use holdline_routing::{CallOutcome, Routing};
use holdline_sip::message::Message;

/// An occurrence to count or log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A call from this trunk has a flag in its CDR: `unpriced`, `ack_missing`, `silent` or
    /// `answered_after_cancel`.
    Flagged { call: CallId, trunk: Name, flag: &'static str },
    /// A request was received.
    Request {
        /// The method, or `OTHER` if it is unknown.
        method: &'static str,
    },
    /// A response was received.
    ResponseReceived {
        /// The CSeq method, or `OTHER` if it is unknown.
        method: &'static str,
        /// The first digit of the status code.
        class: u16,
    },
    /// A response was sent or retransmitted.
    ResponseSent {
        /// The CSeq method, or `OTHER` if it is unknown.
        method: &'static str,
        /// The first digit of the status code.
        class: u16,
    },
    /// The admission of a call was committed.
    Admitted {
        call: CallId,
        /// The inbound trunk.
        trunk: Name,
    },
    /// A call has stopped waiting for a mobile app.
    PushWaitEnded {
        /// `registered`, `timeout` or `push_failed`.
        outcome: &'static str,
    },
    /// A limit rejected a call or its next target. The decision is committed.
    Limited {
        /// The name of the class, per-key limit or concurrent call limit.
        class: Name,
        shortage: LimitReason,
        /// The response status.
        status: u16,
    },
    /// A request that does not create a call was rejected by a rate limit.
    Throttled {
        /// The name of the limit class.
        class: Name,
        operation: Operation,
        /// The response status.
        status: u16,
    },
    /// A call exceeded a limit whose action is to mark it, and was admitted.
    Marked { call: CallId },
    /// A call from a trunk was verified (STIR/SHAKEN).
    StirVerified { trunk: Name, result: StirResult },
    /// A call was to be signed.
    Signed {
        /// The attestation, or `div`.
        kind: &'static str,
        /// Without a valid key, the call leaves unsigned.
        has_key: bool,
    },
    /// The attempt on a further target was committed.
    Attempted {
        call: CallId,
        /// The outbound trunk.
        trunk: Name,
    },
    /// The answer of a call was committed.
    Answered {
        call: CallId,
        /// Milliseconds from admission to answer.
        setup_ms: u64,
    },
    /// The end of a call was committed.
    Ended {
        call: CallId,
        disposition: Disposition,
        by: HangupBy,
        /// `None` if the commit reply did not include the CDR id.
        cdr: Option<CdrId>,
    },
    /// A call that the switch was to place was not admitted. It has no CDR.
    NotPlaced { call: CallId, error: holdline_model::program::CallError },
    /// A call's application or audio has failed, or a party of its script was not dialed. The cause
    /// may contain phone numbers.
    ScriptFailed { call: CallId, reason: &'static str, cause: Cause },
    /// A verb that uses audio has started. `step` describes it, and has no digits.
    VerbStarted { call: CallId, step: String },
    /// A recording of a call lacks audio, or has been given up.
    NotRecorded { call: CallId, cause: String },
    /// An end of a call could not be replaced. The call continues unchanged.
    NotReplaced { call: CallId, cause: Cause },
    /// The outcome of [`crate::CallEngine::order`]. It is `Ok` once the order is committed.
    Ordered { call: CallId, id: u64, result: Result<(), holdline_model::program::CallError> },
    /// The switch was asked to transfer or forward a call, or has finished doing so.
    Transfer { call: CallId, kind: TransferKind, outcome: TransferOutcome },
    /// The move of a leg to another local address has succeeded or was given up.
    Relocated { call: CallId, trunk: Name, outcome: Relocation },
    /// A call needed ports of the relay, and its address had too few.
    MediaPortsExhausted,
    /// A call was rebuilt after a takeover.
    Recovered {
        call: CallId,
        /// Whether any message must be retransmitted.
        resent: bool,
    },
    /// A request was challenged, or its credentials were checked.
    Authenticated { outcome: Authentication },
    /// An authenticated REGISTER was handled.
    Registered { outcome: Registration },
    /// A REGISTER was rejected, or was challenged again because its password is wrong.
    RegisterFailed {
        /// The address of record in To, if it is valid.
        user: Option<Aor>,
        flow: Flow,
        /// The REGISTER with its credentials, for the trace.
        request: Bytes,
        status: u16,
        /// `wrong_password`, or the label of a [`RejectReason`].
        cause: &'static str,
        reason: EndReason,
    },
    /// An active subscription ended.
    SubscriptionEnded { why: holdline_model::SubscriptionEnd },
    /// The switch rejected a request.
    RequestRejected {
        reason: RejectReason,
        /// The method, or `OTHER` if it is unknown.
        method: &'static str,
        /// The flow on which it arrived, so that the source can be reported.
        flow: Flow,
    },
    /// The switch rejected a call from a known trunk or user before it dialed anybody. A
    /// retransmission of the INVITE may be reported again.
    CallRejected(Box<RejectedCall>),
    /// A message from a trunk could not be parsed, which may stall a call.
    Unreadable {
        trunk: Name,
        /// The parse error. It names the header but quotes nothing from the message.
        why: String,
    },
    /// An input was dropped.
    Dropped { reason: DropReason },
    /// The outcome of a proposal is unknown, and it will be retried.
    Undecided { call: CallId },
    /// The state machine rejected a proposal for a reason that indicates a bug.
    ProposalRejected { call: CallId, reason: String },
    /// A peer never confirmed a message, and retransmission stopped.
    GaveUp { call: CallId, what: Unconfirmed },
    /// The outcome of an attempt, for trunk health tracking.
    Trunk(CallOutcome),
}

/// Describes an INVITE that is rejected before it has a record.
#[must_use]
pub fn rejected_invite(
    invite: &Message,
    tenant: &Name,
    trunk: &Name,
    reason: &'static str,
    status: u16,
) -> RejectedCall {
    // A caller that is challenged again repeats its wrong password with the next CSeq.
    let cseq = if status == 407 { 0 } else { invite.cseq().number };
    RejectedCall {
        tenant: tenant.clone(),
        trunk: trunk.clone(),
        called: Routing::number(invite.request_uri().unwrap_or_default()),
        route: None,
        reason,
        status,
        has_cdr: false,
        attempt: attempt(invite.call_id(), invite.from().tag.unwrap_or_default(), cseq),
    }
}

/// Describes a call that is rejected after it was routed.
pub(crate) fn rejected_record(
    record: &CallRecord,
    reason: RejectReason,
    status: u16,
) -> RejectedCall {
    let admission = &record.admission;
    RejectedCall {
        tenant: record.tenant().clone(),
        trunk: admission.trunk.clone(),
        called: admission.demand.called.clone(),
        route: record.terms().and_then(|terms| terms.decision.route.clone()),
        reason: reason.as_str(),
        status,
        has_cdr: false,
        attempt: attempt(&admission.call_id, &admission.from_tag, admission.cseq),
    }
}

fn attempt(call_id: &str, from_tag: &str, cseq: u32) -> u64 {
    fnv1a_extend(fnv1a_extend(fnv1a(call_id.as_bytes()), from_tag.as_bytes()), &cseq.to_be_bytes())
}

/// How far a transfer or a forwarding has got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferOutcome {
    /// The new party may not be dialed.
    Rejected(Cause),
    /// The new party is being dialed.
    Started,
    /// The target of a transfer has replaced the transferor.
    Completed,
    /// The target of a transfer was not connected.
    Failed,
}

impl TransferOutcome {
    /// Returns the metric label value.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Rejected(_) => "rejected",
            Self::Started => "started",
            Self::Completed => "completed",
            Self::Failed => "failed",
        }
    }
}

/// Why a request was rejected, with the status code that is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RejectReason {
    /// No route matches the called number: 404.
    NoRoute,
    /// The source matches no trunk: 403.
    UnknownSource,
    /// The engine has too many active calls or tombstones: 503.
    TooManyCalls,
    /// The per-user call limit or a call memory limit is reached: 503.
    NoCapacity,
    /// The tenant is over its quota of commits, or holds its share of the calls or their memory: 503.
    OverQuota,
    /// The tenant's prepaid balance or credit limit does not cover the minimum charge: 402.
    NoBalance,
    /// The tenant or the user is suspended.
    Suspended,
    /// Calls from the trunk are disabled.
    TrunkDisabled,
    /// The tenant has reached its maximum spend for the day: 402.
    DailyLimit,
    /// The message exceeds the size limit for non-trunk sources, or header rules made it too large:
    /// 513.
    TooLong,
    /// Max-Forwards is 0: 483.
    TooManyHops,
    /// The request requires an unsupported extension: 420.
    BadExtension,
    /// A required header is missing or invalid: 400.
    BadRequest,
    /// The request could not be parsed: 400 or 505.
    Malformed,
    /// The dialog or transaction does not exist: 481.
    NoDialog,
    /// A merged request, or a loop of our own INVITE: 482.
    Merged,
    /// The method is not allowed (405) or unknown (501).
    Method,
    /// A re-INVITE crossed one from the other side: 491.
    Glare,
    /// The request overlaps a pending INVITE: 500 with Retry-After.
    Overlapping,
    /// A call has too many pending requests or changes (500), or a user too many binding changes
    /// (503). Both carry Retry-After.
    TooManyRequests,
    /// The CSeq number is out of order: 500.
    OldCSeq,
    /// The node is overloaded: 503.
    Overload,
    /// The replicated state machine rejected the admission: 500.
    NotAdmitted,
    /// A REGISTER for a domain that we do not serve: 404.
    UnknownDomain,
    /// A call to a user that does not exist: 404.
    UnknownUser,
    /// A call to a user who is not registered: 480.
    Absent,
    /// A `sips:` URI was dialed, but no target uses TLS: 480.
    NotSecure,
    /// This node could not catch up with the log to check the user or password: 503.
    NotCurrent,
    /// The credentials belong to a different user: 403.
    OtherUser,
    /// An in-dialog request does not come from the peer of its leg: 403.
    UnexpectedSource,
    /// A REGISTER has the credentials of a trunk, and only users register: 403.
    NotAUser,
    /// The session interval is too small: 422.
    SessionTimer,
    /// The registration interval is too brief: 423.
    TooBrief,
    /// The device's push notification service is not supported.
    PushUnsupported,
    /// The binding limit of the address of record (403) or of the cluster (503) is reached.
    TooManyBindings,
    /// The event package is not supported, or not accepted from this sender: 489.
    BadEvent,
    /// A limit on subscriptions, or on other requests outside a call, is reached: 503.
    TooManySubscriptions,
    /// A limit is reached: 429 or 503.
    Limited,
    /// All trunks of the route are down, and the group is configured to reject: 503.
    TrunksDown,
    /// The caller may not reach another tenant's user in this way, or a REFER to a number is not
    /// permitted: 403.
    OutOfReach,
    /// The switch may not or cannot carry out a REFER: 403.
    Transfer,
    /// A barring matches, or another rule forbids the call: 403 or the barring's status.
    Barred,
    /// The caller may not present its caller ID: 403.
    CallerId,
    /// The tenant's sell deck has no rate for the called number: 403.
    Unpriced,
    /// Every trunk of the route costs more than the call sells for: 503.
    Unprofitable,
    /// The trunk's STIR/SHAKEN policy rejects the call: 428, 436, 437 or 438.
    NotVerified,
    /// The relay has no free ports: 503, or 488 within a call.
    NoMediaPorts,
    /// The call must be relayed, and the relay is overloaded: 503.
    MediaOverload,
    /// The call must be recorded, and the store, the quota or the relay does not allow that: 503.
    NotRecorded,
    /// The call must be relayed, and its SDP is malformed or violates the media settings: 488.
    BadMedia,
}

/// Why an input was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DropReason {
    /// This engine does not own the slot.
    NotOwner,
    /// The node has no lease, so another node may already own the slot.
    Suspended,
    /// A response matches no request of ours.
    StrayResponse,
    /// A tag or branch names a call, but is not one of that call's signed identifiers.
    Forged,
    /// A response came from a source that the request was not sent to.
    UnexpectedSource,
    /// A message exceeds the size limit for non-trunk sources.
    TooLong,
    /// An ACK matches no response of ours.
    StrayAck,
    /// A message is too malformed for a response.
    Unanswerable,
    /// A queue is full. The peer retransmits.
    QueueFull,
    /// Another node owns the call now, so its state machine was dropped.
    Deposed,
    /// The call is unknown or already finished.
    UnknownCall,
    /// An outcome matches no proposal in flight.
    StrayDecision,
    /// A retransmission arrived while the original is being committed.
    Absorbed,
    /// A call could not be recovered, because a stored message does not parse.
    BadRecord,
    /// A slot was gained in an epoch older than the current one.
    OldEpoch,
    /// The call already has the maximum number of surplus dialogs to hang up.
    TooManyForks,
    /// The replicated state could not be read.
    Unreadable,
    /// A contact of a 3xx cannot be routed.
    Redirection,
    /// The request waits for the read barrier or for an earlier ACK. The peer retransmits.
    Waiting,
    /// A DTMF digit cannot be sent by INFO, because the leg is busy or the digits come too fast.
    Digit,
}

/// The kind of message that a peer never confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unconfirmed {
    Bye,
    Cancel,
    /// A failure response to the caller, never acknowledged.
    Failure,
    /// A 2xx, or the final response to a re-INVITE, never acknowledged.
    Answer,
    /// A relayed request.
    Request,
}

impl RejectReason {
    /// Returns the reason for a call that a limit has rejected in apply.
    #[must_use]
    pub const fn of_limit(shortage: LimitReason) -> Self {
        match shortage {
            LimitReason::Suspended => Self::Suspended,
            LimitReason::Disabled => Self::TrunkDisabled,
            LimitReason::Balance => Self::NoBalance,
            LimitReason::MediaPorts => Self::NoMediaPorts,
            LimitReason::DailyLimit => Self::DailyLimit,
            LimitReason::Tokens
            | LimitReason::Ceiling
            | LimitReason::Calls
            | LimitReason::Queue => Self::Limited,
        }
    }

    /// Returns why a call or a registration that is rejected for this reason has ended.
    #[must_use]
    pub const fn end_reason(self) -> EndReason {
        match self {
            Self::NoRoute => EndReason::NoRoute,
            Self::UnknownSource => EndReason::UnknownSource,
            Self::TooManyCalls | Self::NoCapacity => EndReason::NoCapacity,
            Self::OverQuota => EndReason::OverQuota,
            Self::NoBalance => EndReason::BalanceExhausted,
            Self::Suspended => EndReason::Suspended,
            Self::TrunkDisabled => EndReason::TrunkDisabled,
            Self::DailyLimit => EndReason::DailyLimitReached,
            Self::TooManyHops => EndReason::TooManyHops,
            Self::Merged => EndReason::Merged,
            Self::Overload => EndReason::Overload,
            Self::NotAdmitted => EndReason::NotAdmitted,
            // INVITE is always allowed, and REGISTER is unless no domain is served.
            Self::Method | Self::UnknownDomain => EndReason::UnknownDomain,
            Self::UnknownUser => EndReason::UnknownUser,
            Self::Absent => EndReason::NotRegistered,
            Self::NotSecure => EndReason::NotSecure,
            Self::NotCurrent => EndReason::StaleState,
            Self::OtherUser => EndReason::OtherUser,
            Self::NotAUser => EndReason::NotAUser,
            Self::SessionTimer => EndReason::SessionTooShort,
            Self::TooManyBindings => EndReason::TooManyBindings,
            Self::Limited | Self::TooManyRequests | Self::TooManySubscriptions => {
                EndReason::LimitReached
            }
            Self::TrunksDown => EndReason::TrunksDown,
            Self::OutOfReach => EndReason::OutOfReach,
            Self::Transfer => EndReason::NotPermitted,
            Self::Barred => EndReason::Barred,
            Self::CallerId => EndReason::CallerIdNotAllowed,
            Self::Unpriced => EndReason::Unpriced,
            Self::Unprofitable => EndReason::Unprofitable,
            Self::NotVerified => EndReason::NotVerified,
            Self::NoMediaPorts => EndReason::NoMediaPorts,
            Self::MediaOverload => EndReason::MediaOverload,
            Self::NotRecorded => EndReason::NotRecorded,
            Self::BadMedia => EndReason::InvalidOffer,
            Self::TooLong
            | Self::BadExtension
            | Self::BadRequest
            | Self::Malformed
            | Self::NoDialog
            | Self::Glare
            | Self::Overlapping
            | Self::OldCSeq
            | Self::UnexpectedSource
            | Self::TooBrief
            | Self::PushUnsupported
            | Self::BadEvent => EndReason::InvalidRequest,
        }
    }

    /// Returns the cause of a call that is rejected for this reason. Its text is the label.
    #[must_use]
    pub fn cause(self, status: u16) -> Cause {
        Cause { reason: self.end_reason(), status, text: self.as_str().into() }
    }

    /// Returns whether the caller's call has failed. It has not if the INVITE was a second copy, or
    /// if the caller is expected to repeat it with another session interval (RFC 4028 section 7.3).
    pub(crate) const fn fails_the_call(self) -> bool {
        !matches!(self, Self::Merged | Self::SessionTimer)
    }

    /// Returns the metric label value.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoRoute => "no_route",
            Self::UnknownSource => "unknown_source",
            Self::TooManyCalls => "too_many_calls",
            Self::NoCapacity => "no_capacity",
            Self::OverQuota => "over_quota",
            Self::TooLong => "too_long",
            Self::TooManyHops => "too_many_hops",
            Self::BadExtension => "bad_extension",
            Self::BadRequest => "bad_request",
            Self::Malformed => "malformed",
            Self::NoDialog => "no_dialog",
            Self::Merged => "merged",
            Self::Method => "method",
            Self::Glare => "glare",
            Self::Overlapping => "overlapping",
            Self::TooManyRequests => "too_many_requests",
            Self::OldCSeq => "old_cseq",
            Self::Overload => "overload",
            Self::NotAdmitted => "not_admitted",
            Self::SessionTimer => "session_timer",
            Self::UnknownDomain => "unknown_domain",
            Self::UnknownUser => "unknown_user",
            Self::Absent => "not_registered",
            Self::NotSecure => "not_secure",
            Self::NotCurrent => "stale_state",
            Self::OtherUser => "other_user",
            Self::UnexpectedSource => "unexpected_source",
            Self::NotAUser => "not_a_user",
            Self::TooBrief => "too_brief",
            Self::PushUnsupported => "push_unsupported",
            Self::TooManyBindings => "too_many_bindings",
            Self::BadEvent => "bad_event",
            Self::TooManySubscriptions => "too_many_subscriptions",
            Self::Limited => "limited",
            Self::Suspended => "suspended",
            Self::TrunkDisabled => "trunk_disabled",
            Self::NoBalance => "no_balance",
            Self::DailyLimit => "daily_limit",
            Self::TrunksDown => "trunks_down",
            Self::OutOfReach => "out_of_reach",
            Self::Transfer => "transfer",
            Self::Barred => "barred",
            Self::CallerId => "caller_id_not_allowed",
            Self::Unpriced => "unpriced",
            Self::Unprofitable => "unprofitable",
            Self::NotVerified => "not_verified",
            Self::NoMediaPorts => "no_media_ports",
            Self::MediaOverload => "media_overload",
            Self::NotRecorded => "not_recorded",
            Self::BadMedia => "bad_media",
        }
    }
}

impl DropReason {
    /// Returns the metric label value.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotOwner => "not_owner",
            Self::Suspended => "no_lease",
            Self::StrayResponse => "stray_response",
            Self::Forged => "forged",
            Self::UnexpectedSource => "unexpected_source",
            Self::TooLong => "too_long",
            Self::StrayAck => "stray_ack",
            Self::Unanswerable => "unanswerable",
            Self::QueueFull => "queue_full",
            Self::Deposed => "deposed",
            Self::UnknownCall => "unknown_call",
            Self::StrayDecision => "stray_decision",
            Self::Absorbed => "absorbed",
            Self::BadRecord => "bad_record",
            Self::OldEpoch => "old_epoch",
            Self::TooManyForks => "too_many_forks",
            Self::Unreadable => "unreadable",
            Self::Redirection => "redirection",
            Self::Waiting => "waiting",
            Self::Digit => "digit",
        }
    }
}

impl Unconfirmed {
    /// Returns the metric label value.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Bye => "bye",
            Self::Cancel => "cancel",
            Self::Failure => "failure",
            Self::Answer => "answer",
            Self::Request => "request",
        }
    }
}

impl fmt::Display for RejectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for DropReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
