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
mod lists;
mod outliers;
mod previous;
mod row;
mod sheet;
mod vocabulary;

use std::sync::atomic::{AtomicBool, Ordering};

use holdline_types::Millis;

pub use error::{ImportError, RowError, RowProblem};

use crate::{Column, DeckLayout, DialPrefix, MAX_RATES, RateStatus, RateTable, Tariff, yielding};
use builder::TableBuilder;
use conventions::{Conventions, DEFAULT_STEPS};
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
    /// The future date before which the file changes nothing in the previous deck, if there is one.
    pub start: Option<Millis>,
    /// The number of prices that are far out of line. The warnings list the most extreme.
    pub outliers: usize,
}

/// The circumstances of an import.
#[derive(Debug, Default)]
pub struct Importer<'a> {
    /// The known parts of the file's layout. The rest is detected.
    pub layout: DeckLayout,
    /// The deck's current rates, if it has any.
    pub before: Option<&'a RateTable>,
    /// Whether the file lists only changes, so that the prefixes that it omits stay as they are.
    pub is_merge: bool,
    /// The time of the import.
    pub now: Millis,
    /// Stops the import when another thread sets it.
    pub canceled: Option<&'a AtomicBool>,
}

/// Imports a complete deck at the time `now`. `before` is the table that it replaces, if any.
///
/// # Errors
/// As for [`Importer::import`].
pub fn import(
    file: &[u8],
    layout: DeckLayout,
    before: Option<&RateTable>,
    now: Millis,
) -> Result<DeckImport, ImportError> {
    Importer { layout, before, now, ..Importer::default() }.import(file)
}

impl Importer<'_> {
    /// Imports a file.
    ///
    /// # Errors
    /// The file cannot be read as a rate deck, or has invalid rows. All invalid rows are reported
    /// together.
    pub fn import(&self, file: &[u8]) -> Result<DeckImport, ImportError> {
        let (text, encoding) = sheet::decode(file)?;
        let header = SheetHeader::find(&text, &self.layout)?;
        let mut report = ImportReport::new(self.layout.clone(), encoding, &header);
        let conventions = Conventions::of(&text, &header, &mut report)?;
        let mut builder = self.read_rows(&text, &header, &conventions, &mut report)?;
        builder.check(&mut report)?;
        builder.describe(self.now, &mut report);
        self.proceed()?;
        if let Some(before) = self.before {
            let stated = conventions.stated_date();
            builder.carry_over(before, self.now, stated, self.is_merge, &mut report)?;
        }
        self.proceed()?;
        outliers::within(&builder.table, &mut report);
        let table = builder.table.linked();
        let is_comparable =
            |old: &&RateTable| old.currency.is_none_or(|currency| Some(currency) == table.currency);
        if let Some(before) = self.before.filter(is_comparable) {
            outliers::between(before, &table, self.now, &mut report);
        }
        self.proceed()?;
        Ok(DeckImport { table, report })
    }

    fn proceed(&self) -> Result<(), ImportError> {
        let is_canceled = self.canceled.is_some_and(|flag| flag.load(Ordering::Relaxed));
        if is_canceled { Err(ImportError::Canceled) } else { Ok(()) }
    }

    fn read_rows(
        &self,
        text: &str,
        header: &SheetHeader,
        conventions: &Conventions,
        report: &mut ImportReport,
    ) -> Result<TableBuilder, ImportError> {
        let has_steps = header.has(Column::Minimum) || header.has(Column::Increment);
        let omitted = Omitted {
            steps: !has_steps && conventions.steps.is_none(),
            connect_fee: !header.has(Column::ConnectFee),
        };
        let (minimum, increment) = conventions.steps.unwrap_or(DEFAULT_STEPS);
        report.guesses.extend((!has_steps).then(|| match self.is_merge && omitted.steps {
            true => "there is no increment column: each prefix keeps its increments".to_owned(),
            false => {
                format!("there is no increment column: calls are billed {minimum}/{increment}")
            }
        }));
        let mut parser = RowParser::new(header, conventions, report);
        let mut builder = TableBuilder::default();
        builder.table.currency = conventions.currency;
        builder.table.has_jurisdictions =
            header.has(Column::Interstate) || header.has(Column::Intrastate);
        // Reserve up front: growing by doubling could need twice the memory.
        builder.table.rows.reserve(yielding(text.lines()).count().min(MAX_RATES));
        let mut reader = SheetReader::new(text, header.delimiter);
        let mut skipped = 0;
        while let Some(row) = reader.next_after(header.line) {
            self.proceed()?;
            match parser.read(row) {
                Ok(Some((prefixes, tariff))) => {
                    report.rows += 1;
                    let name = header.cell(row, Column::Destination);
                    match self.before.filter(|_| self.is_merge) {
                        None => builder.add(&prefixes, tariff, name, row.line),
                        Some(old) => prefixes.into_iter().for_each(|prefix| {
                            let (tariff, name) = omitted.fill(old, prefix, tariff, name, self.now);
                            builder.add(&[prefix], tariff, name, row.line);
                        }),
                    }
                }
                Ok(None) => {
                    parser.follow_title(row, report);
                    skipped += 1;
                    if skipped <= MAX_SKIPPED {
                        let line = row.line;
                        let text = shortened(&row.text());
                        report.guesses.push(format!(
                            "line {line} was skipped because it is not a rate: {text:?}"
                        ));
                    }
                }
                Err(error) => builder.reject(error),
            }
            if builder.table.rows.len() > MAX_RATES || parser.expanded > MAX_EXPANDED {
                return Err(builder.errors().unwrap_or(ImportError::TooManyRates(row.line)));
            }
        }
        if skipped > MAX_SKIPPED {
            report.warnings.push(format!(
                "{skipped} lines below the header were skipped because they are not rates"
            ));
        }
        Ok(builder)
    }
}

/// The terms for which a file has no column. A sheet of changes often has only prefixes and prices.
struct Omitted {
    steps: bool,
    connect_fee: bool,
}

impl Omitted {
    /// Completes a merged rate and its destination name from the rate that it supersedes.
    fn fill<'a>(
        &self,
        old: &'a RateTable,
        prefix: DialPrefix,
        mut tariff: Tariff,
        name: &'a str,
        now: Millis,
    ) -> (Tariff, &'a str) {
        let superseded = old.lookup(prefix, tariff.from.max(now));
        let Some(rate) = superseded.filter(|_| tariff.status != RateStatus::Deleted) else {
            return (tariff, name);
        };
        let was = rate.tariff;
        if [tariff.status, was.status] == [RateStatus::Priced; 2] {
            if self.steps {
                tariff.minimum_s = was.minimum_s;
                tariff.increment_s = was.increment_s;
            }
            if self.connect_fee {
                tariff.connect_fee = was.connect_fee;
            }
        }
        (tariff, if name.is_empty() && rate.prefix == prefix { rate.destination() } else { name })
    }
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

/// The maximum number of prefixes that an import makes, including those of invalid rows and the
/// intermediate ones of prefixes that span several columns or brackets.
const MAX_EXPANDED: usize = 3 * MAX_RATES;

/// The maximum number of skipped rows that are listed. Further ones are only counted.
const MAX_SKIPPED: usize = 10;

/// The maximum number of distinct date or status cells that are cached.
const MAX_CACHED_CELLS: usize = 10_000;
