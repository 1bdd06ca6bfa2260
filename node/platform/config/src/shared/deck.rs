//! `[[deck]]`: a carrier's rate deck. The configuration refers to the rates, which are stored
//! separately.

use std::collections::BTreeMap;

use holdline_deck::{
    Column, DateOrder, DecimalMark, DeckLayout, DialPrefix, Headings, Markup, Price, SpecialPrice,
};
use holdline_model::deck::RatesId;
use holdline_model::{Money, Name};
use holdline_routing::{Policy, TrunkGroup};

use crate::error::{InvalidValue, invalid};
use crate::reader::{Table, keys, ty};

const COLUMNS: [(&str, Column, &str); 29] = [
    (
        "prefix",
        Column::Prefix,
        "The number prefixes, as single codes, lists or ranges. Several columns are concatenated.",
    ),
    ("range_end", Column::RangeEnd, "The last code of a range that starts at the prefix."),
    ("destination", Column::Destination, "The carrier's name for the destination."),
    ("rate", Column::Rate, "The price per minute."),
    ("interstate", Column::Interstate, "The price per minute for interstate calls."),
    ("intrastate", Column::Intrastate, "The price per minute for intrastate calls."),
    (
        "indeterminate",
        Column::Indeterminate,
        "The price per minute if the jurisdiction is unknown.",
    ),
    ("connect_fee", Column::ConnectFee, "The fee for each answered call."),
    ("minimum", Column::Minimum, "The minimum billed duration in seconds."),
    (
        "increment",
        Column::Increment,
        "The billing increment in seconds, or minimum and increment as in `30/6`.",
    ),
    (
        "effective",
        Column::Effective,
        "The time at which the rate takes effect. Date and time columns are concatenated.",
    ),
    ("expires", Column::Expires, "The time at which the rate expires."),
    ("status", Column::Status, "A status such as `blocked` or `deleted`."),
    ("currency", Column::Currency, "The currency of the prices."),
    ("direction", Column::Direction, "The call direction. Rows marked `inbound` are skipped."),
    ("eea", Column::Eea, "The price per minute for callers in the European Economic Area (EEA)."),
    ("non_eea", Column::NonEea, "The price per minute for callers outside the EEA."),
    ("local", Column::Local, "The price per minute for callers in the called number's country."),
    ("no_caller_id", Column::NoCallerId, "The price per minute without a valid caller ID."),
    ("peak", Column::Peak, "The price per minute in the peak hours."),
    ("off_peak", Column::OffPeak, "The price per minute outside the peak hours."),
    ("weekend", Column::Weekend, "The price per minute on weekends."),
    (
        "surcharge",
        Column::Surcharge,
        "An amount that callers outside the EEA pay on top, per minute.",
    ),
    ("origin", Column::Origin, "The callers of a row: `EEA`, `non-EEA`, a group or prefixes."),
    (
        "time_band",
        Column::TimeBand,
        "The times of a row: `peak`, `off-peak`, `weekend`, or days and hours.",
    ),
    ("days", Column::Days, "The days of the week on which a row applies."),
    ("start_time", Column::StartTime, "The time of day from which a row applies."),
    ("end_time", Column::EndTime, "The time of day until which a row applies."),
    ("time_zone", Column::TimeZone, "The time zone of the time bands, the same in all rows."),
];

/// The largest percentage, and the largest amount per minute, of a markup.
const MAX_MARKUP: u64 = 100_000;

/// The maximum number of markups between an imported price and a sell price.
const MAX_BASES: usize = 8;

/// A `[[deck]]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeckConfig {
    pub name: Name,
    /// The trunks that the deck prices, sorted. A trunk has at most one deck.
    pub trunks: Vec<Name>,
    /// The trunks whose inbound calls it prices. A trunk has at most one such deck.
    pub inbound_trunks: Vec<Name>,
    /// `None` until a file is imported. Until then the deck has no effect. A markup has the rates
    /// and the currency of its base.
    pub rates: Option<RatesId>,
    /// The value of one unit of the deck's currency in the currency used to compare trunks.
    pub exchange_rate: Option<Price>,
    /// The format of the carrier's files.
    pub layout: DeckLayout,
    /// The deck on which this one is a markup.
    pub base: Option<Name>,
    /// What is added to `rates`, in order: the markups of the base, and then this deck's own.
    pub markups: Vec<Markup>,
}

pub(super) fn read(
    table: &Table<'_>,
    trunk_names: &[&str],
    deck_names: &[&str],
) -> Option<DeckConfig> {
    let orders = [("day_first", DateOrder::DayFirst), ("month_first", DateOrder::MonthFirst)];
    keys! { table:
        /// The deck's name.
        name: ty::name(), required();
        /// The trunks whose calls the deck prices. A trunk can have only one deck.
        trunks: ty::list(ty::reference("trunk", trunk_names)), defaults_to("the trunk with the same name");
        /// The carriers that charge these prices for the calls that they deliver, by the called number.
        inbound_trunks: ty::list(ty::reference("trunk", trunk_names)), or_default();
        /// The ID of the imported rates. `holdline deck apply` sets it. If a new document omits it,
        /// the current rates are kept.
        rates: ty::verbatim("string", parse_rates);
        /// Makes this a sell deck whose prices are those of another deck plus a markup. It follows
        /// every import of that deck, and has no trunks and no rates of its own.
        base: ty::reference("deck", deck_names);
        /// The percentage that is added to each price and connect fee of `base`.
        markup_percent: ty::money(), defaults_to("none");
        /// The amount that is then added to each price per minute.
        markup_per_minute: ty::money(), defaults_to("none");
        /// Special prices on top of `base`, by prefix, such as `{ "4915" = "0.018 60/1" }`: the price per
        /// minute, with optional increments and a connect fee as `+0.01`, or `"blocked"`.
        prices: ty::parsed::<BTreeMap<String, SpecialPrice>>("table of string"), defaults_to("none");
        /// The value of one unit of the deck's currency in the currency in which trunks are
        /// compared and tenants are billed, such as `"1.08"`.
        exchange_rate: ty::parsed::<Price>("string");
        /// The currency of the prices, as a three-letter code such as `"EUR"`.
        currency: ty::parsed("string"), defaults_to("detected");
        /// How to read a date such as 2/1/2027.
        dates: ty::choice(orders), defaults_to("detected");
        /// The UTC offset of effective dates that have none, such as `"+01:00"`.
        utc_offset: ty::parsed("string"), defaults_to("that of `time_zone`");
        /// The IANA time zone of the time bands and the effective dates, such as `Europe/Berlin`.
        /// Like the other keys that describe the file, it takes effect with the next import.
        time_zone: ty::parsed("string"), defaults_to("detected; UTC for dates");
        /// The peak hours, such as `"mon-fri 07:00-19:00"`. The rest of the week is off-peak.
        peak: ty::parsed("string"), defaults_to("detected");
        /// The times at which weekend prices apply, such as `"fri 18:00 - mon 08:00"`.
        weekend: ty::parsed("string"), defaults_to("detected, or sat-sun");
        /// The carrier's groups of origins, such as `{ "Zone 1" = "EEA, 44, 41" }`. A group named
        /// `EEA` replaces the built-in list of countries.
        origins: ty::parsed::<BTreeMap<String, String>>("table of string"), defaults_to("none");
        /// The sheet of an XLSX workbook that has the rates.
        sheet: ty::string::<String>(), defaults_to("detected");
        /// The columns that are not read, although they seem to change a price or to bar a call.
        ignore: ty::parsed("string or list of string"), defaults_to("none");
        /// The minimum and increment of the rows that state none, such as `"60/1"`.
        increment: ty::parsed("string"), defaults_to("detected");
        /// The factor that converts the prices to whole units of the currency, such as `"0.01"`.
        scale: ty::parsed("string"), defaults_to("detected");
        /// What separates decimals. The other mark then separates thousands.
        decimal: ty::choice([("point", DecimalMark::Point), ("comma", DecimalMark::Comma)]), defaults_to("detected");
        /// The country code to put before every prefix, for a deck with national prefixes.
        country_code: ty::int(1..=999);
        /// The columns of the carrier's files, if they are not detected correctly. Specify a heading,
        /// a column number starting at `"1"`, or a list of these. `""` means that the file has no
        /// such column.
        columns: ty::table(read_columns), or_default();
    }
    table.unique("name", name.as_ref());
    if exchange_rate == Some(Price::default()) {
        let problem = "an exchange rate of 0 makes every call free";
        table.error("exchange_rate", invalid(problem, "use a rate such as \"1.08\""));
    }
    let percent = markup(table, "markup_percent", markup_percent);
    let per_minute = markup(table, "markup_per_minute", markup_per_minute);
    let prices = special_prices(table, prices.unwrap_or_default());
    let markups =
        base.as_ref().map(|_| Markup { percent, per_minute, prices }).into_iter().collect();
    for key in ["trunks", "inbound_trunks", "rates", "exchange_rate"] {
        table.at_most_one("base", key);
    }
    let name = name?;
    let has_namesake =
        base.is_none() && inbound_trunks.is_empty() && trunk_names.contains(&name.as_str());
    let namesake = has_namesake.then(|| name.clone());
    let mut trunks = trunks.unwrap_or_else(|| namesake.into_iter().collect());
    trunks.sort();
    trunks.dedup();
    let origins = origins.unwrap_or_default();
    let layout = DeckLayout {
        columns,
        currency,
        dates,
        utc_offset,
        country_code,
        time_zone,
        peak,
        weekend,
        origins,
        sheet,
        ignore,
        increment,
        scale,
        decimal,
    };
    Some(DeckConfig { name, trunks, inbound_trunks, rates, exchange_rate, layout, base, markups })
}

fn markup(table: &Table<'_>, key: &str, amount: Option<Money>) -> Price {
    table.requires(key, "base");
    let units = u64::try_from(amount.unwrap_or_default().0).ok();
    let price = units.map(Price).filter(|price| price.0 <= MAX_MARKUP * Price::ONE.0);
    if price.is_none() {
        let problem = format!("the markup exceeds the maximum of {MAX_MARKUP}");
        table.error(key, invalid(problem, "write a markup of 20% as markup_percent = 20"));
    }
    price.unwrap_or_default()
}

fn special_prices(
    table: &Table<'_>,
    listed: BTreeMap<String, SpecialPrice>,
) -> Vec<(DialPrefix, SpecialPrice)> {
    table.requires("prices", "base");
    let mut prices = BTreeMap::new();
    for (text, price) in listed {
        match text.parse::<DialPrefix>().map(|prefix| prices.insert(prefix, price)) {
            Ok(None) => {}
            Ok(Some(_)) => {
                table.error("prices", invalid(format!("{text:?} is listed twice"), "remove one"))
            }
            Err(error) => table
                .error("prices", invalid(format!("{text:?} is not a prefix"), error.to_string())),
        }
    }
    prices.into_iter().collect()
}

/// Gives each markup the rates and the currency of the imported deck at the end of its bases.
pub(super) fn with_bases(root: &Table<'_>, decks: &[DeckConfig]) -> Vec<DeckConfig> {
    let names = root.names("deck");
    let base_of =
        |deck: &DeckConfig| decks.iter().find(|base| deck.base.as_ref() == Some(&base.name));
    let resolved = |deck: &DeckConfig| {
        let mut deck = deck.clone();
        let index = names.iter().position(|name| *name == deck.name.as_str()).unwrap_or(0);
        let fail = |error: InvalidValue| root.error(&format!("deck.{index}.base"), error);
        let bases = std::iter::successors(base_of(&deck), |base| base_of(base));
        let bases: Vec<&DeckConfig> = bases.take(MAX_BASES).collect();
        let Some(imported) = bases.last() else { return deck };
        if bases.iter().any(|base| base.name == deck.name) {
            let problem = format!("deck \"{}\" is a markup on itself, through its base", deck.name);
            fail(invalid(problem, "base it on a deck with imported rates"));
        } else if base_of(imported).is_some() {
            let problem = format!("a price would pass through more than {MAX_BASES} markups");
            fail(invalid(problem, "base the deck on one with imported rates"));
        }
        if let Some((own, other)) = deck.layout.currency.zip(imported.layout.currency)
            && own != other
        {
            let problem = format!("the deck is in {own}, but its base is in {other}");
            fail(invalid(problem, "remove its `currency`: a markup converts no prices"));
        }
        deck.rates = imported.rates;
        deck.layout.currency = imported.layout.currency.or(deck.layout.currency);
        let inherited = bases.iter().rev().flat_map(|base| &base.markups);
        deck.markups = inherited.chain(&deck.markups).cloned().collect();
        deck
    };
    decks.iter().map(resolved).collect()
}

fn read_columns(table: &Table<'_>) -> Option<BTreeMap<Column, Headings>> {
    let columns = COLUMNS.into_iter().filter_map(|(key, column, description)| {
        let headings = table.key(key, ty::parsed("string or list of string"), description);
        Some((column, headings.defaults_to("detected")?))
    });
    Some(columns.collect())
}

/// Receives the ID verbatim: `RatesId::named_in` searches the raw text of the document and would
/// miss an ID that is written with escape sequences.
fn parse_rates(text: &str) -> Result<RatesId, InvalidValue> {
    text.parse().map_err(|error| invalid(error, "remove the key; `holdline deck apply` sets it"))
}

/// Reports trunks with two decks, and least-cost groups that would compare different currencies.
pub(super) fn check_conflicts(root: &Table<'_>, decks: &[DeckConfig], groups: &[TrunkGroup]) {
    let names = root.names("deck");
    for (count, deck) in decks.iter().enumerate() {
        let mut earlier = decks.iter().take(count).filter(|other| other.name != deck.name);
        if let Some(conflict) = earlier.find_map(|other| deck.conflict(other, groups)) {
            let index = names.iter().position(|name| *name == deck.name.as_str()).unwrap_or(0);
            root.error(&format!("deck.{index}"), conflict);
        }
    }
}

impl DeckConfig {
    /// Returns whether the deck has the costs of a trunk's calls, in either direction.
    #[must_use]
    pub const fn has_costs(&self) -> bool {
        !self.trunks.is_empty() || !self.inbound_trunks.is_empty()
    }

    /// Returns the deck's own special prices, without those of its bases.
    #[must_use]
    pub fn special_prices(&self) -> &[(DialPrefix, SpecialPrice)] {
        self.markups.last().map_or(&[], |markup| &markup.prices)
    }

    fn conflict(&self, other: &Self, groups: &[TrunkGroup]) -> Option<InvalidValue> {
        if let Some(trunk) =
            self.inbound_trunks.iter().find(|trunk| other.inbound_trunks.contains(trunk))
        {
            let problem =
                format!("trunk \"{trunk}\" already has the inbound deck \"{}\"", other.name);
            return Some(invalid(problem, "remove it from the `inbound_trunks` of one deck"));
        }
        if let Some(trunk) = self.trunks.iter().find(|trunk| other.trunks.contains(trunk)) {
            let problem = format!("trunk \"{trunk}\" already has the deck \"{}\"", other.name);
            return Some(invalid(problem, "remove it from the `trunks` of one deck"));
        }
        let currency = |deck: &Self| deck.layout.currency.filter(|_| deck.exchange_rate.is_none());
        let (own, others) = currency(self).zip(currency(other)).filter(|(a, b)| a != b)?;
        let uses = |group: &TrunkGroup, deck: &Self| {
            group.members.iter().any(|member| deck.trunks.contains(&member.trunk))
        };
        let mut groups = groups.iter().filter(|group| group.policy == Policy::LeastCost);
        let group = groups.find(|group| uses(group, self) && uses(group, other))?;
        Some(invalid(
            format!(
                "trunk group \"{}\" would compare prices in {own} with prices in {others}",
                group.name
            ),
            format!("set exchange_rate (--exchange-rate) to the value of one {own} in {others}"),
        ))
    }
}
