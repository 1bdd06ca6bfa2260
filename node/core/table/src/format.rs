//! Prints the value of a cell as its number format shows it, but with all of its decimals.

use calamine::DataRef;
use time::Date;

/// What a number format adds to the digits. A price is shown with its unit, and a code with its zeros.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NumberFormat {
    before: String,
    after: String,
    /// The least number of digits before the decimal point.
    digits: usize,
}

impl NumberFormat {
    /// Reads the section for positive numbers of a format code (ECMA-376, 18.8.31).
    pub(crate) fn new(code: &str) -> Self {
        let mut format = Self::default();
        let mut has_digit = false;
        let mut has_point = false;
        let mut rest = code.trim_prefix("General").chars();
        while let Some(next) = rest.next() {
            let literal: String = match next {
                ';' => break,
                '0' | '#' | '?' => {
                    format.digits += usize::from(next == '0' && !has_point);
                    // Punctuation between digits only groups them.
                    format.after.clear();
                    has_digit = true;
                    continue;
                }
                '.' | 'E' | 'e' => {
                    has_point = true;
                    continue;
                }
                '"' => rest.by_ref().take_while(|next| *next != '"').collect(),
                '\\' => rest.next().into_iter().collect(),
                '_' | '*' => {
                    rest.next();
                    continue;
                }
                '[' => {
                    let inside: String = rest.by_ref().take_while(|next| *next != ']').collect();
                    let symbol = inside.strip_prefix('$').and_then(|both| both.split('-').next());
                    symbol.unwrap_or_default().to_owned()
                }
                '+' | '€' | '£' | '¢' | 'p' | 'c' => next.into(),
                // A bare `$` stands for the currency of whoever opens the file.
                _ => continue,
            };
            if has_digit { &mut format.after } else { &mut format.before }.push_str(&literal);
        }
        format.before.retain(|next| !" ($".contains(next));
        format.after = format.after.trim_matches([' ', ')', '$']).to_owned();
        if has_point {
            format.digits = 0;
        }
        format
    }

    fn show(&self, number: f64) -> String {
        let Self { before, after, digits } = self;
        format!("{before}{:0>digits$}{after}", decimal(number))
    }
}

/// `epoch` is the Julian day from which dates count.
pub(crate) fn text(value: &DataRef<'_>, format: &NumberFormat, epoch: i64) -> String {
    match value {
        DataRef::Empty => String::new(),
        DataRef::Int(number) => format.show(*number as f64),
        DataRef::Float(number) => format.show(*number),
        DataRef::Bool(flag) => flag.to_string(),
        DataRef::SharedString(text) => text.trim().to_owned(),
        DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => {
            text.trim().to_owned()
        }
        DataRef::DateTime(at) => {
            date_and_time(at.as_f64(), epoch).unwrap_or_else(|| decimal(at.as_f64()))
        }
        DataRef::Error(error) => error.to_string(),
    }
}

/// Prints a number as a spreadsheet shows it: with 15 significant digits, so that 0.1 + 0.2 is 0.3.
fn decimal(number: f64) -> String {
    if number.abs() < 1e15 && number.fract() == 0.0 {
        return number.to_string();
    }
    format!("{number:.14e}").parse::<f64>().unwrap_or(number).to_string()
}

/// Prints a number of days since the Julian day `epoch`. Up to one day is a time without a date.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn date_and_time(days: f64, epoch: i64) -> Option<String> {
    let seconds = (days * 86_400.0).round() as i64;
    let clock = |at: i64| format!("{:02}:{:02}:{:02}", at / 3_600, at / 60 % 60, at % 60);
    if seconds <= 86_400 {
        return (seconds >= 0).then(|| clock(seconds));
    }
    let date = Date::from_julian_day(i32::try_from(epoch + seconds / 86_400).ok()?).ok()?;
    let day = format!("{:04}-{:02}-{:02}", date.year(), u8::from(date.month()), date.day());
    Some(match seconds % 86_400 {
        0 => day,
        time => format!("{day} {}", clock(time)),
    })
}
