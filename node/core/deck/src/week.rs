//! The times of the week at which a price applies, and the ways in which carriers write them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A set of minutes of the week: sorted periods that do not touch, in minutes since Monday 00:00.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct WeekTimes(Vec<(u16, u16)>);

/// The text is not a valid [`WeekTimes`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} are not times of the week: write them as \"mon-fri 08:00-18:00; sat 08:00-12:00\"")]
pub struct InvalidTimes(pub String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    /// One day. Monday is 0.
    Day(u16),
    /// Several days, one bit each.
    Days(u8),
    /// Minutes since midnight.
    Clock(u16),
    Dash,
    Semicolon,
}

/// Days and the hours on them, in either order. Without one of the two, all of them are meant.
#[derive(Default)]
struct Clause {
    days: u8,
    hours: Vec<(u16, u16)>,
    starts_with_days: bool,
}

impl WeekTimes {
    /// Sorts and joins periods.
    pub(crate) fn new(mut periods: Vec<(u16, u16)>) -> Self {
        periods.retain(|(from, to)| from < to && *to <= WEEK);
        periods.sort_unstable();
        periods.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1;
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
        Self(periods)
    }

    /// Returns the same hours on each of the days, which are one bit each. Hours that cross midnight
    /// are the morning and the evening of each day, as in the off-peak time `mon-fri 18:00-08:00`.
    pub(crate) fn daily(days: u8, from: u16, to: u16) -> Self {
        let hours = if from < to { [(from, to), (0, 0)] } else { [(0, to), (from, DAY)] };
        let starts = (0..7_u16).filter(|day| days & (1_u8 << *day) != 0).map(|day| day * DAY);
        Self::new(starts.flat_map(|day| hours.map(|(from, to)| (day + from, day + to))).collect())
    }

    /// Finds days and hours in a text. With `is_prose`, unknown words are skipped.
    pub(crate) fn read(text: &str, is_prose: bool) -> Option<Self> {
        use Token::{Clock, Dash, Day, Days, Semicolon};
        let tokens = tokens(text, is_prose)?;
        let mut rest = tokens.as_slice();
        let mut times = Self::default();
        let mut clause = Clause::default();
        while !rest.is_empty() {
            let used = match *rest {
                [Day(first), Clock(from), Dash, Day(last), Clock(to), ..] => {
                    let from = first * DAY + from;
                    let to = (last * DAY + exclusive(to)).min(WEEK);
                    let span =
                        if from < to { vec![(from, to)] } else { vec![(0, to), (from, WEEK)] };
                    times = times.with(&Self::new(span));
                    5
                }
                [Day(first), Dash, Day(last), ..] => {
                    let last = if last < first { last + 7 } else { last };
                    let days = (first..=last).fold(0_u8, |days, day| days | (1_u8 << (day % 7)));
                    clause.add_days(days, &mut times);
                    3
                }
                [Clock(from), Dash, Clock(to), ..] => {
                    clause.add_hours(from, exclusive(to), &mut times);
                    3
                }
                [Day(day), ..] => {
                    clause.add_days(1_u8 << day, &mut times);
                    1
                }
                [Days(days), ..] => {
                    clause.add_days(days, &mut times);
                    1
                }
                [Semicolon, ..] => {
                    clause.end(&mut times);
                    1
                }
                [Dash, ..] => 1,
                [Clock(_), ..] | [] => return None,
            };
            rest = rest.get(used..)?;
        }
        clause.end(&mut times);
        (times.minutes() > 0).then_some(times)
    }

    pub(crate) fn periods(&self) -> &[(u16, u16)] {
        &self.0
    }

    pub(crate) fn contains(&self, minute: u16) -> bool {
        self.0.iter().any(|(from, to)| (*from..*to).contains(&minute))
    }

    pub(crate) fn minutes(&self) -> u16 {
        self.0.iter().map(|(from, to)| to - from).sum()
    }

    pub(crate) fn is_always(&self) -> bool {
        self.minutes() == WEEK
    }

    /// Returns the union.
    pub(crate) fn with(&self, other: &Self) -> Self {
        Self::new([self.periods(), other.periods()].concat())
    }

    /// Returns the intersection.
    pub(crate) fn within(&self, other: &Self) -> Self {
        self.rest().with(&other.rest()).rest()
    }

    /// Returns the rest of the week.
    pub(crate) fn rest(&self) -> Self {
        let starts = std::iter::once(0).chain(self.0.iter().map(|period| period.1));
        Self::new(starts.zip(self.0.iter().map(|period| period.0).chain([WEEK])).collect())
    }

    /// Formats the hours of one day. They are empty if it is the whole day.
    fn hours_on(&self, day: u16) -> Option<String> {
        let start = day * DAY;
        let own = self.within(&Self(vec![(start, start + DAY)]));
        let clock = |minute: u16| format!("{:02}:{:02}", (minute - start) / 60, minute % 60);
        let hours = own.0.iter().map(|(from, to)| format!(" {}-{}", clock(*from), clock(*to)));
        match own.minutes() {
            0 => None,
            DAY => Some(String::new()),
            _ => Some(hours.collect()),
        }
    }
}

impl Clause {
    fn add_days(&mut self, days: u8, times: &mut WeekTimes) {
        if self.starts_with_days && !self.hours.is_empty() {
            self.end(times);
        }
        self.starts_with_days |= self.hours.is_empty();
        self.days |= days;
    }

    fn add_hours(&mut self, from: u16, to: u16, times: &mut WeekTimes) {
        if !self.starts_with_days && self.days != 0 {
            self.end(times);
        }
        self.hours.push((from, to));
    }

    fn end(&mut self, times: &mut WeekTimes) {
        let Self { days, mut hours, .. } = std::mem::take(self);
        if hours.is_empty() && days != 0 {
            hours.push((0, DAY));
        }
        for (from, to) in hours {
            *times =
                times.with(&WeekTimes::daily(if days == 0 { ALL_DAYS } else { days }, from, to));
        }
    }
}

/// Converts an inclusive end such as 17:59 to 18:00.
const fn exclusive(end: u16) -> u16 {
    if end % 30 == 29 { end + 1 } else { end }
}

fn tokens(text: &str, is_prose: bool) -> Option<Vec<Token>> {
    let text = (text.len() <= MAX_BYTES).then(|| text.to_lowercase())?;
    let text = text.replace("a.m.", "am").replace("p.m.", "pm");
    let mut rest = text.as_str();
    let mut tokens = Vec::new();
    while let Some(first) = rest.chars().next() {
        let is_part = |c: char| match first.is_ascii_digit() {
            true => c.is_ascii_digit() || matches!(c, ':' | '.'),
            false => first.is_alphabetic() && c.is_alphabetic(),
        };
        let length = rest.find(|c: char| !is_part(c)).unwrap_or(rest.len());
        let (word, after) = rest.split_at_checked(length.max(first.len_utf8()))?;
        rest = after;
        let is = |words: &str| words.split(' ').any(|known| known == word);
        let day = (0_u16..).zip(DAY_NAMES).find(|(_, names)| is(names));
        let token = match day {
            Some((day, _)) => Token::Day(day),
            None if first.is_ascii_digit() => Token::Clock(clock(word)?),
            None if is("am pm") => {
                let Token::Clock(time) = tokens.pop()? else { return None };
                Token::Clock(time % (12 * 60) + if word == "pm" { 12 * 60 } else { 0 })
            }
            None if is("midnight") => Token::Clock(0),
            None if is("noon") => Token::Clock(12 * 60),
            None if is("weekday weekdays workday workdays working work wd werktags") => {
                Token::Days(WEEKDAYS)
            }
            None if is("weekend weekends wkend free fd wochenende") => Token::Days(WEEKEND),
            None if is("daily everyday every") || (!is_prose && is("all any *")) => {
                Token::Days(ALL_DAYS)
            }
            None if is("- – — to till until through thru bis") => Token::Dash,
            None if is(";") => Token::Semicolon,
            None if is_prose || !first.is_alphabetic() || is(FILLERS) => continue,
            None => return None,
        };
        // "Saturday all day" is not every day.
        if word != "all" || tokens.is_empty() {
            tokens.push(token);
        }
    }
    Some(tokens)
}

/// Parses `8`, `0800`, `8.00` or `08:00:00` as minutes since midnight.
pub(crate) fn clock(text: &str) -> Option<u16> {
    let mut parts = text.trim_end_matches([':', '.']).split([':', '.']);
    let first = parts.next()?;
    let (hour, minute) = match parts.next() {
        Some(minute) if minute.len() == 2 => (first, minute),
        None if first.len() > 2 => first.split_at_checked(first.len() - 2)?,
        None => (first, "0"),
        Some(_) => return None,
    };
    let hour = u16::from(hour.parse::<u8>().ok()?);
    let minute = u16::from(minute.parse::<u8>().ok()?);
    Some(hour * 60 + minute).filter(|time| minute < 60 && *time <= DAY)
}

impl FromStr for WeekTimes {
    type Err = InvalidTimes;

    fn from_str(text: &str) -> Result<Self, InvalidTimes> {
        Self::read(text, false).ok_or_else(|| InvalidTimes(text.to_owned()))
    }
}

impl fmt::Display for WeekTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days = (0_u16..).zip(DAY_NAMES).map(|(day, names)| (names, self.hours_on(day)));
        let days: Vec<_> = days.collect();
        let clauses = days.chunk_by(|a, b| a.1 == b.1).filter_map(|run| {
            let (first, hours) = run.first()?;
            let last = run.get(1..)?.last().map(|(names, _)| format!("-{names:.3}"));
            Some(format!("{first:.3}{}{}", last.unwrap_or_default(), hours.as_ref()?))
        });
        f.write_str(&clauses.collect::<Vec<_>>().join("; "))
    }
}

impl TryFrom<String> for WeekTimes {
    type Error = InvalidTimes;

    fn try_from(text: String) -> Result<Self, InvalidTimes> {
        text.parse()
    }
}

impl From<WeekTimes> for String {
    fn from(times: WeekTimes) -> Self {
        times.to_string()
    }
}

/// The minutes of a day.
pub(crate) const DAY: u16 = 24 * 60;
const WEEK: u16 = 7 * DAY;

pub(crate) const WEEKDAYS: u8 = 0b001_1111;
pub(crate) const WEEKEND: u8 = 0b110_0000;
const ALL_DAYS: u8 = WEEKDAYS | WEEKEND;

/// The names of each day. The first is the one that is printed.
pub(crate) const DAY_NAMES: [&str; 7] = [
    "mon monday mondays mo montag",
    "tue tuesday tuesdays tues tu di dienstag",
    "wed wednesday wednesdays we mi mittwoch",
    "thu thursday thursdays thur thurs th do donnerstag",
    "fri friday fridays fr freitag",
    "sat saturday saturdays sa samstag",
    "sun sunday sundays su so sonntag",
];

const FILLERS: &str = "and und on from von day days week h hrs hours uhr";

/// Longer texts are not times of the week.
const MAX_BYTES: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_notation_is_read_and_printed_in_one_way() {
        let office = "mon-fri 08:00-18:00";
        for (text, printed) in [
            ("Mon-Fri 08:00:00-17:59:59", office),
            ("8am to 6pm, Monday to Friday", office),
            ("weekdays 0800-1800", office),
            ("Mo,Di,Mi,Do,Fr 8.00 - 18.00 Uhr", office),
            ("mon-fri 18:00-08:00", "mon-fri 00:00-08:00 18:00-24:00"),
            ("mon 8-12, sat all day", "mon 08:00-12:00; sat"),
            ("Fri 18:00 - Mon 08:00", "mon 00:00-08:00; fri 18:00-24:00; sat-sun"),
            ("weekend 00:00-23:59", "sat-sun"),
            ("22:00-00:00", "mon-sun 22:00-24:00"),
        ] {
            let times: WeekTimes = text.parse().unwrap();
            assert_eq!(times.to_string(), printed, "{text}");
            assert_eq!(printed.parse(), Ok(times), "{text}");
        }
        for text in ["", "holiday", "mon 08:00", "08:60-10:00", "8-25", "pm"] {
            assert!(text.parse::<WeekTimes>().is_err(), "{text}");
        }
    }
}
