//! The event trace. It is always hashed, and printed on request.
//!
//! Two runs of the same seed must have the same trace. If they do not, compare the printed traces
//! to find where they diverge.

use std::fmt::{self, Write as _};
use std::io::Write as _;

use holdline_model::hash::{fnv1a, fnv1a_extend};

/// The trace of a run.
#[derive(Debug, Default)]
pub struct Trace {
    hash: u64,
    lines: u64,
    prints: bool,
    line: String,
}

impl Trace {
    /// Creates an empty trace. If `prints` is set, its lines go to standard output.
    #[must_use]
    pub fn new(prints: bool) -> Self {
        Self { hash: fnv1a(&[]), prints, ..Self::default() }
    }

    /// Records an event at a simulation time in microseconds.
    pub fn note(&mut self, at_us: u64, what: fmt::Arguments<'_>) {
        self.line.clear();
        // Writing to a string cannot fail.
        let _infallible = writeln!(self.line, "{:>6}.{:03} {what}", at_us / 1000, at_us % 1000);
        self.hash = fnv1a_extend(self.hash, self.line.as_bytes());
        self.lines += 1;
        if self.prints {
            // A closed pipe does not end the run.
            let _gone = std::io::stdout().write_all(self.line.as_bytes());
        }
    }

    /// Returns the hash of all lines so far.
    #[must_use]
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the number of lines.
    #[must_use]
    pub const fn lines(&self) -> u64 {
        self.lines
    }
}
