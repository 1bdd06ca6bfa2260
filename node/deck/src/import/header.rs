//! The header of a file: where it is, what separates its cells, and which column holds what.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::sheet::{SheetReader, SheetRow};
use super::vocabulary::{CellWords, HeadingKind, NOT_OURS};
use super::{ImportError, cells, codes, dates, shortened};
use crate::prefix::international;
use crate::{Column, DeckLayout};

/// Where what stands.
#[derive(Debug, Default)]
pub(super) struct SheetHeader {
    pub(super) delimiter: u8,
    /// Rates stand below this line.
    pub(super) line: u32,
    /// Empty texts in a file without a header.
    pub(super) headings: Vec<String>,
    /// Never empty lists.
    pub(super) columns: BTreeMap<Column, Vec<usize>>,
    /// The rows above it.
    pub(super) preamble: Vec<SheetRow>,
}

impl SheetHeader {
    /// Tries each of the first rows with each delimiter. The one that names most is it.
    pub(super) fn find(text: &str, layout: &DeckLayout) -> Result<Self, ImportError> {
        let text = text.get(..text.floor_char_boundary(SAMPLE_BYTES)).unwrap_or(text);
        let found = DELIMITERS.iter().filter_map(|(mark, _)| Self::with(text, *mark, layout));
        let header =
            found.min_by_key(|header| Reverse(header.score())).ok_or(ImportError::Empty)?;
        let headings = (0..header.headings.len()).map(|place| header.name(place)).collect();
        for (column, named) in &layout.columns {
            if let Some(heading) = named.iter().find(|heading| header.place(heading).is_none()) {
                let (column, heading) = (*column, heading.clone());
                return Err(ImportError::UnknownHeading { column, heading, headings });
            }
        }
        header.lacks().map_or(Ok(header), |column| Err(ImportError::NoColumn { column, headings }))
    }

    fn with(text: &str, delimiter: u8, layout: &DeckLayout) -> Option<Self> {
        let mut reader = SheetReader::new(text, delimiter);
        let rows = std::iter::from_fn(|| reader.below(0).cloned()).take(SAMPLE_ROWS);
        let rows: Vec<_> = rows.filter(|row| row.record.len() <= MAX_COLUMNS).collect();
        let is_rate =
            |row: &SheetRow| row.cells().any(codes::is_code) && row.cells().any(is_decimal);
        let first_rate = rows.iter().position(is_rate).unwrap_or(rows.len());
        let tried = rows.iter().enumerate().take(MAX_PREAMBLE);
        // A line of the preamble may look like a rate: "Account,4711,Balance,10.50".
        let tried = tried.filter(|(at, row)| {
            *at <= first_rate || !row.cells().any(|cell| codes::is_code(cell) || is_decimal(cell))
        });
        let tried = tried.filter_map(|(at, row)| {
            let mut header = Self { delimiter, line: row.line, ..Self::default() };
            if at != first_rate {
                header.headings = row.cells().map(shortened).collect();
                header.by_headings(rows.get(at + 1..)?);
            } else {
                // Headings that are not understood are no reason to guess without them.
                let width = row.filled().count();
                if rows.iter().take(at).any(|above| above.filled().count() >= width) {
                    return None;
                }
                (header.line, header.headings) =
                    (row.line - 1, vec![String::new(); row.record.len()]);
                header.by_contents(row);
            }
            header.by_layout(layout);
            Some((header, at))
        });
        let (mut header, at) = tried.min_by_key(|(header, _)| Reverse(header.score()))?;
        if !layout.columns.contains_key(&Column::Status) && header.lacks().is_none() {
            header.find_statuses(rows.get(at + 1..)?);
        }
        Some(Self { preamble: rows.get(..at)?.to_vec(), ..header })
    }

    fn score(&self) -> (bool, bool, usize, usize) {
        let is_whole = self.lacks().is_none();
        let has_headings = self.headings.iter().filter(|heading| !heading.is_empty()).count();
        (is_whole, has_headings > 1, self.columns.len(), has_headings)
    }

    fn lacks(&self) -> Option<Column> {
        let has_rate = self.has(Column::Rate) || self.has(Column::Interstate);
        (!self.has(Column::Prefix))
            .then_some(Column::Prefix)
            .or((!has_rate).then_some(Column::Rate))
    }

    fn by_headings(&mut self, rows: &[SheetRow]) {
        let kinds = self.headings.iter().enumerate().filter_map(|(place, heading)| {
            let (kind, rank) =
                CellWords::of(&heading.replace(['$', '€', '£'], " usd ")).heading()?;
            Some((Reverse(rank), place, kind))
        });
        let mut kinds: Vec<_> = kinds.collect();
        // A "rate plan" has no prices.
        let is_priced = |at| rows.iter().any(|row| cells::price(row.cell(at), None).is_ok());
        kinds.sort_by_cached_key(|&(rank, place, kind)| {
            (kind == HeadingKind::Holds(Column::Rate) && !is_priced(place), rank, place)
        });
        let all = |wanted| kinds.iter().filter(move |(.., kind)| *kind == wanted).map(|it| it.1);
        for (_, place, kind) in &kinds {
            let HeadingKind::Holds(column) = *kind else { continue };
            if !self.has(column) || column == Column::Status {
                self.columns.entry(column).or_default().push(*place);
            }
        }
        if let Some(effective) = self.columns.get_mut(&Column::Effective) {
            effective.extend(all(HeadingKind::Time).next());
        } else if let Some(time) = all(HeadingKind::Time).next() {
            self.columns.insert(Column::Effective, vec![time]);
        }
        // A "country code" may be DE, and a "destination" 49.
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

    /// A column that says `blocked` holds a status, whatever its heading is.
    fn find_statuses(&mut self, rows: &[SheetRow]) {
        let is_status = |cell: &str| {
            cell.chars().all(char::is_alphabetic) && CellWords::of(cell).status().is_some()
        };
        for place in self.unused() {
            let is_ours = !CellWords::of(&self.name(place)).has(NOT_OURS);
            if is_ours && rows.iter().any(|row| is_status(row.cell(place))) {
                self.columns.entry(Column::Status).or_default().push(place);
            }
        }
    }

    pub(super) fn unused(&self) -> Vec<usize> {
        let is_unused = |place: &usize| !self.columns.values().flatten().any(|at| at == place);
        (0..self.headings.len()).filter(is_unused).collect()
    }

    /// Without a header. Kazoo writes such files, with the price last.
    fn by_contents(&mut self, row: &SheetRow) {
        for (place, cell) in row.cells().enumerate() {
            let column = match cell {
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
            self.assign(column, vec![place]);
        }
    }

    fn by_layout(&mut self, layout: &DeckLayout) {
        let named = layout.columns.iter().map(|(column, headings)| {
            (*column, headings.iter().filter_map(|heading| self.place(heading)).collect())
        });
        let named: Vec<(Column, Vec<usize>)> = named.collect();
        for (column, places) in &named {
            self.assign(*column, places.clone());
        }
        // One column may be named for two things.
        self.columns.extend(named.into_iter().filter(|(_, places)| !places.is_empty()));
    }

    fn assign(&mut self, column: Column, places: Vec<usize>) {
        for taken in self.columns.values_mut() {
            taken.retain(|place| !places.contains(place));
        }
        self.columns.insert(column, places);
        self.columns.retain(|_, places| !places.is_empty());
    }

    fn place(&self, heading: &str) -> Option<usize> {
        let wanted = shortened(heading).to_lowercase();
        let numbered = heading.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        let named = self.headings.iter().position(|heading| heading.to_lowercase() == wanted);
        named.or(numbered.filter(|place| *place < self.headings.len()))
    }

    pub(super) fn has(&self, column: Column) -> bool {
        self.columns.contains_key(&column)
    }

    pub(super) fn places(&self, column: Column) -> &[usize] {
        self.columns.get(&column).map_or(&[], Vec::as_slice)
    }

    /// Empty if there is no such column.
    pub(super) fn cell<'a>(&self, row: &'a SheetRow, column: Column) -> &'a str {
        self.places(column).first().map_or("", |place| row.cell(*place))
    }

    /// Empty if there is no such column.
    pub(super) fn heading(&self, column: Column) -> &str {
        self.places(column).first().and_then(|at| self.headings.get(*at)).map_or("", String::as_str)
    }

    /// A column's heading, or its number.
    pub(super) fn name(&self, place: usize) -> String {
        let heading = self.headings.get(place).filter(|heading| !heading.is_empty());
        heading.cloned().unwrap_or_else(|| (place + 1).to_string())
    }
}

fn is_decimal(cell: &str) -> bool {
    cell.contains(['.', ',']) && cells::price(cell, None).is_ok()
}

pub(super) const DELIMITERS: [(u8, &str); 4] =
    [(b'\t', "tabs"), (b';', "semicolons"), (b'|', "bars"), (b',', "commas")];

/// How much of a file is looked at for its header.
const SAMPLE_BYTES: usize = 256 << 10;
const SAMPLE_ROWS: usize = 1_000;
const MAX_PREAMBLE: usize = 100;
const MAX_COLUMNS: usize = 256;
