//! What only the whole file tells: the order of day and month, the decimal mark, the currency.

use super::header::SheetHeader;
use super::sheet::SheetReader;
use super::vocabulary::{self, CellWords};
use super::{ImportError, ImportReport, cells, codes, dates};
use crate::{Column, Currency, DateOrder, DeckLayout, DialPrefix, ZoneOffset};

/// How the cells of a file are read.
#[derive(Debug)]
pub(super) struct SheetHabits {
    pub(super) dates: DateOrder,
    pub(super) zone: ZoneOffset,
    /// The date of rows that have none, from above the header; may be empty.
    pub(super) effective: String,
    pub(super) decimal_mark: char,
    pub(super) currency: Option<Currency>,
    /// Before every prefix.
    pub(super) country: DialPrefix,
    /// `44-77` is one prefix.
    pub(super) hyphens_join: bool,
    /// So is `205-300`.
    pub(super) is_npa_nxx: bool,
    /// The minimum and the increment of rows that have neither.
    pub(super) steps: (u16, u16),
}

/// What the rows show.
#[derive(Debug, Default)]
struct SheetSurvey {
    /// Dates that can be read only so.
    day_first: usize,
    month_first: usize,
    /// One that can be read both ways.
    ambiguous: Option<String>,
    commas: usize,
    points: usize,
    currency: Option<Currency>,
    hyphens_join: bool,
    /// Prefixes that begin with 1.
    ones: usize,
}

impl SheetHabits {
    /// What is guessed is told in the report; what is sure is remembered in its layout.
    pub(super) fn of(
        text: &str,
        header: &SheetHeader,
        report: &mut ImportReport,
    ) -> Result<Self, ImportError> {
        let rate = if header.has(Column::Rate) { Column::Rate } else { Column::Interstate };
        let mut survey = SheetSurvey::of(text, header, rate);
        let effective = announced_date(header).unwrap_or_default();
        survey.date(&effective);
        if !effective.is_empty() {
            report.guesses.push(format!("rates without a date are in force from {effective}"));
        }
        let decimal_mark = if survey.commas > survey.points { ',' } else { '.' };
        if decimal_mark == ',' {
            report.guesses.push("prices have a decimal comma".to_owned());
        }
        let currency = survey.currency(header, rate, report)?;
        let DeckLayout { mut country_code, utc_offset, .. } = report.layout;
        let is_american = header.has(Column::Interstate)
            || CellWords::of(header.heading(Column::Prefix)).has("npa*");
        if country_code.is_none() && is_american && survey.ones == 0 {
            report.guesses.push("prefixes are North American: 1 is put before each".to_owned());
            country_code = Some(1);
        }
        let country = country_code.filter(|code| *code > 0).map(|code| code.to_string());
        let country = country.and_then(|code| DialPrefix::of_number(&code)).unwrap_or_default();
        let is_dollars = currency.as_ref().is_some_and(|currency| currency.as_str() == "USD");
        let dates = survey.date_order(is_american || is_dollars, report);
        let zone = utc_offset.or_else(|| announced_zone(header, report)).unwrap_or_default();
        let hyphens_join = survey.hyphens_join && country.len() == 0;
        if hyphens_join {
            report.guesses.push("a hyphen after a country code is no range".to_owned());
        }
        let is_npa_nxx =
            is_american && country.len() > 0 && header.places(Column::Prefix).len() == 1;
        Ok(Self {
            dates,
            zone,
            effective,
            decimal_mark,
            currency,
            country,
            hyphens_join,
            is_npa_nxx,
            steps: announced_steps(header, report),
        })
    }
}

/// `Effective date (GMT+1)`, in the header or above it.
fn announced_zone(header: &SheetHeader, report: &mut ImportReport) -> Option<ZoneOffset> {
    let mut texts =
        header.headings.iter().cloned().chain(header.preamble.iter().map(|row| row.text()));
    let zone: ZoneOffset = texts.find_map(|text| {
        let (_, rest) = text.split_once("GMT").or_else(|| text.split_once("UTC"))?;
        rest.trim().split([' ', ')', '.', ',']).next()?.parse().ok()
    })?;
    report.guesses.push(format!("times are at UTC{}", String::from(zone)));
    Some(zone)
}

/// `Effective date: 1 Nov 2026`, above a header that has no column for it.
fn announced_date(header: &SheetHeader) -> Option<String> {
    let lines = header.preamble.iter().filter(|_| !header.has(Column::Effective));
    lines.map(|row| super::shortened(&row.text())).find_map(|line| {
        let mut splits = line.match_indices([' ', ':']).map(|(at, _)| line.split_at(at + 1));
        let (label, date) = splits.find(|(_, date)| dates::is_date(date))?;
        let label = CellWords::of(label);
        let is_start =
            label.has("effective valid gültig") && !label.has("until till to through bis");
        is_start.then(|| date.trim().to_owned())
    })
}

/// `Billing increment: 30/6`, above a header that has no column for it; else 60/60.
fn announced_steps(header: &SheetHeader, report: &mut ImportReport) -> (u16, u16) {
    let mut steps = (60, 60);
    if header.has(Column::Minimum) || header.has(Column::Increment) {
        return steps;
    }
    let mut said = Vec::new();
    for line in header.preamble.iter().map(|row| row.text().to_lowercase()) {
        let words = CellWords::of(&line);
        if !words.has("billing billed increment* interval* pulse rounding *takt")
            || words.has("date period cycle payment")
        {
            continue;
        }
        said.extend(line.replace('-', " ").contains("per second").then_some((1, 1)));
        let parts: Vec<_> = line.split([' ', ',', ';', ':', '(', ')', '.']).collect();
        said.extend(parts.iter().enumerate().filter_map(|(at, part)| {
            let (minimum, step) = cells::seconds(part).ok()?;
            let is_seconds = parts.get(at + 1).is_some_and(|unit| unit.starts_with("sec"));
            let minimum = minimum.or(is_seconds.then_some(step))?;
            // 24/7 is none.
            (minimum.checked_rem(step) == Some(0)).then_some((minimum, step))
        }));
    }
    said.dedup();
    match said.as_slice() {
        [] => {}
        [one] => steps = *one,
        _ => report.warnings.push(
            "several increments stand above the header, and none is used: add a column for them"
                .to_owned(),
        ),
    }
    report
        .guesses
        .push(format!("no column has increments: calls are billed {}/{}", steps.0, steps.1));
    steps
}

impl SheetSurvey {
    fn of(text: &str, header: &SheetHeader, rate: Column) -> Self {
        let (mut survey, mut reader) = (Self::default(), SheetReader::new(text, header.delimiter));
        let mut dates = std::collections::BTreeSet::new();
        while let Some(row) = reader.below(header.line) {
            let (prefix, price) = (header.cell(row, Column::Prefix), header.cell(row, rate));
            // "164000 records" below the rates is no prefix.
            let is_one = crate::prefix::international(prefix).starts_with('1');
            survey.ones += usize::from(is_one && !price.is_empty());
            survey.hyphens_join |= codes::is_hyphenated(prefix);
            let mark = cells::decimal_mark(price);
            survey.commas += usize::from(mark == Some(','));
            survey.points += usize::from(mark == Some('.'));
            if survey.currency.is_none() {
                let named = header.cell(row, Column::Currency);
                let mut units = [named, price].into_iter().filter(|cell| cells::has_unit(cell));
                survey.currency =
                    named.parse().ok().or_else(|| units.find_map(vocabulary::currency));
            }
            for date in [Column::Effective, Column::Expires].map(|column| header.cell(row, column))
            {
                if dates.len() < super::MAX_KNOWN_CELLS && !dates.contains(date) {
                    dates.insert(date.to_owned());
                    survey.date(date);
                }
            }
        }
        survey
    }

    fn date(&mut self, cell: &str) {
        match dates::both_ways(cell) {
            [Some(_), None] => self.day_first += 1,
            [None, Some(_)] => self.month_first += 1,
            [one, other] if one != other => {
                self.ambiguous.get_or_insert_with(|| super::shortened(cell));
            }
            _ => {}
        }
    }

    fn date_order(&self, is_american: bool, report: &mut ImportReport) -> DateOrder {
        let is_sure = self.day_first + self.month_first > 0;
        let is_dotted = self.ambiguous.as_ref().is_some_and(|date| date.contains('.'));
        let is_month_first =
            if is_sure { self.month_first > self.day_first } else { is_american && !is_dotted };
        let (order, first, other) = match is_month_first {
            true => (DateOrder::MonthFirst, "month", "day"),
            false => (DateOrder::DayFirst, "day", "month"),
        };
        match (report.layout.dates, &self.ambiguous) {
            (Some(said), _) => return said,
            _ if is_sure || is_dotted => report.guesses.push(format!("dates have the {first} first")),
            (None, Some(date)) => report.warnings.push(format!(
                "{date} is read with the {first} first, but no date proves it: if that is wrong, say --dates {other}_first"
            )),
            (None, None) => {}
        }
        report.layout.dates = is_sure.then_some(order);
        order
    }

    fn currency(
        &self,
        header: &SheetHeader,
        rate: Column,
        report: &mut ImportReport,
    ) -> Result<Option<Currency>, ImportError> {
        let heading = header.heading(rate);
        if let Some(expected) = report.layout.currency.clone() {
            return match CellWords::of(heading).currency().filter(|found| *found != expected) {
                Some(found) => Err(ImportError::OtherCurrency { found, expected }),
                None => Ok(Some(expected)),
            };
        }
        let found = (vocabulary::currency(heading).or_else(|| self.currency.clone()))
            .or_else(|| header.preamble.iter().find_map(|row| vocabulary::currency(&row.text())))
            .or_else(|| "USD".parse().ok().filter(|_| header.has(Column::Interstate)));
        match &found {
            Some(currency) => report.guesses.push(format!("prices are in {currency}")),
            None => report.warnings.push("the file names no currency: say --currency".to_owned()),
        }
        report.layout.currency.clone_from(&found);
        Ok(found)
    }
}
