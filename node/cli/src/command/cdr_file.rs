//! The file of `holdline cdr export --consumer NAME --output FILE`.
//!
//! Invariant: a CDR is synced to the file before the cursor passes it. A run that is killed can
//! therefore leave only lines beyond the cursor, the last of them incomplete. The next run compares
//! these lines with the CDRs that it gets, instead of writing them again.
//!
//! Invariant: one process at a time has the file open, which a lock ensures.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use holdline_api::{CSV_HEADER, CdrId, ExportFormat};
use serde::Deserialize;

pub(super) struct ExportFile {
    file: File,
    /// The length before the last [`Self::sync`].
    previous_length: u64,
    /// The CDRs in the file that are beyond the cursor and have not been compared yet.
    uncommitted: VecDeque<CdrId>,
    unwritten: Vec<u8>,
}

impl ExportFile {
    /// Opens or creates the file, and locks it.
    pub(super) fn lock(path: &Path) -> io::Result<Self> {
        let file =
            OpenOptions::new().read(true).append(true).create(true).mode(0o640).open(path)?;
        if !file.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file; to use a pipe, omit --output"));
        }
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another export is writing to it"),
            TryLockError::Error(error) => error,
        })?;
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(directory.unwrap_or_else(|| Path::new(".")))?.sync_all()?;
        Ok(Self { file, previous_length: 0, uncommitted: VecDeque::new(), unwritten: Vec::new() })
    }

    /// Finds the lines beyond `cursor`, and removes an incomplete last line.
    pub(super) fn resume(&mut self, format: ExportFormat, cursor: CdrId) -> io::Result<()> {
        self.uncommitted.clear();
        self.unwritten.clear();
        let length = self.file.metadata()?.len();
        let beginning = if format == ExportFormat::Csv { CSV_HEADER } else { "{\"id\":\"" };
        let mut head = vec![0; beginning.len().min(usize::try_from(length).unwrap_or(usize::MAX))];
        self.file.read_exact_at(&mut head, 0)?;
        if !beginning.as_bytes().starts_with(&head) {
            return Err(foreign());
        }
        let mut lines = LinesBackward { file: &self.file, unread: length, buffer: Vec::new() };
        let complete = length - lines.previous()?.map_or(0, |rest| rest.len() as u64);
        while let Some(line) = lines.previous()? {
            match id_of(format, &line) {
                Some(id) if id > cursor => self.uncommitted.push_front(id),
                Some(_) => break,
                None if line == CSV_HEADER.trim_end().as_bytes() => break,
                None => return Err(foreign()),
            }
        }
        self.file.set_len(complete)?;
        if complete == 0 && format == ExportFormat::Csv {
            self.file.write_all(CSV_HEADER.as_bytes())?;
        }
        Ok(())
    }

    /// Adds a CDR, unless the file has it. With `has_gaps`, the cluster may lack CDRs of the file.
    pub(super) fn add(&mut self, id: CdrId, line: &[u8], has_gaps: bool) -> io::Result<()> {
        while has_gaps && self.uncommitted.front().is_some_and(|present| *present < id) {
            self.uncommitted.pop_front();
        }
        match self.uncommitted.pop_front() {
            None => self.unwritten.extend_from_slice(line),
            Some(present) if present == id => {}
            Some(_) => return Err(foreign()),
        }
        Ok(())
    }

    /// Checks, after the consumer's last CDR, that the file has no further ones.
    pub(super) fn check_end(&self, has_gaps: bool) -> io::Result<()> {
        if has_gaps || self.uncommitted.is_empty() { Ok(()) } else { Err(foreign()) }
    }

    /// Writes the added CDRs durably.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.previous_length = self.file.metadata()?.len();
        self.file.write_all(&std::mem::take(&mut self.unwritten))?;
        self.file.sync_data()
    }

    /// Removes what the last [`Self::sync`] wrote.
    pub(super) fn roll_back(&self) -> io::Result<()> {
        self.file.set_len(self.previous_length)?;
        self.file.sync_data()
    }
}

/// Returns the ID of the CDR on a line.
pub(super) fn id_of(format: ExportFormat, line: &[u8]) -> Option<CdrId> {
    #[derive(Deserialize)]
    struct ExportedRecord {
        id: String,
    }
    match format {
        ExportFormat::Jsonl => serde_json::from_slice::<ExportedRecord>(line).ok()?.id.parse().ok(),
        ExportFormat::Csv | ExportFormat::Statement => {
            str::from_utf8(line).ok()?.split_once(',')?.0.parse().ok()
        }
    }
}

fn foreign() -> io::Error {
    io::Error::other(
        "it is not an export of this consumer with this format and these columns; use a new file",
    )
}

/// Reads the parts between line feeds, from the last to the first.
struct LinesBackward<'a> {
    file: &'a File,
    /// The number of bytes before `buffer`.
    unread: u64,
    buffer: Vec<u8>,
}

impl LinesBackward<'_> {
    fn previous(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some(at) = self.buffer.iter().rposition(|byte| *byte == b'\n') {
                let line = self.buffer.split_off(at + 1);
                self.buffer.pop();
                return Ok(Some(line));
            }
            if self.unread == 0 {
                return Ok(Some(std::mem::take(&mut self.buffer)).filter(|line| !line.is_empty()));
            }
            if self.buffer.len() > MAX_LINE_BYTES {
                return Err(foreign());
            }
            let mut chunk = vec![0; usize::try_from(self.unread).unwrap_or(CHUNK).min(CHUNK)];
            self.unread -= chunk.len() as u64;
            self.file.read_exact_at(&mut chunk, self.unread)?;
            chunk.append(&mut self.buffer);
            self.buffer = chunk;
        }
    }
}

const CHUNK: usize = 64 << 10;

/// After a power failure, a whole unsynced batch can read as zeros.
const MAX_LINE_BYTES: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn id(index: u64) -> CdrId {
        CdrId { index, position: 0 }
    }

    fn line(format: ExportFormat, index: u64) -> String {
        match format {
            ExportFormat::Jsonl => format!("{{\"id\":\"{index}.0\"}}\n"),
            ExportFormat::Csv | ExportFormat::Statement => format!("{index}.0,call\n"),
        }
    }

    /// Resumes in a file with this text, and returns its text after `cdrs` have been exported.
    fn export(
        format: ExportFormat,
        text: &str,
        cdrs: &[u64],
        has_gaps: bool,
    ) -> io::Result<String> {
        let temporary = tempfile::NamedTempFile::new()?;
        std::fs::write(temporary.path(), text)?;
        let mut file = ExportFile::lock(temporary.path())?;
        file.resume(format, id(cdrs[0] - 1))?;
        for index in cdrs {
            file.add(id(*index), line(format, *index).as_bytes(), has_gaps)?;
        }
        file.check_end(has_gaps)?;
        file.sync()?;
        std::fs::read_to_string(temporary.path())
    }

    #[test]
    fn a_run_that_is_killed_after_any_byte_is_completed_exactly() {
        for (format, header) in [(ExportFormat::Jsonl, ""), (ExportFormat::Csv, CSV_HEADER)] {
            let whole = header.to_owned() + &[1, 2, 3].map(|index| line(format, index)).concat();
            for length in
                (0..=whole.len()).filter(|length| *length < 8 || *length + 8 > header.len())
            {
                assert_eq!(export(format, &whole[..length], &[1, 2, 3], false).unwrap(), whole);
                if length >= header.len() + line(format, 1).len() {
                    assert_eq!(export(format, &whole[..length], &[2, 3], false).unwrap(), whole);
                }
            }
        }
    }

    #[test]
    fn another_consumers_file_is_rejected_unless_the_cluster_has_lost_its_cdrs() {
        let format = ExportFormat::Jsonl;
        let lines = |all: &[u64]| all.iter().map(|index| line(format, *index)).collect::<String>();
        for text in
            [lines(&[1, 2, 3]), lines(&[3]), lines(&[1, 3, 4]), "notes".into(), CSV_HEADER.into()]
        {
            assert!(export(format, &text, &[1, 3], false).is_err(), "{text}");
        }
        assert_eq!(export(format, &lines(&[1, 2]), &[1, 3], true).unwrap(), lines(&[1, 2, 3]));
    }

    #[test]
    fn a_second_export_to_the_same_file_is_rejected() {
        let temporary = tempfile::NamedTempFile::new().unwrap();
        let _first = ExportFile::lock(temporary.path()).unwrap();
        let error = ExportFile::lock(temporary.path()).err().unwrap();
        assert_eq!(error.to_string(), "another export is writing to it");
    }
}
