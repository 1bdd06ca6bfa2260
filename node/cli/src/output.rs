//! Terminal input and output. This is the only module that writes to standard output.
//!
//! Invariant: control characters in the text that commands pass in are escaped here, so commands
//! need not know which text came from the network. A newline starts a line only in
//! [`Console::document`], and in a message on standard error, whose further lines are indented.

use std::io::{self, BufRead, BufReader, IsTerminal, Write};

use comfy_table::{CellAlignment, ContentArrangement, presets};
use holdline_api::{Grid, HealthStatus, Table};
pub(crate) use holdline_telemetry::escape;

/// Standard output and standard error, or buffers in tests.
pub struct Console {
    out: Box<dyn Write + Send>,
    err: Box<dyn Write + Send>,
    is_terminal: bool,
    /// The source of replies to prompts. `None` if the session is not interactive.
    input: Option<Box<dyn BufRead + Send>>,
}

impl std::fmt::Debug for Console {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Console").field("terminal", &self.is_terminal).finish_non_exhaustive()
    }
}

impl Console {
    /// Returns whether the user can be prompted.
    pub(crate) const fn is_interactive(&self) -> bool {
        self.input.is_some()
    }

    /// Returns a console on the process's standard streams.
    #[must_use]
    pub fn standard() -> Self {
        let is_terminal = io::stdout().is_terminal();
        let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
        let input = is_interactive.then(|| Box::new(BufReader::new(io::stdin())) as Box<_>);
        Self {
            out: Box::new(io::BufWriter::with_capacity(64 << 10, io::stdout())),
            err: Box::new(io::stderr()),
            is_terminal,
            input,
        }
    }

    /// Returns a non-interactive console that writes to `out` and `err`, without colours.
    #[must_use]
    pub fn plain(out: Box<dyn Write + Send>, err: Box<dyn Write + Send>) -> Self {
        Self { out, err, is_terminal: false, input: None }
    }

    /// Makes the console treat standard output as a terminal.
    #[cfg(test)]
    pub(crate) fn on_terminal(self) -> Self {
        Self { is_terminal: true, ..self }
    }

    /// Makes the console interactive, reading replies to prompts from `input`.
    #[must_use]
    pub fn with_input(self, input: Box<dyn BufRead + Send>) -> Self {
        Self { input: Some(input), ..self }
    }

    /// Asks a yes/no question. Without a terminal the reply is no.
    ///
    /// # Errors
    /// The prompt cannot be written or the reply cannot be read.
    pub fn confirm(&mut self, question: &str) -> io::Result<bool> {
        let reply = self.prompt(&format!("{question} [y/N]"))?;
        Ok(reply.is_some_and(|reply| ["y", "yes"].contains(&reply.to_lowercase().as_str())))
    }

    /// Asks a question. Returns `None` for an empty reply, and without a terminal.
    pub(crate) fn prompt(&mut self, question: &str) -> io::Result<Option<String>> {
        let Some(input) = &mut self.input else { return Ok(None) };
        write!(self.err, "{} ", indented(question))?;
        self.err.flush()?;
        let mut reply = String::new();
        input.read_line(&mut reply)?;
        Ok(Some(reply.trim().to_owned()).filter(|reply| !reply.is_empty()))
    }

    /// Writes one line to standard output.
    ///
    /// # Errors
    /// The write fails. A closed pipe is not an error.
    pub fn line(&mut self, line: &str) -> io::Result<()> {
        self.record(line).and_then(|_| self.flush()).map(drop)
    }

    /// Writes one line of a stream to standard output without flushing. Returns false if the pipe
    /// is closed.
    ///
    /// # Errors
    /// The write fails for another reason.
    pub fn record(&mut self, line: &str) -> io::Result<bool> {
        open(self.out.write_all(format!("{}\n", escape(line)).as_bytes()))
    }

    /// Writes a file's contents, such as a configuration, and keeps its lines and tabs.
    ///
    /// # Errors
    /// See [`Console::line`].
    pub fn document(&mut self, text: &str) -> io::Result<()> {
        for line in text.trim_end().lines() {
            let parts: Vec<_> = line.split('\t').map(escape).collect();
            pipe(writeln!(self.out, "{}", parts.join("\t")))?;
        }
        pipe(self.out.flush())
    }

    /// Writes a line that contains a health status, in its color if the output is a terminal.
    ///
    /// # Errors
    /// See [`Console::line`].
    pub fn status(&mut self, before: &str, status: HealthStatus, after: &str) -> io::Result<()> {
        let color = match status {
            HealthStatus::Green => 32,
            HealthStatus::Yellow => 33,
            HealthStatus::Red => 31,
        };
        let word = match self.is_terminal {
            true => format!("\x1b[1;{color}m{}\x1b[0m", status.as_str()),
            false => status.as_str().to_owned(),
        };
        let before = escape(before);
        let after = escape(after);
        pipe(writeln!(self.out, "{before}{word}{after}").and_then(|()| self.out.flush()))
    }

    /// Writes data that a file or a pipe must receive unchanged, such as CSV or a backup, without
    /// flushing. A terminal gets it as one escaped line. Returns false if the pipe is closed.
    ///
    /// # Errors
    /// The write fails for another reason.
    pub fn data(&mut self, bytes: &[u8]) -> io::Result<bool> {
        if self.is_terminal {
            return self.record(String::from_utf8_lossy(bytes).trim_end_matches(['\r', '\n']));
        }
        open(self.out.write_all(bytes))
    }

    /// Returns whether standard output is a terminal.
    pub(crate) const fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// Flushes standard output. Returns false if the pipe is closed.
    ///
    /// # Errors
    /// The flush fails for another reason.
    pub fn flush(&mut self) -> io::Result<bool> {
        open(self.out.flush())
    }

    /// Clears the terminal, or writes an empty line if there is no terminal. Returns false if the
    /// pipe is closed.
    pub(crate) fn new_screen(&mut self) -> io::Result<bool> {
        let start: &[u8] = if self.is_terminal { b"\x1b[H\x1b[2J" } else { b"\n" };
        Ok(open(self.out.write_all(start))? && self.flush()?)
    }

    /// Writes a list of views as a table.
    pub(crate) fn table(&mut self, items: &[impl Table]) -> io::Result<()> {
        self.grid(&Grid::new(items))
    }

    pub(crate) fn next_page(&mut self, cursor: Option<&str>) -> io::Result<()> {
        cursor.map_or(Ok(()), |cursor| self.line(&format!("next page: --cursor {cursor}")))
    }

    /// Writes a table.
    ///
    /// # Errors
    /// See [`Console::line`].
    pub fn grid(&mut self, grid: &Grid) -> io::Result<()> {
        let mut table = comfy_table::Table::new();
        table
            .load_style(presets::NOTHING)
            // Never wrap rows: users copy IDs from them, and scripts read them line by line.
            .set_content_arrangement(ContentArrangement::Disabled)
            .set_header(grid.columns.iter().map(|name| name.to_uppercase()));
        for row in &grid.rows {
            table.add_row(row.iter().map(|cell| escape(&cell.to_string()).into_owned()));
        }
        for column in table.column_iter_mut() {
            column.set_padding((0, PADDING));
            if grid.is_numeric(column.index) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table.to_string().lines().try_for_each(|line| self.line(line.trim_end()))
    }

    /// Writes the columns and details of a view, one per line.
    pub(crate) fn details(&mut self, view: &impl Table) -> io::Result<()> {
        self.pairs(&Grid::wide(&[view]))
    }

    /// Writes each cell on a line of its own, after the name of its column.
    pub(crate) fn pairs(&mut self, grid: &Grid) -> io::Result<()> {
        let width = grid.columns.iter().map(String::len).max().unwrap_or_default();
        for (index, row) in grid.rows.iter().enumerate() {
            if index > 0 {
                self.line("")?;
            }
            for (name, cell) in grid.columns.iter().zip(row) {
                self.line(&format!("{:<width$}  {cell}", name.to_lowercase()))?;
            }
        }
        Ok(())
    }

    /// Writes an informational message to standard error.
    pub fn note(&mut self, text: &str) {
        let _unwritable = writeln!(self.err, "{}", indented(text));
    }

    /// Writes an error or warning to standard error. A write failure is ignored, since there is
    /// nowhere to report it.
    pub fn error(&mut self, text: &str) {
        let _unwritable = writeln!(self.err, "holdline: {}", indented(text));
    }
}

/// Escapes a message, and indents its lines after the first so that none can pass for a message of
/// its own.
fn indented(message: &str) -> String {
    message.lines().map(escape).collect::<Vec<_>>().join("\n  ")
}

fn open(written: io::Result<()>) -> io::Result<bool> {
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error),
    }
}

/// Ignores a closed pipe, as in `holdline call list | head`.
fn pipe(written: io::Result<()>) -> io::Result<()> {
    open(written).map(drop)
}

/// Spaces between columns.
const PADDING: u16 = 2;

/// Returns the destination for the output of an operator's own command. It is not escaped, because it
/// is not ours, and goes to standard error, so that it does not mix with JSON.
pub(crate) fn for_child() -> std::process::Stdio {
    std::io::stderr().into()
}
