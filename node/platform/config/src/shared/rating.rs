//! The keys of `[[tenant]]` that price its calls, and the rule that one CDR has one currency.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::{Currency, Name, Price, USERS};
use holdline_routing::{Route, UnpricedPolicy};

use super::SharedConfig;
use super::deck::DeckConfig;
use super::row::Resources;
use super::tenant::TenantConfig;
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

impl RatingConfig {
    /// Returns the decks with the prices that the tenant pays.
    pub fn decks(&self) -> impl Iterator<Item = &Name> {
        self.sell_deck.iter().chain(&self.inbound_deck)
    }
}

/// The callers that can reach the trunks of a carrier's deck, and the currency that they must have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CostReach {
    deck: Name,
    currency: Currency,
    /// `None` stands for all tenants.
    tenants: Option<BTreeSet<Name>>,
    /// The inbound trunks that a route admits, whatever their tenant.
    trunks: BTreeSet<Name>,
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
        /// `pass` it. Either way its CDR is marked `unpriced`. It also applies to the calls to the
        /// tenant's numbers while its inbound deck has no rates.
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
        let others =
            others.filter(|other| other.has_costs()).filter_map(|other| other.layout.currency);
        let others: BTreeSet<_> = others.collect();
        let shared = others.first().copied().filter(|_| others.len() == 1);
        self.buyers(deck).into_keys().next().or(shared)
    }

    /// Returns the currencies of the tenants whose calls may reach a deck's trunks, each with the title
    /// of one such tenant. Where all tenants may, a profile stands for its rows.
    fn buyers(&self, deck: &DeckConfig) -> BTreeMap<Currency, String> {
        let tenants = self.callers(deck, &self.routes_to(deck));
        let may_call = |name: &Name| tenants.as_ref().is_none_or(|tenants| tenants.contains(name));
        let profiles = self.profiles.values().filter(|_| tenants.is_none());
        let profiles = profiles.map(|profile| ("profile", &profile.tenant));
        let listed = self.tenants.iter().filter(|tenant| may_call(&tenant.name));
        let buyers = profiles.chain(listed.map(|tenant| ("tenant", tenant)));
        let buyers = buyers.filter_map(|(kind, tenant)| {
            Some((self.billed_in(&tenant.rating)?, format!("{kind} \"{}\"", tenant.name)))
        });
        buyers.collect()
    }

    /// Returns the routes that lead to a deck's trunks.
    fn routes_to(&self, deck: &DeckConfig) -> Vec<&Route> {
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
        routes.collect()
    }

    /// Returns the tenants that may use one of the routes to a deck's trunks, or `None` if every tenant
    /// may. A carrier can deliver a call to any tenant.
    fn callers(&self, deck: &DeckConfig, routes: &[&Route]) -> Option<BTreeSet<Name>> {
        if !deck.inbound_trunks.is_empty() {
            return None;
        }
        let tenants: Option<Vec<_>> = routes.iter().map(|route| self.tenants_of(route)).collect();
        Some(tenants?.into_iter().flatten().cloned().collect())
    }

    pub(super) fn cost_reaches(&self) -> Vec<CostReach> {
        let reaches = self.decks.iter().filter(|deck| deck.has_costs()).filter_map(|deck| {
            let routes = self.routes_to(deck);
            let by_trunk = routes.iter().filter(|route| route.when.tenants.is_empty());
            Some(CostReach {
                deck: deck.name.clone(),
                currency: self.cost_currency(deck)?,
                tenants: self.callers(deck, &routes),
                trunks: by_trunk.flat_map(|route| route.when.trunks.iter().cloned()).collect(),
            })
        });
        reaches.collect()
    }

    /// Reports if the CDRs of a row would have mixed currencies.
    pub(crate) fn check_row_rating(&self, root: &Table<'_>, row: &Resources) {
        let Some(tenant) = row.tenants.first() else { return };
        let name = &tenant.name;
        let has_currency = tenant.rating.currency.is_some();
        let key = if has_currency { "tenant.0.currency" } else { "tenant.0.sell_deck" };
        if let Some(error) = self.sell_conflict("tenant", tenant) {
            return root.error(key, error);
        }
        if let Some(error) = self.inbound_conflict("tenant", tenant) {
            return root.error("tenant.0.inbound_deck", error);
        }
        let Some(own) = self.billed_in(&tenant.rating) else { return };
        let reaches = |cost: &&CostReach| {
            cost.tenants.as_ref().is_none_or(|tenants| tenants.contains(name))
                || row.trunks.iter().any(|trunk| cost.trunks.contains(&trunk.name))
        };
        let mut foreign = self.costs.iter().filter(|cost| cost.currency != own);
        if let Some(CostReach { deck, currency, .. }) = foreign.find(reaches) {
            let problem = format!(
                "mixed currencies: tenant \"{name}\" is billed in {own}, but deck \"{deck}\" gives the costs of its calls in {currency}"
            );
            let fix = "use one currency, set the deck's exchange_rate, or give the tenant separate trunks and routes";
            root.error(key, invalid(problem, fix));
        }
    }

    /// Returns whether the decks of `new` may give a row another currency, or make it invalid.
    pub(crate) fn rates_differently(&self, new: &Self, tenant: &TenantConfig) -> bool {
        let terms = |document: &Self, name: &Name| {
            let deck = document.decks.iter().find(|deck| deck.name == *name)?;
            Some((deck.layout.currency, deck.exchange_rate))
        };
        let currency = self.billed_in(&tenant.rating);
        tenant.rating.decks().any(|name| terms(self, name) != terms(new, name))
            || currency != new.billed_in(&tenant.rating)
            || (currency.is_some() && self.costs != new.costs)
    }

    /// Returns the currency of each deck that has one.
    pub(crate) fn deck_currencies(&self) -> BTreeMap<Name, Currency> {
        let decks = self.decks.iter();
        decks.filter_map(|deck| Some((deck.name.clone(), deck.layout.currency?))).collect()
    }

    /// `kind` is `tenant` or `profile`.
    fn sell_conflict(&self, kind: &str, tenant: &TenantConfig) -> Option<InvalidValue> {
        let title = || format!("{kind} \"{}\"", tenant.name);
        sell_conflict(title, &tenant.rating, self.sell_deck(&tenant.rating)?)
    }

    /// Checks that a tenant's inbound deck has its prices in the tenant's currency. The account takes
    /// its currency from `currency` or the sell deck, so one of them must state it.
    fn inbound_conflict(&self, kind: &str, tenant: &TenantConfig) -> Option<InvalidValue> {
        let name = tenant.rating.inbound_deck.as_ref()?;
        let deck = self.decks.iter().find(|deck| deck.name == *name)?;
        if deck.exchange_rate.is_some() {
            return Some(invalid(
                format!(
                    "inbound deck \"{name}\" has an exchange rate, but prices are never converted"
                ),
                "remove the deck's exchange_rate, or import a deck in the tenant's currency",
            ));
        }
        let decks = deck.layout.currency?;
        let title = format!("{kind} \"{}\"", tenant.name);
        match self.billed_in(&tenant.rating) {
            Some(own) if own == decks => None,
            Some(own) => Some(invalid(
                format!(
                    "mixed currencies: {title} is billed in {own}, but its inbound deck \"{name}\" is in {decks}"
                ),
                format!("use a deck in {own}, or change the tenant's currency"),
            )),
            None => Some(invalid(
                format!("{title} has no currency, but its inbound deck \"{name}\" is in {decks}"),
                format!("set currency = \"{decks}\""),
            )),
        }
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

    /// Reports mixed currencies, and returns the decks that price nothing.
    pub(super) fn check_rating(&self, root: &Table<'_>) -> Vec<Name> {
        let mut sold = BTreeSet::new();
        for (index, name) in root.names("profile").into_iter().enumerate() {
            let Some(profile) = self.profiles.get(name) else { continue };
            sold.extend(profile.tenant.rating.decks());
            let conflict = self.sell_conflict("profile", &profile.tenant);
            if let Some(error) =
                conflict.or_else(|| self.inbound_conflict("profile", &profile.tenant))
            {
                root.error(&format!("profile.{index}"), error);
            }
        }
        for (index, tenant) in self.tenants.iter().enumerate() {
            sold.extend(tenant.rating.decks());
            if let Some(error) = self.inbound_conflict("tenant", tenant) {
                root.error(&format!("tenant.{index}"), error);
            }
            let Some(deck) = self.sell_deck(&tenant.rating) else { continue };
            if let Some(error) = self.sell_conflict("tenant", tenant) {
                root.error(&format!("tenant.{index}"), error);
            } else if deck.rates.is_none() {
                root.warn(format!(
                    "the calls of tenant \"{}\" cannot be priced until its sell deck has rates: run holdline deck apply {} FILE",
                    tenant.name, deck.name
                ));
            }
        }
        sold.extend(self.decks.iter().filter_map(|deck| deck.base.as_ref()));
        let mut idle = Vec::new();
        for (index, deck) in self.decks.iter().enumerate() {
            if !deck.has_costs()
                && !sold.contains(&deck.name)
                && !root.is_elsewhere("sell_deck", &deck.name)
            {
                idle.push(deck.name.clone());
            } else if let Some(error) = self.cost_conflict(deck) {
                root.error(&format!("deck.{index}"), error);
            }
            let profiles = self.profiles.values().map(|profile| &profile.tenant);
            let mut tenants = self.tenants.iter().chain(profiles);
            if deck.rates.is_none()
                && tenants.any(|tenant| tenant.rating.inbound_deck.as_ref() == Some(&deck.name))
            {
                root.warn(format!(
                    "inbound deck \"{0}\" has no rates, so the calls that it prices are unpriced, and rejected unless `unpriced = \"pass\"`: run holdline deck apply {0} FILE",
                    deck.name
                ));
            }
        }
        idle
    }

    fn cost_conflict(&self, deck: &DeckConfig) -> Option<InvalidValue> {
        let name = &deck.name;
        let own = deck.layout.currency;
        if !deck.has_costs() {
            return None;
        }
        let mut buyers = self.buyers(deck).into_iter();
        let (currency, tenant) = buyers.next()?;
        if let Some((other, second)) = buyers.next() {
            return Some(invalid(
                format!(
                    "mixed currencies: deck \"{name}\" prices the calls of {tenant} ({currency}) and of {second} ({other})"
                ),
                "use one currency, or give the tenants separate trunks and routes",
            ));
        }
        match (own?, deck.exchange_rate) {
            (own, None) if own != currency => Some(invalid(
                format!(
                    "mixed currencies: deck \"{name}\" is in {own}, but {tenant} is billed in {currency}"
                ),
                format!(
                    "set the deck's exchange_rate (--exchange-rate) to the value of one {own} in {currency}"
                ),
            )),
            (own, Some(rate)) if own == currency && rate != Price::ONE => Some(invalid(
                format!(
                    "deck \"{name}\" has an exchange rate, but is already in {own}, the currency of {tenant}"
                ),
                format!("remove its exchange_rate, and convert the other decks to {own}"),
            )),
            _ => None,
        }
    }
}

fn sell_conflict(
    title: impl Fn() -> String,
    rating: &RatingConfig,
    deck: &DeckConfig,
) -> Option<InvalidValue> {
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
            "mixed currencies: {} is billed in {own}, but its sell deck \"{name}\" is in {decks}",
            title()
        ),
        format!("use a deck in {own}, or change the tenant's currency"),
    ))
}
