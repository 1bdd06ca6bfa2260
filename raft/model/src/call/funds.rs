//! The money that an active call has reserved, and who pays for the call.
//!
//! Only apply changes a reservation. `raft/limit` has the rules.

use serde::{Deserialize, Serialize};

use crate::limit::LimitReason;
use crate::{CallRecord, Charge, Millis, Money, Name, Phase, Rate};

/// How long before its paid time ends a call renews its reservation, in milliseconds. If there is
/// no more money, that leaves time to send the BYE before the carrier bills another increment.
pub const RENEW_AHEAD_MS: u64 = 300;

/// The reservations of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Funds {
    /// One for each [`Payer`] that has spend limits.
    pub reservations: Vec<Reservation>,
    /// The log index at which all of them were last checked against the limits.
    pub checked_at: u64,
    /// Set if the caller is warned before its money runs out.
    pub warning: Option<Box<crate::announcements::BalanceWarning>>,
}

/// Money that is reserved for one CDR.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// The [`Payer::party`].
    pub party: Option<u16>,
    /// The price of `paid_ms`.
    pub amount: Money,
    /// The duration that is paid for: a whole number of billing increments.
    pub paid_ms: u64,
    /// The time at which that duration ends, or `None` before the answer.
    pub until: Option<Millis>,
    /// The limit that prevented a renewal. The call must end.
    pub exhausted: Option<LimitReason>,
}

impl Reservation {
    /// Returns when the call must renew the reservation, or end if it is exhausted.
    #[must_use]
    pub fn due_at(&self) -> Option<Millis> {
        self.until.map(|until| Millis(until.0.saturating_sub(RENEW_AHEAD_MS)))
    }
}

/// A tenant that pays for a call, or for a party to which it was transferred or forwarded.
#[derive(Clone, Copy, Debug)]
pub struct Payer<'a> {
    /// The first target of the charged party, [`crate::SideCharge::party`], or `None` for the call itself.
    pub party: Option<u16>,
    /// The tenant that pays.
    pub tenant: &'a Name,
    /// The sell rate.
    pub rate: &'a Rate,
    /// The time from which it pays.
    pub answered_at: Option<Millis>,
    /// The time that it pays for, in milliseconds, if that no longer grows.
    pub final_ms: Option<u64>,
}

impl CallRecord {
    /// Returns the rate at which the tenant pays for the call.
    #[must_use]
    pub fn sell_rate(&self) -> Option<&Rate> {
        self.terms()?.decision.pricing.rate()
    }

    /// Returns those who pay for the call and have no CDR yet, or have an unsettled target. Emergency
    /// calls and calls at a price of zero need no money, and so have no payer.
    pub fn payers(&self) -> impl Iterator<Item = Payer<'_>> {
        // A late answer is billed for a millisecond, which is the minimum charge.
        let late_ms = move |party: Option<u16>| self.is_unsettled(party).then_some(1_u64);
        let is_open = self.phase != Phase::Finished || late_ms(None).is_some();
        let is_paid = is_open && !self.admission.demand.is_emergency;
        let own = self.sell_rate().filter(|_| is_paid).map(|rate| Payer {
            party: None,
            tenant: &self.admission.tenant,
            rate,
            answered_at: self.answer.as_ref().map(|answer| answer.at),
            final_ms: late_ms(None).or(self.dismissal().map(crate::Dismissal::rated_ms)),
        });
        let parties = self.charged().iter().filter_map(move |party| {
            let charge = &party.charge;
            let final_ms = late_ms(Some(party.tried.start));
            let is_paid = (party.is_active || final_ms.is_some()) && !charge.demand.is_emergency;
            Some(Payer {
                party: Some(party.tried.start),
                tenant: &charge.tenant,
                rate: charge.sell_rate().filter(|_| is_paid)?,
                answered_at: party.answer.map(|(_, at)| at),
                final_ms,
            })
        });
        let sides = self.side_charges().iter().filter_map(move |charge| {
            Some(Payer {
                party: charge.party(),
                tenant: &charge.tenant,
                rate: charge.pricing.rate().filter(|_| self.phase != Phase::Finished)?,
                answered_at: self.answer.as_ref().map(|answer| answer.at),
                final_ms: None,
            })
        });
        own.into_iter().chain(parties).chain(sides).filter(|payer| !payer.rate.is_free())
    }

    /// Returns the money that is reserved for the call's CDRs.
    #[must_use]
    pub fn reservations(&self) -> &[Reservation] {
        self.funds.as_deref().map_or(&[], |funds| &funds.reservations)
    }

    /// Returns the reservation of a [`Payer::party`].
    #[must_use]
    pub fn reservation(&self, party: Option<u16>) -> Option<&Reservation> {
        self.reservations().iter().find(|reservation| reservation.party == party)
    }

    /// Returns the reservations that are held for unsettled targets, each with its tenant.
    #[must_use]
    pub fn holds(&self) -> Vec<(Name, Reservation)> {
        if self.unsettled().is_empty() {
            return Vec::new();
        }
        let payers = self.payers().filter(|payer| self.is_unsettled(payer.party));
        payers
            .filter_map(|payer| {
                Some((payer.tenant.clone(), self.reservation(payer.party)?.clone()))
            })
            .collect()
    }

    /// Reduces the reservations of a tombstone to its [`Self::holds`]. Its CDRs have released the others.
    pub fn trim_funds(&mut self) {
        if self.phase != Phase::Finished {
            return;
        }
        let held: Vec<Reservation> = self.holds().into_iter().map(|(_, held)| held).collect();
        match self.funds.as_mut().filter(|_| !held.is_empty()) {
            Some(funds) => funds.reservations = held,
            None => self.funds = None,
        }
    }
}

impl Charge {
    /// Returns the rate at which the payer pays for the party.
    #[must_use]
    pub fn sell_rate(&self) -> Option<&Rate> {
        self.decision.as_ref()?.pricing.rate()
    }
}
