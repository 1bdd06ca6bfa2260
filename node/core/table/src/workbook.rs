//! Converts the sheets of an XLSX workbook to tab-separated text.
//!
//! Cells are streamed, because a dense range would be as large as its two most distant cells imply.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use calamine::{DataRef, Dimensions, Reader as _, SheetType, SheetVisible, Xlsx};

use crate::archive::{self, MAX_SHEETS, Metered, NOT_XLSX, too_large};
use crate::format::{self, NumberFormat};
use crate::{MAX_COLUMNS, Sheet, TableError, shortened, yield_every};

/// Reads the sheets of one workbook.
pub struct Workbook<'a> {
    xlsx: Xlsx<Metered<'a>>,
    has_merges: bool,
    /// The number of bytes to which all sheets together may grow, and how many of them are used. Each cell
    /// can repeat one long text.
    max_bytes: usize,
    bytes: usize,
    is_canceled: &'a dyn Fn() -> bool,
}

/// Builds the text of a sheet row by row.
#[derive(Default)]
struct SheetWriter {
    text: String,
    width: usize,
    /// The row that is being read, counted from 0, and its cells.
    row: u32,
    cells: Vec<String>,
    /// The row in which the text ends.
    written: u32,
    /// By column, the value of a merged cell, and the last row that it covers.
    merged: BTreeMap<usize, (u32, String)>,
}

#[must_use]
pub fn is_workbook(file: &[u8]) -> bool {
    file.starts_with(b"PK\x03\x04")
}

impl<'a> Workbook<'a> {
    /// # Errors
    /// The file is no XLSX workbook or exceeds a limit, or `is_canceled` has returned true.
    pub fn open(file: &'a [u8], is_canceled: &'a dyn Fn() -> bool) -> Result<Self, TableError> {
        let contents = archive::measure(file, is_canceled)?;
        let xlsx = Xlsx::new(Metered::new(file)).map_err(|_| NOT_XLSX)?;
        if xlsx.sheets_metadata().len() > MAX_SHEETS {
            return Err(too_large("sheets", MAX_SHEETS));
        }
        let max_bytes = (2 * contents.unpacked + (4 << 20)).min(MAX_TEXT_BYTES);
        Ok(Self { xlsx, has_merges: contents.merges > 0, max_bytes, bytes: 0, is_canceled })
    }

    /// Returns the names of the worksheets.
    #[must_use]
    pub fn names(&self, only_visible: bool) -> Vec<String> {
        let all = self.xlsx.sheets_metadata().iter();
        let sheets = all.filter(|sheet| {
            sheet.typ == SheetType::WorkSheet
                && (!only_visible || sheet.visible == SheetVisible::Visible)
        });
        sheets.map(|sheet| sheet.name.clone()).collect()
    }

    /// # Errors
    /// The sheet is damaged or exceeds a limit, or the import is canceled.
    pub fn sheet(&mut self, name: &str) -> Result<Sheet<'static>, TableError> {
        let damaged = |row: u32| TableError::DamagedSheet { sheet: shortened(name), row: row + 1 };
        let merges = self.has_merges.then(|| self.xlsx.merge_cells_by_sheet_name(name));
        let merges = merges.transpose().map_err(|_| damaged(0))?.into_iter().flatten();
        let merges: BTreeMap<_, _> = merges.map(|Dimensions { start, end }| (start, end)).collect();
        let epoch = if self.xlsx.has_1904_epoch() { JULIAN_1904 } else { JULIAN_1900 };
        let mut reader = self.xlsx.worksheet_cells_reader(name).map_err(|_| damaged(0))?;
        let mut formats = BTreeMap::new();
        let mut writer = SheetWriter::default();
        for step in 0.. {
            let next = reader.next_cell_with_style_id().map_err(|_| damaged(writer.row))?;
            let Some((cell, style)) = next else { break };
            yield_every(1_024, step);
            if (self.is_canceled)() {
                return Err(TableError::Canceled);
            }
            let format = formats.entry(style.min(reader.styles().len())).or_insert_with(|| {
                let format = reader.styles().get(style).and_then(|own| own.number_format.as_ref());
                format.map(|format| NumberFormat::new(&format.format_code)).unwrap_or_default()
            });
            let value = format::text(cell.get_value(), format, epoch);
            if value.is_empty() {
                continue;
            }
            let (row, column) = cell.get_position();
            if (row, column as usize) < (writer.row, writer.cells.len()) || row >= MAX_ROWS {
                return Err(damaged(writer.row));
            }
            if column as usize >= MAX_COLUMNS {
                return Err(too_large("columns in a sheet", MAX_COLUMNS));
            }
            if row > writer.row {
                writer.end_row();
                writer.row = row;
            }
            if let Some(&(last_row, last_column)) = merges.get(&(row, column)) {
                // A text that spans columns is a title, but a number is the value of each.
                let is_number = matches!(cell.get_value(), DataRef::Int(_) | DataRef::Float(_));
                let last_column = if is_number { last_column } else { column } as usize;
                for covered in column as usize..=last_column.min(MAX_COLUMNS - 1) {
                    writer.merged.insert(covered, (last_row, value.clone()));
                }
            }
            writer.cells.resize(column as usize, String::new());
            writer.cells.push(value);
            if self.bytes + writer.text.len() > self.max_bytes {
                return Err(too_large("MiB of text", self.max_bytes >> 20));
            }
        }
        writer.end_row();
        writer.text.push('\n');
        self.bytes += writer.text.len();
        let name = Some(shortened(name));
        Ok(Sheet { text: writer.text.into(), name, width: writer.width, encoding: "" })
    }
}

impl SheetWriter {
    /// Writes the row, if it has cells, with the values of the merged cells that reach into it.
    fn end_row(&mut self) {
        if self.cells.is_empty() {
            return;
        }
        self.merged.retain(|_, (last_row, _)| *last_row >= self.row);
        for (&column, (_, value)) in &self.merged {
            self.cells.resize(self.cells.len().max(column + 1), String::new());
            if let Some(cell) = self.cells.get_mut(column).filter(|cell| cell.is_empty()) {
                cell.clone_from(value);
            }
        }
        self.text.extend((self.written..self.row).map(|_| '\n'));
        self.written = self.row;
        self.width = self.width.max(self.cells.len());
        for (index, cell) in self.cells.drain(..).enumerate() {
            self.text.extend((index > 0).then_some('\t'));
            append(&mut self.text, &cell);
        }
    }
}

impl fmt::Debug for Workbook<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Workbook").field("sheets", &self.names(false)).finish_non_exhaustive()
    }
}

/// Appends a cell on one line. A line break separates the prefixes of a list, or else words.
fn append(text: &mut String, value: &str) {
    if !value.contains(['\t', '\n', '\r', '"']) {
        return text.push_str(value);
    }
    let gap = if value.contains(char::is_alphabetic) { " " } else { "; " };
    let parts: Vec<_> = value.split(['\t', '\n', '\r']).filter(|part| !part.is_empty()).collect();
    // Writing to a string cannot fail.
    let _ = write!(text, "\"{}\"", parts.join(gap).replace('"', "\"\""));
}

/// The Julian days from which the two date systems count.
const JULIAN_1900: i64 = 2_415_019;
const JULIAN_1904: i64 = 2_416_481;

const MAX_TEXT_BYTES: usize = 256 << 20;

/// The size of a sheet in the file format.
const MAX_ROWS: u32 = 1 << 20;
