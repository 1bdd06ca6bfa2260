//! Parsing of one row into its prefixes and their tariff.

use std::borrow::Cow;
use std::collections::BTreeMap;

use holdline_types::Millis;

use super::conventions::{Conventions, DEFAULT_STEPS};
use super::header::SheetHeader;
use super::sheet::SheetRow;
use super::vocabulary::{
    self, BLOCKED, CENTS, CellWords, DEFAULT_DESTINATION, DELETED, ENABLED, TOTAL,
};
use super::{ImportReport, MAX_CACHED_CELLS, RowError, RowProblem, cells, codes, dates};
use crate::{Column, DialPrefix, Price, RateStatus, Tariff};

/// Parses the rows of one file.
pub(super) struct RowParser<'a> {
    header: &'a SheetHeader,
    conventions: &'a Conventions,
    /// For each price column, the fraction that converts its values to whole currency units per
    /// minute.
    scales: BTreeMap<Column, (u64, u64)>,
    /// A cache of parsed cells, as is `statuses`. Even a million rows have only a few distinct
    /// dates and statuses.
    dates: BTreeMap<(Column, String), Option<Millis>>,
    statuses: BTreeMap<(usize, String), Option<RateStatus>>,
    /// The status that the most recent section title gives to the rows below it.
    section: RateStatus,
    /// The number of prefixes made so far, including those of invalid rows.
    pub(super) expanded: usize,
}

impl<'a> RowParser<'a> {
    pub(super) fn new(
        header: &'a SheetHeader,
        conventions: &'a Conventions,
        report: &mut ImportReport,
    ) -> Self {
        let in_cents =
            header.preamble.iter().any(|row| CellWords::of(&row.text()).announces_cents());
        let mut scales = BTreeMap::new();
        for column in RATES.into_iter().chain([Column::ConnectFee]) {
            let heading = header.heading(column).replace('¢', " cent ");
            let words = CellWords::of(&heading.replace("(c/", " cent "));
            let mut scale = (1_u64, 1_u64);
            let has_no_unit = header.has(column) && vocabulary::currency(&heading).is_none();
            if words.has(CENTS) || (in_cents && has_no_unit) {
                report.guesses.push(format!("the {column} column is in cents"));
                scale.1 = 100;
            }
            if words.has("sec second sekunde")
                && !words.has("60 min minute bill*")
                && column != Column::ConnectFee
            {
                let mut numbers = heading.split(|c: char| !c.is_ascii_digit());
                let seconds =
                    numbers.find_map(|number| number.parse::<u8>().ok()).unwrap_or(1).max(1);
                report.guesses.push(format!("the {column} column is the price for {seconds} s"));
                scale = (60, scale.1 * u64::from(seconds));
            }
            scales.insert(column, scale);
        }
        Self {
            header,
            conventions,
            scales,
            dates: BTreeMap::new(),
            statuses: BTreeMap::new(),
            section: RateStatus::Priced,
            expanded: 0,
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

    /// Parses a row. Returns `None` for a row that is not a rate, such as a note, a total or a
    /// repeated header.
    pub(super) fn read(
        &mut self,
        row: &SheetRow,
    ) -> Result<Option<(Vec<DialPrefix>, Tariff)>, RowError> {
        let whole = |problem| Err(RowError::new(row.line, &row.text(), problem));
        let width = self.header.headings.len();
        let is_row = |line: &str| line.split(char::from(self.header.delimiter)).count() >= width;
        let mut texts = row.record.iter().enumerate();
        let prefixes = self.header.indexes(Column::Prefix);
        if row.record.as_slice().contains(['\n', '\r'])
            && texts.any(|(at, cell)| {
                !prefixes.contains(&at) && cell.split(['\n', '\r']).skip(1).any(is_row)
            })
        {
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
        Ok(Some((self.prefixes(row)?, self.tariff(row)?)))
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
        let is_price = |column| cells::price(self.header.cell(row, column), None).is_ok();
        let is_total = || CellWords::of(first).has(TOTAL);
        let has_price = || RATES.into_iter().any(is_price);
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
                cell = cell.strip_prefix('0').unwrap_or(cell);
            }
            let range =
                (part + 1 == indexes.len() && !end.is_empty()).then(|| format!("{cell}-{end}"));
            let joined = (self.conventions.is_npa_nxx && cell.len() == 7)
                .then(|| cell.replace(['-', ' '], ""));
            let cell = range.as_deref().or(joined.as_deref()).unwrap_or(cell);
            let error = |problem| RowError::new(row.line, cell, problem);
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

    fn tariff(&mut self, row: &SheetRow) -> Result<Tariff, RowError> {
        let status = self.status(row).unwrap_or(self.section);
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
            let fallback = flat.or(inter.max(intra).max(neither));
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
        Ok(Tariff { rates, connect_fee, minimum_s, increment_s, from, until, status })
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
                let is_yes = words.has("yes y true 1 x ja");
                let is_flagged = (heading.has(BLOCKED) && is_yes)
                    || words.begins_blocked()
                    || (heading.has(ENABLED) && words.has("no n false 0 nein"));
                // Longer text, such as "Calls without CLI are blocked", is a remark and not a
                // status.
                let stated = words.status().filter(|_| cell.split_whitespace().count() <= 3);
                let deleted = (heading.has(DELETED) && is_yes).then_some(RateStatus::Deleted);
                is_flagged.then_some(RateStatus::Blocked).or(deleted).or(stated)
            })
        })
    }

    fn price(&self, row: &SheetRow, column: Column) -> Result<Option<Price>, RowError> {
        let cell = self.header.cell(row, column);
        if is_blank(cell) {
            return Ok(None);
        }
        let price = cells::price(cell, Some(self.conventions.decimal_mark));
        let price = price.map_err(|problem| RowError::new(row.line, cell, problem))?;
        self.check_currency(row, cell)?;
        let (times, over) = self.scales.get(&column).copied().unwrap_or((1, 1));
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
    fn steps(&self, row: &SheetRow) -> Result<(u16, u16), RowError> {
        let [minimum, increment] = [Column::Minimum, Column::Increment].map(|column| {
            let cell = self.header.cell(row, column);
            let seconds = (!is_blank(cell)).then(|| cells::seconds(cell));
            seconds.transpose().map_err(|problem| RowError::new(row.line, cell, problem))
        });
        let minimum = minimum?;
        let increment = increment?;
        let default = self.conventions.steps.unwrap_or(DEFAULT_STEPS);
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
        let read = || dates::read(cell, conventions.dates, conventions.zone, is_end);
        let date = cached(&mut self.dates, (column, cell.to_owned()), read);
        date.map(Some).ok_or_else(|| RowError::new(row.line, cell, RowProblem::Date))
    }
}

fn cached<K: Ord, V: Copy>(known: &mut BTreeMap<K, V>, key: K, read: impl FnOnce() -> V) -> V {
    if known.len() >= MAX_CACHED_CELLS {
        known.clear();
    }
    *known.entry(key).or_insert_with(read)
}

fn is_blank(cell: &str) -> bool {
    matches!(cell, "" | "-" | "–" | "N/A" | "n/a" | "NA" | "NULL" | "null")
}

const RATES: [Column; 4] =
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
