//! Parsing of prices and billing increments.

use super::{RowProblem, vocabulary};
use crate::{InvalidPrice, Price, Steps};

/// Parses a price such as `0.0042`, `0,0042 €` or `USD 1,234.50`. The last separator is that of the
/// decimals.
pub(super) fn price(cell: &str) -> Result<Price, RowProblem> {
    let number = if has_unit(cell) && vocabulary::currency(cell).is_some() {
        // Strip only the currency, so that the letter O in "$O.5" is still reported as an error.
        let is_unit = |part: &&str| part.len() == 3 && vocabulary::currency(part).is_some();
        let cell = cell.trim_start_matches("US$").trim_matches(['$', '€', '£', '₹', '₽']);
        let ends = [cell.get(..3), cell.get(cell.len().saturating_sub(3)..)];
        let units = ends.into_iter().flatten().filter(is_unit);
        units.fold(cell, |cell, unit| cell.trim_start_matches(unit).trim_end_matches(unit)).trim()
    } else {
        cell
    };
    let Some((whole, fraction)) = number.rsplit_once(['.', ',']) else {
        return Ok(number.parse()?);
    };
    let (own, other) = if decimal_mark(number) == Some(',') { (',', '.') } else { ('.', ',') };
    if own == '.' && !whole.contains(other) {
        return Ok(number.parse()?);
    }
    if whole.split(other).skip(1).any(|group| group.len() != 3 || whole.starts_with('0')) {
        return Err(InvalidPrice::Malformed.into());
    }
    Ok(format!("{}.{fraction}", whole.replace(other, "")).parse()?)
}

pub(super) fn is_decimal(cell: &str) -> bool {
    cell.contains(['.', ',']) && price(cell).is_ok()
}

pub(super) fn is_blank(cell: &str) -> bool {
    matches!(cell, "" | "-" | "–" | "N/A" | "n/a" | "NA" | "NULL" | "null")
}

/// Returns whether the cell has text before or after its number.
pub(super) fn has_unit(cell: &str) -> bool {
    let is_other = |c: char| !c.is_ascii_digit() && c != '.';
    cell.starts_with(is_other) || cell.ends_with(is_other)
}

/// Returns whether a price such as `1,250` or `¥1.250` may have a separator for thousands.
pub(super) fn may_be_grouped(cell: &str) -> bool {
    holdline_table::may_be_grouped(cell.trim_matches(|c: char| !c.is_ascii_digit()))
}

pub(super) fn decimal_mark(cell: &str) -> Option<char> {
    cell.chars().rfind(|c| matches!(c, '.' | ','))
}

/// Parses an increment (`6`, `60s`), or a minimum and an increment (`30/6`, `60+1`, `1-1`), in
/// seconds.
pub(super) fn seconds(cell: &str) -> Result<(Option<u16>, u16), RowProblem> {
    let one = |text: &str| {
        let text = text.trim();
        let (number, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
        let number = number.parse::<u16>().ok().filter(|seconds| *seconds <= Steps::MAX_SECONDS);
        match (number, unit.trim().to_ascii_lowercase().as_str()) {
            (Some(seconds), "" | ".0" | ".00" | "s" | "sec" | "secs" | "second" | "seconds") => {
                Ok(seconds)
            }
            (None, "per second") => Ok(1),
            (None, "per minute") | (Some(1), "min" | "minute") => Ok(60),
            _ => Err(RowProblem::Increment),
        }
    };
    match cell.split_once(['/', '+', '-', ':', 'x', '*', '\\', ',']) {
        Some((minimum, step)) => Ok((Some(one(minimum)?), one(step)?)),
        None => Ok((None, one(cell)?)),
    }
}
