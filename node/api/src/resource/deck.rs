//! Rate decks, imports and lookups. Prices are exact decimals, sent as strings.

use std::collections::BTreeMap;

use holdline_deck::{DialPrefix, ImportReport, Jurisdiction, RateStatus, RateTable, Tariff};
use holdline_model::Millis;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{ConfigChangedView, ConfigQuery};
use crate::endpoint::{Raw, declare};
use crate::page::PageView;
use crate::time::{self, Timestamp};

declare! {
    list_decks() -> PageView<DeckView>: GET "/v1/decks", ANY, AllTenants, Never;
    get_deck(name: &str) -> DeckView: GET "/v1/decks/{name}", ANY, AllTenants, Never;
    remove_deck(name: &str) ?ConfigQuery -> ConfigChangedView:
        DELETE "/v1/decks/{name}", OPERATOR, AllTenants, Change;
    list_deck_versions(name: &str) -> PageView<DeckVersionView>:
        GET "/v1/decks/{name}/versions", RECORDS, AllTenants, Never;
    export_deck(name: &str) ?DeckExportQuery -> Raw:
        GET "/v1/decks/{name}/export", RECORDS, AllTenants, Never;
    look_up_rates() ?RateQuery -> PageView<DeckRateView>:
        GET "/v1/rates", RECORDS, AllTenants, Never;
    put_deck(name: &str) ?DeckQuery -> DeckChangedView:
        PUT "/v1/decks/{name}", OPERATOR, AllTenants, Change;
}

/// A rate deck.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeckView {
    /// The deck's name.
    pub name: String,
    /// The trunks whose calls it prices.
    pub trunks: Vec<String>,
    /// The version of the current rates, as CDRs cite it; `null` until a file has been imported.
    pub rates: Option<String>,
    /// The number of prefixes.
    pub prefixes: usize,
    /// The memory that the rates use on each node.
    pub memory_bytes: usize,
    /// The currency of the prices.
    pub currency: Option<String>,
    /// The factor that converts that currency when trunks are compared for LCR.
    pub exchange_rate: Option<String>,
    /// The layout stored for the next import: columns, currency, dates, utc_offset and
    /// country_code.
    #[schema(value_type = Object)]
    pub layout: holdline_deck::DeckLayout,
}

/// A version of a deck's rates, and when it was active.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeckVersionView {
    /// The version, as in a CDR's `sell_deck_version` and `cost_deck_version`.
    pub version: String,
    /// The configuration version that activated it, or the oldest one that is retained.
    pub config_version: u64,
    /// When that configuration version became active.
    pub activated_at: Timestamp,
    /// When the rates were replaced; `null` for the current ones.
    pub replaced_at: Option<Timestamp>,
    /// The author of the configuration version.
    pub author: String,
    /// The author's comment.
    pub comment: String,
    /// Whether the rates are still stored, so that they can be looked up, exported and restored.
    pub stored: bool,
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
    pub currency: Option<String>,
    /// The file's column headings, by field.
    pub columns: BTreeMap<String, Vec<String>>,
    /// The fields whose column was specified, in this import or an earlier one. The others were
    /// detected.
    pub explicit_columns: Vec<String>,
    /// Other settings that were detected.
    pub guesses: Vec<String>,
    /// Contents that are valid but may be mistakes.
    pub warnings: Vec<String>,
}

/// One deck's rate for a call.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DeckRateView {
    /// The deck's name.
    pub deck: String,
    /// The longest matching prefix; `null` if none matches, in which case the deck's trunks are not
    /// tried.
    pub prefix: Option<String>,
    /// The carrier's name for the destination.
    pub destination: Option<String>,
    /// Whether the carrier blocks the prefix. A blocked prefix has no prices.
    pub blocked: bool,
    /// When the rate takes effect.
    pub effective_at: Option<Timestamp>,
    /// When the rate expires.
    pub expires_at: Option<Timestamp>,
    /// The currency of the prices.
    pub currency: Option<String>,
    /// The call's jurisdiction, if the deck distinguishes them.
    pub jurisdiction: Option<String>,
    /// The price per minute for this call.
    pub rate: Option<String>,
    /// The interstate price per minute.
    pub interstate: Option<String>,
    /// The intrastate price per minute.
    pub intrastate: Option<String>,
    /// The fee per answered call.
    pub connect_fee: Option<String>,
    /// The minimum billed duration.
    pub minimum_s: Option<u16>,
    /// The billing increment after the minimum.
    pub increment_s: Option<u16>,
    /// The billed duration for this call.
    pub billed_seconds: Option<u64>,
    /// The total price of this call.
    pub price: Option<String>,
}

/// A call to be priced.
#[derive(Clone, Copy, Debug)]
pub struct RatedCall {
    /// The called number.
    pub to: DialPrefix,
    /// The start time.
    pub at: Millis,
    /// The jurisdiction, which selects the rate.
    pub jurisdiction: Jurisdiction,
    /// The duration.
    pub seconds: u32,
}

impl From<ImportReport> for DeckFileView {
    fn from(report: ImportReport) -> Self {
        let ImportReport {
            layout,
            columns,
            guesses,
            warnings,
            rows,
            prefixes,
            blocked,
            later,
            start,
            outliers,
        } = report;
        let columns = columns.into_iter().map(|(column, at)| (column.to_string(), at)).collect();
        let explicit_columns = layout.columns.keys().map(ToString::to_string).collect();
        let currency = layout.currency.map(|currency| currency.to_string());
        Self {
            rows,
            prefixes,
            blocked,
            future: later,
            effective_at: start.map(time::format),
            outliers,
            currency,
            columns,
            explicit_columns,
            guesses,
            warnings,
        }
    }
}

impl DeckRateView {
    /// Looks up a call in a deck's rates.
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

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RateQuery {
    /// The called number, with its country code
    #[param(example = "4915112345678")]
    pub callee: String,
    /// The calling number, which determines the jurisdiction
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
}
