//! Measures a workbook before it is opened, because the parser holds some parts in memory.
//!
//! Real workbooks unpack to about ten times their size. Bounding that ratio keeps the work linear in the size of the file.

use std::io::{self, Cursor, Read, Seek, SeekFrom};

use crate::TableError;

pub(crate) const NOT_XLSX: TableError =
    TableError::NotText("a damaged workbook, an ODS file or another ZIP archive");

pub(crate) const MAX_SHEETS: usize = 32;

/// What [`measure`] has found.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) unpacked: usize,
    /// The elements that the parser keeps in memory. They are counted in all parts, because an archive can give
    /// its parts any name.
    sheets: usize,
    strings: usize,
    pub(crate) merges: usize,
    /// The last sixteen bytes, and the number of bytes since the last tag began.
    recent: u128,
    run: usize,
}

/// A file that can be read only a few times over. A workbook can name one large part as each of its sheets.
#[derive(Debug)]
pub(crate) struct Metered<'a> {
    file: Cursor<&'a [u8]>,
    left: usize,
}

impl<'a> Metered<'a> {
    pub(crate) const fn new(file: &'a [u8]) -> Self {
        Self { file: Cursor::new(file), left: 3 * file.len() + (1 << 20) }
    }
}

impl Read for Metered<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read(buffer)?;
        self.left = self.left.checked_sub(length).ok_or(io::ErrorKind::QuotaExceeded)?;
        Ok(length)
    }
}

impl Seek for Metered<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}

/// Unpacks every part without keeping it, because the sizes that an archive states may be false.
pub(crate) fn measure(file: &[u8], is_canceled: &dyn Fn() -> bool) -> Result<Contents, TableError> {
    let mut archive = zip::ZipArchive::new(Metered::new(file)).map_err(|_| NOT_XLSX)?;
    if archive.len() > MAX_PARTS {
        return Err(too_large("parts in its archive", MAX_PARTS));
    }
    let limit = (FREE_BYTES + MAX_RATIO * file.len()).min(MAX_UNPACKED_BYTES);
    let unpacks_too_far = too_large("MiB when it is unpacked", limit >> 20);
    if archive.decompressed_size().is_some_and(|stated| stated > limit as u128) {
        return Err(unpacks_too_far);
    }
    let mut block = vec![0_u8; 256 << 10];
    let mut contents = Contents::default();
    for index in 0..archive.len() {
        let mut part = archive.by_index(index).map_err(|_| NOT_XLSX)?;
        let name = part.name().map(|name| name.to_ascii_lowercase()).map_err(|_| NOT_XLSX)?;
        let packed = usize::try_from(part.compressed_size()).unwrap_or(0).min(file.len());
        // The parser copies the target of a link for every sheet that uses it.
        let own_limit = match name.rsplit('.').next() {
            Some("rels") => FREE_BYTES,
            _ if name.ends_with("styles.xml") => MAX_STYLES_BYTES,
            _ => FREE_BYTES + 2 * MAX_RATIO * packed,
        };
        let start = contents.unpacked;
        let mut styles = Vec::new();
        contents.run = 0;
        while let length @ 1.. = part.read(&mut block).map_err(|_| NOT_XLSX)? {
            if is_canceled() {
                return Err(TableError::Canceled);
            }
            contents.unpacked += length;
            if contents.unpacked > limit {
                return Err(unpacks_too_far);
            }
            if contents.unpacked - start > own_limit {
                return Err(too_large("MiB in one of its parts", own_limit >> 20));
            }
            contents.count(block.get(..length).unwrap_or_default(), !name.contains("/media/"))?;
            if name.ends_with("styles.xml") {
                styles.extend(block.iter().take(length));
            }
            std::thread::yield_now();
        }
        check_styles(&styles)?;
    }
    Ok(contents)
}

/// The parser copies a font's name for every style that uses it, and counts the brackets of a number
/// format in one byte. Bounding the tags and the values of attributes makes both safe.
fn check_styles(xml: &[u8]) -> Result<(), TableError> {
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

impl Contents {
    fn count(&mut self, xml: &[u8], is_xml: bool) -> Result<(), TableError> {
        for byte in xml {
            if matches!(byte, 0..=b' ' | b'/' | b'>') {
                match self.recent.to_be_bytes() {
                    [.., b'<' | b':', b's', b'h', b'e', b'e', b't'] => self.sheets += 1,
                    [.., b'<' | b':', b's', b'i'] => self.strings += 1,
                    [.., b'r', b'g', b'e', b'C', b'e', b'l', b'l'] => self.merges += 1,
                    _ => {}
                }
            }
            self.run = if *byte == b'<' { 0 } else { self.run + 1 };
            if self.run > MAX_TAG_BYTES && is_xml {
                return Err(too_large("KiB in one cell or tag", MAX_TAG_BYTES >> 10));
            }
            self.recent = (self.recent << 8) | u128::from(*byte);
        }
        // An end tag with a namespace prefix is counted too.
        let limits = [
            (self.sheets.div_ceil(2), "sheets", MAX_SHEETS),
            (self.strings, "different texts", MAX_STRINGS),
            (self.merges, "merged cells", MAX_MERGES),
        ];
        let exceeded = limits.into_iter().find(|(count, _, limit)| count > limit);
        exceeded.map_or(Ok(()), |(_, what, limit)| Err(too_large(what, limit)))
    }
}

pub(crate) const fn too_large(what: &'static str, limit: usize) -> TableError {
    TableError::WorkbookTooLarge { what, limit }
}

/// A workbook may unpack to this many bytes, plus a multiple of its size.
const FREE_BYTES: usize = 4 << 20;
const MAX_RATIO: usize = 50;

/// A full sheet with ten columns fits.
const MAX_UNPACKED_BYTES: usize = 512 << 20;
const MAX_STRINGS: usize = 4_000_000;
const MAX_MERGES: usize = 1_000_000;
const MAX_TAG_BYTES: usize = 256 << 10;
const MAX_PARTS: usize = 4_096;
const MAX_STYLES_BYTES: usize = 16 << 20;
const MAX_STYLE_TAGS: usize = 200_000;
const MAX_STYLE_VALUE_BYTES: usize = 1_024;
