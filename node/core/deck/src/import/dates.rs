//! Parsing of dates: `2026-11-01T00:00:00Z`, `01.11.2026`, `11/1/26 12:00 AM`, `1-Nov-2026`,
//! `20261101`, `46327`.

use holdline_types::Millis;
use time::{Date, Month, Time};

use super::vocabulary::CellWords;
use crate::{DateOrder, DeckZone, ZoneOffset};

/// Reads a column of times, whose order of day and month follows from the whole column.
#[derive(Clone, Debug)]
pub struct DateReader {
    zone: DeckZone,
    order: Option<DateOrder>,
}

impl DateReader {
    /// `zone` is that of the times that state none.
    #[must_use]
    pub const fn new(zone: DeckZone) -> Self {
        Self { zone, order: None }
    }

    /// Looks at a cell before any is read.
    pub fn observe(&mut self, cell: &str) {
        if self.order.is_none() && cell.find(['/', '.', '-']).is_some_and(|at| at <= 2) {
            self.order = match both_ways(cell) {
                [Some(_), None] => Some(DateOrder::DayFirst),
                [None, Some(_)] => Some(DateOrder::MonthFirst),
                _ => cell
                    .split(' ')
                    .next()
                    .is_some_and(|day| day.contains('.'))
                    .then_some(DateOrder::DayFirst),
            };
        }
    }

    /// Returns `None` if the cell is not a time, or can be read as two.
    #[must_use]
    pub fn read(&self, cell: &str) -> Option<Millis> {
        let with = |order| read(cell, order, &self.zone, false);
        self.order.map_or_else(
            || with(DateOrder::DayFirst).filter(|at| with(DateOrder::MonthFirst) == Some(*at)),
            with,
        )
    }
}

/// Parses a date with an optional time. With `is_end`, a date without a time means the end of that
/// day.
pub(super) fn read(cell: &str, order: DateOrder, zone: &DeckZone, is_end: bool) -> Option<Millis> {
    let cell = cell.to_lowercase();
    if let (10, Ok(unix)) = (cell.len(), cell.parse::<u64>()) {
        return Some(Millis(unix * 1_000));
    }
    let (day, seconds, own) = match cell.split_once(':') {
        Some((head, _)) => {
            let day = head.trim_end_matches(|c: char| c.is_ascii_digit());
            let (seconds, own) = time_of_day(cell.get(day.len()..)?)?;
            (day.trim_suffix('t'), seconds, own)
        }
        None => (cell.as_str(), if is_end { 86_400 } else { 0 }, None),
    };
    let midnight = date(day.trim(), order)?.midnight().assume_utc().unix_timestamp();
    let local = midnight + seconds;
    let unix = own.map_or_else(|| zone.unix(local), |own| local - i64::from(own.minutes) * 60);
    Some(Millis(u64::try_from(unix).unwrap_or(0) * 1_000))
}

/// Parses a date twice: with the day first, and with the month first.
pub(super) fn both_ways(cell: &str) -> [Option<Millis>; 2] {
    [DateOrder::DayFirst, DateOrder::MonthFirst]
        .map(|order| read(cell, order, &DeckZone::default(), false))
}

pub(super) fn is_date(cell: &str) -> bool {
    both_ways(cell) != [None, None]
}

fn date(text: &str, order: DateOrder) -> Option<Date> {
    let parts = text.split(|c: char| !c.is_alphanumeric()).filter(|part| !part.is_empty());
    let is_weekday = |part: &&str| CellWords::of(part).has("mon* tue* wed* thu* fri* sat* sun*");
    let parts: Vec<_> = parts.skip_while(is_weekday).take(4).collect();
    let is_name = |part: &str| part.starts_with(char::is_alphabetic);
    let (year, month, day) = match *parts.as_slice() {
        // A spreadsheet serial number, which counts days from 1899-12-30.
        [days] if days.len() == 5 => {
            return Date::from_julian_day(2_415_019 + days.parse::<i32>().ok()?).ok();
        }
        [all] if all.contains(char::is_alphabetic) => {
            (all.get(5..)?, all.get(2..5)?, all.get(..2)?)
        }
        [all] if all.len() == 8 => (all.get(..4)?, all.get(4..6)?, all.get(6..)?),
        [year, month, day] if year.len() == 4 && year.parse::<u16>().is_ok() => (year, month, day),
        [month, day, year] if is_name(month) => (year, month, day),
        [day, month, year] if is_name(month) || order == DateOrder::DayFirst => (year, month, day),
        [month, day, year] => (year, month, day),
        _ => return None,
    };
    let year = year.parse::<i32>().ok()? + if year.len() == 2 { 2_000 } else { 0 };
    let named = || (1..).zip(MONTHS).find(|(_, names)| CellWords::of(month).has(names));
    let month: u8 = month.parse().ok().or_else(|| Some(named()?.0))?;
    let day = ["st", "nd", "rd", "th"].iter().find_map(|end| day.strip_suffix(end)).unwrap_or(day);
    let date = Date::from_calendar_date(year, Month::try_from(month).ok()?, day.parse().ok()?);
    date.ok().filter(|_| year >= 1_900)
}

/// Returns the seconds since midnight, and the time zone if the text has one.
fn time_of_day(text: &str) -> Option<(i64, Option<ZoneOffset>)> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == ':' || c == '.');
    let mut parts = text.strip_suffix(rest)?.split([':', '.']).map(|part| part.parse::<u8>().ok());
    let hour = parts.next()??;
    let minute = parts.next()??;
    let second = parts.next().unwrap_or(Some(0))?;
    let (hour, zone) = match rest.trim().split_at_checked(2) {
        Some(("am", zone)) => (hour % 12, zone),
        Some(("pm", zone)) => (hour % 12 + 12, zone),
        _ => (hour, rest),
    };
    let seconds = (Time::from_hms(hour, minute, second).ok()? - Time::MIDNIGHT).whole_seconds();
    let offset = match zone.trim_matches([' ', '(', ')']) {
        "" => return Some((seconds, None)),
        "z" | "utc" | "gmt" => "+0",
        "cet" => "+1",
        "cest" | "eet" => "+2",
        "edt" => "-4",
        "est" => "-5",
        "pdt" => "-7",
        "pst" => "-8",
        offset => offset.trim_start_matches("utc").trim_start_matches("gmt").trim(),
    };
    Some((seconds, Some(offset.parse().ok()?)))
}

const MONTHS: [&str; 12] = [
    "jan* ene* gen*",
    "feb* fév* fev*",
    "mar* mär* mrz",
    "apr* avr* abr*",
    "may* mai* mag*",
    "jun* juin giu*",
    "jul* juil* lug*",
    "aug* aoû* ago*",
    "sep* set*",
    "oct* okt* ott* out*",
    "nov*",
    "dec* dez* déc* dic*",
];
