//! What the owner of a number pays for a call to it, and what the carrier that delivers the call charges.
//!
//! Both rates are those of the dialed number. A number that its deck does not list is free, but a deck
//! without rates leaves every call unpriced.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::{Cause, EndReason, Name, Pricing, Rate};

use super::outbound::Exclusion;
use super::{RateDeck, Routing, SellTerms, UnpricedPolicy};
use crate::{CallOrigin, Steps};

/// The decks that the document has for inbound calls. A row names its own in its [`super::SellPolicy`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InboundDecks {
    /// The prices, by the name of the tenant.
    pub of_tenants: BTreeMap<Name, SellTerms>,
    /// The costs, by the name of the carrier's trunk.
    pub of_carriers: BTreeMap<Name, RateDeck>,
}

impl Routing {
    /// Adds the decks for inbound calls.
    #[must_use]
    pub fn with_inbound_decks(self, inbound_decks: InboundDecks) -> Self {
        Self { inbound_decks: Arc::new(inbound_decks), ..self }
    }

    /// Returns how a call to `number` is priced for its `owner`.
    ///
    /// # Errors
    /// The cause, if the owner's deck blocks the call, or has no rates and unpriced calls are rejected.
    pub fn sell_inbound(
        &self,
        owner: &str,
        number: &str,
        origin: &CallOrigin<'_>,
        steps: &mut Steps,
    ) -> Result<Pricing, Cause> {
        let Some(terms) = self.inbound_terms_of(owner) else { return Ok(Pricing::NoDeck) };
        let Some(deck) = &terms.deck else {
            steps.record(|| format!("inbound price for tenant {owner}: no rates are loaded"));
            return match terms.unpriced {
                UnpricedPolicy::Reject => Err(EndReason::Unpriced.cause(403)),
                UnpricedPolicy::Pass => Ok(Pricing::Unpriced),
            };
        };
        steps.record(|| {
            format!("inbound price for tenant {owner}: {}", deck.describe(number, origin))
        });
        match deck.priced(number, origin) {
            Ok(rate) => Ok(Pricing::Rated(Arc::new(rate))),
            Err(Exclusion::Blocked) => Err(EndReason::BlockedBySellDeck.cause(403)),
            Err(_) => Ok(Pricing::Free),
        }
    }

    /// Returns the rate that the trunk of `origin` charges for delivering a call to `number`.
    pub fn inbound_cost(
        &self,
        number: &str,
        origin: &CallOrigin<'_>,
        steps: &mut Steps,
    ) -> Option<Arc<Rate>> {
        let deck = self.inbound_decks.of_carriers.get(origin.trunk)?;
        steps.record(|| format!("inbound cost: {}", deck.describe(number, origin)));
        deck.priced(number, origin).ok().map(Arc::new)
    }

    /// Returns how the calls to a tenant's numbers are priced, or `None` if they are not.
    fn inbound_terms_of(&self, tenant: &str) -> Option<Cow<'_, SellTerms>> {
        if let Some(terms) = self.inbound_decks.of_tenants.get(tenant) {
            return Some(Cow::Borrowed(terms));
        }
        let Some(row) = self.rows.get(tenant) else { return self.terms_without_row(tenant) };
        let name = row.sell.inbound_deck.as_ref()?;
        let currency = self.currency_of(tenant).or(row.sell.currency);
        Some(Cow::Owned(self.terms_of_deck(name, currency, row.sell.unpriced)))
    }
}
