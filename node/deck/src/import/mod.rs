//! Imports a carrier's rate deck from CSV, as exported by a spreadsheet.
//!
//! Invariant: every row below the header is imported, rejected with its line number, or reported as
//! skipped. One rejected row rejects the whole file.

mod builder;
mod cells;
mod codes;
mod conventions;
mod dates;
mod error;
mod header;
mod row;
mod sheet;
mod vocabulary;

use holdline_model::Millis;

pub use error::{ImportError, RowError, RowProblem};

use crate::{Column, DeckLayout, MAX_RATES, RateTable};
use builder::TableBuilder;
use conventions::Conventions;
use header::{DELIMITERS, SheetHeader};
use row::RowParser;
use sheet::SheetReader;

/// The result of a successful import.
#[derive(Clone, Debug)]
pub struct DeckImport {
    /// The imported rates.
    pub table: RateTable,
    /// How the file was interpreted.
    pub report: ImportReport,
}

/// How a file was interpreted, for the operator to review before activating the rates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportReport {
    /// The given layout plus the settings that this file confirmed. It is saved for the carrier's
    /// next file.
    pub layout: DeckLayout,
    /// The headings that each column was read from.
    pub columns: Vec<(Column, Vec<String>)>,
    /// Other assumptions, one sentence each.
    pub guesses: Vec<String>,
    /// Findings that are valid but may be mistakes.
    pub warnings: Vec<String>,
    /// The number of rows imported.
    pub rows: usize,
    /// The number of prefixes after expanding lists and ranges.
    pub prefixes: usize,
    /// The number of prefixes that are currently blocked.
    pub blocked: usize,
    /// The number of rates that take effect in the future.
    pub later: usize,
}

/// Imports a file at the time `now`. `before` is the table that it replaces, if any.
///
/// # Errors
/// The file cannot be read as a rate deck, or has invalid rows. All invalid rows are reported
/// together.
pub fn import(
    file: &[u8],
    layout: DeckLayout,
    before: Option<&RateTable>,
    now: Millis,
) -> Result<DeckImport, ImportError> {
    let (text, encoding) = sheet::decode(file)?;
    let header = SheetHeader::find(&text, &layout)?;
    let mut report = ImportReport::new(layout, encoding, &header);
    let conventions = Conventions::of(&text, &header, &mut report)?;
    let mut parser = RowParser::new(&header, &conventions, &mut report);
    let mut builder = TableBuilder::default();
    builder.table.currency = conventions.currency;
    builder.table.has_jurisdictions =
        header.has(Column::Interstate) || header.has(Column::Intrastate);
    // Reserve up front: growing by doubling could need twice the memory.
    builder.table.rows.reserve(text.lines().count().min(MAX_RATES));
    let (mut reader, mut skipped) = (SheetReader::new(&text, header.delimiter), 0);
    while let Some(row) = reader.next_after(header.line) {
        match parser.read(row) {
            Ok(Some((prefixes, tariff))) => {
                report.rows += 1;
                builder.add(&prefixes, tariff, header.cell(row, Column::Destination), row.line);
            }
            Ok(None) => {
                parser.follow_title(row, &mut report);
                skipped += 1;
                if skipped <= MAX_SKIPPED {
                    let (line, text) = (row.line, shortened(&row.text()));
                    report.guesses.push(format!(
                        "line {line} was skipped because it is not a rate: {text:?}"
                    ));
                }
            }
            Err(error) => builder.reject(error),
        }
        if builder.table.rows.len() > MAX_RATES {
            return Err(ImportError::TooManyRates(row.line));
        }
    }
    if skipped > MAX_SKIPPED {
        report.warnings.push(format!(
            "{skipped} lines below the header were skipped because they are not rates"
        ));
    }
    builder.check(&mut report)?;
    if let Some(before) = before.filter(|before| before.currency == conventions.currency) {
        builder.carry_over(before, now, &mut report);
    }
    Ok(DeckImport { table: builder.finish(now, &mut report), report })
}

impl ImportReport {
    fn new(layout: DeckLayout, encoding: &str, header: &SheetHeader) -> Self {
        let names = |indexes: &Vec<usize>| indexes.iter().map(|at| header.name(*at)).collect();
        let columns = header.columns.iter().map(|(column, indexes)| (*column, names(indexes)));
        let mut report = Self { layout, columns: columns.collect(), ..Self::default() };
        let delimiter = DELIMITERS.iter().find(|(mark, _)| *mark == header.delimiter);
        let delimiter = delimiter.map_or("", |(_, name)| name);
        report.guesses.push(match header.headings.iter().all(String::is_empty) {
            true => format!("{encoding}, separated by {delimiter}, no header"),
            false => {
                format!("{encoding}, separated by {delimiter}, header on line {}", header.line)
            }
        });
        let unused: Vec<_> = names(&header.unused());
        if !unused.is_empty() {
            report.guesses.push(format!("ignored columns: {}", unused.join(", ")));
        }
        let is_zone = |name: &&String| name.to_lowercase().replace([' ', '_'], "") == "timezone";
        if let Some(zone) =
            unused.iter().find(is_zone).filter(|_| report.layout.utc_offset.is_none())
        {
            report.warnings.push(format!(
                "the column {zone:?} is ignored: if the times are not in UTC, use --utc-offset"
            ));
        }
        report
    }
}

/// Returns the text on one line and truncated to 80 characters, for display.
fn shortened(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let spaced = words.filter(|word| !word.is_empty()).flat_map(|word| [" ", word]).skip(1);
    spaced.flat_map(str::chars).take(80).collect()
}

fn counted(count: usize, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

/// The maximum size of a file, in bytes.
pub const MAX_FILE_BYTES: usize = 256 << 20;

/// The maximum number of skipped rows that are listed. Further ones are only counted.
const MAX_SKIPPED: usize = 10;

/// The maximum number of distinct date or status cells that are cached.
const MAX_CACHED_CELLS: usize = 10_000;
