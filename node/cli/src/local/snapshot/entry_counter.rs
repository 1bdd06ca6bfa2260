//! Shows each log entry before it is applied, so that one which stops the process is known.

use std::io::{IsTerminal, Write};

/// The index of the log entry that is being applied. It is drawn only on a terminal.
pub(super) struct EntryCounter {
    is_shown: bool,
}

impl EntryCounter {
    pub(super) fn new() -> Self {
        Self { is_shown: std::io::stderr().is_terminal() }
    }

    pub(super) fn show(&self, index: u64) {
        if self.is_shown {
            // There is nowhere to report a failure to write to standard error.
            let _ = write!(std::io::stderr(), "\rapplying log entry {index} ");
        }
    }

    pub(super) fn end(&self) {
        if self.is_shown {
            let _ = writeln!(std::io::stderr());
        }
    }
}
