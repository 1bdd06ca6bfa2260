//! Rate decks for least-cost routing (LCR): a carrier's prices, looked up by the longest prefix of
//! the called E.164 number.
//!
//! This crate is PURE: it uses no clock, randomness or I/O. [`import`] converts a carrier's CSV
//! or XLSX file to an immutable [`RateTable`]. Nodes replicate the encoded table instead of the file, so
//! that different versions of the importer cannot interpret it differently.

#![warn(
    clippy::wildcard_enum_match_arm,
    clippy::float_arithmetic,
    clippy::iter_over_hash_type,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation
)]

mod changes;
mod encoding;
mod export;
mod import;
mod jurisdiction;
mod layer;
mod layout;
mod prefix;
mod scope;
mod special;
mod table;
mod tariff;
mod week;
mod zone;

pub use changes::{PriceChange, RateChanges};
pub use encoding::{CorruptRates, rates_id};
pub use holdline_types::{Currency, InvalidPrice, Price};
pub use import::{
    DateReader, DeckImport, ImportError, ImportReport, Importer, MAX_FILE_BYTES, RowError,
    RowProblem, import,
};
pub use jurisdiction::Jurisdiction;
pub use layout::{Column, DateOrder, DecimalMark, DeckLayout, Headings, LayoutError};
pub use prefix::DialPrefix;

pub use special::{InvalidTerms, Markup, SpecialPrice, Steps};
pub use table::{DeckRate, MAX_RATES, RateTable};
pub use tariff::{RateStatus, Tariff};
pub use week::{InvalidTimes, WeekTimes};
pub use zone::{DeckZone, InvalidZone, ZoneOffset};

use holdline_table::yield_every;

/// Iterates over the rows of a table, and yields the CPU as [`yield_every`] does.
fn yielding<T>(rows: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    rows.into_iter().enumerate().map(|(step, row)| {
        yield_every(8_192, step);
        row
    })
}
