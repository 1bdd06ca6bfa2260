//! Rate decks, their files and their rates. Prices are exact decimals, as texts.

use std::collections::BTreeMap;

use holdline_deck::{DialPrefix, ImportReport, Jurisdiction, RateStatus, RateTable, Tariff};
use holdline_model::Millis;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};
use crate::cluster_api::DeckFacts;

/// A rate deck.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeckView {
    /// Its name.
    pub name: String,
    /// Whose calls it prices.
    pub trunks: Vec<String>,
    /// The id of its rates; `null` before the first file.
    pub rates: Option<String>,
    /// How many prefixes they have.
    pub prefixes: usize,
    /// What they take on each node.
    pub memory_bytes: usize,
    /// Of its prices.
    pub currency: Option<String>,
    /// What one unit of that is worth where trunks are compared.
    pub exchange_rate: Option<String>,
    /// What is remembered for the carrier's next file: columns, currency, dates, utc_offset, country_code.
    #[schema(value_type = Object)]
    pub layout: holdline_deck::DeckLayout,
}

/// How a carrier's file was read.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeckFileView {
    /// Rows that were taken.
    pub rows: usize,
    /// Prefixes, with lists and ranges written out.
    pub prefixes: usize,
    /// Those of them that are blocked now.
    pub blocked: usize,
    /// Rates that come into force later.
    pub future: usize,
    /// Of the prices.
    pub currency: Option<String>,
    /// The headings, by what they hold.
    pub columns: BTreeMap<String, Vec<String>>,
    /// What of that was named, now or before; the rest is guessed.
    pub explicit_columns: Vec<String>,
    /// What else was guessed, a sentence each.
    pub guesses: Vec<String>,
    /// What is allowed but may be a slip.
    pub warnings: Vec<String>,
}

/// What a deck says of a number.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DeckRateView {
    /// Which deck.
    pub deck: String,
    /// The longest that matches; `null`: none does, and the deck's trunks are not tried.
    pub prefix: Option<String>,
    /// The carrier's name for it.
    pub destination: Option<String>,
    /// The carrier has blocked it, and there are no prices.
    pub blocked: bool,
    /// In force from then on.
    pub effective_at: Option<Timestamp>,
    /// In force before then.
    pub expires_at: Option<Timestamp>,
    /// Of the prices.
    pub currency: Option<String>,
    /// Of this call, if the deck has jurisdictions.
    pub jurisdiction: Option<String>,
    /// The price of a minute of this call.
    pub rate: Option<String>,
    /// That between two states.
    pub interstate: Option<String>,
    /// That within one.
    pub intrastate: Option<String>,
    /// For each answered call.
    pub connect_fee: Option<String>,
    /// The shortest time billed.
    pub minimum_s: Option<u16>,
    /// The step after it.
    pub increment_s: Option<u16>,
    /// What the duration that was asked for is billed as.
    pub billed_seconds: Option<u64>,
    /// What it costs.
    pub price: Option<String>,
}

/// A call whose price somebody asks for.
#[derive(Clone, Copy, Debug)]
pub struct RatedCall {
    /// The called number.
    pub to: DialPrefix,
    /// When it begins.
    pub at: Millis,
    /// Which price it has.
    pub jurisdiction: Jurisdiction,
    /// How long it is.
    pub seconds: u32,
}

impl From<DeckFacts> for DeckView {
    fn from(DeckFacts { config, table }: DeckFacts) -> Self {
        Self {
            name: config.name.to_string(),
            trunks: config.trunks.iter().map(ToString::to_string).collect(),
            rates: config.rates.map(|id| id.to_string()),
            prefixes: table.prefixes(),
            memory_bytes: table.memory_bytes(),
            currency: table.currency().map(ToString::to_string),
            exchange_rate: config.exchange_rate.map(|rate| rate.to_string()),
            layout: config.layout,
        }
    }
}

impl From<ImportReport> for DeckFileView {
    fn from(report: ImportReport) -> Self {
        let ImportReport { layout, columns, guesses, warnings, rows, prefixes, blocked, later } =
            report;
        let columns = columns.into_iter().map(|(column, at)| (column.to_string(), at)).collect();
        let explicit_columns = layout.columns.keys().map(ToString::to_string).collect();
        let currency = layout.currency.map(|currency| currency.to_string());
        Self { rows, prefixes, blocked, future: later, currency, columns, explicit_columns, guesses, warnings }
    }
}

impl DeckRateView {
    /// Looks a call up in the rates of a deck.
    #[must_use]
    pub fn new(deck: &str, table: &RateTable, call: RatedCall) -> Self {
        let RatedCall { to, at, jurisdiction, seconds } = call;
        let (deck, currency) = (deck.to_owned(), table.currency().map(ToString::to_string));
        let Some(rate) = table.lookup(to, at) else {
            return Self { deck, currency, ..Self::default() };
        };
        let Tariff { from, until, status, .. } = *rate.tariff;
        let priced = (status == RateStatus::Priced).then_some(rate.tariff);
        let by_state = priced.filter(|_| table.has_jurisdictions());
        Self {
            deck,
            prefix: Some(rate.prefix.to_string()),
            destination: Some(rate.destination().to_owned()).filter(|name| !name.is_empty()),
            blocked: priced.is_none(),
            effective_at: (from.0 > 0).then(|| time::format(from)),
            expires_at: (until < Tariff::NO_END).then(|| time::format(until)),
            currency,
            jurisdiction: by_state.map(|_| jurisdiction.as_str().to_owned()),
            rate: priced.map(|it| it.rate(jurisdiction).to_string()),
            interstate: by_state.map(|it| it.rate(Jurisdiction::Interstate).to_string()),
            intrastate: by_state.map(|it| it.rate(Jurisdiction::Intrastate).to_string()),
            connect_fee: priced.map(|it| it.connect_fee.to_string()),
            minimum_s: priced.map(|it| it.minimum_s),
            increment_s: priced.map(|it| it.increment_s),
            billed_seconds: priced.map(|it| it.billed_s(seconds)),
            price: priced.map(|it| it.price(jurisdiction, seconds).to_string()),
        }
    }
}
