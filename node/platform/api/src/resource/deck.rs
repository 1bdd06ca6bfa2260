//! Rate decks, imports and lookups. Prices are exact decimals, sent as strings.

use std::collections::BTreeMap;

use axum::body::Body;
use holdline_deck::{DeckRate, ImportReport, Jurisdiction, RateStatus, RateTable, Tariff};
pub use holdline_deck::{DialPrefix, SpecialPrice};
use holdline_derive::{View, endpoints};
use holdline_model::{Currency, Millis, Money, Name, Price};
use serde::{Deserialize, Serialize};
use serde_json::json;
use utoipa::{IntoParams, ToSchema};

use super::{ConfigChangedView, ConfigHeaders, ConfigQuery};
use crate::endpoint::Raw;
use crate::operation::{RequestBody, Segment, SegmentForm, status};
use crate::page::PageView;
use crate::route::Reply;
use crate::schema;
use crate::table::{Cell, Tone};
use crate::time::{self, Timestamp};

const DECK_NAME: Segment =
    Segment { description: "The deck's name", example: "carrier-a", form: SegmentForm::Name };

const SELL_DECK_NAME: Segment =
    Segment { description: "The sell deck's name", example: "retail", form: SegmentForm::Name };

const PREFIX: Segment = Segment {
    description: "The prefix, or `*` for all other numbers",
    example: "4915",
    form: SegmentForm::Name,
};

endpoints! {
    handler: DeckApi,
    tag: "configuration",

    /// List rate decks
    fn list_decks() -> Reply<PageView<DeckView>> {
        route: GET "/v1/decks",
        roles: ANY,
        audit: Never,
        responses: [status(200, "All decks, on one page")],
        command: "deck list",
    }

    /// Show a rate deck
    fn get_deck(#[path(DECK_NAME)] name: String) -> Reply<DeckView> {
        route: GET "/v1/decks/{name}",
        roles: ANY,
        audit: Never,
        responses: [status(200, "The deck")],
        problems: [NotFound],
        command: "deck show",
    }

    /// Import a rate file and activate it atomically; a million rows take about ten seconds
    fn put_deck(
        #[path(DECK_NAME)] name: String,
        query: DeckQuery,
        file: Body,
    ) -> Reply<DeckChangedView> {
        route: PUT "/v1/decks/{name}",
        roles: OPERATOR,
        audit: Change,
        parameters: [ConfigQuery, ConfigHeaders],
        body: RequestBody::csv("prefix,rate (EUR)\n49,0.0035\n")
            .description("The carrier's CSV or XLSX file, unmodified (docs/how-to/import-a-rate-deck.md)"),
        responses: [status(200, "How the file was interpreted, and the changes")],
        problems: [NotFound, AlreadyExists, InvalidDeck, AnyConfigChange],
    }

    /// Make a sell deck a markup on another deck, whose imports it follows
    fn put_deck_markup(
        #[path(SELL_DECK_NAME)] name: String,
        query: ConfigQuery,
        body: DeckMarkupBody,
    ) -> Reply<ConfigChangedView> {
        route: PUT "/v1/decks/{name}/markup",
        roles: OPERATOR,
        audit: Change,
        parameters: [ConfigHeaders],
        body: RequestBody::json(
            r#"{"base": "carrier-a", "percent": "20"}"#,
            r#"send, for example, {"base": "carrier-a", "percent": "20"}"#,
        ),
        responses: [status(200, "The changes")],
        problems: [AlreadyExists, AnyConfigChange],
    }

    /// Set the price of one prefix; in a markup, it is a special price on top of the base
    fn put_deck_price(
        #[path(DECK_NAME)] name: String,
        #[path(PREFIX)] prefix: String,
        query: ConfigQuery,
        body: DeckPriceBody,
    ) -> Reply<ConfigChangedView> {
        route: PUT "/v1/decks/{name}/prices/{prefix}",
        roles: OPERATOR,
        audit: Change,
        parameters: [ConfigHeaders],
        body: RequestBody::json(r#"{"price": "0.018 60/1"}"#, r#"send, for example, {"price": "0.018"}"#),
        responses: [status(200, "The changes")],
        problems: [NotFound, InvalidDeck, AnyConfigChange],
    }

    /// List the rates of a deck in the order of their prefixes
    fn list_deck_rates(#[path(DECK_NAME)] name: String, query: DeckRowsQuery) -> PageView<DeckRowView> {
        route: GET "/v1/decks/{name}/rates",
        roles: RECORDS,
        audit: Never,
        responses: [status(200, "A page")],
        problems: [NotFound],
        command: "deck rates",
    }

    /// Remove a rate deck; its trunks become eligible for every number again
    fn remove_deck(
        #[path(DECK_NAME)] name: String,
        query: ConfigQuery,
    ) -> Reply<ConfigChangedView> {
        route: DELETE "/v1/decks/{name}",
        roles: OPERATOR,
        audit: Change,
        parameters: [ConfigHeaders],
        responses: [status(200, "The changes")],
        problems: [NotFound, AnyConfigChange],
    }

    /// List the versions of a rate deck, newest first, as far as the configuration history reaches
    fn list_deck_versions(#[path(DECK_NAME)] name: String) -> PageView<DeckVersionView> {
        route: GET "/v1/decks/{name}/versions",
        roles: RECORDS,
        audit: Never,
        responses: [status(200, "The versions, on one page")],
        problems: [NotFound],
        command: "deck history",
    }

    /// Export the rates of a deck as a CSV file that can be imported again
    fn export_deck(#[path(DECK_NAME)] name: String, query: DeckExportQuery) -> Reply<Raw> {
        route: GET "/v1/decks/{name}/export",
        roles: RECORDS,
        audit: Never,
        responses: [
            status(200, "One row per prefix and effective date")
                .content(&[("text/csv", schema::text)]),
        ],
        problems: [NotFound],
        // A deck has prefixes, not the numbers of people.
        handler_filters: true,
    }

    /// Look up the price of a call in each rate deck
    fn look_up_rates(query: RateQuery) -> PageView<DeckRateView> {
        route: GET "/v1/rates",
        roles: RECORDS,
        audit: Never,
        responses: [status(200, "One item per deck")],
        problems: [NotFound],
    }
}

/// A rate deck.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema, View)]
pub struct DeckView {
    #[view(column = "Deck")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    /// The trunks whose calls it prices.
    #[view(column = "Trunks")]
    #[schema(value_type = Vec<schema::Name>)]
    pub trunks: Vec<Name>,
    /// The carriers whose charges for delivering calls it has.
    #[view(detail = "Inbound trunks")]
    #[schema(value_type = Vec<schema::Name>)]
    pub inbound_trunks: Vec<Name>,
    #[view(column = "Prefixes")]
    pub prefixes: usize,
    /// The memory that the rates use on each node.
    #[view(column = "Memory", cell = Self::memory)]
    pub memory_bytes: usize,
    /// The currency of the prices.
    #[view(column = "Currency")]
    #[schema(value_type = Option<schema::Currency>)]
    pub currency: Option<Currency>,
    /// The factor that converts that currency when trunks are compared for LCR.
    #[view(column = "Exchange rate", cell = Self::factor)]
    #[schema(value_type = Option<schema::Money>)]
    pub exchange_rate: Option<Price>,
    /// The version of the current rates, as CDRs cite it; `null` until a file has been imported.
    #[view(column = "Version")]
    pub rates: Option<String>,
    /// The deck on which this one is a markup; `null` for an imported deck.
    #[view(detail = "Markup", cell = Self::markup)]
    #[schema(value_type = Option<schema::Name>)]
    pub base: Option<Name>,
    /// The percentage that is added to the prices of `base`.
    #[schema(value_type = Option<schema::Money>)]
    pub markup_percent: Option<Price>,
    /// The amount that is then added to each price per minute.
    #[schema(value_type = Option<schema::Money>)]
    pub markup_per_minute: Option<Price>,
    /// The number of special prices on top of `base`.
    #[view(detail = "Special prices")]
    #[serde(default)]
    pub special_prices: usize,
    /// The layout stored for the next import: its columns, currency, time zone and other options.
    #[view(detail = "Layout", cell = Self::saved_layout)]
    #[schema(value_type = Object)]
    pub layout: holdline_deck::DeckLayout,
}

/// A markup on another deck.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeckMarkupBody {
    /// The deck whose prices are marked up.
    pub base: String,
    /// The percentage that is added to each price and connect fee, such as `"20"`.
    #[serde(default)]
    #[schema(value_type = Option<schema::Money>)]
    pub percent: Option<Price>,
    /// The amount that is then added to each price per minute, such as `"0.002"`.
    #[serde(default)]
    #[schema(value_type = Option<schema::Money>)]
    pub per_minute: Option<Price>,
}

/// The price of one prefix.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeckPriceBody {
    /// The price per minute, optionally with increments and a connect fee, as in `0.018 60/1 +0.01`, or
    /// `blocked`. What it omits stays as it is. `null` removes the price.
    #[schema(value_type = Option<String>)]
    #[serde(deserialize_with = "Option::deserialize")]
    pub price: Option<SpecialPrice>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DeckRowsQuery {
    /// Only the rates that match this number, start with this prefix, or have this text in their destination
    pub search: Option<String>,
    /// Maximum number of items
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    pub cursor: Option<String>,
}

/// A row of a deck.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema, View)]
pub struct DeckRowView {
    /// The prefix; `*` for all other numbers.
    #[view(column = "Prefix")]
    pub prefix: String,
    /// The carrier's name for the destination.
    #[view(column = "Destination")]
    pub destination: String,
    /// The prices, the increments and any restriction, in words.
    #[view(column = "Price")]
    pub terms: String,
    /// The terms as `PUT /v1/decks/{name}/prices/{prefix}` takes them; `null` if it cannot express them.
    pub price: Option<String>,
    /// When the rate takes effect.
    #[view(column = "Effective")]
    pub effective_at: Option<Timestamp>,
    /// When it expires.
    #[view(column = "Expires")]
    pub expires_at: Option<Timestamp>,
    /// Whether it is a special price on top of the deck's base.
    #[view(column = "Special")]
    pub special: bool,
}

impl DeckRowView {
    #[must_use]
    pub fn new(rate: &DeckRate<'_>, special: bool) -> Self {
        let Tariff { from, until, .. } = *rate.tariff;
        Self {
            prefix: Some(rate.prefix.to_string())
                .filter(|digits| !digits.is_empty())
                .unwrap_or_else(|| "*".to_owned()),
            destination: rate.destination().to_owned(),
            terms: rate.to_string(),
            price: SpecialPrice::of(rate.tariff).map(String::from),
            effective_at: (from.0 > 0).then(|| time::format(from)),
            expires_at: (until < Tariff::NO_END).then(|| time::format(until)),
            special,
        }
    }
}

/// The prices that an import changes. The amounts are in the deck's currency.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct PriceChangesView {
    /// The number of prefixes that are added, removed or priced differently.
    pub count: usize,
    /// The 1,000 of them that matter most.
    pub items: Vec<PriceChangeView>,
    /// In a dry run, the number of calls that the deck has priced in the last 30 days.
    pub calls: Option<u64>,
    /// How much more they would have cost.
    #[schema(value_type = Option<schema::Money>)]
    pub difference: Option<Money>,
    /// Whether only the first 20,000 CDRs of some day were read.
    pub sampled: bool,
}

/// A prefix whose price an import changes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema, View)]
pub struct PriceChangeView {
    #[view(column = "Prefix")]
    pub prefix: String,
    /// The carrier's name for the destination.
    #[view(column = "Destination")]
    pub destination: String,
    /// Its terms so far; `null` if it is new.
    #[view(column = "Before")]
    pub before: Option<String>,
    /// Its new terms; `null` if it is removed or blocked.
    #[view(column = "After")]
    pub after: Option<String>,
    /// In a dry run, its calls in the last 30 days.
    #[view(column = "Calls")]
    pub calls: Option<u64>,
    /// How much more they would have cost.
    #[view(column = "Difference")]
    #[schema(value_type = Option<schema::Money>)]
    pub difference: Option<Money>,
}

impl PriceChangesView {
    /// Returns the effect on recent calls as one line, if it is known.
    #[must_use]
    pub fn summary(&self) -> Option<String> {
        let (calls, difference) = self.calls.zip(self.difference)?;
        let calls = holdline_model::counted(calls, "call");
        let which =
            if self.sampled { format!("a sample of {calls}") } else { format!("the {calls}") };
        let how = if difference < Money::ZERO { "less" } else { "more" };
        Some(format!(
            "{which} of the last 30 days would have cost {} {how}",
            Money(difference.0.abs())
        ))
    }
}

/// A version of a deck's rates, and when it was active.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct DeckVersionView {
    /// The version, as in a CDR's `sell_deck_version` and `cost_deck_version`.
    #[view(column = "Version")]
    pub version: String,
    /// The configuration version that activated it, or the oldest one that is retained.
    #[view(column = "Config")]
    pub config_version: u64,
    /// When that configuration version became active.
    #[view(column = "Activated")]
    pub activated_at: Timestamp,
    /// When the rates were replaced; `null` for the current ones.
    #[view(column = "Replaced")]
    pub replaced_at: Option<Timestamp>,
    /// Whether the rates are still stored, so that they can be looked up, exported and restored.
    #[view(column = "Stored")]
    pub stored: bool,
    /// The author of the configuration version.
    #[view(column = "Author")]
    pub author: String,
    #[view(column = "Comment")]
    pub comment: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DeckExportQuery {
    /// The version of the rates; defaults to the current one
    pub version: Option<String>,
}

/// How a carrier's file was interpreted.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeckFileView {
    /// The number of rows imported.
    pub rows: usize,
    /// The number of prefixes, after expanding lists and ranges.
    pub prefixes: usize,
    /// The number of prefixes that are currently blocked.
    pub blocked: usize,
    /// The number of rates with an effective date in the future.
    pub future: usize,
    /// The future date before which the file changes nothing; `null` if it takes effect at once.
    pub effective_at: Option<Timestamp>,
    /// The number of prices that are far out of line. `warnings` lists the most extreme.
    pub outliers: usize,
    /// The currency of the prices.
    #[schema(value_type = Option<schema::Currency>)]
    pub currency: Option<Currency>,
    /// The file's column headings, by field.
    pub columns: BTreeMap<String, Vec<String>>,
    /// The fields whose column was specified, in this import or an earlier one. The others were
    /// detected.
    pub explicit_columns: Vec<String>,
    /// The headings of the columns that were not read.
    pub ignored_columns: Vec<String>,
    /// The first rows as they were understood.
    #[serde(default)]
    pub preview: Vec<String>,
    /// Other settings that were detected.
    pub guesses: Vec<String>,
    /// Contents that are valid but may be mistakes.
    pub warnings: Vec<String>,
}

/// One deck's rate for a call.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema, View)]
pub struct DeckRateView {
    #[view(column = "Deck")]
    #[schema(value_type = schema::Name)]
    pub deck: Name,
    /// The longest matching prefix; `null` if none matches, in which case the deck's trunks are not
    /// tried.
    #[view(column = "Prefix", cell = Self::matched_prefix)]
    pub prefix: Option<String>,
    /// The carrier's name for the destination.
    #[view(column = "Destination")]
    pub destination: Option<String>,
    /// Whether the carrier blocks the prefix. A blocked prefix has no prices.
    pub blocked: bool,
    /// When the rate takes effect.
    #[view(column = "Effective")]
    pub effective_at: Option<Timestamp>,
    pub expires_at: Option<Timestamp>,
    /// The currency of the prices.
    #[schema(value_type = Option<schema::Currency>)]
    pub currency: Option<Currency>,
    /// The call's jurisdiction, if the deck distinguishes them.
    pub jurisdiction: Option<CallJurisdiction>,
    /// The callers to which the rate is restricted, such as `non-EEA`; `null` if it is for all.
    pub origin: Option<String>,
    /// The times to which it is restricted, in the deck's time zone; `null` if it always applies.
    pub time_band: Option<String>,
    /// Both restrictions in words.
    pub restriction: Option<String>,
    /// The price per minute for this call.
    #[view(column = "Per minute", cell = Self::per_minute)]
    #[schema(value_type = Option<schema::Money>)]
    pub rate: Option<Price>,
    /// The interstate price per minute.
    #[schema(value_type = Option<schema::Money>)]
    pub interstate: Option<Price>,
    /// The intrastate price per minute.
    #[schema(value_type = Option<schema::Money>)]
    pub intrastate: Option<Price>,
    /// The fee per answered call.
    #[view(column = "Connect fee", cell = Self::fee)]
    #[schema(value_type = Option<schema::Money>)]
    pub connect_fee: Option<Price>,
    /// The minimum billed duration.
    pub minimum_s: Option<u16>,
    /// The billing increment after the minimum.
    #[view(column = "Increment", cell = Self::increments)]
    pub increment_s: Option<u16>,
    /// The billed duration for this call.
    #[view(column = "Billed", cell = Self::billed)]
    pub billed_seconds: Option<u64>,
    /// The total price of this call.
    #[view(column = "Price", cell = Self::total)]
    #[schema(value_type = Option<schema::Money>)]
    pub price: Option<Price>,
}

/// Whether a call stays within one US state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = Jurisdiction)]
pub enum CallJurisdiction {
    Interstate,
    Intrastate,
    Indeterminate,
}

/// A call to be priced.
#[derive(Clone, Copy, Debug)]
pub struct RatedCall<'a> {
    /// The calling number, which may be empty.
    pub caller: &'a str,
    /// The called number.
    pub to: DialPrefix,
    /// When the call starts.
    pub at: Millis,
    /// Selects one of the prefix's three rates.
    pub jurisdiction: Jurisdiction,
    /// The duration.
    pub seconds: u32,
}

impl DeckView {
    fn memory(&self) -> Cell {
        Cell::Number(format!("{} KiB", self.memory_bytes.div_ceil(1 << 10)))
    }

    fn factor(&self) -> Option<Cell> {
        self.exchange_rate.map(exact)
    }

    fn markup(&self) -> Option<String> {
        let percent = self.markup_percent?.to_string();
        let percent = percent.trim_end_matches('0').trim_end_matches('.');
        Some(format!(
            "{} + {percent}% + {} per minute",
            self.base.as_ref()?,
            self.markup_per_minute?
        ))
    }

    /// Returns the import options that are set, except for the currency, which has a column.
    fn saved_layout(&self) -> Vec<String> {
        let layout = json!(self.layout);
        let options = layout.as_object().into_iter().flatten();
        let options = options.filter(|(key, value)| *key != "currency" && !value.is_null());
        options.map(|(key, value)| format!("{key} = {value}")).collect()
    }
}

impl From<ImportReport> for DeckFileView {
    fn from(report: ImportReport) -> Self {
        let columns = report.columns.into_iter();
        Self {
            rows: report.rows,
            prefixes: report.prefixes,
            blocked: report.blocked,
            future: report.later,
            effective_at: report.start.map(time::format),
            outliers: report.outliers,
            currency: report.layout.currency,
            columns: columns.map(|(column, headings)| (column.to_string(), headings)).collect(),
            explicit_columns: report.layout.columns.keys().map(ToString::to_string).collect(),
            ignored_columns: report.ignored,
            preview: report.preview,
            guesses: report.guesses,
            warnings: report.warnings,
        }
    }
}

impl DeckRateView {
    /// Looks up a call in a deck's rates.
    #[must_use]
    pub fn new(deck: Name, table: &RateTable, call: RatedCall<'_>) -> Self {
        let RatedCall { caller, to, at, jurisdiction, seconds } = call;
        let currency = table.currency().copied();
        let Some(rate) = table.lookup_from(caller, to, at) else {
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
            jurisdiction: by_state.map(|_| jurisdiction.into()),
            origin: rate.origin(),
            time_band: rate.time_band(),
            restriction: rate.restriction(),
            rate: priced.map(|tariff| tariff.rate(jurisdiction)),
            interstate: by_state.map(|tariff| tariff.rate(Jurisdiction::Interstate)),
            intrastate: by_state.map(|tariff| tariff.rate(Jurisdiction::Intrastate)),
            connect_fee: priced.map(|tariff| tariff.connect_fee),
            minimum_s: priced.map(|tariff| tariff.minimum_s),
            increment_s: priced.map(|tariff| tariff.increment_s),
            billed_seconds: priced.map(|tariff| tariff.billed_s(seconds)),
            price: priced.map(|tariff| tariff.price(jurisdiction, seconds)),
        }
    }

    fn matched_prefix(&self) -> Option<&str> {
        self.prefix.as_deref().map(|prefix| if prefix.is_empty() { "any" } else { prefix })
    }

    fn per_minute(&self) -> Cell {
        let calls = self.restriction.as_ref().map(|calls| format!(" {calls}")).unwrap_or_default();
        match (self.rate, self.jurisdiction, self.interstate.zip(self.intrastate)) {
            (None, ..) if self.blocked => Cell::State(Tone::Bad, format!("blocked{calls}")),
            (None, ..) => Cell::State(Tone::Plain, "no rate".to_owned()),
            (Some(rate), Some(kind), Some((inter, intra))) => {
                Cell::Number(format!("{rate} {kind} (inter {inter}, intra {intra}){calls}"))
            }
            (Some(rate), ..) => Cell::Number(format!("{rate}{calls}")),
        }
    }

    fn fee(&self) -> Option<Cell> {
        self.connect_fee.map(exact)
    }

    fn increments(&self) -> Option<String> {
        Some(format!("{}/{}", self.minimum_s?, self.increment_s?))
    }

    fn billed(&self) -> Option<Cell> {
        self.billed_seconds.map(|seconds| Cell::Number(format!("{seconds} s")))
    }

    fn total(&self) -> Option<Cell> {
        let currency = self.currency.map(|currency| format!(" {currency}")).unwrap_or_default();
        self.price.map(|price| Cell::Number(format!("{price}{currency}")))
    }
}

/// Returns a price with all its digits. The console would round a [`Cell::Money`].
fn exact(price: Price) -> Cell {
    Cell::Number(price.to_string())
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RateQuery {
    /// The called number, with its country code
    #[param(example = "4915112345678")]
    pub callee: String,
    /// The calling number, which determines the jurisdiction and the origin
    pub caller: Option<String>,
    /// The call's start time; defaults to now
    pub at: Option<String>,
    /// The call's duration in seconds; defaults to 60
    pub duration_s: Option<u32>,
    /// Only this deck
    pub deck: Option<String>,
    /// Only this version of a deck's rates, as a CDR cites it
    pub version: Option<String>,
}

/// The result of a rate deck import.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeckChangedView {
    /// How the file was interpreted.
    pub file: DeckFileView,
    /// The prices that change; `null` for the first import of a deck.
    pub prices: Option<PriceChangesView>,
    /// The resulting configuration change.
    #[serde(flatten)]
    pub config: ConfigChangedView,
}

/// Import settings. Except for `merge`, they are stored with the deck and reused for its next file.
#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct DeckQuery {
    /// The file lists only changes: keep the prefixes that it omits
    pub merge: Option<bool>,
    /// Comma-separated trunks that the deck prices; a new deck defaults to the trunk with the same
    /// name
    pub trunks: Option<String>,
    /// Comma-separated carriers that charge the deck's prices for the calls that they deliver
    pub inbound_trunks: Option<String>,
    /// Factor that converts the deck's currency when trunks are compared for LCR
    pub exchange_rate: Option<String>,
    /// Column headings by field, as JSON: `{"rate":"Premium"}`
    pub columns: Option<String>,
    /// Currency of the prices, such as EUR
    pub currency: Option<String>,
    /// Date order: `day_first` or `month_first`
    pub dates: Option<String>,
    /// UTC offset for times without a zone, such as -05:00
    pub utc_offset: Option<String>,
    /// Country code to prepend to every prefix
    pub country_code: Option<u16>,
    /// Time zone of the time bands and effective dates, such as Europe/Berlin
    pub time_zone: Option<String>,
    /// Peak hours, such as `mon-fri 07:00-19:00`
    pub peak: Option<String>,
    /// Times at which weekend prices apply, such as `sat-sun`
    pub weekend: Option<String>,
    /// Groups of origins by name, as JSON: `{"Zone 1":"EEA, 44"}`
    pub origins: Option<String>,
    /// Sheet of an XLSX workbook that has the rates
    pub sheet: Option<String>,
    /// Heading of a column that is not read, or several as a JSON list
    pub ignore: Option<String>,
    /// Minimum and increment of the rows that state none, such as 60/1
    pub increment: Option<String>,
    /// Factor that converts the prices to whole units of the currency, such as 0.01
    pub scale: Option<String>,
    /// What separates decimals: `point` or `comma`
    pub decimal: Option<String>,
}
