//! Reports of a run in text, JSON, HTML and Markdown.

mod html;
mod losses;
mod summary;
mod svg;

pub use html::html;
pub use losses::losses;
pub use summary::{json, text};

/// Converts a history timestamp to milliseconds.
const fn ms(nanos: u64) -> u64 {
    nanos / 1_000_000
}
