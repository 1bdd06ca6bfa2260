//! The prices and billing rules of a prefix.

use holdline_types::{Millis, RateTerms};

use crate::scope::Scope;
use crate::{Jurisdiction, Price};

/// The prices and billing rules of a prefix during one period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Tariff {
    /// The price per minute: interstate, intrastate and indeterminate. All three are equal in a
    /// deck without jurisdictions.
    pub(crate) rates: [Price; 3],
    /// The fixed fee for each answered call.
    pub connect_fee: Price,
    /// The minimum billed duration.
    pub minimum_s: u16,
    /// The billing increment after the minimum.
    pub increment_s: u16,
    /// When the tariff takes effect; 0 if it has no effective date.
    pub from: Millis,
    /// When the tariff expires (exclusive); [`Tariff::NO_END`] if it does not.
    pub until: Millis,
    /// Whether the carrier accepts calls to the prefix.
    pub status: RateStatus,
    /// The parts of its [`Scope`]. As fields of their own, they fit into the padding.
    pub(crate) origin: u16,
    pub(crate) band: u8,
}

/// Whether a carrier accepts calls to a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RateStatus {
    /// Calls are accepted at the tariff's prices.
    Priced = 0,
    /// Calls are not accepted.
    Blocked = 1,
    /// The prefix was removed, so the next shorter prefix applies.
    Deleted = 2,
}

impl Tariff {
    /// The `until` of a tariff that never expires.
    pub const NO_END: Millis = Millis(u64::MAX);

    /// Removes a prefix for all callers and times.
    pub(crate) const DELETION: Self = Self {
        rates: [Price(0); 3],
        connect_fee: Price(0),
        minimum_s: 0,
        increment_s: 0,
        from: Millis(0),
        until: Self::NO_END,
        status: RateStatus::Deleted,
        origin: 0,
        band: 0,
    };

    /// Returns the callers and times to which the tariff applies.
    pub(crate) const fn scope(&self) -> Scope {
        Scope { origin: self.origin, band: self.band }
    }

    /// Returns the same tariff for other callers and times.
    pub(crate) const fn within(self, scope: Scope) -> Self {
        Self { origin: scope.origin, band: scope.band, ..self }
    }

    /// Returns the price of a one-minute call in each jurisdiction, by which tariffs are compared.
    pub(crate) fn minute(&self) -> [Price; 3] {
        [Jurisdiction::Interstate, Jurisdiction::Intrastate, Jurisdiction::Indeterminate]
            .map(|jurisdiction| self.price(jurisdiction, 60))
    }

    /// Returns whether two tariffs differ in nothing but their period.
    pub(crate) fn has_terms_of(&self, other: &Self) -> bool {
        Self { from: other.from, until: other.until, ..*self } == *other
    }

    /// Returns the price per minute.
    #[must_use]
    pub const fn rate(&self, jurisdiction: Jurisdiction) -> Price {
        let [interstate, intrastate, indeterminate] = self.rates;
        match jurisdiction {
            Jurisdiction::Interstate => interstate,
            Jurisdiction::Intrastate => intrastate,
            Jurisdiction::Indeterminate => indeterminate,
        }
    }

    /// Returns the prices and increments for a call.
    #[must_use]
    pub const fn terms(&self, jurisdiction: Jurisdiction) -> RateTerms {
        let Self { connect_fee, minimum_s, increment_s, .. } = *self;
        RateTerms { per_minute: self.rate(jurisdiction), connect_fee, minimum_s, increment_s }
    }

    /// Returns the billed duration of a call that lasted `seconds`.
    #[must_use]
    pub fn billed_s(&self, seconds: u32) -> u64 {
        self.terms(Jurisdiction::Indeterminate).billed_seconds(u64::from(seconds) * 1_000)
    }

    /// Returns the price of a call that lasted `seconds`, including the connect fee.
    #[must_use]
    pub fn price(&self, jurisdiction: Jurisdiction, seconds: u32) -> Price {
        let amount = self.terms(jurisdiction).charge(u64::from(seconds) * 1_000);
        Price(u64::try_from(amount.0).unwrap_or(u64::MAX))
    }
}
