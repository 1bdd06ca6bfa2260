//! Finds the columns that make a price depend on the caller's origin or on the time.
//!
//! A carrier either has a price column for each case (`EEA`, `Non-EEA`, `Peak`, `Off-peak`), or repeats
//! a prefix in several rows that have a column for the origin, the days or the hours. A heading such
//! as `EEA peak` belongs to two [`Column`]s.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::cells::{self, is_blank, is_decimal};
use super::vocabulary::{CellWords, EEA, ORIGIN, PRICE};
use crate::scope::Scope;
use crate::week::clock;
use crate::{Column, RateStatus, WeekTimes};
use holdline_table::SheetRow;

/// The origin and the time band to which a price column is restricted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Variant {
    pub(super) origin: Option<Column>,
    pub(super) band: Option<Column>,
}

/// What the amounts in a column are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Amount {
    PerMinute,
    /// It is added to the price per minute.
    Surcharge,
    ConnectFee,
}

/// A column with the amounts of one [`Variant`].
#[derive(Clone, Copy, Debug)]
pub(super) struct VariantCell {
    pub(super) index: usize,
    pub(super) variant: Variant,
    pub(super) amount: Amount,
}

/// Which of the origin and the time band a file has price columns for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Spread {
    origins: bool,
    bands: bool,
}

/// The cells of each column.
pub(super) type Columns = BTreeMap<Column, Vec<usize>>;

impl Variant {
    /// Every call is one of these cases.
    pub(super) const CASES: [Self; 4] = [
        Self { origin: Some(Column::Eea), band: Some(Column::Peak) },
        Self { origin: Some(Column::Eea), band: Some(Column::OffPeak) },
        Self { origin: Some(Column::NonEea), band: Some(Column::Peak) },
        Self { origin: Some(Column::NonEea), band: Some(Column::OffPeak) },
    ];

    /// Returns whether `other` applies to all calls that this variant applies to.
    pub(super) fn is_within(self, other: Self) -> bool {
        (other.origin.is_none() || other.origin == self.origin)
            && (other.band.is_none() || other.band == self.band)
    }
}

impl Spread {
    pub(super) fn of(cells: &[VariantCell]) -> Self {
        Self {
            origins: cells.iter().any(|cell| cell.variant.origin.is_some()),
            bands: cells.iter().any(|cell| cell.variant.band.is_some()),
        }
    }

    /// Returns the part of a scope that all prices in one row of the file share.
    pub(super) const fn of_row(self, scope: Scope) -> Scope {
        Scope {
            origin: if self.origins { 0 } else { scope.origin },
            band: if self.bands { 0 } else { scope.band },
        }
    }
}

/// Returns the cells that are restricted to an origin or a time band.
pub(super) fn variant_cells(columns: &Columns) -> Vec<VariantCell> {
    let marked = ORIGINS.iter().chain(&BANDS).chain(&[Column::Surcharge]);
    let indexes: BTreeSet<_> = marked.filter_map(|column| columns.get(column)).flatten().collect();
    let cell = |&index: &usize| {
        let is_in = |column: &Column| columns.get(column).is_some_and(|all| all.contains(&index));
        let band = BANDS.into_iter().find(is_in);
        let origin = ORIGINS.into_iter().find(is_in).or(band.is_none().then_some(Column::NonEea));
        let amount = match [Column::ConnectFee, Column::Surcharge].each_ref().map(is_in) {
            [true, _] => Amount::ConnectFee,
            [false, true] => Amount::Surcharge,
            [false, false] => Amount::PerMinute,
        };
        VariantCell { index, variant: Variant { origin, band }, amount }
    };
    indexes.into_iter().map(cell).collect()
}

/// Maps the headings that are about origins and times. Also returns all cells that must not be read
/// as anything else, which include those that a better heading has displaced.
pub(super) fn detect(headings: &[String], rows: &[SheetRow]) -> (Columns, BTreeSet<usize>) {
    let words: Vec<_> = headings.iter().map(|heading| CellWords::of(heading)).collect();
    let mut prices = Vec::new();
    let mut conditions = Vec::new();
    for (index, heading) in words.iter().enumerate() {
        let sample = || rows.iter().map(move |row| row.cell(index)).filter(|cell| !is_blank(cell));
        // The first rows of a deck are often outside Europe, and have no such price.
        let is_priced = || {
            let is_named = heading.has(PRICE) || heading.has("surcharge*");
            sample().next().is_none()
                || sample().any(|cell| {
                    is_decimal(cell) || (is_named && is_price(cell)) || is_blocked(cell)
                })
        };
        if let Some(price) = price_of(heading).filter(|_| is_priced()) {
            prices.push((price, Reverse(heading.has("new neu*")), heading.has("current"), index));
        } else if let Some(column) = condition_of(heading, sample) {
            conditions.push((column, Reverse(heading.has("*prefix code*")), index));
        }
    }
    // In a North American deck, a local price is about rate centers.
    let has_eea = words.iter().any(|heading| heading.has(EEA));
    prices.retain(|((variant, _), ..)| has_eea || variant.origin != Some(Column::Local));
    // Beside "Start date" and "End date", "Start time" and "End time" belong to those.
    let count = |wanted: &[Column]| {
        wanted.iter().filter(|column| conditions.iter().any(|found| found.0 == **column)).count()
    };
    let has_end_date = words.iter().any(|heading| heading.has("end") && heading.has("date"));
    let has_hours = count(&[Column::StartTime, Column::EndTime]) == 2
        && (!has_end_date || count(&[Column::Days, Column::TimeBand]) > 0);
    conditions
        .retain(|(column, ..)| has_hours || !matches!(column, Column::StartTime | Column::EndTime));
    let mut taken: BTreeSet<_> = prices.iter().map(|price| price.3).collect();
    taken.extend(conditions.iter().map(|condition| condition.2));
    prices.sort_unstable();
    prices.dedup_by_key(|price| price.0);
    conditions.sort_unstable();
    conditions.dedup_by_key(|condition| condition.0);
    let mut columns: Columns =
        conditions.into_iter().map(|(column, _, index)| (column, vec![index])).collect();
    for ((variant, amount), _, _, index) in prices {
        let kind = match amount {
            Amount::PerMinute => None,
            Amount::Surcharge => Some(Column::Surcharge),
            Amount::ConnectFee => Some(Column::ConnectFee),
        };
        for column in [variant.origin, variant.band, kind].into_iter().flatten() {
            columns.entry(column).or_default().push(index);
        }
    }
    let is_zone =
        |heading: &CellWords| heading.has_only("time zone timezone tz") && heading.has("*zone tz");
    let has_bands = BANDS.iter().chain(&TIMES).any(|column| columns.contains_key(column));
    if let Some(index) = words.iter().position(is_zone).filter(|_| has_bands) {
        columns.insert(Column::TimeZone, vec![index]);
        taken.insert(index);
    }
    (columns, taken)
}

/// Interprets a heading as that of a price for some callers or times.
fn price_of(heading: &CellWords) -> Option<(Variant, Amount)> {
    if heading.has(NOT_A_PRICE) {
        return None;
    }
    let is_surcharge = heading.has("surcharge* zuschlag aufschlag");
    let is_other = heading.has("row") || (heading.has("rest") && heading.has("world"));
    let origin = heading.origin().or(is_other.then_some(Column::NonEea));
    let origin = origin.or((is_surcharge && heading.has(ORIGIN)).then_some(Column::NonEea));
    let variant = Variant { origin, band: heading.band() };
    let is_fee = heading.has("connect* conn setup flagfall") || heading.has_pair("per", "call");
    let amount = match (is_fee, is_surcharge) {
        (true, _) => Amount::ConnectFee,
        (false, true) => Amount::Surcharge,
        (false, false) => Amount::PerMinute,
    };
    (variant != Variant::default()).then_some((variant, amount))
}

/// Interprets a heading as that of the origin or the times of a row. `sample` returns the first cells
/// below it that are not blank.
fn condition_of<'a, I: Iterator<Item = &'a str>>(
    heading: &CellWords,
    sample: impl Fn() -> I,
) -> Option<Column> {
    let is_time = heading.has("time times hour hours uhrzeit starttime endtime");
    let is_clock = |cell: &str| {
        let time = cell.trim_end_matches(|c: char| " apmAPM".contains(c));
        (is_time || cell.contains(':')) && clock(time).is_some()
    };
    let is_edge = |words: &str| {
        heading.has(words) && !heading.has("date effective valid*") && sample().any(is_clock)
    };
    let is_band = |cell: &str| {
        CellWords::of(cell).band().is_some()
            || (cell.contains(':') && cell.parse::<WeekTimes>().is_ok())
    };
    let names_origin = heading.has("origin*") || heading.has_pair("a", "number");
    if heading.has("lata ocn iso old prev* original") || heading.has_pair("origin", "id") {
        None
    } else if (names_origin && !heading.has(PRICE))
        || (heading.has(ORIGIN) && heading.has("*prefix code* group zone"))
        || ((heading.has(ORIGIN) || heading.has("from"))
            && sample().any(|cell| CellWords::of(cell).has(EEA)))
    {
        Some(Column::Origin)
    } else if heading.has("day days weekday* dow daytype tag tage wochentag*")
        && heading.has_only("day days weekday weekdays dow daytype tag tage wochentag wochentage s of the week type")
        && sample().any(|cell| days(cell).parse::<WeekTimes>().is_ok())
    {
        Some(Column::Days)
    } else if is_edge("start* from begin* von") {
        Some(Column::StartTime)
    } else if is_edge("end endtime to until till stop bis") {
        Some(Column::EndTime)
    } else if heading.has("timeband")
        || heading.has_pair("time", "band")
        || ((is_time || heading.has("band period tod profile type *peak")) && sample().any(is_band))
    {
        Some(Column::TimeBand)
    } else {
        None
    }
}

/// Replaces the numbers of days by their names. Monday is 1, and Sunday 0 or 7.
pub(super) fn days(cell: &str) -> String {
    let name = |c: char| {
        let day = c.to_digit(8)? as usize;
        Some(format!(" {:.3} ", crate::week::DAY_NAMES.get((day + 6) % 7)?))
    };
    // Beside Monday to Friday, WE is the weekend and not Wednesday.
    let cell = if cell.eq_ignore_ascii_case("we") { "weekend" } else { cell };
    let is_numbered = !cell.contains(|c: char| c == ':' || c.is_alphabetic());
    let named = cell.chars().map(|c| name(c).filter(|_| is_numbered).unwrap_or_else(|| c.into()));
    named.collect()
}

/// Returns whether a cell has a word such as `blocked` in place of a price.
pub(super) fn is_blocked(cell: &str) -> bool {
    cell.starts_with(char::is_alphabetic)
        && CellWords::of(cell).status() == Some(RateStatus::Blocked)
}

fn is_price(cell: &str) -> bool {
    cells::price(cell).is_ok()
}

pub(super) const ORIGINS: [Column; 4] =
    [Column::Eea, Column::NonEea, Column::Local, Column::NoCallerId];
pub(super) const BANDS: [Column; 3] = [Column::Peak, Column::OffPeak, Column::Weekend];

/// The columns with the times of a row.
pub(super) const TIMES: [Column; 4] =
    [Column::TimeBand, Column::Days, Column::StartTime, Column::EndTime];

/// Words in headings that mention an origin or a time band, but are not those of its price.
const NOT_A_PRICE: &str = "old prev* prior alt alter bisher* diff* delta change* status date* \
    effective valid *increment interval* minimum pulse rounding start end code* *prefix name \
    type zone area inter interstate* intrastate* currency";
