//! A file as rows of cells (RFC 4180, and what spreadsheets make of it): its encoding and its lines.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1251, WINDOWS_1252};

use super::ImportError;

/// The text of a file, and the name of its encoding.
pub(super) fn decode(file: &[u8]) -> Result<(Cow<'_, str>, &'static str), ImportError> {
    let encoding = match file {
        [b'P', b'K', 3, 4, ..] => return Err(ImportError::NotText("a workbook or a ZIP archive")),
        [0xd0, 0xcf, 0x11, 0xe0, ..] => return Err(ImportError::NotText("a workbook")),
        [0x1f, 0x8b, ..] => return Err(ImportError::NotText("packed by gzip")),
        [b'%', b'P', b'D', b'F', ..] => return Err(ImportError::NotText("a PDF")),
        [_, 0, _, 0, ..] => UTF_16LE,
        [0, _, 0, _, ..] => UTF_16BE,
        _ if Encoding::utf8_valid_up_to(file) == file.len() => UTF_8,
        // No western word has five accented letters in a row.
        _ if file.windows(5).any(|word| word.iter().all(|byte| *byte >= 0xc0)) => WINDOWS_1251,
        _ => WINDOWS_1252,
    };
    // A byte-order mark overrides the guess.
    let (text, encoding, _) = encoding.decode(file);
    Ok((text, encoding.name()))
}

/// Reads one row after the other.
pub(super) struct SheetReader<'a> {
    text: &'a [u8],
    reader: csv::Reader<&'a [u8]>,
    /// Where the row begins.
    offset: usize,
    row: SheetRow,
}

/// A row that is not empty.
#[derive(Clone, Debug, Default)]
pub(super) struct SheetRow {
    /// Where it begins, from 1.
    pub(super) line: u32,
    /// The file ends with it, without a line break.
    pub(super) is_unterminated: bool,
    pub(super) record: csv::StringRecord,
}

impl<'a> SheetReader<'a> {
    pub(super) fn new(text: &'a str, delimiter: u8) -> Self {
        let (text, mut reader) = (text.as_bytes(), csv::ReaderBuilder::new());
        let reader =
            reader.delimiter(delimiter).has_headers(false).flexible(true).from_reader(text);
        Self { text, reader, offset: 0, row: SheetRow { line: 1, ..SheetRow::default() } }
    }

    /// The next row below a line.
    pub(super) fn below(&mut self, line: u32) -> Option<&SheetRow> {
        let is_break = |byte: &&u8| matches!(byte, b'\r' | b'\n');
        loop {
            // The reader's own count of lines knows neither empty lines nor a lone CR.
            let end = usize::try_from(self.reader.position().byte()).ok()?;
            let start = end + self.text.get(end..)?.iter().take_while(is_break).count();
            let mut last = 0;
            for &byte in self.text.get(self.offset..start)? {
                self.row.line += u32::from(byte == b'\r' || (byte == b'\n' && last != b'\r'));
                last = byte;
            }
            self.offset = start;
            // UTF-8 in memory, with rows of any width, cannot fail.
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
    /// Empty if there is none.
    pub(super) fn cell(&self, place: usize) -> &str {
        self.record.get(place).map_or("", bare)
    }

    pub(super) fn cells(&self) -> impl Iterator<Item = &str> {
        self.record.iter().map(bare)
    }

    pub(super) fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells().filter(|cell| !cell.is_empty())
    }

    pub(super) fn text(&self) -> String {
        self.filled().collect::<Vec<_>>().join(" ")
    }
}

/// Without what keeps a spreadsheet from taking it for a number: `="0049"`, `'0049`.
fn bare(cell: &str) -> &str {
    cell.trim_matches(|c: char| c.is_whitespace() || matches!(c, '=' | '"' | '\'' | '\u{feff}'))
}
