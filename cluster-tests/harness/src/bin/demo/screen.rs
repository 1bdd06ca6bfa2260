//! Progress output: one updating line on a terminal, plain lines otherwise.

use std::io::{self, IsTerminal, Write};

#[derive(Debug)]
pub(crate) struct Screen {
    terminal: bool,
}

impl Screen {
    pub(crate) fn new() -> Self {
        Self { terminal: io::stdout().is_terminal() }
    }

    /// Prints a permanent line.
    pub(crate) fn line(&self, text: &str) {
        self.write(&format!("{}{text}\n", self.erase()));
    }

    /// Prints the current step. On a terminal, the next output overwrites it.
    pub(crate) fn step(&self, text: &str) {
        if self.terminal {
            self.write(&format!("{}{text} …", self.erase()));
        } else {
            self.write(&format!("{text}\n"));
        }
    }

    /// Erases the current step.
    pub(crate) fn clear(&self) {
        self.write(self.erase());
    }

    const fn erase(&self) -> &'static str {
        if self.terminal { "\r\x1b[K" } else { "" }
    }

    fn write(&self, text: &str) {
        let mut out = io::stdout().lock();
        // Keep running if the reader (for example `head`) has closed the pipe.
        let _gone = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    }
}
