//! `holdline cdr export`: writes CDRs to standard output or to a consumer's file, one per line.
//!
//! Records are fetched in batches. Each batch resumes after the last line written, on another node
//! if necessary, so every record is written exactly once even if a node is killed. With `--follow`, a
//! batch is repeated until the cluster is available again.
//!
//! Invariant: a consumer's cursor moves only past CDRs that are synced to its file. Nothing shows
//! that the reader of a pipe has processed a line, so an export to standard output never moves it.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{
    CSV_HEADER, CdrConsumerView, CdrId, Client, ClientError, CommitQuery, ExportFormat,
    ExportQuery, LOST_HEADER, RESTORED_HEADER, ResponseStream,
};

use super::cdr_file::{ExportFile, id_of};
use super::options::CdrFilterArgs;
use crate::error::{CDRS_MISSING, CliError};
use crate::human;
use crate::output::Console;
use crate::progress::Progress;
use crate::repeat::{pause, retrying};
use crate::target::{ClusterTarget, OutputFormat};

#[derive(Clone, Debug, clap::Args)]
// Replaces the global option, whose long name is needed for the file.
#[command(arg = clap::Arg::new("output").short('o').hide(true).value_parser(clap::value_parser!(OutputFormat)))]
pub(crate) struct CdrExportArgs {
    /// Export format: one JSON object per line, CSV with a header line unless the export is
    /// resumed, or a customer's statement in CSV
    #[arg(long, default_value = "jsonl", value_parser = human::one_of::<ExportFormat>(["jsonl", "csv", "statement"]))]
    format: ExportFormat,
    /// Resume after the CDR with this ID
    #[arg(long, value_name = "ID")]
    after: Option<CdrId>,
    /// Export the CDRs after this consumer's cursor that pass its filter. The cursor moves only
    /// with --output
    #[arg(long, value_name = "NAME", conflicts_with_all = OTHER_SELECTIONS)]
    consumer: Option<String>,
    /// Append the consumer's CDRs to this file, each exactly once, and commit its cursor
    #[arg(long = "output", value_name = "FILE", requires = "consumer")]
    file: Option<PathBuf>,
    /// Keep exporting new CDRs until Ctrl-C, and wait while the cluster is unavailable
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
    if args.format == ExportFormat::Statement && args.consumer.is_some() {
        return Err(CliError::failed(
            "a consumer must not skip CDRs, so it cannot export a statement".to_owned(),
        ));
    }
    let mut client = target.client()?;
    let mut export = CdrDownload {
        args,
        after: args.after,
        resumes: args.after.is_some(),
        restored: None,
        lost: BTreeSet::new(),
        failures: 0,
        has_header: false,
        consumer: None,
        progress: Progress::new(),
        written: 0,
    };
    if let Some(name) = &args.consumer {
        // A stale node could make the cursor pass CDRs that it does not have yet.
        client = client.with_stale_reads(false);
        export.start_consumer(&client, name, output)?;
    }
    let start = export.after;
    loop {
        let batch = |output: &mut Console| {
            export.batch(&client, output).inspect_err(|_| export.failures += 1)
        };
        match retrying(args.follow, output, batch)? {
            BatchOutcome::Some => {}
            BatchOutcome::None if args.follow => {
                export.resumes |= args.consumer.is_none();
                pause(POLL_INTERVAL);
            }
            BatchOutcome::None => break,
            BatchOutcome::ReaderGone => return Ok(export.exit_code()),
        }
    }
    if let Some(name) = &args.consumer
        && args.file.is_none()
        && let Some((from, to)) = start.zip(export.after)
        && from != to
    {
        output.note(&format!(
            "the cursor has not moved; when these CDRs are stored, run: holdline cdr consumer \
             commit {name} {to} --after {from}"
        ));
    }
    Ok(export.exit_code())
}

/// A consumer whose CDRs go to a file.
struct FileConsumer<'a> {
    name: &'a str,
    path: &'a Path,
    file: ExportFile,
    /// The cursor, as this run last read or committed it.
    committed: CdrId,
    run: Option<u64>,
}

impl FileConsumer<'_> {
    /// Returns whether a restore has moved the cursor back since this run read or committed it.
    fn is_rewound(&self, view: &CdrConsumerView) -> bool {
        view.restored && view.cursor < self.committed
    }

    /// Syncs the batch, and commits the cursor.
    fn commit(
        &mut self,
        client: &Client,
        to: CdrId,
        is_following: bool,
        output: &mut Console,
    ) -> Result<(), CliError> {
        self.file.sync().map_err(unwritable(self.path))?;
        let query =
            CommitQuery { from: self.committed.to_string(), to: to.to_string(), run: self.run };
        // If the outcome is unknown, only the same commit is safe: a later one could conflict with it.
        let commit =
            |_: &mut Console| Ok(client.send(api::commit_cdr_consumer(self.name, &query))?);
        match retrying(is_following, output, commit) {
            Ok(_) => self.committed = to,
            Err(CliError::Client(ClientError::Rejected(problem)))
                if problem.kind.ends_with(":cdr-conflict") =>
            {
                // The file may have the only copy of the batch. The next one goes back to the cursor.
                let view = client.fetch(api::get_cdr_consumer(self.name));
                if view.is_ok_and(|view| self.is_rewound(&view)) {
                    return Ok(());
                }
                // Another run has committed these CDRs, and so has them in its own file.
                self.file.roll_back().map_err(unwritable(self.path))?;
                return Err(ClientError::Rejected(problem).into());
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

fn unwritable(path: &Path) -> impl Fn(io::Error) -> CliError {
    move |error| CliError::failed(format!("cannot export to {}: {error}", path.display()))
}

struct CdrDownload<'a> {
    args: &'a CdrExportArgs,
    /// ID of the last record written.
    after: Option<CdrId>,
    /// Whether the consumer has been up to date at some point. If so, a later restore may have lost
    /// records that it has already seen.
    resumes: bool,
    /// Generation of the last restore that was reported.
    restored: Option<String>,
    /// The lost ranges that were reported.
    lost: BTreeSet<String>,
    /// Consecutive batches that failed or were interrupted. Reset when a batch delivers records.
    failures: usize,
    /// Whether the CSV header was written. Each batch before the first record starts with it.
    has_header: bool,
    consumer: Option<FileConsumer<'a>>,
    progress: Progress,
    /// The number of records so far.
    written: u64,
}

/// The result of fetching one batch.
enum BatchOutcome {
    Some,
    /// No more records are available at the moment.
    None,
    ReaderGone,
}

impl<'a> CdrDownload<'a> {
    fn start_consumer(
        &mut self,
        client: &Client,
        name: &'a str,
        output: &mut Console,
    ) -> Result<(), CliError> {
        let args = self.args;
        // The first read keeps a misspelled name from creating a file.
        let read = |_: &mut Console| Ok(client.fetch(api::get_cdr_consumer(name))?);
        let mut view = retrying(args.follow, output, read)?;
        if let Some(path) = &args.file {
            let mut file = ExportFile::lock(path).map_err(unwritable(path))?;
            // The previous holder of the lock may have committed meanwhile.
            view = retrying(args.follow, output, read)?;
            let committed = view.cursor;
            let run = getrandom::u64().ok();
            file.resume(args.format, committed).map_err(unwritable(path))?;
            self.consumer = Some(FileConsumer { name, path, file, committed, run });
        } else if args.format == ExportFormat::Csv {
            output.data(CSV_HEADER.as_bytes())?;
        }
        self.after = Some(view.cursor);
        self.resumes = view.restored;
        Ok(())
    }

    /// Continues like a new run if the cluster was restored during this one.
    fn follow_restore(&mut self, view: &CdrConsumerView) -> Result<(), CliError> {
        self.resumes |= view.restored;
        if let Some(consumer) = &mut self.consumer
            && consumer.is_rewound(view)
        {
            let resumed = consumer.file.resume(self.args.format, view.cursor);
            resumed.map_err(unwritable(consumer.path))?;
            consumer.committed = view.cursor;
            self.after = Some(view.cursor);
        }
        Ok(())
    }

    fn exit_code(&self) -> ExitCode {
        if self.has_gaps() { CDRS_MISSING.into() } else { ExitCode::SUCCESS }
    }

    fn has_gaps(&self) -> bool {
        self.restored.is_some() || !self.lost.is_empty()
    }

    /// Writes a line of the response. Returns false if the reader has gone.
    fn write(
        &mut self,
        id: Option<CdrId>,
        line: &[u8],
        output: &mut Console,
    ) -> Result<bool, CliError> {
        if id.is_none() && std::mem::replace(&mut self.has_header, true) {
            return Ok(true);
        }
        let has_gaps = self.has_gaps();
        Ok(match (&mut self.consumer, id) {
            (Some(to), Some(id)) => {
                to.file.add(id, line, has_gaps).map_err(unwritable(to.path))?;
                true
            }
            (Some(_), None) => true,
            // Escaping does not change JSON, but it would change CSV.
            (None, _) if line.starts_with(b"{") => {
                output.record(String::from_utf8_lossy(line).trim_end())?
            }
            (None, _) => output.data(line)?,
        })
    }

    /// Ends a consumer's batch. `examined` is the newest CDR from before a batch that ran to the end.
    fn checkpoint(
        &mut self,
        client: &Client,
        examined: Option<CdrId>,
        output: &mut Console,
    ) -> Result<(), CliError> {
        let has_gaps = self.has_gaps();
        let Some(after) = self.after.filter(|_| self.args.consumer.is_some()) else {
            return Ok(());
        };
        let reached = after.max(examined.unwrap_or_default());
        self.after = Some(reached);
        let Some(consumer) = &mut self.consumer else { return Ok(()) };
        if examined.is_some() {
            consumer.file.check_end(has_gaps).map_err(unwritable(consumer.path))?;
        }
        if reached > consumer.committed {
            consumer.commit(client, reached, self.args.follow, output)?;
        }
        Ok(())
    }

    fn batch(&mut self, client: &Client, output: &mut Console) -> Result<BatchOutcome, CliError> {
        // Each failure moves on to the next node.
        let node = client.clone().rotated(self.failures).with_timeout(BATCH_TIMEOUT);
        let view = self.args.consumer.as_ref().map(|name| node.fetch(api::get_cdr_consumer(name)));
        let view = view.transpose()?;
        if let Some(view) = &view {
            self.follow_restore(view)?;
        }
        let newest = view.and_then(|consumer| consumer.newest);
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
            let id = id_of(self.args.format, &line);
            if id.is_none() && !line.starts_with(b"id,") {
                let detail = "a line of the export has no CDR ID".to_owned();
                return Err(ClientError::Unexpected { url: stream.url.clone(), detail }.into());
            }
            if !self.write(id, &line, output)? {
                return Ok(BatchOutcome::ReaderGone);
            }
            if let Some(id) = id {
                self.after = Some(id);
                records += 1;
                self.written += 1;
                if self.written.is_multiple_of(1_000) && !self.args.follow && !output.is_terminal()
                {
                    let written = self.written;
                    self.progress.show(|| format!("{written} CDRs exported"), written, None);
                }
            }
        };
        if !output.flush()? {
            return Ok(BatchOutcome::ReaderGone);
        }
        let is_at_end = is_complete && records < BATCH_SIZE;
        self.checkpoint(&node, is_at_end.then(|| newest.unwrap_or_default()), output)?;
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
        let filter = self.args.filter.clone();
        let (from, to) = filter.period.query();
        ExportQuery {
            format: self.args.format,
            after: self.after.map(|id| id.to_string()),
            consumer: self.args.consumer.clone(),
            since: None,
            from,
            to,
            tenant: filter.tenant,
            caller: filter.caller,
            callee: filter.callee,
            number: filter.number,
            trunk: filter.trunk,
            status: filter.status,
            address: filter.address,
            call_id: filter.call_id,
            limit: Some(BATCH_SIZE),
        }
    }

    /// Warns when the export crosses a restore, because the consumer may already have billed the
    /// CDRs after the restored cursor, and some of the calls that the restore ended.
    fn warn_about_restore(&mut self, stream: &ResponseStream, output: &mut Console) {
        if self.resumes
            && let Some(after) = self.after
            && let Some(generation) = header(stream, RESTORED_HEADER.name)
            && self.restored.as_deref() != Some(generation)
        {
            output.note(&format!(
                "the cluster was restored from a backup since your cursor, {after}, was written: \
                 records written between that backup and the restore are lost, and the following \
                 ones may have been exported before. Skip a record if you have already billed its \
                 `id`, or if it is `restored` and you have billed its `call`"
            ));
            self.restored = Some(generation.to_owned());
        }
    }

    /// Warns once about each lost range that the export skips.
    fn warn_about_losses(&mut self, stream: &ResponseStream, output: &mut Console) {
        for range in header(stream, LOST_HEADER.name).unwrap_or_default().split(", ") {
            if let Some((from, to)) = range.split_once('-')
                && self.lost.insert(range.to_owned())
            {
                let notice = super::cdr::loss_notice(from, to);
                output.note(&format!("{notice}; the export continues after them"));
            }
        }
    }
}

fn header<'a>(stream: &'a ResponseStream, name: &str) -> Option<&'a str> {
    stream.headers.get(name)?.to_str().ok()
}

/// A consumer has its own position and filter. Another filter would move its cursor past the CDRs
/// that were left out.
const OTHER_SELECTIONS: [&str; 13] = [
    "after", "month", "since", "from", "to", "tenant", "caller", "callee", "number", "trunk",
    "status", "address", "call_id",
];

/// Records per request.
const BATCH_SIZE: u64 = 20_000;

/// Total time allowed for one batch.
const BATCH_TIMEOUT: Duration = Duration::from_secs(120);

/// Polling interval of `--follow`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Delay before retrying a batch that was interrupted before its first record.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Without `--follow`, the export fails after this many consecutive interrupted batches.
const MAX_FAILURES: usize = 10;
