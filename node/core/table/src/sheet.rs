//! Text, and its rows: RFC 4180, plus the deviations that spreadsheets produce.

use std::borrow::Cow;
use std::io::{Read as _, Take};

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::Encoding;

use crate::{MAX_ROW_BYTES, TableError};

/// How much of a file, from its first character beyond ASCII, decides its encoding.
const SAMPLE_BYTES: usize = 1 << 20;

const DELIMITERS: [(u8, &str); 4] =
    [(b'\t', "tabs"), (b';', "semicolons"), (b'|', "vertical bars"), (b',', "commas")];

/// A text file, or a sheet of a workbook as tab-separated text in which each line is the row with that number.
#[derive(Clone, Debug, Default)]
pub struct Sheet<'a> {
    pub text: Cow<'a, str>,
    /// The name of a workbook's sheet.
    pub name: Option<String>,
    /// The number of cells in the longest row of a workbook's sheet.
    pub width: usize,
    pub(crate) encoding: &'static str,
}

impl<'a> Sheet<'a> {
    /// Decodes a text file.
    ///
    /// # Errors
    /// The file is not text.
    pub fn of_text(file: &'a [u8]) -> Result<Self, TableError> {
        let kind = match file {
            [0xd0, 0xcf, 0x11, 0xe0, ..] => Some("an XLS workbook, or a workbook with a password"),
            [0x1f, 0x8b, ..] => Some("a gzip archive"),
            [b'%', b'P', b'D', b'F', ..] => Some("a PDF"),
            _ => None,
        };
        kind.map_or(Ok(()), |kind| Err(TableError::NotText(kind)))?;
        let sample = file.get(..Encoding::ascii_valid_up_to(file) + SAMPLE_BYTES).unwrap_or(file);
        let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
        detector.feed(sample, sample.len() == file.len());
        let (text, encoding, is_malformed) =
            detector.guess(None, Utf8Detection::Allow).decode(file);
        let encoding = encoding.name();
        if text.contains('\0') {
            return Err(TableError::NotText("binary, or UTF-16 without a byte order mark"));
        }
        if is_malformed {
            let line = 1 + text.lines().take_while(|line| !line.contains('\u{fffd}')).count();
            return Err(TableError::Encoding { line, encoding });
        }
        Ok(Self { text, name: None, width: 0, encoding })
    }

    /// Returns the separators that it may have.
    pub fn delimiters(&self) -> impl Iterator<Item = u8> + use<> {
        let count = if self.name.is_some() { 1 } else { DELIMITERS.len() };
        DELIMITERS.into_iter().take(count).map(|(mark, _)| mark)
    }

    /// Describes its format, as in `UTF-8, separated by commas`.
    #[must_use]
    pub fn describe(&self, delimiter: u8) -> String {
        if let Some(name) = &self.name {
            return format!("XLSX, sheet {name:?}");
        }
        let found = DELIMITERS.iter().find(|(mark, _)| *mark == delimiter);
        format!("{}, separated by {}", self.encoding, found.map_or("", |(_, name)| name))
    }

    /// Returns the number of lines with a letter or a digit, of which a header and some notes are not rows.
    ///
    /// # Errors
    /// They are clearly more than `limit`.
    pub fn count_lines(&self, limit: usize) -> Result<usize, TableError> {
        const OTHER_LINES: usize = 1_000;
        let lines = self.text.as_bytes().split(|byte| matches!(byte, b'\n' | b'\r'));
        let filled = lines.filter(|line| line.iter().any(u8::is_ascii_alphanumeric));
        let counted = filled.enumerate().inspect(|(step, _)| crate::yield_every(8_192, *step));
        let count = counted.take(limit + OTHER_LINES + 1).count();
        if count > limit + OTHER_LINES { Err(TableError::TooManyRows(limit)) } else { Ok(count) }
    }
}

/// Iterates over the non-empty rows of a text.
#[derive(Debug)]
pub struct SheetReader<'a> {
    text: &'a [u8],
    /// Its input ends where a row would become too long.
    reader: csv::Reader<Take<&'a [u8]>>,
    /// The byte offset of the current row.
    offset: usize,
    row: SheetRow,
}

/// A non-empty row.
#[derive(Clone, Debug, Default)]
pub struct SheetRow {
    /// The line on which the row starts, counted from 1.
    pub line: u32,
    /// Whether the file ends with this row and has no final line break.
    pub is_unterminated: bool,
    pub record: csv::StringRecord,
}

impl<'a> SheetReader<'a> {
    #[must_use]
    pub fn new(text: &'a str, delimiter: u8) -> Self {
        let text = text.as_bytes();
        let mut reader = csv::ReaderBuilder::new();
        reader.delimiter(delimiter).has_headers(false).flexible(true);
        let row = SheetRow { line: 1, ..SheetRow::default() };
        Self { text, reader: reader.from_reader(text.take(0)), offset: 0, row }
    }

    /// Returns the next non-empty row that starts after `line`.
    ///
    /// # Errors
    /// The row is too long.
    pub fn next_after(&mut self, line: u32) -> Result<Option<&SheetRow>, TableError> {
        let is_break = |byte: &&u8| matches!(byte, b'\r' | b'\n');
        loop {
            // Count lines here, because the CSV reader's count ignores empty lines and lone CRs.
            let end = self.position();
            let breaks = self.text.iter().skip(end).take_while(is_break).count();
            let mut last = 0;
            for &byte in self.text.get(self.offset..end + breaks).unwrap_or_default() {
                self.row.line += u32::from(byte == b'\r' || (byte == b'\n' && last != b'\r'));
                last = byte;
            }
            self.offset = end + breaks;
            crate::yield_every(256, self.row.line as usize);
            self.reader.get_mut().set_limit((breaks + 2 * MAX_ROW_BYTES) as u64);
            // Reading valid UTF-8 with flexible row widths fails only if the limit splits a character.
            let is_read = self.reader.read_record(&mut self.row.record);
            if is_read.is_err() || self.position().saturating_sub(self.offset) > MAX_ROW_BYTES {
                return Err(TableError::RowTooLong(self.row.line));
            }
            if matches!(is_read, Ok(false)) {
                return Ok(None);
            }
            self.row.is_unterminated =
                self.position() == self.text.len() && self.text.last().filter(is_break).is_none();
            if self.row.line > line && self.row.filled().next().is_some() {
                return Ok(Some(&self.row));
            }
        }
    }

    /// Returns the row that was read last.
    pub(crate) const fn row(&self) -> &SheetRow {
        &self.row
    }

    /// Returns whether only empty rows follow the one that was read last.
    pub(crate) fn is_at_end(&self) -> bool {
        !self.text.iter().skip(self.position()).any(u8::is_ascii_alphanumeric)
    }

    /// Returns the first rows, as far as they are few and short enough to be held together.
    #[must_use]
    pub fn sample(text: &str, delimiter: u8) -> Vec<SheetRow> {
        let head = text.get(..text.floor_char_boundary(256 << 10)).unwrap_or(text);
        let mut reader = SheetReader::new(head, delimiter);
        let rows = std::iter::from_fn(|| reader.next_after(0).ok()?.cloned()).take(1_000);
        let narrowed = rows.filter_map(|mut row| {
            // A spreadsheet that was formatted to its right edge writes thousands of empty cells.
            let is_narrow = row.cells().skip(crate::MAX_COLUMNS).all(str::is_empty);
            row.record.truncate(crate::MAX_COLUMNS);
            is_narrow.then_some(row)
        });
        narrowed.collect()
    }

    fn position(&self) -> usize {
        usize::try_from(self.reader.position().byte()).unwrap_or(usize::MAX)
    }
}

impl SheetRow {
    /// Returns a cell without any quotes and spaces around it, or an empty string if the row is shorter.
    #[must_use]
    pub fn cell(&self, index: usize) -> &str {
        self.record.get(index).map_or("", strip_text_markers)
    }

    /// Returns a cell whose text may itself begin or end with a quote, such as a name or a password. Only
    /// spaces and the markers that keep a spreadsheet from changing it are removed.
    #[must_use]
    pub fn verbatim(&self, index: usize) -> &str {
        let raw = self.record.get(index).unwrap_or_default();
        let text = raw.trim();
        // The parser does not take a quote for one if a space precedes it.
        let opening = if raw.starts_with(' ') && text.starts_with('"') { "\"" } else { "=\"" };
        text.strip_circumfix(opening, '"').unwrap_or(text)
    }

    pub fn cells(&self) -> impl Iterator<Item = &str> {
        self.record.iter().map(strip_text_markers)
    }

    pub fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells().filter(|cell| !cell.is_empty())
    }

    #[must_use]
    pub fn text(&self) -> String {
        self.filled().collect::<Vec<_>>().join(" ")
    }

    /// Returns whether a quote that is not closed has swallowed further rows of `width` cells. The cells
    /// at the indexes `lists` may have such lines.
    #[must_use]
    pub fn has_open_quote(&self, delimiter: u8, width: usize, lists: &[usize]) -> bool {
        let is_row = |line: &str| line.split(char::from(delimiter)).count() >= width;
        self.record.as_slice().contains(['\n', '\r'])
            && self.record.iter().enumerate().any(|(index, cell)| {
                !lists.contains(&index) && cell.split(['\n', '\r']).skip(1).any(is_row)
            })
    }
}

/// Strips the markers that make a spreadsheet treat a number as text, as in `="0049"` and `'0049`.
fn strip_text_markers(cell: &str) -> &str {
    // Few cells have any, and this runs dozens of times per row.
    let ends = [cell.as_bytes().first(), cell.as_bytes().last()];
    if ends.into_iter().flatten().all(u8::is_ascii_alphanumeric) {
        return cell;
    }
    cell.trim_matches(|c: char| c.is_whitespace() || matches!(c, '=' | '"' | '\'' | '\u{feff}'))
}
