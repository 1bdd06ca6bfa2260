//! Detection of the header row, the delimiter and the meaning of each column.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use holdline_types::international;

use super::cells::is_decimal;
use super::variants::{self, Amount, VariantCell};
use super::vocabulary::{CellWords, HeadingKind, IRRELEVANT};
use super::{ImportError, cells, codes, dates, shortened};
use crate::{Column, DeckLayout};
use holdline_table::{Sheet, SheetReader, SheetRow};

/// The header row of a file and the columns that it maps.
#[derive(Debug, Default)]
pub(super) struct SheetHeader {
    pub(super) delimiter: u8,
    /// The line of the header. Rates start below it.
    pub(super) line: u32,
    /// The headings; empty strings if the file has no header.
    pub(super) headings: Vec<String>,
    /// The indexes of the cells that make up each column. No list is empty.
    pub(super) columns: BTreeMap<Column, Vec<usize>>,
    /// The first cell of each column, indexed by the column's discriminant. A row takes dozens of
    /// lookups, for which `columns` is too slow.
    first_cells: Vec<Option<usize>>,
    /// The price columns for single origins and time bands.
    pub(super) variants: Vec<VariantCell>,
    /// The unused cells that are empty in the first rows, and those that have prices there.
    pub(super) empty: Vec<usize>,
    pub(super) priced: Vec<usize>,
    /// The cells that the layout says not to read.
    pub(super) dismissed: Vec<usize>,
    /// The rows above the header.
    pub(super) preamble: Vec<SheetRow>,
    /// The text of the rows below the last rate.
    footer: Vec<String>,
}

impl SheetHeader {
    /// Tries each of the first rows with each delimiter, and returns the candidate that maps the
    /// most columns.
    pub(super) fn best(sheet: &Sheet<'_>, layout: &DeckLayout) -> Option<Self> {
        let found = sheet.delimiters().filter_map(|mark| Self::with(&sheet.text, mark, layout));
        found.min_by_key(|header| Reverse(header.score()))
    }

    /// Like [`Self::best`], but requires a prefix, a price, and the columns of the layout.
    pub(super) fn find(sheet: &Sheet<'_>, layout: &DeckLayout) -> Result<Self, ImportError> {
        let best = Self::best(sheet, layout);
        if best.as_ref().is_none_or(|header| header.missing_column().is_some()) {
            // The sample lacks a first row that is too long.
            SheetReader::new(&sheet.text, b',').next_after(0)?;
        }
        let mut header = best.ok_or(ImportError::Empty)?;
        header.footer = header.footer_of(&sheet.text);
        // Unlike in CSV, a cell beyond the header of a workbook does not come from a stray delimiter.
        header.headings.resize(sheet.width.max(header.headings.len()), String::new());
        let headings = (0..header.headings.len()).map(|index| header.name(index)).collect();
        for (column, named) in &layout.columns {
            if let Some(heading) = named.iter().find(|heading| header.index(heading).is_none()) {
                let column = *column;
                let heading = heading.clone();
                return Err(ImportError::UnknownHeading { column, heading, headings });
            }
        }
        header
            .missing_column()
            .map_or(Ok(header), |column| Err(ImportError::NoColumn { column, headings }))
    }

    fn with(text: &str, delimiter: u8, layout: &DeckLayout) -> Option<Self> {
        let rows = SheetReader::sample(text, delimiter);
        let is_rate =
            |row: &SheetRow| row.cells().any(codes::is_code) && row.cells().any(is_decimal);
        let first_rate = rows.iter().position(is_rate).unwrap_or(rows.len());
        let tried = rows.iter().enumerate().take(MAX_PREAMBLE);
        // Keep trying text-only rows after the first rate, because a preamble line can look like
        // one: "Account,4711,Balance,10.50".
        let tried = tried.filter(|(at, row)| {
            *at <= first_rate || !row.cells().any(|cell| codes::is_code(cell) || is_decimal(cell))
        });
        let tried = tried.filter_map(|(at, row)| {
            let mut header = Self { delimiter, line: row.line, ..Self::default() };
            if at != first_rate {
                header.headings = row.cells().map(shortened).collect();
                header.dismiss(layout);
                header.by_headings(rows.get(at + 1..)?);
            } else {
                // A full-width row above is probably a header with unknown headings. Report that
                // instead of guessing from the data.
                let width = row.filled().count();
                if rows.iter().take(at).any(|above| above.filled().count() >= width) {
                    return None;
                }
                header.line = row.line - 1;
                header.headings = vec![String::new(); row.record.len()];
                header.dismiss(layout);
                header.by_contents(row);
            }
            header.by_layout(layout);
            Some((header, at))
        });
        let (mut header, at) = tried.min_by_key(|(header, _)| Reverse(header.score()))?;
        if !layout.columns.contains_key(&Column::Status) && header.missing_column().is_none() {
            header.find_statuses(rows.get(at + 1..)?);
        }
        header.variants = variants::variant_cells(&header.columns);
        for index in header.unused() {
            let mut cells = rows.iter().skip(at + 1).map(|row| row.cell(index));
            header.empty.extend(cells.clone().all(str::is_empty).then_some(index));
            header.priced.extend(cells.any(is_decimal).then_some(index));
        }
        let mut first_cells = Vec::new();
        for (column, indexes) in &header.columns {
            first_cells.resize(*column as usize, None);
            first_cells.push(indexes.first().copied());
        }
        Some(Self { first_cells, preamble: rows.get(..at)?.to_vec(), ..header })
    }

    fn footer_of(&self, text: &str) -> Vec<String> {
        let start = text.floor_char_boundary(text.len().saturating_sub(MAX_FOOTER_BYTES));
        let rows = SheetReader::sample(text.get(start..).unwrap_or_default(), self.delimiter);
        let is_note = |row: &&SheetRow| {
            !codes::is_code(self.cell(row, Column::Prefix))
                && cells::price(self.cell(row, self.main_price())).is_err()
        };
        // The first row is cut off, or is not below a rate.
        rows.iter().skip(1).rev().take_while(is_note).map(SheetRow::text).collect()
    }

    /// Returns the lines above the header and below the rates.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        self.preamble.iter().map(SheetRow::text).chain(self.footer.iter().cloned())
    }

    pub(super) fn has_headings(&self) -> bool {
        self.headings.iter().any(|heading| !heading.is_empty())
    }

    /// Returns the price column that tells the currency and the decimal separator.
    pub(super) fn main_price(&self) -> Column {
        let general = [Column::Rate, Column::Interstate].into_iter();
        let mut all = general.chain(variants::ORIGINS).chain(variants::BANDS);
        all.find(|column| self.has(*column)).unwrap_or(Column::Rate)
    }

    fn score(&self) -> (bool, bool, usize, usize) {
        let is_complete = self.missing_column().is_none();
        let has_headings = self.headings.iter().filter(|heading| !heading.is_empty()).count();
        (is_complete, has_headings > 1, self.columns.len(), has_headings)
    }

    pub(super) fn missing_column(&self) -> Option<Column> {
        let has_rate =
            self.has(Column::Rate) || self.has(Column::Interstate) || has_prices(&self.columns);
        (!self.has(Column::Prefix))
            .then_some(Column::Prefix)
            .or((!has_rate).then_some(Column::Rate))
    }

    fn dismiss(&mut self, layout: &DeckLayout) {
        let ignored = layout.ignore.iter().flat_map(crate::Headings::iter);
        self.dismissed = ignored.filter_map(|heading| self.index(heading)).collect();
    }

    fn by_headings(&mut self, rows: &[SheetRow]) {
        let mut headings = self.headings.clone();
        for index in &self.dismissed {
            headings.get_mut(*index).map(std::mem::take);
        }
        let (restricted, taken) = variants::detect(&headings, rows);
        let others = headings.iter().enumerate().filter(|(index, _)| !taken.contains(index));
        let kinds = others.filter_map(|(index, heading)| {
            let (kind, rank) =
                CellWords::of(&heading.replace(['$', '€', '£'], " usd ")).heading()?;
            fits(kind, rank, rows.iter().map(|row| row.cell(index))).then_some((
                Reverse(rank),
                index,
                kind,
            ))
        });
        let mut kinds: Vec<_> = kinds.collect();
        // Prefer a rate column that contains prices: "Rate Plan" does not.
        let is_priced = |at| rows.iter().any(|row| cells::price(row.cell(at)).is_ok());
        if has_prices(&restricted) {
            kinds.retain(|(_, index, kind)| {
                *kind != HeadingKind::Holds(Column::Rate) || is_priced(*index)
            });
        }
        kinds.sort_by_cached_key(|&(rank, index, kind)| {
            (kind == HeadingKind::Holds(Column::Rate) && !is_priced(index), rank, index)
        });
        let all = |wanted| {
            kinds.iter().filter(move |(.., kind)| *kind == wanted).map(|heading| heading.1)
        };
        for (_, index, kind) in &kinds {
            let HeadingKind::Holds(column) = *kind else { continue };
            if !self.has(column) || column == Column::Status {
                self.columns.entry(column).or_default().push(*index);
            }
        }
        for (column, indexes) in restricted {
            self.columns.entry(column).or_default().extend(indexes);
        }
        if let Some(effective) = self.columns.get_mut(&Column::Effective) {
            effective.extend(all(HeadingKind::Time).next());
        } else if let Some(time) = all(HeadingKind::Time).next() {
            self.columns.insert(Column::Effective, vec![time]);
        }
        // Check the data as well as the heading: a "Country Code" column may hold DE, and a
        // "Destination" column 49.
        let is_numeric = |cell: &str| international(cell).starts_with(|c: char| c.is_ascii_digit());
        let coded = |kind| {
            all(kind).find(|at| rows.is_empty() || rows.iter().any(|row| is_numeric(row.cell(*at))))
        };
        let mut parts: Vec<_> = match coded(HeadingKind::Holds(Column::Prefix)) {
            Some(whole) => vec![whole],
            None => {
                all(HeadingKind::AreaCode).take(1).chain(coded(HeadingKind::Exchange)).collect()
            }
        };
        if let Some(country) = coded(HeadingKind::CountryCode) {
            let rows = || rows.iter().filter(|row| is_numeric(row.cell(country)));
            let repeats = |part: &usize| {
                let repeats = |row: &&SheetRow| {
                    international(row.cell(*part)).starts_with(international(row.cell(country)))
                };
                rows().filter(repeats).count() * 10 >= rows().count() * 9
            };
            if !parts.first().is_some_and(repeats) {
                parts.insert(0, country);
            }
        }
        if parts.is_empty() {
            let is_code =
                |at: &usize| rows.first().is_some_and(|row| codes::is_code(row.cell(*at)));
            parts.extend(all(HeadingKind::Holds(Column::Destination)).find(is_code));
        }
        if !parts.is_empty() {
            self.assign(Column::Prefix, parts);
        }
    }

    /// Treats any unused column that contains a word such as `blocked` as a status column,
    /// regardless of its heading.
    fn find_statuses(&mut self, rows: &[SheetRow]) {
        let is_status = |cell: &str| {
            cell.chars().all(char::is_alphabetic) && CellWords::of(cell).status().is_some()
        };
        for index in self.unused() {
            let is_relevant = !CellWords::of(&self.name(index)).has(IRRELEVANT)
                && !self.dismissed.contains(&index);
            if is_relevant && rows.iter().any(|row| is_status(row.cell(index))) {
                self.columns.entry(Column::Status).or_default().push(index);
            }
        }
    }

    pub(super) fn unused(&self) -> Vec<usize> {
        let is_unused = |index: &usize| !self.columns.values().flatten().any(|at| at == index);
        (0..self.headings.len()).filter(is_unused).collect()
    }

    /// Maps the columns of a file without a header from its first row. Kazoo exports such files,
    /// with the price last.
    fn by_contents(&mut self, row: &SheetRow) {
        for (index, cell) in row.cells().enumerate() {
            let column = match cell {
                _ if self.dismissed.contains(&index) => continue,
                _ if !self.has(Column::Prefix) && codes::is_code(cell) => Column::Prefix,
                _ if is_decimal(cell) => Column::Rate,
                _ if cell.len() > 7 && dates::is_date(cell) && !self.has(Column::Effective) => {
                    Column::Effective
                }
                _ if matches!(cells::seconds(cell), Ok((Some(_), _))) => Column::Increment,
                _ if CellWords::of(cell).status().is_some() => Column::Status,
                _ if cell.starts_with(char::is_alphabetic) => Column::Destination,
                _ => continue,
            };
            self.assign(column, vec![index]);
        }
    }

    fn by_layout(&mut self, layout: &DeckLayout) {
        let named = layout.columns.iter().map(|(column, headings)| {
            (*column, headings.iter().filter_map(|heading| self.index(heading)).collect())
        });
        let named: Vec<(Column, Vec<usize>)> = named.collect();
        for (column, indexes) in &named {
            self.dismissed.extend(self.columns.get(column).into_iter().flatten());
            self.assign(*column, indexes.clone());
        }
        // `assign` removes a cell from other columns, but a layout may use one cell for two
        // columns.
        self.columns.extend(named.into_iter().filter(|(_, indexes)| !indexes.is_empty()));
    }

    fn assign(&mut self, column: Column, indexes: Vec<usize>) {
        for taken in self.columns.values_mut() {
            taken.retain(|index| !indexes.contains(index));
        }
        self.columns.insert(column, indexes);
        self.columns.retain(|_, indexes| !indexes.is_empty());
    }

    fn index(&self, heading: &str) -> Option<usize> {
        let wanted = shortened(heading).to_lowercase();
        let numbered = heading.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        let named = self.headings.iter().position(|heading| heading.to_lowercase() == wanted);
        named.or(numbered.filter(|index| *index < self.headings.len()))
    }

    pub(super) fn has(&self, column: Column) -> bool {
        self.columns.contains_key(&column)
    }

    pub(super) fn indexes(&self, column: Column) -> &[usize] {
        self.columns.get(&column).map_or(&[], Vec::as_slice)
    }

    /// Returns the row's cell in `column`, or an empty string if the file has no such column.
    pub(super) fn cell<'a>(&self, row: &'a SheetRow, column: Column) -> &'a str {
        self.first(column).map_or("", |index| row.cell(index))
    }

    /// Returns the first cell of `column`.
    pub(super) fn first(&self, column: Column) -> Option<usize> {
        self.first_cells.get(column as usize).copied().flatten()
    }

    /// Returns the heading of `column`, or an empty string if the file has no such column.
    pub(super) fn heading(&self, column: Column) -> &str {
        self.indexes(column)
            .first()
            .and_then(|at| self.headings.get(*at))
            .map_or("", String::as_str)
    }

    /// Returns the heading at `index`, or the column number if it has none.
    pub(super) fn name(&self, index: usize) -> String {
        let heading = self.headings.get(index).filter(|heading| !heading.is_empty());
        heading.cloned().unwrap_or_else(|| (index + 1).to_string())
    }
}

/// Returns whether there is a price per minute for some origin or time band.
fn has_prices(columns: &variants::Columns) -> bool {
    variants::variant_cells(columns).iter().any(|cell| cell.amount == Amount::PerMinute)
}

/// Returns whether the first cells of a column leave open that it holds what a word of its heading suggests.
/// "Grace Time" has no times, and "Initial" may have prices. Other cells are reported as invalid.
fn fits<'a>(kind: HeadingKind, rank: u8, cells: impl Iterator<Item = &'a str>) -> bool {
    let mut cells = cells.filter(|cell| !cells::is_blank(cell)).peekable();
    match kind {
        _ if cells.peek().is_none() => true,
        HeadingKind::Time => cells.any(|cell| cell.contains(':') || dates::is_date(cell)),
        HeadingKind::Holds(Column::Effective) if rank < 6 => cells.any(dates::is_date),
        HeadingKind::Holds(Column::Minimum | Column::Increment) => {
            !cells.all(|cell| is_decimal(cell) && cell.starts_with('0'))
        }
        HeadingKind::Holds(_)
        | HeadingKind::CountryCode
        | HeadingKind::AreaCode
        | HeadingKind::Exchange => true,
    }
}

const MAX_PREAMBLE: usize = 100;
const MAX_FOOTER_BYTES: usize = 2_000;
