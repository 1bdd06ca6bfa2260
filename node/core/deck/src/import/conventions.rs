//! Detection of conventions that apply to a whole file, such as date order, decimal separator and
//! currency.

use holdline_types::{Millis, international};

use super::header::SheetHeader;
use super::vocabulary::{self, CellWords};
use super::{ImportError, ImportReport, cells, codes, dates};
use crate::{
    Column, Currency, DateOrder, DecimalMark, DeckLayout, DeckZone, DialPrefix, Steps, ZoneOffset,
};
use holdline_table::{Sheet, SheetReader};

/// The conventions by which the cells of a file are parsed.
#[derive(Debug)]
pub(super) struct Conventions {
    pub(super) dates: DateOrder,
    /// The time zone of the effective dates.
    pub(super) date_zone: DeckZone,
    /// The time zone of the time bands, if the layout or the file states one.
    pub(super) zone: Option<DeckZone>,
    /// The cell from which `zone` was read. All rows must have the same.
    pub(super) first_zone: Option<String>,
    /// Whether the destination names tell the origin, as in `Germany Mobile (non-EEA)`.
    pub(super) names_have_origins: bool,
    /// The effective date stated above the header, which applies to rows without a date. Empty if
    /// none is stated.
    pub(super) effective: String,
    /// The decimal separator, if it is known, and whether the layout states it.
    pub(super) decimal_mark: Option<(char, bool)>,
    pub(super) currency: Option<Currency>,
    /// The country code that is prepended to every prefix; may be empty.
    pub(super) country: DialPrefix,
    /// Whether `44-77` is one prefix instead of a range.
    pub(super) hyphens_join: bool,
    /// Whether `205-300` is one NPA-NXX prefix instead of a range.
    pub(super) is_npa_nxx: bool,
    /// The minimum and increment, in seconds, of the layout, or that are stated above the header.
    pub(super) steps: Option<Steps>,
}

/// Evidence collected in a first pass over the rows.
#[derive(Debug, Default)]
struct SheetSurvey {
    /// The number of dates that are valid only with the day first. `month_first` counts the
    /// opposite case.
    day_first: usize,
    month_first: usize,
    /// The latest date that is valid in both orders, with the later of its two meanings.
    ambiguous: Option<(Option<Millis>, String)>,
    /// The numbers of prices with each decimal separator, without those in which it may separate thousands.
    commas: usize,
    points: usize,
    currency: Option<Currency>,
    hyphens_join: bool,
    /// The number of priced rows whose prefix starts with 1.
    ones: usize,
    zone: Option<String>,
    names_have_origins: bool,
}

impl Conventions {
    /// Returns the effective date that is stated above the header.
    pub(super) fn stated_date(&self) -> Option<Millis> {
        dates::read(&self.effective, self.dates, &self.date_zone, false)
    }

    /// Detects the conventions. Adds each guess to the report, and stores a confirmed date order
    /// and the currency in the report's layout.
    pub(super) fn of(
        sheet: &Sheet<'_>,
        header: &SheetHeader,
        now: Millis,
        report: &mut ImportReport,
    ) -> Result<Self, ImportError> {
        let rate = header.main_price();
        let mut survey = SheetSurvey::of(&sheet.text, header, rate)?;
        let effective = announced_date(header).unwrap_or_default();
        survey.date(&effective);
        if !effective.is_empty() {
            report.guesses.push(format!("rates without a date are effective from {effective}"));
        }
        let decimal_mark = match report.layout.decimal {
            Some(stated) => Some((if stated == DecimalMark::Comma { ',' } else { '.' }, true)),
            None if survey.commas > survey.points => Some((',', false)),
            // Where a point separates thousands, a comma does not separate cells.
            None => (survey.points > 0 || header.delimiter == b',' || sheet.name.is_some())
                .then_some(('.', false)),
        };
        if decimal_mark == Some((',', false)) {
            report.guesses.push("prices use a decimal comma".to_owned());
        }
        let currency = survey.currency(header, rate, report)?;
        let DeckLayout { mut country_code, utc_offset, .. } = report.layout;
        let is_american = header.has(Column::Interstate)
            || CellWords::of(header.heading(Column::Prefix)).has("npa*");
        if country_code.is_none() && is_american && survey.ones == 0 {
            report
                .guesses
                .push("prefixes are North American: country code 1 is prepended".to_owned());
            country_code = Some(1);
        }
        let country = country_code.filter(|code| *code > 0).map(|code| code.to_string());
        let country = country.and_then(|code| DialPrefix::of_number(&code)).unwrap_or_default();
        let is_dollars = currency.as_ref().is_some_and(|currency| currency.as_str() == "USD");
        let dates = survey.date_order(is_american || is_dollars, now, report);
        let offset = utc_offset.map(DeckZone::from);
        let given = report.layout.time_zone.clone().or_else(|| offset.clone());
        let first_zone = survey.zone.take().filter(|_| given.is_none());
        let zone = given.or_else(|| match &first_zone {
            Some(cell) => cell.parse().ok(),
            None => announced_zone(header, report),
        });
        let date_zone = offset.or_else(|| zone.clone()).unwrap_or_default();
        let names_have_origins = survey.names_have_origins && !header.has(Column::Origin);
        if names_have_origins {
            report
                .guesses
                .push("destination names that mention the EEA give the origin".to_owned());
        }
        let hyphens_join = survey.hyphens_join && country.len() == 0;
        if hyphens_join {
            report.guesses.push(
                "a hyphen after a country code is read as a separator, not as a range".to_owned(),
            );
        }
        let is_npa_nxx =
            is_american && country.len() > 0 && header.indexes(Column::Prefix).len() == 1;
        Ok(Self {
            dates,
            date_zone,
            zone,
            first_zone,
            names_have_origins,
            effective,
            decimal_mark,
            currency,
            country,
            hyphens_join,
            is_npa_nxx,
            steps: report.layout.increment.or_else(|| announced_steps(header, report)),
        })
    }
}

/// Finds a time zone such as `Effective date (GMT+1)` or `All times are CET` in or above the header.
fn announced_zone(header: &SheetHeader, report: &mut ImportReport) -> Option<DeckZone> {
    let texts =
        || header.headings.iter().cloned().chain(header.preamble.iter().map(|row| row.text()));
    let offset = |text: String| -> Option<ZoneOffset> {
        let (_, rest) = text.split_once("GMT").or_else(|| text.split_once("UTC"))?;
        rest.trim().split([' ', ')', '.', ',']).next()?.parse().ok()
    };
    let named = |text: String, abbreviations: &[&str]| -> Option<DeckZone> {
        let text = text.replace("UK time", "BST").replace("GMT/BST", "BST");
        let words = text.split([' ', '(', ')', '.', ',', ';', ':']);
        let words = words.flat_map(|word| word.split('/').next().into_iter().chain([word]));
        let mut names = words.filter(|word| word.contains('/') || abbreviations.contains(word));
        names.find_map(|name| name.parse().ok())
    };
    // In "CET (GMT+1)", only the name tells that there is daylight saving time.
    let zone = (texts().find_map(|text| named(text, &["CET", "CEST", "MEZ", "EET", "BST"])))
        .or_else(|| texts().find_map(offset).map(DeckZone::from));
    report.guesses.extend(zone.as_ref().map(|zone| match zone.to_string() {
        offset if offset.starts_with(['+', '-']) => format!("times are in UTC{offset}"),
        name => format!("times are in {name}"),
    }));
    zone.or_else(|| texts().find_map(|text| named(text, &["UTC", "GMT"])))
}

/// Finds a line such as `Effective date: 1 Nov 2026` above the header.
fn announced_date(header: &SheetHeader) -> Option<String> {
    header.preamble.iter().map(|row| super::shortened(&row.text())).find_map(|line| {
        let mut splits = line.match_indices([' ', ':']).map(|(at, _)| line.split_at(at + 1));
        let (label, date) = splits.find(|(_, date)| dates::is_date(date))?;
        let label = CellWords::of(label);
        let is_start =
            label.has("effective valid gültig") && !label.has("until till to through bis");
        is_start.then(|| date.trim().to_owned())
    })
}

/// Finds a line such as `Billing increment: 30/6` in a file that has no increment column.
fn announced_steps(header: &SheetHeader, report: &mut ImportReport) -> Option<Steps> {
    let mut steps = None;
    if header.has(Column::Minimum) || header.has(Column::Increment) {
        return steps;
    }
    let mut stated = Vec::new();
    for line in header.notes().map(|note| note.to_lowercase()) {
        let words = CellWords::of(&line);
        if !words.has("billing billed charged increment* interval* pulse rounding *takt")
            || words.has("date period cycle payment")
        {
            continue;
        }
        stated.extend(line.replace('-', " ").contains("per second").then_some((1, 1)));
        let parts: Vec<_> = line.split([' ', ',', ';', ':', '(', ')', '.']).collect();
        stated.extend(parts.iter().enumerate().filter_map(|(at, part)| {
            let (minimum, step) = cells::seconds(part).ok()?;
            let is_seconds = parts.get(at + 1).is_some_and(|unit| unit.starts_with("sec"));
            let minimum = minimum.or(is_seconds.then_some(step))?;
            // The minimum must be a multiple of the increment, which excludes "24/7".
            (minimum.checked_rem(step) == Some(0)).then_some((minimum, step))
        }));
    }
    stated.dedup();
    match stated.as_slice() {
        [] => {}
        [(minimum, step)] => steps = Some(Steps(*minimum, *step)),
        _ => report.doubts.push(
            "the notes in the file name several increments: add an increment column, or use --increment"
                .to_owned(),
        ),
    }
    steps
}

impl SheetSurvey {
    fn of(text: &str, header: &SheetHeader, rate: Column) -> Result<Self, ImportError> {
        let mut survey = Self::default();
        let mut reader = SheetReader::new(text, header.delimiter);
        let mut dates = std::collections::BTreeSet::new();
        while let Some(row) = reader.next_after(header.line)? {
            let prefix = header.cell(row, Column::Prefix);
            let price = header.cell(row, rate);
            // Require a price, so that a footer such as "164000 records" is not counted as a
            // prefix.
            let is_one = international(prefix).starts_with('1');
            survey.ones += usize::from(is_one && !price.is_empty());
            survey.hyphens_join |= codes::is_hyphenated(prefix);
            let zone = header.cell(row, Column::TimeZone);
            if survey.zone.is_none() && !cells::is_blank(zone) {
                survey.zone = Some(zone.to_owned());
            }
            let name = header.cell(row, Column::Destination);
            if !survey.names_have_origins && (name.contains("EEA") || name.contains("EU")) {
                let words = CellWords::of(name);
                survey.names_have_origins =
                    words.origin() == Some(Column::NonEea) || words.has_pair("from", "eea");
            }
            let mark = cells::decimal_mark(price).filter(|_| !cells::may_be_grouped(price));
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
                if dates.len() < super::MAX_CACHED_CELLS && !dates.contains(date) {
                    dates.insert(date.to_owned());
                    survey.date(date);
                }
            }
        }
        Ok(survey)
    }

    fn date(&mut self, cell: &str) {
        match dates::both_ways(cell) {
            [Some(_), None] => self.day_first += 1,
            [None, Some(_)] => self.month_first += 1,
            [one, other] if one != other => {
                self.ambiguous =
                    self.ambiguous.take().max(Some((one.max(other), super::shortened(cell))));
            }
            _ => {}
        }
    }

    fn date_order(&self, is_american: bool, now: Millis, report: &mut ImportReport) -> DateOrder {
        let is_certain = self.day_first + self.month_first > 0;
        let is_dotted = self.ambiguous.as_ref().is_some_and(|(_, date)| date.contains('.'));
        let is_month_first =
            if is_certain { self.month_first > self.day_first } else { is_american && !is_dotted };
        let (order, first, other) = match is_month_first {
            true => (DateOrder::MonthFirst, "month", "day"),
            false => (DateOrder::DayFirst, "day", "month"),
        };
        match (report.layout.dates, &self.ambiguous) {
            (Some(stated), _) => return stated,
            _ if is_certain || is_dotted => {
                report.guesses.push(format!("dates have the {first} first"))
            }
            (None, Some((later, date))) if *later > Some(now) => report.doubts.push(format!(
                "{date} is ambiguous, and decides when a price applies: use --dates day_first or --dates month_first"
            )),
            (None, Some((_, date))) => report.warnings.push(format!(
                "{date} is ambiguous and was read with the {first} first: if that is wrong, \
                 use --dates {other}_first"
            )),
            (None, None) => {}
        }
        report.layout.dates = is_certain.then_some(order);
        order
    }

    fn currency(
        &self,
        header: &SheetHeader,
        rate: Column,
        report: &mut ImportReport,
    ) -> Result<Option<Currency>, ImportError> {
        let heading = header.heading(rate);
        if let Some(expected) = report.layout.currency {
            return match CellWords::of(heading).currency().filter(|found| *found != expected) {
                Some(found) => Err(ImportError::OtherCurrency { found, expected }),
                None => Ok(Some(expected)),
            };
        }
        let found = (vocabulary::currency(heading).or(self.currency))
            .or_else(|| header.notes().find_map(|note| vocabulary::currency(&note)))
            .or_else(|| "USD".parse().ok().filter(|_| header.has(Column::Interstate)));
        match &found {
            Some(currency) => report.guesses.push(format!("prices are in {currency}")),
            None => {
                report.doubts.push("the file does not state a currency: use --currency".to_owned())
            }
        }
        report.layout.currency = found;
        Ok(found)
    }
}
