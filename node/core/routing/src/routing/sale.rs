//! What a tenant pays for a call, and which trunks would lose money on it.
//!
//! The sell rate is that of the called number, never of a routing number, which a caller can supply.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdline_model::{Cause, Currency, EndReason, Name, Pricing};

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

/// How the calls of a row are priced. It names its deck, so that new rates change no row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SellPolicy {
    /// The name of a deck in [`Routing::with_sell_decks`]. Calls are rejected if there is no such deck.
    pub deck: Option<Name>,
    /// The name of the deck there that prices the calls to the tenant's numbers.
    pub inbound_deck: Option<Name>,
    /// The currency in which the tenant is billed. `None` stands for that of the deck.
    pub currency: Option<Currency>,
    pub unpriced: UnpricedPolicy,
    /// Whether the tenant has a spend limit. Without prices that would never apply, so its calls are
    /// unpriced if it has no deck.
    pub is_limited: bool,
}

/// A deck that rows may name as their sell deck.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SellDeck {
    /// `None` while it has no rates. Its `currency` is replaced with each tenant's.
    pub rates: Option<RateDeck>,
    /// The currency of the deck's prices.
    pub currency: Option<Currency>,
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
    /// Adds the sell terms of the document's tenants, keyed by tenant name.
    #[must_use]
    pub fn with_sell_terms(self, sell_terms: BTreeMap<String, SellTerms>) -> Self {
        Self { sell_terms: Arc::new(sell_terms), ..self }
    }

    /// Adds the decks that rows may name in their [`SellPolicy`], keyed by deck name.
    #[must_use]
    pub fn with_sell_decks(self, sell_decks: BTreeMap<Name, SellDeck>) -> Self {
        Self { sell_decks: Arc::new(sell_decks), ..self }
    }

    /// Sets the tenants that need no row. The calls of any other are rejected as unpriced until its row
    /// has been loaded, because its users, numbers and tokens are replicated without waiting for that.
    #[must_use]
    pub fn with_document_tenants(self, tenants: BTreeSet<Name>) -> Self {
        Self { document_tenants: Some(Arc::new(tenants)), ..self }
    }

    /// Keeps the decks that only `earlier` has, for the rows that still have its profiles.
    pub fn keep_decks_of(&mut self, earlier: &Self) {
        let decks = earlier.former_decks.iter().chain(earlier.sell_decks.iter());
        let removed = decks.filter(|(name, _)| !self.sell_decks.contains_key(*name));
        let removed = removed.map(|(name, deck)| (name.clone(), deck.clone())).collect();
        self.former_decks = Arc::new(removed);
    }

    /// Drops what [`Routing::keep_decks_of`] has kept.
    pub fn forget_former_decks(&mut self) {
        self.former_decks = Arc::default();
    }

    /// Returns the deck that a row means by a name.
    fn sell_deck(&self, name: &str) -> Option<&SellDeck> {
        self.sell_decks.get(name).or_else(|| self.former_decks.get(name))
    }

    /// Returns how a tenant's calls are priced, or `None` if they are not.
    pub(super) fn sell_terms_of(&self, tenant: &str) -> Option<Cow<'_, SellTerms>> {
        if let Some(terms) = self.sell_terms.get(tenant) {
            return Some(Cow::Borrowed(terms));
        }
        let Some(row) = self.rows.get(tenant) else { return self.terms_without_row(tenant) };
        let SellPolicy { currency, unpriced, is_limited, .. } = row.sell;
        match &row.sell.deck {
            Some(name) => Some(Cow::Owned(self.terms_of_deck(name, currency, unpriced))),
            None => is_limited.then_some(Cow::Owned(SellTerms { deck: None, currency, unpriced })),
        }
    }

    /// Returns terms that reject every priced call, if the tenant's row has yet to be loaded.
    pub(super) fn terms_without_row(&self, tenant: &str) -> Option<Cow<'_, SellTerms>> {
        let is_missing = !self.document_tenants.as_ref()?.contains(tenant);
        let terms = SellTerms { deck: None, currency: None, unpriced: UnpricedPolicy::Reject };
        is_missing.then_some(Cow::Owned(terms))
    }

    /// Returns the terms of a row that names a deck. They reject its calls if there is no such deck.
    pub(super) fn terms_of_deck(
        &self,
        name: &str,
        currency: Option<Currency>,
        unpriced: UnpricedPolicy,
    ) -> SellTerms {
        let Some(found) = self.sell_deck(name) else {
            return SellTerms { deck: None, currency, unpriced: UnpricedPolicy::Reject };
        };
        let currency = currency.or(found.currency);
        let deck = found.rates.clone().map(|rates| RateDeck { currency, ..rates });
        SellTerms { deck, currency, unpriced }
    }

    /// Returns the currency in which a tenant with a sell deck is billed.
    #[must_use]
    pub fn currency_of(&self, tenant: &str) -> Option<Currency> {
        self.sell_terms_of(tenant)?.currency
    }

    /// Returns how a call is priced, and the cause if it must be rejected.
    pub fn sell(&self, request: &SaleRequest<'_>, steps: &mut Steps) -> (Pricing, Option<Cause>) {
        let SaleRequest { number, origin, is_emergency, is_internal } = *request;
        let Some(terms) = self.sell_terms_of(origin.tenant) else {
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
            let terms = self.sell_terms_of(request.origin.tenant)?;
            let deck = terms.deck.as_ref()?;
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
