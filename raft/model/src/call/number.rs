//! What a call to a tenant's number needs beyond its targets: where it is forwarded if those are
//! unavailable, and who pays for it besides the call's own tenant (ADR 24).
//!
//! Both are fixed at admission, so a successor and a changed table agree on them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::number::PhoneNumber;
use crate::{
    CallRecord, CallTerms, Controller, Currency, Name, Phase, Pricing, Rate, RouteDecision,
    TransferKind,
};

/// The terms of a call that follow from the number that it has dialed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberTerms {
    /// Dialed in order, each if everything before it is unavailable. There are fewer than
    /// [`crate::number::MAX_NUMBER_TARGETS`].
    pub forwards: Vec<NumberForward>,
    /// Whether the call's own targets are a forward already, for which its tenant pays only if they
    /// answer.
    pub is_forwarded: bool,
    /// At most [`SideCharge::MAX`].
    pub charges: Vec<SideCharge>,
}

/// A number to which the number table forwards a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberForward {
    /// The forwarding number.
    pub number: PhoneNumber,
    /// Its owner, who pays.
    pub tenant: Name,
    pub to: PhoneNumber,
}

/// Marks a party as one of [`NumberTerms::forwards`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fallback {
    /// Its position there.
    pub index: usize,
    /// Whether the target before it may still ring, and so needs a CANCEL.
    pub cancels: bool,
}

/// A further payer for the whole time of a call. It has a reservation and a CDR of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SideCharge {
    /// [`TransferKind::Inbound`], and then [`TransferKind::Caller`] or [`TransferKind::Received`].
    pub kind: TransferKind,
    pub tenant: Name,
    /// The number that the caller has dialed.
    pub number: String,
    pub pricing: Pricing,
    /// The currency in which the tenant is billed, if it has one.
    pub currency: Option<Currency>,
    /// The rate that the carrier charges for delivering the call to us.
    pub cost: Option<Arc<Rate>>,
}

impl SideCharge {
    /// The maximum number for one call.
    pub const MAX: usize = 2;

    /// Returns its [`crate::call::funds::Payer::party`], which is not the index of any target.
    #[must_use]
    pub fn party(&self) -> Option<u16> {
        Some(u16::MAX - u16::from(self.kind != TransferKind::Inbound))
    }
}

impl CallTerms {
    /// Returns the [`NumberTerms::charges`] that somebody pays.
    #[must_use]
    pub fn side_charges(&self) -> &[SideCharge] {
        let charges = self.number.as_deref().map_or(&[][..], |number| &number.charges);
        &charges[..charges.len() - usize::from(self.receiver().is_some())]
    }

    /// Returns the tenant that owns a call from a carrier without a tenant. Its name is empty if the call is
    /// for nobody's number.
    #[must_use]
    pub fn receiver(&self) -> Option<&Name> {
        let last = self.number.as_deref()?.charges.last()?;
        (last.kind == TransferKind::Received).then_some(&last.tenant)
    }

    /// Returns the routing decision as it concerns the call's [owner](CallRecord::tenant).
    #[must_use]
    pub fn decision_for_owner(&self) -> RouteDecision {
        let has_foreign_caller = self.decision.has_foreign_caller || self.receiver().is_some();
        RouteDecision { has_foreign_caller, ..self.decision.clone() }
    }
}

impl CallRecord {
    /// Returns the tenant that owns the call: it sees and controls it, and gets its CDR and its events. The
    /// limits are those of the admission's tenant.
    #[must_use]
    pub fn tenant(&self) -> &Name {
        self.terms().and_then(CallTerms::receiver).unwrap_or(&self.admission.tenant)
    }

    /// Returns [`NumberTerms::charges`].
    #[must_use]
    pub fn side_charges(&self) -> &[SideCharge] {
        self.terms().map_or(&[], CallTerms::side_charges)
    }

    /// Returns the [`NumberTerms::forwards`] that have yet to be dialed, with their positions. Only a
    /// call whose caller still waits for its first answer has any.
    pub fn untried_forwards(&self) -> impl Iterator<Item = (usize, &NumberForward)> {
        let is_open = self.phase == Phase::Inviting
            && self.controller == Controller::Bridge
            && !self.is_given_up();
        let number = self.terms().and_then(|terms| terms.number.as_deref()).filter(|_| is_open);
        let last = self.charged().iter().rev().find_map(|party| party.charge.fallback);
        let forwards = number.into_iter().flat_map(|number| number.forwards.iter().enumerate());
        forwards.skip(last.map_or(0, |last| last.index.saturating_add(1)))
    }
}
