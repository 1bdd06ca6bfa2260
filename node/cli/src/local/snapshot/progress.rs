//! Progress indicators on standard error.

use std::io::{IsTerminal, Write};

/// A progress bar. It is drawn only on a terminal.
pub(super) struct ProgressBar {
    /// Estimated total in bytes, or 0 if unknown.
    total: u64,
    shown_mebibytes: Option<u64>,
    is_shown: bool,
}

impl ProgressBar {
    pub(super) fn new(total: u64) -> Self {
        Self { total, shown_mebibytes: None, is_shown: std::io::stderr().is_terminal() }
    }

    pub(super) fn show(&mut self, bytes: u64) {
        let mebibytes = bytes >> 20;
        if !self.is_shown || self.shown_mebibytes == Some(mebibytes) {
            return;
        }
        self.shown_mebibytes = Some(mebibytes);
        // There is nowhere to report a failure to write to standard error.
        let _ = write!(std::io::stderr(), "\r{}", line(bytes, self.total));
    }

    pub(super) fn end(&self) {
        if self.shown_mebibytes.is_some() {
            let _ = writeln!(std::io::stderr());
        }
    }
}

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

fn line(bytes: u64, total: u64) -> String {
    let mebibytes = bytes >> 20;
    let Some(percent) = bytes.saturating_mul(100).checked_div(total) else {
        return format!("{mebibytes} MiB");
    };
    // The total is an estimate, so never show 100 %.
    let percent = percent.min(99);
    let full = usize::try_from(percent / 4).unwrap_or(0);
    format!("[{}{}] {percent:>2} %, {mebibytes} MiB", "#".repeat(full), ".".repeat(25 - full))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_never_reaches_100_percent() {
        assert_eq!(line(0, 100), "[.........................]  0 %, 0 MiB");
        assert_eq!(line(5 << 20, 10 << 20), "[############.............] 50 %, 5 MiB");
        assert_eq!(line(30 << 20, 10 << 20), "[########################.] 99 %, 30 MiB");
        assert_eq!(line(3 << 20, 0), "3 MiB");
    }
}
