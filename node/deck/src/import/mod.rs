//! Reads a carrier's CSV, as it comes out of a spreadsheet.
//!
//! Invariant: each row is taken, or refused by its line, or told to be passed over. One that is refused refuses the file.

mod builder;
mod cells;
mod codes;
mod dates;
mod error;
mod habits;
mod header;
mod row;
mod sheet;
mod vocabulary;

use holdline_model::Millis;

pub use error::{ImportError, RowFault, RowProblem};

use crate::{Column, DeckLayout, MAX_RATES, RateTable};
use builder::TableBuilder;
use habits::SheetHabits;
use header::{DELIMITERS, SheetHeader};
use row::RowParser;
use sheet::SheetReader;

/// A file that is a deck.
#[derive(Clone, Debug)]
pub struct DeckImport {
    /// Its rates.
    pub table: RateTable,
    /// How it was read.
    pub report: ImportReport,
}

/// How a file was read, for whoever is about to put it in force.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportReport {
    /// What was said, and what the file has proved: to be remembered for the carrier's next one.
    pub layout: DeckLayout,
    /// Which headings hold what.
    pub columns: Vec<(Column, Vec<String>)>,
    /// What else was guessed, a sentence each.
    pub guesses: Vec<String>,
    /// What is allowed but may be a slip.
    pub warnings: Vec<String>,
    /// Rows that were taken.
    pub rows: usize,
    /// Prefixes, with lists and ranges written out.
    pub prefixes: usize,
    /// Those of them that are blocked now.
    pub blocked: usize,
    /// Rates that come into force later.
    pub later: usize,
}

/// Reads a file that is to replace the rates `before`, at the time `now`.
///
/// # Errors
/// All damaged rows at once; or why the file has no rows of rates.
pub fn import(
    file: &[u8],
    layout: DeckLayout,
    before: Option<&RateTable>,
    now: Millis,
) -> Result<DeckImport, ImportError> {
    let (text, encoding) = sheet::decode(file)?;
    let header = SheetHeader::find(&text, &layout)?;
    let mut report = ImportReport::new(layout, encoding, &header);
    let habits = SheetHabits::of(&text, &header, &mut report)?;
    let mut parser = RowParser::new(&header, &habits, &mut report);
    let mut builder = TableBuilder::default();
    builder.table.currency.clone_from(&habits.currency);
    builder.table.has_jurisdictions =
        header.has(Column::Interstate) || header.has(Column::Intrastate);
    // Growing by doubling would need the memory twice.
    builder.table.rows.reserve(text.lines().count().min(MAX_RATES));
    let (mut reader, mut skipped) = (SheetReader::new(&text, header.delimiter), 0);
    while let Some(row) = reader.below(header.line) {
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
                    report.guesses.push(format!("line {line} is no rate: {text:?}"));
                }
            }
            Err(fault) => builder.refuse(fault),
        }
        if builder.table.rows.len() > MAX_RATES {
            return Err(ImportError::TooManyRates(row.line));
        }
    }
    if skipped > MAX_SKIPPED {
        report.warnings.push(format!("{skipped} lines below the header are no rates"));
    }
    builder.check(&mut report)?;
    if let Some(before) = before.filter(|before| before.currency == habits.currency) {
        builder.carry_over(before, now, &mut report);
    }
    Ok(DeckImport { table: builder.finish(now, &mut report), report })
}

impl ImportReport {
    fn new(layout: DeckLayout, encoding: &str, header: &SheetHeader) -> Self {
        let names = |places: &Vec<usize>| places.iter().map(|at| header.name(*at)).collect();
        let columns = header.columns.iter().map(|(column, places)| (*column, names(places)));
        let mut report = Self { layout, columns: columns.collect(), ..Self::default() };
        let delimiter = DELIMITERS.iter().find(|(mark, _)| *mark == header.delimiter);
        let delimiter = delimiter.map_or("", |(_, name)| name);
        report.guesses.push(match header.headings.iter().all(String::is_empty) {
            true => format!("{encoding} with {delimiter}, without a header"),
            false => format!("{encoding} with {delimiter}, the header on line {}", header.line),
        });
        let unused: Vec<_> = names(&header.unused());
        if !unused.is_empty() {
            report.guesses.push(format!("columns that are not used: {}", unused.join(", ")));
        }
        let is_zone = |name: &&String| name.to_lowercase().replace([' ', '_'], "") == "timezone";
        if let Some(zone) =
            unused.iter().find(is_zone).filter(|_| report.layout.utc_offset.is_none())
        {
            report
                .warnings
                .push(format!("{zone:?} is not read: if it is not UTC, say --utc-offset"));
        }
        report
    }
}

/// A cell as it may be shown: on one line, and not long.
fn shortened(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let spaced = words.filter(|word| !word.is_empty()).flat_map(|word| [" ", word]).skip(1);
    spaced.flat_map(str::chars).take(80).collect()
}

fn counted(count: usize, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

/// The longest file, in bytes.
pub const MAX_FILE_BYTES: usize = 256 << 20;

/// Rows that are passed over and shown; the others are counted.
const MAX_SKIPPED: usize = 10;

/// Different dates or statuses that are remembered.
const MAX_KNOWN_CELLS: usize = 10_000;
