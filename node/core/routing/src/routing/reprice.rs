//! What a past call would have cost under this routing table.

use holdline_deck::DialPrefix;
use holdline_model::{Cdr, Millis, Money, Pricing, Rate, TransferKind};

use super::{Routing, SaleRequest};
use crate::{CallOrigin, Steps};

/// The amounts of a CDR under other decks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Repriced {
    /// `None` if there is no rate for the call in the currency of its CDR.
    pub price: Option<Money>,
    /// What the trunk that carried the call would have charged.
    pub cost: Money,
}

impl Routing {
    /// Returns whether a deck has rates.
    #[must_use]
    pub fn has_rates(&self, deck: &str) -> bool {
        self.sell_decks.get(deck).is_some_and(|deck| deck.rates.is_some())
    }

    /// Prices a call again, at its own time. `deck` replaces the tenant's sell deck, and then nothing else
    /// is priced again. A call that was free by rule stays free.
    #[must_use]
    pub fn repriced(&self, cdr: &Cdr, deck: Option<&str>) -> Repriced {
        let (number, caller, presented) = cdr.priced_numbers();
        let [number, caller] = [number, caller].map(Self::number);
        let presented = presented.map(Self::number);
        let origin = CallOrigin {
            now: cdr.started_at,
            pop: &cdr.pop,
            tenant: &cdr.tenant,
            trunk: &cdr.trunk_in,
            caller: &caller,
            presented: presented.as_deref(),
            ..CallOrigin::default()
        };
        let steps = &mut Steps::default();
        let is_inbound =
            matches!(cdr.details.kind, Some(TransferKind::Inbound | TransferKind::Received));
        let is_emergency = cdr.decision.as_ref().is_some_and(|decision| decision.is_emergency);
        let is_sold = match cdr.pricing() {
            _ if is_emergency || cdr.details.kind.is_some_and(TransferKind::is_further_leg) => {
                false
            }
            _ if is_inbound => deck.is_none(),
            Pricing::Rated(_) | Pricing::Unpriced => true,
            Pricing::NoDeck => cdr.trunk_out.as_ref().is_some_and(|trunk| self.is_carrier(trunk)),
            Pricing::Free => false,
        };
        let fits =
            |rate: &&Rate| rate.currency.zip(cdr.currency()).is_none_or(|(own, was)| own == was);
        let is_known = |is: Option<&Rate>, was: Option<&Rate>| {
            self.knows_rate(&number, cdr.started_at, is, was)
        };
        let sold = cdr.pricing().rate();
        let charge = |rate: Option<&Rate>| {
            Some(rate.filter(|_| is_known(rate, sold)).filter(fits)?.charge(cdr.duration_ms))
        };
        let of_pricing = |pricing: Pricing| match pricing {
            Pricing::Free | Pricing::NoDeck if !is_known(None, sold) => None,
            Pricing::Free => Some(Money::ZERO),
            Pricing::NoDeck => cdr.rating.price.is_none().then_some(Money::ZERO),
            Pricing::Rated(_) | Pricing::Unpriced => charge(pricing.rate()),
        };
        let price = match deck {
            _ if !is_sold => Some(cdr.rating.price.unwrap_or_default()),
            Some(name) => {
                let rates = self.sell_decks.get(name).and_then(|deck| deck.rates.as_ref());
                let rate = rates.and_then(|rates| rates.priced(&number, &origin).ok());
                // An exchange rate converts to the currency in which tenants are billed.
                charge(
                    rate.map(|rate| Rate {
                        currency: rate.currency.filter(|_| rate.exchange_rate.is_none()),
                        ..rate
                    })
                    .as_ref(),
                )
            }
            None if is_inbound => {
                self.sell_inbound(&cdr.tenant, &number, &origin, steps).ok().and_then(of_pricing)
            }
            None => {
                let request = SaleRequest {
                    number: &number,
                    origin: &origin,
                    is_emergency,
                    is_internal: &|| false,
                };
                of_pricing(self.sell(&request, steps).0)
            }
        };
        // A ported number costs what its routing number does, of which the CDR has the matched prefix.
        let digits = number.trim_start_matches('+');
        let ported =
            cdr.rating.cost_rate.as_ref().filter(|rate| !digits.contains(rate.prefix.as_str()));
        let cost_rate = match &cdr.trunk_out {
            _ if deck.is_some() || is_emergency || ported.is_some() => None,
            _ if is_inbound => self.inbound_cost(&number, &origin, steps),
            trunk => trunk.as_ref().and_then(|trunk| self.cost_rate(trunk, &number, &origin)),
        };
        let cost = cost_rate.as_deref().filter(fits);
        let cost = cost.filter(|_| is_known(cost, cdr.rating.cost_rate.as_deref()));
        let cost = cost.map(|rate| rate.charge(cdr.rating.cost_ms()));
        Repriced { price, cost: cost.or(cdr.rating.cost).unwrap_or_default() }
    }

    /// Returns whether `is` was a deck's rate at the time `at`, and is not found only because the deck has
    /// dropped a closer one that has ended since. `was` is the rate that the call got.
    fn knows_rate(&self, number: &str, at: Millis, is: Option<&Rate>, was: Option<&Rate>) -> bool {
        let later = || {
            let deck = self.sell_decks.get(&is.or(was)?.deck)?.rates.as_ref()?;
            Some(deck.table.unknown_before(DialPrefix::of_number(number)?, at)?.to_string())
        };
        let Some(later) = later() else { return true };
        is.is_some_and(|is| {
            // If the call got the same prefix, a longer one is new.
            let is_same = was.is_some_and(|was| (&was.deck, &was.prefix) == (&is.deck, &is.prefix));
            later.len() < is.prefix.len() || (is_same && later != is.prefix.as_str())
        })
    }
}
