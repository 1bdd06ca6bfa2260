//! `holdline snapshot load-cdrs`: sends the CDRs of backups to a cluster that awaits or has lost them.
//!
//! The cluster knows which ranges no member has, so the command keeps no state of its own.

use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use holdline_api as api;
use holdline_api::{
    AwaitedCdrsView, AwaitedQuery, Client, ClientError, LoadCdrsQuery, MAX_CDR_UPLOAD_BYTES,
    counted, time,
};
use holdline_model::{CdrRange, ClusterId};
use holdline_storage::backup::{BackupError, BackupHeader, CdrUpload, FrameReader, verify_state};

use super::source::CdrSource;
use super::{BackupCommandError, KeyArgs, invalid};
use crate::error::{CDRS_MISSING, CliError};
use crate::output::Console;
use crate::progress::Progress;
use crate::target::ClusterTarget;

/// A request takes no further batch after this time or size, which are well within a node's limits.
const REQUEST_TIME: Duration = Duration::from_secs(300);
const REQUEST_BYTES: usize = MAX_CDR_UPLOAD_BYTES - (8 << 20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1_800);

/// One of the files that the command was given.
struct Backup<'a> {
    file: &'a Path,
    source: CdrSource,
    header: BackupHeader,
    /// The missing ranges that it contains.
    supplies: Vec<CdrRange>,
}

/// The wanted batches of a file, as the bodies of successive requests.
struct Bodies {
    reader: FrameReader<Box<dyn Read + Send>>,
    /// What is left to send.
    wanted: Vec<CdrRange>,
    /// The encoded batch that is being sent.
    batch: Cursor<Vec<u8>>,
    /// The size and the start of the current request.
    sent: usize,
    began: Instant,
    progress: Progress,
    /// The size of the backup.
    bytes: u64,
    has_ended: bool,
    /// Ends the file. The request completes normally, so that the batches before it are kept.
    error: Option<BackupError>,
}

pub(super) fn run(
    target: &ClusterTarget,
    files: &[PathBuf],
    config: Option<&Path>,
    key: &KeyArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let node = first_reachable(&target.client()?)?;
    let lacking = awaited(&node, None)?;
    let was_restored = !lacking.awaited.is_empty();
    let mut rest = ranges(&lacking);
    if rest.is_empty() {
        return Ok(output.line("the cluster awaits no CDRs: there is nothing to load")?);
    }
    // Check all files before the first is loaded, which may take hours.
    let mut backups = Vec::new();
    for file in files {
        let source = CdrSource::new(file, config, key)?;
        let header = source.read(file)?.header().clone();
        let wanted = awaited(&node, Some(header.cluster)).map_err(|error| match error {
            ClientError::Rejected(problem) if problem.status == 400 => {
                let cause = format!("{}: {}", file.display(), problem.detail);
                CliError::from(BackupCommandError::Unsuitable(cause))
            }
            other => other.into(),
        })?;
        // If the cluster went on, it may have committed other CDRs under the last IDs of an offline
        // backup. They are this cluster's only if it was restored from that very backup.
        let is_restored = wanted.restored_until == Some(header.cdrs.to.to_string());
        let to = if is_restored { header.cdrs.to } else { header.committed_end() };
        let wanted = CdrRange { to, ..CdrRange::ALL }.clip(&ranges(&wanted));
        let supplies = header.contained().iter().flat_map(|range| range.clip(&wanted)).collect();
        backups.push(Backup { file, source, header, supplies });
    }
    // Sinks and consumers wait for the newest CDRs.
    backups.sort_by_key(|backup| std::cmp::Reverse(backup.header.committed_end()));
    let uploads = node.with_timeout(REQUEST_TIMEOUT);
    let mut loaded = 0;
    for backup in &backups {
        let wanted: Vec<_> = backup.supplies.iter().flat_map(|range| range.clip(&rest)).collect();
        if wanted.is_empty() {
            continue;
        }
        let mut bodies = Bodies::open(backup, wanted.clone())?;
        let cdrs = bodies.send(&uploads, backup.header.cluster, output)?;
        loaded += cdrs;
        output.note(&format!("{}: {} loaded", backup.file.display(), counted(cdrs, "CDR")));
        rest = CdrRange::subtract(&rest, CdrRange::subtract(&wanted, bodies.wanted));
        // Another file may have the same CDRs.
        if let Some(cause) = bodies.error {
            output.note(&invalid(backup.file, cause).to_string());
        }
    }
    output.line(&format!("{} loaded", counted(loaded, "CDR")))?;
    let state = if was_restored { "awaited" } else { "lost" };
    if was_restored {
        // What was lost before the backup, or has been given up, is no failure of the restore.
        rest = CdrRange::subtract(&rest, lacking.lost.into_iter().map(CdrRange::from));
    }
    for range in &rest {
        output.line(&format!("CDRs {range} are still {state}: {}", holder(*range, &backups)))?;
    }
    if rest.is_empty() {
        return Ok(output.line(
            "The members are copying them, and the alarm cdrs_awaited lasts until most have them all.",
        )?);
    }
    let error = format!(
        "some CDRs are still {state}: run this command again with the backups that have them, or \
         give them up with: holdline cdr accept-loss"
    );
    Err(CliError::Command { exit_code: CDRS_MISSING, error: error.into() })
}

/// Returns the client of one node, because an upload cannot fail over.
fn first_reachable(client: &Client) -> Result<Client, ClientError> {
    let mut failure = ClientError::Unreachable { tried: Vec::new() };
    for (_, node) in client.per_node() {
        match awaited(&node, None) {
            Ok(_) => return Ok(node),
            Err(error) if error.is_transient() => failure = error,
            Err(error) => return Err(error),
        }
    }
    Err(failure)
}

fn awaited(node: &Client, cluster: Option<ClusterId>) -> Result<AwaitedCdrsView, ClientError> {
    let query = AwaitedQuery { cluster_id: cluster.map(|cluster| cluster.to_string()) };
    node.fetch(api::get_awaited_cdrs(&query))
}

/// Returns the awaited and the lost ranges.
fn ranges(view: &AwaitedCdrsView) -> Vec<CdrRange> {
    CdrRange::union(view.awaited.iter().chain(&view.lost).cloned().map(CdrRange::from))
}

/// Describes the backup that has a range which `backups`, newest first, did not supply.
fn holder(range: CdrRange, backups: &[Backup<'_>]) -> String {
    let named = |backup: &Backup<'_>| {
        format!("{} ({})", backup.file.display(), time::format(backup.header.metadata.at.utc()))
    };
    if let Some(damaged) = backups.iter().find(|backup| !range.clip(&backup.supplies).is_empty()) {
        return format!("use another copy of {}, which is damaged", named(damaged));
    }
    let covering = || backups.iter().filter_map(|backup| Some((backup, backup.header.history?)));
    let earlier = covering().find(|(_, history)| history.to <= range.from);
    let later = covering().rfind(|(_, history)| history.from >= range.to);
    match (earlier, later) {
        (Some((earlier, _)), Some((later, _))) => {
            format!("a backup between {} and {} is missing", named(earlier), named(later))
        }
        (Some((earlier, _)), None) => format!("a backup after {} is missing", named(earlier)),
        (None, Some((later, _))) => format!("a backup before {} is missing", named(later)),
        (None, None) => "none of these backups has them".to_owned(),
    }
}

#[expect(clippy::disallowed_methods, reason = "a CLI command has no node clock")]
impl Bodies {
    fn open(backup: &Backup<'_>, wanted: Vec<CdrRange>) -> Result<Self, CliError> {
        let mut reader = backup.source.read(backup.file)?;
        let file = backup.file.metadata().ok().filter(std::fs::Metadata::is_file);
        let bytes = file.map_or(backup.header.metadata.estimated_bytes, |file| file.len());
        let error = verify_state(&mut reader).err();
        Ok(Self {
            reader,
            wanted,
            batch: Cursor::default(),
            sent: 0,
            began: Instant::now(),
            progress: Progress::new(),
            bytes,
            has_ended: error.is_some(),
            error,
        })
    }

    /// Sends the file in as many requests as it takes, and returns the number of CDRs stored.
    fn send(
        &mut self,
        node: &Client,
        cluster: ClusterId,
        output: &mut Console,
    ) -> Result<u64, CliError> {
        let query = LoadCdrsQuery { cluster_id: cluster.to_string() };
        let mut loaded = 0;
        // Unwanted batches are skipped between requests, so that no node waits meanwhile.
        while !self.has_ended {
            self.sent = 0;
            self.began = Instant::now();
            if self.advance() {
                let stored = node.upload(api::load_cdrs(&query), self);
                let stored = stored.inspect_err(|_| {
                    self.progress = Progress::new();
                    output.note("the load was interrupted: run the command again to continue it");
                })?;
                loaded += stored.loaded;
            }
        }
        self.progress = Progress::new();
        Ok(loaded)
    }

    /// Reads the next batch, and returns whether it is to be sent.
    fn advance(&mut self) -> bool {
        self.try_advance().unwrap_or_else(|error| {
            self.error = Some(error);
            self.has_ended = true;
            false
        })
    }

    fn try_advance(&mut self) -> Result<bool, BackupError> {
        let next = if self.wanted.is_empty() { None } else { self.reader.next_cdrs()? };
        let Some(batch) = next else {
            self.has_ended = true;
            return Ok(false);
        };
        self.progress.show_bytes(self.reader.at(), Some(self.bytes));
        let range = batch.range;
        let mut encoded = Vec::new();
        for part in batch.clip(&self.wanted) {
            encoded.extend(CdrUpload::encode(&part)?);
        }
        if encoded.is_empty() {
            return Ok(false);
        }
        self.wanted = CdrRange::subtract(&self.wanted, [range]);
        self.sent += encoded.len();
        self.batch = Cursor::new(encoded);
        Ok(true)
    }
}

impl Read for Bodies {
    /// Reads the body of the current request, which ends after a batch.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.batch.read(buffer)?;
        if read > 0 || buffer.is_empty() || self.has_ended {
            return Ok(read);
        }
        if self.sent < REQUEST_BYTES && self.began.elapsed() < REQUEST_TIME && self.advance() {
            return self.batch.read(buffer);
        }
        // The body must not continue after its end.
        self.sent = REQUEST_BYTES;
        Ok(0)
    }
}
