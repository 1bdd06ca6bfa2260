//! The keys of `[[tenant]]` that price its calls, and the rule that one CDR has one currency.

use std::collections::{BTreeMap, BTreeSet};

use holdline_call::USERS;
use holdline_model::{Currency, Name, Price};
use holdline_routing::{Route, UnpricedPolicy};

use super::SharedConfig;
use super::deck::DeckConfig;
use crate::error::{InvalidValue, invalid};
use crate::reader::{Table, keys, ty};

/// How a tenant's calls are priced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RatingConfig {
    pub sell_deck: Option<Name>,
    /// The deck that prices the calls to the tenant's numbers.
    pub inbound_deck: Option<Name>,
    /// The currency as configured. See [`SharedConfig::currency_of`].
    pub currency: Option<Currency>,
    pub unpriced: UnpricedPolicy,
}

pub(super) fn read(table: &Table<'_>, deck_names: &[&str]) -> RatingConfig {
    let policies = [("reject", UnpricedPolicy::Reject), ("pass", UnpricedPolicy::Pass)];
    keys! { table:
        /// The rate deck with the prices that the tenant pays. Without one, its CDRs have no price.
        sell_deck: ty::reference("deck", deck_names);
        /// The rate deck with the prices of the calls to the tenant's numbers, by the called number.
        /// A number without a rate is free.
        inbound_deck: ty::reference("deck", deck_names);
        /// The currency in which the tenant is billed, such as `"EUR"`. A sell deck in another
        /// currency is then rejected.
        currency: ty::parsed::<Currency>("string"), defaults_to("that of the sell deck");
        /// What happens to a call for which the sell deck has no rate: `reject` it with 403, or
        /// `pass` it. Either way its CDR is marked `unpriced`.
        unpriced: ty::choice(policies), or(UnpricedPolicy::Reject);
    }
    RatingConfig { sell_deck, inbound_deck, currency, unpriced }
}

impl SharedConfig {
    /// Returns the currency in which a tenant is billed, if it is known.
    #[must_use]
    pub fn currency_of(&self, tenant: &str) -> Option<Currency> {
        let rating = &self.tenants.iter().find(|known| known.name.as_str() == tenant)?.rating;
        self.billed_in(rating)
    }

    /// Returns a tenant's sell deck.
    #[must_use]
    pub fn sell_deck(&self, rating: &RatingConfig) -> Option<&DeckConfig> {
        self.decks.iter().find(|deck| Some(&deck.name) == rating.sell_deck.as_ref())
    }

    /// Returns the currency of a tenant with these keys.
    #[must_use]
    pub fn billed_in(&self, rating: &RatingConfig) -> Option<Currency> {
        rating.currency.or_else(|| self.sell_deck(rating)?.layout.currency)
    }

    /// Returns the currency of the costs from a carrier's deck, after its exchange rate. That is the
    /// currency of the tenants that use the deck, or else the one that the other carriers share.
    #[must_use]
    pub fn cost_currency(&self, deck: &DeckConfig) -> Option<Currency> {
        if deck.exchange_rate.is_none() {
            return deck.layout.currency;
        }
        let others = self.decks.iter().filter(|other| other.exchange_rate.is_none());
        let others = others
            .filter(|other| !other.trunks.is_empty())
            .filter_map(|other| other.layout.currency);
        let others: BTreeSet<_> = others.collect();
        let shared = others.first().copied().filter(|_| others.len() == 1);
        self.buyers(deck).into_keys().next().or(shared)
    }

    /// Returns the currencies of the tenants whose calls may reach a deck's trunks, each with one
    /// such tenant.
    fn buyers(&self, deck: &DeckConfig) -> BTreeMap<Currency, &Name> {
        let has_trunk = |name: &Name| deck.trunks.contains(name);
        let groups = self
            .groups
            .iter()
            .filter(|group| group.members.iter().any(|member| has_trunk(&member.trunk)));
        let groups: BTreeSet<&Name> = groups.map(|group| &group.name).collect();
        let routes = self.routes.iter().filter(|route| {
            route.trunks.iter().any(has_trunk)
                || route.group.as_ref().is_some_and(|group| groups.contains(group))
        });
        // `None` stands for a route that every tenant may use.
        let tenants: Option<Vec<_>> = routes.map(|route| self.tenants_of(route)).collect();
        let tenants: Option<BTreeSet<_>> = tenants.map(|all| all.into_iter().flatten().collect());
        let may_call = |name: &Name| tenants.as_ref().is_none_or(|tenants| tenants.contains(name));
        let buyers = self.tenants.iter().filter(|tenant| may_call(&tenant.name));
        buyers.filter_map(|tenant| Some((self.billed_in(&tenant.rating)?, &tenant.name))).collect()
    }

    /// Returns the tenants to which a route is restricted, if it is.
    fn tenants_of<'a>(&'a self, route: &'a Route) -> Option<Vec<&'a Name>> {
        let tenants = &route.when.tenants;
        let trunks = &route.when.trunks;
        if !tenants.is_empty() {
            return Some(tenants.iter().collect());
        }
        let is_open = trunks.is_empty() || trunks.iter().any(|trunk| trunk.as_str() == USERS);
        let of_trunks = self.trunks.iter().filter(|trunk| trunks.contains(&trunk.name));
        (!is_open).then(|| of_trunks.map(|trunk| &trunk.tenant).collect())
    }

    /// Reports mixed currencies, and warns of decks that price nothing.
    pub(super) fn check_rating(&self, root: &Table<'_>) {
        let mut sold = BTreeSet::new();
        for (index, tenant) in self.tenants.iter().enumerate() {
            let Some(deck) = self.sell_deck(&tenant.rating) else { continue };
            sold.insert(&deck.name);
            if let Some(error) = sell_conflict(&tenant.name, &tenant.rating, deck) {
                root.error(&format!("tenant.{index}"), error);
            } else if deck.rates.is_none() {
                root.warn(format!(
                    "the calls of tenant \"{}\" cannot be priced until its sell deck has rates: run holdline deck apply {} FILE",
                    tenant.name, deck.name
                ));
            }
        }
        sold.extend(self.decks.iter().filter_map(|deck| deck.base.as_ref()));
        for (index, deck) in self.decks.iter().enumerate() {
            if deck.trunks.is_empty() && !sold.contains(&deck.name) {
                root.warn(format!(
                    "deck \"{}\" prices nothing yet: set its `trunks` (--trunk), or make it a tenant's `sell_deck`",
                    deck.name
                ));
            } else if let Some(error) = self.cost_conflict(deck) {
                root.error(&format!("deck.{index}"), error);
            }
        }
    }

    fn cost_conflict(&self, deck: &DeckConfig) -> Option<InvalidValue> {
        let name = &deck.name;
        let own = deck.layout.currency;
        if deck.trunks.is_empty() {
            return None;
        }
        let mut buyers = self.buyers(deck).into_iter();
        let (currency, tenant) = buyers.next()?;
        if let Some((other, second)) = buyers.next() {
            return Some(invalid(
                format!(
                    "mixed currencies: deck \"{name}\" prices the calls of tenant \"{tenant}\" ({currency}) and of tenant \"{second}\" ({other})"
                ),
                "use one currency, or give the tenants separate trunks and routes",
            ));
        }
        match (own?, deck.exchange_rate) {
            (own, None) if own != currency => Some(invalid(
                format!(
                    "mixed currencies: deck \"{name}\" is in {own}, but tenant \"{tenant}\" is billed in {currency}"
                ),
                format!(
                    "set the deck's exchange_rate (--exchange-rate) to the value of one {own} in {currency}"
                ),
            )),
            (own, Some(rate)) if own == currency && rate != Price::ONE => Some(invalid(
                format!(
                    "deck \"{name}\" has an exchange rate, but is already in {own}, the currency of tenant \"{tenant}\""
                ),
                format!("remove its exchange_rate, and convert the other decks to {own}"),
            )),
            _ => None,
        }
    }
}

fn sell_conflict(tenant: &Name, rating: &RatingConfig, deck: &DeckConfig) -> Option<InvalidValue> {
    let name = &deck.name;
    if deck.exchange_rate.is_some() {
        return Some(invalid(
            format!("sell deck \"{name}\" has an exchange rate, but prices are never converted"),
            "remove the deck's exchange_rate, or import a deck in the tenant's currency",
        ));
    }
    let (own, decks) = rating.currency.zip(deck.layout.currency).filter(|(a, b)| a != b)?;
    Some(invalid(
        format!(
            "mixed currencies: tenant \"{tenant}\" is billed in {own}, but its sell deck \"{name}\" is in {decks}"
        ),
        format!("use a deck in {own}, or change the tenant's currency"),
    ))
}
