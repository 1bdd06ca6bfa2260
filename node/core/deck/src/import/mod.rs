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
mod units;
mod unread;
mod variants;
mod vocabulary;
mod workbook;

use std::sync::atomic::{AtomicBool, Ordering};

use holdline_table::{PREVIEW_ROWS, Sheet, SheetReader, TableError, is_workbook, shortened};
use holdline_types::{Millis, RatesId};

pub use dates::DateReader;
pub use error::{ImportError, RowError, RowProblem};

use crate::layer::MAX_LAYER_ROWS;
use crate::table::Layer;
use crate::{Column, DeckLayout, DialPrefix, MAX_RATES, RateStatus, RateTable, Steps, Tariff};
use builder::TableBuilder;
use conventions::Conventions;
use header::SheetHeader;
use row::RowParser;
use unread::Unread;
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
    /// The headings of the columns that were not read.
    pub ignored: Vec<String>,
    /// Other assumptions, one sentence each.
    pub guesses: Vec<String>,
    /// Findings that are valid but may be mistakes.
    pub warnings: Vec<String>,
    /// What had to be guessed about prices or permission, each with the option that settles it.
    pub doubts: Vec<String>,
    /// The first rows as they were understood.
    pub preview: Vec<String>,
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
    /// The ID of `before`. If it is given, a small change to a large deck is encoded as a layer on it.
    pub stored_as: Option<RatesId>,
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

impl DeckImport {
    /// Returns the import, unless its prices depend on a guess.
    ///
    /// # Errors
    /// The report has doubts.
    pub fn settled(self) -> Result<Self, ImportError> {
        match self.report.doubts.is_empty() {
            true => Ok(self),
            false => Err(ImportError::Doubts(self.report.doubts)),
        }
    }
}

impl Importer<'_> {
    /// Imports a file. Its rates may be used only if it is [`DeckImport::settled`].
    ///
    /// # Errors
    /// The file cannot be read as a rate deck, or has invalid rows. All invalid rows are reported
    /// together.
    pub fn import(&self, file: &[u8]) -> Result<DeckImport, ImportError> {
        if !is_workbook(file) {
            return self.import_sheet(&Sheet::of_text(file)?);
        }
        let Worksheet { sheet, others, rows } =
            workbook::read(file, &self.layout, &|| self.proceed().is_err())?;
        let name = sheet.name.clone().unwrap_or_default();
        let mut imported = self.import_sheet(&sheet).map_err(|mut error| {
            if let ImportError::Rows { errors, .. } = &mut error {
                for error in errors {
                    error.line = rows.get(error.line as usize - 1).copied().unwrap_or(error.line);
                }
            }
            match matches!(error, ImportError::Table(_)) {
                true => error,
                false => ImportError::Sheet { sheet: name.clone(), error: Box::new(error) },
            }
        })?;
        let ImportReport { doubts, warnings, .. } = &mut imported.report;
        if !others.is_empty() {
            let findings =
                if others.iter().any(|name| workbook::is_main(name)) { doubts } else { warnings };
            findings.push(format!("besides the sheet {name:?}, {others:?} also seem to have rates: choose one with --sheet"));
        }
        Ok(imported)
    }

    fn import_sheet(&self, sheet: &Sheet<'_>) -> Result<DeckImport, ImportError> {
        let header = SheetHeader::find(sheet, &self.layout)?;
        let lines = sheet.count_lines(MAX_RATES)?;
        let mut report =
            ImportReport::new(self.layout.clone(), &sheet.describe(header.delimiter), &header);
        let conventions = Conventions::of(sheet, &header, self.now, &mut report)?;
        let builder = self.read_rows(&sheet.text, lines, &header, &conventions, &mut report)?;
        self.complete(builder, conventions.stated_date(), report)
    }

    /// Adds what stays of the previous deck, and compares the two.
    fn complete(
        &self,
        mut builder: TableBuilder,
        stated: Option<Millis>,
        mut report: ImportReport,
    ) -> Result<DeckImport, ImportError> {
        builder.describe(self.now, &mut report);
        self.proceed()?;
        let layer = self.layer(&builder.table);
        let part = self
            .before
            .zip(layer.as_ref())
            .map(|(old, _)| old.only(&builder.table.listed().collect::<Vec<_>>()));
        if let Some(before) = part.as_ref().or(self.before) {
            builder.carry_over(before, self.now, stated, self.is_merge, &mut report)?;
        }
        self.proceed()?;
        outliers::within(&builder.table, &mut report);
        let table = builder.table.linked();
        let whole = self
            .before
            .zip(layer)
            .map(|(old, layer)| RateTable { layer: Some(layer), ..old.overlaid(&table) });
        let is_comparable =
            |old: &&RateTable| old.currency.is_none_or(|currency| Some(currency) == table.currency);
        if let Some(before) = self.before.filter(is_comparable) {
            let parts = [part.as_ref().unwrap_or(before), &table];
            outliers::between(
                [before, whole.as_ref().unwrap_or(&table)],
                parts,
                self.now,
                &mut report,
            );
        }
        self.proceed()?;
        Ok(DeckImport { table: whole.unwrap_or_else(|| table.compacted()), report })
    }

    /// Returns the layer that a file makes on the previous deck, if it is a small change to a large one.
    fn layer(&self, file: &RateTable) -> Option<Layer> {
        let sizes = MAX_LAYER_ROWS..=MAX_RATES - MAX_LAYER_ROWS;
        let fits = |old: &&RateTable| sizes.contains(&old.rows.len()) && old.scopes == file.scopes;
        let old = self
            .before
            .filter(|_| self.is_merge && file.rows.len() <= MAX_LAYER_ROWS)
            .filter(fits)?;
        let root = self.stored_as?;
        let mut layer = old.layer.clone().unwrap_or(Layer { root, prefixes: Vec::new() });
        layer.prefixes.extend(file.listed());
        layer.prefixes.sort_unstable();
        layer.prefixes.dedup();
        (layer.prefixes.len() <= MAX_LAYER_ROWS).then_some(layer)
    }

    fn proceed(&self) -> Result<(), TableError> {
        let is_canceled = self.canceled.is_some_and(|flag| flag.load(Ordering::Relaxed));
        if is_canceled { Err(TableError::Canceled) } else { Ok(()) }
    }

    /// Reports how calls are billed if the file has no increments.
    fn describe_steps(&self, stated: Option<Steps>, report: &mut ImportReport) {
        let steps = stated.unwrap_or(Steps::DEFAULT);
        let mut old = self
            .before
            .iter()
            .flat_map(|old| &old.tariffs)
            .filter(|old| old.status == RateStatus::Priced);
        let other = old.find(|old| Steps(old.minimum_s, old.increment_s) != steps);
        match other.filter(|_| stated.is_none()) {
            _ if self.is_merge && stated.is_none() => {
                report.guesses.push("there is no increment column: each prefix keeps its increments".to_owned());
            }
            Some(old) => report.doubts.push(format!(
                "there is no increment column, but the deck has had {}/{}: add the column, or use --increment",
                old.minimum_s, old.increment_s
            )),
            None => report.guesses.push(format!("there is no increment column: calls are billed {steps}")),
        }
    }

    fn read_rows(
        &self,
        text: &str,
        lines: usize,
        header: &SheetHeader,
        conventions: &Conventions,
        report: &mut ImportReport,
    ) -> Result<TableBuilder, ImportError> {
        let has_steps = header.has(Column::Minimum) || header.has(Column::Increment);
        let omitted = Omitted {
            steps: !has_steps && conventions.steps.is_none(),
            connect_fee: !header.has(Column::ConnectFee),
        };
        if !has_steps {
            self.describe_steps(conventions.steps, report);
        }
        let (scales, bare) = units::scales(header, report);
        let mut unread = Unread::of(header, &self.layout, &bare);
        let scopes = self.before.map(|old| old.scopes.clone()).unwrap_or_default();
        let mut parser = RowParser::new(header, conventions, scopes, scales, report);
        let mut builder = TableBuilder::default();
        builder.spread = Spread::of(&header.variants);
        builder.table.currency = conventions.currency;
        builder.table.has_jurisdictions =
            header.has(Column::Interstate) || header.has(Column::Intrastate);
        // Reserve up front: growing by doubling could need twice the memory.
        builder.table.rows.reserve(lines);
        let mut reader = SheetReader::new(text, header.delimiter);
        let mut skipped = 0;
        let mut first = Vec::new();
        while let Some(row) = reader.next_after(header.line)? {
            self.proceed()?;
            match parser.read(row) {
                Ok(Some(prefixes)) => {
                    report.rows += 1;
                    unread.check(header, row, report);
                    let shown = prefixes.first().filter(|_| report.rows <= PREVIEW_ROWS);
                    first.extend(shown.map(|prefix| (row.line, *prefix, prefixes.len())));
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
        if let Some(line) = parser.first_without_steps.filter(|_| has_steps) {
            report.doubts.push(format!(
                "line {line}: the row has no increment: add one, or use --increment"
            ));
        }
        unread.finish(header, report);
        builder.table.scopes = parser.scopes.finish(report);
        builder.check(report)?;
        report.preview = builder.preview(&first);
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
        if !unused.is_empty() {
            report.guesses.push(format!("ignored columns: {}", report.ignored.join(", ")));
        }
        let is_zone = |index: &usize| {
            header.name(*index).to_lowercase().replace([' ', '_'], "") == "timezone"
        };
        let has_zone = report.layout.utc_offset.is_some() || report.layout.time_zone.is_some();
        unused.retain(|index| !header.dismissed.contains(index) && !header.empty.contains(index));
        if let Some(zone) =
            unused.into_iter().find(is_zone).filter(|_| !has_zone && header.has(Column::Effective))
        {
            report.doubts.push(format!(
                "line {}, column {:?}: the time zone of the dates is not read: give it with --time-zone or --utc-offset",
                header.line,
                header.name(zone)
            ));
        }
        report
    }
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
