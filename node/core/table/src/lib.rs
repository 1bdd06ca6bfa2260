//! Reads the tables that people bring: CSV in any encoding and with any separator, and XLSX.
//!
//! This crate is PURE. A [`Sheet`] is text with rows, and a [`Table`] is a sheet whose header has been found.
//!
//! Invariant: time and memory are linear in the size of the file, and a limit is checked before the work
//! that it bounds.

#![warn(clippy::indexing_slicing, clippy::cast_possible_truncation)]

mod archive;
mod error;
mod format;
mod sheet;
mod table;
mod value;
mod workbook;

pub use error::TableError;
pub use sheet::{Sheet, SheetReader, SheetRow};
pub use table::{Records, Schema, Table, key_of};
pub use value::{
    InvalidDecimal, boolean, decimal, is_among, is_scientific, is_total, may_be_grouped,
};
pub use workbook::{Workbook, is_workbook};

/// The maximum number of columns that are not empty.
pub const MAX_COLUMNS: usize = 256;

/// The longest row. The parser needs eight times as much memory for one that has only separators.
const MAX_ROW_BYTES: usize = 1 << 20;

/// The number of rows that an import shows as it has understood them.
pub const PREVIEW_ROWS: usize = 5;

/// Returns the text on one line and truncated to 80 characters, for display.
#[must_use]
pub fn shortened(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let spaced = words.filter(|word| !word.is_empty()).flat_map(|word| [" ", word]).skip(1);
    spaced.flat_map(str::chars).take(80).collect()
}

/// Yields the CPU at every `period`th step of a long loop, which should be about a millisecond of
/// work. Linux lets even a low-priority thread finish its time slice, and a commit can wait for
/// that at each thread that it passes through.
pub fn yield_every(period: usize, step: usize) {
    if step % period == period - 1 {
        std::thread::yield_now();
    }
}

#[cfg(test)]
mod tests;
