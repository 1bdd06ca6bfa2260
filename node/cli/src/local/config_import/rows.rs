//! Reads the rows of a Kamailio list file, a `db_text` table, or a tab-separated SQL export.
//!
//! Invariant: nothing in a file is dropped silently. A reader takes the columns that it translates
//! out of a [`Row`], and [`Rows::translate`] reports those that remain.

use std::collections::BTreeMap;
use std::str::FromStr;

/// The server that a file comes from. Their tables differ in columns and in meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Kamailio,
    OpenSips,
}

/// A column of a list file. Kamailio lets a line omit the numeric ones.
#[derive(Clone, Copy, Debug)]
pub(super) enum Column {
    Number(&'static str),
    /// Text that ends at a space or at a `#`.
    Word(&'static str),
    /// Text that may contain a `#`.
    Attributes(&'static str),
}

/// A part of the input that is not translated exactly.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Loss {
    /// Line number, starting at 1.
    pub(super) line: usize,
    pub(super) text: String,
}

/// The non-empty values of one line, by column name.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) line: usize,
    values: BTreeMap<String, String>,
    /// Descriptions of the parts of this line that are not translated exactly.
    pub(super) losses: Vec<String>,
}

impl Row {
    pub(super) fn take(&mut self, column: &str) -> Option<String> {
        self.values.remove(column)
    }

    pub(super) fn number<T: FromStr>(&mut self, column: &str) -> Result<Option<T>, String> {
        let parse =
            |text: String| text.parse().map_err(|_| format!("{column} {text:?} is invalid"));
        self.take(column).map(parse).transpose()
    }
}

/// The rows of one file.
#[derive(Debug)]
pub(super) struct Rows {
    pub(super) dialect: Dialect,
    rows: Vec<Row>,
}

impl Rows {
    /// Detects the format from the first line. `columns` applies to a list file, which has no
    /// header.
    pub(super) fn parse(text: &str, columns: &[Column]) -> Self {
        let mut lines = (1..)
            .zip(text.trim_start_matches('\u{feff}').lines())
            .filter(|(_, line)| !line.trim().is_empty() && !line.trim_start().starts_with('#'))
            .peekable();
        let header = lines.peek().and_then(|(_, line)| header(line));
        let is_opensips = |name: &&str| ["ip", "state", "weight"].contains(name);
        let dialect = match &header {
            Some((names, _)) if names.iter().any(is_opensips) => Dialect::OpenSips,
            _ => Dialect::Kamailio,
        };
        let rows = lines.skip(usize::from(header.is_some())).map(|(line, text)| {
            let mut values = match &header {
                Some((names, separator)) => table_values(text, names, *separator),
                None => list_values(text, columns),
            };
            values.retain(|name, value| name != "id" && !["", "NULL"].contains(&value.as_str()));
            Row { line, values, losses: Vec::new() }
        });
        Self { dialect, rows: rows.collect() }
    }

    /// Calls `translate` for each row, and returns the losses. An error skips the row.
    pub(super) fn translate(
        self,
        mut translate: impl FnMut(&mut Row) -> Result<(), String>,
    ) -> Vec<Loss> {
        let mut losses = Vec::new();
        for mut row in self.rows {
            let texts = match translate(&mut row) {
                Ok(()) => {
                    let ignored = row.values.iter();
                    row.losses.extend(
                        ignored.map(|(name, value)| format!("{name} {value:?} is ignored")),
                    );
                    row.losses
                }
                Err(reason) => vec![format!("line skipped: {reason}")],
            };
            losses.extend(texts.into_iter().map(|text| Loss { line: row.line, text }));
        }
        losses
    }
}

/// Returns the column names and the separator, if `line` is the header of a table.
fn header(line: &str) -> Option<(Vec<&str>, char)> {
    if !line.starts_with(|first: char| first.is_ascii_alphabetic()) {
        return None;
    }
    // db_text declares its columns as `id(int,auto) setid(int)`.
    let typed = line.split_whitespace().map(|column| Some(column.split_once('(')?.0));
    match typed.collect::<Option<Vec<_>>>() {
        Some(names) => Some((names, ':')),
        None => line.contains('\t').then(|| (line.split('\t').collect(), '\t')),
    }
}

/// Both `db_text` and `mysql --batch` escape the separator with a backslash.
fn table_values(line: &str, names: &[&str], separator: char) -> BTreeMap<String, String> {
    let mut values = Vec::new();
    let mut value = String::new();
    let mut chars = line.chars();
    while let Some(next) = chars.next() {
        match next {
            '\\' => value.extend(chars.next().map(|escaped| match escaped {
                'n' | 'r' | 't' | '0' => ' ',
                other => other,
            })),
            _ if next == separator => values.push(std::mem::take(&mut value)),
            _ => value.push(next),
        }
    }
    values.push(value);
    let excess = values.split_off(names.len().min(values.len())).join(" ");
    let names = names.iter().map(|name| (*name).to_owned());
    names.zip(values).chain([(EXCESS.to_owned(), excess.trim().to_owned())]).collect()
}

fn list_values(line: &str, columns: &[Column]) -> BTreeMap<String, String> {
    let mut values = BTreeMap::new();
    let mut rest = line.trim_start();
    for column in columns {
        let (name, ends_at_comment) = match *column {
            _ if rest.starts_with('#') => break,
            Column::Number(_) if !rest.starts_with(|first: char| first.is_ascii_digit()) => {
                continue;
            }
            Column::Number(name) | Column::Word(name) => (name, true),
            Column::Attributes(name) => (name, false),
        };
        let end = rest.find(|next: char| next.is_whitespace() || (ends_at_comment && next == '#'));
        let (value, after) = rest.split_at(end.unwrap_or(rest.len()));
        values.insert(name.to_owned(), value.to_owned());
        rest = after.trim_start();
    }
    let excess = rest.split('#').next().unwrap_or_default().trim_end();
    values.insert(EXCESS.to_owned(), excess.to_owned());
    values
}

/// The name under which text after the last column is reported.
const EXCESS: &str = "trailing text";
