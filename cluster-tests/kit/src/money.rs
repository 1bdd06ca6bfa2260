//! A sell deck in which every second costs one cent, and the accounts that pay for it.

use std::assert_matches;
use std::sync::Arc;

use holdline_model::balance::{Account, SpendLimits, TopUp};
use holdline_model::limit::LimitConfig;
use holdline_model::{Command, ConfigVersion, Millis, Money, Reply, SetConfig, State as _};
use holdline_routing::{InboundDecks, RateDeck, Routing, SellTerms, UnpricedPolicy};

use crate::consensus::Consensus;

const DECK: &[u8] = b"prefix,rate,duration,increment\n1,0.60,1,1\n49,0.60,1,1\n";

/// Returns this many cents.
#[must_use]
pub const fn cents(cents: i128) -> Money {
    Money(cents * (Money::ONE.0 / 100))
}

fn deck() -> RateDeck {
    let table = holdline_deck::import(DECK, Default::default(), None, Millis(0)).unwrap().table;
    let name = "retail".into();
    let version = holdline_deck::rates_id(DECK);
    RateDeck { name, version, table: table.into(), exchange_rate: None, currency: None }
}

/// Returns the routing with the deck as the tenant's inbound deck.
#[must_use]
pub fn priced_inbound(routing: &Routing, tenant: &str) -> Arc<Routing> {
    let terms = SellTerms { deck: Some(deck()), currency: None, unpriced: UnpricedPolicy::Pass };
    let of_tenants = [(tenant.into(), terms)].into();
    let decks = InboundDecks { of_tenants, ..InboundDecks::default() };
    Arc::new(routing.clone().with_version(1).with_inbound_decks(decks))
}

/// Returns the routing with the sell deck for these tenants.
#[must_use]
pub fn priced(routing: &Routing, tenants: &[&str]) -> Arc<Routing> {
    let terms = SellTerms { deck: Some(deck()), currency: None, unpriced: UnpricedPolicy::Pass };
    let terms = tenants.iter().map(|tenant| ((*tenant).to_owned(), terms.clone()));
    Arc::new(routing.clone().with_version(1).with_sell_terms(terms.collect()))
}

impl Consensus {
    /// Commits a configuration whose only limit is this credit limit.
    pub fn set_credit_limit(&mut self, tenant: &str, limit: Money) {
        let limits = SpendLimits { credit: Some(limit), ..SpendLimits::default() };
        self.configure(|set| set.spend_limits = [(tenant.into(), limits)].into());
    }

    /// Commits a configuration without limits, in which only these tenants exist. Until then, all do.
    pub fn set_tenants(&mut self, tenants: &[&str]) {
        self.configure(|set| set.tenants.0 = tenants.iter().map(|name| (*name).into()).collect());
    }

    fn configure(&mut self, change: impl FnOnce(&mut SetConfig)) {
        let version = self.config().unwrap().map_or(0, |config| config.version) + 1;
        let text = String::new();
        let author = String::new();
        let comment = String::new();
        let at = Millis(0);
        let mut set = SetConfig {
            config: ConfigVersion { version, text, at, author, comment, confirm_by: None },
            limits: LimitConfig::default(),
            spend_limits: std::collections::BTreeMap::new(),
            trunks: Vec::new(),
            tenants: holdline_model::access::DefinedTenants::default(),
            customers: holdline_model::limit::CustomerLimits::default(),
            cdr_keep_ms: 0,
            sinks: Vec::new(),
            webhooks: Vec::new(),
            profiles: std::collections::BTreeMap::new(),
            deck_currencies: std::collections::BTreeMap::new(),
            tenant_revision: None,
            if_unconfirmed: false,
            at,
        };
        change(&mut set);
        let reply = self.apply(&Command::SetConfig(Box::new(set)));
        assert_matches!(reply, Reply::At(_));
    }

    /// Commits a top-up with a new key.
    pub fn top_up(&mut self, tenant: &str, amount: Money) {
        let key = self.account(tenant).top_ups.to_string();
        let at = Millis(0);
        let tenant = tenant.into();
        let note = String::new();
        let actor = String::new();
        self.apply(&Command::TopUp(Box::new(TopUp { tenant, key, amount, note, actor, at })));
    }

    /// Returns the account of a tenant.
    #[must_use]
    pub fn account(&self, tenant: &str) -> Account {
        self.limits.accounts().get(&tenant.into()).cloned().unwrap_or_default()
    }
}
