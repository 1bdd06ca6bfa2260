//! Imports a carrier's rate deck from XLSX, or from CSV as exported by a spreadsheet.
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
mod scopes;
mod sheet;
mod variants;
mod vocabulary;
mod workbook;

use std::sync::atomic::{AtomicBool, Ordering};

use holdline_types::Millis;

pub use error::{ImportError, RowError, RowProblem};

use crate::{Column, DeckLayout, DialPrefix, MAX_RATES, RateStatus, RateTable, Tariff, yielding};
use builder::TableBuilder;
use conventions::{Conventions, DEFAULT_STEPS};
use header::{DELIMITERS, SheetHeader};
use row::RowParser;
use sheet::SheetReader;
use variants::Spread;
use workbook::Worksheet;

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
    /// The headings of the columns that were not read. A warning names them too.
    pub ignored: Vec<String>,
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
        if workbook::is_archive(file) {
            let sheet = workbook::read(file, &self.layout, &|| self.proceed())?;
            return self.import_sheet(&sheet).map_err(|error| {
                match error == ImportError::Canceled {
                    true => error,
                    false => {
                        ImportError::Sheet { sheet: sheet.name.clone(), error: Box::new(error) }
                    }
                }
            });
        }
        let (text, encoding) = sheet::decode(file)?;
        let header = SheetHeader::find(&text, &self.layout, &DELIMITERS.map(|(mark, _)| mark))?;
        let delimiter = DELIMITERS.iter().find(|(mark, _)| *mark == header.delimiter);
        let source = format!("{encoding}, separated by {}", delimiter.map_or("", |(_, name)| name));
        self.import_text(&text, &header, ImportReport::new(self.layout.clone(), &source, &header))
    }

    fn import_sheet(&self, sheet: &Worksheet) -> Result<DeckImport, ImportError> {
        let mut header = SheetHeader::find(&sheet.text, &self.layout, &[workbook::DELIMITER])?;
        // Unlike in CSV, a cell beyond the header does not come from a stray delimiter.
        header.headings.resize(sheet.width.max(header.headings.len()), String::new());
        let source = format!("XLSX, sheet {:?}", sheet.name);
        let mut report = ImportReport::new(self.layout.clone(), &source, &header);
        if !sheet.others.is_empty() {
            report.warnings.push(format!(
                "only the sheet {:?} is imported, although {:?} also seem to have rates: choose one \
                 with --sheet",
                sheet.name, sheet.others
            ));
        }
        self.import_text(&sheet.text, &header, report)
    }

    fn import_text(
        &self,
        text: &str,
        header: &SheetHeader,
        mut report: ImportReport,
    ) -> Result<DeckImport, ImportError> {
        let conventions = Conventions::of(text, header, &mut report)?;
        let mut builder = self.read_rows(text, header, &conventions, &mut report)?;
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
        Ok(DeckImport { table: table.compacted(), report })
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
        let scopes = self.before.map(|old| old.scopes.clone()).unwrap_or_default();
        let mut parser = RowParser::new(header, conventions, scopes, report);
        let mut builder = TableBuilder::default();
        builder.spread = Spread::of(&header.variants);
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
                Ok(Some(prefixes)) => {
                    report.rows += 1;
                    let name = header.cell(row, Column::Destination);
                    for &tariff in &parser.tariffs {
                        match self.before.filter(|_| self.is_merge) {
                            None => builder.add(&prefixes, tariff, name, row.line),
                            Some(old) => prefixes.iter().for_each(|&prefix| {
                                let (tariff, name) =
                                    omitted.fill(old, prefix, tariff, name, self.now);
                                builder.add(&[prefix], tariff, name, row.line);
                            }),
                        }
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
            let expanded = parser.expanded + parser.scopes.expanded;
            if builder.table.rows.len() > MAX_RATES || expanded > MAX_EXPANDED {
                return Err(builder.errors().unwrap_or(ImportError::TooManyRates(row.line)));
            }
        }
        if skipped > MAX_SKIPPED {
            report.warnings.push(format!(
                "{skipped} lines below the header were skipped because they are not rates"
            ));
        }
        builder.table.scopes = parser.scopes.finish(report);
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
        let superseded = old.lookup_series(prefix, tariff.scope(), tariff.from.max(now));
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
    /// `source` describes the format of the file.
    fn new(layout: DeckLayout, source: &str, header: &SheetHeader) -> Self {
        let names = |indexes: &Vec<usize>| indexes.iter().map(|at| header.name(*at)).collect();
        let columns = header.columns.iter().map(|(column, indexes)| (*column, names(indexes)));
        let mut report = Self { layout, columns: columns.collect(), ..Self::default() };
        report.guesses.push(match header.has_headings() {
            true => format!("{source}, header on line {}", header.line),
            false => format!("{source}, no header"),
        });
        let mut unused = header.unused();
        // A delimiter at the end of each line is not a column.
        let is_unnamed = |index: &usize| header.headings.get(*index).is_none_or(String::is_empty);
        unused.retain(|index| !(is_unnamed(index) && header.empty.contains(index)));
        report.ignored = names(&unused);
        let (priced, others): (Vec<usize>, Vec<usize>) =
            unused.into_iter().partition(|index| header.priced.contains(index));
        for name in priced.into_iter().map(|index| header.name(index)) {
            report.warnings.push(format!(
                "the column {name:?} is ignored, although it seems to have prices: if they apply, \
                 map it with --column"
            ));
        }
        if !others.is_empty() {
            let others: Vec<String> = names(&others);
            report.warnings.push(format!("ignored columns: {}", others.join(", ")));
        }
        let is_zone = |name: &&String| name.to_lowercase().replace([' ', '_'], "") == "timezone";
        let has_zone = report.layout.utc_offset.is_some() || report.layout.time_zone.is_some();
        if let Some(zone) = report.ignored.iter().find(is_zone).filter(|_| !has_zone) {
            report.warnings.push(format!(
                "the column {zone:?} is ignored: if the times are not in UTC, use --time-zone or \
                 --utc-offset"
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
