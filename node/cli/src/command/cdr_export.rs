//! `holdline cdr export`: streams CDRs to standard output, one per line.
//!
//! Records are fetched in batches. Each batch resumes after the last line written, on another node
//! if necessary, so every record is written exactly once even if a node is killed.

use std::collections::BTreeSet;
use std::io::BufRead as _;
use std::process::ExitCode;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{
    Client, ClientError, ExportFormat, ExportQuery, LOST_HEADER, RESTORED_HEADER, ResponseStream,
};
use serde::Deserialize;

use super::options::CdrFilterArgs;
use crate::error::{CDRS_MISSING, CliError};
use crate::human;
use crate::output::Console;
use crate::repeat::pause;
use crate::target::ClusterTarget;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CdrExportArgs {
    /// Export format: one JSON object per line, or CSV with a header line unless the export is
    /// resumed
    #[arg(long, default_value = "jsonl", value_parser = human::one_of::<ExportFormat>(["jsonl", "csv"]))]
    format: ExportFormat,
    /// Resume after the CDR with this ID
    #[arg(long, value_name = "ID")]
    after: Option<String>,
    /// Resume at this sink's cursor, and advance the cursor as CDRs are written
    #[arg(long, value_name = "NAME", conflicts_with = "after")]
    sink: Option<String>,
    /// Keep exporting new CDRs until Ctrl-C
    #[arg(short, long)]
    follow: bool,
    #[command(flatten)]
    filter: CdrFilterArgs,
}

pub(crate) fn run(
    target: &ClusterTarget,
    args: &CdrExportArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = target.client()?;
    let after = match &args.sink {
        Some(sink) => super::cdr_retention::cursor(&client, sink)?,
        None => args.after.clone(),
    };
    let resumes = after.is_some();
    let mut export =
        CdrDownload { args, after, resumes, restored: None, lost: BTreeSet::new(), failures: 0 };
    loop {
        let written = export.batch(&client, output)?;
        match written {
            BatchOutcome::Some => {}
            BatchOutcome::None if args.follow => {
                export.resumes = true;
                pause(POLL_INTERVAL);
            }
            BatchOutcome::None | BatchOutcome::ReaderGone => {
                let is_whole = export.restored.is_none() && export.lost.is_empty();
                return Ok(if is_whole { ExitCode::SUCCESS } else { CDRS_MISSING.into() });
            }
        }
    }
}

struct CdrDownload<'a> {
    args: &'a CdrExportArgs,
    /// ID of the last record written.
    after: Option<String>,
    /// Whether the consumer has been up to date at some point. If so, a later restore may have lost
    /// records that it has already seen.
    resumes: bool,
    /// Generation of the last restore that was reported.
    restored: Option<String>,
    /// The lost ranges that were reported.
    lost: BTreeSet<String>,
    /// Consecutive batches that were interrupted. Reset when a batch delivers records.
    failures: usize,
}

/// The result of fetching one batch.
enum BatchOutcome {
    Some,
    /// No more records are available at the moment.
    None,
    ReaderGone,
}

impl CdrDownload<'_> {
    fn batch(&mut self, client: &Client, output: &mut Console) -> Result<BatchOutcome, CliError> {
        // Each failure moves on to the next node.
        let node = client.clone().rotated(self.failures).with_timeout(BATCH_TIMEOUT);
        let mut stream = node.stream(api::export_cdrs(&self.query()))?;
        self.warn_about_restore(&stream, output);
        self.warn_about_losses(&stream, output);
        let mut records = 0_u64;
        let is_complete = loop {
            let mut line = Vec::new();
            match stream.body.read_until(b'\n', &mut line) {
                Ok(0) => break true,
                // Discard a partial line. The next batch starts with the same record.
                Ok(_) if line.last() != Some(&b'\n') => break false,
                Ok(_) => {}
                Err(_) => break false,
            }
            // Escaping does not change JSON, but it would change CSV.
            let is_open = match line.starts_with(b"{") {
                true => output.record(String::from_utf8_lossy(&line).trim_end())?,
                false => output.data(&line)?,
            };
            if !is_open {
                return Ok(BatchOutcome::ReaderGone);
            }
            if let Some(id) = self.id(&line, &stream)? {
                self.after = Some(id);
                records += 1;
            }
        };
        if !output.flush()? {
            return Ok(BatchOutcome::ReaderGone);
        }
        // Commit only after the flush. A crash in between repeats lines, which the consumer can
        // recognize by their IDs, but never skips any.
        if let (Some(sink), Some(after), true) = (&self.args.sink, &self.after, records > 0) {
            super::cdr_retention::commit(client, sink, after)?;
        }
        match (records, is_complete) {
            (0, true) => Ok(BatchOutcome::None),
            (0, false) if self.failures >= MAX_FAILURES => {
                let tried = vec![format!("{}: the response was interrupted", stream.url)];
                Err(ClientError::Unreachable { tried }.into())
            }
            (0, false) => {
                self.failures += 1;
                pause(RETRY_DELAY);
                Ok(BatchOutcome::Some)
            }
            (_, is_complete) => {
                self.failures = usize::from(!is_complete);
                Ok(BatchOutcome::Some)
            }
        }
    }

    fn query(&self) -> ExportQuery {
        let CdrFilterArgs {
            period,
            tenant,
            caller,
            callee,
            number,
            trunk,
            status,
            address,
            call_id,
        } = self.args.filter.clone();
        let ((from, to), after, limit) = (period.query(), self.after.clone(), Some(BATCH_SIZE));
        let format = self.args.format;
        ExportQuery {
            format,
            after,
            since: None,
            from,
            to,
            tenant,
            caller,
            callee,
            number,
            trunk,
            status,
            address,
            call_id,
            limit,
        }
    }

    /// Warns when the export crosses a restore, because the consumer may already have billed some
    /// of the calls that the restore ended.
    fn warn_about_restore(&mut self, stream: &ResponseStream, output: &mut Console) {
        let generation = stream.headers.get(RESTORED_HEADER).and_then(|it| it.to_str().ok());
        if let (Some(generation), Some(after), true) = (generation, &self.after, self.resumes)
            && self.restored.as_deref() != Some(generation)
        {
            output.note(&format!(
                "the cluster was restored from a backup since your cursor, {after}, was written: \
                 records written between that backup and the restore are lost, and calls that \
                 the restore ended may have been exported before. The following records are \
                 valid for billing"
            ));
            self.restored = Some(generation.to_owned());
        }
    }

    /// Warns once about each lost range that the export skips.
    fn warn_about_losses(&mut self, stream: &ResponseStream, output: &mut Console) {
        let ranges = stream.headers.get(LOST_HEADER).and_then(|it| it.to_str().ok());
        for range in ranges.unwrap_or_default().split(", ") {
            if let Some((from, to)) = range.split_once('-')
                && self.lost.insert(range.to_owned())
            {
                let notice = super::cdr_loss::notice(from, to);
                output.note(&format!("{notice}; the export continues after them"));
            }
        }
    }

    /// Returns the ID of the record on a line, or `None` for the CSV header.
    fn id(&self, line: &[u8], stream: &ResponseStream) -> Result<Option<String>, ClientError> {
        #[derive(Deserialize)]
        struct ExportedRecord {
            id: String,
        }
        let unexpected = |detail: &str| ClientError::Unexpected {
            url: stream.url.clone(),
            detail: detail.to_owned(),
        };
        let id = match self.args.format {
            ExportFormat::Jsonl => {
                let record = serde_json::from_slice::<ExportedRecord>(line);
                record.map_err(|error| unexpected(&error.to_string()))?.id
            }
            ExportFormat::Csv => {
                let text = str::from_utf8(line).map_err(|error| unexpected(&error.to_string()))?;
                let (id, _) =
                    text.split_once(',').ok_or_else(|| unexpected("a CSV line has no comma"))?;
                id.to_owned()
            }
        };
        Ok((id != "id").then_some(id))
    }
}

/// Records per request.
const BATCH_SIZE: u64 = 20_000;

/// Total time allowed for one batch.
const BATCH_TIMEOUT: Duration = Duration::from_secs(120);

/// Polling interval of `--follow`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Delay before retrying a batch that was interrupted before its first record.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The export fails after this many consecutive interrupted batches.
const MAX_FAILURES: usize = 10;
