//! Rate decks: what a carrier charges, by the longest prefix of the called number (E.164).
//!
//! PURE: no clock, no randomness, no IO. [`import`] reads a carrier's CSV into a [`RateTable`], which never changes.
//! Nodes replicate the table's bytes, not the CSV: what one program has guessed, no other guesses again.

#![warn(
    clippy::wildcard_enum_match_arm,
    clippy::float_arithmetic,
    clippy::iter_over_hash_type,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation
)]

mod encoding;
mod import;
mod jurisdiction;
mod layout;
mod prefix;
mod price;
mod table;
mod tariff;

pub use encoding::{DamagedRates, rates_id};
pub use import::{
    DeckImport, ImportError, ImportReport, MAX_FILE_BYTES, RowFault, RowProblem, import,
};
pub use jurisdiction::Jurisdiction;
pub use layout::{Column, Currency, DateOrder, DeckLayout, Headings, LayoutError, ZoneOffset};
pub use prefix::DialPrefix;
pub use price::{InvalidPrice, Price};
pub use table::{DeckRate, MAX_RATES, RateChanges, RateTable};
pub use tariff::{RateStatus, Tariff};
