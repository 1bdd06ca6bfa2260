//! What a tenant pays for a call, and which trunks would lose money on it.
//!
//! The sell rate is that of the called number, never of a routing number, which a caller can supply.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::{Cause, Currency, EndReason, Pricing};

use super::outbound::Exclusion;
use super::{RateDeck, Routing, Trunk, TrunkRequest};
use crate::{CallOrigin, Steps};

/// How the calls of a tenant with a sell deck are priced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SellTerms {
    /// The sell deck, or `None` while it has no rates.
    pub deck: Option<RateDeck>,
    /// The currency in which the tenant is billed.
    pub currency: Option<Currency>,
    pub unpriced: UnpricedPolicy,
}

/// What happens to a call for which the sell deck has no rate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnpricedPolicy {
    #[default]
    Reject,
    /// The call is connected, and its CDR is marked.
    Pass,
}

/// A call that is to be priced.
#[derive(Clone, Copy)]
pub struct SaleRequest<'a> {
    /// The called number, as it is routed.
    pub number: &'a str,
    /// The origin, with the tenant that pays.
    pub origin: &'a CallOrigin<'a>,
    pub is_emergency: bool,
    /// Returns whether the call stays within that tenant.
    pub is_internal: &'a dyn Fn() -> bool,
}

impl Routing {
    /// Adds sell decks, keyed by tenant name.
    #[must_use]
    pub fn with_sell_terms(self, sell_terms: BTreeMap<String, SellTerms>) -> Self {
        Self { sell_terms, ..self }
    }

    /// Returns the currency in which a tenant with a sell deck is billed.
    #[must_use]
    pub fn currency_of(&self, tenant: &str) -> Option<Currency> {
        self.sell_terms.get(tenant)?.currency
    }

    /// Returns how a call is priced, and the cause if it must be rejected.
    pub fn sell(&self, request: &SaleRequest<'_>, steps: &mut Steps) -> (Pricing, Option<Cause>) {
        let SaleRequest { number, origin, is_emergency, is_internal } = *request;
        let Some(terms) = self.sell_terms.get(origin.tenant) else {
            return (Pricing::NoDeck, None);
        };
        if is_emergency || is_internal() {
            let why = if is_emergency { "an emergency call" } else { "a call within the tenant" };
            steps.record(|| format!("sell price: {why} is free"));
            return (Pricing::Free, None);
        }
        let deck = terms.deck.as_ref();
        steps.record(|| match deck {
            Some(deck) => format!("sell price: {}", deck.describe(number, origin)),
            None => "sell price: the sell deck has no rates".to_owned(),
        });
        match (deck.map(|deck| deck.priced(number, origin)), terms.unpriced) {
            (Some(Ok(rate)), _) => (Pricing::Rated(Arc::new(rate)), None),
            (Some(Err(Exclusion::Blocked)), _) => {
                (Pricing::Unpriced, Some(EndReason::BlockedBySellDeck.cause(403)))
            }
            (_, UnpricedPolicy::Reject) => {
                (Pricing::Unpriced, Some(EndReason::Unpriced.cause(403)))
            }
            (_, UnpricedPolicy::Pass) => {
                steps.record(|| "the tenant passes unpriced calls".to_owned());
                (Pricing::Unpriced, None)
            }
        }
    }

    /// Returns whether a trunk costs more than a call sells for. `number` is the routing number. A
    /// call that lacks either rate is not known to lose money.
    pub(super) fn is_loss(&self, trunk: &Trunk, number: &str, request: &TrunkRequest<'_>) -> bool {
        let rates = || {
            let deck = self.sell_terms.get(request.origin.tenant)?.deck.as_ref()?;
            let sell = deck.priced(&Self::number(request.uri), &request.origin).ok()?;
            Some((self.cost_rate(&trunk.name, number, &request.origin)?, sell))
        };
        rates().is_some_and(|(cost, sell)| cost.exceeds(&sell))
    }
}

impl std::fmt::Debug for SaleRequest<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SaleRequest").field("origin", self.origin).finish_non_exhaustive()
    }
}
