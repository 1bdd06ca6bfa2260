//! `holdline cdr export`: all call detail records as lines on standard output.
//!
//! It asks for lots of bounded size and goes on after the last line that it has written, at the next
//! node if one breaks off: so a node may be killed meanwhile, and every record is still written once.

use std::process::ExitCode;
use std::time::Duration;

use holdline_admin::view::RESTORED_HEADER;
use serde::Deserialize;

use crate::CliError;
use crate::args::{CdrExportArgs, ClusterTarget, ExportFormat};
use crate::client::{AdminClient, ClientError, StreamedAnswer};
use crate::output::Console;
use crate::repeat::pause;

pub(crate) fn run(
    target: &ClusterTarget,
    args: &CdrExportArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    let after = match &args.sink {
        Some(sink) => super::cdr_keeping::cursor(&client, sink)?,
        None => args.after.clone(),
    };
    let resumes = after.is_some();
    let mut export = CdrDownload { args, after, resumes, restored: None, failures: 0 };
    loop {
        let written = export.lot(&client, output)?;
        match written {
            LotOutcome::Some => {}
            LotOutcome::None if args.follow => {
                export.resumes = true;
                pause(FOLLOW);
            }
            LotOutcome::None | LotOutcome::ReaderGone => {
                return Ok(export.restored.map_or(ExitCode::SUCCESS, |_| crate::MISSED.into()));
            }
        }
    }
}

struct CdrDownload<'a> {
    args: &'a CdrExportArgs,
    /// The last record that was written.
    after: Option<String>,
    /// Its reader has had all that there was at some time: a restore since then may have lost what it knows.
    resumes: bool,
    /// The generation of the last restore that it was told of.
    restored: Option<String>,
    /// Lots that broke off before their first record, one after the other.
    failures: u32,
}

/// What came of a lot.
enum LotOutcome {
    Some,
    /// There is nothing more, for now.
    None,
    ReaderGone,
}

impl CdrDownload<'_> {
    fn lot(&mut self, client: &AdminClient, output: &mut Console) -> Result<LotOutcome, CliError> {
        let lot = [
            ("format", Some(self.args.format.word().to_owned())),
            ("after", self.after.clone()),
            ("limit", Some(LOT.to_string())),
        ];
        let query = [lot.as_slice(), &self.args.filter.query()].concat();
        // Another node next time if this one breaks off.
        let mut stream = client.stream("/v1/cdrs/export", &query, self.failures)?;
        self.tell_of_restore(&stream, output);
        let mut records = 0_u64;
        let whole = loop {
            let mut line = Vec::new();
            match stream.read_until(b'\n', &mut line) {
                Ok(0) => break true,
                // Half a line is none: it comes again.
                Ok(_) if line.last() != Some(&b'\n') => break false,
                Ok(_) => {}
                Err(_) => break false,
            }
            if !output.bytes(&line)? {
                return Ok(LotOutcome::ReaderGone);
            }
            if let Some(id) = self.id(&line, &stream)? {
                self.after = Some(id);
                records += 1;
            }
        };
        if !output.flush()? {
            return Ok(LotOutcome::ReaderGone);
        }
        // Only what the reader's pipe or file has: a line that comes twice is known by its id.
        if let (Some(sink), Some(after), true) = (&self.args.sink, &self.after, records > 0) {
            super::cdr_keeping::commit(client, sink, after)?;
        }
        match (records, whole) {
            (0, true) => Ok(LotOutcome::None),
            (0, false) if self.failures >= FAILURES => Err(stream.broke_off().into()),
            (0, false) => {
                self.failures += 1;
                pause(RETRY);
                Ok(LotOutcome::Some)
            }
            (_, whole) => {
                self.failures = u32::from(!whole);
                Ok(LotOutcome::Some)
            }
        }
    }

    /// Whoever goes on into a new generation may have billed some of its first calls already.
    fn tell_of_restore(&mut self, stream: &StreamedAnswer, output: &mut Console) {
        let generation = stream.headers.get(RESTORED_HEADER).and_then(|it| it.to_str().ok());
        if let (Some(generation), Some(after), true) = (generation, &self.after, self.resumes)
            && self.restored.as_deref() != Some(generation)
        {
            output.note(&format!(
                "the cluster was restored since {after}: records that were not in the backup are lost, and calls with \
                 the cause \"restored from a backup\" may have come before. What follows is to be billed"
            ));
            self.restored = Some(generation.to_owned());
        }
    }

    /// The record's id; none for the header.
    fn id(&self, line: &[u8], stream: &StreamedAnswer) -> Result<Option<String>, ClientError> {
        #[derive(Deserialize)]
        struct ExportedRecord {
            id: String,
        }
        let foreign = |detail: &str| stream.foreign(detail);
        let id = match self.args.format {
            ExportFormat::Jsonl => {
                let record = serde_json::from_slice::<ExportedRecord>(line);
                record.map_err(|error| foreign(&error.to_string()))?.id
            }
            ExportFormat::Csv => {
                let text = str::from_utf8(line).map_err(|error| foreign(&error.to_string()))?;
                let (id, _) = text.split_once(',').ok_or_else(|| foreign("no comma in a line"))?;
                id.to_owned()
            }
        };
        Ok((id != "id").then_some(id))
    }
}

/// Records asked for at a time.
const LOT: u64 = 20_000;

/// How often a follower looks for new records.
const FOLLOW: Duration = Duration::from_secs(1);

/// After a lot that broke off at once.
const RETRY: Duration = Duration::from_millis(500);

/// So many of those are borne.
const FAILURES: u32 = 10;
