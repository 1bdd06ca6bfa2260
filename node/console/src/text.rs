//! Text for people, URLs and shells. Escaping for HTML is maud's.

/// Percent-encoded (RFC 3986, section 2.1).
pub(crate) fn encoded(text: &str) -> String {
    let one = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~*".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(one).collect()
}

/// With those parameters that have a value.
pub(crate) fn with_query(path: &str, parameters: &[(&str, &str)]) -> String {
    parameters.iter().filter(|(_, value)| !value.is_empty()).fold(
        path.to_owned(),
        |url, (name, value)| {
            format!("{url}{}{name}={}", if url.contains('?') { '&' } else { '?' }, encoded(value))
        },
    )
}

/// As one word of a POSIX shell: commands are pasted.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = word.bytes().all(|it| it.is_ascii_alphanumeric() || b"+-./:@_".contains(&it));
    match is_plain && !word.is_empty() {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// With those options that have a value.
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

/// Writes out control characters, and those that are invisible or turn the direction of writing.
pub(crate) fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for it in text.chars() {
        let misleads = matches!(it, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}');
        match misleads || it.is_control() && !it.is_ascii_whitespace() {
            true => shown.extend(it.escape_unicode()),
            false => shown.push(it),
        }
    }
    shown
}

/// `12,345`.
pub(crate) fn grouped(number: u64) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1_000), number % 1_000),
    }
}

/// `1 slot`, `2 slots`.
pub(crate) fn counted(number: usize, noun: &str) -> String {
    format!("{} {noun}{}", grouped(number as u64), if number == 1 { "" } else { "s" })
}

/// `0:07`, `2:03:07`.
pub(crate) fn duration(ms: u64) -> String {
    match ms / 1_000 {
        s @ ..3_600 => format!("{}:{:02}", s / 60, s % 60),
        s => format!("{}:{:02}:{:02}", s / 3_600, s / 60 % 60, s % 60),
    }
}

/// With a capital letter first.
pub(crate) fn sentence(text: &str) -> String {
    let mut rest = text.chars();
    rest.next().into_iter().flat_map(char::to_uppercase).chain(rest).collect()
}

/// The value, or a dash.
pub(crate) fn dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "–".to_owned(), |value| value.to_string())
}
