//! The rates at which a call is priced.
//!
//! The owner of a call looks its rates up once, and commits them with the admission. Apply computes
//! the amounts from them when it writes a CDR, so neither a takeover nor a new deck changes a price.

use crate::{Currency, Money, Name, Price, RateTerms};
use holdline_types::RatesId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The row of a rate deck that applies to a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    /// The name of the deck.
    pub deck: Name,
    /// The version of the deck: the ID of its rates.
    pub version: RatesId,
    /// The matched prefix, without a `+`.
    pub prefix: Name,
    /// The prices, in the deck's currency, and the increments.
    pub terms: RateTerms,
    /// Converts the deck's currency to the billing currency, if they differ.
    pub exchange_rate: Option<Price>,
    /// The currency after that conversion, if it is known.
    pub currency: Option<Currency>,
}

impl Rate {
    /// Returns whether a call costs nothing, however long it is.
    #[must_use]
    pub const fn is_free(&self) -> bool {
        self.terms.per_minute.0 == 0 && self.terms.connect_fee.0 == 0
    }

    /// Returns the billed duration of a call that lasted `ms`.
    #[must_use]
    pub fn billed_seconds(&self, ms: u64) -> u64 {
        self.terms.billed_seconds(ms)
    }

    /// Returns the amount for a call that lasted `ms`, in the billing currency.
    #[must_use]
    pub fn charge(&self, ms: u64) -> Money {
        self.exchanged(self.terms.charge(ms))
    }

    /// Returns whether buying at this rate and selling at `sell` loses money, on a call of one minute
    /// or on each further minute.
    #[must_use]
    pub fn exceeds(&self, sell: &Self) -> bool {
        let per_minute = |rate: &Self| rate.exchanged(rate.terms.per_minute.into());
        self.charge(60_000) > sell.charge(60_000) || per_minute(self) > per_minute(sell)
    }

    fn exchanged(&self, amount: Money) -> Money {
        self.exchange_rate.map_or(amount, |rate| amount.scaled(rate.0, Price::ONE.0))
    }
}

/// What the tenant pays for a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pricing {
    /// The tenant has no sell deck.
    #[default]
    NoDeck,
    /// The call is free by rule: an emergency call, or a call within the tenant.
    Free,
    /// The tenant's sell deck has no rate for the call.
    Unpriced,
    /// The call is charged at this rate.
    Rated(Arc<Rate>),
}

impl Pricing {
    /// Returns the sell rate, if the call has one.
    #[must_use]
    pub fn rate(&self) -> Option<&Rate> {
        match self {
            Self::Rated(rate) => Some(rate),
            Self::NoDeck | Self::Free | Self::Unpriced => None,
        }
    }

    /// Returns the name used in the API and in metrics.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::NoDeck => "no_deck",
            Self::Free => "free",
            Self::Unpriced => "unpriced",
            Self::Rated(_) => "rated",
        }
    }
}
