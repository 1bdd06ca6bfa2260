//! Converts the sheet of an XLSX workbook that has the rates to tab-separated text, in which each
//! line is the row with the same number.
//!
//! Cells are streamed, because a dense range would be as large as its two most distant cells imply.
//! The parser holds some parts in memory, so the whole archive is measured before it is opened.

use std::fmt::Write as _;
use std::io::{Cursor, Read as _};

use calamine::{DataRef, Reader as _, SheetType, SheetVisible, Xlsx};
use time::Date;

use super::header::{MAX_COLUMNS, SheetHeader};
use super::vocabulary::CellWords;
use super::{ImportError, MAX_FILE_BYTES, shortened};
use crate::{DeckLayout, yield_every};

/// The sheet with the rates.
pub(super) struct Worksheet {
    pub(super) name: String,
    pub(super) text: String,
    /// The number of cells in its longest row.
    pub(super) width: usize,
    /// The other sheets that look like rates.
    pub(super) others: Vec<String>,
}

/// Reads the sheets of one workbook.
struct Workbook<'a> {
    xlsx: Xlsx<Cursor<&'a [u8]>>,
    /// The number of cells read so far, of all sheets.
    cells: usize,
    proceed: &'a dyn Fn() -> Result<(), ImportError>,
}

/// Counts the elements that the parser keeps in memory, in all parts, because an archive can give its
/// parts any name.
#[derive(Default)]
struct HeldElements {
    /// The last eight bytes.
    recent: u64,
    sheets: usize,
    strings: usize,
}

pub(super) fn is_archive(file: &[u8]) -> bool {
    file.starts_with(b"PK\x03\x04")
}

/// Returns the sheet that the layout names, or else the longest visible one that has a prefix and a
/// price column. `proceed` fails once the import is canceled.
pub(super) fn read<'a>(
    file: &'a [u8],
    layout: &DeckLayout,
    proceed: &'a dyn Fn() -> Result<(), ImportError>,
) -> Result<Worksheet, ImportError> {
    measure(file, proceed)?;
    let xlsx = Xlsx::new(Cursor::new(file)).map_err(|_| NOT_XLSX)?;
    let mut sheets = xlsx.sheets_metadata().to_vec();
    sheets.retain(|sheet| sheet.typ == SheetType::WorkSheet);
    if sheets.len() > MAX_SHEETS {
        return Err(too_large("sheets", MAX_SHEETS));
    }
    let mut workbook = Workbook { xlsx, cells: 0, proceed };
    if let Some(wanted) = &layout.sheet {
        let named =
            sheets.iter().find(|sheet| sheet.name.trim().eq_ignore_ascii_case(wanted.trim()));
        let named = named.ok_or_else(|| ImportError::UnknownSheet {
            sheet: shortened(wanted),
            sheets: sheets.iter().map(|sheet| shortened(&sheet.name)).collect(),
        })?;
        return workbook.sheet(&named.name);
    }
    let mut best: Option<((bool, bool, bool, usize), Worksheet)> = None;
    let mut with_rates = Vec::new();
    for sheet in sheets.iter().filter(|sheet| sheet.visible == SheetVisible::Visible) {
        let sheet = workbook.sheet(&sheet.name)?;
        let header = SheetHeader::find(&sheet.text, layout, &[DELIMITER]);
        with_rates.extend(header.is_ok().then(|| sheet.name.clone()));
        let has_headings = header.as_ref().is_ok_and(SheetHeader::has_headings);
        let is_main = !CellWords::of(&sheet.name).has(LESSER_SHEETS);
        let rows = sheet.text.lines().filter(|line| !line.is_empty()).count();
        let score = (header.is_ok(), has_headings, is_main, rows);
        if best.as_ref().is_none_or(|(other, _)| score > *other) {
            best = Some((score, sheet));
        }
    }
    let (_, sheet) = best.ok_or(ImportError::Empty)?;
    with_rates.retain(|name| *name != sheet.name);
    Ok(Worksheet { others: with_rates, ..sheet })
}

/// Unpacks every part without keeping it, because the sizes that an archive states may be false.
fn measure(file: &[u8], proceed: &dyn Fn() -> Result<(), ImportError>) -> Result<(), ImportError> {
    let mut archive = zip::ZipArchive::new(Cursor::new(file)).map_err(|_| NOT_XLSX)?;
    if archive.len() > MAX_PARTS {
        return Err(too_large("parts in its archive", MAX_PARTS));
    }
    let mut unpacked = 0;
    let mut block = vec![0_u8; 256 << 10];
    let mut held = HeldElements::default();
    for index in 0..archive.len() {
        let mut part = archive.by_index(index).map_err(|_| NOT_XLSX)?;
        let name = part.name().map(|name| name.to_ascii_lowercase()).map_err(|_| NOT_XLSX)?;
        let is_styles = name.ends_with("styles.xml");
        let is_links = name.rsplit('.').next() == Some("rels");
        let start = unpacked;
        let mut styles = Vec::new();
        while let length @ 1.. = part.read(&mut block).map_err(|_| NOT_XLSX)? {
            proceed()?;
            unpacked += length;
            if unpacked > MAX_UNPACKED_BYTES {
                return Err(too_large("MiB when it is unpacked", MAX_UNPACKED_BYTES >> 20));
            }
            // The parser copies the target of a link for every sheet that uses it.
            if is_links && unpacked - start > MAX_LINKS_BYTES {
                return Err(too_large("MiB of links in one part", MAX_LINKS_BYTES >> 20));
            }
            held.count(block.get(..length).unwrap_or_default())?;
            if is_styles {
                styles.extend(block.iter().take(length));
            }
            if styles.len() > MAX_STYLES_BYTES {
                return Err(too_large("MiB of cell styles", MAX_STYLES_BYTES >> 20));
            }
            std::thread::yield_now();
        }
        check_styles(&styles)?;
    }
    Ok(())
}

/// The parser copies a font's name for every style that uses it, and counts the brackets of a number
/// format in one byte. Bounding the tags and the values of attributes makes both safe.
fn check_styles(xml: &[u8]) -> Result<(), ImportError> {
    if xml.iter().filter(|byte| **byte == b'<').count() > MAX_STYLE_TAGS {
        return Err(too_large("XML tags for its cell styles", MAX_STYLE_TAGS));
    }
    for quote in *br#""'"# {
        let runs = || xml.split(move |byte| *byte == quote);
        let opens_value = |before: &[u8]| before.iter().rfind(|byte| **byte > b' ') == Some(&b'=');
        let is_excessive = |value: &[u8]| {
            value.len() > MAX_STYLE_VALUE_BYTES
                || value.iter().filter(|byte| matches!(**byte, b'[' | b'&')).count() > 200
        };
        if runs().zip(runs().skip(1)).any(|(before, run)| opens_value(before) && is_excessive(run))
        {
            return Err(too_large(
                "bytes in one font name or number format",
                MAX_STYLE_VALUE_BYTES,
            ));
        }
    }
    Ok(())
}

impl HeldElements {
    fn count(&mut self, xml: &[u8]) -> Result<(), ImportError> {
        for byte in xml {
            if matches!(byte, 0..=b' ' | b'/' | b'>') {
                match self.recent.to_be_bytes() {
                    [.., b'<' | b':', b's', b'h', b'e', b'e', b't'] => self.sheets += 1,
                    [.., b'<' | b':', b's', b'i'] => self.strings += 1,
                    _ => {}
                }
            }
            self.recent = (self.recent << 8) | u64::from(*byte);
        }
        // An end tag with a namespace prefix is counted too.
        if self.sheets > 2 * MAX_SHEETS {
            return Err(too_large("sheets", MAX_SHEETS));
        }
        if self.strings > MAX_STRINGS {
            return Err(too_large("different texts", MAX_STRINGS));
        }
        Ok(())
    }
}

impl Workbook<'_> {
    fn sheet(&mut self, name: &str) -> Result<Worksheet, ImportError> {
        let mut sheet =
            Worksheet { name: shortened(name), text: String::new(), width: 0, others: Vec::new() };
        let damaged = |row: u32| ImportError::DamagedSheet { sheet: shortened(name), row: row + 1 };
        let epoch = if self.xlsx.has_1904_epoch() { JULIAN_1904 } else { JULIAN_1900 };
        let mut reader = self.xlsx.worksheet_cells_reader(name).map_err(|_| damaged(0))?;
        let mut line = 0;
        // The number of cells on this line, which is one more than the number of its tabs.
        let mut filled = 0;
        while let Some(cell) = reader.next_cell().map_err(|_| damaged(line))? {
            (self.proceed)()?;
            yield_every(1_024, self.cells);
            self.cells += 1;
            if self.cells > MAX_CELLS {
                return Err(too_large("cells", MAX_CELLS));
            }
            let value = text(cell.get_value(), epoch);
            if value.is_empty() {
                continue;
            }
            let (row, column) = cell.get_position();
            let column = column as usize;
            if (row, column) < (line, filled) || row >= MAX_ROWS {
                return Err(damaged(line));
            }
            if column >= MAX_COLUMNS {
                return Err(too_large("columns in a sheet", MAX_COLUMNS));
            }
            if row > line {
                sheet.text.extend((line..row).map(|_| '\n'));
                line = row;
                filled = 0;
            }
            sheet.text.extend((filled.max(1)..=column).map(|_| char::from(DELIMITER)));
            append(&mut sheet.text, &value);
            filled = column + 1;
            sheet.width = sheet.width.max(filled);
            if sheet.text.len() > MAX_FILE_BYTES {
                return Err(too_large("MiB of text in a sheet", MAX_FILE_BYTES >> 20));
            }
        }
        sheet.text.push('\n');
        Ok(sheet)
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

fn text(value: &DataRef<'_>, epoch: i64) -> String {
    match value {
        DataRef::Empty => String::new(),
        DataRef::Int(number) => number.to_string(),
        DataRef::Float(number) => decimal(*number),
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
    format!("{number:.14e}").parse::<f64>().unwrap_or(number).to_string()
}

/// Prints a number of days since the Julian day `epoch`. Up to one day is a time without a date.
#[expect(
    clippy::float_arithmetic,
    clippy::cast_possible_truncation,
    reason = "a workbook stores times as fractions of days, and the cast saturates"
)]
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

const fn too_large(what: &'static str, limit: usize) -> ImportError {
    ImportError::WorkbookTooLarge { what, limit }
}

pub(super) const DELIMITER: u8 = b'\t';

const NOT_XLSX: ImportError = ImportError::NotText("a damaged workbook, or another ZIP archive");

/// Words in the names of sheets that accompany the complete deck.
const LESSER_SHEETS: &str = "old prev* change* origin* surcharge* obr note* terms summary";

/// The Julian days from which the two date systems count.
const JULIAN_1900: i64 = 2_415_019;
const JULIAN_1904: i64 = 2_416_481;

/// A full sheet with ten columns fits.
const MAX_UNPACKED_BYTES: usize = 512 << 20;
const MAX_CELLS: usize = 20_000_000;
const MAX_SHEETS: usize = 32;
const MAX_STRINGS: usize = 8_000_000;
const MAX_LINKS_BYTES: usize = 4 << 20;
const MAX_PARTS: usize = 4_096;
const MAX_STYLES_BYTES: usize = 16 << 20;
const MAX_STYLE_TAGS: usize = 200_000;
const MAX_STYLE_VALUE_BYTES: usize = 1_024;

/// The size of a sheet in the file format.
const MAX_ROWS: u32 = 1 << 20;
