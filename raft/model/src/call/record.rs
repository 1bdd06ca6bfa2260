//! The record of a call, from its admission until its tombstone expires.
//!
//! The record does not store outgoing messages. Every message that may have to be retransmitted,
//! including its branch, tags, Call-ID and CSeq, is a pure function of the record (see
//! `node/core/leg`).

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::hash::{fnv1a, fnv1a_extend};
use crate::limit::{Demand, LimitPermit};
use crate::negotiation::Fork;
use crate::{
    AddedFields, BranchFailure, CallId, CallIdentifiers, CallKey, CallTerms, Cause, CdrId, Dialog,
    Epoch, Flow, HangupBy, LegId, LegRecord, LegState, Listener, Millis, Name, Relocation, Side,
    Step, Transfers, TrunkAttempts, UtcOffset,
};

/// Everything that a successor needs to continue a call.
///
/// This file has the lookups of its legs and ends. The queries about one concern are with that
/// concern's types, in `dialing`, `transfer`, `script`, `orders`, `rating`, `late`, `interim` and
/// `balance`. [`Self::change`] applies a committed change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallRecord {
    /// The ID of the call.
    pub call: CallId,
    /// The last committed step.
    pub step: Step,
    /// The epoch of the slot when that step was committed.
    pub epoch: Epoch,
    /// The epoch of the slot when the call was admitted.
    pub admit_epoch: Epoch,
    /// The state of the call.
    pub phase: Phase,
    /// The data fixed at admission.
    pub admission: Admission,
    /// The legs, in the order in which they were added.
    #[serde(with = "crate::call::leg::mirrored")]
    pub legs: Vec<LegRecord>,
    /// What the call does with its legs.
    pub controller: Controller,
    /// The legs of the caller and the callee, between which messages are relayed. Until the call is
    /// answered, the end that is being dialed is the target at `attempt`.
    pub ends: [Option<LegId>; 2],
    /// The INVITE that is being set up: the caller's as received, or the one that the switch
    /// composed to dial a party. It is emptied when it is no longer needed.
    pub invite: Bytes,
    /// The targets of all parties that were dialed, each party's in order of preference.
    #[serde(with = "crate::call::dialing::added_fields::shared")]
    pub targets: Vec<Target>,
    /// The index of the first target of the current round, or of the target that answered.
    pub attempt: u16,
    /// The timing and outcome of each INVITE sent to a target so far.
    pub attempts: TrunkAttempts,
    /// The time at which dialing is canceled.
    pub answer_by: Millis,
    /// Set while dialing is being canceled.
    pub cancel: Option<CancelCause>,
    /// The best failure of the party that is being dialed, across all rounds.
    pub best: Option<Box<BranchFailure>>,
    /// Set once the callee has answered.
    pub answer: Option<Box<AnswerState>>,
    /// Set once the call has ended. The record is then a tombstone.
    pub end: Option<Box<EndState>>,
    /// The [`crate::Admit::copy_id`] of the latest copies of the INVITE that were rejected while the call
    /// was unanswered. At most [`crate::limits::MAX_MERGED`].
    pub merged: Vec<u64>,
    /// Set once the switch has transferred or forwarded the call.
    pub transfers: Option<Box<Transfers>>,
    /// Set once a target has answered without being connected, or may still do so at a tenant's expense.
    pub late: Option<Box<crate::LateAnswers>>,
    /// Set while a tenant with spend limits pays for the call, or for an unsettled target.
    pub funds: Option<Box<crate::call::funds::Funds>>,
    /// Set if the call's media is relayed. A tombstone keeps it to repeat its SDP, but its ports are
    /// free.
    pub media: Option<Arc<crate::media::CallMedia>>,
    /// Set if an application or an API request decides what the call does.
    pub program: Option<Box<crate::program::Program>>,
    /// Set once the API has given the call an order.
    pub orders: Option<Box<crate::Orders>>,
    /// Set once a recording has been sent to a SIPREC recorder.
    pub siprec: Option<Box<crate::Siprec>>,
    /// Set once the call has a recording, or awaits one.
    pub recordings: Option<Box<crate::CallRecordings>>,
}

impl CallRecord {
    /// Returns when the tombstone expires, or `None` if the call is active.
    #[must_use]
    pub fn expires_at(&self) -> Option<Millis> {
        self.end.as_ref().map(|end| end.at.plus_ms(crate::limits::TOMBSTONE_MS))
    }

    /// Returns a leg, unless it has been removed or was never added.
    #[must_use]
    pub fn leg(&self, id: LegId) -> Option<&LegRecord> {
        if id.is_recorder() {
            return self.recorder_session(id).map(|session| &session.leg);
        }
        self.legs.iter().find(|leg| leg.id == id)
    }

    pub(crate) fn leg_mut(&mut self, id: LegId) -> Option<&mut LegRecord> {
        self.legs.iter_mut().find(|leg| leg.id == id)
    }

    pub(crate) fn update_leg(&mut self, id: LegId, update: impl FnOnce(&mut LegRecord)) {
        if let Some(leg) = self.leg_mut(id) {
            update(leg);
        }
    }

    /// Returns the confirmed dialog of a leg.
    #[must_use]
    pub fn dialog(&self, id: LegId) -> Option<&Dialog> {
        self.leg(id)?.dialog.as_deref()
    }

    /// Returns how far a leg has been moved.
    #[must_use]
    pub fn relocation_of(&self, id: LegId) -> Relocation {
        self.leg(id).map(|leg| leg.relocation).unwrap_or_default()
    }

    /// Returns the worse relocation state of the call's two ends.
    #[must_use]
    pub fn relocation(&self) -> Relocation {
        let ends = self.ends.into_iter().flatten();
        ends.map(|leg| self.relocation_of(leg)).max().unwrap_or_default()
    }

    /// Returns the leg at one end of the call.
    #[must_use]
    pub const fn end_leg(&self, side: Side) -> Option<LegId> {
        *side.of(&self.ends)
    }

    /// Returns the leg at one end, if it is connected.
    #[must_use]
    pub fn connected_end(&self, side: Side) -> Option<&LegRecord> {
        self.leg(self.end_leg(side)?).filter(|leg| leg.state == LegState::Connected)
    }

    /// Returns the caller's and the callee's leg, if both are connected.
    #[must_use]
    pub fn connected_ends(&self) -> Option<[&LegRecord; 2]> {
        Some([self.connected_end(Side::Caller)?, self.connected_end(Side::Callee)?])
    }

    /// Returns the end of the call that a leg is, if any.
    #[must_use]
    pub fn side_of(&self, id: LegId) -> Option<Side> {
        Side::BOTH.into_iter().find(|side| self.end_leg(*side) == Some(id))
    }

    /// Returns the leg to which the messages of `id` are relayed.
    #[must_use]
    pub fn opposite(&self, id: LegId) -> Option<LegId> {
        self.end_leg(self.side_of(id)?.other())
    }

    /// Returns the target of an outbound leg.
    #[must_use]
    pub fn target(&self, id: LegId) -> Option<&Target> {
        match id {
            LegId::Inbound => None,
            LegId::Outbound(_) if id.is_recorder() => {
                self.recorder_session(id).map(|session| &session.target)
            }
            LegId::Outbound(index) => self.targets.get(usize::from(index)),
        }
    }

    /// Returns the trunk of a leg.
    #[must_use]
    pub fn trunk_of(&self, id: LegId) -> Option<&Name> {
        match id {
            LegId::Inbound => Some(&self.admission.trunk),
            LegId::Outbound(_) => self.target(id).map(|target| &target.trunk),
        }
    }

    /// Returns the registered user at a leg.
    #[must_use]
    pub fn user_of(&self, id: LegId) -> Option<crate::Aor> {
        match id {
            LegId::Inbound
                if self.admission.trunk.as_str() == Target::USERS && !self.is_placed() =>
            {
                crate::Aor::in_uri(&self.caller_uri())
            }
            LegId::Inbound | LegId::Outbound(_) => self.target(id)?.user.clone(),
        }
    }

    /// Returns the legs on which the call is sent to a customer, each with the name of its trunk or
    /// the address of record of its user.
    pub fn deliveries(&self) -> impl Iterator<Item = (&LegRecord, &str)> {
        let trunks = self.terms().map_or(&[][..], |terms| terms.trunks.as_slice());
        self.legs.iter().filter_map(move |leg| {
            let target = self.target(leg.id)?;
            let party = target.user.as_ref().map_or(target.trunk.as_str(), crate::Aor::as_str);
            let is_carrier =
                trunks.iter().any(|trunk| trunk.is_carrier && trunk.name == target.trunk);
            (!is_carrier).then_some((leg, party))
        })
    }

    /// Returns the trunk at one end, or `None` if no target has been tried for it.
    #[must_use]
    pub fn trunk(&self, side: Side) -> Option<&Name> {
        self.trunk_of(self.end_leg(side)?)
    }

    /// Returns the Call-ID of the leg at one end.
    #[must_use]
    pub fn call_id(&self, side: Side) -> String {
        match (self.end_leg(side).and_then(|id| self.target(id)), side) {
            (Some(target), _) => self.identifiers().call_id(target.party),
            (None, Side::Caller) => self.admission.call_id.clone(),
            (None, Side::Callee) => self.identifiers().call_id(Target::CALLEE),
        }
    }

    /// Panics in tests if the legs contradict the state of the call.
    pub fn assert_consistent(&self) {
        let count = |state| self.legs.iter().filter(|leg| leg.state == state).count();
        let is_unique =
            |leg: &LegRecord| self.legs.iter().filter(|other| other.id == leg.id).count() == 1;
        debug_assert!(self.legs.iter().all(is_unique), "{self:?}");
        debug_assert!(self.pending().all(|target| self.round().contains(&target)), "{self:?}");
        debug_assert!(count(LegState::Joining) <= usize::from(self.is_dialing()), "{self:?}");
        debug_assert!(self.is_dialing() || self.pending().next().is_none(), "{self:?}");
        debug_assert_eq!(self.end.is_some(), self.phase == Phase::Finished);
        let connected = match self.phase {
            Phase::Inviting => 0..=0,
            Phase::Answered | Phase::Confirmed if self.vacant_end().is_some() => 1..=1,
            Phase::Answered | Phase::Confirmed => 2..=2,
            Phase::Finished => 0..=0,
        };
        debug_assert!(connected.contains(&count(LegState::Connected)), "{self:?}");
        for leg in self.legs.iter().filter(|leg| leg.state == LegState::Connected) {
            debug_assert!(leg.dialog.is_some() && self.side_of(leg.id).is_some(), "{self:?}");
        }
    }

    /// Returns the settings that the configuration determined for the call.
    #[must_use]
    pub fn terms(&self) -> Option<&CallTerms> {
        self.admission.terms.as_deref()
    }

    /// Returns the URI that identifies the caller: From, unless a user has put a number there.
    #[must_use]
    pub fn caller_uri(&self) -> Cow<'_, str> {
        let user = self.terms().and_then(|terms| terms.calling_user.as_ref());
        user.map_or(Cow::Borrowed(&self.admission.from), |aor| format!("sip:{aor}").into())
    }

    /// Returns our tag in the caller's dialog that corresponds to a target's response with this To tag.
    ///
    /// Each responding UAS gets its own dialog, even behind the same target, because within one dialog
    /// the caller would keep the first SDP answer (RFC 3261 section 13.2.1).
    #[must_use]
    pub fn caller_tag(&self, attempt: u16, callee_tag: &str) -> String {
        let hash = fnv1a_extend(fnv1a(&attempt.to_be_bytes()), callee_tag.as_bytes());
        // 32 bits are enough to distinguish the few callees of one call.
        self.identifiers().dialog_tag(hash >> 32)
    }

    /// Identifies the early dialogs that a target's response with this To tag creates.
    #[must_use]
    pub fn fork(&self, attempt: u16, callee_tag: &str) -> Fork {
        Fork { attempt, tag: fnv1a(self.caller_tag(attempt, callee_tag).as_bytes()) }
    }

    /// Returns the generator of the call's tags, branches and Call-ID.
    #[must_use]
    pub const fn identifiers(&self) -> CallIdentifiers {
        CallIdentifiers { call: self.call, signing_key: self.admission.signing_key }
    }
}

/// The logic that decides what an event on one leg means for the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Controller {
    /// Relays between the two ends. Until the call is answered, it dials the callee on behalf of
    /// the inbound leg.
    Bridge,
    /// Dials a party for this end, and connects it to the other end with a re-INVITE (RFC 3725). The
    /// callee of an API call is connected at its 2xx, because it has no other end yet.
    Join(Side),
}

/// The state of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// The call is admitted, and the callee has not answered.
    Inviting,
    /// The callee has answered, and the caller's ACK has not arrived yet.
    Answered,
    /// The caller's ACK has arrived.
    Confirmed,
    /// The call has ended and has its CDR. The record is kept for [`crate::limits::TOMBSTONE_MS`]
    /// to answer retransmissions.
    Finished,
}

impl Phase {
    /// Returns the words that follow "the call is" in a message.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Inviting => "not answered yet",
            Self::Answered => "waiting for its ACK",
            Self::Confirmed => "established",
            Self::Finished => "over",
        }
    }
}

/// The data of a call that is fixed at admission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// The time at which the admission was proposed.
    pub at: Millis,
    /// Converts the call's times to UTC. It is fixed, so that they stay consistent with each other
    /// if the system clocks are corrected during the call.
    pub utc_offset: UtcOffset,
    /// The tenant that the call belongs to.
    pub tenant: Name,
    /// The inbound trunk.
    pub trunk: Name,
    /// The caller's URI (From).
    pub from: String,
    /// The called URI (Request-URI).
    pub to: String,
    /// The From value for targets that do not have their own, without a tag.
    pub caller_id: String,
    /// What the INVITE said about the caller besides From.
    pub presentation: Presentation,
    /// The caller's Call-ID. Together with `from_tag` and `cseq` it distinguishes a late
    /// retransmission of the INVITE from a new call, even after the INVITE has been discarded.
    pub call_id: String,
    /// The caller's From tag.
    pub from_tag: String,
    /// The CSeq number of the INVITE.
    pub cseq: u32,
    /// The branch of the INVITE's top Via.
    pub branch: String,
    /// The flow on which the INVITE arrived, and on which responses to it are sent.
    pub flow: Flow,
    /// Further attributes that limits match on, including concurrent call limits.
    pub demand: Demand,
    /// The conditions under which the limits admitted the call.
    pub permit: LimitPermit,
    /// The session timer mode.
    pub timer: SessionTimer,
    /// The listeners at the receiving address that peers know by another address or name. They are
    /// stored with the call so that every owner builds identical messages, even after a
    /// configuration change.
    pub advertised: Vec<Listener>,
    /// The key that signs the call identifiers of this call.
    pub signing_key: CallKey,
    /// The 3xx response that led to this call, with the contacts that remain to be tried.
    pub redirect: Option<Bytes>,
    /// What the configuration decided for the call. `None` if it was routed by a configuration
    /// that has neither a version nor rules.
    pub terms: Option<Arc<CallTerms>>,
}

impl Admission {
    /// Returns the caller's tenant. It is not the one that pays if another tenant has forwarded the call.
    #[must_use]
    pub fn calling_tenant(&self) -> &Name {
        self.demand.foreign_caller.as_ref().map_or(&self.tenant, |caller| &caller.tenant)
    }

    /// Returns the calling number that is presented, after the inbound rules.
    #[must_use]
    pub fn presented_caller(&self) -> &str {
        self.presentation.caller(&self.demand)
    }

    /// Returns what all copies of the INVITE have in common: the authenticated sender, and the
    /// Call-ID, From tag and CSeq number (RFC 3261 section 8.2.2.2). The From URI as received
    /// identifies the sender if that is a user.
    #[must_use]
    pub fn request(&self) -> ([&str; 5], u32) {
        let received = self.terms.as_ref().and_then(|terms| terms.decision.received_from.as_ref());
        let from = received.unwrap_or(&self.from);
        (
            [self.tenant.as_str(), self.trunk.as_str(), from, &self.call_id, &self.from_tag],
            self.cseq,
        )
    }

    /// Returns a hash of [`Self::request`], for which a peer cannot choose many collisions.
    #[must_use]
    pub fn request_hash(&self) -> u64 {
        let (texts, cseq) = self.request();
        let mut hasher = Sha256::new();
        for text in texts {
            hasher.update(text.as_bytes());
            hasher.update([0xff]);
        }
        hasher.update(cseq.to_be_bytes());
        hasher.finalize().iter().take(8).fold(0, |hash, byte| (hash << 8) | u64::from(*byte))
    }
}

/// What is needed of the caller's INVITE after it has been discarded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presentation {
    /// Whether the caller has requested privacy (RFC 3323).
    pub is_withheld: bool,
    /// The URI of the party that last forwarded the call, from Diversion or History-Info.
    pub diverted_by: Option<Box<str>>,
    /// The calling number that is presented, if a customer has forwarded the call by an INVITE of its
    /// own. [`Demand::caller`] is then the forwarding number.
    pub forwarded_caller: Option<Box<str>>,
}

impl Presentation {
    /// Returns the calling number that is presented for a call with this demand.
    #[must_use]
    pub fn caller<'a>(&'a self, demand: &'a Demand) -> &'a str {
        self.forwarded_caller.as_deref().unwrap_or(demand.caller.as_str())
    }
}

/// How the switch handles session timers (RFC 4028).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SessionTimer {
    /// The peers negotiate the timer end to end.
    #[default]
    Pass,
    /// Session timers are disabled.
    Off,
    /// The switch requests a timer, and acts on behalf of a peer that does not support timers.
    Insert,
}

/// A destination to which the call's INVITE may be sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The trunk that the address belongs to.
    pub trunk: Name,
    /// The flow on which the INVITE is sent.
    pub flow: Flow,
    /// The Request-URI.
    pub uri: String,
    /// Whether the target is tried in parallel with the previous one, instead of after it has
    /// failed.
    pub parallel: bool,
    /// Whether the target is a redirect server that looks up ported numbers (RFC 4694). The targets
    /// after it are tried only if it fails.
    pub is_lookup: bool,
    /// Whether the peer has rejected our first SDP offer, or the lack of one, and now gets another.
    pub is_reoffered: bool,
    /// Equal for the targets that are flows of one registered device (RFC 5626 section 7). `None` if
    /// the target has no instance ID.
    pub device: Option<u8>,
    /// The registered user whose device this is.
    pub user: Option<crate::Aor>,
    /// The Route values in order, each a name-addr. For a registered contact this is its Path.
    pub routes: Vec<String>,
    /// Header fields added to the INVITE.
    pub fields: AddedFields,
    /// Header fields of the caller's INVITE that are not relayed: a name, or a prefix ending in `*`.
    pub removed_fields: Vec<String>,
    /// The position of our own signature among the Identity headers in `fields`. No other may be
    /// renewed, whatever certificate it names.
    pub signature: Option<u8>,
    /// The value of From, without a tag, if header manipulation replaces it.
    pub from: Option<String>,
    /// The value of To, if header manipulation replaces it.
    pub to: Option<String>,
    /// The number of redirects that led to this target (RFC 3261 section 8.1.3.4).
    pub redirects: u8,
    /// Set until a push notification has woken the target. It is sent no INVITE before that.
    pub asleep: Option<Box<crate::SleepingDevice>>,
    /// Numbers the party that the target belongs to. All targets of a party share a Call-ID and our
    /// tag.
    pub party: u8,
    /// The rate that the carrier charges, if the trunk has a rate deck.
    pub cost: Option<Arc<crate::Rate>>,
}

impl Target {
    /// The trunk name that stands for all registered users.
    pub const USERS: &str = holdline_types::USERS;

    /// The party number of a call's first callee.
    pub const CALLEE: u8 = 1;

    /// Takes the place of a target's index if the switch itself responds to the caller. No target and no
    /// leg has it.
    pub const SWITCH: u16 = u16::MAX;

    /// Returns a target that is tried on its own, with no Route values and no header changes.
    #[must_use]
    pub fn new(trunk: Name, flow: Flow, uri: String) -> Self {
        Self {
            trunk,
            flow,
            uri,
            parallel: false,
            is_lookup: false,
            is_reoffered: false,
            routes: Vec::new(),
            fields: AddedFields::default(),
            removed_fields: Vec::new(),
            signature: None,
            device: None,
            user: None,
            from: None,
            to: None,
            redirects: 0,
            asleep: None,
            party: Self::CALLEE,
            cost: None,
        }
    }

    /// Returns the number of header fields that are added, removed or replaced for this target.
    #[must_use]
    pub fn edited_fields(&self) -> usize {
        self.edits().count()
    }

    /// Returns the total size of those edits, in bytes.
    #[must_use]
    pub fn edited_bytes(&self) -> usize {
        self.edits().map(String::len).sum()
    }

    fn edits(&self) -> impl Iterator<Item = &String> {
        self.fields.iter().chain(&self.removed_fields).chain(&self.from).chain(&self.to)
    }
}

/// The reason why an unanswered call is canceled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CancelCause {
    /// The caller sent CANCEL.
    Caller,
    /// The call was not answered in time.
    NoAnswer,
    /// An administrator hung up the call.
    Admin,
    /// The caller sent the INVITE again to another address, and the first is no longer served.
    Replaced,
    /// The call's local address is lost, and the call cannot continue from another.
    AddressLost,
    /// The call was redirected to another script, which dials its own parties.
    Redirected,
}

impl CancelCause {
    /// Returns whether a programmed call loses only the party that it is dialing.
    #[must_use]
    pub const fn concerns_party(self) -> bool {
        matches!(self, Self::NoAnswer | Self::Redirected)
    }
}

/// The state of an answered call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnswerState {
    /// The time at which the answer was proposed. Billing starts here.
    pub at: Millis,
    /// The time of the answer, or the end of the last outage that the call is known to have
    /// survived.
    pub verified_at: Millis,
    /// The time of the latest interim record, or of the answer.
    pub interim_at: Millis,
    /// The callee's 2xx as received. It is emptied when the caller's ACK arrives.
    pub response: Bytes,
    /// The time at which the switch ends the call, or `None` if there is no maximum duration.
    pub end_by: Option<Millis>,
    /// The time at which the session expires unless it is refreshed (RFC 4028).
    pub session_by: Option<Millis>,
}

impl AnswerState {
    /// Returns the state of a call that was answered at `at`, without a stored 2xx or any deadline.
    pub(crate) const fn new(at: Millis) -> Self {
        Self {
            at,
            verified_at: at,
            interim_at: at,
            response: Bytes::new(),
            end_by: None,
            session_by: None,
        }
    }
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndState {
    /// The time at which the call ended.
    pub at: Millis,
    /// The party that ended the call.
    pub by: HangupBy,
    pub cause: Cause,
    /// For an unanswered call, the callee's final response as received. Empty if the switch
    /// generated the response.
    pub response: Bytes,
    /// Whether the call ended because the caller never acknowledged the 2xx.
    pub ack_timed_out: bool,
    /// The ID of the call's CDR.
    pub cdr: CdrId,
}
