//! `holdline snapshot save`: encrypts the stream of a node into a file.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdline_api as api;
use holdline_api::{BackupQuery, time};
use holdline_model::CdrRange;
use holdline_storage::backup::{
    BackupEncryption, BackupError, BackupFrame, BackupHeader, CdrSelection, FrameReader,
    FrameWriter,
};
use holdline_storage::encryption::EncryptionKey;

use super::offline::{self, OfflineArgs};
use super::{BackupCommandError, KeyArgs, check_complete, covered, invalid, open, required_key};
use crate::error::CliError;
use crate::output::Console;
use crate::progress::Progress;
use crate::target::ClusterTarget;

#[derive(Debug, clap::Args)]
pub(crate) struct SaveArgs {
    /// Backup file to create, or - for standard output
    file: PathBuf,
    #[command(flatten)]
    key: KeyArgs,
    /// Save only the state: the configuration, tenants, users, balances and cursors
    #[arg(long)]
    without_cdrs: bool,
    /// Make an incremental backup: the whole state, and only the CDRs that follow those in this
    /// earlier backup
    #[arg(long, value_name = "BACKUP", conflicts_with = "without_cdrs")]
    incremental_from: Option<PathBuf>,
    #[command(flatten)]
    offline: OfflineArgs,
}

impl SaveArgs {
    /// Returns which CDRs to save. The header of an earlier backup is read without its key.
    fn selection(&self) -> Result<CdrSelection, CliError> {
        let Some(file) = &self.incremental_from else {
            return Ok(if self.without_cdrs { CdrSelection::None } else { CdrSelection::All });
        };
        let earlier = open(file)?;
        let from = earlier.header().continued_at().ok_or_else(|| {
            BackupCommandError::Unsuitable(format!(
                "{} was saved --without-cdrs: name a full or an incremental backup in \
                 --incremental-from",
                file.display()
            ))
        })?;
        let cluster = earlier.header().cluster;
        // The CDRs that a truncated file lacks would be in no backup. A pipe cannot be checked.
        if file.is_file() {
            earlier.check_end().map_err(|cause| invalid(file, cause))?;
        }
        Ok(CdrSelection::Since { cluster, from })
    }

    fn is_standard_output(&self) -> bool {
        self.file == Path::new("-")
    }
}

pub(super) fn run(
    target: &ClusterTarget,
    args: &SaveArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    // Check the arguments before anything is read.
    let key = required_key(&args.key)?;
    if !args.is_standard_output() && args.file.exists() {
        return Err(BackupCommandError::Exists(args.file.clone()).into());
    }
    let selection = args.selection()?;
    if args.offline.offline {
        return offline::save(&args.offline, selection, output, |plain, output| {
            write_backup(plain, args, selection, &key, output)
        });
    }
    let query = match selection {
        CdrSelection::All => BackupQuery::default(),
        CdrSelection::None => BackupQuery { without_cdrs: true, ..BackupQuery::default() },
        CdrSelection::Since { cluster, from } => BackupQuery {
            without_cdrs: false,
            from: Some(from.to_string()),
            cluster_id: Some(cluster.to_string()),
        },
    };
    let stream = target.client()?.with_timeout(DOWNLOAD_TIMEOUT).stream(api::back_up(&query))?;
    write_backup(stream.body, args, selection, &key, output)
}

/// Encrypts a plaintext backup into the file, and reports the result.
fn write_backup(
    plain: impl io::Read,
    args: &SaveArgs,
    selection: CdrSelection,
    key: &EncryptionKey,
    output: &mut Console,
) -> Result<(), CliError> {
    let mut reader = FrameReader::begin(plain).map_err(unreadable)?;
    let mut nonce = [0; 16];
    getrandom::fill(&mut nonce).map_err(CliError::failed)?;
    let encryption = Some(BackupEncryption { key: key.id(), nonce });
    let header = BackupHeader { encryption, ..reader.header().clone() };
    let mut progress = Progress::new();
    let bytes = if args.is_standard_output() {
        let sink = StandardOutput(output);
        copy_encrypted(
            &mut reader,
            sink,
            Path::new("standard output"),
            &header,
            key,
            &mut progress,
        )?
        .1
    } else {
        let partial = partial_name(&args.file);
        let io = |cause| BackupCommandError::File { path: partial.clone(), cause };
        let sink = BufWriter::new(File::create(&partial).map_err(io)?);
        let copied = copy_encrypted(&mut reader, sink, &args.file, &header, key, &mut progress);
        let (sink, bytes) = copied.inspect_err(|_| {
            // Best effort. If the file remains, its name shows that it is incomplete.
            let _ = std::fs::remove_file(&partial);
        })?;
        let written = sink.into_inner().map_err(io::IntoInnerError::into_error);
        written.and_then(|file| file.sync_all()).map_err(io)?;
        std::fs::rename(&partial, &args.file).map_err(io)?;
        bytes
    };
    drop(progress);
    if let CdrSelection::Since { from, .. } = selection
        && from < header.cdrs.from
    {
        let range = CdrRange { from, to: header.cdrs.from };
        output.note(&format!("the backup lacks any CDRs {range}, which were purged before it"));
    }
    for range in &header.lost {
        output.note(&format!("the backup lacks CDRs {range}, which were lost"));
    }
    output.note(&format!(
        "saved {} bytes, encrypted with key {}: cluster {} at log index {}, {}; {}",
        bytes,
        key.id(),
        header.metadata.cluster,
        header.metadata.applied_index,
        time::format(header.metadata.at.utc()),
        covered(&header),
    ));
    Ok(check_complete(&header)?)
}

fn unreadable(cause: BackupError) -> BackupCommandError {
    BackupCommandError::Backup { from: "the node's response".to_owned(), cause }
}

/// Copies a plaintext backup stream to `sink`, which errors call `name`, encrypting it. Returns the
/// sink and the number of bytes written.
fn copy_encrypted<W: Write>(
    reader: &mut FrameReader<impl io::Read>,
    sink: W,
    name: &Path,
    header: &BackupHeader,
    key: &EncryptionKey,
    progress: &mut Progress,
) -> Result<(W, u64), BackupCommandError> {
    let unwritable = |cause| invalid(name, cause);
    let mut writer = FrameWriter::begin(sink, header, Some(key)).map_err(unwritable)?;
    loop {
        let frame = reader.next_frame().map_err(unreadable)?;
        let is_last = frame == BackupFrame::End;
        writer.frame(frame).map_err(unwritable)?;
        progress.show_bytes(writer.bytes(), Some(header.metadata.estimated_bytes));
        if is_last {
            let bytes = writer.bytes();
            let mut sink = writer.into_inner();
            sink.flush().map_err(|cause| unwritable(cause.into()))?;
            return Ok((sink, bytes));
        }
    }
}

fn partial_name(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".partial");
    name.into()
}

struct StandardOutput<'a>(&'a mut Console);

impl Write for StandardOutput<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.data(bytes)? {
            true => Ok(bytes.len()),
            false => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush().map(|_| ())
    }
}

/// Total time allowed for downloading a backup.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
