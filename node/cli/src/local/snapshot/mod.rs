//! `holdline snapshot save`, `inspect` and `restore`. A backup is one encrypted file.
//!
//! The node streams its state over the admin API, and the client encrypts it. The backup key
//! therefore exists only on the host that makes backups.

mod progress;
mod restore;

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::time;
use holdline_storage::backup::{
    BackupContents, BackupEncryption, BackupError, BackupFrame, BackupHeader, FrameReader,
    FrameWriter, verify_backup,
};
use holdline_storage::encryption::EncryptionKey;

use self::progress::ProgressBar;
use crate::error::{CliError, FAILED, USAGE};
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save an encrypted backup of the running cluster
    Save {
        /// Backup file to create, or - for standard output
        file: PathBuf,
        #[command(flatten)]
        key: KeyArgs,
    },
    /// Show a backup's metadata and verify it
    ///
    /// Without the key, only the checksums are verified.
    Inspect {
        /// Backup file
        file: PathBuf,
        #[command(flatten)]
        key: KeyArgs,
    },
    /// Create a node's data directory from a backup
    ///
    /// Run this on one node of the new cluster. Then start all nodes, the others with empty data
    /// directories, and run `holdline cluster init` against the restored node.
    Restore {
        /// Backup file
        file: PathBuf,
        /// Node configuration file. Omit it if the settings are in the environment
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        #[command(flatten)]
        key: KeyArgs,
        /// Cluster key of the backed-up cluster, if the new cluster has a different key. Needed to
        /// decrypt trunk passwords
        #[arg(long, value_name = "FILE")]
        old_cluster_key_file: Option<PathBuf>,
        /// Restore without the old cluster key. Trunk passwords must then be set again
        #[arg(long, conflicts_with = "old_cluster_key_file")]
        without_secrets: bool,
        /// Restore a backup that is dated in the future, because this host's clock is correct
        #[arg(long)]
        trust_clock: bool,
    },
}

/// The source of the backup encryption key.
#[derive(Clone, clap::Args)]
pub(crate) struct KeyArgs {
    /// File that contains the backup key: 32 bytes in hex or base64. Alternatively, set
    /// HOLDLINE_BACKUP_KEY
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The backup key, read from the environment
    #[arg(long = "backup-key", env = "HOLDLINE_BACKUP_KEY", hide = true, hide_env_values = true)]
    key: Option<String>,
}

impl std::fmt::Debug for KeyArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyArgs").field("key_file", &self.key_file).finish_non_exhaustive()
    }
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &SnapshotCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        SnapshotCommand::Save { file, key } => save(target, file, key, output)?,
        SnapshotCommand::Inspect { file, key } => inspect(file, key, output)?,
        SnapshotCommand::Restore {
            file,
            config,
            key,
            old_cluster_key_file,
            without_secrets,
            trust_clock,
        } => {
            let secrets =
                restore::SavedSecrets::new(old_cluster_key_file.as_deref(), *without_secrets)?;
            restore::run(
                file,
                config.as_deref(),
                &required_key(key)?,
                &secrets,
                *trust_clock,
                output,
            )?;
        }
    }
    Ok(())
}

/// A failure to save, read or restore a backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupCommandError {
    #[error(
        "a backup key is required: use --key-file FILE or set HOLDLINE_BACKUP_KEY (generate \
         one with: openssl rand -hex 32)"
    )]
    NoKey,
    /// The key is unreadable or malformed.
    #[error("cannot use the backup key {from}: {cause}")]
    Key {
        /// The file or environment variable.
        from: String,
        cause: String,
    },
    #[error("{} already exists; choose another file name", .0.display())]
    Exists(PathBuf),
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
    /// The stream or file is not a complete, valid backup.
    #[error("{from}: {cause}")]
    Backup {
        /// The file, or the node's response.
        from: String,
        cause: BackupError,
    },
    /// The data directory cannot be created.
    #[error("{0}")]
    DataDir(#[from] holdline_storage::DataDirError),
    /// The restore was rejected before it touched the data directory.
    #[error("{0}; nothing was changed")]
    Unsuitable(String),
    /// The state cannot be installed in the data directory.
    #[error("{0}; the data directory is incomplete, so run the restore again")]
    Restore(String),
}

impl From<BackupCommandError> for CliError {
    fn from(error: BackupCommandError) -> Self {
        use BackupCommandError::{Exists, Key, NoKey};
        let exit_code =
            if matches!(error, NoKey | Key { .. } | Exists(_)) { USAGE } else { FAILED };
        Self::Command { exit_code, error: error.into() }
    }
}

fn save(
    target: &ClusterTarget,
    file: &Path,
    key: &KeyArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let key = required_key(key)?;
    let is_standard_output = file == Path::new("-");
    if !is_standard_output && file.exists() {
        return Err(BackupCommandError::Exists(file.to_owned()).into());
    }
    let stream = target.client()?.with_timeout(DOWNLOAD_TIMEOUT).stream(api::back_up())?;
    let from = "the node's response".to_owned();
    let broken = |cause| BackupCommandError::Backup { from: from.clone(), cause };
    let mut reader = FrameReader::begin(stream.body).map_err(broken)?;
    let mut nonce = [0; 16];
    getrandom::fill(&mut nonce).map_err(|error| BackupCommandError::Restore(error.to_string()))?;
    let encryption = Some(BackupEncryption { key: key.id(), nonce });
    let header = BackupHeader { encryption, ..reader.header().clone() };
    let mut progress = ProgressBar::new(header.metadata.estimated_bytes);
    let bytes = if is_standard_output {
        let sink = StandardOutput(output);
        copy_encrypted(&mut reader, sink, &header, &key, &mut progress).map_err(broken)?.1
    } else {
        let partial = partial_name(file);
        let io = |cause| BackupCommandError::File { path: partial.clone(), cause };
        let sink = BufWriter::new(File::create(&partial).map_err(io)?);
        let copied = copy_encrypted(&mut reader, sink, &header, &key, &mut progress);
        let (sink, bytes) = copied.map_err(|cause| {
            // Best effort. If the file remains, its name shows that it is incomplete.
            let _ = std::fs::remove_file(&partial);
            broken(cause)
        })?;
        let written = sink.into_inner().map_err(io::IntoInnerError::into_error);
        written.and_then(|file| file.sync_all()).map_err(io)?;
        std::fs::rename(&partial, file).map_err(io)?;
        bytes
    };
    progress.end();
    note_lost_cdrs(&header, output);
    output.note(&format!(
        "saved {} bytes, encrypted with key {}: cluster {} at log index {}, {}",
        bytes,
        key.id(),
        header.metadata.cluster,
        header.metadata.applied_index,
        time::format(header.metadata.at.utc()),
    ));
    Ok(())
}

fn note_lost_cdrs(header: &BackupHeader, output: &mut Console) {
    for range in &header.lost_cdrs {
        output.note(&format!(
            "the backup lacks CDRs {range}, which were lost or had not reached the node yet"
        ));
    }
}

/// Copies a plaintext backup stream to `sink`, encrypting it. Returns the sink and the number of
/// bytes written.
fn copy_encrypted<W: Write>(
    reader: &mut FrameReader<impl io::Read>,
    sink: W,
    header: &BackupHeader,
    key: &EncryptionKey,
    progress: &mut ProgressBar,
) -> Result<(W, u64), BackupError> {
    let mut writer = FrameWriter::begin(sink, header, Some(key))?;
    loop {
        let frame = reader.next_frame()?;
        let is_last = matches!(frame, BackupFrame::Footer(_));
        writer.frame(frame)?;
        progress.show(writer.bytes());
        if is_last {
            let bytes = writer.bytes();
            let mut sink = writer.into_inner();
            sink.flush()?;
            return Ok((sink, bytes));
        }
    }
}

fn inspect(file: &Path, key: &KeyArgs, output: &mut Console) -> Result<(), CliError> {
    let key = optional_key(key)?;
    let mut reader = open(file)?;
    if key.is_some() {
        reader.unlock(key.as_ref()).map_err(|cause| invalid(file, cause))?;
    }
    let header = reader.header().clone();
    let contents = verify_backup(&mut reader).map_err(|cause| invalid(file, cause))?;
    for (label, value) in fields(&header, &contents) {
        output.line(&format!("{label:<10} {value}"))?;
    }
    for (table, count) in &contents.tables {
        output.line(&format!("{:<10} {count}", table.as_str()))?;
    }
    for range in &header.lost_cdrs {
        output.line(&format!("{:<10} CDRs {range}", "lost"))?;
    }
    if contents.tables.is_empty() {
        output.line("checksums verified; provide the key to verify the records too")?;
    }
    Ok(())
}

fn fields(header: &BackupHeader, contents: &BackupContents) -> Vec<(&'static str, String)> {
    let fields = &header.metadata;
    let encryption = header
        .encryption
        .map_or("no".to_owned(), |encryption| format!("with key {}", encryption.key));
    vec![
        ("cluster", fields.cluster.clone()),
        ("cluster id", header.cluster.to_string()),
        ("format", header.format.to_string()),
        ("log index", fields.applied_index.to_string()),
        ("taken at", time::format(fields.at.utc()).to_string()),
        ("taken by", format!("node {}, holdline {}", fields.node, fields.version)),
        ("encrypted", encryption),
        ("bytes", contents.bytes.to_string()),
    ]
}

fn open(file: &Path) -> Result<FrameReader<BufReader<File>>, CliError> {
    let opened = File::open(file);
    let opened =
        opened.map_err(|cause| BackupCommandError::File { path: file.to_owned(), cause })?;
    let reader = FrameReader::begin(BufReader::with_capacity(1 << 20, opened));
    reader.map_err(|cause| invalid(file, cause).into())
}

fn invalid(file: &Path, cause: BackupError) -> BackupCommandError {
    BackupCommandError::Backup { from: file.display().to_string(), cause }
}

fn required_key(key: &KeyArgs) -> Result<EncryptionKey, CliError> {
    optional_key(key)?.ok_or_else(|| BackupCommandError::NoKey.into())
}

/// Reads the key from `--key-file` or the environment, if either is set.
fn optional_key(args: &KeyArgs) -> Result<Option<EncryptionKey>, CliError> {
    let (from, text) = match (&args.key_file, &args.key) {
        (Some(file), _) => {
            let text = holdline_config::read_secret(file);
            let from = file.display().to_string();
            let text =
                text.map_err(|cause| BackupCommandError::Key { from: from.clone(), cause })?;
            (from, text)
        }
        (None, Some(key)) => ("in HOLDLINE_BACKUP_KEY".to_owned(), key.clone()),
        (None, None) => return Ok(None),
    };
    let key = text.parse::<EncryptionKey>();
    let invalid = |cause: holdline_storage::encryption::BadKey| {
        let cause = cause.to_string();
        BackupCommandError::Key { from, cause }
    };
    Ok(Some(key.map_err(invalid)?))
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
