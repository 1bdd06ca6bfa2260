//! Truth values, numbers and totals, as spreadsheets and databases write them in several languages.

/// Why a cell is not a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDecimal {
    #[error(
        "the separator could mean thousands or decimals: write it without a separator for thousands, \
         and with fewer or more than three decimals"
    )]
    Ambiguous,
    #[error("not a number")]
    Malformed,
}

const YES: &str =
    "true t yes y 1 -1 x on wahr ja vrai oui verdadero si sí vero verdadeiro sim waar истина да";
const NO: &str = "false f no n 0 off falsch nein faux non falso não onwaar nee ложь нет";
const TOTAL: &str =
    "total totals totale totaal subtotal sum summe gesamt gesamtsumme grand average итого";

/// Returns whether a word is one of the space-separated `words`.
#[must_use]
pub fn is_among(word: &str, words: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

/// Parses a truth value such as `TRUE`, `no` or `1`.
#[must_use]
pub fn boolean(cell: &str) -> Option<bool> {
    let cell = cell.to_lowercase();
    is_among(&cell, YES).then_some(true).or(is_among(&cell, NO).then_some(false))
}

/// Returns whether a cell is the label of a total, such as `Total:`, or counts rows, as `(3 rows)` does.
#[must_use]
pub fn is_total(cell: &str) -> bool {
    let cell = cell.to_lowercase();
    let mut words = cell.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    let first = words.next().unwrap_or_default();
    let is_count = first.parse::<u32>().is_ok()
        && cell.contains(' ')
        && matches!(words.next(), Some("row" | "rows" | "record" | "records" | "entries"));
    is_count || is_among(first, TOTAL)
}

/// Returns whether a number such as `1.250` or `1,250` may have a separator for thousands.
#[must_use]
pub fn may_be_grouped(number: &str) -> bool {
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    number.split_once(['.', ',']).is_some_and(|(whole, rest)| {
        rest.len() == 3
            && whole.len() <= 3
            && whole.starts_with(|first: char| first != '0')
            && is_digits(whole)
            && is_digits(rest)
    })
}

/// Returns whether a spreadsheet has turned digits into a number such as `4,93E+09`.
#[must_use]
pub fn is_scientific(cell: &str) -> bool {
    (cell.contains("E+") || cell.contains("e+")) && cell.replace(',', ".").parse::<f64>().is_ok()
}

/// Returns a number such as `1.234,50`, `1 234.5` or `12,50 €` in its plain form, such as `1234.5`.
///
/// # Errors
/// The cell is not a number, or can be read as two.
pub fn decimal(cell: &str) -> Result<String, InvalidDecimal> {
    let number = cell.trim_matches(['€', '$', '£', ' ', '\u{a0}']);
    if may_be_grouped(number) {
        return Err(InvalidDecimal::Ambiguous);
    }
    let mark = number.chars().rfind(|c| matches!(c, '.' | ','));
    let mark = mark.filter(|mark| number.matches(*mark).count() == 1);
    let (whole, fraction) = mark.and_then(|mark| number.split_once(mark)).unwrap_or((number, ""));
    let mut groups = whole.split(['.', ',', ' ', '\'', '’', '\u{a0}', '\u{202f}']);
    let first = groups.next().unwrap_or_default();
    let is_regular = groups.clone().all(|group| group.len() == 3 && (1..=3).contains(&first.len()));
    let whole: String = [first].into_iter().chain(groups).collect();
    let is_digits = whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    if !is_regular || !is_digits || (whole.is_empty() && fraction.is_empty()) {
        return Err(InvalidDecimal::Malformed);
    }
    let whole =
        Some(whole.trim_start_matches('0')).filter(|whole| !whole.is_empty()).unwrap_or("0");
    Ok(match fraction.trim_end_matches('0') {
        "" => whole.to_owned(),
        fraction => format!("{whole}.{fraction}"),
    })
}
