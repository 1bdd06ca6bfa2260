//! Reads the rows of a Kamailio list file, a `db_text` table, or an export of an SQL table as CSV or XLSX.
//!
//! Invariant: nothing in a file is dropped silently. A reader takes the columns that it translates
//! out of a [`Row`], and [`Rows::translate`] reports those that remain.

use std::collections::BTreeMap;
use std::str::FromStr;

use holdline_table::{Schema, Sheet, Table, TableError, is_workbook};

/// Far more than a configuration can hold.
const MAX_ROWS: usize = 100_000;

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
    /// `columns` applies to a list file, which has no header. `key` has the headings of which a table has one.
    pub(super) fn parse(
        file: &[u8],
        columns: &[Column],
        key: &'static str,
    ) -> Result<Self, TableError> {
        let sheet = (!is_workbook(file)).then(|| Sheet::of_text(file)).transpose()?;
        let text = sheet.as_ref().map_or("", |sheet| &sheet.text);
        sheet.iter().try_for_each(|sheet| sheet.count_lines(MAX_ROWS).map(drop))?;
        let mut lines = (1..)
            .zip(text.lines())
            .filter(|(_, line)| !line.trim().is_empty() && !line.trim_start().starts_with('#'))
            .peekable();
        let declared = lines.peek().and_then(|(_, line)| declared_columns(line));
        let is_heading = |heading: &str| {
            columns.iter().any(
                |&(Column::Number(name) | Column::Word(name) | Column::Attributes(name))| {
                    name == heading
                },
            ) || heading == "id"
        };
        let schema =
            Schema { key, is_heading: &is_heading, is_record: &|_| false, max_rows: MAX_ROWS };
        let (names, values): (Vec<String>, Vec<_>) = match (declared, Table::open(file, &schema)) {
            (Some(names), _) => {
                let values = lines
                    .skip(1)
                    .map(|(line, text)| (line, db_text_values(text, &names)))
                    .collect();
                (names.into_iter().map(str::to_owned).collect(), values)
            }
            (None, Err(TableError::NoColumn(_))) if sheet.is_some() => {
                (Vec::new(), lines.map(|(line, text)| (line, list_values(text, columns))).collect())
            }
            (None, table) => table_values(&table?)?,
        };
        let is_opensips =
            names.iter().any(|name| ["ip", "state", "weight"].contains(&name.as_str()));
        let rows = values.into_iter().map(|(line, mut values)| {
            values.retain(|name, value| {
                name != "id" && !["", "NULL", "\\N"].contains(&value.as_str())
            });
            Row { line, values, losses: Vec::new() }
        });
        Ok(Self {
            dialect: if is_opensips { Dialect::OpenSips } else { Dialect::Kamailio },
            rows: rows.collect(),
        })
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

/// Returns the columns, if `line` declares them as `db_text` does: `id(int,auto) setid(int)`.
fn declared_columns(line: &str) -> Option<Vec<&str>> {
    let names =
        line.split_whitespace().map(|column| Some(column.strip_suffix(')')?.split_once('(')?.0));
    names.collect()
}

type Values = BTreeMap<String, String>;
type Line = (usize, Values);

/// Returns the headings, and each row with its line.
fn table_values(table: &Table<'_>) -> Result<(Vec<String>, Vec<Line>), TableError> {
    let names: Vec<String> = table
        .keys()
        .iter()
        .map(|key| if key == "set_id" { "setid".to_owned() } else { key.clone() })
        .collect();
    let mut records = table.records(&(0..names.len()).collect::<Vec<_>>());
    let mut rows = Vec::new();
    while let Some(row) = records.next_row()? {
        let values = names
            .iter()
            .enumerate()
            .map(|(index, name)| (name.clone(), row.verbatim(index).to_owned()));
        rows.push((row.line as usize, values.collect()));
    }
    Ok((names, rows))
}

fn db_text_values(line: &str, names: &[&str]) -> Values {
    let mut values = Vec::new();
    let mut value = String::new();
    let mut chars = line.chars();
    while let Some(next) = chars.next() {
        match next {
            '\\' => value.extend(chars.next().map(|escaped| match escaped {
                'n' | 'r' | 't' | '0' => ' ',
                other => other,
            })),
            ':' => values.push(std::mem::take(&mut value)),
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
