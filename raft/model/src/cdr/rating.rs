//! The amounts that a call's rates yield for its CDR.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Cdr, Currency, Millis, Money, Pricing, Rate, RouteDecision};

/// The amounts of a CDR, in [`Cdr::currency`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rating {
    /// The duration after the increments of the sell rate, or `None` without one.
    pub billed_seconds: Option<u64>,
    /// What the tenant pays, or `None` if the call has no price.
    pub price: Option<Money>,
    /// The part of the price that the tenant's spend limits did not cover.
    pub overrun: Money,
    /// The rate of the outbound trunk, or `None` if it has no deck.
    pub cost_rate: Option<Arc<Rate>>,
    /// The time for which the carrier charges, in UTC: from its 2xx to the first BYE on its leg. It is
    /// never dated back. `None` if the callee sent no 2xx.
    pub cost_period: Option<Range<Millis>>,
    /// That duration after the increments of the trunk's rate.
    pub cost_seconds: Option<u64>,
    /// What the carrier charges.
    pub cost: Option<Money>,
    /// Whether the call ended before the caller had acknowledged the 2xx.
    pub is_ack_missing: bool,
    /// Whether the callee answered when it was no longer wanted, and was hung up at once.
    pub is_answered_late: bool,
}

fn charged_ms(period: Option<&Range<Millis>>) -> u64 {
    period.map_or(0, |period| period.end.since(period.start).max(1))
}

impl Rating {
    /// Returns the length of `cost_period`.
    #[must_use]
    pub fn cost_ms(&self) -> u64 {
        charged_ms(self.cost_period.as_ref())
    }

    /// Rates a call for which the tenant pays `ms`. Any `cost_period` costs at least the minimum.
    #[must_use]
    pub fn new(
        decision: Option<&RouteDecision>,
        ms: u64,
        cost_rate: Option<Arc<Rate>>,
        cost_period: Option<Range<Millis>>,
    ) -> Self {
        let cost_ms = charged_ms(cost_period.as_ref());
        let (billed_seconds, price) = match decision.map(|decision| &decision.pricing) {
            Some(Pricing::Rated(rate)) => (Some(rate.billed_seconds(ms)), Some(rate.charge(ms))),
            Some(Pricing::Free) => (Some(0), Some(Money::ZERO)),
            Some(Pricing::NoDeck | Pricing::Unpriced) | None => (None, None),
        };
        Self {
            billed_seconds,
            price,
            cost_seconds: cost_rate.as_ref().map(|rate| rate.billed_seconds(cost_ms)),
            cost: cost_rate.as_ref().map(|rate| rate.charge(cost_ms)),
            cost_rate,
            cost_period,
            ..Self::default()
        }
    }
}

impl Cdr {
    /// Returns how the call was priced.
    #[must_use]
    pub fn pricing(&self) -> &Pricing {
        self.decision.as_ref().map_or(&Pricing::NoDeck, |decision| &decision.pricing)
    }

    /// Returns the URIs by which the call was priced: the called one, the caller's, and that of the party
    /// that a forwarded or transferred call has presented.
    #[must_use]
    pub fn priced_numbers(&self) -> (&str, &str, Option<&str>) {
        use crate::TransferKind::{Forward, Transfer};
        let is_forward = self.decision.as_ref().is_some_and(|decision| decision.is_forward)
            || matches!(self.details.kind, Some(Forward | Transfer));
        match self.details.diverted_by.as_deref().filter(|_| is_forward) {
            Some(by) => (&self.to, by, Some(&self.from)),
            None => (&self.to, &self.from, None),
        }
    }

    /// Returns the currency of the price and the cost.
    #[must_use]
    pub fn currency(&self) -> Option<Currency> {
        let of_tenant = self.decision.as_ref().and_then(|decision| decision.currency);
        of_tenant.or_else(|| self.rating.cost_rate.as_ref()?.currency)
    }
}
