//! A sheet with named columns: finds the header among titles and notes, and yields the records below it.
//!
//! Invariant: every row below the header is yielded or is an error, unless it is a comment, a rule, the header
//! again, or a total at the end.

use std::cmp::Reverse;

use crate::{
    Sheet, SheetReader, SheetRow, TableError, Workbook, boolean, is_among, is_total, is_workbook,
    shortened,
};

/// The most rows above a header.
const MAX_PREAMBLE: usize = 100;

/// What a kind of table looks like.
pub struct Schema<'a> {
    /// The headings of the column that every such table has, as [`key_of`] gives them, separated by spaces.
    pub key: &'static str,
    /// Returns whether a heading in that form is one of the table's.
    pub is_heading: &'a dyn Fn(&str) -> bool,
    /// Returns whether a row's first cell shows it to be a record. If no header precedes one, there is none.
    pub is_record: &'a dyn Fn(&str) -> bool,
    pub max_rows: usize,
}

/// A sheet with its separator and its header.
#[derive(Debug)]
pub struct Table<'a> {
    sheet: Sheet<'a>,
    delimiter: u8,
    /// `None` if the file has none.
    header: Option<SheetRow>,
    /// The line after which the records start.
    start: u32,
    keys: Vec<String>,
}

/// The records of a [`Table`].
#[derive(Debug)]
pub struct Records<'a> {
    table: &'a Table<'a>,
    reader: SheetReader<'a>,
    /// The unread columns that say whether a row is in use, each with the truth value that means it is not.
    switches: Vec<(usize, bool)>,
    notes: Vec<String>,
}

/// Returns a heading in lower case and with underscores, so that `Credit Limit` is `credit_limit`.
#[must_use]
pub fn key_of(heading: &str) -> String {
    let mut spaced = String::new();
    let mut last = ' ';
    for next in heading.chars().take(200) {
        if next.is_uppercase() && last.is_lowercase() {
            spaced.push(' ');
        }
        spaced.extend(if next.is_alphanumeric() { next } else { ' ' }.to_lowercase());
        last = next;
    }
    spaced.split_whitespace().collect::<Vec<_>>().join("_")
}

impl<'a> Table<'a> {
    /// Opens a text file, or the one visible sheet of a workbook that has such a table.
    ///
    /// # Errors
    /// The file is unreadable or too large, or has no such table.
    pub fn open(file: &'a [u8], schema: &Schema<'_>) -> Result<Self, TableError> {
        let missing = TableError::NoColumn(schema.key.split(' ').next().unwrap_or_default());
        if !is_workbook(file) {
            return Self::of(Sheet::of_text(file)?, schema)?.ok_or(missing);
        }
        let mut workbook = Workbook::open(file, &|| false)?;
        let mut found = Vec::new();
        for name in workbook.names(true) {
            found.extend(Self::of(workbook.sheet(&name)?, schema)?);
        }
        if found.len() > 1 {
            let names = found.into_iter().filter_map(|table| table.sheet.name);
            return Err(TableError::SeveralSheets(names.collect()));
        }
        found.pop().ok_or(missing)
    }

    /// Returns `None` if the sheet has neither such a header nor such records.
    ///
    /// # Errors
    /// The sheet has too many rows.
    pub fn of(sheet: Sheet<'a>, schema: &Schema<'_>) -> Result<Option<Self>, TableError> {
        let mut best = None;
        let mut best_score = None;
        for delimiter in sheet.delimiters() {
            for row in SheetReader::sample(&sheet.text, delimiter).into_iter().take(MAX_PREAMBLE) {
                let keys: Vec<String> = row.cells().map(key_of).collect();
                let is_record = !is_comment(&row) && (schema.is_record)(row.cell(0));
                let has_key = keys.iter().any(|key| is_among(key, schema.key));
                let known = keys.iter().filter(|key| (schema.is_heading)(key)).count();
                // Without a header, the separator is the one that ends the first cell.
                let score = match is_record {
                    true => (usize::from(row.record.len() > 1), false, Reverse(row.cell(0).len())),
                    false => (known, known > 1, Reverse(row.line as usize)),
                };
                if (is_record || has_key) && Some(score) > best_score {
                    best_score = Some(score);
                    best = Some((delimiter, row, (!is_record).then_some(keys)));
                }
                if is_record {
                    break;
                }
            }
        }
        let Some((delimiter, row, keys)) = best else {
            // The sample lacks a first row that is too long.
            SheetReader::new(&sheet.text, b',').next_after(0)?;
            return Ok(None);
        };
        sheet.count_lines(schema.max_rows)?;
        let start = if keys.is_some() { row.line } else { 0 };
        let header = keys.is_some().then_some(row);
        Ok(Some(Self { sheet, delimiter, header, start, keys: keys.unwrap_or_default() }))
    }

    /// Returns the line of the header, if there is one.
    #[must_use]
    pub fn header_line(&self) -> Option<u32> {
        self.header.as_ref().map(|header| header.line)
    }

    #[must_use]
    pub const fn delimiter(&self) -> u8 {
        self.delimiter
    }

    /// Returns the headings as [`key_of`] gives them.
    #[must_use]
    pub fn keys(&self) -> &[String] {
        &self.keys
    }

    /// Returns a heading as it is written, or else the number of its column.
    #[must_use]
    pub fn heading(&self, index: usize) -> String {
        let heading = self.header.as_ref().map(|header| shortened(header.cell(index)));
        heading.filter(|heading| !heading.is_empty()).unwrap_or_else(|| (index + 1).to_string())
    }

    /// Returns the column with the first of these space-separated headings that the table has.
    ///
    /// # Errors
    /// Two columns have that heading.
    pub fn column(&self, headings: &str) -> Result<Option<usize>, TableError> {
        for wanted in headings.split(' ') {
            let mut found = (0..).zip(&self.keys).filter(|(_, key)| *key == wanted);
            match (found.next(), found.next()) {
                (Some((one, _)), Some((other, _))) => {
                    return Err(TableError::RepeatedColumn(self.heading(one), self.heading(other)));
                }
                (Some((index, _)), None) => return Ok(Some(index)),
                (None, _) => {}
            }
        }
        Ok(None)
    }

    /// Returns the records, of which the caller reads the columns in `read`.
    #[must_use]
    pub fn records(&self, read: &[usize]) -> Records<'_> {
        let mut switches = Vec::new();
        let mut ignored = Vec::new();
        for (index, key) in self.keys.iter().enumerate() {
            if read.contains(&index) || key.is_empty() {
                continue;
            }
            ignored.push(self.heading(index));
            let has = |words: &str| key.split('_').any(|word| is_among(word, words));
            if has(INACTIVE) || has(ACTIVE) {
                switches.push((index, has(INACTIVE)));
            }
        }
        let header = self.header_line();
        let header = header.map_or("no header".to_owned(), |line| format!("header on line {line}"));
        let mut notes = vec![format!("{}, {header}", self.sheet.describe(self.delimiter))];
        if !ignored.is_empty() {
            notes.push(format!("ignored columns: {}", ignored.join(", ")));
        }
        let reader = SheetReader::new(&self.sheet.text, self.delimiter);
        Records { table: self, reader, switches, notes }
    }
}

impl Records<'_> {
    /// Returns the next record.
    ///
    /// # Errors
    /// The row is malformed, or a column that is not read says that it is not in use.
    pub fn next_row(&mut self) -> Result<Option<&SheetRow>, TableError> {
        while self.reader.next_after(self.table.start)?.is_some() {
            let row = self.reader.row();
            if self.is_footer(row) {
                let text = shortened(&row.text());
                self.notes.push(format!("line {} was skipped as a total: {text:?}", row.line));
            } else if !self.is_decoration(row) {
                self.check(row)?;
                return Ok(Some(self.reader.row()));
            }
        }
        Ok(None)
    }

    /// Describes how the file was read, one sentence each.
    #[must_use]
    pub fn into_notes(self) -> Vec<String> {
        self.notes
    }

    fn is_footer(&self, row: &SheetRow) -> bool {
        let mut cells = row.filled();
        // A name, and so a tenant or a user, may be `total`.
        let is_label = |cell: &str| !cell.starts_with(char::is_lowercase) && !cell.contains('@');
        self.reader.is_at_end()
            && cells.next().is_some_and(|first| is_label(first) && is_total(first))
            && cells.all(|cell| cell.starts_with(|first: char| !first.is_alphabetic()))
    }

    fn is_decoration(&self, row: &SheetRow) -> bool {
        let is_header = |header: &SheetRow| header.filled().eq(row.filled());
        is_comment(row)
            || row.record.as_slice().chars().all(|next| "-+=| ".contains(next))
            || self.table.header.as_ref().is_some_and(is_header)
    }

    fn check(&self, row: &SheetRow) -> Result<(), TableError> {
        let Table { delimiter, keys, sheet, header, .. } = self.table;
        let width = if header.is_some() { keys.len() } else { row.record.len() };
        if row.has_open_quote(*delimiter, width.max(2), &[]) {
            return Err(TableError::OpenQuote(row.line));
        }
        // In a workbook, a cell beyond the header does not come from a stray separator.
        if sheet.name.is_none() && row.cells().skip(width).any(|cell| !cell.is_empty()) {
            return Err(TableError::TooManyCells(row.line));
        }
        let named = keys.iter().rposition(|key| !key.is_empty()).map_or(0, |last| last + 1);
        if row.is_unterminated && row.record.len() < named {
            return Err(TableError::Truncated(row.line));
        }
        for &(index, inactive) in &self.switches {
            let cell = row.cell(index);
            if boolean(cell) == Some(inactive)
                || [INACTIVE, ENDED].iter().any(|all| is_among(&key_of(cell), all))
            {
                let column = self.table.heading(index);
                return Err(TableError::Inactive {
                    line: row.line,
                    column,
                    value: shortened(cell),
                });
            }
        }
        Ok(())
    }
}

impl std::fmt::Debug for Schema<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Schema").field("key", &self.key).finish_non_exhaustive()
    }
}

fn is_comment(row: &SheetRow) -> bool {
    // `#REF!` and `#N/A` are the errors of formulas.
    let first = row.cell(0);
    first.starts_with('#') && !first.ends_with(['!', '?']) && first != "#N/A"
}

const INACTIVE: &str = "disabled inactive blocked barred suspended locked deleted cancelled canceled \
    terminated closed released gesperrt inaktiv gekündigt";
const ENDED: &str =
    "on_hold ported_out port_out expired disconnected paused frozen not_active deactivated";
const ACTIVE: &str = "enabled active status state aktiv allowed";
