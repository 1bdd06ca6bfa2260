//! Parsing of prefixes, prefix lists and ranges: `+49`, `44 7`, `1-268`, `15, 160, 170-179`.

use holdline_types::international;

use super::{RowProblem, lists};
use crate::DialPrefix;

/// Returns whether the cell is a single prefix of digits, with an optional `+`.
pub(super) fn is_code(cell: &str) -> bool {
    is_digits(cell.trim_start_matches('+'))
}

/// Returns whether the cell has a hyphen after its country code that cannot denote a range, as in
/// `1-268`.
pub(super) fn is_hyphenated(cell: &str) -> bool {
    international(cell).split_once('-').is_some_and(|(country, rest)| {
        is_country(country) && is_digits(rest) && (rest.len() != country.len() || rest < country)
    })
}

/// Appends each code in the cell to each of `heads`. With `hyphens_join`, `44-77` means 4477
/// instead of a range. `spent` counts every prefix that is made, also those of an invalid cell.
pub(super) fn extended(
    heads: &[DialPrefix],
    cell: &str,
    hyphens_join: bool,
    spent: &mut usize,
) -> Result<Vec<DialPrefix>, RowProblem> {
    if matches!(cell, "" | "*" | "-") || cell.eq_ignore_ascii_case("default") {
        return Ok(heads.to_vec());
    }
    let is_first = heads == [DialPrefix::default()];
    let items = match is_digits(cell) {
        true => Vec::new(),
        false => {
            check_unformatted(cell, is_first)?;
            lists::items(cell, is_first, spent)?
        }
    };
    let mut all = Vec::new();
    let mut add = |code: &str| {
        if is_first && code.starts_with('0') {
            return Err(RowProblem::NoCountry);
        }
        *spent += heads.len();
        for head in heads {
            all.push(head.append(code).filter(|_| !code.is_empty()).ok_or(RowProblem::Prefix)?);
        }
        if all.len() > MAX_CODES { Err(RowProblem::Range) } else { Ok(()) }
    };
    if is_digits(cell) {
        add(if is_first { international(cell) } else { cell })?;
        return Ok(all);
    }
    let head = items.first().and_then(|item| international(item).split_once(' '));
    let country = head.map(|(head, _)| head).filter(|head| is_first && is_country(head));
    for item in &items {
        // In `49 151, 160`, the 160 almost certainly lacks its country code and is not a North
        // American prefix.
        if country
            .is_some_and(|country| is_digits(item) && !international(item).starts_with(country))
        {
            return Err(RowProblem::NoCountry);
        }
        expand(item, is_first, hyphens_join, &mut add)?;
    }
    if all.is_empty() { Err(RowProblem::Prefix) } else { Ok(all) }
}

/// Rejects a prefix that a spreadsheet has formatted as a number, such as `4.9152E+12` or `49,152`.
fn check_unformatted(cell: &str, is_first: bool) -> Result<(), RowProblem> {
    if cell.contains(['e', 'E']) && cell.replace(',', ".").parse::<f64>().is_ok() {
        return Err(RowProblem::Scientific);
    }
    let is_grouped = cell.split_once(',').is_some_and(|(head, rest)| {
        head.len() < 3 && rest.split(',').all(|group| group.len() == 3 && is_digits(group))
    });
    if is_first && is_grouped { Err(RowProblem::AmbiguousPrefix) } else { Ok(()) }
}

/// Expands one list item, which is a prefix, a range, or several prefixes separated by spaces.
fn expand(
    item: &str,
    is_first: bool,
    hyphens_join: bool,
    add: &mut dyn FnMut(&str) -> Result<(), RowProblem>,
) -> Result<(), RowProblem> {
    let digits = |text: &str| {
        let text = text.trim().trim_end_matches(['*', '%', 'x', 'X']).replace("(0)", "");
        let text = text.strip_suffix(".0").or_else(|| text.strip_suffix(".00")).unwrap_or(&text);
        let text = text.replace(|c: char| c.is_whitespace() || "().-".contains(c), "");
        if is_first { international(&text).to_owned() } else { text }
    };
    let Some((from, to)) = item.split_once('-') else {
        let groups: Vec<_> = item.split_whitespace().collect();
        let shortest = groups.iter().map(|group| international(group).len()).min().unwrap_or(0);
        return match groups.len() {
            2.. if is_first && shortest > 3 => {
                groups.iter().try_for_each(|group| add(&digits(group)))
            }
            3.. if !is_first => groups.iter().try_for_each(|group| add(&digits(group))),
            2 if !is_first => Err(RowProblem::AmbiguousPrefix),
            _ => add(&digits(item)),
        };
    };
    let first = digits(from);
    let last = digits(to);
    let is_range = first.len() == last.len() && first <= last && !to.contains('-');
    if is_first && is_country(&first) && (hyphens_join || !is_range) {
        return add(&digits(item));
    }
    let ends = first.parse::<u64>().ok().zip(last.parse().ok()).ok_or(RowProblem::Prefix)?;
    if !is_range || ends.0.abs_diff(ends.1) >= MAX_CODES as u64 {
        return Err(RowProblem::Range);
    }
    (ends.0..=ends.1)
        .try_for_each(|code| add(&format!("{code:0width$}", width = first.len().min(16))))
}

/// Returns whether `digits` has the length of the E.164 country code that it starts with.
fn is_country(digits: &str) -> bool {
    is_digits(digits) && digits.len() == country_digits(digits)
}

/// Returns the length of the E.164 country code that `digits` starts with.
pub(super) fn country_digits(digits: &str) -> usize {
    match digits.get(..2).unwrap_or(digits).parse::<u8>() {
        Ok(1 | 7 | 10..=19 | 70..=79) => 1,
        Ok(20 | 27 | 30..=34 | 36 | 39..=41 | 43..=49 | 51..=58 | 60..=66) => 2,
        Ok(81 | 82 | 84 | 86 | 90..=95 | 98) => 2,
        _ => 3,
    }
}

pub(super) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The maximum number of prefixes that one row may expand to.
pub(super) const MAX_CODES: usize = 100_000;
