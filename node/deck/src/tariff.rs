//! What calls to a prefix cost, and from when.

use holdline_model::Millis;

use crate::{Jurisdiction, Price};

/// What calls to a prefix cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Tariff {
    /// Per minute: interstate, intrastate, indeterminate. All the same in a deck without jurisdictions.
    pub(crate) rates: [Price; 3],
    /// For each answered call.
    pub connect_fee: Price,
    /// The shortest time that is billed.
    pub minimum_s: u16,
    /// The step after it.
    pub increment_s: u16,
    /// In force from then on; 0: always.
    pub from: Millis,
    /// In force before then; [`Tariff::NO_END`]: for good.
    pub until: Millis,
    /// Whether the carrier takes such calls.
    pub status: RateStatus,
}

/// Whether a carrier takes calls to a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RateStatus {
    /// At the tariff's prices.
    Priced = 0,
    /// Not at all.
    Blocked = 1,
    /// The prefix is gone: a shorter one decides.
    Deleted = 2,
}

impl Tariff {
    /// The end of a tariff that has none.
    pub const NO_END: Millis = Millis(u64::MAX);

    /// The price of a minute.
    #[must_use]
    pub const fn rate(&self, jurisdiction: Jurisdiction) -> Price {
        let [interstate, intrastate, indeterminate] = self.rates;
        match jurisdiction {
            Jurisdiction::Interstate => interstate,
            Jurisdiction::Intrastate => intrastate,
            Jurisdiction::Indeterminate => indeterminate,
        }
    }

    /// The seconds that a call of this duration is billed as.
    #[must_use]
    pub fn billed_s(&self, seconds: u32) -> u64 {
        let (minimum, step) = (u64::from(self.minimum_s), u64::from(self.increment_s.max(1)));
        match u64::from(seconds) {
            0 => 0,
            seconds => minimum + seconds.saturating_sub(minimum).next_multiple_of(step),
        }
    }

    /// What a call of this duration costs, with the connect fee.
    #[must_use]
    pub fn price(&self, jurisdiction: Jurisdiction, seconds: u32) -> Price {
        let time = self.rate(jurisdiction).scaled(self.billed_s(seconds), 60);
        Price(time.0.saturating_add(if seconds == 0 { 0 } else { self.connect_fee.0 }))
    }
}
