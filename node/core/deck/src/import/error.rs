//! Errors of a rate deck import. Operators read these messages.

use std::fmt;

use holdline_table::TableError;

use crate::{Column, Currency, DialPrefix, InvalidPrice, MAX_RATES};

/// Why a file was rejected. Nothing is imported from a rejected file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// The file is no table, or exceeds a limit.
    #[error(transparent)]
    Table(#[from] TableError),
    /// Something that decides a price, or whether a call is allowed, would have to be guessed.
    #[error("{}", .0.join("\n"))]
    Doubts(Vec<String>),
    /// The layout names a sheet that the workbook does not have.
    #[error("the workbook has no sheet {sheet:?}, only {sheets:?}: choose one with --sheet")]
    UnknownSheet {
        /// The sheet in the layout.
        sheet: String,
        /// The sheets in the workbook.
        sheets: Vec<String>,
    },
    /// The sheet of a workbook was rejected.
    #[error("sheet {sheet:?}: {}", in_rows(.error))]
    Sheet {
        /// The name of the sheet.
        sheet: String,
        /// Why. Its lines are the rows of the sheet.
        error: Box<Self>,
    },
    /// No heading matches a required column.
    #[error(
        "cannot find the {column} column among the headings {headings:?}: specify it with --column {column}=HEADING"
    )]
    NoColumn {
        /// The required column.
        column: Column,
        /// The headings of the line that most resembles a header.
        headings: Vec<String>,
    },
    /// The layout names a heading that the file does not have.
    #[error(
        "the {column} column is configured as {heading:?}, but the file has the headings \
         {headings:?}: correct it with --column {column}=HEADING"
    )]
    UnknownHeading {
        /// The column that the layout maps.
        column: Column,
        /// The heading in the layout.
        heading: String,
        /// The headings in the file.
        headings: Vec<String>,
    },
    /// The currency in the header differs from the one in the layout.
    #[error(
        "the prices in the file are in {found}, but the deck uses {expected}: if this is the \
         right file, use --currency {found}"
    )]
    OtherCurrency {
        /// The currency in the file.
        found: Currency,
        /// The currency in the layout.
        expected: Currency,
    },
    /// Rates of the previous deck would stay beside rates in another currency.
    #[error(
        "the deck has prices in {old}, and some of them would stay beside the file's prices in \
         {new}: import the file under a new deck name, or without --merge once it takes effect"
    )]
    MixedCurrencies {
        /// The currency of the previous deck.
        old: Currency,
        /// The currency of the file.
        new: Currency,
    },
    /// The file and the rates that stay are too many.
    #[error(
        "together with the rates that stay, the deck would have more than {MAX_RATES} rates, or too \
         many effective dates for one prefix: import a complete deck that is effective now"
    )]
    TooManyKept,
    /// The file contains no rates.
    #[error("the file contains no row with a prefix and a price: check that it is a rate deck")]
    Empty,
    /// The file exceeds [`MAX_RATES`] at this line.
    #[error(
        "line {0}: the file has more than {MAX_RATES} rates after expanding its ranges: use \
     shorter prefixes or split the deck"
    )]
    TooManyRates(u32),
    /// One or more rows are invalid.
    #[error("{}", listed(.errors, *.count, "line"))]
    Rows {
        /// Up to 1,000 of them, ordered by line.
        errors: Vec<RowError>,
        /// The total number of invalid rows.
        count: usize,
    },
}

/// An invalid row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowError {
    /// The line on which the row starts, counted from 1.
    pub line: u32,
    /// The heading of the offending cell, unless the row as a whole is invalid.
    pub column: Option<String>,
    /// The offending text, shortened for display.
    pub value: String,
    /// Why it is invalid.
    pub problem: RowProblem,
}

/// Why a row is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RowProblem {
    #[error(
        "the prefix is in scientific notation and has lost digits: format the column as text and export the file again"
    )]
    Scientific,
    #[error("not a valid prefix: expected up to 15 digits, or a list or range of such prefixes")]
    Prefix,
    #[error(
        "this could be one prefix or several: write a single prefix as digits only, and separate several with \", \""
    )]
    AmbiguousPrefix,
    #[error("the prefix has no country code: add it, or use --country-code")]
    NoCountry,
    #[error(
        "not a valid range: both ends must have the same length, be in ascending order, and span \
     at most 100000 prefixes"
    )]
    Range,
    #[error(transparent)]
    Price(#[from] InvalidPrice),
    #[error("the row has no price: add one, or mark the row as blocked")]
    NoPrice,
    #[error(
        "the separator could mean thousands or decimals: say which separates decimals, with --decimal point or --decimal comma"
    )]
    AmbiguousPrice,
    #[error("neither yes nor no: write one of them, or dismiss the column with --ignore")]
    Flag,
    #[error("the currency differs from the deck's currency {0}: convert the price")]
    Currency(Currency),
    #[error(
        "not a billing increment such as 6 or 30/6: check whether a spreadsheet converted it to a date"
    )]
    Increment,
    #[error(
        "not a valid date: write it as 2026-11-01, or use --dates if day and month are swapped"
    )]
    Date,
    #[error("the end date is not after the effective date: correct one of them")]
    EndsBeforeStart,
    #[error(
        "the row has more cells than the header: put quotes around values that contain the delimiter"
    )]
    TooManyCells,
    #[error("the file ends in the middle of this row: check whether it was truncated")]
    Truncated,
    #[error(
        "a quote is not closed, so the following rows became part of this cell: close or remove it"
    )]
    OpenQuote,
    #[error("{} has two different rates with the same effective date (the first is on line {first}): remove one", named(*.prefix))]
    Duplicate { prefix: DialPrefix, first: u32 },
    #[error(
        "the prefix has more than {} effective dates: remove outdated rows",
        super::builder::MAX_DATES
    )]
    TooManyDates,
    #[error("the destination has no prefix: add one, or write * for the default rate")]
    NoPrefix,
    #[error(
        "not a known origin such as EEA, non-EEA or a list of prefixes: define it with --origin \
         NAME=PREFIXES, or ignore the column with --column origin="
    )]
    Origin,
    #[error(
        "not a time band: write peak, off-peak, weekend, or days and hours such as mon-fri 08:00-18:00"
    )]
    TimeBand,
    #[error("not a time zone, or not that of the first row: give the deck's with --time-zone")]
    TimeZone,
    #[error(
        "together with its previous version, the deck has more than {} origins: import it under a new name, or split it",
        super::scopes::MAX_ORIGINS
    )]
    TooManyOrigins,
    #[error(
        "together with its previous version, the deck has more than {} time bands: import it under a new name, or split it",
        super::scopes::MAX_BANDS
    )]
    TooManyBands,
    #[error(
        "the prefix has more than {} rates: remove outdated rows, or join origins with the same price",
        super::builder::MAX_PER_PREFIX
    )]
    TooManyVariants,
}

impl RowError {
    pub(super) fn new(line: u32, value: &str, problem: RowProblem) -> Self {
        Self { line, column: None, value: super::shortened(value), problem }
    }

    /// Names the column, unless its heading is empty.
    pub(super) fn in_column(self, heading: &str) -> Self {
        Self { column: Some(heading.to_owned()).filter(|heading| !heading.is_empty()), ..self }
    }
}

impl fmt::Display for RowError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let column =
            self.column.as_ref().map(|name| format!(", column {name:?}")).unwrap_or_default();
        write!(f, "line {}{column}: {:?}: {}", self.line, self.value, self.problem)
    }
}

fn named(prefix: DialPrefix) -> String {
    if prefix.len() == 0 { "the empty prefix".to_owned() } else { prefix.to_string() }
}

fn in_rows(error: &ImportError) -> String {
    if let ImportError::Rows { errors, count } = error {
        return listed(errors, *count, "row");
    }
    error.to_string()
}

/// `noun` is the word for a line.
fn listed(errors: &[RowError], count: usize, noun: &str) -> String {
    let head = format!("{} invalid", super::counted(count, "row is", "rows are"));
    let more = (count > errors.len()).then(|| format!("and {} more", count - errors.len()));
    let rows = errors.iter().map(|error| error.to_string().replacen("line", noun, 1));
    let lines = [head].into_iter().chain(rows).chain(more);
    lines.collect::<Vec<_>>().join("\n")
}
