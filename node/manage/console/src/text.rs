//! Text formatting for display, URLs and shell commands. HTML escaping is left to maud.

pub(crate) use holdline_api::duration::format_approx_ms as duration;
pub(crate) use holdline_api::encoded;
use holdline_api::{Currency, Money};

/// Appends the non-empty parameters to a URL.
pub(crate) fn with_query(path: &str, parameters: &[(&str, &str)]) -> String {
    parameters.iter().filter(|(_, value)| !value.is_empty()).fold(
        path.to_owned(),
        |url, (name, value)| {
            format!("{url}{}{name}={}", if url.contains('?') { '&' } else { '?' }, encoded(value))
        },
    )
}

pub(crate) fn tenant_url(name: &str) -> String {
    with_query("#/tenants/show", &[("name", name)])
}

/// Returns the URL of a rate deck's page.
pub(crate) fn deck_url(name: &str) -> String {
    with_query("#/decks/show", &[("name", name)])
}

/// Quotes a word for a POSIX shell, because users paste these commands.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain =
        word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-./:@_".contains(&byte));
    match is_plain && !word.is_empty() {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// Appends the non-empty options to a command line.
pub(crate) fn with_options(command: &str, options: &[(&str, &str)]) -> String {
    options.iter().filter(|(_, value)| !value.is_empty()).fold(
        command.to_owned(),
        |line, (name, value)| {
            format!(
                "{line} --{name}{}{}",
                if value.starts_with('-') { '=' } else { ' ' },
                quoted(value)
            )
        },
    )
}

/// Escapes control characters, invisible characters and bidirectional overrides.
pub(crate) fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        let misleads = matches!(
            character,
            '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}'
        );
        match misleads || character.is_control() && !character.is_ascii_whitespace() {
            true => shown.extend(character.escape_unicode()),
            false => shown.push(character),
        }
    }
    shown
}

/// Formats a number with thousands separators: `12,345`.
pub(crate) fn grouped(number: u64) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1_000), number % 1_000),
    }
}

/// Formats an amount with its currency: `1,234.50 EUR`. It is rounded to two decimal places, or to
/// four if it is below 1, as the prices of most calls are.
pub(crate) fn amount(money: Money, currency: Option<Currency>) -> String {
    // A `Money` has twelve decimal places, and `units` has four.
    let units = match money.0.unsigned_abs() < Money::ONE.0.unsigned_abs() {
        true => money.scaled(1, 100_000_000).0,
        false => money.scaled(1, 10_000_000_000).0 * 100,
    };
    let size = u64::try_from(units.unsigned_abs()).unwrap_or(u64::MAX);
    let fraction = format!("{:04}", size % 10_000);
    let fraction = fraction.trim_end_matches('0');
    let sign = if units < 0 { "-" } else { "" };
    let currency = currency.map(|currency| format!(" {currency}")).unwrap_or_default();
    format!("{sign}{}.{fraction:0<2}{currency}", grouped(size / 10_000))
}

/// Formats a count with its noun: `1 slot`, `2 slots`.
pub(crate) fn counted(number: usize, noun: &str) -> String {
    holdline_api::counted(grouped(number as u64), noun)
}

/// Capitalizes the first letter.
pub(crate) fn sentence(text: &str) -> String {
    let mut rest = text.chars();
    rest.next().into_iter().flat_map(char::to_uppercase).chain(rest).collect()
}

/// Formats a value, or a dash for `None`.
pub(crate) fn dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "–".to_owned(), |value| value.to_string())
}

/// Returns a filter of a page as a query parameter. An empty filter is omitted.
pub(crate) fn given(filter: &str) -> Option<String> {
    (!filter.is_empty()).then(|| filter.to_owned())
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_amount_has_two_decimal_places_or_up_to_four_if_it_is_small() {
        let shown = ["1234.4951", "0.003350000001", "-7.004", "0"]
            .map(|text| super::amount(text.parse().unwrap(), "EUR".parse().ok()));
        assert_eq!(shown, ["1,234.50 EUR", "0.0034 EUR", "-7.00 EUR", "0.00 EUR"]);
    }

    #[test]
    fn an_argument_is_quoted_for_the_shell() {
        assert_eq!(super::quoted("a';$(b)"), r"'a'\'';$(b)'");
    }
}
