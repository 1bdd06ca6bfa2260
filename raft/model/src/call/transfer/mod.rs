//! Transfers and forwarding that the switch carries out for a party (RFC 5589, RFC 3261 section
//! 21.3).
//!
//! The new party is dialed within the call, but is *charged* to the party that asked for it: it
//! passes that party's limits, and gets a CDR of its own.

mod change;

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::limit::Demand;
use crate::{
    Admission, CallRecord, Controller, Dialog, Epoch, Fallback, LegId, LegRecord, LegState,
    LocalRequest, Millis, Name, Phase, RouteDecision, Side, Target,
};

/// The request of a party for which a [`crate::Dial`] is made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The leg on which the REFER or the 3xx arrived. Without either, it is the end that stays.
    pub leg: LegId,
    /// The REFER, or `None` for a 3xx, a script or an API request.
    pub refer: Option<Refer>,
    /// `None` if the new party is another call, which is billed already.
    pub charge: Option<Charge>,
}

impl Transfer {
    pub(crate) fn is(&self, kind: TransferKind) -> bool {
        self.charge.as_ref().is_some_and(|charge| charge.kind == kind)
    }
}

/// What must be remembered of a REFER (RFC 3515).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refer {
    /// Its CSeq number, which identifies the subscription.
    pub cseq: u32,
    /// Whether its sender wants NOTIFYs (RFC 4488).
    pub is_subscribed: bool,
}

/// How a call came to a new party.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TransferKind {
    /// By REFER, or by an API request.
    Transfer,
    /// By a 3xx, or by the number table.
    Forward,
    /// By a `Dial` of its script.
    Dial,
    /// By a 2xx that was not connected. Only a CDR has this kind, and no [`Charge`].
    Surplus,
    /// The call as its dialed number's owner receives it. Only a [`crate::SideCharge`] has this kind.
    Inbound,
    /// The call as its caller has dialed it, if it belongs to the tenant that forwards it. Only a
    /// [`crate::SideCharge`] has this kind.
    Caller,
    /// The call as the tenant to which a carrier delivers it owns it. Only a [`crate::SideCharge`] has this
    /// kind, and that has no price and no CDR. Format 2.
    Received,
    /// In place of a callee that has died. The party is a further leg of the call: it has a cost, but no
    /// price, and counts toward no further limit of the caller. Format 2.
    Rescue,
}

impl TransferKind {
    /// Returns the name used in the API and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Transfer => "transfer",
            Self::Forward => "forward",
            Self::Dial => "dial",
            Self::Surplus => "surplus",
            Self::Inbound | Self::Received => "inbound",
            Self::Caller => "caller",
            Self::Rescue => "rescue",
        }
    }

    /// Returns whether a CDR of this kind describes one more leg of a call that has its own CDR.
    #[must_use]
    pub const fn is_further_leg(self) -> bool {
        matches!(self, Self::Surplus | Self::Rescue)
    }
}

/// Who pays for a new party, in the terms of a call that the payer had placed itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Charge {
    /// How the payer asked for the party.
    pub kind: TransferKind,
    /// The payer's tenant.
    pub tenant: Name,
    /// The payer's trunk.
    pub trunk: Name,
    /// The payer's address.
    pub source: SocketAddr,
    /// The Call-ID of the payer's leg.
    pub call_id: String,
    /// The payer's URI.
    pub from: String,
    /// The URI of the new party.
    pub to: String,
    /// Further attributes that limits match on.
    pub demand: Demand,
    /// The routing decision, for the CDR.
    pub decision: Option<RouteDecision>,
    /// The maximum duration from the answer, or `None` for no limit.
    pub max_duration: Option<Duration>,
    /// The ID of the API's order, if that has asked for the party.
    pub order: Option<u64>,
    /// Set if the number table has asked for the party.
    pub fallback: Option<Fallback>,
    /// Whether an application has named the party, and all its targets are users or trunks of the tenant.
    pub is_at_tenant: bool,
}

/// A party that was dialed at another party's expense.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChargedParty {
    /// Who pays.
    pub charge: Charge,
    /// The indexes of its targets that have been tried.
    pub tried: Range<u16>,
    /// The indexes of its retries in a round that it shares with other parties.
    pub retries: Vec<u16>,
    /// The untried targets to which it fails over in such a round, one at a time. At most
    /// [`crate::MAX_SPARE_TARGETS`].
    pub spare: Vec<Target>,
    /// Set for the party of a `Dial`.
    pub child: Option<Box<crate::ChildCall>>,
    /// The time at which dialing was proposed.
    pub started_at: Millis,
    /// The epoch of the slot at that time.
    pub epoch: Epoch,
    /// The target that answered, and the time at which its answer was proposed.
    pub answer: Option<(u16, Millis)>,
    /// Whether it is being dialed or is in the call. The change that clears this writes its CDR.
    pub is_active: bool,
}

/// The latest REFER that the switch has accepted, and its subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Referral {
    /// The transferor's leg.
    pub leg: LegId,
    /// The REFER as it was accepted.
    pub refer: Refer,
    /// The final status of the transfer.
    pub outcome: Option<u16>,
    /// Our NOTIFY, until it has a final response.
    pub notice: Option<Notice>,
    /// The status in the last NOTIFY that the transferor has accepted, or 0.
    pub notified: u16,
    /// Whether further NOTIFYs are due.
    pub is_open: bool,
}

/// A NOTIFY with the progress of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The leg and the CSeq number.
    pub request: LocalRequest,
    /// The status in its body. A final one ends the subscription.
    pub status: u16,
}

/// A dialog from another call of the cluster, which is to replace one end of this call. This is how
/// an attended transfer reaches a peer that does not support Replaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The end that it replaces.
    pub side: Side,
    /// The target that stands for the other call.
    pub target: Target,
    /// The dialog, in which this call is the UAS.
    pub dialog: Dialog,
    /// The SDP offer.
    pub offer: Bytes,
    /// The time at which the link is given up if it is not yet connected.
    pub answer_by: Millis,
}

/// The end of the time that a call's own CDR is rated for, because an API order or a script has
/// removed the callee and kept the call. Each party that follows has its own CDR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Dismissal {
    /// The callee was connected for this many milliseconds, or 0 if it never answered.
    After(u64),
    /// This leg answered after it had been canceled, and was hung up at this time.
    AnsweredLate(LegId, Millis),
}

impl Dismissal {
    /// Returns the time that is rated, in milliseconds.
    #[must_use]
    pub const fn rated_ms(self) -> u64 {
        match self {
            Self::After(ms) => ms,
            Self::AnsweredLate(..) => 1,
        }
    }
}

/// The state of a call that has been transferred or forwarded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfers {
    /// The callee that the caller reached, once another party has taken its place.
    pub first_callee: Option<LegId>,
    /// The latest REFER.
    pub referral: Option<Referral>,
    /// In the order of dialing. Each has a target, so there are at most
    /// [`crate::limits::MAX_TARGETS`].
    pub charged: Vec<ChargedParty>,
    /// The legs of accepted [`Link`]s.
    pub links: Vec<LegId>,
    /// Set once the call's own CDR is no longer rated by the call's duration.
    pub dismissal: Option<Dismissal>,
    /// When the callee of the call's own CDR left the call. Its carrier charges until then.
    pub callee_left_at: Option<Millis>,
}

impl ChargedParty {
    /// Returns whether it was dialed in place of a callee that had died.
    #[must_use]
    pub fn is_rescue(&self) -> bool {
        self.charge.kind == TransferKind::Rescue
    }

    /// Returns the target that answered, or else the last one that was tried.
    #[must_use]
    pub fn leg(&self) -> LegId {
        let last = self.retries.iter().copied().fold(self.tried.end.saturating_sub(1), u16::max);
        LegId::Outbound(self.answer.map_or(last, |(target, _)| target))
    }

    /// Returns the spare targets that are left once a target has been tried.
    #[must_use]
    pub fn spare_after(&self, tried: &Target) -> &[Target] {
        let is_tried = |spare: &Target| {
            (&spare.trunk, &spare.uri, spare.flow) == (&tried.trunk, &tried.uri, tried.flow)
        };
        let first = self.spare.iter().rposition(is_tried).map_or(0, |at| at + 1);
        self.spare.get(first..).unwrap_or_default()
    }

    /// Returns whether a leg is one of this party's.
    #[must_use]
    pub fn has(&self, leg: LegId) -> bool {
        matches!(leg, LegId::Outbound(attempt) if self.tried.contains(&attempt) || self.retries.contains(&attempt))
    }
}

impl Admission {
    /// Returns whether a tenant may order an end to be replaced. The caller pays for as long as the
    /// call lasts, so no other tenant may continue the call without it.
    #[must_use]
    pub fn may_order_transfer(&self, tenant: &Name, side: Side) -> bool {
        side == Side::Callee || *tenant == self.tenant
    }
}

impl CallRecord {
    /// Returns the parties that were dialed at the expense of a party other than the caller.
    #[must_use]
    pub fn charged(&self) -> &[ChargedParty] {
        self.transfers.as_deref().map_or(&[], |transfers| &transfers.charged)
    }

    /// Returns the charged party to which a leg belongs.
    #[must_use]
    pub fn charged_party(&self, leg: LegId) -> Option<&ChargedParty> {
        self.charged().iter().find(|party| party.has(leg))
    }

    /// Like [`Self::charged_party`], unless the party only continues the call after a rescue.
    #[must_use]
    pub fn paying_party(&self, leg: LegId) -> Option<&ChargedParty> {
        self.charged_party(leg).filter(|party| !party.is_rescue())
    }

    /// Returns how many parties have answered to rescue the call.
    #[must_use]
    pub fn rescues(&self) -> usize {
        self.charged().iter().filter(|party| party.is_rescue() && party.answer.is_some()).count()
    }

    /// Returns the party that was dialed last, if that was to rescue the call.
    #[must_use]
    pub fn last_rescue(&self) -> Option<&ChargedParty> {
        self.charged().last().filter(|party| party.is_rescue())
    }

    /// Returns the leg of a dead callee while another party is being dialed in its place.
    #[must_use]
    pub fn rescued_leg(&self) -> Option<LegId> {
        let is_rescuing =
            self.is_dialing() && self.last_rescue().is_some_and(|party| party.is_active);
        self.end_leg(Side::Callee).filter(|_| is_rescuing)
    }

    /// Returns the callee for which the caller is billed. A call that was handed to an application
    /// has none, because each of its parties has its own CDR.
    #[must_use]
    pub fn billed_callee(&self) -> Option<LegId> {
        let first = self.transfers.as_ref().and_then(|transfers| transfers.first_callee);
        first.or(self.end_leg(Side::Callee)).filter(|leg| self.charged_party(*leg).is_none())
    }

    /// Returns how the callee was removed, if an API order or a script has done that.
    #[must_use]
    pub fn dismissal(&self) -> Option<Dismissal> {
        self.transfers.as_ref()?.dismissal
    }

    /// Returns the latest REFER that the switch has accepted.
    #[must_use]
    pub fn referral(&self) -> Option<&Referral> {
        self.transfers.as_ref()?.referral.as_ref()
    }

    /// Returns whether a leg's peer has yet to receive the outcome of its REFER. Its BYE waits for
    /// that, because phones report a transfer as failed otherwise.
    #[must_use]
    pub fn is_notifying(&self, leg: LegId) -> bool {
        self.phase != Phase::Finished
            && self.referral().is_some_and(|referral| referral.leg == leg && referral.is_open)
    }

    /// Returns whether a leg is an accepted [`Link`]. It has a target, but we sent it no INVITE.
    #[must_use]
    pub fn is_accepted_link(&self, leg: LegId) -> bool {
        self.transfers.as_ref().is_some_and(|transfers| transfers.links.contains(&leg))
    }

    /// Returns whether an end can be replaced now.
    #[must_use]
    pub fn may_replace(&self) -> bool {
        self.phase == Phase::Confirmed && !self.is_dialing() && self.vacant_end().is_none()
    }

    /// Returns whether a BYE on a leg is recorded without ending the call: its peer is being replaced,
    /// or has been and is still being notified. A callee that was taken for dead ends the call, though.
    #[must_use]
    pub fn may_leave(&self, id: LegId) -> bool {
        match (self.leg(id).map(|leg| leg.state), &self.controller) {
            (Some(LegState::Connected), Controller::Join(side)) => {
                self.phase == Phase::Confirmed
                    && self.end_leg(*side) == Some(id)
                    && self.rescued_leg().is_none()
            }
            (Some(LegState::Releasing), _) => self.is_notifying(id),
            _ => false,
        }
    }

    /// Returns the end that has no peer: that has hung up while it was being replaced, or the script
    /// has yet to connect one.
    #[must_use]
    pub fn vacant_end(&self) -> Option<Side> {
        let is_vacant = |side: &Side| {
            let leg = self.end_leg(*side).and_then(|id| self.leg(id));
            leg.is_none_or(LegRecord::is_leaving)
        };
        let is_established = matches!(self.phase, Phase::Answered | Phase::Confirmed);
        Side::BOTH.into_iter().find(is_vacant).filter(|_| is_established)
    }

    /// Returns whether [`crate::CallChange::Released`] would change a leg. A closed one stays until
    /// the call ends, because its peer may still retransmit its BYE.
    #[must_use]
    pub fn is_releasable(&self, leg: &LegRecord) -> bool {
        leg.is_leaving() && leg.state != LegState::Closed && !self.is_notifying(leg.id)
    }

    /// Returns whether a leg stays after it has left the call. A transferor may retransmit its
    /// REFER and its BYE.
    pub(crate) fn is_kept(&self, leg: LegId) -> bool {
        self.side_of(leg).is_some() || self.referral().is_some_and(|referral| referral.leg == leg)
    }
}
