//! Parsing of one row into its prefixes and their tariffs.

use std::borrow::Cow;
use std::collections::BTreeMap;

use holdline_types::Millis;

use super::cells::is_blank;
use super::conventions::Conventions;
use super::header::SheetHeader;
use super::scopes::ScopeReader;
use super::units::Scales;
use super::variants::{self, Amount, Variant, VariantCell};
use super::vocabulary::{self, BLOCKED, CellWords, DEFAULT_DESTINATION, DELETED, ENABLED, TOTAL};
use super::{ImportReport, MAX_CACHED_CELLS, RowError, RowProblem, cells, codes, dates};
use crate::scope::Scopes;
use crate::{Column, DialPrefix, Price, RateStatus, Steps, Tariff};
use holdline_table::{SheetRow, boolean};

/// Parses the rows of one file.
pub(super) struct RowParser<'a> {
    header: &'a SheetHeader,
    conventions: &'a Conventions,
    scales: Scales,
    pub(super) scopes: ScopeReader<'a>,
    /// The tariffs of the last row: one for each origin and time band that it has a price for.
    pub(super) tariffs: Vec<Tariff>,
    /// A cache of parsed cells, as is `statuses`. Even a million rows have only a few distinct
    /// dates and statuses.
    dates: BTreeMap<(Column, String), Option<Millis>>,
    statuses: BTreeMap<(usize, String), Option<RateStatus>>,
    /// The status that the most recent section title gives to the rows below it.
    section: RateStatus,
    /// The number of prefixes made so far, including those of invalid rows.
    pub(super) expanded: usize,
    /// The first line that has a price but no increment, if nothing else states one.
    pub(super) first_without_steps: Option<u32>,
    /// The status columns that hold yes or no.
    flags: Vec<usize>,
}

impl<'a> RowParser<'a> {
    /// `scopes` are those of the previous deck.
    pub(super) fn new(
        header: &'a SheetHeader,
        conventions: &'a Conventions,
        scopes: Scopes,
        scales: Scales,
        report: &ImportReport,
    ) -> Self {
        let is_flag = |index: &&usize| {
            let heading = CellWords::of(&header.name(**index));
            (heading.has(BLOCKED) || heading.has(ENABLED))
                && !heading.has("date* since from reason comment*")
        };
        Self {
            header,
            conventions,
            scales,
            scopes: ScopeReader::new(header, conventions, scopes, report),
            tariffs: Vec::new(),
            dates: BTreeMap::new(),
            statuses: BTreeMap::new(),
            section: RateStatus::Priced,
            expanded: 0,
            first_without_steps: None,
            flags: header.indexes(Column::Status).iter().filter(is_flag).copied().collect(),
        }
    }

    /// Starts a new section if a skipped row is a title such as "Deleted codes".
    pub(super) fn follow_title(&mut self, row: &SheetRow, report: &mut ImportReport) {
        let title = row.filled().next().filter(|_| row.filled().count() == 1);
        let Some(section) = title.and_then(|title| CellWords::of(title).section()) else { return };
        self.section = section;
        if section != RateStatus::Priced && report.warnings.len() < super::MAX_SKIPPED {
            let line = row.line;
            let title = super::shortened(&row.text());
            report.warnings.push(format!("line {line}: the rows under {title:?} are treated as blocked or deleted, not priced"));
        }
    }

    /// Parses a row into its prefixes and [`Self::tariffs`]. Returns `None` for a row that is not a rate, such as a note, a total or a
    /// repeated header.
    pub(super) fn read(&mut self, row: &SheetRow) -> Result<Option<Vec<DialPrefix>>, RowError> {
        let whole = |problem| Err(RowError::new(row.line, &row.text(), problem));
        let width = self.header.headings.len();
        if row.has_open_quote(self.header.delimiter, width, self.header.indexes(Column::Prefix)) {
            return whole(RowProblem::OpenQuote);
        }
        if self.should_skip(row) {
            return Ok(None);
        }
        if (width..row.record.len()).any(|index| !row.cell(index).is_empty()) {
            return whole(RowProblem::TooManyCells);
        }
        if row.is_unterminated && row.record.len() < width {
            return whole(RowProblem::Truncated);
        }
        let is_clear = |cell: &str| {
            is_blank(cell)
                || boolean(cell).is_some()
                || CellWords::of(cell).has(BLOCKED)
                || CellWords::of(cell).has(ENABLED)
        };
        if let Some(index) = self.flags.iter().find(|index| !is_clear(row.cell(**index))) {
            return Err(self.invalid(row, *index, RowProblem::Flag));
        }
        let prefixes = self.prefixes(row)?;
        self.read_tariffs(row)?;
        Ok(Some(prefixes))
    }

    fn invalid(&self, row: &SheetRow, index: usize, problem: RowProblem) -> RowError {
        RowError::new(row.line, row.cell(index), problem).in_column(&self.header.name(index))
    }

    /// Returns whether to skip a row. A row with a prefix or a price is skipped only if it is a
    /// comment, a total or an inbound rate.
    fn should_skip(&mut self, row: &SheetRow) -> bool {
        if row.cell(0).starts_with("# ")
            || self.header.cell(row, Column::Direction).eq_ignore_ascii_case("inbound")
        {
            return true;
        }
        let is_coded = |cell: &str| {
            cell.chars().filter(char::is_ascii_digit).count()
                > cell.chars().filter(|c| c.is_alphabetic()).count()
        };
        let first = row.filled().next().unwrap_or_default();
        let is_price = |column| cells::price(self.header.cell(row, column)).is_ok();
        let is_total = || CellWords::of(first).has(TOTAL);
        let is_variant = |cell: &VariantCell| cells::price(row.cell(cell.index)).is_ok();
        let has_price =
            || RATES.into_iter().any(is_price) || self.header.variants.iter().any(is_variant);
        if self.header.indexes(Column::Prefix).iter().any(|index| is_coded(row.cell(*index))) {
            return row.filled().nth(2).is_none() && !has_price() && is_total();
        }
        let has_digit =
            self.header.cell(row, Column::Prefix).contains(|c: char| c.is_ascii_digit());
        is_total() || !(has_price() || (has_digit && self.status(row).is_some()))
    }

    fn prefixes(&mut self, row: &SheetRow) -> Result<Vec<DialPrefix>, RowError> {
        let mut all = vec![self.conventions.country];
        let indexes = self.header.indexes(Column::Prefix);
        let end = self.header.cell(row, Column::RangeEnd);
        for (part, index) in indexes.iter().enumerate() {
            let mut cell = row.cell(*index);
            if part == 0
                && self.conventions.country.len() > 0
                && self.conventions.country.to_string() != ITALY
            {
                cell = cell.trim_prefix('0');
            }
            let range =
                (part + 1 == indexes.len() && !end.is_empty()).then(|| format!("{cell}-{end}"));
            let joined = (self.conventions.is_npa_nxx && cell.len() == 7)
                .then(|| cell.replace(['-', ' '], ""));
            let cell = range.as_deref().or(joined.as_deref()).unwrap_or(cell);
            let error = |problem| {
                RowError::new(row.line, cell, problem).in_column(&self.header.name(*index))
            };
            if part > 0 && all == [DialPrefix::default()] && !cell.is_empty() {
                return Err(error(RowProblem::NoCountry));
            }
            let hyphens_join = self.conventions.hyphens_join;
            all = codes::extended(&all, cell, hyphens_join, &mut self.expanded).map_err(error)?;
        }
        let name = self.header.cell(row, Column::Destination);
        if all == [DialPrefix::default()]
            && indexes.iter().all(|index| is_blank(row.cell(*index)))
            && !CellWords::of(name).has_only(DEFAULT_DESTINATION)
        {
            return Err(RowError::new(row.line, name, RowProblem::NoPrefix));
        }
        Ok(all)
    }

    fn read_tariffs(&mut self, row: &SheetRow) -> Result<(), RowError> {
        let mut status = self.status(row).unwrap_or(self.section);
        let amounts = if status == RateStatus::Priced { self.amounts(row)? } else { Vec::new() };
        let prices = || amounts.iter().filter(|(cell, _)| cell.amount == Amount::PerMinute);
        let highest = prices().filter_map(|(_, price)| *price).max();
        let has_general =
            || RATES.into_iter().any(|column| !is_blank(self.header.cell(row, column)));
        let has_general = amounts.is_empty() || has_general();
        if !has_general && highest.is_none() && prices().next().is_some() {
            status = RateStatus::Blocked;
        }
        let general = self.tariff(row, status, highest)?;
        self.tariffs.clear();
        if amounts.is_empty() || status != RateStatus::Priced {
            let scope = self.scopes.scope(row, Variant::default())?;
            self.tariffs.push(general.within(scope));
            return Ok(());
        }
        for (variant, tariff) in varied(general, has_general, &amounts) {
            let scope = self.scopes.scope(row, variant)?;
            self.tariffs.push(tariff.within(scope));
        }
        Ok(())
    }

    /// Returns the amounts for single origins and time bands. `None` means that they are blocked.
    fn amounts(&self, row: &SheetRow) -> Result<Vec<(VariantCell, Option<Price>)>, RowError> {
        let filled = self.header.variants.iter().filter(|cell| !is_blank(row.cell(cell.index)));
        let amount = |cell: &VariantCell| -> Result<_, RowError> {
            let is_blocked = variants::is_blocked(row.cell(cell.index));
            Ok((*cell, if is_blocked { None } else { self.price_at(row, cell.index)? }))
        };
        filled.map(amount).collect()
    }

    /// Returns the tariff for all callers and times. `highest` is the highest price for some of them.
    fn tariff(
        &mut self,
        row: &SheetRow,
        status: RateStatus,
        highest: Option<Price>,
    ) -> Result<Tariff, RowError> {
        let mut rates = [Price(0); 3];
        let mut connect_fee = None;
        let mut steps = (0, 0);
        if status == RateStatus::Priced {
            self.check_currency(row, self.header.cell(row, Column::Currency))?;
            let [flat, inter, intra, neither] = RATES.map(|column| self.price(row, column));
            let flat = flat?;
            let inter = inter?;
            let intra = intra?;
            let neither = neither?;
            // A jurisdiction without a price gets the flat rate, or else the highest price in the
            // row.
            let fallback = flat.or(inter.max(intra).max(neither)).or(highest);
            let fallback = fallback
                .ok_or_else(|| RowError::new(row.line, &row.text(), RowProblem::NoPrice))?;
            rates = [inter, intra, neither].map(|rate| rate.unwrap_or(fallback));
            connect_fee = self.price(row, Column::ConnectFee)?;
            steps = self.steps(row)?;
        }
        let from = self.date(row, Column::Effective)?.unwrap_or_default();
        let until = self.date(row, Column::Expires)?.unwrap_or(Tariff::NO_END);
        if until <= from {
            let end = self.header.cell(row, Column::Expires);
            return Err(RowError::new(row.line, end, RowProblem::EndsBeforeStart));
        }
        let connect_fee = connect_fee.unwrap_or_default();
        let (minimum_s, increment_s) = steps;
        Ok(Tariff {
            rates,
            connect_fee,
            minimum_s,
            increment_s,
            from,
            until,
            status,
            origin: 0,
            band: 0,
        })
    }

    fn status(&mut self, row: &SheetRow) -> Option<RateStatus> {
        let header = self.header;
        let prices = RATES.iter().flat_map(|column| header.indexes(*column));
        let worded = prices.filter(|index| row.cell(**index).starts_with(char::is_alphabetic));
        header.indexes(Column::Status).iter().chain(worded).find_map(|index| {
            let cell = row.cell(*index);
            cached(&mut self.statuses, (*index, cell.to_owned()), || {
                let heading = CellWords::of(&header.name(*index));
                let words = CellWords::of(cell);
                let is_yes = boolean(cell) == Some(true) || words.has("yes y true 1 x ja");
                let is_flagged = (heading.has(BLOCKED) && is_yes)
                    || words.begins_blocked()
                    || (heading.has(ENABLED)
                        && (boolean(cell) == Some(false) || words.has("no n false 0 nein")));
                // Longer text, such as "Calls without CLI are blocked", is a remark and not a
                // status.
                let stated = words.status().filter(|_| cell.split_whitespace().count() <= 3);
                let deleted = (heading.has(DELETED) && is_yes).then_some(RateStatus::Deleted);
                is_flagged.then_some(RateStatus::Blocked).or(deleted).or(stated)
            })
        })
    }

    fn price(&self, row: &SheetRow, column: Column) -> Result<Option<Price>, RowError> {
        self.header.first(column).map_or(Ok(None), |index| self.price_at(row, index))
    }

    fn price_at(&self, row: &SheetRow, index: usize) -> Result<Option<Price>, RowError> {
        let cell = row.cell(index);
        if is_blank(cell) {
            return Ok(None);
        }
        let own = cells::decimal_mark(cell).filter(|_| cells::may_be_grouped(cell));
        let price = match (own, self.conventions.decimal_mark) {
            (Some(own), Some((mark, true))) if own != mark => cells::price(&cell.replace(own, "")),
            (Some(own), mark) if mark.is_none_or(|(mark, _)| mark != own) => {
                Err(RowProblem::AmbiguousPrice)
            }
            _ => cells::price(cell),
        };
        let price = price.map_err(|problem| self.invalid(row, index, problem))?;
        self.check_currency(row, cell)
            .map_err(|error| error.in_column(&self.header.name(index)))?;
        let (times, over) = self.scales.get(&index).copied().unwrap_or((1, 1));
        Ok(Some(price.scaled(times, over)))
    }

    fn check_currency(&self, row: &SheetRow, cell: &str) -> Result<(), RowError> {
        let Some(expected) = &self.conventions.currency else { return Ok(()) };
        let is_dollars = expected.as_str().ends_with('D') && cell.contains('$');
        if is_dollars || !cells::has_unit(cell) {
            return Ok(());
        }
        match cell.parse().ok().or_else(|| vocabulary::currency(cell)) {
            Some(found) if found != *expected => {
                Err(RowError::new(row.line, cell, RowProblem::Currency(*expected)))
            }
            _ => Ok(()),
        }
    }

    /// Returns the minimum and the increment, in seconds. If only one is given, it is used for
    /// both.
    fn steps(&mut self, row: &SheetRow) -> Result<(u16, u16), RowError> {
        let [minimum, increment] = [Column::Minimum, Column::Increment].map(|column| {
            let cell = self.header.cell(row, column);
            let seconds = (!is_blank(cell)).then(|| cells::seconds(cell));
            seconds.transpose().map_err(|problem| {
                RowError::new(row.line, cell, problem).in_column(self.header.heading(column))
            })
        });
        let minimum = minimum?;
        let increment = increment?;
        if minimum.or(increment).is_none() && self.conventions.steps.is_none() {
            self.first_without_steps.get_or_insert(row.line);
        }
        let default = self.conventions.steps.unwrap_or(Steps::DEFAULT);
        let first = minimum.or(increment).map_or(default.0, |(first, step)| first.unwrap_or(step));
        Ok((first, increment.or(minimum).map_or(default.1, |(_, step)| step.max(1))))
    }

    fn date(&mut self, row: &SheetRow, column: Column) -> Result<Option<Millis>, RowError> {
        let conventions = self.conventions;
        let is_end = column == Column::Expires;
        let parts = self.header.indexes(column).iter().map(|at| row.cell(*at));
        let cell: Cow<'_, str> = if !is_end && parts.clone().all(is_blank) {
            conventions.effective.as_str().into()
        } else {
            parts.map(Cow::from).reduce(|date, time| date + " " + time).unwrap_or_default()
        };
        let cell = cell.trim();
        if is_blank(cell) || UNDATED.iter().any(|word| cell.eq_ignore_ascii_case(word)) {
            return Ok(None);
        }
        let read = || dates::read(cell, conventions.dates, &conventions.date_zone, is_end);
        let date = cached(&mut self.dates, (column, cell.to_owned()), read);
        date.map(Some).ok_or_else(|| {
            RowError::new(row.line, cell, RowProblem::Date).in_column(self.header.heading(column))
        })
    }
}

/// Returns the tariffs of a row with `amounts` for single origins and time bands. `general` applies
/// to the other calls, if it has a price of its own or the amounts leave any.
fn varied(
    general: Tariff,
    has_price: bool,
    amounts: &[(VariantCell, Option<Price>)],
) -> Vec<(Variant, Tariff)> {
    let of = |kind: Amount| amounts.iter().filter(move |(cell, _)| cell.amount == kind);
    let blocked = Tariff {
        from: general.from,
        until: general.until,
        status: RateStatus::Blocked,
        ..Tariff::DELETION
    };
    let own = of(Amount::PerMinute).map(|(cell, price)| {
        let fee = of(Amount::ConnectFee).find(|(fee, _)| cell.variant.is_within(fee.variant));
        let connect_fee = fee.and_then(|(_, fee)| *fee).unwrap_or(general.connect_fee);
        let priced = price.map(|price| Tariff { rates: [price; 3], connect_fee, ..general });
        (cell.variant, priced.unwrap_or(blocked))
    });
    let mut all: Vec<_> = own.collect();
    let is_covered = |case: Variant| all.iter().any(|(variant, _)| case.is_within(*variant));
    if has_price || !Variant::CASES.into_iter().all(is_covered) {
        all.push((Variant::default(), general));
    }
    let prices = all.clone();
    for (cell, surcharge) in of(Amount::Surcharge) {
        let is_base = |(base, tariff): &&(Variant, Tariff)| {
            matches!(base.origin, None | Some(Column::Eea))
                && tariff.status == RateStatus::Priced
                && base.band.zip(cell.variant.band).is_none_or(|(own, other)| own == other)
        };
        for (base, tariff) in prices.iter().filter(is_base) {
            let variant = Variant {
                origin: cell.variant.origin.or(base.origin),
                band: cell.variant.band.or(base.band),
            };
            let raised = surcharge.map(|more| Tariff {
                rates: tariff.rates.map(|rate| Price(rate.0.saturating_add(more.0))),
                ..*tariff
            });
            if all.iter().all(|(known, _)| *known != variant) {
                all.push((variant, raised.unwrap_or(blocked)));
            }
        }
    }
    all
}

fn cached<K: Ord, V: Copy>(known: &mut BTreeMap<K, V>, key: K, read: impl FnOnce() -> V) -> V {
    if known.len() >= MAX_CACHED_CELLS {
        known.clear();
    }
    *known.entry(key).or_insert_with(read)
}

pub(super) const RATES: [Column; 4] =
    [Column::Rate, Column::Interstate, Column::Intrastate, Column::Indeterminate];

const UNDATED: [&str; 9] = [
    "immediate",
    "immediately",
    "now",
    "current",
    "sofort",
    "never",
    "open",
    "0000-00-00",
    "0000-00-00 00:00:00",
];

/// Italian numbers keep their leading 0 after the country code.
const ITALY: &str = "39";
