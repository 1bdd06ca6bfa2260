//! The notations in which carriers list several prefixes in one cell: `4366, 4367`, `4366/4367`,
//! `4366/7`, `4366 & 4367`, `43(66, 67)` and `436[6-7]`.

use holdline_types::international;

use super::RowProblem;
use super::codes::{MAX_CODES, country_digits, is_digits};

/// Splits a cell into its items, each a prefix or a range. `is_first` means that the items start
/// with a country code. `spent` counts the prefixes that groups in brackets expand to.
pub(super) fn items(
    cell: &str,
    is_first: bool,
    spent: &mut usize,
) -> Result<Vec<String>, RowProblem> {
    let mut cell = cell.replace(['–', '—', '~'], "-").replace('\\', "/");
    for (words, sign) in [(RANGE_WORDS, "-"), (LIST_WORDS, ",")] {
        cell = words.iter().fold(cell, |cell, word| cell.replace(word, sign));
    }
    let mut all = Vec::new();
    for item in outside_brackets(&cell, &[',', ';', '|', '&', '\n', '\r']) {
        let mut before = None::<String>;
        for part in outside_brackets(item, &['/']) {
            let part = match &before {
                Some(before) => after_slash(before, part, is_first)?,
                None => part.trim_start_matches('^').to_owned(),
            };
            all.extend(ungrouped(&part, spent)?);
            before = Some(part);
            if all.len() > MAX_CODES {
                return Err(RowProblem::Range);
            }
        }
    }
    Ok(all)
}

/// Splits a text at the separators that are not within brackets, and omits empty parts.
fn outside_brackets<'a>(text: &'a str, separators: &'a [char]) -> impl Iterator<Item = &'a str> {
    let mut is_open = false;
    let parts = text.split(move |c: char| {
        is_open = OPENING.contains(&c) || (is_open && !CLOSING.contains(&c));
        !is_open && separators.contains(&c)
    });
    parts.map(str::trim).filter(|part| !part.is_empty())
}

/// Returns the item that follows `before` and a slash. It is complete, as in `4366/4367`, or has
/// only the last digits, as in `4366/67`. `49/30` is rejected, because it is also a common way to
/// write the single prefix 4930.
fn after_slash(before: &str, item: &str, is_first: bool) -> Result<String, RowProblem> {
    let head = |text: &str| -> String {
        let text = if is_first { international(text) } else { text };
        text.chars().filter(|c| *c != ' ').take_while(char::is_ascii_digit).collect()
    };
    let last = head(before);
    let next = head(item);
    if !is_first {
        // Area codes differ in length, but `660/4` may mean 660 and 664.
        let is_unclear = next.len() == 1 && last.len() > 2;
        return if is_unclear { Err(RowProblem::AmbiguousPrefix) } else { Ok(item.to_owned()) };
    }
    let country = last.get(..country_digits(&last)).unwrap_or(&last);
    let is_complete = match last == country {
        true => next.len() == 3 && last.len() == 3 && next.get(..1) == last.get(..1),
        false => next.len() > country.len().max(2) && next.starts_with(country),
    };
    if is_complete || international(item) != item {
        return Ok(item.to_owned());
    }
    let kept = last.get(..last.len().saturating_sub(next.len())).unwrap_or_default();
    let whole = [kept, &next].concat();
    let is_ending =
        is_digits(item) && next.len() <= 2 && kept.len() >= country.len() && whole > last;
    if is_ending { Ok(whole) } else { Err(RowProblem::AmbiguousPrefix) }
}

/// Multiplies out the groups of an item. Parentheses around a single number, as in `1 (268)`, are
/// not a group.
fn ungrouped(item: &str, spent: &mut usize) -> Result<Vec<String>, RowProblem> {
    let mut all = vec![String::new()];
    let mut rest = item;
    if !item.contains(OPENING) {
        return Ok(vec![item.to_owned()]);
    }
    while let Some((head, tail)) = rest.split_once(OPENING) {
        let (group, after) = tail.split_once(CLOSING).ok_or(RowProblem::Prefix)?;
        let is_class = rest.get(head.len()..).is_some_and(|text| text.starts_with('['));
        let (head, choices) = match is_class || group.contains([',', ';', '|', '/', '-']) {
            true => (head.trim_end(), choices(group, is_class, spent)?),
            false => (head, vec![format!("({group})")]),
        };
        let longest = |all: &[String]| all.iter().map(String::len).max().unwrap_or(0);
        if longest(&all) + head.len() + longest(&choices) > MAX_CODE_BYTES {
            return Err(RowProblem::Prefix);
        }
        let count = all.len().saturating_mul(choices.len());
        if count > MAX_CODES {
            return Err(RowProblem::Range);
        }
        *spent += count;
        let joined = all
            .iter()
            .flat_map(|prefix| choices.iter().map(move |one| format!("{prefix}{head}{one}")));
        all = joined.collect();
        rest = after;
    }
    match rest.len() > MAX_CODE_BYTES {
        true => Err(RowProblem::Prefix),
        false => Ok(all.into_iter().map(|prefix| prefix + rest).collect()),
    }
}

/// Returns the alternatives of a group: `66, 670-679`, or the digits of a class such as `[1-35]`.
fn choices(group: &str, is_class: bool, spent: &mut usize) -> Result<Vec<String>, RowProblem> {
    const SEPARATORS: [char; 5] = [',', ';', '|', '/', ' '];
    let mut group = group.replace(" -", "-").replace("- ", "-");
    if is_class && !group.contains(SEPARATORS) {
        // `[660-664]` is a range of codes, and not the digits 6, 6, 0 to 6, 6 and 4.
        let is_long = |(from, to): (&str, &str)| from.len() > 1 && from.len() == to.len();
        if !group.split_once('-').is_some_and(is_long) {
            let digits: String = group.chars().flat_map(|c| [c, ',']).collect();
            group = digits.replace(",-,", "-");
        }
    }
    let mut all = Vec::new();
    for choice in group.split(SEPARATORS).filter(|choice| !choice.is_empty()) {
        let (from, to) = choice.split_once('-').unwrap_or((choice, choice));
        let number =
            |text: &str| text.parse::<u64>().ok().filter(|_| is_digits(text) && text.len() < 16);
        let (first, last) = number(from).zip(number(to)).ok_or(RowProblem::Prefix)?;
        let is_short = last.saturating_sub(first) + (all.len() as u64) < MAX_CODES as u64;
        if from.len() != to.len() || first > last || !is_short {
            return Err(RowProblem::Range);
        }
        let before = all.len();
        all.extend((first..=last).map(|code| format!("{code:0width$}", width = from.len())));
        *spent += all.len() - before;
    }
    if all.is_empty() { Err(RowProblem::Prefix) } else { Ok(all) }
}

const OPENING: [char; 3] = ['(', '[', '{'];
const CLOSING: [char; 3] = [')', ']', '}'];
const RANGE_WORDS: &[&str] = &["...", "..", "…", " to ", " thru ", " through ", " bis "];
const LIST_WORDS: &[&str] = &[" and ", " or ", " und ", " + "];

/// The longest prefix with its punctuation.
const MAX_CODE_BYTES: usize = 64;
