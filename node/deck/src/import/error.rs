//! Why a file is no deck.

use std::fmt;

use crate::{Column, Currency, DialPrefix, InvalidPrice, MAX_RATES};

/// A file is refused, as a whole.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// It begins as a workbook, an archive or a PDF does.
    #[error("the file is {0}, not text: unpack it, or save it as CSV")]
    NotText(&'static str),
    /// No heading says so.
    #[error(
        "no column is known to hold the {column}; there are {headings:?}: name it, as in --column {column}=HEADING"
    )]
    NoColumn {
        /// What is looked for.
        column: Column,
        /// Of the line that is most like a header.
        headings: Vec<String>,
    },
    /// The layout names a column that the file has not.
    #[error(
        "the {column} is to stand under {heading:?}, but there are {headings:?}: name it anew, as in --column {column}=HEADING"
    )]
    UnknownHeading {
        /// What is looked for.
        column: Column,
        /// Where.
        heading: String,
        /// What there is.
        headings: Vec<String>,
    },
    /// The header names another currency than the layout.
    #[error(
        "the file's prices are in {found}, the deck's in {expected}: if it is the right file, say --currency {found}"
    )]
    OtherCurrency {
        /// The file's.
        found: Currency,
        /// The layout's.
        expected: Currency,
    },
    /// No call would be routed.
    #[error("the file has no row with a prefix and a price")]
    Empty,
    /// See [`MAX_RATES`].
    #[error("the file has more than {MAX_RATES} rates by line {0}, with its ranges written out")]
    TooManyRates(u32),
    /// Rows are damaged.
    #[error("{}", listed(.faults, *.count))]
    Rows {
        /// The first thousand, by line.
        faults: Vec<RowFault>,
        /// How many there are.
        count: usize,
    },
}

/// A damaged row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowFault {
    /// Where it begins, from 1.
    pub line: u32,
    /// What stands there.
    pub value: String,
    /// What is wrong with that.
    pub problem: RowProblem,
}

/// What is wrong with a row.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RowProblem {
    #[error("a prefix in scientific notation has lost its digits: format the column as text")]
    Scientific,
    #[error("not a prefix of up to 15 digits, nor a list or range of them")]
    Prefix,
    #[error("one prefix or several? Write one as digits alone, several with \", \" between them")]
    AmbiguousPrefix,
    #[error("no country code stands before it: mend that, or say --country-code")]
    NoCountry,
    #[error("not a range: its ends must be equally long and ascend, with at most 100000 codes")]
    Range,
    #[error(transparent)]
    Price(#[from] InvalidPrice),
    #[error("no price, and not marked as blocked")]
    NoPrice,
    #[error("thousands or decimals? The other prices have another decimal mark")]
    AmbiguousPrice,
    #[error("another currency than the deck's {0}")]
    Currency(Currency),
    #[error("not seconds like 6 or 30/6; a spreadsheet may have made a date of them")]
    Increment,
    #[error("not a date like 2026-11-01, or day and month are the other way round (--dates)")]
    Date,
    #[error("it ends before it begins")]
    EndsEarly,
    #[error("more cells than the header has: a value with the delimiter in it needs quotes")]
    TooManyCells,
    #[error("the file ends within this row: it may be cut off")]
    CutOff,
    #[error("a quote is not closed, and swallows the rows below")]
    OpenQuote,
    #[error("{} twice from the same day at different prices (first on line {first})", named(*.prefix))]
    Duplicate { prefix: DialPrefix, first: u32 },
    #[error("a prefix may have {} dates", super::builder::MAX_DATES)]
    TooManyDates,
    #[error("a destination without a prefix: write its prefix, or * for all other numbers")]
    NoPrefix,
}

impl RowFault {
    pub(super) fn new(line: u32, value: &str, problem: RowProblem) -> Self {
        Self { line, value: super::shortened(value), problem }
    }
}

impl fmt::Display for RowFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {:?}: {}", self.line, self.value, self.problem)
    }
}

fn named(prefix: DialPrefix) -> String {
    if prefix.len() == 0 { "the empty prefix".to_owned() } else { prefix.to_string() }
}

fn listed(faults: &[RowFault], count: usize) -> String {
    let head = format!("{} damaged", super::counted(count, "row is", "rows are"));
    let more = (count > faults.len()).then(|| format!("and {} more", count - faults.len()));
    let lines = [head].into_iter().chain(faults.iter().map(RowFault::to_string)).chain(more);
    lines.collect::<Vec<_>>().join("\n")
}
