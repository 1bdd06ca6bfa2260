//! Character decoding and row splitting: RFC 4180, plus the deviations that spreadsheets produce.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1251, WINDOWS_1252};

use super::ImportError;

/// Decodes a file. Returns its text and the name of the detected encoding.
pub(super) fn decode(file: &[u8]) -> Result<(Cow<'_, str>, &'static str), ImportError> {
    let encoding = match file {
        [0xd0, 0xcf, 0x11, 0xe0, ..] => {
            return Err(ImportError::NotText("an XLS workbook, or a workbook with a password"));
        }
        [0x1f, 0x8b, ..] => return Err(ImportError::NotText("a gzip archive")),
        [b'%', b'P', b'D', b'F', ..] => return Err(ImportError::NotText("a PDF")),
        [_, 0, _, 0, ..] => UTF_16LE,
        [0, _, 0, _, ..] => UTF_16BE,
        _ if Encoding::utf8_valid_up_to(file) == file.len() => UTF_8,
        // Five non-ASCII letters in a row indicate Cyrillic; Western European words do not have
        // that many accents.
        _ if file.windows(5).any(|word| word.iter().all(|byte| *byte >= 0xc0)) => WINDOWS_1251,
        _ => WINDOWS_1252,
    };
    // A byte-order mark overrides the guess.
    let (text, encoding, _) = encoding.decode(file);
    Ok((text, encoding.name()))
}

/// Iterates over the non-empty rows of a file.
pub(super) struct SheetReader<'a> {
    text: &'a [u8],
    reader: csv::Reader<&'a [u8]>,
    /// The byte offset of the current row.
    offset: usize,
    row: SheetRow,
}

/// A non-empty row.
#[derive(Clone, Debug, Default)]
pub(super) struct SheetRow {
    /// The line on which the row starts, counted from 1.
    pub(super) line: u32,
    /// Whether the file ends with this row and has no final line break.
    pub(super) is_unterminated: bool,
    pub(super) record: csv::StringRecord,
}

impl<'a> SheetReader<'a> {
    pub(super) fn new(text: &'a str, delimiter: u8) -> Self {
        let text = text.as_bytes();
        let mut reader = csv::ReaderBuilder::new();
        let reader =
            reader.delimiter(delimiter).has_headers(false).flexible(true).from_reader(text);
        Self { text, reader, offset: 0, row: SheetRow { line: 1, ..SheetRow::default() } }
    }

    /// Returns the next non-empty row that starts after `line`.
    pub(super) fn next_after(&mut self, line: u32) -> Option<&SheetRow> {
        let is_break = |byte: &&u8| matches!(byte, b'\r' | b'\n');
        loop {
            // Count lines here, because the CSV reader's count ignores empty lines and lone CRs.
            let end = usize::try_from(self.reader.position().byte()).ok()?;
            let start = end + self.text.get(end..)?.iter().take_while(is_break).count();
            let mut last = 0;
            for &byte in self.text.get(self.offset..start)? {
                self.row.line += u32::from(byte == b'\r' || (byte == b'\n' && last != b'\r'));
                last = byte;
            }
            self.offset = start;
            crate::yield_every(256, self.row.line as usize);
            // Reading valid UTF-8 from memory with flexible row widths cannot fail.
            self.reader.read_record(&mut self.row.record).ok().filter(|is_read| *is_read)?;
            self.row.is_unterminated = self.reader.position().byte() == self.text.len() as u64
                && self.text.last().filter(is_break).is_none();
            if self.row.line > line && self.row.filled().next().is_some() {
                return Some(&self.row);
            }
        }
    }
}

impl SheetRow {
    /// Returns the cell at `index`, or an empty string if the row is shorter.
    pub(super) fn cell(&self, index: usize) -> &str {
        self.record.get(index).map_or("", strip_text_markers)
    }

    pub(super) fn cells(&self) -> impl Iterator<Item = &str> {
        self.record.iter().map(strip_text_markers)
    }

    pub(super) fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells().filter(|cell| !cell.is_empty())
    }

    pub(super) fn text(&self) -> String {
        self.filled().collect::<Vec<_>>().join(" ")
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
