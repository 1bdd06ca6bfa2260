//! Reads the origin and the time band of a price, and numbers them.
//!
//! Invariant: those of the previous deck keep their numbers during an import, so that the rates of
//! both tables can be compared.

use std::collections::BTreeMap;

use super::cells::is_blank;
use super::conventions::Conventions;
use super::header::SheetHeader;
use super::variants::{self, TIMES, Variant};
use super::vocabulary::{CellWords, DEFAULT_DESTINATION, EEA, NEGATIONS};
use super::{ImportReport, MAX_CACHED_CELLS, RowError, RowProblem, codes};
use crate::scope::{Origin, Scope, Scopes, TimeBand, eea};
use crate::week::{DAY, WEEKDAYS, WEEKEND};
use crate::{Column, DialPrefix, WeekTimes};
use holdline_table::SheetRow;

/// The origins and time bands of one file.
pub(super) struct ScopeReader<'a> {
    header: &'a SheetHeader,
    conventions: &'a Conventions,
    scopes: Scopes,
    /// The origin groups of the layout, by their names in lower case.
    groups: BTreeMap<String, String>,
    /// The peak hours, unless neither the layout, the file nor the previous deck has any.
    peak: Option<WeekTimes>,
    weekend: WeekTimes,
    /// Whether the previous deck has time bands, and so a time zone.
    had_bands: bool,
    /// Whether a row relies on `peak`.
    uses_peak: bool,
    /// The numbers of the texts that have been read.
    origins: BTreeMap<String, u16>,
    bands: BTreeMap<[String; 4], u8>,
    /// The number of prefixes that the origins have been expanded to.
    pub(super) expanded: usize,
}

impl<'a> ScopeReader<'a> {
    /// `scopes` are those of the previous deck.
    pub(super) fn new(
        header: &'a SheetHeader,
        conventions: &'a Conventions,
        scopes: Scopes,
        report: &ImportReport,
    ) -> Self {
        let layout = &report.layout;
        let previous = |column| {
            let band = scopes.bands.iter().find(|band| band.name == name(column));
            band.map(|band| band.times.clone())
        };
        let peak = layout.peak.clone().or_else(|| stated(header, Column::Peak));
        let weekend = layout.weekend.clone().or_else(|| stated(header, Column::Weekend));
        let weekend = weekend.or_else(|| previous(Column::Weekend));
        let groups = layout.origins.iter().map(|(name, list)| (name.to_lowercase(), list.clone()));
        Self {
            header,
            conventions,
            groups: groups.collect(),
            peak: peak.or_else(|| previous(Column::Peak)),
            weekend: weekend.unwrap_or_else(|| WeekTimes::daily(WEEKEND, 0, DAY)),
            had_bands: !scopes.bands.is_empty(),
            uses_peak: false,
            origins: BTreeMap::new(),
            bands: BTreeMap::new(),
            expanded: 0,
            scopes,
        }
    }

    /// Returns the scope of a price in a row.
    pub(super) fn scope(&mut self, row: &SheetRow, variant: Variant) -> Result<Scope, RowError> {
        let header = self.header;
        let conventions = self.conventions;
        let in_name = || {
            let name =
                conventions.names_have_origins.then(|| header.cell(row, Column::Destination));
            CellWords::of(name?)
                .origin()
                .filter(|origin| matches!(origin, Column::Eea | Column::NonEea))
        };
        let origin = match variant.origin.or_else(in_name) {
            Some(origin) => name(origin),
            None => header.cell(row, Column::Origin),
        };
        let times = match variant.band {
            Some(band) => [name(band), "", "", ""],
            None => TIMES.map(|column| header.cell(row, column)),
        };
        let zone = header.cell(row, Column::TimeZone);
        let is_wrong = |first: &String| zone != first.as_str() || conventions.zone.is_none();
        if !is_blank(zone) && conventions.first_zone.as_ref().is_some_and(is_wrong) {
            return Err(RowError::new(row.line, zone, RowProblem::TimeZone)
                .in_column(header.heading(Column::TimeZone)));
        }
        let error = |cell: &str, problem| RowError::new(row.line, cell, problem);
        Ok(Scope {
            origin: self.origin_number(origin).map_err(|problem| {
                error(origin, problem).in_column(header.heading(Column::Origin))
            })?,
            band: self.band_number(times).map_err(|problem| error(&times.join(" "), problem))?,
        })
    }

    /// Returns the scopes, and reports what was assumed about the time bands.
    pub(super) fn finish(mut self, report: &mut ImportReport) -> Scopes {
        if self.bands.values().all(|number| *number == 0) {
            return self.scopes;
        }
        match &self.peak {
            _ if !self.uses_peak => {}
            Some(peak) => report.guesses.push(format!("the peak hours are {peak}")),
            None => report.doubts.push(format!(
                "the file does not state its peak hours: give them, as in --peak \"{}\"",
                usual_peak()
            )),
        }
        let zone = self.conventions.zone.clone();
        if zone.is_none() && !self.had_bands {
            let doubt = "the file does not state the time zone of its time bands: use --time-zone";
            report.doubts.push(doubt.to_owned());
            return self.scopes;
        }
        if let Some(zone) = zone {
            self.scopes.zone = zone;
        }
        report.guesses.push(format!("time bands are in {}", self.scopes.zone));
        self.scopes
    }

    fn origin_number(&mut self, cell: &str) -> Result<u16, RowProblem> {
        if is_blank(cell) {
            return Ok(0);
        }
        if let Some(number) = self.origins.get(cell) {
            return Ok(*number);
        }
        let origin = self.origin(cell)?;
        let number =
            origin.map_or(0, |origin| numbered(&mut self.scopes.origins, origin, MAX_ORIGINS));
        let number = u16::try_from(number).ok().filter(|_| number <= MAX_ORIGINS);
        let number = number.ok_or(RowProblem::TooManyOrigins)?;
        if self.origins.len() < MAX_CACHED_CELLS {
            self.origins.insert(cell.to_owned(), number);
        }
        Ok(number)
    }

    /// Returns `None` for an origin that stands for all callers.
    fn origin(&mut self, cell: &str) -> Result<Option<Origin>, RowProblem> {
        let cell = cell.to_lowercase();
        let cell = self.groups.get(&cell).map_or(cell, |list| list.to_lowercase());
        let words = CellWords::of(&cell);
        let is_negated = match words.origin() {
            Some(Column::Local) if words.has_only(LOCAL_WORDS) => return Ok(Some(Origin::Local)),
            Some(Column::NoCallerId) => return Ok(Some(Origin::Unknown)),
            _ if words.has_only(DEFAULT_DESTINATION) => return Ok(None),
            _ if words.has_only("unknown") => return Ok(Some(Origin::Unknown)),
            origin => origin == Some(Column::NonEea) || words.starts_with(NEGATIONS),
        };
        let after_negation = cell.split_once([' ', '-']).filter(|_| words.starts_with(NEGATIONS));
        let listed = after_negation.map_or(cell.as_str(), |(_, listed)| listed);
        let mut list = self.prefixes(listed, true)?;
        list.sort_unstable();
        list.dedup();
        match (list.is_empty(), is_negated) {
            (true, _) => Err(RowProblem::Origin),
            (false, true) => Ok(Some(Origin::Except(list))),
            (false, false) => Ok(Some(Origin::Among(list))),
        }
    }

    /// Expands a list such as `EEA + 44, 41`. The list of a group cannot name other groups.
    fn prefixes(&mut self, list: &str, has_groups: bool) -> Result<Vec<DialPrefix>, RowProblem> {
        let mut all = Vec::new();
        // Three or more codes can do without commas.
        let is_spaced = list.split(' ').all(codes::is_code) && list.split(' ').count() > 2;
        let list = list.replace(if is_spaced { " " } else { " and " }, ",");
        for item in list.split([',', ';', '|', '/', '+', '&', '\n']).map(str::trim) {
            let words = CellWords::of(item);
            let is_eea = words.has(EEA) && words.has_only(&[EEA, NEGATIONS, FILLERS].join(" "));
            let item = if is_eea { "eea" } else { item };
            let group =
                self.groups.get(item).filter(|_| has_groups).map(|list| list.to_lowercase());
            let code =
                COUNTRIES.iter().find(|(name, _)| *name == item).map_or(item, |known| known.1);
            if let Some(list) = group {
                all.extend(self.prefixes(&list, false)?);
            } else if is_eea {
                all.extend(eea());
            } else if code.starts_with(|c: char| c.is_ascii_digit()) {
                let codes =
                    codes::extended(&[DialPrefix::default()], code, false, &mut self.expanded);
                all.extend(codes.map_err(|_| RowProblem::Origin)?);
            } else if !item.is_empty() && words.origin() != Some(Column::NoCallerId) {
                return Err(RowProblem::Origin);
            }
            if all.len() > codes::MAX_CODES {
                return Err(RowProblem::Range);
            }
        }
        Ok(all)
    }

    /// `cells` are those of [`TIMES`].
    fn band_number(&mut self, cells: [&str; 4]) -> Result<u8, RowProblem> {
        let cells = cells.map(|cell| if is_blank(cell) { "" } else { cell });
        if cells == [""; 4] {
            return Ok(0);
        }
        let key = cells.map(str::to_owned);
        if let Some(number) = self.bands.get(&key) {
            return Ok(*number);
        }
        let band = self.band(cells).ok_or(RowProblem::TimeBand)?;
        let number = match band.times.is_always() {
            true => 0,
            false => numbered(&mut self.scopes.bands, band, MAX_BANDS),
        };
        let number = u8::try_from(number).map_err(|_| RowProblem::TooManyBands)?;
        if self.bands.len() >= MAX_CACHED_CELLS {
            self.bands.clear();
        }
        self.bands.insert(key, number);
        Ok(number)
    }

    fn band(&mut self, cells: [&str; 4]) -> Option<TimeBand> {
        let [band, days, start, end] = cells;
        let days = variants::days(days);
        let words = CellWords::of(band);
        let named = words.band();
        // In "Peak (Mon-Fri 8-18)", the name does not decide.
        let own = match band.split_once('(') {
            _ if named.is_none() => (!words.has_only(ANY_TIME)).then_some(band),
            Some((_, own)) => Some(own),
            None => Some(band).filter(|band| band.contains(|c: char| c.is_ascii_digit())),
        };
        let has_hours = !start.is_empty() || !end.is_empty();
        let times = match named {
            _ if has_hours && !days.is_empty() => format!("{days} {start}-{end}").parse().ok()?,
            Some(Column::Weekend) if has_hours => format!("weekend {start}-{end}").parse().ok()?,
            _ if has_hours => {
                let own = own.filter(|_| named.is_none()).unwrap_or_default();
                format!("{own} {start}-{end}").parse().ok()?
            }
            Some(named) if own.is_none() && days.is_empty() => self.times_of(named),
            Some(named) if own.is_none() => {
                self.times_of(named).within(&days.parse::<WeekTimes>().ok()?)
            }
            _ if own.is_none() && days.is_empty() => WeekTimes::default().rest(),
            _ => WeekTimes::read(&format!("{days} {}", own.unwrap_or_default()), named.is_some())?,
        };
        let name = named.map_or("", name).to_owned();
        (times.minutes() > 0).then_some(TimeBand { name, times })
    }

    fn times_of(&mut self, band: Column) -> WeekTimes {
        if band == Column::Weekend {
            return self.weekend.clone();
        }
        self.uses_peak = true;
        let peak = self.peak.clone().unwrap_or_else(usual_peak);
        if band == Column::Peak { peak } else { peak.rest() }
    }
}

/// Returns the position of an item, counted from 1. A new one is added unless that exceeds `limit`.
fn numbered<T: PartialEq>(list: &mut Vec<T>, item: T, limit: usize) -> usize {
    let index = list.iter().position(|known| *known == item).unwrap_or(list.len());
    if index == list.len() && index < limit {
        list.push(item);
    }
    index + 1
}

/// Returns the text that stands for the origin or the time band of a price column.
fn name(column: Column) -> &'static str {
    NAMES.iter().find(|(known, _)| *known == column).map_or("", |known| known.1)
}

fn usual_peak() -> WeekTimes {
    WeekTimes::daily(WEEKDAYS, 8 * 60, 18 * 60)
}

/// Finds the times of a band in its heading, or in a line such as `Peak: Mon-Fri 08:00-18:00` above
/// the header.
fn stated(header: &SheetHeader, band: Column) -> Option<WeekTimes> {
    let texts = header.headings.iter().cloned().chain(header.preamble.iter().map(SheetRow::text));
    let mut texts = texts.map(|text| {
        let text = text.to_lowercase().replace("off-peak", "other").replace("off peak", "other");
        let text = text.replace("offpeak", "other").replace("daytime", "peak");
        let words = text.split(' ').filter(|word| !word.contains("gmt") && !word.contains("utc"));
        words.collect::<Vec<_>>().join(" ")
    });
    texts.find_map(|text| {
        let (_, rest) = text.split_once(name(band))?;
        let ends = ["other", "weekend", "evening"].map(|word| rest.find(word));
        let rest = rest.get(..ends.into_iter().flatten().min().unwrap_or(rest.len()))?;
        let has_hours = rest.contains(|c: char| c.is_ascii_digit());
        WeekTimes::read(rest, true).filter(|times| has_hours && !times.is_always())
    })
}

const NAMES: [(Column, &str); 7] = [
    (Column::Eea, "eea"),
    (Column::NonEea, "non-eea"),
    (Column::Local, "local"),
    (Column::NoCallerId, "no caller id"),
    (Column::Peak, "peak"),
    (Column::OffPeak, "off-peak"),
    (Column::Weekend, "weekend"),
];

/// The countries that carriers name beside the EEA.
const COUNTRIES: [(&str, &str); 6] =
    [("uk", "44"), ("gb", "44"), ("ch", "41"), ("switzerland", "41"), ("us", "1"), ("usa", "1")];

const FILLERS: &str = "from the of origin origins origination originated cli calls countries";
const LOCAL_WORDS: &str = "local national domestic from origin cli";
const ANY_TIME: &str =
    "all any flat standard default always anytime time times day days 24 7 24h 24x7";

/// The maximum number of different origins, together with those of the previous deck.
pub(super) const MAX_ORIGINS: usize = 4_096;

/// The maximum number of different time bands, together with those of the previous deck.
pub(super) const MAX_BANDS: usize = u8::MAX as usize;
